//! Everything but Produce and Fetch: `kafka-protocol`'s messages behind the [`guard`].
//!
//! A response is filled for the newest version; [`ControlResponse::fit`] clears what an older one
//! doesn't have, since the crate refuses to encode a field that would be lost.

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
use super::offsets;
use super::share_state::{self, ShareStateRequest};
use super::text::{self, InvalidIds};
use super::versions::{self, ADVERTISED, ApiRange, api};
use super::write::{Message, Writer};
use crate::units::ByteCount;

/// Authorized operations of a client that didn't ask for them, and all that versions without the
/// field may have.
pub const NO_AUTHORIZED_OPERATIONS: i32 = i32::MIN;

/// A decoded request of any API but Produce and Fetch.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// What the broker speaks.
    ApiVersions(ApiVersionsRequest),
    /// Topics, partitions, leaders.
    Metadata(MetadataRequest),
    /// Offsets by time.
    ListOffsets(ListOffsetsRequest),
    /// New topics.
    CreateTopics(CreateTopicsRequest),
    /// Topics to be deleted.
    DeleteTopics(DeleteTopicsRequest),
    /// Who coordinates.
    FindCoordinator(FindCoordinatorRequest),
    /// Ends of leader epochs.
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest),
    /// Brokers and controller.
    DescribeCluster(DescribeClusterRequest),
    /// Settings.
    DescribeConfigs(DescribeConfigsRequest),
    /// A producer's id.
    InitProducerId(InitProducerIdRequest),
    /// Something of an administrator.
    Admin(AdminRequest),
    /// Transactions.
    Transactions(TransactionRequest),
    /// Operations on the stored state of share-partitions.
    ShareState(ShareStateRequest),
    /// Offsets of a group to be kept.
    OffsetCommit(OffsetCommitRequest),
    /// Offsets of groups.
    OffsetFetch(OffsetFetchRequest),
    /// A member that joins.
    JoinGroup(JoinGroupRequest),
    /// A member that is there.
    Heartbeat(HeartbeatRequest),
    /// Members that leave.
    LeaveGroup(LeaveGroupRequest),
    /// Assignments.
    SyncGroup(SyncGroupRequest),
    /// Members and assignments of groups.
    DescribeGroups(DescribeGroupsRequest),
    /// The groups of a broker.
    ListGroups(ListGroupsRequest),
    /// Groups to be deleted.
    DeleteGroups(DeleteGroupsRequest),
    /// Offsets of a group to be deleted.
    OffsetDelete(OffsetDeleteRequest),
    /// A member of a group whose coordinator assigns.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// Such groups, their members.
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest),
    /// A request to the coordinator of a share group.
    ShareGroups(ShareGroupRequest),
}

/// Decodes a request's body; see [`super::frame::split`]. Malformed bytes in ids are replaced.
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
    decode_checked(header, body, ids).map(|request| (request, elements))
}

fn decode_checked(
    header: &RequestHeader,
    body: BytesMut,
    ids: InvalidIds,
) -> Result<Request, WireError> {
    let key = header.api_key;
    let version = header.version;
    if version >= offsets::IDS_FROM {
        match key {
            api::OFFSET_COMMIT => {
                return offsets::decode_commit(body, ids).map(Request::OffsetCommit);
            }
            api::OFFSET_FETCH => return offsets::decode_fetch(body, ids).map(Request::OffsetFetch),
            _ => {}
        }
    }
    if share_state::has(key) {
        return ShareStateRequest::decode(key, version, body, ids).map(Request::ShareState);
    }
    let body = body.freeze();
    // The codec's error does not say whether a string was its cause.
    decode_strictly(key, version, body.clone()).or_else(|error| {
        let replaced = text::replace_in_request(key, version, &body, ids)?;
        decode_strictly(key, version, replaced.ok_or(error)?)
    })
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
    match M::decode(body, codec_version(key, version)) {
        Ok(message) => Ok(message),
        Err(why) => Err(malformed(key, version, why)),
    }
}

/// Converts an error of the codec.
#[cold]
pub(crate) fn malformed(api_key: i16, version: i16, why: impl Display) -> WireError {
    WireError::Malformed { api_key, version, text: why.to_string() }
}

/// The version as `kafka-protocol` knows it. ListOffsets 11 is laid out as 10 is; it only allows
/// one more special timestamp (-6), and the crate stops at 10. A request of DescribeLogDirs 5 is
/// laid out as one of 4. Answers to WriteTxnMarkers are the
/// same in both versions, and the crate has the first.
fn codec_version(api_key: i16, version: i16) -> i16 {
    match api_key {
        api::LIST_OFFSETS => version.min(10),
        api::DESCRIBE_LOG_DIRS => version.min(4),
        api::WRITE_TXN_MARKERS => version.min(1),
        _ => version,
    }
}

/// A response that [`encode`] can write in any version that is served.
pub trait ControlResponse: Encodable + Decodable {
    /// Its API.
    const API: i16;

    /// Clears or moves what `version` doesn't have.
    fn fit(&mut self, version: i16) {
        let _ = version;
    }
}

/// Encodes a response as a whole frame, size prefix included.
///
/// # Errors
/// [`WireError::Unsupported`]; [`WireError::Malformed`] when a field has no place in this version,
/// null where there may be none for example; [`WireError::ResponseTooLarge`].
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
    let codec = codec_version(api_key, version);
    let error = |text| WireError::Malformed { api_key, version, text };
    let size = response.encoded_bytes(codec).map_err(error)?;
    let has_tags = range.response_header_has_tags(version);
    let mut writer = Writer::response(correlation_id, has_tags, HEADER_BYTES_MIN + 1 + size);
    writer.message(response, codec).map_err(error)?;
    Ok(writer.finish(ByteCount(0))?.freeze())
}

/// Decodes a response's body, on the client's side.
///
/// # Errors
/// [`WireError`]: unsupported version, a length that doesn't fit, or what the codec refuses.
pub fn decode_response<A: ControlResponse>(version: i16, body: BytesMut) -> Result<A, WireError> {
    decode_body(A::API, version, &mut checked_response(A::API, version, body)?)
}

fn checked_response(api_key: i16, version: i16, body: BytesMut) -> Result<Bytes, WireError> {
    guard::check_response(api_key, version, &body)?;
    Ok(body.freeze())
}

/// The response to ApiVersions: everything that is advertised. Features are the broker's to add.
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

/// The response to an ApiVersions request whose version isn't known (KIP-511): version 0, error 35,
/// and the range of ApiVersions, from which the client takes its next try.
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

/// Whether a client may call itself, or its version, so (`ApiVersionsRequest.isValid`): letters,
/// digits, `-` and `.`, beginning and ending with a letter or digit. Error 42 otherwise.
pub fn is_software_name(name: &str) -> bool {
    let ends = [name.bytes().next(), name.bytes().last()];
    ends.iter().all(|end| end.is_some_and(|byte| byte.is_ascii_alphanumeric()))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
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
            let partitions = self.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.leader_epoch = -1);
        }
    }
}

impl ControlResponse for FindCoordinatorResponse {
    const API: i16 = api::FIND_COORDINATOR;

    /// Before version 4 there is one coordinator, whose fields are the response's own.
    fn fit(&mut self, version: i16) {
        if version >= 4 {
            return;
        }
        if let Some(only) = self.coordinators.drain(..).next() {
            self.error_code = only.error_code;
            self.error_message = only.error_message;
            self.node_id = only.node_id;
            self.host = only.host;
            self.port = only.port;
        }
    }
}

impl ControlResponse for DescribeClusterResponse {
    const API: i16 = api::DESCRIBE_CLUSTER;

    fn fit(&mut self, version: i16) {
        if version < 1 {
            self.endpoint_type = 1;
        }
        if version < 2 {
            self.brokers.iter_mut().for_each(|broker| broker.is_fenced = false);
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
    request_frame(header, range, codec_version(api_key, header.version), request)
}

/// Encodes a request as a whole frame, with the body in the version `codec`.
pub(crate) fn request_frame(
    header: &RequestHeader,
    range: &ApiRange,
    codec: i16,
    request: &dyn Message,
) -> Result<Bytes, WireError> {
    let api_key = header.api_key;
    let version = header.version;
    let error = |text| WireError::Malformed { api_key, version, text };
    let size = request.encoded_bytes(codec).map_err(error)?;
    let mut writer = header.start(range, size);
    writer.message(request, codec).map_err(error)?;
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
