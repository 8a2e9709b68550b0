//! Truncation of a replica: its end is cut off, or all of it (`UnifiedLog#truncateTo`,
//! `#truncateFullyAndStartAt`).
//!
//! The rest of the log relies on bytes that never change and on cursors that only grow. So no state
//! is wound back here. The log comes to rest, its files are cut, and recovery makes a new log of
//! them, with new file numbers, which takes the place of the old one.
//!
//! | stage | ends when |
//! |---|---|
//! | syncing | the files have every batch on the device, and no plan is in flight |
//! | aborting | a durable abort entry has cancelled all that the journal has of the log |
//! | cutting | the caller has run the [`TruncationJob`], on any thread |
//! | recording | the caller has rewritten the checkpoint files and voided the durable points |
//!
//! Appends are refused until the last stage is over. A crash before that leaves the old log, or a
//! part of it that reaches at least to the cut.

use std::sync::Arc;

use super::error::AppendError;
use super::partition::{Cause, LogState, PartitionLog};
use super::recovery::{KeptPart, TruncationJob};
use super::segment::relative;
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::index;
use crate::units::{Offset, Position};

/// What is to be cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Truncation {
    /// Every batch that has this offset or a later one. The log then ends after the last batch that
    /// stays, which is before this offset if it lies inside a batch or a gap. A cut into the part
    /// that the cleaner has been through empties the log.
    To(Offset),
    /// Everything. The log begins anew at this offset, above or below its old ones.
    RestartAt(Offset),
}

/// How far a truncation has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TruncationStage {
    Syncing,
    Aborting,
    Cutting,
    Recording,
}

impl PartitionLog {
    /// Whether a truncation has begun and not ended.
    pub fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// Whether it would change anything. An epoch that begins at the end of the log goes even if no
    /// batch does, or follower and leader would name each other epochs for ever (KAFKA-10706).
    pub fn is_changed_by(&self, truncation: Truncation) -> bool {
        let Truncation::To(offset) = truncation else { return true };
        let end = self.cursors.next;
        let has_empty_epoch = self.epochs.latest().is_some_and(|it| end <= it.start);
        offset < end || has_empty_epoch || self.first_damage().is_some_and(|it| offset <= it)
    }

    /// Where the first corrupt range begins that readers would meet. A truncation to this offset
    /// removes it and all later ones.
    pub fn first_damage(&self) -> Option<Offset> {
        let log_start = self.cursors.log_start;
        let first = self.corrupt_ranges.iter().find(|it| log_start < it.to.offset)?;
        Some(first.from.offset.max(log_start))
    }

    /// Whether a truncation keeps the log from starting work on its files.
    pub(super) fn is_paused(&self) -> bool {
        self.truncation.is_some_and(|it| it != TruncationStage::Recording)
    }

    /// Whether another thread may be changing the files.
    pub(super) fn is_being_cut(&self) -> bool {
        self.truncation == Some(TruncationStage::Cutting)
    }

    pub(super) fn begin_truncation(&mut self) -> Result<(), AppendError> {
        assert!(self.is_replica(), "only a replica is truncated");
        assert!(self.leadership().is_none(), "a leader is never truncated");
        self.check_serving()?;
        if self.is_truncating() {
            return Err(AppendError::Offline { reason: "a truncation was not ended".to_owned() });
        }
        self.truncation = Some(TruncationStage::Syncing);
        self.cleaning.abort();
        self.drop_noted_checkpoint();
        Ok(())
    }

    /// Asks for what the files and the journal still lack; returns whether they lack nothing.
    pub(super) fn prepare_cut(&mut self) -> Result<bool, AppendError> {
        self.check_serving().inspect_err(|_| self.truncation = None)?;
        assert!(self.is_paused(), "a truncation has begun");
        let is_loading = self.sealed.iter().any(|it| it.is_loading);
        if self.is_in_flight() || self.has_staged() || self.cleaning.is_swapping() || is_loading {
            return Ok(false);
        }
        if self.on_file_end() < self.cursors.log_end {
            self.sync_segments();
            return Ok(false);
        }
        if self.truncation.replace(TruncationStage::Aborting) == Some(TruncationStage::Syncing) {
            self.abort_all_entries();
        }
        Ok(!self.awaits_abort())
    }

    /// From here on the log leaves its files alone.
    pub(super) fn truncation_job(&mut self, truncation: Truncation) -> TruncationJob {
        assert_eq!(self.truncation, Some(TruncationStage::Aborting), "the cut was prepared");
        self.truncation = Some(TruncationStage::Cutting);
        let cleaned_to = self.first_dirty().unwrap_or_default().min(self.cursors.high_watermark);
        let (log_start, kept) = match truncation {
            // The cleaner has dropped records for later ones that now go, and markers of
            // transactions that the older snapshots list as open.
            Truncation::To(offset) if offset < cleaned_to => {
                (offset.min(self.cursors.log_start), None)
            }
            // No local snapshot has the producers' state at an offset that only the bucket has.
            Truncation::To(offset) if offset < self.local_start() => {
                (offset.min(self.cursors.log_start), None)
            }
            Truncation::To(offset) if self.cursors.log_start < offset.min(self.cursors.next) => {
                (self.cursors.log_start, Some(self.kept_part(offset.min(self.cursors.next))))
            }
            Truncation::To(offset) => (offset.min(self.cursors.next), None),
            Truncation::RestartAt(offset) => (offset, None),
        };
        TruncationJob { spec: self.spec(), files: self.files, log_start, kept, remote: None }
    }

    fn kept_part(&self, offset: Offset) -> KeptPart {
        // No header says where to cut inside of damage, so the cut goes before it.
        let mut ranges = self.corrupt_ranges.iter();
        let damage = ranges.find(|it| offset < it.to.offset || offset <= it.from.offset);
        let limit = damage.map_or(offset, |it| it.from.offset.min(offset));
        let last = damage.map_or(limit, |it| it.segment.min(limit));
        let segment = self.segments().take_while(|it| it.base <= last).last();
        let segment = segment.expect("the log start lies in a segment");
        KeptPart {
            limit,
            segment: segment.base,
            size: segment.size,
            search_from: self.indexed_before(segment.base, limit),
            cursors: self.cursors,
            first_dirty: self.first_dirty(),
            epochs: self.epochs.clone(),
            points: self.checkpoints_for_cut(),
        }
    }

    /// Where a batch begins that ends before `limit`, as far as the index in memory knows.
    fn indexed_before(&self, segment: Offset, limit: Offset) -> Position {
        let last = limit.0.checked_sub(1).filter(|_| segment == self.active.base);
        let entry = last
            .and_then(|last| relative(segment, Offset(last)))
            .and_then(|distance| index::floor_by_offset(&self.active.index.offsets, distance));
        entry.map_or(Position(0), |it| Position(it.position.into()))
    }

    fn checkpoints_for_cut(&self) -> Vec<Arc<RecoveryCheckpoint>> {
        self.checkpoints.last.iter().chain(&self.checkpoints.committed).cloned().collect()
    }

    /// This log, which a [`TruncationJob`] has made, takes over what the files do not tell.
    pub(super) fn succeed(&mut self, before: &PartitionLog, keeps_records: bool) {
        assert!(before.is_being_cut(), "its job has made this log");
        self.truncation = Some(TruncationStage::Recording);
        self.config = before.config.clone();
        self.leader_epoch = before.leader_epoch;
        self.cache.is_write_through = before.cache.is_write_through;
        self.inherit_record(before);
        self.inherit_mismatches(before);
        self.set_remote_use(before.remote_use());
        self.drop_noted_checkpoint();
        if keeps_records {
            self.inherit_corrupt_ranges(before);
            self.inherit_index_trust(before);
            self.inherit_txn_indexes(before);
            // The cleaner never enters the active segment, which it may have cleaned before.
            self.set_first_dirty(before.first_dirty().map(|it| it.min(self.active.base)));
        }
    }

    /// The checkpoints say nothing of what was cut any more, so its offsets may be used again.
    pub fn end_truncation(&mut self) {
        self.truncation = None;
    }

    /// Takes the log out of service. Only recovery can tell what its files hold now.
    pub fn fail_truncation(&mut self, cause: Cause) -> LogState {
        self.truncation = None;
        self.stop(LogState::Offline(cause))
    }
}
