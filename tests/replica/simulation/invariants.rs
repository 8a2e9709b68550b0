//! What holds after every step. The names are those of the TLA+ models of Kafka's replication, by
//! Jack Vanlightly (KIP-966) and Jason Gustafson (KIP-320).

use uringlog::replica::follower::{Action, Key, Logs};
use uringlog::units::{BrokerId, Offset};

use super::controller::{NODE, Registration};
use super::log::{self, Batch};
use super::node::Node;
use super::world::World;

/// What has been true of a partition at any leader.
#[derive(Default)]
pub struct Truth {
    /// All that was ever below a leader's high watermark.
    pub committed: Vec<Batch>,
    /// The highest log start. Replicas may differ below it.
    deleted: Offset,
}

/// A replica on any broker.
struct Replica<'a> {
    /// Those that are stored.
    batches: &'a [Batch],
    start: Offset,
    high_watermark: Offset,
}

pub fn check(world: &mut World) {
    let image = world.controller.image().clone();
    for (&key, partition) in &image.partitions {
        observe(world, key, partition);
        log_matching(world, key);
        // An unclean election may lose committed records, and breaks the others by design.
        if !partition.had_unclean_election {
            leader_candidate_completeness(world, key, partition);
            consistent_read(world, key);
            no_committed_record_lost(world, key);
        }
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
        assert!(!facts.is_offline, "ValidFetcherState: the replica is offline");
        assert!(facts.is_in_isr || !facts.is_shutting_down, "ValidFetcherState: it is leaving");
        assert!(ask.offset <= ends.stored_end, "FetchOffset <= stored end: {ask:?}, {ends:?}");
    }
}

/// Why the node is not yet a full copy in the ISR, if it is not.
pub fn divergence(world: &World) -> Option<String> {
    let partitions = world.controller.image().partitions.iter();
    partitions.filter(|it| it.1.replicas.contains(&NODE)).find_map(|(&key, partition)| {
        let leader = partition.leader.and_then(|it| world.apaches.get(&it));
        let theirs = leader.and_then(|it| it.logs.get(&key));
        let is_equal = theirs.zip(replica(world, NODE, key)).is_some_and(|(theirs, ours)| {
            log::from(ours.batches, ours.start) == log::from(&theirs.batches, ours.start)
                && (theirs.high_watermark, ours.high_watermark) == (theirs.end, theirs.end)
                && theirs.start <= ours.start
        });
        let is_settled = is_equal && partition.isr.len() == partition.replicas.len();
        (!is_settled).then(|| {
            let (ends, status) = (world.node.stores.ends(key), world.node.follower.status(key));
            let theirs = theirs.map(|it| (it.start, it.high_watermark, it.end, &it.epochs));
            format!("{partition:?}\nleader: {theirs:?}\nnode: {ends:?}\n{status:?}")
        })
    })
}

fn observe(world: &mut World, key: Key, partition: &Registration) {
    let truth = world.truths.entry(key).or_default();
    for apache in world.apaches.values().filter(|it| it.leading.contains_key(&key)) {
        let log = &apache.logs[&key];
        truth.deleted = truth.deleted.max(log.start);
        let end = truth.committed.last().map_or(Offset(0), |it| it.next);
        if !partition.had_unclean_election {
            truth.committed.extend(log::from(log::before(&log.batches, log.high_watermark), end));
        }
    }
}

fn replica(world: &World, id: BrokerId, key: Key) -> Option<Replica<'_>> {
    if let Some(apache) = world.apaches.get(&id) {
        let log = apache.logs.get(&key)?;
        let (start, high_watermark) = (log.start, log.high_watermark);
        return Some(Replica { batches: &log.batches, start, high_watermark });
    }
    let store = world.node.stores.0.get(&key)?;
    let cursors = store.log().cursors();
    let batches = log::before(&store.batches, store.log().stored_end());
    Some(Replica { batches, start: cursors.log_start, high_watermark: cursors.high_watermark })
}

/// Each of the node's batches follows the one that it followed at the leader that wrote it. So two
/// logs that have a batch in common are equal up to it.
fn log_matching(world: &mut World, key: Key) {
    let Some(store) = world.node.stores.0.get_mut(&key) else { return };
    for pair in store.batches[store.checked.saturating_sub(1)..].windows(2) {
        let is_deleted = pair[1].base <= world.truths[&key].deleted;
        assert!(is_deleted || pair[0].id == pair[1].previous, "LogMatching: {pair:?}");
    }
    store.checked = store.batches.len();
}

/// Also StrongIsr: every running member of the ISR or the ELR has stored all that is committed.
fn leader_candidate_completeness(world: &World, key: Key, partition: &Registration) {
    let Some(last) = world.truths[&key].committed.last() else { return };
    for id in partition.candidates().filter(|it| world.is_up(*it)) {
        let has_it = replica(world, id, key).is_some_and(|it| {
            last.next <= it.start || log::from(it.batches, last.base).first() == Some(last)
        });
        assert!(has_it, "LeaderCandidateCompleteness: broker {id} lacks {last:?} in {partition:?}");
    }
}

/// What consumers can read from the node is committed, and so the same on every replica for ever.
fn consistent_read(world: &World, key: Key) {
    let Some(ours) = replica(world, NODE, key) else { return };
    let visible = log::from(log::before(ours.batches, ours.high_watermark), ours.start);
    // With LogMatching these two stand for all.
    for batch in visible.first().into_iter().chain(visible.last()) {
        let committed = log::from(&world.truths[&key].committed, batch.base).first();
        assert_eq!(Some(batch), committed, "ConsistentRead");
    }
}

/// The follower never decides to cut a committed record, unless a leader has deleted it.
fn no_committed_record_lost(world: &World, key: Key) {
    let truth = &world.truths[&key];
    for (_, action) in world.node.tasks.iter().filter(|it| it.0.key == key) {
        let from = match action {
            Some(Action::Truncate(to)) => *to,
            Some(Action::Restart(_) | Action::Append(_)) => Offset(0),
            None => continue,
        };
        let cut = log::from(&world.node.stores.0[&key].batches, from.max(truth.deleted)).first();
        let committed = cut.and_then(|it| log::from(&truth.committed, it.base).first());
        assert!(cut.is_none() || cut != committed, "NoCommittedRecordLost: {cut:?}");
    }
}
