//! Resumes the logs that a shortage of space or descriptors has made read-only.

use std::rc::Rc;
use std::time::Instant;

use super::Upkeep;
use crate::disk::DiskError;
use crate::log::OpenError;
use crate::logger;
use crate::shard::partitions::PartitionCell;
use crate::units::Timestamp;

/// The pause after an attempt to resume a log is at least this many times as long as the attempt.
const RESUME_BACKOFF_FACTOR: u32 = 20;

impl Upkeep {
    /// Resumes the partitions that are read-only for lack of space, if there is space again. Each
    /// recovers to its log end offset.
    pub(crate) fn resume(&self, now: Timestamp) {
        // Free space goes to the reserve before it goes to producers.
        if !self.host.take_back_reserve() {
            return;
        }
        for cell in self.partitions.active_cells() {
            let backoff_end = cell.upkeep.resume_not_before.get();
            if backoff_end.is_some_and(|end| Instant::now() < end) {
                continue;
            }
            if !self.runner.in_turn(|logs| logs.may_resume(cell.number)) {
                continue;
            }
            match self.runner.blocking(cell.number, |disk| cell.log_mut().check_room(disk)) {
                Ok(()) => {
                    self.resume_one(&cell, now);
                }
                // All partitions of a shard are on one file system, so the others would fail too.
                Err(DiskError::NoSpace | DiskError::TooManyFiles(_)) => return,
                Err(error) => {
                    let partition = cell.directory.display();
                    logger::error!(%partition, %error, "cannot resume writing");
                }
            }
        }
    }

    /// Recovers a read-only log so that it takes appends again. If a shortage keeps the log
    /// read-only, returns that error. Any other failure is only logged.
    pub(super) fn resume_one(&self, cell: &Rc<PartitionCell>, now: Timestamp) -> Option<DiskError> {
        let started = Instant::now();
        // Recovery sets the lengths of the files, which frees the blocks beyond their ends.
        cell.upkeep.headroom.set(None);
        let mut pinned_files = Vec::new();
        let spare_if_pinned = |file| {
            let is_pinned = cell.pins.contains(file);
            pinned_files.extend(is_pinned.then_some(file));
            is_pinned
        };
        let outcome = self.runner.blocking(cell.number, |disk| {
            cell.log_mut().resume_sparing(disk, now, spare_if_pinned)
        });
        for file in pinned_files {
            self.reading.close_replaced(cell, file);
        }

        // Recovery blocks the shard's other partitions, and takes long for a large log.
        let backoff_end = Instant::now() + RESUME_BACKOFF_FACTOR * started.elapsed();
        cell.upkeep.resume_not_before.set(Some(backoff_end));

        let directory = cell.directory.display();
        match outcome {
            Ok(_) => {
                self.runner.in_turn(|logs| logs.follow_up(cell.number, now));
                // The records that the recovery has synced may be visible now.
                let high_watermark = cell.log().cursors().high_watermark;
                cell.waiting().release(high_watermark);
                cell.waiting().release_stored(|| cell.log().stored_end());
                logger::warn!(partition = %directory, "there is space again: writing goes on");
                None
            }
            Err(OpenError::Disk { error, .. })
                if error.is_shortage() && cell.log().can_sync_segments() =>
            {
                Some(error)
            }
            Err(error) => {
                logger::error!(partition = %directory, %error, "cannot resume writing");
                self.partitions.note_unsynced(cell);
                None
            }
        }
    }
}
