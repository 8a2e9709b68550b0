//! Metadata (3), versions 0 to 13: brokers, topics, leaders.
//!
//! - Topics: null means all; an empty list means all in version 0 and none later. By id from
//!   version 10 in the response and 12 in the request, where the name is then null.
//! - Brokers and replicas are as `topology` has them for the request's listener.
//! - A topic asked for by name that isn't there is made, when the broker allows it and the request
//!   doesn't forbid it (version 4 on). A standalone broker's response already shows it, unlike
//!   Kafka's. None is made of those that would have more than 10,000 partitions together.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use kafka_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::topology::Topology;
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, broker_id, broker_ids, text, topic_name};
use crate::broker::authorization::Resource;
use crate::broker::cluster::automatic_topics;
use crate::broker::cluster::forwarding::Requester;
use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::new_topics;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::sorting::DynSort;
use crate::units::{BrokerId, TopicId, u64_of};
use crate::wire::error::ErrorCode;
use crate::wire::topics::NodeEndpoint;

/// First version whose clients know LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_FROM: i16 = 6;

/// Answers a request.
pub async fn respond(
    broker: &Rc<BrokerShard>,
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
    if let TopicSelection::Listed(listed) = &mut wanted {
        let image = broker.image_for_clients();
        denied.extend(listed.extract_if(.., |it| authorize(&image, caller, it, creates).is_err()));
        if creates {
            create_missing(broker, caller, listed).await;
        }
    }
    let image = broker.image_for_clients();
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    let view = View { topology, version };
    let is_visible =
        |it: &&Arc<Topic>| caller.may(Operation::Describe, Resource::Topic(it.name.as_str()));
    let mut topics: Vec<_> = match wanted {
        TopicSelection::All => {
            image.topics().filter(is_visible).map(|topic| describe(view, topic)).collect()
        }
        TopicSelection::Listed(listed) => {
            listed.into_iter().map(|topic| find(view, &image, topic)).collect()
        }
    };
    for topic in &mut topics {
        let Some(name) = &topic.name else { continue };
        topic.topic_authorized_operations = caller.operations(of_topics, Resource::Topic(name));
    }
    topics.extend(denied.into_iter().map(deny));
    let alive = topology.brokers().into_iter().filter(|(_, is_fenced)| !is_fenced);
    MetadataResponse::default()
        .with_brokers(alive.map(|(it, _)| describe_broker(&it)).collect())
        .with_cluster_id(Some(text(&broker.shared.cluster_id)))
        .with_controller_id(broker_id(topology.controller_id()))
        .with_topics(topics)
        .with_cluster_authorized_operations(caller.operations(of_cluster, Resource::Cluster))
}

/// What the client sees of the brokers, and the version of its request.
#[derive(Clone, Copy)]
struct View<'a> {
    topology: Topology<'a>,
    version: i16,
}

/// Which topics a request wants to see.
enum TopicSelection {
    All,
    Listed(Vec<MetadataRequestTopic>),
}

fn wanted(topics: Option<Vec<MetadataRequestTopic>>, version: i16) -> TopicSelection {
    match topics {
        None => TopicSelection::All,
        Some(listed) if listed.is_empty() && version == 0 => TopicSelection::All,
        Some(listed) => TopicSelection::Listed(once_each(listed)),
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
/// response, which looks again.
async fn create_missing(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    listed: &[MetadataRequestTopic],
) {
    let image = broker.image();
    let missing = listed.iter().filter_map(|topic| topic.name.as_ref()).filter_map(|name| {
        let is_missing = image.topic(name.as_str()).is_none();
        is_missing.then(|| TopicName::new(name.as_str()).ok()).flatten()
    });
    let (internal, mut wanted): (Vec<_>, Vec<_>) = missing.partition(TopicName::is_internal);
    wanted.dyn_sort();
    wanted.dedup();
    if broker.shared.cluster.is_some() {
        let kinds = internal.iter().filter_map(Kind::of_topic);
        kinds.for_each(|kind| automatic_topics::create_internal(broker, kind));
        return automatic_topics::create(broker, Requester::of(caller.connection), wanted);
    }
    if wanted.is_empty() {
        return;
    }
    let partitions = u64_of(wanted.len()) * u64::from(broker.shared.config.partitions_default);
    if let Err(refusal) = new_topics::check_at_once(partitions) {
        broker.log_client_fault(|| format!("{} topics are not made: {refusal}", wanted.len()));
        return;
    }
    let topics = wanted.into_iter().map(|name| new_topics::automatic(name, &broker.shared.config));
    for refusal in broker.create_topics(topics.collect()).await.into_iter().filter_map(Result::err)
    {
        // Of two clients that ask for one new topic at a time, one finds it made.
        if refusal.code != ErrorCode::TopicAlreadyExists {
            broker.log_client_fault(|| format!("automatic creation of a topic failed: {refusal}"));
        }
    }
}

fn find(view: View<'_>, image: &Image, wanted: MetadataRequestTopic) -> MetadataResponseTopic {
    match wanted.name {
        Some(name) => match image.topic(name.as_str()) {
            Some(topic) => describe(view, topic),
            None => missing(unknown_name(name.as_str())).with_name(Some(name)),
        },
        None => match image.topic_by_id(TopicId(wanted.topic_id.into_bytes())) {
            Some(topic) => describe(view, topic),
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

fn describe(view: View<'_>, topic: &Arc<Topic>) -> MetadataResponseTopic {
    let partitions = topic.registrations.iter().zip(0..);
    let partitions =
        partitions.map(|(it, index)| describe_partition(view, it).with_partition_index(index));
    MetadataResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_topic_id(Uuid::from_bytes(topic.id.0))
        .with_is_internal(topic.name.is_internal())
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
}

fn describe_partition<'a>(
    View { topology, version }: View<'a>,
    partition: &'a Registration,
) -> MetadataResponsePartition {
    let replicas = topology.replicas(partition);
    let mut all = broker_ids(replicas.all);
    let mut isr = broker_ids(replicas.isr);
    // Clients of version 0 expect every replica among the brokers.
    if version == 0 {
        all.retain(|it| topology.alive(BrokerId(it.0)).is_some());
        isr.retain(|it| all.contains(it));
    }
    let error = match replicas.leader {
        Err(code) if LISTENER_NOT_FOUND_FROM <= version => code,
        Err(_) => ErrorCode::LeaderNotAvailable,
        Ok(_) if all.len() < replicas.all.len() => ErrorCode::ReplicaNotAvailable,
        Ok(_) => ErrorCode::None,
    };
    MetadataResponsePartition::default()
        .with_error_code(error.to_wire())
        .with_leader_id(broker_id(replicas.leader.unwrap_or(BrokerId(-1))))
        .with_leader_epoch(partition.leader_epoch.0)
        .with_replica_nodes(all)
        .with_isr_nodes(isr)
        .with_offline_replicas(broker_ids(&replicas.offline))
}

fn describe_broker(NodeEndpoint { id, host, port, rack }: &NodeEndpoint) -> MetadataResponseBroker {
    MetadataResponseBroker::default()
        .with_node_id(broker_id(*id))
        .with_host(text(host))
        .with_port(i32::from(*port))
        .with_rack(rack.as_deref().map(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_means_all_and_an_empty_list_none_except_in_version_0() {
        assert!(matches!(wanted(None, 1), TopicSelection::All));
        assert!(matches!(wanted(Some(Vec::new()), 0), TopicSelection::All));
        assert!(
            matches!(wanted(Some(Vec::new()), 1), TopicSelection::Listed(list) if list.is_empty())
        );
    }

    #[test]
    fn an_illegal_name_is_told_from_an_unknown_one() {
        assert_eq!(unknown_name("flights"), ErrorCode::UnknownTopicOrPartition);
        assert_eq!(unknown_name("no/such"), ErrorCode::InvalidTopicException);
    }
}
