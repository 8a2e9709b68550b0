//! How a shard of a cluster's member follows the image: it has an open log for each of this node's
//! replicas that is placed on it, and no other.
//!
//! Images may be far apart, so only their difference counts. A topic that is made again has the
//! same folder names and may be placed on other shards. So all shards retire in the first phase,
//! and open in the second.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::replica_loader::{Loaded, ReplicaLoader};
use crate::broker::control::roles::{self, is_own};
use crate::broker::control::{folders, log_loader, strays};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};
use crate::broker::state::replicas::Past;
use crate::broker::tiering::shares_bucket;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::logger;
use crate::shard::{Partition, runtime};
use crate::units::PartitionId;

/// Each retirement syncs the data directory, and every later image waits, elections included.
const RETIRED_AT_ONCE: usize = 32;

/// The first phase: frees the folder names of all that this node no longer has.
pub(super) async fn prepare(broker: &BrokerShard, image: &Arc<Image>) {
    let before = broker.image();
    if !before.is_of_cluster() && broker.shard == 0 {
        let shared = broker.shared.clone();
        let image = image.clone();
        broker.engine.spawn_blocking(move || strays::begin(&shared, &image)).await;
    }
    let gone = gone(broker, &before, image);
    // None of them is opened while the others are waited for.
    gone.iter().for_each(|(topic, number)| cancel(broker, (topic.id, *number)));
    for some in gone.chunks(RETIRED_AT_ONCE) {
        join_all(some.iter().map(|(topic, number)| retire(broker, topic, *number))).await;
        runtime::yield_to_reactor().await;
    }
    broker.replicas.journaled.borrow_mut().retain(|_, record| !broker.engine.pass_record(*record));
}

/// The second phase, in the turn in which `image` is shown: gives the replicas their roles, and has
/// the new ones opened. Those of the first image are waited for, because the node must know what it
/// has before it is unfenced.
pub(super) async fn follow(broker: &BrokerShard, before: &Image, image: &Image) {
    let left = gone(broker, before, image).into_iter().map(|(topic, number)| (topic.id, number));
    let mut concerned = Vec::from_iter(left);
    let changes = image.changes_since(before);
    for topic in changes.changed {
        concerned.extend(follow_topic(broker, before, image, topic));
    }
    roles::update(broker, concerned);
    if !before.brokers().eq(image.brokers()) || !Arc::ptr_eq(before.settings(), image.settings()) {
        roles::update_all(broker);
    }
    broker.update_coordinators();
    broker.coordinators.topics_deleted(&Vec::from_iter(changes.deleted.into_iter().cloned()));
    if !before.is_of_cluster() {
        broker.openings.finish(|_| true).await;
    }
}

/// Returns the topic's replicas on this shard that are new, or whose registration or configs are.
fn follow_topic(
    broker: &BrokerShard,
    before: &Image,
    image: &Image,
    topic: &Arc<Topic>,
) -> Vec<Id> {
    let known = before.topic_by_id(topic.id);
    let config =
        known.filter(|it| it.overrides != topic.overrides).map(|_| broker.config_of(topic));
    let is_changed = |number: &PartitionId| {
        config.is_some()
            || known.and_then(|it| it.registration(*number)) != topic.registration(*number)
    };
    let own = topic.partitions().filter(is_changed).filter(|it| is_own(broker, image, topic, *it));
    let own = Vec::from_iter(own.map(|number| (topic.id, number)));
    for &(_, number) in &own {
        if !known.is_some_and(|it| is_own(broker, before, it, number)) {
            let (past, pending) = match before.is_of_cluster() {
                true => (Past::New, Pending::unattended(topic.clone())),
                false => (Past::OfLastRun, Pending::awaited()),
            };
            broker.replicas.closed.borrow_mut().insert((topic.id, number), past);
            broker.enqueue_opening((topic.id, number), pending);
        } else if let Some((open, config)) =
            broker.open_partition(topic.id, number).zip(config.as_ref())
        {
            if open.config() != *config {
                open.reconfigure(config.clone());
            }
            broker.follow_tiering(&open, topic);
        }
    }
    own
}

/// The replicas of this shard that `before` has and `image` lacks.
fn gone<'a>(
    broker: &BrokerShard,
    before: &'a Image,
    image: &'a Image,
) -> Vec<(&'a Arc<Topic>, PartitionId)> {
    let node = broker.shared.node;
    let mut gone = Vec::new();
    let changes = image.changes_since(before);
    let changed = changes.changed.iter().filter_map(|topic| before.topic_by_id(topic.id));
    for topic in changed.chain(changes.deleted) {
        let now = image.topic_by_id(topic.id);
        let left = topic.partitions().filter(|number| {
            now.is_none_or(|it| image.role(it, *number, node) == Role::None)
                && is_own(broker, before, topic, *number)
        });
        gone.extend(left.map(|number| (topic, number)));
    }
    gone
}

/// Gives a replica's folder the `-delete` name, whether its log is open, being opened or failed.
/// One that keeps its name becomes a stray when that is needed, or at the next start.
async fn retire(broker: &BrokerShard, topic: &Topic, number: PartitionId) {
    let id = (topic.id, number);
    let key = (topic.name.clone(), number);
    cancel(broker, id);
    while broker.is_pending(topic.id, number) {
        broker.openings.finish(|it| it == id).await;
        cancel(broker, id);
    }
    let log_dir = broker.shared.log_dir_of(&key.0, number);
    let open = broker.take_one(id);
    broker.note_refilling(id, false);
    roles::set_failure(broker, id, None);
    broker.note_opening(&key, None);
    log_dir.startup_state().checkpoints.forget(&key);
    if let Some(open) = open {
        let retired = folders::retire(broker, &key, &open).await;
        note_journaled(broker, id, &open);
        if retired.is_ok() {
            return;
        }
    }
    if let Err(error) = folders::discard(broker, key, topic.id).await {
        let name = &topic.name;
        logger::warn!("{name}-{number} is no replica any more, and can't be removed: {error}");
    }
}

/// No further attempt is made to open the replica.
fn cancel(broker: &BrokerShard, id: Id) {
    broker.replicas.closed.borrow_mut().remove(&id);
    broker.cancel_opening(id);
}

fn note_journaled(broker: &BrokerShard, id: Id, partition: &Partition) {
    if let Some(record) = partition.last_record().filter(|it| !broker.engine.pass_record(*it)) {
        broker.replicas.journaled.borrow_mut().insert(id, record);
    }
}

/// Lets go of a log that is offline, so that its folder can be recovered as after a crash.
pub(crate) async fn close_failed(broker: &BrokerShard, topic: &Topic, number: PartitionId) {
    let id = (topic.id, number);
    let key = (topic.name.clone(), number);
    let Some(partition) = broker.take_one(id) else { return };
    roles::update(broker, [id]);
    let checkpoints = &broker.shared.log_dir_of(&key.0, number).startup_state().checkpoints;
    checkpoints.replace(&key, partition.cursors(), partition.first_dirty());
    broker.replicas.closed.borrow_mut().insert(id, Past::Failed);
    broker.note_opening(&key, broker.replicas.cause(id).as_ref());
    // It counts as being opened meanwhile, so that a retirement or a stop waits.
    broker.begin_opening(id);
    partition.abandon().await;
    note_journaled(broker, id, &partition);
    broker.end_opening(id, None);
}

/// Opens or makes a pending replica. One that fails stays closed, and is tried again by healing.
pub(super) async fn open(broker: Rc<BrokerShard>, id: Id) {
    let image = broker.image();
    let topic = image.topic_by_id(id.0).expect("a replica is retired before its topic goes");
    let key = (topic.name.clone(), id.1);
    let mut opened = None;
    match load_with_reserve(&broker, topic, id.1).await {
        Ok((partition, Loaded { report, damaged_from })) => {
            partition.set_damaged_from(damaged_from);
            broker.note_opening(&key, None);
            register(&broker, id, &partition);
            opened = report.map(|report| (key, report));
        }
        Err(LoadFailure::Stopped) => {
            // The stop counts it as not recovered, and the start never as done.
            broker.openings.pending.borrow_mut().entry(id).and_modify(|it| it.is_awaited = false);
            broker.end_opening(id, None);
            broker.openings.pending.borrow_mut().insert(id, Pending::default());
            return;
        }
        Err(LoadFailure::Shortage(_, reason) | LoadFailure::Failed(reason)) => {
            if broker.unopened(&key).as_ref() != Some(&reason) {
                logger::error!("replica {}-{} is offline: {reason}", key.0, key.1);
            }
            broker.note_opening(&key, Some(&reason));
            roles::set_failure(&broker, id, Some(reason));
        }
    }
    broker.end_opening(id, opened);
}

fn register(broker: &BrokerShard, id @ (topic, number): Id, partition: &Partition) {
    let image = broker.image();
    let topic = image.topic_by_id(topic).expect("a replica is retired before its topic goes");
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

/// A replica that has records needs to be open for retention to free their space, so the reserve
/// makes room for its first attempt.
async fn load_with_reserve(
    broker: &BrokerShard,
    topic: &Topic,
    number: PartitionId,
) -> Result<(Partition, Loaded), LoadFailure> {
    let id = (topic.id, number);
    let log_dir = broker.shared.log_dir_of(&topic.name, number);
    let past = || broker.replicas.closed.borrow().get(&id).copied();
    let may_borrow = past() == Some(Past::OfLastRun);
    let attempt = async |_| {
        let Some(known) = past() else { return Err("it is being retired".to_owned().into()) };
        let registration = topic.registration(number).expect("it is of the topic").clone();
        let overrides = topic.overrides.clone();
        let shares_bucket = registration.leader().is_some_and(|it| shares_bucket(broker, it));
        let loaded = log_loader::load(broker, topic, number, known, move |loader, disk, spec| {
            ReplicaLoader { loader, registration, overrides, shares_bucket }.run(disk, spec)
        })
        .await;
        let has_failed = !matches!(loaded, Ok(_) | Err(LoadFailure::Stopped));
        if has_failed && past() == Some(Past::OfLastRun) {
            broker.replicas.closed.borrow_mut().insert(id, Past::Failed);
            broker.shared.note_loss();
        }
        loaded
    };
    log_loader::with_reserve(log_dir, may_borrow, attempt).await
}
