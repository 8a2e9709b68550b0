//! Lost records at the end of a log. A consumer moves on only by the batches that it gets, so one
//! that reads up to the high watermark would wait there until somebody produces. For a reader of
//! committed records the log ends at the last stable offset.

use super::part::Reading;
use crate::format::batch::{self, BatchHeader, HEADER_BYTES};
use crate::internals::PartitionInternals;
use crate::log::PartitionLog;
use crate::net::ResponsePart;
use crate::shard::Partition;
use crate::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, byte_count,
};
use crate::wire::fetch::Records;

/// Whether no batch is served from `offset` to `end`, the reader's. Never on a replica: it gets
/// what it lacks from its leader, and serves nothing that the leader's log doesn't have.
pub async fn is_lost(partition: &Partition, offset: Offset, end: Offset) -> bool {
    // An active segment has no gaps but its corrupt ranges.
    let may_lack =
        |log: &PartitionLog| log.is_complete(Offset(end.0 - 1)) || log.has_corrupt_ranges();
    let may_be_lost = offset < end && !partition.is_replica() && may_lack(&partition.cell().log());
    may_be_lost
        && matches!(partition.locate_stable((offset, end), ByteCount(0), true).await, Ok(None))
}

/// Answers with a batch without records at the last offset, as compaction leaves one there.
pub fn bridge(reading: &mut Reading<ResponsePart>) {
    let Some(end) = reading.lost_to else { return };
    let header = BatchHeader {
        base_offset: end.to_wire() - 1,
        size: byte_count(HEADER_BYTES),
        leader_epoch: LeaderEpoch::NONE,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: Timestamp::NONE,
        max_timestamp: Timestamp::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: Sequence(-1),
        record_count: 0,
    };
    reading.response.records = Records::Slice(header.size);
    reading.records = Some(ResponsePart::Bytes(batch::encode(&header, &[]).freeze()));
}
