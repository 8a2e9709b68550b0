//! The response to DescribeShareGroupOffsets.

use bytes::Bytes;

use super::StrBytes;
use super::error::{ErrorCode, WireError};
use super::frame::RequestHeader;
use super::write::Writer;
use crate::units::{ByteCount, LeaderEpoch, Offset, TopicId};

const LAG_FROM: i16 = 1;

/// The message of a partition whose state is lost. It comes without an error code, because clients
/// would otherwise fail to reset that partition.
pub const STATE_LOST: &str = "the stored state is lost";
/// A message without an error code that has this prefix ends in [`PartitionOffsets::given_up`].
pub const GIVEN_UP_PREFIX: &str = "records given up: ";

/// The offsets of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupOffsets {
    /// The group's id.
    pub group: StrBytes,
    /// The topics, or the error of the whole group.
    pub topics: Result<Vec<TopicOffsets>, ErrorCode>,
}

/// The offsets of a group in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicOffsets {
    /// The topic's name.
    pub name: StrBytes,
    /// The topic's id, or zero if it is unknown or hidden from the client.
    pub id: TopicId,
    /// The partitions.
    pub partitions: Vec<PartitionOffsets>,
}

/// The progress of a group in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionOffsets {
    /// The partition's number.
    pub index: i32,
    /// The start offset, if there is one.
    pub start: Option<Offset>,
    /// The leader epoch of the stored state.
    pub leader_epoch: LeaderEpoch,
    /// The lag, or -1 if it is unknown.
    pub lag: i64,
    /// The partition's error.
    pub error: ErrorCode,
    /// Whether the share coordinator has no state, although the group has initialized the
    /// partition.
    pub is_lost: bool,
    /// The records that this broker has given up at their delivery limit since its start.
    pub given_up: u64,
}

/// Encodes the response as a whole frame.
///
/// # Errors
/// [`WireError::ResponseTooLarge`].
pub fn encode(header: &RequestHeader, groups: &[GroupOffsets]) -> Result<Bytes, WireError> {
    const USUAL_BYTES: usize = 256;
    const THROTTLE_MS: i32 = 0;
    let mut writer = Writer::response(header.correlation_id, true, USUAL_BYTES);
    writer.i32(THROTTLE_MS);
    writer.array(Some(groups.len()));
    for group in groups {
        writer.text(Some(&group.group));
        let topics = group.topics.as_deref().unwrap_or_default();
        writer.array(Some(topics.len()));
        for topic in topics {
            put_topic(&mut writer, topic, header.version);
        }
        let error = group.topics.as_ref().err().copied();
        end_with_error(&mut writer, error.unwrap_or(ErrorCode::None));
    }
    writer.no_tags();
    Ok(writer.finish(ByteCount(0))?.freeze())
}

fn put_topic(writer: &mut Writer, topic: &TopicOffsets, version: i16) {
    writer.text(Some(&topic.name));
    writer.raw(&topic.id.0);
    writer.array(Some(topic.partitions.len()));
    for partition in &topic.partitions {
        writer.i32(partition.index);
        writer.i64(partition.start.map_or(-1, Offset::to_wire));
        writer.i32(partition.leader_epoch.0);
        if version >= LAG_FROM {
            writer.i64(partition.lag);
        }
        writer.i16(partition.error.to_wire());
        writer.text(message(partition).as_deref());
        writer.no_tags();
    }
    writer.no_tags();
}

fn message(partition: &PartitionOffsets) -> Option<String> {
    if partition.is_lost {
        return Some(STATE_LOST.to_owned());
    }
    let has_count = partition.error == ErrorCode::None && 0 < partition.given_up;
    has_count.then(|| format!("{GIVEN_UP_PREFIX}{}", partition.given_up))
}

/// Ends a group with its error code and a null message. Clients then show their own text for the
/// code.
fn end_with_error(writer: &mut Writer, error: ErrorCode) {
    writer.i16(error.to_wire());
    writer.text(None);
    writer.no_tags();
}
