//! Logs the offsets of the records that share groups give up, and finds the records that idle
//! groups lose to retention.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::coop::consume_budget;
use tokio::time::sleep;

use super::{driver, find, name};
use crate::broker::state::BrokerShard;
use crate::broker::state::given_up::{Line, Subject};
use crate::broker::state::share_partitions::LoadState;
use crate::coordinator::share::{GivenUpCause, ShareKey};
use crate::internals::EngineInternals;
use crate::logger;
use crate::units::{Offset, u64_of};

/// The pause after each log line. Offsets that are given up meanwhile share the next lines.
const LINE_PAUSE: Duration = Duration::from_millis(100);
/// The pause between two searches for deleted records. Each stored state adds a millisecond.
const SEARCH_PAUSE: Duration = Duration::from_secs(5);

/// A share-partition with the start offset that its share coordinator has.
struct StoredStart {
    key: ShareKey,
    start: Offset,
}

/// The shard's task that writes the lines. During a stop it writes them without a pause.
pub async fn write_lines(broker: Rc<BrokerShard>) {
    let given_up = &broker.shares.given_up;
    loop {
        given_up.added.notified().await;
        while let Some(line) = given_up.take_line() {
            logger::warn!("{}", text(&broker, line));
            broker.stopping.unless_closing(sleep(LINE_PAUSE)).await;
        }
    }
}

/// The shard's task that compares the stored start offsets with the logs that this broker leads.
/// A group without consumers would otherwise lose its records unnoticed.
pub async fn search_deleted(broker: Rc<BrokerShard>) {
    broker.served().await;
    let mut pause = SEARCH_PAUSE;
    while broker.stopping.unless_closing(sleep(pause)).await.is_some()
        && !broker.engine.core().is_stopped()
    {
        pause = SEARCH_PAUSE;
        for (shard, starts) in stored_starts(&broker).await.into_iter().enumerate() {
            if starts.is_empty() {
                continue;
            }
            pause += Duration::from_millis(u64_of(starts.len()));
            let follow = move |leader: Rc<BrokerShard>| async move {
                for stored in starts {
                    follow_log_start(&leader, stored).await;
                    consume_budget().await;
                }
            };
            // The next search asks an unresponsive shard again.
            let _ = broker.peers.ask(shard, follow).await;
        }
    }
}

/// The start offsets that this shard stores, by the shards of their partitions.
async fn stored_starts(broker: &BrokerShard) -> Vec<Vec<StoredStart>> {
    let store = &broker.coordinators.shares;
    let mut by_shard = Vec::from_iter((0..broker.shared.shards).map(|_| Vec::new()));
    for id in store.partitions() {
        let mut last = None;
        while let Some(Some((key, summary))) =
            store.look(id, |coordinator| coordinator.summary_after(last.as_ref()))
        {
            last = Some(key.clone());
            if let Some(start) = summary.start {
                let shard = broker.location_of(key.topic, key.partition).shard;
                by_shard[shard].push(StoredStart { key, start });
            }
            consume_budget().await;
        }
    }
    by_shard
}

/// Loads a share-partition that the log start has overtaken, and moves its start offset.
async fn follow_log_start(broker: &Rc<BrokerShard>, stored: StoredStart) -> Option<()> {
    let StoredStart { key, start } = stored;
    let log_start = broker.open_partition(key.topic, key.partition)?.cursors().log_start;
    if log_start <= start {
        return None;
    }
    let (partition, loaded) = find(broker, &key).ok()?;
    let loaded = loaded.or_else(|| driver::start(broker, key, &partition))?;
    drop(partition);
    // The state in memory may be from before a reset.
    loaded.compare_with_stored();
    while loaded.stage.get() == LoadState::Loading {
        loaded.available.notified().await;
    }
    broker.shares.update(&loaded, |state| state.advance_start(log_start))
}

fn text(broker: &BrokerShard, line: Line) -> String {
    match line {
        Line::Offsets(Subject { key, cause }, offsets) => {
            let reason = match cause {
                GivenUpCause::DeliveryLimit => "that reached the delivery limit",
                GivenUpCause::Deleted => "that retention or a request deleted unfinished",
            };
            let list = Vec::from_iter(offsets.iter().map(range_text)).join(", ");
            format!("{} has given up records {reason}: offsets {list}", name(broker, &key))
        }
        Line::Unnamed(records) => format!(
            "share groups have given up {records} more records, too many to name here; \
             uringlog_share_records_given_up_total counts them by group"
        ),
    }
}

fn range_text(offsets: &Range<Offset>) -> String {
    let first = offsets.start.0;
    let last = offsets.end.0 - 1;
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}
