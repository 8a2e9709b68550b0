//! CreateAcls (30), versions 1 to 3.
//!
//! - The valid ACLs of a request are one batch: an ALLOW never counts without the DENY beside it.
//!   They are in force on every shard before the response leaves.
//! - One that exists is a success. Whether operation and resource fit is the tool's to check.
//! - Beyond a limit none is created (error 44). Without an authorizer: error 54 for each.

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

/// Most bytes of their texts: they fit a batch of the metadata log.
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
    let checked: Vec<_> = request.creations.iter().map(check).collect();
    let wanted = checked.iter().flatten().cloned().collect();
    let created = broker.change_and_tell(|image| decide(image.acls(), wanted)).await;
    created.iter().flatten().for_each(|acl| caller.log_change("created", acl));
    let results = checked.iter().map(|checked| match checked.as_ref().and(created.as_ref()) {
        Ok(_) => AclCreationResult::default(),
        Err(refusal) => refused(refusal.code.to_wire(), &refusal.message),
    });
    CreateAclsResponse::default().with_results(results.collect())
}

pub(super) fn refuse(request: &CreateAclsRequest, code: i16, message: &str) -> CreateAclsResponse {
    CreateAclsResponse::default()
        .with_results(vec![refused(code, message); request.creations.len()])
}

fn refused(code: i16, message: &str) -> AclCreationResult {
    AclCreationResult::default().with_error_code(code).with_error_message(Some(text(message)))
}

fn check(wanted: &AclCreation) -> Result<Acl, Refusal> {
    let acl = Acl {
        resource_type: wanted.resource_type.try_into()?,
        name: wanted.resource_name.to_string(),
        pattern: wanted.resource_pattern_type.try_into()?,
        principal: wanted.principal.to_string(),
        host: wanted.host.to_string(),
        operation: wanted.operation.try_into()?,
        permission: wanted.permission_type.try_into()?,
    };
    let why = if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
        format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}")
    } else if acl.name.is_empty() {
        "Invalid empty resource name".to_owned()
    } else if !acl.principal.contains(':') {
        "a principal is a type, a colon and a name, such as User:alice".to_owned()
    } else if [&acl.name, &acl.principal, &acl.host].iter().any(|it| TEXT_BYTES_MAX < it.len()) {
        format!("name, principal and host have at most {TEXT_BYTES_MAX} bytes each")
    } else {
        return Ok(acl);
    };
    Err(Refusal::new(ErrorCode::InvalidRequest, why))
}

/// The records, and the ACLs that are new.
fn decide(
    acls: &Acls,
    mut new: BTreeSet<Acl>,
) -> Result<(Vec<MetadataRecord>, BTreeSet<Acl>), Refusal> {
    new.retain(|acl| !acls.contains(acl));
    let bytes = new.iter().map(Acl::text_bytes).sum();
    for (wanted, limit, what) in [
        (new.len(), CHANGES_MAX, "new ACLs in one request"),
        (bytes, CHANGES_TEXT_BYTES_MAX, "bytes of new ACLs in one request"),
        (acls.count() + new.len(), ACLS_MAX, "ACLs in all"),
        (acls.text_bytes() + bytes, ACLS_TEXT_BYTES_MAX, "bytes of ACLs in all"),
    ] {
        if limit < wanted && !new.is_empty() {
            let message = format!("{wanted} {what} would exceed the limit of {limit}");
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
    }
    let record = |acl: &Acl| MetadataRecord::Acl { id: TopicId::random().0, acl: acl.clone() };
    Ok((new.iter().map(record).collect(), new))
}
