//! DeleteAcls (31), versions 1 to 3.
//!
//! - Each filter is answered with the ACLs that it matched. All go in one batch, and are gone on
//!   every shard before the response leaves.
//! - Beyond a limit none goes (error 42). Without an authorizer: error 54 for each filter.

use std::collections::BTreeSet;

use kafka_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::create_acls::CHANGES_MAX;
use crate::broker::api::describe_acls::NO_AUTHORIZER;
use crate::broker::api::groups::kept;
use crate::broker::api::text;
use crate::broker::metadata::acls::{Acls, Entry};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::format::acl::{Acl, AclFilter, unless_any};
use crate::format::kraft::MetadataRecord;
use crate::wire::error::ErrorCode;

/// ACLs that the filters of a request look at; the controller's shard serves nobody meanwhile.
const LOOKS_MAX: usize = 2_000_000;

/// Bytes that a response takes in memory, where many filters list the same ACLs.
const LISTED_BYTES_MAX: usize = 64 << 20;

/// What each filter matched.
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
    let filters = request.filters.iter().cloned().map(filter).collect();
    let matches = match broker.change_and_tell(|image| decide(image.acls(), filters)).await {
        Ok(matches) => matches,
        Err(refusal) => return refuse(&request, refusal.code.to_wire(), &refusal.message),
    };
    for entry in BTreeSet::from_iter(matches.iter().flatten().flatten()) {
        caller.log_change("deleted", &entry.1);
    }
    let results = matches.iter().map(|matched| match matched {
        Ok(entries) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(entries.iter().map(|entry| describe(&entry.1)).collect()),
        Err(refusal) => refused(refusal.code.to_wire(), &refusal.message),
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

pub(super) fn refuse(request: &DeleteAclsRequest, code: i16, message: &str) -> DeleteAclsResponse {
    DeleteAclsResponse::default()
        .with_filter_results(vec![refused(code, message); request.filters.len()])
}

fn refused(code: i16, message: &str) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default().with_error_code(code).with_error_message(Some(text(message)))
}

fn filter(wanted: DeleteAclsFilter) -> Result<AclFilter, Refusal> {
    Ok(AclFilter {
        resource_type: unless_any(wanted.resource_type_filter)?,
        name: kept(wanted.resource_name_filter),
        pattern: wanted.pattern_type_filter.try_into()?,
        principal: kept(wanted.principal_filter),
        host: kept(wanted.host_filter),
        operation: unless_any(wanted.operation)?,
        permission: unless_any(wanted.permission_type)?,
    })
}

fn decide(
    acls: &Acls,
    filters: Vec<Result<AclFilter, Refusal>>,
) -> Result<(Vec<MetadataRecord>, Matches), Refusal> {
    let mut ids = BTreeSet::new();
    let mut matches = Matches::new();
    let mut looks = 0;
    let mut bytes = 0;
    for filter in filters {
        let matched = filter.map(|filter| {
            let candidates = acls.candidates(&filter).inspect(|_| looks += 1);
            Vec::from_iter(candidates.filter(|entry| filter.matches(&entry.1)).cloned())
        });
        for entry in matched.iter().flatten() {
            ids.insert(entry.0);
            bytes += size_of::<DeleteAclsMatchingAcl>() + entry.1.text_bytes();
        }
        if CHANGES_MAX < ids.len() {
            let why =
                format!("Cannot remove more than {CHANGES_MAX} acls in a single delete operation.");
            return Err(Refusal::new(ErrorCode::InvalidRequest, why));
        }
        if LOOKS_MAX < looks || LISTED_BYTES_MAX < bytes {
            let why = "too many broad filters; name a resource or a principal, or send fewer";
            return Err(Refusal::new(ErrorCode::InvalidRequest, why));
        }
        matches.push(matched);
    }
    Ok((ids.into_iter().map(|id| MetadataRecord::RemoveAcl { id }).collect(), matches))
}

fn describe(acl: &Acl) -> DeleteAclsMatchingAcl {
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
