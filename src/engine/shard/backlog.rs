//! The end of a stop whose disk is too slow for the staged batches.
//!
//! A batch that is written after its producer has left is sent again, and stored twice. So the
//! shard plans no further append, lets those in flight complete, and refuses the other batches. A
//! log's batches are planned in order, so each log loses a suffix. The logs still count that suffix
//! in their offsets and producer states, and must not be closed: the next start recovers them, as
//! after a crash.

use std::time::{Duration, Instant};

use crate::log::{AppendError, Logs};
use crate::shard::engine::Core;

const LOOK_EVERY: Duration = Duration::from_millis(10);

impl Core {
    /// How many offsets are assigned and not stored yet in all logs.
    pub fn unstored_offsets(&self) -> u64 {
        self.cells().iter().map(|cell| cell.log().unstored_offsets()).sum()
    }

    /// Drops the staged batches. The appends in flight are waited for, for at most `patience`.
    pub async fn drop_staged(&self, patience: Duration) {
        self.in_turn(Logs::stop_planning_appends);
        let deadline = Instant::now() + patience;
        let is_writing = || self.cells().iter().any(|cell| cell.log().is_planned());
        while is_writing() && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        for cell in self.cells() {
            cell.end_term(AppendError::not_leader());
        }
    }
}
