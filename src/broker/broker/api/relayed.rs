//! Relays the requests that a cluster's controller answers. This broker checks their size, and
//! that it has the capacity for what they would add. The controller authorizes them, and its
//! response is passed to the client.
//!
//! AlterConfigs and IncrementalAlterConfigs are relayed only in part, by their own modules.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;

use super::denied::Deny;
use super::relayed_deletion::RelayedDeletion;
use super::throttle;
use crate::broker::cluster::relay::{self, Requester};
use crate::broker::cluster::{capacity, tiering_hint};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::net::{ConnectionInfo, Response};
use crate::security::principal::ANONYMOUS;
use crate::units::{ByteCount, u64_of};
use crate::wire::admin::AdminRequest as Admin;
use crate::wire::control::{self, Request};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::{self, CONTROL_BYTES_AT_ONCE, RequestHeader};
use crate::wire::read::Reader;
use crate::wire::text::{self, InvalidIds};
use crate::wire::versions::{self, api};
use crate::wire::write::Writer;

/// The APIs whose requests are relayed as a whole.
const RELAYED_WHOLE: [i16; 13] = [
    api::CREATE_TOPICS,
    api::DELETE_TOPICS,
    api::CREATE_ACLS,
    api::DELETE_ACLS,
    api::CREATE_PARTITIONS,
    api::ELECT_LEADERS,
    api::ALTER_PARTITION_REASSIGNMENTS,
    api::LIST_PARTITION_REASSIGNMENTS,
    api::ALTER_CLIENT_QUOTAS,
    api::ALTER_USER_SCRAM_CREDENTIALS,
    api::DESCRIBE_QUORUM,
    api::UPDATE_FEATURES,
    api::UNREGISTER_BROKER,
];

/// The APIs that are relayed for clients that have logged in. Other clients are refused here.
const TOKEN_APIS: [i16; 3] =
    [api::CREATE_DELEGATION_TOKEN, api::RENEW_DELEGATION_TOKEN, api::EXPIRE_DELEGATION_TOKEN];

/// The APIs whose requests are relayed only in part.
const RELAYED_IN_PART: [i16; 2] = [api::ALTER_CONFIGS, api::INCREMENTAL_ALTER_CONFIGS];

/// The APIs that count towards `controller_mutation_rate`, each with the first version whose
/// response begins with a throttle time.
const MUTATIONS: [(i16, i16); 3] =
    [(api::CREATE_TOPICS, 2), (api::DELETE_TOPICS, 1), (api::CREATE_PARTITIONS, 0)];

/// An API for managing the controllers, which a standalone broker lacks. All versions of these APIs
/// use the flexible encoding, and their responses have the same fields.
struct QuorumApi {
    key: i16,
    version_max: i16,
}

const ADD_RAFT_VOTER: i16 = 80;
const REMOVE_RAFT_VOTER: i16 = 81;

const QUORUM_APIS: [QuorumApi; 3] = [
    QuorumApi { key: ADD_RAFT_VOTER, version_max: 1 },
    QuorumApi { key: REMOVE_RAFT_VOTER, version_max: 0 },
    QuorumApi { key: api::UNREGISTER_CONTROLLER, version_max: 0 },
];

/// Whether a member of a cluster hands this frame to [`respond`].
pub fn is_relayed(frame: &[u8], connection: &ConnectionInfo) -> bool {
    let Some((key, version)) = frame::peek(frame) else { return false };
    if let Some(quorum_api) = QUORUM_APIS.iter().find(|quorum_api| quorum_api.key == key) {
        return (0..=quorum_api.version_max).contains(&version);
    }
    let is_for_controller = if TOKEN_APIS.contains(&key) {
        &*connection.principal() != ANONYMOUS
    } else {
        RELAYED_WHOLE.contains(&key)
    };
    is_for_controller && versions::is_supported(key, version)
}

/// Adds the quorum's APIs to the advertised ones, and limits every relayed API to the versions
/// that the controller supports too. `controller_apis` has each key with its lowest and highest
/// version.
pub fn narrow_to_controller(advertised: &mut Vec<ApiVersion>, controller_apis: &[(i16, i16, i16)]) {
    for QuorumApi { key, version_max } in QUORUM_APIS {
        advertised.push(ApiVersion::default().with_api_key(key).with_max_version(version_max));
    }

    advertised.retain_mut(|range| {
        let key = range.api_key;
        let needs_controller = RELAYED_WHOLE.contains(&key)
            || RELAYED_IN_PART.contains(&key)
            || TOKEN_APIS.contains(&key)
            || is_quorum_api(key);
        if !needs_controller {
            return true;
        }
        let controller_range = controller_apis.iter().find(|(api_key, ..)| *api_key == key);
        let Some(&(_, min, max)) = controller_range else { return false };
        range.min_version = range.min_version.max(min);
        range.max_version = range.max_version.min(max);
        range.min_version <= range.max_version
    });
}

/// Answers a request.
pub async fn respond(
    broker: Rc<BrokerShard>,
    connection: ConnectionInfo,
    frame: BytesMut,
) -> Response {
    match relay(&broker, &connection, frame).await {
        Ok(frame) => Response::bytes(frame),
        Err(error) => Response::Close(format!("forwarded request: {error}")),
    }
}

async fn relay(
    broker: &BrokerShard,
    connection: &ConnectionInfo,
    frame: BytesMut,
) -> Result<Bytes, WireError> {
    broker.served().await;
    let header = check_frame(&frame, broker.invalid_ids())?;
    if let Err(refusal) = check_capacity(broker, &header, &frame) {
        broker.log_once_a_minute(|| format!("a request is not forwarded: {}", refusal.message));
        return refuse(frame, refusal.code.to_wire());
    }

    let correlation_id = header.correlation_id.to_be_bytes();
    let deletion = match header.api_key {
        api::DELETE_TOPICS => Some(RelayedDeletion::begin(broker, connection, frame.clone())?),
        _ => None,
    };
    let code = match relay::send(broker, &Requester::of(connection), &frame).await {
        Ok(response) if response.starts_with(&correlation_id) => {
            if let Some(deletion) = deletion {
                deletion.log_response(&response);
            }
            return pass_on(connection, &header, &response);
        }
        Ok(_) => ErrorCode::UnknownServerError,
        // Another controller has become active. A client that reconnects asks for versions again.
        Err(refusal) if refusal.code == ErrorCode::UnsupportedVersion => {
            return Err(WireError::Unsupported {
                api_key: header.api_key,
                version: header.version,
            });
        }
        Err(refusal) => {
            broker
                .log_once_a_minute(|| format!("a request can't be forwarded: {}", refusal.message));
            refusal.code
        }
    };
    refuse(frame, code.to_wire())
}

/// Frames the controller's response for the client, and applies its throttle time. `response`
/// begins with the correlation id.
fn pass_on(
    connection: &ConnectionInfo,
    header: &RequestHeader,
    response: &[u8],
) -> Result<Bytes, WireError> {
    const CORRELATION_ID_BYTES: usize = size_of::<i32>();

    let amended = match header.api_key {
        api::CREATE_TOPICS => tiering_hint::amend_creation(response, header.version),
        _ => None,
    };
    let response = amended.as_deref().unwrap_or(response);
    let after_id = &response[CORRELATION_ID_BYTES..];
    throttle::mute(connection, throttle_ms(header, after_id).unwrap_or(0));

    // The response already has its header's tagged fields, if its version has any.
    let writes_tags = false;
    let capacity = response.len() + CORRELATION_ID_BYTES;
    let mut writer = Writer::response(header.correlation_id, writes_tags, capacity);
    writer.raw(after_id);
    Ok(writer.finish(ByteCount(0))?.freeze())
}

/// Reads the throttle time from a response without its correlation id. The broker has to mute the
/// client's connection itself: the controller cannot, and refuses no request of an old version.
fn throttle_ms(header: &RequestHeader, response: &[u8]) -> Option<u64> {
    let is_throttled_api = MUTATIONS
        .iter()
        .any(|&(key, first_version)| key == header.api_key && header.version >= first_version);
    if !is_throttled_api {
        return None;
    }
    let has_tags = versions::find(header.api_key)?.response_header_has_tags(header.version);
    let mut reader = Reader::new(BytesMut::from(response), has_tags);
    reader.skip_tags("header tags").ok()?;
    u64::try_from(reader.i32("throttle time").ok()?).ok()
}

fn is_quorum_api(key: i16) -> bool {
    QUORUM_APIS.iter().any(|quorum_api| quorum_api.key == key)
}

/// Checks the size and the strings of a request, so that the controller gets no request that this
/// broker would refuse for them. Returns the request's header.
fn check_frame(frame: &BytesMut, ids: InvalidIds) -> Result<RequestHeader, WireError> {
    let (mut header, body) = frame::split(frame.clone())?;
    if !is_quorum_api(header.api_key) {
        // Only the check counts here. The controller replaces malformed bytes itself, but would do
        // so even in the names of users.
        text::replace_in_request(header.api_key, header.version, &body, ids)?;
    } else if CONTROL_BYTES_AT_ONCE < frame.len() {
        let count = u64_of(frame.len());
        let limit = u64_of(CONTROL_BYTES_AT_ONCE);
        return Err(WireError::TooMany { what: "bytes", count, limit });
    }
    // The client id is a slice of the frame's copy, and would keep that copy in memory.
    header.client_id = None;
    Ok(header)
}

/// Refuses a request that would add more than this broker can hold. A request that can't be decoded
/// here is left to the controller.
fn check_capacity(
    broker: &BrokerShard,
    header: &RequestHeader,
    frame: &BytesMut,
) -> Result<(), Refusal> {
    if !capacity::GROWING_APIS.contains(&header.api_key) {
        return Ok(());
    }
    let request = frame::split(frame.clone()).and_then(|(_, body)| control::decode(header, body));
    match request {
        Ok(request) => capacity::check(broker, &request),
        Err(_) => Ok(()),
    }
}

/// Builds a response that has this error in every place for one.
fn refuse(frame: BytesMut, code: i16) -> Result<Bytes, WireError> {
    const THROTTLE_MS: i32 = 0;
    let (header, body) = frame::split(frame)?;
    if is_quorum_api(header.api_key) {
        let writes_tags = true;
        let mut writer = Writer::response(header.correlation_id, writes_tags, 0);
        writer.i32(THROTTLE_MS);
        writer.i16(code);
        writer.text(None);
        writer.no_tags();
        return Ok(writer.finish(ByteCount(0))?.freeze());
    }

    let request = control::decode(&header, body)?;
    let request: &dyn Deny = match &request {
        Request::CreateTopics(request) => request,
        Request::DeleteTopics(request) => request,
        Request::Admin(Admin::CreateAcls(request)) => request,
        Request::Admin(Admin::DeleteAcls(request)) => request,
        Request::Admin(Admin::CreatePartitions(request)) => request,
        Request::Admin(Admin::ElectLeaders(request)) => request,
        Request::Admin(Admin::AlterPartitionReassignments(request)) => request,
        Request::Admin(Admin::ListPartitionReassignments(request)) => request,
        Request::Admin(Admin::AlterClientQuotas(request)) => request,
        Request::Admin(Admin::AlterUserScramCredentials(request)) => request,
        Request::Admin(Admin::DescribeQuorum(request)) => request,
        Request::Admin(Admin::UpdateFeatures(request)) => request,
        Request::Admin(Admin::UnregisterBroker(request)) => request,
        Request::Admin(Admin::CreateDelegationToken(request)) => request,
        Request::Admin(Admin::RenewDelegationToken(request)) => request,
        Request::Admin(Admin::ExpireDelegationToken(request)) => request,
        _ => unreachable!("no other request is relayed"),
    };
    request.deny(&header, code)
}
