//! Follows the free space, and applies retention at once to the logs that are short of it.

use std::sync::PoisonError;

use super::retention::Deletable;
use crate::shard::core::Core;
use crate::units::{ByteCount, Timestamp};

impl Core {
    /// Tells the logs how much space there is, and the other shards how much these logs claim.
    pub(crate) fn follow_free_space(&self) {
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
