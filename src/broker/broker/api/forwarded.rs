//! The APIs that a cluster's controller answers. Their requests are checked for size, and for what
//! they add to this broker. The controller authorizes them, and its response is relayed as it is.
//!
//! AlterConfigs and IncrementalAlterConfigs are split by their own modules.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;

use super::denied::Deny;
use super::forwarded_deletion::ForwardedDeletion;
use super::throttle;
use crate::broker::cluster::forwarding::{self, Requester};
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

const WHOLE: [i16; 13] = [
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

/// Forwarded for clients that have logged in; the others are refused here.
const TOKENS: [i16; 3] =
    [api::CREATE_DELEGATION_TOKEN, api::RENEW_DELEGATION_TOKEN, api::EXPIRE_DELEGATION_TOKEN];

const SPLIT: [i16; 2] = [api::ALTER_CONFIGS, api::INCREMENTAL_ALTER_CONFIGS];

/// The APIs that count towards `controller_mutation_rate`, each with the first version whose
/// response begins with a throttle time.
const MUTATIONS: [(i16, i16); 3] =
    [(api::CREATE_TOPICS, 2), (api::DELETE_TOPICS, 1), (api::CREATE_PARTITIONS, 0)];

/// APIs that a standalone broker lacks, with their highest version: AddRaftVoter, RemoveRaftVoter
/// and UnregisterController. All are flexible, and their responses alike.
const OF_QUORUM: [(i16, i16); 3] = [(80, 1), (81, 0), (api::UNREGISTER_CONTROLLER, 0)];

/// Whether a member of a cluster hands this frame to [`respond`].
pub fn is_forwarded(frame: &[u8], connection: &ConnectionInfo) -> bool {
    let Some((key, version)) = frame::peek(frame) else { return false };
    let is_of_tokens = || TOKENS.contains(&key) && &*connection.principal() != ANONYMOUS;
    OF_QUORUM.iter().any(|it| it.0 == key && (0..=it.1).contains(&version))
        || ((WHOLE.contains(&key) || is_of_tokens()) && versions::is_supported(key, version))
}

/// Leaves of the forwarded APIs what the controller speaks too: key, lowest and highest version.
pub fn narrow(advertised: &mut Vec<ApiVersion>, controller: &[(i16, i16, i16)]) {
    let added = |(key, max)| ApiVersion::default().with_api_key(key).with_max_version(max);
    advertised.extend(OF_QUORUM.map(added));
    advertised.retain_mut(|ours| {
        let key = ours.api_key;
        let mut forwarded = WHOLE.into_iter().chain(TOKENS).chain(SPLIT);
        if !forwarded.any(|it| it == key) && !is_of_quorum(key) {
            return true;
        }
        let Some((_, min, max)) = controller.iter().find(|it| it.0 == key) else { return false };
        ours.min_version = ours.min_version.max(*min);
        ours.max_version = ours.max_version.min(*max);
        ours.min_version <= ours.max_version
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
    let header = check(&frame, broker.invalid_ids())?;
    if let Err(refusal) = check_capacity(broker, &header, &frame) {
        broker.log_once_a_minute(|| format!("a request is not forwarded: {}", refusal.message));
        return refuse(frame, refusal.code.to_wire());
    }
    let id = header.correlation_id.to_be_bytes();
    let deletion = match header.api_key {
        api::DELETE_TOPICS => Some(ForwardedDeletion::begin(broker, connection, frame.clone())?),
        _ => None,
    };
    let code = match forwarding::forward(broker, &Requester::of(connection), &frame).await {
        Ok(response) if response.starts_with(&id) => {
            if let Some(deletion) = deletion {
                deletion.log_response(&response);
            }
            let creation = Some(&response[..]).filter(|_| header.api_key == api::CREATE_TOPICS);
            let amended = creation.and_then(|it| tiering_hint::amend_creation(it, header.version));
            let response = amended.as_deref().unwrap_or(&response);
            throttle::mute(connection, throttle_ms(&header, &response[id.len()..]).unwrap_or(0));
            let mut writer =
                Writer::response(header.correlation_id, false, response.len() + id.len());
            writer.raw(&response[id.len()..]);
            return Ok(writer.finish(ByteCount(0))?.freeze());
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

/// Reads the throttle time from a response without its correlation id. The controller refuses no
/// request of an old version, and cannot mute the client's connection, so the broker has to.
fn throttle_ms(header: &RequestHeader, response: &[u8]) -> Option<u64> {
    MUTATIONS.iter().find(|(key, since)| *key == header.api_key && *since <= header.version)?;
    let has_tags = versions::find(header.api_key)?.response_header_has_tags(header.version);
    let mut reader = Reader::new(BytesMut::from(response), has_tags);
    reader.skip_tags("header tags").ok()?;
    u64::try_from(reader.i32("throttle time").ok()?).ok()
}

fn is_of_quorum(key: i16) -> bool {
    OF_QUORUM.iter().any(|it| it.0 == key)
}

/// The controller gets no request that would be refused here for its size or its strings.
fn check(frame: &BytesMut, ids: InvalidIds) -> Result<RequestHeader, WireError> {
    let (mut header, body) = frame::split(frame.clone())?;
    if !is_of_quorum(header.api_key) {
        // The controller replaces malformed bytes itself, but in the names of users too.
        text::replace_in_request(header.api_key, header.version, &body, ids)?;
    } else if CONTROL_BYTES_AT_ONCE < frame.len() {
        let count = u64_of(frame.len());
        let limit = u64_of(CONTROL_BYTES_AT_ONCE);
        return Err(WireError::TooMany { what: "bytes", count, limit });
    }
    // It would keep the copy alive.
    header.client_id = None;
    Ok(header)
}

/// The controller answers a request that can't be decoded here.
fn check_capacity(
    broker: &BrokerShard,
    header: &RequestHeader,
    frame: &BytesMut,
) -> Result<(), Refusal> {
    if !capacity::GROWING_APIS.contains(&header.api_key) {
        return Ok(());
    }
    let request = frame::split(frame.clone()).and_then(|(_, body)| control::decode(header, body));
    request.map_or(Ok(()), |request| capacity::check(broker, &request))
}

/// The response that has this error wherever there is a place for it.
fn refuse(frame: BytesMut, code: i16) -> Result<Bytes, WireError> {
    const THROTTLE_MS: i32 = 0;
    let (header, body) = frame::split(frame)?;
    if is_of_quorum(header.api_key) {
        let mut writer = Writer::response(header.correlation_id, true, 0);
        writer.i32(THROTTLE_MS);
        writer.i16(code);
        writer.text(None);
        writer.no_tags();
        return Ok(writer.finish(ByteCount(0))?.freeze());
    }
    let request = control::decode(&header, body)?;
    let request: &dyn Deny = match &request {
        Request::CreateTopics(it) => it,
        Request::DeleteTopics(it) => it,
        Request::Admin(Admin::CreateAcls(it)) => it,
        Request::Admin(Admin::DeleteAcls(it)) => it,
        Request::Admin(Admin::CreatePartitions(it)) => it,
        Request::Admin(Admin::ElectLeaders(it)) => it,
        Request::Admin(Admin::AlterPartitionReassignments(it)) => it,
        Request::Admin(Admin::ListPartitionReassignments(it)) => it,
        Request::Admin(Admin::AlterClientQuotas(it)) => it,
        Request::Admin(Admin::AlterUserScramCredentials(it)) => it,
        Request::Admin(Admin::DescribeQuorum(it)) => it,
        Request::Admin(Admin::UpdateFeatures(it)) => it,
        Request::Admin(Admin::UnregisterBroker(it)) => it,
        Request::Admin(Admin::CreateDelegationToken(it)) => it,
        Request::Admin(Admin::RenewDelegationToken(it)) => it,
        Request::Admin(Admin::ExpireDelegationToken(it)) => it,
        _ => unreachable!("no other request is forwarded"),
    };
    request.deny(&header, code)
}
