//! Moves a consumer past lost records at the end of a log.
//!
//! A consumer advances only by the batches that it gets. If the last records before the high
//! watermark are lost, it would wait there until somebody produces. For a reader of committed
//! records, the same holds for the last stable offset.

use super::part::Reading;
use crate::format::batch::{self, BatchHeader, HEADER_BYTES};
use crate::internals::PartitionInternals;
use crate::net::ResponsePart;
use crate::shard::Partition;
use crate::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, byte_count,
};
use crate::wire::fetch::Records;

/// Whether the log has no batch to serve between `offset` and `end`, where the reader's view ends.
///
/// This is never true for a replica. A replica gets missing records from its leader, and must serve
/// nothing that the leader's log doesn't have.
pub async fn is_lost(partition: &Partition, offset: Offset, end: Offset) -> bool {
    if end <= offset || partition.is_replica() {
        return false;
    }
    // The segment of the high watermark has no gaps except for its corrupt ranges. `is_complete`
    // says that the last offset of the view lies in an earlier segment, which may have other gaps.
    let may_have_gap = {
        let log = partition.cell().log();
        log.is_complete(Offset(end.0 - 1)) || log.has_corrupt_ranges()
    };
    if !may_have_gap {
        return false;
    }
    let at_least_one = true;
    let first_batch = partition.locate_stable((offset, end), ByteCount(0), at_least_one).await;
    matches!(first_batch, Ok(None))
}

/// Gives a reading that has met lost records an empty batch at the last lost offset. Compaction
/// leaves the same kind of batch there.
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
