//! Opens or makes a replica of a cluster's member, with the steps of `log_loader`.
//!
//! Nothing is added to a replica's log here, neither a leader epoch nor a transaction marker. A
//! replica gets what it lacks from its leader, so a loss only has to be noticed.
//!
//! An *old copy* is a data directory that was restored to a state before the node's last run. A
//! *stray* is a folder that belongs to none of the node's replicas, and is renamed but never
//! deleted. A replica's [`Past`] says whether its folder is new, from the last run, or has failed.

use std::path::Path;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::log_loader::{self, LogLoader};
use crate::broker::control::strays::{self, Occupant};
use crate::broker::files::checkpoints::Lines;
use crate::broker::files::directory::PartitionKey;
use crate::broker::files::directory::{DirectoryError, folder_in, sync_directory};
use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::replicas::Past;
use crate::config::{Tiering, TopicConfigs};
use crate::disk::plain::PlainDisk;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::names::Suffix;
use crate::format::remote::CATALOG_NAME;
use crate::internals::Recovered;
use crate::internals::fs;
use crate::internals::losses::LossReport;
use crate::log::manager::journal::Conflict;
use crate::log::recovery::ReplicaOpening;
use crate::log::{LogSpec, OpenError, OpenOptions, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::EngineError;
use crate::units::Offset;

const OLD_COPY_ALONE: &str = "the data directory counts as an old copy, and no other broker has \
    this partition. Put the right directory back; or, to serve the records that this one has, \
    stop this broker and run `uringlog cluster accept DIR`";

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
    /// The offset at which the replica has to be truncated before it follows again.
    pub damaged_from: Option<Offset>,
}

/// Whether a replica's durable points, the offsets up to which it is known to have synced, still
/// describe the records that it has.
#[derive(PartialEq, Eq)]
enum Points {
    Valid,
    MaybeStale,
}

type Outcome = Result<(PartitionLog, Loaded), LoadFailure>;

impl ReplicaLoader {
    pub fn run(self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        if let Some(conflict) = self.loader.state().conflict(self.loader.name) {
            self.discard_conflict(conflict)?;
            return self.run(disk, spec);
        }
        let LogLoader { shared, key, past, .. } = &self.loader;
        let occupant = strays::occupant(self.loader.log_dir().path(), key, Some(spec.topic_id))?;
        if *past == Past::New && occupant == Occupant::Nothing {
            shared.clear_old_copy(key);
        }
        if shared.is_old_copy(key) && !self.has_other_leader() {
            let is_alone = self.registration.replicas().len() == 1;
            let reason = if is_alone { OLD_COPY_ALONE.to_owned() } else { old_copy_waits(key) };
            return Err(LoadFailure::Failed(reason));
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
        if !self.shares_bucket || !self.has_other_leader() {
            return Ok(false);
        }
        let loader = &self.loader;
        let missing = log_loader::remote_records(loader.log_dir(), &loader.key, &self.overrides)?;
        Ok(missing.is_some())
    }

    /// Resolves a conflict between a commit journal and the replica's folder. The leader has every
    /// acknowledged record, so both sides of the conflict are renamed as strays.
    fn discard_conflict(&self, conflict: &Conflict) -> Result<(), LoadFailure> {
        if !self.has_other_leader() {
            return Err(format!(
                "{conflict}. If folders are mixed up, put the right one back and restart; or wait \
                 until another broker leads. Without another replica, `uringlog repair DIR --to \
                 DIR.repaired` keeps both sides in a copy"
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

    /// Turns the folder into a stray, and makes an empty log.
    fn replace(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        self.put_aside()?;
        self.create(disk, spec)
    }

    fn put_aside(&self) -> Result<(), LoadFailure> {
        if self.loader.shared.is_old_copy(&self.loader.key) {
            return Err(LoadFailure::Failed(OLD_COPY_IN_THE_WAY.to_owned()));
        }
        let stray = strays::put_aside(self.loader.log_dir().path(), &self.loader.key)?;
        strays::log(&[stray]);
        Ok(())
    }

    fn create(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        let loader = &self.loader;
        let reached = self.reached();
        if self.would_truncate_others(reached) {
            return Err(must_not_lead("its records"));
        }
        let had_records = Offset(0) < reached;
        if had_records {
            let (topic, partition) = &self.loader.key;
            logger::error!(
                "replica {topic}-{partition} had reached offset {reached} and has no log any more; \
                 it is fetched anew"
            );
        }
        if had_records || (loader.past != Past::New && self.is_candidate()) {
            loader.shared.note_loss();
        }

        // The checkpoints are cut first. Once the folder has the topic's id, they would seem to
        // apply to it.
        loader.cut_checkpoints(Offset(0))?;
        self.note_opened(Points::MaybeStale)?;
        let log = loader.create(disk, spec, PartitionLog::create_replica)?;
        Ok((log, Loaded::default()))
    }

    fn open(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        let loader = &self.loader;
        let state = self.loader.state();
        let key = &self.loader.key;
        let (topic, partition) = key;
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
                logger::error!("replica {topic}-{partition} can't be opened: {error}");
                return self.replace(disk, spec);
            }
            Err(error) => return Err(format!("{error}; or wait until another broker leads").into()),
        };
        log.note_rebuilt(&report, self.is_clean());
        log_loader::log_recovery(key, &report);

        let end = report.log_end;
        let committed = self.committed().unwrap_or_default();
        if end < committed && self.would_truncate_others(committed) {
            return Err(must_not_lead(&format!("its committed records from offset {end} on")));
        }
        if end < reached {
            logger::warn!(
                "replica {topic}-{partition} ends at offset {end} and had reached {reached}; it \
                 fetches the rest"
            );
        }

        let new_loss = self
            .missing_segments(&log, &report, lines)
            .or_else(|| lost_marker(&report))
            .or_else(|| self.cut_of_compacted(&log, &report, lines));
        let damaged_from = first_loss(log.directory(), new_loss);
        let is_cut = end < reached || report.is_lossy();
        if is_cut || damaged_from.is_some() {
            loader.shared.note_loss();
        }
        let is_unchanged = !is_cut && loader.past == Past::OfLastRun;
        self.note_opened(if is_unchanged { Points::Valid } else { Points::MaybeStale })?;
        loader.cut_checkpoints(end)?;
        Ok((log, Loaded { report: Some(report), damaged_from }))
    }

    /// Notes that the replica is open, and voids its durable points if they may be stale.
    fn note_opened(&self, validity: Points) -> Result<(), EngineError> {
        let points = &self.loader.state().points;
        let name = self.loader.name;
        let should_void = validity == Points::MaybeStale && points.has(name);
        Ok(points.opened(name, should_void)?)
    }

    /// Detects segments that are gone without leaving a hole that recovery could see: the first
    /// segments, or any segment of a compacted log. This works only if uringlog was the last to
    /// write the files.
    fn missing_segments(
        &self,
        log: &PartitionLog,
        report: &RecoveryReport,
        lines: Lines,
    ) -> Option<Loss> {
        if !lines.is_start_confirmed {
            return None;
        }
        let expected_start = lines.log_start?;
        let loss = |to| Loss { from: Some(expected_start), to: Some(to), ..Loss::default() };
        if self.is_clean() && report.is_uneventful() && log.has_other_segments_than_its_point() {
            return Some(loss(report.active));
        }
        // The start of a tiered log moves without a deleted file, and its catalog shows any gap.
        let tiering = TopicConfigs::new(&self.loader.shared.config).tiering(&self.overrides);
        if log.catalog().is_some() || tiering != Tiering::Off {
            return None;
        }
        // Retention may have deleted segments since the last checkpoint. It leaves `.deleted`
        // files, unless the delay before their removal is too short for that. A log with a size
        // limit has no such delay on a small disk.
        let interval_ms = self.loader.shared.config.high_watermark_checkpoint_ms;
        let has_size_limit = log.config().retention_bytes.is_some();
        let may_have_expired = log.config().file_delete_delay_ms < interval_ms.saturating_mul(2)
            || has_size_limit
            || report.removed.iter().any(|name| name.ends_with(Suffix::Deleted.as_str()));
        let has_lost_records =
            expected_start < report.log_start && (self.is_clean() || !may_have_expired);
        has_lost_records.then(|| loss(report.log_start))
    }

    /// Detects a compacted replica that was truncated at damage. Fetching only the truncated part
    /// is not enough for such a replica, so the returned loss begins at its log start offset.
    ///
    /// An earlier run may have been killed right after it truncated the log. The only sign of that
    /// is a log that ends before its checkpoints.
    fn cut_of_compacted(
        &self,
        log: &PartitionLog,
        report: &RecoveryReport,
        lines: Lines,
    ) -> Option<Loss> {
        let is_compacted = log.is_or_was_compacted() || lines.first_dirty.is_some();
        // `None` is less than any offset, so the log is short only if both offsets are known.
        let is_short = Some(report.log_end) < self.synced().min(self.committed());
        let is_cut = report.cut_at_damage.is_some() || (is_short && self.has_other_leader());
        let has_records = report.log_start < report.log_end;
        if is_compacted && is_cut && has_records {
            Some(damage_from(report.log_start))
        } else {
            None
        }
    }

    /// The highest offset that the replica is known to have reached before this opening.
    fn reached(&self) -> Offset {
        if self.loader.past == Past::New {
            return Offset(0);
        }
        self.synced().max(self.committed()).unwrap_or_default()
    }

    /// The offset up to which the replica is known to have been durable.
    fn synced(&self) -> Option<Offset> {
        let state = self.loader.state();
        let point = state.points.reached(self.loader.name);
        point.max(state.checkpoints.recovery_point(&self.loader.key))
    }

    /// The replica's checkpointed high watermark.
    fn committed(&self) -> Option<Offset> {
        self.loader.state().checkpoints.high_watermark(&self.loader.key)
    }

    /// Whether the controller may elect the replica without asking which records it has.
    fn is_candidate(&self) -> bool {
        let registration = &self.registration;
        let candidate_lists =
            [registration.isr(), registration.eligible(), registration.last_known_eligible()];
        candidate_lists.iter().any(|list| list.contains(&self.loader.shared.node))
    }

    /// Whether a log that has lost records would become the leader, so that the other replicas
    /// would drop those records too. This can happen even after an unclean stop, because the
    /// controller falls back on the last leader.
    ///
    /// If this returns `true`, the caller makes no folder and cuts no checkpoint, so that the next
    /// start sees the loss too.
    fn would_truncate_others(&self, reached: Offset) -> bool {
        let assigned_directory = self.registration.directory_of(self.loader.shared.node);
        // If the replica is assigned to another directory, its records may have been there.
        let has_lost_records =
            Offset(0) < reached || assigned_directory != Some(self.loader.log_dir().id());
        self.loader.past != Past::New
            && has_lost_records
            && self.is_candidate()
            && !self.has_other_leader()
            && 1 < self.registration.replicas().len()
    }

    /// Whether another broker leads. If so, that leader does not rely on this log's records. Either
    /// this node has sent no fetch for the log since it started, or the node was outside the ISR
    /// when it closed the log.
    fn has_other_leader(&self) -> bool {
        self.registration.leader().is_some_and(|leader| leader != self.loader.shared.node)
    }

    fn is_clean(&self) -> bool {
        self.loader.past == Past::OfLastRun && self.loader.state().was_clean
    }
}

fn must_not_lead(lost: &str) -> LoadFailure {
    let reason = format!(
        "{lost} are gone, and the other replicas would drop theirs if it were elected; start the \
         other replicas' brokers and wait for another leader. An unclean election is the last \
         resort, and can lose acknowledged records"
    );
    LoadFailure::Failed(reason)
}

/// Detects that damage has destroyed a transaction marker, in the part of the last segment that
/// recovery has trusted.
fn lost_marker(report: &RecoveryReport) -> Option<Loss> {
    if report.lost_markers.is_empty() { None } else { Some(damage_from(report.active)) }
}

fn damage_from(offset: Offset) -> Loss {
    Loss { kind: LossKind::Damaged, from: Some(offset), ..Loss::default() }
}

/// Adds `new_loss` to the folder's loss report. Returns the start of the first loss that is not
/// healed yet.
fn first_loss(directory: &Path, new_loss: Option<Loss>) -> Option<Offset> {
    let mut report = LossReport::load(directory);
    if let Some(loss) = new_loss {
        report.keep_until_healed(loss);
    }
    report.first_offset()
}

/// The reason why a replica of an old copy waits, although other brokers have the partition.
fn old_copy_waits((topic, partition): &PartitionKey) -> String {
    format!(
        "the data directory is an old copy, so this replica waits to catch up with another broker. \
         Start the other replicas' brokers; if none is elected, run `uringlog cluster elect \
         --unclean --topic={topic} --partition {partition}`, which loses what the new leader \
         lacks. To serve the old records and lose the later ones, stop this broker and run \
         `uringlog cluster accept DIR`"
    )
}
