//! Which transaction indexes are confirmed.
//!
//! A start reads those of the sealed segments on trust. They have no checksum, and a missing one
//! looks like a segment without aborts. So each is confirmed against its `.log` before a reader of
//! committed records or the cleaner depends on it. What this process writes needs no confirmation.

use std::collections::BTreeMap;

use super::corrupt_ranges::Boundary;
use super::mismatches::Mismatch;
use super::partition::PartitionLog;
use super::producers::Ended;
use super::recovery::{Confirmation, OpenError, OpenTransactions, TxnIndexCheck};
use super::retention::SegmentInfo;
use super::segment::SealedSegment;
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{Offset, Position};

/// What a log knows of them.
#[derive(Clone, Debug, Default)]
pub(super) struct TxnIndexes {
    /// The segments from here on need no confirmation.
    own_from: Offset,
    /// The confirmed segments before it, with the transactions that go on after each.
    confirmed: BTreeMap<Offset, OpenTransactions>,
}

impl TxnIndexes {
    /// For a log that was opened with this active segment.
    pub fn new(active: Offset) -> TxnIndexes {
        TxnIndexes { own_from: active, confirmed: BTreeMap::new() }
    }
}

impl PartitionLog {
    /// The next segment to confirm before committed records of `segment` are read: that one, and
    /// those after it until all of its transactions have ended.
    pub fn unconfirmed_for(&self, segment: Offset) -> Option<Offset> {
        let end = self.inherited_from(segment).next()?.next_base;
        for later in self.inherited_from(segment) {
            let Some(open) = self.txn_indexes.confirmed.get(&later.base) else {
                return Some(later.base);
            };
            if open.first().is_none_or(|first| end <= first) {
                break;
            }
        }
        None
    }

    /// The sealed segment after this one, if the log was opened with it.
    pub fn inherited_after(&self, segment: Offset) -> Option<Offset> {
        self.inherited_from(segment + 1).next().map(|it| it.base)
    }

    /// The first segment from `base` on that is not confirmed.
    pub fn first_unconfirmed(&self, base: Offset) -> Option<Offset> {
        let mut bases = self.inherited_from(base).map(|it| it.base);
        bases.find(|it| !self.txn_indexes.confirmed.contains_key(it))
    }

    /// [`PartitionLog::aborted`] for a range of one segment, without unconfirmed entries: they may
    /// claim any first offset.
    pub fn confirmed_aborted(&self, segment: Offset, from: Offset, to: Offset) -> Vec<Ended> {
        let mut aborted = self.aborted(from, to).peekable();
        let unconfirmed = aborted.peek().and_then(|_| self.first_unconfirmed(segment));
        aborted
            .take_while(|it| unconfirmed.is_none_or(|end| it.last_offset < end))
            .copied()
            .collect()
    }

    /// The work that confirms a segment whose file is at rest.
    pub fn txn_index_check(&self, segment: Offset) -> Option<TxnIndexCheck> {
        let info = self.resting_segment(segment).filter(|it| it.base == segment)?;
        let end = Boundary { at: Position(info.size.0), offset: info.next_base };
        let previous = self.sealed.partition_point(|it| it.base < segment).checked_sub(1);
        let open = previous.and_then(|it| self.txn_indexes.confirmed.get(&self.sealed[it].base));
        Some(TxnIndexCheck {
            directory: self.directory.clone(),
            segment,
            end,
            open: open.cloned(),
            is_compacted: self.is_or_was_compacted(),
        })
    }

    /// Takes what the `.log` of a sealed segment says in place of what its index said.
    pub fn confirm_txn_index(&mut self, segment: Offset, found: Confirmation) {
        let Some(end) = self.inherited_from(segment).next().map(|it| it.next_base) else { return };
        if self.txn_indexes.confirmed.insert(segment, found.open).is_some() {
            return;
        }
        let log_start = self.cursors.log_start;
        let place = |offset| self.aborted.partition_point(|it| it.last_offset < offset);
        let listed = place(segment)..place(end);
        self.aborted
            .splice(listed, found.aborted.into_iter().filter(|it| log_start <= it.last_offset));
        if self.first_unconfirmed(Offset(0)).is_none() {
            // The cleaner may give segments other bounds from now on.
            self.txn_indexes = TxnIndexes::default();
        }
    }

    /// Tells of a `.txnindex` that was wrong, and of the try to write it anew.
    pub fn note_txn_index(&mut self, segment: Offset, rewritten: Result<(), OpenError>) {
        let outcome = match &rewritten {
            Ok(()) => "is rebuilt".to_owned(),
            Err(error) => format!("is not used; it can't be rebuilt: {error}"),
        };
        if let Some(sealed) = self.sealed.iter_mut().find(|it| it.base == segment) {
            sealed.extras.txn_index |= rewritten.is_ok();
        }
        self.note_mismatch(Mismatch {
            file: SegmentFile::new(segment, FileKind::TxnIndex).to_string(),
            finding: format!("disagreed with the transaction markers in the log, and {outcome}"),
        });
    }

    /// After a resume: keeps the confirmations if the sealed segments are the same. The entries
    /// come along, because a full disk may have kept a wrong file from being rewritten.
    pub(super) fn inherit_txn_indexes(&mut self, before: &PartitionLog) {
        let bounds = |it: SegmentInfo| (it.base, it.next_base, it.size);
        let count = self.sealed.len();
        let active = self.active.base;
        let new = self.segments().take(count);
        let old = before.segments().take(count);
        if !new.map(bounds).eq(old.map(bounds)) {
            return;
        }
        let sealed = self.aborted.partition_point(|it| it.last_offset < active);
        let known = before.aborted.iter().copied().take_while(|it| it.last_offset < active);
        self.aborted.splice(..sealed, known);
        self.txn_indexes = before.txn_indexes.clone();
        self.txn_indexes.own_from = self.txn_indexes.own_from.min(active);
        self.txn_indexes.confirmed.retain(|base, _| *base < active);
    }

    /// The sealed segments from `base` on that the log was opened with.
    fn inherited_from(&self, base: Offset) -> impl Iterator<Item = &SealedSegment> {
        let later = self.sealed.range(self.sealed.partition_point(|it| it.base < base)..);
        later.take_while(|it| it.base < self.txn_indexes.own_from)
    }
}
