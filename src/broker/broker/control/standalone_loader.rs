//! How a standalone server opens or makes a partition, from the steps of `log_loader`.
//!
//! It has no leader to heal from. So it reports lost records, ends the transactions whose markers
//! are lost, and raises the leader epoch, by which consumers notice a loss.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::broker::control::leftovers::{self, Arrival};
use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::log_loader::{self, LogLoader, Recovered};
use crate::broker::control::tiered_losses;
use crate::broker::files::offset_copies::Confirmed;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::replicas::Past;
use crate::disk::Disk;
use crate::disk::plain::PlainDisk;
use crate::internals::coordinator_log;
use crate::internals::losses::{LossReport, Tally};
use crate::log::recovery::{CoordinatorLog, EndLoss, Evidence, MarkerSource};
use crate::log::{Durability, LogSpec, OpenError, OpenOptions, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::{EngineError, now};
use crate::units::{LeaderEpoch, Offset};

const LOGGER: &str = "uringlog::broker::control::log_loader";

/// Opens or makes one partition of a standalone server.
pub(super) struct StandaloneLoader {
    pub loader: LogLoader,
    pub image: Arc<Image>,
    /// Whether an earlier attempt has failed, and may have left the files half changed.
    pub is_retry: bool,
    /// Set when records without a topic id lie in its place, whatever becomes of them.
    pub adopts: Arc<AtomicBool>,
}

/// The log with its recovery's report, unless it is new, and the count of its losses.
type Loaded = (PartitionLog, (Option<RecoveryReport>, Tally));

impl StandaloneLoader {
    pub fn run(self, disk: &mut PlainDisk, spec: LogSpec) -> Result<Loaded, LoadFailure> {
        let loader = &self.loader;
        let image = &self.image;
        let is_old = self.is_old();
        if let Some(conflict) = loader.state().conflict(loader.name) {
            return Err(conflict.with_advice().into());
        }
        let arrival =
            leftovers::arrival(&loader.shared, image, &loader.key, spec.topic_id, is_old)?;
        if let Some(topic) = image.topic_by_id(spec.topic_id) {
            self.refuse_unlisted(topic, arrival)?;
        }
        self.adopts.store(arrival == Arrival::Adopt, Ordering::Relaxed);
        if arrival != Arrival::Open {
            // Before the folder has the topic's id, and looks as if it always had.
            loader.cut_checkpoints(Offset(0))?;
        }
        let open = |disk: &mut PlainDisk, spec, confirmed| {
            loader.interruptible(disk, |disk| self.open(disk, spec, arrival, confirmed))
        };
        let opened = match arrival {
            Arrival::Create => {
                let mut log = loader.create(disk, spec, PartitionLog::create)?;
                let tally = if is_old { self.report_gone(&mut log) } else { Tally::default() };
                Ok((log, (None, tally)))
            }
            Arrival::Open => open(disk, spec, loader.confirm()?.1),
            Arrival::Adopt => {
                loader.forget_offset_copy();
                open(disk, spec, Confirmed::default())
            }
        };
        match opened.and_then(|it| self.compare_with_checkpoint(&it.0).map(|()| it)) {
            Err(_) if loader.is_interrupted() => Err(LoadFailure::Stopped),
            Err(error) => Err(EngineError::from(error).into()),
            Ok(opened) => loader.cut_checkpoints(opened.0.cursors().log_end).map(|()| opened),
        }
    }

    /// Fails if remote storage may have records that the partition's folder does not list.
    fn refuse_unlisted(&self, topic: &Topic, arrival: Arrival) -> Result<(), LoadFailure> {
        let loader = &self.loader;
        if self.is_old() && tiered_losses::is_log_lost(loader.log_dir(), &loader.key, topic) {
            return Err(tiered_losses::LOST_LOG.to_owned().into());
        }
        if arrival == Arrival::Create {
            return Ok(());
        }
        if arrival == Arrival::Open && loader.past == Past::OfLastRun {
            tiered_losses::drop_rebuilt_epochs(loader.log_dir(), &loader.key, topic)?;
        }
        loader.refuse_tiered(&topic.overrides)
    }

    /// Whether the metadata had the partition at the start.
    fn is_old(&self) -> bool {
        self.loader.past != Past::New
    }

    fn open(
        &self,
        disk: &mut dyn Disk,
        spec: LogSpec,
        arrival: Arrival,
        confirmed: Confirmed,
    ) -> Result<Loaded, OpenError> {
        let loader = &self.loader;
        let startup_state = self.loader.state();
        let is_own = self.is_old() && arrival == Arrival::Open;
        let is_clean = is_own && startup_state.was_clean && !self.is_retry;
        let points = if is_own { startup_state.points.found(loader.name) } else { Vec::new() };
        let history: &CoordinatorLog = &coordinator_log::beside(&spec.directory);
        let coordinator =
            Some(MarkerSource { log: history, report_doubts: LossReport::report_doubts });
        let options = |opening| match arrival {
            // A folder of an old topic has only lost its topic id, and its producers are ours.
            Arrival::Adopt if !self.is_old() => OpenOptions::ADOPT,
            Arrival::Adopt => OpenOptions { coordinator, ..OpenOptions::SALVAGE },
            _ => OpenOptions { coordinator, ..OpenOptions::at(opening, &points) },
        };
        let Recovered { mut log, mut report, opening, has_failed_write } =
            loader.recover(disk, spec, is_clean, confirmed, options)?;
        if is_own {
            log.note_rebuilt(&report, is_clean);
            log.confirm_epochs(disk);
        }
        // Records from another cluster, or from a backup, may carry later epochs than the metadata.
        let epoch =
            log.leader_epoch().max(log.epoch_of(report.log_end).unwrap_or(LeaderEpoch::NONE));
        let mode = log.config().durability();
        let may_have_lost = is_own && startup_state.unclean_shutdown.concerns(mode);
        let has_kept_cache = startup_state.unclean_shutdown.is_same_boot && !has_failed_write;
        let evidence = Evidence {
            tears_unacknowledged: is_own
                && !startup_state.was_clean
                && !may_have_lost
                && (mode == Durability::Device || (has_kept_cache && report.has_unfinished_write)),
            point: points.iter().map(|it| it.next).max(),
            checkpoint: opening.recovery_point,
        };
        let mut losses = LossReport::after_recovery(&mut log, &report, evidence, Some(epoch));
        let end_loss = match self.is_old() {
            true if may_have_lost => EndLoss::Likely,
            true => report.end_loss(evidence),
            false => EndLoss::Unlikely,
        };
        let ended = losses.end_transactions(&mut log, disk, &mut report, end_loss, history);
        log_loader::tell(&loader.key, &report);
        ended?;
        // Pages that the kernel failed to write may be gone without a trace.
        let ends_epoch = may_have_lost || (has_failed_write && mode == Durability::PageCache);
        let epoch = LeaderEpoch(epoch.0.saturating_add(i32::from(ends_epoch)));
        log.become_leader(losses.epoch().map_or(epoch, |it| it.max(epoch)), now());
        Ok((log, (Some(report), losses.tally())))
    }

    /// A partition that had records has lost them with its folder.
    fn report_gone(&self, log: &mut PartitionLog) -> Tally {
        let point = self.loader.state().points.reached(self.loader.name);
        let evidence = Evidence { point, ..Evidence::default() };
        let epoch = log.leader_epoch();
        let losses =
            LossReport::after_recovery(log, &RecoveryReport::default(), evidence, Some(epoch));
        log.become_leader(losses.epoch().map_or(epoch, |it| it.max(epoch)), now());
        losses.tally()
    }

    fn compare_with_checkpoint(&self, log: &PartitionLog) -> Result<(), OpenError> {
        let LogLoader { key, name, .. } = &self.loader;
        let points = &self.loader.state().points;
        let end = log.cursors().log_end;
        let beyond = points.found(*name).iter().map(|it| it.next).find(|next| end < *next);
        if let (Some(next), (topic, partition)) = (beyond, key) {
            logger::warn!(
                target: LOGGER,
                "{topic}-{partition} ends at offset {end}, and had reached {next} on the device: \
                 it was restored, repaired or cut short"
            );
        }
        points.opened(*name, beyond.is_some())
    }
}
