//! Creates the topics that the configuration declares. An existing topic is only compared with its
//! declaration. The server acts with its own rights, so a standalone server's ACLs don't apply.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::broker::cluster::automatic_topics;
use crate::broker::files::directory::{folder_in, look_into};
use crate::broker::metadata::image::{Overrides, Topic};
use crate::broker::metadata::new_topics::{self, TOPIC_PARTITIONS_MAX};
use crate::broker::state::BrokerShard;
use crate::config::{ConfigFault, DeclaredTopic, ServerConfig, TopicConfigs};
use crate::logger;
use crate::wire::error::ErrorCode;

/// The pause before a cluster's controller is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The interval between checks whether a created topic has reached this broker's metadata.
const ARRIVAL_PAUSE: Duration = Duration::from_millis(20);

/// Finds the declarations that break a limit or collide with each other. The result does not depend
/// on the contents of the data directory.
pub fn faults(config: &ServerConfig) -> Vec<ConfigFault> {
    let mut faults = Vec::new();
    let mut by_normalized_name = BTreeMap::new();
    let mut total = 0;
    let limit = u64::from(config.partitions_max);
    for topic in &config.declared_topics {
        let normalized_name = topic.name.as_str().replace('.', "_");
        if let Some(other) = by_normalized_name.insert(normalized_name, &topic.name) {
            faults.push(topic.fault(format!("it collides with {other}, as . and _ count as one")));
        }

        let partitions = topic.partitions.unwrap_or(config.partitions_default);
        let was_within_limit = total <= limit;
        total += u64::from(partitions);
        let crosses_limit = was_within_limit && limit < total;
        if TOPIC_PARTITIONS_MAX < partitions {
            let why = format!("{partitions} partitions: use 1 to {TOPIC_PARTITIONS_MAX}");
            faults.push(topic.fault(why));
        } else if config.cluster.is_none() && crosses_limit {
            faults.push(topic.fault(format!(
                "the declared topics have at least {total} partitions, and the limit is {limit} \
                 (uringlog.partitions.max)"
            )));
        }
    }
    faults
}

/// Creates the declared topics that are missing, and warns of those that differ.
///
/// # Errors
/// The first topic that can't be created.
pub async fn create(broker: &BrokerShard) -> Result<(), ConfigFault> {
    broker.served().await;

    let declared = &broker.shared.config.declared_topics;
    let image = broker.image();
    let is_missing = |topic: &&DeclaredTopic| image.topic(topic.name.as_str()).is_none();
    let missing: Vec<_> = declared.iter().filter(is_missing).collect();
    if broker.shared.cluster.is_some() {
        for topic in missing {
            create_in_cluster(broker, topic).await?;
        }
    } else if !missing.is_empty() {
        create_standalone(broker, &missing).await?;
    }

    let image = broker.image();
    for topic in declared {
        if let Some(existing) = image.topic(topic.name.as_str()) {
            warn_of_differences(topic, existing, &broker.config());
        }
    }
    for listener in &broker.shared.listeners.all {
        listener.policy.awaits_topics.store(false, Ordering::Release);
    }
    Ok(())
}

async fn create_standalone(
    broker: &BrokerShard,
    missing: &[&DeclaredTopic],
) -> Result<(), ConfigFault> {
    let config = broker.config();
    let mut topics = Vec::new();
    for topic in missing {
        refuse_adoption(broker, topic)?;
        // The defaults that were set at run time were not known when the declaration was checked.
        let tiering =
            TopicConfigs::new(&config).validate_tiering(false, &Overrides::new(), &topic.configs);
        tiering.map_err(|error| not_created(topic, &error.to_string()))?;
        topics.push(new_topics::automatic(topic.name.clone(), &config));
    }

    let outcomes = broker.create_topics(topics).await;
    for (topic, outcome) in missing.iter().zip(outcomes) {
        // A client may have created the topic meanwhile, which is no fault.
        if let Err(refusal) = outcome
            && refusal.code != ErrorCode::TopicAlreadyExists
        {
            return Err(not_created(topic, &refusal.message));
        }
    }
    Ok(())
}

/// Fails if a folder of the topic holds records without a topic id. A new topic would adopt those
/// records, and its retention could delete them at once.
fn refuse_adoption(broker: &BrokerShard, topic: &DeclaredTopic) -> Result<(), ConfigFault> {
    let log_dir = broker.shared.log_dir();
    let keys = log_dir.startup_state().names.iter().filter(|(name, _)| *name == topic.name);
    for key in keys {
        let folder = folder_in(log_dir.path(), key);
        let Ok(contents) = look_into(&folder) else { continue };
        if contents.has_records && contents.topic_id.is_none() {
            let why = format!("{folder:?} holds records of no topic, which retention could delete");
            return Err(not_created(topic, &why));
        }
    }
    Ok(())
}

/// Creates a topic through the cluster's controller. It waits for the controller and for enough
/// brokers, because the nodes of a new cluster start in any order.
async fn create_in_cluster(broker: &BrokerShard, topic: &DeclaredTopic) -> Result<(), ConfigFault> {
    let mut last_cause = None;
    while let Err(refusal) = automatic_topics::create_declared(broker, topic).await {
        let is_temporary = matches!(
            refusal.code,
            ErrorCode::InvalidReplicationFactor
                | ErrorCode::RequestTimedOut
                | ErrorCode::NotController
        );
        if !is_temporary {
            return Err(not_created(topic, &refusal.to_string()));
        }
        if last_cause != Some(refusal.code) {
            last_cause = Some(refusal.code);
            logger::warn!("not ready until declared topic {} is created: {refusal}", topic.name);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }

    while broker.image().topic(topic.name.as_str()).is_none() {
        tokio::time::sleep(ARRIVAL_PAUSE).await;
    }
    Ok(())
}

fn warn_of_differences(declared: &DeclaredTopic, existing: &Topic, config: &ServerConfig) {
    let mut phrases = Vec::new();
    let partitions = existing.partition_count();
    if let Some(expected) = declared.partitions
        && expected != partitions
    {
        phrases.push(format!("the number of partitions is {partitions}, not {expected}"));
    }

    let replicas = existing.registrations.first().map_or(1, |first| first.replicas().len());
    if let Some(expected) = declared.replicas
        && usize::from(expected) != replicas
    {
        phrases.push(format!("the replication factor is {replicas}, not {expected}"));
    }

    phrases.extend(declared.differing_configs(config, &existing.overrides));
    if !phrases.is_empty() {
        logger::warn!(
            "topic {} differs from its declaration at {}, and is left as it is: {}",
            declared.name,
            declared.origin,
            phrases.join("; ")
        );
    }
}

fn not_created(topic: &DeclaredTopic, why: &str) -> ConfigFault {
    let why = why.trim_end_matches('.');
    topic.fault(format!("it can't be created: {why}. Remove the declaration to start without it"))
}
