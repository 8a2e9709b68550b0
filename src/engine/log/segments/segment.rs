//! Segments. A segment is a `.log`, an `.index` and a `.timeindex` with one base offset. A log's
//! last segment is *active*, and the others are *sealed*.
//!
//! An [`ActiveSegment`] runs ahead of its files. A *staged* batch already counts for the segment's
//! size and indexes, but waits in the write cache, or in its request's memory, until a plan writes
//! it. The methods whose names end in `_steps` do no I/O: they add file operations to a
//! [`Planner`].

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::boundaries::Target;
use super::cache::{Location, LogCache};
use super::index_check::IndexTrust;
use super::list::SegmentInfo;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{FileId, Place, Step};
use crate::format::batch::{BatchHeader, RecordBatch};
use crate::format::durable_points::{BatchMark, Prefix};
use crate::format::index::{self, OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::config::LogConfig;
use crate::log::producers::Ended;
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of, usize_of};

/// The handles of a segment's three files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct SegmentFiles {
    pub log: FileId,
    pub index: FileId,
    pub time_index: FileId,
}

impl SegmentFiles {
    /// The handles of the `.log`, the `.index` and the `.timeindex`, in that order.
    pub fn all(self) -> [FileId; 3] {
        [self.log, self.index, self.time_index]
    }

    pub fn contains(self, file: FileId) -> bool {
        self.all().contains(&file)
    }
}

/// The directory and name of one of a segment's files.
pub(in crate::log) fn place(directory: &Arc<Path>, base: Offset, kind: FileKind) -> Place {
    let name = SegmentFile::new(base, kind).to_string().into_boxed_str();
    Place { directory: directory.clone(), name }
}

/// The largest timestamp of a segment, and the last offset of the first batch that has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Largest {
    pub timestamp: Timestamp,
    pub offset: Offset,
}

impl Largest {
    /// The value for a segment without any timestamp (`TimeIndex.lastEntry` of an empty index).
    pub fn none(base: Offset) -> Largest {
        Largest { timestamp: Timestamp::NONE, offset: base }
    }
}

/// Both sparse indexes of a segment, encoded as in their files.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(in crate::log) struct IndexBytes {
    pub offsets: Vec<u8>,
    pub times: Vec<u8>,
}

impl IndexBytes {
    /// Adds an entry to the offset index (`OffsetIndex.append`).
    pub fn push_offset(&mut self, base: Offset, last_offset: Offset, at: Position) {
        let relative_offset = relative(base, last_offset).expect("checked before the append");
        let position = u32::try_from(at.0).expect("a segment is shorter than 2^31 bytes");
        self.offsets.extend_from_slice(&OffsetEntry { relative_offset, position }.encode());
    }

    /// Adds an entry to the time index if its timestamp is above that of the last entry
    /// (`TimeIndex.maybeAppend`).
    pub fn push_time(&mut self, base: Offset, largest: Largest) {
        if largest.timestamp <= self.last_time(base).timestamp {
            return;
        }
        let relative_offset = relative(base, largest.offset).expect("checked before the append");
        let entry = TimeEntry { timestamp: largest.timestamp.0, relative_offset };
        self.times.extend_from_slice(&entry.encode());
    }

    /// The last entry of the time index (`TimeIndex.lastEntry`).
    pub fn last_time(&self, base: Offset) -> Largest {
        let Some(last) = self.times.last_chunk::<TIME_ENTRY_BYTES>() else {
            return Largest::none(base);
        };
        let entry = TimeEntry::decode(last);
        Largest { timestamp: Timestamp(entry.timestamp), offset: entry.offset(base) }
    }
}

/// The largest distance of an offset from its segment's base.
pub(in crate::log) const RELATIVE_OFFSET_MAX: u64 = (1 << 31) - 1;

/// The distance of an offset from its segment's base, if it fits the 31 bits of an index entry.
pub(in crate::log) fn relative(base: Offset, offset: Offset) -> Option<u32> {
    let distance = offset.0.checked_sub(base.0)?;
    if distance > RELATIVE_OFFSET_MAX {
        return None;
    }
    u32::try_from(distance).ok()
}

/// Whether a segment lacks room for two more batches like its last one.
pub(in crate::log) fn is_nearly_full(
    last_batch: Range<Position>,
    segment_bytes: ByteCount,
) -> bool {
    let batch_bytes = last_batch.end - last_batch.start;
    ByteCount(last_batch.end.0) + batch_bytes + batch_bytes > segment_bytes
}

/// The state of one of an active segment's files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Presence {
    /// The file does not exist, and nothing needs it yet.
    Absent,
    /// The next plan creates the file.
    Wanted,
    /// The file exists, or a plan that creates it has been built.
    Present,
}

/// The state of a new segment's index files, which the plan of a roll may leave to a later plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NewIndexes {
    /// No creation is postponed: the roll did not postpone it, or a later plan has done it.
    Settled,
    /// The next plan that writes to the segment creates the files. No append waits for them.
    Postponed,
    /// The plan in flight creates the files.
    Planned,
}

/// Decides when new index entries are written to their files. Reads do not depend on those writes,
/// because they use the entries in memory.
///
/// A *durable point* is a place inside a segment at which recovery may begin. It needs all earlier
/// entries in the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EntryWrites {
    /// Entries are written by the plan that writes their batch.
    AtOnce,
    /// Entries are deferred until a durable point releases them, or the segment is sealed.
    Deferred,
    /// A durable point has released the entries, and the next plan writes them.
    Due,
    /// The newest plan writes the released entries. Later entries are deferred again.
    Planned,
}

/// The segment that appends go to.
#[derive(Debug)]
pub(in crate::log) struct ActiveSegment {
    pub base: Offset,
    pub files: SegmentFiles,
    /// The size of the `.log`, including staged batches.
    pub size: ByteCount,
    pub index: IndexBytes,
    pub largest: Largest,
    /// The max timestamp of the first batch. `segment.ms` counts from this time.
    pub first_timestamp: Option<Timestamp>,
    pub last_batch: Option<BatchMark>,
    /// Whether the last batch is known to span several offsets. Recovery leaves this flag unset.
    pub has_multi_offset_last_batch: bool,
    /// The length and checksum of the whole `.txnindex`, including staged entries.
    pub txn_index: Prefix,
    /// The time of the segment's creation. `segment.ms` counts from this time if the first batch
    /// has no timestamp.
    pub created: Timestamp,
    pub modified_ms: i64,
    /// The jitter that is subtracted from `segment.ms` for this segment.
    pub jitter_ms: u64,
    /// The value of `segment.index.bytes` when the segment was created.
    index_bytes_max: ByteCount,
    /// The bytes appended since the last entry of the offset index.
    bytes_since_entry: u64,
    log: Presence,
    offset_index: Presence,
    time_index: Presence,
    new_indexes: NewIndexes,
    /// The length to which the `.log` is extended when it is created (`preallocate`).
    preallocated: Option<ByteCount>,
    /// The optional files that exist, or will exist once the previous segment is sealed.
    pub extras: Extras,
    /// The producer state at the segment's end. A roll sets it, and sealing writes it.
    pub(super) end_snapshot: Option<EndSnapshot>,
    /// The entries of `.txnindex` that no plan has taken yet.
    aborted: Vec<u8>,
    /// The bytes of `.txnindex` that plans have taken. The next entry is written at this position.
    aborted_written: u64,
    /// The handle under which the next plan opens `.txnindex`.
    pub aborted_file: Option<FileId>,
    /// Whether one of the staged batches is a transaction's marker.
    pub has_staged_marker: bool,
    /// The start of the staged bytes, which no plan and no journal record has taken yet.
    staged_at: Position,
    /// The staged bytes that are not in the write cache.
    pending: Parts,
    /// The position in the `.log` at which `pending` starts.
    pending_at: Position,
    entry_writes: EntryWrites,
    /// The bytes of `index.offsets` that plans have taken.
    offsets_written: usize,
    /// The bytes of `index.times` that plans have taken.
    times_written: usize,
}

/// The values that both a new and a reopened active segment start with.
#[derive(Debug)]
pub(in crate::log) struct Beginning {
    pub base: Offset,
    pub files: SegmentFiles,
    pub now: Timestamp,
    pub jitter_ms: u64,
}

impl ActiveSegment {
    /// An empty segment, whose `.log` the next plan creates. The index files are created only after
    /// `touch_indexes` or `touch_time_index`. That follows Kafka, which creates a segment's indexes
    /// later than its `.log`, except in a new or reloaded log.
    pub fn new(beginning: Beginning, config: &LogConfig) -> ActiveSegment {
        let Beginning { base, files, now, jitter_ms } = beginning;
        ActiveSegment {
            base,
            files,
            size: ByteCount(0),
            index: IndexBytes::default(),
            largest: Largest::none(base),
            first_timestamp: None,
            last_batch: None,
            has_multi_offset_last_batch: false,
            txn_index: Prefix::default(),
            created: now,
            modified_ms: now.0,
            jitter_ms,
            index_bytes_max: config.segment_index_bytes,
            bytes_since_entry: 0,
            log: Presence::Wanted,
            offset_index: Presence::Absent,
            time_index: Presence::Absent,
            new_indexes: NewIndexes::Settled,
            preallocated: config.preallocate.then_some(config.segment_bytes),
            extras: Extras::default(),
            end_snapshot: None,
            aborted: Vec::new(),
            aborted_written: 0,
            aborted_file: None,
            has_staged_marker: false,
            staged_at: Position(0),
            pending: Parts::new(),
            pending_at: Position(0),
            entry_writes: EntryWrites::AtOnce,
            offsets_written: 0,
            times_written: 0,
        }
    }

    /// A segment whose three files recovery has opened and sized. As in Kafka, the count of bytes
    /// since the last index entry restarts at zero.
    pub fn reopened(
        beginning: Beginning,
        config: &LogConfig,
        recovered: RecoveredSegment,
    ) -> ActiveSegment {
        ActiveSegment {
            size: recovered.size,
            largest: recovered.largest,
            first_timestamp: recovered.first_timestamp,
            modified_ms: recovered.modified_ms,
            log: Presence::Present,
            offset_index: Presence::Present,
            time_index: Presence::Present,
            preallocated: None,
            extras: recovered.extras,
            last_batch: recovered.last_batch,
            txn_index: recovered.txn_index,
            aborted_written: recovered.txn_index.length.0,
            staged_at: Position(recovered.size.0),
            pending_at: Position(recovered.size.0),
            offsets_written: recovered.index.offsets.len(),
            times_written: recovered.index.times.len(),
            index: recovered.index,
            ..ActiveSegment::new(beginning, config)
        }
    }

    /// Whether one of the indexes is full. The last slot of the time index is reserved for the
    /// entry that sealing adds.
    pub fn is_index_full(&self) -> bool {
        let offset_entries = self.index.offsets.len() / OFFSET_ENTRY_BYTES;
        let time_entries = self.index.times.len() / TIME_ENTRY_BYTES;
        offset_entries >= self.entries_max(OFFSET_ENTRY_BYTES)
            || time_entries + 1 >= self.entries_max(TIME_ENTRY_BYTES)
    }

    /// See [`is_nearly_full`].
    pub fn is_nearly_full(&self, segment_bytes: ByteCount) -> bool {
        let Some(last) = self.last_batch else { return false };
        is_nearly_full(last.at..Position(self.size.0), segment_bytes)
    }

    /// Makes the next plan create both index files at full length, if they are absent. Kafka
    /// creates an index file on first use, and its roll check uses both.
    pub fn touch_indexes(&mut self) {
        if self.offset_index == Presence::Absent {
            self.offset_index = Presence::Wanted;
        }
        self.touch_time_index();
    }

    /// Makes the next plan create the time index, if it is absent. Kafka creates that file when it
    /// first looks up the segment's largest timestamp.
    pub fn touch_time_index(&mut self) {
        if self.time_index == Presence::Absent {
            self.time_index = Presence::Wanted;
        }
    }

    /// Stages a batch whose offsets are assigned (Kafka's `LogSegment#append`). `interval` is
    /// `index.interval.bytes`.
    pub fn stage(&mut self, batch: RecordBatch, interval: ByteCount, now: Timestamp) {
        let header = *batch.header();
        let last_offset = header.last_offset().expect("offsets were just assigned");
        // Kafka uses both indexes here: the offset index to check that the offset fits, and the
        // time index for the largest timestamp.
        self.touch_indexes();

        let at = Position(self.size.0);
        self.index_batch(&header, last_offset, interval);
        self.first_timestamp.get_or_insert(header.max_timestamp);
        self.last_batch = Some(BatchMark { at, crc: header.crc, epoch: header.leader_epoch });
        self.has_multi_offset_last_batch = header.base() != Some(last_offset);
        self.size += batch.size();
        self.modified_ms = now.0;
        self.has_staged_marker |= header.is_control();
        self.pending.push(batch.freeze());
    }

    /// Moves the staged bytes to the write cache. If the cache needs another chunk for them,
    /// returns the location and the desired size of that chunk.
    pub fn move_to(&mut self, cache: &mut LogCache, written: Target) -> Option<(Location, usize)> {
        while !self.pending.is_empty() {
            let copied = cache.append(self.pending_location(), &self.pending[0]);
            self.pending_at += byte_count(copied);
            self.pending[0].advance(copied);

            let bytes_left = self.pending[0].len();
            if bytes_left > 0 {
                let chunk_start = self.pending_location();
                let chunk_bytes = cache.chunk_wanted(chunk_start, bytes_left, written);
                return Some((chunk_start, chunk_bytes));
            }
            self.pending.remove(0);
        }
        None
    }

    fn pending_location(&self) -> Location {
        Location { segment: self.base, file: self.files.log, at: self.pending_at }
    }

    /// Updates the largest timestamp, and adds index entries for the batch if more than `interval`
    /// bytes precede it since the last entry. An offset entry pairs the batch's last offset with
    /// the position of the batch's start.
    fn index_batch(&mut self, header: &BatchHeader, last_offset: Offset, interval: ByteCount) {
        if header.max_timestamp > self.largest.timestamp {
            self.largest = Largest { timestamp: header.max_timestamp, offset: last_offset };
        }
        if self.bytes_since_entry > interval.0 {
            self.index.push_offset(self.base, last_offset, Position(self.size.0));
            self.index.push_time(self.base, self.largest);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size.0;
    }

    /// Stages the `.txnindex` entry of an aborted transaction whose marker is in this segment.
    pub fn stage_aborted(&mut self, transaction: Ended) {
        let entry = transaction.entry().encode();
        self.txn_index = self.txn_index.and(&entry);
        self.aborted.extend_from_slice(&entry);
        self.extras.txn_index = true;
    }

    /// Whether `.txnindex` entries are staged. The plan that writes them needs `aborted_file`.
    pub fn has_aborted(&self) -> bool {
        !self.aborted.is_empty()
    }

    /// Whether a plan has anything to do for this segment.
    pub fn is_dirty(&self) -> bool {
        self.staged_bytes() > ByteCount(0) || self.needs_steps()
    }

    /// Whether anything has to be written that cannot wait in the write cache.
    pub fn needs_steps(&self) -> bool {
        let wants_index =
            self.offset_index == Presence::Wanted || self.time_index == Presence::Wanted;
        !self.pending.is_empty()
            || self.has_aborted()
            || self.are_entries_due()
            || self.log == Presence::Wanted
            || (wants_index && !self.are_indexes_postponed())
    }

    /// Whether plans have created both index files.
    pub fn has_index_files(&self) -> bool {
        self.offset_index == Presence::Present && self.time_index == Presence::Present
    }

    /// Whether the roll has left the index files to a later plan, and no plan has taken them yet.
    pub fn are_indexes_postponed(&self) -> bool {
        self.new_indexes == NewIndexes::Postponed
    }

    /// Whether the index files that the roll has left out may still be missing.
    pub fn awaits_index_files(&self) -> bool {
        self.new_indexes != NewIndexes::Settled
    }

    /// Notes that an append plan with steps, or a write-out (a plan that writes from the write
    /// cache), has completed.
    pub fn steps_completed(&mut self) {
        if self.new_indexes == NewIndexes::Planned {
            self.new_indexes = NewIndexes::Settled;
        }
    }

    /// Defers new index entries until [`ActiveSegment::release_entries`].
    pub fn defer_entries(&mut self) {
        if self.entry_writes == EntryWrites::AtOnce {
            self.entry_writes = EntryWrites::Deferred;
        }
    }

    /// Stops deferring index entries. Each plan that writes batches again also writes all index
    /// entries up to those batches.
    pub fn stop_deferring_entries(&mut self) {
        self.entry_writes = EntryWrites::AtOnce;
    }

    /// Makes the next plan write the index entries that are deferred. Returns whether there are
    /// any.
    pub fn release_entries(&mut self) -> bool {
        let written_bytes = self.offsets_written + self.times_written;
        let total_bytes = self.index.offsets.len() + self.index.times.len();
        let has_deferred_entries =
            self.entry_writes != EntryWrites::AtOnce && written_bytes < total_bytes;
        if has_deferred_entries {
            self.entry_writes = EntryWrites::Due;
        }
        has_deferred_entries
    }

    /// Whether entries were released, and no plan has taken them.
    pub fn are_entries_due(&self) -> bool {
        self.entry_writes == EntryWrites::Due
    }

    /// Whether entries that were released have yet to reach their files.
    pub fn awaits_entries(&self, is_plan_in_flight: bool) -> bool {
        self.are_entries_due() || (self.entry_writes == EntryWrites::Planned && is_plan_in_flight)
    }

    /// The entries of `.index` and of `.timeindex` that plans have taken.
    pub fn written_entries(&self) -> [&[u8]; 2] {
        [&self.index.offsets[..self.offsets_written], &self.index.times[..self.times_written]]
    }

    /// The size of the staged batches, which no plan and no journal record has taken yet.
    pub fn staged_bytes(&self) -> ByteCount {
        Position(self.size.0) - self.staged_at
    }

    /// The staged batches: first the range that is in the write cache, then the buffers that follow
    /// that range.
    pub fn staged(&self) -> (Range<Position>, &Parts) {
        (self.staged_at..self.pending_at, &self.pending)
    }

    /// Forgets the staged batches, because a plan or a journal record has taken them, or because
    /// they have failed.
    pub fn clear_staged(&mut self) {
        self.pending.clear();
        self.has_staged_marker = false;
        self.staged_at = Position(self.size.0);
        self.pending_at = Position(self.size.0);
    }

    /// Whether the `.log` is longer than its data.
    pub fn is_preallocated(&self) -> bool {
        self.preallocated.is_some()
    }

    /// Whether the `.log` exists, or a plan that creates it has been built.
    pub fn is_log_present(&self) -> bool {
        self.log == Presence::Present
    }

    /// Adds the steps that write everything that is staged.
    ///
    /// A synced plan that creates the `.log` for a batch leaves the index files to a later plan, so
    /// that the acknowledgement does not wait for them. A plan without a sync cannot do that: a
    /// power cut may then tear the previous segment, and Kafka refuses to start on a torn segment
    /// if a later `.index` is missing.
    pub fn take_steps(&mut self, planner: &mut Planner<'_>, is_synced: bool) {
        let creates_log_for_batch = self.log == Presence::Wanted && self.size > ByteCount(0);
        self.log_steps(planner, creates_log_for_batch);
        if creates_log_for_batch && is_synced {
            self.new_indexes = NewIndexes::Postponed;
        } else {
            self.index_file_steps(planner);
            self.due_entry_steps(planner);
        }
        self.aborted_steps(planner);
    }

    /// Creates the index files that are wanted, at full length.
    pub fn index_file_steps(&mut self, planner: &mut Planner<'_>) {
        if self.are_indexes_postponed() {
            self.new_indexes = NewIndexes::Planned;
        }
        let (index_length, time_index_length) = self.index_lengths();
        if self.offset_index == Presence::Wanted {
            self.offset_index = Presence::Present;
            planner.create(self.files.index, self.base, FileKind::Index, Some(index_length));
        }
        if self.time_index == Presence::Wanted {
            self.time_index = Presence::Present;
            planner.create(
                self.files.time_index,
                self.base,
                FileKind::TimeIndex,
                Some(time_index_length),
            );
        }
    }

    /// Writes the new index entries, unless they are deferred.
    fn due_entry_steps(&mut self, planner: &mut Planner<'_>) {
        match self.entry_writes {
            EntryWrites::AtOnce => self.entry_steps(planner),
            EntryWrites::Due => {
                self.entry_steps(planner);
                self.entry_writes = EntryWrites::Planned;
            }
            EntryWrites::Deferred | EntryWrites::Planned => {
                self.entry_writes = EntryWrites::Deferred
            }
        }
    }

    /// Completes all files of the segment in one plan.
    pub fn closing_steps(&mut self, planner: &mut Planner<'_>) {
        let is_roll = false;
        self.last_log_steps(planner, is_roll);
        self.last_index_steps(planner);
        self.end_snapshot_steps(planner);
    }

    /// Writes the last batches and aborted transactions, and trims a preallocated `.log`.
    pub fn last_log_steps(&mut self, planner: &mut Planner<'_>, is_roll: bool) {
        self.log_steps(planner, is_roll);
        self.aborted_steps(planner);
        if self.is_preallocated() {
            self.preallocated = None;
            planner.steps.push(Step::Truncate { file: self.files.log, length: self.size });
        }
    }

    /// Writes the remaining index entries and the closing time entry, and trims both indexes. An
    /// index file that does not exist yet is created without padding, and needs no trimming.
    pub fn last_index_steps(&mut self, planner: &mut Planner<'_>) {
        self.index.push_time(self.base, self.largest);

        let had_index = self.offset_index == Presence::Present;
        let had_time_index = self.time_index == Presence::Present;
        if !had_index {
            planner.create(self.files.index, self.base, FileKind::Index, None);
        }
        if !had_time_index {
            planner.create(self.files.time_index, self.base, FileKind::TimeIndex, None);
        }
        self.offset_index = Presence::Present;
        self.time_index = Presence::Present;
        self.entry_steps(planner);
        if had_index {
            let length = byte_count(self.index.offsets.len());
            planner.steps.push(Step::Truncate { file: self.files.index, length });
        }
        if had_time_index {
            let length = byte_count(self.index.times.len());
            planner.steps.push(Step::Truncate { file: self.files.time_index, length });
        }
    }

    /// Writes the producer state at the segment's end, if the roll has taken it.
    pub fn end_snapshot_steps(&mut self, planner: &mut Planner<'_>) {
        if let Some(EndSnapshot { file, at, bytes }) = self.end_snapshot.take() {
            let place = place(planner.directory, at, FileKind::Snapshot);
            planner.steps.extend(snapshot_steps(file, place, bytes));
        }
    }

    /// Creates the `.log` if necessary, and writes first the cached and then the pending bytes.
    fn log_steps(&mut self, planner: &mut Planner<'_>, is_roll: bool) {
        if self.log == Presence::Wanted {
            self.log = Presence::Present;
            planner.create(self.files.log, self.base, FileKind::Log, self.preallocated);
            planner.has_new_log = true;
        }

        let place = || place(planner.directory, self.base, FileKind::Log);
        if is_roll {
            planner.cache.roll_steps(self.pending_location(), place, &mut planner.steps);
        } else {
            planner.cache.write_steps(self.pending_location(), place, &mut planner.steps);
        }
        if !self.pending.is_empty() {
            let empty_list = std::mem::take(planner.spare);
            let parts = std::mem::replace(&mut self.pending, empty_list);
            planner.write(self.files.log, self.pending_at, parts);
        }
        self.clear_staged();
    }

    /// Appends the staged entries to `.txnindex`. That file is not kept open, because aborted
    /// transactions are rare.
    fn aborted_steps(&mut self, planner: &mut Planner<'_>) {
        if self.aborted.is_empty() {
            return;
        }
        let file = self.aborted_file.take().expect("the planner gives a number");
        let place = place(planner.directory, self.base, FileKind::TxnIndex);
        let at = Position(self.aborted_written);
        let bytes = Bytes::from(std::mem::take(&mut self.aborted));
        self.aborted_written += u64_of(bytes.len());
        planner.steps.extend([
            Step::Create { file, place },
            Step::Write { file, at, parts: Parts::from_iter([bytes]) },
            Step::Close { file },
        ]);
    }

    /// Writes the index entries of the batches before `next`, unless entries are deferred. Later
    /// entries wait, so that an index file never refers to a batch that its `.log` lacks.
    pub fn written_entry_steps(&mut self, next: Offset, planner: &mut Planner<'_>) {
        if self.entry_writes != EntryWrites::AtOnce {
            return;
        }

        let is_before = |offset: Offset| offset < next;
        let offset_count = index::offset_entries(&self.index.offsets[self.offsets_written..])
            .take_while(|entry| is_before(entry.offset(self.base)))
            .count();
        let time_count = index::time_entries(&self.index.times[self.times_written..])
            .take_while(|entry| is_before(entry.offset(self.base)))
            .count();

        let offsets_end = self.offsets_written + offset_count * OFFSET_ENTRY_BYTES;
        let times_end = self.times_written + time_count * TIME_ENTRY_BYTES;
        self.entry_steps_to(offsets_end, times_end, planner);
    }

    /// Writes all index entries that no plan has taken yet.
    fn entry_steps(&mut self, planner: &mut Planner<'_>) {
        self.entry_steps_to(self.index.offsets.len(), self.index.times.len(), planner);
    }

    /// Writes the new entries of both indexes, up to these lengths in bytes.
    fn entry_steps_to(&mut self, offsets_end: usize, times_end: usize, planner: &mut Planner<'_>) {
        let offset_entries = &self.index.offsets[self.offsets_written..offsets_end];
        planner.entries(self.files.index, self.offsets_written, offset_entries);
        self.offsets_written = offsets_end;

        let time_entries = &self.index.times[self.times_written..times_end];
        planner.entries(self.files.time_index, self.times_written, time_entries);
        self.times_written = times_end;
    }

    /// The segment's files that recovery or a plan has opened.
    pub fn opened_files(&self) -> Vec<FileId> {
        let mut files = Vec::new();
        if self.log == Presence::Present {
            files.push(self.files.log);
        }
        if self.offset_index == Presence::Present {
            files.push(self.files.index);
        }
        if self.time_index == Presence::Present {
            files.push(self.files.time_index);
        }
        files
    }

    /// The segment's files that have a handle, but have not been opened.
    pub fn unopened_files(&self) -> Vec<FileId> {
        let opened = self.opened_files();
        self.files.all().into_iter().filter(|file| !opened.contains(file)).collect()
    }

    /// Adds the closing entry to the time index, and returns the segment in its sealed form. Later
    /// plans complete the files.
    pub fn seal(&mut self, next_base: Offset) -> SealedSegment {
        self.index.push_time(self.base, self.largest);
        SealedSegment {
            base: self.base,
            next_base,
            size: self.size,
            largest: self.largest,
            trust: IndexTrust::confirmed(),
            first_timestamp: Some(self.first_timestamp.unwrap_or(Timestamp::NONE)),
            modified_ms: self.modified_ms,
            index_bytes: u32_of(self.index.offsets.len()),
            time_index_bytes: u32_of(self.index.times.len()),
            extras: self.extras,
            log: Some(self.files.log),
            unflushed: Some(self.files),
            is_seal_complete: false,
            is_log_durable: false,
            last_record: None,
            earlier_log: None,
            is_loading: false,
            indexes: Some(Box::new(self.index.clone())),
        }
    }

    /// The number of entries of this size that an index holds.
    fn entries_max(&self, entry_bytes: usize) -> usize {
        usize_of(self.index_bytes_max.0) / entry_bytes
    }

    /// The length of a full index whose entries have this size.
    fn full_bytes(&self, entry_bytes: usize) -> ByteCount {
        byte_count(self.entries_max(entry_bytes) * entry_bytes)
    }

    /// The lengths of the `.index` and the `.timeindex` while the segment is active.
    pub fn index_lengths(&self) -> (ByteCount, ByteCount) {
        (self.full_bytes(OFFSET_ENTRY_BYTES), self.full_bytes(TIME_ENTRY_BYTES))
    }
}

/// The contents that recovery found in the segment that becomes active.
#[derive(Debug)]
pub(in crate::log) struct RecoveredSegment {
    pub size: ByteCount,
    pub index: IndexBytes,
    pub largest: Largest,
    pub first_timestamp: Option<Timestamp>,
    pub modified_ms: i64,
    pub extras: Extras,
    pub last_batch: Option<BatchMark>,
    /// The length and checksum of the whole `.txnindex`.
    pub txn_index: Prefix,
}

/// The producer state that a roll writes: a `.snapshot` at the next segment's base offset.
#[derive(Debug)]
pub(in crate::log) struct EndSnapshot {
    pub file: FileId,
    pub at: Offset,
    pub bytes: Bytes,
}

/// The steps that write a `.snapshot`. As in Kafka, the file is written under its final name,
/// because its checksum reveals an incomplete write. The steps include no sync.
pub(in crate::log) fn snapshot_steps(file: FileId, place: Place, bytes: Bytes) -> [Step; 4] {
    [
        Step::Create { file, place },
        // A crash may have left a longer file of this name.
        Step::Truncate { file, length: ByteCount(0) },
        Step::Write { file, at: Position(0), parts: Parts::from_iter([bytes]) },
        Step::Close { file },
    ]
}

/// A segment that takes no more appends. It needs less than a kilobyte of memory once it has
/// dropped its indexes.
#[derive(Debug)]
pub(in crate::log) struct SealedSegment {
    pub base: Offset,
    /// The base offset of the next segment.
    pub next_base: Offset,
    pub size: ByteCount,
    pub largest: Largest,
    pub trust: IndexTrust,
    /// The timestamp of the first batch, or -1 without one. It is `None` until it has been read.
    pub first_timestamp: Option<Timestamp>,
    pub modified_ms: i64,
    pub index_bytes: u32,
    pub time_index_bytes: u32,
    pub extras: Extras,
    /// The handle of the `.log`, while that file is open.
    pub log: Option<FileId>,
    /// The handle that the same `.log` had before it was last closed.
    pub earlier_log: Option<FileId>,
    /// The files that the flush after the roll has yet to sync and close.
    pub unflushed: Option<SegmentFiles>,
    /// Whether the plan that ends the `.log` has completed. The other files are complete only after
    /// the flush.
    pub is_seal_complete: bool,
    /// Whether the whole `.log` is synced.
    pub is_log_durable: bool,
    /// The newest record of the commit journal that may have data of this segment. Until the
    /// journal has dropped that record, a replay would write into the segment again.
    pub last_record: Option<u64>,
    /// Whether a plan that opens the `.log` is in flight.
    pub is_loading: bool,
    /// The indexes from the time as the active segment. Their files are complete only after the
    /// flush, and from then on readers can search the files.
    pub indexes: Option<Box<IndexBytes>>,
}

const _: () = assert!(size_of::<SealedSegment>() < 512);

/// Tells which optional files a segment has: a `.snapshot` at its base offset, and a `.txnindex`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(in crate::log) struct Extras {
    pub snapshot: bool,
    pub txn_index: bool,
}

/// Converts the length of an index to 32 bits.
pub(in crate::log) fn u32_of(length: usize) -> u32 {
    u32::try_from(length).expect("an index is shorter than 2^31 bytes")
}

/// Collects the steps of one plan.
pub(in crate::log) struct Planner<'a> {
    pub directory: &'a Arc<Path>,
    pub cache: &'a LogCache,
    pub steps: Steps,
    /// The buffer from which writes of index entries are split off. Its memory is reused once
    /// finished plans have dropped those writes.
    pub scratch: &'a mut BytesMut,
    /// An empty list of buffers from a finished plan, which can be filled again.
    pub spare: &'a mut Parts,
    /// Whether the plan creates a `.log`. The directory must then be synced before the
    /// acknowledgement.
    pub has_new_log: bool,
}

/// The most buffers that one write takes (`IOV_MAX`).
const PARTS_PER_WRITE_MAX: usize = 1024;

impl Planner<'_> {
    /// Creates one of a segment's files, and extends it to `length` if that is given.
    pub fn create(
        &mut self,
        file: FileId,
        base: Offset,
        kind: FileKind,
        length: Option<ByteCount>,
    ) {
        self.steps.push(Step::Create { file, place: place(self.directory, base, kind) });
        if let Some(length) = length {
            self.steps.push(Step::Allocate { file, length });
        }
    }

    /// Writes `parts` from `at` on, in as many steps as `IOV_MAX` requires.
    fn write(&mut self, file: FileId, mut at: Position, mut parts: Parts) {
        while parts.len() > PARTS_PER_WRITE_MAX {
            let rest = parts.drain(PARTS_PER_WRITE_MAX..).collect();
            let head = std::mem::replace(&mut parts, rest);
            let bytes: usize = head.iter().map(Bytes::len).sum();
            self.steps.push(Step::Write { file, at, parts: head });
            at += byte_count(bytes);
        }
        self.steps.push(Step::Write { file, at, parts });
    }

    /// Writes index entries to `file`, starting at byte `from`.
    fn entries(&mut self, file: FileId, from: usize, entries: &[u8]) {
        if entries.is_empty() {
            return;
        }
        self.scratch.extend_from_slice(entries);
        let part = self.scratch.split().freeze();
        let at = Position(u64_of(from));
        self.steps.push(Step::Write { file, at, parts: Parts::from_iter([part]) });
    }
}

impl SealedSegment {
    /// Whether the `.log` is complete, and the files wait for their flush.
    pub fn wants_flush(&self) -> bool {
        self.is_seal_complete && self.unflushed.is_some()
    }

    /// The memory that the segment's indexes take, or `None` while its `.log` is closed.
    pub(super) fn loaded_bytes(&self) -> Option<ByteCount> {
        let bytes = self.offset_index().len() + self.time_index().len();
        self.log.map(|_| byte_count(bytes))
    }

    /// The segment as retention sees it.
    pub(in crate::log) fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base: self.base,
            size: self.size,
            largest_timestamp: self.largest.timestamp,
            modified_ms: self.modified_ms,
            next_base: self.next_base,
        }
    }

    /// The offset index, or an empty one if it is only in its file.
    pub(in crate::log) fn offset_index(&self) -> &[u8] {
        self.indexes.as_ref().map_or(&[], |indexes| &indexes.offsets)
    }

    /// The time index, or an empty one if it is only in its file.
    pub(in crate::log) fn time_index(&self) -> &[u8] {
        self.indexes.as_ref().map_or(&[], |indexes| &indexes.times)
    }
}
