//! Tries the hub, the login and the topics for `uringlog doctor`. It creates and writes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::hub::trouble_of_topic;
use super::link::{Link, SETUP_TIME_MAX};
use super::sides::{Channel, Description, Wanted};
use super::socket::Socket;
pub use super::trouble::Trouble;
use crate::client::ClientError;
use crate::config::ForwardConfig;
use crate::wire::error::ErrorCode;

/// What a hub that could be reached has shown.
#[derive(Debug)]
pub struct Trial {
    /// The hub's cluster id.
    pub cluster_id: String,
    /// The topics, by their names at the hub.
    pub topics: Vec<(String, TopicState)>,
}

/// What the hub says of one topic.
#[derive(Debug)]
pub enum TopicState {
    /// The topic takes records.
    Writable {
        /// The number of its partitions.
        partitions: usize,
        /// Whether its records may be read back.
        is_readable: bool,
    },
    /// The topic does not exist. A hub may create it when the forwarder asks.
    Missing,
    /// The topic takes no records.
    Unusable(Trouble),
}

/// Logs in at every broker that leads one of the local `topics`, and asks for a producer id.
///
/// # Errors
/// The first of these steps that fails.
pub async fn run(config: &ForwardConfig, topics: &[String]) -> Result<Trial, Trouble> {
    try_hub(&Arc::new(config.clone()), topics).await.map_err(|error| Trouble::at_hub(&error))
}

async fn try_hub(config: &Arc<ForwardConfig>, topics: &[String]) -> Result<Trial, ClientError> {
    let link = Link::<Socket>::open_any(config, &config.bootstrap).await?;
    let wanted = Vec::from_iter(topics.iter().map(|topic| Wanted::named(&config.hub_name(topic))));
    let description = link.describe(&wanted, false).await?;

    let partitions = description.cluster.topics.iter().flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<i32> = partitions.map(|partition| partition.leader).collect();
    for broker in &description.cluster.brokers {
        if leaders.is_empty() || leaders.contains(&broker.id) {
            Link::<Socket>::open(config, &broker.address).await?;
        }
    }
    if config.is_idempotent {
        link.call(SETUP_TIME_MAX, link.channel.producer_id()).await?;
    }
    let topics = wanted.into_iter().map(|Wanted { name, .. }| {
        let state = state_of(&name, &description);
        (name, state)
    });
    Ok(Trial { cluster_id: link.cluster_id.clone(), topics: topics.collect() })
}

fn state_of(name: &str, Description { cluster, access }: &Description) -> TopicState {
    let found = cluster.topics.iter().find(|topic| topic.name == name);
    if found.is_some_and(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.to_wire()) {
        return TopicState::Missing;
    }
    if let Some(trouble) = trouble_of_topic(name, found, cluster) {
        return TopicState::Unusable(trouble);
    }
    let access = access.get(name).copied().unwrap_or_default();
    if access.denies_writing {
        let what = format!("writing to the hub's topic {name}");
        let code = ErrorCode::TopicAuthorizationFailed.to_wire();
        let refusal = ClientError::Refused { what, code, message: String::new() };
        return TopicState::Unusable(Trouble::at_hub(&refusal));
    }
    let partitions = found.map_or(0, |topic| topic.partitions.len());
    TopicState::Writable { partitions, is_readable: !access.denies_reading }
}
