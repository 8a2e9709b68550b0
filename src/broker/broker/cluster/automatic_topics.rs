//! Topics that are created because a client asks for them, or for a coordinator. As in Kafka the
//! client is not kept waiting: it asks again.
//!
//! The topics of the coordinators are created by this node's settings.

use std::rc::Rc;
use std::time::Duration;

use super::capacity;
use super::forwarding::{self, Requester};
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::config::{ClusterConfig, DeclaredTopic};
use crate::format::names::TopicName;
use crate::logger;
use crate::shard::runtime;
use crate::wire::cluster::{CreateTopics, CreatedTopic, OnBehalf, WantedTopic};
use crate::wire::error::ErrorCode;

/// Topics that one shard is creating at a time. Clients ask again for the others.
pub const CREATING_MAX: usize = 1_000;

/// The time before a topic is asked for again.
const PAUSE: Duration = Duration::from_secs(1);

const CONTROLLER_TIMEOUT_MS: i32 = 30_000;

/// Begins to create ordinary topics, with the rights of the client that has asked for them.
pub fn create(broker: &Rc<BrokerShard>, requester: Requester, names: Vec<TopicName>) {
    begin(broker, names, async move |broker, names| {
        let topics = Vec::from_iter(names.iter().map(|name| wanted(broker, name)));
        capacity::check_topics(broker, &topics).map_err(|refusal| refusal.message)?;
        let request = CreateTopics { topics: &topics, timeout_ms: CONTROLLER_TIMEOUT_MS };
        let request = OnBehalf { request, origin: requester.origin() };
        let response = forwarding::call(broker, &request).await.map_err(|it| it.message)?;
        first_failure(&response.map_err(|code| forwarding::refused(code).message)?)
    });
}

/// Has the controller create a declared topic unless it exists, with this broker's rights.
///
/// # Errors
/// The controller's refusal, or why it was not reached.
pub async fn create_declared(broker: &BrokerShard, topic: &DeclaredTopic) -> Result<(), Refusal> {
    let topics = [wanted(broker, &topic.name)];
    capacity::check_topics(broker, &topics)?;
    let request = CreateTopics { topics: &topics, timeout_ms: CONTROLLER_TIMEOUT_MS };
    let response = forwarding::call(broker, &request).await?;
    match response.into_iter().find(|created| !is_made(created)) {
        Some(failed) => Err(Refusal::new(failed.error, failed.message)),
        None => Ok(()),
    }
}

/// Begins to create an internal topic, with this broker's rights.
pub fn create_internal(broker: &Rc<BrokerShard>, kind: Kind) {
    // One shard does it for all, so that a refusal is in the log once.
    if broker.shard != 0 {
        return broker.peers.tell(0, move |broker| create_internal(broker, kind));
    }
    begin(broker, vec![kind.name()], async move |broker, _| create_for(broker, kind).await);
}

/// Says why an internal topic can't be created, if the cluster has too few brokers for it.
pub fn lack_of_brokers(broker: &BrokerShard, kind: Kind) -> Option<String> {
    let (topic, setting) = configured(broker, kind);
    let factor = usize::try_from(topic.replication_factor).ok()?;
    let count = broker.image().brokers().count();
    (count < factor).then(|| {
        format!(
            "{} needs {factor} brokers, and the cluster has {count}; start more, or lower \
             {setting}",
            topic.name
        )
    })
}

/// Runs `create` in the background for those of the names that are not under way.
fn begin(
    broker: &Rc<BrokerShard>,
    mut names: Vec<TopicName>,
    create: impl AsyncFnOnce(&BrokerShard, &[TopicName]) -> Result<(), String> + 'static,
) {
    let mut creating = broker.controller_calls.creating.borrow_mut();
    names.retain(|it| {
        (it.is_internal() || creating.len() < CREATING_MAX) && creating.insert(it.clone())
    });
    drop(creating);
    if names.is_empty() {
        return;
    }
    let broker = broker.clone();
    runtime::spawn(async move {
        if let Err(why) = create(&broker, &names).await {
            broker.log_once_a_minute(|| format!("automatic creation of a topic failed: {why}"));
        }
        tokio::time::sleep(PAUSE).await;
        let mut creating = broker.controller_calls.creating.borrow_mut();
        for name in &names {
            creating.remove(name);
        }
    });
}

fn config(broker: &BrokerShard) -> &ClusterConfig {
    broker.shared.config.cluster.as_ref().expect("only a member creates topics this way")
}

/// An ordinary topic by its declaration, if it has one, and by this node's defaults.
fn wanted(broker: &BrokerShard, name: &TopicName) -> WantedTopic {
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

/// A topic that exists counts as made, because two brokers may ask for it at a time.
fn is_made(topic: &CreatedTopic) -> bool {
    matches!(topic.error, ErrorCode::None | ErrorCode::TopicAlreadyExists)
}

fn first_failure(topics: &[CreatedTopic]) -> Result<(), String> {
    let failed = topics.iter().find(|topic| !is_made(topic));
    failed.map_or(Ok(()), |it| Err(format!("{}: {}: {}", it.name, it.error, it.message)))
}

async fn create_for(broker: &BrokerShard, kind: Kind) -> Result<(), String> {
    let (topic, setting) = configured(broker, kind);
    let name = kind.name();
    let factor = topic.replication_factor;
    let request = CreateTopics { topics: &[topic], timeout_ms: CONTROLLER_TIMEOUT_MS };
    let response = forwarding::call(broker, &request).await.map_err(|it| it.message)?;
    let mut said = broker.controller_calls.lacking_brokers.borrow_mut();
    let refused = response.iter().find(|it| it.error == ErrorCode::InvalidReplicationFactor);
    let Some(CreatedTopic { message, .. }) = refused else {
        said.remove(&name);
        return first_failure(&response);
    };
    if said.insert(name.clone()) {
        logger::warn!(
            "{name} can't be created, so its clients find no coordinator: start {factor} brokers \
             or lower {setting}. The controller says: {message}"
        );
    }
    Ok(())
}

/// An internal topic by this node's settings, and the name of the one for its replication factor.
fn configured(broker: &BrokerShard, kind: Kind) -> (WantedTopic, &'static str) {
    let mut topic = kind.new_topic(&broker.shared.config.coordinators);
    let settings = config(broker).new_topics;
    let (replication_factor, setting) = match kind {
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
    let wanted = WantedTopic {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
        replication_factor,
        configs: topic.overrides.into_iter().collect(),
    };
    (wanted, setting)
}
