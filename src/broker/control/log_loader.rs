//! Opening or making one partition, on another thread than its shard's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::broker::control::leftovers::{self, Arrival};
pub use crate::broker::control::load_failure::LoadFailure;
use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::offset_copies::Confirmed;
use crate::broker::files::tiered::{self, RemoteRecords};
use crate::broker::metadata::image::{Image, Overrides};
use crate::broker::state::Shared;
use crate::disk::plain::PlainDisk;
use crate::disk::{Disk, Plan};
use crate::format::journal::PartitionName;
use crate::log::recovery::{CoordinatorLog, EndLoss, Evidence, ReportDoubts};
use crate::log::{Durability, LogSpec, OpenError, Opening, PartitionLog, RecoveryReport};
use crate::shard::losses::{LossReport, Tally};
use crate::shard::{EngineError, Interruptible, coordinator_log, now, writeback_errors};
use crate::units::{LeaderEpoch, Offset};

/// A partition that is wanted.
pub struct LogLoader {
    pub shared: Arc<Shared>,
    pub image: Arc<Image>,
    pub key: PartitionKey,
    /// Whether the metadata had it at the start.
    pub is_old: bool,
    /// Whether an earlier attempt has failed, and may have left the files half changed.
    pub is_retry: bool,
    /// Set when records without a topic id lie in its place, whatever becomes of them.
    pub adopts: Arc<AtomicBool>,
}

/// What recovery found, unless the log is new, and what is lost.
pub type Recovered = (Option<RecoveryReport>, Tally);

impl LogLoader {
    /// The log; with what was found, unless it is new.
    pub fn run(
        self,
        disk: &mut PlainDisk,
        spec: LogSpec,
    ) -> Result<(PartitionLog, Recovered), LoadFailure> {
        let LogLoader { shared, image, key, is_old, .. } = &self;
        let name = PartitionName { topic: spec.topic_id, partition: key.1 };
        if let Some(conflict) = self.log_dir().startup_state().conflict(name) {
            return Err(conflict.with_advice().into());
        }
        let arrival = leftovers::arrival(shared, image, (key, spec.topic_id), *is_old)?;
        if let Some(topic) = image.topic_by_id(spec.topic_id).filter(|_| arrival != Arrival::Create)
        {
            refuse_tiered(self.log_dir(), key, &topic.overrides)?;
        }
        self.adopts.store(arrival == Arrival::Adopt, Ordering::Relaxed);
        let checkpoints = &self.log_dir().startup_state().checkpoints;
        let cut = |end| checkpoints.cut(&self.log_dir().root, key, end).map_err(LoadFailure::from);
        if !is_old || arrival != Arrival::Open {
            // Before the folder has the topic's id, and looks as if it always had.
            cut(Offset(0))?;
        }
        let confirmed = self.confirm(arrival, name)?;
        // A clean directory must not be left with a partition that is half open.
        let may_stop = *is_old && !self.log_dir().startup_state().was_clean;
        let opened = match arrival {
            Arrival::Create => {
                let mut log = create(disk, PartitionLog::create(spec, now()))?;
                let tally =
                    if *is_old { self.report_gone(name, &mut log) } else { Tally::default() };
                Ok((log, (None, tally)))
            }
            _ if may_stop => {
                self.open(&mut Interruptible(disk, &shared.is_stopping), spec, (arrival, confirmed))
            }
            _ => self.open(disk, spec, (arrival, confirmed)),
        };
        match opened.and_then(|it| self.compare_with_checkpoint(name, &it.0).map(|()| it)) {
            Err(_) if may_stop && shared.is_stopping.load(Ordering::Relaxed) => {
                Err(LoadFailure::Stopped)
            }
            Err(error) => Err(EngineError::from(error).into()),
            Ok(opened) => cut(opened.0.cursors().log_end).map(|()| opened),
        }
    }

    fn log_dir(&self) -> &LogDir {
        self.shared.log_dir_of(&self.key.0, self.key.1)
    }

    /// The offsets of the checkpoints, as far as the folder bears them out.
    fn confirm(&self, arrival: Arrival, name: PartitionName) -> Result<Confirmed, LoadFailure> {
        let (copies, key) = (&self.log_dir().root.copies, &self.key);
        if arrival != Arrival::Open {
            copies.forget(key, name.topic);
            return Ok(Confirmed::default());
        }
        let lines = self.log_dir().startup_state().checkpoints.lines(key);
        Ok(copies.confirm((key, name.topic), lines)?)
    }

    fn open(
        &self,
        disk: &mut dyn Disk,
        spec: LogSpec,
        (arrival, confirmed): (Arrival, Confirmed),
    ) -> Result<(PartitionLog, Recovered), OpenError> {
        let (startup_state, key) = (self.log_dir().startup_state(), &self.key);
        let is_own = self.is_old && arrival == Arrival::Open;
        let checkpoints = &startup_state.checkpoints;
        let opening = Opening {
            clean: is_own && startup_state.was_clean && !self.is_retry,
            recovery_point: checkpoints.recovery_point(key),
            log_start: confirmed.log_start,
            leader_epoch_bump: false,
        };
        let name = PartitionName { topic: spec.topic_id, partition: key.1 };
        let points = if is_own { startup_state.points.found(name) } else { Vec::new() };
        let has_failed_write =
            !opening.clean && writeback_errors::collect(&spec.directory, opening.recovery_point);
        let history: &CoordinatorLog = &coordinator_log::beside(&spec.directory);
        let coordinator = Some::<(_, ReportDoubts)>((history, LossReport::report_doubts));
        let (mut log, mut report) = match arrival {
            // A folder of an old topic has only lost its topic id, and its producers are ours.
            Arrival::Adopt if !self.is_old => PartitionLog::adopt(disk, spec, now()),
            Arrival::Adopt => PartitionLog::salvage(disk, spec, coordinator, now()),
            _ => PartitionLog::open_coordinated(disk, spec, (opening, &points, coordinator), now()),
        }?;
        log.set_first_dirty(confirmed.first_dirty.filter(|it| *it <= report.log_end));
        let mismatches =
            confirmed.mismatches.into_iter().chain(self.log_dir().root.take_mismatches());
        mismatches.for_each(|it| log.note_mismatch(it));
        if is_own {
            log.note_rebuilt(&report, opening.clean);
            log.confirm_epochs(disk);
        }
        // Records from another cluster, or from a backup, may carry later epochs than the metadata.
        let epoch =
            log.leader_epoch().max(log.epoch_of(report.log_end).unwrap_or(LeaderEpoch::NONE));
        let tier = log.config().durability();
        let may_have_lost = is_own && startup_state.unclean_shutdown.concerns(tier);
        let has_kept_cache = startup_state.unclean_shutdown.is_same_boot && !has_failed_write;
        let evidence = Evidence {
            tears_unacknowledged: is_own
                && !startup_state.was_clean
                && !may_have_lost
                && (tier == Durability::Device || (has_kept_cache && report.has_unfinished_write)),
            point: points.iter().map(|it| it.next).max(),
            checkpoint: opening.recovery_point,
        };
        let mut losses = LossReport::after_recovery(&mut log, &report, evidence, Some(epoch));
        let end_loss = match self.is_old {
            true if may_have_lost => EndLoss::Likely,
            true => report.end_loss(evidence),
            false => EndLoss::Unlikely,
        };
        let ended = losses.end_transactions((&mut log, disk), &mut report, (end_loss, history));
        tell(key, &report);
        ended?;
        // Pages that the kernel failed to write may be gone without a trace.
        let ends_epoch = may_have_lost || (has_failed_write && tier == Durability::PageCache);
        let epoch = LeaderEpoch(epoch.0.saturating_add(i32::from(ends_epoch)));
        log.become_leader(losses.epoch().map_or(epoch, |it| it.max(epoch)), now());
        Ok((log, (Some(report), losses.tally())))
    }

    /// A partition that had records has lost them with its folder.
    fn report_gone(&self, name: PartitionName, log: &mut PartitionLog) -> Tally {
        let point =
            self.log_dir().startup_state().points.found(name).iter().map(|it| it.next).max();
        let (evidence, epoch) = (Evidence { point, ..Evidence::default() }, log.leader_epoch());
        let losses =
            LossReport::after_recovery(log, &RecoveryReport::default(), evidence, Some(epoch));
        log.become_leader(losses.epoch().map_or(epoch, |it| it.max(epoch)), now());
        losses.tally()
    }

    fn compare_with_checkpoint(
        &self,
        name: PartitionName,
        log: &PartitionLog,
    ) -> Result<(), OpenError> {
        let (points, end) = (&self.log_dir().startup_state().points, log.cursors().log_end);
        let beyond = points.found(name).iter().map(|it| it.next).find(|next| end < *next);
        if let (Some(next), (topic, partition)) = (beyond, &self.key) {
            tracing::warn!(
                "{topic}-{partition} ends at offset {end}, and had reached {next} on the device: \
                 it was restored, repaired or cut short"
            );
        }
        points.opened(name, beyond.is_some())
    }
}

/// Fails for a folder that lacks records which are in Kafka's remote storage.
pub(super) fn refuse_tiered(
    log_dir: &LogDir,
    key: &PartitionKey,
    configs: &Overrides,
) -> Result<(), LoadFailure> {
    remote_records(log_dir, key, configs)?.map_or(Ok(()), |it| Err(it.to_string().into()))
}

pub(super) fn remote_records(
    log_dir: &LogDir,
    key: &PartitionKey,
    configs: &Overrides,
) -> Result<Option<RemoteRecords>, DirectoryError> {
    let folder = log_dir.path().join(format!("{}-{}", key.0, key.1));
    tiered::remote_records(&folder, configs, log_dir.startup_state().checkpoints.lines(key))
}

pub(super) fn create(
    disk: &mut PlainDisk,
    (mut log, plan): (PartitionLog, Plan),
) -> Result<PartitionLog, EngineError> {
    let directory = log.directory().to_path_buf();
    let finished = disk.run(plan);
    finished.result.map_err(|failure| EngineError::Disk { directory, error: failure.error })?;
    log.complete(finished, now());
    Ok(log)
}

/// Says what recovery found, when it found anything.
pub(crate) fn tell(key: &PartitionKey, report: &RecoveryReport) {
    let (topic, partition) = key;
    if let Some(first) = report.strangers.first() {
        let count = report.strangers.len();
        tracing::warn!(
            "{topic}-{partition}: no files of a log, left alone: {count}, {first:?} first"
        );
    }
    if report.is_lossy() {
        tracing::error!("{topic}-{partition}: {report}");
    } else if !report.lost_markers.is_empty() {
        tracing::warn!("{topic}-{partition}: {report}");
    } else if report.is_uneventful() {
        tracing::debug!("{topic}-{partition}: {report}");
    } else {
        tracing::info!("{topic}-{partition}: {report}");
    }
}
