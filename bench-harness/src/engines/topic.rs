//! Creates a topic with any number of partitions on any of the servers.

use std::ops::Range;
use std::time::{Duration, Instant};

use uringlog::client::{Client, ClientError, NewTopic, timestamp};

/// Kafka refuses a request that makes over 10,000 metadata records; topic and settings count too.
const PARTITIONS_AT_ONCE: i32 = 9_000;
const PARTITION_PATIENCE: Duration = Duration::from_secs(60);

/// Creates the topic, and adds partitions in further requests if one request cannot make them all.
pub async fn create(client: &Client, mut topic: NewTopic) -> Result<(), ClientError> {
    let total = topic.partitions;
    topic.partitions = total.min(PARTITIONS_AT_ONCE);
    client.create_topic(&topic).await?;
    while topic.partitions < total {
        topic.partitions = total.min(topic.partitions + PARTITIONS_AT_ONCE);
        client.add_partitions(&topic.name, topic.partitions).await?;
    }
    Ok(())
}

/// Waits until the partitions serve requests. A server responds to the request that creates them
/// before it has made the last ones.
pub async fn await_partitions(
    client: &Client,
    topic: &str,
    partitions: Range<i32>,
) -> Result<(), ClientError> {
    for partition in partitions {
        let until = Instant::now() + PARTITION_PATIENCE;
        while let Err(error) = client.list_offsets(topic, partition, timestamp::LATEST).await {
            if until < Instant::now() {
                return Err(error);
            }
            client.forget_leaders();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}
