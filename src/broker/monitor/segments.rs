//! Summarizes a partition's segments in a bounded form that the status page can draw, and predicts
//! which of them retention deletes next.

use crate::log::cleanup::retention::{self, Reason, RetentionView};
use crate::log::{LogConfig, SegmentInfo};
use crate::units::{Offset, Timestamp};

/// If a log has more segments than this, neighbouring segments are drawn as one.
const RUNS_MAX: usize = 40;

/// Consecutive segments that are drawn as one. They are all local or all remote, and the next
/// deletion takes all or none of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Run {
    pub segments: usize,
    pub base: Offset,
    pub end: Offset,
    pub bytes: u64,
}

/// The next deletion by retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outlook {
    /// The next retention pass deletes these segments.
    Due(Run, Reason),
    /// The oldest segment is deleted at this time or when the log has grown by these bytes,
    /// whichever is first.
    Ahead { run: Run, at: Option<Timestamp>, after_bytes: Option<u64> },
    /// The log is empty, no rule deletes its segments, or the oldest one waits for a group.
    Kept,
}

/// The segments of one partition.
#[derive(Clone, Debug)]
pub struct Segments {
    /// The whole log as one run.
    pub all: Run,
    /// The runs, oldest first. The last run is the active segment alone.
    pub runs: Vec<Run>,
    /// The runs before this offset are only in the bucket.
    pub local_base: Offset,
    pub outlook: Outlook,
    pub is_compacted: bool,
}

impl Segments {
    /// The first `remote_count` segments of `view` are only in the bucket.
    pub fn of(
        view: RetentionView<'_>,
        remote_count: usize,
        config: &LogConfig,
        now: Timestamp,
    ) -> Segments {
        let all = Run::of(view.segments);
        let outlook = outlook(view, config, all.bytes, now);
        let local_base = view.segments[remote_count].base;
        let (sealed, active) = view.segments.split_at(all.segments - 1);
        let deleted_count = outlook.run().map_or(0, |run| run.segments);
        let (deleted_next, retained) = sealed.split_at(deleted_count.min(sealed.len()));

        // No run may span the end of the next deletion, or the start of the local segments.
        let segments_per_run = all.segments.div_ceil(RUNS_MAX);
        let mut runs = Vec::new();
        for part in [deleted_next, retained] {
            let first_local = part.partition_point(|segment| segment.base < local_base);
            let (remote, local) = part.split_at(first_local);
            runs.extend(remote.chunks(segments_per_run).map(Run::of));
            runs.extend(local.chunks(segments_per_run).map(Run::of));
        }
        runs.push(Run::of(active));
        Segments { all, runs, local_base, outlook, is_compacted: config.cleanup_policy.compact }
    }

    /// The number of segments on the disk.
    pub fn local_count(&self) -> usize {
        self.runs.iter().filter(|run| self.local_base <= run.base).map(|run| run.segments).sum()
    }
}

impl Outlook {
    /// The segments that are deleted next.
    pub fn run(self) -> Option<Run> {
        match self {
            Outlook::Due(run, _) | Outlook::Ahead { run, .. } => Some(run),
            Outlook::Kept => None,
        }
    }
}

impl Run {
    fn of(segments: &[SegmentInfo]) -> Run {
        Run {
            segments: segments.len(),
            base: segments[0].base,
            end: segments[segments.len() - 1].next_base,
            bytes: segments.iter().map(|segment| segment.size.0).sum(),
        }
    }
}

/// Predicts the next deletion. `bytes` is the size of all segments in `view`.
fn outlook(view: RetentionView<'_>, config: &LogConfig, bytes: u64, now: Timestamp) -> Outlook {
    let expired = retention::expired(view, config, now);
    if let Some(reason) = expired.reason(0) {
        return Outlook::Due(Run::of(&view.segments[..expired.count()]), reason);
    }
    let run = Run::of(&view.segments[..1]);
    let is_held =
        view.hold.is_some_and(|hold| hold.covers(&view.segments[0]) && !hold.yields_to_size);
    let can_expire_by_size = config.cleanup_policy.delete && bytes != 0 && !is_held;
    let size_limit = if can_expire_by_size { config.retention_bytes } else { None };
    // Only the later segments count against the limit, so an active segment has to fill up first.
    let is_active = view.segments.len() == 1;
    let bytes_until_roll = if is_active { config.segment_bytes.0.saturating_sub(bytes) } else { 0 };
    let later_bytes = bytes - run.bytes;
    let after_bytes =
        size_limit.map(|limit| limit.0.saturating_sub(later_bytes) + bytes_until_roll);
    match (retention::next_expiry(view, config), after_bytes) {
        (None, None) => Outlook::Kept,
        (at, after_bytes) => Outlook::Ahead { run, at, after_bytes },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Durability;
    use crate::units::ByteCount;

    /// Segment N has offset N, 100 bytes and the time N; it is 1,000 now.
    fn segments(count: u32, retention_ms: Option<u64>, bytes: Option<u64>) -> Segments {
        let segments: Vec<_> = (0..count)
            .map(|at| SegmentInfo {
                base: Offset(at.into()),
                size: ByteCount(100),
                largest_timestamp: Timestamp(at.into()),
                modified_ms: 0,
                next_base: Offset(u64::from(at) + 1),
            })
            .collect();
        let high_watermark = Offset(count.into());
        let view =
            RetentionView { segments: &segments, high_watermark, log_start: Offset(0), hold: None };
        let retention_bytes = bytes.map(ByteCount);
        let config = LogConfig {
            retention_ms,
            retention_bytes,
            ..LogConfig::defaults(Durability::PageCache)
        };
        Segments::of(view, 0, &config, Timestamp(1_000))
    }

    #[test]
    fn the_outlook_is_what_retention_will_do() {
        let run = Run { segments: 1, base: Offset(0), end: Offset(1), bytes: 100 };
        assert_eq!(segments(3, None, None).outlook, Outlook::Kept);
        let ahead = Outlook::Ahead { run, at: Some(Timestamp(1_001)), after_bytes: Some(100) };
        assert_eq!(segments(3, Some(1_000), Some(300)).outlook, ahead);
        assert_eq!(segments(4, Some(1_000), Some(300)).outlook, Outlook::Due(run, Reason::Size));
        assert_eq!(segments(3, Some(999), Some(300)).outlook, Outlook::Due(run, Reason::Time));
    }

    #[test]
    fn runs_are_few_and_cover_all_and_none_is_half_deleted() {
        for count in 1..400 {
            let Segments { all, runs, outlook, .. } = segments(count, Some(963), None);
            assert!(runs.len() <= RUNS_MAX + 2);
            assert_eq!(runs.iter().map(|run| run.bytes).sum::<u64>(), all.bytes);
            let going = outlook.run().expect("some are due");
            assert!(runs.iter().any(|run| run.end == going.end), "{count}");
        }
    }
}
