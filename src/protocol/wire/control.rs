//! The control requests, which are all but Produce and Fetch, and their responses.
//!
//! `kafka-protocol`, called the codec here, decodes a request after the [`guard`] has checked its
//! lengths.
//!
//! A handler fills in a response for the newest version. [`ControlResponse::fit`] then clears the
//! fields that an older version lacks, because the codec refuses to encode a value that would be
//! lost.

mod share_groups;
mod transactions;

pub use share_groups::ShareGroupRequest;
pub use transactions::TransactionRequest;

use std::fmt::Display;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatRequest, CreateTopicsRequest, CreateTopicsResponse, DeleteGroupsRequest,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeClusterRequest, DescribeClusterResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeGroupsRequest, FindCoordinatorRequest,
    FindCoordinatorResponse, HeartbeatRequest, InitProducerIdRequest, InitProducerIdResponse,
    JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, SyncGroupRequest, api_versions_response::ApiVersion,
};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::admin::{self, AdminRequest};
use super::error::{ErrorCode, WireError};
use super::frame::{HEADER_BYTES_MIN, RequestHeader};
use super::guard;
use super::share_state::{self, ShareStateRequest};
use super::text::{self, InvalidIds};
use super::versions::{self, ADVERTISED, ApiRange, api};
use super::write::{EncodeError, Message, Writer};
use crate::units::ByteCount;

/// The authorized operations for a client that did not ask for them. In versions without the field,
/// the codec accepts only this value.
pub const NO_AUTHORIZED_OPERATIONS: i32 = i32::MIN;

/// A decoded request of any API but Produce and Fetch.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Lists the APIs and versions that the broker supports.
    ApiVersions(ApiVersionsRequest),
    /// Describes topics, their partitions and their leaders.
    Metadata(MetadataRequest),
    /// Looks up offsets by time.
    ListOffsets(ListOffsetsRequest),
    /// Creates topics.
    CreateTopics(CreateTopicsRequest),
    /// Deletes topics.
    DeleteTopics(DeleteTopicsRequest),
    /// Finds the coordinator of a key, such as a group id.
    FindCoordinator(FindCoordinatorRequest),
    /// Finds the end offsets of leader epochs.
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest),
    /// Describes the brokers and the controller.
    DescribeCluster(DescribeClusterRequest),
    /// Reads settings.
    DescribeConfigs(DescribeConfigsRequest),
    /// Gives a producer its id.
    InitProducerId(InitProducerIdRequest),
    /// An administrative request.
    Admin(AdminRequest),
    /// A request about transactions.
    Transactions(TransactionRequest),
    /// Operations on the stored state of share-partitions.
    ShareState(ShareStateRequest),
    /// Commits offsets of a group.
    OffsetCommit(OffsetCommitRequest),
    /// Reads the committed offsets of groups.
    OffsetFetch(OffsetFetchRequest),
    /// Joins a classic group.
    JoinGroup(JoinGroupRequest),
    /// Keeps the session of a classic group's member alive.
    Heartbeat(HeartbeatRequest),
    /// Removes members from a group.
    LeaveGroup(LeaveGroupRequest),
    /// Passes the leader's assignments to the members of a classic group.
    SyncGroup(SyncGroupRequest),
    /// Describes the members and assignments of groups.
    DescribeGroups(DescribeGroupsRequest),
    /// Lists the groups that this broker coordinates.
    ListGroups(ListGroupsRequest),
    /// Deletes groups.
    DeleteGroups(DeleteGroupsRequest),
    /// Deletes committed offsets of a group.
    OffsetDelete(OffsetDeleteRequest),
    /// The heartbeat of a member of a group with the consumer protocol (KIP-848).
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// Describes groups with the consumer protocol, and their members.
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest),
    /// A request to the coordinator of a share group.
    ShareGroups(ShareGroupRequest),
}

/// Decodes a request's body, as [`super::frame::split`] returns it. Bytes in ids that are not UTF-8
/// are replaced.
///
/// # Errors
/// [`WireError`]: unsupported API or version, a length that doesn't fit, too many array elements,
/// or anything else that the codec refuses.
pub fn decode(header: &RequestHeader, body: BytesMut) -> Result<Request, WireError> {
    decode_counted(header, body, InvalidIds::Replace).map(|(request, _)| request)
}

/// Decodes a request's body, and also returns the number of its array elements.
///
/// # Errors
/// As [`decode`].
pub fn decode_counted(
    header: &RequestHeader,
    body: BytesMut,
    ids: InvalidIds,
) -> Result<(Request, u64), WireError> {
    let key = header.api_key;
    let version = header.version;
    versions::check(key, version)?;
    let elements = guard::check_request(key, version, &body)?;
    let request = decode_checked(header, body, ids)?;
    Ok((request, elements))
}

/// Decodes a body that has passed the guard.
fn decode_checked(
    header: &RequestHeader,
    body: BytesMut,
    ids: InvalidIds,
) -> Result<Request, WireError> {
    let key = header.api_key;
    let version = header.version;

    if share_state::has(key) {
        return ShareStateRequest::decode(key, version, body, ids).map(Request::ShareState);
    }

    let body = body.freeze();
    let strict_error = match decode_strictly(key, version, body.clone()) {
        Ok(request) => return Ok(request),
        Err(error) => error,
    };

    // The codec's error does not say whether a string that is not UTF-8 was its cause.
    match text::replace_in_request(key, version, &body, ids)? {
        Some(repaired_body) => decode_strictly(key, version, repaired_body),
        None => Err(strict_error),
    }
}

/// Decodes with `kafka-protocol`, which refuses strings that are not UTF-8.
fn decode_strictly(key: i16, version: i16, mut body: Bytes) -> Result<Request, WireError> {
    let request = match key {
        api::API_VERSIONS => Request::ApiVersions(decode_body(key, version, &mut body)?),
        api::METADATA => Request::Metadata(decode_body(key, version, &mut body)?),
        api::LIST_OFFSETS => Request::ListOffsets(decode_body(key, version, &mut body)?),
        api::CREATE_TOPICS => Request::CreateTopics(decode_body(key, version, &mut body)?),
        api::DELETE_TOPICS => Request::DeleteTopics(decode_body(key, version, &mut body)?),
        api::FIND_COORDINATOR => Request::FindCoordinator(decode_body(key, version, &mut body)?),
        api::OFFSET_FOR_LEADER_EPOCH => {
            Request::OffsetForLeaderEpoch(decode_body(key, version, &mut body)?)
        }
        api::DESCRIBE_CLUSTER => Request::DescribeCluster(decode_body(key, version, &mut body)?),
        api::DESCRIBE_CONFIGS => Request::DescribeConfigs(decode_body(key, version, &mut body)?),
        api::INIT_PRODUCER_ID => Request::InitProducerId(decode_body(key, version, &mut body)?),
        _ if transactions::has(key) => {
            Request::Transactions(transactions::decode(key, version, body)?)
        }
        _ => match admin::decode(key, version, &mut body)? {
            Some(request) => Request::Admin(request),
            None => return decode_group_request(key, version, &mut body),
        },
    };
    Ok(request)
}

fn decode_group_request(key: i16, version: i16, body: &mut Bytes) -> Result<Request, WireError> {
    Ok(match key {
        api::OFFSET_COMMIT => Request::OffsetCommit(decode_body(key, version, body)?),
        api::OFFSET_FETCH => Request::OffsetFetch(decode_body(key, version, body)?),
        api::JOIN_GROUP => Request::JoinGroup(decode_body(key, version, body)?),
        api::HEARTBEAT => Request::Heartbeat(decode_body(key, version, body)?),
        api::LEAVE_GROUP => Request::LeaveGroup(decode_body(key, version, body)?),
        api::SYNC_GROUP => Request::SyncGroup(decode_body(key, version, body)?),
        api::DESCRIBE_GROUPS => Request::DescribeGroups(decode_body(key, version, body)?),
        api::LIST_GROUPS => Request::ListGroups(decode_body(key, version, body)?),
        api::DELETE_GROUPS => Request::DeleteGroups(decode_body(key, version, body)?),
        api::OFFSET_DELETE => Request::OffsetDelete(decode_body(key, version, body)?),
        api::CONSUMER_GROUP_HEARTBEAT => {
            Request::ConsumerGroupHeartbeat(decode_body(key, version, body)?)
        }
        api::CONSUMER_GROUP_DESCRIBE => {
            Request::ConsumerGroupDescribe(decode_body(key, version, body)?)
        }
        _ => Request::ShareGroups(share_groups::decode(key, version, body)?),
    })
}

pub(super) fn decode_body<M: Decodable>(
    key: i16,
    version: i16,
    body: &mut Bytes,
) -> Result<M, WireError> {
    // `map_err` and its closure would be compiled for each type of message.
    match M::decode(body, version) {
        Ok(message) => Ok(message),
        Err(error) => Err(malformed(key, version, error)),
    }
}

/// Converts an error of the codec.
#[cold]
pub(crate) fn malformed(api_key: i16, version: i16, error: impl Display) -> WireError {
    WireError::Malformed { api_key, version, text: error.to_string() }
}

/// A response that [`encode`] can write in any version that is served.
pub trait ControlResponse: Encodable + Decodable {
    /// The number of the response's API.
    const API: i16;

    /// Clears the fields that `version` lacks, or moves their values to the fields that it has.
    fn fit(&mut self, version: i16) {
        let _ = version;
    }
}

/// Encodes a response as a whole frame, size prefix included.
///
/// # Errors
/// [`WireError::Unsupported`] and [`WireError::ResponseTooLarge`]. [`WireError::Malformed`] if this
/// version cannot hold a field's value, such as a null in a field that is not nullable.
pub fn encode<A: ControlResponse>(
    header: &RequestHeader,
    mut response: A,
) -> Result<Bytes, WireError> {
    response.fit(header.version);
    encode_fitted(A::API, header.version, header.correlation_id, &response)
}

fn encode_fitted(
    api_key: i16,
    version: i16,
    correlation_id: i32,
    response: &dyn Message,
) -> Result<Bytes, WireError> {
    let range = versions::check(api_key, version)?;
    let to_wire_error = |error: EncodeError| malformed(api_key, version, error);
    let body_bytes = response.encoded_bytes(version).map_err(to_wire_error)?;

    let has_tags = range.response_header_has_tags(version);
    // The extra byte is the header's count of tagged fields.
    let capacity = HEADER_BYTES_MIN + 1 + body_bytes;
    let mut writer = Writer::response(correlation_id, has_tags, capacity);
    writer.message(response, version).map_err(to_wire_error)?;
    Ok(writer.finish(ByteCount(0))?.freeze())
}

/// Decodes a response's body, on the client's side.
///
/// # Errors
/// [`WireError`]: unsupported version, a length that doesn't fit, or what the codec refuses.
pub fn decode_response<A: ControlResponse>(version: i16, body: BytesMut) -> Result<A, WireError> {
    let mut body = checked_response(A::API, version, body)?;
    decode_body(A::API, version, &mut body)
}

fn checked_response(api_key: i16, version: i16, body: BytesMut) -> Result<Bytes, WireError> {
    guard::check_response(api_key, version, &body)?;
    Ok(body.freeze())
}

/// The response to ApiVersions, with every advertised API. The broker adds the features.
pub fn api_versions() -> ApiVersionsResponse {
    let ranges = ADVERTISED.iter().map(api_version).collect();
    ApiVersionsResponse::default().with_api_keys(ranges)
}

fn api_version(range: &ApiRange) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(range.key)
        .with_min_version(range.min)
        .with_max_version(range.max)
}

/// Encodes the response to an ApiVersions request of an unknown version (KIP-511). The response has
/// version 0, the error UNSUPPORTED_VERSION, and the range of ApiVersions, from which the client
/// picks the version of its next attempt.
///
/// # Errors
/// Never in practice; the types allow [`WireError::ResponseTooLarge`].
pub fn api_versions_unsupported(correlation_id: i32) -> Result<Bytes, WireError> {
    let range = versions::check(api::API_VERSIONS, 0)?;
    let response = ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UnsupportedVersion.to_wire())
        .with_api_keys(vec![api_version(range)]);
    encode_fitted(range.key, 0, correlation_id, &response)
}

/// Whether a client's software name or version is valid (`ApiVersionsRequest.isValid`). A valid one
/// has only letters, digits, `-` and `.`, and begins and ends with a letter or digit. The broker
/// responds to any other with INVALID_REQUEST.
pub fn is_software_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-.".contains(byte);
    bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(is_allowed)
}

impl ControlResponse for ApiVersionsResponse {
    const API: i16 = api::API_VERSIONS;

    /// Versions 0 to 3 can't carry a feature whose lowest level is 0 (KAFKA-17011).
    fn fit(&mut self, version: i16) {
        if version < 4 {
            self.supported_features.retain(|feature| feature.min_version > 0);
        }
    }
}

impl ControlResponse for MetadataResponse {
    const API: i16 = api::METADATA;

    fn fit(&mut self, version: i16) {
        if !(8..=10).contains(&version) {
            self.cluster_authorized_operations = NO_AUTHORIZED_OPERATIONS;
        }
        if version < 8 {
            for topic in &mut self.topics {
                topic.topic_authorized_operations = NO_AUTHORIZED_OPERATIONS;
            }
        }
    }
}

impl ControlResponse for ListOffsetsResponse {
    const API: i16 = api::LIST_OFFSETS;

    fn fit(&mut self, version: i16) {
        if version < 4 {
            for partition in self.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.leader_epoch = -1;
            }
        }
    }
}

impl ControlResponse for FindCoordinatorResponse {
    const API: i16 = api::FIND_COORDINATOR;

    /// Before version 4, a response has one coordinator, whose fields are at the top level.
    fn fit(&mut self, version: i16) {
        if version >= 4 {
            return;
        }
        if let Some(coordinator) = self.coordinators.drain(..).next() {
            self.error_code = coordinator.error_code;
            self.error_message = coordinator.error_message;
            self.node_id = coordinator.node_id;
            self.host = coordinator.host;
            self.port = coordinator.port;
        }
    }
}

impl ControlResponse for DescribeClusterResponse {
    const API: i16 = api::DESCRIBE_CLUSTER;

    fn fit(&mut self, version: i16) {
        const ENDPOINTS_OF_BROKERS: i8 = 1;
        if version < 1 {
            self.endpoint_type = ENDPOINTS_OF_BROKERS;
        }
        if version < 2 {
            for broker in &mut self.brokers {
                broker.is_fenced = false;
            }
        }
    }
}

impl ControlResponse for CreateTopicsResponse {
    const API: i16 = api::CREATE_TOPICS;
}

impl ControlResponse for DeleteTopicsResponse {
    const API: i16 = api::DELETE_TOPICS;
}

impl ControlResponse for OffsetForLeaderEpochResponse {
    const API: i16 = api::OFFSET_FOR_LEADER_EPOCH;
}

impl ControlResponse for DescribeConfigsResponse {
    const API: i16 = api::DESCRIBE_CONFIGS;
}

impl ControlResponse for InitProducerIdResponse {
    const API: i16 = api::INIT_PRODUCER_ID;
}

/// A request that the client sends.
pub trait Ask: Encodable {
    /// The response. It keeps this name because the stable `Connection::call` returns it.
    type Answer: ControlResponse;
}

impl Ask for ApiVersionsRequest {
    type Answer = ApiVersionsResponse;
}

impl Ask for MetadataRequest {
    type Answer = MetadataResponse;
}

impl Ask for ListOffsetsRequest {
    type Answer = ListOffsetsResponse;
}

impl Ask for CreateTopicsRequest {
    type Answer = CreateTopicsResponse;
}

impl Ask for DeleteTopicsRequest {
    type Answer = DeleteTopicsResponse;
}

impl Ask for InitProducerIdRequest {
    type Answer = InitProducerIdResponse;
}

impl Ask for DescribeConfigsRequest {
    type Answer = DescribeConfigsResponse;
}

/// Encodes a request as a whole frame, size prefix included.
///
/// # Errors
/// [`WireError::Unsupported`]; [`WireError::Malformed`] when a field has no place in this version;
/// [`WireError::ResponseTooLarge`].
pub fn encode_request<Q: Ask>(header: &RequestHeader, request: &Q) -> Result<Bytes, WireError> {
    encode_any_request(header, Q::Answer::API, request)
}

/// The part of [`encode_request`] that does not depend on the request's type.
fn encode_any_request(
    header: &RequestHeader,
    api_key: i16,
    request: &dyn Message,
) -> Result<Bytes, WireError> {
    let range = versions::check(api_key, header.version)?;
    assert_eq!(header.api_key, range.key, "the header is the request's own");
    request_frame(header, range, request)
}

/// Encodes a request as a whole frame.
pub(crate) fn request_frame(
    header: &RequestHeader,
    range: &ApiRange,
    request: &dyn Message,
) -> Result<Bytes, WireError> {
    let api_key = header.api_key;
    let version = header.version;
    let to_wire_error = |error: EncodeError| malformed(api_key, version, error);
    let body_bytes = request.encoded_bytes(version).map_err(to_wire_error)?;
    let mut writer = header.start(range, body_bytes);
    writer.message(request, version).map_err(to_wire_error)?;
    Ok(writer.finish(ByteCount(0))?.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_apiversions_version_is_answered_with_version_0() {
        let frame = api_versions_unsupported(9).expect("small");
        let expected = [0, 0, 0, 16, 0, 0, 0, 9, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 4];
        assert_eq!(&frame[..], expected);
    }

    #[test]
    fn software_names_are_checked_as_kafka_does() {
        for good in ["a", "apache-kafka-java", "4.3.1", "A.b-9"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "ä", "a_b"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }
}
