//! The shard's loop around [`Logs`]: one task ends turns, one takes in completions. What a turn
//! decides is in [`crate::log::log_manager`]; here are clock, disk, counters, and who is woken.

use std::os::fd::OwnedFd;
use std::rc::Rc;

use tokio::io::unix::AsyncFd;

use crate::disk::{Finished, Lane};
use crate::log::Logs;
use crate::shard::engine::{Core, now};

/// Ends each turn in which something was begun.
pub async fn flusher(core: Rc<Core>) {
    let mut plans = Vec::new();
    loop {
        core.turn_begun.notified().await;
        // Every task that was ready with this one appends before the turn's plans are made.
        tokio::task::yield_now().await;
        core.stats.turns.add(u64::from(core.logs.borrow().is_dirty()));
        core.cleaner.turn_ends();
        core.logs.borrow_mut().end(now(), &mut plans);
        for plan in plans.drain(..) {
            if let (Lane::Append, Some(cell)) = (plan.tag.lane, core.cell(plan.tag.owner)) {
                cell.planned(&plan, &core.stats);
            }
            core.submit(plan);
        }
        core.enter_and_reap();
    }
}

/// Completes what the ring says is over.
pub async fn reaper(core: Rc<Core>, descriptor: AsyncFd<OwnedFd>) {
    loop {
        match descriptor.readable().await {
            // Cleared before draining: a completion that comes meanwhile is a new edge.
            Ok(mut ready) => ready.clear_ready(),
            Err(error) => {
                tracing::error!(%error, "the storage ring can't be waited for");
                std::process::abort();
            }
        }
        core.enter_and_reap();
    }
}

impl Core {
    /// Acts on the logs, and wakes the flusher if that begins a turn.
    pub fn in_turn<T>(&self, act: impl FnOnce(&mut Logs) -> T) -> T {
        let mut logs = self.logs.borrow_mut();
        let was_begun = logs.wants_end();
        let outcome = act(&mut logs);
        if logs.wants_end() && !was_begun {
            self.turn_begun.notify_one();
        }
        outcome
    }

    /// The logs take an outcome in; whoever waited for what moved is woken.
    pub fn complete(&self, finished: Finished) {
        let lane = finished.plan.tag.lane;
        for (number, completed) in self.in_turn(|logs| logs.complete(finished, now())) {
            let cell = self.cell(number).expect("every log has its cell");
            cell.moved(&completed, &self.stats);
            if completed.stopped.is_some() {
                self.note_unsynced(&cell);
            }
            if lane == Lane::Housekeeping {
                self.housekeeping_completed(&cell, &completed);
            }
        }
        self.say_frozen();
    }
}
