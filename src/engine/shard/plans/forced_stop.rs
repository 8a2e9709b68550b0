//! Ends a shutdown when the disk is too slow to write all staged batches.
//!
//! If a batch is written after its producer has disconnected, the producer sends it again, and it
//! is stored twice. So the shard plans no further append, lets the appends in flight complete, and
//! refuses the other batches. A log's batches are planned in order, so each log loses a suffix. The
//! logs still count that suffix in their offsets and producer states, and so must not be closed.
//! The next start recovers them as it would after a crash.

use std::time::{Duration, Instant};

use super::PlanRunner;
use crate::log::{AppendError, Logs};

/// The interval between checks for appends in flight.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl PlanRunner {
    /// Drops the staged batches. Waits at most `timeout` for the appends in flight, and then fails
    /// every append that is not acknowledged.
    pub async fn drop_staged(&self, timeout: Duration) {
        self.in_turn(Logs::stop_planning_appends);

        let deadline = Instant::now() + timeout;
        let has_append_in_flight =
            || self.partitions.cells().iter().any(|cell| cell.log().is_planned());
        while has_append_in_flight() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        for cell in self.partitions.cells() {
            cell.end_term(AppendError::not_leader());
        }
    }
}
