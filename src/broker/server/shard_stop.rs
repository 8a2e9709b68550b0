//! A shard's part of the orderly stop: it answers the requests that it has taken, and closes its
//! partitions.
//!
//! Producers stay connected until their batches are stored, since they would send them again
//! otherwise. Supervisors kill a server that takes long, so the batches that are still staged
//! `uringlog.disk.timeout.ms` after the order to stop are refused and dropped.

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

/// After the disk's timeout, producers wait at most so long for the appends in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(20);

/// Stops the shard. All shards pass `deserted` when none has a connection any more.
pub(super) async fn run(
    broker: &BrokerShard,
    serving: Serving<BrokerShard>,
    deserted: &Barrier,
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
    let storing = storing_time(disk_timeout, began.elapsed());
    let mut answering = pin!(respond(broker, serving, deserted, storing + IN_FLIGHT_MAX));
    if timeout(storing, &mut answering).await.is_err() {
        let records = core.unstored_offsets();
        if 0 < records {
            logger::warn!(
                "shard {}: {records} records are not stored {} ms into the stop \
                 (uringlog.disk.timeout.ms). Those that are not being written are refused, so \
                 their producers send them again",
                broker.shard,
                began.elapsed().as_millis()
            );
            tokio::join!(core.drop_staged(IN_FLIGHT_MAX), answering);
            return Closed { has_dropped_batches: true, ..Closed::default() };
        }
        answering.await;
    }
    // The reserve has made room, and a read-only log can't be closed in order.
    core.resume_now();
    apply::close(broker).await
}

/// The part of `disk_timeout` that the earlier stages of the stop have left. They may have spent
/// all of it on something other than the disk, so a sound disk still gets time for a clean stop.
fn storing_time(disk_timeout: Duration, spent: Duration) -> Duration {
    let at_least = disk_timeout.min(STOP_GRACE);
    disk_timeout.saturating_sub(spent).max(at_least)
}

/// Returns when the connections of all shards have ended.
async fn respond(
    broker: &BrokerShard,
    serving: Serving<BrokerShard>,
    deserted: &Barrier,
    storing_max: Duration,
) {
    serving.stop_after_storing(STOP_GRACE, storing_max).await;
    // What any connection has handed over is appended before a log closes.
    broker.peers.caught_up(0..broker.shared.shards).await;
    let _ = timeout(storing_max + STOP_GRACE + peers::SILENCE_MAX, deserted.wait()).await;
}
