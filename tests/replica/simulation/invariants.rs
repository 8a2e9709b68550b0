//! What holds after every step. The names are those of the TLA+ models of Kafka's replication, by
//! Jack Vanlightly (KIP-966) and Jason Gustafson (KIP-320).

use std::fmt::Write;

use uringlog::replica::follower::{Action, Key, Logs};
use uringlog::units::{BrokerId, Offset};

use super::broker::Broker;
use super::controller::{BROKERS, Registration};
use super::faults::is_sound;
use super::log::{self, Batch};
use super::node::Node;
use super::world::World;

/// What has been true of a partition at any leader.
#[derive(Default)]
pub struct Truth {
    /// All that was ever below a leader's high watermark, and so may have been acknowledged.
    committed: Vec<Batch>,
    /// The highest log start. Replicas may differ below it.
    deleted: Offset,
}

impl Truth {
    fn end(&self) -> Offset {
        self.committed.last().map_or(Offset(0), |batch| batch.next)
    }
}

pub fn check(world: &mut World) {
    let image = world.controller.image().clone();
    for (&key, partition) in &image.partitions {
        let mut truth = world.truths.remove(&key).unwrap_or_default();
        observe(world, key, partition, &mut truth);
        replication_quorum_superset(world, key, partition);
        world.nodes.values_mut().for_each(|node| log_matching(node, key, &truth));
        // An unclean election may lose committed records, and breaks the others by design.
        if !partition.had_unclean_election {
            leader_candidate_completeness(world, key, partition, &truth);
            leader_completeness(world, key, partition, &truth);
            world.nodes.values().for_each(|node| consistent_read(node, key, &truth));
            let candidates = partition.candidates().filter_map(|id| world.nodes.get(&id));
            candidates.for_each(|node| no_committed_record_lost(node, key, &truth));
        }
        world.truths.insert(key, truth);
    }
}

/// Everything that a leader's session holds after a request, whether the request names it or not.
pub fn check_fetch(node: &Node, leader: BrokerId) {
    for (&key, ask) in &node.links[&leader].session {
        let ends = node.stores.ends(key).expect("ValidFetcherState: it has no such replica");
        let facts = node.facts(key);
        let followed = (facts.leader, facts.leader_epoch);
        assert_eq!((Some(leader), ask.leader_epoch), followed, "ValidFetcherState");
        assert_eq!(ask.last_epoch, ends.last_epoch, "ValidFetcherState: the last fetched epoch");
        assert!(node.presumed(key).is_none(), "ValidFetcherState: it leads");
        assert!(!facts.is_offline, "ValidFetcherState: the replica is offline");
        assert!(facts.is_in_isr || !facts.is_shutting_down, "ValidFetcherState: it is leaving");
        assert!(ask.offset <= ends.stored_end, "FetchOffset <= stored end: {ask:?}, {ends:?}");
    }
}

/// A partition that has not come to rest, if there is one.
pub fn unsettled(world: &World) -> Option<Key> {
    world.keys().into_iter().find(|key| is_settled(world, *key) != Some(true))
}

/// The state of a partition everywhere, for the message of a failure.
pub fn describe(world: &World, key: Key) -> String {
    let mut text = format!("{:?}", world.controller.image().partitions[&key]);
    for id in BROKERS {
        let broker = world.broker(id);
        let ends = broker.replica(key).map(|log| (log.start.0, log.high_watermark.0, log.end.0));
        let node = world.nodes.get(&id).map(|node| (node.health(key), node.follower.status(key)));
        let epoch = broker.broker_epoch();
        let presumed = broker.presumed(key);
        write!(text, "\nbroker {id}, epoch {epoch:?}: {ends:?} {presumed:?} {node:?}")
            .expect("a string takes it");
    }
    text
}

/// All replicas are online, in the ISR and equal, all is committed, and no change is under way.
fn is_settled(world: &World, key: Key) -> Option<bool> {
    let partition = &world.controller.image().partitions[&key];
    let leader = world.broker(partition.leader?);
    let presumed = leader.presumed(key)?;
    let theirs = leader.replica(key)?;
    let is_copy = |id: &BrokerId| {
        world.broker(*id).replica(key).is_some_and(|ours| {
            let from = ours.start.max(world.truths[&key].deleted);
            log::from(ours.batches, from) == log::from(theirs.batches, from)
                && (ours.high_watermark, ours.end) == (theirs.end, theirs.end)
                && theirs.start <= ours.start
                && is_sound(world, key, *id)
        })
    };
    let is_at_rest = presumed.epoch == partition.leader_epoch
        && !presumed.is_changing_isr
        && partition.target.is_none()
        && partition.lost.is_empty()
        && partition.isr.len() == partition.replicas.len();
    Some(is_at_rest && partition.replicas.iter().all(is_copy))
}

fn observe(world: &World, key: Key, partition: &Registration, truth: &mut Truth) {
    let leaders = BROKERS.map(|id| world.broker(id)).into_iter();
    for log in leaders
        .filter(|broker| broker.presumed(key).is_some())
        .filter_map(|broker| broker.replica(key))
    {
        truth.deleted = truth.deleted.max(log.start);
        if !partition.had_unclean_election {
            let visible = log::before(log.batches, log.high_watermark);
            let end = truth.end();
            truth.committed.extend(log::from(visible, end));
        }
    }
}

/// The current leader waits for every member of the controller's ISR.
fn replication_quorum_superset(world: &World, key: Key, partition: &Registration) {
    let presumed = partition.leader.and_then(|id| world.broker(id).presumed(key));
    if let Some(presumed) = presumed.filter(|presumed| presumed.epoch == partition.leader_epoch) {
        let is_superset = partition.isr.iter().all(|id| presumed.maximal_isr.contains(id));
        assert!(is_superset, "ReplicationQuorumSuperset: {}", describe(world, key));
    }
}

/// Each of a node's batches follows the one that it followed at the leader that wrote it. So two
/// logs that have a batch in common are equal up to it.
fn log_matching(node: &mut Node, key: Key, truth: &Truth) {
    let Some(store) = node.stores.0.get_mut(&key) else { return };
    for pair in store.batches[store.checked.saturating_sub(1)..].windows(2) {
        let is_deleted = pair[1].base <= truth.deleted;
        assert!(is_deleted || pair[0].id == pair[1].previous, "LogMatching: {pair:?}");
    }
    store.checked = store.batches.len();
}

/// Also StrongIsr: every running member of the ISR or the ELR has stored all that is committed,
/// unless it knows that it has not and would refuse to lead.
fn leader_candidate_completeness(world: &World, key: Key, partition: &Registration, truth: &Truth) {
    for id in partition.candidates().filter(|id| world.is_up(*id) && is_sound(world, key, *id)) {
        let is_complete = is_complete(world.broker(id), key, truth);
        assert!(is_complete, "LeaderCandidateCompleteness of {id}: {}", describe(world, key));
    }
}

/// The current leader has all that is committed, and never names an earlier offset as the latest.
fn leader_completeness(world: &World, key: Key, partition: &Registration, truth: &Truth) {
    let Some(leader) = partition.leader.map(|id| world.broker(id)) else { return };
    if let Some(presumed) =
        leader.presumed(key).filter(|presumed| presumed.epoch == partition.leader_epoch)
    {
        assert!(is_complete(leader, key, truth), "LeaderCompleteness: {}", describe(world, key));
        let latest = leader.replica(key).expect("a leader has one").high_watermark;
        let has_fallen = presumed.tells_latest && latest < truth.end();
        assert!(!has_fallen, "the latest offset falls: {}", describe(world, key));
    }
}

/// With LogMatching the last batch stands for all.
fn is_complete(broker: &dyn Broker, key: Key, truth: &Truth) -> bool {
    truth.committed.last().is_none_or(|last| {
        broker.replica(key).is_some_and(|log| {
            last.next <= log.start || log::from(log.batches, last.base).first() == Some(last)
        })
    })
}

/// What consumers can read from a node is committed, and so the same on every replica for ever.
fn consistent_read(node: &Node, key: Key, truth: &Truth) {
    let Some(ours) = node.replica(key) else { return };
    let visible = log::from(log::before(ours.batches, ours.high_watermark), ours.start);
    // With LogMatching these two stand for all.
    for batch in visible.first().into_iter().chain(visible.last()) {
        assert_eq!(Some(batch), log::from(&truth.committed, batch.base).first(), "ConsistentRead");
    }
}

/// A candidate never decides to cut a committed record, unless a leader has deleted it. Another
/// replica may obey a leader whose successor has committed the record meanwhile.
fn no_committed_record_lost(node: &Node, key: Key, truth: &Truth) {
    for (_, action) in node.tasks.iter().filter(|task| task.0.key == key) {
        let from = match action {
            Some(Action::Truncate(to)) => *to,
            Some(Action::Restart(_) | Action::RestartFromBucket(_) | Action::Append(_)) => {
                Offset(0)
            }
            None => continue,
        };
        let cut = log::from(&node.stores.0[&key].batches, from.max(truth.deleted)).first();
        let committed = cut.and_then(|batch| log::from(&truth.committed, batch.base).first());
        assert!(cut.is_none() || cut != committed, "NoCommittedRecordLost: {cut:?}");
    }
}
