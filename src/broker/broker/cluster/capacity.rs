//! Whether this broker has room for what a client creates through it.
//!
//! The controller places replicas, and a broker must take those that it is given. So a broker can
//! only refuse to forward a request, on the assumption that replicas are spread evenly.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterPartitionReassignmentsRequest, AlterUserScramCredentialsRequest,
    CreateAclsRequest,
};

use crate::broker::metadata::alterations::{Alteration, Operation};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::memory;
use crate::broker::state::BrokerShard;
use crate::config::ServerConfig;
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::units::{BrokerId, PartitionId, u64_of};
use crate::wire::admin::AdminRequest as Admin;
use crate::wire::cluster::WantedTopic;
use crate::wire::control::Request;
use crate::wire::error::ErrorCode;
use crate::wire::versions::api;

/// The APIs whose requests [`check`] may refuse.
pub const GROWING_APIS: [i16; 6] = [
    api::CREATE_TOPICS,
    api::CREATE_PARTITIONS,
    api::ALTER_PARTITION_REASSIGNMENTS,
    api::CREATE_ACLS,
    api::ALTER_CLIENT_QUOTAS,
    api::ALTER_USER_SCRAM_CREDENTIALS,
];

/// What a request adds to this broker.
#[derive(Clone, Copy, Default)]
struct Growth {
    /// Replicas that the request assigns to this broker.
    own_replicas: u64,
    /// Replicas that the controller will spread over all brokers.
    spread_replicas: u64,
    metadata_bytes: usize,
}

/// Checks a request that is about to be forwarded.
///
/// # Errors
/// INVALID_PARTITIONS beyond `uringlog.partitions.max`, POLICY_VIOLATION for lack of memory.
pub fn check(broker: &BrokerShard, request: &Request) -> Result<(), Refusal> {
    let image = broker.image();
    let config = &broker.shared.config;
    let mut growth = Growth::default();
    match request {
        Request::CreateTopics(request) => {
            request.topics.iter().for_each(|topic| growth.add_topic(&image, config, topic));
        }
        Request::Admin(Admin::CreatePartitions(request)) => {
            request.topics.iter().for_each(|topic| growth.add_partitions(&image, config, topic));
        }
        Request::Admin(Admin::AlterPartitionReassignments(request)) => {
            growth.own_replicas = moved_here(&image, config.node_id, request);
        }
        Request::Admin(Admin::CreateAcls(request)) => growth.metadata_bytes = acl_bytes(request),
        Request::Admin(Admin::AlterClientQuotas(request)) => {
            growth.metadata_bytes = quota_bytes(&image, request);
        }
        Request::Admin(Admin::AlterUserScramCredentials(request)) => {
            growth.metadata_bytes = credential_bytes(&image, request);
        }
        _ => {}
    }
    growth.check(&image, config)
}

/// Checks topics that this broker is about to have created.
///
/// # Errors
/// As [`check`].
pub fn check_topics(broker: &BrokerShard, topics: &[WantedTopic]) -> Result<(), Refusal> {
    let config = &broker.shared.config;
    let count = |topic: &WantedTopic| replicas(config, topic.partitions, topic.replication_factor);
    let spread_replicas = topics.iter().map(count).sum();
    Growth { spread_replicas, ..Growth::default() }.check(&broker.image(), config)
}

/// Checks a change of configs that is about to be forwarded. Items that are appended to a list
/// count as its new value.
///
/// # Errors
/// POLICY_VIOLATION.
pub fn check_configs(
    broker: &BrokerShard,
    resource: &ConfigResource,
    alteration: &Alteration,
) -> Result<(), Refusal> {
    let record = |name: &String, value: &String| MetadataRecord::Config {
        resource: resource.clone(),
        name: name.clone(),
        value: Some(value.clone()),
    };
    let mut records = Vec::new();
    match alteration {
        Alteration::All(all) => records.extend(all.iter().map(|(name, value)| record(name, value))),
        Alteration::Some(changes) => {
            for (name, operation) in changes {
                if let Operation::Set(value) | Operation::Append(value) = operation {
                    records.push(record(name, value));
                }
            }
        }
    }
    memory::check_records(&broker.image(), &records, &broker.shared.config.memory)
}

impl Growth {
    fn add_topic(&mut self, image: &Image, config: &ServerConfig, topic: &CreatableTopic) {
        // The controller tells the client that the topic exists.
        if image.topic(&topic.name).is_some() {
            return;
        }
        if topic.assignments.is_empty() {
            self.spread_replicas +=
                replicas(config, topic.num_partitions, topic.replication_factor);
        }
        let assigned = topic.assignments.iter().flat_map(|partition| &partition.broker_ids);
        self.own_replicas += u64_of(assigned.filter(|id| id.0 == config.node_id.0).count());
        for wanted in &topic.configs {
            let value = wanted.value.as_deref().unwrap_or_default();
            self.metadata_bytes += memory::topic_config_bytes(&wanted.name, value);
        }
    }

    fn add_partitions(
        &mut self,
        image: &Image,
        config: &ServerConfig,
        wanted: &CreatePartitionsTopic,
    ) {
        let Some(topic) = image.topic(&wanted.name) else { return };
        if let Some(assignments) = &wanted.assignments {
            let assigned = assignments.iter().flat_map(|partition| &partition.broker_ids);
            self.own_replicas += u64_of(assigned.filter(|id| id.0 == config.node_id.0).count());
            return;
        }
        let count = u64::try_from(wanted.count).unwrap_or(0);
        let factor = topic.registrations.first().map_or(1, |first| first.replicas().len());
        self.spread_replicas +=
            count.saturating_sub(topic.partition_count().into()) * u64_of(factor);
    }

    fn check(self, image: &Image, config: &ServerConfig) -> Result<(), Refusal> {
        memory::check_growth(image, self.metadata_bytes, &config.memory)?;
        let brokers = u64_of(image.brokers().count().max(1));
        let added = self.own_replicas + self.spread_replicas.div_ceil(brokers);
        if added == 0 {
            return Ok(());
        }
        let total = image.replica_count(config.node_id) + added;
        let limit = config.partitions_max;
        if u64::from(limit) < total {
            let message = format!(
                "the broker would have about {total} partitions, its limit is {limit} \
                 (uringlog.partitions.max)"
            );
            return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
        }
        memory::check_process(&config.memory)
    }
}

/// The replicas of a new topic. For -1 this node's defaults stand in for those of the controller.
fn replicas(config: &ServerConfig, partitions: i32, factor: i16) -> u64 {
    let defaults = config.cluster.as_ref().expect("only a member forwards").new_topics;
    let partitions = if partitions == -1 { defaults.partitions.unwrap_or(1) } else { partitions };
    let factor = if factor == -1 { defaults.replication_factor.unwrap_or(1) } else { factor };
    u64::try_from(partitions).unwrap_or(0) * u64::try_from(factor).unwrap_or(0)
}

fn moved_here(image: &Image, node: BrokerId, request: &AlterPartitionReassignmentsRequest) -> u64 {
    let mut count = 0;
    for wanted in &request.topics {
        let Some(topic) = image.topic(&wanted.name) else { continue };
        for partition in &wanted.partitions {
            let known = topic.registration(PartitionId(partition.partition_index.cast_unsigned()));
            let is_elsewhere = known.is_some_and(|known| !known.replicas().contains(&node));
            let is_wanted_here = partition.replicas.iter().flatten().any(|id| id.0 == node.0);
            count += u64::from(is_elsewhere && is_wanted_here);
        }
    }
    count
}

fn acl_bytes(request: &CreateAclsRequest) -> usize {
    let acls = request.creations.iter();
    let texts = acls.map(|acl| acl.resource_name.len() + acl.principal.len() + acl.host.len());
    memory::acl_bytes(request.creations.len(), texts.sum())
}

/// Only entities that have no quota yet count.
fn quota_bytes(image: &Image, request: &AlterClientQuotasRequest) -> usize {
    let mut bytes = 0;
    for entry in request.entries.iter().filter(|entry| entry.ops.iter().any(|op| !op.remove)) {
        let names = entry.entity.iter().map(|part| {
            (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned))
        });
        let entity = names.collect();
        if !image.settings().quotas().contains_key(&entity) {
            bytes += memory::quota_bytes(&entity);
        }
    }
    bytes
}

/// Only new credentials count, so that passwords can always be changed.
fn credential_bytes(image: &Image, request: &AlterUserScramCredentialsRequest) -> usize {
    let known = image.settings().credentials();
    let wanted = request.upsertions.iter();
    let new = wanted.filter(|user| !known.contains_key(&(user.name.to_string(), user.mechanism)));
    new.map(|user| memory::credential_bytes(&user.name, &user.salt)).sum()
}
