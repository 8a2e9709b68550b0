//! DeleteAcls (31), versions 1 to 3.
//!
//! - The result of each filter lists the ACLs that it matched. All are deleted in one batch, and
//!   are gone on every shard before the response leaves.
//! - If a limit would be exceeded, no ACL is deleted (INVALID_REQUEST).
//! - Without an authorizer, each filter gets SECURITY_DISABLED.

use std::collections::BTreeSet;

use kafka_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::create_acls::CHANGES_MAX;
use crate::broker::api::describe_acls::NO_AUTHORIZER;
use crate::broker::api::groups::owned_string;
use crate::broker::api::text;
use crate::broker::metadata::acls::{Acls, Entry};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::format::acl::{AclFilter, unless_any};
use crate::format::kraft::MetadataRecord;
use crate::wire::error::ErrorCode;

/// Most ACLs that the filters of a request examine. The controller's shard serves nobody meanwhile.
const LOOKS_MAX: usize = 2_000_000;

/// Most bytes that a response takes in memory. Many filters may list the same ACLs.
const LISTED_BYTES_MAX: usize = 64 << 20;

/// For each filter, the ACLs that it matched.
type Matches = Vec<Result<Vec<Entry>, Refusal>>;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    if !caller.is_checked() {
        return refuse(&request, ErrorCode::SecurityDisabled.to_wire(), NO_AUTHORIZER);
    }
    let filters = request.filters.iter().cloned().map(parse_filter).collect();
    let matches = match broker.change_and_tell(|image| decide(image.acls(), filters)).await {
        Ok(matches) => matches,
        Err(refusal) => return refuse(&request, refusal.code.to_wire(), &refusal.message),
    };

    let mut deleted = BTreeSet::new();
    for entries in matches.iter().flatten() {
        deleted.extend(entries);
    }
    for entry in deleted {
        let (_id, acl) = &**entry;
        caller.log_change("deleted", acl);
    }

    let results = matches.iter().map(|matched| match matched {
        Ok(entries) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(entries.iter().map(describe).collect()),
        Err(refusal) => error_result(refusal.code.to_wire(), &refusal.message),
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

/// Builds a response that refuses every filter of the request.
pub(super) fn refuse(request: &DeleteAclsRequest, code: i16, message: &str) -> DeleteAclsResponse {
    DeleteAclsResponse::default()
        .with_filter_results(vec![error_result(code, message); request.filters.len()])
}

fn error_result(code: i16, message: &str) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default().with_error_code(code).with_error_message(Some(text(message)))
}

fn parse_filter(filter: DeleteAclsFilter) -> Result<AclFilter, Refusal> {
    Ok(AclFilter {
        resource_type: unless_any(filter.resource_type_filter)?,
        name: owned_string(filter.resource_name_filter),
        pattern: filter.pattern_type_filter.try_into()?,
        principal: owned_string(filter.principal_filter),
        host: owned_string(filter.host_filter),
        operation: unless_any(filter.operation)?,
        permission: unless_any(filter.permission_type)?,
    })
}

/// Returns the records that remove the matching ACLs, and the matches of each filter.
fn decide(
    acls: &Acls,
    filters: Vec<Result<AclFilter, Refusal>>,
) -> Result<(Vec<MetadataRecord>, Matches), Refusal> {
    let mut deleted_ids = BTreeSet::new();
    let mut matches = Matches::new();
    let mut examined_count = 0;
    let mut response_bytes = 0;
    for filter in filters {
        let filter = match filter {
            Ok(filter) => filter,
            Err(refusal) => {
                matches.push(Err(refusal));
                continue;
            }
        };

        let mut matching_entries = Vec::new();
        for entry in acls.candidates(&filter) {
            examined_count += 1;
            let (id, acl) = &**entry;
            if filter.matches(acl) {
                deleted_ids.insert(*id);
                response_bytes += size_of::<DeleteAclsMatchingAcl>() + acl.text_bytes();
                matching_entries.push(entry.clone());
            }
        }

        if deleted_ids.len() > CHANGES_MAX {
            let message =
                format!("Cannot remove more than {CHANGES_MAX} acls in a single delete operation.");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if examined_count > LOOKS_MAX || response_bytes > LISTED_BYTES_MAX {
            let message = "too many broad filters; name a resource or a principal, or send fewer";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        matches.push(Ok(matching_entries));
    }
    let records = deleted_ids.into_iter().map(|id| MetadataRecord::RemoveAcl { id }).collect();
    Ok((records, matches))
}

fn describe(entry: &Entry) -> DeleteAclsMatchingAcl {
    let (_id, acl) = &**entry;
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}
