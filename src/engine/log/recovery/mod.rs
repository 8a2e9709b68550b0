//! Opens a log, and recovers it from whatever a clean stop, a kill or a power cut has left.
//!
//! This is blocking code over the [`Disk`] trait, since it must read before it can decide. The
//! power may fail again at any step, and every step can be repeated.
//!
//! Each segment is either *trusted* (sealed, and synced before the recovery point) or *walked*. A
//! walk reads the batch headers and rebuilds the leader epochs and both indexes. It also verifies
//! the checksums of data that may not be durable. Producer state comes from the newest snapshot and
//! the headers after it. A *durable point* ([`RecoveryCheckpoint`]) records the log's state at a
//! sync; if one matches the files, only the batches after it are read.
//!
//! - A torn tail, with no valid batch after it, is truncated. All other bytes that are removed are
//!   copied first.
//! - A file that has a segment's name but is not a segment keeps the log from opening, and is not
//!   changed.
//! - Valid batches after damage are kept, and become a new segment. The damaged bytes are
//!   *quarantined*: copied to `NNNNNNNNNNNNNNNNNNNN.log.quarantine`, which is named by the first
//!   lost offset and which Kafka ignores. Kafka would delete everything after the damage.
//! - The exception is a hole in the unsynced part of the last segment, in the device mode. The
//!   batches after it were never acknowledged, so they are quarantined and the log ends at the
//!   hole.
//! - Transaction markers that were lost to damage are written again.

mod directory;

pub(in crate::log) mod strangers;

mod checkpoint_validation;

mod deferral;

mod epochs;

mod producers;

mod stale_snapshots;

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

mod remote;

mod truncation;

use std::collections::VecDeque;
use std::sync::Arc;

pub use losses::Evidence;
pub use repair::QUARANTINE_SUFFIX;
pub(in crate::log) use repair::free_quarantine_name;
pub use replica::ReplicaOpening;
pub use report::{Damage, Gap, OpenError, RecoveryReport, Truncated};
pub use scrub::{Observer, Scrub};
pub use strangers::{has_records, is_bare, packed_segments};
pub use transactions::{
    Basis, BatchKind, Confirmation, CoordinatorLog, Decision, EndLoss, Inquiry, LostMarker,
    OpenTransactions, Question, ReportDoubts, Tracker, TxnIndexCheck,
};
pub(super) use truncation::KeptPart;
pub use truncation::{CutError, TruncatedLog, TruncationJob};

use super::config::Durability;
use super::cursors::Cursors;
use super::epochs::LeaderEpochs;
use super::lifecycle::LogParts;
use super::mismatches::Mismatch;
use super::partition::{Cause, FileName, LogSpec, LogState, PartitionLog, Target};
use super::roll;
use super::segment::{
    ActiveSegment, Beginning, Extras, IndexBytes, Largest, RecoveredSegment, SegmentFiles,
};
use crate::disk::{Disk, DiskError, Listed, Step, errors};
use crate::format::checkpoint::EPOCHS_NAME;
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

/// The most bytes that are read of `partition.metadata` or `leader-epoch-checkpoint`.
const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// The options of [`PartitionLog::open`].
#[derive(Clone, Copy)]
pub struct OpenOptions<'a> {
    /// The log's state according to the files at the root of the log directory.
    pub opening: Opening,
    /// The log's durable points. Recovery starts at the first one that matches the files.
    pub points: &'a [Arc<RecoveryCheckpoint>],
    /// Whether, in the page-cache mode, an unsynced tail may be left to a background sync.
    pub may_defer_sync: bool,
    /// The offset up to which the log was once synced. A hole before it counts as damage, and not
    /// as a write that a crash lost. Unlike a recovery point, it does not skip any check.
    pub synced: Offset,
    /// The source of a standalone log's lost transaction markers. A replica does not use it.
    pub coordinator: Option<MarkerSource<'a>>,
    /// The state of a replica; `None` for a standalone log. A replica is truncated at its first
    /// damage or hole ([`RecoveryReport::cut_at_damage`]), and its leader epochs are checked.
    pub replica: Option<ReplicaOpening>,
    /// Whether a standalone log forgets its producers, except those with an open transaction. The
    /// caller must checkpoint the recovery point, or a later recovery would find them again.
    pub forgets_producers: bool,
}

impl<'a> OpenOptions<'a> {
    /// The options for a log of unknown history: any batch may be damaged, and all count as
    /// acknowledged.
    pub const SALVAGE: Self = OpenOptions { synced: Offset::MAX, ..Self::new(Opening::UNKNOWN) };

    /// The options for a log that another cluster has written.
    pub const ADOPT: Self = OpenOptions { forgets_producers: true, ..Self::SALVAGE };

    /// Returns the options for a standalone log without durable points or a background sync.
    pub const fn new(opening: Opening) -> Self {
        OpenOptions {
            opening,
            points: &[],
            may_defer_sync: false,
            synced: Offset(0),
            coordinator: None,
            replica: None,
            forgets_producers: false,
        }
    }

    /// Returns the options for a fast start: from a durable point, and with a background sync.
    pub const fn at(opening: Opening, points: &'a [Arc<RecoveryCheckpoint>]) -> Self {
        OpenOptions { points, may_defer_sync: true, ..Self::new(opening) }
    }
}

/// The callbacks with which recovery restores lost transaction markers.
#[derive(Clone, Copy)]
pub struct MarkerSource<'a> {
    /// Looks up how transactions ended.
    pub log: &'a CoordinatorLog,
    /// Reports the transactions whose outcome remains unknown.
    pub report_doubts: ReportDoubts,
}

/// The state of a log that is recorded outside its own directory, and the policy for losses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Opening {
    /// Whether the log directory has a clean-shutdown marker.
    pub clean: bool,
    /// The log's entry in `recovery-point-offset-checkpoint`.
    pub recovery_point: Option<Offset>,
    /// The log's entry in `log-start-offset-checkpoint`.
    pub log_start: Option<Offset>,
    /// Whether a loss raises the leader epoch by one, so that clients that read the records notice.
    pub leader_epoch_bump: bool,
}

impl Opening {
    /// The state of a log without a clean-shutdown marker or entries in the checkpoint files.
    pub const UNKNOWN: Opening =
        Opening { clean: false, recovery_point: None, log_start: None, leader_epoch_bump: false };
}

/// The parameters of one run of recovery, beyond its [`Opening`].
#[derive(Clone, Copy)]
struct Start {
    /// How many file numbers the log has already assigned.
    files: u32,
    /// The offset from which on all records are discarded.
    limit: Offset,
    /// Whether a tail may be left to a sync in the background.
    may_defer: bool,
    /// The offset up to which the log is known to have been synced; see [`OpenOptions::synced`].
    synced: Offset,
    /// Whether `partition.metadata` was found with a wrong byte.
    is_id_damaged: bool,
    /// Whether the folder has a catalog of segments in a bucket.
    is_tiered: bool,
    /// The state of a replica; `None` for a standalone log.
    replica: Option<ReplicaOpening>,
}

impl Start {
    /// The parameters that recover all of a standalone log from its [`Opening`] alone.
    const PLAIN: Start = Start {
        files: 0,
        limit: Offset::MAX,
        may_defer: false,
        synced: Offset(0),
        is_id_damaged: false,
        is_tiered: false,
        replica: None,
    };
}

impl PartitionLog {
    /// Opens a partition's log, and recovers it if necessary. For a standalone log the caller then
    /// calls [`PartitionLog::become_leader`], as Kafka does.
    ///
    /// # Errors
    /// [`OpenError`]. Opening again repeats all unfinished work.
    pub fn open(
        disk: &mut dyn Disk,
        spec: LogSpec,
        options: OpenOptions<'_>,
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let OpenOptions { opening, points, may_defer_sync, synced, replica, .. } = options;
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        let start = Start { may_defer: may_defer_sync, synced, replica, ..Start::PLAIN };
        let recovery = Recovery { spec, how: opening, now, start, points };
        if let Some(replica) = replica {
            return recovery.run_replica(&mut files, replica);
        }
        files.coordinator = options.coordinator.map(|it| it.log);
        files.report_doubts = options.coordinator.map(|it| it.report_doubts);
        let (mut log, report) = recovery.run_deferring(&mut files)?;
        if options.forgets_producers && !log.producers.is_empty() {
            log = log.without_producers(files.disk, recovery.spec, now)?;
        }
        Ok((log, report))
    }

    /// Brings a read-only log back into service once the disk may have room again. Truncates the
    /// unacknowledged bytes after the log end, and rebuilds the state in memory from the files. A
    /// failed sync, or damage in a replica, takes the log offline. Other failures leave it
    /// read-only.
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
            // Later syncs do not count: the indexes of segments sealed since then are not flushed.
            recovery_point: Some(cursors.recovery_point),
            log_start: Some(cursors.log_start),
            leader_epoch_bump: false,
        };
        let start = Start {
            files: self.files,
            limit: cursors.log_end,
            synced: cursors.log_end,
            replica: self
                .is_replica()
                .then(|| ReplicaOpening::in_service(cursors.high_watermark, self.first_dirty())),
            ..Start::PLAIN
        };
        let points = self.checkpoints.last.as_slice();
        let recovery = Recovery { spec: self.spec(), how, now, start, points };
        let mut files = Files::new(disk, self.directory.clone(), self.number);
        let (log, report) = match recovery.run(&mut files) {
            Ok(opened) => opened,
            Err(error) => {
                if let (OpenError::Disk { error, .. }, true) = (&error, files.has_failed_sync) {
                    let file = FileName::Other;
                    let error = *error;
                    self.state = LogState::Offline(Cause::Sync { file, error });
                } else if let Some(cut) = files.damage {
                    // A replica is cut at its damage only when it is opened anew.
                    let file = FileName::Segment(cut.segment);
                    let error = errors::input_output();
                    self.state = LogState::Offline(Cause::Write { file, error });
                }
                return Err(error);
            }
        };
        let before = std::mem::replace(self, log);
        for file in before.open_files() {
            // A failure to close is harmless: the new log has opened these files itself.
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
        self.set_remote_use(before.remote_use());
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
    /// Runs the recovery. If the options allow it, a tail in the page-cache mode is left to a
    /// background sync.
    fn run_deferring(
        &self,
        files: &mut Files<'_>,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let may_defer = self.start.may_defer
            && !self.how.clean
            && self.spec.config.durability() == Durability::PageCache;
        let mut open = |may_defer| {
            let start = Start { files: files.count, may_defer, ..self.start };
            let opened = Recovery { spec: self.spec.clone(), start, ..*self }.run(files);
            (opened, files.has_failed_sync)
        };
        match open(may_defer) {
            // Rewriting the tail needs free space on a copy-on-write file system.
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
        let mut report = RecoveryReport::default();
        let mut listed = files.list()?;
        report.strangers = strangers::among(&listed)?;
        let has_id = self.has_topic_id(files, &listed)?;
        let catalog = self.read_catalog(files, &mut listed)?;
        let directory = Directory::tidy(files, &listed, &mut report)?;
        let epochs = read_epochs(files, &directory)?;
        let noted = epochs.as_ref().and_then(|it| Some(it.entries().first()?.start));
        self.start.is_tiered = catalog.is_some();
        let (mut log, mut report) = self.recover_local(files, directory, epochs, has_id, report)?;
        if let Some(catalog) = catalog {
            log.attach_catalog(files, catalog, noted)?;
            report.log_start = log.cursors.log_start;
        }
        Ok((log, report))
    }

    fn recover_local(
        mut self,
        files: &mut Files<'_>,
        directory: Directory,
        on_disk: Option<LeaderEpochs>,
        has_id: bool,
        mut report: RecoveryReport,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        report.epochs_rebuilt = on_disk.is_none();
        let mut rebuilt = Rebuilt::new(on_disk.clone().unwrap_or_default());
        let snapshots = directory.snapshots.clone();
        let mut txn_indexes = directory.txn_indexes();
        let proven = self.prove(files, &directory, on_disk.as_ref())?;
        self.raise_synced(files, &directory)?;
        let proven = proven.as_ref();
        let recovered = self.recovered(&directory);
        let deferred = self.deferred_tail(files, &directory, proven)?;
        let mut examined =
            self.examine(files, directory, proven, deferred.is_some(), &mut report, &mut rebuilt)?;
        txn_indexes.extend(rebuilt.split_txn_indexes);
        if !has_id {
            write_topic_id(files, self.spec.topic_id)?;
        }
        let start = self.how.log_start.unwrap_or(Offset(0));
        let (base, found, log_end) = self.last_segment(files, &mut report, &mut examined, start)?;
        let log_start = start.max(examined.sealed.first().map_or(base, |first| first.base));
        let mut spans: Vec<Span> = examined.sealed.iter().map(Span::of).collect();
        spans.push(Span { base, end: log_end, bytes: found.size });
        let rebuild = Rebuild {
            files,
            report: &mut report,
            spans: &spans,
            log_start,
            is_tiered: self.start.is_tiered,
            recovered,
            proven,
            is_deferred: deferred.is_some(),
            first_dirty: self.start.replica.and_then(|it| it.first_dirty),
            now: self.now,
            config: &self.spec.config,
        };
        let known = rebuild.run_confirmed(snapshots, &txn_indexes, rebuilt.has_transactions)?;
        examined.sealed.iter_mut().for_each(|it| it.extras = known.extras(it.base));
        let txn_index = known.aborted_files.get(&base).copied().unwrap_or_default();
        let found = RecoveredSegment { extras: known.extras(base), txn_index, ..found };
        let active = self.open_active(files, base, found, proven)?;
        // In the other cases the directory is already durable, or the deferred sync covers it.
        if !(self.how.clean || deferred.is_some()) || !report.is_uneventful() {
            files.sync_directory()?;
        }
        report.segments = examined.sealed.len() + 1;
        report.log_start = log_start;
        report.active = base;
        report.log_end = log_end;
        rebuilt.epochs.truncate_from_end(log_end);
        // As Kafka does, use the checkpointed log start and not the base of the first segment.
        rebuilt.epochs.truncate_from_start(start);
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
        let mut log = self.assemble(parts, proven, deferred, &report);
        log.housekeeping.has_new_epochs = on_disk.as_ref() != Some(&log.epochs);
        rebuilt.mismatches.into_iter().for_each(|it| log.note_mismatch(it));
        Ok((log, report))
    }

    fn assemble(
        self,
        parts: LogParts,
        proven: Option<&Proven>,
        deferred: Option<Target>,
        report: &RecoveryReport,
    ) -> PartitionLog {
        let mut log = PartitionLog::assemble(self.spec, parts);
        if let Some(proven) = proven {
            log.opened_at(proven.point.clone());
        }
        if let Some(from) = deferred {
            log.set_synced_end(from);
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

    /// Whether `partition.metadata` exists and has exactly the expected topic id. Fails if the file
    /// has another topic's id or cannot be parsed, unless a single wrong byte explains that.
    fn has_topic_id(
        &mut self,
        files: &mut Files<'_>,
        listed: &[Listed],
    ) -> Result<bool, OpenError> {
        let name = partition_metadata::FILE_NAME;
        let expected = self.spec.topic_id;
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

    /// Returns the base offset, contents and end offset of the segment that becomes active. If all
    /// segments lie before the log start, removes them and returns an empty segment.
    fn last_segment(
        &self,
        files: &mut Files<'_>,
        report: &mut RecoveryReport,
        examined: &mut Examined,
        log_start: Offset,
    ) -> Result<(Offset, RecoveredSegment, Offset), OpenError> {
        match examined.last.take() {
            Some(last) if log_start <= last.2 => Ok(last),
            last => {
                let bases = examined.sealed.drain(..).map(|segment| segment.base);
                let bases: Vec<Offset> = bases.chain(last.map(|last| last.0)).collect();
                remove_segments(files, report, &bases)?;
                Ok((log_start, RecoveredSegment::nothing(log_start, self.now), log_start))
            }
        }
    }

    fn examine(
        &self,
        files: &mut Files<'_>,
        directory: Directory,
        proven: Option<&Proven>,
        is_deferred: bool,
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

    /// Returns the recovery point as Kafka sets it: the log end after a clean stop, and otherwise
    /// the previous value, which recovery does not advance.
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
        base: Offset,
        found: RecoveredSegment,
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
        // The entries that a durable point covers are never truncated. After a kill they are still
        // written again, since a failed sync may have left them only in the page cache.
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

impl RecoveredSegment {
    /// Describes a new, empty segment.
    fn nothing(base: Offset, now: Timestamp) -> RecoveredSegment {
        RecoveredSegment {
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

/// Reads `leader-epoch-checkpoint`. Returns `None` if the file is absent, empty or invalid; the
/// epochs must then be rebuilt from the batches.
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
