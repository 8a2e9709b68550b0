//! DescribeAcls (29), versions 1 to 3: the ACLs that a filter matches, by resource. Without an
//! authorizer: error 54.

use kafka_protocol::messages::DescribeAclsRequest;
use kafka_protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::kept;
use crate::broker::api::text;
use crate::broker::state::BrokerShard;
use crate::format::acl::{Acl, AclFilter, UnknownCode, unless_any};
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

/// Kafka's words for it.
pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";

/// Answers a request.
pub fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    if !caller.is_checked() {
        return refuse(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker");
    }
    let filter = match filter(request) {
        Ok(filter) => filter,
        Err(unknown) => return refuse(ErrorCode::InvalidRequest, &unknown.to_string()),
    };
    let acls = broker.acls();
    let candidates = acls.candidates(&filter).map(|entry| &entry.1);
    let mut found: Vec<&Acl> = candidates.filter(|acl| filter.matches(acl)).collect();
    found.dyn_sort();
    let resources = found.chunk_by(|one, next| {
        (one.resource_type, &one.name, one.pattern)
            == (next.resource_type, &next.name, next.pattern)
    });
    DescribeAclsResponse::default().with_resources(resources.map(describe).collect())
}

fn refuse(code: ErrorCode, message: &str) -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(code.to_wire())
        .with_error_message(Some(text(message)))
}

fn filter(wanted: DescribeAclsRequest) -> Result<AclFilter, UnknownCode> {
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

fn describe(of_resource: &[&Acl]) -> DescribeAclsResource {
    let acls = of_resource.iter().map(|acl| {
        AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DescribeAclsResource::default()
        .with_resource_type(of_resource[0].resource_type.code())
        .with_resource_name(text(&of_resource[0].name))
        .with_pattern_type(of_resource[0].pattern.code())
        .with_acls(acls.collect())
}
