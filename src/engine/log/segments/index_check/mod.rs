//! Checks `.index` and `.timeindex` files against their `.log`, and rebuilds wrong ones.
//!
//! A start takes a sealed segment's largest timestamp from its time index, which has no checksum.
//! Retention, compaction and lookups by time have that value *confirmed* against the batches before
//! they act on it. Segments that this process has written or scanned need no confirmation, and no
//! segment is confirmed twice. If a durable point (the saved state of a synced log) covers the
//! segment, the start leaves the value *unread*, and the first check begins by reading it.
//!
//! This file decides which segments need which check. `jobs` runs the checks as part of the log's
//! housekeeping, one segment at a time, and `check` evaluates the bytes of one segment.

mod batches;

mod comparison;

mod check;

mod jobs;

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use crate::disk::DiskError;
use crate::format::names::FileKind;
use crate::log::partition::PartitionLog;
use crate::units::{Offset, Timestamp};

pub use comparison::IndexComparison;
pub use comparison::PendingEntries;

/// The most segments that are confirmed ahead of need at a time.
const READ_AHEAD_MAX: usize = 256;

/// The results of the checks of a sealed segment's indexes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::log) struct IndexTrust {
    /// Whether the largest timestamp is known to be that of the batches.
    is_confirmed: bool,
    /// Whether the largest timestamp is still the placeholder `SegmentInfo::UNREAD`.
    is_unread: bool,
    /// Whether a comparison has left the files unchanged, so that another one would be useless.
    is_compared: bool,
    /// The number of times that the indexes were replaced or given up. Pages that were read before
    /// are of no use afterwards.
    pub index_version: u32,
    rebuild_retry: Option<RebuildRetry>,
    /// The error with which the last check was given up.
    failure: Option<DiskError>,
}

/// A wrong index whose replacement failed with a transient error, such as a full disk.
#[derive(Clone, Copy, Debug)]
struct RebuildRetry {
    kind: FileKind,
    /// The time from which a retention pass repeats the rebuild.
    due: Timestamp,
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

/// The index checks of one log.
#[derive(Debug, Default)]
pub(in crate::log) struct IndexChecks {
    /// The checks that have not begun, by base offset. Each segment has at most one.
    queued: BTreeMap<Offset, Request>,
    running: Option<Box<jobs::RunningCheck>>,
    /// The last segment that a retention pass waits for. The pass is repeated after that segment's
    /// check.
    retention_awaits: Option<Offset>,
    /// The number of later segments that are confirmed together with the next unread one.
    read_ahead: usize,
}

/// The findings of one plan of a check that retention and compaction have to act on.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::log) struct CheckProgress {
    /// Whether the segment's check has ended.
    pub has_ended: bool,
    /// Whether the segment's largest timestamp was wrong.
    pub has_corrected_timestamp: bool,
    /// The error that has ended the check, if that timestamp stays unconfirmed.
    pub failure: Option<DiskError>,
    /// Whether a retention pass has waited for this plan, and has to be repeated.
    pub repeats_retention: bool,
}

/// A queued check. The default request only confirms the largest timestamp.
#[derive(Debug, Default)]
struct Request {
    /// Whether both indexes are compared with all batches.
    compares_all: bool,
    /// The files that are known to be wrong.
    wrong: Vec<FileKind>,
}

impl IndexChecks {
    /// Whether a check is running or queued.
    pub fn is_due(&self) -> bool {
        self.running.is_some() || !self.queued.is_empty()
    }
}

impl PartitionLog {
    /// Queues a rebuild of a segment's indexes, because the files in `wrong` are wrong. The log's
    /// housekeeping does the rebuild and reports it as a mismatch.
    pub fn rebuild_indexes(&mut self, base: Offset, wrong: &[FileKind]) {
        let request = Request { compares_all: true, wrong: wrong.to_vec() };
        self.index_checks.queued.insert(base, request);
    }

    /// Queues a comparison of a sealed segment's indexes with its batches, which rebuilds wrong
    /// indexes. Readers call this, because they can't tell a wrong entry from a damaged batch.
    pub fn compare_indexes(&mut self, base: Offset) {
        let Some(number) = self.sealed_number_of_base(base) else { return };
        if !self.sealed[number].trust.is_compared {
            self.index_checks.queued.entry(base).or_default().compares_all = true;
        }
    }

    /// Queues the confirmation of the segments at and after the offset `from` that a search for the
    /// time `target` would skip, or of all of them if `target` is `None`. Returns the base offset
    /// of the last segment whose check the caller must wait for, if there is one.
    pub(crate) fn confirm_before(
        &mut self,
        target: Option<Timestamp>,
        from: Offset,
    ) -> Option<Offset> {
        let from = from.max(self.cursors().log_start);
        let first = self.sealed.partition_point(|segment| segment.next_base <= from);
        let skipped = self.sealed.range(first..).take_while(|segment| {
            segment.size.0 == 0 || target.is_none_or(|target| segment.largest.timestamp < target)
        });
        let mut end = first + skipped.count();
        // The search may also skip the next segment, once that segment's timestamp is read.
        if self.sealed.get(end).is_some_and(|segment| segment.trust.is_unread) {
            end += 1;
        }

        let unconfirmed = self.queue_confirmations(first..end)?;
        Some(self.sealed[*unconfirmed.end()].base)
    }

    /// Whether a retention pass waits for a confirmation, and will be repeated.
    pub fn is_retention_waiting(&self) -> bool {
        self.index_checks.retention_awaits.is_some()
    }

    /// Returns the result of a segment's check, or `None` while the check is queued or running.
    pub(crate) fn index_check_outcome(&self, base: Offset) -> Option<Result<(), DiskError>> {
        if self.is_checking(base) {
            return None;
        }
        let failure =
            self.sealed_number_of_base(base).and_then(|number| self.sealed[number].trust.failure);
        match failure {
            Some(error) => Some(Err(error)),
            None => Some(Ok(())),
        }
    }

    /// Queues the confirmations that a retention pass lacks for the sealed segments with these
    /// numbers. Returns the number of the first unconfirmed segment, if the pass has to wait.
    pub(in crate::log) fn confirm_for_retention(&mut self, numbers: Range<usize>) -> Option<usize> {
        let Some(unconfirmed) = self.queue_confirmations(numbers) else {
            self.index_checks.retention_awaits = None;
            return None;
        };
        self.index_checks.retention_awaits = Some(self.sealed[*unconfirmed.end()].base);
        Some(*unconfirmed.start())
    }

    /// Queues the confirmation of the segments whose age matters for `min.compaction.lag.ms`.
    /// Checks run before the next plan of a compaction, and a check that corrects a timestamp
    /// aborts the compaction.
    pub(in crate::log) fn confirm_dirty(&mut self, first_dirty: Offset) {
        if self.config.cleanup_policy.compact && 0 < self.config.compaction_lag_min_ms {
            let first = self.sealed.partition_point(|segment| segment.next_base <= first_dirty);
            self.queue_confirmations(first..self.sealed.len());
        }
    }

    /// Queues the failed rebuilds that are due again. Each retention pass calls this.
    pub(in crate::log) fn renew_index_checks(&mut self, now: Timestamp) {
        for number in 0..self.sealed.len() {
            let segment = &mut self.sealed[number];
            let base = segment.base;
            let due_retry = segment.trust.rebuild_retry.take_if(|retry| retry.due <= now);
            if let Some(retry) = due_retry {
                self.rebuild_indexes(base, &[retry.kind]);
            }
        }
    }

    /// Takes over the results of the checks of `old_log`, which this log replaces after a resume.
    /// Recovery has read the time indexes again, so a confirmation holds only for an equal value.
    pub(in crate::log) fn inherit_index_trust(&mut self, old_log: &PartitionLog) {
        for segment in &mut self.sealed {
            let Some(old_number) = old_log.sealed_number_of_base(segment.base) else { continue };
            let old_segment = &old_log.sealed[old_number];
            if old_segment.size != segment.size {
                continue;
            }
            if old_segment.trust.is_confirmed && old_segment.largest == segment.largest {
                segment.trust.is_confirmed = true;
            }
            segment.trust.rebuild_retry = old_segment.trust.rebuild_retry;
        }
    }

    /// Queues the confirmations that the sealed segments with these numbers lack, and those of the
    /// read-ahead. Returns the numbers from the first to the last unconfirmed segment among them.
    fn queue_confirmations(&mut self, numbers: Range<usize>) -> Option<RangeInclusive<usize>> {
        let read_ahead = if numbers.is_empty() { 0 } else { self.take_read_ahead(numbers.end - 1) };
        let end = (numbers.end + read_ahead).min(self.sealed.len());

        let mut first_unconfirmed = None;
        let mut last_unconfirmed = None;
        for number in numbers.start..end {
            let segment = &self.sealed[number];
            if !segment.trust.is_confirmed && 0 < segment.size.0 {
                self.index_checks.queued.entry(segment.base).or_default();
                first_unconfirmed.get_or_insert(number);
                last_unconfirmed = Some(number);
            }
        }
        Some(first_unconfirmed?..=last_unconfirmed?)
    }

    /// Returns how many segments after the one with this number are confirmed with it. A retention
    /// pass or a search stops at an unread segment and then starts over, so the count doubles each
    /// time to keep the repetitions few.
    fn take_read_ahead(&mut self, number: usize) -> usize {
        let Some(segment) = self.sealed.get(number) else { return 0 };
        let IndexTrust { is_unread, is_confirmed, failure, .. } = segment.trust;
        let is_first_request =
            is_unread && !is_confirmed && failure.is_none() && !self.is_checking(segment.base);
        if !is_first_request {
            return 0;
        }
        let count = self.index_checks.read_ahead;
        self.index_checks.read_ahead = READ_AHEAD_MAX.min(2 * count + 1);
        count
    }

    /// Whether a check of this segment is queued or running.
    fn is_checking(&self, base: Offset) -> bool {
        let IndexChecks { queued, running, .. } = &self.index_checks;
        queued.contains_key(&base) || running.as_ref().is_some_and(|check| check.base == base)
    }
}
