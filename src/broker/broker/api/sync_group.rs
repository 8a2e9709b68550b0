//! SyncGroup (14), versions 0 to 5.
//!
//! - The group's leader sends the assignments of all members. The other members wait for it.
//! - From version 5 on, a member names the protocol that it expects. If the group has another one,
//!   the member gets INCONSISTENT_GROUP_PROTOCOL.

use kafka_protocol::messages::sync_group_request::SyncGroupRequest;
use kafka_protocol::messages::sync_group_response::SyncGroupResponse;

use crate::broker::api::groups::{
    ask_and_await_members, copy_bytes, error_code, identity, owned_string,
};
use crate::broker::api::text;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::Sync;
use crate::coordinator::group::{GroupResponse, Request};
use crate::wire::error::ErrorCode;

/// First version in which a member names the protocol that it expects.
const PROTOCOL_FROM: i16 = 5;

/// Checks the form of the request. Kafka does so before it checks the rights.
pub(super) fn check(request: &SyncGroupRequest, version: i16) -> Result<(), ErrorCode> {
    let lacks_protocol = request.protocol_type.is_none() || request.protocol_name.is_none();
    if version >= PROTOCOL_FROM && lacks_protocol {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    Ok(())
}

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: SyncGroupRequest,
    version: i16,
) -> SyncGroupResponse {
    if let Err(code) = check(&request, version) {
        return SyncGroupResponse::default().with_error_code(code.to_wire());
    }
    let group = request.group_id.0.to_string();
    let member = &request.member_id;
    let instance = request.group_instance_id;
    let assignments = request
        .assignments
        .into_iter()
        .map(|entry| (entry.member_id.to_string(), copy_bytes(&entry.assignment)));
    let sync = Sync {
        identity: identity(&group, member, instance, request.generation_id),
        protocol_type: owned_string(request.protocol_type),
        protocol: owned_string(request.protocol_name),
        assignments: assignments.collect(),
    };

    let refused = |code: ErrorCode| SyncGroupResponse::default().with_error_code(code.to_wire());
    match ask_and_await_members(broker, &group, Request::Sync(sync)).await {
        Ok(GroupResponse::Sync(Ok(synced))) => SyncGroupResponse::default()
            .with_protocol_type(synced.protocol_type.as_deref().map(text))
            .with_protocol_name(synced.protocol.as_deref().map(text))
            .with_assignment(synced.assignment),
        Ok(GroupResponse::Sync(Err(error))) => refused(error_code(error)),
        Ok(_) => unreachable!("a sync is answered as one"),
        Err(code) => refused(code),
    }
}
