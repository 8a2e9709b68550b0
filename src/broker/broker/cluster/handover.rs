//! Prepares a controlled shutdown: clients pause, and followers catch up.
//! [`crate::broker::state::stopping`] has the reason.

use std::rc::Rc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::logger;
use crate::shard::{Mailbox, runtime};

/// How long a stop waits for the followers. One that has died stays in the ISRs for longer.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);

const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Pauses the clients on all shards, and blocks until all that they have written is committed.
/// A disk that makes progress has until `storing_ends` to store it.
pub fn prepare(shards: &[Mailbox<ShardCommand>], storing_ends: Instant) {
    // Any shard may append to any partition, so all have to pause before one can be sure.
    let is_paused = on_all(shards, Instant::now() + CATCH_UP_MAX, |broker| async move {
        broker.pause_clients();
        if broker.is_serving() {
            broker.peers.caught_up(0..broker.shared.shards).await;
        }
    });
    if is_paused {
        on_all(shards, storing_ends, store);
    }
    let deadline = Instant::now() + CATCH_UP_MAX;
    let catch_up = |broker: Rc<BrokerShard>| async move {
        while !broker.is_all_committed() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    if !(is_paused && on_all(shards, deadline, catch_up)) {
        logger::warn!(
            "stopping although followers have not caught up within {} s: the next leaders may lack \
             records that were acknowledged with acks=1, and producers without idempotence may \
             store some twice",
            CATCH_UP_MAX.as_secs()
        );
    }
}

/// Waits until the leaders have stored their batches, or the disk has stopped making progress.
async fn store(broker: Rc<BrokerShard>) {
    let mut fewest = u64::MAX;
    let mut last_progress = Instant::now();
    while 0 < fewest && last_progress.elapsed() < CATCH_UP_MAX {
        tokio::time::sleep(LOOK_EVERY).await;
        let unstored = broker.unstored_led_offsets();
        if unstored < fewest {
            fewest = unstored;
            last_progress = Instant::now();
        }
    }
}

/// Runs `work` on every shard until the deadline; says whether all were done by then.
fn on_all<F: Future<Output = ()> + 'static>(
    shards: &[Mailbox<ShardCommand>],
    deadline: Instant,
    work: impl Fn(Rc<BrokerShard>) -> F + Copy + Send + 'static,
) -> bool {
    let (done, all_done) = mpsc::channel();
    for shard in shards {
        let done = done.clone();
        // The mailbox of a shard that hangs may be full.
        shard.offer(ShardCommand::Look(Box::new(move |broker| {
            let working = tokio::time::timeout_at(deadline.into(), work(broker.clone()));
            runtime::spawn(async move {
                if working.await.is_ok() {
                    // Nobody listens after the deadline.
                    let _ = done.send(());
                }
            });
        })));
    }
    drop(done);
    let next = || all_done.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    shards.iter().all(|_| next().is_ok())
}
