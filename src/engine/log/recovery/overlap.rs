//! Decides which of two batches with overlapping offsets has a damaged base offset, a field that no
//! checksum covers. In a log without gaps only one answer fits; after compaction both may.

use std::ops::Range;

use crate::format::index;
use crate::units::{Offset, Position};

/// The position of a batch, and the offsets that its header claims.
pub(super) struct Claimed {
    pub at: Position,
    pub offsets: Range<Offset>,
}

/// Two consecutive batches with overlapping offsets, of which the first would fit at a lower
/// offset.
pub(super) struct Overlap {
    pub first: Claimed,
    pub second: Claimed,
    /// The offsets available to both: from the end of the batch before them to the next batch.
    pub room: Range<Offset>,
}

impl Overlap {
    /// Whether the first batch has the damaged offset. An `.index` entry for either batch decides.
    /// Without one the answer is yes, unless a single flipped bit explains only the second batch.
    pub fn is_first_wrong(&self, segment: Offset, index: &[u8]) -> bool {
        let Overlap { first, second, room } = self;
        let index = &index[..index::offset_index_used(index)];
        let is_indexed_alike = |batch: &Claimed| {
            let at = u32::try_from(batch.at.0).ok()?;
            let entry = index::floor_by_position(index, at).filter(|it| it.position == at)?;
            Some(entry.offset(segment) + 1 == batch.offsets.end)
        };
        is_indexed_alike(second).or(is_indexed_alike(first).map(|it| !it)).unwrap_or_else(|| {
            first.is_a_bit_from(room.start..second.offsets.start)
                || !second.is_a_bit_from(first.offsets.end..room.end)
        })
    }
}

impl Claimed {
    /// Whether flipping one bit of the batch's base offset would put the batch within `room`.
    fn is_a_bit_from(&self, room: Range<Offset>) -> bool {
        let count = self.offsets.end - self.offsets.start;
        let mut starts = (0..u64::BITS - 1).map(|bit| Offset(self.offsets.start.0 ^ (1 << bit)));
        starts.any(|start| room.contains(&start) && count <= room.end - start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::index::OffsetEntry;

    /// Decides between two batches of two records, at positions 100 and 200, with room up to offset
    /// 16.
    fn is_first_wrong([before, first, second]: [u64; 3], entry: Option<(u32, u32)>) -> bool {
        let batch =
            |at, start| Claimed { at: Position(at), offsets: Offset(start)..Offset(start + 2) };
        let room = Offset(before)..Offset(16);
        let index =
            entry.map(|(position, relative_offset)| OffsetEntry { relative_offset, position });
        let index = index.map_or(Vec::new(), |it| it.encode().to_vec());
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
