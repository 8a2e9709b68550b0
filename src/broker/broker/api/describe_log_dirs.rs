//! DescribeLogDirs (35), versions 1 to 5: sizes of partitions and of the file system.
//!
//! - A null list of topics asks for all partitions.
//! - From version 4 on the response has the sizes of the file system. From version 5 on it says
//!   whether the directory is cordoned.
//! - In a cluster only this broker's replicas are listed, with their lag behind the leader's high
//!   watermark.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use kafka_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use crate::broker::api::{text, topic_name};
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::internals::fs;
use crate::shard::Partition;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

/// The requested partitions of each topic. `None` asks for all partitions.
type PartitionFilter = Option<HashMap<StrBytes, HashSet<i32>>>;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    broker.served().await;
    let filter: PartitionFilter = request.topics.map(|topics| {
        let mut by_topic: HashMap<StrBytes, HashSet<i32>> = HashMap::new();
        for topic in topics {
            by_topic.entry(topic.topic.0).or_default().extend(topic.partitions);
        }
        by_topic
    });
    let topics = describe(broker, &filter).await;

    let directory = std::path::absolute(broker.shared.log_dir().path());
    let directory = directory.unwrap_or_else(|_| broker.shared.log_dir().path().to_owned());
    let result = DescribeLogDirsResult::default()
        .with_log_dir(text(&directory.display().to_string()))
        .with_is_cordoned(is_cordoned(broker))
        .with_topics(topics);
    let result = match disk_space(&directory) {
        Ok(space) => {
            result.with_total_bytes(space.total_bytes).with_usable_bytes(space.usable_bytes)
        }
        Err(error) => {
            broker.log_client_fault(|| format!("{}: {error}", directory.display()));
            result.with_error_code(ErrorCode::KafkaStorageError.to_wire())
        }
    };
    DescribeLogDirsResponse::default().with_results(vec![result])
}

/// Whether the controllers place no new replicas here.
fn is_cordoned(broker: &BrokerShard) -> bool {
    broker.image().broker(broker.shared.node).is_some_and(|registration| registration.is_cordoned())
}

/// Describes the requested partitions. Those that aren't open, or whose shard is unresponsive, are
/// left out.
async fn describe(broker: &BrokerShard, filter: &PartitionFilter) -> Vec<DescribeLogDirsTopic> {
    let image = broker.image();
    let requested: Vec<_> =
        image.topics().map(|topic| (topic.as_ref(), requested_partitions(topic, filter))).collect();
    let locations = requested.iter().flat_map(|(topic, numbers)| {
        numbers.iter().map(|number| {
            let location = broker.replica_location(Ok(topic), *number);
            // The first routes the visit, and the second is its argument.
            (location, location)
        })
    });
    let mut measurements = broker
        .visit(locations, async |broker, partition, location| {
            Ok(measure(broker, location?, &partition))
        })
        .await;

    let mut topics = Vec::new();
    for (topic, numbers) in requested {
        let mut partitions = Vec::new();
        for (number, measurement) in numbers.into_iter().zip(&mut measurements) {
            if let Ok(partition) = measurement {
                partitions.push(partition.with_partition_index(number));
            }
        }
        if !partitions.is_empty() {
            let name = topic_name(&topic.name);
            topics
                .push(DescribeLogDirsTopic::default().with_name(name).with_partitions(partitions));
        }
    }
    topics
}

fn measure(
    broker: &BrokerShard,
    location: Location,
    partition: &Partition,
) -> DescribeLogDirsPartition {
    let status = broker.replication.status((location.topic, location.partition));
    let lag = status.and_then(|status| status.lag).unwrap_or(0);
    DescribeLogDirsPartition::default()
        .with_partition_size(saturating_i64(partition.size().0))
        .with_offset_lag(saturating_i64(lag))
}

/// The numbers of a topic's partitions that pass the filter.
fn requested_partitions(topic: &Topic, filter: &PartitionFilter) -> Vec<i32> {
    let numbers = 0..i32::try_from(topic.partition_count()).expect("31 bits");
    let Some(by_topic) = filter else { return numbers.collect() };
    match by_topic.get(&text(topic.name.as_str())) {
        Some(requested) => numbers.filter(|number| requested.contains(number)).collect(),
        None => Vec::new(),
    }
}

struct DiskSpace {
    /// The size of the file system.
    total_bytes: i64,
    /// The space that an unprivileged user may still fill.
    usable_bytes: i64,
}

fn disk_space(directory: &Path) -> std::io::Result<DiskSpace> {
    let stats = fs::statvfs(directory)?;
    let bytes = |blocks: u64| saturating_i64(blocks.saturating_mul(stats.f_frsize));
    Ok(DiskSpace { total_bytes: bytes(stats.f_blocks), usable_bytes: bytes(stats.f_bavail) })
}

fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
