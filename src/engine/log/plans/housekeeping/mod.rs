//! Housekeeping: the file operations of a log that no append waits for.
//!
//! A log has at most one housekeeping plan in flight. These plans form the *housekeeping lane*,
//! which runs beside the lane of append plans. The lane completes and syncs sealed segments, writes
//! the leader epochs, and renames the files of deleted segments and, after a delay, unlinks them.
//!
//! Deletion never changes a file's bytes, so a reader that has a segment open can go on reading.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;

use super::block_sync::BlockSync;
use super::completion::Completed;
use crate::disk::errors::is_failed_sync;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{DiskError, FileId, Finished, Lane, Place, Plan, Step, StepFailure};
use crate::format::batch::HEADER_BYTES;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::stored;
use crate::log::cleanup::compaction::CleanError;
use crate::log::cleanup::compaction::jobs::{Slice, SliceOutcome};
use crate::log::cleanup::retention::{self, Expired, FutureTimestamp, RetentionView, SegmentInfo};
use crate::log::cleanup::tiering::RemoteUse;
use crate::log::config::LogConfig;
use crate::log::partition::{Cause, FileName, LogState, PartitionLog, Target};
use crate::log::reads::locate::opened;
use crate::log::segments::index_check::CheckProgress;
use crate::log::segments::segment::{Extras, SealedSegment};
use crate::units::{ByteCount, Offset, Position, Timestamp};

/// The suffix of a file that replaces another one once it is completely written.
pub(in crate::log) const TEMPORARY_SUFFIX: &str = ".tmp";

/// The pause after a failed plan, for example on a full disk, before the next attempt.
const RETRY_MS: i64 = 1_000;

/// A due time in the past, for work that should start at once.
const AT_ONCE: Timestamp = Timestamp(0);

/// A function that decides which segments retention deletes.
type RetentionRule = fn(RetentionView<'_>, &LogConfig, Timestamp) -> Expired;

/// The result of a retention pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retained {
    /// The number of local segments that were deleted.
    pub segments: usize,
    /// The number of offsets by which the log start has advanced, including offsets in a bucket.
    pub offsets: u64,
    /// Whether the active segment had expired too, and was sealed first. The log then needs a plan.
    pub rolled: bool,
    /// Whether all records have expired, but stay because the log is read-only and cannot roll. See
    /// [`PartitionLog::delete_all`].
    pub is_held_up: bool,
    /// A timestamp in the future that keeps `retention.ms` from deleting more.
    pub blocked_by: Option<FutureTimestamp>,
}

/// The reason why the log start cannot be advanced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdvanceError {
    /// Kafka reports this as OFFSET_OUT_OF_RANGE (1).
    #[error("the log start can't move to {to}, beyond the high watermark {high_watermark}")]
    BeyondHighWatermark {
        /// The requested log start.
        to: Offset,
        /// The highest log start that is allowed.
        high_watermark: Offset,
    },
}

/// The purpose of a housekeeping plan.
#[derive(Debug)]
enum Job {
    /// Completes the indexes and the snapshot of the oldest segment that a roll left unfinished.
    Finish,
    /// Syncs the sealed segment with this base offset, its indexes and the directory.
    Flush(Offset),
    /// Writes and syncs those bytes in the write cache that fill whole blocks.
    SyncBlocks(BlockSync),
    /// Syncs the `.log` files up to this end, for the commit journal or a durable point.
    SyncSegments(Target),
    /// Writes the bytes in the write cache up to `target`. With `is_synced` it also syncs them,
    /// like [`Job::SyncSegments`].
    WriteOut { target: Target, is_synced: bool },
    /// Syncs the indexes of the active segment, for the durable point at this offset.
    SyncIndexes(Offset),
    /// Writes `leader-epoch-checkpoint`.
    Epochs,
    /// Writes or removes the *catalog*, the file that lists the segments in the bucket.
    Catalog,
    /// Renames the files of a deleted segment to `.deleted`.
    Rename(PendingDelete),
    /// Unlinks the files of a deleted segment.
    Unlink(PendingDelete),
    /// Closes files that nobody needs.
    Close,
    /// Reads the first batch header of the sealed segment with this base offset.
    ReadFirstHeader(Offset),
    /// Runs a part of the check or the rebuilding of a segment's indexes.
    IndexCheck,
    /// Runs one plan of a round of compaction.
    Clean(Slice),
}

/// The progress of the deletion of a log's files.
#[derive(Debug, Default)]
pub(in crate::log) struct Deletions {
    /// Deleted segments whose files wait to be unlinked.
    to_unlink: VecDeque<PendingDelete>,
    /// Whether files are unlinked without their delay, because the disk is full.
    skips_delay: bool,
    /// Whether segments keep their names for now, because a backup is opening them.
    pub are_names_frozen: bool,
}

/// A deleted segment whose files still exist.
#[derive(Debug)]
pub(in crate::log) struct PendingDelete {
    base: Offset,
    extras: Extras,
    open_files: Vec<FileId>,
    unlink_at: Timestamp,
    /// Whether the rename failed for lack of space, so that some files still have their old names.
    has_old_names: bool,
}

/// The state of a log's housekeeping lane.
#[derive(Debug, Default)]
pub(in crate::log) struct Housekeeping {
    /// The job of the plan in flight.
    job: Option<Job>,
    /// Whether the last write of the epochs found the disk full. The next attempt then comes after
    /// the deletions, which free space.
    epochs_lack_room: bool,
    /// After a failure, no job starts before this time.
    not_before: Option<Timestamp>,
    /// Whether the `.log` files have to be synced, for a durable point or so that the journal can
    /// reuse its space.
    pub(in crate::log::plans) wants_segment_sync: bool,
    /// Whether the bytes in the write cache have to be written, with or without a sync.
    pub(in crate::log::plans) wants_write_out: bool,
    /// After a failed write-out, no write-out starts before this time. Other jobs go on, because
    /// deletions free space.
    pub(in crate::log::plans) write_out_not_before: Option<Timestamp>,
}

impl Housekeeping {
    pub fn is_in_flight(&self) -> bool {
        self.job.is_some()
    }

    /// Requests that the bytes in the write cache are written.
    pub fn request_write_out(&mut self) {
        self.wants_write_out = true;
    }

    pub fn is_segment_sync_requested(&self) -> bool {
        self.wants_segment_sync
    }

    /// Whether a sync of the `.log` files is requested or in flight.
    pub fn is_syncing_segments(&self) -> bool {
        self.wants_segment_sync || self.is_segment_sync_in_flight()
    }

    pub fn is_segment_sync_in_flight(&self) -> bool {
        matches!(
            self.job,
            Some(Job::SyncSegments(_) | Job::SyncBlocks(_) | Job::WriteOut { is_synced: true, .. })
        )
    }

    /// Whether the plan in flight is a *write-out*, which writes bytes from the write cache.
    pub fn is_writing_out(&self) -> bool {
        self.write_out_target().is_some()
    }

    /// The end of the bytes that the write-out in flight writes.
    pub fn write_out_target(&self) -> Option<Target> {
        match self.job {
            Some(Job::WriteOut { target, .. }) => Some(target),
            Some(Job::SyncBlocks(sync)) => Some(sync.boundary.end),
            _ => None,
        }
    }
}

impl Deletions {
    /// Whether the files of a deleted segment could not be renamed. They must be unlinked before a
    /// later segment is renamed, or a crash would leave a gap in the log.
    pub fn has_failed_rename(&self) -> bool {
        self.to_unlink.front().is_some_and(PendingDelete::has_old_names)
    }

    /// Queues a segment whose files have been renamed, so that they get unlinked.
    pub fn renamed(&mut self, pending_delete: PendingDelete) {
        self.to_unlink.push_back(pending_delete);
    }

    /// Replaces a rename that found the disk full. A new name may need a block of the disk, but an
    /// unlink needs none.
    pub fn unlink_instead(&mut self, mut pending_delete: PendingDelete) {
        pending_delete.unlink_at = AT_ONCE;
        pending_delete.has_old_names = true;
        self.to_unlink.push_front(pending_delete);
    }

    /// Puts back an unlink that found the disk full. The failed plan began by closing the files.
    pub fn unlink_again(&mut self, mut pending_delete: PendingDelete) {
        pending_delete.open_files = Vec::new();
        self.to_unlink.push_front(pending_delete);
    }

    /// Queues the files of segments that are unlinked already, so that they get closed. Unlike the
    /// files given to [`PartitionLog::close_later`], these stay open for responses that are being
    /// sent.
    pub fn close_deleted(&mut self, base: Offset, open_files: Vec<FileId>) {
        self.to_unlink.push_back(PendingDelete {
            base,
            extras: Extras::default(),
            open_files,
            unlink_at: AT_ONCE,
            has_old_names: false,
        });
    }
}

impl PartitionLog {
    /// Whether deleted segments still have their old names, so that recovery would find them.
    pub(in crate::log) fn is_renaming(&self) -> bool {
        let is_removing_names = match &self.housekeeping.job {
            Some(Job::Rename(_)) => true,
            Some(Job::Unlink(pending_delete)) => pending_delete.has_old_names(),
            _ => false,
        };
        !self.deleted.is_empty() || is_removing_names || self.deletions.has_failed_rename()
    }

    /// Whether there is a deleted segment to rename, and no append plan still writes to it.
    fn has_segment_to_rename(&self) -> bool {
        self.deleted.front().is_some_and(|segment| segment.is_seal_complete)
    }

    /// The files of deleted segments that are still open.
    pub(in crate::log) fn open_deleted_files(&self) -> impl Iterator<Item = FileId> + '_ {
        let of_deleted = self.deleted.iter().flat_map(|segment| {
            let files = match segment.unflushed {
                Some(files) => [Some(files.log), Some(files.index), Some(files.time_index)],
                None => [segment.log, None, None],
            };
            files.into_iter().flatten()
        });
        let of_renamed = self.deletions.to_unlink.iter().flat_map(|pending| &pending.open_files);
        of_deleted.chain(of_renamed.copied())
    }

    /// Queues files that a failed or needless plan has left open, so that they get closed.
    pub(in crate::log) fn close_later(&mut self, files: impl Iterator<Item = FileId>) {
        self.to_close.extend(files);
    }

    /// Puts back a job that found the disk full. Returns `false` if the job cannot be repeated.
    fn requeue(&mut self, job: Job) -> bool {
        match job {
            Job::Epochs => {
                self.has_new_epochs = true;
                self.housekeeping.epochs_lack_room = true;
            }
            // The state that called for these jobs is unchanged, so they are chosen again.
            Job::Flush(_) | Job::SyncIndexes(_) | Job::Catalog => {}
            Job::SyncSegments(_) => self.housekeeping.wants_segment_sync = true,
            Job::Rename(pending_delete) => self.deletions.unlink_instead(pending_delete),
            Job::Unlink(pending_delete) => self.deletions.unlink_again(pending_delete),
            Job::Finish
            | Job::WriteOut { .. }
            | Job::SyncBlocks(_)
            | Job::Close
            | Job::ReadFirstHeader(_)
            | Job::IndexCheck
            | Job::Clean(_) => return false,
        }
        true
    }
}

// Retention and the log start.
impl PartitionLog {
    /// Runs a retention pass, which removes the expired segments from the log.
    /// [`PartitionLog::housekeeping`] deletes their files later. The pass also forgets producers
    /// that have been silent for too long.
    ///
    /// If a segment's age is known only from its time index, the segment stays until a housekeeping
    /// plan has confirmed that age. The pass is then repeated, and [`Completed::retained`] has its
    /// result.
    pub fn retain(&mut self, now: Timestamp) -> Retained {
        self.renew_index_checks(now);
        // A wrong timestamp may keep a compaction from beginning at all.
        self.confirm_dirty(self.first_dirty().unwrap_or_default());
        let old_log_start = self.cursors().log_start;
        let retained = self.retain_by(now, retention::expired);
        Retained { offsets: self.cursors().log_start.0 - old_log_start.0, ..retained }
    }

    /// The time at which the oldest local segment will have outlived `retention.ms`.
    pub(crate) fn next_expiry(&self) -> Option<Timestamp> {
        self.config.retention_ms?;
        let segments = Vec::from_iter(self.stored_segments());
        retention::next_expiry(self.retention_view(&segments), &self.config)
    }

    /// Deletes only the segments before the log start offset, whatever the retention settings are.
    pub(crate) fn retain_readable(&mut self, now: Timestamp) -> Retained {
        self.retain_by(now, |view, _, _| retention::unreadable(view))
    }

    fn retain_by(&mut self, now: Timestamp, rule: RetentionRule) -> Retained {
        if matches!(self.state, LogState::Offline(_)) || self.is_paused() {
            return Retained::default();
        }
        self.expire_producers(now);
        // No segment is deleted while a round of compaction runs
        // (`LogCleanerManager#deletableLogs`).
        if self.is_cleaning() {
            return Retained::default();
        }

        let local_segments: Vec<SegmentInfo> = self.stored_segments().collect();
        let remote_segments = self.remote_segments();
        // The segments that only the bucket has are the oldest, so they expire first.
        if !remote_segments.is_empty() {
            let all_segments = [remote_segments.as_slice(), &local_segments].concat();
            let expired = rule(self.retention_view(&all_segments), &self.config, now);
            let first_kept_remote = remote_segments.get(expired.count());
            if expired.count() > 0 {
                let new_start = first_kept_remote.map_or(self.first_base(), |segment| segment.base);
                self.raise_log_start(new_start);
            }
            if first_kept_remote.is_some() {
                return Retained { blocked_by: expired.blocked_by, ..Retained::default() };
            }
        }

        let unconfirmed = rule(self.retention_view(&local_segments), &self.config, now);
        let expired = self.only_confirmed(unconfirmed);
        self.remove_expired_segments(&local_segments, expired, now)
    }

    /// Limits a pass's decision to the part that rests on confirmed timestamps, and queues the
    /// missing confirmations. The segment at which the pass stops is confirmed too, because a
    /// timestamp that is too large would keep that segment for ever.
    fn only_confirmed(&mut self, expired: Expired) -> Expired {
        match self.confirm_for_retention(expired.judged_by_time()) {
            Some(first_unconfirmed) => expired.before(first_unconfirmed),
            None => expired,
        }
    }

    /// Removes the expired segments from the log. `segments` are all of its local segments.
    fn remove_expired_segments(
        &mut self,
        segments: &[SegmentInfo],
        expired: Expired,
        now: Timestamp,
    ) -> Retained {
        let is_serving = self.state == LogState::Serving;
        // Kafka creates the active segment's time index when retention asks for that segment's age.
        let expires_by_time =
            self.config.cleanup_policy.delete && self.config.retention_ms.is_some();
        let reaches_active_segment = expired.count() + 1 >= segments.len();
        if is_serving && expires_by_time && reaches_active_segment {
            self.active.touch_time_index();
        }

        let must_roll = is_serving && expired.count() == segments.len();
        if must_roll {
            self.roll(now);
        }

        // A read-only log keeps the segments that its failed plan may have touched.
        let removable_count = if is_serving {
            self.sealed.len()
        } else {
            self.sealed.iter().take_while(|segment| segment.is_seal_complete).count()
        };
        let removed_count = expired.count().min(removable_count);
        let removed_segments = self.sealed.drain(..removed_count);
        self.deleted.extend(removed_segments);
        if removed_count > 0 {
            self.raise_log_start(self.first_base());
        }

        let expired_but_kept = &segments[removed_count..expired.count()];
        let has_newest_records = |segment: &SegmentInfo| {
            segment.size.0 > 0 && segment.next_base == self.boundaries.end().next
        };
        Retained {
            segments: removed_count,
            offsets: 0,
            rolled: must_roll,
            is_held_up: expired_but_kept.iter().any(has_newest_records),
            blocked_by: expired.blocked_by,
        }
    }

    /// Seals the active segment, so that retention can delete it once the log start has passed it.
    pub(crate) fn roll_for_deletion(&mut self, now: Timestamp) {
        let can_roll = self.state == LogState::Serving && !self.is_truncating();
        if can_roll && self.active.base < self.cursors().next {
            self.roll(now);
        }
    }

    /// Forgets the idempotent producers that have been silent for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now, self.config.producer_expiration_ms);
    }

    /// Forgets the producers whose last record is at least `producer.id.expiration.ms` old. A shard
    /// calls this when it needs room for other producers.
    pub fn forget_outdated_producers(&mut self, now: Timestamp) {
        self.producers.forget_outdated(now, self.config.producer_expiration_ms);
    }

    /// Forgets up to `count` idle producers, and keeps so many last writers.
    pub(crate) fn forget_idle_producers(
        &mut self,
        count: usize,
        last_writers: usize,
        now: Timestamp,
    ) {
        self.producers.forget_idle(count, last_writers, now);
    }

    /// Sets whether the files of deleted segments are unlinked without waiting for
    /// `file.delete.delay.ms`. Either way, a reader that has such a file open can go on reading.
    pub fn skip_delete_delay(&mut self, skips: bool) {
        self.deletions.skips_delay = skips;
    }

    /// Lets no file wait longer for its unlink than if it were deleted now.
    fn shorten_delete_delays(&mut self, now: Timestamp) {
        let latest_unlink = self.unlink_at(now);
        for pending_delete in &mut self.deletions.to_unlink {
            pending_delete.unlink_at = pending_delete.unlink_at.min(latest_unlink);
        }
    }

    /// Handles a clock that was set back, so that no delay lasts longer than if it began now.
    pub fn clock_set_back(&mut self, now: Timestamp) {
        self.shorten_delete_delays(now);
        self.housekeeping.not_before = None;
        self.housekeeping.write_out_not_before = None;
        self.last_sync = self.last_sync.min(now);
        self.cleaning.end_pause();
    }

    /// Advances the log start to `to`, as DeleteRecords does. An offset below the current log start
    /// is ignored. The next retention pass deletes the segments that lie wholly before the start.
    ///
    /// # Errors
    /// [`AdvanceError::BeyondHighWatermark`].
    pub fn advance_log_start(&mut self, to: Offset) -> Result<(), AdvanceError> {
        let high_watermark = self.cursors().high_watermark;
        if to > high_watermark {
            return Err(AdvanceError::BeyondHighWatermark { to, high_watermark });
        }
        self.raise_log_start(to);
        Ok(())
    }

    /// Advances the log start without a check, and drops the state about earlier offsets.
    pub(in crate::log) fn raise_log_start(&mut self, to: Offset) {
        if to <= self.cursors().log_start {
            return;
        }
        self.boundaries.advance_log_start(to);

        let outdated_count = self.aborted.partition_point(|aborted| aborted.last_offset < to);
        self.aborted.drain(..outdated_count);
        if self.epochs.truncate_from_start(to) {
            self.has_new_epochs = true;
        }
        self.trim_catalog();
    }
}

// The choice of the next job.
impl PartitionLog {
    /// Returns the next housekeeping plan, or `None` if one is in flight or nothing is due.
    pub fn housekeeping(&mut self, now: Timestamp) -> Option<Plan> {
        if self.housekeeping.is_in_flight() || self.is_being_cut() {
            return None;
        }
        let (job, steps) = match self.state {
            LogState::Offline(_) if self.can_sync_segments() => self.segment_job(now)?,
            LogState::Offline(_) => return None,
            LogState::Serving | LogState::ReadOnly(_) if self.is_backing_off(now) => return None,
            LogState::Serving | LogState::ReadOnly(_) => self.next_job(now)?,
        };
        Some(self.start_job(job, steps))
    }

    /// Whether a job should start at once, and not at the next timer tick.
    pub(in crate::log) fn has_urgent_housekeeping(&self) -> bool {
        self.housekeeping.wants_segment_sync
            || self.housekeeping.wants_write_out
            || self.has_roll_to_complete()
    }

    /// Whether a housekeeping plan has just failed, so that the next one has to wait.
    pub(crate) fn is_backing_off(&self, now: Timestamp) -> bool {
        self.housekeeping.not_before.is_some_and(|retry_at| now < retry_at)
    }

    /// Whether [`PartitionLog::continue_swap`] may be called.
    pub fn can_continue_swap(&self) -> bool {
        let is_offline = matches!(self.state, LogState::Offline(_));
        self.is_swap_interrupted() && !is_offline && !self.housekeeping.is_in_flight()
    }

    /// Returns the plan for the rest of an interrupted *swap*, in which compaction replaces
    /// segments by their cleaned copy. The plan goes ahead of all other housekeeping.
    ///
    /// # Panics
    /// Unless [`PartitionLog::can_continue_swap`].
    pub fn continue_swap(&mut self) -> Plan {
        assert!(self.can_continue_swap());
        let steps = self.cleaning.take_swap_rest().expect("it was interrupted");
        self.start_job(Job::Clean(Slice::Swap), steps)
    }

    /// Whether the write of the catalog has found the disk full, and
    /// [`PartitionLog::retry_catalog`] may be called.
    pub fn catalog_lacks_room(&self) -> bool {
        self.remote.lacks_room() && self.is_catalog_due() && self.can_retry_housekeeping()
    }

    /// Returns a plan that writes the catalog again, ahead of all other housekeeping.
    pub fn retry_catalog(&mut self) -> Plan {
        let steps = self.catalog_steps();
        self.start_job(Job::Catalog, steps)
    }

    /// Whether a tiered log has leader epochs to write, and [`PartitionLog::retry_epochs`] may be
    /// called. The epochs of such a log also record how far its log start has advanced.
    pub fn has_unwritten_log_start(&self) -> bool {
        let is_tiered = self.remote_use() != RemoteUse::Off;
        is_tiered && self.has_new_epochs && self.can_retry_housekeeping()
    }

    /// Returns a plan that writes the leader epochs again, ahead of all other housekeeping.
    pub fn retry_epochs(&mut self) -> Plan {
        let (job, steps) = self.epochs_job();
        self.start_job(job, steps)
    }

    fn can_retry_housekeeping(&self) -> bool {
        let is_busy = self.housekeeping.is_in_flight() || self.is_paused();
        let is_offline = matches!(self.state, LogState::Offline(_));
        !is_busy && !is_offline
    }

    /// Whether the catalog has changed and may be written now. It is not written while a backup
    /// holds the names of the segments, because the backup needs the catalog that matches them.
    fn is_catalog_due(&self) -> bool {
        self.remote.is_dirty()
            && !self.deletions.are_names_frozen
            && !self.awaits_epochs_for_removal()
    }

    fn start_job(&mut self, job: Job, steps: Steps) -> Plan {
        self.housekeeping.job = Some(job);
        let is_write_out = self.housekeeping.is_writing_out();
        let lane = if is_write_out { Lane::WriteOut } else { Lane::Housekeeping };
        Plan { tag: self.tag(lane, 0), steps }
    }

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

    fn next_unlink_time(&self) -> Option<Timestamp> {
        let oldest = self.deletions.to_unlink.front()?;
        let lacks_space = self.deletions.skips_delay || self.short_segment_bytes.is_some();
        Some(if lacks_space { AT_ONCE } else { oldest.unlink_at })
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
    fn next_job(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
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
    fn segment_job(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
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

    /// The rename of the oldest deleted segment, if that may begin.
    fn rename_job(&mut self, now: Timestamp) -> Option<(PendingDelete, Steps)> {
        let may_rename = self.has_segment_to_rename()
            && !self.deletions.has_failed_rename()
            && !self.deletions.are_names_frozen
            && !self.awaits_log_start();
        if may_rename {
            let segment = self.deleted.pop_front().expect("it was just seen");
            let mut steps = self.end_snapshot_sync(&segment);
            let pending_delete = PendingDelete::new(segment, self.unlink_at(now));
            steps.extend(self.rename_steps(&pending_delete));
            return Some((pending_delete, steps));
        }
        None
    }

    /// The unlink that is due, if there is one.
    fn unlink_job(&mut self, now: Timestamp) -> Option<(PendingDelete, Steps)> {
        if self.next_unlink_time().is_some_and(|unlink_at| unlink_at <= now) {
            let pending_delete = self.deletions.to_unlink.pop_front().expect("it was just seen");
            let steps = self.unlink_steps(&pending_delete);
            return Some((pending_delete, steps));
        }
        None
    }

    /// The steps that sync the snapshot at the end of a deleted segment that was never flushed.
    /// After the rename, nothing else remembers the segment's producers.
    fn end_snapshot_sync(&mut self, segment: &SealedSegment) -> Steps {
        let has_snapshot = match self.deleted.front() {
            Some(successor) => successor.extras.snapshot,
            None => self.has_snapshot(segment.next_base),
        };
        // A log that has stopped serving may never have written the file.
        let is_written = has_snapshot && self.state == LogState::Serving;
        let mut steps = Steps::new();
        if is_written && segment.unflushed.is_some() && !self.producers.is_empty() {
            steps.extend(self.sync_steps(SegmentFile::new(segment.next_base, FileKind::Snapshot)));
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        steps
    }

    fn epochs_job(&mut self) -> (Job, Steps) {
        self.has_new_epochs = false;
        self.housekeeping.epochs_lack_room = false;
        (Job::Epochs, self.epochs_steps())
    }

    /// Queues a segment whose files are renamed already, so that they are unlinked after the delay.
    pub(in crate::log) fn unlink_later(&mut self, segment: SealedSegment, now: Timestamp) {
        let pending_delete = PendingDelete::new(segment, self.unlink_at(now));
        self.deletions.to_unlink.push_back(pending_delete);
    }

    /// The time at which to unlink the files of a segment that is deleted now.
    fn unlink_at(&self, now: Timestamp) -> Timestamp {
        // A tiered log unlinks at once, because during the delay it could receive more bytes than
        // its disk holds.
        if self.catalog().is_some() {
            return now;
        }
        let delay_ms = i64::try_from(self.config.file_delete_delay_ms).unwrap_or(i64::MAX);
        Timestamp(now.0.saturating_add(delay_ms))
    }
}

// The steps of the jobs.
impl PartitionLog {
    fn first_header_steps(&mut self, base: Offset) -> Steps {
        let file = self.new_file();
        let place = self.place_of(SegmentFile::new(base, FileKind::Log));
        Steps::from_iter([
            Step::Open { file, place },
            Step::Read { file, at: Position(0), bytes: BytesMut::zeroed(HEADER_BYTES) },
            Step::Close { file },
        ])
    }

    /// The steps that sync an existing file which the log does not keep open.
    pub(in crate::log) fn sync_steps(&mut self, name: SegmentFile) -> [Step; 3] {
        let file = self.new_file();
        let place = self.place_of(name);
        [Step::Open { file, place }, Step::Sync { file }, Step::Close { file }]
    }

    /// The steps that replace `leader-epoch-checkpoint` atomically.
    pub(in crate::log) fn epochs_steps(&mut self) -> Steps {
        let text = self.epochs.to_text();
        self.replace_steps(EPOCHS_NAME, text.into_bytes())
    }

    /// The [steps that replace](replace_steps) a small file in the log's directory atomically.
    pub(in crate::log) fn replace_steps(&mut self, name: &str, text: Vec<u8>) -> Steps {
        let file = self.new_file();
        replace_steps(file, &self.directory, name, text)
    }

    /// The steps that rename all files of a segment to `.deleted`, the `.log` first.
    pub(in crate::log) fn deleted_steps(&self, base: Offset, extras: Extras) -> Steps {
        let renames = files_of(base, extras).map(|file| Step::Rename {
            from: self.place_of(file),
            to: self.place_of(file.with(Suffix::Deleted)),
        });
        renames.collect()
    }

    fn rename_steps(&self, pending_delete: &PendingDelete) -> Steps {
        let mut steps = self.deleted_steps(pending_delete.base, pending_delete.extras);
        // If a power cut brings back the `.log` of a segment that was evicted to the bucket, that
        // segment is served again, and needs its snapshot and its successors. So the rename of the
        // `.log`, which is the first step, is made durable before the other renames.
        if self.catalog().is_some() {
            steps.insert(1, Step::SyncDirectory { directory: self.directory.clone() });
        }
        if let Some(sync) = self.sync_of_new_name() {
            steps.insert(0, sync);
        }
        steps
    }

    /// A sync of the directory, if the name of a new segment is not durable yet. It must precede
    /// the removal of old names. Otherwise a power cut could leave no segment at all, and nothing
    /// that tells at which offset the log continues.
    fn sync_of_new_name(&self) -> Option<Step> {
        self.has_unsynced_name.then(|| Step::SyncDirectory { directory: self.directory.clone() })
    }

    fn unlink_steps(&self, pending_delete: &PendingDelete) -> Steps {
        let mut steps = Steps::new();
        for &file in &pending_delete.open_files {
            steps.push(Step::Close { file });
        }

        // After a failed rename, each file may have either of its two names.
        if pending_delete.has_old_names {
            steps.extend(self.sync_of_new_name());
            for file in pending_delete.files() {
                steps.push(Step::Remove { place: self.place_of(file) });
            }
        }
        for file in pending_delete.files() {
            steps.push(Step::Remove { place: self.place_of(file.with(Suffix::Deleted)) });
        }
        steps
    }

    /// The directory and name of one of the log's segment files.
    pub(in crate::log) fn place_of(&self, file: SegmentFile) -> Place {
        let name = file.to_string().into_boxed_str();
        Place { directory: self.directory.clone(), name }
    }
}

// The completion of a job.
impl PartitionLog {
    /// Takes the outcome of the housekeeping plan in flight.
    pub(in crate::log) fn complete_housekeeping(
        &mut self,
        finished: Finished,
        now: Timestamp,
    ) -> Completed {
        let job = self.housekeeping.job.take().expect("one housekeeping plan is under way");
        let Finished { plan, result } = finished;
        let retry_at = Timestamp(now.0.saturating_add(RETRY_MS));
        if let (Job::Catalog, Err(failure)) = (&job, result) {
            self.remote.catalog_failed(failure.error);
        }

        let mut completed = Completed::default();
        match (job, result) {
            // These jobs handle both success and failure themselves.
            (Job::Clean(slice), result) => {
                match self.complete_slice(slice, plan, result, now) {
                    SliceOutcome::Unchanged => {}
                    SliceOutcome::Swapped(offsets) => {
                        completed.swapped = Some((offsets.start, offsets.end))
                    }
                    SliceOutcome::SwapFailed(state) => completed.stopped = Some(self.stop(state)),
                }
                if self.is_swap_interrupted() {
                    self.housekeeping.not_before = Some(retry_at);
                }
            }
            (Job::IndexCheck, result) => {
                let progress = self.complete_index_check(plan, result, now);
                completed = self.follow_index_check(progress, now);
            }
            (Job::ReadFirstHeader(base), result) => self.complete_first_header(base, plan, result),

            // The failures of the other jobs.
            (Job::WriteOut { .. } | Job::SyncBlocks(_), Err(failure)) => {
                self.housekeeping.write_out_not_before = Some(retry_at);
                self.note_not_created(&plan.steps[failure.step..]);
                completed = self.write_out_failed(&plan.steps[failure.step], failure);
            }
            (Job::Finish, Err(failure)) => {
                // The segment stays unfinished, so it is never flushed, and recovery completes it.
                self.close_later(opened(&plan.steps[..failure.step]));
                let state = self.state_after(&plan.steps[failure.step], failure);
                completed.stopped = Some(self.stop(state));
            }
            (job, Err(failure)) if failure.error == DiskError::NoSpace => {
                completed.stopped = self.job_found_disk_full(job, &plan, failure, retry_at);
            }
            (_, Err(failure)) => {
                // Without a pause, a read-only log would retry and report the failure in a loop.
                self.housekeeping.not_before = Some(retry_at);
                let state = self.state_after(&plan.steps[failure.step], failure);
                completed.stopped = Some(self.stop(state));
            }

            // The successes of the other jobs.
            (Job::Flush(_) | Job::SyncSegments(_), Ok(())) if !self.can_sync_segments() => {
                // A sync of the append lane has failed, so the success of a later sync proves
                // nothing. Only the closing of the files counts.
                for step in &plan.steps {
                    if let Step::Close { file } = step {
                        self.not_open.push(*file);
                    }
                }
            }
            (Job::Flush(base), Ok(())) => {
                self.mark_segment_flushed(base);
                completed.sealed.push(base);
            }
            (Job::SyncSegments(target), Ok(())) => self.segments_synced(target),
            (Job::SyncBlocks(sync), Ok(())) => self.block_sync_completed(sync),
            (Job::WriteOut { target, is_synced }, Ok(())) => {
                self.advance_written(target);
                self.active.steps_completed();
                if is_synced && self.can_sync_segments() {
                    self.segments_synced(target);
                }
            }
            (Job::Finish, Ok(())) => {
                self.unfinished.pop_front();
            }
            (Job::SyncIndexes(point_offset), Ok(())) => self.indexes_synced(point_offset),
            (Job::Rename(pending_delete), Ok(())) => self.deletions.renamed(pending_delete),
            (Job::Unlink(_), Ok(())) => completed.has_freed = true,
            (Job::Epochs, Ok(())) => {
                if !self.has_new_epochs {
                    self.remote.log_start_written();
                    self.stop_awaiting_epochs();
                }
            }
            (Job::Catalog, Ok(())) => {
                if !self.has_new_epochs {
                    self.remote.log_start_written();
                }
                self.remote.catalog_written();
            }
            (Job::Close, Ok(())) => {}
        }
        completed
    }

    /// Tells compaction and retention what an index check has found.
    fn follow_index_check(&mut self, progress: CheckProgress, now: Timestamp) -> Completed {
        if let Some(error) = progress.unconfirmed_for {
            self.cleaning.fail(CleanError::Disk(error));
        }
        // A compaction in progress may have chosen its segments by the old timestamp.
        if progress.has_corrected_timestamp {
            self.cleaning.abort();
        }
        let retained = progress.repeats_retention.then(|| self.retain(now));
        Completed { has_checked: progress.has_ended, retained, ..Completed::default() }
    }

    /// Records the timestamp of a segment's first batch. If the header cannot be read, the segment
    /// gets no timestamp, so its age never makes a round of compaction due.
    fn complete_first_header(&mut self, base: Offset, plan: Plan, result: Result<(), StepFailure>) {
        let completed_steps = match result {
            Ok(()) => plan.steps.len(),
            Err(failure) => failure.step,
        };
        self.close_later(opened(&plan.steps[..completed_steps]));

        let header = plan.steps.into_iter().find_map(|step| match step {
            Step::Read { bytes, .. } => stored::header(&bytes).ok(),
            _ => None,
        });
        let first_timestamp = match header {
            Some(header) if result.is_ok() => header.max_timestamp,
            _ => Timestamp::NONE,
        };
        if let Ok(index) = self.sealed.binary_search_by_key(&base, |segment| segment.base) {
            self.sealed[index].first_timestamp = Some(first_timestamp);
        }
    }

    /// Handles a job that failed for lack of space. The job is repeated later, or replaced by one
    /// that needs no space. If neither is possible, the log stops and its new state is returned.
    fn job_found_disk_full(
        &mut self,
        job: Job,
        plan: &Plan,
        failure: StepFailure,
        retry_at: Timestamp,
    ) -> Option<LogState> {
        // A failed rename is replaced by an unlink, which frees space and so needs no pause.
        if !matches!(job, Job::Rename(_)) {
            self.housekeeping.not_before = Some(retry_at);
        }
        self.close_later(opened(&plan.steps[..failure.step]));

        let file = FileName::Other;
        let error = failure.error;
        match job {
            Job::Catalog => return None,
            // The file of the epochs is rewritten as a whole, so even a failed sync is repeatable.
            Job::Epochs => {
                self.remote.count_failed_write();
                self.stop_awaiting_epochs();
            }
            _ if is_failed_sync(&plan.steps[failure.step], error) => {
                return Some(self.stop(LogState::Offline(Cause::Sync { file, error })));
            }
            _ => {}
        }

        let is_requeued = self.requeue(job);
        if is_requeued {
            return None;
        }
        Some(self.stop(LogState::ReadOnly(Cause::Write { file, error })))
    }

    fn mark_segment_flushed(&mut self, base: Offset) {
        self.housekeeping.not_before = None;
        if let Ok(index) = self.sealed.binary_search_by_key(&base, |segment| segment.base) {
            let segment = &mut self.sealed[index];
            segment.unflushed = None;
            segment.is_log_durable = true;
        } else {
            // Retention has deleted the segment during the flush. Its rename comes later.
            let mut deleted_segments = self.deleted.iter_mut();
            if let Some(segment) = deleted_segments.find(|segment| segment.base == base) {
                segment.unflushed = None;
            }
        }
        self.advance_ends();
    }
}

impl SealedSegment {
    fn wants_flush(&self) -> bool {
        self.is_seal_complete && self.unflushed.is_some()
    }
}

impl PendingDelete {
    fn new(segment: SealedSegment, unlink_at: Timestamp) -> PendingDelete {
        let mut open_files = Vec::new();
        if let Some(log_file) = segment.log {
            open_files.push(log_file);
        }
        if let Some(files) = segment.unflushed {
            open_files.extend([files.index, files.time_index]);
        }
        PendingDelete {
            base: segment.base,
            extras: segment.extras,
            open_files,
            unlink_at,
            has_old_names: false,
        }
    }

    /// Whether the rename has failed, so that the unlink also removes the old names.
    pub fn has_old_names(&self) -> bool {
        self.has_old_names
    }

    fn files(&self) -> impl Iterator<Item = SegmentFile> + use<> {
        files_of(self.base, self.extras)
    }
}

/// The files of a sealed segment, the `.log` first.
fn files_of(base: Offset, extras: Extras) -> impl Iterator<Item = SegmentFile> {
    let kinds = [
        Some(FileKind::Log),
        Some(FileKind::Index),
        Some(FileKind::TimeIndex),
        extras.txn_index.then_some(FileKind::TxnIndex),
        extras.snapshot.then_some(FileKind::Snapshot),
    ];
    kinds.into_iter().flatten().map(move |kind| SegmentFile::new(base, kind))
}

/// The steps that replace a small file atomically. They write `text` under a temporary name, sync
/// that file, rename it to `name`, and sync the directory.
pub(in crate::log) fn replace_steps(
    file: FileId,
    directory: &Arc<Path>,
    name: &str,
    text: Vec<u8>,
) -> Steps {
    let temporary_name = format!("{name}{TEMPORARY_SUFFIX}");
    let temporary_place = Place { directory: directory.clone(), name: temporary_name.into() };
    let final_place = Place { directory: directory.clone(), name: name.into() };

    let mut steps = Steps::new();
    steps.push(Step::Create { file, place: temporary_place.clone() });
    // A crash may have left a longer temporary file.
    steps.push(Step::Truncate { file, length: ByteCount(0) });
    if !text.is_empty() {
        steps.push(Step::Write { file, at: Position(0), parts: Parts::from_iter([text.into()]) });
    }
    steps.push(Step::Sync { file });
    steps.push(Step::Rename { from: temporary_place, to: final_place });
    steps.push(Step::SyncDirectory { directory: directory.clone() });
    steps.push(Step::Close { file });
    steps
}

/// The place of a partition's directory itself: its parent directory and its name.
pub(in crate::log) fn place_of_directory(directory: &Path) -> Place {
    let parent = directory.parent().expect("a partition lies in a log directory");
    let name = directory.file_name().and_then(OsStr::to_str).expect("topic names are ASCII");
    Place { directory: parent.into(), name: name.into() }
}
