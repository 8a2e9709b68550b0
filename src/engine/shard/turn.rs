//! The shard's event loop around [`Logs`]. One task ends each turn and submits its plans, and
//! another takes the completions. The decisions are made in [`crate::log::log_manager`]; this file
//! adds the clock, the disk, the counters and the wake-ups.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Instant;

use tokio::io::unix::AsyncFd;

use crate::disk::{Finished, Lane, Step};
use crate::log::Logs;
use crate::logger;
use crate::shard::engine::{Core, now};

/// Ends every turn that has work: asks the logs for their plans and submits them in one system
/// call.
pub async fn flusher(core: Rc<Core>) {
    let mut plans = Vec::new();
    loop {
        core.turn_begun.notified().await;
        // All tasks that are ready get to append first, so that they share one journal record.
        tokio::task::yield_now().await;
        core.stats.turns.add(u64::from(core.logs.borrow().is_dirty()));
        core.cleaner.turn_ends();
        core.in_turn(|logs| logs.end(now(), &mut plans));
        let submitted = Instant::now();
        let cached = core.logs.borrow().cached();
        core.stats.plans.add(cached);
        if 0 < cached {
            core.record_submitted.set(Some((submitted, cached)));
        }
        for plan in plans.drain(..) {
            if let (Lane::Append, Some(cell)) = (plan.tag.lane, core.cell(plan.tag.owner)) {
                let syncs = plan.steps.iter().any(|step| matches!(step, Step::Sync { .. }));
                cell.planned(submitted, syncs, &core.stats);
            }
            core.submit(plan);
        }
        core.enter_and_reap();
        core.spread_timers(submitted);
    }
}

/// Takes the completions whenever the disk's descriptor signals some.
pub async fn reaper(core: Rc<Core>, descriptor: AsyncFd<OwnedFd>) {
    loop {
        match descriptor.readable().await {
            // Readiness is cleared before draining, so that a later completion signals again.
            Ok(mut ready) => ready.clear_ready(),
            Err(error) => {
                // tokio fails here only while its runtime shuts down, which ends all other tasks.
                return logger::error!(%error, "the storage ring can't be waited for");
            }
        }
        core.enter_and_reap();
    }
}

impl Core {
    /// Changes the logs, and wakes the tasks for which that makes work.
    pub fn in_turn<T>(&self, act: impl FnOnce(&mut Logs) -> T) -> T {
        let mut logs = self.logs.borrow_mut();
        let was_begun = logs.wants_end();
        let had_unwritten = logs.has_unwritten();
        let outcome = act(&mut logs);
        if logs.wants_end() && !was_begun {
            self.turn_begun.notify_one();
        }
        if logs.has_unwritten() && !had_unwritten {
            self.unwritten_begun.notify_one();
        }
        outcome
    }

    /// Hands a completion to the logs, and wakes the producers and consumers that waited for it.
    pub(crate) fn complete(&self, finished: Finished) {
        if self.logs.borrow().is_journal(finished.plan.tag.owner) {
            return self.complete_record(finished);
        }
        let lane = finished.plan.tag.lane;
        for (number, completed) in self.in_turn(|logs| logs.complete(finished, now())) {
            let cell = self.cell(number).expect("every log has its cell");
            cell.moved(&completed, &self.stats);
            if completed.stopped.is_some() {
                self.note_unsynced(&cell);
            }
            if matches!(lane, Lane::WriteOut | Lane::Housekeeping) {
                self.housekeeping_completed(&cell, &completed);
            }
        }
    }

    fn complete_record(&self, finished: Finished) {
        let submitted = self.record_submitted.take();
        if let Some((submitted, logs)) = submitted {
            self.stats.sync.record_many(submitted.elapsed(), logs);
        }
        let cells = self.partitions.borrow();
        self.in_turn(|logs| {
            logs.complete_record(finished, now(), |log, high_watermark| {
                let cell = &cells[&log.number()];
                cell.recorded(log, submitted.map(|it| it.0), &self.stats);
                cell.release(log, high_watermark, &self.stats);
            });
        });
        self.say_frozen();
    }
}
