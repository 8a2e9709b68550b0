//! Makes a shard of a cluster's member follow the image. The shard has an open log for each of this
//! node's replicas that is placed on it, and no other log.
//!
//! Many changes may lie between two images, so only their difference counts. A topic that is made
//! again has the same folder names, and may be placed on other shards. So all shards *retire*
//! replicas (close them and rename their folders) in the first phase, and open replicas in the
//! second.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::replica_loader::{Loaded, ReplicaLoader};
use crate::broker::control::roles::{self, is_own};
use crate::broker::control::{folders, log_loader, strays};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Role;
use crate::broker::overtaking;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};
use crate::broker::state::replicas::Past;
use crate::broker::tiering::shares_bucket;
use crate::disk::reserve::Need;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::logger;
use crate::shard::{Partition, runtime};
use crate::units::PartitionId;

/// The number of replicas that are retired concurrently. Each retirement syncs the data directory,
/// and every later image waits for that, including images with elections.
const RETIRED_AT_ONCE: usize = 32;

/// Carries out the first phase: frees the folder names of all replicas that this node no longer
/// has.
pub(super) async fn prepare(broker: &BrokerShard, image: &Arc<Image>) {
    let before = broker.image();
    if !before.is_of_cluster() && broker.shard == 0 {
        let shared = broker.shared.clone();
        let image = image.clone();
        broker.engine.spawn_blocking(move || strays::begin(&shared, &image)).await;
    }
    let removed = removed_replicas(broker, &before, image);
    // All openings are cancelled first, so that none begins while other replicas are retired.
    for (topic, number) in &removed {
        cancel(broker, (topic.id, *number));
    }
    for chunk in removed.chunks(RETIRED_AT_ONCE) {
        join_all(chunk.iter().map(|(topic, number)| retire(broker, topic, *number))).await;
        runtime::yield_to_reactor().await;
    }
    // Forget the journal records that no replay would read any more.
    broker.replicas.journaled.borrow_mut().retain(|_, record| !broker.engine.pass_record(*record));
}

/// Carries out the second phase, in the same turn of the shard's loop in which `image` is shown:
/// gives the replicas their roles, and queues the new ones to be opened. The replicas of the first
/// image are waited for, because the node must know what it has before it is unfenced.
pub(super) async fn follow(broker: &BrokerShard, before: &Image, image: &Image) {
    let removed = removed_replicas(broker, before, image);
    let mut affected: Vec<Id> =
        removed.into_iter().map(|(topic, number)| (topic.id, number)).collect();
    let changes = image.changes_since(before);
    for topic in changes.changed {
        affected.extend(follow_topic(broker, before, image, topic));
    }
    roles::update(broker, affected);
    if !before.brokers().eq(image.brokers()) || !Arc::ptr_eq(before.settings(), image.settings()) {
        roles::update_all(broker);
    }
    broker.update_coordinators();
    let deleted_topics: Vec<_> = changes.deleted.into_iter().cloned().collect();
    broker.coordinators.topics_deleted(&deleted_topics);
    overtaking::forget_topics(broker, &deleted_topics);
    overtaking::forget_moved_groups(broker);
    if !before.is_of_cluster() {
        broker.openings.finish(|_| true).await;
    }
}

/// Queues the topic's new replicas on this shard to be opened, and reconfigures the open ones.
/// Returns the replicas that are new, or whose registration or configs have changed.
fn follow_topic(
    broker: &BrokerShard,
    before: &Image,
    image: &Image,
    topic: &Arc<Topic>,
) -> Vec<Id> {
    let old_topic = before.topic_by_id(topic.id);
    let has_new_configs = old_topic.is_some_and(|old| old.overrides != topic.overrides);
    let new_config = has_new_configs.then(|| broker.config_of(topic));

    let mut affected = Vec::new();
    for number in topic.partitions() {
        let old_registration = old_topic.and_then(|old| old.registration(number));
        let has_changed = has_new_configs || old_registration != topic.registration(number);
        if has_changed && is_own(broker, image, topic, number) {
            affected.push((topic.id, number));
        }
    }

    for &id in &affected {
        let (_, number) = id;
        let was_own = old_topic.is_some_and(|old| is_own(broker, before, old, number));
        if !was_own {
            let is_first_image = !before.is_of_cluster();
            let past = if is_first_image { Past::OfLastRun } else { Past::New };
            let pending = if is_first_image {
                Pending::awaited()
            } else {
                Pending::unattended(topic.clone())
            };
            broker.replicas.closed.borrow_mut().insert(id, past);
            broker.enqueue_opening(id, pending);
        } else if let Some(config) = &new_config
            && let Some(partition) = broker.open_partition(topic.id, number)
        {
            if partition.config() != *config {
                partition.reconfigure(config.clone());
            }
            broker.follow_tiering(&partition, topic);
        }
    }
    affected
}

/// The replicas of this shard that `before` has and `image` lacks.
fn removed_replicas<'a>(
    broker: &BrokerShard,
    before: &'a Image,
    image: &'a Image,
) -> Vec<(&'a Arc<Topic>, PartitionId)> {
    let node = broker.shared.node;
    let mut removed = Vec::new();
    let changes = image.changes_since(before);
    let changed = changes.changed.iter().filter_map(|topic| before.topic_by_id(topic.id));
    for old_topic in changed.chain(changes.deleted) {
        let new_topic = image.topic_by_id(old_topic.id);
        for number in old_topic.partitions() {
            let remains = new_topic.is_some_and(|new| image.role(new, number, node) != Role::None);
            if !remains && is_own(broker, before, old_topic, number) {
                removed.push((old_topic, number));
            }
        }
    }
    removed
}

/// Gives a replica's folder the `-delete` name, whether its log is open, being opened or failed. A
/// folder that keeps its name becomes a stray when the name is needed, or at the next start.
async fn retire(broker: &BrokerShard, topic: &Topic, number: PartitionId) {
    let id = (topic.id, number);
    let key = (topic.name.clone(), number);
    cancel(broker, id);
    while broker.is_pending(topic.id, number) {
        broker.openings.finish(|pending_id| pending_id == id).await;
        cancel(broker, id);
    }

    let log_dir = broker.shared.log_dir_of(&topic.name, number);
    let partition = broker.take_one(id);
    broker.note_refilling(id, false);
    roles::set_failure(broker, id, None);
    broker.note_opening(&key, None);
    log_dir.startup_state().checkpoints.forget(&key);
    if let Some(partition) = partition {
        let retired = folders::retire(broker, &key, &partition).await;
        note_journaled(broker, id, &partition);
        if retired.is_ok() {
            return;
        }
    }
    if let Err(error) = folders::discard(broker, key, topic.id).await {
        let name = &topic.name;
        logger::warn!("{name}-{number} is no replica any more, and can't be removed: {error}");
    }
}

/// Prevents further attempts to open the replica.
fn cancel(broker: &BrokerShard, id: Id) {
    broker.replicas.closed.borrow_mut().remove(&id);
    broker.cancel_opening(id);
}

/// Remembers the last record of a closed log in the commit journal, if a replay could still read
/// it. A new log of the replica has to wait for that record.
fn note_journaled(broker: &BrokerShard, id: Id, partition: &Partition) {
    let Some(record) = partition.last_record() else { return };
    let is_passed = broker.engine.pass_record(record);
    if !is_passed {
        broker.replicas.journaled.borrow_mut().insert(id, record);
    }
}

/// Closes a log that is offline, so that its folder can be recovered as after a crash.
pub(crate) async fn close_failed(broker: &BrokerShard, topic: &Topic, number: PartitionId) {
    let id = (topic.id, number);
    let key = (topic.name.clone(), number);
    let Some(partition) = broker.take_one(id) else { return };
    roles::update(broker, [id]);
    let checkpoints = &broker.shared.log_dir_of(&topic.name, number).startup_state().checkpoints;
    checkpoints.replace(&key, partition.cursors(), partition.first_dirty());
    broker.replicas.closed.borrow_mut().insert(id, Past::Failed);
    broker.note_opening(&key, broker.replicas.cause(id).as_ref());
    // The replica counts as being opened meanwhile, so that a retirement or a stop waits.
    broker.begin_opening(id);
    partition.abandon().await;
    note_journaled(broker, id, &partition);
    broker.end_opening(id, None);
}

/// Opens or makes a pending replica. One that fails stays closed, and is tried again by healing.
pub(super) async fn open(broker: Rc<BrokerShard>, id: Id) {
    let (topic_id, number) = id;
    let image = broker.image();
    let topic = image.topic_by_id(topic_id).expect("a replica is retired before its topic goes");
    let key = (topic.name.clone(), number);
    let mut opened = None;
    match load_with_reserve(&broker, topic, number).await {
        Ok((partition, Loaded { report, damaged_from })) => {
            partition.set_damaged_from(damaged_from);
            broker.note_opening(&key, None);
            register(&broker, id, &partition);
            opened = report.map(|report| (key, report));
        }
        Err(LoadFailure::Stopped) => {
            // The replica stays pending, so that the stop counts it as not recovered. The start
            // must not count it as done.
            if let Some(pending) = broker.openings.pending.borrow_mut().get_mut(&id) {
                pending.is_awaited = false;
            }
            broker.end_opening(id, None);
            broker.openings.pending.borrow_mut().insert(id, Pending::default());
            return;
        }
        Err(LoadFailure::Shortage(_, reason) | LoadFailure::Failed(reason)) => {
            let is_new_reason = broker.unopened(&key).as_ref() != Some(&reason);
            if is_new_reason {
                logger::error!("replica {}-{number} is offline: {reason}", topic.name);
            }
            broker.note_opening(&key, Some(&reason));
            roles::set_failure(&broker, id, Some(reason));
        }
    }
    broker.end_opening(id, opened);
}

/// Makes an opened replica available, and gives it its role.
fn register(broker: &BrokerShard, id: Id, partition: &Partition) {
    let (topic_id, number) = id;
    let image = broker.image();
    let topic = image.topic_by_id(topic_id).expect("a replica is retired before its topic goes");
    if broker.shared.is_old_copy(&(topic.name.clone(), number)) {
        broker.note_refilling(id, true);
    }
    broker.replicas.closed.borrow_mut().remove(&id);
    broker.keep(topic.id, number, partition.clone());
    log_loader::activate(broker, topic, partition);
    if let Some(offset) = partition.damaged_from() {
        broker.note_failure(id, Some(format!("it lacks records from offset {offset} on")));
    }
    roles::update(broker, [id]);
}

/// Loads a replica. Retention can free the space of its records only when it is open, so the disk
/// reserve makes room for the first attempt at a replica from the last run.
async fn load_with_reserve(
    broker: &BrokerShard,
    topic: &Topic,
    number: PartitionId,
) -> Result<(Partition, Loaded), LoadFailure> {
    let id = (topic.id, number);
    let log_dir = broker.shared.log_dir_of(&topic.name, number);
    let current_past = || broker.replicas.closed.borrow().get(&id).copied();
    let may_borrow = current_past() == Some(Past::OfLastRun);
    let attempt = async |_has_borrowed| {
        let Some(past) = current_past() else {
            return Err(LoadFailure::Failed("it is being retired".to_owned()));
        };
        let registration = topic.registration(number).expect("it is of the topic").clone();
        let overrides = topic.overrides.clone();
        let shares_bucket =
            registration.leader().is_some_and(|leader| shares_bucket(broker, leader));
        let loaded = log_loader::load(broker, topic, number, past, move |loader, disk, spec| {
            ReplicaLoader { loader, registration, overrides, shares_bucket }.run(disk, spec)
        })
        .await;
        let has_failed = !matches!(loaded, Ok(_) | Err(LoadFailure::Stopped));
        if has_failed && current_past() == Some(Past::OfLastRun) {
            broker.replicas.closed.borrow_mut().insert(id, Past::Failed);
            broker.shared.note_loss();
        }
        loaded
    };
    log_loader::with_reserve(log_dir, may_borrow.then_some(Need::Freeing), attempt).await
}
