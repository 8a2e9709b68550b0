//! The state of a [`PartitionLog`], its accessors, and the roll to a new segment.
//!
//! A batch is *staged* when it has its offsets and waits in memory. A *plan* is a list of file
//! operations, which the caller runs on a disk. The *append plan* stores the staged batches.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;

use super::cleanup::compaction::jobs::Cleaning;
use super::cleanup::retention::SegmentInfo;
use super::cleanup::retention::hold::Held;
use super::cleanup::tiering::Remote;
use super::config::{Durability, LogConfig};
use super::error::AppendError;
use super::plans::after_roll::Unfinished;
use super::plans::block_sync::BlockSyncs;
use super::plans::durable_points::DurablePoints;
use super::plans::housekeeping::{Deletions, Housekeeping};
use super::plans::journaled::{JournalRecords, Journaled};
use super::plans::route::Route;
use super::producers::{Ended, Producers};
use super::reads::locate::Notes;
use super::recovery::transactions::confirmed_segments::TxnIndexes;
use super::recovery::truncation::TruncationStage;
use super::replication::epochs::LeaderEpochs;
use super::replication::high_watermark::Replication;
use super::segments::boundaries::Boundaries;
use super::segments::cache::LogCache;
use super::segments::corrupt_ranges::CorruptRange;
use super::segments::cursors::Cursors;
use super::segments::index_check::IndexChecks;
use super::segments::mismatches::Mismatch;
use super::segments::roll;
use super::segments::segment::{
    ActiveSegment, Beginning, EndSnapshot, Largest, SealedSegment, SegmentFiles,
};
use crate::disk::plan::Parts;
use crate::disk::{DiskError, FileId, Plan, Step};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, TopicId, byte_count};

/// The identity and the settings of a log.
#[derive(Clone, Debug)]
pub struct LogSpec {
    /// The log's number, which is unique for a disk. It is the `owner` in the log's [`FileId`]s and
    /// plan tags.
    pub number: u32,
    /// The partition's directory.
    pub directory: Arc<Path>,
    /// The topic's id, which is written to `partition.metadata`.
    pub topic_id: TopicId,
    /// The settings. The caller has checked their ranges.
    pub config: LogConfig,
    /// The leader epoch that is written into every batch.
    pub leader_epoch: LeaderEpoch,
    /// The seed from which each segment's jitter (`segment.jitter.ms`) is derived.
    pub jitter_seed: u64,
}

/// The operations that a log serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogState {
    /// The log serves reads and appends.
    Serving,
    /// The log serves only reads, until [`PartitionLog::resume`] finds free space.
    ReadOnly(Cause),
    /// The log serves nothing until it is opened again. Only with [`Cause::Closed`] is the
    /// directory in the state of a clean stop.
    Offline(Cause),
}

impl LogState {
    /// Ranks the states by how bad they are. A failure never moves a log to a lower rank.
    pub(super) fn severity(self) -> u8 {
        match self {
            // A log counts as closed while its closing plan may still fail, so any failure must be
            // able to replace that state.
            LogState::Serving | LogState::Offline(Cause::Closed) => 0,
            LogState::ReadOnly(_) => 1,
            LogState::Offline(Cause::Write { .. }) => 2,
            LogState::Offline(Cause::Sync { .. }) => 3,
            LogState::Offline(Cause::Retired) => 4,
        }
    }
}

/// The reason why a log is out of service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Cause {
    /// A write, or another step that is not a sync, failed.
    #[error("writing {file}: {error}")]
    Write {
        /// The file of the failed step.
        file: FileName,
        /// The disk's error.
        error: DiskError,
    },
    /// A sync failed. The page cache may now differ from the device, and a second sync could report
    /// success without writing the lost pages.
    #[error("syncing {file}: {error}")]
    Sync {
        /// The file that could not be synced.
        file: FileName,
        /// The disk's error.
        error: DiskError,
    },
    /// The log was closed by a clean stop.
    #[error("the log is closed")]
    Closed,
    /// The log's topic was deleted.
    #[error("the topic is deleted")]
    Retired,
}

/// The file of a log that an error is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileName {
    /// A file of the segment with this base offset.
    Segment(Offset),
    /// Another file of the partition, or its directory.
    Other,
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            FileName::Segment(base) => write!(f, "a file of segment {base:020}", base = base.0),
            FileName::Other => f.write_str("the partition's directory"),
        }
    }
}

/// A boundary between two batches, as an offset and as a position in a segment. A plan's target is
/// the boundary up to which it stores the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Target {
    /// The first offset after the boundary.
    pub next: Offset,
    /// The base offset of the segment that contains the boundary.
    pub segment: Offset,
    /// The boundary's position in that segment's `.log`.
    pub at: Position,
    /// The largest timestamp in the segment before `at`.
    pub largest: Largest,
}

/// The append plan that is in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    /// The log end after the plan has completed.
    pub target: Target,
    pub route: Route,
    /// The number of times that the plan has failed with a transient error.
    pub tries: u32,
    /// Whether the log has gone out of service since the plan was built. The plan's success is then
    /// ignored.
    pub is_given_up: bool,
}

/// One partition's log. It takes batches, returns plans that store them, and takes the plans'
/// results.
///
/// With many busy logs an append costs mostly cache misses, so the fields that it uses come first.
#[derive(Debug)]
#[repr(C)]
pub struct PartitionLog {
    pub(super) number: u32,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) state: LogState,
    pub(super) truncation: Option<TruncationStage>,
    /// Whether a `.log` was created whose directory entry is not known to be durable.
    pub(super) has_unsynced_name: bool,
    /// Whether the leader epochs have changed since their file was written.
    pub(super) has_new_epochs: bool,
    /// The state of a replica. It is `None` in a standalone log, where every stored record is
    /// committed.
    pub(super) replication: Option<Box<Replication>>,
    /// An append plan that failed without any effect, and is to be submitted again.
    pub(super) retry: Option<Box<Plan>>,
    pub(super) in_flight: Option<InFlight>,
    /// The sealed segments, oldest first. The newest ones may also be in `sealing`.
    pub(super) sealed: VecDeque<SealedSegment>,
    /// Segments that have rolled, and whose last writes are in no plan yet.
    pub(super) sealing: VecDeque<ActiveSegment>,
    pub(super) boundaries: Boundaries,
    pub(super) journal_records: JournalRecords,
    pub(super) journaled: Journaled,
    pub(super) cache: LogCache,
    pub(super) block_syncs: BlockSyncs,
    pub(super) active: ActiveSegment,
    pub(super) config: LogConfig,
    /// The size of a segment while the disk is short of space for a log with a size limit.
    pub(super) short_segment_bytes: Option<ByteCount>,
    pub(super) held: Option<Box<Held>>,
    pub(super) epochs: LeaderEpochs,
    pub(super) producers: Producers,
    pub(super) notes: Notes,
    /// Segments that are no longer part of the log, and whose files are not yet renamed. The oldest
    /// comes first.
    pub(super) deleted: VecDeque<SealedSegment>,
    pub(super) housekeeping: Housekeeping,
    /// Sealed segments whose indexes or snapshot are incomplete, oldest first. Retention may
    /// already have removed these segments from `sealed`.
    pub(super) unfinished: VecDeque<Unfinished>,

    pub(super) directory: Arc<Path>,
    pub(super) topic_id: TopicId,
    pub(super) jitter_seed: u64,
    /// The number of [`FileId`]s that the log has allocated.
    pub(super) files: u32,
    pub(super) last_sync: Timestamp,
    /// Files that have a handle but were never opened, because the log went out of service first.
    pub(super) not_open: Vec<FileId>,
    /// Open files that nothing needs any more.
    pub(super) to_close: Vec<FileId>,
    /// Whether the log was closed while it was out of service. Its state then still names the
    /// failure, and does not show that the files are closed.
    pub(super) is_closed_after_failure: bool,
    /// The aborted transactions, ordered by the offsets of their markers.
    pub(super) aborted: Vec<Ended>,
    pub(super) txn_indexes: TxnIndexes,
    /// The offset of the newest `.snapshot`. Without one (see `has_last_snapshot`), it is the base
    /// offset of the first segment at the time when the log was opened.
    pub(super) last_snapshot: Offset,
    pub(super) has_last_snapshot: bool,
    pub(super) deletions: Deletions,
    pub(super) remote: Remote,
    pub(super) cleaning: Cleaning,
    pub(super) index_checks: IndexChecks,
    /// The ranges that are known to be corrupt, ordered by segment and position.
    pub(super) corrupt_ranges: Vec<CorruptRange>,
    pub(super) mismatches: Vec<Mismatch>,
    pub(super) durable_points: DurablePoints,
    /// A buffer for index entries that plans write. See `Planner`.
    pub(super) scratch: BytesMut,
    /// An empty list of write buffers, kept from a finished plan to save an allocation.
    pub(super) spare: Parts,
}

impl PartitionLog {
    /// The number that the disk and the journal know the log by.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// The offsets at which the log starts and ends, and up to which it is durable.
    pub fn cursors(&self) -> Cursors {
        self.boundaries.cursors()
    }

    /// Whether the log is serving, read-only or offline.
    pub fn state(&self) -> LogState {
        self.state
    }

    /// The total size of all `.log` files, including staged batches but not refused ones.
    pub fn size(&self) -> ByteCount {
        let bytes: u64 = self.segments().map(|segment| segment.size.0).sum();
        ByteCount(bytes - self.refused_bytes().0)
    }

    /// Whether the segment with this base lies before the segment of the high watermark. Such a
    /// segment gets no more records, and all its records are visible.
    pub fn is_complete(&self, segment: Offset) -> bool {
        segment < self.boundaries.readable().segment
    }

    /// The settings.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// The partition's directory.
    pub fn directory(&self) -> &Arc<Path> {
        &self.directory
    }

    /// The topic's id.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The epoch that batches are stamped with.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The epoch that a stored offset was written in.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_of(offset)
    }

    /// The state of the idempotent and transactional producers.
    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    /// All segments, oldest first; the last one is active.
    pub fn segments(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        self.segments_from(0)
    }

    /// Like [`PartitionLog::segments`], but without the batches after the log end. Those have
    /// failed or may still fail, so no record must be deleted on their account.
    pub fn stored_segments(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        let end = self.boundaries.end();
        self.segments().map(move |mut segment| {
            // While the log serves, the staged offsets keep their segment from being deleted.
            if self.state != LogState::Serving {
                segment.next_base = segment.next_base.min(end.next);
            }
            if end.segment < segment.base {
                segment.size = ByteCount(0);
                segment.largest_timestamp = Timestamp::NONE;
            } else if end.segment == segment.base && end.at.0 < segment.size.0 {
                segment.size = ByteCount(end.at.0);
                segment.largest_timestamp = end.largest.timestamp;
            }
            segment
        })
    }

    /// Like [`PartitionLog::segments`], but without the first `skipped` sealed segments.
    pub(super) fn segments_from(&self, skipped: usize) -> impl Iterator<Item = SegmentInfo> + '_ {
        let active = SegmentInfo {
            base: self.active.base,
            size: self.active.size,
            largest_timestamp: self.active.largest.timestamp,
            modified_ms: self.active.modified_ms,
            next_base: self.cursors().next,
        };
        self.sealed.range(skipped..).map(SealedSegment::info).chain([active])
    }

    /// The last stable offset, where `read_committed` consumers stop. It is the start of the first
    /// unfinished transaction, or else the high watermark (`UnifiedLog#lastStableOffset`).
    pub fn last_stable(&self) -> Offset {
        let high_watermark = self.cursors().high_watermark;
        match self.producers.first_unstable() {
            Some(first_unstable) => {
                first_unstable.max(self.cursors().log_start).min(high_watermark)
            }
            None => high_watermark,
        }
    }

    /// The aborted transactions that have records in `[from, to)`, ordered by the offsets of their
    /// markers. A `read_committed` consumer skips their records
    /// (`TransactionIndex#collectAbortedTxns`).
    pub fn aborted(&self, from: Offset, to: Offset) -> impl Iterator<Item = &Ended> {
        let first = self.aborted.partition_point(|transaction| transaction.last_offset < from);

        // Once a transaction has left the last stable offset at or after `to`, no later one can
        // start before `to`. The search ends after that transaction, which itself still counts.
        let mut is_search_over = false;
        let candidates = self.aborted[first..].iter().take_while(move |transaction| {
            if is_search_over {
                return false;
            }
            is_search_over = transaction.last_stable_offset >= to;
            true
        });
        candidates.filter(move |transaction| transaction.first_offset < to)
    }

    /// Allocates a handle for each `.txnindex` file that the next plan writes.
    pub(super) fn number_aborted_files(&mut self) {
        for index in 0..self.sealing.len() {
            if self.sealing[index].has_aborted() {
                let file = self.new_file();
                self.sealing[index].aborted_file = Some(file);
            }
        }
        if self.active.has_aborted() {
            let file = self.new_file();
            self.active.aborted_file = Some(file);
        }
    }

    /// Whether the log start needs a checkpoint, because it cannot be derived from the name of the
    /// first segment file. That is so in three cases:
    ///
    /// - The catalog of tiered storage may list earlier segments.
    /// - The log start lies inside a segment.
    /// - Deleted segments have not been renamed yet.
    pub fn needs_log_start_checkpoint(&self) -> bool {
        let has_catalog = self.catalog().is_some() || !self.is_catalog_stored();
        has_catalog || self.first_base() < self.cursors().log_start || self.is_renaming()
    }

    /// Returns the largest known epoch at or below `epoch`, and the offset after that epoch's last
    /// record. The newest epoch ends at the high watermark, or in a replica at the next offset.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        let end =
            if self.is_replica() { self.cursors().next } else { self.cursors().high_watermark };
        self.epochs.end_offset_for(epoch, end)
    }

    /// Replaces the settings. Existing segments keep the index size that they were created with.
    pub fn reconfigure(&mut self, config: LogConfig) {
        self.abort_if_changed(&config);
        self.config = config;
    }

    /// Notes that this broker leads the partition in `epoch`, from the next offset on.
    pub fn become_leader(&mut self, epoch: LeaderEpoch, _now: Timestamp) {
        self.leader_epoch = epoch;
        let is_new_epoch = self.epochs.assign(epoch, self.cursors().next);
        if is_new_epoch {
            self.has_new_epochs = true;
        }
    }

    /// Whether an append plan, a housekeeping plan or a truncation is working on the log's files.
    /// Until that work has ended, the log may not be closed, retired or resumed.
    pub fn is_in_flight(&self) -> bool {
        self.in_flight.is_some() || self.housekeeping.is_in_flight() || self.is_being_cut()
    }

    /// Whether an append plan is running on the disk, or is waiting for its journal record.
    pub fn is_planned(&self) -> bool {
        self.in_flight.is_some() && self.retry.is_none()
    }

    /// Whether the log needs another append plan, now or later. It does in three cases:
    ///
    /// - A plan failed without any effect and is to be retried.
    /// - Something is staged.
    /// - Batches still need a sync, because their journal record could not be written.
    pub fn has_staged(&self) -> bool {
        if self.retry.is_some() {
            return true;
        }
        let needs_sync = self.is_device_mode()
            && self.in_flight.is_none()
            && self.durable_offset() < self.cursors().next;
        self.state == LogState::Serving && (self.is_dirty() || needs_sync)
    }

    /// The number of offsets that are assigned but not stored yet. It is 0 if the log is out of
    /// service and so cannot store them.
    #[doc(hidden)]
    pub fn unstored_offsets(&self) -> u64 {
        if self.state != LogState::Serving {
            return 0;
        }
        self.cursors().next.0.saturating_sub(self.stored_end().0)
    }

    /// The error of a log that is out of service. It applies to new appends, and to earlier appends
    /// that cannot be acknowledged yet.
    pub fn append_refusal(&self) -> Option<AppendError> {
        self.check_serving().err()
    }

    /// The memory that the indexes of a sealed segment take, if its `.log` is open.
    pub fn loaded_bytes(&self, base: Offset) -> Option<ByteCount> {
        self.sealed_with_base(base)?.loaded_bytes()
    }

    /// The base offset of the segment that takes appends.
    pub(crate) fn active_base(&self) -> Offset {
        self.active.base
    }

    /// The segment and the position of an offset that begins a segment or is the high watermark.
    pub(crate) fn known_place_of(&self, offset: Offset) -> Option<(Offset, Position)> {
        if offset == self.active.base || self.sealed_with_base(offset).is_some() {
            return Some((offset, Position(0)));
        }
        let readable = self.boundaries.readable();
        (readable.next == offset).then_some((readable.segment, readable.at))
    }

    /// The size of the batches from this place on, with those in flight. A log that is out of
    /// service has refused those, and so has none.
    pub(crate) fn accepted_bytes_from(&self, segment: Offset, at: Position) -> ByteCount {
        if self.state != LogState::Serving {
            return ByteCount(0);
        }
        self.bytes_from(segment, at)
    }

    /// The size of the batches that failed when the log went out of service. Its segments count
    /// them until it resumes.
    pub(super) fn refused_bytes(&self) -> ByteCount {
        if self.state == LogState::Serving {
            return ByteCount(0);
        }
        let end = self.boundaries.end();
        self.bytes_from(end.segment, end.at)
    }

    pub(super) fn bytes_from(&self, segment: Offset, at: Position) -> ByteCount {
        let sealed = self.sealed.iter().rev().take_while(|sealed| segment <= sealed.base);
        let sealed_bytes: u64 = sealed.map(|sealed| sealed.size.0).sum();
        ByteCount((sealed_bytes + self.active.size.0).saturating_sub(at.0))
    }

    fn sealed_with_base(&self, base: Offset) -> Option<&SealedSegment> {
        let index = self.sealed.binary_search_by_key(&base, |segment| segment.base).ok()?;
        Some(&self.sealed[index])
    }

    /// The sealed segments whose flush (the sync of all their files after the roll) has not
    /// completed. They are the newest sealed segments, because flushes run in order.
    pub(super) fn unflushed(&self) -> impl Iterator<Item = &SealedSegment> {
        let newest_first = self.sealed.iter().rev();
        let count = newest_first.take_while(|segment| segment.unflushed.is_some()).count();
        self.sealed.range(self.sealed.len() - count..)
    }

    /// Whether an append plan may be writing the files.
    pub(super) fn has_steps_in_flight(&self) -> bool {
        self.in_flight.is_some_and(|in_flight| in_flight.route.has_steps())
    }

    pub(super) fn is_device_mode(&self) -> bool {
        self.config.durability() == Durability::Device
    }

    /// Allocates the handle for a file that a later plan opens.
    pub(super) fn new_file(&mut self) -> FileId {
        let number = self.files;
        self.files = number.checked_add(1).expect("a log opens fewer than 2^32 files");
        FileId { owner: self.number, number }
    }

    pub(super) fn new_files(&mut self) -> SegmentFiles {
        SegmentFiles { log: self.new_file(), index: self.new_file(), time_index: self.new_file() }
    }

    /// Seals the active segment and starts a new one at the next offset. This changes only memory;
    /// later plans change the files.
    pub(super) fn roll(&mut self, now: Timestamp) {
        let base = self.cursors().next;
        assert!(self.active.base < base, "an empty segment is never rolled");

        let jitter_ms = roll::jitter_ms(&self.config, self.jitter_seed, base);
        let files = self.new_files();
        let beginning = Beginning { base, files, now, jitter_ms };
        let mut new_segment = ActiveSegment::new(beginning, &self.config);

        // The snapshot at the new base is either taken now, or dates from the opening of the log.
        let end_snapshot = self.new_snapshot();
        new_segment.extras.snapshot = self.has_last_snapshot && self.last_snapshot == base;

        // The old segment goes on two lists: `sealed` serves reads, and `sealing` keeps the writes
        // that the segment still needs.
        let mut old_segment = std::mem::replace(&mut self.active, new_segment);
        old_segment.end_snapshot = end_snapshot;
        let mut sealed = old_segment.seal(base);
        sealed.last_record = self.journal_records.last;
        self.sealed.push_back(sealed);
        self.sealing.push_back(old_segment);
    }

    /// Takes a snapshot of the producer state at the next offset, unless a `.snapshot` of that
    /// offset exists already (`ProducerStateManager#takeSnapshot`).
    pub(super) fn new_snapshot(&mut self) -> Option<EndSnapshot> {
        let at = self.cursors().next;
        if at <= self.last_snapshot {
            return None;
        }
        self.last_snapshot = at;
        self.has_last_snapshot = true;
        let bytes = self.producers.snapshot();
        Some(EndSnapshot { file: self.new_file(), at, bytes: bytes.into() })
    }

    /// Whether a `.snapshot` exists at a segment's base offset, or will exist once the previous
    /// segment is finished.
    pub(super) fn has_snapshot(&self, base: Offset) -> bool {
        if self.active.base == base {
            return self.active.extras.snapshot;
        }
        self.sealed_with_base(base).is_some_and(|segment| segment.extras.snapshot)
    }

    /// The file that a step acts on, for error messages.
    pub(super) fn file_of(&self, step: &Step) -> FileName {
        let file = match step {
            Step::Create { file, .. }
            | Step::Open { file, .. }
            | Step::Allocate { file, .. }
            | Step::Write { file, .. }
            | Step::WriteDirect { file, .. }
            | Step::Read { file, .. }
            | Step::Truncate { file, .. }
            | Step::Sync { file }
            | Step::Close { file } => *file,
            _ => return FileName::Other,
        };

        if self.active.files.contains(file) {
            return FileName::Segment(self.active.base);
        }
        for segment in self.sealed.iter().rev() {
            let is_unflushed_file = segment.unflushed.is_some_and(|files| files.contains(file));
            if segment.log == Some(file) || is_unflushed_file {
                return FileName::Segment(segment.base);
            }
        }
        FileName::Other
    }
}

impl SealedSegment {
    /// The memory that the segment's indexes take, or `None` while its `.log` is closed.
    fn loaded_bytes(&self) -> Option<ByteCount> {
        let bytes = self.offset_index().len() + self.time_index().len();
        self.log.map(|_| byte_count(bytes))
    }

    /// The segment as retention sees it.
    pub(super) fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base: self.base,
            size: self.size,
            largest_timestamp: self.largest.timestamp,
            modified_ms: self.modified_ms,
            next_base: self.next_base,
        }
    }
}
