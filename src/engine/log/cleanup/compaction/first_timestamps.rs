//! Reads the first timestamps of sealed segments, for `max.compaction.lag.ms`.

use bytes::BytesMut;

use crate::disk::plan::Steps;
use crate::disk::{Plan, Step, StepFailure};
use crate::format::batch::HEADER_BYTES;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::stored;
use crate::log::partition::PartitionLog;
use crate::log::segments::file_steps::opened;
use crate::log::segments::segment::SealedSegment;
use crate::units::{Offset, Position, Timestamp};

impl PartitionLog {
    /// Finds a dirty segment whose first timestamp must still be read from its file, because
    /// `max.compaction.lag.ms` counts from that timestamp.
    pub(in crate::log) fn unknown_first(&self) -> Option<&SealedSegment> {
        let has_max_lag =
            self.config.cleanup_policy.compact && self.config.compaction_lag_max_ms != u64::MAX;
        if !has_max_lag || self.cleaning.is_in_flight() {
            return None;
        }
        let first_dirty = self.first_dirty().unwrap_or(self.cursors().log_start);
        self.sealed.iter().find(|segment| {
            let is_dirty = segment.next_base > first_dirty;
            is_dirty && segment.size.0 > 0 && segment.first_timestamp.is_none()
        })
    }

    pub(in crate::log) fn first_header_steps(&mut self, base: Offset) -> Steps {
        let file = self.new_file();
        let place = self.place_of(SegmentFile::new(base, FileKind::Log));
        Steps::from_iter([
            Step::Open { file, place },
            Step::Read { file, at: Position(0), bytes: BytesMut::zeroed(HEADER_BYTES) },
            Step::Close { file },
        ])
    }

    /// Records the timestamp of a segment's first batch. If the header cannot be read, the segment
    /// gets no timestamp, so its age never makes a round of compaction due.
    pub(in crate::log) fn complete_first_header(
        &mut self,
        base: Offset,
        plan: Plan,
        result: Result<(), StepFailure>,
    ) {
        let completed_steps = match result {
            Ok(()) => plan.steps.len(),
            Err(failure) => failure.step,
        };
        self.close_later(opened(&plan.steps[..completed_steps]));

        let header = plan.steps.into_iter().find_map(|step| match step {
            Step::Read { bytes, .. } => stored::header(&bytes).ok(),
            _ => None,
        });
        let first_timestamp = match header {
            Some(header) if result.is_ok() => header.max_timestamp,
            _ => Timestamp::NONE,
        };
        if let Some(index) = self.sealed_number_of_base(base) {
            self.sealed[index].first_timestamp = Some(first_timestamp);
        }
    }
}
