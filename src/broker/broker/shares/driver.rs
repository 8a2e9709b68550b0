//! The task of one share-partition: it loads the state, writes its changes and times its locks out.
//!
//! One write is in flight, and all that changes meanwhile becomes the next. After a failed write
//! nobody knows what is stored, so the share-partition is unloaded and the next fetch loads it
//! anew.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{find, name, read, uptime};
use crate::broker::share_state::{self, UNINITIALIZED};
use crate::broker::state::BrokerShard;
use crate::broker::state::share_partitions::{Loaded, Stage};
use crate::coordinator::share::{OffsetReset, ShareKey, SharePartition};
use crate::shard::{Partition, now, runtime};
use crate::units::{Offset, Timestamp};
use crate::wire::error::ErrorCode;

/// A share-partition without locks is unloaded when nobody has fetched it for so long.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed load doubles between these bounds.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(2);
/// After a full share coordinator has refused a write, the window stays small for so long.
const NARROW_FOR: Duration = Duration::from_secs(60);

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

async fn run(broker: Rc<BrokerShard>, loaded: Rc<Loaded>, mut latest: Offset) {
    let (mut pause, mut previous_end) = (RETRY_AFTER_MIN, Instant::now());
    while is_wanted(&broker, &loaded) {
        let state = Box::pin(load(&broker, &loaded, latest)).await;
        let failure = state.as_ref().err().copied();
        broker.shares.install(&loaded, state.ok());
        let is_overdue = pause == RETRY_AFTER_MAX && previous_end <= loaded.last_used.get();
        previous_end = Instant::now();
        // The report lasts through the pauses of consumers that are busy with other partitions.
        loaded.stalled_by.update(|earlier| failure.filter(|_| is_overdue || earlier.is_some()));
        let Some(code) = failure else { break };
        if is_overdue {
            report(&broker, &loaded.key, "gets no records until its state can be loaded", code);
        }
        drop(timeout(pause, loaded.work.notified()).await);
        // The records from before a state was initialized are not the group's.
        if code == UNINITIALIZED
            && let Ok((partition, _)) = find(&broker, &loaded.key)
        {
            latest = partition.cursors().high_watermark;
        }
        pause = (2 * pause).min(RETRY_AFTER_MAX);
    }
    let served = serve(&broker, &loaded).await;
    if let Err(code) = served {
        report(
            &broker,
            &loaded.key,
            "delivers records again, since their state was not stored",
            code,
        );
    }
    broker.shares.unload(&loaded);
    // With the same window, the next write would have as many ranges, and be refused as well.
    if served == Err(ErrorCode::PolicyViolation)
        && let Ok((partition, next)) = find(&broker, &loaded.key)
        && let Some(next) = next.or_else(|| start(&broker, loaded.key.clone(), &partition))
    {
        next.narrow_until.set(Instant::now() + NARROW_FOR);
    }
}

/// A start offset that the leader chooses is stored before any record is handed out. The next
/// leader would otherwise choose a later one, and skip the records between them.
async fn load(
    broker: &Rc<BrokerShard>,
    loaded: &Loaded,
    latest: Offset,
) -> Result<SharePartition, ErrorCode> {
    let stored = share_state::read(broker, &loaded.key, loaded.leader_epoch).await?;
    let (partition, _) = find(broker, &loaded.key)?;
    let start = match (stored.start, broker.share_config(&loaded.key.group).reset) {
        (Some(start), _) => start,
        (None, OffsetReset::Earliest) => partition.cursors().log_start,
        (None, OffsetReset::Latest) => latest,
        (None, OffsetReset::ByDuration(age_ms)) => {
            let time = Timestamp(now().0.saturating_sub(age_ms).max(0));
            read::first_from(broker, &partition, time).await?.map_or(latest, |it| it.min(latest))
        }
    };
    let mut state = SharePartition::load(&stored, loaded.leader_epoch, start);
    let (end, log_end) = (state.in_flight().end, partition.cursors().next);
    drop(partition);
    if log_end < end {
        broker.complain(|| {
            format!(
                "{} has reached offset {end}, but the log ends at {log_end}, so the group skips \
                 new records; stop its members and run `uringlog group reset`",
                name(broker, &loaded.key)
            )
        });
    }
    if let Some(change) = state.take_change().filter(|_| is_wanted(broker, loaded)) {
        share_state::write(broker, &loaded.key, change).await?;
    }
    Ok(state)
}

async fn serve(broker: &Rc<BrokerShard>, loaded: &Loaded) -> Result<(), ErrorCode> {
    while is_wanted(broker, loaded) {
        if loaded.stage.get() == Stage::Loading {
            match Box::pin(share_state::read(broker, &loaded.key, loaded.leader_epoch)).await {
                Ok(stored) if loaded.look(|it| it.continues(&stored)) == Some(true) => {}
                Ok(_) | Err(UNINITIALIZED) => break,
                Err(code) => return Err(code),
            }
            broker.shares.install(loaded, None);
        }
        let (now, deadline) = (uptime(broker), loaded.look(SharePartition::deadline).flatten());
        if deadline.is_some_and(|it| it <= now) {
            let config = broker.share_config(&loaded.key.group);
            broker.shares.update(loaded, |it| it.expire(now, &config));
        }
        if loaded.look(SharePartition::has_untaken_release) == Some(true) {
            loaded.available.notify_waiters();
        }
        if let Some(change) = broker.shares.update(loaded, SharePartition::take_change).flatten() {
            loaded.writes.update(|(begun, succeeded)| (begun + 1, succeeded));
            Box::pin(share_state::write(broker, &loaded.key, change)).await?;
            loaded.writes.update(|(begun, _)| (begun, begun));
            loaded.written.notify_waiters();
        } else {
            let pause = deadline.map(|it| Duration::from_millis(it.0.abs_diff(now.0)));
            drop(timeout(pause.unwrap_or(IDLE_MAX), loaded.work.notified()).await);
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
    loaded.stage.get() != Stage::Unloaded
}

fn report(broker: &BrokerShard, key: &ShareKey, effect: &str, code: ErrorCode) {
    use ErrorCode::{FencedLeaderEpoch, FencedStateEpoch, UnknownTopicOrPartition};
    // An election, a reset, a topic's deletion and a stop are no faults.
    let is_usual = matches!(code, FencedLeaderEpoch | FencedStateEpoch | UnknownTopicOrPartition);
    if !is_usual && !broker.shared.is_stopping.load(Ordering::Relaxed) {
        broker.warn_rarely(|| {
            let remedy = match code {
                UNINITIALIZED => {
                    "that state is gone, so stop the members and run `uringlog group reset`"
                }
                _ => "check the partitions of __share_group_state",
            };
            format!("{} {effect} ({}); {remedy}", name(broker, key), code.name())
        });
    }
}
