//! One round of compaction over a log: its progress, and the processing of the bytes that it reads.
//!
//! A round reads each segment in *slices* of limited size, so that the shard can do other work in
//! between. A slice may end inside a batch. The next slice then begins with that batch.

use std::collections::VecDeque;
use std::ops::Range;

use super::filter::{Filter, FilterCounts, FilterError, Kept, LastOfProducers};
use super::map::OffsetMap;
use super::output::Output;
use super::transactions::CleanedTransactions;
use crate::disk::{DiskError, FileId, Step};
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::log::config::LogConfig;
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of, usize_of};

/// A slice ends early once this many bytes are decompressed, because its batches may expand to a
/// hundred times their stored size.
const UNPACKED_BYTES_MAX: u64 = 4 << 20;

/// The longest pause that the rate limit imposes. A longer one means that the clock was set back.
const PAUSE_MS_MAX: i64 = 60_000;

/// The time by which a round may run ahead of its rate limit. A shard checks for due slices at this
/// interval, so without the allowance a round would get only one slice for each check.
const AHEAD_MS: i64 = 200;

/// The memory and the I/O limits of a round.
#[derive(Debug)]
pub struct RoundOptions {
    /// An empty map, which the first pass fills with the offset of each key's newest record.
    pub map: OffsetMap,
    /// The size of one read. A longer batch is still read whole.
    pub slice_bytes: ByteCount,
    /// The limit on reads and writes together (`log.cleaner.io.max.bytes.per.second`).
    pub bytes_per_second: Option<u64>,
}

/// Why a log can't be cleaned.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CleanError {
    /// A file could not be read or written. The log's own files are unchanged.
    #[error("{0}")]
    Disk(DiskError),
    /// The cleaned batches' offsets don't fit one segment.
    #[error("offsets of segment {segment} are more than 2^31 apart")]
    TooFar {
        /// The base offset of the cleaned segment.
        segment: Offset,
    },
    /// The cleaned batches are too long for one segment.
    #[error("segment {segment} would be longer than 2^31 bytes")]
    TooLong {
        /// The base offset of the cleaned segment.
        segment: Offset,
    },
    /// A batch is damaged. The round must not skip it and copy the intact batches around it.
    #[error("segment {segment} is damaged at {at}: {error}")]
    Damaged {
        /// The base offset of the segment.
        segment: Offset,
        /// The position of the batch in the segment's `.log`.
        at: Position,
        /// The kind of damage.
        error: FilterError,
    },
}

impl CleanError {
    /// Whether the error is temporary, so that the next round may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            CleanError::Disk(error) => error.is_temporary(),
            CleanError::TooFar { .. } | CleanError::TooLong { .. } | CleanError::Damaged { .. } => {
                false
            }
        }
    }

    /// Returns the limit on decompressed records, if an intact batch has failed only because it
    /// exceeds that limit.
    pub fn exceeded_decompression_limit(&self) -> Option<ByteCount> {
        match self {
            CleanError::Damaged { error: FilterError::Unpack(error), .. } => error.exceeded_limit(),
            _ => None,
        }
    }
}

/// The outcome of a round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoundEnd {
    /// The round is complete.
    Done,
    /// The log went out of service or got other settings. The unfinished output was removed.
    Aborted,
    /// The log can't be cleaned.
    Failed(CleanError),
}

/// The outcome and the statistics of a round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoundReport {
    /// The first dirty offset before the round.
    pub from: Offset,
    /// The first dirty offset after the round.
    pub to: Offset,
    /// The outcome.
    pub end: RoundEnd,
    /// The records that the second pass examined and kept.
    pub seen: FilterCounts,
    /// The bytes that the first pass read to build the map.
    pub mapped: u64,
    /// The bytes that the second pass read.
    pub read: u64,
    /// The bytes that the second pass wrote.
    pub written: u64,
    /// The fraction of the map's slots that were used, in thousandths.
    pub map_thousandths: u64,
}

/// A sealed segment that a round reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct InputSegment {
    pub base: Offset,
    pub next_base: Offset,
    pub size: ByteCount,
    pub modified_ms: i64,
}

/// A round's progress through the segment that it is reading.
#[derive(Debug)]
pub(super) struct InputCursor {
    pub segment: InputSegment,
    /// The segment's `.log`, once a plan has opened it.
    pub file: Option<FileId>,
    /// The position of the next batch.
    pub at: Position,
    /// The lowest offset that the next batch may have.
    next_offset: Offset,
    /// The least length of the next read. It is 0 unless the last slice ended inside a batch.
    read_bytes_min: u64,
}

/// The bytes of the current segment that a round reads next.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadRange {
    pub at: Position,
    pub length: u64,
}

/// The phase of a round. After `Map`, each group of segments goes through `Copy` and `Swap`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The first pass records the offset of each key's newest record.
    Map,
    /// The second pass writes the kept records of a group to a new segment.
    Copy,
    /// The new segment replaces the segments of the group.
    Swap,
}

/// The state of the log that a round needs to process a slice.
pub(super) struct LogContext<'a> {
    pub config: &'a LogConfig,
    pub producers: &'a dyn LastOfProducers,
    pub now: Timestamp,
}

/// A round in progress.
#[derive(Debug)]
pub(super) struct Round {
    pub map: OffsetMap,
    pub slice_bytes: ByteCount,
    bytes_per_second: Option<u64>,
    /// The start of the round, from which delete horizons count (`Cleaner#doClean`).
    started_at: Timestamp,
    /// The first dirty offset at the start of the round.
    pub from: Offset,
    /// The first offset that the round may not clean.
    pub upper: Offset,
    pub phase: Phase,
    /// The segments that the current phase has yet to begin reading.
    pub unread_segments: VecDeque<InputSegment>,
    pub cursor: Option<InputCursor>,
    /// The groups that the second pass has yet to begin.
    pub remaining_groups: VecDeque<Vec<InputSegment>>,
    /// The group that is being cleaned.
    pub group: Vec<InputSegment>,
    /// The segment that will replace `group`.
    pub output: Option<Output>,
    pub transactions: CleanedTransactions,
    pub open_files: Vec<FileId>,
    /// The outcome, once it is decided. The round may still have files to close and remove.
    pub end: Option<RoundEnd>,
    /// Whether the files of `group` are being renamed. Nobody may open them meanwhile.
    pub is_swapping: bool,
    /// The time at which the rate limit allows the next slice. The slice may run [`AHEAD_MS`]
    /// earlier.
    pub not_before: Option<Timestamp>,
    /// The I/O that was too little for a whole millisecond of pause, in thousandths of a byte.
    unpaid_millibytes: u64,
    report: RoundReport,
}

impl Round {
    /// Creates a round over the offsets `from..upper`, which lie in `dirty_segments`.
    pub fn new(
        options: RoundOptions,
        from: Offset,
        upper: Offset,
        dirty_segments: VecDeque<InputSegment>,
        now: Timestamp,
    ) -> Round {
        let report = RoundReport {
            from,
            to: from,
            end: RoundEnd::Aborted,
            seen: FilterCounts::default(),
            mapped: 0,
            read: 0,
            written: 0,
            map_thousandths: 0,
        };
        Round {
            map: options.map,
            slice_bytes: options.slice_bytes,
            bytes_per_second: options.bytes_per_second,
            started_at: now,
            from,
            upper,
            phase: Phase::Map,
            unread_segments: dirty_segments,
            cursor: None,
            remaining_groups: VecDeque::new(),
            group: Vec::new(),
            output: None,
            transactions: CleanedTransactions::default(),
            open_files: Vec::new(),
            end: None,
            is_swapping: false,
            not_before: None,
            unpaid_millibytes: 0,
            report,
        }
    }

    /// The first offset that the map does not cover. It is the first dirty offset after the round.
    pub fn mapped_end(&self) -> Offset {
        match self.map.latest() {
            Some(latest) => self.from.max(latest + 1),
            None => self.from,
        }
    }

    /// Ends the round at the next opportunity. An outcome that was decided earlier stands.
    pub fn end_with(&mut self, end: RoundEnd) {
        self.end.get_or_insert(end);
    }

    /// Whether the files of the segment with this base offset are being renamed.
    pub fn is_swapping(&self, base: Offset) -> bool {
        self.is_swapping && self.group.iter().any(|segment| segment.base == base)
    }

    /// The time at which the round may continue. A time in the past means now.
    pub fn due(&self) -> Timestamp {
        match self.not_before {
            Some(not_before) if self.end.is_none() => Timestamp(not_before.0 - AHEAD_MS),
            _ => Timestamp(0),
        }
    }

    /// Whether the round must wait for its rate limit.
    pub fn is_paused(&self, now: Timestamp) -> bool {
        let due = self.due();
        now < due && due.0 - now.0 <= PAUSE_MS_MAX
    }

    /// Delays the next slice by the time that this much I/O takes at the rate limit.
    fn throttle(&mut self, bytes: u64, now: Timestamp) {
        let Some(bytes_per_second) = self.bytes_per_second else { return };
        // One byte per second is one thousandth of a byte per millisecond.
        let millibytes_per_ms = bytes_per_second.max(1);
        let millibytes = bytes.saturating_mul(1_000).saturating_add(self.unpaid_millibytes);
        self.unpaid_millibytes = millibytes % millibytes_per_ms;
        let pause_ms = i64::try_from(millibytes / millibytes_per_ms).unwrap_or(i64::MAX);

        let pause_start = self.not_before.unwrap_or(now).max(now);
        let pause_end_ms = pause_start.0.saturating_add(pause_ms.min(PAUSE_MS_MAX));
        let latest_end_ms = now.0.saturating_add(PAUSE_MS_MAX);
        self.not_before = Some(Timestamp(pause_end_ms.min(latest_end_ms)));
    }

    /// Updates the list of open files after these steps have run.
    pub fn track_open_files(&mut self, steps: &[Step]) {
        for step in steps {
            match step {
                Step::Create { file, .. } | Step::Open { file, .. } => self.open_files.push(*file),
                Step::Close { file } => self.open_files.retain(|open_file| open_file != file),
                _ => {}
            }
        }
    }

    /// Moves the cursor to the next segment of this phase. Returns `false` if there is none. The
    /// file of the previous segment is closed by the round's next plan.
    pub fn begin_next_segment(&mut self) -> bool {
        self.cursor = self.unread_segments.pop_front().map(|segment| InputCursor {
            segment,
            file: None,
            at: Position(0),
            next_offset: segment.base,
            read_bytes_min: 0,
        });
        self.cursor.is_some()
    }

    /// The next slice of the current segment, unless the round has read all of that segment.
    pub fn next_read(&self) -> Option<ReadRange> {
        let cursor = self.cursor.as_ref()?;
        let unread_bytes = cursor.segment.size.0 - cursor.at.0;
        let length = self.slice_bytes.0.max(cursor.read_bytes_min).min(unread_bytes);
        (length > 0).then_some(ReadRange { at: cursor.at, length })
    }

    /// Processes the slice that [`Round::next_read`] has asked for, and advances the cursor.
    ///
    /// # Errors
    /// [`CleanError`].
    pub fn process_slice(&mut self, slice: &[u8], log: &LogContext<'_>) -> Result<(), CleanError> {
        let written_before = self.report.written;
        let progress = match self.phase {
            Phase::Map => self.map_slice(slice, log)?,
            Phase::Copy => self.copy_slice(slice, log)?,
            Phase::Swap => unreachable!("nothing is read while names change"),
        };

        let cursor = self.cursor.as_mut().expect("it is being read");
        cursor.at += ByteCount(progress.consumed_bytes);
        cursor.next_offset = progress.next_offset;
        cursor.read_bytes_min = progress.read_bytes_min;

        match self.phase {
            Phase::Map => self.report.mapped += progress.consumed_bytes,
            Phase::Copy | Phase::Swap => self.report.read += progress.consumed_bytes,
        }
        let written_bytes = self.report.written - written_before;
        self.throttle(u64_of(slice.len()) + written_bytes, log.now);
        Ok(())
    }

    /// Adds the keys of a slice to the map.
    fn map_slice(&mut self, slice: &[u8], log: &LogContext<'_>) -> Result<Progress, CleanError> {
        let cursor = self.cursor.as_ref().expect("it is being read");
        let next_base = cursor.segment.next_base;
        let mut batches = SliceBatches::new(slice, cursor);
        let mut unpacked_total = 0;
        while unpacked_total < UNPACKED_BYTES_MAX
            && let Some((header, batch)) = batches.next()?
        {
            match self.map_batch(&header, batch, log).map_err(|error| batches.damaged(error))? {
                MapOutcome::Mapped { unpacked_bytes } => unpacked_total += unpacked_bytes,
                MapOutcome::MapFull => {
                    // The rest of the log is left to the next round.
                    self.unread_segments.clear();
                    return Ok(batches.skip_rest_of_segment());
                }
            }
        }

        if batches.is_at_segment_end() {
            // The map also covers any offsets that are missing at the end of the segment.
            self.map.advance(Offset(next_base.0 - 1));
        }
        Ok(batches.progress())
    }

    /// Adds the keys of a batch to the map (`Cleaner#buildOffsetMapForSegment`).
    fn map_batch(
        &mut self,
        stored_header: &BatchHeader,
        batch: &[u8],
        log: &LogContext<'_>,
    ) -> Result<MapOutcome, FilterError> {
        let last_offset = stored_header.last_offset().ok_or(FilterError::Offsets)?;
        if !stored_header.is_control() {
            let is_aborted = self.transactions.on_data_batch(
                stored_header.producer_id,
                last_offset,
                stored_header.is_transactional(),
            );
            let is_clean = last_offset < self.from;
            if is_aborted || is_clean {
                // None of the keys belongs in the map, so the batch need not be decompressed.
                self.advance_map_if_dirty(last_offset);
                return Ok(MapOutcome::Mapped { unpacked_bytes: 0 });
            }
        }

        let unpacked_max = log.config.decompressed_bytes_max;
        let (header, payload) = stored::unpack(stored_header, batch, unpacked_max)?;
        let base = header.base().ok_or(FilterError::Offsets)?;
        if header.is_control() {
            // Only the second pass cares whether the marker is still needed.
            self.transactions.on_control_batch(&header, &payload, last_offset)?;
        } else {
            for record in RecordsIter::new(&header, &payload) {
                let record = record?;
                let delta = u64::try_from(record.offset_delta).map_err(|_| FilterError::Offsets)?;
                let offset = base + delta;
                let Some(key) = record.key else { continue };
                if offset < self.from {
                    continue;
                }
                // Like Kafka, stop at a full map even if the map already has this key.
                if self.map.is_full() {
                    return Ok(MapOutcome::MapFull);
                }
                // The map has room, so this cannot fail.
                self.map.put(key, offset);
            }
        }
        self.advance_map_if_dirty(last_offset);
        Ok(MapOutcome::Mapped { unpacked_bytes: u64_of(payload.len()) })
    }

    fn advance_map_if_dirty(&mut self, offset: Offset) {
        if offset >= self.from {
            self.map.advance(offset);
        }
    }

    /// Appends the kept records of a slice to the output.
    fn copy_slice(&mut self, slice: &[u8], log: &LogContext<'_>) -> Result<Progress, CleanError> {
        let cursor = self.cursor.as_ref().expect("it is being read");
        let mut batches = SliceBatches::new(slice, cursor);
        let output = self.output.as_mut().expect("a group is written");
        let size_before = output.size;
        let mut filter = Filter {
            map: &self.map,
            producers: log.producers,
            upper: self.upper,
            now: self.started_at,
            delete_retention_ms: log.config.delete_retention_ms,
            unpacked_max: log.config.decompressed_bytes_max,
            transactions: std::mem::take(&mut self.transactions),
            aborted: std::mem::take(&mut output.aborted),
            counts: FilterCounts::default(),
        };

        while filter.counts.unpacked < UNPACKED_BYTES_MAX
            && let Some((header, batch)) = batches.next()?
        {
            match filter.filter_batch(&header, batch).map_err(|error| batches.damaged(error))? {
                Kept::Whole => output.append(batch, log.config)?,
                Kept::Rewritten(rewritten) => output.append(&rewritten, log.config)?,
                Kept::Nothing => {}
            }
        }

        // The filter for the next slice continues with this state.
        self.transactions = filter.transactions;
        output.aborted = filter.aborted;
        self.report.seen.add(filter.counts);
        self.report.written += output.size.0 - size_before.0;
        Ok(batches.progress())
    }

    /// Builds the report of a round that has ended.
    pub fn report(&self) -> RoundReport {
        let end = self.end.clone().unwrap_or(RoundEnd::Done);
        let to = if end == RoundEnd::Done { self.mapped_end() } else { self.from };
        let map_thousandths = self.map.used_thousandths();
        RoundReport { to, end, map_thousandths, ..self.report.clone() }
    }
}

/// The result of adding a batch's keys to the map.
enum MapOutcome {
    /// The map covers the whole batch.
    Mapped { unpacked_bytes: u64 },
    /// The map filled up before the end of the batch.
    MapFull,
}

/// The effect of one slice on the [`InputCursor`].
struct Progress {
    consumed_bytes: u64,
    /// The offset after the consumed batches.
    next_offset: Offset,
    /// The least length of the next read, or 0 if any length will do.
    read_bytes_min: u64,
}

/// Iterates over the whole batches of a slice, and validates each.
struct SliceBatches<'a> {
    slice: &'a [u8],
    /// The base offset of the slice's segment.
    segment: Offset,
    /// The position of the slice in its segment.
    slice_start: Position,
    /// The distance from the start of the slice to the end of the segment.
    bytes_to_segment_end: u64,
    /// The length of the batches that were returned so far.
    consumed: usize,
    /// The index in `slice` of the batch that was examined last, for error messages.
    batch_start: usize,
    /// The offsets that the next batch may have.
    allowed_offsets: Range<Offset>,
    /// The length of the header or batch inside which the slice ends, once it is reached.
    read_bytes_min: u64,
}

impl<'a> SliceBatches<'a> {
    fn new(slice: &'a [u8], cursor: &InputCursor) -> SliceBatches<'a> {
        SliceBatches {
            slice,
            segment: cursor.segment.base,
            slice_start: cursor.at,
            bytes_to_segment_end: cursor.segment.size.0 - cursor.at.0,
            consumed: 0,
            batch_start: 0,
            allowed_offsets: cursor.next_offset..cursor.segment.next_base,
            read_bytes_min: 0,
        }
    }

    /// Returns the next whole batch. Its checksum is verified, because a rewrite would give damaged
    /// records a new, valid checksum.
    fn next(&mut self) -> Result<Option<(BatchHeader, &'a [u8])>, CleanError> {
        self.batch_start = self.consumed;
        if self.is_at_segment_end() {
            return Ok(None);
        }

        let rest = &self.slice[self.consumed..];
        let left_in_segment = self.bytes_to_segment_end - u64_of(self.consumed);
        let segment_continues = u64_of(rest.len()) < left_in_segment;
        if rest.len() < HEADER_BYTES && segment_continues {
            self.read_bytes_min = u64_of(HEADER_BYTES);
            return Ok(None);
        }
        let header = stored::header(rest).map_err(|error| self.damaged(error.into()))?;
        if header.size.0 > left_in_segment {
            return Err(self.damaged(FilterError::Torn));
        }
        let Some(batch) = rest.get(..usize_of(header.size.0)) else {
            self.read_bytes_min = header.size.0;
            return Ok(None);
        };

        stored::check_crc(&header, batch).map_err(|error| self.damaged(error.into()))?;
        // No checksum covers the base offset. A wrong one could make old records supersede newer
        // ones, and would look valid once compaction has removed the batch that it overlaps.
        self.check_offset(header.base())?;
        let last_offset = self.check_offset(header.last_offset())?;

        self.allowed_offsets.start = last_offset + 1;
        self.consumed += batch.len();
        Ok(Some((header, batch)))
    }

    fn check_offset(&self, offset: Option<Offset>) -> Result<Offset, CleanError> {
        match offset {
            Some(offset) if self.allowed_offsets.contains(&offset) => Ok(offset),
            _ => Err(self.damaged(FilterError::Offsets)),
        }
    }

    fn is_at_segment_end(&self) -> bool {
        u64_of(self.consumed) == self.bytes_to_segment_end
    }

    /// Builds the error for damage in the batch that was examined last.
    fn damaged(&self, error: FilterError) -> CleanError {
        let at = self.slice_start + ByteCount(u64_of(self.batch_start));
        CleanError::Damaged { segment: self.segment, at, error }
    }

    fn progress(&self) -> Progress {
        Progress {
            consumed_bytes: u64_of(self.consumed),
            next_offset: self.allowed_offsets.start,
            read_bytes_min: self.read_bytes_min,
        }
    }

    /// Returns the progress that moves the cursor to the end of the segment.
    fn skip_rest_of_segment(self) -> Progress {
        Progress { consumed_bytes: self.bytes_to_segment_end, read_bytes_min: 0, ..self.progress() }
    }
}
