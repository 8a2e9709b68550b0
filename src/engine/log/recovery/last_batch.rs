//! Handles damage in a log's last batch.
//!
//! No later batch shows where the log ended. So recovery takes the former end from the recovery
//! point and from the durable points, which record the log's state at a sync. Without them,
//! recovery would accept a corrupted higher offset, or assign lost offsets a second time.

use std::collections::BTreeMap;

use super::directory::ListedSegment;
use super::repair::{Broken, RepairOutcome};
use super::report::OpenError;
use super::segments::Examination;
use super::walk::Window;
use crate::format::batch::{ATTRIBUTES_AT, BatchHeader, CRC_AT, HEADER_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::segments::segment::is_nearly_full;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of};

/// The furthest offset that a log is known to have reached.
#[derive(Clone, Copy)]
pub(in crate::log) struct KnownEnd {
    pub offset: Offset,
    /// Whether a clean stop or a durable point shows that a batch ended at `offset`.
    is_exact: bool,
    segment_bytes: ByteCount,
}

impl KnownEnd {
    /// Whether a sound last batch at `at` explains this offset. A running log may keep its
    /// recovery point at the last offset of a nearly full segment, one before the end.
    pub fn is_explained_by(self, at: Position, header: &BatchHeader) -> bool {
        !self.is_exact
            && header.last_offset() == Some(self.offset)
            && is_nearly_full(at..at + header.size, self.segment_bytes)
    }
}

impl Examination<'_, '_> {
    pub(super) fn known_end(&self) -> Option<KnownEnd> {
        let point_offsets = self.points.iter().map(|point| point.next);
        let ends = point_offsets.chain([self.recovery_point, self.synced]);
        // The recovery point also follows the log start, which may lie inside a batch. So only an
        // offset after the log start counts.
        let offset = ends.filter(|end| self.log_start < *end && *end < Offset::MAX).max()?;
        let is_exact = self.clean || self.points.iter().any(|point| point.next == offset);
        Some(KnownEnd { offset, is_exact, segment_bytes: self.config.segment_bytes })
    }

    /// Returns the former log end, if the walk stopped at the last batch of the newest durable
    /// point. The batch must have its full length, and either its checksum field or the bytes that
    /// the checksum covers must be unchanged.
    pub(super) fn end_of_damaged_last_batch(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<Option<Offset>, OpenError> {
        let Some(point) = self.points.iter().max_by_key(|point| point.next) else {
            return Ok(None);
        };
        let at = broken.walked.end;
        let header_end = at + byte_count(HEADER_BYTES);
        let is_last_batch = point.segment == broken.base && point.last_batch.at == at;
        let has_full_length = header_end <= point.at && point.at <= window.length;
        let do_offsets_fit = broken.walked.next < point.next && point.next <= self.limit;
        if !(is_last_batch && has_full_length && do_offsets_fit) {
            return Ok(None);
        }

        let expected_crc = point.last_batch.crc;
        let header = window.get(self.files, at, u64_of(HEADER_BYTES), 0)?;
        let is_crc_field_unchanged = header[CRC_AT..ATTRIBUTES_AT] == expected_crc.to_be_bytes();

        let checksummed_from = at + byte_count(ATTRIBUTES_AT);
        let mut computed_crc = 0;
        window.read_in_pieces(self.files, checksummed_from, point.at, |bytes| {
            computed_crc = crc32c::crc32c_append(computed_crc, bytes);
        })?;

        let is_same_batch = is_crc_field_unchanged || computed_crc == expected_crc;
        Ok(is_same_batch.then_some(point.next))
    }

    /// Quarantines the damaged last batch and starts an empty segment at `log_end`, so that the log
    /// end does not move back. A group that has committed `log_end` would skip new records that got
    /// lower offsets.
    pub(super) fn preserve_log_end(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        log_end: Offset,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<RepairOutcome, OpenError> {
        self.quarantine(broken, window, window.length, Some(log_end))?;

        // The new segment is created before the truncation, so that its name records the log end
        // even after a crash.
        let file = self.files.create(&SegmentFile::new(log_end, FileKind::Log).to_string())?;
        self.files.close(file)?;
        self.files.sync_directory()?;
        let new_segment = ListedSegment { modified_ms: self.now.0, ..ListedSegment::default() };
        pending.insert(log_end, new_segment);

        let valid_end = broken.walked.end;
        self.files.truncate(window.file, ByteCount(valid_end.0))?;
        Ok(RepairOutcome::after_truncation_at(valid_end))
    }
}
