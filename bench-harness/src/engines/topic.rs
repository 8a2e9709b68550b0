//! Making a topic of any width on any of the servers.

use uringlog::client::{Client, ClientError, NewTopic};

/// Kafka refuses a request that makes over 10,000 metadata records; topic and settings count too.
const PARTITIONS_AT_ONCE: i32 = 9_000;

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
