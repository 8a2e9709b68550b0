//! Metadata (3), versions 0 to 13: brokers, topics, leaders.
//!
//! - Topics: null means all; an empty list means all in version 0 and none later. By id from
//!   version 10 in the answer and 12 in the request, where the name is then null.
//! - There is one broker, however many shards: the leader and only replica of every partition.
//! - A topic asked for by name that isn't there is made, when the broker allows it and the request
//!   doesn't forbid it (version 4 on). Unlike Kafka's, the answer already shows it. None is made
//!   of those that would have more than 10,000 partitions together.
//! - It is the controller, too: without one admin clients wait until they time out.

use std::collections::HashSet;
use std::sync::Arc;

use kafka_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use kafka_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, broker_id, text, topic_name};
use crate::broker::authorization::Resource;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::new_topics;
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::units::{PartitionId, TopicId, u64_of};
use crate::wire::error::ErrorCode;
use crate::wire::topics::NodeEndpoint;

/// Answers a request.
pub async fn answer(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: MetadataRequest,
    version: i16,
) -> MetadataResponse {
    broker.served().await;
    let of_topics = request.include_topic_authorized_operations;
    let of_cluster = request.include_cluster_authorized_operations;
    let mut wanted = wanted(request.topics, version);
    let creates = request.allow_auto_topic_creation && broker.shared.config.creates_topics;
    let mut denied = Vec::new();
    if let Wanted::Listed(listed) = &mut wanted {
        let image = broker.image();
        denied.extend(listed.extract_if(.., |it| authorize(&image, caller, it, creates).is_err()));
        if creates {
            create_missing(broker, listed).await;
        }
    }
    let image = broker.image();
    let is_visible =
        |it: &&Arc<Topic>| caller.may(Operation::Describe, Resource::Topic(it.name.as_str()));
    let mut topics: Vec<_> = match wanted {
        Wanted::All => {
            image.topics().filter(is_visible).map(|topic| describe(broker, topic)).collect()
        }
        Wanted::Listed(listed) => {
            listed.into_iter().map(|topic| find(broker, &image, topic)).collect()
        }
    };
    for topic in &mut topics {
        let Some(name) = &topic.name else { continue };
        topic.topic_authorized_operations = caller.operations(of_topics, Resource::Topic(name));
    }
    topics.extend(denied.into_iter().map(deny));
    MetadataResponse::default()
        .with_brokers(vec![describe_broker(broker.shared.endpoint(caller.connection))])
        .with_cluster_id(Some(text(&broker.shared.cluster_id)))
        .with_controller_id(broker_id(broker.shared.node))
        .with_topics(topics)
        .with_cluster_authorized_operations(caller.operations(of_cluster, Resource::Cluster))
}

/// Which topics a request wants to see.
enum Wanted {
    All,
    Listed(Vec<MetadataRequestTopic>),
}

fn wanted(topics: Option<Vec<MetadataRequestTopic>>, version: i16) -> Wanted {
    match topics {
        None => Wanted::All,
        Some(listed) if listed.is_empty() && version == 0 => Wanted::All,
        Some(listed) => Wanted::Listed(once_each(listed)),
    }
}

/// As Kafka, which makes a set of them: a topic may have many partitions, and its name is short.
fn once_each(mut listed: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    let mut seen = HashSet::with_capacity(listed.len());
    listed.retain(|topic| seen.insert((topic.name.clone(), topic.topic_id)));
    listed
}

/// The right to know of a topic, and to make it if asking would.
fn authorize(
    image: &Image,
    caller: Caller<'_>,
    wanted: &MetadataRequestTopic,
    creates: bool,
) -> Result<(), ErrorCode> {
    let by_id = || Some(image.topic_by_id(TopicId(wanted.topic_id.into_bytes()))?.name.as_str());
    let Some(name) = wanted.name.as_ref().map(|it| it.as_str()).or_else(by_id) else {
        return Ok(());
    };
    caller.check(Operation::Describe, Resource::Topic(name))?;
    if creates && image.topic(name).is_none() {
        caller.check_either(Operation::Create, Operation::Create, Resource::Topic(name))?;
    }
    Ok(())
}

/// Only what the request has said: no id for a name, no name for an id.
fn deny(wanted: MetadataRequestTopic) -> MetadataResponseTopic {
    missing(ErrorCode::TopicAuthorizationFailed)
        .with_name(wanted.name)
        .with_topic_id(wanted.topic_id)
}

/// Makes the topics that were asked for by name and aren't there. Whatever fails is told by the
/// answer, which looks again.
async fn create_missing(broker: &BrokerShard, listed: &[MetadataRequestTopic]) {
    let image = broker.image();
    let missing = listed.iter().filter_map(|topic| topic.name.as_ref()).filter_map(|name| {
        let is_missing = image.topic(name.as_str()).is_none();
        is_missing.then(|| TopicName::new(name.as_str()).ok()).flatten()
    });
    let mut wanted: Vec<TopicName> = missing.filter(|name| !name.is_internal()).collect();
    wanted.sort();
    wanted.dedup();
    if wanted.is_empty() {
        return;
    }
    let partitions = u64_of(wanted.len()) * u64::from(broker.shared.config.partitions_default);
    if let Err(refusal) = new_topics::check_at_once(partitions) {
        broker.complain(|| format!("{} topics are not made: {refusal}", wanted.len()));
        return;
    }
    let topics = wanted.into_iter().map(|name| new_topics::automatic(name, &broker.shared.config));
    for refusal in broker.create_topics(topics.collect()).await.into_iter().filter_map(Result::err)
    {
        // Of two clients that ask for one new topic at a time, one finds it made.
        if refusal.code != ErrorCode::TopicAlreadyExists {
            broker.complain(|| format!("automatic creation of a topic failed: {refusal}"));
        }
    }
}

fn find(
    broker: &BrokerShard,
    image: &Image,
    wanted: MetadataRequestTopic,
) -> MetadataResponseTopic {
    match wanted.name {
        Some(name) => match image.topic(name.as_str()) {
            Some(topic) => describe(broker, topic),
            None => missing(unknown_name(name.as_str())).with_name(Some(name)),
        },
        None => match image.topic_by_id(TopicId(wanted.topic_id.into_bytes())) {
            Some(topic) => describe(broker, topic),
            None => {
                missing(ErrorCode::UnknownTopicId).with_name(None).with_topic_id(wanted.topic_id)
            }
        },
    }
}

fn unknown_name(name: &str) -> ErrorCode {
    match TopicName::new(name) {
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    }
}

fn missing(error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error.to_wire())
        .with_topic_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
}

fn describe(broker: &BrokerShard, topic: &Arc<Topic>) -> MetadataResponseTopic {
    let partitions =
        topic.partitions().map(|partition| describe_partition(broker, topic, partition));
    MetadataResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_topic_id(Uuid::from_bytes(topic.id.0))
        .with_is_internal(topic.name.is_internal())
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
}

fn describe_partition(
    broker: &BrokerShard,
    topic: &Topic,
    partition: PartitionId,
) -> MetadataResponsePartition {
    let leader = broker_id(broker.shared.node);
    let epoch = topic.leader_epoch(partition).expect("a partition of the topic");
    MetadataResponsePartition::default()
        .with_partition_index(i32::try_from(partition.0).expect("31 bits"))
        .with_leader_id(leader)
        .with_leader_epoch(epoch.0)
        .with_replica_nodes(vec![leader])
        .with_isr_nodes(vec![leader])
}

fn describe_broker(NodeEndpoint { id, host, port }: &NodeEndpoint) -> MetadataResponseBroker {
    MetadataResponseBroker::default()
        .with_node_id(broker_id(*id))
        .with_host(text(host))
        .with_port(i32::from(*port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_means_all_and_an_empty_list_none_except_in_version_0() {
        assert!(matches!(wanted(None, 1), Wanted::All));
        assert!(matches!(wanted(Some(Vec::new()), 0), Wanted::All));
        assert!(matches!(wanted(Some(Vec::new()), 1), Wanted::Listed(list) if list.is_empty()));
    }

    #[test]
    fn an_illegal_name_is_told_from_an_unknown_one() {
        assert_eq!(unknown_name("flights"), ErrorCode::UnknownTopicOrPartition);
        assert_eq!(unknown_name("no/such"), ErrorCode::InvalidTopicException);
    }
}
