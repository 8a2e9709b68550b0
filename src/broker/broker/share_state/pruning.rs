//! Keeps the partitions of `__share_group_state` short. Neither retention nor compaction may delete
//! their records.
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

/// Whether the interval between two prunings is over.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Early,
    Due,
}

/// The facts that decide whether a log is pruned.
#[derive(Clone, Copy)]
struct Usage {
    /// The number of records beyond one for each state.
    surplus: u64,
    has_deleted_topics: bool,
    is_retention_paused: bool,
}

impl Usage {
    fn calls_for_pruning(self, pass: Pass) -> bool {
        // After a loss of metadata, a missing topic may come back.
        if self.is_retention_paused && self.has_deleted_topics {
            return false;
        }
        match pass {
            Pass::Early => SURPLUS_RECORDS_MAX <= self.surplus,
            Pass::Due => 0 < self.surplus || self.has_deleted_topics,
        }
    }
}

/// The shard's task, which ends with its engine.
pub async fn run(broker: Rc<BrokerShard>) {
    broker.served().await;
    let interval_ms = broker.shared.config.coordinators.shares.prune_interval_ms;
    let interval = Duration::from_millis(interval_ms.unsigned_abs());
    let mut last_due = Instant::now();
    while !broker.engine.core().is_stopped() {
        sleep(interval.min(LOOK_EVERY)).await;
        let pass = if interval <= last_due.elapsed() { Pass::Due } else { Pass::Early };
        if pass == Pass::Due {
            last_due = Instant::now();
        }
        for id in broker.coordinators.shares.partitions() {
            prune(&broker, id, pass).await;
        }
    }
}

/// If a step fails, the log stays as it is, and the next pass tries again.
async fn prune(broker: &BrokerShard, id: PartitionId, pass: Pass) {
    let store = &broker.coordinators.shares;
    let core = broker.engine.core();
    let Some(leadership) = store.leadership(id) else { return };
    let Some(log) = broker.open_partition(leadership.topic, id) else { return };
    let may_go_on = || {
        store.leadership(id) == Some(leadership)
            && !core.is_stopped()
            && log.state() == LogState::Serving
    };
    // Snapshots that cannot be committed would only lengthen the log.
    if broker.check_min_isr(broker.location_of(leadership.topic, id)).is_err() {
        return;
    }
    let end = log.cursors().next;
    let records = end - log.cursors().log_start;
    let is_retention_paused = core.upkeep.retention().keeps_all(now());
    let usage = store.look(id, |states| Usage {
        surplus: records.saturating_sub(u64_of(states.count())),
        has_deleted_topics: states.has_deleted_topics(),
        is_retention_paused,
    });
    if !usage.is_some_and(|usage| usage.calls_for_pruning(pass)) || !may_go_on() {
        return;
    }
    roll_if_large(broker, &log);
    let Ok(Ok(_)) = store.ask_partition(id, StateRequest::SnapshotAll).await else { return };
    // In the page-cache mode a power cut could keep the new log start and lose the snapshots. That
    // would lose all state, and not only the last acknowledgements.
    let is_synced = log.sync_stored().await;
    if is_synced && may_go_on() {
        let _ = log.advance_log_start(end);
    }
}

fn roll_if_large(broker: &BrokerShard, log: &Partition) {
    let active_bytes = log.cell().log().segments().last().map(|segment| segment.size);
    if Some(ROLL_BYTES_MIN) <= active_bytes {
        broker.engine.core().runner.change(log.cell(), |log| log.roll_unless_empty(now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_pruned_when_that_gains_something_and_loses_nothing() {
        let check = |usage: Usage, wanted: [bool; 2]| {
            assert_eq!([Pass::Early, Pass::Due].map(|pass| usage.calls_for_pruning(pass)), wanted);
        };
        let short = Usage { surplus: 0, has_deleted_topics: false, is_retention_paused: false };
        let long = Usage { surplus: SURPLUS_RECORDS_MAX, ..short };
        check(short, [false, false]);
        check(Usage { surplus: 1, ..short }, [false, true]);
        check(Usage { has_deleted_topics: true, ..short }, [false, true]);
        check(Usage { is_retention_paused: true, ..long }, [true, true]);
        check(Usage { is_retention_paused: true, has_deleted_topics: true, ..long }, [false; 2]);
    }
}
