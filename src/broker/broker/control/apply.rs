//! How a shard follows the image: new partitions are made before clients see a topic, up to
//! `MADE_FIRST_MAX`, and retired after they no longer do.

use std::cell::LazyCell;
use std::collections::{HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::broker::background::syncs;
use crate::broker::control::{folders, log_loader, replicas, roles, tiered_losses};
use crate::broker::files::checkpoints::Folder;
use crate::broker::files::directory::{PartitionKey, PartitionReport};
use crate::broker::files::tiered;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::placement::shard_of;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::{Applied, Closed, Phase, ShardCommand};
use crate::broker::state::openings::Id;
use crate::broker::state::replicas::Past;
use crate::disk::DiskError;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::logger;
use crate::shard::{EngineError, Inbox, runtime};
use crate::tasks;
use crate::units::{ByteCount, Offset, PartitionId, TopicId};

/// New partitions of one change that its response waits for. Each takes five syncs; the others are
/// made behind the response, as Kafka makes all, and whoever asks for one has it made next.
const MADE_FIRST_MAX: usize = 256;

/// Partitions that are reported for the checkpoint files before clients get a turn.
const REPORTS_AT_ONCE: usize = 64;

/// Carries out the orders of a shard until its senders are gone; `stop` ends its network side.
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
                broker.engine.core().background.keep_all_until.set(image.keep_all_until);
                let applied =
                    apply_and_tell(&broker, image, phase, &mut inbox, &mut deferred).await;
                // Whoever asked may have given up waiting; what was done stays done.
                drop(response.send(applied));
            }
            ShardCommand::Journal { file, response } => {
                let opened = broker.engine.core().use_journal(file);
                broker.depend_on_reserve();
                drop(response.send(opened));
            }
            ShardCommand::Serve => broker.serve(),
            ShardCommand::Stop => {
                // Nobody is to wait for followers that can't fetch any more.
                roles::update_all(&broker);
                stop.notify_one();
            }
            ShardCommand::Report { response } => {
                drop(response.send(broker.reports_in_slices().await))
            }
            ShardCommand::Stats { .. } | ShardCommand::Look(_) => broker.tell(command),
        }
    }
}

/// Applies an image. That takes long for a topic of many partitions, and whoever asks meanwhile how
/// the shard is must hear; the other orders wait.
async fn apply_and_tell(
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
            broker.tell_listeners(&before, &image).await;
        }
        match phase {
            _ if image.is_of_cluster() => broker.apply_as_member(image, phase).await,
            Phase::Prepare => broker.prepare(image).await,
            Phase::Show => broker.follow(image).await,
        }
    });
    loop {
        tokio::select! {
            biased;
            applied = &mut applying => return applied,
            Some(command) = inbox.receive() => match command {
                ShardCommand::Report { .. }
                | ShardCommand::Stats { .. }
                | ShardCommand::Look(_) => broker.tell(command),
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
    // The survey may come before the first image, which then applies it.
    if !broker.openings.has_image() {
        return;
    }
    broker.apply_settings(&broker.newest_image());
    broker.engine.core().cleaner.look_soon();
    broker.update_coordinators();
}

impl BrokerShard {
    /// Leaves nothing unwritten until the control thread holds the reserve and raises the limit.
    fn depend_on_reserve(&self) {
        if self.shared.log_dir().reserve.is_wanted() {
            self.engine.limit_unwritten(ByteCount(0));
        }
    }

    /// Says how the shard is, if that is what the order asks.
    fn tell(self: &Rc<Self>, command: ShardCommand) {
        // Whoever asked may have given up waiting.
        match command {
            ShardCommand::Report { response } => drop(response.send(self.reports())),
            ShardCommand::Look(look) => look(self),
            ShardCommand::Stats { response } => {
                drop(response.send(self.engine.stats().with_channel(&self.peers.channel)))
            }
            ShardCommand::Journal { .. }
            | ShardCommand::Publish { .. }
            | ShardCommand::Serve
            | ShardCommand::Stop => {}
        }
    }

    /// In a cluster the shard has only this node's replicas.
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
        }
        self.show(image);
    }

    /// A request limit that the memory budget has lowered closes the connections that bring the
    /// largest batches of a topic, so the operator hears of it when that topic is new or changes.
    fn warn_of_unreachable_batch_limits(&self, image: &Image) {
        const LIMIT: &str = "socket.request.max.bytes";
        let config = &self.shared.config;
        let before = self.image();
        if config.fitted_to_memory().all(|(name, _)| name != LIMIT) {
            return;
        }
        let has_new_defaults = !Arc::ptr_eq(before.settings(), image.settings());
        let candidates = if has_new_defaults {
            Vec::from_iter(image.topics())
        } else {
            image.changes_since(&before).changed
        };
        let is_changed = |topic: &&Arc<Topic>| {
            has_new_defaults
                || before.topic_by_id(topic.id).is_none_or(|it| it.overrides != topic.overrides)
        };
        let is_above =
            |it: &&Arc<Topic>| config.request_bytes_max < self.config_of(it).batch_bytes_max;
        let mut topics = candidates.into_iter().filter(is_changed).filter(is_above);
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

    /// Makes the partitions that are new in the image. Those of the first image are only noted.
    async fn prepare(&self, image: Arc<Image>) -> Applied {
        let before = self.image();
        let mut first = HashSet::new();
        let mut others = HashSet::new();
        // Of all shards, so that they agree.
        let mut new_count = 0;
        let changes = image.changes_since(&before);
        for topic in changes.changed {
            let known = before.topic_by_id(topic.id);
            let config = LazyCell::new(|| self.config_of(topic));
            for partition in topic.partitions() {
                new_count += usize::from(known.and_then(|it| it.leader_epoch(partition)).is_none());
                if !self.owns(topic.id, partition) {
                    continue;
                }
                match self.open_partition(topic.id, partition) {
                    Some(open) => {
                        if open.config() != *config {
                            open.reconfigure(config.clone());
                        }
                        self.follow_tiering(&open, topic);
                        // The scrubber or a reader has found a loss.
                        if let Some(epoch) = topic.leader_epoch(partition)
                            && open.leader_epoch() < epoch
                        {
                            open.become_leader(epoch);
                        }
                    }
                    None if !self.is_pending(topic.id, partition) => {
                        self.expect(topic, partition);
                        let is_first =
                            new_count <= MADE_FIRST_MAX || self.is_urgent(topic, partition);
                        if is_first { &mut first } else { &mut others }
                            .insert((topic.id, partition));
                    }
                    None => {}
                }
            }
        }
        if self.is_serving() {
            // Only opening tells whether a directory is the deleted topic's, and all coordinators
            // have to hear of a deletion.
            let deletes = !changes.deleted.is_empty();
            let is_concerned = |id| image.topic_by_id(id).is_none_or(|it| it.name.is_internal());
            self.openings.finish(|id| deletes && is_concerned(id.0)).await;
            self.openings.make(first, others).await;
        }
        self.openings.applied.take()
    }

    /// Whether a new partition is waited for wherever it stands. Records that lie in its place keep
    /// the controller from taking the topic back, if it hears of them.
    fn is_urgent(&self, topic: &Topic, partition: PartitionId) -> bool {
        let log_dir = self.shared.log_dir_of(&topic.name, partition);
        let place = || log_dir.path().join(format!("{}-{partition}", topic.name));
        !self.is_serving() || topic.name.is_internal() || fs::symlink_metadata(place()).is_ok()
    }

    /// Shows the image, and retires the partitions that it lacks.
    async fn follow(&self, image: Arc<Image>) -> Applied {
        let before = self.image();
        let mut applied = Applied::default();
        let gone = Vec::from_iter(image.changes_since(&before).deleted.into_iter().cloned());
        self.show_with_listeners(image);
        self.update_coordinators();
        self.coordinators.topics_deleted(&gone);
        for topic in gone {
            self.retire(&topic, &mut applied).await;
        }
        applied
    }

    /// Settings of the broker that changed: every open partition follows.
    fn follow_settings(&self, before: &Image, image: &Image) {
        let id = self.shared.node;
        let old = before.settings();
        let new = image.settings();
        let is_first = image.is_of_cluster() && !before.is_of_cluster();
        if is_first || (!Arc::ptr_eq(old, new) && old.of_brokers(id) != new.of_brokers(id)) {
            self.apply_settings(image);
        }
    }

    fn apply_settings(&self, image: &Image) {
        let (all, own) = image.settings().of_brokers(self.shared.node);
        self.set_config(match &self.shared.cluster {
            Some(cluster) => {
                let inherited = cluster.inherited.borrow().clone();
                self.shared.config.inheriting(&inherited).changed(&all, &own)
            }
            None => self.shared.config.changed(&all, &own),
        });
        for topic in image.topics() {
            for partition in topic.partitions() {
                if let Some(open) = self.open_partition(topic.id, partition) {
                    self.reconfigure(&open, topic);
                }
            }
        }
    }

    /// The listeners belong to all shards; the first has them follow.
    async fn tell_listeners(&self, before: &Image, image: &Image) {
        let shared = self.shared.clone();
        let old = before.settings();
        let new = image.settings().clone();
        let is_alike = || {
            old.quotas() == new.quotas()
                && old.of_brokers(shared.node) == new.of_brokers(shared.node)
        };
        if self.shard == 0 && !Arc::ptr_eq(old, &new) && !is_alike() {
            let config = self.config();
            let follow = move || shared.listeners.follow(&config, &new);
            tasks::spawn_blocking(follow).await.expect("it doesn't panic");
        }
    }

    fn owns(&self, topic: TopicId, partition: PartitionId) -> bool {
        shard_of(topic, partition, self.shared.shards) == self.shard
    }

    /// Takes the topic's partitions out and gives their directories the `-delete` name. A directory
    /// that can't be renamed now is named at the next start.
    async fn retire(&self, topic: &Topic, applied: &mut Applied) {
        let mut left = self.openings.forget_retries(topic.id);
        for (partition, open) in self.take(topic.id) {
            match folders::retire(self, &(topic.name.clone(), partition), &open).await {
                Ok(()) => {}
                Err(EngineError::Disk { error: DiskError::NoSpace, .. }) => left.push(partition),
                Err(error) => applied.failed.push((topic.id, partition, error.to_string())),
            }
            runtime::yield_to_reactor().await;
        }
        for partition in left {
            let key = (topic.name.clone(), partition);
            if let Err(error) = folders::discard(self, key, topic.id).await {
                applied.failed.push((topic.id, partition, error.to_string()));
            }
        }
    }

    /// What the checkpoint files need of this shard's partitions.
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
            let keeps_lines = self.keeps_lines(image, (topic.id, number));
            return keeps_lines.then(|| self.report_of_start(key, topic));
        };
        let cursors = partition.cursors();
        // The line lets the next opening notice that the first segments or a catalog are gone.
        let has_line = partition.is_replica()
            || partition.needs_log_start_checkpoint()
            || tiered::switch(&topic.overrides).is_some();
        let folder = Folder::Open(partition.cell().log().offset_copy());
        Some(PartitionReport {
            key,
            recovery_point: cursors.recovery_point,
            first_dirty: partition.first_dirty(),
            log_start: has_line.then_some(cursors.log_start),
            high_watermark: cursors.high_watermark,
            folder,
        })
    }

    /// Whether the checkpoints are about the folder of a partition that is not open.
    fn keeps_lines(&self, image: &Image, id: Id) -> bool {
        match image.is_of_cluster() {
            true => self.replicas.closed.borrow().get(&id).is_some_and(|it| *it != Past::New),
            false => self.owns(id.0, id.1) && self.openings.is_old(id),
        }
    }

    /// A partition that was never opened stands where it stood.
    fn report_of_start(&self, key: PartitionKey, topic: &Topic) -> PartitionReport {
        let checkpoints = &self.shared.log_dir_of(&key.0, key.1).startup_state().checkpoints;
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

/// Clean stop, once no client is connected: closes every partition and says where they stand.
/// Those that could not be opened count as not closed: they wait for their recovery still.
pub async fn close(broker: &BrokerShard) -> Closed {
    let pending = broker.openings.drain().await;
    let open = broker.engine.partitions();
    let failed = broker.engine.close().await;
    let closing = open.iter().filter_map(|it| it.cell().log_mut().closing_checkpoint());
    syncs::write_checkpoints(broker, closing.collect()).await;
    let failed = failed.into_iter().map(|(path, error)| format!("{}: {error}", path.display()));
    let mut closed =
        Closed { reports: broker.reports(), failed: failed.collect(), ..Closed::default() };
    let log_dir = broker.shared.log_dir();
    let mut untouched = pending;
    for topic in broker.image().topics() {
        for number in topic.partitions().filter(|number| broker.owns(topic.id, *number)) {
            let key = (topic.name.clone(), number);
            let Some(reason) = broker.unopened(&key) else { continue };
            // A tiered folder is as Kafka has left it, and must not keep Kafka from starting.
            match log_loader::remote_records(log_dir, &key, &topic.overrides) {
                Ok(Some(_)) => untouched += 1,
                _ if tiered_losses::is_log_lost(log_dir, &key, topic) => {}
                Ok(None) | Err(_) => closed.failed.push(format!("{}-{number}: {reason}", key.0)),
            }
        }
    }
    // After a start that has failed nothing is pending, and there is no startup state.
    if 0 < untouched && !log_dir.startup_state().was_clean {
        closed.unrecovered = untouched;
    }
    closed
}
