//! The records that share groups have given up on a shard: their counts, and the offsets that the
//! log has yet to name. Without dead letters, those lines are the only way to find a lost job.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use tokio::sync::Notify;

use crate::coordinator::share::{GivenUp, GivenUpCause, RangeMap, ShareKey};
use crate::units::Offset;

/// The ranges of offsets that may wait for the log. Further records are only counted.
const UNLOGGED_RANGES_MAX: usize = 10_000;
/// The ranges of offsets in one line of the log.
const RANGES_PER_LINE_MAX: usize = 200;
/// The groups that have counts of their own. The others are counted under the empty name.
const COUNTED_GROUPS_MAX: usize = 4_000;
/// So many bytes of a group's id count as a further group.
const GROUP_BYTES_PER_PLACE: usize = 256;

/// The numbers of records that a group has given up.
#[derive(Clone, Copy, Default)]
pub struct GivenUpCounts {
    /// Their last attempt has failed.
    pub delivery_limit: u64,
    /// Retention or DeleteRecords has removed them.
    pub deleted: u64,
}

/// The offsets of one line have the share-partition and the cause in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub key: ShareKey,
    pub cause: GivenUpCause,
}

/// The content of one line of the log.
pub(crate) enum Line {
    Offsets(Subject, Vec<Range<Offset>>),
    /// The number of records whose offsets found no room.
    Unnamed(u64),
}

/// One shard's record of what share groups have given up.
#[derive(Default)]
pub(crate) struct GivenUpRecords {
    /// Wakes the task that writes the lines.
    pub added: Notify,
    counts: RefCell<BTreeMap<Arc<str>, GivenUpCounts>>,
    counted_places: Cell<usize>,
    unlogged: RefCell<BTreeMap<Subject, RangeMap<()>>>,
    unlogged_ranges: Cell<usize>,
    unnamed_records: Cell<u64>,
    /// Subjects take turns, so that a group that fails on every record hides no other.
    last_logged: RefCell<Option<Subject>>,
}

impl GivenUpRecords {
    pub fn add(&self, key: &ShareKey, all: Vec<GivenUp>) {
        for GivenUp { offsets, cause } in all {
            let records = offsets.end - offsets.start;
            self.count(&key.group, cause, records);
            if self.unlogged_ranges.get() < UNLOGGED_RANGES_MAX {
                let mut unlogged = self.unlogged.borrow_mut();
                let ranges = unlogged.entry(Subject { key: key.clone(), cause }).or_default();
                let others = self.unlogged_ranges.get() - ranges.count();
                ranges.set(offsets, ());
                self.unlogged_ranges.set(others + ranges.count());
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

    /// Takes the next line for the log. The number of unnamed records follows each round.
    pub fn take_line(&self) -> Option<Line> {
        let mut unlogged = self.unlogged.borrow_mut();
        let last = self.last_logged.take();
        let later = last.and_then(|last| {
            let mut later = unlogged.range((Bound::Excluded(last), Bound::Unbounded));
            later.next().map(|(subject, _)| subject.clone())
        });
        if later.is_none() && self.unnamed_records.get() != 0 {
            let line = Line::Unnamed(self.unnamed_records.take());
            return Some(line);
        }
        let subject = later.or_else(|| unlogged.keys().next().cloned())?;
        let ranges = unlogged.get_mut(&subject)?;
        let first = ranges.iter().take(RANGES_PER_LINE_MAX);
        let offsets = Vec::from_iter(first.map(|(offsets, ())| offsets));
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

    fn count(&self, group: &Arc<str>, cause: GivenUpCause, records: u64) {
        let mut counts = self.counts.borrow_mut();
        let places = self.counted_places.get() + 1 + group.len() / GROUP_BYTES_PER_PLACE;
        let name = if counts.contains_key(group) {
            group.clone()
        } else if places <= COUNTED_GROUPS_MAX {
            self.counted_places.set(places);
            group.clone()
        } else {
            Arc::default()
        };
        let counts = counts.entry(name).or_default();
        let count = match cause {
            GivenUpCause::DeliveryLimit => &mut counts.delivery_limit,
            GivenUpCause::Deleted => &mut counts.deleted,
        };
        *count = count.saturating_add(records);
    }
}
