//! Estimates how long a tiered log's records have been only on the disk, and rolls the active
//! segment to bound that time.
//!
//! Records may carry any timestamps, so ages are by the server's clock. That clock is known only
//! for a segment's last write, and the time of its first write is estimated from the records.

use super::tiering::RemoteUse;
use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::Timestamp;

impl PartitionLog {
    /// Estimates when the oldest record that the bucket lacks was written.
    pub fn oldest_not_uploaded(&self) -> Option<Timestamp> {
        let uploaded_end = self.uploaded_end();
        if self.cursors().next <= uploaded_end.max(self.cursors().log_start) {
            return None;
        }
        let uploaded_count = self.sealed.partition_point(|sealed| sealed.next_base <= uploaded_end);
        let Some(oldest) = self.sealed.get(uploaded_count) else {
            return Some(self.first_write_to_active());
        };
        let largest_timestamp = oldest.info().largest_timestamp;
        Some(first_write(oldest.modified_ms, oldest.first_timestamp, largest_timestamp))
    }

    /// Returns the time at which the active segment must roll for `segment.ms`, even if no batch
    /// arrives. That roll is needed because only sealed segments are uploaded.
    pub(in crate::log) fn idle_roll_due(&self) -> Option<Timestamp> {
        let is_uploading = self.remote_use() == RemoteUse::Uploading && self.leadership().is_some();
        let is_active_empty = self.cursors().next <= self.active.base;
        if !is_uploading || is_active_empty {
            return None;
        }
        if self.state != LogState::Serving || self.is_truncating() || self.is_cleaning() {
            return None;
        }
        let wait_ms = self.config.segment_ms.saturating_sub(self.active.jitter_ms);
        let due_ms = self.first_write_to_active().0.checked_add_unsigned(wait_ms)?;
        Some(Timestamp(due_ms))
    }

    /// Rolls a log that uploads, if its active segment is older than `segment.ms`.
    pub fn roll_if_old(&mut self, now: Timestamp) {
        if self.idle_roll_due().is_some_and(|due| due <= now) {
            self.roll(now);
        }
    }

    /// Estimates the time of the first write to the active segment.
    fn first_write_to_active(&self) -> Timestamp {
        let active = &self.active;
        let by_record_span =
            first_write(active.modified_ms, active.first_timestamp, active.largest.timestamp);

        // The span is too short if the records' timestamps stand still while the clock goes on. So
        // a second estimate is the segment's creation, or its first timestamp if that is later, as
        // in a segment that stayed empty for a while. The earlier of the two estimates counts.
        let by_creation = active.created.max(active.first_timestamp.unwrap_or(Timestamp::NONE));
        by_record_span.min(by_creation)
    }
}

/// Estimates a segment's first write as its last write, less the time that its records span.
fn first_write(
    modified_ms: i64,
    first_timestamp: Option<Timestamp>,
    largest_timestamp: Timestamp,
) -> Timestamp {
    let span_ms = match first_timestamp {
        Some(first) if Timestamp(0) <= first => largest_timestamp.0.saturating_sub(first.0).max(0),
        Some(_) | None => 0,
    };
    Timestamp(modified_ms.saturating_sub(span_ms))
}
