//! Topics that are created because a client asks for them, or for a coordinator. As in Kafka the
//! client is not kept waiting: it asks again.
//!
//! An internal topic is created once for the whole cluster, and its replication factor is a setting
//! of brokers that the metadata log doesn't have. Unless this node's settings give it, the topic is
//! left to another broker, which is asked for a coordinator to that end.

use std::rc::Rc;
use std::time::Duration;

use super::forwarding::{self, Requester};
use crate::broker::config::ClusterConfig;
use crate::broker::coordinators::Kind;
use crate::broker::state::BrokerShard;
use crate::client::{ConnectionOptions, Peer, join_address};
use crate::format::kraft::BrokerRegistration;
use crate::format::names::TopicName;
use crate::shard::runtime;
use crate::units::{u64_of, usize_of};
use crate::wire::cluster::{CreateTopics, CreatedTopic, FindCoordinator, OnBehalf, WantedTopic};
use crate::wire::error::ErrorCode;

/// Topics that one shard is creating at a time. Clients ask again for the others.
pub const CREATING_MAX: usize = 1_000;

/// The internal topic of share groups, which only Apache Kafka's brokers can shape.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// The time before a topic is asked for again. It also ends a request that goes round between
/// brokers which all leave an internal topic to another.
const PAUSE: Duration = Duration::from_secs(1);

const CONTROLLER_TIMEOUT_MS: i32 = 30_000;
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// Begins to create ordinary topics, with the rights of the client that has asked for them.
pub fn create(broker: &Rc<BrokerShard>, requester: Requester, names: Vec<TopicName>) {
    begin(broker, names, async move |broker, names| {
        let settings = config(broker).new_topics;
        let topics = Vec::from_iter(names.iter().map(|name| WantedTopic {
            name: name.to_string(),
            partitions: settings.partitions.unwrap_or(-1),
            replication_factor: settings.replication_factor.unwrap_or(-1),
            configs: Vec::new(),
        }));
        let request = CreateTopics { topics: &topics, timeout_ms: CONTROLLER_TIMEOUT_MS };
        let request = OnBehalf { request, origin: requester.origin() };
        let answer = forwarding::call(broker, &request).await.map_err(|it| it.message)?;
        first_failure(&answer.map_err(|code| forwarding::refused(code).message)?)
    });
}

/// Begins to create an internal topic, with this broker's rights.
pub fn create_internal(broker: &Rc<BrokerShard>, name: TopicName) {
    begin(broker, vec![name], async |broker, names| {
        let Some(topic) = configured(broker, &names[0]) else {
            return ask_another_broker(broker, &names[0]).await;
        };
        let request = CreateTopics { topics: &[topic], timeout_ms: CONTROLLER_TIMEOUT_MS };
        first_failure(&forwarding::call(broker, &request).await.map_err(|it| it.message)?)
    });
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
            broker.mention(|| format!("automatic creation of a topic failed: {why}"));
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

fn first_failure(topics: &[CreatedTopic]) -> Result<(), String> {
    // Of two brokers that ask for one new topic at a time, one finds it made.
    let is_made = |code| matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists);
    let failed = topics.iter().find(|it| !is_made(it.error));
    failed.map_or(Ok(()), |it| Err(format!("{}: {}: {}", it.name, it.error, it.message)))
}

/// An internal topic by this node's settings; `None` if they don't give its replication factor.
fn configured(broker: &BrokerShard, name: &TopicName) -> Option<WantedTopic> {
    let mut kinds = [Kind::Groups, Kind::Transactions].into_iter();
    let kind = kinds.find(|it| it.topic_name() == name.as_str())?;
    let mut topic = kind.new_topic(&broker.shared.config.coordinators);
    let settings = config(broker).new_topics;
    let replication_factor = match kind {
        Kind::Groups => settings.offsets_replication_factor,
        Kind::Transactions => {
            let min_isr = settings.transactions_min_isr.to_string();
            topic.overrides.insert("min.insync.replicas".to_owned(), min_isr);
            settings.transactions_replication_factor
        }
    };
    Some(WantedTopic {
        name: name.to_string(),
        partitions: i32::try_from(topic.partitions).ok()?,
        replication_factor,
        configs: topic.overrides.into_iter().collect(),
    })
}

async fn ask_another_broker(broker: &BrokerShard, name: &TopicName) -> Result<(), String> {
    let failed = |why: String| format!("{name} is left to another broker, but {why}");
    let by_key_type =
        [Kind::Groups.topic_name(), Kind::Transactions.topic_name(), SHARE_GROUP_STATE];
    let key_type = (0..).zip(by_key_type).find(|it| it.1 == name.as_str());
    let request = FindCoordinator { key_type: key_type.expect("it is an internal topic").0 };
    let address = another_address(broker).ok_or_else(|| failed("none is running".to_owned()))?;
    let security = &broker.shared.cluster.as_ref().expect("it is a member").to_brokers;
    let options = ConnectionOptions { connect_timeout: BROKER_TIMEOUT, ..Default::default() };
    let asked = async {
        Peer::open(&address, &options, security).await?.call(&request, BROKER_TIMEOUT).await
    };
    match asked.await.map_err(|it| failed(it.to_string()))? {
        ErrorCode::None | ErrorCode::CoordinatorNotAvailable => Ok(()),
        code => Err(failed(format!(
            "{address} answers {code}; give this node the topic's replication factor"
        ))),
    }
}

/// The other unfenced brokers take turns. Cordoned ones come last: they may be this program.
fn another_address(broker: &BrokerShard) -> Option<String> {
    let (image, listener) = (broker.image(), &config(broker).inter_broker_listener);
    let is_other = |it: &&BrokerRegistration| !it.is_fenced && it.id != broker.shared.node;
    let mut others = Vec::from_iter(image.brokers().filter(is_other));
    if !others.iter().all(|it| it.is_cordoned()) {
        others.retain(|it| !it.is_cordoned());
    }
    let turn = broker.shared.started.elapsed().as_secs().checked_rem(u64_of(others.len()))?;
    let endpoint = others[usize_of(turn)].endpoint(listener)?;
    Some(join_address(&endpoint.host, endpoint.port.into()))
}
