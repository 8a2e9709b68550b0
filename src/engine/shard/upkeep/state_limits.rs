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

use crate::format::batch::BatchHeader;
use crate::log::producers::eviction::ProducerLimit;
use crate::shard::core::Core;
use crate::shard::handles::{Engine, Partition};
use crate::shard::runtime::clock::now;
use crate::shard::runtime::supervision;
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

impl Engine {
    /// Enforces the limits from now on.
    pub(crate) fn limit_state(&self, limits: StateLimits) {
        self.core.producer_usage.limit.set(Some(ProducerLimit(limits.producers_max)));
        supervision::spawn(enforce_limits(self.core.clone(), limits));
    }
}

impl Partition {
    /// Whether a producer's batch needs a new segment while the shard is at its limit of segments.
    pub(crate) fn lacks_segment_for(&self, batch: &BatchHeader) -> bool {
        self.core.state_usage.is_out_of_segments.get() && self.cell.log().would_roll(batch, now())
    }

    /// Asks for an immediate check if a newly opened partition has large indexes. An earlier run
    /// with more memory may have left indexes that exceed the limit of the whole shard.
    pub(crate) fn check_opened_indexes(&self) {
        if URGENT_INDEX_BYTES < self.cell.log().active_index_bytes() {
            self.core.state_usage.check_now.notify_one();
        }
    }
}

/// Periodically measures the shard's usage, and frees memory where a limit requires that.
async fn enforce_limits(core: Rc<Core>, limits: StateLimits) {
    loop {
        let _ = tokio::time::timeout(CHECK_EVERY, core.state_usage.check_now.notified()).await;
        if core.is_stopped() {
            return;
        }

        core.check_producers();
        let usage = core.usage();
        core.state_usage.is_out_of_segments.set(limits.segments_max <= usage.segments);
        if limits.active_index_bytes_max < usage.active_index_bytes {
            roll_largest(&core, usage.active_index_bytes, limits.active_index_bytes_max);
        }
    }
}

/// Rolls the active segments with the largest indexes until all active indexes fit into
/// `bytes_max`.
fn roll_largest(core: &Core, used_bytes: ByteCount, bytes_max: ByteCount) {
    let mut total = used_bytes.0;
    let mut cells = core.cells();
    cells.sort_by_cached_key(|cell| Reverse(cell.log().active_index_bytes()));

    for cell in cells {
        let index_bytes = cell.log().active_index_bytes();
        if total <= bytes_max.0 || index_bytes < ROLLED_INDEX_BYTES_MIN {
            return;
        }
        let has_rolled = core.change(&cell, |log| log.roll_to_free_indexes(now()));
        if has_rolled {
            core.stats.memory_rolls.add(1);
            total -= index_bytes.0;
        }
    }
}
