//! Follows the free space, and applies retention at once to the logs that are short of it.

use super::Upkeep;
use super::retention::Deletable;
use crate::units::Timestamp;

impl Upkeep {
    /// Tells the logs how much space there is, and the other shards how much these logs claim.
    pub(crate) fn follow_free_space(&self) {
        let Some(directory) = self.host.directory() else { return };
        let claim = self.partitions.logs().space_claim();
        let free = directory.claim_space(self.space_claim.replace(claim), claim);
        self.partitions.logs_mut().set_free_space(free);
    }

    /// Applies retention to the logs that are short of space and beyond their limits. The delay of
    /// the first pass stays, because it lets an operator correct a wrong limit.
    pub(super) fn retain_oversized(&self, now: Timestamp) {
        if !self.retention.has_run() || self.retention.keeps_all(now) {
            return;
        }
        let cells: Vec<_> = self
            .partitions
            .logs()
            .oversized()
            .filter_map(|number| self.partitions.cell(number))
            .collect();
        for cell in &cells {
            self.delete_segments(cell, Deletable::Expired, now);
            self.partitions.queue_housekeeping(cell);
        }
    }
}
