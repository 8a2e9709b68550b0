//! Encodes a Fetch response as a list of parts. A part is either bytes in memory, or a hole that
//! the caller fills from a file while it sends the response.
//!
//! ```text
//! throttle i32 | error i16, session id i32 (7+) | topics { name (4-12) or id (13+) | partitions {
//!     index i32 | error i16 | high watermark i64 | last stable i64 | log start i64 (5+)
//!     | aborted { producer id i64 | first offset i64 | [tags] } | preferred replica i32 (11+)
//!     | records length | records
//!     | [tags, 0: diverging epoch, 1: current leader (12+)] } | [tags] }
//! | [tags, 0: node endpoints (16+)]
//! ```
//!
//! The frame's size and each length of records precede the records, so all lengths are fixed before
//! the first byte is sent. A caller that then cannot fill a hole must close the connection. All
//! bytes that this module writes are in one buffer, and the parts are slices of that buffer.

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::super::error::{ErrorCode, WireError};
use super::super::topics::{CurrentLeader, NodeEndpoint, TopicGroup};
use super::super::versions::{self, api};
use super::super::write::Writer;
use super::{LOG_START_FROM, NODES_FROM, PREFERRED_REPLICA_FROM, SESSION_FROM};
use crate::units::{ByteCount, LeaderEpoch, byte_count};

/// The first version with tagged fields.
const TAGS_FROM: i16 = 12;

const DIVERGING_EPOCH_TAG: u64 = 0;
const CURRENT_LEADER_TAG: u64 = 1;

/// A response to be encoded. Its partitions are in the order of the topics.
#[derive(Clone, Copy, Debug)]
pub struct FetchResponse<'a> {
    /// The version of the request.
    pub version: i16,
    /// The correlation id of the request.
    pub correlation_id: i32,
    /// The time for which the client should pause because of a quota.
    pub throttle_ms: i32,
    /// An error of the whole request, from version 7 on.
    pub error: ErrorCode,
    /// The fetch session; 0 for none.
    pub session_id: i32,
    /// The topics, and how many of `partitions` each has.
    pub topics: &'a [TopicGroup],
    /// The partitions of all topics.
    pub partitions: &'a [PartitionResponse],
    /// The addresses of the leaders that `partitions` name. They are sent from version 16 on.
    pub nodes: &'a [NodeEndpoint],
}

/// The result of reading one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionResponse {
    /// The partition's number, as sent.
    pub index: i32,
    /// The error. A successful read has [`ErrorCode::None`], even if it found no records.
    pub error: ErrorCode,
    /// The high watermark; -1 on an error.
    pub high_watermark: i64,
    /// The last stable offset; -1 on an error.
    pub last_stable: i64,
    /// The log start offset; -1 on an error.
    pub log_start: i64,
    /// The aborted transactions among the records. This is `None` (null) unless the client uses
    /// read_committed.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// A follower that the client should ask instead; -1 for none.
    pub preferred_replica: i32,
    /// The point at which the client's log diverges from this broker's.
    pub diverging: Option<EpochEnd>,
    /// The current leader, which accompanies NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH.
    pub leader: Option<CurrentLeader>,
    /// The batches. They are never encoded as null, because librdkafka complains about that.
    pub records: Records,
}

/// A transaction that was aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    /// The id of the transaction's producer.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
}

/// A leader epoch with its end offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The offset after the epoch's last record.
    pub end_offset: i64,
}

/// The location of a partition's batches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Records {
    /// The partition has no batches to send.
    Empty,
    /// The batches are in memory.
    Bytes(Bytes),
    /// The frame gets a hole of this size, which the caller fills with the batches.
    Slice(ByteCount),
}

impl Records {
    /// The size of the batches.
    pub fn length(&self) -> ByteCount {
        match self {
            Records::Empty => ByteCount(0),
            Records::Bytes(bytes) => byte_count(bytes.len()),
            Records::Slice(length) => *length,
        }
    }
}

/// A piece of a frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// Bytes to be sent.
    Bytes(Bytes),
    /// A hole for bytes from a file.
    Slice(SlicePart),
}

/// A hole in a frame. It is never empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlicePart {
    /// The index in [`FetchResponse::partitions`] of the partition whose records fill the hole.
    pub owner: usize,
    /// The exact size of the hole.
    pub length: ByteCount,
}

/// A whole frame, size prefix included.
pub type Parts = SmallVec<Part, 4>;

impl PartitionResponse {
    /// A response without records.
    pub fn refused(index: i32, error: ErrorCode) -> PartitionResponse {
        PartitionResponse {
            index,
            error,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            aborted: None,
            preferred_replica: -1,
            diverging: None,
            leader: None,
            records: Records::Empty,
        }
    }

    /// Writes the fields that precede the records, including the records' length.
    fn encode_head(&self, writer: &mut Writer, version: i16) -> Result<(), WireError> {
        writer.i32(self.index);
        writer.i16(self.error.to_wire());
        writer.i64(self.high_watermark);
        writer.i64(self.last_stable);
        if version >= LOG_START_FROM {
            writer.i64(self.log_start);
        }
        writer.array(self.aborted.as_ref().map(Vec::len));
        for transaction in self.aborted.iter().flatten() {
            writer.i64(transaction.producer_id);
            writer.i64(transaction.first_offset);
            writer.no_tags();
        }
        if version >= PREFERRED_REPLICA_FROM {
            writer.i32(self.preferred_replica);
        }
        writer.records_length(self.records.length())
    }

    fn encode_tags(&self, writer: &mut Writer, version: i16) {
        if version < TAGS_FROM {
            return;
        }
        writer.tag_count(u64::from(self.diverging.is_some()) + u64::from(self.leader.is_some()));
        if let Some(end) = self.diverging {
            // The field has the epoch, the offset, and one byte for its own tag count.
            writer.tag(DIVERGING_EPOCH_TAG, size_of::<i32>() + size_of::<i64>() + 1);
            writer.i32(end.epoch.0);
            writer.i64(end.end_offset);
            writer.no_tags();
        }
        if let Some(leader) = self.leader {
            writer.current_leader(CURRENT_LEADER_TAG, leader);
        }
    }

    /// An upper bound on the encoded size in any version, without the records.
    fn bytes_max(&self) -> usize {
        const FIXED_BYTES: usize = 88;
        const TRANSACTION_BYTES: usize = 17;
        FIXED_BYTES + self.aborted.as_ref().map_or(0, |aborted| TRANSACTION_BYTES * aborted.len())
    }
}

impl FetchResponse<'_> {
    /// Fixes all lengths and writes everything but the records.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`], [`WireError::Unsupported`].
    ///
    /// # Panics
    /// When the topics' counts don't add up to the number of partitions.
    pub fn encode(&self) -> Result<Parts, WireError> {
        let range = versions::check(api::FETCH, self.version)?;
        let flexible = range.is_flexible(self.version);
        let mut writer = Writer::response(self.correlation_id, flexible, self.bytes_max());
        writer.i32(self.throttle_ms);
        if self.version >= SESSION_FROM {
            writer.i16(self.error.to_wire());
            writer.i32(self.session_id);
        }

        let mut holes = Holes::new();
        writer.array(Some(self.topics.len()));
        let mut next_index = 0;
        for topic in self.topics {
            writer.topic_key(&topic.key);
            writer.array(Some(topic.partitions));
            for index in next_index..next_index + topic.partitions {
                self.encode_partition(&mut writer, index, &mut holes)?;
            }
            next_index += topic.partitions;
            writer.no_tags();
        }
        assert_eq!(next_index, self.partitions.len(), "every partition belongs to a topic");
        writer.node_endpoints(if self.version >= NODES_FROM { self.nodes } else { &[] });

        let record_bytes =
            self.partitions.iter().map(|partition| partition.records.length().0).sum();
        let written = writer.finish(ByteCount(record_bytes))?;
        Ok(self.assemble_parts(written, &holes))
    }

    fn encode_partition(
        &self,
        writer: &mut Writer,
        index: usize,
        holes: &mut Holes,
    ) -> Result<(), WireError> {
        let partition = &self.partitions[index];
        partition.encode_head(writer, self.version)?;
        if partition.records.length().0 > 0 {
            holes.push(Hole { position: writer.len(), partition_index: index });
        }
        partition.encode_tags(writer, self.version);
        Ok(())
    }

    /// Splits the written bytes at each hole, and inserts a part for the partition's records.
    fn assemble_parts(&self, mut written: BytesMut, holes: &Holes) -> Parts {
        let mut parts = Parts::new();
        let mut previous_position = 0;
        for hole in holes {
            let before_hole = written.split_to(hole.position - previous_position);
            parts.push(Part::Bytes(before_hole.freeze()));
            previous_position = hole.position;

            let owner = hole.partition_index;
            parts.push(match &self.partitions[owner].records {
                Records::Bytes(bytes) => Part::Bytes(bytes.clone()),
                records => Part::Slice(SlicePart { owner, length: records.length() }),
            });
        }
        if !written.is_empty() {
            parts.push(Part::Bytes(written.freeze()));
        }
        parts
    }

    /// An upper bound on the size of the frame in any version, without the records.
    fn bytes_max(&self) -> usize {
        const FRAME_BYTES: usize = 40;
        let topic_bytes: usize = self.topics.iter().map(TopicGroup::bytes_max).sum();
        let partition_bytes: usize = self.partitions.iter().map(PartitionResponse::bytes_max).sum();
        let node_bytes: usize = self.nodes.iter().map(NodeEndpoint::bytes_max).sum();
        FRAME_BYTES + topic_bytes + partition_bytes + node_bytes
    }
}

/// A place in the written bytes at which a partition's records belong.
struct Hole {
    position: usize,
    /// The partition's index in [`FetchResponse::partitions`].
    partition_index: usize,
}

type Holes = SmallVec<Hole, 4>;

#[cfg(test)]
mod tests {
    use super::super::super::StrBytes;
    use super::super::super::topics::TopicKey;
    use super::*;

    fn check(version: i16, records: Records, expected: &[Part]) {
        let key = TopicKey::Name(StrBytes::from_static_str("t"));
        let topics = [TopicGroup { key, partitions: 1 }];
        let response = PartitionResponse::refused(3, ErrorCode::None);
        let partitions = [PartitionResponse { high_watermark: 9, records, ..response }];
        let response = FetchResponse {
            version,
            correlation_id: 1,
            throttle_ms: 0,
            error: ErrorCode::None,
            session_id: 0,
            topics: &topics,
            partitions: &partitions,
            nodes: &[],
        };
        assert_eq!(response.encode().expect("small").as_slice(), expected);
    }

    /// Version 4 up to the records of `length` bytes.
    fn head(length: u8) -> Vec<u8> {
        let mut bytes = vec![0, 0, 0, 49 + length, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1];
        bytes.extend([0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3, 0, 0]);
        bytes.extend([0, 0, 0, 0, 0, 0, 0, 9]);
        bytes.extend([0xff; 8]);
        bytes.extend([0xff; 4]);
        bytes.extend([0, 0, 0, length]);
        bytes
    }

    fn bytes(bytes: Vec<u8>) -> Part {
        Part::Bytes(Bytes::from(bytes))
    }

    #[test]
    fn records_at_the_end_leave_no_trailer() {
        let slice = Part::Slice(SlicePart { owner: 0, length: ByteCount(100) });
        check(4, Records::Slice(ByteCount(100)), &[bytes(head(100)), slice]);
        check(4, Records::Empty, &[bytes(head(0))]);
        check(4, Records::Slice(ByteCount(0)), &[bytes(head(0))]);
        let three = Bytes::from_static(b"abc");
        check(4, Records::Bytes(three.clone()), &[bytes(head(3)), Part::Bytes(three)]);
    }

    #[test]
    fn an_answer_beyond_a_frame_is_an_error() {
        for length in [(1 << 31) - 1, 1 << 31, 1 << 40] {
            let key = TopicKey::Name(StrBytes::from_static_str("t"));
            let records = Records::Slice(ByteCount(length));
            let refused = PartitionResponse::refused(3, ErrorCode::None);
            let response = FetchResponse {
                version: 12,
                correlation_id: 1,
                throttle_ms: 0,
                error: ErrorCode::None,
                session_id: 0,
                topics: &[TopicGroup { key, partitions: 1 }],
                partitions: &[PartitionResponse { records, ..refused }],
                nodes: &[],
            };
            assert!(matches!(response.encode(), Err(WireError::ResponseTooLarge(_))), "{length}");
        }
    }
}
