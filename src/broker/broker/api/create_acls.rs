//! CreateAcls (30), versions 1 to 3.
//!
//! - The valid ACLs of a request are written as one batch, so an ALLOW never takes effect without
//!   the DENY beside it. They are in force on every shard before the response leaves.
//! - Creating an ACL that already exists succeeds. The broker does not check whether the operation
//!   applies to the resource type: that is left to the tool.
//! - If a limit would be exceeded, no ACL is created (POLICY_VIOLATION).
//! - Without an authorizer, each ACL gets SECURITY_DISABLED.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use kafka_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};

use crate::broker::api::caller::Caller;
use crate::broker::api::describe_acls::NO_AUTHORIZER;
use crate::broker::api::text;
use crate::broker::metadata::acls::{ACLS_MAX, ACLS_TEXT_BYTES_MAX, Acls};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::format::acl::{Acl, CLUSTER_NAME, ResourceType};
use crate::format::kraft::MetadataRecord;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

/// Most ACLs that a request creates or deletes (`QuorumController.MAX_RECORDS_PER_USER_OP`).
pub(super) const CHANGES_MAX: usize = 10_000;

/// Most bytes of text in the new ACLs of a request. That many fit a batch of the metadata log.
const CHANGES_TEXT_BYTES_MAX: usize = 7 << 20;

/// Longest text that Kafka reads in a record.
const TEXT_BYTES_MAX: usize = 32_767;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    if !caller.is_checked() {
        return refuse(&request, ErrorCode::SecurityDisabled.to_wire(), NO_AUTHORIZER);
    }
    let checks: Vec<_> = request.creations.iter().map(check).collect();
    let valid_acls = checks.iter().flatten().cloned().collect();
    let outcome = broker.change_and_tell(|image| decide(image.acls(), valid_acls)).await;
    if let Ok(created_acls) = &outcome {
        for acl in created_acls {
            caller.log_change("created", acl);
        }
    }

    let results = checks.iter().map(|check| match (check, &outcome) {
        (Err(refusal), _) | (Ok(_), Err(refusal)) => {
            error_result(refusal.code.to_wire(), &refusal.message)
        }
        (Ok(_), Ok(_)) => AclCreationResult::default(),
    });
    CreateAclsResponse::default().with_results(results.collect())
}

/// Builds a response that refuses every ACL of the request.
pub(super) fn refuse(request: &CreateAclsRequest, code: i16, message: &str) -> CreateAclsResponse {
    CreateAclsResponse::default()
        .with_results(vec![error_result(code, message); request.creations.len()])
}

fn error_result(code: i16, message: &str) -> AclCreationResult {
    AclCreationResult::default().with_error_code(code).with_error_message(Some(text(message)))
}

fn check(creation: &AclCreation) -> Result<Acl, Refusal> {
    let acl = Acl {
        resource_type: creation.resource_type.try_into()?,
        name: creation.resource_name.to_string(),
        pattern: creation.resource_pattern_type.try_into()?,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: creation.operation.try_into()?,
        permission: creation.permission_type.try_into()?,
    };

    let invalid = |message: &str| Refusal::new(ErrorCode::InvalidRequest, message);
    if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
        let message = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return Err(invalid(&message));
    }
    if acl.name.is_empty() {
        return Err(invalid("Invalid empty resource name"));
    }
    if !acl.principal.contains(':') {
        return Err(invalid("a principal is a type, a colon and a name, such as User:alice"));
    }
    if [&acl.name, &acl.principal, &acl.host].iter().any(|field| field.len() > TEXT_BYTES_MAX) {
        let message = format!("name, principal and host have at most {TEXT_BYTES_MAX} bytes each");
        return Err(invalid(&message));
    }
    Ok(acl)
}

/// Returns the records to write, and those of the requested ACLs that did not exist yet.
fn decide(
    acls: &Acls,
    mut new_acls: BTreeSet<Acl>,
) -> Result<(Vec<MetadataRecord>, BTreeSet<Acl>), Refusal> {
    new_acls.retain(|acl| !acls.contains(acl));
    let bytes = new_acls.iter().map(Acl::text_bytes).sum();
    for (amount, limit, what) in [
        (new_acls.len(), CHANGES_MAX, "new ACLs in one request"),
        (bytes, CHANGES_TEXT_BYTES_MAX, "bytes of new ACLs in one request"),
        (acls.count() + new_acls.len(), ACLS_MAX, "ACLs in all"),
        (acls.text_bytes() + bytes, ACLS_TEXT_BYTES_MAX, "bytes of ACLs in all"),
    ] {
        if amount > limit && !new_acls.is_empty() {
            let message = format!("{amount} {what} would exceed the limit of {limit}");
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
    }
    let record = |acl: &Acl| MetadataRecord::Acl { id: TopicId::random().0, acl: acl.clone() };
    Ok((new_acls.iter().map(record).collect(), new_acls))
}
