//! Handles damage in a log's last batch. No later batch shows where the log ended, so durable
//! points and the recovery point are used. Without them, recovery would accept a corrupted higher
//! offset, or assign lost offsets a second time.

use std::collections::BTreeMap;

use super::directory::Seen;
use super::repair::{Broken, Left};
use super::report::OpenError;
use super::segments::Examination;
use super::walk::Window;
use crate::disk::FileId;
use crate::format::batch::{ATTRIBUTES_AT, CRC_AT, HEADER_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of};

impl Examination<'_, '_> {
    /// Returns the reader for a walk over a segment. For the last segment it has the known log end.
    pub(super) fn window(&self, file: FileId, segment: Seen, is_last: bool) -> Window {
        let mut window = Window::new(file, segment.log_bytes);
        window.known_end = self.known_end().filter(|_| is_last);
        window
    }

    /// The furthest offset at which the log is known to have ended.
    fn known_end(&self) -> Option<Offset> {
        let points = self.points.iter().map(|it| it.next);
        // The recovery point also follows the log start, which may lie inside a batch.
        let ends = points.chain([self.recovery_point, self.synced]);
        ends.filter(|it| self.log_start < *it && *it < Offset::MAX).max()
    }

    /// Returns the former log end, if the walk stopped at the last batch of the newest durable
    /// point. The batch must have its full length, and either its checksum field or the bytes that
    /// it covers must be unchanged.
    pub(super) fn end_of_damaged(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<Option<Offset>, OpenError> {
        let at = broken.walked.end;
        let next = broken.walked.next;
        let Some(point) = self.points.iter().max_by_key(|it| it.next).filter(|it| {
            (it.segment, it.last_batch.at) == (broken.base, at)
                && (at + byte_count(HEADER_BYTES)..=window.length).contains(&it.at)
                && next < it.next
                && it.next <= self.limit
        }) else {
            return Ok(None);
        };
        let header = window.get(self.files, at, u64_of(HEADER_BYTES), 0)?;
        let is_named = header[CRC_AT..ATTRIBUTES_AT] == point.last_batch.crc.to_be_bytes();
        let covered = at + byte_count(ATTRIBUTES_AT);
        let mut crc = 0;
        window.each(self.files, covered, point.at, |it| crc = crc32c::crc32c_append(crc, it))?;
        Ok((is_named || crc == point.last_batch.crc).then_some(point.next))
    }

    /// Quarantines the damaged last batch and starts an empty segment at `end`, so that the log end
    /// does not move back. A group that has committed `end` would skip new records below it.
    pub(super) fn keep_end(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        end: Offset,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left, OpenError> {
        self.quarantine(broken, window, window.length, Some(end))?;
        // The new segment comes before the truncation, so that its name keeps the log end in a
        // crash.
        let file = self.files.create(&SegmentFile::new(end, FileKind::Log).to_string())?;
        self.files.close(file)?;
        self.files.sync_directory()?;
        seen.insert(end, Seen { modified_ms: self.now.0, ..Seen::default() });
        let at = broken.walked.end;
        self.files.truncate(window.file, ByteCount(at.0))?;
        Ok(if Position(0) < at { Left::Batches(()) } else { Left::Nothing })
    }
}
