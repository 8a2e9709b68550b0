//! Tracks the records that share groups have given up on a shard: their counts, and the offsets
//! that the server's log has yet to name. Without a dead-letter topic, those log lines are the only
//! way to find a lost job.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use tokio::sync::Notify;

use crate::coordinator::share::{GivenUp, GivenUpCause, RangeMap, ShareKey};
use crate::units::Offset;

/// The most ranges of offsets that wait to be logged. Further records are only counted.
const UNLOGGED_RANGES_MAX: usize = 10_000;
/// The most ranges of offsets in one line of the log.
const RANGES_PER_LINE_MAX: usize = 200;
/// The most groups that have counts of their own. The others are counted under the empty name.
const COUNTED_GROUPS_MAX: usize = 4_000;
/// The most share-partitions that have counts of their own.
const COUNTED_PARTITIONS_MAX: usize = 10_000;
/// A long group id counts as one more group for each multiple of this size.
const GROUP_BYTES_PER_PLACE: usize = 256;

/// The numbers of records that a group has given up.
#[derive(Clone, Copy, Default)]
pub struct GivenUpCounts {
    /// The records whose last delivery attempt has failed.
    pub delivery_limit: u64,
    /// The records that retention or DeleteRecords has removed.
    pub deleted: u64,
}

/// The share-partition and the cause that the offsets of one log line have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub key: ShareKey,
    pub cause: GivenUpCause,
}

/// The content of one line of the log.
pub(crate) enum Line {
    Offsets(Subject, Vec<Range<Offset>>),
    /// The number of records whose offsets were not kept, because too many ranges were waiting.
    Unnamed(u64),
}

/// One shard's record of what share groups have given up.
#[derive(Default)]
pub(crate) struct GivenUpRecords {
    /// Wakes the task that writes the lines.
    pub added: Notify,
    counts: RefCell<BTreeMap<Arc<str>, GivenUpCounts>>,
    /// The part of [`COUNTED_GROUPS_MAX`] that is used.
    counted_places: Cell<usize>,
    /// The records at the delivery limit, for the partitions of the groups in `counts`.
    exhausted: RefCell<BTreeMap<ShareKey, u64>>,
    unlogged: RefCell<BTreeMap<Subject, RangeMap<()>>>,
    unlogged_ranges: Cell<usize>,
    unnamed_records: Cell<u64>,
    /// The subject of the last line. Subjects are logged in round-robin order, so that a group that
    /// fails on every record hides no other.
    last_logged: RefCell<Option<Subject>>,
}

impl GivenUpRecords {
    pub fn add(&self, key: &ShareKey, given_up: Vec<GivenUp>) {
        for GivenUp { offsets, cause } in given_up {
            let records = offsets.end - offsets.start;
            self.count(&key.group, cause, records);
            if cause == GivenUpCause::DeliveryLimit {
                self.count_exhausted(key, records);
            }
            if self.unlogged_ranges.get() < UNLOGGED_RANGES_MAX {
                let mut unlogged = self.unlogged.borrow_mut();
                let ranges = unlogged.entry(Subject { key: key.clone(), cause }).or_default();
                // The new range may merge with its neighbours, so the subject is counted anew.
                let ranges_of_others = self.unlogged_ranges.get() - ranges.count();
                ranges.set(offsets, ());
                self.unlogged_ranges.set(ranges_of_others + ranges.count());
            } else {
                self.unnamed_records.update(|sum| sum.saturating_add(records));
            }
            self.added.notify_one();
        }
    }

    /// The counts of each group that has given a record up.
    pub fn counts(&self) -> BTreeMap<Arc<str>, GivenUpCounts> {
        self.counts.borrow().clone()
    }

    /// The number of records whose last delivery attempt in this share-partition has failed.
    pub fn exhausted(&self, key: &ShareKey) -> u64 {
        self.exhausted.borrow().get(key).copied().unwrap_or(0)
    }

    /// Takes the next line for the log. After each round through the subjects, one line gives the
    /// number of unnamed records.
    pub fn take_line(&self) -> Option<Line> {
        let mut unlogged = self.unlogged.borrow_mut();
        let mut next_in_round = None;
        if let Some(last) = self.last_logged.take() {
            let mut later = unlogged.range((Bound::Excluded(last), Bound::Unbounded));
            next_in_round = later.next().map(|(subject, _)| subject.clone());
        }
        let subject = match next_in_round {
            Some(subject) => subject,
            None if self.unnamed_records.get() != 0 => {
                let records = self.unnamed_records.take();
                return Some(Line::Unnamed(records));
            }
            None => unlogged.keys().next()?.clone(),
        };

        let ranges = unlogged.get_mut(&subject)?;
        let offsets: Vec<_> =
            ranges.iter().take(RANGES_PER_LINE_MAX).map(|(range, ())| range).collect();
        for range in &offsets {
            ranges.remove(range.clone());
        }
        if ranges.count() == 0 {
            unlogged.remove(&subject);
        }
        self.unlogged_ranges.update(|count| count - offsets.len());
        self.last_logged.replace(Some(subject.clone()));
        Some(Line::Offsets(subject, offsets))
    }

    fn count_exhausted(&self, key: &ShareKey, records: u64) {
        let by_group = self.counts.borrow();
        let Some((group, _)) = by_group.get_key_value(&key.group) else { return };
        let mut by_key = self.exhausted.borrow_mut();
        if by_key.len() < COUNTED_PARTITIONS_MAX || by_key.contains_key(key) {
            // The keys of a group share one copy of its id, which may be long.
            *by_key.entry(ShareKey { group: group.clone(), ..*key }).or_default() += records;
        }
    }

    fn count(&self, group: &Arc<str>, cause: GivenUpCause, records: u64) {
        let mut by_group = self.counts.borrow_mut();
        let places_with_group = self.counted_places.get() + 1 + group.len() / GROUP_BYTES_PER_PLACE;
        let name = if by_group.contains_key(group) {
            group.clone()
        } else if places_with_group <= COUNTED_GROUPS_MAX {
            self.counted_places.set(places_with_group);
            group.clone()
        } else {
            Arc::default()
        };

        let counts = by_group.entry(name).or_default();
        let count = match cause {
            GivenUpCause::DeliveryLimit => &mut counts.delivery_limit,
            GivenUpCause::Deleted => &mut counts.deleted,
        };
        *count = count.saturating_add(records);
    }
}
