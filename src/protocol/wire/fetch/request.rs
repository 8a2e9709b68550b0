//! Decodes a Fetch request.
//!
//! ```text
//! replica id i32 (4-14) | max wait i32 | min bytes i32 | max bytes i32 | isolation i8
//! | session id i32, epoch i32 (7+)
//! | topics { name (4-12) or id (13+) | partitions { index i32 | leader epoch i32 (9+) | offset i64
//!       | last fetched epoch i32 (12+) | log start i64 (5+) | max bytes i32
//!       | [tags, 0: directory id (17+), 1: high watermark (18+)] } | [tags] }
//! | forgotten topics { name or id | partitions { i32 } | [tags] } (7+) | rack (11+)
//! | [tags, 0: cluster id (12+), 1: replica state (15+)]
//! ```

use bytes::BytesMut;
use smallvec::SmallVec;

use super::super::StrBytes;
use super::super::error::WireError;
use super::super::read::Reader;
use super::super::topics::{TopicGroup, TopicGroups, TopicKey, check_count};
use super::super::versions::{self, api};
use super::{
    CURRENT_EPOCH_FROM, LAST_EPOCH_FROM, LOG_START_FROM, RACK_FROM, REPLICA_STATE_FROM,
    SESSION_FROM, TOPIC_ID_FROM,
};
use crate::units::{BrokerId, LeaderEpoch};

/// The smallest size of a topic: its name's length, its partition count and its tag count.
const TOPIC_BYTES_MIN: usize = 3;
/// The smallest size of a partition, which version 4 has: index, offset and max bytes.
const PARTITION_BYTES_MIN: usize = 16;

const CLUSTER_ID_TAG: u32 = 0;
const REPLICA_STATE_TAG: u32 = 1;

/// A Fetch request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchRequest {
    /// The follower that sends the request, or -1 for a consumer.
    pub replica: BrokerId,
    /// The follower's broker epoch, or -1 for a consumer.
    pub replica_epoch: i64,
    /// The longest time to wait for `bytes_min`.
    pub wait_max_ms: i32,
    /// The broker responds as soon as it has this many bytes.
    pub bytes_min: i32,
    /// The most bytes in the whole response, unless the first batch alone is larger.
    pub bytes_max: i32,
    /// The isolation level: 0 for read_uncommitted, 1 for read_committed.
    pub isolation_level: i8,
    /// The fetch session; 0 for none.
    pub session_id: i32,
    /// The session's epoch. With 0 the client starts a session, and with -1 it uses none.
    pub session_epoch: i32,
    /// The topics, and how many of `partitions` each has.
    pub topics: TopicGroups,
    /// The partitions of all topics, in the request's order.
    pub partitions: SmallVec<FetchPartition, 2>,
    /// The partitions that leave the session.
    pub forgotten: Vec<ForgottenTopic>,
    /// The client's rack; empty when it has none.
    pub rack: StrBytes,
    /// The id of the cluster that a follower expects to reach.
    pub cluster_id: Option<StrBytes>,
}

/// One partition to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPartition {
    /// The partition's number; it may be negative or unknown.
    pub index: i32,
    /// The leader epoch that the client knows, or -1 if it knows none.
    pub leader_epoch: LeaderEpoch,
    /// The offset to read from. It may be negative.
    pub offset: i64,
    /// The leader epoch of the client's last record, or -1 if that is unknown.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; -1 for a consumer.
    pub log_start: i64,
    /// The most bytes to return for this partition.
    pub bytes_max: i32,
}

/// Partitions that leave a fetch session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForgottenTopic {
    /// The topic.
    pub key: TopicKey,
    /// The numbers of the topic's partitions.
    pub partitions: Vec<i32>,
}

impl FetchRequest {
    /// Decodes a request's body, as [`super::super::frame::split`] returns it.
    ///
    /// # Errors
    /// [`WireError`]: unsupported version, or a length that doesn't fit.
    pub fn decode(body: BytesMut, version: i16) -> Result<FetchRequest, WireError> {
        let range = versions::check(api::FETCH, version)?;
        let mut reader = Reader::new(body, range.is_flexible(version));
        let mut request = FetchRequest::decode_leading_fields(&mut reader, version)?;
        for _ in 0..reader.array(TOPIC_BYTES_MIN, "topics")? {
            request.decode_topic(&mut reader, version)?;
        }
        if version >= SESSION_FROM {
            for _ in 0..reader.array(TOPIC_BYTES_MIN, "forgotten topics")? {
                request.decode_forgotten(&mut reader, version)?;
            }
        }
        if version >= RACK_FROM {
            request.rack = reader.text("rack id")?;
        }
        request.decode_tags(&mut reader, version)?;
        Ok(request)
    }

    /// Reads the fields that precede the topics. All later fields get their defaults.
    fn decode_leading_fields(
        reader: &mut Reader<BytesMut>,
        version: i16,
    ) -> Result<FetchRequest, WireError> {
        let has_replica = version < REPLICA_STATE_FROM;
        let has_session = version >= SESSION_FROM;
        Ok(FetchRequest {
            replica: BrokerId(if has_replica { reader.i32("replica id")? } else { -1 }),
            replica_epoch: -1,
            wait_max_ms: reader.i32("max wait")?,
            bytes_min: reader.i32("min bytes")?,
            bytes_max: reader.i32("max bytes")?,
            isolation_level: reader.i8("isolation level")?,
            session_id: if has_session { reader.i32("session id")? } else { 0 },
            session_epoch: if has_session { reader.i32("session epoch")? } else { -1 },
            topics: SmallVec::new(),
            partitions: SmallVec::new(),
            forgotten: Vec::new(),
            rack: StrBytes::new(),
            cluster_id: None,
        })
    }

    fn decode_topic(
        &mut self,
        reader: &mut Reader<BytesMut>,
        version: i16,
    ) -> Result<(), WireError> {
        let key = reader.topic_key(version >= TOPIC_ID_FROM)?;
        let partition_count = reader.array(PARTITION_BYTES_MIN, "partitions")?;
        self.topics.push(TopicGroup { key, partitions: partition_count });
        check_count(self.topics.len() + self.partitions.len() + partition_count)?;

        self.partitions.reserve(partition_count);
        for _ in 0..partition_count {
            self.partitions.push(FetchPartition::decode(reader, version)?);
        }
        reader.skip_tags("topic tags")
    }

    fn decode_forgotten(
        &mut self,
        reader: &mut Reader<BytesMut>,
        version: i16,
    ) -> Result<(), WireError> {
        let key = reader.topic_key(version >= TOPIC_ID_FROM)?;
        let count = reader.array(size_of::<i32>(), "forgotten partitions")?;
        check_count(self.forgotten.len() + count)?;
        let mut partitions = Vec::with_capacity(count);
        for _ in 0..count {
            partitions.push(reader.i32("forgotten partition")?);
        }
        self.forgotten.push(ForgottenTopic { key, partitions });
        reader.skip_tags("forgotten topic tags")
    }

    fn decode_tags(
        &mut self,
        reader: &mut Reader<BytesMut>,
        version: i16,
    ) -> Result<(), WireError> {
        for _ in 0..reader.tags("body tags")? {
            let (tag, size) = reader.tag("body tag")?;
            let left_after_field = reader.left() - size;
            match tag {
                CLUSTER_ID_TAG => self.cluster_id = reader.nullable_text("cluster id")?,
                REPLICA_STATE_TAG if version >= REPLICA_STATE_FROM => {
                    self.replica = BrokerId(reader.i32("replica id")?);
                    self.replica_epoch = reader.i64("replica epoch")?;
                    reader.skip_tags("replica state tags")?;
                }
                _ => reader.skip(size, "body tag")?,
            }
            check_tag_end(reader, left_after_field, size)?;
        }
        Ok(())
    }
}

/// Fails if reading a tagged field has consumed more or fewer bytes than its stated `size`.
fn check_tag_end(
    reader: &Reader<BytesMut>,
    left_after_field: usize,
    size: usize,
) -> Result<(), WireError> {
    if reader.left() == left_after_field {
        return Ok(());
    }
    let length = i64::try_from(size).expect("no frame is that long");
    Err(WireError::Length { what: "body tag", length })
}

impl FetchPartition {
    fn decode(reader: &mut Reader<BytesMut>, version: i16) -> Result<FetchPartition, WireError> {
        let index = reader.i32("partition index")?;
        let has_epoch = version >= CURRENT_EPOCH_FROM;
        let leader_epoch = if has_epoch { reader.i32("leader epoch")? } else { -1 };
        let offset = reader.i64("fetch offset")?;
        let has_last_epoch = version >= LAST_EPOCH_FROM;
        let last_fetched_epoch =
            if has_last_epoch { reader.i32("last fetched epoch")? } else { -1 };
        let has_log_start = version >= LOG_START_FROM;
        let log_start = if has_log_start { reader.i64("log start offset")? } else { -1 };
        let bytes_max = reader.i32("partition max bytes")?;
        // The tags hold a follower's directory id and high watermark, which this broker does not
        // use.
        reader.skip_tags("partition tags")?;
        Ok(FetchPartition {
            index,
            leader_epoch: LeaderEpoch(leader_epoch),
            offset,
            last_fetched_epoch: LeaderEpoch(last_fetched_epoch),
            log_start,
            bytes_max,
        })
    }
}
