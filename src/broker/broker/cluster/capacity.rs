//! Checks whether this broker has room for the partitions and metadata that a client creates
//! through it.
//!
//! The controller places replicas, and a broker must take those that it is given. So a broker can
//! only refuse to relay a request, on the assumption that replicas are spread evenly.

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

/// The replicas and the metadata that a request adds to this broker.
#[derive(Clone, Copy, Default)]
struct Growth {
    /// Replicas that the request assigns to this broker.
    own_replicas: u64,
    /// Replicas that the controller will spread over all brokers.
    spread_replicas: u64,
    metadata_bytes: usize,
}

/// Checks a request that is about to be relayed.
///
/// # Errors
/// INVALID_PARTITIONS beyond `uringlog.partitions.max`, POLICY_VIOLATION for lack of memory.
pub fn check(broker: &BrokerShard, request: &Request) -> Result<(), Refusal> {
    let image = broker.image();
    let config = &broker.shared.config;
    let mut growth = Growth::default();
    match request {
        Request::CreateTopics(request) => {
            for topic in &request.topics {
                growth.add_topic(&image, config, topic);
            }
        }
        Request::Admin(Admin::CreatePartitions(request)) => {
            for topic in &request.topics {
                growth.add_partitions(&image, config, topic);
            }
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

/// Checks topics that this broker is about to request from the controller.
///
/// # Errors
/// As [`check`].
pub fn check_topics(broker: &BrokerShard, topics: &[WantedTopic]) -> Result<(), Refusal> {
    let config = &broker.shared.config;
    let mut growth = Growth::default();
    for topic in topics {
        growth.spread_replicas += replica_count(config, topic.partitions, topic.replication_factor);
    }
    growth.check(&broker.image(), config)
}

/// Checks a change of configs that is about to be relayed. Items that are appended to a list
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
        Alteration::All(configs) => {
            for (name, value) in configs {
                records.push(record(name, value));
            }
        }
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
                replica_count(config, topic.num_partitions, topic.replication_factor);
        }
        let assigned = topic.assignments.iter().flat_map(|partition| &partition.broker_ids);
        self.own_replicas += u64_of(assigned.filter(|id| id.0 == config.node_id.0).count());
        for topic_config in &topic.configs {
            let value = topic_config.value.as_deref().unwrap_or_default();
            self.metadata_bytes += memory::topic_config_bytes(&topic_config.name, value);
        }
    }

    fn add_partitions(
        &mut self,
        image: &Image,
        config: &ServerConfig,
        requested: &CreatePartitionsTopic,
    ) {
        let Some(topic) = image.topic(&requested.name) else { return };
        if let Some(assignments) = &requested.assignments {
            let assigned = assignments.iter().flat_map(|partition| &partition.broker_ids);
            self.own_replicas += u64_of(assigned.filter(|id| id.0 == config.node_id.0).count());
            return;
        }
        let new_count = u64::try_from(requested.count).unwrap_or(0);
        let added_partitions = new_count.saturating_sub(topic.partition_count().into());
        let factor = topic.registrations.first().map_or(1, |first| first.replicas().len());
        self.spread_replicas += added_partitions * u64_of(factor);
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
        memory::check_partitions(image, added, config)
    }
}

/// Counts the replicas of a new topic. A value of -1 asks for the controller's default, which is
/// estimated by this node's default.
fn replica_count(config: &ServerConfig, partitions: i32, factor: i16) -> u64 {
    let defaults = config.cluster.as_ref().expect("only a member relays").new_topics;
    let partitions = if partitions == -1 { defaults.partitions.unwrap_or(1) } else { partitions };
    let factor = if factor == -1 { defaults.replication_factor.unwrap_or(1) } else { factor };
    u64::try_from(partitions).unwrap_or(0) * u64::try_from(factor).unwrap_or(0)
}

/// Counts the replicas that a reassignment adds to this node.
fn moved_here(image: &Image, node: BrokerId, request: &AlterPartitionReassignmentsRequest) -> u64 {
    let mut count = 0;
    for reassigned in &request.topics {
        let Some(topic) = image.topic(&reassigned.name) else { continue };
        for partition in &reassigned.partitions {
            let number = PartitionId(partition.partition_index.cast_unsigned());
            let Some(current) = topic.registration(number) else { continue };
            let is_here = current.replicas().contains(&node);
            let will_be_here = partition.replicas.iter().flatten().any(|id| id.0 == node.0);
            if will_be_here && !is_here {
                count += 1;
            }
        }
    }
    count
}

fn acl_bytes(request: &CreateAclsRequest) -> usize {
    let acls = request.creations.iter();
    let text_bytes = acls.map(|acl| acl.resource_name.len() + acl.principal.len() + acl.host.len());
    memory::acl_bytes(request.creations.len(), text_bytes.sum())
}

/// Estimates the memory for new quotas. Only entities that have no quota yet count.
fn quota_bytes(image: &Image, request: &AlterClientQuotasRequest) -> usize {
    let mut bytes = 0;
    for entry in &request.entries {
        let only_removes = entry.ops.iter().all(|operation| operation.remove);
        if only_removes {
            continue;
        }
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

/// Estimates the memory for new credentials. Existing ones do not count, so that passwords can
/// always be changed.
fn credential_bytes(image: &Image, request: &AlterUserScramCredentialsRequest) -> usize {
    let credentials = image.settings().credentials();
    let mut bytes = 0;
    for user in &request.upsertions {
        if !credentials.contains_key(&(user.name.to_string(), user.mechanism)) {
            bytes += memory::credential_bytes(&user.name, &user.salt);
        }
    }
    bytes
}
