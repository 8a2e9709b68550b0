//! The APIs of a share group's coordinator.
//!
//! Each API checks the caller's rights itself, and not in `admission`, because the feature
//! `share.version` has to be checked first.

mod alter_offsets;
mod delete_offsets;
mod describe;
mod describe_offsets;
mod heartbeat;
mod lost_state;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::broker::api::caller::Caller;
use crate::broker::api::forward_group;
use crate::broker::api::{client, groups, text};
use crate::broker::authorization::Resource;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::share::{ShareRequest, ShareResponse};
use crate::coordinator::group::{GroupError, GroupResponse, Request};
use crate::format::acl::Operation;
use crate::wire::control::{ShareGroupRequest, encode};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::RequestHeader;
use crate::wire::{StrBytes, share_offsets};

/// The longest wait for a busy group to finish its tasks. Clients give up on a request after 30 s.
const TASK_WAIT_MAX: Duration = Duration::from_secs(20);

/// The pause before a group that has a task in flight is asked again.
const BUSY_BACKOFF: Duration = Duration::from_millis(20);

/// An error as a response carries it.
#[derive(Clone, Debug)]
pub(super) struct CodedError {
    pub code: ErrorCode,
    message: Option<StrBytes>,
}

impl CodedError {
    const NONE: CodedError = CodedError { code: ErrorCode::None, message: None };

    fn new(code: ErrorCode, message: &'static str) -> CodedError {
        CodedError { code, message: Some(StrBytes::from_static_str(message)) }
    }
}

impl From<ErrorCode> for CodedError {
    fn from(code: ErrorCode) -> CodedError {
        CodedError { code, message: None }
    }
}

impl From<GroupError> for CodedError {
    fn from(error: GroupError) -> CodedError {
        CodedError { code: groups::error_code(error), message: Some(text(&error.to_string())) }
    }
}

/// Answers a request.
///
/// # Errors
/// [`WireError`] if the response cannot be encoded.
pub async fn respond(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    header: &RequestHeader,
    request: ShareGroupRequest,
) -> Result<Bytes, WireError> {
    broker.served().await;
    match request {
        ShareGroupRequest::Heartbeat(request) => {
            let client = client(header.client_id.as_ref(), caller.connection);
            encode(header, heartbeat::respond(broker, caller, request, client).await)
        }
        ShareGroupRequest::Describe(request) => {
            encode(header, describe::respond(broker, caller, request).await)
        }
        ShareGroupRequest::DescribeOffsets(request) => {
            share_offsets::encode(header, &describe_offsets::respond(broker, caller, request).await)
        }
        ShareGroupRequest::AlterOffsets(request) => {
            encode(header, alter_offsets::respond(broker, caller, request).await)
        }
        ShareGroupRequest::DeleteOffsets(request) => {
            encode(header, delete_offsets::respond(broker, caller, request).await)
        }
    }
}

/// Sends a request to a group's coordinator, and repeats it while the group is busy. Kafka has no
/// error for a busy group, and not every client would try again.
pub(super) async fn ask(
    broker: &BrokerShard,
    group: &str,
    request: ShareRequest,
) -> Result<ShareResponse, CodedError> {
    let request = Request::Share(group.to_owned(), request);
    let response = async {
        loop {
            match groups::ask_named(broker, group, request.clone()).await? {
                GroupResponse::Share(Err(GroupError::ShareGroupBusy)) => {
                    let pause = broker.stopping.unless_closing(sleep(BUSY_BACKOFF));
                    pause.await.ok_or(ErrorCode::NotCoordinator)?;
                }
                GroupResponse::Share(response) => return response.map_err(CodedError::from),
                _ => unreachable!("a request about a share group is answered as one"),
            }
        }
    };
    timeout(TASK_WAIT_MAX, response)
        .await
        .unwrap_or_else(|_| Err(GroupError::ShareGroupBusy.into()))
}

/// As [`admit`], for a request that changes a share group or creates one.
fn admit_change(
    broker: &BrokerShard,
    caller: Caller<'_>,
    operation: Operation,
    group: &str,
) -> Result<(), CodedError> {
    admit(broker, caller, operation, group)?;
    forward_group::check_use(caller, group)
        .map_err(|code| CodedError::new(code, forward_group::RESERVED))
}

/// Requires that share groups are enabled, and then a right on the group.
fn admit(
    broker: &BrokerShard,
    caller: Caller<'_>,
    operation: Operation,
    group: &str,
) -> Result<(), ErrorCode> {
    if !broker.image().has_share_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    caller.check(operation, Resource::Group(group))
}
