//! DescribeLogDirs (35), versions 1 to 5: sizes of partitions and of the file system.
//!
//! - Null asks for all partitions.
//! - Sizes of the file system from version 4 on, whether the directory is cordoned from 5 on.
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

/// Which partitions of each topic are asked for; `None` for all.
type PartitionFilter = Option<HashMap<StrBytes, HashSet<i32>>>;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    broker.served().await;
    let wanted: PartitionFilter = request.topics.map(|topics| {
        let mut wanted: HashMap<StrBytes, HashSet<i32>> = HashMap::new();
        for topic in topics {
            wanted.entry(topic.topic.0).or_default().extend(topic.partitions);
        }
        wanted
    });
    let topics = describe(broker, &wanted).await;
    let directory = std::path::absolute(broker.shared.log_dir().path());
    let directory = directory.unwrap_or_else(|_| broker.shared.log_dir().path().to_owned());
    let result = DescribeLogDirsResult::default()
        .with_log_dir(text(&directory.display().to_string()))
        .with_topics(topics);
    let result = match space(&directory) {
        Ok((total, usable)) => result.with_total_bytes(total).with_usable_bytes(usable),
        Err(error) => {
            broker.log_client_fault(|| format!("{}: {error}", directory.display()));
            result.with_error_code(ErrorCode::KafkaStorageError.to_wire())
        }
    };
    DescribeLogDirsResponse::default().with_results(vec![result])
}

/// Whether the controllers place no new replicas here.
pub fn is_cordoned(broker: &BrokerShard) -> bool {
    broker.image().broker(broker.shared.node).is_some_and(|it| it.is_cordoned())
}

/// Partitions that aren't open, or whose shard is unresponsive, are left out.
async fn describe(broker: &BrokerShard, wanted: &PartitionFilter) -> Vec<DescribeLogDirsTopic> {
    let image = broker.image();
    let asked: Vec<_> = image.topics().map(|topic| (&**topic, numbers(topic, wanted))).collect();
    let locations = asked.iter().flat_map(|(topic, numbers)| {
        let locations = numbers.iter().map(|number| broker.replica_location(Ok(topic), *number));
        locations.map(|location| (location, location))
    });
    let mut found = broker
        .visit(locations, async |broker, it, location| Ok(measure(broker, location?, &it)))
        .await;
    let topics = asked.into_iter().map(|(topic, numbers)| {
        let partitions = numbers.into_iter().zip(&mut found);
        let partitions =
            partitions.filter_map(|(number, it)| Some(it.ok()?.with_partition_index(number)));
        DescribeLogDirsTopic::default()
            .with_name(topic_name(&topic.name))
            .with_partitions(partitions.collect())
    });
    topics.filter(|topic| !topic.partitions.is_empty()).collect()
}

fn measure(
    broker: &BrokerShard,
    location: Location,
    partition: &Partition,
) -> DescribeLogDirsPartition {
    let status = broker.replication.status((location.topic, location.partition));
    let wire = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    DescribeLogDirsPartition::default()
        .with_partition_size(wire(partition.size().0))
        .with_offset_lag(status.and_then(|it| it.lag).map_or(0, wire))
}

/// The partitions of a topic that are asked for.
fn numbers(topic: &Topic, wanted: &PartitionFilter) -> Vec<i32> {
    let all = 0..i32::try_from(topic.partition_count()).expect("31 bits");
    match wanted.as_ref().map(|wanted| wanted.get(&text(topic.name.as_str()))) {
        None => all.collect(),
        Some(None) => Vec::new(),
        Some(Some(wanted)) => all.filter(|number| wanted.contains(number)).collect(),
    }
}

/// Size of the file system and what of it an ordinary user may still fill, in bytes.
fn space(directory: &Path) -> std::io::Result<(i64, i64)> {
    let system = fs::statvfs(directory)?;
    let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(system.f_frsize));
    let bytes = |blocks| bytes(blocks).unwrap_or(i64::MAX);
    Ok((bytes(system.f_blocks), bytes(system.f_bavail)))
}
