//! The requests to the coordinator of a share group, and their responses.

use bytes::Bytes;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::{ControlResponse, decode_body};
use crate::wire::error::WireError;
use crate::wire::versions::api;

/// A decoded request to the coordinator of a share group.
#[derive(Clone, PartialEq, Debug)]
pub enum ShareGroupRequest {
    /// A member joins, stays or leaves.
    Heartbeat(ShareGroupHeartbeatRequest),
    /// Describes groups and their members.
    Describe(ShareGroupDescribeRequest),
    /// Reads start offsets and lag.
    DescribeOffsets(DescribeShareGroupOffsetsRequest),
    /// Resets start offsets.
    AlterOffsets(AlterShareGroupOffsetsRequest),
    /// Deletes a group's state in some topics.
    DeleteOffsets(DeleteShareGroupOffsetsRequest),
}

/// Decodes a body that has passed the guard.
pub(super) fn decode(
    key: i16,
    version: i16,
    body: &mut Bytes,
) -> Result<ShareGroupRequest, WireError> {
    use ShareGroupRequest as Request;
    Ok(match key {
        api::SHARE_GROUP_HEARTBEAT => Request::Heartbeat(decode_body(key, version, body)?),
        api::SHARE_GROUP_DESCRIBE => Request::Describe(decode_body(key, version, body)?),
        api::DESCRIBE_SHARE_GROUP_OFFSETS => {
            Request::DescribeOffsets(decode_body(key, version, body)?)
        }
        api::ALTER_SHARE_GROUP_OFFSETS => Request::AlterOffsets(decode_body(key, version, body)?),
        api::DELETE_SHARE_GROUP_OFFSETS => Request::DeleteOffsets(decode_body(key, version, body)?),
        _ => return Err(WireError::Unsupported { api_key: key, version }),
    })
}

impl ControlResponse for ShareGroupHeartbeatResponse {
    const API: i16 = api::SHARE_GROUP_HEARTBEAT;
}

impl ControlResponse for ShareGroupDescribeResponse {
    const API: i16 = api::SHARE_GROUP_DESCRIBE;
}

impl ControlResponse for AlterShareGroupOffsetsResponse {
    const API: i16 = api::ALTER_SHARE_GROUP_OFFSETS;
}

impl ControlResponse for DeleteShareGroupOffsetsResponse {
    const API: i16 = api::DELETE_SHARE_GROUP_OFFSETS;
}
