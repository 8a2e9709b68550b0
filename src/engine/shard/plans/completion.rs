//! Hands finished plans to their logs, and wakes the tasks that have waited for them.

use std::rc::Rc;

use super::PlanRunner;
use crate::disk::{Finished, Lane};
use crate::log::{Completed, Retained};
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::now;
use crate::units::u64_of;

impl PlanRunner {
    /// Hands a finished plan to the task that waits for it, or to the logs if no task does.
    pub(super) fn finish(&self, finished: Finished) {
        let is_journal = self.partitions.logs().is_journal(finished.plan.tag.owner);
        self.pending_writes.borrow_mut().end(&finished.plan, is_journal);
        let unpinned = self.spared.borrow_mut().release(finished.plan.tag);
        for file in unpinned {
            self.close(file);
        }
        self.scheduling.note_completion(&finished);

        let sender = self.awaited_plans.borrow_mut().remove(&finished.plan.tag);
        match sender {
            // The task may have dropped its receiver.
            Some(sender) => drop(sender.send(finished)),
            None => self.complete(finished),
        }
    }

    /// Hands a finished plan to the logs, and wakes the producers and consumers that waited for it.
    pub(crate) fn complete(&self, finished: Finished) {
        let is_journal_plan = self.partitions.logs().is_journal(finished.plan.tag.owner);
        if is_journal_plan {
            self.complete_record(finished);
            return;
        }

        let lane = finished.plan.tag.lane;
        let changed_logs = self.in_turn(|logs| logs.complete(finished, now()));
        for (number, completed) in changed_logs {
            let partition = self.partitions.cell(number).expect("every log has its cell");
            partition.note_completion(&completed, &self.stats);
            if completed.stopped.is_some() {
                self.partitions.note_unsynced(&partition);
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

        let partitions = self.partitions.cells_by_number();
        self.in_turn(|logs| {
            logs.complete_record(finished, now(), |log, high_watermark| {
                let partition = &partitions[&log.number()];
                partition.note_journal_record(log, submitted_at, &self.stats);
                partition.release(log, high_watermark, &self.stats);
            });
        });
        self.log_journal_state_change();
    }

    /// Handles the completion of a housekeeping plan, which may have sealed or replaced segments.
    fn housekeeping_completed(&self, cell: &Rc<PartitionCell>, completed: &Completed) {
        if completed.has_freed {
            self.host.take_back_reserve();
        }
        self.partitions.queue_housekeeping(cell);
        if completed.has_checked {
            cell.notify_loaded();
        }
        if let Some(retained) = completed.retained {
            self.note_retained(cell, retained);
        }
        if let Some((from, to)) = completed.swapped {
            self.sealed_files().forget_range(cell.number, from, to);
        }
        // Readers are often still in a segment that was just sealed, so its `.log` stays open.
        for &segment in &completed.sealed {
            cell.log_mut().drop_indexes(segment);
            self.note_open(cell, segment);
        }
    }

    /// Counts the segments that retention has deleted, and drops them from the loaded segments.
    pub(crate) fn note_retained(&self, cell: &PartitionCell, retained: Retained) {
        self.stats.segments_deleted.add(u64_of(retained.segments));
        self.partitions.note_deletion(cell, retained.offsets);
        if let Some(first_segment) = cell.log().segments().next()
            && retained.segments > 0
        {
            self.sealed_files().forget_before(cell.number, first_segment.base);
        }
    }
}
