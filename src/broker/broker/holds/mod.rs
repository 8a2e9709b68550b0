//! Makes retention and compaction wait for consumer groups.
//!
//! Shard 0 fetches the offsets of each holding group and hands them to all shards, which move the
//! holds of their logs. It asks the coordinator as a client does, so only durable offsets release
//! records. A request that changes such offsets is answered after the holds have moved.

pub(crate) mod limit;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use crate::broker::coordinator_routing::GROUPS;
use crate::broker::lowering;
use crate::broker::state::BrokerShard;
use crate::broker::state::holds::{Commit, Commits};
use crate::coordinator::group::request::Fetch;
use crate::coordinator::group::{GroupResponse, Request};
use crate::internals::PartitionInternals;
use crate::shard::runtime;
use crate::units::{Offset, PartitionId};

/// Offsets also change without a request of their group: when a transaction commits, when a topic
/// is deleted, and when a coordinator has been loaded. Segments expire as time passes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The least pause between two visits to all held partitions of a shard.
const VISIT_PAUSE: Duration = Duration::from_millis(20);

/// The shard's task. It ends at once on a server without holds.
pub async fn run(broker: Rc<BrokerShard>) {
    if broker.holds.groups.is_empty() {
        return;
    }
    broker.served().await;
    if broker.shard == 0 {
        for group in broker.holds.groups.keys() {
            runtime::spawn(follow_group(broker.clone(), group.clone()));
        }
    }
    while !is_stopping(&broker) {
        visit_partitions(&broker).await;
        tokio::time::sleep(VISIT_PAUSE).await;
        let _ = tokio::time::timeout(CHECK_EVERY, broker.holds.changed.notified()).await;
    }
}

/// Waits until the holds of all shards reflect the group's present offsets.
pub async fn catch_up(broker: &BrokerShard, group: &str) {
    let group: Arc<str> = group.into();
    let call = move |broker: Rc<BrokerShard>| async move { distribute(&broker, &group).await };
    // If shard 0 is unresponsive, its next check moves the holds.
    let _ = broker.peers.ask(0, call).await;
}

async fn follow_group(broker: Rc<BrokerShard>, group: Arc<str>) {
    while !is_stopping(&broker) {
        distribute(&broker, &group).await;
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Fetches a group's offsets, and hands them to all shards. Runs on shard 0.
async fn distribute(broker: &BrokerShard, name: &Arc<str>) {
    let group = &broker.holds.groups[name];
    let earlier_fetches = group.fetches.get();
    let mut distributed = group.distributed.lock().await;
    if earlier_fetches < *distributed {
        // A fetch that began during the wait for the lock has done the work.
        return;
    }
    group.fetches.update(|count| count + 1);
    let Some(commits) = fetch(broker, name).await else { return };

    let commits = Arc::new(commits);
    let calls = (0..broker.shared.shards).map(|shard| {
        let name = name.clone();
        let commits = commits.clone();
        broker.peers.ask(shard, move |broker| async move { broker.move_holds(&name, &commits) })
    });
    join_all(calls).await;
    *distributed = group.fetches.get();
}

/// Returns `None` if the coordinator does not answer. The offsets that it gave last stay valid,
/// because they were durable.
async fn fetch(broker: &BrokerShard, group: &str) -> Option<Commits> {
    lowering::apply_known(broker, group).await.ok()?;
    let fetch =
        Fetch { group: group.to_owned(), member: None, wanted: None, require_stable: false };
    let response = GROUPS.ask(broker, group, Request::Fetch(fetch)).await;
    let Ok(GroupResponse::Fetch(Ok(fetched))) = response else { return None };

    let mut commits = Commits::new();
    for entry in fetched {
        if let Ok(Some(committed)) = entry.committed
            && let Some(offset) = Offset::from_wire(committed.offset)
            && let Ok(number) = u32::try_from(entry.partition)
        {
            let commit = Commit { offset, at: committed.commit_timestamp };
            commits.insert((entry.topic, PartitionId(number)), commit);
        }
    }
    Some(commits)
}

/// Measures the backlogs, and forgets the partitions that were deleted.
async fn visit_partitions(broker: &BrokerShard) {
    let ids: Vec<_> = broker.holds.partitions.borrow().keys().copied().collect();
    for id @ (topic, number) in ids {
        if is_stopping(broker) {
            return;
        }
        match broker.open_partition(topic, number) {
            Some(partition) => {
                partition.follow_hold().await;
                limit::log_if_ended(broker, id, &partition);
            }
            None => drop(broker.holds.partitions.borrow_mut().remove(&id)),
        }
    }
}

fn is_stopping(broker: &BrokerShard) -> bool {
    broker.shared.is_stopping.load(Ordering::Relaxed)
}
