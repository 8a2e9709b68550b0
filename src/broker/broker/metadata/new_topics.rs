//! Decides whether a topic may be created. A request is checked against the server's settings and
//! the image, in Kafka's order.

use std::collections::{BTreeSet, HashSet};

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};

use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Overrides};
use crate::broker::metadata::memory;
use crate::config::{ServerConfig, TopicConfigs};
use crate::format::names::TopicName;
use crate::units::{BrokerId, u64_of};
use crate::wire::error::ErrorCode;

/// A topic that is to be created. Its settings have been checked already.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTopic {
    /// The topic's name.
    pub name: TopicName,
    /// The number of partitions.
    pub partitions: u32,
    /// The topic's configs.
    pub overrides: Overrides,
}

/// The most partitions of one topic. The topic's records must fit one batch of the metadata log, so
/// that it is created as a whole or not at all.
pub const TOPIC_PARTITIONS_MAX: u32 = 10_000;

/// The most partitions that one request creates, which bounds the work before the response
/// (`ReplicationControlManager#MAX_PARTITIONS_PER_BATCH`).
pub const REQUEST_PARTITIONS_MAX: u64 = 10_000;

/// The number with which a request asks for the broker's default.
const DEFAULT: i32 = -1;

/// A topic as the server's settings would create it. If the settings declare the topic, that
/// declaration applies even when a client triggers the creation, because clients are served before
/// the start has created the declared topics.
pub fn automatic(name: TopicName, config: &ServerConfig) -> NewTopic {
    let declared = config.declared_topic(&name);
    let partitions =
        declared.and_then(|topic| topic.partitions).unwrap_or(config.partitions_default);
    let overrides = declared.map(|topic| topic.configs.clone()).unwrap_or_default();
    NewTopic { name, partitions, overrides }
}

/// Checks one topic of a CreateTopics request by itself.
///
/// # Errors
/// The refusal of the first rule that the topic breaks.
pub fn check(
    topic: &CreatableTopic,
    config: &ServerConfig,
    broker: BrokerId,
) -> Result<NewTopic, Refusal> {
    let name = check_name(topic.name.as_str())?;
    let partitions = if topic.assignments.is_empty() {
        check_replication(topic.replication_factor)?;
        check_partitions(topic.num_partitions, config.partitions_default)?
    } else {
        check_counts_unset(topic)?;
        check_assignments(&topic.assignments, broker)?
    };
    let overrides = check_configs(&topic.configs, config)?;
    TopicConfigs::new(config)
        .validate_tiering(name.is_internal(), &Overrides::new(), &overrides)
        .map_err(|error| Refusal::new(ErrorCode::InvalidConfig, error.to_string()))?;
    Ok(NewTopic { name, partitions, overrides })
}

/// Checks the total number of partitions that a CreateTopics request asks for
/// (`ReplicationControlManager#validateTotalNumberOfPartitions`). `topics` includes the topics that
/// will be refused for other reasons, but not those that are named twice.
///
/// # Errors
/// POLICY_VIOLATION, which applies to each of the topics.
pub fn check_request<'a>(
    topics: impl Iterator<Item = &'a CreatableTopic>,
    partitions_default: u32,
) -> Result<(), Refusal> {
    let partition_count = |topic: &CreatableTopic| {
        if !topic.assignments.is_empty() {
            u64_of(topic.assignments.len())
        } else if topic.num_partitions == DEFAULT {
            u64::from(partitions_default)
        } else {
            u64::try_from(topic.num_partitions).unwrap_or(0)
        }
    };
    check_at_once(topics.map(partition_count).sum())
}

/// Checks the number of partitions that one request would create.
///
/// # Errors
/// POLICY_VIOLATION.
pub fn check_at_once(partitions: u64) -> Result<(), Refusal> {
    if REQUEST_PARTITIONS_MAX < partitions {
        let message = "Excessively large number of partitions per request.";
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    Ok(())
}

/// Checks a new topic against the existing ones. Every way of creating a topic calls this.
///
/// # Errors
/// - INVALID_REQUEST for the metadata log, which is no topic (`ControllerApis#createTopics`).
/// - TOPIC_ALREADY_EXISTS.
/// - INVALID_TOPIC_EXCEPTION for a name that collides with another.
/// - INVALID_PARTITIONS if the broker would exceed `uringlog.partitions.max`.
/// - POLICY_VIOLATION for lack of memory.
pub fn admit(new: &NewTopic, image: &Image, config: &ServerConfig) -> Result<(), Refusal> {
    let name = &new.name;
    if *name == TopicName::cluster_metadata() {
        let message = format!("Creation of internal topic {name} is prohibited.");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if image.topic(name.as_str()).is_some() {
        let message = format!("Topic '{name}' already exists.");
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, message));
    }
    if let Some(other) = image.colliding(name) {
        // Metrics can't tell '.' from '_' in names.
        let message = format!("Topic '{name}' collides with existing topic: {other}");
        return Err(Refusal::new(ErrorCode::InvalidTopicException, message));
    }
    check_total(image, u64::from(new.partitions), config)?;
    // Coordinators must not lack their topics because others have taken the memory.
    if name.is_internal() {
        return Ok(());
    }
    let configs = new.overrides.iter().map(|(name, value)| memory::topic_config_bytes(name, value));
    memory::check_growth(image, configs.sum(), &config.memory)?;
    memory::check_partitions(image, u64::from(new.partitions), config)
}

/// Checks whether the broker has room for `more` partitions.
///
/// # Errors
/// INVALID_PARTITIONS.
pub fn check_total(image: &Image, more: u64, config: &ServerConfig) -> Result<(), Refusal> {
    let total = image.partition_count() + more;
    let limit = config.partitions_max;
    if total > u64::from(limit) {
        let message = format!(
            "the broker would have {total} partitions, its limit is {limit} \
             (uringlog.partitions.max, or fewer when uringlog.ring.files.max is small)"
        );
        return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    }
    Ok(())
}

/// Checks the replicas that a request assigns to one partition against the registered brokers
/// (`ReplicationControlManager#validateManualPartitionAssignment`).
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT.
pub fn check_replicas(replicas: &[i32], brokers: &[i32]) -> Result<(), Refusal> {
    let refused = |what: String| {
        let message = format!("The manual partition assignment includes {what}");
        Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
    };
    if replicas.is_empty() {
        return refused("an empty replica list.".to_owned());
    }
    if let Some(unknown) = replicas.iter().find(|id| !brokers.contains(id)) {
        return refused(format!("broker {unknown}, but no such broker is registered."));
    }
    for id in replicas {
        let occurrences = replicas.iter().filter(|&other| other == id).count();
        if 1 < occurrences {
            return refused(format!("the broker {id} more than once."));
        }
    }
    match replicas.len() {
        1 => Ok(()),
        count => refused(format!(
            "a partition with {count} replica(s), but this is not consistent with previous \
             partitions, which have 1 replica(s)."
        )),
    }
}

/// The names that occur in a request more than once. None of these topics is created.
pub fn duplicates(topics: &[CreatableTopic]) -> HashSet<&str> {
    let mut names = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in topics {
        let name = topic.name.as_str();
        let is_new = names.insert(name);
        if !is_new {
            duplicates.insert(name);
        }
    }
    duplicates
}

fn check_name(name: &str) -> Result<TopicName, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidTopicException, message);
    TopicName::new(name).map_err(|error| invalid(error.to_string()))
}

fn check_replication(factor: i16) -> Result<(), Refusal> {
    match factor {
        1 | -1 => Ok(()),
        2.. => Err(Refusal::new(
            ErrorCode::InvalidReplicationFactor,
            format!(
                "replication factor {factor}: this broker serves one host and keeps one replica; \
                 use 1 (or -1), or set up a cluster for more replicas (docs/cluster.md)"
            ),
        )),
        _ => Err(Refusal::new(
            ErrorCode::InvalidReplicationFactor,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        )),
    }
}

/// Checks a requested number of partitions, and returns the number that the topic gets.
fn check_partitions(count: i32, default: u32) -> Result<u32, Refusal> {
    if count == DEFAULT {
        return Ok(default);
    }
    if count < 1 {
        let message = "Number of partitions was set to an invalid non-positive value.";
        return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    }
    match u32::try_from(count) {
        Ok(partitions @ 1..=TOPIC_PARTITIONS_MAX) => Ok(partitions),
        _ => Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            format!("{count} partitions: use 1 to {TOPIC_PARTITIONS_MAX}, or -1 for the default"),
        )),
    }
}

/// Checks that a topic with a manual assignment gives no numbers of partitions and replicas, which
/// follow from the assignment.
fn check_counts_unset(topic: &CreatableTopic) -> Result<(), Refusal> {
    let refused = |what: &str| {
        let message =
            format!("A manual partition assignment was specified, but {what} was not set to -1.");
        Err(Refusal::new(ErrorCode::InvalidRequest, message))
    };
    if i32::from(topic.replication_factor) != DEFAULT {
        return refused("replication factor");
    }
    if topic.num_partitions != DEFAULT {
        return refused("numPartitions");
    }
    Ok(())
}

/// Checks that a manual assignment names every partition from 0 on exactly once, and assigns it to
/// this broker. Returns the number of partitions.
fn check_assignments(
    assignments: &[CreatableReplicaAssignment],
    broker: BrokerId,
) -> Result<u32, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidReplicaAssignment, message);
    let mut numbers = BTreeSet::new();
    for assignment in assignments {
        let partition = assignment.partition_index;
        let is_new = numbers.insert(partition);
        if !is_new {
            return Err(invalid(format!(
                "Found multiple manual partition assignments for partition {partition}"
            )));
        }
        let replicas: Vec<i32> = assignment.broker_ids.iter().map(|id| id.0).collect();
        check_replicas(&replicas, &[broker.0])?;
    }
    let count = i32::try_from(numbers.len()).unwrap_or(i32::MAX);
    let are_consecutive = numbers.into_iter().eq(0..count);
    if !are_consecutive {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return Err(invalid(message.to_owned()));
    }
    check_partitions(count, 1)
}

fn check_configs(
    configs: &[CreatableTopicConfig],
    config: &ServerConfig,
) -> Result<Overrides, Refusal> {
    let mut overrides = Overrides::new();
    for CreatableTopicConfig { name, value, .. } in configs {
        let Some(value) = value else {
            let message = format!("topic config {name:?} has no value");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        };
        overrides.insert(name.to_string(), value.to_string());
    }
    TopicConfigs::new(config)
        .validate(&overrides)
        .map_err(|error| Refusal::new(ErrorCode::InvalidConfig, error.to_string()))?;
    Ok(overrides)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(brokers: &[i32]) -> Result<u32, (ErrorCode, String)> {
        let assignment = |(partition, broker): (i32, &i32)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(partition)
                .with_broker_ids(vec![(*broker).into()])
        };
        let assignments = (0..).zip(brokers).map(assignment).collect();
        let wanted = CreatableTopic::default()
            .with_name(kafka_protocol::protocol::StrBytes::from_static_str("ot").into())
            .with_num_partitions(DEFAULT)
            .with_replication_factor(-1)
            .with_assignments(assignments);
        let checked = check(&wanted, &ServerConfig::defaults(), BrokerId(5));
        let checked = checked.map_err(|refusal| (refusal.code, refusal.message))?;
        Ok(checked.partitions)
    }

    #[test]
    fn an_assignment_names_this_broker_for_every_partition() {
        assert_eq!(assigned(&[5, 5, 5]), Ok(3));
        let (code, message) = assigned(&[5, 6]).expect_err("there is no other broker");
        assert_eq!(code, ErrorCode::InvalidReplicaAssignment);
        assert!(message.contains("broker 6"), "{message}");
    }

    /// A Metadata request that may create topics doesn't come by the checks of CreateTopics.
    #[test]
    fn the_metadata_log_is_no_topic_that_anybody_may_make() {
        let config = ServerConfig::defaults();
        let new = automatic(TopicName::cluster_metadata(), &config);
        let refused = admit(&new, &Image::default(), &config).expect_err("prohibited");
        assert_eq!(refused.code, ErrorCode::InvalidRequest);
        let new = automatic(TopicName::new("flights").expect("legal"), &config);
        admit(&new, &Image::default(), &config).expect("allowed");
    }
}
