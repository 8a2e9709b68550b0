//! What goes wrong in a history, what operators do, and how it all ends.

use uringlog::replica::follower::{Fetch, Key};
use uringlog::units::{BrokerId, Offset, Timestamp};

use super::controller::{APACHES, NODE};
use super::network::Message;
use super::world::World;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Fault {
    Fence,
    StopApache,
    CrashApache,
    CrashNode,
    EmptyNode,
    ShutDownNode,
    Elect,
    /// A leader stops replicating and is then deposed, with records that only the node may have.
    Depose,
    ElectUncleanly,
    ShrinkIsr,
    PauseImages,
    PauseWork,
    DeleteRecords,
    Reassign,
    RecreateTopic,
    EvictSessions,
    Throttle,
    FailReplica,
    Checkpoint,
}

/// All but unclean elections, the more telling ones more than once.
pub const CLEAN: &[Fault] = &[
    Fault::Fence,
    Fault::StopApache,
    Fault::CrashApache,
    Fault::CrashNode,
    Fault::EmptyNode,
    Fault::ShutDownNode,
    Fault::Elect,
    Fault::Elect,
    Fault::Depose,
    Fault::Depose,
    Fault::ShrinkIsr,
    Fault::PauseImages,
    Fault::PauseImages,
    Fault::PauseWork,
    Fault::DeleteRecords,
    Fault::Reassign,
    Fault::RecreateTopic,
    Fault::EvictSessions,
    Fault::Throttle,
    Fault::FailReplica,
    Fault::Checkpoint,
];

pub fn inject(world: &mut World, fault: Fault) {
    let (keys, apache) = (world.keys(), world.random.of(&APACHES));
    let (key, any) = (world.random.of(&keys), world.random.of(&[apache, apache, NODE]));
    let until = Timestamp(world.now.0 + world.random.of(&[100, 300, 700]));
    match fault {
        Fault::Fence => world.controller.set_fenced(any, true),
        Fault::StopApache | Fault::CrashApache => stop_apache(world, apache, fault),
        Fault::CrashNode | Fault::EmptyNode | Fault::ShutDownNode => stop_node(world, fault),
        Fault::Elect => elect(world, key, apache),
        Fault::Depose => depose(world, key, apache),
        Fault::ElectUncleanly => world.controller.elect_uncleanly(key, apache),
        Fault::ShrinkIsr => world.apaches.values_mut().for_each(|it| it.shrink(key, any)),
        Fault::PauseImages => drop(world.images_paused.insert(any, until)),
        Fault::PauseWork => drop(world.work_paused.insert(any, until)),
        Fault::DeleteRecords => delete_records(world, key),
        Fault::Reassign => world.controller.reassign(key),
        Fault::RecreateTopic => {
            world.controller.change(|image| drop(image.partitions.remove(&key)));
            world.create_topic();
        }
        Fault::EvictSessions => {
            let is_full = world.random.one_in(3);
            world.apache(apache).sessions.evict();
            world.apache(apache).sessions.is_full = is_full;
        }
        Fault::Throttle => world.controller.change_partition(key, |it| it.is_throttled ^= true),
        Fault::FailReplica if world.is_up(NODE) && world.node.stores.0.contains_key(&key) => {
            world.node.failed.insert(key);
            world.node.update(world.now);
        }
        Fault::FailReplica => {}
        Fault::Checkpoint => world.node.stores.0.values_mut().for_each(|it| it.checkpoint()),
    }
}

/// Mends one thing.
pub fn repair(world: &mut World, id: BrokerId) {
    if id == NODE && world.node.is_shutting_down {
        world.node.stop(true);
    }
    world.revive(id);
    if id == NODE {
        world.keys().into_iter().for_each(|key| heal(world, key));
    }
}

/// What an operator does about a partition whose only candidate is the node, which cannot lead.
pub fn elect_the_leaderless(world: &mut World) {
    for (key, partition) in world.controller.image().partitions.clone() {
        if partition.leader.is_none() && partition.candidates().all(|it| it == NODE) {
            world.controller.elect_uncleanly(key, partition.replicas[0]);
        }
    }
}

fn stop_apache(world: &mut World, id: BrokerId, fault: Fault) {
    let is_other = |it| ![id, NODE].contains(&it) && world.is_up(it);
    let partitions = &world.controller.image().partitions;
    let is_redundant = partitions.values().all(|it| it.candidates().any(is_other));
    let lost = (fault == Fault::CrashApache && is_redundant).then(|| world.random.below(12));
    if world.is_up(id) {
        world.apache(id).stop(lost);
    }
    if world.random.one_in(2) {
        world.controller.set_fenced(id, true);
    }
}

fn stop_node(world: &mut World, fault: Fault) {
    if !world.is_up(NODE) {
        return;
    }
    if fault == Fault::ShutDownNode {
        world.node.is_shutting_down = true;
        world.node.update(world.now);
        return world.controller.set_fenced(NODE, true);
    }
    if fault == Fault::EmptyNode {
        world.node.stores.0.clear();
    }
    world.node.stop(false);
    // What it has sent before is then still on its way.
    if world.random.one_in(2) {
        world.revive(NODE);
    }
}

/// The leader may be the same again, with a new epoch.
fn elect(world: &mut World, key: Key, id: BrokerId) {
    world.controller.change_partition(key, |it| {
        if it.isr.contains(&id) {
            it.set_leader(Some(id));
        }
    });
}

fn depose(world: &mut World, key: Key, successor: BrokerId) {
    world.work_paused.insert(successor, Timestamp(world.now.0 + 150));
    (0..75).for_each(|_| world.step(true));
    elect(world, key, successor);
}

fn delete_records(world: &mut World, key: Key) {
    for apache in world.apaches.values_mut().filter(|it| it.leading.contains_key(&key)) {
        let log = apache.logs.get_mut(&key).expect("a leader has one");
        log.raise_start(Offset(log.high_watermark.0.saturating_sub(world.random.below(5))));
    }
}

/// Cuts a failed replica back, once the cluster no longer counts on it.
fn heal(world: &mut World, key: Key) {
    let may_count =
        |it: &Fetch| it.session_epoch != 0 || it.partitions.iter().any(|it| it.0 == key);
    let mut messages = world.network.packets.iter().map(|it| &it.message);
    let is_asking = messages.any(|it| matches!(it, Message::Fetch(fetch) if may_count(fetch)));
    let mut leaderships = world.apaches.values().filter_map(|it| it.leading.get(&key));
    let is_counted = is_asking
        || leaderships.any(|it| it.pending.is_some())
        || world.controller.image().partitions[&key].candidates().any(|it| it == NODE)
        || world.node.tasks.iter().any(|it| it.0.key == key);
    if !is_counted && world.node.failed.remove(&key) {
        let store = world.node.stores.0.get_mut(&key).expect("a failed replica is held");
        let ends = store.log().cursors();
        let to = Offset(ends.next.0.saturating_sub(world.random.below(12)));
        store.truncate(to.max(ends.log_start));
        world.node.update(world.now);
    }
}
