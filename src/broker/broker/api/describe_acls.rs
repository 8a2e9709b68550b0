//! DescribeAcls (29), versions 1 to 3: lists the ACLs that a filter matches, grouped by resource.
//! Without an authorizer the response has SECURITY_DISABLED.

use kafka_protocol::messages::DescribeAclsRequest;
use kafka_protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::owned_string;
use crate::broker::api::text;
use crate::broker::state::BrokerShard;
use crate::format::acl::{Acl, AclFilter, UnknownCode, unless_any};
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

/// Kafka's message for CreateAcls and DeleteAcls on a broker without an authorizer.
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
    let filter = match parse_filter(request) {
        Ok(filter) => filter,
        Err(unknown) => return refuse(ErrorCode::InvalidRequest, &unknown.to_string()),
    };

    let acls = broker.acls();
    let mut matching_acls: Vec<&Acl> = Vec::new();
    for entry in acls.candidates(&filter) {
        let (_id, acl) = &**entry;
        if filter.matches(acl) {
            matching_acls.push(acl);
        }
    }
    matching_acls.dyn_sort();

    let resources = matching_acls.chunk_by(|left, right| {
        left.resource_type == right.resource_type
            && left.name == right.name
            && left.pattern == right.pattern
    });
    DescribeAclsResponse::default().with_resources(resources.map(describe).collect())
}

fn refuse(code: ErrorCode, message: &str) -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(code.to_wire())
        .with_error_message(Some(text(message)))
}

fn parse_filter(request: DescribeAclsRequest) -> Result<AclFilter, UnknownCode> {
    Ok(AclFilter {
        resource_type: unless_any(request.resource_type_filter)?,
        name: owned_string(request.resource_name_filter),
        pattern: request.pattern_type_filter.try_into()?,
        principal: owned_string(request.principal_filter),
        host: owned_string(request.host_filter),
        operation: unless_any(request.operation)?,
        permission: unless_any(request.permission_type)?,
    })
}

/// Describes one resource. `resource_acls` has its ACLs, and is not empty.
fn describe(resource_acls: &[&Acl]) -> DescribeAclsResource {
    let first = resource_acls[0];
    let acls = resource_acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DescribeAclsResource::default()
        .with_resource_type(first.resource_type.code())
        .with_resource_name(text(&first.name))
        .with_pattern_type(first.pattern.code())
        .with_acls(acls.collect())
}
