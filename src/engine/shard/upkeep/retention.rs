//! Retention passes, which take the expired segments out of the logs. Housekeeping plans remove the
//! files afterwards.

use std::rc::Rc;

use crate::log::{Retained, SegmentInfo};
use crate::logger;
use crate::shard::core::Core;
use crate::shard::handles::Partition;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::clock::now;
use crate::units::Timestamp;

/// A producer's clock may be this far ahead without a warning. Kafka accepts as much by default.
const SKEW_MS_MAX: i64 = 3_600_000;

/// The segments that a deletion may remove.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deletable {
    /// All segments that have expired, unless retention is paused.
    Expired,
    /// Only the segments before the log start offset.
    Unreadable,
}

impl Core {
    /// Runs a retention pass over all logs, and expires the producers that have been silent for
    /// long. Housekeeping plans remove the files afterwards.
    pub(crate) fn retain(&self, now: Timestamp) {
        self.background.has_retained.set(true);
        for cell in self.cells() {
            cell.log_mut().expire_producers(now);
            if !self.is_managed_by_cleaner(&cell) {
                self.retain_one(&cell, now);
            }
        }
    }

    /// Deletes the expired segments of one log, and warns if a future timestamp prevents that.
    pub fn retain_one(&self, cell: &Rc<PartitionCell>, now: Timestamp) {
        let retained = self.delete_segments(cell, Deletable::Expired, now);
        let Some(blocker) = retained.blocked_by else { return };
        // A timestamp that could not be read has a warning of its own.
        if blocker.timestamp == SegmentInfo::UNREAD {
            return;
        }
        if blocker.timestamp.0 > now.0 + SKEW_MS_MAX {
            self.stats.retention_blocked.add(1);
            let mut warned = self.background.warned_of_future.borrow_mut();
            if warned.as_mut().is_some_and(|logs| !logs.insert(cell.number)) {
                return;
            }
            logger::warn!(
                partition = %cell.directory.display(),
                segment = blocker.segment.0,
                timestamp = blocker.timestamp.0,
                "a record from the future keeps this segment and all later ones from expiring"
            );
        }
    }

    /// Takes the deletable segments out of a log.
    pub(super) fn delete_segments(
        &self,
        cell: &Rc<PartitionCell>,
        deletable: Deletable,
        now: Timestamp,
    ) -> Retained {
        let retained = self.change(cell, |log| {
            if deletable == Deletable::Unreadable || self.background.keeps_all(now) {
                log.retain_readable(now)
            } else {
                log.retain(now)
            }
        });
        self.note_retained(cell, retained);

        // A read-only log cannot roll, and its active segment may be the one that fills the disk.
        if retained.is_held_up || cell.log().has_only_deleted_records() {
            self.delete_all(cell, now);
        }
        retained
    }
}

impl Partition {
    /// Applies retention to a newly opened partition if it has missed a retention pass. If the
    /// cleaner manages the partition, ends the cleaner's backoff instead.
    pub(crate) fn catch_up(&self) {
        if self.core.is_managed_by_cleaner(&self.cell) {
            self.core.cleaner.look_soon();
        } else if self.core.background.has_retained.get() {
            self.core.retain_one(&self.cell, now());
        }
    }
}
