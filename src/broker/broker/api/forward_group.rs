//! Protects the group whose offsets are the forwarder's positions.
//!
//! Whoever changes those offsets decides which records the hub gets and which ones retention may
//! delete, so a change needs Alter on the cluster. Members, share state and open transactions would
//! make the forwarder's commits fail, so nobody may create them.

use bytes::Bytes;
use kafka_protocol::messages::ConsumerGroupHeartbeatResponse;

use crate::broker::api::caller::Caller;
use crate::broker::api::denied::Deny;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::coordinators::Kind;
use crate::broker::state::BrokerShard;
use crate::config::FORWARD_GROUP;
use crate::format::acl::Operation;
use crate::wire::control::{Request, TransactionRequest, encode};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::RequestHeader;

/// The message that goes with INVALID_GROUP_ID.
pub(super) const RESERVED: &str =
    "The group uringlog-forward is reserved for the server's forwarder; use another group id.";

/// Whether retention waits for the forwarder's group.
fn is_hold_in_force(broker: &BrokerShard) -> bool {
    broker.shared.config.holds.has_group(FORWARD_GROUP)
}

/// Whether `group` is the forwarder's, and the caller is somebody else.
pub(super) fn is_protected(caller: Caller<'_>, group: &str) -> bool {
    group == FORWARD_GROUP && is_hold_in_force(caller.broker) && !caller.connection.is_forwarder()
}

/// Requires the right to change or delete a group, beyond the rights that every group needs.
///
/// # Errors
/// As [`Caller::check`].
pub(super) fn check_change(caller: Caller<'_>, group: &str) -> Result<(), ErrorCode> {
    if is_protected(caller, group) {
        caller.check(Operation::Alter, Resource::Cluster)?;
    }
    Ok(())
}

/// Whether `topic` stores the forwarder's positions.
pub(super) fn is_protected_topic(caller: Caller<'_>, topic: &str) -> bool {
    topic == Kind::Groups.topic_name() && is_protected(caller, FORWARD_GROUP)
}

/// As [`check_change`], for deleting a topic or changing its configs.
///
/// # Errors
/// As [`Caller::check`].
pub(super) fn check_topic_change(caller: Caller<'_>, topic: &str) -> Result<(), ErrorCode> {
    if is_protected_topic(caller, topic) {
        caller.check(Operation::Alter, Resource::Cluster)?;
    }
    Ok(())
}

/// Requires that a group may have members, share state and offsets in transactions.
///
/// # Errors
/// INVALID_GROUP_ID.
pub(super) fn check_use(caller: Caller<'_>, group: &str) -> Result<(), ErrorCode> {
    if !is_protected(caller, group) {
        return Ok(());
    }
    caller.broker.log_client_fault(|| format!("{}: {RESERVED}", caller.connection.peer));
    Err(ErrorCode::InvalidGroupId)
}

/// Returns the encoded refusal of a request that would harm the forwarder's group. DeleteGroups and
/// the APIs of share groups make their own checks.
pub(super) fn refusal(
    caller: Caller<'_>,
    header: &RequestHeader,
    request: &Request,
) -> Option<Result<Bytes, WireError>> {
    let may_change = |group: &str| check_change(caller, group);
    let may_use = |group: &str| check_use(caller, group);
    let (request, outcome): (&dyn Deny, _) = match request {
        Request::OffsetCommit(request) => (request, may_change(&request.group_id)),
        Request::OffsetDelete(request) => (request, may_change(&request.group_id)),
        Request::JoinGroup(request) => (request, may_use(&request.group_id)),
        // A member from before the forwarding began must not keep its session alive.
        Request::SyncGroup(request) => (request, may_use(&request.group_id)),
        Request::Heartbeat(request) => (request, may_use(&request.group_id)),
        Request::Transactions(TransactionRequest::AddOffsets(request)) => {
            (request, may_use(&request.group_id))
        }
        Request::Transactions(TransactionRequest::OffsetCommit(request)) => {
            (request, may_use(&request.group_id))
        }
        Request::ConsumerGroupHeartbeat(request) => {
            let code = may_use(&request.group_id).err()?;
            let response = ConsumerGroupHeartbeatResponse::default()
                .with_error_code(code.to_wire())
                .with_error_message(Some(text(RESERVED)));
            return Some(encode(header, response));
        }
        _ => return None,
    };
    let code = outcome.err()?;
    Some(request.deny(header, code.to_wire()))
}

/// Logs that the caller wants to do `verb` to the positions of these partitions. The line precedes
/// the change, which is also made if the connection ends before the response.
pub(super) fn log_request(caller: Caller<'_>, verb: &str, partitions: &[String]) {
    let object = format!("the group {FORWARD_GROUP}: {}", partitions.join(", "));
    caller.log_change(&format!("asked to {verb}"), &object);
}
