//! The timer by which a shard's leaders take lagging followers out of their ISRs.

use std::rc::Rc;
use std::time::Duration;

use crate::broker::state::BrokerShard;
use crate::broker::state::leadership::CLOCK_STEP_MS_MAX;
use crate::logger;
use crate::replica::leader::LagTimer;

/// The shard's task. It also reads the leaders' clock often enough to keep that running.
pub async fn run(broker: Rc<BrokerShard>) {
    let Some(config) = &broker.shared.config.cluster else { return };
    let mut timer = LagTimer::new(config.replica_lag_ms_max, broker.leader_now());
    let pause = Duration::from_millis(timer.interval_ms.min(CLOCK_STEP_MS_MAX / 2));
    loop {
        tokio::time::sleep(pause).await;
        if timer.poll(broker.leader_now()) {
            shrink(&broker);
        }
    }
}

fn shrink(broker: &BrokerShard) {
    let shrinking = broker.shrink_isrs();
    let Some(first) = shrinking.iter().min() else { return };
    let name = broker.partition_name(*first);
    let more = match shrinking.len() - 1 {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    logger::warn!(
        "a follower of {name}{more} has not caught up within replica.lag.time.max.ms, and is to \
         leave the ISR"
    );
}
