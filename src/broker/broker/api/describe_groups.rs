//! DescribeGroups (15), versions 0 to 6.
//!
//! - Up to version 5, a group that does not exist is "Dead" and has no error. From version 6 on it
//!   gets GROUP_ID_NOT_FOUND.
//! - The members' assignments are shown only for stable groups.
//! - A group that is named again is described once. Kafka describes it each time.

use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use kafka_protocol::messages::describe_groups_response::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask_named, join_in_order};
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, text, without_duplicates};
use crate::broker::authorization::Resource;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::response;
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;

/// First version with an error for groups that are not there.
const NOT_FOUND_FROM: i16 = 6;

/// Kafka's word for the state of a group that isn't there.
const DEAD: &str = "Dead";

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DescribeGroupsRequest,
    version: i16,
) -> DescribeGroupsResponse {
    let include_operations = request.include_authorized_operations;
    let describe_group = async |group: GroupId| {
        let name = group.0.to_string();
        let described = DescribedGroup::default()
            .with_group_id(group)
            .with_authorized_operations(AUTHORIZED_OPERATIONS_NONE);
        if let Err(code) = caller.check(Operation::Describe, Resource::Group(&name)) {
            return described.with_error_code(code.to_wire());
        }
        let resource = Resource::Group(&name);
        match ask_named(broker, &name, Request::Describe(name.clone())).await {
            Ok(GroupResponse::Describe(Some(group))) => {
                let operations = caller.authorized_operations(include_operations, resource);
                describe(described, group).with_authorized_operations(operations)
            }
            Ok(GroupResponse::Describe(None)) => {
                let has_error = version >= NOT_FOUND_FROM;
                let operations =
                    caller.authorized_operations(include_operations && !has_error, resource);
                describe_missing(described, &name, version).with_authorized_operations(operations)
            }
            Ok(_) => unreachable!("a description is answered as one"),
            Err(code) => described.with_error_code(code.to_wire()),
        }
    };
    let group_ids = without_duplicates(request.groups);
    let groups = join_in_order(group_ids.into_iter().map(&describe_group)).await;
    DescribeGroupsResponse::default().with_groups(groups)
}

fn describe_missing(described: DescribedGroup, name: &str, version: i16) -> DescribedGroup {
    let described = described.with_group_state(text(DEAD));
    if version < NOT_FOUND_FROM {
        return described;
    }
    described
        .with_error_code(ErrorCode::GroupIdNotFound.to_wire())
        .with_error_message(Some(text(&format!("Group {name} not found."))))
}

fn describe(described: DescribedGroup, group: response::DescribedGroup) -> DescribedGroup {
    let members = group.members.into_iter().map(|member| {
        DescribedGroupMember::default()
            .with_member_id(text(&member.id))
            .with_group_instance_id(member.instance.as_deref().map(text))
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.client_host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment)
    });
    described
        .with_group_state(text(group.state))
        .with_protocol_type(text(&group.protocol_type))
        .with_protocol_data(text(&group.protocol))
        .with_members(members.collect())
}
