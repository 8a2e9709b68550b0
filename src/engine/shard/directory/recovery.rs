//! The steps that take an existing log from its files back into service. They block.
//!
//! ```text
//! open -> confirm_epochs -> report_losses -> lead
//! ```
//!
//! The bare engine, the store and the broker all take these steps, and add their own between them.
//! A replica is only opened, because it gets its epochs and its lost records from its leader.

use super::losses::LossReport;
use crate::disk::Disk;
use crate::log::recovery::Evidence;
use crate::log::{
    Durability, LogSpec, OpenError, OpenOptions, Opening, PartitionLog, RecoveryReport,
};
use crate::shard::directory::writeback_errors;
use crate::shard::runtime::now;
use crate::units::{LeaderEpoch, Offset};

/// The way in which the last run ended. It decides whether a torn end was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LastStop {
    /// No write was interrupted, so a torn end is damage.
    Clean,
    /// The process was killed, and the machine has kept its page cache since.
    SameBoot,
    /// The process or the machine has crashed.
    Unknown,
    /// The page cache or a journal is lost, and acknowledged batches may be gone without a trace.
    LostWrites,
}

/// A log whose files are recovered, and that does not take appends yet.
pub struct Recovered {
    /// The log.
    pub log: PartitionLog,
    /// The findings and repairs of the recovery.
    pub report: RecoveryReport,
    opening: Opening,
    /// The offset of the log's furthest durable point.
    point: Option<Offset>,
    /// The highest leader epoch that the log is known to have had.
    epoch: LeaderEpoch,
    /// Whether the kernel has failed to write back pages of the log's files.
    has_failed_write: bool,
}

impl Recovered {
    /// Collects the errors of earlier writes, and opens the log.
    ///
    /// # Errors
    /// As [`PartitionLog::open`].
    pub fn open(
        disk: &mut dyn Disk,
        spec: LogSpec,
        options: OpenOptions<'_>,
    ) -> Result<Recovered, OpenError> {
        let opening = options.opening;
        let epoch = spec.leader_epoch;
        let has_failed_write =
            !opening.clean && writeback_errors::collect(&spec.directory, opening.recovery_point);
        let (log, report) = PartitionLog::open(disk, spec, options, now())?;
        let point = options.points.iter().map(|point| point.next).max();
        Ok(Recovered { log, report, opening, point, epoch, has_failed_write })
    }

    /// Notes the small files that had to be rebuilt, and checks the leader epochs against the
    /// batches. This is for a log that the last run has written.
    pub fn confirm_epochs(&mut self, disk: &mut dyn Disk) {
        self.log.note_rebuilt(&self.report, self.opening.clean);
        self.log.confirm_epochs(disk);
        self.adopt_last_epoch();
    }

    /// Goes on from the epoch of the last batch. Records from another cluster, or from a backup,
    /// may carry a later epoch than the host knows.
    pub fn adopt_last_epoch(&mut self) {
        let last_epoch = self.log.epoch_of(self.report.log_end).unwrap_or(LeaderEpoch::NONE);
        self.epoch = self.log.leader_epoch().max(last_epoch);
    }

    /// The knowledge of the log's end that does not come from its folder.
    pub fn evidence(&self, last_stop: LastStop) -> Evidence {
        let syncs_appends = self.log.config().durability() == Durability::Device;
        let was_killed_in_a_write = self.report.has_unfinished_write && !self.has_failed_write;
        let tears_unacknowledged = match last_stop {
            LastStop::Clean | LastStop::LostWrites => false,
            LastStop::SameBoot => syncs_appends || was_killed_in_a_write,
            LastStop::Unknown => syncs_appends,
        };
        Evidence {
            tears_unacknowledged,
            point: self.point,
            checkpoint: self.opening.recovery_point,
        }
    }

    /// Adds the recovery's losses to the log's report, and hides earlier damage from readers.
    pub fn report_losses(&mut self, last_stop: LastStop) -> LossReport {
        let evidence = self.evidence(last_stop);
        LossReport::after_recovery(&mut self.log, &self.report, evidence, Some(self.epoch))
    }

    /// Whether batches at the log's end may be gone without a trace.
    pub fn may_lack_writes(&self, last_stop: LastStop) -> bool {
        let has_lost_pages =
            self.has_failed_write && self.log.config().durability() == Durability::PageCache;
        has_lost_pages || last_stop == LastStop::LostWrites
    }

    /// Makes the log a leader. After a possible loss it gets a new epoch, by which consumers notice
    /// that records they have read are gone.
    pub fn lead(&mut self, last_stop: LastStop, losses: &LossReport) {
        let mut epoch = self.epoch;
        if self.may_lack_writes(last_stop) {
            epoch = LeaderEpoch(epoch.0.saturating_add(1));
        }
        let epoch = losses.raise_epoch(epoch).max(self.log.leader_epoch());
        self.log.become_leader(epoch, now());
    }
}
