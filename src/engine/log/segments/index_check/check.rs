//! Checks one sealed segment: decides which bytes to read next, and evaluates them.
//!
//! The last entry of the time index claims that the batch at its offset is the *newest*, the one
//! with the largest timestamp. The headers from that batch to the segment's end prove the claim. A
//! changed timestamp or offset doesn't match the batch, and an index that was cut short leaves
//! newer batches after its last entry. If timestamps rise, the proof reads only a few kilobytes.
//!
//! If the proof fails, either the index or the `.log` may be at fault. Then all batches are read
//! with their checksums, and compared with both indexes.

use super::batches::BatchScanner;
use super::comparison::IndexComparison;
use crate::format::index::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::FileKind;
use crate::format::scan::{self, Scan, Window};
use crate::log::config::LogConfig;
use crate::log::segments::segment::{IndexBytes, Largest, SealedSegment, relative};
use crate::units::{Offset, Position, Timestamp, u64_of};

/// The number of bytes of a `.log` that one plan reads.
const SLICE_BYTES: u64 = 256 << 10;

/// The number of bytes that one plan reads while the batches are so large that it pays to read only
/// their headers.
const HEADER_SLICE_BYTES: u64 = 4 << 10;

/// The number of bytes at the end of the offset index that are searched for the newest batch. If
/// that batch comes earlier, the scan of the headers begins at the segment's start.
const LAST_ENTRIES_BYTES: usize = 512 * OFFSET_ENTRY_BYTES;

/// The state of a check, named after the bytes that it reads next.
#[derive(Debug)]
pub(super) enum Check {
    /// Reads the last entry of the `.timeindex`, which the server's start has left unread.
    LastTime {
        /// Whether the full comparison follows, instead of the proof.
        compares_all: bool,
    },
    /// Reads the end of the `.index`. The proof begins here.
    LastEntries,
    /// Reads the headers that prove the last time entry.
    Headers(HeaderScan),
    /// Reads the whole `.index`. The full comparison begins here.
    OffsetIndex,
    /// Reads the whole `.timeindex`.
    TimeIndex {
        /// The contents of the `.index`, or `None` if that file can't be read.
        offset_index: Option<Vec<u8>>,
    },
    /// Reads all batches.
    Batches(Box<FullComparison>),
}

/// A range of one of the segment's files that a check needs.
pub(super) struct ReadRequest {
    pub kind: FileKind,
    pub at: Position,
    /// The number of bytes, which may be 0.
    pub length: u64,
}

/// A scan of the batch headers up to the segment's end.
#[derive(Debug)]
pub(super) struct HeaderScan {
    /// The position at which the scan began.
    start: Position,
    /// The position of the next header.
    at: Position,
    /// The length of the next read.
    slice_bytes: u64,
    /// The offset after the last batch that the scan has read.
    next_offset: Offset,
    /// Whether the scan has met the batch that the last time entry names.
    has_met_newest: bool,
}

/// The result of checking the last time entry against the headers read so far.
enum Proof {
    Proven,
    Fails,
    NeedsMoreHeaders,
}

/// A comparison of both indexes with all batches.
#[derive(Debug)]
pub(super) struct FullComparison {
    scanner: BatchScanner,
    comparison: IndexComparison,
    /// The largest timestamp of all valid batches, including those after damage.
    newest: Timestamp,
}

/// The result of a check.
#[derive(Debug)]
pub(super) enum CheckOutcome {
    /// The largest timestamp is right.
    Confirmed,
    /// All batches are valid. `largest` and `rebuilt` are derived from them, and `wrong` lists the
    /// index files that disagree with them.
    Compared { largest: Largest, rebuilt: IndexBytes, wrong: Vec<FileKind> },
    /// The `.log` is damaged. `newest` is the largest timestamp of its valid batches.
    Damaged { newest: Timestamp },
}

impl Check {
    /// Returns the range that must be read next.
    pub fn next_read(&self, segment: &SealedSegment) -> ReadRequest {
        let log_slice = |at: Position, length_max: u64| {
            let length = length_max.min(segment.size.0 - at.0);
            ReadRequest { kind: FileKind::Log, at, length }
        };
        let index_bytes = u64::from(segment.index_bytes);
        let time_index_bytes = u64::from(segment.time_index_bytes);
        match self {
            Check::LastTime { .. } => {
                let length = time_index_bytes.min(u64_of(TIME_ENTRY_BYTES));
                let at = Position(time_index_bytes - length);
                ReadRequest { kind: FileKind::TimeIndex, at, length }
            }
            Check::LastEntries => {
                let length = index_bytes.min(u64_of(LAST_ENTRIES_BYTES));
                let at = Position(index_bytes - length);
                ReadRequest { kind: FileKind::Index, at, length }
            }
            Check::Headers(headers) => log_slice(headers.at, headers.slice_bytes),
            Check::OffsetIndex => {
                ReadRequest { kind: FileKind::Index, at: Position(0), length: index_bytes }
            }
            Check::TimeIndex { .. } => {
                ReadRequest { kind: FileKind::TimeIndex, at: Position(0), length: time_index_bytes }
            }
            Check::Batches(batches) => log_slice(batches.scanner.next_position(), SLICE_BYTES),
        }
    }

    /// Advances the check with the bytes that [`Check::next_read`] asked for. `bytes` is `None` if
    /// they can't be read. Returns the outcome once the check is over.
    pub fn take(
        &mut self,
        bytes: Option<&[u8]>,
        segment: &mut SealedSegment,
        config: &LogConfig,
    ) -> Option<CheckOutcome> {
        let ReadRequest { at, length, .. } = self.next_read(segment);
        let piece = bytes.map(|bytes| Window { bytes, at });

        // The state is moved out, and a placeholder stands in until the next state is known.
        let state = std::mem::replace(self, Check::OffsetIndex);
        *self = match state {
            Check::LastTime { compares_all } => match decode_last_time(bytes, segment) {
                Some(largest) => {
                    segment.largest = largest;
                    segment.trust.is_unread = false;
                    if compares_all { Check::OffsetIndex } else { Check::LastEntries }
                }
                None => Check::OffsetIndex,
            },
            Check::LastEntries => Check::Headers(HeaderScan::near_newest(bytes, segment)),
            Check::Headers(mut headers) => {
                let proof = match piece {
                    Some(piece) => headers.take(piece, segment),
                    None => Proof::Fails,
                };
                match proof {
                    Proof::Proven => return Some(CheckOutcome::Confirmed),
                    Proof::NeedsMoreHeaders => Check::Headers(headers),
                    // The scan began at an entry of the offset index, which may have been wrong.
                    Proof::Fails if Position(0) < headers.start => {
                        Check::Headers(HeaderScan::new(Position(0), segment))
                    }
                    Proof::Fails => Check::OffsetIndex,
                }
            }
            Check::OffsetIndex => Check::TimeIndex { offset_index: bytes.map(<[u8]>::to_vec) },
            Check::TimeIndex { offset_index } => {
                let indexes = [offset_index.as_deref(), bytes];
                Check::Batches(Box::new(FullComparison {
                    scanner: BatchScanner::new(segment.info()),
                    comparison: IndexComparison::new(segment.info(), config, indexes),
                    newest: Timestamp::NONE,
                }))
            }
            Check::Batches(mut batches) => {
                match piece {
                    Some(piece) => batches.take(piece),
                    None => batches.scanner.search_from(Position(at.0 + length)),
                }
                if batches.scanner.next_position() == Position(segment.size.0) {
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
fn decode_last_time(bytes: Option<&[u8]>, segment: &SealedSegment) -> Option<Largest> {
    let entry = bytes?;
    if !entry.is_empty() && scan::are_zeros(entry) {
        return None;
    }
    let index = IndexBytes { offsets: Vec::new(), times: entry.to_vec() };
    let largest = index.last_time(segment.base);
    (largest.offset < segment.next_base).then_some(largest)
}

impl HeaderScan {
    fn new(start: Position, segment: &SealedSegment) -> HeaderScan {
        // A segment without a timestamp ages by its file's time. It has no newest batch, and
        // the scan only has to show that no batch has a timestamp.
        let has_met_newest = segment.largest.timestamp == Timestamp::NONE;
        HeaderScan {
            start,
            at: start,
            slice_bytes: SLICE_BYTES,
            next_offset: segment.base,
            has_met_newest,
        }
    }

    /// Begins a scan shortly before the newest batch if `offset_entries`, the end of the offset
    /// index, has a position for that. Otherwise the scan begins at the segment's start.
    fn near_newest(offset_entries: Option<&[u8]>, segment: &SealedSegment) -> HeaderScan {
        if Timestamp::NONE < segment.largest.timestamp
            && let Some(offset_entries) = offset_entries
            && let Some(newest_offset) = relative(segment.base, segment.largest.offset)
            && let Some(entry) = index::floor_by_offset(offset_entries, newest_offset)
            && u64::from(entry.position) < segment.size.0
        {
            return HeaderScan::new(Position(u64::from(entry.position)), segment);
        }
        HeaderScan::new(Position(0), segment)
    }

    /// Checks the headers in `piece` against the last time entry.
    fn take(&mut self, piece: Window<'_>, segment: &SealedSegment) -> Proof {
        let largest = segment.largest;
        let segment_end = Position(segment.size.0);
        loop {
            let (header, batch_end) = match scan::header_at(piece, self.at, segment_end) {
                Scan::Batch { header, next, .. } => (header, next),
                Scan::NeedMore { .. } => return Proof::NeedsMoreHeaders,
                Scan::End if self.has_met_newest => return Proof::Proven,
                Scan::End | Scan::Invalid(_) => return Proof::Fails,
            };
            let Some(last_offset) = header.last_offset() else { return Proof::Fails };
            if largest.timestamp < header.max_timestamp {
                return Proof::Fails;
            }
            let has_entry_offset = (self.next_offset..=last_offset).contains(&largest.offset);
            if has_entry_offset && header.max_timestamp == largest.timestamp {
                self.has_met_newest = true;
            }

            self.at = batch_end;
            self.next_offset = Offset(last_offset.0 + 1);
            let is_large = SLICE_BYTES / 4 < header.size.0;
            self.slice_bytes = if is_large { HEADER_SLICE_BYTES } else { SLICE_BYTES };
        }
    }
}

impl FullComparison {
    fn take(&mut self, piece: Window<'_>) {
        self.scanner.take(piece, |at, header| {
            self.newest = self.newest.max(header.max_timestamp);
            self.comparison.take(at, header);
        });
    }

    fn outcome(self, base: Offset) -> CheckOutcome {
        let Some(wrong) = self.comparison.wrong() else {
            return CheckOutcome::Damaged { newest: self.newest };
        };
        let (largest, mut rebuilt) = self.comparison.rebuilt();
        // The time index of a sealed segment closes with the largest timestamp.
        rebuilt.push_time(base, largest);
        CheckOutcome::Compared { largest, rebuilt, wrong }
    }
}
