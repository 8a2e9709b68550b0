//! The part of a roll that no acknowledgement waits for.
//!
//! The plan of a roll ends the old `.log` and begins the new one. Three jobs of the housekeeping
//! lane follow it:
//!
//! 1. The old segment is *finished*: its indexes get their last entries and are trimmed, and the
//!    `.snapshot` at its end is written.
//! 2. A write-out creates the new segment's indexes, unless an append plan has done so.
//! 3. The old segment is flushed. Only then may a recovery point, a durable point, an upload, the
//!    cleaner or an index check rely on its files. Reads use the indexes in memory until then.
//!
//! After a crash in between, the recovery point lies before the old segment's end, so uringlog and
//! Kafka both rebuild these files from the `.log`. A log that leaves service finishes nothing
//! more: its recovery does the same.

use super::partition::{LogState, PartitionLog};
use super::segment::{ActiveSegment, Planner};
use crate::disk::Step;
use crate::disk::plan::Steps;
use crate::format::names::{FileKind, SegmentFile};
use crate::units::Offset;

/// So many segments of a log may be unfinished, each with a snapshot in memory. The plan of a
/// further roll finishes its segment itself.
const UNFINISHED_MAX: usize = 4;

/// A sealed segment whose indexes or snapshot are incomplete.
#[derive(Debug)]
pub(super) struct Unfinished {
    base: Offset,
    /// The steps that complete them. The list is empty once a plan has taken it.
    steps: Steps,
}

impl PartitionLog {
    /// Returns the steps that must precede the next `.log`, and keeps the others for later.
    pub(super) fn seal_steps(&mut self, segment: &mut ActiveSegment, is_synced: bool) -> Steps {
        let next_base = self.sealing.front().unwrap_or(&self.active).base;
        // Kafka recovers no segment that ends at the recovery point. It would take the zeros of an
        // untrimmed time index for the year 1970, and its retention would delete the segment.
        let is_trusted_by_kafka = next_base <= self.cursors.recovery_point;
        let is_backlogged = UNFINISHED_MAX <= self.unfinished.len();
        let mut planner = Planner {
            directory: &self.directory,
            cache: &self.cache,
            steps: Steps::new(),
            scratch: &mut self.scratch,
            spare: &mut self.spare,
            has_new_log: false,
        };
        segment.last_log_steps(&mut planner);
        let log_end = planner.steps.len();
        let has_index_files = segment.has_index_files();
        segment.last_index_steps(&mut planner);
        let indexes_end = planner.steps.len();
        segment.end_snapshot_steps(&mut planner);
        let mut steps = planner.steps;
        // Only a plan that excludes appends opens a file that stays open.
        let awaited = if is_trusted_by_kafka || !has_index_files { indexes_end } else { log_end };
        if awaited < steps.len() && !is_backlogged {
            let later = steps.drain(awaited..).collect();
            self.unfinished.push_back(Unfinished { base: segment.base, steps: later });
        }
        if is_trusted_by_kafka && is_synced {
            steps.extend(self.index_sync_steps(segment));
        }
        steps
    }

    /// The recovery point for files that are synced up to `synced`. It stays one offset before the
    /// end of a segment that is about to roll, so that the roll need not wait for the indexes.
    pub(super) fn recovery_point_for(&self, synced: Offset) -> Offset {
        let is_at_end = self.state == LogState::Serving && synced == self.cursors.next;
        if is_at_end && self.active.is_nearly_full(self.config.segment_bytes) {
            return Offset(synced.0 - 1);
        }
        synced
    }

    /// Whether the segment with this base, or an earlier one, is unfinished.
    pub(super) fn is_unfinished_up_to(&self, base: Offset) -> bool {
        self.unfinished.front().is_some_and(|oldest| oldest.base <= base)
    }

    /// Whether the plan of a roll has completed, and its segment waits to be finished.
    pub(super) fn is_finishing_due(&self) -> bool {
        let oldest = self.unfinished.front();
        self.state == LogState::Serving && oldest.is_some_and(|old| old.base < self.end.segment)
    }

    /// Whether the active segment waits for a write-out to create its indexes.
    pub(super) fn are_new_indexes_due(&self) -> bool {
        self.state == LogState::Serving && self.active.are_indexes_postponed()
    }

    /// Whether a roll has left work that should start without waiting for a tick.
    pub(super) fn has_roll_to_complete(&self) -> bool {
        self.is_finishing_due() || self.are_new_indexes_due()
    }

    /// The steps that finish the oldest unfinished segment, if that is due.
    pub(super) fn finishing_steps(&mut self) -> Option<Steps> {
        if !self.is_finishing_due() {
            return None;
        }
        self.unfinished.front_mut().map(|oldest| std::mem::take(&mut oldest.steps))
    }

    /// The steps that finish all segments, for a clean stop.
    pub(super) fn all_finishing_steps(&mut self) -> Steps {
        self.unfinished.drain(..).flat_map(|segment| segment.steps).collect()
    }

    fn index_sync_steps(&mut self, segment: &ActiveSegment) -> Steps {
        let files = [segment.files.index, segment.files.time_index];
        let mut steps = Steps::from_iter(files.map(|file| Step::Sync { file }));
        if segment.extras.txn_index {
            steps.extend(self.sync_steps(SegmentFile::new(segment.base, FileKind::TxnIndex)));
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        steps
    }
}
