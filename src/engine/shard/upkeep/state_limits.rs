//! Limits on the memory that a shard's partitions hold together: the indexes of their active
//! segments, their lists of segments, and their [producers](super::producer_limit). Only a server
//! with a memory budget has these limits.
//!
//! An active segment's indexes are always in memory, while a sealed segment's can be dropped and
//! read again. So the segments with the largest indexes are rolled early.

use std::cell::Cell;
use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;

use super::Upkeep;
use crate::format::batch::BatchHeader;
use crate::log::producers::eviction::ProducerLimit;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::{now, supervision};
use crate::units::ByteCount;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A segment is rolled early only if its indexes take this much memory. Rolling one with smaller
/// indexes would free little more than a sealed segment takes.
const ROLLED_INDEX_BYTES_MIN: ByteCount = ByteCount(4 << 10);

/// Opening a partition whose active segment has larger indexes starts a check of the limits at
/// once.
const URGENT_INDEX_BYTES: ByteCount = ByteCount(64 << 10);

/// The limits of one shard.
#[derive(Clone, Copy, Debug)]
pub struct StateLimits {
    /// The memory that the indexes of all active segments may take.
    pub active_index_bytes_max: ByteCount,
    /// The number of producers that all partitions together may remember.
    pub producers_max: usize,
    /// When all partitions together have this many local segments, producers can add no more.
    pub segments_max: usize,
}

/// A shard's use of its limits.
#[derive(Default)]
pub(crate) struct StateUsage {
    /// Whether the last check has found as many segments as the shard may have.
    is_out_of_segments: Cell<bool>,
    /// Starts the next check before its interval has passed.
    check_now: Notify,
}

impl Upkeep {
    /// Enforces the limits from now on.
    pub(crate) fn limit_state(self: &Rc<Self>, limits: StateLimits) {
        self.producer_usage.limit.set(Some(ProducerLimit(limits.producers_max)));
        supervision::spawn(enforce_limits(self.clone(), limits));
    }

    /// Whether a producer's batch needs a new segment while the shard is at its limit of segments.
    pub(crate) fn lacks_segment_for(&self, cell: &Rc<PartitionCell>, batch: &BatchHeader) -> bool {
        self.state_usage.is_out_of_segments.get() && cell.log().would_roll(batch, now())
    }

    /// Asks for an immediate check if a newly opened partition has large indexes. An earlier run
    /// with more memory may have left indexes that exceed the limit of the whole shard.
    pub(crate) fn check_opened_indexes(&self, cell: &Rc<PartitionCell>) {
        if URGENT_INDEX_BYTES < cell.log().active_index_bytes() {
            self.state_usage.check_now.notify_one();
        }
    }
}

/// Periodically measures the shard's usage, and frees memory where a limit requires that.
async fn enforce_limits(upkeep: Rc<Upkeep>, limits: StateLimits) {
    loop {
        let _ = tokio::time::timeout(CHECK_EVERY, upkeep.state_usage.check_now.notified()).await;
        if upkeep.partitions.is_stopped() {
            return;
        }

        upkeep.check_producers();
        let usage = upkeep.partitions.usage();
        upkeep.state_usage.is_out_of_segments.set(limits.segments_max <= usage.segments);
        if limits.active_index_bytes_max < usage.active_index_bytes {
            roll_largest(&upkeep, usage.active_index_bytes, limits.active_index_bytes_max);
        }
    }
}

/// Rolls the active segments with the largest indexes until all active indexes fit into
/// `bytes_max`.
fn roll_largest(upkeep: &Upkeep, used_bytes: ByteCount, bytes_max: ByteCount) {
    let mut total = used_bytes.0;
    let mut cells = upkeep.partitions.cells();
    cells.sort_by_cached_key(|cell| Reverse(cell.log().active_index_bytes()));

    for cell in cells {
        let index_bytes = cell.log().active_index_bytes();
        if total <= bytes_max.0 || index_bytes < ROLLED_INDEX_BYTES_MIN {
            return;
        }
        let has_rolled = upkeep.runner.change(&cell, |log| log.roll_to_free_indexes(now()));
        if has_rolled {
            upkeep.stats.memory_rolls.add(1);
            total -= index_bytes.0;
        }
    }
}
