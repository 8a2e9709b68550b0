//! Opens or makes a partition of a standalone server, with the steps of `log_loader`.
//!
//! Such a server has no leader from which it could fetch lost records. So the loader reports lost
//! records, ends the transactions whose markers are lost, and raises the leader epoch, by which
//! consumers notice a loss. If the log has lost its end, the loader records that cut.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::broker::control::leftovers::{self, Arrival};
use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::log_loader::{self, LogLoader};
use crate::broker::control::tiered_losses;
use crate::broker::coordinators::Kind;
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
use crate::units::{LeaderEpoch, Offset, Timestamp};

const LOGGER: &str = "uringlog::broker::control::log_loader";

/// The time at which the clock gives leader epoch 0: the beginning of 2026.
const EPOCH_ORIGIN: Timestamp = Timestamp(1_767_225_600_000);
/// A clock that gives a higher leader epoch is taken to be wrong.
const CLOCK_EPOCH_MAX: i32 = i32::MAX / 2;
/// The leader epochs that a restore skips if the clock is wrong.
const SKIPPED_EPOCHS: i32 = 1000;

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
    /// Whether the log may have lost its end, so that new records reuse offsets.
    is_cut: bool,
}

type Loaded = (PartitionLog, Findings);

impl StandaloneLoader {
    pub fn run(self, disk: &mut PlainDisk, mut spec: LogSpec) -> Result<Loaded, LoadFailure> {
        let loader = &self.loader;
        let image = &self.image;
        let is_old = self.is_old();
        if is_old && loader.state().unclean_shutdown.is_restored {
            spec.leader_epoch = epoch_after_restore(spec.leader_epoch, now());
        }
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
                Ok((log, Findings { report: None, tally, is_cut: is_old }))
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
            // The cut is recorded first, because the steps after it remove the evidence.
            let is_short = self.is_short_of_points(&log);
            if findings.is_cut || is_short {
                self.record_cut(&log);
            }
            loader.state().points.opened(loader.name, is_short)?;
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

        // A loss that `repair` has found counts too. The metadata does not have its epoch yet.
        let is_loss_new = self.recorded_epoch().is_some_and(|epoch| losses.has_cut_since(epoch));
        let is_cut = self.is_old() && (is_loss_new || recovered.may_lack_writes(last_stop));
        recovered.lead(last_stop, &losses);
        let findings = Findings { report: Some(recovered.report), tally: losses.tally(), is_cut };
        Ok((recovered.log, findings))
    }

    /// The partition's leader epoch according to the metadata.
    fn recorded_epoch(&self) -> Option<LeaderEpoch> {
        let name = self.loader.name;
        self.image.topic_by_id(name.topic)?.leader_epoch(name.partition)
    }

    fn record_cut(&self, log: &PartitionLog) {
        let has_groups = self.image.topic(Kind::Groups.topic_name()).is_some();
        if has_groups {
            let loader = &self.loader;
            loader.shared.cuts.add(loader.name, log.cursors().log_end, &loader.log_dir().reserve);
        }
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

    /// Whether the log ends before an offset that it had made durable. If so, this warns.
    fn is_short_of_points(&self, log: &PartitionLog) -> bool {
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
        lost_point.is_some()
    }
}

/// Returns a leader epoch above all that clients may have seen since the backup. Running consumers
/// then notice where the log was cut, and no client takes the metadata for outdated. The epoch is
/// the clock's second, so that it also exceeds those of an earlier restore of the same backup.
fn epoch_after_restore(restored: LeaderEpoch, now: Timestamp) -> LeaderEpoch {
    match i32::try_from((now.0 - EPOCH_ORIGIN.0) / 1000) {
        Ok(second) if restored.0 < second && second <= CLOCK_EPOCH_MAX => LeaderEpoch(second),
        Ok(_) | Err(_) => LeaderEpoch(restored.0.saturating_add(SKIPPED_EPOCHS)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_raises_the_epoch_whatever_the_clock_says() {
        let check = |restored, seconds: i64, expected| {
            let now = Timestamp(EPOCH_ORIGIN.0 + seconds * 1000);
            assert_eq!(epoch_after_restore(LeaderEpoch(restored), now), LeaderEpoch(expected));
        };
        check(3, 40_000_000, 40_000_000);
        check(40_000_000, 40_000_000, 40_001_000);
        check(3, -1_767_225_600, 1003);
        check(3, 2_000_000_000, 1003);
        check(3, 9_000_000_000, 1003);
    }
}
