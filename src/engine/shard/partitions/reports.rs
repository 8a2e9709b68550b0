//! Tells the host and the operator of the records that a partition has deleted or may have lost.

use std::sync::Arc;

use super::cell::PartitionCell;
use crate::shard::core::Core;
use crate::shard::directory::{Tally, Unsynced};
use crate::shard::runtime::clock::now;

impl Core {
    /// Tells the host of the offsets that a log's start has passed since the last call.
    pub(crate) fn report_log_start(&self, cell: &PartitionCell) {
        let log_start = cell.log().cursors().log_start;
        let reported = cell.reported_start.replace(log_start);
        let name = cell.log().name();
        if reported < log_start
            && let Some(name) = name
            && let Some(note_deletion) = &self.hooks.borrow().note_deletion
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
            // The records may still be on the device, so no offset counts as lost.
            let tally = Tally {
                losses: 1,
                offsets: 0,
                newest_seconds: crate::shard::directory::losses::seconds(now()),
            };
            tally.count(&self.stats);
            self.reporter.run(move || unsynced.report());
        }
    }
}
