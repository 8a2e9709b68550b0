//! DeleteGroups (42), versions 0 to 2: deletes groups that have no members, together with their
//! offsets or share state.

use kafka_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use kafka_protocol::messages::delete_groups_response::{
    DeletableGroupResult, DeleteGroupsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask, wire_code};
use crate::broker::api::{forward_changes, forward_group, share_groups};
use crate::broker::authorization::Resource;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::share::ShareRequest;
use crate::coordinator::group::{GroupError, GroupResponse, Request};
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group in request.groups_names {
        let name = group.0.to_string();
        let error = delete(broker, caller, &name).await;
        results.push(DeletableGroupResult::default().with_group_id(group).with_error_code(error));
    }
    DeleteGroupsResponse::default().with_results(results)
}

/// Deletes one group, and returns the error code for the response.
async fn delete(broker: &BrokerShard, caller: Caller<'_>, name: &str) -> i16 {
    if let Err(code) = caller.check(Operation::Delete, Resource::Group(name)) {
        return code.to_wire();
    }
    if let Err(code) = forward_group::check_change(caller, name) {
        return code.to_wire();
    }
    let delete = Request::Delete(name.to_owned());
    let response = if forward_group::is_protected(caller, name) {
        forward_group::log_request(caller, "delete", &["all partitions".to_owned()]);
        forward_changes::change_group(broker, delete).await
    } else {
        ask(broker, name, delete).await
    };
    match response {
        Ok(GroupResponse::Delete(Err(GroupError::OtherKindOfGroup))) => {
            match share_groups::ask(broker, name, ShareRequest::Delete).await {
                Ok(_) => ErrorCode::None.to_wire(),
                Err(error) => error.code.to_wire(),
            }
        }
        Ok(GroupResponse::Delete(outcome)) => wire_code(outcome),
        Ok(_) => unreachable!("a deletion is answered as one"),
        Err(code) => code.to_wire(),
    }
}
