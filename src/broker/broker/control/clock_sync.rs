//! Lifts the default limit on future timestamps while a forwarding server's clock is not
//! synchronized. A board without a clock battery starts in the past, and would refuse the correct
//! times of its sensors with an error that no client retries.

use std::rc::Rc;
use std::time::Duration;

use crate::broker::state::BrokerShard;
use crate::internals::clock;
use crate::logger;

/// The kernel sends no event when the clock's state changes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

const LIMIT: &str = "log.message.timestamp.after.max.ms";

/// The shard's task. It ends at once on a server that forwards nothing.
pub async fn run(broker: Rc<BrokerShard>) {
    if broker.shared.config.forward.is_none() {
        return;
    }
    while let Some(is_synchronized) = clock::is_synchronized() {
        if is_synchronized != broker.config().trusts_clock {
            let mut config = (*broker.config()).clone();
            config.trusts_clock = is_synchronized;
            broker.set_config(config);
            if broker.openings.has_image() {
                broker.reconfigure_all(&broker.newest_image());
            }
            log_change(&broker, is_synchronized);
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    if broker.shard == 0 && !broker.config().is_given(LIMIT) {
        logger::warn!(
            "the server may not ask whether the clock is synchronized, so it refuses timestamps \
             that are more than an hour ahead even if the clock is behind. Allow the system calls \
             adjtimex and clock_adjtime, as the packaged uringlog.service and seccomp.json do, or \
             set {LIMIT}"
        );
    }
}

fn log_change(broker: &BrokerShard, is_synchronized: bool) {
    if broker.shard != 0 || broker.config().is_given(LIMIT) {
        return;
    }
    if is_synchronized {
        logger::warn!("the clock is synchronized, so the default of {LIMIT} applies again");
    } else {
        logger::warn!(
            "the clock is not synchronized, so the default limit on future timestamps ({LIMIT}) \
             is off until it is"
        );
    }
}
