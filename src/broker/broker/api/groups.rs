//! Helpers that the APIs of groups share.

use std::cell::RefCell;
use std::net::IpAddr;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use crate::broker::authorization::audit::java_address;
use crate::broker::coordinator_routing::GROUPS;
use crate::broker::state::BrokerShard;
use crate::broker::{holds, lowering};
use crate::coordinator::group::request::{Client, Identity};
use crate::coordinator::group::{GroupError, GroupResponse, Request};
use crate::net::ConnectionInfo;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

/// Most futures of one request that run at the same time.
const GROUPS_AT_ONCE_MAX: usize = 512;

/// Runs the futures for the groups of a request concurrently, and returns their outputs in order.
///
/// One after the other, each would cost a round trip to its shard, and would wait for a sync
/// whenever its coordinator has just taken a commit.
pub(super) async fn join_in_order<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let outputs = &RefCell::new(Vec::new());
    let mut tasks = futures.enumerate().map(|(index, future)| {
        outputs.borrow_mut().push(None);
        let store_output = move |output| outputs.borrow_mut()[index] = Some(output);
        future.map(store_output).boxed_local()
    });
    run_buffered(&mut tasks).await;
    outputs.take().into_iter().map(|output| output.expect("every task has ended")).collect()
}

/// Runs the tasks. They are boxed, so that their queue is compiled once and not for each API.
async fn run_buffered(tasks: &mut dyn Iterator<Item = LocalBoxFuture<'_, ()>>) {
    stream::iter(tasks).buffered(GROUPS_AT_ONCE_MAX).collect().await
}

/// Sends a request to the coordinator of a group.
///
/// # Errors
/// As [`Router::ask`](crate::broker::coordinator_routing::Router::ask).
pub(super) async fn ask(
    broker: &BrokerShard,
    group: &str,
    request: Request,
) -> Result<GroupResponse, ErrorCode> {
    broker.served().await;
    // The rare futures are boxed, because the future of every group request would contain them.
    if lowering::may_have_cuts(broker) {
        Box::pin(lowering::prepare(broker, &request)).await?;
    }
    let may_change_offsets =
        matches!(request, Request::Commit(_) | Request::DeleteOffsets(_) | Request::Delete(_));
    let response = GROUPS.ask(broker, group, request).await;
    if may_change_offsets && response.is_ok() && broker.shared.config.holds.has_group(group) {
        Box::pin(holds::catch_up(broker, group)).await;
    }
    response
}

/// Like [`ask`], for requests in which the group's name must not be empty.
///
/// # Errors
/// As [`ask`], and INVALID_GROUP_ID for an empty name.
pub(super) async fn ask_named(
    broker: &BrokerShard,
    group: &str,
    request: Request,
) -> Result<GroupResponse, ErrorCode> {
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    ask(broker, group, request).await
}

/// Like [`ask_named`], for requests that wait for the group's other members.
///
/// # Errors
/// As [`ask_named`]; NOT_COORDINATOR when the server stops, after which the member joins again.
pub(super) async fn ask_and_await_members(
    broker: &BrokerShard,
    group: &str,
    request: Request,
) -> Result<GroupResponse, ErrorCode> {
    let response = broker.stopping.unless_closing(ask_named(broker, group, request)).await;
    response.unwrap_or(Err(ErrorCode::NotCoordinator))
}

/// The error code for a group coordinator's refusal.
pub(super) fn error_code(error: GroupError) -> ErrorCode {
    match error {
        GroupError::CoordinatorNotAvailable | GroupError::ShareStateFailed(_) => {
            ErrorCode::CoordinatorNotAvailable
        }
        GroupError::UnknownServerError => ErrorCode::UnknownServerError,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::InvalidCommitOffsetSize => ErrorCode::InvalidCommitOffsetSize,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::GroupIdNotFound | GroupError::OtherKindOfGroup => ErrorCode::GroupIdNotFound,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::GroupMaxSizeReached | GroupError::ShareLimit(_) => {
            ErrorCode::GroupMaxSizeReached
        }
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::InvalidRegularExpression(_) => ErrorCode::InvalidRegularExpression,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::UnstableOffsetCommit => ErrorCode::UnstableOffsetCommit,
        GroupError::ShareGroupBusy => ErrorCode::CoordinatorLoadInProgress,
        GroupError::FencedStateEpoch(_) => ErrorCode::FencedStateEpoch,
    }
}

/// The error code of an outcome, as a response carries it.
pub(super) fn wire_code(outcome: Result<(), GroupError>) -> i16 {
    match outcome {
        Ok(()) => ErrorCode::None.to_wire(),
        Err(error) => error_code(error).to_wire(),
    }
}

/// Copies a nullable string out of a request.
pub(super) fn owned_string(text: Option<StrBytes>) -> Option<String> {
    text.map(|text| text.to_string())
}

/// Copies bytes that a group keeps. A slice would keep the request's whole frame in memory.
pub(super) fn copy_bytes(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// A member as a request names it.
pub(super) fn identity(
    group: &str,
    member: &StrBytes,
    instance: Option<StrBytes>,
    generation: i32,
) -> Identity {
    Identity {
        group: group.to_owned(),
        member: member.to_string(),
        instance: owned_string(instance),
        generation,
    }
}

/// Describes the sender of a request for the group coordinator.
pub fn client(id: Option<&StrBytes>, connection: &ConnectionInfo) -> Client {
    let id = id.map(|id| id.to_string()).unwrap_or_default();
    Client { id, host: host(connection.peer.ip()), principal: connection.principal() }
}

/// Formats an address as Java does: with a leading slash, and without abbreviating it.
fn host(address: IpAddr) -> String {
    format!("/{}", java_address(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_printed_as_java_does() {
        let printed = |text: &str| host(text.parse().expect("an address"));
        assert_eq!(printed("127.0.0.1"), "/127.0.0.1");
        assert_eq!(printed("::ffff:10.0.0.1"), "/10.0.0.1");
        assert_eq!(printed("::1"), "/0:0:0:0:0:0:0:1");
    }
}
