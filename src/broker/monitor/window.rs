//! Two surveys a little apart, and the rates and latencies of the time between them.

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
/// Rates since an older survey would not be those of now.
const LENGTH_MAX: Duration = Duration::from_secs(15);

/// The newest window, which the next one begins at.
#[derive(Default)]
pub struct Windows(Mutex<Option<Window>>);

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

impl Windows {
    /// One that ends after this call began.
    pub async fn next(&self, monitor: &Monitor) -> Window {
        let wanted = Instant::now();
        let mut newest = self.0.lock().await;
        let before = match &*newest {
            Some(window) if wanted < window.now.asked => return window.clone(),
            Some(window) if window.now.asked.elapsed() < LENGTH_MAX => window.now.clone(),
            Some(_) | None => monitor.survey().await,
        };
        tokio::time::sleep_until((before.asked + LENGTH_MIN).into()).await;
        newest.insert(Window { before, now: monitor.survey().await }).clone()
    }
}

impl Window {
    pub fn seconds(&self) -> f64 {
        (self.now.asked - self.before.asked).as_secs_f64()
    }

    pub fn rate(&self, before: u64, now: u64) -> f64 {
        now.saturating_sub(before) as f64 / self.seconds()
    }

    /// `None` unless the partition is known at both ends.
    pub fn rates(&self, before: &Topics<'_>, row: &Row<'_>) -> Option<Rates> {
        let old = row_of(before.get(row.topic.name.as_str())?, row.number)?;
        let is_known = ![old.state, row.state].contains(&State::Unknown);
        let from = old.figures.traffic;
        let to = row.figures.traffic;
        (is_known && old.topic.id == row.topic.id).then(|| Rates {
            records_in: self.rate(from.records_in, to.records_in),
            bytes_in: self.rate(from.bytes_in, to.bytes_in),
            bytes_out: self.rate(from.bytes_out, to.bytes_out),
        })
    }

    pub fn requests(&self) -> f64 {
        let count = |stats: &ShardStats| stats.count("requests").unwrap_or(0);
        self.shards().fold(0.0, |sum, (before, now)| sum + self.rate(count(before), count(now)))
    }

    /// Latencies of a stage on all shards: within the window, and since the start.
    pub fn latencies(&self, stage: &str) -> Option<(Histogram<u64>, Histogram<u64>)> {
        let (_, first) = self.shards().next()?;
        let at = first.stages.iter().position(|(name, _)| *name == stage)?;
        let mut all = Histogram::new_from(&first.stages[at].1);
        self.shards().try_for_each(|(_, now)| all.add(&now.stages[at].1)).ok()?;
        let mut within = all.clone();
        self.shards().try_for_each(|(before, _)| within.subtract(&before.stages[at].1)).ok()?;
        Some((within, all))
    }

    /// Those that answered both times.
    fn shards(&self) -> impl Iterator<Item = (&ShardStats, &ShardStats)> {
        let both = self.before.shards.iter().zip(&self.now.shards);
        both.filter(|(before, now)| before.is_up && now.is_up).filter_map(|(before, now)| {
            Some((&before.census.as_ref()?.stats, &now.census.as_ref()?.stats))
        })
    }
}
