//! Corrects a producer snapshot that is older than a compaction.
//!
//! A compacted segment keeps the snapshot at its base offset. That snapshot lists each transaction
//! that was open when the segment began. The cleaner may since have removed such a transaction's
//! records and then its marker, so no replay of the log would end the transaction. Apache Kafka
//! reopens it.

use std::collections::BTreeSet;

use super::producers::ProducerRebuild;
use super::report::OpenError;
use crate::format::producer_snapshot::ProducerEntry;
use crate::log::producers::Producers;
use crate::units::Offset;

impl ProducerRebuild<'_, '_> {
    /// Removes each open transaction from a snapshot's `entries` if the log no longer has a batch
    /// of that transaction before `snapshot_offset`.
    pub(super) fn forget_compacted_transactions(
        &mut self,
        snapshot_offset: Offset,
        entries: &mut [ProducerEntry],
    ) -> Result<(), OpenError> {
        // The active segment has all its markers, and a durable point has a newer state.
        let is_sealed = self.spans.last().is_some_and(|active| snapshot_offset < active.base);
        if !self.is_compacted() || !is_sealed || self.validated.is_some() {
            return Ok(());
        }
        let Some(oldest_start) = entries.iter().filter_map(|entry| entry.transaction).min() else {
            return Ok(());
        };

        // Find the transactions that are open according to the batches. The report does not count
        // this replay.
        let mut replayed = Producers::default();
        let reported_count = self.report.replayed;
        for span in self.spans {
            if oldest_start < span.end && span.base < snapshot_offset {
                self.replay_segment(*span, oldest_start.max(span.base), &mut replayed)?;
            }
        }
        self.report.replayed = reported_count;
        let producers_in_transaction: BTreeSet<_> = replayed
            .entries()
            .into_iter()
            .filter(|entry| entry.transaction.is_some())
            .map(|entry| entry.producer_id.0)
            .collect();

        // A transaction that has no record left hides nothing. The replay opens it again if it has
        // records after the snapshot.
        let are_all_deleted = snapshot_offset <= self.log_start && !self.is_tiered;
        for entry in entries {
            // Otherwise a transaction that began before the log start stays, because retention also
            // removes the batches of a transaction that is still open.
            let begins_in_log = entry.transaction.is_some_and(|first| self.log_start <= first);
            let has_batches = producers_in_transaction.contains(&entry.producer_id.0);
            if are_all_deleted || (begins_in_log && !has_batches) {
                entry.transaction = None;
            }
        }
        Ok(())
    }
}
