//! Takes a group coordinator's task to the share coordinators, and reports the outcome back.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::broker::share_state;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::share::{ShareRequest, StartOffset, StateChange, StateTask};
use crate::coordinator::group::{GroupError, Request};
use crate::coordinator::share::{Initialization, ShareKey};
use crate::shard::runtime;
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// The interval between checks that a task's coordinator is still the same.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The pause before an outcome is reported again, as on a full disk.
const REPORT_BACKOFF: Duration = Duration::from_secs(1);

/// Starts a task of the coordinator of this partition. The task is given up when the coordinator
/// moves or is loaded again, because a late Delete would remove its successor's state.
pub fn on_effect(broker: &Rc<BrokerShard>, partition: PartitionId, task: Arc<StateTask>) {
    let broker = broker.clone();
    runtime::spawn(async move {
        let store = &broker.coordinators.groups;
        let replaced = async {
            // The reload may also have come while the task waited for its records to be durable.
            while store.leadership(partition).is_some()
                && store.look(partition, |coordinator| coordinator.awaits(&task)) == Some(true)
            {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = replaced => {}
            () = run(&broker, partition, task.clone()) => {}
        }
    });
}

async fn run(broker: &Rc<BrokerShard>, partition: PartitionId, task: Arc<StateTask>) {
    broker.served().await;
    let failed = change_state(broker, &task).await;
    if !matches!(task.change, StateChange::Initialize(_)) {
        tell_leaders(broker, &task.group).await;
    }
    // The group repeats a fenced reset, and forgets a topic that was deleted meanwhile.
    let is_fenced = |error: &GroupError| matches!(error, GroupError::FencedStateEpoch(_));
    let mut failures = failed.iter().filter(|(_, error)| !is_fenced(error));
    let exists = |key: &ShareKey| broker.image().topic_by_id(key.topic).is_some();
    if let Some((key, error)) = failures.find(|(key, _)| exists(key)) {
        let name = broker.partition_name((key.topic, key.partition));
        broker.log_client_fault(|| format!("share group {:?}, {name}: {error}", key.group));
    }
    let report = Request::Share(task.group.to_string(), ShareRequest::Finished(task, failed));
    while broker.coordinators.groups.ask_partition(partition, report.clone()).await.is_err() {
        sleep(REPORT_BACKOFF).await;
    }
}

/// Makes this broker's leaders treat every session of the group as new, so that the next fetch
/// compares their state with the stored one. A consumer keeps its session when it unsubscribes.
async fn tell_leaders(broker: &BrokerShard, group: &Arc<str>) {
    let ask = |shard| {
        let group = group.clone();
        broker.peers.ask(shard, move |leader| {
            for loaded in leader.shares.of_group(&group) {
                loaded.newest_session.set(0);
            }
            std::future::ready(())
        })
    };
    for asked in Vec::from_iter((0..broker.shared.shards).map(ask)) {
        // An unresponsive shard learns of the change when its next write is fenced.
        let _ = asked.await;
    }
}

/// Returns the share-partitions for which the change has failed.
async fn change_state(
    broker: &Rc<BrokerShard>,
    task: &StateTask,
) -> BTreeMap<ShareKey, GroupError> {
    let mut failed = BTreeMap::new();
    let mut fenced = Vec::new();
    let (keys, outcomes) = match &task.change {
        StateChange::Initialize(starts) | StateChange::Reset(starts) => {
            let starts = match task.change {
                StateChange::Initialize(_) => without_progress(broker, starts, &mut failed).await,
                _ => starts.iter().collect(),
            };
            let state = |start| Initialization { state_epoch: task.epoch, start };
            let states =
                starts.iter().map(|wanted| (wanted.key.clone(), state(wanted.start))).collect();
            let keys = Vec::from_iter(starts.iter().map(|wanted| wanted.key.clone()));
            (keys, share_state::initialize(broker, states).await)
        }
        StateChange::Delete(keys) => {
            (keys.clone(), share_state::delete(broker, keys.clone()).await)
        }
    };
    for (key, outcome) in keys.into_iter().zip(outcomes) {
        match (outcome, &task.change) {
            // A fenced partition has state that has outlived the group's records, and keeps it.
            (Ok(()), _) | (Err(ErrorCode::FencedStateEpoch), StateChange::Initialize(_)) => {}
            (Err(ErrorCode::FencedStateEpoch), StateChange::Reset(_)) => fenced.push(key),
            (Err(code), _) => {
                failed.insert(key, failure(code));
            }
        }
    }
    let summaries = share_state::summarize(broker, fenced.clone()).await;
    for (key, summary) in fenced.into_iter().zip(summaries) {
        let error =
            summary.map_or_else(failure, |stored| GroupError::FencedStateEpoch(stored.state_epoch));
        failed.insert(key, error);
    }
    failed
}

/// The partitions in which an initialization would lose nothing. State outlives the group's
/// records if those, or a topic's metadata, are lost, and its epoch may be too low to protect it.
async fn without_progress<'a>(
    broker: &Rc<BrokerShard>,
    starts: &'a [StartOffset],
    failed: &mut BTreeMap<ShareKey, GroupError>,
) -> Vec<&'a StartOffset> {
    let keys = starts.iter().map(|wanted| wanted.key.clone()).collect();
    let summaries = share_state::summarize(broker, keys).await;
    let mut unused = Vec::new();
    for (wanted, summary) in starts.iter().zip(summaries) {
        match summary {
            Ok(stored)
                if stored.start.is_some()
                    && (stored.start != wanted.start || 0 < stored.done_count) => {}
            Ok(_) => unused.push(wanted),
            Err(code) => {
                failed.insert(wanted.key.clone(), failure(code));
            }
        }
    }
    unused
}

fn failure(code: ErrorCode) -> GroupError {
    GroupError::ShareStateFailed(code.name())
}
