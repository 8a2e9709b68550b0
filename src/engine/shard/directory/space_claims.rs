//! Compares the size limits of all shards' logs with the free space, and applies retention at once
//! to the logs that are short of space.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::log::log_manager::SpaceClaim;
use crate::logger;
use crate::shard::background_tasks::Deletable;
use crate::shard::engine::Core;
use crate::units::{ByteCount, Timestamp};

/// The limits must exceed the disk for this long before a warning. The free space is measured only
/// once a second, and new partitions open one by one.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The claims of all shards of a data directory.
#[derive(Default)]
pub(super) struct SpaceClaims(Mutex<State>);

#[derive(Default)]
struct State {
    sum: SpaceClaim,
    exceeds_disk_since: Option<Instant>,
    /// The sum of the limits at the warning. Only lower limits that fit allow another warning.
    warned_bytes: Option<u128>,
}

impl Core {
    /// Tells the logs how much space there is, and the other shards how much these logs claim.
    pub(super) fn follow_free_space(&self) {
        let Some(setup) = self.setup() else { return };
        let directory = &setup.directory;
        let free = directory.reserve.free_space();
        let claim = self.logs.borrow().space_claim();
        let old_claim = self.background.space_claim.replace(claim);

        let mut state = directory.space_claims.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.sum.replace_part(old_claim, claim);
        state.warn_if_beyond(free);
        let is_short_for_all = directory.reserve.is_disk_nearly_full()
            || u128::from(free.0) < state.sum.transition_bytes;
        self.logs.borrow_mut().set_free_space(if is_short_for_all { ByteCount(0) } else { free });
    }

    /// Applies retention to the logs that are short of space and beyond their limits. The delay of
    /// the first pass stays, because it lets an operator correct a wrong limit.
    pub(super) fn retain_oversized(&self, now: Timestamp) {
        if !self.background.has_retained.get() || self.background.keeps_all(now) {
            return;
        }
        let cells: Vec<_> =
            self.logs.borrow().oversized().filter_map(|number| self.cell(number)).collect();
        for cell in &cells {
            self.delete_segments(cell, Deletable::Expired, now);
            self.queue_housekeeping(cell);
        }
    }
}

impl State {
    fn warn_if_beyond(&mut self, free: ByteCount) {
        let needed_bytes = self.sum.bytes_max;
        let room_bytes = self.sum.used_bytes + u128::from(free.0);
        if needed_bytes <= room_bytes {
            self.exceeds_disk_since = None;
            self.warned_bytes.take_if(|warned_bytes| needed_bytes < *warned_bytes);
            return;
        }
        let since = self.exceeds_disk_since.get_or_insert_with(Instant::now);
        if self.warned_bytes.is_some() || since.elapsed() < WARN_AFTER {
            return;
        }
        self.warned_bytes = Some(needed_bytes);
        logger::warn!(
            "the size limits cannot fit the disk: the partitions with a limit may grow to {} MiB \
             together, and there is room for {} MiB. Add space, or give up older records with a \
             lower retention.bytes, which applies to each partition. For a tiered topic lower only \
             local.retention.bytes, which deletes nothing from the bucket. A segment that is large \
             already stays until newer ones reach the limit, or until it is trimmed",
            needed_bytes.div_ceil(1 << 20),
            room_bytes >> 20
        );
    }
}
