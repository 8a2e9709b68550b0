//! Opening or making one replica, on another thread than its shard's.
//!
//! Nothing is added to a replica's log here, neither an epoch nor a marker. What it lacks comes
//! from its leader, so a loss only has to be noticed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::broker::control::log_loader::{self, LoadFailure};
use crate::broker::control::strays::{self, Occupant};
use crate::broker::files::checkpoints::{Lines, PartitionKey};
use crate::broker::files::directory::{DirectoryError, sync_directory};
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::offset_copies::Confirmed;
use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::Shared;
use crate::broker::state::replicas::Past;
use crate::disk::plain::PlainDisk;
use crate::disk::{Disk, fs};
use crate::format::journal::PartitionName;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::names::Suffix;
use crate::log::journal::Conflict;
use crate::log::recovery::ReplicaOpening;
use crate::log::{LogSpec, OpenError, Opening, PartitionLog, RecoveryReport};
use crate::shard::losses::LossReport;
use crate::shard::{EngineError, Interruptible, now, writeback_errors};
use crate::units::Offset;

/// A replica that is wanted.
pub(super) struct ReplicaLoader {
    pub shared: Arc<Shared>,
    pub key: PartitionKey,
    pub registration: Registration,
    /// The topic's own configs.
    pub overrides: Overrides,
    pub past: Past,
}

/// What was found.
#[derive(Default)]
pub(super) struct Loaded {
    /// Of its recovery, unless the log is new.
    pub report: Option<RecoveryReport>,
    /// Where it has to be cut before it follows again.
    pub damaged_from: Option<Offset>,
}

type Outcome = Result<(PartitionLog, Loaded), LoadFailure>;

impl ReplicaLoader {
    pub fn run(self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        if let Some(conflict) = self.log_dir().startup_state().conflict(self.name(&spec)) {
            self.give_up(conflict)?;
            return self.run(disk, spec);
        }
        match strays::occupant(self.log_dir().path(), &self.key, Some(spec.topic_id))? {
            Occupant::Own => self.open(disk, spec),
            Occupant::Nothing => self.create(disk, spec),
            Occupant::Stray => self.replace(disk, spec),
        }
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
        tracing::error!("{conflict}; the replica is fetched anew");
        let root = self.log_dir().path();
        if conflict.folder == Some(root.join(format!("{}-{}", self.key.0, self.key.1))) {
            strays::tell(&[strays::put_aside(root, &self.key)?]);
        }
        let path = conflict.file.clone();
        let renamed = fs::rename(&path, path.with_extension("journal-stray"));
        renamed.map_err(|error| DirectoryError::File { path, error })?;
        Ok(sync_directory(root)?)
    }

    fn replace(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        strays::tell(&[strays::put_aside(self.log_dir().path(), &self.key)?]);
        self.create(disk, spec)
    }

    fn create(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        let (log_dir, name) = (self.log_dir(), self.name(&spec));
        let (state, reached) = (log_dir.startup_state(), self.reached(name));
        if self.would_cut_the_others(reached) {
            return Err(must_not_lead("its records"));
        }
        if Offset(0) < reached {
            let (topic, partition) = &self.key;
            tracing::error!(
                "replica {topic}-{partition} had reached offset {reached} and has no log any more; \
                 it is fetched anew"
            );
        }
        if Offset(0) < reached || (self.past != Past::New && self.is_candidate()) {
            self.shared.note_loss();
        }
        // Before the folder has the topic's id, and looks as if it always had.
        state.checkpoints.cut(&log_dir.root, &self.key, Offset(0))?;
        state.points.opened(name, state.points.has(name)).map_err(EngineError::from)?;
        log_dir.root.copies.forget(&self.key, name.topic);
        let log = log_loader::create(disk, PartitionLog::create_replica(spec, now()))?;
        Ok((log, Loaded::default()))
    }

    fn open(&self, disk: &mut PlainDisk, spec: LogSpec) -> Outcome {
        let (log_dir, name, key) = (self.log_dir(), self.name(&spec), &self.key);
        let state = log_dir.startup_state();
        log_loader::refuse_tiered(log_dir, key, &self.overrides)?;
        if self.past == Past::New {
            state.checkpoints.cut(&log_dir.root, key, Offset(0))?;
        }
        let (lines, reached) = (state.checkpoints.lines(key), self.reached(name));
        let confirmed = log_dir.root.copies.confirm((key, name.topic), lines)?;
        // A clean directory must not be left with a replica that is half open.
        let may_stop = self.past == Past::OfLastRun && !state.was_clean;
        let recovered = match may_stop {
            true => {
                let mut disk = Interruptible(disk, &self.shared.is_stopping);
                self.recover(&mut disk, spec.clone(), confirmed)
            }
            false => self.recover(disk, spec.clone(), confirmed),
        };
        let (log, report) = match recovered {
            Ok(recovered) => recovered,
            Err(_) if may_stop && self.shared.is_stopping.load(Ordering::Relaxed) => {
                return Err(LoadFailure::Stopped);
            }
            Err(error @ OpenError::Disk { .. }) => return Err(EngineError::from(error).into()),
            Err(error) if self.has_other_leader() => {
                tracing::error!("replica {}-{} can't be opened: {error}", key.0, key.1);
                return self.replace(disk, spec);
            }
            Err(error) => return Err(format!("{error}; or wait until another broker leads").into()),
        };
        let (end, directory) = (report.log_end, log.directory());
        let committed = state.checkpoints.high_watermark(key).unwrap_or_default();
        if end < committed && self.would_cut_the_others(committed) {
            return Err(must_not_lead(&format!("its committed records from offset {end} on")));
        }
        if end < reached {
            tracing::warn!(
                "replica {}-{} ends at offset {end} and had reached {reached}; it fetches the rest",
                key.0,
                key.1
            );
        }
        let found = self.missing_segments((&log, &report), lines).or_else(|| lost_marker(&report));
        let damaged_from = first_loss(directory, found);
        let is_cut = end < reached || report.is_lossy();
        if is_cut || damaged_from.is_some() {
            self.shared.note_loss();
        }
        let may_be_stale = is_cut || self.past != Past::OfLastRun;
        state
            .points
            .opened(name, may_be_stale && state.points.has(name))
            .map_err(EngineError::from)?;
        state.checkpoints.cut(&log_dir.root, key, end)?;
        Ok((log, Loaded { report: Some(report), damaged_from }))
    }

    fn recover(
        &self,
        disk: &mut dyn Disk,
        spec: LogSpec,
        confirmed: Confirmed,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let (log_dir, key) = (self.log_dir(), &self.key);
        let state = log_dir.startup_state();
        let opening = Opening {
            clean: self.is_clean(),
            recovery_point: state.checkpoints.recovery_point(key),
            log_start: confirmed.log_start,
            leader_epoch_bump: false,
        };
        let replica = ReplicaOpening {
            high_watermark: state.checkpoints.high_watermark(key).unwrap_or_default(),
            is_last_copy: !self.has_other_leader(),
            has_readers: self.past == Past::Failed,
        };
        let points = state.points.found(self.name(&spec));
        if !opening.clean {
            writeback_errors::collect(&spec.directory, opening.recovery_point);
        }
        let (mut log, report) =
            PartitionLog::recover_replica(disk, spec, (opening, &points, replica), now())?;
        log.set_first_dirty(confirmed.first_dirty.filter(|it| *it <= report.log_end));
        let mismatches = confirmed.mismatches.into_iter().chain(log_dir.root.take_mismatches());
        mismatches.for_each(|it| log.note_mismatch(it));
        log.note_rebuilt(&report, opening.clean);
        log_loader::tell(key, &report);
        Ok((log, report))
    }

    /// The offsets of segments that are gone without a hole that recovery could see: the first
    /// ones, or any of a compacted log. Only files that this program wrote last can tell.
    fn missing_segments(
        &self,
        (log, report): (&PartitionLog, &RecoveryReport),
        lines: Lines,
    ) -> Option<Loss> {
        let expected = lines.log_start.filter(|_| lines.is_start_confirmed)?;
        let loss = |to| Loss { from: Some(expected), to: Some(to), ..Loss::default() };
        if self.is_clean() && report.is_uneventful() && log.has_other_segments_than_its_point() {
            return Some(loss(report.active));
        }
        // Retention may have been at it since the last checkpoint. It leaves `.deleted` files,
        // unless their delay is too short for that.
        let interval_ms = self.shared.config.high_watermark_checkpoint_ms;
        let may_have_expired = log.config().file_delete_delay_ms < interval_ms.saturating_mul(2)
            || report.removed.iter().any(|name| name.ends_with(Suffix::Deleted.as_str()));
        let is_lost = expected < report.log_start && (self.is_clean() || !may_have_expired);
        is_lost.then(|| loss(report.log_start))
    }

    /// How far the replica is known to have come.
    fn reached(&self, name: PartitionName) -> Offset {
        let state = self.log_dir().startup_state();
        let point = state.points.found(name).iter().map(|it| it.next).max();
        let checkpoints = &state.checkpoints;
        let line = checkpoints.recovery_point(&self.key).max(checkpoints.high_watermark(&self.key));
        point.max(line).filter(|_| self.past != Past::New).unwrap_or_default()
    }

    /// Whether the controller may elect it without asking what it has.
    fn is_candidate(&self) -> bool {
        let it = &self.registration;
        let ranks = [it.isr(), it.eligible(), it.last_known_eligible()];
        ranks.iter().any(|rank| rank.contains(&self.shared.node))
    }

    /// Whether a log that has lost records would become the leader. The controller falls back on
    /// the last leader even after an unclean stop. No folder is made and no checkpoint is cut then,
    /// so that the next start sees the loss too.
    fn would_cut_the_others(&self, reached: Offset) -> bool {
        let assigned = self.registration.directory_of(self.shared.node);
        let is_lost = Offset(0) < reached || assigned != Some(self.log_dir().id());
        self.past != Past::New
            && is_lost
            && self.is_candidate()
            && !self.has_other_leader()
            && 1 < self.registration.replicas().len()
    }

    /// The node has not fetched with this log in this run, or was out of the ISR when it closed
    /// it. So with a leader elsewhere nobody counts on its records.
    fn has_other_leader(&self) -> bool {
        self.registration.leader().is_some_and(|it| it != self.shared.node)
    }

    fn is_clean(&self) -> bool {
        self.past == Past::OfLastRun && self.log_dir().startup_state().was_clean
    }

    fn name(&self, spec: &LogSpec) -> PartitionName {
        PartitionName { topic: spec.topic_id, partition: self.key.1 }
    }

    fn log_dir(&self) -> &LogDir {
        self.shared.log_dir_of(&self.key.0, self.key.1)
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
    let (kind, from) = (LossKind::Damaged, Some(report.active));
    (!report.lost_markers.is_empty()).then(|| Loss { kind, from, ..Loss::default() })
}

/// Where the first loss begins that is not healed yet, with one that was just found.
fn first_loss(directory: &Path, found: Option<Loss>) -> Option<Offset> {
    let mut report = LossReport::load(directory);
    found.into_iter().for_each(|loss| report.keep_until_healed(loss));
    report.first_offset()
}
