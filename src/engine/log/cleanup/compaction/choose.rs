//! Measures the dirty part of a log, and decides whether it is worth a round of compaction.

use crate::log::config::LogConfig;
use crate::log::segments::list::SegmentInfo;
use crate::units::{ByteCount, Offset, Timestamp};

const MILLION: u64 = 1_000_000;

/// The part of a log that a round could clean now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cleanable {
    /// The first offset that no round has cleaned.
    pub first_dirty: Offset,
    /// The first offset that the round may not clean. It is the base offset of a segment.
    pub first_uncleanable: Offset,
    /// The size of the segments that begin before `first_dirty`.
    pub clean: ByteCount,
    /// The size of the dirty segments that may be cleaned.
    pub dirty: ByteCount,
    /// Whether a dirty segment has waited longer than `max.compaction.lag.ms`.
    pub is_overdue: bool,
    /// Whether the cleaner's checkpoint lies outside the log, and must be written again.
    pub resets_checkpoint: bool,
}

impl Cleanable {
    /// Whether a round is due: the log is overdue, or its dirty ratio is strictly greater than the
    /// threshold (`min.cleanable.dirty.ratio`).
    pub fn is_due(&self, threshold_millionths: u64) -> bool {
        // Both sides are multiplied by the total size, which avoids a rounding error.
        let scaled_threshold = u128::from(threshold_millionths) * self.total_bytes();
        let exceeds_threshold = self.dirty_bytes_times_million() > scaled_threshold;
        self.dirty.0 != 0 && (self.is_overdue || exceeds_threshold)
    }

    /// The dirty bytes as a fraction of all bytes that a round would rewrite, in millionths.
    pub fn ratio_millionths(&self) -> u64 {
        let ratio = self.dirty_bytes_times_million().checked_div(self.total_bytes()).unwrap_or(0);
        u64::try_from(ratio).expect("at most a million")
    }

    fn total_bytes(&self) -> u128 {
        u128::from(self.clean.0) + u128::from(self.dirty.0)
    }

    fn dirty_bytes_times_million(&self) -> u128 {
        u128::from(self.dirty.0) * u128::from(MILLION)
    }
}

/// Finds the part of a log that may be cleaned (`LogCleanerManager#cleanableOffsets`). That part
/// ends before the last stable offset, before the active segment, and before the first segment that
/// is younger than `min.compaction.lag.ms`.
///
/// `first_timestamps` has the timestamp of each segment's first batch. `checkpoint` is the offset
/// at which the last round ended.
pub fn cleanable(
    segments: &[SegmentInfo],
    first_timestamps: &[Timestamp],
    checkpoint: Option<Offset>,
    log_start: Offset,
    last_stable: Offset,
    config: &LogConfig,
    now: Timestamp,
) -> Cleanable {
    let (active, sealed) = segments.split_last().expect("a log has an active segment");
    let log_end = active.next_base;
    let checkpoint = checkpoint.unwrap_or(log_start);
    let resets_checkpoint = checkpoint < log_start || checkpoint > log_end;
    let first_dirty = if resets_checkpoint { log_start } else { checkpoint };

    let first_young = first_young_base(sealed, first_dirty, config, now).unwrap_or(active.base);
    let limit = last_stable.min(active.base).min(first_young).max(first_dirty);
    // Only whole segments are cleaned.
    let first_uncleanable = round_down_to_base(segments, limit);

    // A segment that is only partly clean counts as both clean and dirty.
    let dirty_bases = round_down_to_base(segments, first_dirty)..first_uncleanable;
    let mut clean = ByteCount(0);
    let mut dirty = ByteCount(0);
    for segment in sealed {
        if segment.base < first_dirty {
            clean += segment.size;
        }
        if dirty_bases.contains(&segment.base) {
            dirty += segment.size;
        }
    }

    let max_lag_ms = i64::try_from(config.compaction_lag_max_ms).unwrap_or(i64::MAX);
    let overdue_before_ms = now.0.saturating_sub(max_lag_ms);
    let is_overdue = sealed.iter().zip(first_timestamps).any(|(segment, first_timestamp)| {
        let is_dirty = segment.next_base > first_dirty;
        let has_timestamp = first_timestamp.0 > 0;
        is_dirty && has_timestamp && first_timestamp.0 < overdue_before_ms
    });

    Cleanable { first_dirty, first_uncleanable, clean, dirty, is_overdue, resets_checkpoint }
}

/// The base offset of the first dirty segment that is younger than `min.compaction.lag.ms`.
fn first_young_base(
    sealed: &[SegmentInfo],
    first_dirty: Offset,
    config: &LogConfig,
    now: Timestamp,
) -> Option<Offset> {
    let min_lag_ms = i64::try_from(config.compaction_lag_min_ms).unwrap_or(i64::MAX);
    if min_lag_ms == 0 {
        return None;
    }
    let young_after_ms = now.0.saturating_sub(min_lag_ms);
    sealed
        .iter()
        .filter(|segment| segment.next_base > first_dirty)
        // An empty segment has only its file's time, which says nothing about records.
        .filter(|segment| segment.size.0 > 0)
        .find(|segment| segment.retention_timestamp().0 > young_after_ms)
        .map(|segment| segment.base)
}

/// The base offset of the segment that holds `offset`, or `offset` if it lies before all segments.
fn round_down_to_base(segments: &[SegmentInfo], offset: Offset) -> Offset {
    let segment = segments.iter().rev().find(|segment| segment.base <= offset);
    segment.map_or(offset, |segment| segment.base)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::config::Durability;

    fn segments() -> Vec<SegmentInfo> {
        (0..4_u64)
            .map(|number| SegmentInfo {
                base: Offset(number * 10),
                size: ByteCount(100),
                largest_timestamp: Timestamp(i64::try_from(number).expect("small") * 1000 + 999),
                modified_ms: 0,
                next_base: Offset(number * 10 + 10),
            })
            .collect()
    }

    const FIRSTS: [Timestamp; 4] =
        [Timestamp(1), Timestamp(1000), Timestamp(2000), Timestamp(3000)];

    fn of(checkpoint: Option<u64>, stable: u64, change: impl FnOnce(&mut LogConfig)) -> Cleanable {
        let mut config = LogConfig::defaults(Durability::PageCache);
        change(&mut config);
        let checkpoint = checkpoint.map(Offset);
        let now = Timestamp(10_000);
        cleanable(&segments(), &FIRSTS, checkpoint, Offset(0), Offset(stable), &config, now)
    }

    #[test]
    fn the_active_segment_and_what_is_unstable_stay() {
        let all = of(None, 40, |_| ());
        assert_eq!((all.first_dirty, all.first_uncleanable), (Offset(0), Offset(30)));
        assert_eq!((all.clean, all.dirty), (ByteCount(0), ByteCount(300)));
        assert!(all.is_due(999_999) && !all.is_overdue && !all.resets_checkpoint);
        let unstable = of(None, 15, |_| ());
        assert_eq!((unstable.first_uncleanable, unstable.dirty), (Offset(10), ByteCount(100)));
    }

    #[test]
    fn a_part_is_clean_already() {
        let half = of(Some(20), 40, |_| ());
        assert_eq!((half.clean, half.dirty), (ByteCount(200), ByteCount(100)));
        assert!(half.is_due(333_333) && !half.is_due(333_334));
        assert_eq!(half.ratio_millionths(), 333_333);
        assert!(!of(Some(30), 40, |_| ()).is_due(0), "nothing is dirty");
    }

    #[test]
    fn a_checkpoint_outside_of_the_log_is_forgotten() {
        let outside = of(Some(99), 40, |_| ());
        assert!(outside.resets_checkpoint);
        assert_eq!(outside.first_dirty, Offset(0));
    }

    #[test]
    fn an_empty_segment_is_never_young() {
        let mut all = segments();
        let mut config = LogConfig::defaults(Durability::PageCache);
        config.compaction_lag_min_ms = 1_000;
        let size = ByteCount(0);
        let largest_timestamp = Timestamp::NONE;
        all[0] = SegmentInfo { size, largest_timestamp, modified_ms: 9_999, ..all[0] };
        let now = Timestamp(10_000);
        let found = cleanable(&all, &FIRSTS, None, Offset(0), Offset(40), &config, now);
        assert_eq!((found.first_uncleanable, found.dirty), (Offset(30), ByteCount(200)));
    }

    #[test]
    fn lags_keep_the_young_and_hurry_the_old() {
        let young = of(None, 40, |config| config.compaction_lag_min_ms = 8_500);
        assert_eq!(young.first_uncleanable, Offset(10));
        let old = of(None, 40, |config| config.compaction_lag_max_ms = 9_500);
        assert!(old.is_overdue && old.is_due(MILLION));
        assert!(!of(None, 40, |config| config.compaction_lag_max_ms = 9_999).is_overdue);
    }
}
