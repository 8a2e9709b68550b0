//! How long a tiered log's records have been only on the disk, and the roll that bounds this time.
//!
//! Records may carry any timestamps, so ages are by the server's clock. That clock is known only
//! for a segment's last write, and the time of its first write is estimated from the records.

use super::partition::{LogState, PartitionLog};
use super::remote::RemoteUse;
use crate::units::Timestamp;

impl PartitionLog {
    /// About when the oldest record was written that the bucket lacks.
    pub fn oldest_not_uploaded(&self) -> Option<Timestamp> {
        if self.cursors.next <= self.uploaded_end().max(self.cursors.log_start) {
            return None;
        }
        let uploaded =
            self.sealed.partition_point(|sealed| sealed.next_base <= self.uploaded_end());
        let Some(oldest) = self.sealed.get(uploaded) else {
            return Some(self.first_write_to_active());
        };
        let largest = oldest.info().largest_timestamp;
        Some(first_write(oldest.modified_ms, oldest.first_timestamp, largest))
    }

    /// When the active segment has to roll for `segment.ms`, whether or not a batch comes. Only a
    /// sealed segment is uploaded.
    pub(super) fn idle_roll_due(&self) -> Option<Timestamp> {
        let uploads = self.remote.usage == RemoteUse::Uploading && self.leadership().is_some();
        if !uploads || self.cursors.next <= self.active.base {
            return None;
        }
        if self.state != LogState::Serving || self.is_truncating() || self.is_cleaning() {
            return None;
        }
        let wait_ms = self.config.segment_ms.saturating_sub(self.active.jitter_ms);
        let due = self.first_write_to_active().0.checked_add_unsigned(wait_ms)?;
        Some(Timestamp(due))
    }

    /// Rolls a log that uploads, if its active segment is older than `segment.ms`.
    pub fn roll_if_old(&mut self, now: Timestamp) {
        if self.idle_roll_due().is_some_and(|due| due <= now) {
            self.roll(now);
        }
    }

    /// The second estimate covers records whose timestamps stand still while the clock goes on.
    fn first_write_to_active(&self) -> Timestamp {
        let active = &self.active;
        let by_span =
            first_write(active.modified_ms, active.first_timestamp, active.largest.timestamp);
        let by_creation = active.created.max(active.first_timestamp.unwrap_or(Timestamp::NONE));
        by_span.min(by_creation)
    }
}

/// The time of a segment's last write, less the time that its records span.
fn first_write(modified_ms: i64, first: Option<Timestamp>, largest: Timestamp) -> Timestamp {
    let span_ms = match first {
        Some(first) if Timestamp(0) <= first => largest.0.saturating_sub(first.0).max(0),
        Some(_) | None => 0,
    };
    Timestamp(modified_ms.saturating_sub(span_ms))
}
