//! The size of a log: the bytes of its acknowledged batches, from its start on.

use super::open_log::OpenLog;
use crate::units::{ByteCount, Offset, Position};

/// The place of the batch that has the log's first offset.
#[derive(Clone, Copy)]
pub(super) struct Start {
    /// The log's start and its first dirty offset. A change of either moves the place.
    found_for: (Offset, Option<Offset>),
    segment: Offset,
    at: Position,
}

/// The part of the size that appends do not change until the log's end reaches another segment.
#[derive(Clone, Copy)]
pub(super) struct Measured {
    /// The segment of the log's end, and the log's start, which retention moves without a call.
    measured_for: (Offset, Offset),
    /// The size of the earlier segments that are not deleted whole.
    earlier_bytes: u64,
    /// The bytes before the log's start in the first segment that counts.
    deleted_bytes: u64,
}

impl OpenLog {
    pub fn size(&self) -> u64 {
        let (segment, at) = self.place_of_end();
        let state = (segment, self.partition.cursors().log_start);
        let measured = self.measured.get().filter(|measured| measured.measured_for == state);
        let measured = measured.unwrap_or_else(|| self.measure(segment));
        (measured.earlier_bytes + at.0).saturating_sub(measured.deleted_bytes)
    }

    /// The size once the appends in flight are stored.
    pub fn size_with_unfinished(&self) -> u64 {
        let (segment, at) = self.place_of_end();
        self.size() + self.partition.cell.log().accepted_bytes_from(segment, at).0
    }

    /// Lets the handles see where the log starts and ends, and its size.
    pub fn publish_offsets(&self) {
        if !self.is_being_cut.get() {
            let cursors = self.partition.cursors();
            self.handle.publish(cursors.log_start..cursors.high_watermark, self.size());
        }
    }

    /// Brings the size up to date, after the start has moved or compaction has run.
    pub async fn refresh(&self) {
        let state = || (self.partition.cursors().log_start, self.partition.first_dirty());
        let found_for = state();
        if self.start.get().is_none_or(|start| start.found_for != found_for) {
            let cuts = self.partition.cell.cuts_begun();
            if let Some((segment, at)) = self.place_of(found_for.0).await
                && state() == found_for
                && self.partition.cell.cuts_begun() == cuts
            {
                self.start.set(Some(Start { found_for, segment, at }));
            }
        }
        self.measured.set(None);
        self.publish_offsets();
    }

    fn place_of_end(&self) -> (Offset, Position) {
        let log = self.partition.cell.log();
        log.known_place_of(log.cursors().high_watermark).expect("the log knows where it ends")
    }

    async fn place_of(&self, offset: Offset) -> Option<(Offset, Position)> {
        if let Some(place) = self.partition.cell.log().known_place_of(offset) {
            return Some(place);
        }
        let slice = self.partition.locate(offset, ByteCount(1), true).await.ok()??;
        Some((slice.segment()?, slice.at))
    }

    fn measure(&self, last: Offset) -> Measured {
        let log = self.partition.cell.log();
        let log_start = log.cursors().log_start;
        let earlier = log.segments().take_while(|segment| segment.base < last);
        let mut counted = earlier.filter(|segment| log_start < segment.next_base).peekable();
        let first = counted.peek().map_or(last, |segment| segment.base);
        let start = self.start.get().filter(|start| start.segment == first);
        let measured = Measured {
            measured_for: (last, log_start),
            earlier_bytes: counted.map(|segment| segment.size.0).sum(),
            deleted_bytes: start.map_or(0, |start| start.at.0),
        };
        self.measured.set(Some(measured));
        measured
    }
}
