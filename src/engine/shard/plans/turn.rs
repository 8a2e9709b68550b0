//! The event loop of a shard: one thread with its own disk and its own partitions.
//!
//! A *turn* is one pass of that loop. Appends during a turn only stage their batches in [`Logs`].
//! The [`flusher`] task ends the turn and submits its *plans*, the file operations that store the
//! batches. The [`reaper`] task takes the plans' completions.
//!
//! The decisions are made in [`crate::log::log_manager`]. This file adds the clock, the disk, the
//! counters and the wake-ups.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Instant;

use tokio::io::unix::AsyncFd;

use crate::disk::{Finished, Lane, Step};
use crate::log::Logs;
use crate::logger;
use crate::shard::alarm::Alarm;
use crate::shard::engine::{Core, now};

/// Ends every turn that has work: asks the logs for their plans and submits them in one system
/// call.
pub async fn flusher(core: Rc<Core>) {
    let mut plans = Vec::new();
    // A shard that lacks the descriptor for a timer seals each record at once.
    let alarm = Alarm::new().ok();
    loop {
        core.turn_begun.notified().await;
        core.take_in_appends().await;
        if let Some(alarm) = &alarm {
            core.delay_record(alarm).await;
        }
        core.choose_plan_bytes();

        let is_dirty = core.logs.borrow().is_dirty();
        core.stats.turns.add(u64::from(is_dirty));
        core.cleaner.turn_ends();
        core.in_turn(|logs| logs.end(now(), &mut plans));
        if core.logs.borrow().wants_end() {
            core.turn_begun.notify_one();
        }
        let submitted_at = Instant::now();

        // A log whose batches go only to the journal record has no plan of its own, but the
        // statistics count one for it.
        core.stats.plans.add(core.logs.borrow().cached());
        core.note_turn(&plans, submitted_at);

        for plan in plans.drain(..) {
            if plan.tag.lane == Lane::Append
                && let Some(partition) = core.cell(plan.tag.owner)
            {
                let has_sync = plan.steps.iter().any(|step| matches!(step, Step::Sync { .. }));
                partition.note_submission(submitted_at, has_sync, &core.stats);
            }
            core.schedule(plan);
        }
        core.scheduling.turn_ended.notify_waiters();
        core.enter_and_reap();
        core.spread_timers(submitted_at);
    }
}

/// Takes the completions whenever the disk's descriptor signals that there are some.
pub async fn reaper(core: Rc<Core>, descriptor: AsyncFd<OwnedFd>) {
    loop {
        match descriptor.readable().await {
            // Readiness is cleared before draining, so that a later completion signals again.
            Ok(mut ready) => ready.clear_ready(),
            Err(error) => {
                // tokio fails here only while its runtime shuts down, which ends all other tasks.
                logger::error!(%error, "the storage ring can't be waited for");
                return;
            }
        }
        core.enter_and_reap();
    }
}

impl Core {
    /// Runs `change` on the logs. Wakes the `flusher` if the change has begun a turn, and the
    /// task that writes out the write cache if the cache has got its first unwritten bytes.
    pub fn in_turn<T>(&self, change: impl FnOnce(&mut Logs) -> T) -> T {
        let mut logs = self.logs.borrow_mut();
        let had_turn_begun = logs.wants_end();
        let had_unwritten = logs.has_unwritten();

        let outcome = change(&mut logs);

        self.records.check_wait(&logs);
        if logs.wants_end() && !had_turn_begun {
            self.turn_begun.notify_one();
        }
        if logs.has_unwritten() && !had_unwritten {
            self.unwritten_begun.notify_one();
        }
        outcome
    }

    /// Hands a finished plan to the logs, and wakes the producers and consumers that waited for it.
    pub(crate) fn complete(&self, finished: Finished) {
        let is_journal_plan = self.logs.borrow().is_journal(finished.plan.tag.owner);
        if is_journal_plan {
            self.complete_record(finished);
            return;
        }

        let lane = finished.plan.tag.lane;
        let changed_logs = self.in_turn(|logs| logs.complete(finished, now()));
        for (number, completed) in changed_logs {
            let partition = self.cell(number).expect("every log has its cell");
            partition.note_completion(&completed, &self.stats);
            if completed.stopped.is_some() {
                self.note_unsynced(&partition);
            }
            if matches!(lane, Lane::WriteOut | Lane::Housekeeping) {
                self.housekeeping_completed(&partition, &completed);
            }
        }
    }

    /// Completes the write of a journal record, and wakes the waiters of every log in the record.
    fn complete_record(&self, finished: Finished) {
        let submission = self.note_record(&finished).filter(|record| record.journal_only_logs > 0);
        if let Some(record) = submission {
            self.stats.sync.record_many(record.time.elapsed(), record.journal_only_logs);
        }
        let submitted_at = submission.map(|record| record.time);

        let partitions = self.partitions.borrow();
        self.in_turn(|logs| {
            logs.complete_record(finished, now(), |log, high_watermark| {
                let partition = &partitions[&log.number()];
                partition.note_journal_record(log, submitted_at, &self.stats);
                partition.release(log, high_watermark, &self.stats);
            });
        });
        self.log_journal_state_change();
    }
}
