//! Retention passes, which take the expired segments out of the logs. Housekeeping plans remove the
//! files afterwards.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use super::Upkeep;
use crate::log::{Retained, SegmentInfo};
use crate::logger;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::now;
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

/// The state of a shard's retention.
#[derive(Default)]
pub struct Retention {
    has_run: Cell<bool>,
    keep_all_until: Cell<Option<Timestamp>>,
    /// The logs that were warned of a future timestamp, if each is to be warned only once.
    warned_of_future: RefCell<Option<BTreeSet<u32>>>,
}

impl Retention {
    /// Whether a retention pass has run since the engine started.
    pub fn has_run(&self) -> bool {
        self.has_run.get()
    }

    /// Pauses retention and compaction until this time, or ends their pause.
    pub fn keep_all_until(&self, pause_end: Option<Timestamp>) {
        self.keep_all_until.set(pause_end);
    }

    /// Whether retention and compaction are paused, so that no readable record may be removed.
    pub fn keeps_all(&self, now: Timestamp) -> bool {
        self.keep_all_until.get().is_some_and(|pause_end| now < pause_end)
    }

    /// Warns only once of each log whose retention a future timestamp blocks.
    pub(crate) fn warn_of_future_once(&self) {
        self.warned_of_future.replace(Some(BTreeSet::new()));
    }
}

impl Upkeep {
    /// Runs a retention pass over all logs, and expires the producers that have been silent for
    /// long. Housekeeping plans remove the files afterwards.
    pub(crate) fn retain(&self, now: Timestamp) {
        self.retention.has_run.set(true);
        for cell in self.partitions.cells() {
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
            let mut warned = self.retention.warned_of_future.borrow_mut();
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
        let retained = self.runner.change(cell, |log| {
            if deletable == Deletable::Unreadable || self.retention.keeps_all(now) {
                log.retain_readable(now)
            } else {
                log.retain(now)
            }
        });
        self.runner.note_retained(cell, retained);

        // A read-only log cannot roll, and its active segment may be the one that fills the disk.
        if retained.cannot_roll || cell.log().has_only_deleted_records() {
            self.delete_all(cell, now);
        }
        retained
    }

    /// Applies retention to a newly opened partition if it has missed a retention pass. If the
    /// cleaner manages the partition, ends the cleaner's backoff instead.
    pub(crate) fn catch_up(&self, cell: &Rc<PartitionCell>) {
        if self.is_managed_by_cleaner(cell) {
            self.cleaner.look_soon();
        } else if self.retention.has_run() {
            self.retain_one(cell, now());
        }
    }
}
