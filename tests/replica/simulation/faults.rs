//! What goes wrong in a history, what operators do, and how it all ends.

use uringlog::log::Durability;
use uringlog::replica::assignment::Health;
use uringlog::replica::follower::Key;
use uringlog::units::{BrokerId, Offset, Timestamp};

use super::controller::{BROKERS, CONTROLLER};
use super::node::LogFault;
use super::world::World;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Fault {
    Fence,
    /// A controlled shutdown begins.
    ShutDown,
    /// The broker loses what was only in its page cache.
    Crash,
    /// It loses its directory.
    Wipe,
    /// All nodes crash at once.
    CutPower,
    Elect,
    /// A follower stops fetching and is then elected, while others have more records.
    Depose,
    ElectUncleanly,
    /// Nodes go on turning to a controller that has lost its office.
    FailOver,
    /// In one direction.
    CutLink,
    ShrinkIsr,
    ChangeMinIsr,
    PauseImages,
    PauseWork,
    DeleteRecords,
    Reassign,
    RecreateTopic,
    EvictSessions,
    Throttle,
    FailReplica(LogFault),
    Checkpoint,
}

/// All but unclean elections, the more telling ones more than once.
pub const CLEAN: &[Fault] = &[
    Fault::Fence,
    Fault::Fence,
    Fault::ShutDown,
    Fault::Crash,
    Fault::Crash,
    Fault::Wipe,
    Fault::CutPower,
    Fault::Elect,
    Fault::Elect,
    Fault::Depose,
    Fault::Depose,
    Fault::FailOver,
    Fault::CutLink,
    Fault::CutLink,
    Fault::ShrinkIsr,
    Fault::ChangeMinIsr,
    Fault::PauseImages,
    Fault::PauseImages,
    Fault::PauseWork,
    Fault::DeleteRecords,
    Fault::Reassign,
    Fault::RecreateTopic,
    Fault::EvictSessions,
    Fault::Throttle,
    Fault::FailReplica(LogFault::NoSpace),
    Fault::FailReplica(LogFault::Damaged),
    Fault::Checkpoint,
];

pub fn inject(world: &mut World, fault: Fault) {
    let keys = world.keys();
    let id = world.random.of(&BROKERS);
    let key = world.random.of(&keys);
    let until = Timestamp(world.now.0 + world.random.of(&[100, 300, 700, 1200]));
    match fault {
        Fault::Fence => world.controller.set_fenced(id, true),
        Fault::ShutDown => shut_down(world, id),
        Fault::Crash | Fault::Wipe => crash(world, id, fault),
        Fault::CutPower => cut_power(world),
        Fault::Elect => elect(world, key, id),
        Fault::Depose => depose(world, key, id),
        Fault::ElectUncleanly => world.controller.elect_uncleanly(key, id),
        Fault::FailOver => fail_over(world),
        Fault::CutLink => {
            let other = world.random.of(&[&BROKERS[..], &[CONTROLLER]].concat());
            let link = world.random.of(&[(id, other), (other, id)]);
            world.network.cuts.insert(link, until);
        }
        Fault::ShrinkIsr => world.apaches.values_mut().for_each(|apache| apache.shrink(key, id)),
        Fault::ChangeMinIsr => world.controller.set_min_isr(world.random.of(&[1, 2, 2, 3])),
        Fault::PauseImages => _ = world.images_paused.insert(id, until),
        Fault::PauseWork => _ = world.work_paused.insert(id, until),
        Fault::DeleteRecords => delete_records(world, key),
        Fault::Reassign => {
            let target = world.some_replicas();
            world.controller.reassign(key, target);
        }
        Fault::RecreateTopic => {
            world.controller.change(|image| _ = image.partitions.remove(&key));
            world.create_topic();
        }
        Fault::EvictSessions => {
            let sessions = world.sessions.entry(id).or_default();
            sessions.evict();
            sessions.is_full = world.random.one_in(3);
        }
        Fault::Throttle => {
            world.controller.change_partition(key, |partition| partition.is_throttled ^= true)
        }
        Fault::FailReplica(failure) => fail_replica(world, key, id, failure),
        Fault::Checkpoint => checkpoint(world, id),
    }
}

/// Mends one broker.
pub fn repair(world: &mut World, id: BrokerId) {
    if world.is_up(id) && world.controller.image().brokers[&id].is_shutting_down {
        world.nodes.get_mut(&id).into_iter().for_each(|node| node.stop(true));
        world.apaches.get_mut(&id).into_iter().for_each(|apache| apache.stop(None));
    }
    world.revive(id);
    let Some(node) = world.nodes.get_mut(&id) else { return };
    for key in Vec::from_iter(node.stores.0.keys().copied()) {
        if node.heal(key, world.random.below(12), world.now) {
            world.controller.lossy.insert((key, id));
        }
    }
}

/// What an operator does about a partition whose only successors have failed.
pub fn elect_the_leaderless(world: &mut World) {
    for (key, partition) in world.controller.image().partitions.clone() {
        if partition.leader.is_none()
            && !partition.successors().iter().any(|other| is_sound(world, key, *other))
        {
            let mut sound = partition.replicas.iter().filter(|other| is_sound(world, key, **other));
            match sound.next() {
                Some(id) => world.controller.elect_uncleanly(key, *id),
                None => world.controller.change(|image| _ = image.partitions.remove(&key)),
            }
        }
    }
    if world.keys().is_empty() {
        world.create_topic();
    }
}

/// Whether a replica would lead if it were elected.
pub fn is_sound(world: &World, key: Key, id: BrokerId) -> bool {
    world.nodes.get(&id).is_none_or(|node| node.health(key) == Health::Sound)
}

/// Whether another candidate has all committed records. That is so at least while fewer than min
/// ISR replicas have lost theirs.
fn is_redundant(world: &World, key: Key, id: BrokerId) -> bool {
    let is_complete = |other| {
        world.is_up(other)
            && is_sound(world, key, other)
            && !world.controller.lossy.contains(&(key, other))
    };
    world.controller.image().partitions[&key]
        .candidates()
        .any(|other| other != id && is_complete(other))
}

fn shut_down(world: &mut World, id: BrokerId) {
    if !world.is_up(id) {
        return;
    }
    if let Some(node) = world.nodes.get_mut(&id) {
        node.is_shutting_down = true;
        node.update(world.now);
    }
    world.controller.begin_shutdown(id);
}

fn crash(world: &mut World, id: BrokerId, fault: Fault) {
    let is_durable = world.nodes.contains_key(&id) && world.durability == Durability::Device;
    let is_lossy = fault == Fault::Wipe || !is_durable;
    let keys = world.keys();
    if !world.is_up(id) || is_lossy && !keys.iter().all(|key| is_redundant(world, *key, id)) {
        return;
    }
    if is_lossy {
        world.controller.lossy.extend(keys.iter().map(|key| (*key, id)));
    }
    if let Some(node) = world.nodes.get_mut(&id) {
        node.stores.0.retain(|_, _| fault != Fault::Wipe);
        node.stop(false);
    }
    if let Some(apache) = world.apaches.get_mut(&id) {
        apache.stop(Some(if fault == Fault::Wipe { u64::MAX } else { world.random.below(12) }));
    }
    match world.random.below(3) {
        // What it has sent before is then still on its way.
        0 => world.revive(id),
        1 => world.controller.set_fenced(id, true),
        _ => {}
    }
}

/// The device mode loses nothing, so this is not limited by the min ISR there.
fn cut_power(world: &mut World) {
    for id in Vec::from_iter(world.nodes.keys().copied()) {
        crash(world, id, Fault::Crash);
    }
}

/// The leader may be the same again, with a new epoch.
fn elect(world: &mut World, key: Key, id: BrokerId) {
    world.controller.change_partition(key, |partition| {
        if partition.isr.contains(&id) && !partition.lost.contains(&id) {
            partition.set_leader(Some(id));
        }
    });
}

fn depose(world: &mut World, key: Key, successor: BrokerId) {
    world.work_paused.insert(successor, Timestamp(world.now.0 + 150));
    (0..75).for_each(|_| world.step(true));
    elect(world, key, successor);
}

/// A node never returns to an earlier controller.
fn fail_over(world: &mut World) {
    for node in world.nodes.values_mut() {
        node.deposed = world.random.one_in(2).then(|| world.controller.image().clone());
    }
}

fn delete_records(world: &mut World, key: Key) {
    for id in BROKERS {
        let high_watermark =
            world.broker(id).replica(key).map_or(0, |replica| replica.high_watermark.0);
        let before = Offset(high_watermark.saturating_sub(world.random.below(5)));
        world.broker_mut(id).delete_records(key, before);
    }
}

fn fail_replica(world: &mut World, key: Key, id: BrokerId, failure: LogFault) {
    let may_fail = world.is_up(id) && is_redundant(world, key, id);
    let node = world.nodes.get_mut(&id).filter(|node| may_fail && node.stores.0.contains_key(&key));
    node.into_iter().for_each(|node| node.fail(key, failure, world.now));
}

fn checkpoint(world: &mut World, id: BrokerId) {
    let stores = world.nodes.get_mut(&id).into_iter().flat_map(|node| node.stores.0.values_mut());
    stores.for_each(|store| store.checkpoint());
}
