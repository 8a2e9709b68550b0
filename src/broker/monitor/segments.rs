//! A partition's segments in a bounded form that can be drawn, and what retention deletes next.

use crate::log::retention::{self, Reason, RetentionView};
use crate::log::{LogConfig, SegmentInfo};
use crate::units::{Offset, Timestamp};

/// Neighbouring segments are drawn as one where there are more than this.
const RUNS_MAX: usize = 40;

/// Segments that follow each other and share their fate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Run {
    pub segments: usize,
    pub base: Offset,
    pub end: Offset,
    pub bytes: u64,
}

/// What becomes of the oldest segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outlook {
    /// They go with the next retention pass.
    Due(Run, Reason),
    /// The oldest goes at this time or when the log has grown by these bytes, whichever is first.
    Ahead { run: Run, at: Option<Timestamp>, after_bytes: Option<u64> },
    /// There is nothing, or no rule deletes it.
    Kept,
}

/// The segments of one partition.
#[derive(Clone, Debug)]
pub struct Segments {
    pub all: Run,
    /// Oldest first; the last is the active segment alone.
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
        let (sealed, active) = view.segments.split_at(all.segments - 1);
        let going = outlook.run().map_or(0, |run| run.segments);
        let (going, staying) = sealed.split_at(going.min(sealed.len()));
        let length = all.segments.div_ceil(RUNS_MAX);
        let local_base = view.segments[remote_count].base;
        let parts = [going, staying].into_iter().flat_map(|part| {
            let (remote, local) = part.split_at(part.partition_point(|it| it.base < local_base));
            [remote, local]
        });
        let runs = parts.flat_map(|it| it.chunks(length)).chain([active]);
        let is_compacted = config.cleanup_policy.compact;
        Segments { all, runs: runs.map(Run::of).collect(), local_base, outlook, is_compacted }
    }

    /// The number of segments on the disk.
    pub fn local_count(&self) -> usize {
        self.runs.iter().filter(|run| self.local_base <= run.base).map(|run| run.segments).sum()
    }
}

impl Outlook {
    /// What goes next.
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
            bytes: segments.iter().map(|it| it.size.0).sum(),
        }
    }
}

fn outlook(view: RetentionView<'_>, config: &LogConfig, bytes: u64, now: Timestamp) -> Outlook {
    let expired = retention::expired(view, config, now);
    if let Some(reason) = expired.reason(0) {
        return Outlook::Due(Run::of(&view.segments[..expired.count()]), reason);
    }
    let run = Run::of(&view.segments[..1]);
    let limit = config.retention_bytes.filter(|_| config.cleanup_policy.delete && bytes != 0);
    // Only what later segments hold counts, so an active one has to fill up first.
    let is_active = view.segments.len() == 1;
    let room = if is_active { config.segment_bytes.0.saturating_sub(bytes) } else { 0 };
    let after_bytes = limit.map(|limit| limit.0.saturating_sub(bytes - run.bytes) + room);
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
        let segments = Vec::from_iter((0..count).map(|at| SegmentInfo {
            base: Offset(at.into()),
            size: ByteCount(100),
            largest_timestamp: Timestamp(at.into()),
            modified_ms: 0,
            next_base: Offset(u64::from(at) + 1),
        }));
        let high_watermark = Offset(count.into());
        let view = RetentionView { segments: &segments, high_watermark, log_start: Offset(0) };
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
            assert_eq!(runs.iter().map(|it| it.bytes).sum::<u64>(), all.bytes);
            let going = outlook.run().expect("some are due");
            assert!(runs.iter().any(|it| it.end == going.end), "{count}");
        }
    }
}
