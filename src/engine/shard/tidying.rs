//! Retention and compaction before a close. A program that runs for a moment would otherwise end
//! before either has begun.

use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::log::LogState;
use crate::shard::engine::{Core, now};

const POLL_EVERY: Duration = Duration::from_millis(1);
/// These bound the wait for work that keeps failing.
const HOUSEKEEPING_TIME_MAX: Duration = Duration::from_secs(5);
const COMPACTION_TIME_MAX: Duration = Duration::from_secs(60);

impl Core {
    /// Runs a retention pass, and waits until its files are gone.
    pub(crate) async fn finish_retention(self: &Rc<Self>) {
        for cell in self.cells() {
            self.retain_one(&cell, now());
        }
        self.finish_housekeeping().await;
    }

    /// Runs the rounds of compaction that are due.
    pub(crate) async fn finish_compaction(self: &Rc<Self>) {
        let deadline = Instant::now() + COMPACTION_TIME_MAX;
        self.cleaner.look_soon();
        self.run_cleaner(now());
        while !self.cleaner.is_resting() && Instant::now() < deadline {
            tokio::time::sleep(POLL_EVERY).await;
            self.run_cleaner(now());
        }
        self.finish_housekeeping().await;
    }

    async fn finish_housekeeping(self: &Rc<Self>) {
        let deadline = Instant::now() + HOUSEKEEPING_TIME_MAX;
        let mut cells = self.cells();
        while Instant::now() < deadline {
            cells.retain(|cell| {
                let log = cell.log();
                let has_work = log.is_in_flight() || log.next_due().is_some_and(|due| due <= now());
                has_work && log.state() == LogState::Serving && !log.is_cleaning()
            });
            if cells.is_empty() {
                return;
            }
            for cell in cells.iter().filter(|cell| !cell.log().is_in_flight()) {
                self.queue_housekeeping(cell);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}
