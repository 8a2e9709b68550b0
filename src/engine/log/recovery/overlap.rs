//! Decides which of two batches with overlapping offsets has a damaged base offset, a field that no
//! checksum covers. In a log without gaps, only one of the batches can have been elsewhere. After
//! compaction, there may be room for either.

use std::ops::Range;

use crate::format::index;
use crate::units::{Offset, Position};

/// The position of a batch, and the offsets that its header claims.
pub(super) struct ClaimedRange {
    pub at: Position,
    pub offsets: Range<Offset>,
}

/// Two consecutive batches with overlapping offsets, of which the first would fit at a lower
/// offset.
pub(super) struct Overlap {
    pub first: ClaimedRange,
    pub second: ClaimedRange,
    /// The offsets available to both: from the end of the batch before them to the next batch.
    pub room: Range<Offset>,
}

impl Overlap {
    /// Whether the first batch has the damaged offset. An `.index` entry for either batch decides.
    /// Without an entry the first batch is blamed, unless a single flipped bit explains only the
    /// second batch's offset.
    pub fn is_first_wrong(&self, segment: Offset, index: &[u8]) -> bool {
        let Overlap { first, second, room } = self;
        let entries = &index[..index::offset_index_used(index)];
        if let Some(is_second_right) = second.matches_index_entry(segment, entries) {
            return is_second_right;
        }
        if let Some(is_first_right) = first.matches_index_entry(segment, entries) {
            return !is_first_right;
        }

        let room_for_first = room.start..second.offsets.start;
        let room_for_second = first.offsets.end..room.end;
        first.fits_after_bit_flip(room_for_first) || !second.fits_after_bit_flip(room_for_second)
    }
}

impl ClaimedRange {
    /// Whether the batch's entry in the offset index has the last offset that the header claims.
    /// Returns `None` if the index has no entry for the batch's position.
    fn matches_index_entry(&self, segment: Offset, index: &[u8]) -> Option<bool> {
        let position = u32::try_from(self.at.0).ok()?;
        let entry = index::floor_by_position(index, position)?;
        if entry.position != position {
            return None;
        }
        Some(entry.offset(segment) + 1 == self.offsets.end)
    }

    /// Whether flipping one bit of the batch's base offset would put the batch within `room`.
    fn fits_after_bit_flip(&self, room: Range<Offset>) -> bool {
        let offset_count = self.offsets.end - self.offsets.start;
        // The highest bit is the sign, which no valid offset has.
        (0..u64::BITS - 1).any(|bit| {
            let base = Offset(self.offsets.start.0 ^ (1 << bit));
            room.contains(&base) && offset_count <= room.end - base
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::index::OffsetEntry;

    /// Decides between two batches of two records, at positions 100 and 200, with room up to offset
    /// 16.
    fn is_first_wrong([before, first, second]: [u64; 3], entry: Option<(u32, u32)>) -> bool {
        let batch = |at, start| ClaimedRange {
            at: Position(at),
            offsets: Offset(start)..Offset(start + 2),
        };
        let room = Offset(before)..Offset(16);
        let index = match entry {
            Some((position, relative_offset)) => {
                OffsetEntry { relative_offset, position }.encode().to_vec()
            }
            None => Vec::new(),
        };
        Overlap { first: batch(100, first), second: batch(200, second), room }
            .is_first_wrong(Offset(0), &index)
    }

    #[test]
    fn an_index_entry_of_either_batch_decides() {
        // Both claim 2 and 3. Either the first was at 0, or the second at 6.
        for (entry, expected) in
            [((100, 1), true), ((100, 3), false), ((200, 3), true), ((200, 7), false)]
        {
            assert_eq!(is_first_wrong([0, 2, 2], Some(entry)), expected, "{entry:?}");
        }
    }

    #[test]
    fn without_an_entry_the_second_is_blamed_if_only_it_is_a_bit_away() {
        assert!(is_first_wrong([0, 2, 2], None));
        // 4 can't have been 1 or 2, and 4 can have been 6.
        assert!(!is_first_wrong([1, 4, 4], None));
        assert!(!is_first_wrong([1, 4, 4], Some((50, 0))));
    }
}
