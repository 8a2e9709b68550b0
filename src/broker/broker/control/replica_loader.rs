//! How a cluster's member opens or makes a replica, from the steps of `log_loader`.
//!
//! Nothing is added to a replica's log here, neither an epoch nor a marker. What it lacks comes
//! from its leader, so a loss only has to be noticed.

use std::path::Path;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::log_loader::{self, LogLoader, Recovered};
use crate::broker::control::strays::{self, Occupant};
use crate::broker::files::checkpoints::Lines;
use crate::broker::files::directory::{DirectoryError, folder_in, sync_directory};
use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::replicas::Past;
use crate::config::{Tiering, TopicConfigs};
use crate::disk::plain::PlainDisk;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::names::Suffix;
use crate::format::remote::CATALOG_NAME;
use crate::internals::fs;
use crate::internals::losses::LossReport;
use crate::log::journal::Conflict;
use crate::log::recovery::ReplicaOpening;
use crate::log::{LogSpec, OpenError, OpenOptions, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::EngineError;
use crate::units::Offset;

const OLD_COPY_MUST_NOT_LEAD: &str = "the data directory is an old copy, so this replica waits to \
    catch up with another broker. Start the other replicas' brokers; if none is elected, run \
    `uringlog cluster elect --unclean --topic NAME`, which loses what the new leader lacks. To \
    serve the old records and lose the later ones, stop this broker and run `uringlog cluster \
    accept` on its directory";

const OLD_COPY_ALONE: &str = "the data directory counts as an old copy, and no other broker has \
    this partition. Put the right directory back; or, to serve the records that this one has, \
    stop this broker and run `uringlog cluster accept` on its directory";

const OLD_COPY_IN_THE_WAY: &str = "the data directory is an old copy, and the folder of this name \
    is unusable or another topic's; move the folder out of the directory, and the replica is \
    fetched anew";

/// Opens or makes one replica.
pub(super) struct ReplicaLoader {
    pub loader: LogLoader,
    pub registration: Registration,
    /// The topic's own configs.
    pub overrides: Overrides,
    /// Whether the leader uses this broker's bucket.
    pub shares_bucket: bool,
}

/// The state in which a replica was found.
#[derive(Default)]
pub(super) struct Loaded {
    /// The report of the log's recovery; `None` for a new log.
    pub report: Option<RecoveryReport>,
    /// Where it has to be cut before it follows again.
    pub damaged_from: Option<Offset>,
}

type Outcome = Result<(PartitionLog, Loaded), LoadFailure>;

impl ReplicaLoader {
    pub fn run(self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        if let Some(conflict) = self.loader.state().conflict(self.loader.name) {
            self.give_up(conflict)?;
            return self.run(disk, spec);
        }
        let LogLoader { shared, key, past, .. } = &self.loader;
        let occupant = strays::occupant(self.loader.log_dir().path(), key, Some(spec.topic_id))?;
        if (*past, occupant) == (Past::New, Occupant::Nothing) {
            shared.clear_old_copy(key);
        }
        if shared.is_old_copy(key) && !self.has_other_leader() {
            let is_alone = self.registration.replicas().len() == 1;
            return Err(if is_alone { OLD_COPY_ALONE } else { OLD_COPY_MUST_NOT_LEAD }
                .to_owned()
                .into());
        }
        match occupant {
            Occupant::Own if self.can_replace_lost_catalog()? => {
                let (topic, partition) = key;
                logger::error!(
                    "replica {topic}-{partition} lacks {CATALOG_NAME}, and is fetched anew"
                );
                self.replace(disk, spec)
            }
            Occupant::Own => self.open(disk, spec),
            Occupant::Nothing => self.create(disk, spec),
            Occupant::Stray => self.replace(disk, spec),
        }
    }

    /// Whether the folder lacks its first records, and the leader and the bucket have them.
    fn can_replace_lost_catalog(&self) -> Result<bool, LoadFailure> {
        let log_dir = self.loader.log_dir();
        let key = &self.loader.key;
        Ok(self.shares_bucket
            && self.has_other_leader()
            && log_loader::remote_records(log_dir, key, &self.overrides)?.is_some())
    }

    /// The leader has every acknowledged record, so both sides of a conflict become strays.
    fn give_up(&self, conflict: &Conflict) -> Result<(), LoadFailure> {
        if !self.has_other_leader() {
            return Err(format!(
                "{conflict}. If folders are mixed up, put the right one back and restart; or wait \
                 until another broker leads. Without another replica, `uringlog repair DIR --to \
                 COPY` keeps both sides in a copy"
            )
            .into());
        }
        logger::error!("{conflict}; the replica is fetched anew");
        let root = self.loader.log_dir().path();
        if conflict.folder == Some(folder_in(root, &self.loader.key)) {
            self.put_aside()?;
        }
        let path = conflict.file.clone();
        let renamed = fs::rename(&path, path.with_extension("journal-stray"));
        renamed.map_err(|error| DirectoryError::File { path, error })?;
        Ok(sync_directory(root)?)
    }

    fn replace(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        self.put_aside()?;
        self.create(disk, spec)
    }

    fn put_aside(&self) -> Result<(), LoadFailure> {
        if self.loader.shared.is_old_copy(&self.loader.key) {
            return Err(OLD_COPY_IN_THE_WAY.to_owned().into());
        }
        strays::tell(&[strays::put_aside(self.loader.log_dir().path(), &self.loader.key)?]);
        Ok(())
    }

    fn create(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        let loader = &self.loader;
        let reached = self.reached();
        if self.would_cut_the_others(reached) {
            return Err(must_not_lead("its records"));
        }
        if Offset(0) < reached {
            let (topic, partition) = &self.loader.key;
            logger::error!(
                "replica {topic}-{partition} had reached offset {reached} and has no log any more; \
                 it is fetched anew"
            );
        }
        if Offset(0) < reached || (self.loader.past != Past::New && self.is_candidate()) {
            loader.shared.note_loss();
        }
        // Before the folder has the topic's id, and looks as if it always had.
        loader.cut_checkpoints(Offset(0))?;
        self.note_opened(true)?;
        Ok((loader.create(disk, spec, PartitionLog::create_replica)?, Loaded::default()))
    }

    fn open(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        let loader = &self.loader;
        let state = self.loader.state();
        let key = &self.loader.key;
        loader.refuse_tiered(&self.overrides)?;
        let reached = self.reached();
        let (lines, confirmed) = loader.confirm()?;
        let replica = Some(ReplicaOpening {
            high_watermark: self.committed().unwrap_or_default(),
            is_last_copy: !self.has_other_leader(),
            has_readers: loader.past == Past::Failed,
            first_dirty: confirmed.first_dirty,
        });
        let points = state.points.found(loader.name);
        let options = |opening| OpenOptions { replica, ..OpenOptions::at(opening, &points) };
        let recovered = loader.interruptible(disk, |disk| {
            loader.recover(disk, spec.clone(), self.is_clean(), confirmed, options)
        });
        let Recovered { mut log, report, .. } = match recovered {
            Ok(recovered) => recovered,
            Err(_) if loader.is_interrupted() => return Err(LoadFailure::Stopped),
            Err(error @ OpenError::Disk { .. }) => return Err(EngineError::from(error).into()),
            Err(error) if self.has_other_leader() => {
                logger::error!("replica {}-{} can't be opened: {error}", key.0, key.1);
                return self.replace(disk, spec);
            }
            Err(error) => return Err(format!("{error}; or wait until another broker leads").into()),
        };
        log.note_rebuilt(&report, self.is_clean());
        log_loader::tell(key, &report);
        let end = report.log_end;
        let directory = log.directory();
        let committed = self.committed().unwrap_or_default();
        if end < committed && self.would_cut_the_others(committed) {
            return Err(must_not_lead(&format!("its committed records from offset {end} on")));
        }
        if end < reached {
            logger::warn!(
                "replica {}-{} ends at offset {end} and had reached {reached}; it fetches the rest",
                key.0,
                key.1
            );
        }
        let found = self.missing_segments(&log, &report, lines).or_else(|| lost_marker(&report));
        let found = found.or_else(|| self.cut_of_compacted(&log, &report, lines));
        let damaged_from = first_loss(directory, found);
        let is_cut = end < reached || report.is_lossy();
        if is_cut || damaged_from.is_some() {
            loader.shared.note_loss();
        }
        self.note_opened(is_cut || loader.past != Past::OfLastRun)?;
        loader.cut_checkpoints(end)?;
        Ok((log, Loaded { report: Some(report), damaged_from }))
    }

    /// Voids the replica's durable points if they may be about other records than it has now.
    fn note_opened(&self, may_be_stale: bool) -> Result<(), EngineError> {
        let points = &self.loader.state().points;
        let name = self.loader.name;
        Ok(points.opened(name, may_be_stale && points.has(name))?)
    }

    /// The offsets of segments that are gone without a hole that recovery could see: the first
    /// ones, or any of a compacted log. Only files that this program wrote last can tell.
    fn missing_segments(
        &self,
        log: &PartitionLog,
        report: &RecoveryReport,
        lines: Lines,
    ) -> Option<Loss> {
        let expected = lines.log_start.filter(|_| lines.is_start_confirmed)?;
        let loss = |to| Loss { from: Some(expected), to: Some(to), ..Loss::default() };
        if self.is_clean() && report.is_uneventful() && log.has_other_segments_than_its_point() {
            return Some(loss(report.active));
        }
        // The start of a tiered log moves without a deleted file, and its catalog shows any gap.
        let tiering = TopicConfigs::new(&self.loader.shared.config).tiering(&self.overrides);
        if log.catalog().is_some() || tiering != Tiering::Off {
            return None;
        }
        // Retention may have been at it since the last checkpoint. It leaves `.deleted` files,
        // unless their delay is too short for that.
        let interval_ms = self.loader.shared.config.high_watermark_checkpoint_ms;
        let may_have_expired = log.config().file_delete_delay_ms < interval_ms.saturating_mul(2)
            || report.removed.iter().any(|name| name.ends_with(Suffix::Deleted.as_str()));
        let is_lost = expected < report.log_start && (self.is_clean() || !may_have_expired);
        is_lost.then(|| loss(report.log_start))
    }

    /// Recovery only cuts at damage, and a compacted replica has to be healed from its start. If
    /// the previous start was killed after its cut, only the checkpoints still show that cut.
    fn cut_of_compacted(
        &self,
        log: &PartitionLog,
        report: &RecoveryReport,
        lines: Lines,
    ) -> Option<Loss> {
        let is_compacted = log.is_or_was_compacted() || lines.first_dirty.is_some();
        let is_short = Some(report.log_end) < self.synced().min(self.committed());
        let is_cut = report.cut_at_damage.is_some() || (is_short && self.has_other_leader());
        let kind = LossKind::Damaged;
        let from = Some(report.log_start);
        (is_compacted && is_cut && report.log_start < report.log_end).then(|| Loss {
            kind,
            from,
            ..Loss::default()
        })
    }

    /// How far the replica is known to have come.
    fn reached(&self) -> Offset {
        let reached = self.synced().max(self.committed());
        reached.filter(|_| self.loader.past != Past::New).unwrap_or_default()
    }

    fn synced(&self) -> Option<Offset> {
        let state = self.loader.state();
        let point = state.points.reached(self.loader.name);
        point.max(state.checkpoints.recovery_point(&self.loader.key))
    }

    fn committed(&self) -> Option<Offset> {
        self.loader.state().checkpoints.high_watermark(&self.loader.key)
    }

    /// Whether the controller may elect it without asking what it has.
    fn is_candidate(&self) -> bool {
        let it = &self.registration;
        let ranks = [it.isr(), it.eligible(), it.last_known_eligible()];
        ranks.iter().any(|rank| rank.contains(&self.loader.shared.node))
    }

    /// Whether a log that has lost records would become the leader. The controller falls back on
    /// the last leader even after an unclean stop. No folder is made and no checkpoint is cut then,
    /// so that the next start sees the loss too.
    fn would_cut_the_others(&self, reached: Offset) -> bool {
        let assigned = self.registration.directory_of(self.loader.shared.node);
        let is_lost = Offset(0) < reached || assigned != Some(self.loader.log_dir().id());
        self.loader.past != Past::New
            && is_lost
            && self.is_candidate()
            && !self.has_other_leader()
            && 1 < self.registration.replicas().len()
    }

    /// The node has not fetched with this log in this run, or was out of the ISR when it closed
    /// it. So with a leader elsewhere nobody counts on its records.
    fn has_other_leader(&self) -> bool {
        self.registration.leader().is_some_and(|it| it != self.loader.shared.node)
    }

    fn is_clean(&self) -> bool {
        self.loader.past == Past::OfLastRun && self.loader.state().was_clean
    }
}

fn must_not_lead(lost: &str) -> LoadFailure {
    let why = format!(
        "{lost} are gone, and the other replicas would drop theirs if it were elected; start the \
         other replicas' brokers and wait for another leader. An unclean election is the last \
         resort, and can lose acknowledged records"
    );
    why.into()
}

/// Damage in the part of the last segment that recovery has trusted, if it has taken a marker.
fn lost_marker(report: &RecoveryReport) -> Option<Loss> {
    let kind = LossKind::Damaged;
    let from = Some(report.active);
    (!report.lost_markers.is_empty()).then(|| Loss { kind, from, ..Loss::default() })
}

/// Where the first loss begins that is not healed yet, with one that was just found.
fn first_loss(directory: &Path, found: Option<Loss>) -> Option<Offset> {
    let mut report = LossReport::load(directory);
    found.into_iter().for_each(|loss| report.keep_until_healed(loss));
    report.first_offset()
}
