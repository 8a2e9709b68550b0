//! Chooses a log's next housekeeping job, and tells when one is due.

use super::Job;
use crate::disk::Step;
use crate::disk::plan::Steps;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::cleanup::compaction::jobs::Slice;
use crate::log::cleanup::deletion::AT_ONCE;
use crate::log::partition::PartitionLog;
use crate::log::segments::segment::SealedSegment;
use crate::log::state::LogState;
use crate::units::Timestamp;

impl PartitionLog {
    /// Returns the time at which [`PartitionLog::housekeeping`] has work, or at which
    /// [`PartitionLog::plan`] has to sync for `flush.ms`. A time in the past means now.
    pub fn next_due(&self) -> Option<Timestamp> {
        let housekeeping = &self.housekeeping;
        if matches!(self.state, LogState::Offline(_)) {
            let is_sync_due = housekeeping.wants_segment_sync && self.can_sync_segments();
            return is_sync_due.then_some(AT_ONCE);
        }

        let has_waiting_job = self.has_new_epochs
            || self.remote.is_dirty()
            || housekeeping.wants_segment_sync
            || housekeeping.wants_write_out
            || !self.to_close.is_empty()
            || self.index_checks.is_due()
            || self.has_roll_to_complete()
            || self.next_to_flush().is_some()
            || self.has_segment_to_rename();
        let earliest_start = housekeeping.not_before.unwrap_or(AT_ONCE);
        let has_header_to_read = self.unknown_first().is_some();
        let due_times = [
            has_waiting_job.then_some(earliest_start),
            self.next_unlink_time(),
            self.flush_ms_due_at(),
            has_header_to_read.then_some(AT_ONCE),
            self.idle_roll_due(),
            self.cleaning.due(),
        ];
        due_times.into_iter().flatten().min()
    }

    /// The time at which `flush.ms` calls for a sync, if the log has records that are not durable.
    fn flush_ms_due_at(&self) -> Option<Timestamp> {
        if self.cursors().next <= self.durable_offset() {
            return None;
        }
        let flush_ms = i64::try_from(self.config.flush_ms).ok()?;
        self.last_sync.0.checked_add(flush_ms).map(Timestamp)
    }

    /// The oldest segment whose files are complete and wait for their sync.
    fn next_to_flush(&self) -> Option<&SealedSegment> {
        let oldest = self.unflushed().find(|segment| segment.wants_flush())?;
        if self.is_unfinished_up_to(oldest.base) {
            return None;
        }
        Some(oldest)
    }

    /// Chooses the next job. The jobs are tried in the order of their priority.
    pub(super) fn next_job(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
        if let Some(job) = self.job_after_roll(now) {
            return Some(job);
        }
        if let Some(job) = self.segment_job(now) {
            return Some(job);
        }
        // During a truncation, the only further job that may run is the rest of an interrupted
        // swap.
        if self.is_paused() {
            let steps = self.cleaning.take_swap_rest()?;
            return Some((Job::Clean(Slice::Swap), steps));
        }

        if self.has_new_epochs && !self.housekeeping.epochs_lack_room {
            return Some(self.epochs_job());
        }
        if self.is_catalog_due() && !self.remote.lacks_room() {
            return Some((Job::Catalog, self.catalog_steps()));
        }
        if let Some((point_offset, steps)) = self.index_sync() {
            return Some((Job::SyncIndexes(point_offset), steps));
        }

        if let Some((pending_delete, steps)) = self.rename_job(now) {
            return Some((Job::Rename(pending_delete), steps));
        }
        if let Some((pending_delete, steps)) = self.unlink_job(now) {
            return Some((Job::Unlink(pending_delete), steps));
        }
        if !self.to_close.is_empty() {
            let files = std::mem::take(&mut self.to_close);
            let steps = files.into_iter().map(|file| Step::Close { file }).collect();
            return Some((Job::Close, steps));
        }
        // A compaction's swap that found no room has left the files under other names.
        if self.choose_check().is_some_and(|base| !self.is_swapping(base)) {
            let steps = self.index_check_steps();
            return Some((Job::IndexCheck, steps));
        }

        // Writes that found the disk full are repeated here, after the deletions. The epochs also
        // wait for an interrupted swap, which they would hold up by failing again and again.
        if self.has_new_epochs && !self.is_swap_interrupted() {
            return Some(self.epochs_job());
        }
        if self.is_catalog_due() {
            return Some((Job::Catalog, self.catalog_steps()));
        }

        if let Some(segment) = self.unknown_first() {
            let base = segment.base;
            return Some((Job::ReadFirstHeader(base), self.first_header_steps(base)));
        }
        let (slice, steps) = self.cleaning_job(now)?;
        Some((Job::Clean(slice), steps))
    }

    /// The next of the three jobs that follow a roll: finishing the old segment, creating the new
    /// segment's indexes, and flushing the old segment.
    fn job_after_roll(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
        // Even a deleted segment is finished before it is renamed, because only the snapshot at its
        // end remembers its producers.
        if let Some(steps) = self.finishing_steps() {
            return Some((Job::Finish, steps));
        }
        if self.are_new_indexes_due() && !self.is_write_out_blocked(now) {
            let is_synced = false;
            let job = Job::WriteOut { target: self.boundaries.end(), is_synced };
            return Some((job, self.write_out_steps(is_synced)));
        }
        self.flush_job()
    }

    /// Syncs the oldest unflushed segment, as Kafka's `flush-log` task does after a roll. The index
    /// files are then closed, because they are read on demand.
    fn flush_job(&mut self) -> Option<(Job, Steps)> {
        let segment = self.next_to_flush()?;
        let files = segment.unflushed.expect("it waits for its flush");
        let base = segment.base;
        let next_base = segment.next_base;
        let has_txn_index = segment.extras.txn_index;

        let mut steps = Steps::from_iter([
            Step::Sync { file: files.log },
            Step::Sync { file: files.index },
            Step::Sync { file: files.time_index },
        ]);
        if self.has_snapshot(next_base) {
            steps.extend(self.sync_steps(SegmentFile::new(next_base, FileKind::Snapshot)));
        }
        if has_txn_index {
            steps.extend(self.sync_steps(SegmentFile::new(base, FileKind::TxnIndex)));
        }
        steps.extend([
            Step::SyncDirectory { directory: self.directory.clone() },
            Step::Close { file: files.index },
            Step::Close { file: files.time_index },
        ]);
        Some((Job::Flush(base), steps))
    }

    /// A write-out or a sync of the `.log` files, if one is requested and may start.
    pub(super) fn segment_job(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
        let has_unwritten = self.has_unwritten();
        if !has_unwritten || self.state != LogState::Serving {
            self.housekeeping.wants_write_out = false;
        }
        if !has_unwritten {
            return self.segment_sync_job();
        }

        // The cached bytes have to be written before they can be synced, so both requests lead to
        // a write-out.
        let is_synced = self.housekeeping.wants_segment_sync;
        let is_requested = is_synced || self.housekeeping.wants_write_out;
        if !is_requested || self.is_write_out_blocked(now) {
            return None;
        }

        // `block_sync` reads the requests, so they are cleared only afterwards.
        let block_sync = self.block_sync();
        self.housekeeping.wants_segment_sync = false;
        self.housekeeping.wants_write_out = false;
        self.block_syncs.needs_remainder = false;
        if let Some(sync) = block_sync {
            return Some((Job::SyncBlocks(sync), self.block_sync_steps(sync)));
        }
        let job = Job::WriteOut { target: self.boundaries.end(), is_synced };
        Some((job, self.write_out_steps(is_synced)))
    }

    /// A sync of the `.log` files, for a log without unwritten bytes in the write cache.
    fn segment_sync_job(&mut self) -> Option<(Job, Steps)> {
        // This sync waits for an append plan that syncs. That plan makes more records durable, and
        // the kernel reports an error to only one of two concurrent syncs of a file.
        let is_append_syncing = self.in_flight.is_some_and(|append| append.route.is_synced());
        if !self.housekeeping.wants_segment_sync || is_append_syncing {
            return None;
        }

        self.housekeeping.wants_segment_sync = false;
        self.block_syncs.needs_remainder = false;
        if self.boundaries.end().next <= self.files_synced_end() {
            return None;
        }
        let (target, steps) = self.segment_sync_steps();
        if steps.is_empty() {
            return None;
        }
        Some((Job::SyncSegments(target), steps))
    }

    pub(super) fn epochs_job(&mut self) -> (Job, Steps) {
        self.has_new_epochs = false;
        self.housekeeping.epochs_lack_room = false;
        (Job::Epochs, self.epochs_steps())
    }
}
