//! Opens or makes a partition of a standalone server, with the steps of `log_loader`.
//!
//! Such a server has no leader from which it could fetch lost records. So the loader reports lost
//! records, ends the transactions whose markers are lost, and raises the leader epoch, by which
//! consumers notice a loss.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::broker::control::leftovers::{self, Arrival};
use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::log_loader::{self, LogLoader};
use crate::broker::control::tiered_losses;
use crate::broker::files::offset_copies::Confirmed;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::replicas::Past;
use crate::disk::Disk;
use crate::disk::plain::PlainDisk;
use crate::internals::coordinator_log;
use crate::internals::losses::{LossReport, Tally};
use crate::internals::{LastStop, Recovered};
use crate::log::recovery::{CoordinatorLog, EndLoss, Evidence, MarkerSource};
use crate::log::{LogSpec, OpenError, OpenOptions, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::{EngineError, now};
use crate::units::Offset;

const LOGGER: &str = "uringlog::broker::control::log_loader";

/// Opens or makes one partition of a standalone server.
pub(super) struct StandaloneLoader {
    pub loader: LogLoader,
    pub image: Arc<Image>,
    /// Whether an earlier attempt has failed, and may have left the files half changed.
    pub is_retry: bool,
    /// This flag is set if the folder has records without a topic id, even if their opening then
    /// fails.
    pub adopts: Arc<AtomicBool>,
}

/// The findings of a partition's opening.
pub(super) struct Findings {
    /// The report of the log's recovery; `None` for a new log.
    pub report: Option<RecoveryReport>,
    /// The counts of the log's losses.
    pub tally: Tally,
}

type Loaded = (PartitionLog, Findings);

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
            // The checkpoints are cut first. Once the folder has the topic's id, they would seem to
            // apply to it.
            loader.cut_checkpoints(Offset(0))?;
        }

        let open = |disk: &mut PlainDisk, spec, confirmed| {
            loader.interruptible(disk, |disk| self.open(disk, spec, arrival, confirmed))
        };
        let opened = match arrival {
            Arrival::Create => {
                let mut log = loader.create(disk, spec, PartitionLog::create)?;
                let tally =
                    if is_old { self.report_lost_folder(&mut log) } else { Tally::default() };
                Ok((log, Findings { report: None, tally }))
            }
            Arrival::Open => {
                let (_, confirmed) = loader.confirm()?;
                open(disk, spec, confirmed)
            }
            Arrival::Adopt => {
                loader.forget_offset_copy();
                open(disk, spec, Confirmed::default())
            }
        };
        let checked = opened.and_then(|(log, findings)| {
            self.compare_with_points(&log)?;
            Ok((log, findings))
        });

        let (log, findings) = match checked {
            Ok(loaded) => loaded,
            Err(_) if loader.is_interrupted() => return Err(LoadFailure::Stopped),
            Err(error) => return Err(EngineError::from(error).into()),
        };
        loader.cut_checkpoints(log.cursors().log_end)?;
        Ok((log, findings))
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
        let is_from_last_run = self.is_old() && arrival == Arrival::Open;
        let is_clean = is_from_last_run && startup_state.was_clean && !self.is_retry;
        let points =
            if is_from_last_run { startup_state.points.found(loader.name) } else { Vec::new() };
        let history: &CoordinatorLog = &coordinator_log::beside(&spec.directory);
        let coordinator =
            Some(MarkerSource { log: history, report_doubts: LossReport::report_doubts });
        let options = |opening| match arrival {
            // Only a new topic adopts foreign records. The folder of an old topic has only lost its
            // topic id, and its producers are this server's.
            Arrival::Adopt if !self.is_old() => OpenOptions::ADOPT,
            Arrival::Adopt => OpenOptions { coordinator, ..OpenOptions::SALVAGE },
            _ => OpenOptions { coordinator, ..OpenOptions::at(opening, &points) },
        };
        let mut recovered = loader.recover(disk, spec, is_clean, confirmed, options)?;
        let last_stop = if is_from_last_run {
            recovered.confirm_epochs(disk);
            startup_state.last_stop(recovered.log.config().durability())
        } else {
            recovered.adopt_last_epoch();
            LastStop::Clean
        };

        let mut losses = recovered.report_losses(last_stop);
        let end_loss = if !self.is_old() {
            EndLoss::Unlikely
        } else if last_stop == LastStop::LostWrites {
            EndLoss::Likely
        } else {
            recovered.report.end_loss(recovered.evidence(last_stop))
        };
        let Recovered { log, report, .. } = &mut recovered;
        let ended = losses.end_transactions(log, disk, report, end_loss, history);
        log_loader::log_recovery(&loader.key, report);
        ended?;

        recovered.lead(last_stop, &losses);
        Ok((recovered.log, Findings { report: Some(recovered.report), tally: losses.tally() }))
    }

    /// Reports the loss of all records, if a partition whose log was just made anew had any.
    fn report_lost_folder(&self, log: &mut PartitionLog) -> Tally {
        let point = self.loader.state().points.reached(self.loader.name);
        let evidence = Evidence { point, ..Evidence::default() };
        let epoch = log.leader_epoch();
        let losses =
            LossReport::after_recovery(log, &RecoveryReport::default(), evidence, Some(epoch));
        log.become_leader(losses.raise_epoch(epoch), now());
        losses.tally()
    }

    /// Warns if the log ends before an offset that it had made durable, and voids its durable
    /// points in that case.
    fn compare_with_points(&self, log: &PartitionLog) -> Result<(), OpenError> {
        let name = self.loader.name;
        let points = &self.loader.state().points;
        let end = log.cursors().log_end;
        let lost_point = points.found(name).iter().map(|point| point.next).find(|next| end < *next);
        if let Some(next) = lost_point {
            let (topic, partition) = &self.loader.key;
            logger::warn!(
                target: LOGGER,
                "{topic}-{partition} ends at offset {end}, and had reached {next} on the device: \
                 it was restored, repaired or cut short"
            );
        }
        let is_short = lost_point.is_some();
        points.opened(name, is_short)
    }
}
