//! Tracks transactions during a cleaning pass (Kafka's `CleanedTransactionMetadata`), to tell which
//! records were aborted and which markers are no longer needed.
//!
//! A *marker* is the control batch that commits or aborts a transaction. It is needed as long as
//! the log has a batch of that transaction.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::batch::BatchHeader;
use crate::format::control;
use crate::format::record::{RecordError, RecordsIter};
use crate::log::producers::Ended;
use crate::units::{Offset, ProducerId};

/// The transactions at the current point of a pass, which must report its batches in offset order.
#[derive(Debug, Default)]
pub struct CleanedTransactions {
    /// The aborted transactions that begin later in the log, ordered by their first offsets.
    upcoming_aborted: BTreeMap<(Offset, ProducerId), Ended>,
    ongoing_aborted: BTreeMap<ProducerId, OngoingAborted>,
    ongoing_committed: BTreeSet<ProducerId>,
}

/// An aborted transaction whose first offset the pass has reached, but not yet its marker.
#[derive(Clone, Copy, Debug)]
struct OngoingAborted {
    transaction: Ended,
    /// Whether this pass has read a batch of the transaction.
    has_batches: bool,
}

/// Whether a marker is still needed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerStatus {
    /// No batch of the transaction is left, or an earlier round has removed the marker's record.
    Discardable,
    /// The marker commits batches that are still there, or is a control batch of another kind.
    Needed,
    /// The marker aborts batches that are still there. The cleaned `.txnindex` must list this
    /// transaction.
    NeededWithIndexEntry(Ended),
}

impl CleanedTransactions {
    /// Adds the aborted transactions of a segment, from its `.txnindex`.
    pub fn add(&mut self, aborted: impl Iterator<Item = Ended>) {
        for transaction in aborted {
            let key = (transaction.first_offset, transaction.producer_id);
            self.upcoming_aborted.insert(key, transaction);
        }
    }

    /// Observes a batch of data records. Returns whether it belongs to an aborted transaction.
    pub fn on_data_batch(
        &mut self,
        producer_id: ProducerId,
        last_offset: Offset,
        is_transactional: bool,
    ) -> bool {
        self.advance_to(last_offset);
        if !is_transactional {
            return false;
        }
        match self.ongoing_aborted.get_mut(&producer_id) {
            Some(ongoing) => {
                ongoing.has_batches = true;
                true
            }
            None => {
                self.ongoing_committed.insert(producer_id);
                false
            }
        }
    }

    /// Observes a control batch, whose decompressed records are `payload`.
    ///
    /// # Errors
    /// The batch's record is malformed.
    pub fn on_control_batch(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        last_offset: Offset,
    ) -> Result<MarkerStatus, RecordError> {
        self.advance_to(last_offset);
        let Some(record) = RecordsIter::new(header, payload).next() else {
            return Ok(MarkerStatus::Discardable);
        };
        let status = match control::kind(record?.key) {
            Ok(control::ABORT) => self.on_abort_marker(header.producer_id, last_offset),
            Ok(control::COMMIT) => self.on_commit_marker(header.producer_id, last_offset),
            _ => MarkerStatus::Needed,
        };
        Ok(status)
    }

    fn on_abort_marker(&mut self, producer_id: ProducerId, offset: Offset) -> MarkerStatus {
        self.advance_to(offset);
        match self.ongoing_aborted.remove(&producer_id) {
            Some(ongoing) if ongoing.has_batches => {
                MarkerStatus::NeededWithIndexEntry(ongoing.transaction)
            }
            _ => MarkerStatus::Discardable,
        }
    }

    fn on_commit_marker(&mut self, producer_id: ProducerId, offset: Offset) -> MarkerStatus {
        self.advance_to(offset);
        let has_batches = self.ongoing_committed.remove(&producer_id);
        if has_batches { MarkerStatus::Needed } else { MarkerStatus::Discardable }
    }

    /// Counts the aborted transactions that begin at or before `offset` as ongoing.
    fn advance_to(&mut self, offset: Offset) {
        while let Some(earliest) = self.upcoming_aborted.first_entry()
            && earliest.get().first_offset <= offset
        {
            let transaction = earliest.remove();
            let ongoing = OngoingAborted { transaction, has_batches: false };
            self.ongoing_aborted.entry(transaction.producer_id).or_insert(ongoing);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ProducerId = ProducerId(7);

    fn aborted(first: u64, last: u64) -> Ended {
        Ended {
            producer_id: ID,
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(last + 1),
        }
    }

    #[test]
    fn a_marker_stays_as_long_as_its_records_were_there() {
        let mut transactions = CleanedTransactions::default();
        transactions.add([aborted(3, 5), aborted(8, 9)].into_iter());
        assert!(!transactions.on_data_batch(ID, Offset(2), true), "an earlier, committed one");
        let status = transactions.on_commit_marker(ID, Offset(2));
        assert_eq!(status, MarkerStatus::Needed, "its records were seen");

        assert!(transactions.on_data_batch(ID, Offset(4), true));
        let status = transactions.on_abort_marker(ID, Offset(5));
        assert_eq!(status, MarkerStatus::NeededWithIndexEntry(aborted(3, 5)));
        assert!(!transactions.on_data_batch(ProducerId(1), Offset(6), false));

        // Only the marker is left of the second aborted transaction.
        assert_eq!(transactions.on_abort_marker(ID, Offset(9)), MarkerStatus::Discardable);
        let status = transactions.on_commit_marker(ID, Offset(10));
        assert_eq!(status, MarkerStatus::Discardable, "nothing of it was seen");
    }
}
