//! A window is the time between two surveys of the broker. Rates and latencies are measured over
//! it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::Mutex;

use crate::monitor::Monitor;
use crate::monitor::census::State;
use crate::monitor::survey::{Row, Survey, Topics, row_of};
use crate::shard::ShardStats;

/// However many people watch, the shards are asked no more often than this.
const LENGTH_MIN: Duration = Duration::from_secs(1);
/// A window does not begin at an older survey than this, because its rates would not be current.
const LENGTH_MAX: Duration = Duration::from_secs(15);

/// Holds the newest window. The next window begins at its end.
#[derive(Default)]
pub struct Windows(Mutex<Option<Window>>);

/// The surveys at the beginning and at the end of a window.
#[derive(Clone)]
pub struct Window {
    pub before: Arc<Survey>,
    pub now: Arc<Survey>,
}

/// Traffic per second.
#[derive(Clone, Copy, Default)]
pub struct Rates {
    pub records_in: f64,
    pub bytes_in: f64,
    pub bytes_out: f64,
}

/// The latencies of one stage, on all shards together.
pub struct Latencies {
    pub in_window: Histogram<u64>,
    pub since_start: Histogram<u64>,
}

impl Windows {
    /// Returns a window that ends after this call began.
    pub async fn next(&self, monitor: &Monitor) -> Window {
        let called_at = Instant::now();
        let mut newest = self.0.lock().await;
        let before = match &*newest {
            Some(window) if called_at < window.now.asked_at => return window.clone(),
            Some(window) if window.now.asked_at.elapsed() < LENGTH_MAX => window.now.clone(),
            Some(_) | None => monitor.survey().await,
        };
        tokio::time::sleep_until((before.asked_at + LENGTH_MIN).into()).await;
        let window = Window { before, now: monitor.survey().await };
        *newest = Some(window.clone());
        window
    }
}

fn stage_histogram(stats: &ShardStats, index: usize) -> &Histogram<u64> {
    let (_, histogram) = &stats.stages[index];
    histogram
}

impl Window {
    pub fn seconds(&self) -> f64 {
        (self.now.asked_at - self.before.asked_at).as_secs_f64()
    }

    /// The increase per second of a counter that had these values at the window's two ends.
    pub fn rate(&self, before: u64, now: u64) -> f64 {
        now.saturating_sub(before) as f64 / self.seconds()
    }

    /// `None` unless the partition is known at both ends.
    /// The traffic of a partition. It is `None` unless the partition is known at both ends of the
    /// window. `earlier_topics` are the topics of the survey `before`.
    pub fn rates(&self, earlier_topics: &Topics<'_>, row: &Row<'_>) -> Option<Rates> {
        let earlier_rows = earlier_topics.get(row.topic.name.as_str())?;
        let earlier_row = row_of(earlier_rows, row.number)?;
        let is_known = earlier_row.state != State::Unknown && row.state != State::Unknown;
        if !is_known || earlier_row.topic.id != row.topic.id {
            return None;
        }
        let before = earlier_row.figures.traffic;
        let now = row.figures.traffic;
        Some(Rates {
            records_in: self.rate(before.records_in, now.records_in),
            bytes_in: self.rate(before.bytes_in, now.bytes_in),
            bytes_out: self.rate(before.bytes_out, now.bytes_out),
        })
    }

    pub fn requests_per_second(&self) -> f64 {
        let requests = |stats: &ShardStats| stats.count("requests").unwrap_or(0);
        let mut total = 0.0;
        for (before, now) in self.shard_stats() {
            total += self.rate(requests(before), requests(now));
        }
        total
    }

    /// Latencies of a stage on all shards: within the window, and since the start.
    /// The latencies of the stage with this name.
    pub fn latencies(&self, stage: &str) -> Option<Latencies> {
        // All shards list their stages in the same order.
        let (_, first_shard) = self.shard_stats().next()?;
        let index = first_shard.stages.iter().position(|(name, _)| *name == stage)?;

        let mut since_start = Histogram::new_from(stage_histogram(first_shard, index));
        for (_, now) in self.shard_stats() {
            since_start.add(stage_histogram(now, index)).ok()?;
        }
        let mut in_window = since_start.clone();
        for (before, _) in self.shard_stats() {
            in_window.subtract(stage_histogram(before, index)).ok()?;
        }
        Some(Latencies { in_window, since_start })
    }

    /// The statistics at both ends of the window, for each shard that responded both times.
    fn shard_stats(&self) -> impl Iterator<Item = (&ShardStats, &ShardStats)> {
        let shards = self.before.shards.iter().zip(&self.now.shards);
        shards.filter(|(before, now)| before.is_up && now.is_up).filter_map(|(before, now)| {
            Some((&before.census.as_ref()?.stats, &now.census.as_ref()?.stats))
        })
    }
}
