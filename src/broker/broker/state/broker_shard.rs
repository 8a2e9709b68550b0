//! One shard's part of the broker: its partitions, the image that it shows to clients, and its link
//! to the controller.
//!
//! An *image* is an immutable version of the metadata: topics, partitions, settings and ACLs.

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
use crate::broker::state::deletions::Deletions;
use crate::broker::state::holds::ShardHolds;
use crate::broker::state::leadership::Leaderships;
use crate::broker::state::openings::{Id, Openings};
use crate::broker::state::peers::{Message, Peers};
use crate::broker::state::replicas::Replicas;
use crate::broker::state::replication::Replication;
use crate::broker::state::share_partitions::SharePartitions;
use crate::broker::state::stopping::Stopping;
use crate::config::Tiering;
use crate::config::{MemoryUse, ServerConfig, TopicConfigs};
use crate::coordinator::group::GroupEffect;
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

/// The time after which a request that waits for the controller gets REQUEST_TIMED_OUT.
pub const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(30);

/// The partitions of one topic that are open on this shard, by number.
type OpenPartitions = FxHashMap<PartitionId, Partition>;

/// Carries out what a coordinator has decided, once its records are durable.
pub type OnEffect<F = Effect> = fn(&Rc<BrokerShard>, PartitionId, F);

/// A shard's links to the rest of the broker.
pub struct Links {
    /// The controller's mailbox.
    pub controller: Mailbox<ControllerCommand>,
    /// The channel to the other shards.
    pub channel: Rc<Channel<Message>>,
    /// Calls the service that writes transaction markers.
    pub on_effect: OnEffect,
    /// Calls the service that changes the state of share groups.
    pub on_task: OnEffect<Arc<StateTask>>,
}

/// One shard's part of the broker. It lives on the shard's thread.
pub struct BrokerShard {
    /// The shard's number.
    pub shard: usize,
    /// The state that all shards share.
    pub shared: Arc<Shared>,
    /// The shard's engine.
    pub engine: Engine,
    /// The shard's coordinators.
    pub coordinators: Coordinators,
    /// The share-partitions that the shard leads.
    pub shares: SharePartitions,
    /// Makes calls to the other shards.
    pub peers: Peers,
    /// The follower that copies the shard's replicas from their leaders.
    pub replication: Replication,
    /// The partitions that the shard leads in a cluster.
    pub(super) leaderships: Leaderships,
    /// The shard's partitions whose records wait for consumer groups.
    pub(crate) holds: ShardHolds,
    /// The shard's phase in the server's stop.
    pub stopping: Stopping,
    /// The image that clients see.
    image: RefCell<Arc<Image>>,
    /// The settings, including the changes that were made at run time.
    config: RefCell<Arc<ServerConfig>>,
    partitions: RefCell<FxHashMap<TopicId, OpenPartitions>>,
    controller: Mailbox<ControllerCommand>,
    /// Sends requests to a cluster's controllers.
    pub(crate) controller_calls: ControllerCalls,
    /// Sends requests to a cluster's other brokers.
    pub broker_calls: BrokerCalls,
    is_serving: Cell<bool>,
    began_serving: Notify,
    /// Tells the network layer that the shown image has lost a credential.
    pub(crate) credential_deleted: Notify,
    /// Held while this shard asks for more producer ids.
    asking_for_ids: Mutex<()>,
    /// Limits the rate of the log lines that clients cause.
    complaints: Complaints,
    /// The cache of the clients' quotas.
    pub(crate) limits: RefCell<Limits>,
    /// The cache of the authorizer's decisions.
    pub(crate) decisions: RefCell<Cache>,
    /// The denials that were logged lately.
    pub(crate) denials: RefCell<Denials>,
    /// The fetch sessions.
    pub(crate) sessions: RefCell<Sessions>,
    /// The batches of idempotent producers that were refused before they reached a log.
    pub(crate) sequence_gaps: RefCell<SequenceGaps>,
    /// Memory for the next responses to Produce.
    pub(crate) spare: RefCell<BytesMut>,
    /// The memory budget for the partitions of Fetch requests.
    pub(crate) fetch_memory: FetchMemory,
    /// Has one permit, so that large requests are decoded one at a time.
    pub(crate) large_requests: Semaphore,
    /// The advances of log starts that have yet to be compared with the offsets of groups.
    pub(crate) deletions: Deletions,
    /// Held while the shard's group coordinators apply cuts, so that none applies a cut twice.
    pub(crate) lowering: tokio::sync::Mutex<()>,
    /// Partitions that have yet to be opened.
    pub(crate) openings: Openings,
    /// The replicas that are closed or failed. Only a cluster's member has any.
    pub replicas: Replicas,
    /// The partitions that exist and could not be opened, with the reason.
    unopened: RefCell<BTreeMap<PartitionKey, String>>,
}

impl BrokerShard {
    /// Creates a shard that knows no topic yet.
    pub fn new(
        shard: usize,
        shared: Arc<Shared>,
        engine: Engine,
        Links { controller, channel, on_effect, on_task }: Links,
    ) -> Rc<BrokerShard> {
        let sessions_max = usize_of(u64::from(shared.config.fetch_sessions_max));
        let session_partitions_max =
            shared.config.memory.limit(MemoryUse::SessionPartitions, PARTITIONS_MAX);
        let config = RefCell::new(Arc::new(shared.config.clone()));
        Rc::new_cyclic(|broker| BrokerShard {
            coordinators: Coordinators::new(
                &shared.config,
                &shared.coordinator_memory,
                bind_to_shard(broker.clone(), on_effect),
                on_group_effect(shared.clone(), bind_to_shard(broker.clone(), on_task)),
                min_isr_check(broker.clone()),
            ),
            peers: Peers::new(shard, broker.clone(), channel, &shared.watchdogs),
            replication: Replication::new(&shared.config),
            shares: SharePartitions::new(&shared.config),
            leaderships: Leaderships::default(),
            fetch_memory: FetchMemory::new(
                shared.config.memory.portion(MemoryUse::FetchPartitions),
            ),
            holds: ShardHolds::new(&shared.config.holds),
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
            is_serving: Cell::new(false),
            began_serving: Notify::new(),
            credential_deleted: Notify::new(),
            asking_for_ids: Mutex::default(),
            complaints: Complaints::default(),
            limits: RefCell::default(),
            decisions: RefCell::new(Cache::new(&TopicId::random().0)),
            denials: RefCell::default(),
            sessions: RefCell::new(Sessions::within(sessions_max, session_partitions_max)),
            sequence_gaps: RefCell::default(),
            spare: RefCell::default(),
            large_requests: Semaphore::new(1),
            deletions: Deletions::default(),
            lowering: tokio::sync::Mutex::default(),
            openings: Openings::new(),
            replicas: Replicas::default(),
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
        let (_, newest) = self.openings.images();
        newest
    }

    /// The ACLs of the shown image. Unlike [`Self::image`], this does not write to the reference
    /// count that all shards share.
    pub(crate) fn acls(&self) -> Ref<'_, Acls> {
        Ref::map(self.image.borrow(), |image| image.acls())
    }

    /// The version of the shown image. This does not write to the shared reference count.
    pub(crate) fn image_version(&self) -> u64 {
        self.image.borrow().version
    }

    /// This broker's role for a partition. This does not write to the shared reference count.
    pub(crate) fn role(&self, topic: &Topic, partition: PartitionId) -> Role {
        self.image.borrow().role(topic, partition, self.shared.node)
    }

    /// The name of a partition in Kafka's form. The topic's id stands in for an unknown name.
    pub(crate) fn partition_name(&self, (topic_id, partition): Id) -> String {
        match self.image.borrow().topic_by_id(topic_id) {
            Some(topic) => format!("{}-{partition}", topic.name),
            None => format!("{topic_id}-{partition}"),
        }
    }

    /// The settings as they are now.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.borrow().clone()
    }

    /// Applies settings that were changed at run time.
    pub(crate) fn set_config(&self, config: ServerConfig) {
        self.engine.core().upkeep.reconfigure_cleaner(config.cleaner.share(self.shared.shards));
        if self.shard == 0
            && let Some(tier) = &self.shared.tier
        {
            tier.set_upload_rate(config.tier_options().upload_bytes_per_second);
        }
        *self.config.borrow_mut() = Arc::new(config);
    }

    /// Applies the broker's settings and the topics' configs to every open partition.
    pub(crate) fn reconfigure_all(&self, image: &Image) {
        for topic in image.topics() {
            for partition in topic.partitions() {
                if let Some(open) = self.open_partition(topic.id, partition) {
                    self.reconfigure(&open, topic);
                }
            }
        }
    }

    /// Applies the topic's current configs to a partition.
    pub(crate) fn reconfigure(&self, partition: &Partition, topic: &Topic) {
        let config = self.config_of(topic);
        if partition.config() != config {
            partition.reconfigure(config);
        }
        self.follow_tiering(partition, topic);
    }

    /// Tells the partition's log how its topic uses the bucket.
    pub(crate) fn follow_tiering(&self, partition: &Partition, topic: &Topic) {
        let tiering = TopicConfigs::new(&self.config()).tiering(&topic.overrides);
        let usage = match tiering {
            _ if topic.name.is_internal() => RemoteUse::Off,
            Tiering::On(_) if self.shared.tier.is_some() => RemoteUse::Uploading,
            Tiering::On(_) | Tiering::ReadOnly => RemoteUse::ReadOnly,
            Tiering::Off | Tiering::Deleted => RemoteUse::Off,
        };
        if partition.cell().log().remote_use() != usage {
            partition.change_remote(|log| log.set_remote_use(usage));
        }
        let local_limit = match tiering {
            Tiering::On(retention) if usage == RemoteUse::Uploading => retention.bytes,
            _ => None,
        };
        partition.set_local_limit(local_limit);
    }

    /// The config of a topic's logs: the broker's defaults with the topic's overrides.
    pub(crate) fn config_of(&self, topic: &Topic) -> LogConfig {
        let config = TopicConfigs::new(&self.config()).resolve(&topic.overrides);
        protect(&topic.name, config)
    }

    /// The milliseconds since the broker started. They serve as a monotonic clock.
    pub(crate) fn uptime_ms(&self) -> u64 {
        u64::try_from(self.shared.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Loads and unloads coordinators to match the shown image and the open partitions.
    pub(crate) fn update_coordinators(&self) {
        let config = &self.config();
        let node = self.shared.node;
        let image = self.image();
        let open_partition = |topic, number| self.open_partition(topic, number);
        self.coordinators.follow(config, node, &image, open_partition);
    }

    /// Waits until all shards know the topics.
    pub async fn served(&self) {
        while !self.is_serving.get() {
            self.began_serving.notified().await;
        }
    }

    /// Begins to serve clients.
    pub fn serve(&self) {
        self.is_serving.set(true);
        self.began_serving.notify_waiters();
    }

    /// Whether clients are served.
    pub fn is_serving(&self) -> bool {
        self.is_serving.get()
    }

    /// Makes this the image that clients see.
    pub(crate) fn show(&self, image: Arc<Image>) {
        *self.image.borrow_mut() = image;
    }

    /// Returns a partition if it is open on this shard. This opens nothing.
    pub(crate) fn open_partition(&self, topic: TopicId, number: PartitionId) -> Option<Partition> {
        self.partitions.borrow().get(&topic)?.get(&number).cloned()
    }

    /// Wakes a partition in the fetch sessions that have parked it because it had no news.
    pub(crate) fn notify_subscribers(&self, (topic, number): Id) {
        if let Some(partition) = self.open_partition(topic, number) {
            partition.notify_subscribers();
        }
    }

    /// The partitions of a topic that are open on this shard.
    pub(crate) fn open_partitions(&self, topic: TopicId) -> Option<Ref<'_, OpenPartitions>> {
        Ref::filter_map(self.partitions.borrow(), |by_topic| by_topic.get(&topic)).ok()
    }

    /// Prefetches memory for the next two appends. Each is given by its partition and its size.
    pub(crate) fn prefetch(&self, mut appends: impl Iterator<Item = (Id, usize)>) {
        let partitions = self.partitions.borrow();
        let find = |(topic, number): Id| partitions.get(&topic)?.get(&number);

        let Some((next, bytes)) = appends.next() else { return };
        if let Some(partition) = find(next) {
            partition.prefetch_tail(bytes);
        }

        let Some((after_next, _)) = appends.next() else { return };
        if let Some(partition) = find(after_next) {
            partition.prefetch();
        }
    }

    /// Adds an open partition, so that clients find it.
    pub(crate) fn keep(&self, topic: TopicId, number: PartitionId, partition: Partition) {
        self.partitions.borrow_mut().entry(topic).or_default().insert(number, partition);
    }

    /// Remembers whether a partition could be opened. A success clears an earlier failure, because
    /// a new topic may have the name of one that could not be opened.
    pub(crate) fn note_opening(&self, key: &PartitionKey, failure: Option<&String>) {
        let mut unopened = self.unopened.borrow_mut();
        match failure {
            Some(reason) => unopened.insert(key.clone(), reason.clone()),
            None => unopened.remove(key),
        };
    }

    /// The reason why an existing partition could not be opened, or `None` if it has not failed.
    pub(crate) fn unopened(&self, key: &PartitionKey) -> Option<String> {
        self.unopened.borrow().get(key).cloned()
    }

    /// Takes a topic's partitions out, so that clients no longer find them.
    pub(crate) fn take(&self, topic: TopicId) -> impl Iterator<Item = (PartitionId, Partition)> {
        self.partitions.borrow_mut().remove(&topic).into_iter().flatten()
    }

    /// Takes one partition out, so that clients no longer find it.
    pub(crate) fn take_one(&self, (topic, number): Id) -> Option<Partition> {
        let mut partitions = self.partitions.borrow_mut();
        let of_topic = partitions.get_mut(&topic)?;
        let partition = of_topic.remove(&number);
        if of_topic.is_empty() {
            partitions.remove(&topic);
        }
        partition
    }

    /// The topic that a request names.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION or UNKNOWN_TOPIC_ID. While the broker is starting the error is
    /// NOT_LEADER_OR_FOLLOWER, so that the client asks again.
    pub fn topic(&self, key: &TopicKey) -> Result<Arc<Topic>, ErrorCode> {
        if !self.is_serving.get() {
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

    /// Asks the controller to create topics. Returns an outcome for each, in the same order.
    pub async fn create_topics(&self, topics: Vec<NewTopic>) -> Vec<Result<Arc<Topic>, Refusal>> {
        let count = topics.len();
        let command = |response| ControllerCommand::CreateTopics { topics, response };
        self.ask_controller(command).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller to delete topics. Returns an outcome for each, in the same order.
    pub async fn delete_topics(
        &self,
        topics: Vec<TopicId>,
        author: Author,
    ) -> Vec<Result<(), Refusal>> {
        let count = topics.len();
        let command = |response| ControllerCommand::DeleteTopics { topics, author, response };
        self.ask_controller(command).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller to make changes, or with `is_trial` only to validate them. Returns an
    /// outcome for each, in the same order.
    pub async fn change(&self, changes: Vec<Decide>, is_trial: bool) -> Vec<Result<(), Refusal>> {
        let count = changes.len();
        if count == 0 {
            return Vec::new();
        }
        let command = |response| ControllerCommand::Change { changes, is_trial, response };
        self.ask_controller(command).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller for one change, and returns the value that `decide` has computed along
    /// with the change's records.
    pub(crate) async fn change_and_tell<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&Image) -> Result<(Vec<MetadataRecord>, T), Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let (sender, receiver) = oneshot::channel();
        let change = move |image: &Image| {
            let (records, value) = decide(image)?;
            drop(sender.send(value));
            Ok(records)
        };

        let is_trial = false;
        let mut outcomes = self.change(vec![Box::new(change)], is_trial).await;
        outcomes.remove(0)?;
        Ok(receiver.await.expect("what was made was decided"))
    }

    /// Asks the controller to write the checkpoint files, and waits until they are durable.
    pub(crate) async fn checkpoint(&self) -> Result<(), Refusal> {
        self.ask_controller(|response| ControllerCommand::Checkpoint { response }).await?
    }

    /// Keeps the controller from changing anything until the returned sender is dropped.
    pub(crate) async fn freeze_controller(&self) -> Result<oneshot::Sender<()>, Refusal> {
        self.ask_controller(|response| ControllerCommand::Freeze { response }).await
    }

    /// Returns a producer id that has never been given out.
    ///
    /// # Errors
    /// The current block of ids is used up, and the controller can't reserve another.
    pub async fn new_producer_id(&self) -> Result<ProducerId, Refusal> {
        let deadline = tokio::time::Instant::now() + PRODUCER_ID_WAIT_MAX;
        let _guard = self.asking_for_ids.lock().await;
        loop {
            if let Some(id) = self.take_producer_id() {
                return Ok(id);
            }
            // If two shards ask at once, the block that arrives later replaces the other.
            let new_block = self.more_producer_ids(deadline).await?;
            *self.shared.producer_ids.lock().expect("nobody panics with it") = new_block;
        }
    }

    /// Takes the next id of the current block, unless the block is used up.
    fn take_producer_id(&self) -> Option<ProducerId> {
        let mut block = self.shared.producer_ids.lock().expect("nobody panics with it");
        if block.end <= block.next {
            return None;
        }
        let id = block.next;
        block.next += 1;

        if let Some(cluster) = &self.shared.cluster
            && block.end - block.next == PRODUCER_IDS_LOW
        {
            self.controller_calls.allocate_ahead(cluster, self.shared.node);
        }
        Some(ProducerId(id))
    }

    async fn more_producer_ids(
        &self,
        deadline: tokio::time::Instant,
    ) -> Result<ProducerIdBlock, Refusal> {
        let Some(cluster) = self.shared.cluster.as_deref() else {
            let command = |response| ControllerCommand::ProducerIds { response };
            return self.ask_controller(command).await?;
        };
        let node = self.shared.node;
        // The future is boxed, because it is large and every request's future would contain it.
        Box::pin(self.controller_calls.allocate_producer_ids(cluster, node, deadline)).await
    }

    /// Logs a line about a client's fault, unless too many such lines have been logged lately.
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

    /// Logs, at most once a minute, a line about something that correct clients do repeatedly.
    pub fn log_once_a_minute(&self, line: impl FnOnce() -> String) {
        self.complaints.write_rarely(Instant::now(), line);
    }

    /// Sends a command to the controller, and waits for the response. `new_command` builds the
    /// command around the sender of that response.
    async fn ask_controller<T>(
        &self,
        new_command: impl FnOnce(oneshot::Sender<T>) -> ControllerCommand,
    ) -> Result<T, Refusal> {
        let (sender, receiver) = oneshot::channel();
        let command = new_command(sender);

        // A block of producer ids needs only shard 0, where the controller runs.
        let is_for_ids = matches!(command, ControllerCommand::ProducerIds { .. });
        let mut needed_shards = if is_for_ids { 0..1 } else { 0..self.shared.shards };
        if let Some(shard) = needed_shards.find(|&shard| self.peers.is_unresponsive(shard)) {
            let message = format!("shard {shard} doesn't answer; nothing was changed");
            return Err(Refusal::new(ErrorCode::RequestTimedOut, message));
        }

        let stopping =
            || Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is being stopped");
        self.controller.send(command).await.map_err(|_| stopping())?;
        match tokio::time::timeout(CONTROLLER_WAIT_MAX, receiver).await {
            Ok(response) => response.map_err(|_| stopping()),
            Err(_) => Err(Refusal::new(
                ErrorCode::RequestTimedOut,
                "the controller is busy; the change may still be made",
            )),
        }
    }
}

/// Returns a callback that calls `on_effect` with the shard, as long as the shard exists.
fn bind_to_shard<F>(broker: Weak<BrokerShard>, on_effect: OnEffect<F>) -> impl Fn(PartitionId, F) {
    move |partition, effect| {
        if let Some(broker) = broker.upgrade() {
            on_effect(&broker, partition, effect);
        }
    }
}

/// Returns the callback that carries out the effects of group coordinators.
fn on_group_effect(
    shared: Arc<Shared>,
    on_task: impl Fn(PartitionId, Arc<StateTask>),
) -> impl Fn(PartitionId, GroupEffect) {
    move |partition, effect| match effect {
        GroupEffect::Task(task) => on_task(partition, task),
        GroupEffect::Removed(removal) => shared.unread.forget_removed(&removal),
    }
}

/// Returns a callback that says whether a partition has `min.insync.replicas` in its ISR.
fn min_isr_check(broker: Weak<BrokerShard>) -> impl Fn(TopicId, PartitionId) -> bool {
    move |topic, number| {
        let Some(broker) = broker.upgrade() else { return false };
        broker.check_min_isr(broker.location_of(topic, number)).is_ok()
    }
}
