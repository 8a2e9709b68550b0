//! Produce: requests in versions 3 to 13 and their responses.
//!
//! ```text
//! request: transactional id | acks i16 | timeout i32 | topics {
//!              name (3-12) or id (13)
//!              | partitions { index i32 | records length | batch | [tags] } | [tags] }
//!          | [tags]
//! response: topics { name or id | partitions { index i32 | error i16 | base offset i64
//!              | log append time i64 | log start i64 (5+)
//!              | record errors { batch index i32 | message } (8+) | message (8+)
//!              | [tags, 0: current leader (10+)] } | [tags] }
//!          | throttle i32 | [tags, 0: node endpoints (10+)]
//! ```
//!
//! Tagged fields and compact lengths exist from version 9 on.

use bytes::BytesMut;
use smallvec::SmallVec;

use super::StrBytes;
use super::error::{ErrorCode, WireError};
use super::read::Reader;
use super::text::InvalidIds;
use super::topics::{CurrentLeader, NodeEndpoint, TopicGroup, TopicGroups, check_count};
use super::versions::{self, api};
use super::write::Writer;
use crate::units::ByteCount;

// The first version that has each field.
const TOPIC_ID_FROM: i16 = 13;
const LOG_START_FROM: i16 = 5;
const RECORD_ERRORS_FROM: i16 = 8;
const CURRENT_LEADER_FROM: i16 = 10;

const CURRENT_LEADER_TAG: u64 = 0;

/// The smallest size of a topic: its name's length, its partition count and its tag count.
const TOPIC_BYTES_MIN: usize = 3;
/// The smallest size of a partition: its index, its records' length and its tag count.
const PARTITION_BYTES_MIN: usize = 6;

/// The size of the buffer that small responses share. A response that waits for a slow reader keeps
/// the whole buffer allocated.
const SPARE_BYTES: usize = 4 << 10;

/// A Produce request. Its batches are slices of the frame that it arrived in.
#[derive(Debug)]
pub struct ProduceFrame {
    /// The transactional producer's id.
    pub transactional_id: Option<StrBytes>,
    /// The required acknowledgements: -1, 0 or 1. Any other value is INVALID_REQUIRED_ACKS.
    pub acks: i16,
    /// The time for which the client waits for the acknowledgements.
    pub timeout_ms: i32,
    /// The topics, and how many of `partitions` each has.
    pub topics: TopicGroups,
    /// The partitions of all topics, in the request's order.
    pub partitions: SmallVec<ProducePartition, 2>,
}

/// One partition's batch.
#[derive(Debug)]
pub struct ProducePartition {
    /// The partition's number; it may be negative or unknown.
    pub index: i32,
    /// The bytes to append, which should be exactly one batch. They are empty if the client sent
    /// null.
    pub batch: BytesMut,
}

impl ProduceFrame {
    /// Decodes a request's body, as [`super::frame::split`] returns it.
    ///
    /// # Errors
    /// [`WireError`] for an unsupported version or a length that doesn't fit. The content of the
    /// batches is not checked.
    pub fn walk(body: BytesMut, version: i16, ids: InvalidIds) -> Result<ProduceFrame, WireError> {
        let range = versions::check(api::PRODUCE, version)?;
        let mut reader = Reader::new(body, range.is_flexible(version));
        let mut frame = ProduceFrame {
            transactional_id: reader.nullable_id("transactional id", ids)?,
            acks: reader.i16("acks")?,
            timeout_ms: reader.i32("timeout")?,
            topics: SmallVec::new(),
            partitions: SmallVec::new(),
        };
        for _ in 0..reader.array(TOPIC_BYTES_MIN, "topics")? {
            frame.walk_topic(&mut reader, version >= TOPIC_ID_FROM)?;
        }
        reader.skip_tags("body tags")?;
        Ok(frame)
    }

    fn walk_topic(&mut self, reader: &mut Reader<BytesMut>, by_id: bool) -> Result<(), WireError> {
        let key = reader.topic_key(by_id)?;
        let partition_count = reader.array(PARTITION_BYTES_MIN, "partitions")?;
        self.topics.push(TopicGroup { key, partitions: partition_count });
        check_count(self.topics.len() + self.partitions.len() + partition_count)?;

        self.partitions.reserve(partition_count);
        for _ in 0..partition_count {
            let index = reader.i32("partition index")?;
            let batch = reader.records("records")?;
            reader.skip_tags("partition tags")?;
            self.partitions.push(ProducePartition { index, batch });
        }
        reader.skip_tags("topic tags")
    }
}

/// A response to be encoded. Its partitions are in the order of the topics, as in the request.
#[derive(Clone, Copy, Debug)]
pub struct ProduceResponse<'a> {
    /// The version of the request.
    pub version: i16,
    /// The correlation id of the request.
    pub correlation_id: i32,
    /// The request's topics.
    pub topics: &'a [TopicGroup],
    /// The outcome for each of the request's partitions.
    pub partitions: &'a [PartitionResponse],
    /// The addresses of the leaders that `partitions` name. They are sent from version 10 on.
    pub nodes: &'a [NodeEndpoint],
    /// The time for which the client should pause because of a quota.
    pub throttle_ms: i32,
}

/// The outcome for one partition's batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionResponse {
    /// The partition's number, as sent.
    pub index: i32,
    /// The error, which is [`ErrorCode::None`] if the batch was appended.
    pub error: ErrorCode,
    /// The offset of the batch's first record, or -1 on an error.
    pub base_offset: i64,
    /// The timestamp that a log with LogAppendTime gave the batch, or -1 for other logs.
    pub log_append_time: i64,
    /// The log start offset, -1 when not known.
    pub log_start: i64,
    /// The records that caused the batch to be refused.
    pub record_errors: Vec<RecordError>,
    /// Why the batch was refused.
    pub message: Option<String>,
    /// The current leader, which accompanies NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH.
    pub leader: Option<CurrentLeader>,
}

/// A record that caused its batch to be refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordError {
    /// The record's index in the batch.
    pub batch_index: i32,
    /// The reason why the record is invalid.
    pub message: Option<String>,
}

impl PartitionResponse {
    /// A response for a batch that wasn't appended.
    pub fn refused(index: i32, error: ErrorCode) -> PartitionResponse {
        PartitionResponse {
            index,
            error,
            base_offset: -1,
            log_append_time: -1,
            log_start: -1,
            record_errors: Vec::new(),
            message: None,
            leader: None,
        }
    }

    /// An upper bound on the encoded size in any version.
    fn bytes_max(&self) -> usize {
        const FIXED_BYTES: usize = 64;
        const MESSAGE_OVERHEAD_BYTES: usize = 8;
        let message_bytes = |message: &Option<String>| {
            MESSAGE_OVERHEAD_BYTES + message.as_ref().map_or(0, String::len)
        };
        let error_bytes: usize =
            self.record_errors.iter().map(|error| message_bytes(&error.message)).sum();
        FIXED_BYTES + error_bytes + message_bytes(&self.message)
    }
}

impl ProduceResponse<'_> {
    /// Encodes the whole frame, size prefix included, with a single allocation.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`], [`WireError::Unsupported`].
    ///
    /// # Panics
    /// When the topics' counts don't add up to the number of partitions.
    pub fn encode(&self) -> Result<BytesMut, WireError> {
        self.encode_in(BytesMut::with_capacity(self.bytes_max()))
    }

    /// Encodes the frame into a piece of `spare`, so that many small responses share one
    /// allocation. A new buffer replaces `spare` when it is used up.
    ///
    /// # Errors
    /// As [`ProduceResponse::encode`].
    pub fn encode_sharing(&self, spare: &mut BytesMut) -> Result<BytesMut, WireError> {
        let bytes_max = self.bytes_max();
        if bytes_max > SPARE_BYTES {
            return self.encode();
        }

        let has_room = spare.capacity() >= bytes_max || spare.try_reclaim(bytes_max);
        if !has_room {
            *spare = BytesMut::with_capacity(SPARE_BYTES);
        }

        // The response takes the front of the buffer, and `spare` keeps the rest.
        let rest = spare.split_off(bytes_max);
        let front = std::mem::replace(spare, rest);
        self.encode_in(front)
    }

    fn encode_in(&self, buffer: BytesMut) -> Result<BytesMut, WireError> {
        let range = versions::check(api::PRODUCE, self.version)?;
        let flexible = range.is_flexible(self.version);
        let mut writer = Writer::response_in(buffer, self.correlation_id, flexible);

        writer.array(Some(self.topics.len()));
        let mut remaining = self.partitions;
        for topic in self.topics {
            let (partitions, later_partitions) = remaining.split_at(topic.partitions);
            remaining = later_partitions;
            writer.topic_key(&topic.key);
            writer.array(Some(partitions.len()));
            for partition in partitions {
                self.encode_partition(&mut writer, partition);
            }
            writer.no_tags();
        }
        assert!(remaining.is_empty(), "every partition belongs to a topic");

        writer.i32(self.throttle_ms);
        let nodes = if self.version >= CURRENT_LEADER_FROM { self.nodes } else { &[] };
        writer.node_endpoints(nodes);
        writer.finish(ByteCount(0))
    }

    fn encode_partition(&self, writer: &mut Writer, response: &PartitionResponse) {
        writer.i32(response.index);
        writer.i16(response.error.to_wire());
        writer.i64(response.base_offset);
        writer.i64(response.log_append_time);
        if self.version >= LOG_START_FROM {
            writer.i64(response.log_start);
        }
        if self.version >= RECORD_ERRORS_FROM {
            writer.array(Some(response.record_errors.len()));
            for error in &response.record_errors {
                writer.i32(error.batch_index);
                writer.text(error.message.as_deref());
                writer.no_tags();
            }
            writer.text(response.message.as_deref());
        }
        match response.leader {
            Some(leader) if self.version >= CURRENT_LEADER_FROM => {
                writer.tag_count(1);
                writer.current_leader(CURRENT_LEADER_TAG, leader);
            }
            _ => writer.no_tags(),
        }
    }

    /// An upper bound on the size of the frame in any version.
    fn bytes_max(&self) -> usize {
        const FRAME_BYTES: usize = 32;
        let partition_bytes: usize = self.partitions.iter().map(PartitionResponse::bytes_max).sum();
        let topic_bytes: usize = self.topics.iter().map(TopicGroup::bytes_max).sum();
        let node_bytes: usize = self.nodes.iter().map(NodeEndpoint::bytes_max).sum();
        FRAME_BYTES + topic_bytes + partition_bytes + node_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::super::topics::TopicKey;
    use super::*;

    /// Version 3: no transactional id, acks -1, 1,000 ms, topic "t", partition 5, three bytes.
    fn request(length: [u8; 4]) -> BytesMut {
        let mut bytes = BytesMut::new();
        bytes.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0, 0, 3, 0xe8]);
        bytes.extend_from_slice(&[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 5]);
        bytes.extend_from_slice(&length);
        bytes.extend_from_slice(b"abc");
        bytes
    }

    #[test]
    fn batches_lie_in_the_frame() {
        let body = request([0, 0, 0, 3]);
        let memory = body.as_ptr_range();
        let frame = ProduceFrame::walk(body, 3, InvalidIds::Replace).expect("whole");
        assert_eq!((frame.acks, frame.timeout_ms), (-1, 1_000));
        assert_eq!(frame.partitions[0].index, 5);
        assert_eq!(&frame.partitions[0].batch[..], b"abc");
        assert!(memory.contains(&frame.partitions[0].batch.as_ptr()));
    }

    #[test]
    fn lengths_that_lie_are_refused_and_null_is_empty() {
        let null = ProduceFrame::walk(request([0xff; 4]), 3, InvalidIds::Replace)
            .expect("three bytes are left over");
        assert!(null.partitions[0].batch.is_empty());
        let long = ProduceFrame::walk(request([0, 0, 0, 4]), 3, InvalidIds::Replace);
        let expected = WireError::Truncated { what: "records", needed: 4, left: 3 };
        assert_eq!(long.expect_err("too long"), expected);
        let negative =
            ProduceFrame::walk(request([0xff, 0xff, 0xff, 0xfe]), 3, InvalidIds::Replace);
        let expected = WireError::Length { what: "records", length: -2 };
        assert_eq!(negative.expect_err("negative"), expected);
        let unsupported = ProduceFrame::walk(request([0, 0, 0, 3]), 2, InvalidIds::Replace);
        let expected = WireError::Unsupported { api_key: 0, version: 2 };
        assert_eq!(unsupported.expect_err("below 3"), expected);
    }

    #[test]
    fn the_answer_is_allocated_once() {
        let topics = [TopicGroup { key: TopicKey::Id(Default::default()), partitions: 1 }];
        let partitions = [PartitionResponse {
            record_errors: vec![RecordError { batch_index: 1, message: Some("x".repeat(300)) }],
            message: Some("y".repeat(300)),
            leader: Some(CurrentLeader { id: Default::default(), epoch: Default::default() }),
            ..PartitionResponse::refused(0, ErrorCode::InvalidRecord)
        }];
        let nodes =
            [NodeEndpoint { id: Default::default(), host: "h".repeat(300), port: 1, rack: None }];
        let response = ProduceResponse {
            version: 13,
            correlation_id: 0,
            topics: &topics,
            partitions: &partitions,
            nodes: &nodes,
            throttle_ms: 0,
        };
        assert!(response.encode().expect("small").len() <= response.bytes_max());
    }
}
