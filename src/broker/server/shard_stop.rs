//! A shard's part of the orderly stop: it responds to the requests that it has taken, and closes
//! its partitions.
//!
//! Producers stay connected until their batches are stored, since they would send them again
//! otherwise. But supervisors kill a server that takes long to stop. So if batches still wait to be
//! written when `uringlog.disk.timeout.ms` has passed since the stop began, they are refused and
//! dropped.

use crate::broker::service::BrokerService;
use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::sync::Barrier;
use tokio::time::timeout;

use crate::broker::control::apply;
use crate::broker::state::commands::Closed;
use crate::broker::state::{BrokerShard, peers};
use crate::internals::EngineInternals;
use crate::logger;
use crate::net::{STOP_GRACE, Serving};

/// After the disk's timeout, producers wait at most this long for the appends in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(20);

/// Stops the shard. The shards pass the barrier `all_disconnected` once none of them has a
/// connection.
pub(super) async fn run(
    broker: &BrokerShard,
    serving: Serving<BrokerService>,
    all_disconnected: &Barrier,
) -> Closed {
    broker.stopping.close();
    // After a start that has failed, requests would wait in vain for the shard to serve.
    if !broker.is_serving() {
        serving.stop(Duration::ZERO).await;
        return apply::close(broker).await;
    }

    let core = broker.engine.core();
    let disk_timeout = broker.shared.config.disk_timeout;
    let began = *broker.shared.stop_began.get_or_init(Instant::now);
    let storing_time = storing_time(disk_timeout, began.elapsed());
    let mut responding =
        pin!(finish_requests(broker, serving, all_disconnected, storing_time + IN_FLIGHT_MAX));
    let has_timed_out = timeout(storing_time, &mut responding).await.is_err();
    if has_timed_out {
        let records = core.partitions.unstored_offsets();
        if 0 < records {
            logger::warn!(
                "shard {}: {records} records are not stored {} ms into the stop \
                 (uringlog.disk.timeout.ms). Those that are not being written are refused, so \
                 their producers send them again",
                broker.shard,
                began.elapsed().as_millis()
            );
            tokio::join!(core.runner.drop_staged(IN_FLIGHT_MAX), responding);
            return Closed { has_dropped_batches: true, ..Closed::default() };
        }
        responding.await;
    }
    apply::close(broker).await
}

/// The part of `disk_timeout` that the earlier stages of the stop have left. They may have spent
/// all of it on something other than the disk, so a sound disk still gets time for a clean stop.
fn storing_time(disk_timeout: Duration, spent: Duration) -> Duration {
    let at_least = disk_timeout.min(STOP_GRACE);
    disk_timeout.saturating_sub(spent).max(at_least)
}

/// Responds to the requests that were taken. Returns when the connections of all shards have ended.
async fn finish_requests(
    broker: &BrokerShard,
    serving: Serving<BrokerService>,
    all_disconnected: &Barrier,
    storing_max: Duration,
) {
    serving.stop_after_storing(STOP_GRACE, storing_max).await;
    // The batches that any connection has handed to another shard are appended before a log closes.
    broker.peers.caught_up(0..broker.shared.shards).await;
    let _ = timeout(storing_max + STOP_GRACE + peers::SILENCE_MAX, all_disconnected.wait()).await;
}
