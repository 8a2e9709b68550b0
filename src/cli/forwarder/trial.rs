//! Tries the hub, the login and the topics for `uringlog doctor`. It creates and writes nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};

use super::hub::{open_any, trouble_of_topic};
use super::link::Link;
pub use super::trouble::Trouble;
use crate::client::{ClientError, Cluster};
use crate::config::ForwardConfig;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::versions::api;

const PATIENCE: Duration = Duration::from_secs(30);

/// The first version of Metadata that tells a client its rights, and the bit of the right to write.
const RIGHTS_FROM: i16 = 8;
const WRITE: i32 = 1 << 4;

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
    /// The topic takes records, and has so many partitions.
    Writable(usize),
    /// The topic does not exist. A hub may create it when the forwarder asks.
    Missing,
    /// The topic takes no records.
    Unusable(Trouble),
}

/// Logs in at every broker that leads one of the local `topics`, and asks for a producer id.
///
/// # Errors
/// The first of these steps that fails.
pub async fn run(
    config: &ForwardConfig,
    own_cluster_id: &str,
    topics: &[String],
) -> Result<Trial, Trouble> {
    let failed = |error| Trouble::at_hub(&error);
    let link = open_any(&config.bootstrap, config, own_cluster_id).await?;
    let names: Vec<String> = topics.iter().map(|topic| config.hub_name(topic)).collect();
    let (cluster, denied) = describe(&link, &names).await.map_err(failed)?;

    let partitions = cluster.topics.iter().flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<i32> = partitions.map(|partition| partition.leader).collect();
    for broker in &cluster.brokers {
        if leaders.is_empty() || leaders.contains(&broker.id) {
            Link::open(&broker.address, config, own_cluster_id).await?;
        }
    }
    if config.is_idempotent {
        link.producer_id(PATIENCE).await.map_err(failed)?;
    }
    let topics = names.into_iter().map(|name| {
        let state = state_of(&name, &cluster, denied.contains(&name));
        (name, state)
    });
    Ok(Trial { cluster_id: link.cluster_id, topics: topics.collect() })
}

/// Returns the metadata, and the topics that the hub says may not be written.
async fn describe(link: &Link, names: &[String]) -> Result<(Cluster, Vec<String>), ClientError> {
    let connection = link.connection();
    let tells_rights = RIGHTS_FROM <= connection.header(api::METADATA)?.version;
    let topics = names.iter().map(|name| {
        let name = TopicName(StrBytes::from_string(name.clone()));
        MetadataRequestTopic::default().with_name(Some(name))
    });
    let request = MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(tells_rights);
    let response = link.call(PATIENCE, connection.call(&request)).await?;

    let mut denied = Vec::new();
    for topic in &response.topics {
        let rights = topic.topic_authorized_operations;
        if 0 <= rights && rights & WRITE == 0 {
            denied.extend(topic.name.as_ref().map(|name| name.to_string()));
        }
    }
    Ok((Cluster::from(&response), denied))
}

fn state_of(name: &str, cluster: &Cluster, is_denied: bool) -> TopicState {
    let found = cluster.topics.iter().find(|topic| topic.name == name);
    if found.is_some_and(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.to_wire()) {
        return TopicState::Missing;
    }
    if let Some(trouble) = trouble_of_topic(name, found, cluster) {
        return TopicState::Unusable(trouble);
    }
    if is_denied {
        let what = format!("writing to the hub's topic {name}");
        let code = ErrorCode::TopicAuthorizationFailed.to_wire();
        let refusal = ClientError::Refused { what, code, message: String::new() };
        return TopicState::Unusable(Trouble::at_hub(&refusal));
    }
    TopicState::Writable(found.map_or(0, |topic| topic.partitions.len()))
}
