//! The timer by which a shard's leaders take lagging followers out of their ISRs.

use std::rc::Rc;
use std::time::Duration;

use crate::broker::state::BrokerShard;
use crate::broker::state::leadership::CLOCK_STEP_MS_MAX;
use crate::logger;
use crate::replica::leader::LagTimer;

/// Runs a shard's timer. The leaders' clock advances by at most [`CLOCK_STEP_MS_MAX`] for each
/// reading, so this task also reads it often enough to keep it running.
pub async fn run(broker: Rc<BrokerShard>) {
    let Some(config) = &broker.shared.config.cluster else { return };
    let mut timer = LagTimer::new(config.replica_lag_ms_max, broker.leader_now());
    let pause = Duration::from_millis(timer.interval_ms.min(CLOCK_STEP_MS_MAX / 2));
    loop {
        tokio::time::sleep(pause).await;
        if timer.poll(broker.leader_now()) {
            shrink_isrs(&broker);
        }
    }
}

fn shrink_isrs(broker: &BrokerShard) {
    let shrinking = broker.shrink_isrs();
    let Some(first) = shrinking.iter().min() else { return };
    let name = broker.partition_name(*first);
    let more = match shrinking.len() - 1 {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    logger::warn!(
        "a follower of {name}{more} has not caught up within replica.lag.time.max.ms, and is to \
         leave the ISR"
    );
}
