//! ListOffsets as a follower sends it, to learn where the leader's log starts or ends, on its disk
//! or in the bucket.

use super::{Body, Call, api};
use crate::units::{BrokerId, LeaderEpoch, Offset, PartitionId};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::versions::{ApiRange, api::LIST_OFFSETS};
use crate::wire::write::Writer;

const TIMEOUT_FROM: i16 = 10;
/// The request's timeout. Only a lookup in remote storage waits.
const TIMEOUT_MS: i32 = 30_000;

/// A boundary of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogEdge {
    /// The log start offset.
    Start,
    /// The log end offset, not the high watermark.
    End,
    /// The first offset on the disk. It needs version 8.
    LocalStart,
    /// The last offset in the bucket. It needs version 9.
    LastUploaded,
}

impl LogEdge {
    /// The special timestamp with which ListOffsets asks for this boundary.
    fn timestamp(self) -> i64 {
        match self {
            LogEdge::Start => -2,
            LogEdge::End => -1,
            LogEdge::LocalStart => -4,
            LogEdge::LastUploaded => -5,
        }
    }
}

/// Asks for one boundary of one partition's log.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaListOffsets<'a> {
    /// This broker.
    pub replica: BrokerId,
    /// The topic's name.
    pub topic: &'a str,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the leader that is asked.
    pub leader_epoch: LeaderEpoch,
    /// The boundary to look up.
    pub edge: LogEdge,
}

/// An offset of the leader's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochOffset {
    /// The offset.
    pub offset: Offset,
    /// The leader epoch at that offset.
    pub epoch: LeaderEpoch,
}

/// The offset, or why there is none.
pub type ListedOffset = Result<EpochOffset, ErrorCode>;

impl Call for ReplicaListOffsets<'_> {
    type Response = ListedOffset;
    const API: ApiRange = api(LIST_OFFSETS, "ListOffsets", 6, 11);

    fn encode(&self, writer: &mut Writer, version: i16) {
        const READ_UNCOMMITTED: i8 = 0;
        writer.i32(self.replica.0);
        writer.i8(READ_UNCOMMITTED);

        // The request has one topic with one partition.
        writer.array(Some(1));
        writer.text(Some(self.topic));
        writer.array(Some(1));
        writer.partition_id(self.partition);
        writer.i32(self.leader_epoch.0);
        writer.i64(self.edge.timestamp());
        // The partition ends, and then the topic.
        writer.no_tags();
        writer.no_tags();

        if version >= TIMEOUT_FROM {
            writer.i32(TIMEOUT_MS);
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<ListedOffset, WireError> {
        body.i32("throttle time")?;
        let topics = body.list("topics", 1, |body| {
            body.text("topic name")?;
            body.list("partitions", 1, |body| {
                body.partition_id()?;
                decode_offset(body)
            })
        })?;
        body.skip_tags("tagged fields")?;
        let first_partition = topics.into_iter().flatten().next();
        Ok(first_partition.unwrap_or(Err(ErrorCode::UnknownServerError)))
    }
}

/// Reads the fields of a partition that follow its number.
pub(super) fn decode_offset(body: &mut Body) -> Result<ListedOffset, WireError> {
    let error = body.error_code()?;
    body.i64("timestamp")?;
    let offset = body.offset("offset")?;
    let epoch = LeaderEpoch(body.i32("leader epoch")?);
    if !error.is_none() {
        return Ok(Err(error));
    }
    match offset {
        Some(offset) => Ok(Ok(EpochOffset { offset, epoch })),
        None => Ok(Err(ErrorCode::OffsetNotAvailable)),
    }
}
