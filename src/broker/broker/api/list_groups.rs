//! ListGroups (16), versions 0 to 5: the groups that this broker coordinates.
//!
//! A request may filter by state from version 4 on, and by type from version 5 on. Both filters
//! ignore case. A state or a type that doesn't exist matches nothing.

use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::list_groups_request::ListGroupsRequest;
use kafka_protocol::messages::list_groups_response::{self, ListGroupsResponse};

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::coordinator_routing::GROUPS;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::response::ListedGroup;
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::acl::Operation;
use crate::wire::StrBytes;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    broker.served().await;
    let responses = match GROUPS.list_all(broker, || Request::List).await {
        Ok(responses) => responses,
        Err(code) => return ListGroupsResponse::default().with_error_code(code.to_wire()),
    };
    let groups = responses.into_iter().flat_map(|response| match response {
        GroupResponse::List(groups) => groups,
        _ => unreachable!("a list is answered as one"),
    });
    let may_list_all = caller.may(Operation::Describe, Resource::Cluster);
    let is_selected = |group: &ListedGroup| {
        passes_filter(&request.states_filter, group.state)
            && passes_filter(&request.types_filter, group.kind.name())
            && (may_list_all || caller.may(Operation::Describe, Resource::Group(&group.group)))
    };
    let groups = groups.filter(is_selected).map(|group| {
        list_groups_response::ListedGroup::default()
            .with_group_id(GroupId(text(&group.group)))
            .with_protocol_type(text(&group.protocol_type))
            .with_group_state(text(group.state))
            .with_group_type(text(group.kind.name()))
    });
    ListGroupsResponse::default().with_groups(groups.collect())
}

/// An empty filter passes every value.
fn passes_filter(filter: &[StrBytes], value: &str) -> bool {
    filter.is_empty() || filter.iter().any(|entry| entry.trim().eq_ignore_ascii_case(value))
}
