//! Logs the deletions that retention makes, at a limited rate.
//!
//! A topic gets at most one line in each period, so a busy topic crowds out no other. That line
//! adds up the topic's deletions since its previous line.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::cell::PartitionCell;
use crate::logger;
use crate::units::{ByteCount, Offset};

/// The log target of these lines. The server's default filter passes it at the level INFO.
pub const RETENTION_TARGET: &str = "uringlog::retention";

const PERIOD: Duration = Duration::from_secs(60);

/// The number of topics that get their own line from one shard in a period. One further line sums
/// up the others.
const RETENTION_LINES_MAX: usize = 10;

/// One shard's deletions that are yet to be logged, and the state of its rate limit.
#[derive(Default)]
pub(crate) struct RetentionLog {
    period_start: Option<Instant>,
    /// The topics that have had their line in this period.
    logged_topics: BTreeSet<String>,
    /// The deletions that have not been logged yet, by topic.
    pending: BTreeMap<String, Deletions>,
}

/// The deletions in one topic. All fields but `offsets` describe the latest deletion.
struct Deletions {
    /// The number of deleted offsets, over all of the deletions.
    offsets: u64,
    /// The name of the partition's folder: the topic, a hyphen and the partition's number.
    partition: String,
    log_start: Offset,
    retention_ms: Option<u64>,
    retention_bytes: Option<ByteCount>,
}

impl RetentionLog {
    /// Notes that retention has advanced a partition's log start by so many offsets.
    pub fn note(&mut self, cell: &PartitionCell, offsets: u64) {
        if offsets == 0 {
            return;
        }
        let log = cell.log();
        self.add(Deletions {
            offsets,
            partition: cell.directory.file_name().unwrap_or_default().display().to_string(),
            log_start: log.cursors().log_start,
            retention_ms: log.config().retention_ms,
            retention_bytes: log.config().retention_bytes,
        });
    }

    /// Writes the lines that the rate allows.
    pub fn write_due(&mut self, now: Instant) {
        write(&self.take_due(now));
    }

    /// Logs all pending deletions regardless of the rate, before the shard stops.
    pub fn write_all(&mut self) {
        write(&self.take_all());
    }

    fn add(&mut self, mut latest: Deletions) {
        let topic = match latest.partition.rsplit_once('-') {
            Some((topic, _)) => topic.to_owned(),
            None => latest.partition.clone(),
        };
        let earlier = self.pending.get(&topic).map_or(0, |deletions| deletions.offsets);
        latest.offsets = latest.offsets.saturating_add(earlier);
        self.pending.insert(topic, latest);
    }

    /// Returns the lines that the rate allows now. When a period is over, the next one begins.
    fn take_due(&mut self, now: Instant) -> Vec<String> {
        if self.pending.is_empty() {
            return Vec::new();
        }
        if self.period_start.is_some_and(|start| now < start + PERIOD) {
            return self.take_unlogged_topics();
        }
        self.period_start = Some(now);
        self.take_all()
    }

    /// Resets the rate limit, and returns lines that cover all pending deletions.
    fn take_all(&mut self) -> Vec<String> {
        self.logged_topics.clear();
        let mut lines = self.take_unlogged_topics();
        let others = std::mem::take(&mut self.pending);
        if !others.is_empty() {
            let offsets = others.values().map(|other| other.offsets).fold(0, u64::saturating_add);
            lines.push(format!(
                "retention deleted records of {} more topics ({offsets} offsets)",
                others.len()
            ));
        }
        lines
    }

    /// Returns a line for each pending topic that has had none in this period, up to the limit.
    fn take_unlogged_topics(&mut self) -> Vec<String> {
        let lines_left = RETENTION_LINES_MAX - self.logged_topics.len();
        let unlogged = self.pending.keys().filter(|topic| !self.logged_topics.contains(*topic));
        let topics: Vec<String> = unlogged.take(lines_left).cloned().collect();

        let mut lines = Vec::new();
        for topic in topics {
            let deletions = self.pending.remove(&topic).expect("it is a key");
            lines.push(deletions.line(&topic));
            self.logged_topics.insert(topic);
        }
        lines
    }
}

impl Deletions {
    fn line(&self, topic: &str) -> String {
        // Kafka's settings write "no limit" as -1.
        let limit = |value: Option<u64>| value.map_or(-1, i128::from);
        format!(
            "retention deleted records of topic {topic} ({} offsets); {} starts at offset {}, with \
             retention.ms={} and retention.bytes={}",
            self.offsets,
            self.partition,
            self.log_start,
            limit(self.retention_ms),
            limit(self.retention_bytes.map(|bytes| bytes.0))
        )
    }
}

fn write(lines: &[String]) {
    for line in lines {
        logger::info!(target: RETENTION_TARGET, "{line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Deletes one offset of each partition, and returns the lines that are due then.
    fn lines(log: &mut RetentionLog, partitions: &[&str], now: Instant) -> Vec<String> {
        for partition in partitions {
            log.add(Deletions {
                offsets: 1,
                partition: (*partition).to_owned(),
                log_start: Offset(1),
                retention_ms: Some(5),
                retention_bytes: None,
            });
        }
        log.take_due(now)
    }

    #[test]
    fn a_busy_topic_waits_for_the_next_period_and_holds_up_no_other() {
        let mut log = RetentionLog::default();
        let start = Instant::now();
        assert!(lines(&mut log, &["a-b-0", "a-b-1"], start).concat().contains("a-b (2 offsets)"));
        assert!(lines(&mut log, &["a-b-0"], start).is_empty());
        let other = lines(&mut log, &["a-b-0", "c-0"], start + PERIOD / 2);
        assert_eq!(other.len(), 1);
        assert!(other[0].contains("topic c (1 offsets)"), "{other:?}");
        assert!(lines(&mut log, &[], start + PERIOD).concat().contains("a-b (2 offsets)"));
        assert!(lines(&mut log, &[], start + PERIOD * 2).is_empty());
    }
}
