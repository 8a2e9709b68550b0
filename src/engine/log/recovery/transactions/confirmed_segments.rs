//! Tracks which transaction indexes are *confirmed*, that is, checked against their `.log`.
//!
//! A start reads the `.txnindex` files of the sealed segments without checking them. They have no
//! checksum, and a missing file looks like a segment without aborts. So each file is confirmed
//! before a reader of committed records or the cleaner depends on it. Only *inherited* segments,
//! which were sealed when the log was opened, need that. The files that this process writes do not.

use std::collections::BTreeMap;

use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::PartitionLog;
use crate::log::producers::Ended;
use crate::log::recovery::{Confirmation, OpenError, OpenTransactions, TxnIndexCheck};
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::mismatches::Mismatch;
use crate::log::segments::segment::SealedSegment;
use crate::units::{Offset, Position};

/// The progress of confirming one log's transaction indexes.
#[derive(Clone, Debug, Default)]
pub(in crate::log) struct TxnIndexes {
    /// The end of the inherited segments. The segments from this offset on need no confirmation.
    inherited_end: Offset,
    /// The confirmed segments by base offset, with the transactions that are open at their ends.
    confirmed: BTreeMap<Offset, OpenTransactions>,
}

impl TxnIndexes {
    /// Returns the state of a log that was just opened with its active segment at `active_base`.
    pub fn new(active_base: Offset) -> TxnIndexes {
        TxnIndexes { inherited_end: active_base, confirmed: BTreeMap::new() }
    }
}

impl PartitionLog {
    /// Returns the next segment to confirm before committed records of `segment` are read. Such a
    /// read needs `segment` itself, and the later segments until all its transactions have ended.
    pub fn unconfirmed_for(&self, segment: Offset) -> Option<Offset> {
        let segment_end = self.inherited_from(segment).next()?.next_base;
        for sealed in self.inherited_from(segment) {
            let Some(still_open) = self.txn_indexes.confirmed.get(&sealed.base) else {
                return Some(sealed.base);
            };
            let have_all_ended = still_open.first().is_none_or(|oldest| segment_end <= oldest);
            if have_all_ended {
                break;
            }
        }
        None
    }

    /// Returns the sealed segment after `segment`, if the log was opened with that later segment.
    pub fn inherited_after(&self, segment: Offset) -> Option<Offset> {
        self.inherited_from(segment + 1).next().map(|sealed| sealed.base)
    }

    /// Returns the first segment from `base` on that is not confirmed.
    pub fn first_unconfirmed(&self, base: Offset) -> Option<Offset> {
        self.inherited_from(base)
            .find(|sealed| !self.txn_indexes.confirmed.contains_key(&sealed.base))
            .map(|sealed| sealed.base)
    }

    /// Returns [`PartitionLog::aborted`] for a range within one segment. Unconfirmed entries are
    /// left out, because a damaged entry may claim any first offset.
    pub fn confirmed_aborted(&self, segment: Offset, from: Offset, to: Offset) -> Vec<Ended> {
        let mut aborted = self.aborted(from, to).peekable();
        if aborted.peek().is_none() {
            return Vec::new();
        }
        let confirmed_end = self.first_unconfirmed(segment);
        aborted
            .take_while(|entry| confirmed_end.is_none_or(|end| entry.last_offset < end))
            .copied()
            .collect()
    }

    /// Returns the check that confirms a segment, or `None` unless the segment's file is at rest
    /// (see [`PartitionLog::resting_segment`]).
    pub fn txn_index_check(&self, segment: Offset) -> Option<TxnIndexCheck> {
        let info = self.resting_segment(segment)?;
        if info.base != segment {
            return None;
        }
        // If the previous segment is confirmed, the transactions at this one's start are known.
        let earlier_count = self.sealed.partition_point(|sealed| sealed.base < segment);
        let previous = earlier_count.checked_sub(1).map(|number| &self.sealed[number]);
        let open = previous.and_then(|previous| self.txn_indexes.confirmed.get(&previous.base));
        Some(TxnIndexCheck {
            directory: self.directory.clone(),
            segment,
            end: Boundary { at: Position(info.size.0), offset: info.next_base },
            open: open.cloned(),
            is_compacted: self.is_or_was_compacted(),
        })
    }

    /// Replaces the aborted transactions from a sealed segment's index with those from its `.log`.
    pub fn confirm_txn_index(&mut self, segment: Offset, confirmation: Confirmation) {
        let Some(sealed) = self.inherited_from(segment).next() else { return };
        let segment_end = sealed.next_base;
        let earlier_confirmation = self.txn_indexes.confirmed.insert(segment, confirmation.open);
        if earlier_confirmation.is_some() {
            return;
        }

        let log_start = self.cursors().log_start;
        let old_entries =
            self.count_aborted_before(segment)..self.count_aborted_before(segment_end);
        let new_entries =
            confirmation.aborted.into_iter().filter(|entry| log_start <= entry.last_offset);
        self.aborted.splice(old_entries, new_entries);

        if self.first_unconfirmed(Offset(0)).is_none() {
            // The state is dropped, because the cleaner may give segments other bounds from now on.
            self.txn_indexes = TxnIndexes::default();
        }
    }

    /// Reports a `.txnindex` that was wrong, with the result of the attempt to rewrite it.
    pub fn note_txn_index(&mut self, segment: Offset, rewritten: Result<(), OpenError>) {
        let outcome = match &rewritten {
            Ok(()) => "is rebuilt".to_owned(),
            Err(error) => format!("is not used; it can't be rebuilt: {error}"),
        };
        if let Some(sealed) = self.sealed.iter_mut().find(|sealed| sealed.base == segment) {
            sealed.extras.txn_index |= rewritten.is_ok();
        }
        self.note_mismatch(Mismatch {
            file: SegmentFile::new(segment, FileKind::TxnIndex).to_string(),
            finding: format!("disagreed with the transaction markers in the log, and {outcome}"),
        });
    }

    /// Takes over the confirmations of `old_log`, which this log replaces after a resume, if both
    /// have the same sealed segments. The aborted transactions are taken over too, because a full
    /// disk may have kept a wrong file from being rewritten.
    pub(in crate::log::recovery) fn inherit_txn_indexes(&mut self, old_log: &PartitionLog) {
        let bounds = |segment: SegmentInfo| (segment.base, segment.next_base, segment.size);
        let sealed_count = self.sealed.len();
        let new_bounds = self.segments().take(sealed_count).map(bounds);
        let old_bounds = old_log.segments().take(sealed_count).map(bounds);
        if !new_bounds.eq(old_bounds) {
            return;
        }

        let active_base = self.active.base;
        let replaced_count = self.count_aborted_before(active_base);
        let old_entries =
            old_log.aborted.iter().copied().take_while(|entry| entry.last_offset < active_base);
        self.aborted.splice(..replaced_count, old_entries);

        self.txn_indexes = old_log.txn_indexes.clone();
        self.txn_indexes.inherited_end = self.txn_indexes.inherited_end.min(active_base);
        self.txn_indexes.confirmed.retain(|&base, _| base < active_base);
    }

    /// Counts the aborted transactions whose markers lie before `offset`.
    fn count_aborted_before(&self, offset: Offset) -> usize {
        self.aborted.partition_point(|entry| entry.last_offset < offset)
    }

    /// Returns the sealed segments from `base` on that the log was opened with.
    fn inherited_from(&self, base: Offset) -> impl Iterator<Item = &SealedSegment> {
        let first = self.sealed.partition_point(|sealed| sealed.base < base);
        self.sealed.range(first..).take_while(|sealed| sealed.base < self.txn_indexes.inherited_end)
    }
}
