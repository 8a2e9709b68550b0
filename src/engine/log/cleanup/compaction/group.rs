//! Groups neighbouring segments, so that compaction can merge each group into one segment.

use crate::log::config::LogConfig;
use crate::log::segments::segment::RELATIVE_OFFSET_MAX;
use crate::units::{ByteCount, Offset};

/// The offsets and file sizes of a segment, which decide how it is grouped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentSizes {
    /// The segment's base offset.
    pub base: Offset,
    /// The base offset of the next segment, or the offset at which the round ends.
    pub next_base: Offset,
    /// The size of the `.log`.
    pub size: ByteCount,
    /// The size of the entries in the offset index.
    pub index_bytes: ByteCount,
    /// The size of the entries in the time index.
    pub time_index_bytes: ByteCount,
}

/// Splits the segments into groups of neighbours that fit one segment, judged by their sizes before
/// cleaning (`Cleaner#groupSegmentsBySize`). A segment that is too large is a group of its own.
pub fn groups<'a>(segments: &'a [SegmentSizes], config: &LogConfig) -> Vec<&'a [SegmentSizes]> {
    let mut groups = Vec::new();
    let mut ungrouped = segments;
    while let [first, followers @ ..] = ungrouped {
        let length = 1 + count_fitting(first, followers, config);
        groups.push(&ungrouped[..length]);
        ungrouped = &ungrouped[length..];
    }
    groups
}

/// Counts the segments at the start of `followers` that fit one segment together with `first`.
fn count_fitting(first: &SegmentSizes, followers: &[SegmentSizes], config: &LogConfig) -> usize {
    let mut log_bytes = first.size;
    let mut index_bytes = first.index_bytes;
    let mut time_index_bytes = first.time_index_bytes;
    for (count, segment) in followers.iter().enumerate() {
        log_bytes += segment.size;
        index_bytes += segment.index_bytes;
        time_index_bytes += segment.time_index_bytes;
        let files_fit = log_bytes <= config.segment_bytes
            && index_bytes <= config.segment_index_bytes
            && time_index_bytes <= config.segment_index_bytes;

        let last_offset = segment.next_base.0.saturating_sub(1);
        let relative_offset = last_offset.saturating_sub(first.base.0);
        let offsets_fit = segment.size == ByteCount(0) || relative_offset <= RELATIVE_OFFSET_MAX;
        if !files_fit || !offsets_fit {
            return count;
        }
    }
    followers.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::config::Durability;

    fn segment(base: u64, next_base: u64, size: u64) -> SegmentSizes {
        SegmentSizes {
            base: Offset(base),
            next_base: Offset(next_base),
            size: ByteCount(size),
            index_bytes: ByteCount(8),
            time_index_bytes: ByteCount(12),
        }
    }

    fn lengths(segments: &[SegmentSizes], segment_bytes: u64, index_bytes: u64) -> Vec<usize> {
        let config = LogConfig {
            segment_bytes: ByteCount(segment_bytes),
            segment_index_bytes: ByteCount(index_bytes),
            ..LogConfig::defaults(Durability::PageCache)
        };
        groups(segments, &config).iter().map(|group| group.len()).collect()
    }

    #[test]
    fn neighbours_join_as_long_as_they_fit() {
        let segments: Vec<_> =
            (0..4).map(|number| segment(number * 10, number * 10 + 10, 100)).collect();
        assert_eq!(lengths(&segments, 1 << 20, 1 << 20), [4]);
        assert_eq!(lengths(&segments, 200, 1 << 20), [2, 2]);
        assert_eq!(lengths(&segments, 50, 1 << 20), [1, 1, 1, 1]);
        assert_eq!(lengths(&segments, 1 << 20, 24), [2, 2], "time index");
        assert_eq!(lengths(&[], 1 << 20, 24), [0_usize; 0]);
    }

    #[test]
    fn offsets_of_a_group_fit_31_bits() {
        let far = 1_u64 << 31;
        let segments = [segment(0, 10, 1), segment(10, far, 1), segment(far, far + 1, 1)];
        assert_eq!(lengths(&segments, 1 << 20, 1 << 20), [2, 1]);
        let empty = [segment(0, 10, 1), segment(10, far + 9, 0)];
        assert_eq!(lengths(&empty, 1 << 20, 1 << 20), [2]);
    }
}
