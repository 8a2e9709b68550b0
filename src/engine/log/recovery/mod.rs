//! Opens a log, and recovers it from whatever a clean stop, a kill or a power cut has left. A log
//! that resumes after a full disk, or that is truncated, is recovered from its files too.
//!
//! Recovery is blocking code over the [`Disk`] trait, since it must read before it can decide. The
//! power may fail again at any step, and every step can be repeated.
//!
//! Each segment is either *trusted* (sealed, and synced before the recovery point) or *walked*. A
//! walk reads the batch headers and rebuilds the leader epochs and both indexes. It also verifies
//! the checksums of data that may not be durable. Producer state comes from the newest snapshot and
//! the headers after it. A *durable point* ([`RecoveryCheckpoint`]) records the log's state at a
//! sync; if one matches the files, only the batches after it are read.
//!
//! Recovery treats faults as follows:
//!
//! - A *torn tail* is the remains of an interrupted write, with no valid batch after it. It is
//!   truncated. All other bytes that are removed are copied first.
//! - A file that has a segment's name but is not a segment keeps the log from opening, and is not
//!   changed.
//! - Valid batches after damage are kept, and become a new segment. The damaged bytes are
//!   *quarantined*: copied to `NNNNNNNNNNNNNNNNNNNN.log.quarantine`, which is named by the first
//!   lost offset and which Kafka ignores. Kafka would delete everything after the damage.
//! - The exception is a hole in the unsynced part of the last segment, in the device mode. The
//!   batches after the hole were never acknowledged, so they are quarantined and the log ends at
//!   the hole.
//! - Transaction markers that were lost to damage are written again.

mod directory;

pub(in crate::log) mod strangers;

mod point_validation;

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

pub(super) mod transactions;

mod uncommitted;

mod cut_files;

mod replica;

mod remote;

pub(crate) mod truncation;

mod full_disk;

mod points_file;

use std::collections::VecDeque;
use std::sync::Arc;

use self::directory::Directory;
use self::files::Files;
use self::point_validation::ValidatedPoint;
use self::producers::{KafkaRecovery, ProducerRebuild, Span};
use self::segments::{Examination, ExaminedSegments, LastSegment};
use self::walk::Rebuilt;
use crate::disk::plan::Steps;
use crate::disk::{Disk, DiskError, FileId, Lane, Listed, Plan, Step, errors};
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::durable_points::{Prefix, RecoveryCheckpoint};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::partition_metadata;
use crate::log::config::Durability;
use crate::log::partition::{LogParts, PartitionLog};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::segments::boundaries::{Boundaries, Target};
use crate::log::segments::mismatches::Mismatch;
use crate::log::segments::roll;
use crate::log::segments::segment::{
    ActiveSegment, Beginning, Extras, IndexBytes, Largest, RecoveredSegment, SegmentFiles,
};
use crate::log::spec::LogSpec;
use crate::log::state::{Cause, FileName, LogState};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, TopicId, byte_count};

pub(crate) use self::truncation::job::truncate_files;
pub use self::truncation::job::{CutError, TruncatedLog, TruncationJob};
pub use losses::Evidence;
pub use points_file::{CheckpointFile, KeptCheckpoints};
pub use repair::QUARANTINE_SUFFIX;
pub(in crate::log) use repair::free_quarantine_name;
pub use replica::ReplicaOpening;
pub use report::{Damage, Gap, OpenError, RecoveryReport, Truncated};
pub use scrub::{Observer, Scrub};
pub(crate) use strangers::is_log_file;
pub use strangers::{has_records, is_bare, packed_segments};
pub use transactions::{
    Basis, BatchKind, Confirmation, CoordinatorLog, Decision, EndLoss, Inquiry, LostMarker,
    OpenTransactions, Question, ReportDoubts, Tracker, TxnIndexCheck,
};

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
    /// as a write that a crash lost. Unlike a recovery point, this offset skips no check.
    pub synced: Offset,
    /// The offset up to which an earlier policy may have compacted the log, and so left gaps.
    pub compacted_to: Offset,
    /// The source of a standalone log's lost transaction markers. A replica has no such source.
    pub coordinator: Option<MarkerSource<'a>>,
    /// The state of a replica; `None` for a standalone log. A replica is truncated at its first
    /// damage or hole ([`RecoveryReport::cut_at_damage`]), and its leader epochs are checked.
    pub replica: Option<ReplicaOpening>,
    /// Whether a standalone log forgets its producers, except those with an open transaction. The
    /// caller must checkpoint the recovery point, or a later recovery would find the producers
    /// again.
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
            compacted_to: Offset(0),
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

/// The facts about a log that are recorded outside its own directory, and the policy for losses.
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
struct Parameters {
    /// The number of file ids that the log has already assigned.
    file_count: u32,
    /// All records at and after this offset are discarded.
    limit: Offset,
    /// Whether a tail may be left to a sync in the background.
    may_defer_sync: bool,
    /// The offset up to which the log is known to have been synced; see [`OpenOptions::synced`].
    synced: Offset,
    /// See [`OpenOptions::compacted_to`].
    compacted_to: Offset,
    /// Whether `partition.metadata` was found with a wrong byte.
    is_topic_id_damaged: bool,
    /// Whether the directory has a catalog of segments in a bucket.
    is_tiered: bool,
    /// The state of a replica; `None` for a standalone log.
    replica: Option<ReplicaOpening>,
}

impl Parameters {
    /// The parameters that recover all of a standalone log from its [`Opening`] alone.
    const DEFAULT: Parameters = Parameters {
        file_count: 0,
        limit: Offset::MAX,
        may_defer_sync: false,
        synced: Offset(0),
        compacted_to: Offset(0),
        is_topic_id_damaged: false,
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
        let OpenOptions { opening, points, may_defer_sync, synced, compacted_to, replica, .. } =
            options;
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        let parameters =
            Parameters { may_defer_sync, synced, compacted_to, replica, ..Parameters::DEFAULT };
        let recovery = Recovery { spec, opening, now, parameters, points };
        if let Some(replica) = replica {
            return recovery.run_replica(&mut files, replica);
        }

        if let Some(source) = options.coordinator {
            files.coordinator = Some(source.log);
            files.report_doubts = Some(source.report_doubts);
        }
        let (mut log, report) = recovery.run_deferring_sync(&mut files)?;
        if options.forgets_producers && !log.producers.is_empty() {
            log = log.without_producers(files.disk, recovery.spec, now)?;
        }
        Ok((log, report))
    }

    /// Brings a read-only log back into service once the disk may have room again. Truncates the
    /// unacknowledged bytes after the log end, and rebuilds the state in memory from the files. A
    /// failed sync, or damage in a replica, takes the log offline. Other failures leave the log
    /// read-only.
    ///
    /// # Errors
    /// [`OpenError`]; with [`DiskError::NoSpace`] there is still no room.
    ///
    /// # Panics
    /// If the log is not read-only, or if one of its plans is in flight.
    pub fn resume(
        &mut self,
        disk: &mut dyn Disk,
        now: Timestamp,
    ) -> Result<RecoveryReport, OpenError> {
        self.resume_sparing(disk, now, |_| false)
    }

    /// Like [`PartitionLog::resume`]. The caller closes the old files that it spares.
    pub(crate) fn resume_sparing(
        &mut self,
        disk: &mut dyn Disk,
        now: Timestamp,
        mut is_spared: impl FnMut(FileId) -> bool,
    ) -> Result<RecoveryReport, OpenError> {
        assert!(matches!(self.state, LogState::ReadOnly(_)), "there is nothing to resume");
        assert!(!self.is_in_flight(), "a plan is still under way");
        assert!(!self.awaits_abort(), "the journal would bring back what failed");
        if let Err(error) = self.write_out_now(disk) {
            return Err(OpenError::Disk { what: "write the cached records".to_owned(), error });
        }

        let cursors = self.cursors();
        let opening = Opening {
            clean: false,
            // Syncs after the recovery point do not count, because the indexes of the segments that
            // were sealed since that point are not flushed.
            recovery_point: Some(cursors.recovery_point),
            log_start: Some(cursors.log_start),
            leader_epoch_bump: false,
        };
        let replica = if self.is_replica() {
            Some(ReplicaOpening::in_service(cursors.high_watermark, self.first_dirty()))
        } else {
            None
        };
        let parameters = Parameters {
            file_count: self.files,
            limit: cursors.log_end,
            synced: cursors.log_end,
            replica,
            ..Parameters::DEFAULT
        };
        let points = self.durable_points.newest();
        let recovery = Recovery { spec: self.spec(), opening, now, parameters, points };

        let mut files = Files::new(disk, self.directory.clone(), self.number);
        let (new_log, report) = match recovery.run(&mut files) {
            Ok(opened) => opened,
            Err(error) => {
                if let Some(cause) = offline_cause(&error, &files) {
                    self.state = LogState::Offline(cause);
                }
                return Err(error);
            }
        };

        let old_log = std::mem::replace(self, new_log);
        for file in old_log.open_files().filter(|file| !is_spared(*file)) {
            // A failure to close is harmless: the new log has opened these files itself.
            let tag = self.tag(Lane::Housekeeping, 0);
            let steps = Steps::from_iter([Step::Close { file }]);
            disk.run(Plan { tag, steps });
        }
        self.inherit_after_resume(old_log, now);
        Ok(report)
    }

    /// Gives a resumed log the state of its predecessor that the files do not record.
    fn inherit_after_resume(&mut self, old_log: PartitionLog, now: Timestamp) {
        self.inherit_record(&old_log);
        self.cache.is_write_through = old_log.cache.is_write_through;
        self.inherit_corrupt_ranges(&old_log);
        self.inherit_index_trust(&old_log);
        self.inherit_txn_indexes(&old_log);
        self.inherit_mismatches(&old_log);
        self.inherit_hold(&old_log);
        self.set_remote_use(old_log.remote_use());
        self.set_first_dirty(old_log.first_dirty());
        self.inherit_leadership(&old_log);

        self.epochs = old_log.epochs;
        self.epochs.truncate_from_end(self.cursors().log_end);
        if self.leadership().is_some() {
            self.become_leader(old_log.leader_epoch, now);
        }
        self.has_new_epochs = true;
    }
}

/// Returns why a failed resume takes the log offline, or `None` if the log stays read-only.
fn offline_cause(error: &OpenError, files: &Files<'_>) -> Option<Cause> {
    if files.has_failed_sync
        && let OpenError::Disk { error: disk_error, .. } = error
    {
        return Some(Cause::Sync { file: FileName::Other, error: *disk_error });
    }
    // A replica is truncated at its damage only when it is opened anew.
    let damage = files.damage?;
    Some(Cause::Write { file: FileName::Segment(damage.segment), error: errors::input_output() })
}

/// One run of recovery over one log.
struct Recovery<'a> {
    /// The log's durable points, in the order in which they are tried.
    points: &'a [Arc<RecoveryCheckpoint>],
    spec: LogSpec,
    opening: Opening,
    now: Timestamp,
    parameters: Parameters,
}

impl Recovery<'_> {
    /// Runs the recovery. If the options allow it, a tail in the page-cache mode is left to a
    /// background sync.
    fn run_deferring_sync(
        &self,
        files: &mut Files<'_>,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let may_defer_sync = self.parameters.may_defer_sync
            && !self.opening.clean
            && self.spec.config.durability() == Durability::PageCache;
        let parameters = Parameters { file_count: files.count, may_defer_sync, ..self.parameters };
        let outcome = self.with_parameters(parameters).run(files);

        // Deferring rewrites the tail, which needs free space on a copy-on-write file system. A
        // recovery that syncs at once may succeed without that space.
        let lacks_space = matches!(outcome, Err(OpenError::Disk { error: DiskError::NoSpace, .. }));
        if may_defer_sync && lacks_space && !files.has_failed_sync {
            let without_deferring =
                Parameters { file_count: files.count, may_defer_sync: false, ..self.parameters };
            return self.with_parameters(without_deferring).run(files);
        }
        outcome
    }

    fn with_parameters(&self, parameters: Parameters) -> Self {
        Recovery { spec: self.spec.clone(), parameters, ..*self }
    }

    /// Runs the recovery once. After a failure, no file is left open.
    fn run(self, files: &mut Files<'_>) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        files.count = self.parameters.file_count;
        let outcome = self.recover(files);
        if outcome.is_err() {
            files.abandon();
        }
        outcome
    }

    fn recover(
        mut self,
        files: &mut Files<'_>,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let mut report = RecoveryReport::default();
        let mut listing = files.list()?;
        report.strangers = strangers::among(&listing)?;
        let has_topic_id = self.check_topic_id(files, &listing)?;
        let catalog = self.read_catalog(files, &mut listing)?;
        self.parameters.is_tiered = catalog.is_some();
        let directory = Directory::tidy(files, &listing, &mut report)?;
        let recorded_epochs = read_epochs(files, &directory)?;
        let first_epoch = recorded_epochs.as_ref().and_then(|epochs| epochs.entries().first());
        let first_epoch_start = first_epoch.map(|entry| entry.start);

        let replica = self.parameters.replica;
        let mut log =
            self.recover_local(files, directory, recorded_epochs, has_topic_id, &mut report)?;
        if let Some(catalog) = catalog {
            log.attach_catalog(files, catalog, first_epoch_start)?;
            report.log_start = log.cursors().log_start;
        }
        if let Some(replica) = replica {
            log.replicate_from(files, replica.high_watermark)?;
        }
        Ok((log, report))
    }

    /// Recovers the segments in the directory, without those in a bucket. `recorded_epochs` are the
    /// contents of `leader-epoch-checkpoint`, if that file is usable.
    fn recover_local(
        mut self,
        files: &mut Files<'_>,
        directory: Directory,
        recorded_epochs: Option<LeaderEpochs>,
        has_topic_id: bool,
        report: &mut RecoveryReport,
    ) -> Result<PartitionLog, OpenError> {
        report.epochs_rebuilt = recorded_epochs.is_none();
        let mut rebuilt = Rebuilt::new(recorded_epochs.clone().unwrap_or_default());
        let snapshots = directory.snapshots.clone();
        let mut txn_indexes = directory.txn_indexes();

        // Find out how much of the log is known to be durable.
        let validated = self.find_valid_point(files, &directory, recorded_epochs.as_ref())?;
        let validated = validated.as_ref();
        self.raise_synced(files, &directory)?;
        let kafka_recovery = self.kafka_recovery(&directory);
        let deferred_tail = self.deferred_tail(files, &directory, validated)?;
        let is_sync_deferred = deferred_tail.is_some();

        // Examine and repair the segments.
        let mut segments =
            self.examine(files, directory, validated, is_sync_deferred, report, &mut rebuilt)?;
        txn_indexes.extend(rebuilt.split_txn_indexes);
        if !has_topic_id {
            write_topic_id(files, self.spec.topic_id)?;
        }
        let checkpointed_start = self.opening.log_start.unwrap_or(Offset(0));
        let mut last = self.take_last_segment(files, report, &mut segments, checkpointed_start)?;
        let first_base = segments.sealed.first().map_or(last.base, |first| first.base);
        let log_start = checkpointed_start.max(first_base);
        let log_end = last.end;

        // Rebuild the producer state, and with it the snapshots and the `.txnindex` files.
        let mut spans: Vec<Span> = segments.sealed.iter().map(Span::of).collect();
        spans.push(Span { base: last.base, end: log_end, bytes: last.contents.size });
        let rebuild = ProducerRebuild {
            files,
            report,
            spans: &spans,
            log_start,
            is_tiered: self.parameters.is_tiered,
            kafka_recovery,
            validated,
            is_sync_deferred,
            first_dirty: self.parameters.replica.and_then(|replica| replica.first_dirty),
            now: self.now,
            config: &self.spec.config,
        };
        let producer_state = rebuild.run(snapshots, &txn_indexes, rebuilt.has_transactions)?;
        for sealed in &mut segments.sealed {
            sealed.extras = producer_state.extras(sealed.base);
        }
        last.contents.extras = producer_state.extras(last.base);
        last.contents.txn_index =
            producer_state.aborted_files.get(&last.base).copied().unwrap_or_default();

        let active = self.open_active(files, last.base, last.contents, validated)?;
        // The directory needs no sync after a clean stop, or if a deferred sync will cover it. But
        // the changes of a repair are always synced here.
        let may_skip_sync = (self.opening.clean || is_sync_deferred) && report.is_uneventful();
        if !may_skip_sync {
            files.sync_directory()?;
        }

        report.segments = segments.sealed.len() + 1;
        report.log_start = log_start;
        report.active = last.base;
        report.log_end = log_end;
        rebuilt.epochs.truncate_from_end(log_end);
        // As Kafka does, use the checkpointed log start and not the base of the first segment.
        rebuilt.epochs.truncate_from_start(checkpointed_start);

        let end = end_of(&active, log_end);
        let parts = LogParts {
            boundaries: Boundaries::new(log_start, end, self.new_recovery_point(report)),
            sealed: VecDeque::from(segments.sealed),
            active,
            producers: producer_state.producers,
            aborted: producer_state.aborted,
            snapshot: producer_state.snapshots.last().copied(),
            epochs: rebuilt.epochs,
            files: files.count,
            now: self.now,
        };
        let mut log = self.assemble(parts, validated, deferred_tail, report);
        log.has_new_epochs = recorded_epochs.as_ref() != Some(&log.epochs);
        for mismatch in rebuilt.mismatches {
            log.note_mismatch(mismatch);
        }
        Ok(log)
    }

    /// Builds the log from its parts, and passes the findings of recovery on to the log.
    fn assemble(
        self,
        parts: LogParts,
        validated: Option<&ValidatedPoint>,
        deferred_tail: Option<Target>,
        report: &RecoveryReport,
    ) -> PartitionLog {
        let mut log = PartitionLog::assemble(self.spec, parts);
        if let Some(validated) = validated {
            log.opened_at(validated.point.clone());
        }
        if let Some(tail_start) = deferred_tail {
            log.set_synced_end(tail_start);
        }
        if self.parameters.is_topic_id_damaged {
            let finding = "had a wrong byte, and is written anew".to_owned();
            log.note_mismatch(Mismatch { file: partition_metadata::FILE_NAME.to_owned(), finding });
        }
        for base in &report.txn_indexes_rebuilt {
            log.note_txn_index(*base, Ok(()));
        }
        if self.opening.leader_epoch_bump && report.is_lossy() {
            log.leader_epoch = LeaderEpoch(log.leader_epoch.0 + 1);
        }
        log
    }

    /// Returns whether `partition.metadata` exists and has exactly the expected topic id. Fails if
    /// the file has another topic's id or cannot be parsed, unless a single wrong byte explains the
    /// fault.
    fn check_topic_id(
        &mut self,
        files: &mut Files<'_>,
        listing: &[Listed],
    ) -> Result<bool, OpenError> {
        let name = partition_metadata::FILE_NAME;
        let Some(entry) = listing.iter().find(|entry| entry.name == name) else { return Ok(false) };
        let bytes = files.read_range(name, 0, entry.length.0.min(SMALL_FILE_BYTES_MAX))?;

        let expected = self.spec.topic_id;
        match partition_metadata::parse(&bytes) {
            Ok(found) if found == expected => Ok(true),
            _ if partition_metadata::is_nearly(&bytes, expected) => {
                self.parameters.is_topic_id_damaged = true;
                Ok(false)
            }
            Ok(found) => Err(OpenError::TopicId { expected, found }),
            Err(error) => Err(OpenError::Metadata(error)),
        }
    }

    /// Describes the segments that Kafka would recover in this directory.
    fn kafka_recovery(&self, directory: &Directory) -> KafkaRecovery {
        let recovery_point = if self.opening.clean {
            None
        } else {
            Some(self.opening.recovery_point.unwrap_or(Offset(0)))
        };
        KafkaRecovery { recovery_point, unindexed: directory.unindexed() }
    }

    /// Takes the segment that becomes active out of `segments`. If all segments lie before the log
    /// start, removes them and returns an empty segment.
    fn take_last_segment(
        &self,
        files: &mut Files<'_>,
        report: &mut RecoveryReport,
        segments: &mut ExaminedSegments,
        log_start: Offset,
    ) -> Result<LastSegment, OpenError> {
        if let Some(last) = segments.last.take_if(|last| log_start <= last.end) {
            return Ok(last);
        }

        let mut bases: Vec<Offset> = segments.sealed.drain(..).map(|sealed| sealed.base).collect();
        if let Some(last) = segments.last.take() {
            bases.push(last.base);
        }
        remove_segments(files, report, &bases)?;
        Ok(LastSegment::empty(log_start, self.now))
    }

    /// Checks and repairs the directory's segments, and returns those that remain.
    fn examine(
        &self,
        files: &mut Files<'_>,
        directory: Directory,
        validated: Option<&ValidatedPoint>,
        is_sync_deferred: bool,
        report: &mut RecoveryReport,
        rebuilt: &mut Rebuilt,
    ) -> Result<ExaminedSegments, OpenError> {
        let other_names = directory.other_files.into_keys();
        let quarantines = other_names.filter(|name| name.ends_with(QUARANTINE_SUFFIX)).collect();
        report.quarantines.clone_from(&quarantines);

        let clean = self.opening.clean;
        let log_start = self.opening.log_start.unwrap_or(Offset(0));
        let first_base = directory.segments.keys().next();
        let recovery_point = self.opening.recovery_point.unwrap_or(Offset(0));
        let synced = if clean { Offset::MAX } else { recovery_point.max(self.parameters.synced) };
        let must_walk_all = report.epochs_rebuilt;
        let mut examination = Examination {
            files,
            config: &self.spec.config,
            report,
            rebuilt,
            validated,
            points: self.points,
            is_sync_deferred,
            clean,
            recovery_point,
            synced,
            log_start,
            first_offset: first_base.map_or(log_start, |base| log_start.max(*base)),
            limit: self.parameters.limit,
            compacted_to: self.parameters.compacted_to,
            replica: self.parameters.replica,
            quarantines,
            must_walk_all,
            now: self.now,
        };
        examination.run(directory.segments)
    }

    /// Returns the recovery point as Kafka sets it: the log end after a clean stop, and otherwise
    /// the previous value, which recovery does not advance.
    fn new_recovery_point(&self, report: &RecoveryReport) -> Offset {
        if self.opening.clean {
            return report.log_end;
        }
        let previous = self.opening.recovery_point.unwrap_or(Offset(0));
        previous.max(report.log_start).min(report.log_end)
    }

    /// Opens the files of the last segment and gives its indexes their full length.
    fn open_active(
        &self,
        files: &mut Files<'_>,
        base: Offset,
        contents: RecoveredSegment,
        validated: Option<&ValidatedPoint>,
    ) -> Result<ActiveSegment, OpenError> {
        let name = |kind: FileKind| SegmentFile::new(base, kind).to_string();
        let log = files.create(&name(FileKind::Log))?;
        let index = files.create(&name(FileKind::Index))?;
        let time_index = files.create(&name(FileKind::TimeIndex))?;

        let IndexBytes { offsets, times } = contents.index.clone();
        let jitter_ms = roll::jitter_ms(&self.spec.config, self.spec.jitter_seed, base);
        let segment_files = SegmentFiles { log, index, time_index };
        let beginning = Beginning { base, files: segment_files, now: self.now, jitter_ms };
        let active = ActiveSegment::reopened(beginning, &self.spec.config, contents);

        let (index_length, time_index_length) = active.index_lengths();
        let [index_prefix, time_index_prefix, _txn_index_prefix] = match validated {
            Some(validated) if validated.point.segment == base => validated.point.indexes,
            _ => [Prefix::default(); 3],
        };
        self.write_active_index(files, index, offsets, index_prefix, index_length)?;
        self.write_active_index(files, time_index, times, time_index_prefix, time_index_length)?;
        Ok(active)
    }

    /// Makes an index file of the active segment hold `entries`, and extends it to `full_length`.
    ///
    /// `covered` is the part of the file that a durable point covers, which is never truncated.
    /// After a kill that part is still written again, since a failed sync may have left it only in
    /// the page cache.
    fn write_active_index(
        &self,
        files: &mut Files<'_>,
        file: FileId,
        entries: Vec<u8>,
        covered: Prefix,
        full_length: ByteCount,
    ) -> Result<(), OpenError> {
        let entries_length = byte_count(entries.len());
        files.step(Step::Truncate { file, length: covered.length })?;
        if !self.opening.clean || covered.length < entries_length {
            files.write(file, Position(0), entries.into())?;
        }
        files.step(Step::Allocate { file, length: full_length.max(entries_length) })
    }
}

impl LastSegment {
    /// Describes a new, empty segment.
    fn empty(base: Offset, now: Timestamp) -> LastSegment {
        let contents = RecoveredSegment {
            size: ByteCount(0),
            index: IndexBytes::default(),
            largest: Largest::none(base),
            first_timestamp: None,
            modified_ms: now.0,
            extras: Extras::default(),
            last_batch: None,
            txn_index: Prefix::default(),
        };
        LastSegment { base, end: base, contents }
    }
}

fn write_topic_id(files: &mut Files<'_>, id: TopicId) -> Result<(), OpenError> {
    files.replace(partition_metadata::FILE_NAME, partition_metadata::print(id).into_bytes())
}

/// Returns the place after the active segment's last batch.
fn end_of(active: &ActiveSegment, log_end: Offset) -> Target {
    let at = Position(active.size.0);
    Target { next: log_end, segment: active.base, at, largest: active.largest }
}

/// Reads `leader-epoch-checkpoint`. Returns `None` if the file is absent, empty or invalid; the
/// epochs must then be rebuilt from the batches.
fn read_epochs(
    files: &mut Files<'_>,
    directory: &Directory,
) -> Result<Option<LeaderEpochs>, OpenError> {
    let Some(length) = directory.other_files.get(EPOCHS_NAME) else { return Ok(None) };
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
    let kinds = [
        FileKind::Index,
        FileKind::TimeIndex,
        FileKind::TxnIndex,
        FileKind::Snapshot,
        FileKind::Log,
    ];
    for base in bases {
        for kind in kinds {
            let name = SegmentFile::new(*base, kind).to_string();
            files.remove(&name)?;
            report.removed.push(name);
        }
    }
    Ok(())
}
