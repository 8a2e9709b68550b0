//! Tracks which bytes of a partition are *trusted*: the page cache has them from this process,
//! which has written or checked them. Only those are served from there without a check.
//!
//! The kernel may evict a page, and whoever reads it next gets it from the device. So a reader that
//! finds trusted bytes absent ends the trust in the whole partition.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::FileId;
use crate::units::{Offset, Position};

/// The number of checked ranges that a partition remembers. It keeps those that grew most recently.
const CHECKED_RANGES_MAX: usize = 64;

/// A segment's base offset and a position in that segment. A later byte compares as greater.
pub(super) type LogPosition = (Offset, Position);

/// The trusted bytes of one partition.
#[derive(Default)]
pub(super) struct Trust {
    /// This process has written the bytes from here on.
    written_from: LogPosition,
    /// The ranges that loads have verified. The range that grew most recently is the last one.
    checked: Vec<CheckedRange>,
    pub end_flag: TrustEnd,
}

/// Tells slices on any shard that the trust in which they were located has ended, and lets them
/// end the partition's current one.
#[derive(Clone, Default)]
pub(super) struct TrustEnd {
    /// The number of ends so far, for the whole partition.
    ends: Arc<AtomicU64>,
    ends_before: u64,
}

/// Verified bytes of one file. A segment gets another [`FileId`] when it is cleaned, so its old
/// ranges no longer match.
struct CheckedRange {
    file: FileId,
    range: Range<Position>,
    has_transactions: bool,
}

impl Trust {
    /// Trusts nothing but the bytes that are written from `written_end` on.
    pub fn new(written_end: LogPosition) -> Trust {
        Trust { written_from: written_end, ..Trust::default() }
    }

    /// Begins anew after an end, like [`Trust::new`].
    pub fn renew(&mut self, written_end: LogPosition) {
        self.written_from = written_end;
        self.checked.clear();
        self.end_flag.ends_before = self.end_flag.ends.load(Ordering::SeqCst);
    }

    /// Returns the trusted parts of a range of a segment's file, which may overlap. A direct write
    /// leaves nothing in the page cache, so own bytes count only if `are_writes_buffered`.
    pub fn within(
        &self,
        (segment, file): (Offset, FileId),
        range: Range<Position>,
        are_writes_buffered: bool,
    ) -> impl Iterator<Item = Range<Position>> {
        let (written_segment, written_at) = self.written_from;
        let written_start = if written_segment < segment { Position(0) } else { written_at };
        let is_written = are_writes_buffered && written_segment <= segment;
        let written = is_written.then_some(written_start..range.end);

        let of_file = self.checked.iter().filter(move |checked| checked.file == file);
        let all = of_file.map(|checked| checked.range.clone()).chain(written);
        all.map(move |part| part.start.max(range.start)..part.end.min(range.end))
            .filter(|part| !part.is_empty())
    }

    /// Whether a range was checked, and no batch in it belongs to a transaction.
    pub fn lacks_transactions(&self, file: FileId, range: Range<Position>) -> bool {
        self.checked.iter().any(|checked| {
            let covers = checked.range.start <= range.start && range.end <= checked.range.end;
            checked.file == file && covers && !checked.has_transactions
        })
    }

    /// Remembers verified bytes, and merges them with the ranges that they touch.
    pub fn note_checked(&mut self, file: FileId, range: Range<Position>, has_transactions: bool) {
        let mut merged = CheckedRange { file, range: range.clone(), has_transactions };
        let touches = |checked: &mut CheckedRange| {
            checked.file == file
                && checked.range.start <= range.end
                && range.start <= checked.range.end
        };
        for neighbour in self.checked.extract_if(.., touches) {
            merged.has_transactions |= neighbour.has_transactions;
            merged.range.start = merged.range.start.min(neighbour.range.start);
            merged.range.end = merged.range.end.max(neighbour.range.end);
        }

        if self.checked.len() == CHECKED_RANGES_MAX {
            self.checked.remove(0);
        }
        self.checked.push(merged);
    }

    /// Keeps the checked ranges of a file that was closed, and is open again under another handle.
    pub fn note_reopened(&mut self, earlier: FileId, file: FileId) {
        for checked in self.checked.iter_mut().filter(|checked| checked.file == earlier) {
            checked.file = file;
        }
    }
}

impl TrustEnd {
    pub fn set(&self) {
        self.ends.fetch_add(1, Ordering::SeqCst);
    }

    pub fn is_set(&self) -> bool {
        self.ends.load(Ordering::SeqCst) != self.ends_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: FileId = FileId { owner: 1, number: 1 };

    fn trusted(trust: &Trust, segment: u64, are_writes_buffered: bool) -> Vec<(u64, u64)> {
        let parts =
            trust.within((Offset(segment), FILE), Position(10)..Position(90), are_writes_buffered);
        parts.map(|part| (part.start.0, part.end.0)).collect()
    }

    #[test]
    fn own_bytes_are_trusted_only_if_they_went_through_the_page_cache() {
        let trust = Trust::new((Offset(5), Position(40)));
        assert_eq!(trusted(&trust, 0, true), []);
        assert_eq!(trusted(&trust, 5, true), [(40, 90)]);
        assert_eq!(trusted(&trust, 9, true), [(10, 90)]);
        assert_eq!(trusted(&trust, 9, false), []);
    }

    #[test]
    fn a_slice_of_an_earlier_trust_ends_the_current_one() {
        let mut trust = Trust::default();
        let of_slice = trust.end_flag.clone();
        of_slice.set();
        trust.renew((Offset(0), Position(0)));
        assert!(of_slice.is_set() && !trust.end_flag.is_set());
        of_slice.set();
        assert!(trust.end_flag.is_set());
    }

    #[test]
    fn checked_ranges_merge_within_their_file() {
        let mut trust = Trust::default();
        trust.note_checked(FILE, Position(0)..Position(20), false);
        trust.note_checked(FILE, Position(50)..Position(60), true);
        trust.note_checked(FileId { number: 2, ..FILE }, Position(20)..Position(50), false);
        assert_eq!(trusted(&trust, 0, false), [(10, 20), (50, 60)]);
        assert!(trust.lacks_transactions(FILE, Position(0)..Position(20)));

        trust.note_checked(FILE, Position(20)..Position(50), false);
        assert_eq!(trusted(&trust, 0, false), [(10, 60)]);
        assert!(!trust.lacks_transactions(FILE, Position(0)..Position(20)));
    }
}
