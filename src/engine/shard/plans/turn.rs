//! The beginning and the end of a *turn*, one pass of a shard's loop.
//!
//! Appends during a turn only stage their batches in [`Logs`]. At its end, the logs turn those
//! batches into plans. Whoever removes or closes a log waits here until its plans have ended.
//!
//! The decisions are made in [`crate::log::manager`]. This file adds the clock, the disk, the
//! counters and the wake-ups.

use std::rc::Rc;
use std::time::Instant;

use super::PlanRunner;
use crate::disk::{Lane, Plan, Step};
use crate::log::{Logs, PartitionLog};
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::{Alarm, now};

impl PlanRunner {
    /// Waits until a turn has begun, and has taken in all appends that it should.
    pub(crate) async fn until_end_is_due(&self, alarm: Option<&Alarm>) {
        self.turn_begun.notified().await;
        self.take_in_appends().await;
        if let Some(alarm) = alarm {
            self.delay_record(alarm).await;
        }
    }

    /// Asks the logs for the plans of this turn. Returns the time of their submission.
    pub(crate) fn end_turn(&self, plans: &mut Vec<Plan>) -> Instant {
        self.choose_plan_bytes();
        let is_dirty = self.partitions.logs().is_dirty();
        self.stats.turns.add(u64::from(is_dirty));
        self.in_turn(|logs| logs.end(now(), plans));
        if self.partitions.logs().wants_end() {
            self.turn_begun.notify_one();
        }
        let submitted_at = Instant::now();

        // A log whose batches go only to the journal record has no plan of its own, but the
        // statistics count one for it.
        self.stats.plans.add(self.partitions.logs().cached());
        self.note_turn(plans, submitted_at);
        if self.records.is_any_in_flight() {
            self.evict_journal_if_due();
        }
        for plan in plans.iter().filter(|plan| plan.tag.lane == Lane::Append) {
            if let Some(cell) = self.partitions.cell(plan.tag.owner) {
                let has_sync = plan.steps.iter().any(|step| matches!(step, Step::Sync { .. }));
                cell.note_submission(submitted_at, has_sync, &self.stats);
            }
        }
        submitted_at
    }

    /// Wakes the tasks that wait in [`PlanRunner::until_turn_ends`].
    pub(crate) fn notify_turn_ended(&self) {
        self.turn_ended.notify_waiters();
    }

    pub(crate) async fn until_turn_ends(&self) {
        self.turn_ended.notified().await;
    }

    /// Runs `change` on the logs. Wakes the `flusher` if the change has begun a turn, and the
    /// task that writes out the write cache if the cache has got its first unwritten bytes.
    pub(crate) fn in_turn<T>(&self, change: impl FnOnce(&mut Logs) -> T) -> T {
        let mut logs = self.partitions.logs_mut();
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

    /// Like [`Logs::change`], but also works for a partition that was removed from the engine.
    pub fn change<T>(
        &self,
        cell: &PartitionCell,
        change: impl FnOnce(&mut PartitionLog) -> T,
    ) -> T {
        if cell.is_removed() {
            return change(&mut cell.log_mut());
        }
        self.in_turn(|logs| logs.change(cell.number, change))
    }

    /// Removes a partition from the engine. Only its existing handles can still reach it.
    pub(crate) fn forget(&self, cell: &PartitionCell) {
        self.partitions.remove_cell(cell);
        self.sealed_files().forget(cell.number);
        if let Some(log) = self.in_turn(|logs| logs.remove(cell.number)) {
            cell.keep_removed(log);
        }
    }

    /// Waits until no partition has anything staged or in flight, and returns the partitions that
    /// exist then. During the wait for one partition, another may become busy again or be removed.
    pub(crate) async fn all_drained(&self) -> Vec<Rc<PartitionCell>> {
        loop {
            let cells = self.partitions.cells();
            if !cells.iter().any(|cell| cell.is_busy()) {
                return cells;
            }
            for cell in &cells {
                self.drained(cell).await;
            }
        }
    }

    /// Waits until the partition has nothing staged or in flight.
    pub(crate) async fn drained(&self, cell: &Rc<PartitionCell>) {
        while cell.is_busy() {
            // Even an empty change gets the log's staged batches planned in this turn.
            self.change(cell, |_| ());
            cell.until_idle().await;
        }
    }
}
