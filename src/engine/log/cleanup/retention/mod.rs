//! Decides which segments retention deletes. This is a pure function of a list of segments.
//!
//! Three rules apply in Kafka's order (`UnifiedLog#deleteOldSegments`). They delete the segments
//! before the log start, then those beyond `retention.bytes`, then those older than `retention.ms`.
//! Each rule begins at the oldest remaining segment and stops at the first one that stays, so only
//! a prefix of the log is ever deleted. The last two rules also stop at the log's [`Hold`].

pub(in crate::log) mod pass;

pub(crate) mod hold;

use std::fmt;
use std::ops::Range;

use crate::log::config::LogConfig;
use crate::log::segments::list::SegmentInfo;
use crate::units::{ByteCount, Offset, Timestamp};

/// The offset from which a log's records wait for a reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hold {
    /// The first offset that retention and compaction keep.
    pub offset: Offset,
    /// Whether `retention.bytes` deletes held records all the same.
    pub yields_to_size: bool,
}

impl Hold {
    /// Whether the segment has held offsets.
    pub fn covers(self, segment: &SegmentInfo) -> bool {
        self.offset < segment.next_base
    }
}

/// A log as retention sees it.
#[derive(Clone, Copy, Debug)]
pub struct RetentionView<'a> {
    /// All segments, oldest first. The last one is the active segment.
    pub segments: &'a [SegmentInfo],
    /// No record at or above this offset is deleted.
    pub high_watermark: Offset,
    /// The first offset that is still readable.
    pub log_start: Offset,
    /// The hold, if the log has one.
    pub hold: Option<Hold>,
}

/// The reason why a segment is deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The whole segment lies before the log start offset.
    LogStart,
    /// The log has at least `retention.bytes` without the segment.
    Size,
    /// The segment's newest record is older than `retention.ms`.
    Time,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::LogStart => "it lies before the log start offset",
            Reason::Size => "the partition is larger than retention.bytes",
            Reason::Time => "its newest record is older than retention.ms",
        })
    }
}

/// A timestamp in the future, which keeps its segment and all later ones from expiring. The usual
/// cause is a producer that sends microseconds or has a wrong clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FutureTimestamp {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The segment's largest timestamp, which is later than the time of the decision.
    pub timestamp: Timestamp,
}

/// The segments to delete, as a count for each rule. They are a prefix of the log: first come the
/// segments before the log start, then those deleted by size, then those deleted by time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Expired {
    by_log_start: usize,
    by_size: usize,
    by_time: usize,
    /// The number of segments that the rule of `retention.ms` has examined, including the one at
    /// which it stopped.
    examined_by_time: usize,
    /// The future timestamp that stopped the rule of `retention.ms`. Every pass warns of it.
    pub blocked_by: Option<FutureTimestamp>,
}

impl Expired {
    /// The number of oldest segments to delete. If that is all of them, the caller first seals the
    /// active segment and opens a new one at the log end.
    pub fn count(&self) -> usize {
        self.by_log_start + self.by_size + self.by_time
    }

    /// Returns why the segment at `index` is deleted, or `None` if it stays. The oldest segment has
    /// index 0.
    pub fn reason(&self, index: usize) -> Option<Reason> {
        if index < self.by_log_start {
            Some(Reason::LogStart)
        } else if index < self.by_log_start + self.by_size {
            Some(Reason::Size)
        } else if index < self.count() {
            Some(Reason::Time)
        } else {
            None
        }
    }

    /// The indexes of the segments whose timestamps this decision depends on.
    fn judged_by_time(&self) -> Range<usize> {
        let first = self.by_log_start + self.by_size;
        first..first + self.examined_by_time
    }

    /// Limits the deletion by time to the segments before the one at `index`.
    fn before(self, index: usize) -> Expired {
        let by_time_max = index - self.judged_by_time().start;
        Expired { by_time: self.by_time.min(by_time_max), blocked_by: None, ..self }
    }
}

/// Decides which segments are deleted now.
pub fn expired(view: RetentionView<'_>, config: &LogConfig, now: Timestamp) -> Expired {
    let mut expired = unreadable(view);
    if !config.cleanup_policy.delete {
        return expired;
    }

    if let Some(retention_bytes) = config.retention_bytes {
        let hold = view.hold.filter(|hold| !hold.yields_to_size);
        let remaining = RetentionView { hold, ..view }.without_oldest(expired.count());
        expired.by_size = count_over_size(remaining, retention_bytes);
    }

    if let Some(retention_ms) = config.retention_ms {
        let remaining = view.without_oldest(expired.count());
        let rule = AgeRule { retention_ms, now };
        // An empty segment has only the time of its file, so it does not stop the rule. But if it
        // is young, it is deleted only together with an expired segment after it.
        let candidate_count =
            remaining.count_deletable(|segment| segment.has_no_bytes() || rule.is_expired(segment));
        let candidates = &remaining.segments[..candidate_count];
        let last_expired = candidates.iter().rposition(|segment| rule.is_expired(segment));
        expired.by_time = last_expired.map_or(0, |index| index + 1);
        expired.examined_by_time = candidate_count + 1;

        let first_kept = remaining.segments.get(expired.by_time);
        expired.blocked_by = first_kept.and_then(|segment| rule.future_timestamp(segment));
    }
    expired
}

/// Applies only the first rule, which deletes the segments before the log start.
fn unreadable(view: RetentionView<'_>) -> Expired {
    Expired { by_log_start: count_before_log_start(view), ..Expired::default() }
}

/// Returns the time at which the oldest segment will have outlived `retention.ms`, or `None` if
/// that never happens or the segment is held.
pub fn next_expiry(view: RetentionView<'_>, config: &LogConfig) -> Option<Timestamp> {
    if !config.cleanup_policy.delete {
        return None;
    }
    let retention_ms = config.retention_ms?;
    let oldest = view.segments.first()?;
    let is_empty_active = view.segments.len() == 1 && oldest.has_no_bytes();
    if is_empty_active || view.is_held(oldest) {
        return None;
    }

    // An empty segment expires no later than the first segment with records after it.
    let mut timestamp = oldest.retention_timestamp();
    if let Some(first_filled) = view.segments.iter().find(|segment| !segment.has_no_bytes()) {
        timestamp = timestamp.min(first_filled.retention_timestamp());
    }
    // A segment expires when its age exceeds `retention.ms`, so one millisecond later.
    let lifetime_ms = i64::try_from(retention_ms).ok()?.checked_add(1)?;
    timestamp.0.checked_add(lifetime_ms).map(Timestamp)
}

impl RetentionView<'_> {
    /// Whether the log has a hold that covers the segment.
    pub fn is_held(self, segment: &SegmentInfo) -> bool {
        self.hold.is_some_and(|hold| hold.covers(segment))
    }

    fn without_oldest(self, count: usize) -> Self {
        RetentionView { segments: &self.segments[count..], ..self }
    }

    /// Counts the oldest segments for which `is_expired` holds, up to the high watermark and the
    /// hold. An empty active segment is not counted, because deleting it would only create another.
    fn count_deletable(self, mut is_expired: impl FnMut(&SegmentInfo) -> bool) -> usize {
        let active_index = self.segments.len().saturating_sub(1);
        for (index, segment) in self.segments.iter().enumerate() {
            let is_empty_active = index == active_index && segment.has_no_bytes();
            let is_below_high_watermark = segment.next_base <= self.high_watermark;
            let is_kept = is_empty_active || !is_below_high_watermark || self.is_held(segment);
            if is_kept || !is_expired(segment) {
                return index;
            }
        }
        self.segments.len()
    }
}

fn count_before_log_start(view: RetentionView<'_>) -> usize {
    // This rule never deletes the active segment, whatever it holds.
    let Some((_active, sealed)) = view.segments.split_last() else { return 0 };
    let limit = view.log_start.min(view.high_watermark);
    sealed.iter().take_while(|segment| segment.next_base <= limit).count()
}

/// Counts the oldest segments without which the log still has at least `retention_bytes`.
fn count_over_size(view: RetentionView<'_>, retention_bytes: ByteCount) -> usize {
    let total_bytes: u64 = view.segments.iter().map(|segment| segment.size.0).sum();
    let Some(mut excess_bytes) = total_bytes.checked_sub(retention_bytes.0) else { return 0 };
    view.count_deletable(|segment| {
        if segment.size.0 > excess_bytes {
            return false;
        }
        excess_bytes -= segment.size.0;
        true
    })
}

/// The rule of `retention.ms` at a given time.
struct AgeRule {
    retention_ms: u64,
    now: Timestamp,
}

impl AgeRule {
    fn is_expired(&self, segment: &SegmentInfo) -> bool {
        let age_ms = self.now.0.saturating_sub(segment.retention_timestamp().0);
        // A segment from the future has a negative age.
        u64::try_from(age_ms).is_ok_and(|age_ms| age_ms > self.retention_ms)
    }

    fn future_timestamp(&self, segment: &SegmentInfo) -> Option<FutureTimestamp> {
        let timestamp = segment.retention_timestamp();
        (timestamp > self.now).then_some(FutureTimestamp { segment: segment.base, timestamp })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::config::{CleanupPolicy, Durability};

    const MIB: u64 = 1 << 20;

    /// Segments of `(size, largest timestamp)` with ten offsets each.
    fn segments(of: &[(u64, i64)]) -> Vec<SegmentInfo> {
        let with_base = of.iter().zip((0..).step_by(10));
        let segment = |(&(size, timestamp), base): (&(u64, i64), u64)| SegmentInfo {
            base: Offset(base),
            size: ByteCount(size),
            largest_timestamp: Timestamp(timestamp),
            modified_ms: 500,
            next_base: Offset(base + 10),
        };
        with_base.map(segment).collect()
    }

    fn config(retention_bytes: Option<u64>, retention_ms: Option<u64>) -> LogConfig {
        LogConfig {
            retention_bytes: retention_bytes.map(ByteCount),
            retention_ms,
            ..LogConfig::defaults(Durability::PageCache)
        }
    }

    fn all(segments: &[SegmentInfo]) -> RetentionView<'_> {
        RetentionView {
            segments,
            high_watermark: Offset(u64::MAX),
            log_start: Offset(0),
            hold: None,
        }
    }

    /// Pitfall B8: a log is expected to stay below `retention.bytes`, and keeps up to a segment
    /// more.
    #[test]
    fn size_keeps_at_least_the_limit() {
        let check = |sizes: &[u64], limit: u64, expected: usize| {
            let of: Vec<_> = sizes.iter().map(|size| (*size, 0)).collect();
            let gone = expired(all(&segments(&of)), &config(Some(limit), None), Timestamp(0));
            assert_eq!((gone.by_size, gone.count()), (expected, expected), "{sizes:?} {limit}");
        };
        // As a broker was observed: the third would leave less than 2 MiB.
        check(&[1_031_522, 1_031_656, 1_032_144, 1_032_144, 911_243], 2 * MIB, 2);
        check(&[5, 5, 5], 10, 1);
        check(&[5, 5, 5], 15, 0);
        check(&[5, 5, 5], 16, 0);
        // An exact fit goes, one byte less stays.
        check(&[100, 50, 50], 100, 1);
        check(&[100, 50, 50], 101, 0);
        // All of them, the active one too, unless it is empty.
        check(&[5, 5, 5], 0, 3);
        check(&[5, 5, 0], 0, 2);
        check(&[0], 0, 0);
        check(&[], 0, 0);
    }

    #[test]
    fn time_is_compared_strictly() {
        let check = |of: &[(u64, i64)], retention_ms: u64, now: i64, expected: usize| {
            let gone =
                expired(all(&segments(of)), &config(None, Some(retention_ms)), Timestamp(now));
            assert_eq!((gone.by_time, gone.count()), (expected, expected), "{of:?} at {now}");
        };
        check(&[(5, 100), (5, 200), (5, 300)], 100, 200, 0);
        check(&[(5, 100), (5, 200), (5, 300)], 100, 201, 1);
        check(&[(5, 100), (5, 200), (5, 300)], 100, 401, 3);
        check(&[(5, 100), (5, 200), (0, -1)], 100, 10_000, 2);
        // The newest record counts, and the oldest segment that stays protects the rest.
        check(&[(5, 300), (5, 100), (5, 100)], 100, 400, 0);
        // Without timestamps the file's age counts; 0 is a timestamp.
        check(&[(5, -1), (5, 0)], 100, 600, 0);
        check(&[(5, -1), (5, 0)], 100, 601, 2);
        check(&[(5, i64::MAX)], 0, i64::MIN, 0);
        check(&[(5, 0)], u64::MAX, i64::MAX, 0);
    }

    #[test]
    fn nothing_at_or_above_the_high_watermark_goes() {
        let segments = segments(&[(5, 0), (5, 0), (5, 0)]);
        for (high_watermark, expected) in [(9, 0), (10, 1), (29, 2), (30, 3)] {
            let view = RetentionView { high_watermark: Offset(high_watermark), ..all(&segments) };
            for config in [config(Some(0), None), config(None, Some(1))] {
                assert_eq!(expired(view, &config, Timestamp(10_000)).count(), expected);
            }
        }
    }

    #[test]
    fn what_lies_before_the_log_start_goes_under_every_policy() {
        let segments = segments(&[(5, 0), (5, 0), (5, 0)]);
        let compact = CleanupPolicy { delete: false, compact: true };
        let config = LogConfig { cleanup_policy: compact, ..config(Some(0), Some(0)) };
        for (log_start, expected) in [(0, 0), (9, 0), (10, 1), (19, 1), (20, 2), (30, 2)] {
            let view = RetentionView { log_start: Offset(log_start), ..all(&segments) };
            let gone = expired(view, &config, Timestamp(10_000));
            assert_eq!((gone.by_log_start, gone.count()), (expected, expected), "at {log_start}");
        }
    }

    #[test]
    fn the_rules_come_one_after_the_other() {
        let segments = segments(&[(10, 900), (10, 900), (10, 100), (10, 900)]);
        let view = RetentionView { log_start: Offset(10), ..all(&segments) };
        let gone = expired(view, &config(Some(20), Some(500)), Timestamp(1_000));
        assert_eq!((gone.by_log_start, gone.by_size, gone.by_time), (1, 1, 1));
        let reasons: Vec<_> = (0..4).map(|index| gone.reason(index)).collect();
        let expected = [Some(Reason::LogStart), Some(Reason::Size), Some(Reason::Time), None];
        assert_eq!(reasons, expected);
        // What is left is kept by a second pass.
        let left = RetentionView { segments: &segments[gone.count()..], ..view };
        assert_eq!(expired(left, &config(Some(20), Some(500)), Timestamp(1_000)).count(), 0);
    }

    #[test]
    fn an_empty_segment_goes_with_an_expired_one_behind_it() {
        let segments = &segments(&[(MIB, 1), (0, -1), (MIB, 2), (0, -1), (MIB, 500)]);
        let view = RetentionView {
            segments,
            high_watermark: Offset(50),
            log_start: Offset(0),
            hold: None,
        };
        assert_eq!(expired(view, &config(None, Some(100)), Timestamp(500)).by_time, 3);
        assert_eq!(
            next_expiry(view.without_oldest(1), &config(None, Some(100))),
            Some(Timestamp(103))
        );
    }

    #[test]
    fn a_timestamp_in_the_future_blocks_and_is_named() {
        let segments = segments(&[(5, 100), (5, 1_700_000_000_000_000), (5, 100)]);
        let config = config(None, Some(100));
        let gone = expired(all(&segments), &config, Timestamp(1_000));
        let blocked_by =
            FutureTimestamp { segment: Offset(10), timestamp: Timestamp(1_700_000_000_000_000) };
        assert_eq!((gone.count(), gone.blocked_by), (1, Some(blocked_by)));
        let young = expired(all(&segments), &config, Timestamp(150));
        assert_eq!((young.count(), young.blocked_by), (0, None), "not reached yet");
    }

    #[test]
    fn a_segment_is_the_same_after_its_timestamp_is_read() {
        let segment = |size, timestamp| segments(&[(size, timestamp)])[0];
        let unread = segment(5, SegmentInfo::UNREAD.0);
        let read = segment(5, 1);
        let newer = segment(5, 2);
        let longer = segment(6, 1);
        assert!(read.is_still(unread));
        assert!(!newer.is_still(read));
        assert!(!longer.is_still(unread));
    }

    #[test]
    fn the_next_expiry_is_the_oldest_segments() {
        let check = |of: &[(u64, i64)], config: LogConfig, expected: Option<i64>| {
            let segments = segments(of);
            assert_eq!(next_expiry(all(&segments), &config), expected.map(Timestamp));
            if let Some(due) = expected {
                let at = |now| expired(all(&segments), &config, Timestamp(now)).count();
                assert_eq!((at(due - 1), at(due)), (0, 1));
            }
        };
        check(&[(5, 100), (5, 900)], config(None, Some(50)), Some(151));
        check(&[(0, -1)], config(None, Some(50)), None);
        check(&[(5, 100)], config(None, None), None);
        check(&[(5, 100)], config(None, Some(u64::MAX)), None);
        check(&[], config(None, Some(50)), None);
    }
}
