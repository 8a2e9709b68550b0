//! Waits until the partitions are as they were assigned, and has their preferred leaders elected.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use super::join_ids;
use super::layout::Layout;
use crate::cli::command::CommandError;
use crate::cli::output;
use crate::client::{Client, ClientError, Cluster, Election, Partition, TopicPartition};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The time for which the cluster may fail to respond, or show other replicas than were assigned.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(60);

/// The work that remains, as one poll has found it.
#[derive(Default)]
struct Remaining<'a> {
    incomplete: Vec<Incomplete<'a>>,
    /// The complete partitions whose leader is not the preferred one.
    awaiting_election: Vec<TopicPartition>,
    /// The incomplete partitions whose list of replicas differs from the target.
    awaiting_reassignment: Vec<TopicPartition>,
}

/// A partition that does not have exactly its target replicas, all of them in sync.
struct Incomplete<'a> {
    layout: &'a Layout,
    /// The brokers of the target that are not in the ISR.
    out_of_sync: Vec<i32>,
}

impl Remaining<'_> {
    fn is_empty(&self) -> bool {
        self.incomplete.is_empty() && self.awaiting_election.is_empty()
    }
}

/// Returns when all replicas are in sync and the preferred replicas lead.
pub async fn wait(client: &Client, layouts: &[&Layout]) -> Result<(), CommandError> {
    let mut last_report = Instant::now();
    let mut last_success = Instant::now();
    loop {
        let outcome = match poll_and_elect(client, layouts).await {
            Ok(remaining) if remaining.is_empty() => return Ok(()),
            Ok(remaining) if REPORT_INTERVAL <= last_report.elapsed() => {
                output::say(&describe(client, &remaining, layouts.len()).await);
                last_report = Instant::now();
                let check = check_under_way(client, &remaining).await;
                if check.is_ok() {
                    last_success = last_report;
                }
                check
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = outcome
            && FAILURE_TIME_MAX < last_success.elapsed()
        {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Compares the cluster with the targets, and asks for the elections that have become possible.
async fn poll_and_elect<'a>(
    client: &Client,
    layouts: &[&'a Layout],
) -> Result<Remaining<'a>, ClientError> {
    let cluster = client.metadata(None).await?;
    let partitions = partitions_by_name(&cluster);
    let mut remaining = Remaining::default();
    for layout in layouts {
        // A partition that is missing from the metadata was deleted.
        let Some(actual) = partitions.get(&(layout.topic.as_str(), layout.index)) else { continue };
        let target = layout.target.iter().copied();
        let out_of_sync: Vec<i32> = target.filter(|id| !actual.in_sync.contains(id)).collect();
        if actual.replicas != layout.target {
            remaining.awaiting_reassignment.push(layout.partition());
            remaining.incomplete.push(Incomplete { layout, out_of_sync });
        } else if !out_of_sync.is_empty() {
            remaining.incomplete.push(Incomplete { layout, out_of_sync });
        } else if actual.leader != layout.preferred_leader() {
            remaining.awaiting_election.push(layout.partition());
        }
    }
    client.elect(Election::Preferred, &remaining.awaiting_election).await?;
    Ok(remaining)
}

/// Fails if the controller has no reassignment for a partition that still needs one.
async fn check_under_way(client: &Client, remaining: &Remaining<'_>) -> Result<(), CommandError> {
    let moving = client.reassignments().await?;
    let mut awaited = remaining.awaiting_reassignment.iter();
    match awaited.find(|partition| !moving.contains_key(*partition)) {
        Some(TopicPartition { topic, partition }) => Err(CommandError::Usage(format!(
            "somebody has cancelled or changed the reassignment of {topic}-{partition}; run this \
             again"
        ))),
        None => Ok(()),
    }
}

fn partitions_by_name(cluster: &Cluster) -> HashMap<(&str, i32), &Partition> {
    let mut partitions = HashMap::new();
    for topic in &cluster.topics {
        for partition in &topic.partitions {
            partitions.insert((topic.name.as_str(), partition.index), partition);
        }
    }
    partitions
}

/// Returns the line that reports the progress of `total` partitions.
async fn describe(client: &Client, remaining: &Remaining<'_>, total: usize) -> String {
    let Some(first) = remaining.incomplete.first() else {
        let count = remaining.awaiting_election.len();
        return format!("{count} of {total} partitions wait for their preferred leader");
    };
    let done = total - remaining.incomplete.len();
    let bytes = output::bytes(bytes_to_copy(client, &remaining.incomplete).await);
    let awaited = if first.out_of_sync.is_empty() {
        "the controller".to_owned()
    } else {
        format!("broker {}", join_ids(&first.out_of_sync))
    };
    format!(
        "{done} of {total} partitions are in sync, about {bytes} to go; {}-{} waits for {awaited}",
        first.layout.topic, first.layout.index
    )
}

/// Estimates the bytes that remain to be copied, from the sizes of the logs. A broker that does not
/// respond counts as empty.
async fn bytes_to_copy(client: &Client, partitions: &[Incomplete<'_>]) -> i64 {
    let mut brokers = BTreeSet::<i32>::new();
    for Incomplete { layout, .. } in partitions {
        brokers.extend(&layout.target);
        brokers.extend(&layout.in_sync);
    }

    let mut sizes = HashMap::new();
    for &broker in &brokers {
        let request = tokio::time::timeout(REPORT_INTERVAL, client.log_directories(broker));
        let Ok(Ok(directories)) = request.await else { continue };
        for (partition, size) in directories.into_iter().flat_map(|directory| directory.partitions)
        {
            sizes.insert((partition, broker), size.max(0));
        }
    }

    let mut total = 0_i64;
    for Incomplete { layout, out_of_sync } in partitions {
        let size_on =
            |broker: &i32| sizes.get(&(layout.partition(), *broker)).copied().unwrap_or(0);
        let full_size = brokers.iter().map(size_on).max().unwrap_or(0);
        for broker in out_of_sync {
            total = total.saturating_add(full_size - size_on(broker));
        }
    }
    total
}
