//! A retention pass: applies the rules to a log, and takes the expired segments out of it.

use super::{Expired, FutureTimestamp, RetentionView};
use crate::log::cleanup::retention;
use crate::log::config::LogConfig;
use crate::log::partition::PartitionLog;
use crate::log::segments::cursors::Cursors;
use crate::log::segments::list::SegmentInfo;
use crate::log::state::LogState;
use crate::units::Timestamp;

/// A function that decides which segments retention deletes.
type RetentionRule = fn(RetentionView<'_>, &LogConfig, Timestamp) -> Expired;

/// The result of a retention pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retained {
    /// The number of local segments that were deleted.
    pub segments: usize,
    /// The number of offsets by which the log start has advanced, including offsets in a bucket.
    pub offsets: u64,
    /// Whether the active segment had expired too, and was sealed first. The log then needs a plan.
    pub rolled: bool,
    /// Whether all records have expired, but stay because the log is read-only and cannot roll. See
    /// [`PartitionLog::delete_all`].
    pub cannot_roll: bool,
    /// A timestamp in the future that keeps `retention.ms` from deleting more.
    pub blocked_by: Option<FutureTimestamp>,
}

impl PartitionLog {
    /// Runs a retention pass, which removes the expired segments from the log.
    /// [`PartitionLog::housekeeping`] deletes their files later. The pass also forgets producers
    /// that have been silent for too long.
    ///
    /// If a segment's age is known only from its time index, the segment stays until a housekeeping
    /// plan has confirmed that age. The pass is then repeated, and `Completed::retained` has its
    /// result.
    pub fn retain(&mut self, now: Timestamp) -> Retained {
        self.renew_index_checks(now);
        // A wrong timestamp may keep a compaction from beginning at all.
        self.confirm_dirty(self.first_dirty().unwrap_or_default());
        let old_log_start = self.cursors().log_start;
        let retained = self.retain_by(now, retention::expired);
        Retained { offsets: self.cursors().log_start.0 - old_log_start.0, ..retained }
    }

    /// The time at which the oldest local segment will have outlived `retention.ms`.
    pub(crate) fn next_expiry(&self) -> Option<Timestamp> {
        self.config.retention_ms?;
        let segments = Vec::from_iter(self.stored_segments());
        retention::next_expiry(self.retention_view(&segments), &self.config)
    }

    /// Deletes only the segments before the log start offset, whatever the retention settings are.
    pub(crate) fn retain_readable(&mut self, now: Timestamp) -> Retained {
        self.retain_by(now, |view, _, _| retention::unreadable(view))
    }

    /// Seals the active segment, so that retention can delete it once the log start has passed it.
    pub(crate) fn roll_for_deletion(&mut self, now: Timestamp) {
        let can_roll = self.state == LogState::Serving && !self.is_truncating();
        if can_roll && self.active.base < self.cursors().next {
            self.roll(now);
        }
    }

    /// Rolls if the log start has passed every record of the active segment, so that retention can
    /// delete it. Kafka keeps such a segment, which a full disk cannot afford.
    pub fn roll_if_unreadable(&mut self, now: Timestamp) {
        let Cursors { log_start, next, .. } = self.cursors();
        let is_unreadable = log_start == next && self.active.base < next;
        let is_busy = self.is_cleaning() || self.is_paused();
        if is_unreadable && self.state == LogState::Serving && !is_busy {
            self.roll(now);
        }
    }

    pub(in crate::log::cleanup) fn retention_view<'a>(
        &self,
        segments: &'a [SegmentInfo],
    ) -> RetentionView<'a> {
        RetentionView {
            segments,
            high_watermark: self.cursors().high_watermark,
            log_start: self.cursors().log_start,
            hold: self.hold(),
        }
    }

    fn retain_by(&mut self, now: Timestamp, rule: RetentionRule) -> Retained {
        if matches!(self.state, LogState::Offline(_)) || self.is_paused() {
            return Retained::default();
        }
        self.expire_producers(now);
        // No segment is deleted while a round of compaction runs
        // (`LogCleanerManager#deletableLogs`).
        if self.is_cleaning() {
            return Retained::default();
        }

        let local_segments: Vec<SegmentInfo> = self.stored_segments().collect();
        let remote_segments = self.remote_segments();
        // The segments that only the bucket has are the oldest, so they expire first.
        if !remote_segments.is_empty() {
            let all_segments = [remote_segments.as_slice(), &local_segments].concat();
            let expired = rule(self.retention_view(&all_segments), &self.config, now);
            let first_kept_remote = remote_segments.get(expired.count());
            if expired.count() > 0 {
                let new_start = first_kept_remote.map_or(self.first_base(), |segment| segment.base);
                self.raise_log_start(new_start);
            }
            if first_kept_remote.is_some() {
                return Retained { blocked_by: expired.blocked_by, ..Retained::default() };
            }
        }

        let unconfirmed = rule(self.retention_view(&local_segments), &self.config, now);
        let expired = self.only_confirmed(unconfirmed);
        self.remove_expired_segments(&local_segments, expired, now)
    }

    /// Limits a pass's decision to the part that rests on confirmed timestamps, and queues the
    /// missing confirmations. The segment at which the pass stops is confirmed too, because a
    /// timestamp that is too large would keep that segment for ever.
    fn only_confirmed(&mut self, expired: Expired) -> Expired {
        match self.confirm_for_retention(expired.judged_by_time()) {
            Some(first_unconfirmed) => expired.before(first_unconfirmed),
            None => expired,
        }
    }

    /// Removes the expired segments from the log. `segments` are all of its local segments.
    fn remove_expired_segments(
        &mut self,
        segments: &[SegmentInfo],
        expired: Expired,
        now: Timestamp,
    ) -> Retained {
        let is_serving = self.state == LogState::Serving;
        // Kafka creates the active segment's time index when retention asks for that segment's age.
        let expires_by_time =
            self.config.cleanup_policy.delete && self.config.retention_ms.is_some();
        let reaches_active_segment = expired.count() + 1 >= segments.len();
        if is_serving && expires_by_time && reaches_active_segment {
            self.active.touch_time_index();
        }

        let must_roll = is_serving && expired.count() == segments.len();
        if must_roll {
            self.roll(now);
        }

        // A read-only log keeps the segments that its failed plan may have touched.
        let removable_count = if is_serving {
            self.sealed.len()
        } else {
            self.sealed.iter().take_while(|segment| segment.is_seal_complete).count()
        };
        let removed_count = expired.count().min(removable_count);
        let removed_segments = self.sealed.drain(..removed_count);
        self.deleted.extend(removed_segments);
        if removed_count > 0 {
            self.raise_log_start(self.first_base());
        }

        let expired_but_kept = &segments[removed_count..expired.count()];
        let has_newest_records = |segment: &SegmentInfo| {
            segment.size.0 > 0 && segment.next_base == self.boundaries.end().next
        };
        Retained {
            segments: removed_count,
            offsets: 0,
            rolled: must_roll,
            cannot_roll: expired_but_kept.iter().any(has_newest_records),
            blocked_by: expired.blocked_by,
        }
    }
}
