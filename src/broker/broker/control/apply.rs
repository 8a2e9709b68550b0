//! Makes a shard follow the metadata image. Up to `MADE_FIRST_MAX` new partitions are made before
//! clients see their topic. Partitions are *retired* (closed, and renamed for deletion) after
//! clients no longer see them.

use std::cell::LazyCell;
use std::collections::{HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::broker::control::{
    folders, log_loader, replicas, retention_warnings, roles, tiered_losses,
};
use crate::broker::files::checkpoints::Folder;
use crate::broker::files::directory::{PartitionKey, PartitionReport};
use crate::broker::files::{deletion, tiered};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::placement::shard_of;
use crate::broker::overtaking;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::{Applied, Closed, Phase, ShardCommand};
use crate::broker::state::openings::Id;
use crate::broker::state::replicas::Past;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::logger;
use crate::shard::{EngineError, Inbox, runtime};
use crate::tasks;
use crate::units::{Offset, PartitionId, TopicId};

/// The number of new partitions that the response to one change waits for. Each takes five syncs.
/// The others are made after the response, as Kafka makes all of them, and a partition that a
/// client asks for is made next.
const MADE_FIRST_MAX: usize = 256;

/// The number of partitions that are reported for the checkpoint files before clients get a turn.
const REPORTS_AT_ONCE: usize = 64;

/// Carries out a shard's commands until their senders are gone. `stop` ends the shard's network
/// side.
pub async fn run(broker: Rc<BrokerShard>, mut inbox: Inbox<ShardCommand>, stop: Rc<Notify>) {
    let mut deferred = VecDeque::new();
    loop {
        let command = match deferred.pop_front() {
            Some(command) => command,
            None => match inbox.receive().await {
                Some(command) => command,
                None => return,
            },
        };
        match command {
            ShardCommand::Publish { image, phase, response } => {
                broker.engine.core().upkeep.retention().keep_all_until(image.keep_all_until);
                let applied =
                    apply_and_serve_queries(&broker, image, phase, &mut inbox, &mut deferred).await;
                // The sender may have given up waiting. The image stays applied all the same.
                drop(response.send(applied));
            }
            ShardCommand::Journal { file, response } => {
                let opened = broker.engine.core().runner.use_journal(file);
                drop(response.send(opened));
            }
            ShardCommand::Serve => broker.serve(),
            ShardCommand::Stop => {
                // No request must wait for followers that cannot fetch any more.
                roles::update_all(&broker);
                stop.notify_one();
            }
            ShardCommand::Report { response } => {
                let reports = broker.reports_in_slices().await;
                drop(response.send(reports));
            }
            ShardCommand::Stats { .. } | ShardCommand::Look(_) => broker.respond_to_query(command),
        }
    }
}

/// Applies one phase of an image. That takes long for a topic of many partitions, so queries about
/// the shard's state are answered meanwhile. Other commands are put into `deferred`.
async fn apply_and_serve_queries(
    broker: &Rc<BrokerShard>,
    image: Arc<Image>,
    phase: Phase,
    inbox: &mut Inbox<ShardCommand>,
    deferred: &mut VecDeque<ShardCommand>,
) -> Applied {
    let mut applying = std::pin::pin!(async {
        if matches!(phase, Phase::Prepare) {
            let before = broker.image();
            broker.openings.follow(&image);
            broker.follow_settings(&before, &image);
            broker.update_listeners(&before, &image).await;
        }
        if image.is_of_cluster() {
            return broker.apply_as_member(image, phase).await;
        }
        match phase {
            Phase::Prepare => broker.prepare(image).await,
            Phase::Show => broker.show_and_retire(image).await,
        }
    });
    loop {
        tokio::select! {
            biased;
            applied = &mut applying => return applied,
            Some(command) = inbox.receive() => match command {
                ShardCommand::Report { .. }
                | ShardCommand::Stats { .. }
                | ShardCommand::Look(_) => broker.respond_to_query(command),
                ShardCommand::Journal { .. }
                | ShardCommand::Publish { .. }
                | ShardCommand::Serve
                | ShardCommand::Stop => deferred.push_back(command),
            },
        }
    }
}

/// Follows a change of the retention that this broker inherits from the others.
pub(crate) fn follow_inherited(broker: &Rc<BrokerShard>) {
    // The survey's result may come before the first image. It is then applied with that image.
    if !broker.openings.has_image() {
        return;
    }
    broker.apply_settings(&broker.newest_image());
    broker.engine.core().upkeep.cleaner().look_soon();
    broker.update_coordinators();
}

impl BrokerShard {
    /// Answers a query about the shard's state, and ignores other commands.
    fn respond_to_query(self: &Rc<Self>, command: ShardCommand) {
        // The sender may have given up waiting.
        match command {
            ShardCommand::Report { response } => drop(response.send(self.reports())),
            ShardCommand::Look(callback) => callback(self),
            ShardCommand::Stats { response } => {
                let stats = self.engine.stats().with_channel(&self.peers.channel);
                drop(response.send(stats));
            }
            ShardCommand::Journal { .. }
            | ShardCommand::Publish { .. }
            | ShardCommand::Serve
            | ShardCommand::Stop => {}
        }
    }

    /// Applies one phase of a cluster's image. In a cluster, the shard has only this node's
    /// replicas.
    async fn apply_as_member(&self, image: Arc<Image>, phase: Phase) -> Applied {
        let before = self.image();
        match phase {
            Phase::Prepare => replicas::prepare(self, &image).await,
            Phase::Show => {
                self.show_with_listeners(image.clone());
                self.update_pause();
                replicas::follow(self, &before, &image).await;
            }
        }
        Applied::default()
    }

    fn show_with_listeners(&self, image: Arc<Image>) {
        if self.shard == 0 {
            self.shared.listeners.show(image.settings().clone());
            self.warn_of_unreachable_batch_limits(&image);
            retention_warnings::log(&self.image(), &image, self.shared.node);
        }
        let before = self.image();
        if !Arc::ptr_eq(before.settings(), image.settings())
            && before.settings().revoke_deleted(image.settings())
        {
            self.credential_deleted.notify_one();
        }
        self.show(image);
    }

    /// Warns of new or changed topics whose largest batches exceed the request limit, if the memory
    /// budget has lowered that limit. Such a batch would close its connection.
    fn warn_of_unreachable_batch_limits(&self, image: &Image) {
        const LIMIT: &str = "socket.request.max.bytes";
        let config = &self.shared.config;
        let before = self.image();
        if config.fitted_to_memory().all(|(name, _)| name != LIMIT) {
            return;
        }
        let has_new_defaults = !Arc::ptr_eq(before.settings(), image.settings());
        let candidates = if has_new_defaults {
            image.topics().collect()
        } else {
            image.changes_since(&before).changed
        };
        let has_new_configs = |topic: &&Arc<Topic>| {
            has_new_defaults
                || before.topic_by_id(topic.id).is_none_or(|old| old.overrides != topic.overrides)
        };
        let exceeds_limit =
            |topic: &&Arc<Topic>| config.request_bytes_max < self.config_of(topic).batch_bytes_max;
        let mut topics = candidates.into_iter().filter(has_new_configs).filter(exceeds_limit);
        if let Some(first) = topics.next() {
            logger::warn!(
                "max.message.bytes of topic {} and of {} more is above the largest request of {} \
                 bytes, which the memory budget has set: a larger batch closes its connection. \
                 Give the server more memory, or set {LIMIT}",
                first.name,
                topics.count(),
                config.request_bytes_max.0
            );
        }
    }

    /// Makes the partitions that are new in the image. Those of the first image are only noted, and
    /// opened later.
    async fn prepare(&self, image: Arc<Image>) -> Applied {
        let before = self.image();
        let mut made_first = HashSet::new();
        let mut made_later = HashSet::new();
        // The new partitions of all shards are counted, so that the shards agree on which are
        // first.
        let mut new_count = 0;
        let changes = image.changes_since(&before);
        for topic in changes.changed {
            let old_topic = before.topic_by_id(topic.id);
            let config = LazyCell::new(|| self.config_of(topic));
            for number in topic.partitions() {
                let is_new = old_topic.and_then(|old| old.leader_epoch(number)).is_none();
                if is_new {
                    new_count += 1;
                }
                if !self.owns(topic.id, number) {
                    continue;
                }

                if let Some(partition) = self.open_partition(topic.id, number) {
                    if partition.config() != *config {
                        partition.reconfigure(config.clone());
                    }
                    self.follow_tiering(&partition, topic);
                    // The epoch rises when the scrubber or a reader has found a loss.
                    if let Some(epoch) = topic.leader_epoch(number)
                        && partition.leader_epoch() < epoch
                    {
                        partition.become_leader(epoch);
                    }
                } else if !self.is_pending(topic.id, number) {
                    self.expect(topic, number);
                    if new_count <= MADE_FIRST_MAX || self.is_urgent(topic, number) {
                        made_first.insert((topic.id, number));
                    } else {
                        made_later.insert((topic.id, number));
                    }
                }
            }
        }

        if self.is_serving() {
            // A deletion waits for the pending partitions of deleted and of internal topics. Only
            // opening tells whether a directory is the deleted topic's, and all coordinators have
            // to hear of a deletion.
            let has_deletions = !changes.deleted.is_empty();
            let is_deleted_or_internal =
                |topic_id| image.topic_by_id(topic_id).is_none_or(|topic| topic.name.is_internal());
            self.openings
                .finish(|(topic_id, _)| has_deletions && is_deleted_or_internal(topic_id))
                .await;
            self.openings.make(made_first, made_later).await;
        }
        self.openings.applied.take()
    }

    /// Whether a new partition is waited for even beyond [`MADE_FIRST_MAX`]. That includes one
    /// whose folder exists already: the controller has to learn of the records there, so that it
    /// does not roll back the topic's creation.
    fn is_urgent(&self, topic: &Topic, partition: PartitionId) -> bool {
        let log_dir = self.shared.log_dir_of(&topic.name, partition);
        let folder = || log_dir.path().join(format!("{}-{partition}", topic.name));
        !self.is_serving() || topic.name.is_internal() || fs::symlink_metadata(folder()).is_ok()
    }

    /// Shows the image, and retires the partitions that it lacks.
    async fn show_and_retire(&self, image: Arc<Image>) -> Applied {
        let before = self.image();
        let mut applied = Applied::default();
        let deleted_topics: Vec<_> =
            image.changes_since(&before).deleted.into_iter().cloned().collect();
        self.show_with_listeners(image);
        self.update_coordinators();
        self.coordinators.topics_deleted(&deleted_topics);
        overtaking::forget_topics(self, &deleted_topics);
        for topic in deleted_topics {
            self.retire(&topic, &mut applied).await;
        }
        applied
    }

    /// Applies the broker's settings to every open partition, if they have changed.
    fn follow_settings(&self, before: &Image, image: &Image) {
        let node = self.shared.node;
        let old = before.settings();
        let new = image.settings();
        let is_first_of_cluster = image.is_of_cluster() && !before.is_of_cluster();
        let have_changed =
            || !Arc::ptr_eq(old, new) && old.of_brokers(node) != new.of_brokers(node);
        if is_first_of_cluster || have_changed() {
            self.apply_settings(image);
        }
    }

    fn apply_settings(&self, image: &Image) {
        let (cluster_wide, per_broker) = image.settings().of_brokers(self.shared.node);
        let mut config = match &self.shared.cluster {
            Some(cluster) => {
                let inherited = cluster.inherited.borrow().clone();
                self.shared.config.inheriting(&inherited).changed(&cluster_wide, &per_broker)
            }
            None => self.shared.config.changed(&cluster_wide, &per_broker),
        };
        config.trusts_clock = self.config().trusts_clock;
        self.set_config(config);
        self.reconfigure_all(image);
    }

    /// Passes changed settings and quotas to the listeners. All shards share them, so only shard 0
    /// does this.
    async fn update_listeners(&self, before: &Image, image: &Image) {
        let old = before.settings();
        let new = image.settings().clone();
        if self.shard != 0 || Arc::ptr_eq(old, &new) {
            return;
        }
        let node = self.shared.node;
        if old.quotas() == new.quotas() && old.of_brokers(node) == new.of_brokers(node) {
            return;
        }

        let shared = self.shared.clone();
        let config = self.config();
        let follow = move || shared.listeners.follow(&config, &new);
        tasks::spawn_blocking(follow).await.expect("it doesn't panic");
    }

    fn owns(&self, topic: TopicId, partition: PartitionId) -> bool {
        shard_of(topic, partition, self.shared.shards) == self.shard
    }

    /// Removes the topic's partitions from the shard and gives their directories the `-delete`
    /// name. A directory that cannot be renamed now is reported at the next start.
    async fn retire(&self, topic: &Topic, applied: &mut Applied) {
        let mut to_discard = self.openings.forget_retries(topic.id);
        for (partition, open) in self.take(topic.id) {
            match folders::retire(self, &(topic.name.clone(), partition), &open).await {
                Ok(()) => {}
                Err(EngineError::Disk { error, .. }) if deletion::needs_removal(error) => {
                    to_discard.push(partition)
                }
                Err(error) => applied.failed.push((topic.id, partition, error.to_string())),
            }
            runtime::yield_to_reactor().await;
        }
        for partition in to_discard {
            let key = (topic.name.clone(), partition);
            if let Err(error) = folders::discard(self, key, topic.id).await {
                applied.failed.push((topic.id, partition, error.to_string()));
            }
        }
    }

    /// The offsets of this shard's partitions, for the checkpoint files.
    fn reports(&self) -> Vec<PartitionReport> {
        let image = self.image();
        let mut reports = Vec::new();
        for topic in image.topics() {
            reports.extend(topic.partitions().filter_map(|id| self.report(&image, topic, id)));
        }
        reports
    }

    /// As [`BrokerShard::reports`], but clients are served in between. The caller keeps the image
    /// from changing meanwhile.
    async fn reports_in_slices(&self) -> Vec<PartitionReport> {
        let image = self.image();
        let mut reports = Vec::new();
        for topic in image.topics() {
            for number in topic.partitions() {
                let Some(report) = self.report(&image, topic, number) else { continue };
                reports.push(report);
                if reports.len().is_multiple_of(REPORTS_AT_ONCE) {
                    runtime::yield_to_reactor().await;
                }
            }
        }
        reports
    }

    fn report(
        &self,
        image: &Image,
        topic: &Arc<Topic>,
        number: PartitionId,
    ) -> Option<PartitionReport> {
        let key = (topic.name.clone(), number);
        let Some(partition) = self.open_partition(topic.id, number) else {
            if !self.keeps_checkpoints(image, (topic.id, number)) {
                return None;
            }
            return Some(self.report_unopened(key, topic));
        };
        let cursors = partition.cursors();
        // A checkpointed log start lets the next opening notice that the first segments or a
        // catalog are gone.
        let has_log_start = partition.is_replica()
            || partition.needs_log_start_checkpoint()
            || tiered::switch(&topic.overrides).is_some();
        let folder = Folder::Open(partition.cell().log().offset_copy());
        Some(PartitionReport {
            key,
            recovery_point: cursors.recovery_point,
            first_dirty: partition.first_dirty(),
            log_start: has_log_start.then_some(cursors.log_start),
            high_watermark: cursors.high_watermark,
            folder,
        })
    }

    /// Whether the checkpoints from the start still apply to a partition that is not open.
    fn keeps_checkpoints(&self, image: &Image, id: Id) -> bool {
        if image.is_of_cluster() {
            return self.replicas.closed.borrow().get(&id).is_some_and(|past| *past != Past::New);
        }
        let (topic_id, number) = id;
        self.owns(topic_id, number) && self.openings.is_old(id)
    }

    /// Reports a partition that was never opened, with the offsets that it had at the start.
    fn report_unopened(&self, key: PartitionKey, topic: &Topic) -> PartitionReport {
        let (name, number) = &key;
        let checkpoints = &self.shared.log_dir_of(name, *number).startup_state().checkpoints;
        let recovery_point = checkpoints.recovery_point(&key).unwrap_or(Offset(0));
        let lines = checkpoints.lines(&key);
        let log_start = lines.log_start;
        let first_dirty = lines.first_dirty;
        let high_watermark = checkpoints.high_watermark(&key).unwrap_or(recovery_point);
        let folder = match tiered::switch(&topic.overrides) {
            Some(_) => Folder::Tiered(lines),
            None => Folder::Unopened(topic.id, lines),
        };
        PartitionReport { key, recovery_point, log_start, first_dirty, high_watermark, folder }
    }
}

/// Closes every partition at a clean stop, once no client is connected, and reports their offsets.
/// Partitions that could not be opened count as not closed, because they still need their recovery.
pub async fn close(broker: &BrokerShard) -> Closed {
    let pending_count = broker.openings.drain().await;
    let failures = broker.engine.close().await;

    let mut closed = Closed { reports: broker.reports(), ..Closed::default() };
    for (path, error) in failures {
        closed.failed.push(format!("{}: {error}", path.display()));
    }

    let log_dir = broker.shared.log_dir();
    let mut untouched_count = pending_count;
    for topic in broker.image().topics() {
        for number in topic.partitions().filter(|number| broker.owns(topic.id, *number)) {
            let key = (topic.name.clone(), number);
            let Some(reason) = broker.unopened(&key) else { continue };
            // A tiered folder is as Kafka has left it, and must not keep Kafka from starting.
            let remote_records = log_loader::remote_records(log_dir, &key, &topic.overrides);
            if let Ok(Some(_)) = remote_records {
                untouched_count += 1;
            } else if !tiered_losses::is_log_lost(log_dir, &key, topic) {
                closed.failed.push(format!("{}-{number}: {reason}", topic.name));
            }
        }
    }
    // The count is tested first. After a failed start it is zero, and there is no startup state.
    if 0 < untouched_count && !log_dir.startup_state().was_clean {
        closed.unrecovered = untouched_count;
    }
    closed
}
