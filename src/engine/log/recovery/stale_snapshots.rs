//! Corrects a producer snapshot that is older than a compaction.
//!
//! A cleaned segment keeps the snapshot at its base, with each transaction that was open at that
//! roll. The cleaner may since have removed the transaction's records and then its marker, so no
//! replay would end it. Apache Kafka reopens such a transaction.

use std::collections::BTreeSet;

use super::producers::{Rebuild, replay};
use super::report::OpenError;
use crate::format::producer_snapshot::ProducerEntry;
use crate::log::producers::Producers;
use crate::units::Offset;

impl Rebuild<'_, '_> {
    /// Removes the transactions that have no batch before the snapshot at offset `at` any more.
    pub(super) fn forget_cleaned(
        &mut self,
        at: Offset,
        entries: &mut [ProducerEntry],
    ) -> Result<(), OpenError> {
        // The active segment has all its markers, and a durable point has a newer state.
        let is_sealed = self.spans.last().is_some_and(|active| at < active.base);
        let is_compacted = self.config.cleanup_policy.compact || self.first_dirty.is_some();
        if !(is_compacted && is_sealed && self.proven.is_none()) {
            return Ok(());
        }
        let Some(from) = entries.iter().filter_map(|it| it.transaction).min() else {
            return Ok(());
        };
        let mut found = Producers::default();
        let replayed = self.report.replayed;
        for span in self.spans.iter().filter(|it| from < it.end && it.base < at) {
            replay(self, *span, from.max(span.base), &mut found)?;
        }
        self.report.replayed = replayed;
        let open = found.entries().into_iter().filter(|it| it.transaction.is_some());
        let open = BTreeSet::from_iter(open.map(|it| it.producer_id.0));
        for entry in entries.iter_mut().filter(|it| !open.contains(&it.producer_id.0)) {
            // Retention also removes the batches of a transaction that is still open.
            entry.transaction.take_if(|first| self.log_start <= *first);
        }
        Ok(())
    }
}
