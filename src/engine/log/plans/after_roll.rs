//! The part of a roll (the change to a new segment) that no acknowledgement waits for.
//!
//! The plan of a roll ends the old `.log` and begins the new one. Three jobs of the housekeeping
//! lane (the log's background I/O) follow it:
//!
//! 1. The old segment is *finished*: its indexes get their last entries and are trimmed, and the
//!    `.snapshot` at its end is written.
//! 2. A write-out (a plan that writes from the write cache) creates the new segment's indexes,
//!    unless an append plan has done so.
//! 3. The old segment is *flushed*: its files are synced. Only then may a recovery point, a durable
//!    point, an upload, the cleaner or an index check rely on those files. Until then, reads use
//!    the indexes in memory.
//!
//! If the process crashes before the flush, the recovery point lies before the old segment's end.
//! So uringlog and Kafka both rebuild the indexes and the snapshot from the `.log`. A log that goes
//! out of service finishes no more segments, and its recovery rebuilds those files too.

use crate::disk::Step;
use crate::disk::plan::Steps;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::PartitionLog;
use crate::log::segments::segment::{ActiveSegment, Planner};
use crate::log::state::LogState;
use crate::units::Offset;

/// The most unfinished segments of one log. Each keeps a snapshot in memory. At this limit, the
/// plan of a further roll finishes its segment itself.
const UNFINISHED_MAX: usize = 4;

/// A sealed segment whose indexes or snapshot are incomplete.
#[derive(Debug)]
pub(in crate::log) struct Unfinished {
    base: Offset,
    /// The steps that complete these files. The list is empty once a plan has taken it.
    steps: Steps,
}

impl PartitionLog {
    /// Builds the steps that end a segment. Returns those that must run before the next `.log` is
    /// created, and keeps the others in `unfinished`.
    pub(super) fn seal_steps(&mut self, segment: &mut ActiveSegment, is_synced: bool) -> Steps {
        let next_base = self.sealing.front().unwrap_or(&self.active).base;
        // Kafka does not recover a segment that ends at or before the recovery point. It would read
        // the zeros of an untrimmed time index as the year 1970, and its retention would delete the
        // segment. So the indexes of such a segment cannot wait.
        let is_trusted_by_kafka = next_base <= self.cursors().recovery_point;

        // The steps come in three groups: for the `.log`, for the indexes and for the snapshot.
        let mut planner = Planner {
            directory: &self.directory,
            cache: &self.cache,
            steps: Steps::new(),
            scratch: &mut self.scratch,
            spare: &mut self.spare,
            has_new_log: false,
        };
        let trims_log = segment.is_preallocated();
        let is_roll = true;
        segment.last_log_steps(&mut planner, is_roll);
        let log_steps_end = planner.steps.len();
        let creates_index_files = !segment.has_index_files();
        segment.last_index_steps(&mut planner);
        let index_steps_end = planner.steps.len();
        segment.end_snapshot_steps(&mut planner);
        let mut steps = planner.steps;

        // A file that stays open may be opened only by a plan that excludes appends. So the
        // creation of index files cannot be left to the housekeeping lane either.
        let needs_indexes_now = is_trusted_by_kafka || creates_index_files;
        let urgent_count = if needs_indexes_now { index_steps_end } else { log_steps_end };
        let is_backlogged = self.unfinished.len() >= UNFINISHED_MAX;
        if urgent_count < steps.len() && !is_backlogged {
            let postponed = steps.drain(urgent_count..).collect();
            self.unfinished.push_back(Unfinished { base: segment.base, steps: postponed });
        }

        // The files that Kafka trusts must be durable before the next `.log` exists, even in a plan
        // that syncs no records. Such a plan leaves out only a segment whose records are deleted.
        let has_live_records = self.cursors().log_start < next_base;
        if is_trusted_by_kafka && (is_synced || has_live_records) {
            steps.extend(self.index_sync_steps(segment));
            if trims_log && !is_synced {
                steps.push(Step::Sync { file: segment.files.log });
            }
        }
        steps
    }

    /// Whether the segment with this base, or an earlier one, is unfinished.
    pub(super) fn is_unfinished_up_to(&self, base: Offset) -> bool {
        self.unfinished.front().is_some_and(|oldest| oldest.base <= base)
    }

    /// Whether the plan of a roll has completed, and its segment waits to be finished.
    fn is_finishing_due(&self) -> bool {
        let Some(oldest) = self.unfinished.front() else { return false };
        self.state == LogState::Serving && oldest.base < self.boundaries.end().segment
    }

    /// Whether the active segment waits for a write-out to create its indexes.
    pub(super) fn are_new_indexes_due(&self) -> bool {
        self.state == LogState::Serving && self.active.are_indexes_postponed()
    }

    /// Whether a roll has left work that should start at once, and not at the next timer tick.
    pub(super) fn has_roll_to_complete(&self) -> bool {
        self.is_finishing_due() || self.are_new_indexes_due()
    }

    /// The steps that finish the oldest unfinished segment, if that is due.
    pub(super) fn finishing_steps(&mut self) -> Option<Steps> {
        if !self.is_finishing_due() {
            return None;
        }
        let oldest = self.unfinished.front_mut()?;
        Some(std::mem::take(&mut oldest.steps))
    }

    /// The steps that finish all segments, for a clean stop.
    pub(super) fn all_finishing_steps(&mut self) -> Steps {
        self.unfinished.drain(..).flat_map(|segment| segment.steps).collect()
    }

    /// The steps that sync all indexes of a segment.
    fn index_sync_steps(&mut self, segment: &ActiveSegment) -> Steps {
        let mut steps = Steps::new();
        steps.push(Step::Sync { file: segment.files.index });
        steps.push(Step::Sync { file: segment.files.time_index });
        if segment.extras.txn_index {
            steps.extend(self.sync_steps(SegmentFile::new(segment.base, FileKind::TxnIndex)));
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        steps
    }
}
