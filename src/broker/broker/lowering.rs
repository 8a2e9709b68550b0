//! Has the group coordinators of a standalone server lower their offsets to the
//! [cuts](crate::broker::files::cuts) of logs.
//!
//! Producers never wait for this. Instead, a coordinator neither shows nor changes an offset until
//! it has applied all cuts, so every offset that it lowers dates from before the cut. A cut is
//! found only when its partition is opened, so these requests open their partitions first.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use crate::broker::coordinator_routing::{GROUPS, UNRESPONSIVE, internal_topic, locate};
use crate::broker::coordinators::Kind;
use crate::broker::files::cuts::Unapplied;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::config::FORWARD_GROUP;
use crate::coordinator::group::cuts::Cuts;
use crate::coordinator::group::request::{Fetch, NewOffset};
use crate::coordinator::group::{GroupResponse, Request};
use crate::internals::EngineInternals;
use crate::logger;
use crate::units::{PartitionId, TopicId};
use crate::wire::error::ErrorCode;

/// The pause between two rounds of a shard. It lets the cuts of a recovery share a round.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// The shard's task, which applies the cuts for the groups that send no request.
pub async fn run(broker: Rc<BrokerShard>) {
    if broker.is_member() {
        return;
    }
    broker.served().await;
    let file = &broker.shared.cuts;
    let mut additions = file.additions();
    loop {
        while file.has_work() {
            if broker.shared.is_stopping.load(Ordering::Relaxed) {
                return;
            }
            // After a failure the next round tries again.
            let _ = round(&broker).await;
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        additions.changed().await.expect("the server outlives its shards");
    }
}

/// Whether a cut is pending, or may yet be found. Otherwise no request has to be prepared.
pub fn may_have_cuts(broker: &BrokerShard) -> bool {
    // A partition's cut is added before the partition counts as open.
    let has_unopened = broker.shared.unopened.load(Ordering::Acquire) != 0;
    !broker.is_member() && (has_unopened || broker.shared.cuts.has_work())
}

/// Prepares the coordinator for a request that shows or changes a group's offsets.
///
/// # Errors
/// An error that makes the client try again.
pub async fn prepare(broker: &BrokerShard, request: &Request) -> Result<(), ErrorCode> {
    match request {
        Request::Commit(commit) => {
            prepare_commit(broker, &commit.identity.group, &commit.offsets).await
        }
        Request::Fetch(fetch) if fetch.group != FORWARD_GROUP => prepare_fetch(broker, fetch).await,
        _ => Ok(()),
    }
}

/// Like [`prepare`], for a commit of these offsets.
///
/// # Errors
/// As [`prepare`].
pub async fn prepare_commit(
    broker: &BrokerShard,
    group: &str,
    offsets: &[NewOffset],
) -> Result<(), ErrorCode> {
    if group == FORWARD_GROUP {
        return Ok(());
    }
    // A long recovery does not hold the commit up, which then counts as older than its cut.
    let partitions = offsets.iter().map(|offset| (offset.topic.as_str(), offset.partition));
    let _ = open(broker, partitions).await;
    apply_known(broker, group).await
}

async fn prepare_fetch(broker: &BrokerShard, fetch: &Fetch) -> Result<(), ErrorCode> {
    // The offsets are fetched twice, so that only the partitions that have one are waited for.
    let response = GROUPS.ask(broker, &fetch.group, Request::Fetch(fetch.clone())).await?;
    if let GroupResponse::Fetch(Ok(fetched)) = response {
        let with_offsets = fetched.iter().filter(|entry| entry.committed != Ok(None));
        open(broker, with_offsets.map(|entry| (&*entry.topic, entry.partition))).await?;
    }
    apply_known(broker, &fetch.group).await
}

/// Has a group's coordinator apply the cuts that were found so far.
///
/// # Errors
/// As [`prepare`].
pub async fn apply_known(broker: &BrokerShard, group: &str) -> Result<(), ErrorCode> {
    if broker.is_member() || !broker.shared.cuts.has_work() {
        return Ok(());
    }
    let location = locate(broker, Kind::Groups, group)?;
    if broker.shared.cuts.is_settled(location.partition) {
        return Ok(());
    }
    let call = move |broker: Rc<BrokerShard>| async move {
        broker.open_all([location]).await;
        broker.coordinators.groups.await_load(location.partition).await;
        let failures = round(&broker).await?;
        failures.get(&location.partition).map_or(Ok(()), |code| Err(*code))
    };
    broker.peers.ask(location.shard, call).await.unwrap_or(Err(UNRESPONSIVE))
}

/// Applies the cuts in this shard's coordinators, as far as they are loaded soon. A backup then has
/// the lowered offsets.
pub async fn catch_up(broker: &BrokerShard) {
    if broker.is_member() || !broker.shared.cuts.has_work() {
        return;
    }
    let store = &broker.coordinators.groups;
    for id in store.partitions() {
        store.await_load(id).await;
    }
    // The file of cuts tells a restored server what is left to do.
    let _ = round(broker).await;
}

/// Opens those of these partitions that the last run has left, and waits a limited time for them.
async fn open<'a>(
    broker: &BrokerShard,
    partitions: impl Iterator<Item = (&'a str, i32)>,
) -> Result<(), ErrorCode> {
    let image = broker.image();
    let mut by_shard: BTreeMap<usize, Vec<Location>> = BTreeMap::new();
    for (name, number) in partitions {
        if let Some(topic) = image.topic(name)
            && let Ok(location) = broker.location(Ok(topic), number)
            && broker.openings.is_old(location.id())
        {
            by_shard.entry(location.shard).or_default().push(location);
        }
    }

    let calls = by_shard.into_iter().map(|(shard, locations)| {
        broker.peers.ask(shard, move |broker| async move {
            broker.open_all(locations.iter().copied()).await;
            !locations.iter().any(|location| broker.is_pending(location.topic, location.partition))
        })
    });
    let are_open = join_all(calls).await.into_iter().all(|outcome| outcome.unwrap_or(false));
    if are_open { Ok(()) } else { Err(ErrorCode::CoordinatorLoadInProgress) }
}

/// Applies the pending cuts in this shard's coordinators, and records that. Returns the errors of
/// the coordinators that could not apply them.
async fn round(broker: &BrokerShard) -> Result<BTreeMap<PartitionId, ErrorCode>, ErrorCode> {
    let _lowering = broker.lowering.lock().await;
    let mut failures = BTreeMap::new();
    let topic = internal_topic(broker, Kind::Groups);
    if let Some(topic) = &topic {
        let is_here = |id: &PartitionId| broker.location_of(topic.id, *id).shard == broker.shard;
        let attempt = async |id| (id, apply(broker, topic.id, id).await);
        for (id, outcome) in join_all(topic.partitions().filter(is_here).map(attempt)).await {
            if let Err(code) = outcome {
                failures.insert(id, code);
            }
        }
    }
    broker.shared.cuts.forget_applied(topic.map_or(0, |topic| topic.partition_count()));
    save(broker).await?;
    Ok(failures)
}

async fn save(broker: &BrokerShard) -> Result<(), ErrorCode> {
    if !broker.shared.cuts.needs_save() {
        return Ok(());
    }
    let shared = broker.shared.clone();
    let saving = broker.engine.spawn_blocking(move || {
        let outcome = shared.cuts.save(&shared.log_dir().reserve);
        // Without a file, no restart would apply a cut again.
        outcome.or_else(|error| if shared.cuts.exists() { Err(error) } else { Ok(()) })
    });
    saving.await.map_err(|error| {
        broker.warn_rarely(|| format!("groups wait for their offsets: {error}"));
        ErrorCode::CoordinatorNotAvailable
    })
}

/// Applies the pending cuts in the coordinator of one partition of `__consumer_offsets`.
async fn apply(broker: &BrokerShard, topic: TopicId, id: PartitionId) -> Result<(), ErrorCode> {
    let store = &broker.coordinators.groups;
    let file = &broker.shared.cuts;
    let log = broker.open_partition(topic, id).ok_or(ErrorCode::NotCoordinator)?;
    store.look(id, |_| ()).ok_or(ErrorCode::CoordinatorLoadInProgress)?;
    let Some(unapplied) = file.unapplied(id) else { return Ok(()) };

    let cuts = Arc::new(by_name(broker, &unapplied));
    let lowered = store.look(id, |groups| groups.beyond_cuts(&cuts)).expect("it is loaded");
    if !lowered.is_empty() {
        store.ask_partition(id, Request::LogsCut(cuts)).await?;
        for offset in lowered {
            logger::warn!("{offset}");
        }
    }
    // In the page-cache mode, a power cut could otherwise bring back an offset without its cut.
    if !log.sync_stored().await {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    file.note_applied(id, unapplied.last_number);
    Ok(())
}

/// Names the topics as offsets do, and leaves out those that were deleted.
fn by_name(broker: &BrokerShard, unapplied: &Unapplied) -> Cuts {
    let image = broker.image();
    let mut offsets = BTreeMap::new();
    for (&(topic_id, partition), &cut) in &unapplied.offsets {
        if let Some(topic) = image.topic_by_id(topic_id) {
            let key = (topic.name.as_str().into(), partition.0.cast_signed());
            offsets.insert(key, (topic_id, cut));
        }
    }
    Cuts { offsets, exempt_group: FORWARD_GROUP }
}
