//! Reads a stored state, and first lowers it if it reaches beyond a cut of its log.
//!
//! A *cut* is a truncation. A log that has lost its end gives the same offsets to new records,
//! which the group would treat as already processed. Two facts show the cut even after the log has
//! grown again:
//!
//! - A state has the epoch of the last leader that read it, and has no offsets of later epochs.
//! - A state from before a standalone server's start has no offsets beyond the end that the log
//!   had at that start. This finds the cuts that have left no other trace.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::{find, name, reset_advice};
use crate::broker::cluster::config_validation::is_apache;
use crate::broker::coordinator_routing::{locate, open_own_partitions};
use crate::broker::coordinators::Kind;
use crate::broker::share_state::{self, CallError};
use crate::broker::state::BrokerShard;
use crate::broker::state::share_partitions::Loaded;
use crate::coordinator::share::{Initialization, ShareKey, StateSummary, StoredState, below_cut};
use crate::internals::EngineInternals;
use crate::logger;
use crate::units::{LeaderEpoch, Offset, PartitionId};
use crate::wire::error::ErrorCode;

/// The interval at which a start looks for share coordinators that have finished loading.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The offsets at which a log may have been cut since a state was last changed.
#[derive(Clone, Copy)]
struct Evidence {
    /// The first offset of an epoch after that of the state's last leader.
    next_epoch_start: Option<Offset>,
    /// The log's end when it was opened, if the state is older than that.
    opened_end: Option<Offset>,
}

impl Evidence {
    fn cut(self) -> Option<Offset> {
        self.next_epoch_start.into_iter().chain(self.opened_end).min()
    }
}

/// Returns the stored state as far as it holds for this log, and fences earlier leaders.
pub(super) async fn read_state(
    broker: &Rc<BrokerShard>,
    loaded: &Loaded,
) -> Result<StoredState, CallError> {
    let key = &loaded.key;
    let summary = share_state::summarize_one(broker, key).await?;
    let mut evidence = gather(broker, loaded, &summary).await?;
    // A read in this leader's epoch stores that epoch, and a crash would then hide the cut.
    if evidence.cut().is_some() {
        let unfenced = match share_state::peek(broker, key, summary.leader_epoch).await {
            // The state was initialized with a lower epoch than that of its last leader.
            Err(CallError::Failed(ErrorCode::FencedLeaderEpoch)) => {
                evidence.next_epoch_start = None;
                share_state::read(broker, key, loaded.leader_epoch).await?
            }
            outcome => outcome?,
        };
        if is_provable(broker, key, &unfenced) {
            lower(broker, loaded, &summary, &unfenced, evidence).await?;
        } else {
            report_doubt(broker, key, &unfenced, evidence);
            evidence.next_epoch_start = None;
        }
    }
    let stored = share_state::read(broker, key, loaded.leader_epoch).await?;
    // The former leader could still write until this read.
    match lower(broker, loaded, &summary, &stored, evidence).await? {
        Lowering::Needless => Ok(stored),
        Lowering::Stored => share_state::read(broker, key, loaded.leader_epoch).await,
    }
}

/// The task of a standalone server's shard, which lowers the states of its share coordinators after
/// a start. The lag is then right before any consumer returns, and a further start hides no cut.
pub async fn check_after_start(broker: Rc<BrokerShard>) {
    broker.served().await;
    if broker.is_member() {
        return;
    }
    // A partition that cannot be opened yet has its states checked by their first fetches.
    let _ = open_own_partitions(&broker, Kind::ShareState).await;
    let store = &broker.coordinators.shares;
    let mut unchecked = store.partitions();
    while !unchecked.is_empty() && !broker.engine.core().is_stopped() {
        for id in std::mem::take(&mut unchecked) {
            if store.look(id, |_| ()).is_some() {
                check_coordinator(&broker, id).await;
            } else if store.leadership(id).is_some() {
                unchecked.push(id);
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn check_coordinator(broker: &BrokerShard, id: PartitionId) {
    let store = &broker.coordinators.shares;
    let mut last = None;
    while let Some(Some((key, summary))) =
        store.look(id, |states| states.summary_after(last.as_ref()))
    {
        last = Some(key.clone());
        if summary.start.is_some() {
            let shard = broker.location_of(key.topic, key.partition).shard;
            let _ = broker.peers.ask(shard, move |broker| check_one(broker, key)).await;
        }
    }
}

/// Lowers one stored state if it reaches beyond a cut. After a failure, the share-partition's first
/// fetch tries again.
async fn check_one(broker: Rc<BrokerShard>, key: ShareKey) {
    broker.open_all([broker.location_of(key.topic, key.partition)]).await;
    let Ok((partition, None)) = find(&broker, &key) else { return };
    // The entry keeps a driver from lowering the same state at the same time.
    let Some(loaded) = broker.shares.add(key, partition.leader_epoch()) else { return };
    drop(partition);
    drop(Box::pin(read_state(&broker, &loaded)).await);
    broker.shares.unload(&loaded);
}

async fn gather(
    broker: &BrokerShard,
    loaded: &Loaded,
    summary: &StateSummary,
) -> Result<Evidence, ErrorCode> {
    let mut evidence = Evidence { next_epoch_start: None, opened_end: None };
    if summary.start.is_none() {
        return Ok(evidence);
    }
    let is_old = !broker.is_member() && predates_start(broker, &loaded.key).await?;
    let (partition, _) = find(broker, &loaded.key)?;
    if is_old {
        evidence.opened_end = Some(partition.opened_end());
    }
    if (LeaderEpoch(0)..loaded.leader_epoch).contains(&summary.leader_epoch) {
        evidence.next_epoch_start = partition.end_offset_for_epoch(summary.leader_epoch).1;
    }
    Ok(evidence)
}

/// Whether a standalone server has not changed the state since it was started.
async fn predates_start(broker: &BrokerShard, key: &ShareKey) -> Result<bool, ErrorCode> {
    let location = locate(broker, Kind::ShareState, &key.to_string())?;
    let key = key.clone();
    let asked = broker.peers.ask(location.shard, move |broker| async move {
        let opened_end = broker.open_partition(location.topic, location.partition)?.opened_end();
        let store = &broker.coordinators.shares;
        store.look(location.partition, |states| states.is_unchanged_since(&key, opened_end))
    });
    asked.await.ok().flatten().ok_or(ErrorCode::CoordinatorNotAvailable)
}

/// Apache Kafka does not keep a state's leader epoch current: a reset stores 0. In a cluster with
/// such brokers, a cut therefore needs a second sign: an unclean election, or a log that is short.
fn is_provable(broker: &BrokerShard, key: &ShareKey, stored: &StoredState) -> bool {
    let image = broker.image();
    if !broker.is_member() || !image.brokers().any(is_apache) {
        return true;
    }
    let topic = image.topic_by_id(key.topic);
    let registration = topic.and_then(|topic| topic.registration(key.partition));
    let is_unclean = registration.is_some_and(|registration| registration.recovery_state != 0);
    let log = broker.open_partition(key.topic, key.partition);
    is_unclean || log.is_some_and(|log| below_cut(stored, log.cursors().next).is_some())
}

fn report_doubt(broker: &BrokerShard, key: &ShareKey, stored: &StoredState, evidence: Evidence) {
    let Some(cut) = evidence.cut() else { return };
    if below_cut(stored, cut).is_some() {
        logger::warn!(
            "{} is beyond offset {cut}, where the epoch of its last known leader ends. If an \
             unclean election has cut the log there, the group skips new records; in that case {}",
            name(broker, key),
            reset_advice(broker, key, &format!("--to-offset {cut}"))
        );
    }
}

enum Lowering {
    /// The state has no offsets beyond a cut.
    Needless,
    /// The share coordinator has the lowered state.
    Stored,
}

/// Only an initialization can lower a start offset. Its state epoch fences the writes from before
/// the cut. A write then restores the batches below the cut. After a crash between those two calls,
/// the finished records among them are delivered again.
async fn lower(
    broker: &Rc<BrokerShard>,
    loaded: &Loaded,
    summary: &StateSummary,
    stored: &StoredState,
    evidence: Evidence,
) -> Result<Lowering, CallError> {
    // The evidence says nothing about a state that was initialized after it was gathered.
    if stored.state_epoch != summary.state_epoch {
        return Ok(Lowering::Needless);
    }
    let Some(cut) = evidence.cut() else { return Ok(Lowering::Needless) };
    let Some(kept) = below_cut(stored, cut) else { return Ok(Lowering::Needless) };
    let key = &loaded.key;
    let wanted = Initialization { state_epoch: kept.state_epoch, start: kept.start };
    share_state::initialize_one(broker, key, wanted).await?;
    logger::warn!(
        "{} was beyond offset {cut}, where the log was cut; it forgets the offsets from there \
         on, and gets the records that are written at them",
        name(broker, key)
    );
    if !kept.batches.is_empty() {
        let change = StoredState { leader_epoch: loaded.leader_epoch, ..kept };
        share_state::write(broker, key, change).await?;
    }
    Ok(Lowering::Stored)
}
