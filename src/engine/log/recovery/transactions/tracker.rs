//! Derives a segment's aborted transactions from its batches, and compares its `.txnindex`.
//!
//! An index entry describes the log as it was when the entry's marker was written. If all records
//! of that time still exist, the entry must equal the derived one. If some were removed since, the
//! entry only has to cover the same batches.

use std::collections::{BTreeMap, BTreeSet};

use super::batches::BatchKind;
use crate::format::aborted;
use crate::format::batch::BatchHeader;
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::log::producers::Ended;
use crate::units::{Offset, ProducerEpoch, ProducerId};

/// The transactions that are open at an offset.
#[derive(Clone, Debug, Default)]
pub struct OpenTransactions {
    pub(super) by_producer: BTreeMap<ProducerId, OngoingTransaction>,
    /// Whether no open transaction is missing, and each has its original first offset.
    is_complete: bool,
}

/// A transaction that has records in the partition and no marker yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct OngoingTransaction {
    pub first_offset: Offset,
    pub epoch: ProducerEpoch,
    /// The offset of the transaction's first batch in the current segment.
    first_in_segment: Option<Offset>,
}

/// Follows the transactions through one segment's batches, and checks its `.txnindex` against them.
#[derive(Debug)]
pub struct Tracker {
    pub(super) open: OpenTransactions,
    /// The `.txnindex` entries that are derived from the batches.
    pub(super) aborted: Vec<Ended>,
    /// The offset after the last batch.
    pub(super) next: Offset,
    /// Whether any offset before `next` had no batch.
    pub(super) has_gaps: bool,
    /// The first offsets of the open transactions.
    first_offsets: BTreeSet<Offset>,
    /// The offset of each producer's last marker.
    last_markers: BTreeMap<ProducerId, Offset>,
    /// The `.txnindex` entries that are not yet matched with a marker, by last offset.
    unmatched: BTreeMap<Offset, Ended>,
    /// The segment's base, if the transactions that were open there are known.
    known_base: Option<Offset>,
    /// Whether the `.txnindex` is well-formed, and has agreed with every marker so far.
    is_index_right: bool,
}

impl OpenTransactions {
    /// Reads the open transactions from a `.snapshot`. Returns `None` if the file is damaged.
    pub fn of_snapshot(bytes: &[u8]) -> Option<OpenTransactions> {
        let producers = producer_snapshot::decode(bytes).ok()?;
        Some(OpenTransactions::of_entries(&producers))
    }

    /// Collects the open transactions of these producers.
    pub(super) fn of_entries(producers: &[ProducerEntry]) -> OpenTransactions {
        let mut by_producer = BTreeMap::new();
        for producer in producers {
            let Some(first_offset) = producer.transaction else { continue };
            let transaction =
                OngoingTransaction { first_offset, epoch: producer.epoch, first_in_segment: None };
            by_producer.insert(producer.producer_id, transaction);
        }
        OpenTransactions { by_producer, is_complete: true }
    }

    /// Returns an empty set for an offset before which the log is not read. The set counts as
    /// complete only at offset 0.
    pub fn none_known(offset: Offset) -> OpenTransactions {
        OpenTransactions { by_producer: BTreeMap::new(), is_complete: offset == Offset(0) }
    }

    /// Returns the first offset of the oldest open transaction.
    pub fn first(&self) -> Option<Offset> {
        self.first_offsets().min()
    }

    /// Whether the producer has an open transaction that began before `offset`.
    pub(super) fn began_before(&self, producer_id: ProducerId, offset: Offset) -> bool {
        let transaction = self.by_producer.get(&producer_id);
        transaction.is_some_and(|transaction| transaction.first_offset < offset)
    }

    fn first_offsets(&self) -> impl Iterator<Item = Offset> {
        self.by_producer.values().map(|transaction| transaction.first_offset)
    }
}

impl Tracker {
    /// Starts tracking the segment at `base`. `index` has the contents of its `.txnindex`.
    pub fn new(base: Offset, mut open: OpenTransactions, index: &[u8]) -> Tracker {
        let index_entries = entries(index);
        let are_all_valid = index_entries.len() * aborted::ENTRY_BYTES == index.len();
        let are_ascending = index_entries.is_sorted_by(|a, b| a.last_offset < b.last_offset);

        // Several transactions whose outcome is unknown may share a last offset. Such entries are
        // no evidence of a marker, so they are left out.
        let mut unmatched = BTreeMap::new();
        for same_offset in index_entries.chunk_by(|a, b| a.last_offset == b.last_offset) {
            if let [entry] = same_offset {
                unmatched.insert(entry.last_offset, *entry);
            }
        }

        for transaction in open.by_producer.values_mut() {
            transaction.first_in_segment = None;
        }
        Tracker {
            aborted: Vec::new(),
            next: base,
            has_gaps: false,
            first_offsets: open.first_offsets().collect(),
            last_markers: BTreeMap::new(),
            unmatched,
            known_base: open.is_complete.then_some(base),
            open,
            is_index_right: are_all_valid && are_ascending,
        }
    }

    /// Applies the segment's next batch.
    pub fn take(&mut self, header: &BatchHeader, kind: BatchKind) {
        let Some(base_offset) = header.base() else { return };
        let Some(last_offset) = header.last_offset() else { return };
        self.skip_to(base_offset);
        self.next = last_offset + 1;
        let producer_id = header.producer_id;
        if producer_id <= ProducerId::NONE {
            return;
        }

        if header.is_control() {
            let transaction = self.open.by_producer.get(&producer_id);
            let has_records_in_segment =
                transaction.is_some_and(|transaction| transaction.first_in_segment.is_some());
            // The cleaner drops the index entry when it gives the marker a delete horizon, the time
            // after which the marker may be removed.
            let is_entry_dropped = header.has_delete_horizon() && !has_records_in_segment;
            let expects_entry = kind == BatchKind::Abort && !is_entry_dropped;
            self.end_transaction(producer_id, last_offset, expects_entry);
        } else if header.is_transactional() {
            let new_transaction = OngoingTransaction {
                first_offset: base_offset,
                epoch: header.producer_epoch,
                first_in_segment: None,
            };
            let transaction = self.open.by_producer.entry(producer_id).or_insert(new_transaction);
            transaction.first_in_segment.get_or_insert(base_offset);
            transaction.epoch = header.producer_epoch;
            self.first_offsets.insert(transaction.first_offset);
        }
    }

    /// Ends the segment at `end`, and returns whether its `.txnindex` is right.
    pub fn finish(&mut self, end: Offset) -> bool {
        self.skip_to(end);
        self.is_index_right && self.unmatched.is_empty()
    }

    /// Whether the `.txnindex` is right before the lost offsets `from..to`, and has entries after
    /// them.
    pub(super) fn is_right_across(&self, from: Offset, to: Offset) -> bool {
        let is_right_before = self.is_index_right && self.unmatched.range(..from).next().is_none();
        if !is_right_before {
            return false;
        }
        // If an entry's transaction began before the lost offsets, its producer must have an open
        // transaction. Otherwise the index is wrong.
        let has_unexplained_entry = self.unmatched.range(from..to).any(|(_, entry)| {
            entry.first_offset < from && !self.open.by_producer.contains_key(&entry.producer_id)
        });
        let has_later_entry = self.unmatched.range(to..).next().is_some();
        !has_unexplained_entry && has_later_entry
    }

    /// Returns the `.txnindex` entries after the last batch that was applied.
    pub(super) fn entries_ahead(&self) -> impl Iterator<Item = &Ended> {
        self.unmatched.range(self.next..).map(|(_, entry)| entry)
    }

    /// Whether the `.txnindex` says that an open transaction was aborted between the last batch and
    /// `end`. Compaction cannot explain the missing marker, because it keeps a marker as long as
    /// the transaction's records.
    pub(super) fn lacks_marker(&self, end: Offset) -> bool {
        self.entries_ahead().any(|entry| {
            let Some(transaction) = self.open.by_producer.get(&entry.producer_id) else {
                return false;
            };
            entry.last_offset < end && transaction.first_offset == entry.first_offset
        })
    }

    /// Applies a marker whose batch is lost.
    pub(super) fn take_lost(&mut self, producer_id: ProducerId, offset: Offset, commits: bool) {
        self.skip_to(offset);
        self.next = offset + 1;
        let expects_entry = !commits;
        self.end_transaction(producer_id, offset, expects_entry);
    }

    /// Ends a producer's transaction at a marker, and checks the `.txnindex` at that offset.
    /// `expects_entry` says that the marker is an abort which belongs in the index.
    fn end_transaction(
        &mut self,
        producer_id: ProducerId,
        marker_offset: Offset,
        expects_entry: bool,
    ) {
        let transaction = self.open.by_producer.remove(&producer_id);
        let mut derived_entry = None;
        if let Some(transaction) = transaction {
            self.first_offsets.remove(&transaction.first_offset);
            if expects_entry {
                let oldest_open = self.first_offsets.first().copied();
                derived_entry = Some(Ended {
                    producer_id,
                    first_offset: transaction.first_offset,
                    last_offset: marker_offset,
                    last_stable_offset: oldest_open.unwrap_or(marker_offset + 1),
                });
            }
        }

        let index_entry = self.unmatched.remove(&marker_offset);
        if index_entry != derived_entry {
            // The entry may differ if records have been removed since it was written.
            let may_differ = expects_entry && !self.open.is_complete;
            let is_equivalent = may_differ
                && index_entry.is_some_and(|entry| {
                    entry.producer_id == producer_id && self.covers_same_batches(entry, transaction)
                });
            self.is_index_right &= is_equivalent;
        }

        self.last_markers.insert(producer_id, marker_offset);
        if let Some(entry) = derived_entry {
            self.aborted.push(entry);
        }
    }

    /// Skips a gap up to `offset`. Index entries within the gap are dropped, since no marker can
    /// refute them.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        if offset <= self.next {
            return;
        }
        self.has_gaps = true;
        self.open.is_complete = false;
        while let Some((&last_offset, _)) = self.unmatched.range(self.next..offset).next() {
            self.unmatched.remove(&last_offset);
        }
        self.next = offset;
    }

    /// Whether an index entry aborts exactly the remaining batches of `transaction`, which has just
    /// ended. `transaction` is `None` if none of its records is known.
    fn covers_same_batches(&self, entry: Ended, transaction: Option<OngoingTransaction>) -> bool {
        // The entry must not reach back into the producer's previous transaction.
        let previous_marker = self.last_markers.get(&entry.producer_id);
        if previous_marker.is_some_and(|&marker_offset| entry.first_offset <= marker_offset) {
            return false;
        }

        // The entry must include the transaction's first batch in this segment.
        let first_in_segment = transaction.and_then(|transaction| transaction.first_in_segment);
        if first_in_segment.unwrap_or(entry.last_offset) < entry.first_offset {
            return false;
        }

        // If the transactions at the segment's base are known, an earlier start must match exactly.
        let begins_before_base = self.known_base.is_some_and(|base| entry.first_offset < base);
        let first_offset = transaction.map(|transaction| transaction.first_offset);
        if begins_before_base && first_offset != Some(entry.first_offset) {
            return false;
        }

        // The last stable offset must not lie after a batch of a transaction that is still open.
        let still_open = self.open.by_producer.values();
        let first_open_batch = still_open.filter_map(|other| other.first_in_segment).min();
        entry.last_stable_offset <= first_open_batch.unwrap_or(entry.last_offset + 1)
    }
}

/// Decodes the entries of a `.txnindex`, skipping invalid ones.
pub(super) fn entries(index: &[u8]) -> Vec<Ended> {
    aborted::whole_entries(index)
        .filter(|entry| entry.version == aborted::VERSION)
        .filter_map(|entry| Ended::of_entry(&entry))
        .collect()
}
