//! DeleteGroups (42), versions 0 to 2: groups without members, with their offsets or share state.

use kafka_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use kafka_protocol::messages::delete_groups_response::{
    DeletableGroupResult, DeleteGroupsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask, wire};
use crate::broker::api::share_groups;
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
        let response = async {
            caller.check(Operation::Delete, Resource::Group(&name))?;
            ask(broker, &name, Request::Delete(name.clone())).await
        };
        let error = match response.await {
            Ok(GroupResponse::Delete(Err(GroupError::OtherKindOfGroup))) => {
                let deleted = share_groups::ask(broker, &name, ShareRequest::Delete).await;
                deleted.err().map_or(ErrorCode::None, |it| it.code).to_wire()
            }
            Ok(GroupResponse::Delete(outcome)) => wire(outcome),
            Ok(_) => unreachable!("a deletion is answered as one"),
            Err(code) => code.to_wire(),
        };
        results.push(DeletableGroupResult::default().with_group_id(group).with_error_code(error));
    }
    DeleteGroupsResponse::default().with_results(results)
}
