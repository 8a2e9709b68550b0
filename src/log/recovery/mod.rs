//! Opening a log: from whatever a clean stop, a kill or a power cut left to a log that serves.
//!
//! Straight-line code over the [`Disk`] trait: it must read before it can decide, and at start-up
//! blocking is fine. Every step may be its last (the power may go again) and may be repeated.
//!
//! Each retained segment is either trusted (sealed, synced before the recovery point) or walked:
//! its batch headers are read, which rebuilds leader epochs and both indexes, and from where the
//! data may not be durable the checksums are computed, too. The state of producers comes from the
//! newest snapshot and the headers behind it. With a durable point that holds, both begin there.
//!
//! - A torn tail, with nothing valid behind it, is cut off. Of whatever else is cut a copy is kept.
//! - A file that has a segment's name and is none keeps the log from opening, and is not touched.
//! - Damage with valid batches behind it costs only itself: it is copied to
//!   `NNNNNNNNNNNNNNNNNNNN.log.quarantine` (named by the first offset that is lost; Kafka ignores
//!   such files), and the batches behind it become a segment of their own. Kafka would cut off all
//!   of it and every later segment.
//! - Transaction markers that damage has taken are written again.
//! - The exception: in the device tier, a hole in the last segment that was never synced. What
//!   stands behind it was never acknowledged, so the log ends at the hole, and its bytes are kept
//!   aside.

mod directory;

pub(in crate::log) mod strangers;

mod checkpoint_validation;

mod deferral;

mod epochs;

mod producers;

mod recent_batches;

pub(in crate::log) mod files;

mod report;

mod search;

mod formats;

mod segments;

mod indexes;

mod repair;

mod last_batch;

pub(in crate::log) mod walk;

mod adoption;

mod losses;

mod overlap;

mod scrub;

mod transactions;

mod uncommitted;

mod cut;

mod replica;

mod truncation;

use std::collections::VecDeque;
use std::sync::Arc;

pub use losses::Evidence;
pub(crate) use repair::QUARANTINE_SUFFIX;
pub(in crate::log) use repair::free_quarantine_name;
pub use replica::ReplicaOpening;
pub use report::{Damage, Gap, OpenError, RecoveryReport, Truncated};
pub use scrub::{Observer, Scrub};
pub use strangers::{has_records, is_bare, packed_segments};
pub use transactions::{
    Basis, Confirmation, CoordinatorLog, Decision, EndLoss, LostMarker, OpenTransactions, Question,
    ReportDoubts, Tracker, TxnIndexCheck,
};
pub(super) use truncation::KeptPart;
pub use truncation::{CutError, TruncatedLog, TruncationJob};

use super::config::Durability;
use super::cursors::Cursors;
use super::epochs::LeaderEpochs;
use super::housekeeping::EPOCHS_NAME;
use super::lifecycle::LogParts;
use super::mismatches::Mismatch;
use super::partition::{Cause, FileName, LogSpec, LogState, PartitionLog, Target};
use super::roll;
use super::segment::{ActiveSegment, Beginning, Extras, Found, IndexBytes, Largest, SegmentFiles};
use crate::disk::{Disk, DiskError, Listed, Step, errors};
use crate::format::durable_points::{Prefix, RecoveryCheckpoint};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::partition_metadata;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, TopicId};
use checkpoint_validation::Proven;
use directory::Directory;
use files::Files;
use producers::{Rebuild, Recovered, Span};
use segments::{Examination, Examined};
use walk::Rebuilt;

/// Small files are read whole only up to this length; a longer one is no file of ours.
const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// Who knows of lost markers, and who is told if nobody does.
type Coordinated<'a> = (&'a CoordinatorLog, ReportDoubts);

/// What is known of a log from outside its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Opening {
    /// Whether the log directory has a clean-shutdown marker.
    pub clean: bool,
    /// From `recovery-point-offset-checkpoint`.
    pub recovery_point: Option<Offset>,
    /// From `log-start-offset-checkpoint`.
    pub log_start: Option<Offset>,
    /// Raises the leader epoch by one when something was lost, so that clients that saw it notice.
    pub leader_epoch_bump: bool,
}

impl Opening {
    /// Without a clean marker or a line in the checkpoint files.
    pub(crate) const UNKNOWN: Opening =
        Opening { clean: false, recovery_point: None, log_start: None, leader_epoch_bump: false };
}

/// What a recovery begins with.
struct Start {
    /// How many file numbers were given before.
    files: u32,
    /// Nothing at or behind it is kept.
    limit: Offset,
    /// Whether a tail may be left to a sync in the background.
    may_defer: bool,
    /// No hole before it is a write that a crash lost. Unlike a recovery point it spares no check.
    synced: Offset,
    /// Whether `partition.metadata` was found with a wrong byte.
    is_id_damaged: bool,
    /// `None` for a standalone log.
    replica: Option<ReplicaOpening>,
}

impl Start {
    /// For all of a log, when only its [`Opening`] is known.
    const PLAIN: Start = Start {
        files: 0,
        limit: Offset::MAX,
        may_defer: false,
        synced: Offset(0),
        is_id_damaged: false,
        replica: None,
    };
}

impl PartitionLog {
    /// Opens a partition's log, recovering what has to be. The caller follows up with
    /// [`PartitionLog::become_leader`], as Kafka does.
    ///
    /// # Errors
    /// [`OpenError`]; opening again repeats what wasn't finished.
    pub fn open(
        disk: &mut dyn Disk,
        spec: LogSpec,
        how: Opening,
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        PartitionLog::open_synced(disk, spec, (how, Offset(0)), now)
    }

    /// The same for a log of unknown past: any batch may be damaged, and any was acknowledged.
    pub(crate) fn salvage(
        disk: &mut dyn Disk,
        spec: LogSpec,
        coordinator: Option<Coordinated<'_>>,
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        (files.coordinator, files.report_doubts) = coordinator.unzip();
        let start = Start { synced: Offset::MAX, ..Start::PLAIN };
        Recovery { spec, how: Opening::UNKNOWN, now, start, points: &[] }.run(&mut files)
    }

    /// The same for a log that was once on the device up to `synced`.
    pub(crate) fn open_synced(
        disk: &mut dyn Disk,
        spec: LogSpec,
        (how, synced): (Opening, Offset),
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        let start = Start { synced, ..Start::PLAIN };
        Recovery { spec, how, now, start, points: &[] }.run(&mut files)
    }

    /// Opens it, reading only what lies behind the first of these points that the files bear out.
    /// In the page-cache tier it may be left to a background sync.
    ///
    /// # Errors
    /// As [`PartitionLog::open`].
    pub fn open_at(
        disk: &mut dyn Disk,
        spec: LogSpec,
        (how, points): (Opening, &[Arc<RecoveryCheckpoint>]),
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        PartitionLog::open_coordinated(disk, spec, (how, points, None), now)
    }

    /// The same where a coordinator's log may know the transaction markers that are lost.
    pub(crate) fn open_coordinated(
        disk: &mut dyn Disk,
        spec: LogSpec,
        (how, points, coordinator): (Opening, &[Arc<RecoveryCheckpoint>], Option<Coordinated<'_>>),
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        (files.coordinator, files.report_doubts) = coordinator.unzip();
        Recovery { spec, how, now, start: Start::PLAIN, points }.run_deferring(&mut files)
    }

    /// [`PartitionLog::recover_replica`] with [`ReplicaOpening::new`] of this high watermark.
    ///
    /// # Errors
    /// As [`PartitionLog::open`].
    pub fn open_replica(
        disk: &mut dyn Disk,
        spec: LogSpec,
        (how, points, high_watermark): (Opening, &[Arc<RecoveryCheckpoint>], Offset),
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let replica = ReplicaOpening::new(high_watermark);
        PartitionLog::recover_replica(disk, spec, (how, points, replica), now)
    }

    /// Brings a read-only log back into service, once there may be room again: everything behind
    /// the log end, which was never acknowledged, is cut off, and the state in memory is rebuilt
    /// from the files. On failure the log stays as it is, but for a failed sync: that takes it
    /// offline.
    ///
    /// # Errors
    /// [`OpenError`]; with [`DiskError::NoSpace`] there is still no room.
    ///
    /// # Panics
    /// When the log isn't read-only, and while a plan of it is in flight.
    pub fn resume(
        &mut self,
        disk: &mut dyn Disk,
        now: Timestamp,
    ) -> Result<RecoveryReport, OpenError> {
        assert!(matches!(self.state, LogState::ReadOnly(_)), "there is nothing to resume");
        assert!(!self.is_in_flight(), "a plan is still under way");
        assert!(!self.awaits_abort(), "the journal would bring back what failed");
        let what = || "write the cached records".to_owned();
        self.write_out_now(disk).map_err(|error| OpenError::Disk { what: what(), error })?;
        let cursors = self.cursors;
        let how = Opening {
            clean: false,
            // Not what was synced since: segments that were sealed meanwhile lack their flush.
            recovery_point: Some(cursors.recovery_point),
            log_start: Some(cursors.log_start),
            leader_epoch_bump: false,
        };
        let start = Start {
            files: self.files,
            limit: cursors.log_end,
            synced: cursors.log_end,
            replica: self.is_replica().then(|| ReplicaOpening::in_service(cursors.high_watermark)),
            ..Start::PLAIN
        };
        let points = self.checkpoints.last.as_slice();
        let recovery = Recovery { spec: self.spec(), how, now, start, points };
        let mut files = Files::new(disk, self.directory.clone(), self.number);
        let (log, report) = match recovery.run(&mut files) {
            Ok(opened) => opened,
            Err(error) => {
                if let (OpenError::Disk { error, .. }, true) = (&error, files.has_failed_sync) {
                    let (file, error) = (FileName::Other, *error);
                    self.state = LogState::Offline(Cause::Sync { file, error });
                } else if let Some(cut) = files.damage {
                    // A replica is cut at its damage only when it is opened anew.
                    let (file, error) = (FileName::Segment(cut.segment), errors::input_output());
                    self.state = LogState::Offline(Cause::Write { file, error });
                }
                return Err(error);
            }
        };
        let before = std::mem::replace(self, log);
        for file in before.open_files() {
            // Nothing depends on it: the new numbers stand for the same files.
            let tag = self.tag(crate::disk::Lane::Housekeeping, 0);
            let steps = crate::disk::plan::Steps::from_iter([Step::Close { file }]);
            disk.run(crate::disk::Plan { tag, steps });
        }
        self.inherit_record(&before);
        self.cache.is_write_through = before.cache.is_write_through;
        self.inherit_corrupt_ranges(&before);
        self.inherit_index_trust(&before);
        self.inherit_txn_indexes(&before);
        self.inherit_mismatches(&before);
        self.set_first_dirty(before.first_dirty());
        self.inherit_leadership(&before);
        self.epochs = before.epochs;
        self.epochs.truncate_from_end(self.cursors.log_end);
        if self.leadership().is_some() {
            self.become_leader(before.leader_epoch, now);
        }
        self.housekeeping.has_new_epochs = true;
        Ok(report)
    }

    pub(super) fn spec(&self) -> LogSpec {
        LogSpec {
            number: self.number,
            directory: self.directory.clone(),
            topic_id: self.topic_id,
            config: self.config.clone(),
            leader_epoch: self.leader_epoch,
            jitter_seed: self.jitter_seed,
        }
    }
}

struct Recovery<'a> {
    points: &'a [Arc<RecoveryCheckpoint>],
    spec: LogSpec,
    how: Opening,
    now: Timestamp,
    start: Start,
}

impl Recovery<'_> {
    /// In the page-cache tier the tail may be left to a background sync.
    fn run_deferring(
        self,
        files: &mut Files<'_>,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let may_defer = !self.how.clean && self.spec.config.durability() == Durability::PageCache;
        let mut open = |may_defer| {
            let start = Start { files: files.count, may_defer, ..self.start };
            let opened = Recovery { spec: self.spec.clone(), start, ..self }.run(files);
            (opened, files.has_failed_sync)
        };
        match open(may_defer) {
            // Writing a tail back takes space where a file system never writes in place.
            (Err(OpenError::Disk { error: DiskError::NoSpace, .. }), false) if may_defer => {
                open(false).0
            }
            (opened, _) => opened,
        }
    }

    fn run(self, files: &mut Files<'_>) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        files.count = self.start.files;
        let high_watermark = self.start.replica.map(|it| it.high_watermark);
        let opened = self.recover(files).and_then(|(mut log, report)| {
            high_watermark.map_or(Ok(()), |offset| log.replicate_from(files, offset))?;
            Ok((log, report))
        });
        if opened.is_err() {
            files.abandon();
        }
        opened
    }

    fn recover(
        mut self,
        files: &mut Files<'_>,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let (mut report, listed) = (RecoveryReport::default(), files.list()?);
        report.strangers = strangers::among(&listed)?;
        let has_id = self.has_topic_id(files, &listed)?;
        let directory = Directory::tidy(files, &listed, &mut report)?;
        let on_disk = read_epochs(files, &directory)?;
        report.epochs_rebuilt = on_disk.is_none();
        let mut rebuilt = Rebuilt::new(on_disk.clone().unwrap_or_default());
        let (snapshots, mut txn_indexes) = (directory.snapshots.clone(), directory.txn_indexes());
        let proven = self.prove(files, &directory, on_disk.as_ref())?;
        self.raise_synced(files, &directory)?;
        let (proven, recovered) = (proven.as_ref(), self.recovered(&directory));
        let deferred = self.deferred_tail(files, &directory, proven)?;
        let known = (directory, proven, deferred.is_some());
        let mut examined = self.examine(files, known, &mut report, &mut rebuilt)?;
        txn_indexes.extend(rebuilt.split_txn_indexes);
        if !has_id {
            write_topic_id(files, self.spec.topic_id)?;
        }
        let wanted = self.how.log_start.unwrap_or(Offset(0));
        let last = self.last_segment(files, &mut report, &mut examined, wanted)?;
        let (base, found, log_end) = last;
        let log_start = wanted.max(examined.sealed.first().map_or(base, |first| first.base));
        let mut spans: Vec<Span> = examined.sealed.iter().map(Span::of).collect();
        spans.push(Span { base, end: log_end, bytes: found.size });
        let rebuild = Rebuild {
            files,
            report: &mut report,
            spans: &spans,
            log_start,
            recovered,
            proven,
            is_deferred: deferred.is_some(),
            now: self.now,
            expiration_ms: self.spec.config.producer_expiration_ms,
        };
        let known = rebuild.run_confirmed(snapshots, &txn_indexes, rebuilt.has_transactions)?;
        examined.sealed.iter_mut().for_each(|it| it.extras = known.extras(it.base));
        let txn_index = known.aborted_files.get(&base).copied().unwrap_or_default();
        let found = Found { extras: known.extras(base), txn_index, ..found };
        let active = self.open_active(files, (base, found), proven)?;
        // Otherwise the names are durable, or will be with the deferred sync.
        if !(self.how.clean || deferred.is_some()) || !report.is_uneventful() {
            files.sync_directory()?;
        }
        report.segments = examined.sealed.len() + 1;
        (report.log_start, report.active, report.log_end) = (log_start, base, log_end);
        rebuilt.epochs.truncate_from_end(log_end);
        // As Kafka: by what is known of the start, not by the first segment that is there.
        rebuilt.epochs.truncate_from_start(wanted);
        let parts = LogParts {
            cursors: Cursors::recovered(log_start, log_end, self.recovery_point(&report)),
            sealed: VecDeque::from(examined.sealed),
            end: end_of(&active, log_end),
            active,
            producers: known.producers,
            aborted: known.aborted,
            snapshot: known.snapshots.last().copied(),
            epochs: rebuilt.epochs,
            files: files.count,
            now: self.now,
        };
        let mut log = self.assemble(parts, (proven, deferred), &report);
        log.housekeeping.has_new_epochs = on_disk.as_ref() != Some(&log.epochs);
        rebuilt.mismatches.into_iter().for_each(|it| log.note_mismatch(it));
        Ok((log, report))
    }

    fn assemble(
        self,
        parts: LogParts,
        (proven, deferred): (Option<&Proven>, Option<Target>),
        report: &RecoveryReport,
    ) -> PartitionLog {
        let mut log = PartitionLog::assemble(self.spec, parts);
        if let Some(proven) = proven {
            log.opened_at(proven.point.clone());
        }
        if let Some(from) = deferred {
            log.has_only_synced(from);
        }
        if self.start.is_id_damaged {
            let finding = "had a wrong byte, and is written anew".to_owned();
            log.note_mismatch(Mismatch { file: partition_metadata::FILE_NAME.to_owned(), finding });
        }
        report.txn_indexes_rebuilt.iter().for_each(|base| log.note_txn_index(*base, Ok(())));
        if self.how.leader_epoch_bump && report.is_lossy() {
            log.leader_epoch = LeaderEpoch(log.leader_epoch.0 + 1);
        }
        log
    }

    /// Whether the directory says whose it is, without a wrong byte; another topic's is refused.
    fn has_topic_id(
        &mut self,
        files: &mut Files<'_>,
        listed: &[Listed],
    ) -> Result<bool, OpenError> {
        let (name, expected) = (partition_metadata::FILE_NAME, self.spec.topic_id);
        let Some(entry) = listed.iter().find(|entry| entry.name == name) else { return Ok(false) };
        let bytes = files.read_range(name, 0, entry.length.0.min(SMALL_FILE_BYTES_MAX))?;
        match partition_metadata::parse(&bytes) {
            Ok(found) if found == expected => Ok(true),
            _ if partition_metadata::is_nearly(&bytes, expected) => {
                self.start.is_id_damaged = true;
                Ok(false)
            }
            Ok(found) => Err(OpenError::TopicId { expected, found }),
            Err(error) => Err(OpenError::Metadata(error)),
        }
    }

    fn recovered(&self, directory: &Directory) -> Recovered {
        let point = self.how.recovery_point.unwrap_or(Offset(0));
        let recovery_point = (!self.how.clean).then_some(point);
        Recovered { recovery_point, unindexed: directory.unindexed() }
    }

    /// Base, contents and end of the segment that goes on; when all lie before the log start, they
    /// are removed, and it is a new one.
    fn last_segment(
        &self,
        files: &mut Files<'_>,
        report: &mut RecoveryReport,
        examined: &mut Examined,
        log_start: Offset,
    ) -> Result<(Offset, Found, Offset), OpenError> {
        match examined.last.take() {
            Some(last) if log_start <= last.2 => Ok(last),
            last => {
                let bases = examined.sealed.drain(..).map(|segment| segment.base);
                let bases: Vec<Offset> = bases.chain(last.map(|last| last.0)).collect();
                remove_segments(files, report, &bases)?;
                Ok((log_start, Found::nothing(log_start, self.now), log_start))
            }
        }
    }

    fn examine(
        &self,
        files: &mut Files<'_>,
        (directory, proven, is_deferred): (Directory, Option<&Proven>, bool),
        report: &mut RecoveryReport,
        rebuilt: &mut Rebuilt,
    ) -> Result<Examined, OpenError> {
        let others = directory.others.into_keys();
        let quarantines = others.filter(|name| name.ends_with(QUARANTINE_SUFFIX)).collect();
        report.quarantines.clone_from(&quarantines);
        let walks_all = report.epochs_rebuilt;
        let log_start = self.how.log_start.unwrap_or(Offset(0));
        let first_base = directory.segments.keys().next();
        let recovery_point = self.how.recovery_point.unwrap_or(Offset(0));
        Examination {
            files,
            config: &self.spec.config,
            report,
            rebuilt,
            proven,
            points: self.points,
            is_deferred,
            clean: self.how.clean,
            recovery_point,
            synced: if self.how.clean {
                Offset::MAX
            } else {
                recovery_point.max(self.start.synced)
            },
            log_start,
            first_offset: first_base.map_or(log_start, |it| log_start.max(*it)),
            limit: self.start.limit,
            replica: self.start.replica,
            quarantines,
            walks_all,
            now: self.now,
        }
        .run(directory.segments)
    }

    /// Kafka's: the log end after a clean stop, and otherwise what was known before; recovery does
    /// not advance it.
    fn recovery_point(&self, report: &RecoveryReport) -> Offset {
        let RecoveryReport { log_start, log_end, .. } = *report;
        if self.how.clean {
            return log_end;
        }
        self.how.recovery_point.unwrap_or(Offset(0)).max(log_start).min(log_end)
    }

    /// Opens the files of the last segment and gives its indexes their full length.
    fn open_active(
        &self,
        files: &mut Files<'_>,
        (base, found): (Offset, Found),
        proven: Option<&Proven>,
    ) -> Result<ActiveSegment, OpenError> {
        let name = |kind: FileKind| SegmentFile::new(base, kind).to_string();
        let log = files.create(&name(FileKind::Log))?;
        let index = files.create(&name(FileKind::Index))?;
        let time_index = files.create(&name(FileKind::TimeIndex))?;
        let IndexBytes { offsets, times } = found.index.clone();
        let jitter_ms = roll::jitter_ms(&self.spec.config, self.spec.jitter_seed, base);
        let segment_files = SegmentFiles { log, index, time_index };
        let beginning = Beginning { base, files: segment_files, now: self.now, jitter_ms };
        let active = ActiveSegment::reopened(beginning, &self.spec.config, found);
        let (index_length, time_index_length) = active.index_lengths();
        // What a point counts on stays in place. It is written again after a kill all the same: a
        // failed sync may have left it in the page cache only.
        let point = proven.map(|it| &it.point).filter(|it| it.segment == base);
        let kept = point.map(|it| it.indexes).unwrap_or_default();
        for (file, bytes, length, kept) in [
            (index, offsets, index_length, kept[0]),
            (time_index, times, time_index_length, kept[1]),
        ] {
            let length = length.max(ByteCount(crate::units::u64_of(bytes.len())));
            files.step(Step::Truncate { file, length: kept.length })?;
            if !self.how.clean || kept.length.0 < crate::units::u64_of(bytes.len()) {
                files.write(file, Position(0), bytes.into())?;
            }
            files.step(Step::Allocate { file, length })?;
        }
        Ok(active)
    }
}

impl Found {
    /// A segment that is made anew.
    fn nothing(base: Offset, now: Timestamp) -> Found {
        Found {
            size: ByteCount(0),
            index: IndexBytes::default(),
            largest: Largest::none(base),
            first_timestamp: None,
            modified_ms: now.0,
            extras: Extras::default(),
            last_batch: None,
            txn_index: Prefix::default(),
        }
    }
}

fn write_topic_id(files: &mut Files<'_>, id: TopicId) -> Result<(), OpenError> {
    files.replace(partition_metadata::FILE_NAME, partition_metadata::print(id).into_bytes())
}

fn end_of(active: &ActiveSegment, next: Offset) -> Target {
    Target { next, segment: active.base, at: Position(active.size.0), largest: active.largest }
}

/// The leader epochs as the file has them; `None` when it is absent, empty or wrong, so that they
/// have to be taken from the batches.
fn read_epochs(
    files: &mut Files<'_>,
    directory: &Directory,
) -> Result<Option<LeaderEpochs>, OpenError> {
    let Some(length) = directory.others.get(EPOCHS_NAME) else { return Ok(None) };
    let bytes = files.read_range(EPOCHS_NAME, 0, length.0.min(SMALL_FILE_BYTES_MAX))?;
    if bytes.is_empty() {
        return Ok(None);
    }
    Ok(LeaderEpochs::from_text(&bytes).ok())
}

/// Removes segments that all lie before the log start.
fn remove_segments(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
    bases: &[Offset],
) -> Result<(), OpenError> {
    for base in bases {
        for kind in [
            FileKind::Index,
            FileKind::TimeIndex,
            FileKind::TxnIndex,
            FileKind::Snapshot,
            FileKind::Log,
        ] {
            let name = SegmentFile::new(*base, kind).to_string();
            files.remove(&name)?;
            report.removed.push(name);
        }
    }
    Ok(())
}
