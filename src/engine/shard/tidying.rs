//! Retention and compaction that a store waits for: at the bound of a log, and before a close. A
//! program that runs for a moment would otherwise end before either has begun.

use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::log::LogState;
use crate::shard::engine::{Core, now};
use crate::shard::partition::Partition;
use crate::units::Offset;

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

impl Partition {
    /// Rolls, and compacts all records as far as the log allows. Returns `false` if a shortage of
    /// space or descriptors has prevented that. No append may come meanwhile.
    pub(crate) async fn compact_all(&self) -> bool {
        let Partition { core, cell, .. } = self;
        core.change(cell, |log| log.roll_unless_empty(now()));
        let end = cell.log().active_base();
        // A log without new records is compacted again for its expired tombstones.
        if !cell.log().is_cleaning() && Some(end) <= self.first_dirty() {
            cell.log_mut().set_first_dirty(None);
        }

        cell.is_compaction_awaited.set(true);
        let has_room = self.until_compacted(end).await;
        cell.is_compaction_awaited.set(false);
        has_room
    }

    async fn until_compacted(&self, end: Offset) -> bool {
        let Partition { core, cell, .. } = self;
        let mut is_flushed = false;
        loop {
            if !cell.log().is_cleaning() {
                let Some(cleanable) = cell.log().cleanable(now()) else { return true };
                if end <= cleanable.first_dirty || cell.is_uncleanable.get() {
                    return true;
                }
                // Only a shortage makes either of them pause while this log has work.
                let is_stuck = if is_flushed {
                    core.cleaner.is_resting()
                } else {
                    cell.log().is_backing_off(now())
                };
                if is_stuck {
                    return false;
                }
                if !is_flushed && end <= cleanable.first_uncleanable {
                    is_flushed = true;
                    core.cleaner.look_soon();
                }
            }
            if self.state() != LogState::Serving {
                return false;
            }
            core.queue_housekeeping(cell);
            if is_flushed {
                core.run_cleaner(now());
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}
