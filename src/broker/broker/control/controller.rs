//! The controller of a standalone server, which is the only place where topics are created and
//! deleted. It runs on shard 0, carries out one command at a time, and responds when every shard
//! has applied the change.
//!
//! A change is first made durable in the metadata log. Then the new image goes to all shards, each
//! of which opens, makes or retires its own partitions. A topic that some shard cannot make is
//! *taken back*: a further record deletes it again.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use crate::broker::authorization::audit::{self, Author};
use crate::broker::background::checkpoint_files;
use crate::broker::control::leftovers::{self, Arrival};
use crate::broker::control::metadata_log::{MetadataError, MetadataLog, formatted_users};
use crate::broker::control::takeover::{self, TakeoverError};
use crate::broker::files::store;
use crate::broker::listeners::first_user;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::features::{FEATURES, METADATA_VERSION, SHARE_VERSION, SHARES_SINCE};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::memory;
use crate::broker::metadata::new_topics::{self, NewTopic};
use crate::broker::metadata::producer_ids::{self, PRODUCER_ID_BLOCK};
use crate::broker::state::commands::{
    Applied, ControllerCommand, Decide, Phase, ProducerIdBlock, ShardCommand,
};
use crate::broker::state::{BrokerShard, Shared};
use crate::disk::reserve::Need;
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::internals::EngineInternals;
use crate::logger;
use crate::shard::journals::nonce;
use crate::shard::{Inbox, Mailbox, runtime};
use crate::units::{LeaderEpoch, PartitionId, ProducerId, TopicId};
use crate::wire::error::ErrorCode;

/// The number of topics of one request that are admitted before clients get a turn.
const TOPICS_PER_TURN: usize = 32;

/// The maximum number of commands that are deferred in order to reach later requests for producer
/// ids.
const DEFERRED_MAX: usize = 256;

/// The number of leader epoch records in one batch.
const EPOCHS_PER_BATCH: usize = 1000;

/// When this many deleted topics are remembered, any creation of a topic first rewrites the
/// checkpoint files.
const STALE_NAMES_MAX: usize = 10_000;

/// When this many ids of deleted topics are remembered, they are forgotten without waiting for a
/// snapshot.
const DELETED_IDS_MAX: usize = 1000;

/// Why the controller can't start.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The metadata log cannot be opened, read or written.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The takeover of a store can't be finished.
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    /// A restriction in the metadata log can't be obeyed.
    #[error("{0}")]
    Unprotected(String),
    /// A shard stopped before it had opened its partitions.
    #[error("a shard stopped while it opened its partitions")]
    ShardStopped,
}

/// The controller of the broker.
pub struct Controller {
    broker: Rc<BrokerShard>,
    log: MetadataLog,
    shards: Vec<Mailbox<ShardCommand>>,
    inbox: Inbox<ControllerCommand>,
    /// Commands that arrived while the controller waited for the shards.
    deferred: VecDeque<ControllerCommand>,
    /// The names of deleted topics that the checkpoint files may still contain.
    stale_names: HashSet<String>,
    /// Whether this start has yet to skip producer ids. It does so with its first block, so that a
    /// start without producers writes nothing.
    must_skip_ids: bool,
}

impl Controller {
    /// Replays the metadata log, tells all shards their partitions, and opens the broker to
    /// clients.
    ///
    /// # Errors
    /// [`ControllerError`].
    pub async fn start(
        broker: Rc<BrokerShard>,
        shards: Vec<Mailbox<ShardCommand>>,
        inbox: Inbox<ControllerCommand>,
    ) -> Result<Controller, ControllerError> {
        let shared = broker.shared.clone();
        let (log, opened) = MetadataLog::open(&broker.engine, &shared).await?;
        audit::announce(shared.config.authorizer.as_ref(), log.image().acls());
        shared.progress.expect();
        shared.progress.done(opened);
        let checkpoints = &shared.log_dir().startup_state().checkpoints;
        let checkpointed_names = checkpoints.topics().into_iter().map(|name| name.to_string());
        let stale_names =
            checkpointed_names.filter(|name| log.image().topic(name).is_none()).collect();
        let must_skip_ids = log.image().feature(METADATA_VERSION).is_some();
        let deferred = VecDeque::new();
        let mut controller =
            Controller { broker, log, shards, inbox, deferred, stale_names, must_skip_ids };
        controller
            .spawn_blocking(|shared, image| {
                shared.listeners.check_stored(&shared.config, image.settings())
            })
            .await
            .map_err(|error| ControllerError::Unprotected(error.to_string()))?;

        // Write the records that this start adds to the metadata log.
        controller.raise_features().await?;
        let is_store =
            controller.spawn_blocking(|shared, _| store::has_marker(shared.log_dir().path())).await;
        if is_store {
            controller.take_over_store().await?;
        }
        if controller.log.has_losses() {
            controller.skip_producer_ids().await?;
        }
        if shared.log_dir().startup_state().unclean_shutdown.is_restored {
            let next = controller.log.image().next_producer_id();
            controller.reserve_producer_ids(producer_ids::next_era(next)).await?;
        }

        // Compare the data directory with the metadata.
        controller
            .spawn_blocking(|shared, image| {
                let startup_state = shared.log_dir().startup_state();
                if !startup_state.was_clean {
                    startup_state.checkpoints.distrust_recreated(&shared.log_dir().root);
                }
                leftovers::reconcile(shared, image);
                startup_state.forget_other_points(image);
            })
            .await;

        controller.publish().await.ok_or(ControllerError::ShardStopped)?;
        for shard in &controller.shards {
            shard.send(ShardCommand::Serve).await.map_err(|_| ControllerError::ShardStopped)?;
        }
        Ok(controller)
    }

    /// Carries out commands until their senders are gone.
    pub async fn run(mut self) {
        let mut unanswered = Vec::new();
        while let Some(command) = self.next_command().await {
            match command {
                // The shards are about to close, and could not apply a change. The command is kept
                // without a response: clients try again when their connections close, but not after
                // a refusal.
                ControllerCommand::CreateTopics { .. }
                | ControllerCommand::DeleteTopics { .. }
                | ControllerCommand::Change { .. }
                    if self.broker.shared.is_stopping.load(Ordering::Relaxed) =>
                {
                    unanswered.push(command);
                }
                ControllerCommand::Drain { response } => drop(response),
                // The sender may have given up waiting. The change stays in effect.
                ControllerCommand::CreateTopics { topics, response } => {
                    let outcomes = self.create_topics(topics).await;
                    drop(response.send(outcomes));
                }
                ControllerCommand::DeleteTopics { topics, author, response } => {
                    let outcomes = self.delete_topics(&topics, &author).await;
                    drop(response.send(outcomes));
                }
                ControllerCommand::Change { changes, is_trial, response } => {
                    let outcomes = self.change(changes, is_trial).await;
                    drop(response.send(outcomes));
                }
                ControllerCommand::Checkpoint { response } => {
                    let outcome = self.checkpoint().await;
                    drop(response.send(outcome));
                }
                ControllerCommand::Freeze { response } => {
                    // The metadata does not change until the sender drops `freeze`.
                    let (freeze, thawed) = oneshot::channel();
                    drop(response.send(freeze));
                    let _ = self.await_shards(thawed).await;
                }
                ControllerCommand::ProducerIds { response } => {
                    let block = self.producer_ids().await;
                    drop(response.send(block));
                }
            }
        }
    }

    /// Waits for the next command, and looks after the metadata log's snapshots meanwhile.
    async fn next_command(&mut self) -> Option<ControllerCommand> {
        loop {
            self.snapshot_if_due().await;
            if let Some(command) = self.deferred.pop_front() {
                return Some(command);
            }
            tokio::select! {
                biased;
                () = self.log.await_snapshots() => {}
                command = self.inbox.receive() => return command,
            }
        }
    }

    /// Begins a snapshot if one is due. A snapshot lacks the ids of deleted topics, so what remains
    /// of those topics is cleaned up first.
    async fn snapshot_if_due(&mut self) {
        let is_due = self.log.is_snapshot_due();
        let deleted = self.log.image().deleted_count();
        if (is_due && 0 < deleted) || DELETED_IDS_MAX <= deleted {
            self.spawn_blocking(|shared, image| {
                leftovers::delete_empty(shared, image);
                // A write of a partition's durable point may have been in flight when its topic was
                // deleted, so the points of deleted topics are removed again.
                shared.log_dir().startup_state().forget_other_points(image);
            })
            .await;
            self.log.forget_deleted();
        }
        if is_due {
            self.log.begin_snapshot().await;
        }
    }

    /// Writes the feature levels that the metadata log lacks. A new log also gets its first users.
    async fn raise_features(&mut self) -> Result<(), MetadataError> {
        let image = self.log.image();
        let metadata_version = image.feature(METADATA_VERSION);
        let predates_shares = metadata_version.is_some_and(|level| level < SHARES_SINCE);
        let mut records = Vec::new();
        for (name, level) in FEATURES {
            let is_supported = !(predates_shares && name == SHARE_VERSION);
            if is_supported && image.feature(name).is_none() {
                records.push(MetadataRecord::FeatureLevel { name: name.to_owned(), level });
            }
        }

        let shared = &self.broker.shared;
        let is_new_log = metadata_version.is_none();
        if is_new_log {
            let users = shared.listeners.initial_users.iter().cloned();
            records.extend(users.map(MetadataRecord::UserScramCredential));
            records.extend(formatted_users(shared.log_dir().path())?);
        }
        first_user::add(&mut records, &shared.listeners, image.settings());
        if records.is_empty() {
            return Ok(());
        }
        self.log.write(&[records]).await
    }

    /// Creates a topic for each log of an embedded store, unless an interrupted start has done so.
    async fn take_over_store(&mut self) -> Result<(), ControllerError> {
        let logs = self.spawn_blocking(|shared, _| takeover::logs(shared.log_dir().path())).await?;
        let image = self.log.image();
        let missing = logs.iter().filter(|log| image.topic(log.topic.name.as_str()).is_none());
        let groups: Vec<_> = missing.map(|log| self.records_of(&log.topic, log.id)).collect();
        self.log.write(&groups).await?;
        self.spawn_blocking(move |shared, _| takeover::finish(shared.log_dir().path(), &logs))
            .await?;
        Ok(())
    }

    /// Records the leader epochs that recovery has bumped. Clients must hear of them, or they would
    /// be fenced for ever.
    async fn raise_epochs(&mut self, applied: &Applied) -> Result<(), MetadataError> {
        if applied.epochs.is_empty() {
            return Ok(());
        }
        let mut records = Vec::new();
        for &(topic, partition, epoch) in &applied.epochs {
            records.push(self.broker.shared.partition_record((topic, partition), epoch));
        }
        let groups: Vec<Vec<MetadataRecord>> =
            records.chunks(EPOCHS_PER_BATCH).map(<[MetadataRecord]>::to_vec).collect();
        self.log.write(&groups).await?;
        // If a shard has stopped, the next command to that shard fails too.
        self.publish().await;
        Ok(())
    }

    async fn create_topics(&mut self, topics: Vec<NewTopic>) -> Vec<Result<Arc<Topic>, Refusal>> {
        if let Err(refusal) = self.checkpoint_if_recreated(&topics).await {
            return vec![Err(refusal); topics.len()];
        }

        let mut new_ids = HashSet::new();
        let mut outcomes = Vec::with_capacity(topics.len());
        let mut groups = Vec::new();
        let mut adopts_records = false;
        // Each topic is checked against the earlier topics of the request, too.
        let mut image = self.log.image().clone();
        for topic in &topics {
            match admit_topic(&self.broker.shared, &image, topic) {
                Ok(arrival) => {
                    adopts_records |= arrival == Arrival::Adopt;
                    let id = TopicId::random();
                    let records = self.records_of(topic, id);
                    for record in &records {
                        image.apply(record).expect("an admitted topic follows the image");
                    }
                    groups.push(records);
                    new_ids.insert(id);
                    outcomes.push(Ok(id));
                }
                Err(refusal) => outcomes.push(Err(refusal)),
            }
            if outcomes.len().is_multiple_of(TOPICS_PER_TURN) {
                runtime::yield_to_reactor().await;
            }
        }

        // To *adopt* is to take over the records in an existing folder. Producer ids are skipped
        // before the topic exists, because a crash may keep its adopted logs from forgetting their
        // producers.
        if adopts_records && let Err(error) = self.skip_producer_ids().await {
            return vec![Err(storage_refusal(&error)); topics.len()];
        }
        let committed = self.commit_topics(&groups, &new_ids).await;

        let image = self.broker.image();
        let resolve = |outcome: Result<TopicId, Refusal>| {
            let id = outcome?;
            committed.clone()?;
            let Some(topic) = image.topic_by_id(id) else {
                return Err(Refusal::new(
                    ErrorCode::KafkaStorageError,
                    "a partition of the topic could not be made; the broker's log says why",
                ));
            };
            logger::info!(partitions = topic.partition_count(), "created topic {}", topic.name);
            Ok(topic.clone())
        };
        outcomes.into_iter().map(resolve).collect()
    }

    /// Writes and publishes new topics, and takes back those that some shard could not make. An
    /// error applies to all of the topics.
    async fn commit_topics(
        &mut self,
        groups: &[Vec<MetadataRecord>],
        new_ids: &HashSet<TopicId>,
    ) -> Result<(), Refusal> {
        if groups.is_empty() {
            return Ok(());
        }
        self.log.write(groups).await.map_err(|error| storage_refusal(&error))?;
        let applied = self.publish().await.ok_or_else(stopping)?;
        self.raise_epochs(&applied).await.map_err(|error| storage_refusal(&error))?;
        self.checkpoint_adopted(&applied).await;

        let mut failed_ids = HashSet::new();
        for (topic, partition, reason) in &applied.failed {
            let name = self.name_of(*topic);
            if applied.adopting.contains(topic) {
                // Taking the topic back would delete the records that it has adopted.
                logger::error!("partition {name}-{partition} is offline: {reason}");
            } else if new_ids.contains(topic) && !failed_ids.contains(topic) {
                failed_ids.insert(*topic);
                logger::error!("topic {name} is not made: partition {partition}: {reason}");
            }
        }
        if failed_ids.is_empty() {
            return Ok(());
        }

        let removal = |id: &TopicId| vec![MetadataRecord::RemoveTopic { topic_id: *id }];
        let removals: Vec<_> = failed_ids.iter().map(removal).collect();
        if let Err(error) = self.log.write(&removals).await {
            let Refusal { code, message } = storage_refusal(&error);
            let state = "the topic exists, but is partly or wholly offline until it can be made";
            return Err(Refusal::new(code, format!("{message}; {state}")));
        }
        self.publish().await.ok_or_else(stopping)?;
        Ok(())
    }

    async fn delete_topics(
        &mut self,
        ids: &[TopicId],
        author: &Author,
    ) -> Vec<Result<(), Refusal>> {
        let mut deleted = HashSet::new();
        let mut groups = Vec::new();
        for &topic_id in ids {
            let exists = self.log.image().topic_by_id(topic_id).is_some();
            // A request may name a topic twice.
            if exists && deleted.insert(topic_id) {
                groups.push(vec![MetadataRecord::RemoveTopic { topic_id }]);
            }
        }
        let names: Vec<_> = deleted.iter().map(|id| self.name_of(*id)).collect();
        if let Err(error) = self.log.write(&groups).await {
            return vec![Err(storage_refusal(&error)); ids.len()];
        }
        for name in &names {
            author.log("deleted topic", name);
        }
        self.stale_names.extend(names);

        if !groups.is_empty() {
            let Some(applied) = self.publish().await else {
                return vec![Err(stopping()); ids.len()];
            };
            for (topic, partition, reason) in applied.failed {
                logger::warn!("deleted partition {topic:?}-{partition}: {reason}");
            }
        }
        let to_forget = deleted.clone();
        self.spawn_blocking(move |shared, _| {
            let points = &shared.log_dir().startup_state().points;
            for topic in to_forget {
                points.forget_topic(topic);
            }
        })
        .await;

        let outcome_of = |id| {
            if deleted.contains(id) {
                return Ok(());
            }
            Err(Refusal::new(ErrorCode::UnknownTopicId, "the topic has been deleted already"))
        };
        ids.iter().map(outcome_of).collect()
    }

    /// Carries out changes other than the creation and deletion of topics. With `is_trial` they are
    /// only validated.
    async fn change(&mut self, changes: Vec<Decide>, is_trial: bool) -> Vec<Result<(), Refusal>> {
        // Each change is decided on the image that the changes before it have produced.
        let mut image = self.log.image().clone();
        let records_of_change = |decide: Decide| {
            let records = decide(&image)?;
            memory::check_records(&image, &records, &self.broker.shared.config.memory)?;
            for record in &records {
                image.apply(record).expect("it was decided on this image");
            }
            Ok(records)
        };
        let decisions: Vec<Result<Vec<MetadataRecord>, Refusal>> =
            changes.into_iter().map(records_of_change).collect();

        let accepted = decisions.iter().flatten();
        let groups: Vec<_> = accepted.filter(|records| !records.is_empty()).cloned().collect();
        let committed = if is_trial || groups.is_empty() {
            Ok(HashSet::new())
        } else {
            self.commit_changes(&groups).await
        };

        let outcome_of = |decision: Result<Vec<MetadataRecord>, Refusal>| {
            let records = decision?;
            let failed_partitions = committed.as_ref().map_err(Clone::clone)?;
            for record in &records {
                if let MetadataRecord::Partition(record) = record
                    && failed_partitions.contains(&(record.topic_id, record.partition))
                {
                    return Err(Refusal::new(
                        ErrorCode::KafkaStorageError,
                        "a partition could not be made and is offline; the broker's log says why",
                    ));
                }
            }
            Ok(())
        };
        decisions.into_iter().map(outcome_of).collect()
    }

    /// Writes and publishes changes. Returns the partitions that some shard could not make.
    async fn commit_changes(
        &mut self,
        groups: &[Vec<MetadataRecord>],
    ) -> Result<HashSet<(TopicId, PartitionId)>, Refusal> {
        self.log.write(groups).await.map_err(|error| storage_refusal(&error))?;
        let applied = self.publish().await.ok_or_else(stopping)?;
        self.raise_epochs(&applied).await.map_err(|error| storage_refusal(&error))?;
        if !applied.adopting.is_empty() {
            self.skip_producer_ids().await.map_err(|error| storage_refusal(&error))?;
        }
        self.checkpoint_adopted(&applied).await;
        let mut failed_partitions = HashSet::new();
        for (topic, partition, reason) in applied.failed {
            let name = self.name_of(topic);
            logger::error!("partition {name}-{partition} is offline: {reason}");
            failed_partitions.insert((topic, partition));
        }
        Ok(failed_partitions)
    }

    async fn producer_ids(&mut self) -> Result<ProducerIdBlock, Refusal> {
        let mut next = self.log.image().next_producer_id();
        if self.must_skip_ids {
            next = producer_ids::after_skip(next, nonce());
        }
        let block = block_at(next)?;
        self.reserve_producer_ids(block.end).await.map_err(|error| storage_refusal(&error))?;
        self.must_skip_ids = false;
        Ok(block)
    }

    /// Skips producer ids at once, because partition logs may contain ids that the metadata log
    /// does not know. The next server may be Kafka, which would not skip them.
    async fn skip_producer_ids(&mut self) -> Result<(), MetadataError> {
        let next = self.log.image().next_producer_id();
        self.reserve_producer_ids(producer_ids::after_skip(next, nonce())).await?;
        self.must_skip_ids = false;
        let mut current_block =
            self.broker.shared.producer_ids.lock().expect("nobody panics with it");
        *current_block = ProducerIdBlock::default();
        Ok(())
    }

    async fn reserve_producer_ids(&mut self, end: i64) -> Result<(), MetadataError> {
        let broker = self.broker.shared.node;
        let next = ProducerId(end);
        let record = MetadataRecord::ProducerIds { broker, broker_epoch: 0, next };
        self.log.write(&[vec![record]]).await
    }

    /// Has all shards apply the current image. Returns `None` if a shard has stopped.
    async fn publish(&mut self) -> Option<Applied> {
        let image = Arc::new(self.log.next_version());
        let sending = send_to_shards(image, self.shards.clone());
        self.await_shards(sending).await
    }

    /// Waits for `work`, and gives out producer ids meanwhile: one shard may hang, and the
    /// producers of the others still need their ids. All other commands are deferred.
    async fn await_shards<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let may_defer = self.deferred.len() < DEFERRED_MAX;
            let command = tokio::select! {
                biased;
                done = &mut work => return done,
                Some(command) = self.inbox.receive(), if may_defer => command,
            };
            match command {
                ControllerCommand::ProducerIds { response } => {
                    let block = self.producer_ids().await;
                    drop(response.send(block));
                }
                other => self.deferred.push_back(other),
            }
        }
    }

    /// The records that create a topic with its partitions and configs.
    fn records_of(&self, topic: &NewTopic, id: TopicId) -> Vec<MetadataRecord> {
        let mut records = vec![MetadataRecord::Topic { name: topic.name.clone(), topic_id: id }];
        for number in (0..topic.partitions).map(PartitionId) {
            records.push(self.broker.shared.partition_record((id, number), LeaderEpoch(0)));
        }
        for (key, value) in &topic.overrides {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                name: key.clone(),
                value: Some(value.clone()),
            });
        }
        records
    }

    /// Runs file work on another thread, so that shard 0 does not block.
    async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared, &Image) -> T + Send + 'static,
    ) -> T {
        let shared = self.broker.shared.clone();
        let image = self.log.image().clone();
        self.broker.engine.spawn_blocking(move || work(&shared, &image)).await
    }

    /// Rewrites the checkpoint files if they may still contain a deleted topic with one of these
    /// names. Their entries go by name, so after a crash the new topic would get the old one's
    /// offsets.
    async fn checkpoint_if_recreated(&mut self, topics: &[NewTopic]) -> Result<(), Refusal> {
        let is_recreated =
            topics.iter().any(|topic| self.stale_names.contains(topic.name.as_str()));
        if is_recreated || STALE_NAMES_MAX <= self.stale_names.len() {
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Writes the checkpoints after logs were adopted, so that a recovery does not find the
    /// producers that those logs have forgotten.
    async fn checkpoint_adopted(&mut self, applied: &Applied) {
        if !applied.adopting.is_empty() {
            // The partitions serve either way, and the next periodic checkpoint reports a failure.
            let _ = self.checkpoint().await;
        }
    }

    async fn checkpoint(&mut self) -> Result<(), Refusal> {
        let broker = self.broker.clone();
        let shards = self.shards.clone();
        let shared = broker.shared.clone();
        let write = move || checkpoint_files::write_with_reserve(&shared, &shards);
        let writing = broker.engine.spawn_blocking(write);
        let written = self.await_shards(writing).await.ok_or_else(stopping)?;
        written.map_err(|error| Refusal::new(ErrorCode::KafkaStorageError, error.to_string()))?;
        self.stale_names.clear();
        Ok(())
    }

    fn name_of(&self, topic: TopicId) -> String {
        match self.log.image().topic_by_id(topic) {
            Some(topic) => topic.name.to_string(),
            None => format!("{topic:?}"),
        }
    }
}

/// Sends both phases of the image to all shards, and merges their results. Returns `None` if a
/// shard has stopped.
async fn send_to_shards(image: Arc<Image>, shards: Vec<Mailbox<ShardCommand>>) -> Option<Applied> {
    let mut merged = Applied::default();
    for phase in [Phase::Prepare, Phase::Show] {
        let mut responses = Vec::with_capacity(shards.len());
        for shard in &shards {
            let (response, receiver) = oneshot::channel();
            let command = ShardCommand::Publish { image: image.clone(), phase, response };
            shard.send(command).await.ok()?;
            responses.push(receiver);
        }
        for receiver in responses {
            let applied = receiver.await.ok()?;
            merged.epochs.extend(applied.epochs);
            merged.failed.extend(applied.failed);
            merged.adopting.extend(applied.adopting);
        }
    }
    Some(merged)
}

/// Checks a new topic, and frees the names of its folders.
fn admit_topic(shared: &Shared, image: &Image, topic: &NewTopic) -> Result<Arrival, Refusal> {
    new_topics::admit(topic, image, &shared.config)?;
    refuse_on_full_disk(shared, topic)?;
    leftovers::make_room(shared, image, &topic.name, topic.partitions)
        .map_err(|error| Refusal::new(ErrorCode::KafkaStorageError, error.to_string()))
}

/// Refuses a topic before anything is written. Otherwise clients that ask for it again and again
/// would use up the disk reserve with the records that create the topic and take it back.
fn refuse_on_full_disk(shared: &Shared, topic: &NewTopic) -> Result<(), Refusal> {
    let reserve = &shared.log_dir().reserve;
    let is_refused = if topic.name.is_internal() {
        reserve.is_spent(Need::Serving)
    } else {
        !reserve.take_back()
    };
    if is_refused {
        let message = "no space left on the device; free some, or give up records: delete a topic \
                       or lower a retention (a tiered topic's empties the bucket first)";
        let message = match shared.config.journal_advice() {
            Some(advice) => format!("{message}. Also, {advice}"),
            None => message.to_owned(),
        };
        return Err(Refusal::new(ErrorCode::KafkaStorageError, message));
    }
    Ok(())
}

/// The block of producer ids that begins at `next`.
fn block_at(next: i64) -> Result<ProducerIdBlock, Refusal> {
    match next.checked_add(PRODUCER_ID_BLOCK) {
        Some(end) => Ok(ProducerIdBlock { next, end }),
        None => {
            let message = "all producer ids have been given out";
            Err(Refusal::new(ErrorCode::UnknownServerError, message))
        }
    }
}

/// Logs a failure of the metadata log, and turns it into a refusal for the client.
fn storage_refusal(error: &MetadataError) -> Refusal {
    logger::error!("{error}");
    Refusal::new(ErrorCode::KafkaStorageError, error.to_string())
}

fn stopping() -> Refusal {
    Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is being stopped")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_ids_end_with_a_refusal() {
        let last = i64::MAX - PRODUCER_ID_BLOCK;
        assert_eq!(block_at(0).map(|block| (block.next, block.end)), Ok((0, PRODUCER_ID_BLOCK)));
        assert_eq!(block_at(last).map(|block| (block.next, block.end)), Ok((last, i64::MAX)));
        let refusal = block_at(last + 1).map(|block| block.end).expect_err("there are no more");
        assert_eq!(refusal.code, ErrorCode::UnknownServerError);
    }
}
