//! Shares a shard's time between large slices and all its other work.
//!
//! The slices of all connections wait in one queue, and pause for the other work. A longer pause
//! lets more bytes follow it. So a lone producer waits for one slice, however many consumers there
//! are, and consumers get a turn each beside busy producers.

use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, Semaphore};

use crate::shard::runtime;
use crate::units::{ByteCount, usize_of};

/// A shard sends about this many bytes in a microsecond.
const BYTES_PER_US: u64 = 2 << 10;
/// A longer pause means that the thread did not run.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The large slices that wait to be sent by a shard.
pub struct BulkQueue {
    /// The bytes that may leave before the next pause. All slices that they cover wake together.
    credit: Semaphore,
    /// The slice that makes the pause holds this.
    pausing: Mutex<()>,
}

impl Default for BulkQueue {
    fn default() -> BulkQueue {
        BulkQueue { credit: Semaphore::new(0), pausing: Mutex::new(()) }
    }
}

impl BulkQueue {
    pub async fn wait_for_turn(&self, bytes: ByteCount) {
        let permits = u32::try_from(bytes.0).expect("a step has a few megabytes");
        let mut turn = pin!(self.credit.acquire_many(permits));
        loop {
            tokio::select! {
                biased;
                permit = &mut turn => return permit.expect("it is never closed").forget(),
                () = self.pause(bytes) => {}
            }
        }
    }

    async fn pause(&self, credit_min: ByteCount) {
        let _pausing = self.pausing.lock().await;
        let began = Instant::now();
        runtime::yield_to_reactor().await;
        let earned = u64::from(began.elapsed().min(PAUSE_MAX).subsec_micros()) * BYTES_PER_US;
        self.credit.add_permits(usize_of(earned.max(credit_min.0)));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::poll_immediate;

    use super::*;

    #[tokio::test]
    async fn a_long_pause_lets_many_slices_follow() {
        let queue = BulkQueue::default();
        let mut first = pin!(queue.wait_for_turn(ByteCount(1 << 20)));
        assert!(poll_immediate(&mut first).await.is_none());
        let mut later = [(); 2].map(|()| Box::pin(queue.wait_for_turn(ByteCount(1 << 20))));
        for waiting in &mut later {
            assert!(poll_immediate(waiting).await.is_none());
        }
        std::thread::sleep(PAUSE_MAX);
        first.await;
        assert!(poll_immediate(&mut later[1]).await.is_some(), "it waits for no other slice");

        let mut slices = 3;
        while poll_immediate(queue.wait_for_turn(ByteCount(1 << 20))).await.is_some() {
            slices += 1;
        }
        assert_eq!(slices, 97);
    }
}
