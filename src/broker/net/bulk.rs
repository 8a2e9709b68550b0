//! Shares a shard's time between large slices and all its other work.
//!
//! The slices of all connections wait in one queue, and pause for the other work. A longer pause
//! lets more bytes follow it. So a lone producer waits for one slice, however many consumers there
//! are, and busy producers leave the consumers about half of the time.

use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::shard::runtime;
use crate::units::ByteCount;

/// A shard sends about this many bytes in a microsecond.
const BYTES_PER_US: u64 = 2 << 10;
/// A longer pause means that the thread did not run.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The large slices that wait to be sent by a shard.
#[derive(Default)]
pub struct BulkQueue {
    /// The bytes that may leave before the next pause.
    credit: Mutex<u64>,
}

impl BulkQueue {
    pub async fn wait_for_turn(&self, bytes: ByteCount) {
        let mut credit = self.credit.lock().await;
        if *credit < bytes.0 {
            let began = Instant::now();
            runtime::yield_to_reactor().await;
            *credit = u64::from(began.elapsed().min(PAUSE_MAX).subsec_micros()) * BYTES_PER_US;
        }
        *credit = credit.saturating_sub(bytes.0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::poll_immediate;

    use super::*;

    #[tokio::test]
    async fn a_long_pause_lets_many_slices_follow() {
        let queue = BulkQueue::default();
        let mut first = pin!(queue.wait_for_turn(ByteCount(1 << 20)));
        assert!(poll_immediate(&mut first).await.is_none());
        std::thread::sleep(PAUSE_MAX);
        first.await;

        let mut slices = 1;
        while poll_immediate(queue.wait_for_turn(ByteCount(1 << 20))).await.is_some() {
            slices += 1;
        }
        assert_eq!(slices, 97);
    }
}
