//! Builds a partial status for any broker from Kafka's protocol: sizes, records per second and lag.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::Query;
use super::lags::Lags;
use crate::cli::args::top::Sort;
use crate::cli::command::CommandError;
use crate::cli::topic::is_internal;
use crate::client::{Asker, Client, Cluster, LogDirectory, TopicPartition, timestamp};
use crate::sorting::DynSort;

/// The shortest time between the two samples from which rates are computed.
const WINDOW_MIN: Duration = Duration::from_secs(1);

pub struct ByKafka {
    client: Client,
    /// The note that tells the user why Kafka's protocol is used instead of the HTTP port.
    note: String,
    last: Ends,
    pub lags: Lags,
}

/// A sample of each partition's high watermark, which is `None` if the leader did not report it.
struct Ends {
    at: Instant,
    cluster: Cluster,
    offsets: BTreeMap<TopicPartition, Option<i64>>,
}

/// The figures of one partition.
struct Row<'a> {
    at: &'a TopicPartition,
    high_watermark: Option<i64>,
    /// The number of offsets that were appended since the previous sample.
    appended: Option<i64>,
    size: Option<&'a i64>,
}

impl ByKafka {
    pub async fn start(client: Client, note: String) -> Result<ByKafka, CommandError> {
        Ok(ByKafka { last: Ends::of(&client).await?, client, note, lags: Lags::new() })
    }

    pub async fn status(&mut self, query: &Query) -> Result<Value, CommandError> {
        let Query { sort, limit, .. } = *query;
        tokio::time::sleep_until(self.last.at + WINDOW_MIN).await;
        let before = std::mem::replace(&mut self.last, Ends::of(&self.client).await?);
        let now = &self.last;
        let mut problems = Vec::new();
        // A user may have the right to see topics but not log directories, so errors are only
        // noted.
        let directories = self.directories(&mut problems).await;
        let mut sizes: Vec<_> =
            directories.iter().flat_map(|directory| directory.partitions.clone()).collect();
        // The map keeps the last entry for each partition, which is its largest replica.
        sizes.dyn_sort_by_key(|(_, size)| *size);
        let sizes = BTreeMap::from_iter(sizes);
        let seconds = (now.at - before.at).as_secs_f64();
        let mut rows = Vec::new();
        for (at, &high_watermark) in &now.offsets {
            let is_empty_internal = at.topic.starts_with("__") && high_watermark == Some(0);
            if is_empty_internal {
                continue;
            }
            let previous = before.offsets.get(at).copied().flatten();
            let appended = high_watermark.zip(previous).map(|(end, old)| (end - old).max(0));
            rows.push(Row { at, high_watermark, appended, size: sizes.get(at) });
        }
        rows.dyn_sort_by_key(|row| {
            let appended = if sort == Sort::Rate { row.appended } else { None };
            Reverse((row.high_watermark.is_none(), appended, row.size))
        });
        let rate = |records: i64| records as f64 / seconds;
        let partitions =
            rows.iter().take(limit).map(|Row { at, high_watermark: end, appended, size }| {
                json!({
                    "topic": at.topic,
                    "partition": at.partition,
                    "state": if end.is_some() { "serving" } else { "unknown" },
                    "size_bytes": size,
                    "high_watermark": end,
                    "records_in_per_second": appended.map(rate),
                })
            });
        let fullest = directories
            .iter()
            .filter(|directory| 0 <= directory.usable)
            .min_by_key(|directory| directory.usable);
        let topics = now.cluster.topics.iter().filter(|topic| !is_internal(&topic.name));
        let partition_count: usize = topics.clone().map(|topic| topic.partitions.len()).sum();
        let mut status = json!({
            "note": self.note,
            "cluster_id": now.cluster.id,
            "window_seconds": seconds,
            "topic_count": topics.clone().count(),
            "partition_count": partition_count,
            "internal_topic_count": now.cluster.topics.len() - topics.count(),
            "internal_partition_count": now.offsets.len().saturating_sub(partition_count),
            "size_bytes": (!directories.is_empty()).then(|| sizes.values().sum::<i64>()),
            "disk_size_bytes": fullest.map(|directory| directory.total),
            "disk_free_bytes": fullest.map(|directory| directory.usable),
            "records_in_per_second": rate(rows.iter().filter_map(|row| row.appended).sum()),
            "partitions": Value::from_iter(partitions),
            "partitions_omitted": rows.len().saturating_sub(limit),
        });
        self.lags.add(&self.client, query, &mut status, &mut problems).await;
        status["problems"] = problems.into();
        Ok(status)
    }

    async fn directories(&self, problems: &mut Vec<String>) -> Vec<LogDirectory> {
        let mut all = Vec::new();
        for broker in &self.last.cluster.brokers {
            match self.client.log_directories(broker.id).await {
                Ok(directories) => all.extend(directories),
                Err(error) => problems.push(error.to_string()),
            }
        }
        all
    }
}

impl Ends {
    async fn of(client: &Client) -> Result<Ends, CommandError> {
        let cluster = client.metadata(None).await?;
        let mut offsets = BTreeMap::new();
        let mut led = Vec::new();
        for topic in &cluster.topics {
            for partition in &topic.partitions {
                let at = TopicPartition::new(&topic.name, partition.index);
                if 0 <= partition.leader {
                    led.push(at.clone());
                }
                offsets.insert(at, None);
            }
        }
        let at = Instant::now();
        let found = client.try_lookup_offsets(&led, timestamp::LATEST, Asker::Consumer).await?;
        offsets.extend(found.into_iter().map(|(at, end)| (at, end.ok().map(|end| end.offset))));
        Ok(Ends { at, cluster, offsets })
    }
}
