//! The controller: the one place where topics come and go. It lives on shard 0, takes one order
//! after the other, and answers when every shard has followed.
//!
//! A change is written to the metadata log first and waited for; then the new image goes to all
//! shards, each of which opens, makes or retires its own partitions. A topic that some shard can't
//! make is taken back by a further record.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use crate::broker::authorization::audit::{self, Author};
use crate::broker::background::checkpoint_files;
use crate::broker::control::leftovers;
use crate::broker::control::metadata_log::{MetadataError, MetadataLog, formatted_users};
use crate::broker::control::takeover::{self, TakeoverError};
use crate::broker::files::store;
use crate::broker::listeners::first_user;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::features::{FEATURES, METADATA_VERSION, SHARE_VERSION, SHARES_SINCE};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::memory;
use crate::broker::metadata::new_topics::{self, NewTopic};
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

/// Producer ids that are reserved at a time (`ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`).
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// More blocks than a cluster reserves in its life.
const SKIPPED_BLOCKS_MIN: i64 = 100_000_000;

/// Topics of one request that are admitted before clients get a turn.
const TOPICS_PER_TURN: usize = 32;

/// Orders that are put aside to reach those for producer ids behind them.
const DEFERRED_MAX: usize = 256;

/// Epoch records that go into one batch.
const EPOCHS_PER_BATCH: usize = 1000;

/// With so many deleted names remembered, the checkpoint files are written whatever is made.
const STALE_NAMES_MAX: usize = 10_000;

/// With so many ids of deleted topics remembered, they are forgotten without a snapshot.
const DELETED_IDS_MAX: usize = 1000;

/// Why the controller can't start.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The metadata log can't be had.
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
    /// Orders that came while an image was published.
    deferred: VecDeque<ControllerCommand>,
    /// Deleted topics that the checkpoint files may still name.
    stale: HashSet<String>,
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
        let named = checkpoints.topics().into_iter().map(|it| it.to_string());
        let stale = named.filter(|it| log.image().topic(it).is_none()).collect();
        let mut controller =
            Controller { broker, log, shards, inbox, deferred: VecDeque::new(), stale };
        controller
            .spawn_blocking(|shared, image| {
                shared.listeners.check_stored(&shared.config, image.settings())
            })
            .await
            .map_err(|error| ControllerError::Unprotected(error.to_string()))?;
        controller.raise_features().await?;
        if controller.spawn_blocking(|shared, _| store::has_marker(shared.log_dir().path())).await {
            controller.take_over_store().await?;
        }
        if controller.log.has_losses() {
            controller.skip_producer_ids().await?;
        }
        controller
            .spawn_blocking(|shared, image| {
                let root = &shared.log_dir().root;
                let found = shared.log_dir().startup_state();
                if !found.was_clean {
                    found.checkpoints.distrust_recreated(root);
                }
                leftovers::reconcile(shared, image);
                found.forget_other_points(image);
            })
            .await;
        controller.publish().await.ok_or(ControllerError::ShardStopped)?;
        for shard in &controller.shards {
            shard.send(ShardCommand::Serve).await.map_err(|_| ControllerError::ShardStopped)?;
        }
        Ok(controller)
    }

    /// Carries out orders until the senders are gone.
    pub async fn run(mut self) {
        let mut unanswered = Vec::new();
        while let Some(order) = self.next_order().await {
            match order {
                // Shards are about to close, and could not follow. Clients try again when their
                // connections close, which they would not after a refusal.
                ControllerCommand::CreateTopics { .. }
                | ControllerCommand::DeleteTopics { .. }
                | ControllerCommand::Change { .. }
                    if self.broker.shared.is_stopping.load(Ordering::Relaxed) =>
                {
                    unanswered.push(order);
                }
                ControllerCommand::Drain { response } => drop(response),
                // Whoever asked may have given up waiting; what was done stays done.
                ControllerCommand::CreateTopics { topics, response } => {
                    drop(response.send(self.create_topics(topics).await));
                }
                ControllerCommand::DeleteTopics { topics, author, response } => {
                    drop(response.send(self.delete_topics(&topics, &author).await));
                }
                ControllerCommand::Change { changes, is_trial, response } => {
                    drop(response.send(self.change(changes, is_trial).await));
                }
                ControllerCommand::Checkpoint { response } => {
                    drop(response.send(self.checkpoint().await));
                }
                ControllerCommand::Hold { response } => {
                    let (hold, released) = oneshot::channel();
                    drop(response.send(hold));
                    let _ = self.await_shards(released).await;
                }
                ControllerCommand::ProducerIds { response } => {
                    drop(response.send(self.producer_ids().await));
                }
            }
        }
    }

    async fn next_order(&mut self) -> Option<ControllerCommand> {
        loop {
            self.forget_history().await;
            if let Some(order) = self.deferred.pop_front() {
                return Some(order);
            }
            tokio::select! {
                biased;
                () = self.log.await_snapshots() => {}
                order = self.inbox.receive() => return order,
            }
        }
    }

    /// Begins a snapshot if one is due. It won't have the ids of deleted topics.
    async fn forget_history(&mut self) {
        let is_due = self.log.is_snapshot_due();
        let deleted = self.log.image().deleted_count();
        if (is_due && 0 < deleted) || DELETED_IDS_MAX <= deleted {
            self.spawn_blocking(|shared, image| {
                leftovers::delete_empty(shared, image);
                // A point may have been on its way to the file when its topic was deleted.
                shared.log_dir().startup_state().forget_other_points(image);
            })
            .await;
            self.log.forget_deleted();
        }
        if is_due {
            self.log.begin_snapshot().await;
        }
    }

    /// The first records of a new log say which level its records have, what clients may use, and
    /// who may log in.
    async fn raise_features(&mut self) -> Result<(), MetadataError> {
        let is_missing = |name: &str| self.log.image().feature(name).is_none();
        let is_old = self.log.image().feature(METADATA_VERSION).is_some_and(|it| it < SHARES_SINCE);
        let known = FEATURES.into_iter().filter(|(name, _)| !(is_old && *name == SHARE_VERSION));
        let missing = known.filter(|(name, _)| is_missing(name));
        let record =
            |(name, level)| MetadataRecord::FeatureLevel { name: str::to_owned(name), level };
        let shared = &self.broker.shared;
        let mut records = Vec::from_iter(missing.map(record));
        if is_missing(METADATA_VERSION) {
            let users = shared.listeners.initial_users.iter().cloned();
            records.extend(users.map(MetadataRecord::UserScramCredential));
            records.extend(formatted_users(shared.log_dir().path())?);
        }
        first_user::add(&mut records, &shared.listeners, self.log.image().settings());
        if records.is_empty() {
            return Ok(());
        }
        self.log.write(&[records]).await
    }

    /// Makes topics of a store's logs, unless a start that was cut short has made them.
    async fn take_over_store(&mut self) -> Result<(), ControllerError> {
        let logs = self.spawn_blocking(|shared, _| takeover::logs(shared.log_dir().path())).await?;
        let image = self.log.image();
        let missing = logs.iter().filter(|log| image.topic(log.topic.name.as_str()).is_none());
        let groups = Vec::from_iter(missing.map(|log| self.records_of(&log.topic, log.id)));
        self.log.write(&groups).await?;
        self.spawn_blocking(move |shared, _| takeover::finish(shared.log_dir().path(), &logs))
            .await?;
        Ok(())
    }

    /// Recovery bumped epochs; clients must hear of them, or they would be fenced for ever.
    async fn raise_epochs(&mut self, applied: &Applied) -> Result<(), MetadataError> {
        if applied.epochs.is_empty() {
            return Ok(());
        }
        let records: Vec<MetadataRecord> = applied
            .epochs
            .iter()
            .map(|(topic, partition, epoch)| {
                self.broker.shared.partition_record((*topic, *partition), *epoch)
            })
            .collect();
        let groups: Vec<Vec<MetadataRecord>> =
            records.chunks(EPOCHS_PER_BATCH).map(<[MetadataRecord]>::to_vec).collect();
        self.log.write(&groups).await?;
        // A shard that has stopped shows in the next order to it.
        self.publish().await;
        Ok(())
    }

    async fn create_topics(&mut self, wanted: Vec<NewTopic>) -> Vec<Result<Arc<Topic>, Refusal>> {
        if let Err(refusal) = self.forget_recreated(&wanted).await {
            return vec![Err(refusal); wanted.len()];
        }
        let mut made = HashSet::new();
        let mut outcomes = Vec::with_capacity(wanted.len());
        let mut groups = Vec::new();
        let mut adopts = false;
        // Each topic is checked against those before it, too.
        let mut image = self.log.image().clone();
        for new in &wanted {
            let shared = &self.broker.shared;
            let outcome = new_topics::admit(new, &image, &shared.config).and_then(|()| {
                refuse_on_full_disk(shared, new)?;
                let made = leftovers::make_room(shared, &image, &new.name, new.partitions);
                made.map_err(|reason| Refusal::new(ErrorCode::KafkaStorageError, reason))
            });
            adopts |= matches!(outcome, Ok(true));
            let outcome = outcome.map(|_| TopicId::random());
            if let Ok(id) = &outcome {
                let records = self.records_of(new, *id);
                for record in &records {
                    image.apply(record).expect("an admitted topic follows the image");
                }
                groups.push(records);
                made.insert(*id);
            }
            outcomes.push(outcome);
            if outcomes.len().is_multiple_of(TOPICS_PER_TURN) {
                runtime::yield_to_reactor().await;
            }
        }
        // Before the topic exists: a crash may keep its logs from forgetting their producers.
        if adopts && let Err(error) = self.skip_producer_ids().await {
            return vec![Err(storage_refusal(&error)); wanted.len()];
        }
        let failure = self.carry_out(&groups, &made).await;
        let image = self.broker.image();
        let resolve = |outcome: Result<TopicId, Refusal>| {
            let id = outcome?;
            match (&failure, image.topic_by_id(id)) {
                (None, Some(topic)) => {
                    logger::info!(
                        partitions = topic.partition_count(),
                        "created topic {}",
                        topic.name
                    );
                    Ok(topic.clone())
                }
                (Some(refusal), _) => Err(refusal.clone()),
                (None, None) => Err(Refusal::new(
                    ErrorCode::KafkaStorageError,
                    "a partition of the topic could not be made; the broker's log says why",
                )),
            }
        };
        outcomes.into_iter().map(resolve).collect()
    }

    /// Writes and publishes new topics, and takes back those that some shard could not make.
    /// Returns why nothing at all was made.
    async fn carry_out(
        &mut self,
        groups: &[Vec<MetadataRecord>],
        made: &HashSet<TopicId>,
    ) -> Option<Refusal> {
        if groups.is_empty() {
            return None;
        }
        if let Err(error) = self.log.write(groups).await {
            return Some(storage_refusal(&error));
        }
        let Some(applied) = self.publish().await else { return Some(stopping()) };
        if let Err(error) = self.raise_epochs(&applied).await {
            return Some(storage_refusal(&error));
        }
        self.checkpoint_adopted(&applied).await;
        let mut lost = HashSet::new();
        for (topic, partition, reason) in &applied.failed {
            let name = self.name_of(*topic);
            // Taking the topic back would delete the records that it has taken over.
            if applied.adopting.contains(topic) {
                logger::error!("partition {name}-{partition} is offline: {reason}");
            } else if made.contains(topic) && lost.insert(*topic) {
                logger::error!("topic {name} is not made: partition {partition}: {reason}");
            }
        }
        if lost.is_empty() {
            return None;
        }
        let remove = |id: &TopicId| vec![MetadataRecord::RemoveTopic { topic_id: *id }];
        let groups: Vec<_> = lost.iter().map(remove).collect();
        if let Err(error) = self.log.write(&groups).await {
            let Refusal { code, message } = storage_refusal(&error);
            let left = "the topic exists, but is partly or wholly offline until it can be made";
            return Some(Refusal::new(code, format!("{message}; {left}")));
        }
        self.publish().await.is_none().then(stopping)
    }

    async fn delete_topics(
        &mut self,
        wanted: &[TopicId],
        author: &Author,
    ) -> Vec<Result<(), Refusal>> {
        let mut gone = HashSet::new();
        let unknown =
            || Refusal::new(ErrorCode::UnknownTopicId, "the topic has been deleted already");
        let is_there =
            |id: &&TopicId| self.log.image().topic_by_id(**id).is_some() && gone.insert(**id);
        let groups: Vec<Vec<MetadataRecord>> = wanted
            .iter()
            .filter(is_there)
            .map(|id| vec![MetadataRecord::RemoveTopic { topic_id: *id }])
            .collect();
        let names: Vec<_> = gone.iter().map(|id| self.name_of(*id).to_string()).collect();
        if let Err(error) = self.log.write(&groups).await {
            return vec![Err(storage_refusal(&error)); wanted.len()];
        }
        names.iter().for_each(|name| author.log("deleted topic", name));
        self.stale.extend(names);
        if !groups.is_empty() {
            match self.publish().await {
                None => return vec![Err(stopping()); wanted.len()],
                Some(applied) => {
                    for (topic, partition, reason) in applied.failed {
                        logger::warn!("deleted partition {topic:?}-{partition}: {reason}");
                    }
                }
            }
        }
        let deleted = gone.clone();
        self.spawn_blocking(move |shared, _| {
            let points = &shared.log_dir().startup_state().points;
            deleted.into_iter().for_each(|topic| points.forget_topic(topic));
        })
        .await;
        wanted.iter().map(|id| if gone.contains(id) { Ok(()) } else { Err(unknown()) }).collect()
    }

    async fn change(&mut self, changes: Vec<Decide>, is_trial: bool) -> Vec<Result<(), Refusal>> {
        // Each change is decided on what those before it have made of the image.
        let mut image = self.log.image().clone();
        let decide = |decide: Decide| {
            let records = decide(&image)?;
            memory::check_records(&image, &records, &self.broker.shared.config.memory)?;
            for record in &records {
                image.apply(record).expect("it was decided on this image");
            }
            Ok(records)
        };
        let decided: Vec<Result<Vec<MetadataRecord>, Refusal>> =
            changes.into_iter().map(decide).collect();
        let groups: Vec<_> =
            decided.iter().flatten().filter(|it| !it.is_empty()).cloned().collect();
        let made = if is_trial || groups.is_empty() {
            Ok(HashSet::new())
        } else {
            self.make(&groups).await
        };
        let outcome = |decided: Result<Vec<MetadataRecord>, Refusal>| {
            let records = decided?;
            let lost = made.as_ref().map_err(Clone::clone)?;
            let is_lost = |record: &MetadataRecord| match record {
                MetadataRecord::Partition(it) => lost.contains(&(it.topic_id, it.partition)),
                _ => false,
            };
            match records.iter().any(is_lost) {
                true => Err(Refusal::new(
                    ErrorCode::KafkaStorageError,
                    "a partition could not be made and is offline; the broker's log says why",
                )),
                false => Ok(()),
            }
        };
        decided.into_iter().map(outcome).collect()
    }

    /// Writes and publishes; returns the partitions that some shard could not make.
    async fn make(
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
        let lost = applied.failed.into_iter().map(|(topic, partition, reason)| {
            let name = self.name_of(topic);
            logger::error!("partition {name}-{partition} is offline: {reason}");
            (topic, partition)
        });
        Ok(lost.collect())
    }

    async fn producer_ids(&mut self) -> Result<ProducerIdBlock, Refusal> {
        let block = block_at(self.log.image().next_producer_id())?;
        self.reserve_producer_ids(block.end).await.map_err(|error| storage_refusal(&error))?;
        Ok(block)
    }

    /// Logs may know ids that the metadata log does not: it has lost records, or they are another
    /// cluster's. Given again, such ids would have new batches taken for duplicates. How far it
    /// skips is random, because that cluster may have skipped too.
    async fn skip_producer_ids(&mut self) -> Result<(), MetadataError> {
        let blocks = SKIPPED_BLOCKS_MIN + nonce().cast_signed().rem_euclid(SKIPPED_BLOCKS_MIN);
        let next = self.log.image().next_producer_id();
        self.reserve_producer_ids(next.saturating_add(blocks * PRODUCER_ID_BLOCK)).await?;
        let at_hand = self.broker.shared.producer_ids.lock();
        *at_hand.expect("nobody panics with it") = ProducerIdBlock::default();
        Ok(())
    }

    async fn reserve_producer_ids(&mut self, end: i64) -> Result<(), MetadataError> {
        let broker = self.broker.shared.node;
        let next = ProducerId(end);
        self.log.write(&[vec![MetadataRecord::ProducerIds { broker, broker_epoch: 0, next }]]).await
    }

    /// Has all shards follow the image.
    async fn publish(&mut self) -> Option<Applied> {
        let spreading = spread(Arc::new(self.log.next_version()), self.shards.clone());
        self.await_shards(spreading).await
    }

    /// One of them may hang, and producers of the others still need their ids.
    async fn await_shards<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let listens = self.deferred.len() < DEFERRED_MAX;
            let order = tokio::select! {
                biased;
                done = &mut work => return done,
                Some(order) = self.inbox.receive(), if listens => order,
            };
            match order {
                ControllerCommand::ProducerIds { response } => {
                    drop(response.send(self.producer_ids().await))
                }
                change => self.deferred.push_back(change),
            }
        }
    }

    fn records_of(&self, new: &NewTopic, id: TopicId) -> Vec<MetadataRecord> {
        let name = new.name.clone();
        let mut records = vec![MetadataRecord::Topic { name: name.clone(), topic_id: id }];
        let partitions = (0..new.partitions).map(PartitionId);
        records.extend(
            partitions.map(|it| self.broker.shared.partition_record((id, it), LeaderEpoch(0))),
        );
        records.extend(new.overrides.iter().map(|(key, value)| MetadataRecord::Config {
            resource: ConfigResource::Topic(name.clone()),
            name: key.clone(),
            value: Some(value.clone()),
        }));
        records
    }

    /// Work on files, which shard 0 must not wait for.
    async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared, &Image) -> T + Send + 'static,
    ) -> T {
        let shared = self.broker.shared.clone();
        let image = self.log.image().clone();
        self.broker.engine.spawn_blocking(move || work(&shared, &image)).await
    }

    /// Checkpoints go by name: after a crash a new topic would begin where its namesake did.
    async fn forget_recreated(&mut self, wanted: &[NewTopic]) -> Result<(), Refusal> {
        if self.stale.len() < STALE_NAMES_MAX
            && !wanted.iter().any(|new| self.stale.contains(new.name.as_str()))
        {
            return Ok(());
        }
        self.checkpoint().await
    }

    /// Keeps a recovery from finding the producers that adopted logs have forgotten.
    async fn checkpoint_adopted(&mut self, applied: &Applied) {
        if !applied.adopting.is_empty() {
            // The partitions serve either way; the next periodic checkpoint tells of a failure.
            let _ = self.checkpoint().await;
        }
    }

    async fn checkpoint(&mut self) -> Result<(), Refusal> {
        let broker = self.broker.clone();
        let shards = self.shards.clone();
        let shared = broker.shared.clone();
        let write = move || checkpoint_files::write_with_reserve(&shared, &shards);
        let writing = broker.engine.spawn_blocking(write);
        let written = self.await_shards(writing).await;
        written
            .ok_or_else(stopping)?
            .map_err(|it| Refusal::new(ErrorCode::KafkaStorageError, it.to_string()))?;
        self.stale.clear();
        Ok(())
    }

    fn name_of(&self, topic: TopicId) -> String {
        match self.log.image().topic_by_id(topic) {
            Some(topic) => topic.name.to_string(),
            None => format!("{topic:?}"),
        }
    }
}

/// Sends the image to all shards and gathers how they followed; `None` when one has stopped.
async fn spread(image: Arc<Image>, shards: Vec<Mailbox<ShardCommand>>) -> Option<Applied> {
    let mut all = Applied::default();
    for phase in [Phase::Prepare, Phase::Show] {
        let mut responses = Vec::with_capacity(shards.len());
        for shard in &shards {
            let (response, answered) = oneshot::channel();
            shard
                .send(ShardCommand::Publish { image: image.clone(), phase, response })
                .await
                .ok()?;
            responses.push(answered);
        }
        for answered in responses {
            let applied = answered.await.ok()?;
            all.epochs.extend(applied.epochs);
            all.failed.extend(applied.failed);
            all.adopting.extend(applied.adopting);
        }
    }
    Some(all)
}

/// Clients that ask for a topic again and again must not use up the reserve, by records that make
/// it and take it back.
fn refuse_on_full_disk(shared: &Shared, new: &NewTopic) -> Result<(), Refusal> {
    let is_refused = match new.name.is_internal() {
        true => shared.log_dir().reserve.is_spent(Need::Serving),
        false => !shared.log_dir().reserve.take_back(),
    };
    if is_refused {
        let message = "no space left on the device; free some, or give up records: delete a topic \
                       or lower a retention (a tiered topic's empties the bucket first)";
        return Err(Refusal::new(ErrorCode::KafkaStorageError, message));
    }
    Ok(())
}

/// The block of producer ids that begins here.
fn block_at(next: i64) -> Result<ProducerIdBlock, Refusal> {
    match next.checked_add(PRODUCER_ID_BLOCK) {
        Some(end) => Ok(ProducerIdBlock { next, end }),
        None => {
            let message = "all producer ids have been given out";
            Err(Refusal::new(ErrorCode::UnknownServerError, message))
        }
    }
}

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
        assert_eq!(block_at(0).map(|it| (it.next, it.end)), Ok((0, PRODUCER_ID_BLOCK)));
        assert_eq!(block_at(last).map(|it| (it.next, it.end)), Ok((last, i64::MAX)));
        let refusal = block_at(last + 1).map(|it| it.end).expect_err("there are no more");
        assert_eq!(refusal.code, ErrorCode::UnknownServerError);
    }
}
