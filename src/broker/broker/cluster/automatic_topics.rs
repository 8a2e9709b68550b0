//! Creates topics automatically, because a client asks for them or a coordinator needs them. As in
//! Kafka, the client does not wait for the creation: it asks again later.
//!
//! The coordinators' topics are configured by this node's settings.

use std::rc::Rc;
use std::time::Duration;

use super::capacity;
use super::relay::{self, Requester};
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::config::{ClusterConfig, DeclaredTopic};
use crate::format::names::TopicName;
use crate::logger;
use crate::shard::runtime;
use crate::wire::cluster::{CreateTopics, CreatedTopic, OnBehalf, WantedTopic};
use crate::wire::error::ErrorCode;

/// The maximum number of topics that one shard creates at a time. Clients ask again for the others.
pub const CREATING_MAX: usize = 1_000;

/// The pause after an attempt, before the same topic may be requested from the controller again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

const CONTROLLER_TIMEOUT_MS: i32 = 30_000;

/// The reason why an automatic creation has failed.
#[derive(Debug, thiserror::Error)]
enum CreationError {
    /// The whole request was refused, or has not reached the controller.
    #[error("{}", .0.message)]
    Request(Refusal),
    /// The controller has refused one of the topics.
    #[error("{name}: {code}: {message}")]
    Topic { name: String, code: ErrorCode, message: String },
}

/// An internal topic as this node's settings define it.
struct InternalTopic {
    topic: WantedTopic,
    /// The name of the setting that gives the topic's replication factor.
    factor_setting: &'static str,
}

/// Begins to create ordinary topics, with the rights of the client that has asked for them.
pub fn create(broker: &Rc<BrokerShard>, requester: Requester, names: Vec<TopicName>) {
    spawn_creation(broker, names, async move |broker, names| {
        let topics: Vec<_> = names.iter().map(|name| ordinary_topic(broker, name)).collect();
        capacity::check_topics(broker, &topics).map_err(CreationError::Request)?;

        let request = CreateTopics { topics: &topics, timeout_ms: CONTROLLER_TIMEOUT_MS };
        let request = OnBehalf { request, origin: requester.origin() };
        match relay::call(broker, &request).await.map_err(CreationError::Request)? {
            Ok(created) => check_created(&created),
            Err(code) => Err(CreationError::Request(relay::envelope_refusal(code))),
        }
    });
}

/// Has the controller create a declared topic unless it exists, with this broker's rights.
///
/// # Errors
/// The controller's refusal, or why it was not reached.
pub async fn create_declared(broker: &BrokerShard, topic: &DeclaredTopic) -> Result<(), Refusal> {
    let topics = [ordinary_topic(broker, &topic.name)];
    capacity::check_topics(broker, &topics)?;
    let request = CreateTopics { topics: &topics, timeout_ms: CONTROLLER_TIMEOUT_MS };
    let response = relay::call(broker, &request).await?;
    match response.into_iter().find(|created| !exists(created)) {
        Some(failed) => Err(Refusal::new(failed.error, failed.message)),
        None => Ok(()),
    }
}

/// Begins to create an internal topic, with this broker's rights.
pub fn create_internal(broker: &Rc<BrokerShard>, kind: Kind) {
    // Shard 0 acts for all shards, so that a refusal is logged once.
    if broker.shard != 0 {
        broker.peers.tell(0, move |broker| create_internal(broker, kind));
        return;
    }
    spawn_creation(broker, vec![kind.name()], async move |broker, _| {
        request_internal(broker, kind).await
    });
}

/// Says why an internal topic can't be created, if the cluster has too few brokers for it.
pub fn lack_of_brokers(broker: &BrokerShard, kind: Kind) -> Option<String> {
    let InternalTopic { topic, factor_setting } = internal_topic(broker, kind);
    let factor = usize::try_from(topic.replication_factor).ok()?;
    let broker_count = broker.image().brokers().count();
    if factor <= broker_count {
        return None;
    }
    Some(format!(
        "{} needs {factor} brokers, and the cluster has {broker_count}; start more, or lower \
         {factor_setting}",
        topic.name
    ))
}

/// Runs `create` in the background for those of the topics that are not being created already.
fn spawn_creation(
    broker: &Rc<BrokerShard>,
    mut names: Vec<TopicName>,
    create: impl AsyncFnOnce(&BrokerShard, &[TopicName]) -> Result<(), CreationError> + 'static,
) {
    let mut creating = broker.controller_calls.creating.borrow_mut();
    names.retain(|name| {
        if !name.is_internal() && CREATING_MAX <= creating.len() {
            return false;
        }
        creating.insert(name.clone())
    });
    drop(creating);
    if names.is_empty() {
        return;
    }
    let broker = broker.clone();
    runtime::spawn(async move {
        if let Err(error) = create(&broker, &names).await {
            broker.log_once_a_minute(|| format!("automatic creation of a topic failed: {error}"));
        }
        tokio::time::sleep(RETRY_AFTER).await;
        let mut creating = broker.controller_calls.creating.borrow_mut();
        for name in &names {
            creating.remove(name);
        }
    });
}

fn config(broker: &BrokerShard) -> &ClusterConfig {
    broker.shared.config.cluster.as_ref().expect("only a member creates topics this way")
}

/// Describes an ordinary topic by its declaration, if it has one, and by this node's defaults. A
/// value of -1 leaves the choice to the controller.
fn ordinary_topic(broker: &BrokerShard, name: &TopicName) -> WantedTopic {
    let defaults = config(broker).new_topics;
    let declared = broker.shared.config.declared_topic(name);
    let partitions = declared.and_then(|topic| topic.partitions).map(u32::cast_signed);
    let replicas = declared.and_then(|topic| topic.replicas).map(u16::cast_signed);
    WantedTopic {
        name: name.to_string(),
        partitions: partitions.or(defaults.partitions).unwrap_or(-1),
        replication_factor: replicas.or(defaults.replication_factor).unwrap_or(-1),
        configs: declared.into_iter().flat_map(|topic| topic.configs.clone()).collect(),
    }
}

/// A topic that existed already counts as a success, because two brokers may ask for it at the same
/// time.
fn exists(topic: &CreatedTopic) -> bool {
    matches!(topic.error, ErrorCode::None | ErrorCode::TopicAlreadyExists)
}

/// Fails with the first topic that the controller has refused.
fn check_created(topics: &[CreatedTopic]) -> Result<(), CreationError> {
    let Some(topic) = topics.iter().find(|topic| !exists(topic)) else { return Ok(()) };
    Err(CreationError::Topic {
        name: topic.name.to_string(),
        code: topic.error,
        message: topic.message.to_string(),
    })
}

/// Asks the controller for an internal topic. A lack of brokers is logged here, and only once.
async fn request_internal(broker: &BrokerShard, kind: Kind) -> Result<(), CreationError> {
    let InternalTopic { topic, factor_setting } = internal_topic(broker, kind);
    let name = kind.name();
    let factor = topic.replication_factor;
    let request = CreateTopics { topics: &[topic], timeout_ms: CONTROLLER_TIMEOUT_MS };
    let response = relay::call(broker, &request).await.map_err(CreationError::Request)?;

    let mut warned_topics = broker.controller_calls.lacking_brokers.borrow_mut();
    let refused = response.iter().find(|topic| topic.error == ErrorCode::InvalidReplicationFactor);
    let Some(CreatedTopic { message, .. }) = refused else {
        warned_topics.remove(&name);
        return check_created(&response);
    };
    if warned_topics.insert(name.clone()) {
        logger::warn!(
            "{name} can't be created, so its clients find no coordinator: start {factor} brokers \
             or lower {factor_setting}. The controller says: {message}"
        );
    }
    Ok(())
}

fn internal_topic(broker: &BrokerShard, kind: Kind) -> InternalTopic {
    let mut topic = kind.new_topic(&broker.shared.config.coordinators);
    let settings = config(broker).new_topics;
    let (replication_factor, factor_setting) = match kind {
        Kind::Groups => (settings.offsets_replication_factor, "offsets.topic.replication.factor"),
        Kind::Transactions => {
            let min_isr = settings.transactions_min_isr.to_string();
            topic.overrides.insert("min.insync.replicas".to_owned(), min_isr);
            (settings.transactions_replication_factor, "transaction.state.log.replication.factor")
        }
        Kind::ShareState => {
            let min_isr = settings.share_min_isr.to_string();
            topic.overrides.insert("min.insync.replicas".to_owned(), min_isr);
            (settings.share_replication_factor, "share.coordinator.state.topic.replication.factor")
        }
    };
    let topic = WantedTopic {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
        replication_factor,
        configs: topic.overrides.into_iter().collect(),
    };
    InternalTopic { topic, factor_setting }
}
