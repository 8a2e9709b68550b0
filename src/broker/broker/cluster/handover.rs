//! Prepares a controlled shutdown: clients pause, and followers catch up.
//! [`crate::broker::state::stopping`] explains why.

use std::rc::Rc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::logger;
use crate::shard::{Mailbox, runtime};

/// The longest time that a stop waits for the followers. A follower that has died stays in the ISRs
/// for longer than this.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);

const POLL_EVERY: Duration = Duration::from_millis(2);

/// Pauses the clients on all shards, and blocks until all records that they have written are
/// committed. A disk that makes progress has until `store_deadline` to store them.
pub fn prepare(shards: &[Mailbox<ShardCommand>], store_deadline: Instant) {
    // Any shard may append to any partition, so all shards have to pause before any of them can be
    // sure that no more batches come.
    let is_paused = run_on_all_shards(shards, Instant::now() + CATCH_UP_MAX, |broker| async move {
        broker.pause_clients();
        if broker.is_serving() {
            broker.peers.caught_up(0..broker.shared.shards).await;
        }
    });
    if is_paused {
        run_on_all_shards(shards, store_deadline, wait_until_stored);
    }

    let deadline = Instant::now() + CATCH_UP_MAX;
    let catch_up = |broker: Rc<BrokerShard>| async move {
        while !broker.is_all_committed() {
            tokio::time::sleep(POLL_EVERY).await;
        }
    };
    let have_caught_up = is_paused && run_on_all_shards(shards, deadline, catch_up);
    if !have_caught_up {
        logger::warn!(
            "stopping although followers have not caught up within {} s: the next leaders may lack \
             records that were acknowledged with acks=1, and producers without idempotence may \
             store some twice",
            CATCH_UP_MAX.as_secs()
        );
    }
}

/// Waits until the leaders have stored their batches, or the disk has stopped making progress.
async fn wait_until_stored(broker: Rc<BrokerShard>) {
    let mut fewest_unstored = u64::MAX;
    let mut last_progress = Instant::now();
    while 0 < fewest_unstored && last_progress.elapsed() < CATCH_UP_MAX {
        tokio::time::sleep(POLL_EVERY).await;
        let unstored = broker.unstored_led_offsets();
        if unstored < fewest_unstored {
            fewest_unstored = unstored;
            last_progress = Instant::now();
        }
    }
}

/// Runs `work` on every shard until the deadline. Returns whether all shards were done by then.
fn run_on_all_shards<F: Future<Output = ()> + 'static>(
    shards: &[Mailbox<ShardCommand>],
    deadline: Instant,
    work: impl Fn(Rc<BrokerShard>) -> F + Copy + Send + 'static,
) -> bool {
    let (done_sender, done_receiver) = mpsc::channel();
    for shard in shards {
        let done_sender = done_sender.clone();
        // The mailbox of a shard that hangs may be full.
        shard.offer(ShardCommand::Look(Box::new(move |broker| {
            let working = tokio::time::timeout_at(deadline.into(), work(broker.clone()));
            runtime::spawn(async move {
                if working.await.is_ok() {
                    // Nobody listens after the deadline.
                    let _ = done_sender.send(());
                }
            });
        })));
    }
    drop(done_sender);
    for _ in shards {
        let remaining = deadline.saturating_duration_since(Instant::now());
        if done_receiver.recv_timeout(remaining).is_err() {
            return false;
        }
    }
    true
}
