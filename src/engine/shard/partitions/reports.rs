//! Tells the host and the operator of the records that a partition has deleted or may have lost.

use std::cell::RefMut;
use std::sync::Arc;

use super::Partitions;
use super::cell::PartitionCell;
use super::retention_log::RetentionLog;
use crate::shard::directory::Unsynced;

impl Partitions {
    /// Tells the host of the offsets that a log's start has passed since the last call.
    pub(crate) fn report_log_start(&self, cell: &PartitionCell) {
        let log_start = cell.log().cursors().log_start;
        let reported = cell.reported_start.replace(log_start);
        let name = cell.log().name();
        if reported < log_start
            && let Some(name) = name
            && let Some(note_deletion) = &self.host.hooks().note_deletion
        {
            note_deletion(name, reported..log_start);
        }
    }

    /// If a failed sync has stopped the log, reports the records that may be lost. Only the first
    /// such call for a log has an effect.
    pub(crate) fn note_unsynced(&self, cell: &PartitionCell) {
        let Some(unsynced) = Unsynced::of(&cell.log()) else { return };
        let unsynced = Arc::new(unsynced);
        let is_first_call = cell.unsynced.set(unsynced.clone()).is_ok();
        if is_first_call {
            Unsynced::tally().count(&self.stats);
            self.host.reporter().run(move || unsynced.report());
        }
    }

    /// Reports that retention has advanced a log's start by so many offsets.
    pub(crate) fn note_deletion(&self, cell: &PartitionCell, offsets: u64) {
        self.retention_log().note(cell, offsets);
        self.report_log_start(cell);
    }

    /// The deletions by retention that have not been logged yet.
    pub(crate) fn retention_log(&self) -> RefMut<'_, RetentionLog> {
        self.retention_log.borrow_mut()
    }
}
