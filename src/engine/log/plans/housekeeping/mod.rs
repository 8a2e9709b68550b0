//! Housekeeping: the file operations of a log that no append waits for.
//!
//! A log has at most one housekeeping plan in flight. These plans form the *housekeeping lane*,
//! which runs beside the lane of append plans. The lane completes and syncs sealed segments, writes
//! the leader epochs, and runs the jobs of deletions, index checks and compaction.

mod next_job;

mod job_outcome;

use super::block_sync::BlockSync;
use crate::disk::plan::Steps;
use crate::disk::{Lane, Plan};
use crate::log::cleanup::compaction::jobs::Slice;
use crate::log::cleanup::deletion::PendingDelete;
use crate::log::cleanup::tiering::RemoteUse;
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::state::LogState;
use crate::units::{Offset, Timestamp};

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

    /// Handles a clock that was set back, so that no delay lasts longer than if it began now.
    pub fn clock_set_back(&mut self, now: Timestamp) {
        self.shorten_delete_delays(now);
        self.housekeeping.not_before = None;
        self.housekeeping.write_out_not_before = None;
        self.last_sync = self.last_sync.min(now);
        self.cleaning.end_pause();
    }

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

    fn start_job(&mut self, job: Job, steps: Steps) -> Plan {
        self.housekeeping.job = Some(job);
        let is_write_out = self.housekeeping.is_writing_out();
        let lane = if is_write_out { Lane::WriteOut } else { Lane::Housekeeping };
        Plan { tag: self.tag(lane, 0), steps }
    }
}
