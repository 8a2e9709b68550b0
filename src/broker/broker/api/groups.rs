//! What the APIs of groups have in common.

use std::cell::RefCell;
use std::net::IpAddr;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use crate::broker::authorization::audit::java_address;
use crate::broker::coordinator_routing::GROUPS;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::{Client, Identity};
use crate::coordinator::group::{GroupError, GroupResponse, Request};
use crate::net::ConnectionInfo;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

/// Groups of one request that are asked for at a time.
const GROUPS_AT_ONCE_MAX: usize = 512;

/// The responses for the groups of a request, in their order. One after the other, each would cost
/// a round trip to its shard, and wait for a sync whenever its coordinator has just taken a commit.
pub(super) async fn all_of<F: Future>(responses: impl Iterator<Item = F>) -> Vec<F::Output> {
    let outputs = &RefCell::new(Vec::new());
    let mut tasks = responses.enumerate().map(|(at, response)| {
        outputs.borrow_mut().push(None);
        response.map(move |output| outputs.borrow_mut()[at] = Some(output)).boxed_local()
    });
    run_buffered(&mut tasks).await;
    outputs.take().into_iter().map(|it| it.expect("every task has ended")).collect()
}

/// Takes boxed futures, so that their queue is compiled once and not for each API.
async fn run_buffered(tasks: &mut dyn Iterator<Item = LocalBoxFuture<'_, ()>>) {
    stream::iter(tasks).buffered(GROUPS_AT_ONCE_MAX).collect().await
}

/// Puts a request to the coordinator of a group.
///
/// # Errors
/// As [`Router::ask`](crate::broker::coordinator_routing::Router::ask); INVALID_GROUP_ID for no
/// name, where one must be.
pub(super) async fn ask(
    broker: &BrokerShard,
    group: &str,
    request: Request,
) -> Result<GroupResponse, ErrorCode> {
    broker.served().await;
    GROUPS.ask(broker, group, request).await
}

/// Like [`ask`], for requests that need a group's name.
///
/// # Errors
/// As [`ask`], and INVALID_GROUP_ID.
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

/// The code of what a group coordinator refuses.
pub(super) fn code(error: GroupError) -> ErrorCode {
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

/// The number of an outcome on the wire.
pub(super) fn wire(outcome: Result<(), GroupError>) -> i16 {
    outcome.err().map_or(ErrorCode::None, code).to_wire()
}

/// A null, or a text that is kept.
pub(super) fn kept(text: Option<StrBytes>) -> Option<String> {
    text.map(|text| text.to_string())
}

/// Bytes that a group keeps: a copy, since a slice would keep the request's whole frame.
pub(super) fn own(bytes: &[u8]) -> Bytes {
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
        instance: kept(instance),
        generation,
    }
}

/// Who sends a request.
pub fn client(id: Option<&StrBytes>, connection: &ConnectionInfo) -> Client {
    let id = id.map(|id| id.to_string()).unwrap_or_default();
    Client { id, host: host(connection.peer.ip()), principal: connection.principal() }
}

/// An address as Java prints one: a slash before it, and no part of it left out.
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
