//! Keeps the partitions of `__share_group_state` short, which neither retention nor compaction may.
//!
//! A pass notes the log's end, has the coordinator write a snapshot of every key, and moves the
//! log start to that end. It can be given up at any point, because the snapshots change no state.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::broker::state::BrokerShard;
use crate::coordinator::share::StateRequest;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::LogState;
use crate::shard::{Partition, now};
use crate::units::{ByteCount, PartitionId, u64_of};

/// A log with so many unnecessary records is pruned before its interval is over, which bounds the
/// time that loading it takes.
const SURPLUS_RECORDS_MAX: u64 = 100_000;

/// The interval between checks for such logs.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// An active segment of this size is rolled, so that the pruned records leave the disk.
const ROLL_BYTES_MIN: ByteCount = ByteCount(1 << 20);

/// The shard's task, which ends with its engine.
pub async fn run(broker: Rc<BrokerShard>) {
    broker.served().await;
    let interval_ms = broker.shared.config.coordinators.shares.prune_interval_ms;
    let (interval, mut last) = (Duration::from_millis(interval_ms.unsigned_abs()), Instant::now());
    while !broker.engine.core().is_stopped() {
        sleep(interval.min(LOOK_EVERY)).await;
        let is_due = interval <= last.elapsed();
        if is_due {
            last = Instant::now();
        }
        for id in broker.coordinators.shares.partitions() {
            prune(&broker, id, is_due).await;
        }
    }
}

/// Returns `None` if the log stays as it is. The next pass then tries again.
async fn prune(broker: &BrokerShard, id: PartitionId, is_due: bool) -> Option<()> {
    let (store, core) = (&broker.coordinators.shares, broker.engine.core());
    let leadership = store.leadership(id)?;
    let log = broker.open_partition(leadership.topic, id)?;
    let may_go_on = || {
        store.leadership(id) == Some(leadership)
            && !core.is_stopped()
            && log.state() == LogState::Serving
    };
    // Snapshots that cannot be committed would only lengthen the log.
    broker.check_min_isr(broker.location_of(leadership.topic, id)).ok()?;
    let (start, end) = (log.cursors().log_start, log.cursors().next);
    let is_wanted = store.look(id, |it| {
        let surplus = (end - start).saturating_sub(u64_of(it.count()));
        // After a loss of metadata, a missing topic may come back.
        if core.background.keeps_all(now()) && it.has_deleted_topics() {
            return false;
        }
        SURPLUS_RECORDS_MAX <= surplus || is_due && (0 < surplus || it.has_deleted_topics())
    })?;
    if !is_wanted || !may_go_on() {
        return None;
    }
    roll_if_large(broker, &log);
    store.ask_partition(id, StateRequest::SnapshotAll).await.ok()?.ok()?;
    // In the page-cache tier a power cut could keep the new log start and lose the snapshots. That
    // would take all state, and not only the last acknowledgements.
    (log.sync_stored().await && may_go_on()).then(|| log.advance_log_start(end).ok())?
}

fn roll_if_large(broker: &BrokerShard, log: &Partition) {
    let active_bytes = log.cell().log().segments().last().map(|it| it.size);
    if Some(ROLL_BYTES_MIN) <= active_bytes {
        broker.engine.core().change(log.cell(), |it| it.roll_unless_empty(now()));
    }
}
