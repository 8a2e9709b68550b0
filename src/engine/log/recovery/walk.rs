//! Reads the batches of a `.log` in order.
//!
//! - A [`Window`] is a buffered reader of the file.
//! - A [`Walk`] reads every header, from the segment's start or from a durable point (the log's
//!   recorded state at a sync). It verifies checksums from a given position on. It also rebuilds
//!   both indexes and checks the existing ones, with an [`IndexComparison`].
//! - A [`Replay`] applies the headers to the producer state.

use std::ops::Range;

use bytes::BytesMut;

use super::files::Files;
use super::last_batch::KnownEnd;
use super::overlap::{ClaimedRange, Overlap};
use super::point_validation::ValidatedPoint;
use super::report::OpenError;
use super::transactions::{is_marker_like, read_whole};
use crate::disk::FileId;
use crate::format::batch::{ATTRIBUTES_AT, BatchHeader, Codec, HEADER_BYTES};
use crate::format::durable_points::BatchMark;
use crate::format::names::FileKind;
use crate::format::record::RecordsIter;
use crate::format::scan::{self, Scan, are_zeros};
use crate::format::stored::Checksum;
use crate::format::{control, legacy};
use crate::log::producers::{Ended, Producers};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::segments::index_check::{IndexComparison, PendingEntries};
use crate::log::segments::mismatches::Mismatch;
use crate::log::segments::segment::{IndexBytes, Largest, relative};
use crate::units::{
    ByteCount, LeaderEpoch, Offset, Position, Timestamp, byte_count, u64_of, usize_of,
};

/// The usual size of one read.
pub(super) const WINDOW_BYTES: u64 = 256 << 10;
/// The size of one read when batches are large and only their headers are needed.
pub(super) const HEADER_WINDOW_BYTES: u64 = 4 << 10;

/// A buffered reader of a file.
pub(in crate::log) struct Window {
    pub file: FileId,
    /// The position at which the reader treats the file as ending.
    pub length: Position,
    /// Whether all bytes that are read are written back, so that the next sync stores them even if
    /// an earlier sync failed.
    pub writes_back: bool,
    /// The offset that the log is known to have reached; set only for its last segment.
    pub known_end: Option<KnownEnd>,
    /// The segment's base offset, if its `.index` may be read to identify a damaged offset.
    pub segment: Option<Offset>,
    /// The position at which the caller expects to stop. The read-ahead passes it by at most
    /// [`HEADER_WINDOW_BYTES`].
    pub expected_end: Position,
    /// The position in the file of the buffer's first byte.
    buffer_at: Position,
    buffer: BytesMut,
}

/// A batch whose checksum is right. The checksum does not cover the batch's base offset.
#[derive(Clone, Copy)]
pub(in crate::log) struct WholeBatch {
    pub first: Offset,
    pub last: Offset,
    /// The position after the batch.
    pub end: Position,
}

impl Window {
    pub fn new(file: FileId, length: ByteCount) -> Window {
        Window {
            file,
            length: Position(length.0),
            writes_back: false,
            known_end: None,
            segment: None,
            expected_end: Position(u64::MAX),
            buffer_at: Position(0),
            buffer: BytesMut::new(),
        }
    }

    /// Whether there are only zeros from `at` on.
    pub fn is_empty_from(
        &mut self,
        files: &mut Files<'_>,
        mut at: Position,
    ) -> Result<bool, OpenError> {
        while at < self.length {
            let bytes = self.get(files, at, WINDOW_BYTES, WINDOW_BYTES)?;
            if !are_zeros(bytes) {
                return Ok(false);
            }
            at += byte_count(bytes.len());
        }
        Ok(true)
    }

    /// Returns at least `min_bytes` bytes from `at` on, unless the file ends before. If those bytes
    /// are not buffered, reads `read_ahead` or `min_bytes` bytes, whichever is more.
    pub fn get(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        min_bytes: u64,
        read_ahead: u64,
    ) -> Result<&[u8], OpenError> {
        let needed_end = Position((at.0 + min_bytes).min(self.length.0));
        let buffer_end = self.buffer_at + byte_count(self.buffer.len());
        if at < self.buffer_at || needed_end > buffer_end {
            let expected_bytes = self.expected_end.0.saturating_sub(at.0);
            let useful_read_ahead = read_ahead.min(expected_bytes.max(HEADER_WINDOW_BYTES));
            let remaining = self.length.0.saturating_sub(at.0);
            let length = useful_read_ahead.max(min_bytes).min(remaining);
            self.fill_buffer(files, at, length)?;
        }
        let skipped = usize_of((at - self.buffer_at).0);
        Ok(&self.buffer[skipped..])
    }

    /// Replaces the buffer's contents with the `length` bytes at `at`.
    fn fill_buffer(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        length: u64,
    ) -> Result<(), OpenError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(usize_of(length), 0);
        self.buffer_at = at;
        if length > 0 {
            buffer = files.read(self.file, at, buffer)?;
        }
        if self.writes_back {
            let bytes = buffer.freeze();
            files.write(self.file, at, bytes.clone())?;
            buffer = bytes.into();
        }
        self.buffer = buffer;
        Ok(())
    }

    /// Returns the batch at `at`, if its checksum is right.
    pub fn whole_batch(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
    ) -> Result<Option<WholeBatch>, OpenError> {
        let Some(header) = self.header_at(files, at, WINDOW_BYTES)? else { return Ok(None) };
        if !self.is_crc_right(files, at, &header)? {
            return Ok(None);
        }
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return Ok(None) };
        Ok(Some(WholeBatch { first, last, end: at + header.size }))
    }

    /// Whether the batch at `at` has a damaged base offset, which no checksum covers. Such a batch
    /// begins above the `expected` offset, but the following batch or the known log end has exactly
    /// the offset that it would have if this batch began at `expected`.
    pub fn is_displaced(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
        expected: Offset,
    ) -> Result<bool, OpenError> {
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return Ok(false) };
        if first <= expected {
            return Ok(false);
        }
        let following_base = self.base_offset_at(files, at + header.size, HEADER_WINDOW_BYTES)?;
        let offset_count = last.0 - first.0 + 1;
        let end_without_jump = expected + offset_count;
        let known_end = self.known_end.map(|end| end.offset);
        if following_base.or(known_end) != Some(end_without_jump) {
            return Ok(false);
        }

        // A replica's last batch may really follow a gap of one offset.
        let explains_known_end = self.known_end.is_some_and(|end| end.is_explained_by(at, header));
        if following_base.is_none() && explains_known_end {
            return Ok(false);
        }

        // In a compacted log the jump may be real, and the following batch may be the damaged one.
        let room = expected..known_end.unwrap_or(expected);
        let Some(overlap) = self.overlap(files, at, header, room)? else { return Ok(true) };
        let Some(segment) = self.segment else { return Ok(true) };
        let index = read_whole(files, segment, FileKind::Index).unwrap_or_default();
        Ok(overlap.is_first_wrong(segment, &index))
    }

    /// Returns the batch at `at` and the following one, if their offsets overlap and the first
    /// would fit at a lower offset. `room` has the offsets available to the rest of the segment.
    pub(super) fn overlap(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
        room: Range<Offset>,
    ) -> Result<Option<Overlap>, OpenError> {
        let second_at = at + header.size;
        let Some(second_header) = self.header_at(files, second_at, WINDOW_BYTES)? else {
            return Ok(None);
        };
        let Some(first) = claimed_range(at, header) else { return Ok(None) };
        let Some(second) = claimed_range(second_at, &second_header) else { return Ok(None) };

        let first_count = first.offsets.end - first.offsets.start;
        let would_first_fit = room.start + first_count <= second.offsets.start;
        let do_overlap = second.offsets.start < first.offsets.end;
        if !(would_first_fit && do_overlap) {
            return Ok(None);
        }

        let third_at = second_at + second_header.size;
        let third_base = self.base_offset_at(files, third_at, HEADER_WINDOW_BYTES)?;
        let room_for_both = room.start..third_base.unwrap_or(room.end);
        Ok(Some(Overlap { first, second, room: room_for_both }))
    }

    /// Returns the base offset in the header at `at`, if there is a header.
    fn base_offset_at(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        read_ahead: u64,
    ) -> Result<Option<Offset>, OpenError> {
        let header = self.header_at(files, at, read_ahead)?;
        Ok(header.and_then(|header| header.base()))
    }

    /// Whether all batches that begin in a range lack a timestamp.
    pub fn lacks_timestamps(
        &mut self,
        files: &mut Files<'_>,
        range: Range<Position>,
    ) -> Result<bool, OpenError> {
        let mut at = range.start;
        while at < range.end {
            match self.header_at(files, at, HEADER_WINDOW_BYTES)? {
                Some(header) if header.max_timestamp <= Timestamp::NONE => at += header.size,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns the header at `at`, if its batch ends within the file.
    pub(super) fn header_at(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        read_ahead: u64,
    ) -> Result<Option<BatchHeader>, OpenError> {
        let file_end = self.length;
        let bytes = self.get(files, at, u64_of(HEADER_BYTES), read_ahead)?;
        let scanned = scan::header_at(scan::Window { bytes, at }, at, file_end);
        let Scan::Batch { header, .. } = scanned else { return Ok(None) };
        Ok(Some(header))
    }

    /// Whether the bytes of the batch at `at` have the checksum that is in its header.
    pub fn is_crc_right(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
    ) -> Result<bool, OpenError> {
        let header_bytes = self.get(files, at, u64_of(HEADER_BYTES), WINDOW_BYTES)?;
        let mut checksum = Checksum::new(header, header_bytes);
        self.read_in_pieces(files, at, at + header.size, |bytes| checksum.update(bytes))?;
        Ok(checksum.is_right())
    }

    /// Whether the bytes at `at` have the magic byte of format 0 or 1.
    pub fn is_legacy(&mut self, files: &mut Files<'_>, at: Position) -> Result<bool, OpenError> {
        let bytes = self.get(files, at, u64_of(HEADER_BYTES), WINDOW_BYTES)?;
        Ok(legacy::is_at(bytes))
    }

    /// Whether the bytes at `at` have the header's checksum when they are read as a batch of
    /// format 2. Their magic byte is ignored.
    pub fn is_crc32c_right(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
    ) -> Result<bool, OpenError> {
        let from = at + byte_count(ATTRIBUTES_AT);
        let end = at + header.size;
        let mut crc = 0;
        self.read_in_pieces(files, from, end, |bytes| crc = crc32c::crc32c_append(crc, bytes))?;
        Ok(crc == header.crc)
    }

    /// Passes the bytes of `[from, end)` to `visit` in pieces. The range must lie within the file.
    pub fn read_in_pieces(
        &mut self,
        files: &mut Files<'_>,
        from: Position,
        end: Position,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), OpenError> {
        assert!(end <= self.length, "the range lies within the file");
        self.expected_end = self.expected_end.max(end);
        let mut at = from;
        while at < end {
            let bytes = self.get(files, at, 1, WINDOW_BYTES)?;
            let length = bytes.len().min(usize_of((end - at).0));
            visit(&bytes[..length]);
            at += byte_count(length);
        }
        Ok(())
    }
}

/// Returns the offsets that the header at `at` claims, or `None` if they are not a valid range.
fn claimed_range(at: Position, header: &BatchHeader) -> Option<ClaimedRange> {
    let first = header.base()?;
    let last = header.last_offset()?;
    if last < first {
        return None;
    }
    Some(ClaimedRange { at, offsets: first..Offset(last.0 + 1) })
}

/// Returns the size of the next read in a pass that needs only headers. After a large batch, a
/// full read would probably fetch few headers and mostly records.
pub(super) fn read_ahead_after(header: &BatchHeader) -> u64 {
    let is_large = header.size.0 > WINDOW_BYTES / 16;
    if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES }
}

/// The parameters of a walk over one segment.
pub(super) struct Walk<'a> {
    pub base: Offset,
    /// The number of bytes between two entries of the rebuilt indexes.
    pub index_interval: ByteCount,
    /// The checksums of the batches at and after this position are verified.
    pub checked_from: Position,
    /// The checksums of the batches that reach this offset are verified too, at any position.
    /// `checked_from` comes from an index, which may describe records that an earlier power cut has
    /// lost.
    pub unsynced_from: Offset,
    /// The offset before which a batch must end to belong to the walk.
    pub limit: Offset,
    /// The entries of the index files, which the walk compares with the batches.
    pub existing_index: &'a IndexBytes,
    /// The durable point at which the walk begins; `None` for the segment's start.
    pub start_point: Option<&'a ValidatedPoint>,
}

/// The state of the whole log that the walks of its segments rebuild.
#[derive(Default)]
pub(super) struct Rebuilt {
    pub epochs: LeaderEpochs,
    /// The indexes that were wrong although no crash explains the fault.
    pub mismatches: Vec<Mismatch>,
    /// Whether a walk has read a transactional batch.
    pub has_transactions: bool,
    /// The base offsets and lengths of the `.txnindex` files of segments that were split off.
    pub split_txn_indexes: Vec<(Offset, ByteCount)>,
}

/// The result of a walk.
#[derive(Debug)]
pub(super) struct Walked {
    /// The position after the last valid batch.
    pub end: Position,
    /// The offset after the last valid batch, or the segment's base offset if there is none.
    pub next: Offset,
    /// The indexes that appending these batches would write. The time index lacks the entry that
    /// closing the segment would add.
    pub index: IndexBytes,
    /// Whether every entry of both existing indexes belongs to a batch.
    pub are_indexes_right: bool,
    /// Whether every entry of the existing time index belongs to a batch.
    pub is_time_index_right: bool,
    /// Whether offsets are missing between two of the batches.
    pub has_gaps: bool,
    /// The segment's largest timestamp.
    pub largest: Largest,
    /// The largest timestamp in the segment's first batch.
    pub first_timestamp: Option<Timestamp>,
    pub last_batch: Option<BatchMark>,
    /// The number of valid batches that were read.
    pub batches: u64,
    /// The number of bytes whose checksums were verified.
    pub checked: ByteCount,
}

impl Walk<'_> {
    /// Walks up to the first bytes that are not a valid batch.
    pub fn run(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        rebuilt: &mut Rebuilt,
    ) -> Result<Walked, OpenError> {
        let mut walked = Walked::new(self.base);
        let existing =
            PendingEntries::new(&self.existing_index.offsets, &self.existing_index.times);
        let offsets = self.base..self.limit;
        let mut indexes =
            IndexComparison::of_entries(offsets, window.length, self.index_interval, existing);
        window.segment = Some(self.base);
        if let Some(ValidatedPoint { point, index, .. }) = self.start_point {
            walked.end = point.at;
            walked.next = point.next;
            walked.first_timestamp = Some(point.first_timestamp);
            walked.last_batch = Some(point.last_batch);
            indexes.skip_to(point, index);
        }

        let mut read_ahead = WINDOW_BYTES;
        while let Some(header) = window.header_at(files, walked.end, read_ahead)?
            && self.continues_segment(&header, walked.next)
        {
            let at = walked.end;
            if self.must_verify(files, window, at, &header)? {
                if !window.is_crc_right(files, at, &header)? {
                    break;
                }
                walked.checked += header.size;
            } else {
                let is_large = header.size.0 > WINDOW_BYTES / 4;
                read_ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
                // If the offsets overlap the next batch's, the checksum tells which batch is
                // damaged.
                let next_base = window.base_offset_at(files, at + header.size, read_ahead)?;
                let overlaps_next = next_base.is_some() && next_base <= header.last_offset();
                if overlaps_next && !window.is_crc_right(files, at, &header)? {
                    break;
                }
            }
            if window.is_displaced(files, at, &header, walked.next)? {
                break;
            }

            indexes.take(at, &header);
            walked.add_batch(&header);
            rebuilt.add_batch(&header);
        }

        walked.is_time_index_right = indexes.are_times_exact();
        walked.are_indexes_right = walked.is_time_index_right && indexes.are_offsets_exact();
        (walked.largest, walked.index) = indexes.rebuilt();
        Ok(walked)
    }

    /// Whether the checksum of the batch at `at` must be verified.
    fn must_verify(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        at: Position,
        header: &BatchHeader,
    ) -> Result<bool, OpenError> {
        let is_unsynced = header.last_offset().is_some_and(|last| last >= self.unsynced_from);
        // Transaction markers are always verified, because the `.txnindex` is rebuilt from them.
        if at >= self.checked_from || is_unsynced || is_marker_like(header) {
            return Ok(true);
        }
        // A damaged magic byte must not make a batch pass for a message of an old format.
        window.is_legacy(files, at)
    }

    /// Whether a header's offsets can follow the batches before `next_offset` in this segment.
    fn continues_segment(&self, header: &BatchHeader, next_offset: Offset) -> bool {
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return false };
        next_offset <= first && last < self.limit && relative(self.base, last).is_some()
    }
}

/// Applies the batches of a segment to the producer state, without verifying checksums.
pub(super) struct Replay<'a> {
    /// The first offset that the producer state does not include yet.
    pub from: Offset,
    /// The position of a batch at or before the first one to apply.
    pub at: Position,
    /// The time at which the producers count as last seen.
    pub now: Timestamp,
    pub producers: &'a mut Producers,
    /// The number of headers that were read.
    pub batches: u64,
    /// The offset at which the segment ends.
    pub end: Offset,
    /// The aborted transactions that were found.
    pub aborted: Vec<Ended>,
}

impl Replay<'_> {
    /// Applies batches up to the segment's end or the first invalid header.
    pub fn run(&mut self, files: &mut Files<'_>, window: &mut Window) -> Result<(), OpenError> {
        let file_end = window.length;
        let mut at = self.at;
        let mut read_ahead = HEADER_WINDOW_BYTES;
        loop {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), read_ahead)?;
            let scanned = scan::header_at(scan::Window { bytes, at }, at, file_end);
            let Scan::Batch { header, next: batch_end, .. } = scanned else { return Ok(()) };
            self.batches += 1;
            if header.base().is_none_or(|base| base >= self.end) {
                return Ok(());
            }

            // As in Kafka, the batch that contains `from` is applied in full.
            if header.last_offset().is_some_and(|last| last >= self.from) {
                self.apply_batch(files, window, at, &header)?;
            }
            read_ahead = read_ahead_after(&header);
            at = batch_end;
        }
    }

    fn apply_batch(
        &mut self,
        files: &mut Files<'_>,
        window: &mut Window,
        at: Position,
        header: &BatchHeader,
    ) -> Result<(), OpenError> {
        let marker = if header.is_control() { marker_of(files, window, at, header)? } else { None };
        let coordinator_epoch = marker.map(|(_, epoch)| epoch);
        let is_abort = marker.is_some_and(|(kind, _)| kind == control::ABORT);

        let ended_transaction = self.producers.update_with(header, coordinator_epoch, self.now);
        if is_abort && let Some(transaction) = ended_transaction {
            self.aborted.push(transaction);
        }
        Ok(())
    }
}

/// Returns the type (commit or abort) of the marker that a control batch holds, and the
/// coordinator's epoch in that marker. Returns `None` if the batch holds no readable marker.
pub(super) fn marker_of(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
    header: &BatchHeader,
) -> Result<Option<(i16, i32)>, OpenError> {
    if header.size.0 > WINDOW_BYTES || header.codec() != Ok(Codec::None) {
        return Ok(None);
    }
    let batch = window.get(files, at, header.size.0, WINDOW_BYTES)?;
    let payload = batch.get(HEADER_BYTES..usize_of(header.size.0)).unwrap_or_default();
    let Some(Ok(record)) = RecordsIter::new(header, payload).next() else { return Ok(None) };
    let Ok(kind) = control::kind(record.key) else { return Ok(None) };
    let Ok(coordinator_epoch) = control::coordinator_epoch(record.value) else { return Ok(None) };
    Ok(Some((kind, coordinator_epoch)))
}

impl Rebuilt {
    pub fn new(epochs: LeaderEpochs) -> Rebuilt {
        Rebuilt { epochs, ..Rebuilt::default() }
    }

    fn add_batch(&mut self, header: &BatchHeader) {
        self.has_transactions |= header.is_transactional();
        let latest = self.epochs.latest().map_or(LeaderEpoch::NONE, |entry| entry.epoch);
        if header.leader_epoch > latest {
            let base = header.base().expect("checked by the walk");
            self.epochs.assign(header.leader_epoch, base);
        }
    }
}

impl Walked {
    fn new(base: Offset) -> Walked {
        Walked {
            end: Position(0),
            next: base,
            has_gaps: false,
            index: IndexBytes::default(),
            are_indexes_right: true,
            is_time_index_right: true,
            largest: Largest::none(base),
            first_timestamp: None,
            last_batch: None,
            batches: 0,
            checked: ByteCount(0),
        }
    }

    fn add_batch(&mut self, header: &BatchHeader) {
        self.first_timestamp.get_or_insert(header.max_timestamp);
        self.last_batch =
            Some(BatchMark { at: self.end, crc: header.crc, epoch: header.leader_epoch });
        let skips_offsets = header.base().is_some_and(|base| base > self.next);
        if self.batches > 0 && skips_offsets {
            self.has_gaps = true;
        }

        self.end += header.size;
        self.next = header.last_offset().expect("checked by the walk") + 1;
        self.batches += 1;
    }
}
