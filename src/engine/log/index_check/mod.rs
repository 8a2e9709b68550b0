//! Checks of `.index` and `.timeindex` against the `.log`, and the rebuilding of wrong ones.
//!
//! A start takes a sealed segment's largest timestamp from its time index, which has no checksum.
//! Retention, compaction and lookups by time have that value *confirmed* before they act on it.
//! Segments that this process has written or walked need no confirmation, and none gets two.
//! Where a durable point covers the segment, the start leaves the value *unread*, and the first
//! check begins by reading it.
//!
//! This file says who needs which check. `jobs` runs them in the housekeeping lane, one segment at
//! a time, and `check` has the proof.

mod batches;

mod comparison;

mod check;

mod jobs;

use std::collections::BTreeMap;
use std::ops::Range;

pub use comparison::IndexComparison;
pub use comparison::PendingEntries;

use super::partition::PartitionLog;
use super::retention::Expired;
use crate::disk::DiskError;
use crate::format::names::FileKind;
use crate::units::{Offset, Timestamp};

/// The most segments that are confirmed ahead of need at a time.
const READ_AHEAD_MAX: usize = 256;

/// What is known of a sealed segment's indexes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IndexTrust {
    /// Whether the largest timestamp is known to be that of the batches.
    is_confirmed: bool,
    /// Whether `SegmentInfo::UNREAD` stands for the largest timestamp.
    is_unread: bool,
    /// Whether a comparison has left the files as they are, so that another would, too.
    is_compared: bool,
    /// Whether the files have changed since the load in flight was planned.
    pub is_load_stale: bool,
    /// A wrong index whose replacement found no room, and from when a retention pass tries again.
    unwritten: Option<(FileKind, Timestamp)>,
    /// Why the last check was given up.
    failure: Option<DiskError>,
}

impl IndexTrust {
    /// Returns the state of a segment whose largest timestamp comes from its batches.
    pub fn confirmed() -> IndexTrust {
        IndexTrust { is_confirmed: true, ..IndexTrust::default() }
    }

    /// Returns the state of a segment whose time index has not been read.
    pub fn unread() -> IndexTrust {
        IndexTrust { is_unread: true, ..IndexTrust::default() }
    }
}

/// The checks of one log.
#[derive(Debug, Default)]
pub(super) struct IndexChecks {
    /// By base offset, so at most one for each segment.
    wanted: BTreeMap<Offset, Request>,
    running: Option<Box<jobs::Running>>,
    /// The last segment that a retention pass waits for. The pass is repeated after its check.
    retention_awaits: Option<Offset>,
    /// How many later segments are confirmed together with the next unread one.
    read_ahead: usize,
}

/// By default only the largest timestamp is confirmed.
#[derive(Debug, Default)]
struct Request {
    compares_all: bool,
    /// Files that are known to be wrong.
    wrong: Vec<FileKind>,
}

impl IndexChecks {
    pub fn is_due(&self) -> bool {
        self.running.is_some() || !self.wanted.is_empty()
    }
}

impl PartitionLog {
    /// Has the indexes of a segment written anew, because these files of it are wrong. That is done
    /// in the housekeeping lane, and noted as a mismatch.
    pub fn rebuild_indexes(&mut self, base: Offset, wrong: &[FileKind]) {
        let request = self.index_checks.wanted.entry(base).or_default();
        *request = Request { compares_all: true, wrong: wrong.to_vec() };
    }

    /// Has the indexes of a sealed segment compared with its batches, and rebuilt if they are
    /// wrong. For a reader, who can't tell a wrong entry from a damaged batch.
    pub fn compare_indexes(&mut self, base: Offset) {
        if self.sealed_number(base).is_some_and(|it| !self.sealed[it].trust.is_compared) {
            self.index_checks.wanted.entry(base).or_default().compares_all = true;
        }
    }

    /// Has the segments confirmed that a search for `target` passes over, or all of them. Returns
    /// the last one that has to be waited for.
    pub(crate) fn confirm_before(
        &mut self,
        target: Option<Timestamp>,
        from: Offset,
    ) -> Option<Offset> {
        let from = from.max(self.cursors.log_start);
        let first = self.sealed.partition_point(|it| it.next_base <= from);
        let passed = self.sealed.range(first..).take_while(|it| {
            it.size.0 == 0 || target.is_none_or(|target| it.largest.timestamp < target)
        });
        let end = first + passed.count();
        let may_pass = self.sealed.get(end).is_some_and(|it| it.trust.is_unread);
        let numbers = first..end + usize::from(may_pass);
        self.confirm(numbers).map(|(_, last)| self.sealed[last].base)
    }

    /// Whether a retention pass waits for a confirmation, and will be repeated.
    pub fn is_retention_waiting(&self) -> bool {
        self.index_checks.retention_awaits.is_some()
    }

    /// How the check of a segment has ended; `None` while it is wanted or running.
    pub(crate) fn index_check_outcome(&self, base: Offset) -> Option<Result<(), DiskError>> {
        let failure = self.sealed_number(base).and_then(|it| self.sealed[it].trust.failure);
        (!self.is_checking(base)).then_some(failure.map_or(Ok(()), Err))
    }

    /// What the active segment's index files begin with. `None` while a plan may be writing them.
    pub fn written_indexes(&self) -> Option<(Offset, [Vec<u8>; 2])> {
        let is_at_rest = self.append_refusal().is_none()
            && !self.is_paused()
            && !self.has_steps_in_flight()
            && !self.housekeeping.is_writing_out();
        is_at_rest.then(|| (self.active.base, self.active.written_entries().map(<[u8]>::to_vec)))
    }

    /// What of a retention pass's decision rests on confirmed timestamps. The segment at which the
    /// pass stops is confirmed too, or too large a timestamp would keep it for ever.
    pub(super) fn only_confirmed(&mut self, expired: Expired) -> Expired {
        let unconfirmed = self.confirm(expired.judged_by_time());
        self.index_checks.retention_awaits = unconfirmed.map(|(_, last)| self.sealed[last].base);
        unconfirmed.map_or(expired, |(first, _)| expired.before(first))
    }

    /// Confirms the segments whose age `min.compaction.lag.ms` asks for. Checks go before the
    /// slices of a round, and one that corrects a timestamp aborts the round.
    pub(super) fn confirm_dirty(&mut self, first_dirty: Offset) {
        if self.config.cleanup_policy.compact && 0 < self.config.compaction_lag_min_ms {
            let first = self.sealed.partition_point(|it| it.next_base <= first_dirty);
            self.confirm(first..self.sealed.len());
        }
    }

    /// With each retention pass: repeats rebuilds that found no room, and confirms the timestamps
    /// that may keep a round from beginning at all.
    pub(super) fn renew_index_checks(&mut self, now: Timestamp) {
        for number in 0..self.sealed.len() {
            if let Some((kind, _)) = self.sealed[number].trust.unwritten.take_if(|it| it.1 <= now) {
                self.rebuild_indexes(self.sealed[number].base, &[kind]);
            }
        }
        self.confirm_dirty(self.first_dirty().unwrap_or_default());
    }

    /// After a resume, whose recovery has read the time indexes again.
    pub(super) fn inherit_index_trust(&mut self, before: &PartitionLog) {
        for segment in &mut self.sealed {
            let known = before.sealed_number(segment.base).map(|it| &before.sealed[it]);
            let Some(known) = known.filter(|it| it.size == segment.size) else { continue };
            segment.trust.is_confirmed |=
                known.trust.is_confirmed && known.largest == segment.largest;
            segment.trust.unwritten = known.trust.unwritten;
        }
    }

    /// Asks for the confirmations that these sealed segments lack. Returns the numbers of the first
    /// and the last that lack one.
    fn confirm(&mut self, numbers: Range<usize>) -> Option<(usize, usize)> {
        let mut ends = None;
        let ahead = if numbers.is_empty() { 0 } else { self.read_ahead_of(numbers.end - 1) };
        for number in numbers.start..(numbers.end + ahead).min(self.sealed.len()) {
            let segment = &self.sealed[number];
            if !segment.trust.is_confirmed && 0 < segment.size.0 {
                self.index_checks.wanted.entry(segment.base).or_default();
                ends = Some((ends.map_or(number, |(first, _)| first), number));
            }
        }
        ends
    }

    /// Returns how many segments after this one are confirmed with it. A retention pass or a search
    /// stops at an unread segment and then starts over, so the count doubles to keep the
    /// repetitions few.
    fn read_ahead_of(&mut self, number: usize) -> usize {
        let is_new = self.sealed.get(number).is_some_and(|it| {
            let IndexTrust { is_unread, is_confirmed, failure, .. } = it.trust;
            is_unread && !is_confirmed && failure.is_none() && !self.is_checking(it.base)
        });
        if !is_new {
            return 0;
        }
        let count = self.index_checks.read_ahead;
        self.index_checks.read_ahead = READ_AHEAD_MAX.min(2 * count + 1);
        count
    }

    fn is_checking(&self, base: Offset) -> bool {
        let IndexChecks { wanted, running, .. } = &self.index_checks;
        wanted.contains_key(&base) || running.as_ref().is_some_and(|it| it.base == base)
    }

    fn sealed_number(&self, base: Offset) -> Option<usize> {
        self.sealed.binary_search_by_key(&base, |it| it.base).ok()
    }
}
