//! Walks the batches of a `.log` from its start or from a durable point. A walk reads every header,
//! and verifies checksums from a given position on.
//!
//! It also rebuilds both indexes and checks the existing ones, with an [`IndexComparison`].

use std::ops::Range;

use bytes::BytesMut;

use super::checkpoint_validation::Proven;
use super::files::Files;
use super::overlap::{Claimed, Overlap};
use super::report::OpenError;
use super::transactions::{is_marker_like, read_whole};
use crate::disk::FileId;
use crate::format::batch::{BatchHeader, Codec, HEADER_BYTES};
use crate::format::durable_points::BatchMark;
use crate::format::names::FileKind;
use crate::format::record::RecordsIter;
use crate::format::scan::{self, Scan, are_zeros};
use crate::format::{control, legacy};
use crate::log::epochs::LeaderEpochs;
use crate::log::mismatches::Mismatch;
use crate::log::producers::{Ended, Producers};
use crate::log::segment::{IndexBytes, Largest, relative};
use crate::log::{IndexComparison, PendingEntries};
use crate::units::{
    ByteCount, LeaderEpoch, Offset, Position, Timestamp, byte_count, u64_of, usize_of,
};

/// The usual size of one read.
pub(super) const WINDOW_BYTES: u64 = 256 << 10;
/// The size of one read when batches are large and only their headers are needed.
pub(super) const HEADER_WINDOW_BYTES: u64 = 4 << 10;

/// The position in a batch of the first byte that its checksum covers: the attributes.
pub(in crate::log) const CHECKSUMMED_FROM: u64 = 21;

/// A buffered reader of a file.
pub(in crate::log) struct Window {
    pub file: FileId,
    pub length: Position,
    /// Whether all bytes that are read are written back, so that the next sync stores them even if
    /// an earlier sync failed.
    pub writes_back: bool,
    /// The offset at which the log is known to have ended; set only for its last segment.
    pub known_end: Option<Offset>,
    /// The segment's base offset, if its `.index` may be read to identify a damaged offset.
    pub segment: Option<Offset>,
    /// No read goes ahead beyond this position by more than [`HEADER_WINDOW_BYTES`].
    pub expected_end: Position,
    at: Position,
    bytes: BytesMut,
}

impl Window {
    pub fn new(file: FileId, length: ByteCount) -> Window {
        let length = Position(length.0);
        let at = Position(0);
        let known_end = None;
        let segment = None;
        let expected_end = Position(u64::MAX);
        let bytes = BytesMut::new();
        Window { file, length, writes_back: false, known_end, segment, expected_end, at, bytes }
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

    /// Returns at least `least` bytes from `at` on, unless the file ends before. If they are not
    /// buffered, reads `ahead` bytes or `least`, whichever is more.
    pub fn get(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        least: u64,
        ahead: u64,
    ) -> Result<&[u8], OpenError> {
        let wanted = Position((at.0 + least).min(self.length.0));
        let have = self.at + byte_count(self.bytes.len());
        if at < self.at || wanted > have {
            let expected = self.expected_end.0.saturating_sub(at.0);
            let ahead = ahead.min(expected.max(HEADER_WINDOW_BYTES));
            let length = ahead.max(least).min(self.length.0.saturating_sub(at.0));
            let mut buffer = std::mem::take(&mut self.bytes);
            buffer.resize(usize_of(length), 0);
            self.at = at;
            self.bytes = if length == 0 { buffer } else { files.read(self.file, at, buffer)? };
            if self.writes_back {
                let bytes = std::mem::take(&mut self.bytes).freeze();
                files.write(self.file, at, bytes.clone())?;
                self.bytes = bytes.into();
            }
        }
        Ok(&self.bytes[usize_of((at - self.at).0)..])
    }

    /// Returns the first offset, last offset and end of the batch at a position, if its checksum is
    /// right.
    pub fn whole_batch(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
    ) -> Result<Option<(Offset, Offset, Position)>, OpenError> {
        let Some(header) = self.header_at(files, at, WINDOW_BYTES)? else { return Ok(None) };
        let is_whole = self.is_crc_right(files, at, &header)?;
        let offsets = header.base().zip(header.last_offset()).filter(|_| is_whole);
        Ok(offsets.map(|(first, last)| (first, last, at + header.size)))
    }

    /// Whether the batch at a position has a damaged base offset, which no checksum covers. Such a
    /// batch begins above `next`, but the following batch or the known log end is exactly where it
    /// would be without that jump.
    pub fn is_displaced(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
        next: Offset,
    ) -> Result<bool, OpenError> {
        let offsets = header.base().zip(header.last_offset()).filter(|it| next < it.0);
        let Some((first, last)) = offsets else { return Ok(false) };
        let following = self.base_at(files, at + header.size, HEADER_WINDOW_BYTES)?;
        if following.or(self.known_end) != Some(next + (last.0 - first.0 + 1)) {
            return Ok(false);
        }
        let overlap = self.overlap(files, at, header, next..self.known_end.unwrap_or(next))?;
        let Some((overlap, segment)) = overlap.zip(self.segment) else { return Ok(true) };
        let index = read_whole(files, segment, FileKind::Index).unwrap_or_default();
        Ok(overlap.is_first_wrong(segment, &index))
    }

    /// Returns the batch at a position and the following one, if their offsets overlap and the
    /// first would fit at a lower offset. `room` has the offsets available to the rest of the
    /// segment.
    pub(super) fn overlap(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
        room: Range<Offset>,
    ) -> Result<Option<Overlap>, OpenError> {
        let claimed = |at, header: &BatchHeader| {
            let (first, last) = header.base().zip(header.last_offset())?;
            (first <= last).then(|| Claimed { at, offsets: first..Offset(last.0 + 1) })
        };
        let next_at = at + header.size;
        let Some(next) = self.header_at(files, next_at, WINDOW_BYTES)? else { return Ok(None) };
        let pair = claimed(at, header).zip(claimed(next_at, &next)).filter(|(first, second)| {
            let least = room.start + (first.offsets.end - first.offsets.start);
            (least..first.offsets.end).contains(&second.offsets.start)
        });
        let Some((first, second)) = pair else { return Ok(None) };
        let end = self.base_at(files, next_at + next.size, HEADER_WINDOW_BYTES)?;
        Ok(Some(Overlap { first, second, room: room.start..end.unwrap_or(room.end) }))
    }

    /// The first offset that a header at this position names.
    fn base_at(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        ahead: u64,
    ) -> Result<Option<Offset>, OpenError> {
        Ok(self.header_at(files, at, ahead)?.and_then(|it| it.base()))
    }

    /// Whether all batches that begin in a range lack a timestamp.
    pub fn is_untimed(
        &mut self,
        files: &mut Files<'_>,
        mut range: Range<Position>,
    ) -> Result<bool, OpenError> {
        while !range.is_empty() {
            match self.header_at(files, range.start, HEADER_WINDOW_BYTES)? {
                Some(it) if it.max_timestamp <= Timestamp::NONE => range.start += it.size,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The header at a position, if its batch ends within the file.
    pub(super) fn header_at(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        ahead: u64,
    ) -> Result<Option<BatchHeader>, OpenError> {
        let end = self.length;
        let bytes = self.get(files, at, u64_of(HEADER_BYTES), ahead)?;
        let scan = scan::header_at(scan::Window { bytes, at }, at, end);
        let Scan::Batch { header, .. } = scan else { return Ok(None) };
        Ok(Some(header))
    }

    /// Whether the batch's bytes have the CRC that its header says.
    pub fn is_crc_right(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
    ) -> Result<bool, OpenError> {
        if self.is_legacy(files, at)? {
            let from = at + byte_count(legacy::CRC_FROM);
            let mut crc = flate2::Crc::new();
            self.each(files, from, at + header.size, |bytes| crc.update(bytes))?;
            return Ok(crc.sum() == header.crc);
        }
        self.is_crc32c_right(files, at, header)
    }

    /// Whether the bytes at a position have the magic byte of format 0 or 1.
    pub fn is_legacy(&mut self, files: &mut Files<'_>, at: Position) -> Result<bool, OpenError> {
        Ok(legacy::is_at(self.get(files, at, u64_of(HEADER_BYTES), WINDOW_BYTES)?))
    }

    /// Whether the bytes have the header's CRC as a batch of format 2, whatever their magic.
    pub fn is_crc32c_right(
        &mut self,
        files: &mut Files<'_>,
        at: Position,
        header: &BatchHeader,
    ) -> Result<bool, OpenError> {
        let from = at + ByteCount(CHECKSUMMED_FROM);
        let end = at + header.size;
        let mut crc = 0;
        self.each(files, from, end, |bytes| crc = crc32c::crc32c_append(crc, bytes))?;
        Ok(crc == header.crc)
    }

    /// Passes the bytes of `[from, end)` to `take` in pieces. The range must lie within the file.
    pub fn each(
        &mut self,
        files: &mut Files<'_>,
        from: Position,
        end: Position,
        mut take: impl FnMut(&[u8]),
    ) -> Result<(), OpenError> {
        assert!(end <= self.length, "the range lies within the file");
        self.expected_end = self.expected_end.max(end);
        let mut from = from;
        while from < end {
            let bytes = self.get(files, from, 1, WINDOW_BYTES)?;
            let length = bytes.len().min(usize_of((end - from).0));
            take(&bytes[..length]);
            from += byte_count(length);
        }
        Ok(())
    }
}

/// The parameters of a walk over one segment.
pub(super) struct Walk<'a> {
    pub base: Offset,
    pub interval: ByteCount,
    /// The position from which on the checksums of batches are verified.
    pub checked_from: Position,
    /// The offset from which on checksums are verified at any position. `checked_from` comes from
    /// an index, which may describe records that an earlier power cut has lost.
    pub unsynced_from: Offset,
    /// The offset before which a batch must end to belong to the walk.
    pub limit: Offset,
    pub existing: &'a IndexBytes,
    /// The durable point at which the walk begins; `None` for the segment's start.
    pub from: Option<&'a Proven>,
}

/// State that is rebuilt from the headers of the batches that are walked.
#[derive(Default)]
pub(super) struct Rebuilt {
    pub epochs: LeaderEpochs,
    /// Indexes that were wrong although no crash explains it.
    pub mismatches: Vec<Mismatch>,
    pub has_transactions: bool,
    /// The base offsets and lengths of the `.txnindex` files of segments that were split off.
    pub split_txn_indexes: Vec<(Offset, ByteCount)>,
}

/// The result of a walk.
#[derive(Debug)]
pub(super) struct Walked {
    /// End of the last valid batch.
    pub end: Position,
    /// The offset after the last valid batch, or the segment's base offset if there is none.
    pub next: Offset,
    /// The indexes that appending these batches would write, without the closing time entry.
    pub index: IndexBytes,
    /// Whether every entry of the existing indexes belongs to a batch.
    pub is_existing_right: bool,
    /// Whether every entry of the existing time index belongs to a batch.
    pub are_times_right: bool,
    /// Whether offsets are missing between two of the batches.
    pub has_gaps: bool,
    pub largest: Largest,
    pub first_timestamp: Option<Timestamp>,
    pub last_batch: Option<BatchMark>,
    pub batches: u64,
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
        let existing = PendingEntries::new(&self.existing.offsets, &self.existing.times);
        let offsets = self.base..self.limit;
        let mut indexes =
            IndexComparison::of_entries(offsets, window.length, self.interval, existing);
        window.segment = Some(self.base);
        if let Some(Proven { point, index, .. }) = self.from {
            walked.end = point.at;
            walked.next = point.next;
            walked.first_timestamp = Some(point.first_timestamp);
            walked.last_batch = Some(point.last_batch);
            indexes.skip_to(point, index);
        }
        let mut ahead = WINDOW_BYTES;
        while let Some(header) = window.header_at(files, walked.end, ahead)?
            && self.fits(&header, walked.next)
        {
            let at = walked.end;
            let is_unsynced = header.last_offset() >= Some(self.unsynced_from);
            // Markers are always verified, because the `.txnindex` is rebuilt from them.
            let is_needed = is_unsynced || is_marker_like(&header);
            // A damaged magic must not make a batch pass for an old message.
            if at >= self.checked_from || is_needed || window.is_legacy(files, at)? {
                if !window.is_crc_right(files, at, &header)? {
                    break;
                }
                walked.checked += header.size;
            } else {
                let is_large = header.size.0 > WINDOW_BYTES / 4;
                ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
                // If the offsets overlap the next batch's, the checksum tells which batch is
                // damaged.
                let following = window.base_at(files, at + header.size, ahead)?;
                let overlaps = following.is_some() && following <= header.last_offset();
                if overlaps && !window.is_crc_right(files, at, &header)? {
                    break;
                }
            }
            if window.is_displaced(files, at, &header, walked.next)? {
                break;
            }
            indexes.take(at, &header);
            walked.take(&header);
            rebuilt.take(&header);
        }
        walked.are_times_right = indexes.are_times_exact();
        walked.is_existing_right = walked.are_times_right && indexes.are_offsets_exact();
        (walked.largest, walked.index) = indexes.rebuilt();
        Ok(walked)
    }

    /// Whether a header's offsets continue the segment.
    fn fits(&self, header: &BatchHeader, next: Offset) -> bool {
        let (Some(first), Some(last)) = (header.base(), header.last_offset()) else { return false };
        next <= first && last < self.limit && relative(self.base, last).is_some()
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
        let mut at = self.at;
        let end = window.length;
        let mut ahead = HEADER_WINDOW_BYTES;
        loop {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), ahead)?;
            let scan = scan::header_at(scan::Window { bytes, at }, at, end);
            let Scan::Batch { header, next, .. } = scan else { return Ok(()) };
            self.batches += 1;
            if header.base().is_none_or(|base| self.end <= base) {
                return Ok(());
            }
            // As in Kafka, the batch that contains `from` is applied in full.
            if header.last_offset().is_some_and(|last| self.from <= last) {
                let marker = match header.is_control() {
                    true => marker_of(files, window, at, &header)?,
                    false => None,
                };
                let epoch = marker.map(|(_, epoch)| epoch);
                let ended = self.producers.update_with(&header, epoch, self.now);
                if let (Some(ended), Some((control::ABORT, _))) = (ended, marker) {
                    self.aborted.push(ended);
                }
            }
            let is_large = header.size.0 > WINDOW_BYTES / 16;
            ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
            at = next;
        }
    }
}

/// The type of the marker that a control batch holds, and its coordinator's epoch.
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
    let marker = (control::kind(record.key), control::coordinator_epoch(record.value));
    Ok(if let (Ok(kind), Ok(epoch)) = marker { Some((kind, epoch)) } else { None })
}

impl Rebuilt {
    pub fn new(epochs: LeaderEpochs) -> Rebuilt {
        Rebuilt { epochs, ..Rebuilt::default() }
    }

    fn take(&mut self, header: &BatchHeader) {
        self.has_transactions |= header.is_transactional();
        let latest = self.epochs.latest().map_or(LeaderEpoch::NONE, |it| it.epoch);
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
            is_existing_right: true,
            are_times_right: true,
            largest: Largest::none(base),
            first_timestamp: None,
            last_batch: None,
            batches: 0,
            checked: ByteCount(0),
        }
    }

    fn take(&mut self, header: &BatchHeader) {
        self.first_timestamp.get_or_insert(header.max_timestamp);
        self.last_batch =
            Some(BatchMark { at: self.end, crc: header.crc, epoch: header.leader_epoch });
        self.has_gaps |= 0 < self.batches && Some(self.next) < header.base();
        self.end += header.size;
        self.next = header.last_offset().expect("checked by the walk") + 1;
        self.batches += 1;
    }
}
