//! Making a topic of any width on any of the servers.

use std::ops::Range;
use std::time::{Duration, Instant};

use uringlog::client::{Client, ClientError, NewTopic, timestamp};

/// Kafka refuses a request that makes over 10,000 metadata records; topic and settings count too.
const PARTITIONS_AT_ONCE: i32 = 9_000;
const PARTITION_PATIENCE: Duration = Duration::from_secs(60);

/// Creates it, and grows it where one request cannot make all of it.
pub async fn create(client: &Client, mut topic: NewTopic) -> Result<(), ClientError> {
    let wanted = topic.partitions;
    topic.partitions = wanted.min(PARTITIONS_AT_ONCE);
    client.create_topic(&topic).await?;
    while topic.partitions < wanted {
        topic.partitions = wanted.min(topic.partitions + PARTITIONS_AT_ONCE);
        client.add_partitions(&topic.name, topic.partitions).await?;
    }
    Ok(())
}

/// Waits until the partitions serve, because a server answers before it has made the last ones.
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
