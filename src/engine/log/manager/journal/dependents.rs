//! Tracks which logs still need which records of the journal.
//!
//! A log needs a record from when the record takes batches of the log until the log's own files
//! have been synced with those batches. Such a log is a *dependent*, and the journal's tail cannot
//! pass its records. A log is identified by its *owner* number, its number among the disk's users.

use std::collections::{BTreeSet, VecDeque};

use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;

use crate::units::Offset;

/// A log with this many unsynced bytes is *heavy*, and is synced even if the journal has room. A
/// much larger sync would delay the next records at the device for too long.
const SYNC_BYTES: u64 = 512 << 10;

/// Says that a log needs the records from `sequence` on, until its files are synced up to `end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Mark {
    sequence: u64,
    end: Offset,
}

/// A log that needs records.
#[derive(Debug, Default)]
struct Dependent {
    /// The marks, oldest first. They are merged so that only these remain:
    /// 1. one for the entries that the sync in flight covers, if there is such a sync,
    /// 2. one for the entries since then,
    /// 3. one each for the newest entry and those in flight, which a sync would not cover yet.
    marks: SmallVec<Mark, 4>,
    /// The number of leading marks that the sync in flight covers.
    marks_in_sync: usize,
    is_syncing: bool,
    /// The bytes that the log has put into records since its last sync began.
    bytes_since_sync: u64,
    /// Whether the log's files cannot be synced. Its records are then kept until the next start.
    is_pinned: bool,
}

impl Dependent {
    fn is_heavy(&self) -> bool {
        self.bytes_since_sync >= SYNC_BYTES
    }

    /// Merges the marks from index `first` on that a sync would cover now. Returns whether there
    /// are any.
    fn merge_marks(&mut self, first: usize, last_completed: u64) -> bool {
        let completed = self.marks.partition_point(|mark| mark.sequence <= last_completed);
        let end = completed.min(self.marks.len() - 1);
        if end <= first {
            return false;
        }
        self.marks[first].end = self.marks[end - 1].end;
        self.marks.drain(first + 1..end);
        true
    }
}

/// All logs that need records.
#[derive(Debug, Default)]
pub(super) struct Dependents {
    by_owner: FxHashMap<u32, Dependent>,
    /// This has one `(sequence, owner)` for each log, where `sequence` is the number of the oldest
    /// record that the log needs.
    by_oldest_record: BTreeSet<(u64, u32)>,
    /// The logs in the order in which they became heavy. A log that has since been synced or
    /// forgotten is removed only when it reaches the front.
    heavy: VecDeque<u32>,
    /// The logs in `heavy`, so that none is queued twice.
    heavy_set: FxHashSet<u32>,
    syncs_in_flight: usize,
    /// The records after this one are in flight.
    last_completed: u64,
}

impl Dependents {
    /// Notes that the records up to `sequence` are no longer in flight.
    pub fn note_completed(&mut self, sequence: u64) {
        self.last_completed = sequence;
    }

    /// Notes that record `sequence` has `bytes` of a log, whose batches end at offset `end`.
    pub fn note(&mut self, owner: u32, sequence: u64, end: Offset, bytes: u64) {
        let dependent = self.by_owner.entry(owner).or_default();
        dependent.bytes_since_sync += bytes;
        if dependent.is_heavy() {
            let is_newly_heavy = self.heavy_set.insert(owner);
            if is_newly_heavy {
                self.heavy.push_back(owner);
            }
        }

        if dependent.marks.is_empty() {
            self.by_oldest_record.insert((sequence, owner));
        }
        dependent.marks.push(Mark { sequence, end });
        dependent.merge_marks(dependent.marks_in_sync, self.last_completed);
    }

    /// Notes that a log's appends after offset `end` have failed, so no record is kept for them.
    pub fn truncate(&mut self, owner: u32, end: Offset) {
        let Some(dependent) = self.by_owner.get_mut(&owner) else { return };
        for mark in &mut dependent.marks {
            mark.end = mark.end.min(end);
        }
    }

    /// Notes that all offsets below `synced_end` are durable in a log's own files.
    pub fn segments_synced(&mut self, owner: u32, synced_end: Offset) {
        let Some(dependent) = self.by_owner.get_mut(&owner) else { return };
        let previous_oldest =
            dependent.marks.first().expect("a dependent needs something").sequence;
        dependent.marks.retain(|mark| mark.end > synced_end);

        let Some(oldest) = dependent.marks.first() else {
            self.by_oldest_record.remove(&(previous_oldest, owner));
            self.forget(owner);
            return;
        };
        if oldest.sequence != previous_oldest {
            dependent.marks_in_sync = 0;
            self.by_oldest_record.remove(&(previous_oldest, owner));
            self.by_oldest_record.insert((oldest.sequence, owner));
        }
    }

    /// Notes that a log needs no record before `sequence`, because its files have that data.
    pub fn release_before(&mut self, owner: u32, sequence: u64) {
        let Some(dependent) = self.by_owner.get_mut(&owner) else { return };
        let oldest = dependent.marks.first_mut().expect("a dependent needs something");
        if oldest.sequence < sequence {
            self.by_oldest_record.remove(&(oldest.sequence, owner));
            self.by_oldest_record.insert((sequence, owner));
            oldest.sequence = sequence;
        }
    }

    /// Releases all records that a log needs.
    pub fn forget(&mut self, owner: u32) {
        let Some(dependent) = self.by_owner.remove(&owner) else { return };
        if dependent.is_syncing {
            self.syncs_in_flight -= 1;
        }
        if let Some(oldest) = dependent.marks.first() {
            self.by_oldest_record.remove(&(oldest.sequence, owner));
        }
    }

    /// Returns the sequence number of the oldest record that any log needs.
    pub fn oldest_record(&self) -> Option<u64> {
        self.by_oldest_record.first().map(|&(sequence, _)| sequence)
    }

    /// Returns a log that needs the oldest record.
    pub fn oldest_dependent(&self) -> Option<u32> {
        self.by_oldest_record.first().map(|&(_, owner)| owner)
    }

    pub fn len(&self) -> usize {
        self.by_owner.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_owner.is_empty()
    }

    pub fn contains(&self, owner: u32) -> bool {
        self.by_owner.contains_key(&owner)
    }

    pub fn syncs_in_flight(&self) -> usize {
        self.syncs_in_flight
    }

    /// Returns the log with the oldest record, among the logs that can begin a sync.
    pub fn oldest_syncable(&self) -> Option<u32> {
        // The search is short, because only a few logs are being synced at a time.
        for &(_, owner) in &self.by_oldest_record {
            let dependent = &self.by_owner[&owner];
            if !dependent.is_syncing && !dependent.is_pinned {
                return Some(owner);
            }
        }
        None
    }

    /// Returns the log that has been heavy for the longest time, unless its sync is in flight.
    pub fn next_heavy(&mut self) -> Option<u32> {
        while let Some(&owner) = self.heavy.front() {
            if let Some(dependent) = self.by_owner.get(&owner)
                && dependent.is_heavy()
                && !dependent.is_pinned
            {
                return if dependent.is_syncing { None } else { Some(owner) };
            }
            self.heavy_set.remove(&owner);
            self.heavy.pop_front();
        }
        None
    }

    /// Notes that a log has been asked to sync its files.
    pub fn begin_sync(&mut self, owner: u32) {
        let dependent = self.by_owner.get_mut(&owner).expect("it needs a record");
        assert!(!dependent.is_syncing, "one sync at a time");
        dependent.bytes_since_sync = 0;
        dependent.is_syncing = true;
        self.syncs_in_flight += 1;
        dependent.marks_in_sync = usize::from(dependent.merge_marks(0, self.last_completed));
    }

    /// Notes that a log has no sync in flight any more, whatever the outcome was. If `can_sync` is
    /// false, the log's records are *pinned*: they are kept until the next start.
    pub fn end_sync(&mut self, owner: u32, can_sync: bool) {
        let Some(dependent) = self.by_owner.get_mut(&owner) else { return };
        if dependent.is_syncing {
            dependent.is_syncing = false;
            self.syncs_in_flight -= 1;
        }
        dependent.marks_in_sync = 0;
        dependent.is_pinned = !can_sync;
    }

    pub fn is_syncing(&self, owner: u32) -> bool {
        self.by_owner.get(&owner).is_some_and(|dependent| dependent.is_syncing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_needs_its_records_until_its_files_are_synced() {
        let mut dependents = Dependents::default();
        dependents.note(1, 10, Offset(5), 1);
        dependents.note(2, 11, Offset(50), 1);
        dependents.note(1, 12, Offset(9), 1);
        assert_eq!((dependents.oldest_record(), dependents.oldest_syncable()), (Some(10), Some(1)));
        dependents.segments_synced(1, Offset(4));
        assert_eq!(dependents.oldest_record(), Some(10));
        dependents.segments_synced(1, Offset(8));
        assert_eq!(dependents.oldest_record(), Some(11), "the newest entry stands alone");
        dependents.begin_sync(1);
        assert_eq!((dependents.oldest_syncable(), dependents.syncs_in_flight()), (Some(2), 1));
        dependents.note(1, 13, Offset(12), 1);
        dependents.segments_synced(1, Offset(9));
        assert_eq!(dependents.oldest_record(), Some(11), "what came later has a mark of its own");
        dependents.end_sync(1, true);
        dependents.segments_synced(2, Offset(50));
        assert_eq!((dependents.oldest_record(), dependents.oldest_syncable()), (Some(13), Some(1)));
        dependents.segments_synced(1, Offset(12));
        assert!(dependents.is_empty() && dependents.oldest_record().is_none());
        assert_eq!(dependents.syncs_in_flight(), 0);
    }

    #[test]
    fn a_sync_frees_the_records_before_those_in_flight() {
        let mut dependents = Dependents::default();
        dependents.note_completed(2);
        for sequence in 1..=5 {
            dependents.note(1, sequence, Offset(sequence), 1);
        }
        dependents.begin_sync(1);
        dependents.segments_synced(1, Offset(2));
        assert_eq!(dependents.oldest_record(), Some(3));
    }

    #[test]
    fn marks_stay_few() {
        let mut dependents = Dependents::default();
        for sequence in 0..1000 {
            dependents.note(1, sequence, Offset(sequence + 1), 1);
            dependents.note_completed(sequence);
            if sequence % 10 == 0 {
                dependents.begin_sync(1);
                dependents.end_sync(1, true);
            }
        }
        assert!(dependents.by_owner[&1].marks.len() <= 3);
        assert_eq!(dependents.oldest_record(), Some(0), "no sync has covered anything");
        dependents.segments_synced(1, Offset(1000));
        assert!(dependents.is_empty());
    }

    #[test]
    fn what_cannot_be_synced_is_not_asked_again() {
        let mut dependents = Dependents::default();
        dependents.note(1, 1, Offset(1), 1);
        dependents.note(2, 2, Offset(1), 1);
        dependents.begin_sync(1);
        dependents.end_sync(1, false);
        assert_eq!((dependents.oldest_syncable(), dependents.oldest_record()), (Some(2), Some(1)));
        dependents.forget(1);
        assert_eq!(dependents.oldest_record(), Some(2));
    }

    #[test]
    fn many_bytes_are_synced_early() {
        let mut dependents = Dependents::default();
        dependents.note(1, 1, Offset(1), SYNC_BYTES - 1);
        assert_eq!(dependents.next_heavy(), None);
        dependents.note(2, 2, Offset(1), SYNC_BYTES);
        dependents.note(1, 3, Offset(2), 1);
        assert_eq!(dependents.next_heavy(), Some(2));
        dependents.begin_sync(2);
        assert_eq!(dependents.next_heavy(), Some(1));
        dependents.forget(1);
        assert_eq!(dependents.next_heavy(), None);
    }

    #[test]
    fn heavy_logs_are_listed_once() {
        let mut dependents = Dependents::default();
        for sequence in 0..100 {
            dependents.note(1, sequence, Offset(sequence + 1), SYNC_BYTES);
            // As in a filling journal, which never asks for the next heavy log.
            dependents.begin_sync(1);
            dependents.end_sync(1, true);
            if sequence % 7 == 0 {
                dependents.forget(1);
            }
        }
        assert_eq!(dependents.heavy.len(), 1);
    }
}
