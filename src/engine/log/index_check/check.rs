//! The check of one sealed segment: what to read next, and what the bytes show.
//!
//! The last time entry says that the batch at its offset is the newest. The headers from that batch
//! to the end prove it. A changed timestamp or offset doesn't match the batch, and an index that
//! was cut leaves newer batches after it. Where timestamps rise, that is the last few kilobytes.
//!
//! If the proof fails, either file may be at fault. Then all batches are read with their checksums.

use super::batches::SoundBatches;
use super::comparison::IndexComparison;
use crate::format::index::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::FileKind;
use crate::format::scan::{self, Scan, Window};
use crate::log::config::LogConfig;
use crate::log::segment::{IndexBytes, Largest, SealedSegment, relative};
use crate::units::{Offset, Position, Timestamp, u64_of};

/// How much of a `.log` one plan reads.
const SLICE_BYTES: u64 = 256 << 10;

/// How much it reads while batches are so large that only their headers are wanted.
const HEADER_SLICE_BYTES: u64 = 4 << 10;

/// How much of the offset index is searched for the newest batch. Its walk begins at the segment's
/// start otherwise.
const LAST_ENTRIES_BYTES: usize = 512 * OFFSET_ENTRY_BYTES;

/// What a check reads next.
#[derive(Debug)]
pub(super) enum Check {
    /// The last entry of `.timeindex`, if the start has left it unread.
    LastTime {
        compares_all: bool,
    },
    /// The end of `.index`: the proof begins with this.
    LastEntries,
    Headers(Headers),
    /// All of `.index`: the comparison begins with this.
    OffsetIndex,
    /// All of `.timeindex`, after the other one.
    TimeIndex(Option<Vec<u8>>),
    Batches(Box<Batches>),
}

/// A walk over the headers up to the segment's end.
#[derive(Debug)]
pub(super) struct Headers {
    from: Position,
    at: Position,
    slice_bytes: u64,
    /// The offset after the last batch.
    next: Offset,
    has_met_newest: bool,
}

#[derive(Debug)]
pub(super) struct Batches {
    sound: SoundBatches,
    comparison: IndexComparison,
    /// The largest timestamp of all valid batches, including those after damage.
    newest: Timestamp,
}

/// How a check ends.
#[derive(Debug)]
pub(super) enum CheckOutcome {
    /// The largest timestamp is right.
    Confirmed,
    /// All batches are sound, and say this.
    Compared { largest: Largest, rebuilt: IndexBytes, wrong: Vec<FileKind> },
    /// The `.log` is damaged. The sound batches have no later time than this.
    Damaged { newest: Timestamp },
}

impl Check {
    /// File, position and length of the next read. The length may be 0.
    pub fn wanted(&self, segment: &SealedSegment) -> (FileKind, Position, u64) {
        let slice =
            |at: Position, bytes: u64| (FileKind::Log, at, bytes.min(segment.size.0 - at.0));
        let index_bytes = u64::from(segment.index_bytes);
        match self {
            Check::LastTime { .. } => {
                let end = u64::from(segment.time_index_bytes);
                let length = end.min(u64_of(TIME_ENTRY_BYTES));
                (FileKind::TimeIndex, Position(end - length), length)
            }
            Check::LastEntries => {
                let length = index_bytes.min(u64_of(LAST_ENTRIES_BYTES));
                (FileKind::Index, Position(index_bytes - length), length)
            }
            Check::Headers(headers) => slice(headers.at, headers.slice_bytes),
            Check::OffsetIndex => (FileKind::Index, Position(0), index_bytes),
            Check::TimeIndex(_) => {
                (FileKind::TimeIndex, Position(0), segment.time_index_bytes.into())
            }
            Check::Batches(batches) => slice(batches.sound.wanted(), SLICE_BYTES),
        }
    }

    /// Takes what was wanted, or `None` if it can't be read.
    pub fn take(
        &mut self,
        bytes: Option<&[u8]>,
        segment: &mut SealedSegment,
        config: &LogConfig,
    ) -> Option<CheckOutcome> {
        let (_, at, length) = self.wanted(segment);
        let piece = bytes.map(|bytes| Window { bytes, at });
        *self = match std::mem::replace(self, Check::OffsetIndex) {
            Check::LastTime { compares_all } => match last_time(bytes, segment) {
                Some(largest) => {
                    segment.largest = largest;
                    segment.trust.is_unread = false;
                    if compares_all { Check::OffsetIndex } else { Check::LastEntries }
                }
                None => Check::OffsetIndex,
            },
            Check::LastEntries => Check::Headers(Headers::near_newest(bytes, segment)),
            Check::Headers(mut headers) => {
                match piece.map_or(Some(false), |it| headers.take(it, segment)) {
                    None => Check::Headers(headers),
                    Some(true) => return Some(CheckOutcome::Confirmed),
                    // The entry of the offset index may have been wrong.
                    Some(false) if Position(0) < headers.from => {
                        Check::Headers(Headers::new(Position(0), segment))
                    }
                    Some(false) => Check::OffsetIndex,
                }
            }
            Check::OffsetIndex => Check::TimeIndex(bytes.map(<[u8]>::to_vec)),
            Check::TimeIndex(offsets) => Check::Batches(Box::new(Batches {
                sound: SoundBatches::new(segment.info()),
                comparison: IndexComparison::new(
                    segment.info(),
                    config,
                    [offsets.as_deref(), bytes],
                ),
                newest: Timestamp::NONE,
            })),
            Check::Batches(mut batches) => {
                match piece {
                    Some(piece) => batches.take(piece),
                    None => batches.sound.search_from(Position(at.0 + length)),
                }
                if batches.sound.wanted().0 == segment.size.0 {
                    return Some(batches.outcome(segment.base));
                }
                Check::Batches(batches)
            }
        };
        None
    }
}

/// Decodes the end of a time index. Returns `None` for an entry that is unreadable, all zeros or
/// outside the segment.
fn last_time(bytes: Option<&[u8]>, segment: &SealedSegment) -> Option<Largest> {
    let times = bytes.filter(|it| it.is_empty() || !scan::are_zeros(it))?.to_vec();
    let largest = IndexBytes { offsets: Vec::new(), times }.last_time(segment.base);
    (largest.offset < segment.next_base).then_some(largest)
}

impl Headers {
    fn new(from: Position, segment: &SealedSegment) -> Headers {
        // Without a timestamp the file's time counts, and it is to be shown that no batch has one.
        let has_met_newest = segment.largest.timestamp == Timestamp::NONE;
        Headers { from, at: from, slice_bytes: SLICE_BYTES, next: segment.base, has_met_newest }
    }

    fn near_newest(entries: Option<&[u8]>, segment: &SealedSegment) -> Headers {
        let Largest { timestamp, offset } = segment.largest;
        let newest = relative(segment.base, offset).filter(|_| Timestamp::NONE < timestamp);
        let floor = entries.zip(newest).and_then(|(all, it)| index::floor_by_offset(all, it));
        let from = floor.map(|it| u64::from(it.position)).filter(|it| *it < segment.size.0);
        Headers::new(Position(from.unwrap_or(0)), segment)
    }

    /// Whether the headers prove the last time entry; `None` while more are needed.
    fn take(&mut self, piece: Window<'_>, segment: &SealedSegment) -> Option<bool> {
        let largest = segment.largest;
        loop {
            let (header, end) = match scan::header_at(piece, self.at, Position(segment.size.0)) {
                Scan::Batch { header, next, .. } => (header, next),
                Scan::NeedMore { .. } => return None,
                Scan::End => return Some(self.has_met_newest),
                Scan::Invalid(_) => return Some(false),
            };
            let Some(last) = header.last_offset() else { return Some(false) };
            if largest.timestamp < header.max_timestamp {
                return Some(false);
            }
            self.has_met_newest |= header.max_timestamp == largest.timestamp
                && (self.next..=last).contains(&largest.offset);
            self.at = end;
            self.next = Offset(last.0 + 1);
            let is_large = SLICE_BYTES / 4 < header.size.0;
            self.slice_bytes = if is_large { HEADER_SLICE_BYTES } else { SLICE_BYTES };
        }
    }
}

impl Batches {
    fn take(&mut self, piece: Window<'_>) {
        self.sound.take(piece, |at, header| {
            self.newest = self.newest.max(header.max_timestamp);
            self.comparison.take(at, header);
        });
    }

    fn outcome(self, base: Offset) -> CheckOutcome {
        let Some(wrong) = self.comparison.wrong() else {
            return CheckOutcome::Damaged { newest: self.newest };
        };
        let (largest, mut rebuilt) = self.comparison.rebuilt();
        rebuilt.push_time(base, largest);
        CheckOutcome::Compared { largest, rebuilt, wrong }
    }
}
