//! Metadata (3), versions 0 to 13: brokers, topics, leaders.
//!
//! - A null list of topics asks for all topics. An empty list asks for all in version 0, and for
//!   none in later versions.
//! - The response has topic ids from version 10 on. From version 12 on, a request may name a topic
//!   by id, with a null name.
//! - Brokers and replicas are reported as `topology` has them for the request's listener.
//! - A missing topic that is requested by name is created, if the broker allows that and the
//!   request doesn't forbid it (from version 4 on). Unlike Kafka's, a standalone broker's response
//!   already shows the new topic. If the missing topics would have more than 10,000 partitions
//!   together, none is created.
//! - A forwarder also says [where its records come from](crate::wire::circle).

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use kafka_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::circle;
use crate::broker::api::topology::Topology;
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, broker_id, broker_ids, text, topic_name};
use crate::broker::authorization::Resource;
use crate::broker::cluster::automatic_topics;
use crate::broker::cluster::relay::Requester;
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
    let mut selection = topic_selection(request.topics, version);
    let may_create = request.allow_auto_topic_creation && broker.shared.config.creates_topics;
    let mut denied = Vec::new();
    let mut circling = Vec::new();
    if let TopicSelection::Listed(requested) = &mut selection {
        let image = broker.image_for_clients();
        denied = requested
            .extract_if(.., |topic| authorize(&image, caller, topic, may_create).is_err())
            .collect();
        circling = circle::refuse(caller, requested);
        if may_create {
            create_missing(broker, caller, requested).await;
        }
        circle::note_sources(caller, requested);
    }

    let image = broker.image_for_clients();
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    let view = View { topology, version };
    let mut topics: Vec<_> = match selection {
        TopicSelection::All => image
            .topics()
            .filter(|topic| caller.may(Operation::Describe, Resource::Topic(topic.name.as_str())))
            .map(|topic| describe(view, topic))
            .collect(),
        TopicSelection::Listed(requested) => {
            requested.into_iter().map(|topic| describe_requested(view, &image, topic)).collect()
        }
    };
    let include_topic_operations = request.include_topic_authorized_operations;
    for topic in &mut topics {
        let Some(name) = &topic.name else { continue };
        topic.topic_authorized_operations =
            caller.authorized_operations(include_topic_operations, Resource::Topic(name));
    }
    topics.extend(denied.into_iter().map(deny));
    topics.extend(circling);

    let live_brokers = topology.brokers().into_iter().filter(|node| !node.is_fenced);
    let include_cluster_operations = request.include_cluster_authorized_operations;
    let cluster_operations =
        caller.authorized_operations(include_cluster_operations, Resource::Cluster);
    MetadataResponse::default()
        .with_brokers(live_brokers.map(|node| describe_broker(&node.endpoint)).collect())
        .with_cluster_id(Some(text(&broker.shared.cluster_id)))
        .with_controller_id(broker_id(topology.controller_id()))
        .with_topics(topics)
        .with_cluster_authorized_operations(cluster_operations)
}

/// The brokers that the client sees, and the version of its request.
#[derive(Clone, Copy)]
struct View<'a> {
    topology: Topology<'a>,
    version: i16,
}

/// The topics that a request asks for.
enum TopicSelection {
    All,
    Listed(Vec<MetadataRequestTopic>),
}

fn topic_selection(topics: Option<Vec<MetadataRequestTopic>>, version: i16) -> TopicSelection {
    match topics {
        None => TopicSelection::All,
        Some(topics) if topics.is_empty() && version == 0 => TopicSelection::All,
        Some(topics) => TopicSelection::Listed(distinct_topics(topics)),
    }
}

/// Removes duplicates, as Kafka does. A name is short, but its topic may have many partitions.
fn distinct_topics(mut topics: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    let mut keys = HashSet::with_capacity(topics.len());
    topics.retain(|topic| keys.insert((topic.name.clone(), topic.topic_id)));
    topics
}

/// Requires the right to describe a topic, and the right to create it if the request would do so.
fn authorize(
    image: &Image,
    caller: Caller<'_>,
    requested: &MetadataRequestTopic,
    may_create: bool,
) -> Result<(), ErrorCode> {
    let name = match &requested.name {
        Some(name) => name.as_str(),
        None => match image.topic_by_id(TopicId(requested.topic_id.into_bytes())) {
            Some(topic) => topic.name.as_str(),
            None => return Ok(()),
        },
    };
    caller.check(Operation::Describe, Resource::Topic(name))?;
    if may_create && image.topic(name).is_none() {
        caller.check_either(Operation::Create, Operation::Create, Resource::Topic(name))?;
    }
    Ok(())
}

/// The response for a denied topic. It repeats only what the request has said, and so reveals no id
/// for a name and no name for an id.
fn deny(requested: MetadataRequestTopic) -> MetadataResponseTopic {
    topic_error(ErrorCode::TopicAuthorizationFailed)
        .with_name(requested.name)
        .with_topic_id(requested.topic_id)
}

/// Creates the missing topics that were requested by name. A failure needs no result, because the
/// response looks the topics up again.
async fn create_missing(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    requested: &[MetadataRequestTopic],
) {
    let image = broker.image();
    let mut internal_names = Vec::new();
    let mut names = Vec::new();
    for topic in requested {
        let Some(name) = &topic.name else { continue };
        if image.topic(name.as_str()).is_some() {
            continue;
        }
        let Ok(name) = TopicName::new(name.as_str()) else { continue };
        if name.is_internal() {
            internal_names.push(name);
        } else {
            names.push(name);
        }
    }
    names.dyn_sort();
    names.dedup();

    if broker.shared.cluster.is_some() {
        for kind in internal_names.iter().filter_map(Kind::of_topic) {
            automatic_topics::create_internal(broker, kind);
        }
        automatic_topics::create(broker, Requester::of(caller.connection), names);
        return;
    }

    if names.is_empty() {
        return;
    }
    let partitions = u64_of(names.len()) * u64::from(broker.shared.config.partitions_default);
    if let Err(refusal) = new_topics::check_at_once(partitions) {
        broker.log_client_fault(|| format!("{} topics are not made: {refusal}", names.len()));
        return;
    }
    let topics = names.into_iter().map(|name| new_topics::automatic(name, &broker.shared.config));
    for outcome in broker.create_topics(topics.collect()).await {
        // If two clients ask for the same new topic at once, one of them finds that it exists.
        if let Err(refusal) = outcome
            && refusal.code != ErrorCode::TopicAlreadyExists
        {
            broker.log_client_fault(|| format!("automatic creation of a topic failed: {refusal}"));
        }
    }
}

fn describe_requested(
    view: View<'_>,
    image: &Image,
    requested: MetadataRequestTopic,
) -> MetadataResponseTopic {
    match requested.name {
        Some(name) => match image.topic(name.as_str()) {
            Some(topic) => describe(view, topic),
            None => topic_error(unknown_name(name.as_str())).with_name(Some(name)),
        },
        None => match image.topic_by_id(TopicId(requested.topic_id.into_bytes())) {
            Some(topic) => describe(view, topic),
            None => topic_error(ErrorCode::UnknownTopicId)
                .with_name(None)
                .with_topic_id(requested.topic_id),
        },
    }
}

fn unknown_name(name: &str) -> ErrorCode {
    match TopicName::new(name) {
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    }
}

fn topic_error(error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error.to_wire())
        .with_topic_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
}

fn describe(view: View<'_>, topic: &Arc<Topic>) -> MetadataResponseTopic {
    let partitions = topic.registrations.iter().zip(0..);
    let partitions = partitions
        .map(|(partition, index)| describe_partition(view, partition).with_partition_index(index));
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
    let mut replica_ids = broker_ids(replicas.all);
    let mut isr = broker_ids(replicas.isr);
    // Clients of version 0 expect every replica among the brokers.
    if version == 0 {
        replica_ids.retain(|id| topology.live_endpoint(BrokerId(id.0)).is_some());
        isr.retain(|id| replica_ids.contains(id));
    }
    let error = match replicas.leader {
        Err(code) if LISTENER_NOT_FOUND_FROM <= version => code,
        Err(_) => ErrorCode::LeaderNotAvailable,
        Ok(_) if replica_ids.len() < replicas.all.len() => ErrorCode::ReplicaNotAvailable,
        Ok(_) => ErrorCode::None,
    };
    MetadataResponsePartition::default()
        .with_error_code(error.to_wire())
        .with_leader_id(broker_id(replicas.leader.unwrap_or(BrokerId(-1))))
        .with_leader_epoch(partition.leader_epoch.0)
        .with_replica_nodes(replica_ids)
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
        assert!(matches!(topic_selection(None, 1), TopicSelection::All));
        assert!(matches!(topic_selection(Some(Vec::new()), 0), TopicSelection::All));
        let selection = topic_selection(Some(Vec::new()), 1);
        assert!(matches!(selection, TopicSelection::Listed(list) if list.is_empty()));
    }

    #[test]
    fn an_illegal_name_is_told_from_an_unknown_one() {
        assert_eq!(unknown_name("flights"), ErrorCode::UnknownTopicOrPartition);
        assert_eq!(unknown_name("no/such"), ErrorCode::InvalidTopicException);
    }
}
