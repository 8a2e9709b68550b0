//! The task of one share-partition: it loads the state, writes its changes and times its locks out.
//!
//! One write is in flight, and all changes made meanwhile go into the next write. After a failed
//! write nobody knows what is stored, so the share-partition is unloaded and the next fetch loads
//! it anew.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{cuts, find, name, read, reset_advice, uptime};
use crate::backoff::Backoff;
use crate::broker::share_state::{self, CallError, lost};
use crate::broker::state::BrokerShard;
use crate::broker::state::share_partitions::{LoadState, Loaded, Stall};
use crate::coordinator::share::{OffsetReset, ShareKey, SharePartition};
use crate::shard::{Partition, now, runtime};
use crate::units::{Offset, Timestamp};
use crate::wire::error::ErrorCode;

/// A share-partition without locks is unloaded when nobody has fetched it for so long.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed load.
const BACKOFF: Backoff = Backoff::from_millis(50, 2_000);
/// After a full share coordinator has refused a write, the window stays small for so long.
const NARROW_FOR: Duration = Duration::from_secs(60);

const CHECK_STATE_TOPIC: &str = "check the partitions of __share_group_state";

/// Begins to load a share-partition, if the shard has room for it.
pub fn start(broker: &Rc<BrokerShard>, key: ShareKey, partition: &Partition) -> Option<Rc<Loaded>> {
    let Some(loaded) = broker.shares.add(key, partition.leader_epoch()) else {
        broker.warn_rarely(|| {
            format!(
                "shard {} has {} share-partitions, which is its limit, so further ones wait for \
                 their turn; give the server more memory",
                broker.shard,
                broker.shares.count()
            )
        });
        return None;
    };
    // A new group gets the records that arrive while its state is being loaded.
    let latest = partition.cursors().high_watermark;
    runtime::spawn(run(broker.clone(), loaded.clone(), latest));
    Some(loaded)
}

async fn run(broker: Rc<BrokerShard>, loaded: Rc<Loaded>, latest: Offset) {
    Box::pin(load_with_retries(&broker, &loaded, latest)).await;
    let served = serve(&broker, &loaded).await;
    broker.shares.unload(&loaded);
    // A missing state may have been deleted on purpose, which the next load finds out.
    let Err(CallError::Failed(code)) = served else { return };
    if is_fault(&broker, code) {
        broker.warn_rarely(|| {
            format!(
                "{} delivers records again, since their state was not stored ({}); \
                 {CHECK_STATE_TOPIC}",
                name(&broker, &loaded.key),
                code.name()
            )
        });
    }
    if code == ErrorCode::PolicyViolation {
        narrow_window(&broker, &loaded.key);
    }
}

/// Narrows the window of in-flight records for a while. With the same window, the next write would
/// have as many ranges, and be refused as well.
fn narrow_window(broker: &Rc<BrokerShard>, key: &ShareKey) {
    let Ok((partition, loaded)) = find(broker, key) else { return };
    if let Some(loaded) = loaded.or_else(|| start(broker, key.clone(), &partition)) {
        loaded.narrow_until.set(Instant::now() + NARROW_FOR);
    }
}

/// Returns when the share-partition is ready or unloaded.
async fn load_with_retries(broker: &Rc<BrokerShard>, loaded: &Loaded, mut latest: Offset) {
    let mut pause = BACKOFF.first;
    let mut previous_failure = Instant::now();
    while is_wanted(broker, loaded) {
        let error = match Box::pin(load(broker, loaded, latest)).await {
            Ok(state) => {
                loaded.stalled_by.set(None);
                return broker.shares.install(loaded, state);
            }
            Err(error) => error,
        };
        loaded.enter(LoadState::Retrying);
        let is_awaited = previous_failure <= loaded.last_used.get();
        previous_failure = Instant::now();
        let is_overdue = pause == BACKOFF.limit && is_awaited;
        // The report lasts through the pauses of consumers that are busy with other partitions.
        if is_overdue || loaded.stalled_by.get().is_some() {
            loaded.stalled_by.set(diagnose(broker, &loaded.key, error).await);
        }
        if is_overdue && let Some(stall) = loaded.stalled_by.get() {
            report_stall(broker, &loaded.key, stall);
        }
        drop(timeout(pause, loaded.work.notified()).await);
        // The records from before a state was initialized are not the group's.
        if error == CallError::Uninitialized
            && let Ok((partition, _)) = find(broker, &loaded.key)
        {
            latest = partition.cursors().high_watermark;
        }
        pause = BACKOFF.after(pause);
    }
}

/// A start offset that the leader chooses is stored before any record is handed out. The next
/// leader would otherwise choose a later one, and skip the records between them.
async fn load(
    broker: &Rc<BrokerShard>,
    loaded: &Loaded,
    latest: Offset,
) -> Result<SharePartition, CallError> {
    let stored = cuts::read_state(broker, loaded).await?;
    let start = match stored.start {
        Some(start) => start,
        None => choose_start(broker, &loaded.key, latest).await?,
    };
    let mut state = SharePartition::load(&stored, loaded.leader_epoch, start);
    let reached = state.in_flight().end;
    let log_end = find(broker, &loaded.key)?.0.cursors().next;
    // No truncation of the log explains this, so an offset reset must have chosen the offset.
    if log_end < reached {
        broker.log_client_fault(|| {
            format!(
                "{} has reached offset {reached}, but the log ends at {log_end}, so the group \
                 skips new records; {}",
                name(broker, &loaded.key),
                reset_advice(broker, &loaded.key, &format!("--to-offset {log_end}"))
            )
        });
    }
    if let Some(change) = state.take_change()
        && is_wanted(broker, loaded)
    {
        share_state::write(broker, &loaded.key, change).await?;
    }
    Ok(state)
}

/// The offset at which `share.auto.offset.reset` has a group begin.
async fn choose_start(
    broker: &BrokerShard,
    key: &ShareKey,
    latest: Offset,
) -> Result<Offset, ErrorCode> {
    let (partition, _) = find(broker, key)?;
    Ok(match broker.share_config(&key.group).reset {
        OffsetReset::Earliest => partition.cursors().log_start,
        OffsetReset::Latest => latest,
        OffsetReset::ByDuration(age_ms) => {
            let time = Timestamp(now().0.saturating_sub(age_ms).max(0));
            let first = read::first_from(broker, &partition, time).await?;
            first.unwrap_or(latest).min(latest)
        }
    })
}

async fn serve(broker: &Rc<BrokerShard>, loaded: &Loaded) -> Result<(), CallError> {
    while is_wanted(broker, loaded) {
        if loaded.stage.get() == LoadState::Loading {
            let read = share_state::read(broker, &loaded.key, loaded.leader_epoch);
            let stored = Box::pin(read).await?;
            if loaded.look(|state| state.continues(&stored)) != Some(true) {
                break;
            }
            loaded.enter(LoadState::Ready);
        }
        let now = uptime(broker);
        let deadline = loaded.look(SharePartition::deadline).flatten();
        if deadline.is_some_and(|deadline| deadline <= now) {
            let config = broker.share_config(&loaded.key.group);
            broker.shares.update(loaded, |state| state.expire(now, &config));
        }
        if loaded.look(SharePartition::has_untaken_release) == Some(true) {
            loaded.available.notify_waiters();
        }
        if let Some(change) = broker.shares.update(loaded, SharePartition::take_change).flatten() {
            loaded.begin_write();
            Box::pin(share_state::write(broker, &loaded.key, change)).await?;
            loaded.finish_write();
        } else {
            let pause = match deadline {
                Some(deadline) => Duration::from_millis(deadline.0.abs_diff(now.0)),
                None => IDLE_MAX,
            };
            drop(timeout(pause, loaded.work.notified()).await);
        }
    }
    Ok(())
}

/// Unloads a share-partition that is idle or of an earlier leadership, and returns whether it
/// stays.
fn is_wanted(broker: &BrokerShard, loaded: &Loaded) -> bool {
    let is_idle = IDLE_MAX <= loaded.last_used.get().elapsed() && loaded.is_at_rest();
    if is_idle || find(broker, &loaded.key).is_err() {
        broker.shares.unload(loaded);
    }
    loaded.stage.get() != LoadState::Unloaded
}

/// Returns `None` if the operator has nothing to repair. A client may fetch a partition that its
/// group has yet to initialize, or name a group that cannot exist.
async fn diagnose(broker: &Rc<BrokerShard>, key: &ShareKey, error: CallError) -> Option<Stall> {
    match error {
        CallError::Uninitialized => lost::is_lost(broker, key).await.then_some(Stall::StateLost),
        CallError::Failed(ErrorCode::InvalidGroupId) => None,
        CallError::Failed(code) => Some(Stall::Failed(code)),
    }
}

fn report_stall(broker: &BrokerShard, key: &ShareKey, stall: Stall) {
    let reason = match stall {
        Stall::StateLost => {
            format!("; that state is gone, so {}", reset_advice(broker, key, "--to-earliest"))
        }
        Stall::Failed(code) if is_fault(broker, code) => {
            format!(" ({}); {CHECK_STATE_TOPIC}", code.name())
        }
        Stall::Failed(_) => return,
    };
    broker.warn_rarely(|| {
        format!("{} gets no records until its state can be loaded{reason}", name(broker, key))
    });
}

/// An election, a reset, a topic's deletion and a stop are no faults.
fn is_fault(broker: &BrokerShard, code: ErrorCode) -> bool {
    use ErrorCode::{FencedLeaderEpoch, FencedStateEpoch, UnknownTopicOrPartition};
    let is_usual = matches!(code, FencedLeaderEpoch | FencedStateEpoch | UnknownTopicOrPartition);
    !is_usual && !broker.shared.is_stopping.load(Ordering::Relaxed)
}
