//! Truncation of a log: its end is cut off, or all of it is (Kafka's `UnifiedLog#truncateTo`
//! and `#truncateFullyAndStartAt`).
//!
//! The rest of the log relies on bytes that never change and on cursors that only grow. So no state
//! is wound back here. The log completes its I/O, its files are cut, and recovery makes a new log
//! of them. The new log has new file numbers, and takes the place of the old log.
//!
//! | stage | ends when |
//! |---|---|
//! | syncing | the files have every batch on the device, and no plan is in flight |
//! | aborting | a durable abort entry has cancelled all of the log's data in the commit journal |
//! | cutting | the caller has run the [`TruncationJob`], on any thread |
//! | recording | the caller has rewritten the checkpoint files and voided the durable points |
//!
//! Appends are refused until the last stage is over. A crash before that leaves the old log, or a
//! part of it that reaches at least to the cut.

pub(super) mod job;

use self::job::{KeptPart, TruncationJob};
use crate::format::index;
use crate::log::error::AppendError;
use crate::log::partition::PartitionLog;
use crate::log::segments::segment::relative;
use crate::log::state::{Cause, LogState, TruncationStage};
use crate::units::{Offset, Position};

/// The part of a log that a truncation removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Truncation {
    /// Removes every batch that has this offset or a later one. The log then ends after the last
    /// batch that stays. That end is before this offset if the offset lies inside a batch or a gap.
    /// A cut into the part that the cleaner has compacted empties the log.
    To(Offset),
    /// Removes everything. The log begins anew at this offset, which may be above or below its old
    /// offsets.
    RestartAt(Offset),
}

impl PartitionLog {
    /// Whether this truncation would change the log.
    pub fn is_changed_by(&self, truncation: Truncation) -> bool {
        let Truncation::To(offset) = truncation else { return true };
        let end = self.cursors().next;
        // An epoch that begins at the end of the log is removed even if no batch is. Otherwise
        // follower and leader would exchange epochs for ever without agreeing (KAFKA-10706).
        let has_empty_epoch = self.epochs.latest().is_some_and(|latest| latest.start >= end);
        if offset < end || has_empty_epoch {
            return true;
        }
        self.first_damage().is_some_and(|damage_start| offset <= damage_start)
    }

    pub(in crate::log) fn begin_truncation(&mut self) -> Result<(), AppendError> {
        assert!(!self.is_replica() || self.leadership().is_none(), "a leader is never truncated");
        self.check_serving()?;
        if self.is_truncating() {
            return Err(AppendError::Offline { reason: "a truncation was not ended".to_owned() });
        }

        self.truncation = Some(TruncationStage::Syncing);
        self.cleaning.abort();
        self.drop_noted_durable_point();
        Ok(())
    }

    /// Requests the sync and then the abort entry that must precede the cut. Returns whether both
    /// are complete. An error ends the truncation.
    pub(in crate::log) fn prepare_cut(&mut self) -> Result<bool, AppendError> {
        if let Err(error) = self.check_serving() {
            self.truncation = None;
            return Err(error);
        }
        assert!(self.is_paused(), "a truncation has begun");

        let is_loading = self.sealed.iter().any(|segment| segment.is_loading);
        if self.is_in_flight() || self.has_staged() || self.cleaning.is_swapping() || is_loading {
            return Ok(false);
        }
        if self.files_synced_end() < self.cursors().log_end {
            self.sync_segments();
            return Ok(false);
        }

        let previous_stage = self.truncation.replace(TruncationStage::Aborting);
        if previous_stage == Some(TruncationStage::Syncing) {
            self.abort_all_entries();
        }
        Ok(!self.awaits_abort())
    }

    /// Returns the job that cuts the files. From now on this log does not touch them.
    pub(in crate::log) fn truncation_job(&mut self, truncation: Truncation) -> TruncationJob {
        assert_eq!(self.truncation, Some(TruncationStage::Aborting), "the cut was prepared");
        self.truncation = Some(TruncationStage::Cutting);

        let old_start = self.cursors().log_start;
        let offset = match truncation {
            Truncation::To(offset) => offset,
            Truncation::RestartAt(new_start) => return self.job_for_cut(new_start, None),
        };
        if self.must_empty_for_cut_at(offset) {
            return self.job_for_cut(offset.min(old_start), None);
        }

        let new_end = offset.min(self.cursors().next);
        if new_end <= old_start {
            return self.job_for_cut(new_end, None);
        }
        let kept_part = self.kept_part(new_end);
        self.job_for_cut(old_start, Some(kept_part))
    }

    /// Whether the records before `offset` would not be a valid log without the later ones.
    fn must_empty_for_cut_at(&self, offset: Offset) -> bool {
        // The cleaner has dropped records in favour of later ones that the cut would remove. It has
        // also dropped markers of transactions that the older snapshots list as open.
        let cleaned_end = self.first_dirty().unwrap_or_default().min(self.cursors().high_watermark);
        let is_in_cleaned_part = offset < cleaned_end;
        // No local snapshot has the producers' state at an offset that only the bucket has.
        let is_only_in_bucket = offset < self.local_start();
        is_in_cleaned_part || is_only_in_bucket
    }

    /// Builds the job for a cut. If `kept` is `None`, the job leaves an empty log that begins at
    /// `log_start`.
    fn job_for_cut(&self, log_start: Offset, kept: Option<KeptPart>) -> TruncationJob {
        TruncationJob {
            spec: self.spec(),
            files: self.files,
            log_start,
            kept,
            remote: None,
            is_replica: self.is_replica(),
        }
    }

    /// Describes the part of the log that stays after a cut at `offset`.
    fn kept_part(&self, offset: Offset) -> KeptPart {
        // A corrupt range has no batch headers that tell where to cut. So if a range reaches beyond
        // `offset`, the cut comes before that range.
        let mut ranges = self.corrupt_ranges.iter();
        let damage = ranges.find(|range| offset < range.to.offset || offset <= range.from.offset);
        let mut limit = offset;
        let mut base_max = offset;
        if let Some(range) = damage {
            limit = range.from.offset.min(offset);
            base_max = range.segment.min(limit);
        }

        let kept_segments = self.segments().take_while(|segment| segment.base <= base_max);
        let last_segment = kept_segments.last().expect("the log start lies in a segment");
        KeptPart {
            limit,
            segment: last_segment.base,
            size: last_segment.size,
            search_from: self.indexed_before(last_segment.base, limit).unwrap_or(Position(0)),
            known_end: None,
            cursors: self.cursors(),
            first_dirty: self.first_dirty(),
            epochs: self.epochs.clone(),
            points: self.durable_points.reached().cloned().collect(),
        }
    }

    /// Returns the position of the last indexed batch of a segment that ends before `limit`. Only
    /// the index of the active segment is searched, which is always in memory.
    fn indexed_before(&self, segment: Offset, limit: Offset) -> Option<Position> {
        if segment != self.active.base {
            return None;
        }
        let last_offset = Offset(limit.0.checked_sub(1)?);
        let relative_offset = relative(segment, last_offset)?;
        let entry = index::floor_by_offset(&self.active.index.offsets, relative_offset)?;
        Some(Position(entry.position.into()))
    }

    /// Gives this log, which a [`TruncationJob`] has made, the state of `old_log` that the files do
    /// not hold. `keeps_records` is false if the truncation has emptied the log.
    pub(in crate::log) fn take_over_from(&mut self, old_log: &PartitionLog, keeps_records: bool) {
        assert!(old_log.is_being_cut(), "its job has made this log");
        self.truncation = Some(TruncationStage::Recording);
        self.config = old_log.config.clone();
        self.leader_epoch = old_log.leader_epoch;
        self.cache.is_write_through = old_log.cache.is_write_through;
        self.inherit_record(old_log);
        self.inherit_mismatches(old_log);
        self.inherit_hold(old_log);
        self.set_remote_use(old_log.remote_use());
        self.drop_noted_durable_point();

        if keeps_records {
            self.inherit_corrupt_ranges(old_log);
            self.inherit_index_trust(old_log);
            self.inherit_txn_indexes(old_log);
            // The cleaner's offset must not lie inside the active segment. After the cut, that may
            // be a segment which the cleaner has cleaned.
            let first_dirty = old_log.first_dirty().map(|offset| offset.min(self.active.base));
            self.set_first_dirty(first_dirty);
        }
    }

    /// Ends the truncation. Call this once no checkpoint file or durable point refers to the
    /// removed records any more, because their offsets may now be used again.
    pub fn end_truncation(&mut self) {
        self.truncation = None;
    }

    /// Ends a failed truncation and takes the log out of service. Only recovery can tell what its
    /// files hold now.
    pub fn fail_truncation(&mut self, cause: Cause) -> LogState {
        self.truncation = None;
        self.stop(LogState::Offline(cause))
    }
}
