//! One shard's share of the broker: its partitions, the image that clients are shown, the way to
//! the controller.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use rustc_hash::FxHashMap;
use tokio::sync::{Mutex, Notify, Semaphore, oneshot};

use crate::broker::authorization::audit::{Author, Denials};
use crate::broker::authorization::cache::Cache;
use crate::broker::clients::fetch_memory::FetchMemory;
use crate::broker::clients::quota::Limits;
use crate::broker::clients::sequence_gaps::SequenceGaps;
use crate::broker::clients::sessions::{PARTITIONS_MAX, Sessions};
use crate::broker::coordinators::{Coordinators, protect};
use crate::broker::files::directory::PartitionKey;
use crate::broker::metadata::acls::Acls;
use crate::broker::metadata::errors::{Complaints, Refusal};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::new_topics::NewTopic;
use crate::broker::metadata::registration::Role;
use crate::broker::state::Shared;
use crate::broker::state::broker_calls::BrokerCalls;
use crate::broker::state::commands::{ControllerCommand, Decide, ProducerIdBlock};
use crate::broker::state::controller_calls::{
    ControllerCalls, PRODUCER_ID_WAIT_MAX, PRODUCER_IDS_LOW,
};
use crate::broker::state::leadership::Leaderships;
use crate::broker::state::openings::{Id, Openings};
use crate::broker::state::peers::{Message, Peers};
use crate::broker::state::replicas::Replicas;
use crate::broker::state::replication::Replication;
use crate::broker::state::share_partitions::SharePartitions;
use crate::broker::state::stopping::Stopping;
use crate::config::Tiering;
use crate::config::{MemoryUse, ServerConfig, TopicConfigs};
use crate::coordinator::group::share::StateTask;
use crate::coordinator::transactions::Effect;
use crate::format::kraft::MetadataRecord;
use crate::internals::{EngineInternals, PartitionInternals};
use crate::log::LogConfig;
use crate::log::RemoteUse;
use crate::shard::{Channel, Engine, Mailbox, Partition};
use crate::units::{PartitionId, ProducerId, TopicId, usize_of};
use crate::wire::error::ErrorCode;
use crate::wire::text::InvalidIds;
use crate::wire::topics::TopicKey;

/// How long a request waits for the controller before it says REQUEST_TIMED_OUT.
pub const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(30);

/// The partitions of one topic that are open on this shard, by number.
type Own = FxHashMap<PartitionId, Partition>;

/// Carries out what a coordinator has decided, once its records are durable.
pub type OnEffect<F = Effect> = fn(&Rc<BrokerShard>, PartitionId, F);

/// How a shard reaches the rest of the broker.
pub struct Links {
    /// To the controller.
    pub controller: Mailbox<ControllerCommand>,
    /// To the other shards.
    pub channel: Rc<Channel<Message>>,
    /// To the service that writes transaction markers.
    pub on_effect: OnEffect,
    /// To the service that changes the state of share groups.
    pub on_task: OnEffect<Arc<StateTask>>,
}

/// One shard's share of the broker; lives on the shard's thread.
pub struct BrokerShard {
    /// Which shard this is.
    pub shard: usize,
    /// What all shards know.
    pub shared: Arc<Shared>,
    /// The shard's engine.
    pub engine: Engine,
    /// The shard's coordinators.
    pub coordinators: Coordinators,
    /// The share-partitions that it leads.
    pub shares: SharePartitions,
    /// The way to the other shards.
    pub peers: Peers,
    /// How the shard's replicas follow their leaders.
    pub replication: Replication,
    /// The partitions that it leads in a cluster.
    pub(super) leaderships: Leaderships,
    /// How far the stop has come.
    pub stopping: Stopping,
    image: RefCell<Arc<Image>>,
    /// The settings with what was changed at run time.
    config: RefCell<Arc<ServerConfig>>,
    partitions: RefCell<FxHashMap<TopicId, Own>>,
    controller: Mailbox<ControllerCommand>,
    /// The way to a cluster's controllers.
    pub(crate) controller_calls: ControllerCalls,
    /// The way to its other brokers.
    pub broker_calls: BrokerCalls,
    serving: Cell<bool>,
    told_serving: Notify,
    /// Held while this shard asks for more producer ids.
    asking_for_ids: Mutex<()>,
    complaints: Complaints,
    /// Which clients have a quota.
    pub(crate) limits: RefCell<Limits>,
    /// What the authorizer has decided.
    pub(crate) decisions: RefCell<Cache>,
    /// Which denials were logged lately.
    pub(crate) denials: RefCell<Denials>,
    /// What clients fetch.
    pub(crate) sessions: RefCell<Sessions>,
    /// The batches that its partitions have refused.
    pub(crate) sequence_gaps: RefCell<SequenceGaps>,
    /// Memory for the next responses to Produce.
    pub(crate) spare: RefCell<BytesMut>,
    /// Room for the partitions of Fetch requests.
    pub(crate) fetch_memory: FetchMemory,
    /// The turn of large requests.
    pub(crate) large_requests: Semaphore,
    /// Partitions that have yet to be opened.
    pub(crate) openings: Openings,
    /// In a cluster: the replicas that are closed or failed.
    pub replicas: Replicas,
    /// Held while durable points of this shard are written.
    pub(crate) checkpoint_writes: Mutex<()>,
    /// Partitions that are there and could not be opened, with the reason.
    unopened: RefCell<BTreeMap<PartitionKey, String>>,
}

impl BrokerShard {
    /// A shard that knows no topic yet.
    pub fn new(
        shard: usize,
        shared: Arc<Shared>,
        engine: Engine,
        Links { controller, channel, on_effect, on_task }: Links,
    ) -> Rc<BrokerShard> {
        let slots = usize_of(u64::from(shared.config.fetch_sessions_max));
        let partitions = shared.config.memory.limit(MemoryUse::SessionPartitions, PARTITIONS_MAX);
        let config = RefCell::new(Arc::new(shared.config.clone()));
        Rc::new_cyclic(|broker| BrokerShard {
            coordinators: Coordinators::new(
                &shared.config,
                &shared.coordinator_memory,
                bind(broker.clone(), on_effect),
                bind(broker.clone(), on_task),
                has_min_isr(broker.clone()),
            ),
            peers: Peers::new(shard, broker.clone(), channel, &shared.watchdogs),
            replication: Replication::new(&shared.config),
            shares: SharePartitions::new(&shared.config),
            leaderships: Leaderships::default(),
            fetch_memory: FetchMemory::new(
                shared.config.memory.portion(MemoryUse::FetchPartitions),
            ),
            stopping: Stopping::default(),
            shard,
            config,
            shared,
            engine,
            image: RefCell::default(),
            partitions: RefCell::default(),
            controller,
            controller_calls: ControllerCalls::default(),
            broker_calls: BrokerCalls::default(),
            serving: Cell::new(false),
            told_serving: Notify::new(),
            asking_for_ids: Mutex::default(),
            complaints: Complaints::default(),
            limits: RefCell::default(),
            decisions: RefCell::new(Cache::new(&TopicId::random().0)),
            denials: RefCell::default(),
            sessions: RefCell::new(Sessions::within(slots, partitions)),
            sequence_gaps: RefCell::default(),
            spare: RefCell::default(),
            large_requests: Semaphore::new(1),
            openings: Openings::new(),
            replicas: Replicas::default(),
            checkpoint_writes: Mutex::default(),
            unopened: RefCell::default(),
        })
    }

    /// The image that clients see now.
    pub fn image(&self) -> Arc<Image> {
        self.image.borrow().clone()
    }

    /// The newest image that any shard may show. All shards prepare an image before one shows it,
    /// so this image explains another shard's refusal even if this shard still shows the last one.
    pub(crate) fn newest_image(&self) -> Arc<Image> {
        self.openings.images().1
    }

    /// The shown image's ACLs, without a write to the reference count that all shards share.
    pub(crate) fn acls(&self) -> Ref<'_, Acls> {
        Ref::map(self.image.borrow(), |image| image.acls())
    }

    /// The shown image's version, without such a write.
    pub(crate) fn image_version(&self) -> u64 {
        self.image.borrow().version
    }

    /// What this broker is for a partition, without such a write either.
    pub(crate) fn role(&self, topic: &Topic, partition: PartitionId) -> Role {
        self.image.borrow().role(topic, partition, self.shared.node)
    }

    /// A partition as Kafka names it.
    pub(crate) fn partition_name(&self, (topic, partition): Id) -> String {
        match self.image.borrow().topic_by_id(topic) {
            Some(known) => format!("{}-{partition}", known.name),
            None => format!("{topic}-{partition}"),
        }
    }

    /// The settings as they are now.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.borrow().clone()
    }

    /// Settings that were changed at run time take effect.
    pub(crate) fn set_config(&self, config: ServerConfig) {
        self.engine.core().reconfigure_cleaner(config.cleaner.share(self.shared.shards));
        if self.shard == 0
            && let Some(tier) = &self.shared.tier
        {
            tier.set_upload_rate(config.tier_options().upload_bytes_per_second);
        }
        *self.config.borrow_mut() = Arc::new(config);
    }

    /// The partition goes by the topic's configs from now on.
    pub(crate) fn reconfigure(&self, partition: &Partition, topic: &Topic) {
        let config = self.config_of(topic);
        if partition.config() != config {
            partition.reconfigure(config);
        }
        self.follow_tiering(partition, topic);
    }

    /// Tells the partition's log how its topic uses the bucket.
    pub(crate) fn follow_tiering(&self, partition: &Partition, topic: &Topic) {
        let usage = match TopicConfigs::new(&self.config()).tiering(&topic.overrides) {
            _ if topic.name.is_internal() => RemoteUse::Off,
            Tiering::On(_) if self.shared.tier.is_some() => RemoteUse::Uploading,
            Tiering::On(_) | Tiering::ReadOnly => RemoteUse::ReadOnly,
            Tiering::Off | Tiering::Deleted => RemoteUse::Off,
        };
        if partition.cell().log().remote_use() != usage {
            partition.change_remote(|log| log.set_remote_use(usage));
        }
    }

    pub(crate) fn config_of(&self, topic: &Topic) -> LogConfig {
        protect(&topic.name, TopicConfigs::new(&self.config()).resolve(&topic.overrides))
    }

    /// Milliseconds since the broker started, for what is only compared.
    pub(crate) fn uptime_ms(&self) -> u64 {
        u64::try_from(self.shared.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Has the coordinators follow the image that is shown and the partitions that are open.
    pub(crate) fn update_coordinators(&self) {
        let config = &self.config();
        let node = self.shared.node;
        let image = self.image();
        self.coordinators
            .follow(config, node, &image, |topic, number| self.open_partition(topic, number));
    }

    /// Waits until all shards know the topics.
    pub async fn served(&self) {
        while !self.serving.get() {
            self.told_serving.notified().await;
        }
    }

    /// Clients may come.
    pub fn serve(&self) {
        self.serving.set(true);
        self.told_serving.notify_waiters();
    }

    /// Whether clients are served.
    pub fn is_serving(&self) -> bool {
        self.serving.get()
    }

    /// Clients see this image from here on.
    pub(crate) fn show(&self, image: Arc<Image>) {
        *self.image.borrow_mut() = image;
    }

    /// A partition that is open on this shard.
    pub(crate) fn open_partition(&self, topic: TopicId, number: PartitionId) -> Option<Partition> {
        self.partitions.borrow().get(&topic)?.get(&number).cloned()
    }

    /// Wakes a partition in the fetch sessions that have parked it.
    pub(crate) fn notify_subscribers(&self, (topic, number): Id) {
        if let Some(partition) = self.open_partition(topic, number) {
            partition.notify_subscribers();
        }
    }

    /// The partitions of a topic that are open on this shard.
    pub(crate) fn open_partitions(&self, topic: TopicId) -> Option<Ref<'_, Own>> {
        Ref::filter_map(self.partitions.borrow(), |it| it.get(&topic)).ok()
    }

    /// Prefetches for the next two appends, each given by its partition and its size.
    pub(crate) fn prefetch(&self, next: impl Iterator<Item = (Id, usize)>) {
        let partitions = self.partitions.borrow();
        for (((topic, number), bytes), is_next) in next.zip([true, false]) {
            match partitions.get(&topic).and_then(|own| own.get(&number)) {
                Some(partition) if is_next => partition.prefetch_tail(bytes),
                Some(partition) => partition.prefetch(),
                None => {}
            }
        }
    }

    /// Clients find the partition from here on.
    pub(crate) fn keep(&self, topic: TopicId, number: PartitionId, partition: Partition) {
        self.partitions.borrow_mut().entry(topic).or_default().insert(number, partition);
    }

    /// Remembers whether a partition could be opened; a later topic may have the name of one that
    /// could not.
    pub(crate) fn note_opening(&self, key: &PartitionKey, failure: Option<&String>) {
        let mut unopened = self.unopened.borrow_mut();
        match failure {
            Some(reason) => unopened.insert(key.clone(), reason.clone()),
            None => unopened.remove(key),
        };
    }

    /// Why a partition that is there could not be opened; `None` when it could.
    pub(crate) fn unopened(&self, key: &PartitionKey) -> Option<String> {
        self.unopened.borrow().get(key).cloned()
    }

    /// Takes a topic's partitions out: clients no longer find them.
    pub(crate) fn take(&self, topic: TopicId) -> impl Iterator<Item = (PartitionId, Partition)> {
        self.partitions.borrow_mut().remove(&topic).into_iter().flatten()
    }

    /// Takes one partition out, so that clients no longer find it.
    pub(crate) fn take_one(&self, (topic, number): Id) -> Option<Partition> {
        let mut partitions = self.partitions.borrow_mut();
        let own = partitions.get_mut(&topic)?;
        let taken = own.remove(&number);
        if own.is_empty() {
            partitions.remove(&topic);
        }
        taken
    }

    /// The topic that a request names.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION or UNKNOWN_TOPIC_ID; NOT_LEADER_OR_FOLLOWER while the broker is
    /// starting, so that the client asks again.
    pub fn topic(&self, key: &TopicKey) -> Result<Arc<Topic>, ErrorCode> {
        if !self.serving.get() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let image = self.image.borrow();
        match key {
            TopicKey::Name(name) => {
                image.topic(name.as_str()).cloned().ok_or(ErrorCode::UnknownTopicOrPartition)
            }
            TopicKey::Id(id) => image.topic_by_id(*id).cloned().ok_or(ErrorCode::UnknownTopicId),
        }
    }

    /// Asks the controller for topics; every one is answered.
    pub async fn create_topics(&self, topics: Vec<NewTopic>) -> Vec<Result<Arc<Topic>, Refusal>> {
        let count = topics.len();
        let order = |response| ControllerCommand::CreateTopics { topics, response };
        self.ask(order).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller to delete topics; every one is answered.
    pub async fn delete_topics(
        &self,
        topics: Vec<TopicId>,
        author: Author,
    ) -> Vec<Result<(), Refusal>> {
        let count = topics.len();
        let order = |response| ControllerCommand::DeleteTopics { topics, author, response };
        self.ask(order).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller for changes, or only whether they could be made; every one is answered.
    pub async fn change(&self, changes: Vec<Decide>, is_trial: bool) -> Vec<Result<(), Refusal>> {
        let count = changes.len();
        if count == 0 {
            return Vec::new();
        }
        let order = |response| ControllerCommand::Change { changes, is_trial, response };
        self.ask(order).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller for one change, whose decision has something to tell beside its records.
    pub(crate) async fn change_and_tell<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&Image) -> Result<(Vec<MetadataRecord>, T), Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let (tell, told) = oneshot::channel();
        let change = move |image: &Image| {
            let (records, outcome) = decide(image)?;
            drop(tell.send(outcome));
            Ok(records)
        };
        self.change(vec![Box::new(change)], false).await.remove(0)?;
        Ok(told.await.expect("what was made was decided"))
    }

    /// Has the checkpoint files written, and waits until they are durable.
    pub(crate) async fn checkpoint(&self) -> Result<(), Refusal> {
        self.ask(|response| ControllerCommand::Checkpoint { response }).await?
    }

    /// Has the controller change nothing until the result is dropped.
    pub(crate) async fn hold_controller(&self) -> Result<oneshot::Sender<()>, Refusal> {
        self.ask(|response| ControllerCommand::Hold { response }).await
    }

    /// A producer id that nobody has had.
    ///
    /// # Errors
    /// When the controller can't reserve more.
    pub async fn new_producer_id(&self) -> Result<ProducerId, Refusal> {
        let deadline = tokio::time::Instant::now() + PRODUCER_ID_WAIT_MAX;
        let _alone = self.asking_for_ids.lock().await;
        let at_hand = || self.shared.producer_ids.lock().expect("nobody panics with it");
        let mut block = loop {
            if let Some(block) = Some(at_hand()).filter(|it| it.next < it.end) {
                break block;
            }
            // Of two shards that ask at once, the later one's block stays.
            let fresh = self.more_producer_ids(deadline).await?;
            *at_hand() = fresh;
        };
        let id = block.next;
        block.next += 1;
        if let Some(cluster) = &self.shared.cluster
            && block.end - block.next == PRODUCER_IDS_LOW
        {
            self.controller_calls.allocate_ahead(cluster, self.shared.node);
        }
        Ok(ProducerId(id))
    }

    async fn more_producer_ids(
        &self,
        deadline: tokio::time::Instant,
    ) -> Result<ProducerIdBlock, Refusal> {
        let Some(cluster) = self.shared.cluster.as_deref() else {
            return self.ask(|response| ControllerCommand::ProducerIds { response }).await?;
        };
        // Boxed, since the state of a call is large and every request's future would carry it.
        let node = self.shared.node;
        Box::pin(self.controller_calls.allocate_producer_ids(cluster, node, deadline)).await
    }

    /// Writes a line about a client's fault, within the limit.
    pub fn log_client_fault(&self, line: impl FnOnce() -> String) {
        self.complaints.write(Instant::now(), line);
    }

    /// Says what becomes of a group id or transactional id that is not UTF-8.
    pub fn invalid_ids(&self) -> InvalidIds {
        if self.shared.config.authorizer.is_some() {
            InvalidIds::Refuse
        } else {
            InvalidIds::Replace
        }
    }

    /// Warns of a lasting condition that the operator has to end, once a minute.
    #[track_caller]
    pub fn warn_rarely(&self, line: impl Fn() -> String) {
        self.complaints.warn_rarely(Instant::now(), &line);
    }

    /// Writes a line about what clients do again and again in good faith, once a minute.
    pub fn log_once_a_minute(&self, line: impl FnOnce() -> String) {
        self.complaints.write_rarely(Instant::now(), line);
    }

    async fn ask<T>(
        &self,
        order: impl FnOnce(oneshot::Sender<T>) -> ControllerCommand,
    ) -> Result<T, Refusal> {
        let (response, answered) = oneshot::channel();
        let stopping =
            || Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is being stopped");
        let order = order(response);
        let needed = if matches!(order, ControllerCommand::ProducerIds { .. }) {
            1
        } else {
            self.shared.shards
        };
        if let Some(shard) = (0..needed).find(|it| self.peers.is_unresponsive(*it)) {
            let message = format!("shard {shard} doesn't answer; nothing was changed");
            return Err(Refusal::new(ErrorCode::RequestTimedOut, message));
        }
        self.controller.send(order).await.map_err(|_| stopping())?;
        match tokio::time::timeout(CONTROLLER_WAIT_MAX, answered).await {
            Ok(response) => response.map_err(|_| stopping()),
            Err(_) => Err(Refusal::new(
                ErrorCode::RequestTimedOut,
                "the controller is busy; the change may still be made",
            )),
        }
    }
}

fn bind<F>(broker: Weak<BrokerShard>, on_effect: OnEffect<F>) -> impl Fn(PartitionId, F) {
    move |partition, effect| {
        if let Some(broker) = broker.upgrade() {
            on_effect(&broker, partition, effect);
        }
    }
}

fn has_min_isr(broker: Weak<BrokerShard>) -> impl Fn(TopicId, PartitionId) -> bool {
    move |topic, number| {
        broker.upgrade().is_some_and(|it| it.check_min_isr(it.location_of(topic, number)).is_ok())
    }
}
