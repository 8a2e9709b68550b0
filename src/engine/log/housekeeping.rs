//! Plans of the housekeeping lane: what no append touches. Sealed segments are finished and
//! flushed, the leader epochs written, deleted segments renamed and, after a delay, unlinked.
//!
//! Deletion never touches bytes: a reader that holds a segment open reads on.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::block_sync::BlockSync;
use super::cleaning::Slice;
use super::complete::Completed;
use super::config::LogConfig;
use super::locate::opened;
use super::partition::{Cause, FileName, LogState, PartitionLog, Target};
use super::remote::RemoteUse;
use super::retention::{self, Expired, FutureTimestamp, RetentionView, SegmentInfo};
use super::segment::{Extras, SealedSegment, SegmentFiles};
use crate::disk::errors::is_failed_sync;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{DiskError, FileId, Finished, Lane, Place, Plan, Step, StepFailure};
use crate::format::batch::HEADER_BYTES;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::stored;
use crate::units::{Offset, Position, Timestamp};

/// Suffix of a file that replaces another one once it is whole.
pub(super) const TEMPORARY_SUFFIX: &str = ".tmp";

/// How long a plan that found no room waits before it is tried again.
const RETRY_MS: i64 = 1_000;

/// What a retention pass did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retained {
    /// How many segments were deleted.
    pub segments: usize,
    /// By how many offsets the log start has advanced, also over segments in a bucket.
    pub offsets: u64,
    /// Whether the active segment had expired, too, and was sealed first: a plan is due.
    pub rolled: bool,
    /// Whether all records have expired, and stay because the log is read-only and cannot roll; see
    /// [`PartitionLog::delete_all`].
    pub is_held_up: bool,
    /// A record from the future that holds up `retention.ms`.
    pub blocked_by: Option<FutureTimestamp>,
}

/// Why the log start can't be moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdvanceError {
    /// OFFSET_OUT_OF_RANGE (1).
    #[error("the log start can't move to {to}, beyond the high watermark {high_watermark}")]
    BeyondHighWatermark {
        /// Where it should go.
        to: Offset,
        /// The limit.
        high_watermark: Offset,
    },
}

/// What the housekeeping plan in flight does.
#[derive(Debug)]
enum Job {
    /// Completes the indexes and the snapshot of the oldest unfinished segment.
    Finish,
    /// Syncs the sealed segment with this base, its indexes and the directory.
    Flush(Offset),
    /// Writes and syncs the whole blocks of the cached bytes.
    SyncBlocks(BlockSync),
    /// Syncs `.log` up to this end, for the commit journal or a durable point.
    SyncSegments(Target),
    /// Writes the cached bytes up to this end, and perhaps syncs like [`Job::SyncSegments`].
    WriteOut { target: Target, is_synced: bool },
    /// Syncs the indexes of the active segment, for the durable point at this offset.
    Indexes(Offset),
    /// Writes `leader-epoch-checkpoint`.
    Epochs,
    /// Writes or removes the catalog of the segments in the bucket.
    Catalog,
    /// Renames the files of a deleted segment.
    Rename(PendingDelete),
    /// Unlinks them.
    Unlink(PendingDelete),
    /// Closes files that nobody needs.
    Close,
    /// Reads the first header of the sealed segment with this base.
    Peek(Offset),
    /// A part of the check or the rebuilding of a segment's indexes.
    IndexCheck,
    /// A slice of a cleaning round.
    Clean(Slice),
}

/// A deleted segment whose files still exist.
#[derive(Debug)]
struct PendingDelete {
    base: Offset,
    extras: Extras,
    open: Vec<FileId>,
    unlink_at: Timestamp,
    /// Whether its rename found no room, so that some files still have their own names.
    has_own_names: bool,
}

/// The state of the lane.
#[derive(Debug, Default)]
pub(super) struct Housekeeping {
    job: Option<Job>,
    pub has_new_epochs: bool,
    /// Their file waits behind the deletions then, which make that room.
    epochs_lack_room: bool,
    /// Off the log, their files not yet renamed. Oldest first.
    pub deleted: VecDeque<SealedSegment>,
    renamed: VecDeque<PendingDelete>,
    /// Whether those are unlinked without their delay, because the disk is full.
    skips_delay: bool,
    to_close: Vec<FileId>,
    not_before: Option<Timestamp>,
    /// Whether segments keep their names for now, because a backup opens them.
    pub holds_names: bool,
    /// Whether the journal wants its space back.
    pub wants_segment_sync: bool,
    /// Whether the cached bytes are to be written, with or without a sync.
    pub wants_write_out: bool,
    /// After a failed write-out. Other jobs go on, because deletions are what makes room.
    pub write_out_not_before: Option<Timestamp>,
}

impl Housekeeping {
    pub fn is_in_flight(&self) -> bool {
        self.job.is_some()
    }

    pub fn is_syncing_segments(&self) -> bool {
        self.wants_segment_sync || self.is_segment_sync_in_flight()
    }

    pub fn is_segment_sync_in_flight(&self) -> bool {
        matches!(
            self.job,
            Some(Job::SyncSegments(_) | Job::SyncBlocks(_) | Job::WriteOut { is_synced: true, .. })
        )
    }

    pub fn is_writing_out(&self) -> bool {
        self.write_out_target().is_some()
    }

    /// Where the write-out in flight ends.
    pub fn write_out_target(&self) -> Option<Target> {
        match self.job {
            Some(Job::WriteOut { target, .. }) => Some(target),
            Some(Job::SyncBlocks(sync)) => Some(sync.boundary.end),
            _ => None,
        }
    }

    /// Whether a start would still find segments that are off the log.
    pub fn is_renaming(&self) -> bool {
        let is_in_flight = matches!(
            self.job,
            Some(Job::Rename(_) | Job::Unlink(PendingDelete { has_own_names: true, .. }))
        );
        !self.deleted.is_empty() || is_in_flight || self.has_failed_rename()
    }

    /// That segment is unlinked before a later one is renamed, or a crash would leave a gap.
    fn has_failed_rename(&self) -> bool {
        self.renamed.front().is_some_and(|it| it.has_own_names)
    }

    fn next_unlink(&self) -> Option<Timestamp> {
        self.renamed.front().map(|it| if self.skips_delay { Timestamp(0) } else { it.unlink_at })
    }

    /// Has the files of segments closed that are unlinked already. Unlike those of
    /// [`Housekeeping::close_later`], they stay open for answers that are under way.
    pub fn close_deleted(&mut self, base: Offset, open: Vec<FileId>) {
        let extras = Extras::default();
        let unlink_at = Timestamp(0);
        let pending_delete = PendingDelete { base, extras, open, unlink_at, has_own_names: false };
        self.renamed.push_back(pending_delete);
    }

    /// Files of deleted segments that are still open.
    pub fn open_files(&self) -> impl Iterator<Item = FileId> + '_ {
        let indexes = |files: SegmentFiles| [files.log, files.index, files.time_index];
        let deleted = self.deleted.iter().flat_map(move |segment| {
            let unflushed = segment.unflushed.map(indexes).into_iter().flatten();
            unflushed.chain(segment.log.filter(|_| segment.unflushed.is_none()))
        });
        let renamed =
            self.renamed.iter().flat_map(|pending_delete| pending_delete.open.iter().copied());
        deleted.chain(renamed).chain(self.to_close.iter().copied())
    }

    /// Has files closed that a load opened in vain.
    pub fn close_later(&mut self, files: impl Iterator<Item = FileId>) {
        self.to_close.extend(files);
    }
}

impl PartitionLog {
    /// A retention pass: decides which of the oldest segments go and takes them off the log. Their
    /// files follow with [`PartitionLog::housekeeping`]. Producers that were silent for too
    /// long are forgotten, too.
    ///
    /// A segment whose age only its time index tells stays until the lane has confirmed that. The
    /// pass is then repeated, and [`Completed::retained`] says what it did.
    pub fn retain(&mut self, now: Timestamp) -> Retained {
        self.renew_index_checks(now);
        let before = self.cursors.log_start;
        let retained = self.retain_by(now, retention::expired);
        Retained { offsets: self.cursors.log_start.0 - before.0, ..retained }
    }

    /// Deletes only the segments before the log start offset, whatever the retention settings are.
    pub(crate) fn retain_readable(&mut self, now: Timestamp) -> Retained {
        self.retain_by(now, |view, _, _| retention::unreadable(view))
    }

    fn retain_by(
        &mut self,
        now: Timestamp,
        rule: fn(RetentionView<'_>, &LogConfig, Timestamp) -> Expired,
    ) -> Retained {
        if matches!(self.state, LogState::Offline(_)) || self.is_paused() {
            return Retained::default();
        }
        self.producers.expire(now, self.config.producer_expiration_ms);
        // Its segments are the round's (`LogCleanerManager#deletableLogs`).
        if self.is_cleaning() {
            return Retained::default();
        }
        let segments: Vec<SegmentInfo> =
            self.segments().map(|it| self.without_refused(it)).collect();
        let remote = self.remote_segments();
        if !remote.is_empty() {
            let all = [remote.as_slice(), &segments].concat();
            let expired = rule(self.retention_view(&all), &self.config, now);
            let kept = remote.get(expired.count());
            if 0 < expired.count() {
                self.raise_log_start(kept.map_or(self.first_base(), |it| it.base));
            }
            if kept.is_some() {
                return Retained { blocked_by: expired.blocked_by, ..Retained::default() };
            }
        }
        let expired = self.only_confirmed(rule(self.retention_view(&segments), &self.config, now));
        let is_serving = self.state == LogState::Serving;
        let asks_active = self.config.cleanup_policy.delete && self.config.retention_ms.is_some();
        if is_serving && asks_active && expired.count() + 1 >= segments.len() {
            self.active.touch_time_index();
        }
        let rolled = is_serving && expired.count() == segments.len();
        if rolled {
            self.roll(now);
        }
        // A read-only log keeps what its failed plan may have touched.
        let complete =
            self.sealed.iter().take_while(|it| is_serving || it.is_seal_complete).count();
        let count = expired.count().min(complete);
        self.housekeeping.deleted.extend(self.sealed.drain(..count));
        if count > 0 {
            self.raise_log_start(self.first_base());
        }
        let is_held_up = segments[count..expired.count()]
            .iter()
            .any(|it| 0 < it.size.0 && it.next_base == self.end.next);
        Retained { segments: count, offsets: 0, rolled, is_held_up, blocked_by: expired.blocked_by }
    }

    /// Forgets the idempotent producers that have been silent for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now, self.config.producer_expiration_ms);
    }

    /// Forgets the producers whose last record is that old, for a shard that needs their room.
    pub fn forget_outdated_producers(&mut self, now: Timestamp) {
        self.producers.forget_outdated(now, self.config.producer_expiration_ms);
    }

    /// Whether the files of deleted segments are unlinked without `file.delete.delay.ms`. Readers
    /// that have one open read on either way.
    pub fn skip_delete_delay(&mut self, skips: bool) {
        self.housekeeping.skips_delay = skips;
    }

    /// The clock was set back: no delay lasts longer than if it began now.
    pub fn clock_set_back(&mut self, now: Timestamp) {
        let latest = self.unlink_at(now);
        self.housekeeping.renamed.iter_mut().for_each(|it| it.unlink_at = it.unlink_at.min(latest));
        self.housekeeping.not_before = None;
        self.housekeeping.write_out_not_before = None;
        self.last_sync = self.last_sync.min(now);
        self.cleaning.end_pause();
    }

    /// Moves the log start up to `to` (DeleteRecords); a lower value is ignored. Whole segments
    /// below it go with the next retention pass.
    ///
    /// # Errors
    /// [`AdvanceError::BeyondHighWatermark`].
    pub fn advance_log_start(&mut self, to: Offset) -> Result<(), AdvanceError> {
        let high_watermark = self.cursors.high_watermark;
        if to > high_watermark {
            return Err(AdvanceError::BeyondHighWatermark { to, high_watermark });
        }
        self.raise_log_start(to);
        Ok(())
    }

    pub(super) fn raise_log_start(&mut self, to: Offset) {
        if to <= self.cursors.log_start {
            return;
        }
        self.cursors.set_log_start(to);
        let gone = self.aborted.partition_point(|it| it.last_offset < to);
        self.aborted.drain(..gone);
        if self.cursors.recovery_point < to {
            self.cursors.set_recovery_point(to);
        }
        if self.epochs.truncate_from_start(to) {
            self.housekeeping.has_new_epochs = true;
        }
        self.trim_catalog();
    }

    /// The next plan of the lane; `None` while one is in flight and while nothing is due.
    pub fn housekeeping(&mut self, now: Timestamp) -> Option<Plan> {
        if self.housekeeping.is_in_flight() || self.is_being_cut() {
            return None;
        }
        let (job, steps) = match self.state {
            LogState::Offline(_) if self.can_sync_segments() => self.segment_job(now)?,
            LogState::Offline(_) => return None,
            _ if self.housekeeping.not_before.is_some_and(|it| now < it) => return None,
            LogState::Serving | LogState::ReadOnly(_) => self.next_job(now)?,
        };
        Some(self.start_job(job, steps))
    }

    /// Whether [`PartitionLog::continue_swap`] may be called.
    pub fn can_continue_swap(&self) -> bool {
        let is_offline = matches!(self.state, LogState::Offline(_));
        self.is_swap_interrupted() && !is_offline && !self.housekeeping.is_in_flight()
    }

    /// The rest of an interrupted swap, ahead of all other housekeeping.
    ///
    /// # Panics
    /// Unless [`PartitionLog::can_continue_swap`].
    pub fn continue_swap(&mut self) -> Plan {
        assert!(self.can_continue_swap());
        let steps = self.cleaning.take_swap_rest().expect("it was interrupted");
        self.start_job(Job::Clean(Slice::Swap), steps)
    }

    /// Whether the catalog has found no space, and [`PartitionLog::retry_catalog`] may be called.
    pub fn catalog_lacks_room(&self) -> bool {
        let is_busy = self.housekeeping.is_in_flight() || self.is_paused();
        let is_offline = matches!(self.state, LogState::Offline(_));
        self.remote.lacks_room && self.is_catalog_due() && !is_busy && !is_offline
    }

    /// Another write of the catalog, ahead of all other housekeeping.
    pub fn retry_catalog(&mut self) -> Plan {
        let steps = self.catalog_steps();
        self.start_job(Job::Catalog, steps)
    }

    /// A backup needs the catalog that belongs to the segments whose names it holds.
    /// Whether a tiered log has epochs to write, and [`PartitionLog::retry_epochs`] may be called.
    pub fn has_unwritten_log_start(&self) -> bool {
        let is_busy = self.housekeeping.is_in_flight() || self.is_paused();
        let is_offline = matches!(self.state, LogState::Offline(_));
        let is_tiered = self.remote_use() != RemoteUse::Off;
        is_tiered && self.housekeeping.has_new_epochs && !is_busy && !is_offline
    }

    /// Another write of the leader epochs, ahead of all other housekeeping.
    pub fn retry_epochs(&mut self) -> Plan {
        let (job, steps) = self.epochs_job();
        self.start_job(job, steps)
    }

    fn is_catalog_due(&self) -> bool {
        self.remote.is_dirty && !self.housekeeping.holds_names && !self.awaits_epochs_for_removal()
    }

    fn start_job(&mut self, job: Job, steps: Steps) -> Plan {
        self.housekeeping.job = Some(job);
        let is_write_out = self.housekeeping.is_writing_out();
        let lane = if is_write_out { Lane::WriteOut } else { Lane::Housekeeping };
        Plan { tag: self.tag(lane, 0), steps }
    }

    /// When [`PartitionLog::housekeeping`], or [`PartitionLog::plan`] for a sync, wants to be
    /// called again; a time in the past means now.
    pub fn next_due(&self) -> Option<Timestamp> {
        let housekeeping = &self.housekeeping;
        if matches!(self.state, LogState::Offline(_)) {
            return (housekeeping.wants_segment_sync && self.can_sync_segments())
                .then_some(Timestamp(0));
        }
        let has_work = housekeeping.has_new_epochs
            || self.remote.is_dirty
            || housekeeping.wants_segment_sync
            || housekeeping.wants_write_out
            || !housekeeping.to_close.is_empty()
            || self.index_checks.is_due()
            || self.has_roll_to_complete()
            || self.next_to_flush().is_some()
            || housekeeping.deleted.front().is_some_and(|segment| segment.is_seal_complete);
        let at_once = has_work.then_some(housekeeping.not_before.unwrap_or(Timestamp(0)));
        let unlink = housekeeping.next_unlink();
        let is_unsynced = self.cursors.next > self.secured();
        let flush_ms = i64::try_from(self.config.flush_ms).ok().filter(|_| is_unsynced);
        let sync = flush_ms.and_then(|ms| self.last_sync.0.checked_add(ms)).map(Timestamp);
        let peek = self.unknown_first().map(|_| Timestamp(0));
        let roll = self.idle_roll_due();
        [at_once, unlink, sync, peek, roll, self.cleaning.due()].into_iter().flatten().min()
    }

    /// The oldest segment whose files are complete and wait for their sync.
    fn next_to_flush(&self) -> Option<&SealedSegment> {
        let oldest = self.unflushed().find(|segment| segment.wants_flush())?;
        (!self.is_unfinished_up_to(oldest.base)).then_some(oldest)
    }

    fn next_job(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
        // This comes before the rename of a deleted segment too, whose producers only the snapshot
        // at its end remembers.
        if let Some(steps) = self.finishing_steps() {
            return Some((Job::Finish, steps));
        }
        if self.are_new_indexes_due() && !self.is_write_out_blocked(now) {
            let job = Job::WriteOut { target: self.end, is_synced: false };
            return Some((job, self.write_out_steps(false)));
        }
        let unflushed = self.next_to_flush();
        if let Some((files, base, next_base, has_txn_index)) = unflushed.map(|segment| {
            let files = segment.unflushed.expect("it waits for its flush");
            (files, segment.base, segment.next_base, segment.extras.txn_index)
        }) {
            let steps = self.flush_steps(base, next_base, files, has_txn_index);
            return Some((Job::Flush(base), steps));
        }
        if let Some(job) = self.segment_job(now) {
            return Some(job);
        }
        if self.is_paused() {
            return self.cleaning.take_swap_rest().map(|steps| (Job::Clean(Slice::Swap), steps));
        }
        if self.housekeeping.has_new_epochs && !self.housekeeping.epochs_lack_room {
            return Some(self.epochs_job());
        }
        if self.is_catalog_due() && !self.remote.lacks_room {
            return Some((Job::Catalog, self.catalog_steps()));
        }
        if let Some((next, steps)) = self.index_sync() {
            return Some((Job::Indexes(next), steps));
        }
        if self.housekeeping.deleted.front().is_some_and(|segment| segment.is_seal_complete)
            && !self.housekeeping.has_failed_rename()
            && !self.housekeeping.holds_names
            && !self.awaits_log_start()
        {
            let segment = self.housekeeping.deleted.pop_front().expect("it was just seen");
            let pending_delete = PendingDelete::new(segment, self.unlink_at(now));
            let steps = self.rename_steps(&pending_delete);
            return Some((Job::Rename(pending_delete), steps));
        }
        if self.housekeeping.next_unlink().is_some_and(|due| due <= now) {
            let pending_delete = self.housekeeping.renamed.pop_front().expect("it was just seen");
            let steps = self.unlink_steps(&pending_delete);
            return Some((Job::Unlink(pending_delete), steps));
        }
        if !self.housekeeping.to_close.is_empty() {
            let files = std::mem::take(&mut self.housekeeping.to_close);
            return Some((
                Job::Close,
                files.into_iter().map(|file| Step::Close { file }).collect(),
            ));
        }
        if let Some(steps) = self.index_check_steps() {
            return Some((Job::IndexCheck, steps));
        }
        // On a full disk the epochs would fail again and again, and hold up an interrupted swap.
        if self.housekeeping.has_new_epochs && !self.is_swap_interrupted() {
            return Some(self.epochs_job());
        }
        if self.is_catalog_due() {
            return Some((Job::Catalog, self.catalog_steps()));
        }
        if let Some(base) = self.unknown_first().map(|segment| segment.base) {
            return Some((Job::Peek(base), self.peek_steps(base)));
        }
        self.cleaning_job(now).map(|(slice, steps)| (Job::Clean(slice), steps))
    }

    fn epochs_job(&mut self) -> (Job, Steps) {
        self.housekeeping.has_new_epochs = false;
        self.housekeeping.epochs_lack_room = false;
        (Job::Epochs, self.epochs_steps())
    }

    fn peek_steps(&mut self, base: Offset) -> Steps {
        let file = self.new_file();
        let place = self.place_of(SegmentFile::new(base, FileKind::Log));
        let bytes = BytesMut::zeroed(HEADER_BYTES);
        let read = Step::Read { file, at: Position(0), bytes };
        Steps::from_iter([Step::Open { file, place }, read, Step::Close { file }])
    }

    /// Takes in the header that was read. One that can't be read says nothing: the segment's age
    /// hurries no round.
    fn peeked(&mut self, base: Offset, plan: Plan, result: Result<(), StepFailure>) {
        let done = result.map_or_else(|failure| failure.step, |()| plan.steps.len());
        self.housekeeping.close_later(opened(&plan.steps[..done]));
        let header = plan.steps.into_iter().find_map(|step| match step {
            Step::Read { bytes, .. } => stored::header(&bytes).ok(),
            _ => None,
        });
        let first = header.filter(|_| result.is_ok()).map(|header| header.max_timestamp);
        if let Ok(number) = self.sealed.binary_search_by_key(&base, |segment| segment.base) {
            self.sealed[number].first_timestamp = Some(first.unwrap_or(Timestamp::NONE));
        }
    }

    /// Has the files of a segment, renamed already, unlinked after the delay.
    pub(super) fn unlink_later(&mut self, segment: SealedSegment, now: Timestamp) {
        let pending_delete = PendingDelete::new(segment, self.unlink_at(now));
        self.housekeeping.renamed.push_back(pending_delete);
    }

    /// Renames what a deleted segment has.
    pub(super) fn deleted_steps(&self, base: Offset, extras: Extras) -> Steps {
        let renames = files_of(base, extras).map(|file| Step::Rename {
            from: self.place_of(file),
            to: self.place_of(file.with(Suffix::Deleted)),
        });
        renames.collect()
    }

    fn unlink_at(&self, now: Timestamp) -> Timestamp {
        // A tiered log may take in more during the delay than its disk holds.
        if self.catalog().is_some() {
            return now;
        }
        let delay_ms = i64::try_from(self.config.file_delete_delay_ms).unwrap_or(i64::MAX);
        Timestamp(now.0.saturating_add(delay_ms))
    }

    /// Kafka's `flush-log` after a roll. The index files are closed: they are read on demand.
    fn flush_steps(
        &mut self,
        base: Offset,
        next_base: Offset,
        files: SegmentFiles,
        has_txn_index: bool,
    ) -> Steps {
        let directory = self.directory.clone();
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
            Step::SyncDirectory { directory },
            Step::Close { file: files.index },
            Step::Close { file: files.time_index },
        ]);
        steps
    }

    /// Makes a file durable that is there and not kept open.
    pub(super) fn sync_steps(&mut self, name: SegmentFile) -> [Step; 3] {
        let file = self.new_file();
        let place = self.place_of(name);
        [Step::Open { file, place }, Step::Sync { file }, Step::Close { file }]
    }

    /// The steps that replace `leader-epoch-checkpoint` in one go.
    pub(super) fn epochs_steps(&mut self) -> Steps {
        let text = self.epochs.to_text();
        self.replace_steps(EPOCHS_NAME, text.into_bytes())
    }

    /// Writes a small file under a temporary name, syncs it, renames it, syncs the directory.
    pub(super) fn replace_steps(&mut self, name: &str, text: Vec<u8>) -> Steps {
        let file = self.new_file();
        replace_steps(file, &self.directory, name, text)
    }

    fn rename_steps(&self, pending_delete: &PendingDelete) -> Steps {
        let mut renames = self.deleted_steps(pending_delete.base, pending_delete.extras);
        // An evicted `.log` that a power cut brings back is served again. It must then have its
        // snapshot and its successors, so its own rename is durable first.
        if self.catalog().is_some() {
            renames.insert(1, Step::SyncDirectory { directory: self.directory.clone() });
        }
        self.name_sync().into_iter().chain(renames).collect()
    }

    /// The name of the segment that stays comes before those that go: a power cut between them
    /// would otherwise leave no segment, and nothing that says where the log goes on.
    fn name_sync(&self) -> Option<Step> {
        self.has_unsynced_name.then(|| Step::SyncDirectory { directory: self.directory.clone() })
    }

    fn unlink_steps(&self, pending_delete: &PendingDelete) -> Steps {
        let close = pending_delete.open.iter().map(|file| Step::Close { file: *file });
        let remove = |file| Step::Remove { place: self.place_of(file) };
        let mut steps: Steps = close.collect();
        if pending_delete.has_own_names {
            steps.extend(self.name_sync());
            steps.extend(pending_delete.files().map(remove));
        }
        steps.extend(pending_delete.files().map(|file| remove(file.with(Suffix::Deleted))));
        steps
    }

    pub(super) fn place_of(&self, file: SegmentFile) -> Place {
        let name = file.to_string().into_boxed_str();
        Place { directory: self.directory.clone(), name }
    }

    pub(super) fn complete_housekeeping(
        &mut self,
        finished: Finished,
        now: Timestamp,
    ) -> Completed {
        let job = self.housekeeping.job.take().expect("one housekeeping plan is under way");
        let Finished { plan, result } = finished;
        let mut completed = Completed::default();
        self.remote.is_dirty |= result.is_err() && matches!(job, Job::Catalog);
        match (job, result) {
            (Job::Clean(slice), result) => {
                completed = self.complete_slice(slice, plan, result, now);
                let retry_at = Timestamp(now.0.saturating_add(RETRY_MS));
                if self.is_swap_interrupted() {
                    self.housekeeping.not_before = Some(retry_at);
                }
            }
            (Job::IndexCheck, result) => return self.complete_index_check(plan, result, now),
            (Job::Peek(base), result) => self.peeked(base, plan, result),
            (Job::WriteOut { .. } | Job::SyncBlocks(_), Err(failure)) => {
                let retry_at = Timestamp(now.0.saturating_add(RETRY_MS));
                self.housekeeping.write_out_not_before = Some(retry_at);
                self.note_not_created(&plan.steps[failure.step..]);
                return self.write_out_failed(&plan.steps[failure.step], failure);
            }
            (Job::SyncBlocks(sync), Ok(())) => self.block_sync_completed(sync),
            (Job::WriteOut { target, is_synced }, Ok(())) => {
                self.cache.advance_written(target);
                self.active.steps_completed();
                if is_synced && self.can_sync_segments() {
                    self.segments_synced(target);
                }
            }
            // The segment stays unfinished, so it is never flushed, and recovery completes it.
            (Job::Finish, Err(failure)) => {
                self.housekeeping.close_later(opened(&plan.steps[..failure.step]));
                let state = self.state_after(&plan.steps[failure.step], failure);
                completed.stopped = Some(self.stop(state));
            }
            (Job::Finish, Ok(())) => _ = self.unfinished.pop_front(),
            (job, Err(failure)) if failure.error == DiskError::NoSpace => {
                completed.stopped = self.found_no_room(job, &plan, failure, now);
            }
            (_, Err(failure)) => {
                // A read-only log would try again, and say so, without a pause.
                self.housekeeping.not_before = Some(Timestamp(now.0.saturating_add(RETRY_MS)));
                let state = self.state_after(&plan.steps[failure.step], failure);
                completed.stopped = Some(self.stop(state));
            }
            // A sync of the other lane has failed: what one behind it says means nothing.
            (Job::Flush(_) | Job::SyncSegments(_), Ok(())) if !self.can_sync_segments() => {
                self.not_open.extend(plan.steps.iter().filter_map(|step| match step {
                    Step::Close { file } => Some(*file),
                    _ => None,
                }));
            }
            (Job::Flush(base), Ok(())) => {
                self.flushed(base);
                completed.sealed.push(base);
            }
            (Job::SyncSegments(target), Ok(())) => self.segments_synced(target),
            (Job::Indexes(next), Ok(())) => self.indexes_synced(next),
            (Job::Rename(pending_delete), Ok(())) => {
                self.housekeeping.renamed.push_back(pending_delete)
            }
            (Job::Unlink(_), Ok(())) => completed.has_freed = true,
            (Job::Epochs, Ok(())) if !self.housekeeping.has_new_epochs => {
                self.remote.failed_writes = 0;
                self.stop_awaiting_epochs();
            }
            (Job::Catalog, Ok(())) => {
                if !self.housekeeping.has_new_epochs {
                    self.remote.failed_writes = 0;
                }
                self.remote.listed_end = self.remote.writing_end.take().unwrap_or_default();
            }
            (Job::Epochs | Job::Close, Ok(())) => {}
        }
        completed
    }

    /// Has the job repeated, or done in a way that needs no space. Returns the log's new state if
    /// neither is possible.
    fn found_no_room(
        &mut self,
        job: Job,
        plan: &Plan,
        failure: StepFailure,
        now: Timestamp,
    ) -> Option<LogState> {
        if !matches!(job, Job::Rename(_)) {
            self.housekeeping.not_before = Some(Timestamp(now.0.saturating_add(RETRY_MS)));
        }
        self.housekeeping.close_later(opened(&plan.steps[..failure.step]));
        let file = FileName::Other;
        let error = failure.error;
        if matches!(job, Job::Catalog | Job::Epochs) {
            self.remote.failed_writes = self.remote.failed_writes.saturating_add(1);
        }
        if matches!(job, Job::Catalog) {
            self.remote.lacks_room = true;
            return None;
        }
        // The epochs are written anew as a whole, so their failed sync hides nothing.
        if is_failed_sync(&plan.steps[failure.step], error) && !matches!(job, Job::Epochs) {
            return Some(self.stop(LogState::Offline(Cause::Sync { file, error })));
        }
        if matches!(job, Job::Epochs) {
            self.stop_awaiting_epochs();
        }
        let is_repeated = self.housekeeping.again(job);
        (!is_repeated).then(|| self.stop(LogState::ReadOnly(Cause::Write { file, error })))
    }

    /// A write-out or a sync of the `.log` files, if one is wanted and may start.
    fn segment_job(&mut self, now: Timestamp) -> Option<(Job, Steps)> {
        self.housekeeping.wants_write_out &=
            self.has_unwritten() && self.state == LogState::Serving;
        if !self.has_unwritten() {
            return self.segment_sync_job();
        }
        let is_synced = self.housekeeping.wants_segment_sync;
        if !(is_synced || self.housekeeping.wants_write_out) || self.is_write_out_blocked(now) {
            return None;
        }
        let block_sync = self.block_sync();
        self.housekeeping.wants_segment_sync = false;
        self.housekeeping.wants_write_out = false;
        self.block_syncs.needs_remainder = false;
        if let Some(sync) = block_sync {
            return Some((Job::SyncBlocks(sync), self.block_sync_steps(sync)));
        }
        Some((Job::WriteOut { target: self.end, is_synced }, self.write_out_steps(is_synced)))
    }

    fn segment_sync_job(&mut self) -> Option<(Job, Steps)> {
        // A plan that syncs by itself makes more durable, and the kernel reports an error to only
        // one of two concurrent syncs of a file.
        let is_syncing = self.in_flight.is_some_and(|it| it.is_synced);
        if !self.housekeeping.wants_segment_sync || is_syncing {
            return None;
        }
        self.housekeeping.wants_segment_sync = false;
        self.block_syncs.needs_remainder = false;
        if self.end.next <= self.on_file_end() {
            return None;
        }
        let (target, steps) = self.segment_sync_steps();
        (!steps.is_empty()).then_some((Job::SyncSegments(target), steps))
    }

    fn flushed(&mut self, base: Offset) {
        self.housekeeping.not_before = None;
        let number = self.sealed.binary_search_by_key(&base, |segment| segment.base);
        // Retention may have taken it meanwhile; its rename follows.
        if let Ok(number) = number {
            let segment = &mut self.sealed[number];
            segment.unflushed = None;
            segment.is_log_durable = true;
        } else if let Some(it) = self.housekeeping.deleted.iter_mut().find(|it| it.base == base) {
            it.unflushed = None;
        }
        self.advance_ends();
    }
}

impl Housekeeping {
    /// Puts a job back that found no room; `false` when it can't be repeated.
    fn again(&mut self, job: Job) -> bool {
        match job {
            Job::Epochs => {
                self.has_new_epochs = true;
                self.epochs_lack_room = true;
            }
            Job::Flush(_) | Job::Indexes(_) | Job::Catalog => {}
            Job::SyncSegments(_) => self.wants_segment_sync = true,
            // A new name may need a block, and an unlink needs none.
            Job::Rename(it) => {
                let unlink_at = Timestamp(0);
                let has_own_names = true;
                self.renamed.push_front(PendingDelete { unlink_at, has_own_names, ..it });
            }
            // Its files were closed first.
            Job::Unlink(it) => self.renamed.push_front(PendingDelete { open: Vec::new(), ..it }),
            Job::Finish
            | Job::WriteOut { .. }
            | Job::SyncBlocks(_)
            | Job::Close
            | Job::Peek(_)
            | Job::IndexCheck
            | Job::Clean(_) => return false,
        }
        true
    }
}

impl SealedSegment {
    fn wants_flush(&self) -> bool {
        self.is_seal_complete && self.unflushed.is_some()
    }
}

impl PendingDelete {
    fn new(segment: SealedSegment, unlink_at: Timestamp) -> PendingDelete {
        let unflushed = segment.unflushed.map(|files| [files.index, files.time_index]);
        let open = segment.log.into_iter().chain(unflushed.into_iter().flatten());
        PendingDelete {
            base: segment.base,
            extras: segment.extras,
            open: open.collect(),
            unlink_at,
            has_own_names: false,
        }
    }

    fn files(&self) -> impl Iterator<Item = SegmentFile> + use<> {
        files_of(self.base, self.extras)
    }
}

/// The files of a sealed segment.
fn files_of(base: Offset, extras: Extras) -> impl Iterator<Item = SegmentFile> {
    let Extras { snapshot, txn_index } = extras;
    let kinds = [
        (FileKind::Log, true),
        (FileKind::Index, true),
        (FileKind::TimeIndex, true),
        (FileKind::TxnIndex, txn_index),
        (FileKind::Snapshot, snapshot),
    ];
    let present = kinds.into_iter().filter(|(_, is_present)| *is_present);
    present.map(move |(kind, _)| SegmentFile::new(base, kind))
}

/// Writes a small file under a temporary name, syncs it, renames it, syncs the directory.
pub(super) fn replace_steps(
    file: FileId,
    directory: &std::sync::Arc<std::path::Path>,
    name: &str,
    text: Vec<u8>,
) -> Steps {
    let at = |name: String| Place { directory: directory.clone(), name: name.into_boxed_str() };
    let temporary = || at(format!("{name}{TEMPORARY_SUFFIX}"));
    let mut steps = Steps::new();
    steps.push(Step::Create { file, place: temporary() });
    // A crash may have left a longer one.
    steps.push(Step::Truncate { file, length: crate::units::ByteCount(0) });
    if !text.is_empty() {
        steps.push(Step::Write { file, at: Position(0), parts: Parts::from_iter([text.into()]) });
    }
    steps.push(Step::Sync { file });
    steps.push(Step::Rename { from: temporary(), to: at(name.to_owned()) });
    steps.push(Step::SyncDirectory { directory: directory.clone() });
    steps.push(Step::Close { file });
    steps
}

/// A place beside the partition's own directory.
pub(super) fn place_of_directory(directory: &std::path::Path) -> Place {
    let parent = directory.parent().expect("a partition lies in a log directory");
    let name = directory.file_name().and_then(std::ffi::OsStr::to_str);
    let name = name.expect("topic names are ASCII");
    Place { directory: parent.into(), name: name.into() }
}
