//! Derives a segment's aborted transactions from its batches, and compares its `.txnindex`.
//!
//! An entry describes the log at the time of its marker. If all those records still exist, the
//! entry must equal the derived one. If some were removed since, it only has to cover the same
//! batches.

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
    pub(super) by_producer: BTreeMap<ProducerId, Begun>,
    /// Whether no open transaction is missing, and each has its original first offset.
    is_complete: bool,
}

/// An open transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Begun {
    pub first: Offset,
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
    pub(super) has_gaps: bool,
    /// The first offsets of the open transactions.
    firsts: BTreeSet<Offset>,
    /// Each producer's last marker.
    markers: BTreeMap<ProducerId, Offset>,
    /// The `.txnindex` entries that are not yet matched with a marker, by last offset.
    listed: BTreeMap<Offset, Ended>,
    /// The segment's base, if the transactions that were open there are known.
    known_base: Option<Offset>,
    is_right: bool,
}

impl OpenTransactions {
    /// Reads the open transactions from a `.snapshot`. Returns `None` if it is damaged.
    pub fn of_snapshot(bytes: &[u8]) -> Option<OpenTransactions> {
        Some(OpenTransactions::of_entries(&producer_snapshot::decode(bytes).ok()?))
    }

    /// Collects the open transactions of these producers.
    pub(super) fn of_entries(producers: &[ProducerEntry]) -> OpenTransactions {
        let open = producers.iter().filter_map(|it| {
            let begun = Begun { first: it.transaction?, epoch: it.epoch, first_in_segment: None };
            Some((it.producer_id, begun))
        });
        OpenTransactions { by_producer: open.collect(), is_complete: true }
    }

    /// Returns an empty set for an offset before which the log is not read. The set counts as
    /// complete only at offset 0.
    pub fn none_known(at: Offset) -> OpenTransactions {
        OpenTransactions { by_producer: BTreeMap::new(), is_complete: at == Offset(0) }
    }

    /// Returns the first offset of the oldest open transaction.
    pub fn first(&self) -> Option<Offset> {
        self.by_producer.values().map(|it| it.first).min()
    }
}

impl Tracker {
    /// Starts tracking the segment at `base`. `index` has the contents of its `.txnindex`.
    pub fn new(base: Offset, mut open: OpenTransactions, index: &[u8]) -> Tracker {
        let listed = entries(index);
        let is_right = listed.len() * aborted::ENTRY_BYTES == index.len()
            && listed.is_sorted_by(|a, b| a.last_offset < b.last_offset);
        // Several transactions in doubt may share an offset. Such entries are no evidence of a
        // marker.
        let alone =
            listed.chunk_by(|a, b| a.last_offset == b.last_offset).filter(|it| it.len() == 1);
        open.by_producer.values_mut().for_each(|it| it.first_in_segment = None);
        Tracker {
            aborted: Vec::new(),
            next: base,
            has_gaps: false,
            firsts: open.by_producer.values().map(|it| it.first).collect(),
            markers: BTreeMap::new(),
            listed: alone.map(|it| (it[0].last_offset, it[0])).collect(),
            known_base: open.is_complete.then_some(base),
            open,
            is_right,
        }
    }

    /// Applies the segment's next batch.
    pub fn take(&mut self, header: &BatchHeader, kind: BatchKind) {
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return };
        self.skip_to(first);
        self.next = last + 1;
        let producer = header.producer_id;
        if producer <= ProducerId::NONE {
            return;
        }
        if header.is_control() {
            // The cleaner drops the entry when it gives the marker a delete horizon.
            let has_records =
                self.open.by_producer.get(&producer).and_then(|it| it.first_in_segment);
            let has_entry = !header.has_delete_horizon() || has_records.is_some();
            self.end(producer, last, kind == BatchKind::Abort && has_entry);
        } else if header.is_transactional() {
            let new = Begun { first, epoch: header.producer_epoch, first_in_segment: None };
            let begun = self.open.by_producer.entry(producer).or_insert(new);
            begun.first_in_segment.get_or_insert(first);
            begun.epoch = header.producer_epoch;
            self.firsts.insert(begun.first);
        }
    }

    /// Ends the segment at `end`, and returns whether its `.txnindex` is right.
    pub fn finish(&mut self, end: Offset) -> bool {
        self.skip_to(end);
        self.is_right && self.listed.is_empty()
    }

    /// Whether the `.txnindex` is right before the hole `from..to`, and has entries after it.
    pub(super) fn is_right_across(&self, from: Offset, to: Offset) -> bool {
        let is_unexplained = |it: &Ended| {
            it.first_offset < from && !self.open.by_producer.contains_key(&it.producer_id)
        };
        self.is_right
            && self.listed.range(..from).next().is_none()
            && !self.listed.range(from..to).any(|(_, it)| is_unexplained(it))
            && self.listed.range(to..).next().is_some()
    }

    /// Returns the `.txnindex` entries after the last batch that was applied.
    pub(super) fn listed(&self) -> impl Iterator<Item = &Ended> {
        self.listed.range(self.next..).map(|(_, it)| it)
    }

    /// Whether the `.txnindex` has an open transaction aborted between the last batch and `end`.
    /// Compaction cannot explain that, because it keeps a marker as long as its records.
    pub(super) fn lacks_marker(&self, end: Offset) -> bool {
        self.listed().any(|it| {
            let begun = self.open.by_producer.get(&it.producer_id);
            it.last_offset < end && begun.is_some_and(|begun| begun.first == it.first_offset)
        })
    }

    /// Applies a marker whose batch is lost.
    pub(super) fn take_lost(&mut self, producer_id: ProducerId, offset: Offset, commits: bool) {
        self.skip_to(offset);
        self.next = offset + 1;
        self.end(producer_id, offset, !commits);
    }

    fn end(&mut self, producer_id: ProducerId, marker: Offset, is_aborted: bool) {
        let begun = self.open.by_producer.remove(&producer_id);
        if let Some(begun) = begun {
            self.firsts.remove(&begun.first);
        }
        let derived = begun.filter(|_| is_aborted).map(|it| Ended {
            producer_id,
            first_offset: it.first,
            last_offset: marker,
            last_stable_offset: self.firsts.first().copied().unwrap_or(marker + 1),
        });
        let is_right = match self.listed.remove(&marker) {
            listed if listed == derived => true,
            Some(listed) if is_aborted && !self.open.is_complete => {
                listed.producer_id == producer_id && self.covers_the_same(listed, begun)
            }
            Some(_) | None => false,
        };
        self.is_right &= is_right;
        self.markers.insert(producer_id, marker);
        self.aborted.extend(derived);
    }

    /// Skips a gap up to `offset`. Entries within the gap are dropped, since no marker can refute
    /// them.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        if offset <= self.next {
            return;
        }
        self.has_gaps = true;
        self.open.is_complete = false;
        while let Some((&last, _)) = self.listed.range(self.next..offset).next() {
            self.listed.remove(&last);
        }
        self.next = offset;
    }

    fn covers_the_same(&self, listed: Ended, begun: Option<Begun>) -> bool {
        let Ended { producer_id, first_offset, last_offset, last_stable_offset } = listed;
        let others = self.open.by_producer.values().filter_map(|it| it.first_in_segment);
        let is_before_base = self.known_base.is_some_and(|base| first_offset < base);
        self.markers.get(&producer_id).is_none_or(|previous| *previous < first_offset)
            && first_offset <= begun.and_then(|it| it.first_in_segment).unwrap_or(last_offset)
            && (!is_before_base || begun.is_some_and(|it| it.first == first_offset))
            && last_stable_offset <= others.min().unwrap_or(last_offset + 1)
    }
}

/// Decodes the entries of a `.txnindex`, skipping invalid ones.
pub(super) fn entries(index: &[u8]) -> Vec<Ended> {
    let known = aborted::whole_entries(index).filter(|it| it.version == aborted::VERSION);
    known.filter_map(|it| Ended::of_entry(&it)).collect()
}
