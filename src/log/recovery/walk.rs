//! Walks the batches of a `.log` from its base or a durable point: headers always, checksums from a
//! given position on.
//!
//! On the way both indexes are built anew by the rule of an append, and the existing ones are
//! checked: each of their entries must name the start and the last offset of a batch.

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
use crate::format::index::{self, OffsetEntry, TimeEntry};
use crate::format::names::FileKind;
use crate::format::record::RecordsIter;
use crate::format::scan::{self, Scan};
use crate::format::{control, legacy};
use crate::log::epochs::LeaderEpochs;
use crate::log::mismatches::Mismatch;
use crate::log::producers::{Ended, Producers};
use crate::log::segment::{IndexBytes, Largest, relative};
use crate::units::{
    ByteCount, LeaderEpoch, Offset, Position, Timestamp, byte_count, u64_of, usize_of,
};

/// What one read brings in.
pub(super) const WINDOW_BYTES: u64 = 256 << 10;
/// What one read brings in while batches are so large that only their headers are wanted.
pub(super) const HEADER_WINDOW_BYTES: u64 = 4 << 10;

/// The checksum covers everything behind itself: attributes onward.
pub(in crate::log) const CHECKSUMMED_FROM: u64 = 21;

/// A file that is read piece by piece.
pub(in crate::log) struct Window {
    pub file: FileId,
    pub length: Position,
    /// Whether what is read is written back, so that the next sync brings it to the device whatever
    /// became of earlier ones.
    pub writes_back: bool,
    /// In a log's last segment: the offset at which the log is known to have ended.
    pub known_end: Option<Offset>,
    /// The base of the segment, if its `.index` may be asked about a damaged offset.
    pub segment: Option<Offset>,
    at: Position,
    bytes: BytesMut,
}

impl Window {
    pub fn new(file: FileId, length: ByteCount) -> Window {
        let (length, at) = (Position(length.0), Position(0));
        let (known_end, segment) = (None, None);
        Window { file, length, writes_back: false, known_end, segment, at, bytes: BytesMut::new() }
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

    /// At least `least` bytes from `at` on, unless the file ends before.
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

    /// First and last offset of the whole batch at a position, and its end; `None` when none is
    /// there.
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

    /// Whether the batch at a position has a damaged offset, which no checksum covers: it jumps
    /// ahead of `next`, and the one after it goes on, or the log ended, exactly as if it had not.
    pub fn is_displaced(
        &mut self,
        files: &mut Files<'_>,
        (at, header): (Position, &BatchHeader),
        next: Offset,
    ) -> Result<bool, OpenError> {
        let offsets = header.base().zip(header.last_offset()).filter(|it| next < it.0);
        let Some((first, last)) = offsets else { return Ok(false) };
        let behind = self.base_at(files, at + header.size, HEADER_WINDOW_BYTES)?;
        if behind.or(self.known_end) != Some(next + (last.0 - first.0 + 1)) {
            return Ok(false);
        }
        let overlap = self.overlap(files, (at, header), next..self.known_end.unwrap_or(next))?;
        let Some((overlap, segment)) = overlap.zip(self.segment) else { return Ok(true) };
        let index = read_whole(files, segment, FileKind::Index).unwrap_or_default();
        Ok(overlap.is_first_wrong(segment, &index))
    }

    /// The batch at a position and the next, if that begins before this one's end and would leave
    /// it room. `room` has the offsets that are left for the rest of the segment.
    pub(super) fn overlap(
        &mut self,
        files: &mut Files<'_>,
        (at, header): (Position, &BatchHeader),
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

    /// Whether only batches without a time begin in a range.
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
            let (from, mut crc) = (at + byte_count(legacy::CRC_FROM), flate2::Crc::new());
            self.each(files, from, at + header.size, |bytes| crc.update(bytes))?;
            return Ok(crc.sum() == header.crc);
        }
        self.is_crc32c_right(files, at, header)
    }

    /// Whether what stands at a position says that it is of format 0 or 1.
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
        let (from, end) = (at + ByteCount(CHECKSUMMED_FROM), at + header.size);
        let mut crc = 0;
        self.each(files, from, end, |bytes| crc = crc32c::crc32c_append(crc, bytes))?;
        Ok(crc == header.crc)
    }

    /// Hands out the bytes of `[from, end)`, which lies within the file, piece by piece.
    pub fn each(
        &mut self,
        files: &mut Files<'_>,
        from: Position,
        end: Position,
        mut take: impl FnMut(&[u8]),
    ) -> Result<(), OpenError> {
        assert!(end <= self.length, "the range lies within the file");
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

/// Compares the bytes with themselves, shifted by one: `memcmp` passes a preallocated tail quickly.
pub(in crate::log) fn are_zeros(bytes: &[u8]) -> bool {
    bytes.split_first().is_none_or(|(first, rest)| *first == 0 && bytes.starts_with(rest))
}

/// What a walk needs to know beforehand.
pub(super) struct Walk<'a> {
    pub base: Offset,
    pub interval: ByteCount,
    /// Checksums are computed for batches that start here or behind.
    pub checked_from: Position,
    /// And for those that reach this offset: the index that `checked_from` comes from may be one
    /// of records that an earlier power cut took.
    pub unsynced_from: Offset,
    /// Batches that start at or after this offset are none of this walk's.
    pub limit: Offset,
    pub existing: &'a IndexBytes,
    /// Where it begins, if not at the base.
    pub from: Option<&'a Proven>,
}

/// State that is rebuilt from the headers of the batches that are walked.
#[derive(Default)]
pub(super) struct Rebuilt {
    pub epochs: LeaderEpochs,
    /// Indexes that were wrong although no crash explains it.
    pub mismatches: Vec<Mismatch>,
    pub has_transactions: bool,
    /// Bases and lengths of the `.txnindex` files that parts have got when they were split off.
    pub split_txn_indexes: Vec<(Offset, ByteCount)>,
}

/// What a walk found.
#[derive(Debug)]
pub(super) struct Walked {
    /// End of the last valid batch.
    pub end: Position,
    /// Offset after its last record; the segment's base when there is none.
    pub next: Offset,
    /// Indexes by the rule of an append, without the closing time entry.
    pub index: IndexBytes,
    /// Whether every entry of the existing indexes belongs to a batch.
    pub is_existing_right: bool,
    /// The same of the time index alone.
    pub are_times_right: bool,
    pub largest: Largest,
    pub first_timestamp: Option<Timestamp>,
    pub last_batch: Option<BatchMark>,
    pub batches: u64,
    pub checked: ByteCount,
}

impl Walk<'_> {
    /// Walks until the first bytes that are no valid batch.
    pub fn run(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        rebuilt: &mut Rebuilt,
    ) -> Result<Walked, OpenError> {
        let mut state = State::new(self.base, self.existing);
        window.segment = Some(self.base);
        if let Some(proven) = self.from {
            state.skip_to(proven);
        }
        let mut ahead = WINDOW_BYTES;
        while let Some(header) = self.header_at(files, window, &state.walked, ahead)? {
            let at = state.walked.end;
            let is_unsynced = header.last_offset() >= Some(self.unsynced_from);
            // A `.txnindex` is rebuilt on the word of the markers.
            let is_needed = is_unsynced || is_marker_like(&header);
            // A damaged magic must not make a batch pass for an old message.
            if at >= self.checked_from || is_needed || window.is_legacy(files, at)? {
                if !window.is_crc_right(files, at, &header)? {
                    break;
                }
                state.walked.checked += header.size;
            } else {
                let is_large = header.size.0 > WINDOW_BYTES / 4;
                ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
                // If it reaches into the batch behind it, the checksum tells which is damaged.
                let behind = window.base_at(files, at + header.size, ahead)?;
                let overlaps = behind.is_some() && behind <= header.last_offset();
                if overlaps && !window.is_crc_right(files, at, &header)? {
                    break;
                }
            }
            if window.is_displaced(files, (at, &header), state.walked.next)? {
                break;
            }
            state.take(&header, self.base, self.interval);
            rebuilt.take(&header);
        }
        Ok(state.finish())
    }

    fn header_at(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        walked: &Walked,
        ahead: u64,
    ) -> Result<Option<BatchHeader>, OpenError> {
        let at = walked.end;
        let least = u64_of(HEADER_BYTES);
        let end = window.length;
        let bytes = window.get(files, at, least, ahead)?;
        match scan::header_at(scan::Window { bytes, at }, at, end) {
            Scan::Batch { header, .. } if self.fits(&header, walked.next) => Ok(Some(header)),
            Scan::Batch { .. } | Scan::End | Scan::Invalid(_) | Scan::NeedMore { .. } => Ok(None),
        }
    }

    /// Whether a header's offsets continue the segment.
    fn fits(&self, header: &BatchHeader, next: Offset) -> bool {
        let (Some(first), Some(last)) = (header.base(), header.last_offset()) else { return false };
        next <= first && last < self.limit && relative(self.base, last).is_some()
    }
}

/// Takes the producers of a segment in, whose batches are known to be whole.
pub(super) struct Replay<'a> {
    /// Batches that end before it are in the state already.
    pub from: Offset,
    /// Where a batch begins, no later than the first one that is wanted.
    pub at: Position,
    /// When the producers count as last seen.
    pub now: Timestamp,
    pub producers: &'a mut Producers,
    /// Headers that were read.
    pub batches: u64,
    /// Batches from here on are none of the segment's.
    pub end: Offset,
    /// Transactions whose markers say that they were given up.
    pub aborted: Vec<Ended>,
}

impl Replay<'_> {
    /// Reads headers up to the first bytes that are none.
    pub fn run(&mut self, files: &mut Files<'_>, window: &mut Window) -> Result<(), OpenError> {
        let (mut at, end) = (self.at, window.length);
        let mut ahead = HEADER_WINDOW_BYTES;
        loop {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), ahead)?;
            let scan = scan::header_at(scan::Window { bytes, at }, at, end);
            let Scan::Batch { header, next, .. } = scan else { return Ok(()) };
            self.batches += 1;
            if header.base().is_none_or(|base| self.end <= base) {
                return Ok(());
            }
            // As Kafka reads from an offset: the batch that it lies in comes whole.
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

/// A walk in flight.
struct State<'a> {
    walked: Walked,
    bytes_since_entry: u64,
    offsets: std::iter::Peekable<Box<dyn Iterator<Item = OffsetEntry> + 'a>>,
    times: std::iter::Peekable<Box<dyn Iterator<Item = TimeEntry> + 'a>>,
}

impl<'a> State<'a> {
    fn new(base: Offset, existing: &'a IndexBytes) -> State<'a> {
        let offsets: Box<dyn Iterator<Item = OffsetEntry>> =
            Box::new(index::offset_entries(&existing.offsets));
        let times: Box<dyn Iterator<Item = TimeEntry>> =
            Box::new(index::time_entries(&existing.times));
        State {
            walked: Walked {
                end: Position(0),
                next: base,
                index: IndexBytes::default(),
                is_existing_right: true,
                are_times_right: true,
                largest: Largest::none(base),
                first_timestamp: None,
                last_batch: None,
                batches: 0,
                checked: ByteCount(0),
            },
            bytes_since_entry: 0,
            offsets: offsets.peekable(),
            times: times.peekable(),
        }
    }

    fn skip_to(&mut self, Proven { point, index, .. }: &Proven) {
        let (walked, (timestamp, offset)) = (&mut self.walked, point.largest);
        (walked.end, walked.next) = (point.at, point.next);
        walked.index.clone_from(index);
        walked.largest = Largest { timestamp, offset };
        walked.first_timestamp = Some(point.first_timestamp);
        walked.last_batch = Some(point.last_batch);
        let indexed = index.offsets.last_chunk().map_or(0, |it| OffsetEntry::decode(it).position);
        self.bytes_since_entry = point.at.0.saturating_sub(indexed.into());
    }

    fn take(&mut self, header: &BatchHeader, base: Offset, interval: ByteCount) {
        let walked = &mut self.walked;
        let last = header.last_offset().expect("checked by the walk");
        if header.max_timestamp > walked.largest.timestamp {
            walked.largest = Largest { timestamp: header.max_timestamp, offset: last };
        }
        walked.first_timestamp.get_or_insert(header.max_timestamp);
        walked.last_batch =
            Some(BatchMark { at: walked.end, crc: header.crc, epoch: header.leader_epoch });
        if self.bytes_since_entry > interval.0 {
            walked.index.push_offset(base, last, walked.end);
            walked.index.push_time(base, walked.largest);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size.0;
        self.check_existing(base, last);
        self.walked.end += header.size;
        self.walked.next = last + 1;
        self.walked.batches += 1;
    }

    fn check_existing(&mut self, base: Offset, last: Offset) {
        let at = self.walked.end;
        if let Some(entry) = self.offsets.next_if(|it| u64::from(it.position) <= at.0) {
            let is_it = u64::from(entry.position) == at.0 && entry.offset(base) == last;
            self.walked.is_existing_right &= is_it;
        }
        let largest = self.walked.largest;
        self.times.next_if(|entry| {
            Timestamp(entry.timestamp) == largest.timestamp && entry.offset(base) == largest.offset
        });
    }

    /// Entries that no batch has met are wrong.
    fn finish(mut self) -> Walked {
        self.walked.are_times_right = self.times.next().is_none();
        self.walked.is_existing_right &=
            self.walked.are_times_right && self.offsets.next().is_none();
        self.walked
    }
}
