//! One shard's share of the broker: its partitions, the image that clients are shown, the way to
//! the controller.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use rustc_hash::FxHashMap;
use tokio::sync::{Mutex, Notify, Semaphore, oneshot};

use crate::broker::authorization::audit::Denials;
use crate::broker::authorization::cache::Cache;
use crate::broker::clients::copies::Copies;
use crate::broker::clients::quota::{Limits, Meters};
use crate::broker::clients::sessions::Sessions;
use crate::broker::commands::{ControllerCommand, Decide, NewTopic, ProducerIdBlock};
use crate::broker::config::ServerConfig;
use crate::broker::control::openings::Openings;
use crate::broker::coordinators::Coordinators;
use crate::broker::files::directory::{DataDirectory, PartitionKey};
use crate::broker::files::startup_state::StartupState;
use crate::broker::listeners::Listeners;
use crate::broker::metadata::acls::Acls;
use crate::broker::metadata::errors::{Complaints, Refusal};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::peers::{Message, Peers};
use crate::broker::start::progress::Progress;
use crate::format::kraft::MetadataRecord;
use crate::format::properties::DirectoryId;
use crate::net::ConnectionInfo;
use crate::shard::{Channel, Engine, Mailbox, Partition, Watchdog};
use crate::units::{BrokerId, PartitionId, ProducerId, TopicId, usize_of};
use crate::wire::error::ErrorCode;
use crate::wire::topics::{NodeEndpoint, TopicKey};

/// How long a request waits for the controller before it says REQUEST_TIMED_OUT.
pub const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(30);

/// What all shards know from the start.
pub struct Shared {
    /// The settings.
    pub config: ServerConfig,
    /// The data directory.
    pub directory: PathBuf,
    /// The broker's id.
    pub node: BrokerId,
    /// The broker as clients are told to reach it, for each listener.
    pub endpoints: Vec<NodeEndpoint>,
    /// Their certificates, users and limits.
    pub listeners: Listeners,
    /// How many shards there are.
    pub shards: usize,
    /// Whether each of them runs.
    pub watchdogs: Vec<Watchdog>,
    /// Files that one shard lends to others at a time.
    pub lent_files_max: usize,
    /// What shards have copied for one another instead.
    pub copies: Copies,
    /// When the broker started.
    pub started: Instant,
    /// What clients with a quota have sent and fetched, on whichever shard. Nobody else takes this
    /// lock.
    pub meters: std::sync::Mutex<Meters>,
    /// The cluster's id.
    pub cluster_id: String,
    /// The data directory's id.
    pub directory_id: DirectoryId,
    /// What the last run has left; see [`Shared::startup_state`].
    pub startup_state: OnceLock<StartupState>,
    /// How far the start has come.
    pub progress: Progress,
    /// Whether the broker is being stopped.
    pub is_stopping: AtomicBool,
    /// Held from asking the shards until the checkpoint files say it.
    pub checkpointing: std::sync::Mutex<()>,
    /// One block for all shards, so that each has ids while the controller's shard hangs.
    pub producer_ids: std::sync::Mutex<ProducerIdBlock>,
    /// The files at the data directory's root.
    pub root: Arc<DataDirectory>,
    /// Levels of what this process logs, where they can be changed.
    pub log_levels: Option<Arc<LogLevels>>,
}

impl Shared {
    /// A client is told the address of the listener that it came by.
    pub fn endpoint(&self, connection: &ConnectionInfo) -> &NodeEndpoint {
        &self.endpoints[connection.policy().number]
    }

    /// What the last run has left.
    ///
    /// # Panics
    /// While the journals are being replayed: there is no image yet, and no partition.
    pub fn startup_state(&self) -> &StartupState {
        self.startup_state.get().expect("the controller starts when it is known")
    }
}

/// The partitions of one topic that are open on this shard, by number.
type Own = FxHashMap<PartitionId, Partition>;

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
    /// The way to the other shards.
    pub peers: Peers,
    image: RefCell<Arc<Image>>,
    /// The settings with what was changed at run time.
    config: RefCell<Arc<ServerConfig>>,
    partitions: RefCell<FxHashMap<TopicId, Own>>,
    controller: Mailbox<ControllerCommand>,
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
    /// Memory for the next answers to Produce.
    pub(crate) spare: RefCell<BytesMut>,
    /// The turn of large requests.
    pub(crate) large_requests: Semaphore,
    /// Partitions that have yet to be opened.
    pub(crate) openings: Openings,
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
        (controller, channel): (Mailbox<ControllerCommand>, Rc<Channel<Message>>),
    ) -> Rc<BrokerShard> {
        let slots = usize_of(u64::from(shared.config.fetch_sessions_max));
        let config = RefCell::new(Arc::new(shared.config.clone()));
        Rc::new_cyclic(|broker| BrokerShard {
            coordinators: Coordinators::new(broker, &shared.config.coordinators),
            peers: Peers::new(shard, broker.clone(), channel, &shared.watchdogs),
            shard,
            config,
            shared,
            engine,
            image: RefCell::default(),
            partitions: RefCell::default(),
            controller,
            serving: Cell::new(false),
            told_serving: Notify::new(),
            asking_for_ids: Mutex::default(),
            complaints: Complaints::default(),
            limits: RefCell::default(),
            decisions: RefCell::new(Cache::new(&TopicId::random().0)),
            denials: RefCell::default(),
            sessions: RefCell::new(Sessions::new(slots)),
            spare: RefCell::default(),
            large_requests: Semaphore::new(1),
            openings: Openings::new(),
            checkpoint_writes: Mutex::default(),
            unopened: RefCell::default(),
        })
    }

    /// The image that clients see now.
    pub fn image(&self) -> Arc<Image> {
        self.image.borrow().clone()
    }

    /// Its ACLs, without a write to the reference count that all shards share.
    pub(crate) fn acls(&self) -> Ref<'_, Acls> {
        Ref::map(self.image.borrow(), |image| image.acls())
    }

    /// The settings as they are now.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.borrow().clone()
    }

    /// Settings that were changed at run time take effect.
    pub(crate) fn set_config(&self, config: ServerConfig) {
        *self.config.borrow_mut() = Arc::new(config);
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
        let order = |answer| ControllerCommand::CreateTopics { topics, answer };
        self.ask(order).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller to delete topics; every one is answered.
    pub async fn delete_topics(&self, topics: Vec<TopicId>) -> Vec<Result<(), Refusal>> {
        let count = topics.len();
        let order = |answer| ControllerCommand::DeleteTopics { topics, answer };
        self.ask(order).await.unwrap_or_else(|refusal| vec![Err(refusal); count])
    }

    /// Asks the controller for changes, or only whether they could be made; every one is answered.
    pub async fn change(&self, changes: Vec<Decide>, is_trial: bool) -> Vec<Result<(), Refusal>> {
        let count = changes.len();
        if count == 0 {
            return Vec::new();
        }
        let order = |answer| ControllerCommand::Change { changes, is_trial, answer };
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
        self.ask(|answer| ControllerCommand::Checkpoint { answer }).await?
    }

    /// A producer id that nobody has had.
    ///
    /// # Errors
    /// When the controller can't reserve more.
    pub async fn new_producer_id(&self) -> Result<ProducerId, Refusal> {
        let _alone = self.asking_for_ids.lock().await;
        let at_hand = || self.shared.producer_ids.lock().expect("nobody panics with it");
        let mut block = loop {
            if let Some(block) = Some(at_hand()).filter(|it| it.next < it.end) {
                break block;
            }
            // Of two shards that ask at once, the later one's block stays.
            let fresh = self.ask(|answer| ControllerCommand::ProducerIds { answer }).await??;
            *at_hand() = fresh;
        };
        let id = block.next;
        block.next += 1;
        Ok(ProducerId(id))
    }

    /// Writes a line about a client's fault, within the limit.
    pub fn complain(&self, line: impl FnOnce() -> String) {
        self.complaints.write(Instant::now(), line);
    }

    /// Writes a line about what clients do again and again in good faith, once a minute.
    pub fn mention(&self, line: impl FnOnce() -> String) {
        self.complaints.write_rarely(Instant::now(), line);
    }

    async fn ask<T>(
        &self,
        order: impl FnOnce(oneshot::Sender<T>) -> ControllerCommand,
    ) -> Result<T, Refusal> {
        let (answer, answered) = oneshot::channel();
        let stopping =
            || Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is being stopped");
        let order = order(answer);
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
            Ok(answer) => answer.map_err(|_| stopping()),
            Err(_) => Err(Refusal::new(
                ErrorCode::RequestTimedOut,
                "the controller is busy; the change may still be made",
            )),
        }
    }
}
