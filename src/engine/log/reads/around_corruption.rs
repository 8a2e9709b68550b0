//! Keeps reads out of a log's corrupt ranges.

use super::locate::Slice;
use crate::log::partition::PartitionLog;
use crate::log::segments::batch_starts::Notes;
use crate::log::segments::corrupt_ranges::CorruptRange;
use crate::sorting::DynSort;
use crate::units::Offset;

impl PartitionLog {
    /// Hides a range from all later reads. Returns whether any of its bytes were readable before.
    pub fn hide(&mut self, corrupt_range: CorruptRange) -> bool {
        let CorruptRange { segment, from, to } = corrupt_range;
        let is_new = self.position_past_corruption(segment, from.at) < to.at;
        if is_new {
            self.corrupt_ranges.push(corrupt_range);
            self.corrupt_ranges.dyn_sort_by_key(|range| (range.segment, range.from.at));
            self.cleaning.abort();
            // The positions that earlier reads have noted may be wrong if they crossed the damage.
            self.notes = Notes::default();
        }
        is_new
    }

    /// Narrows a slice to the part between the corrupt ranges before and after `offset`.
    pub(super) fn between_corrupt_ranges(&self, mut slice: Slice, offset: Offset) -> Slice {
        for range in self.corrupt_ranges_of(slice.segment) {
            let is_before_offset = range.to.offset <= offset;
            if is_before_offset {
                if slice.at < range.to.at {
                    slice.at = range.to.at;
                    slice.exact = false;
                }
                continue;
            }

            // A wrong index entry must not skip the batches before the damage.
            if range.from.at <= slice.at {
                slice.at = self.sound_from(slice.segment, range.from.at).at;
                slice.exact = false;
            }
            // The slice may end earlier, if the high watermark has not reached the damage yet.
            slice.end = slice.end.min(range.from.at);
            slice.next_segment = Some(range.to.offset);
            break;
        }
        slice
    }
}
