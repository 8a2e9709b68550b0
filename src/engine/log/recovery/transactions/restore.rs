//! Writes lost markers over the damage that has stopped a *walk*, recovery's scan of a segment.
//!
//! The markers are written before the segment is truncated and its `.txnindex` is rebuilt, so a
//! crash in between destroys no evidence. A *hole* is the range of bytes and offsets that is lost.

use std::collections::BTreeMap;

use super::confirm::{has_lost_end, open_at, track};
use super::folder;
use super::lost::{self, Basis, Hole, LostMarker};
use super::neighbours::NextMarker;
use super::remains::{self, CorrectedBatch, Remains};
use super::tracker::Tracker;
use crate::disk::Step;
use crate::format::aborted;
use crate::format::batch::{ATTRIBUTES_AT, CRC_AT};
use crate::format::control::{self, MARKER_BATCH_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::config::Durability;
use crate::log::recovery::directory::ListedSegment;
use crate::log::recovery::producers::Span;
use crate::log::recovery::repair::{Broken, quarantine_name};
use crate::log::recovery::report::OpenError;
use crate::log::recovery::search::is_lost_write;
use crate::log::recovery::segments::Examination;
use crate::log::recovery::walk::{Walked, Window};
use crate::log::segments::corrupt_ranges::{Boundary, CorruptRange};
use crate::log::segments::segment::relative;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, byte_count};

/// The files of each segment in the partition's folder, by base offset.
type Segments = BTreeMap<Offset, ListedSegment>;

/// The distance of a marker's type field from the end of its batch. The type is followed by a
/// six-byte value with its length, and by the count of headers.
const TYPE_FROM_END_BYTES: usize = size_of::<i16>() + 1 + 6 + 1;

/// The batches of the markers that are written into a hole.
struct EncodedMarkers {
    bytes: Vec<u8>,
    /// The offset after the last marker.
    next_offset: Offset,
}

impl Examination<'_, '_> {
    /// Corrects a marker with a flipped bit, or restores markers that were lost with the end of the
    /// file. Returns `true` if the segment must be walked again.
    pub(in crate::log::recovery) fn repair_markers(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        segments: &mut Segments,
    ) -> Result<bool, OpenError> {
        let at = broken.walked.end;
        if at == window.length {
            if !self.may_lack_end(broken) {
                return Ok(false);
            }
            return self.restore_markers(broken, window, None, segments);
        }

        let Some(batch) = remains::correct(self.files, window, at)? else { return Ok(false) };
        let Some(offset) = self.corrected_offset(broken, window, &batch)? else { return Ok(false) };
        let fits_segment = offset < broken.limit && relative(broken.base, offset).is_some();
        if !fits_segment {
            return Ok(false);
        }
        let Some(marker) = LostMarker::corrected(&batch, offset) else { return Ok(false) };
        if !self.is_writable(broken)? {
            return Ok(false);
        }

        // A batch begins with its base offset.
        let mut bytes = batch.bytes;
        bytes[..size_of::<u64>()].copy_from_slice(&marker.offset.0.to_be_bytes());
        self.report.lost_markers.push(marker);
        self.overwrite(broken, window, bytes, segments)?;
        Ok(true)
    }

    /// Returns the offset of the corrected batch at which the walk stopped, if it is plausible.
    fn corrected_offset(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        batch: &CorrectedBatch,
    ) -> Result<Option<Offset>, OpenError> {
        let Walked { end: at, next: expected_offset, .. } = *broken.walked;
        let stored_offset = Offset(batch.header.base_offset.cast_unsigned());
        let stored_bytes = window.get(self.files, at, MARKER_BATCH_BYTES.0, 0)?;
        let was_corrected = !stored_bytes.starts_with(&batch.bytes);
        if was_corrected {
            return Ok((expected_offset <= stored_offset).then_some(stored_offset));
        }

        // Only the offset can be wrong, which the checksum does not cover. It must be one bit away
        // from the expected offset, and the next batch or segment must confirm the correction.
        let next_batch = window.whole_batch(self.files, at + MARKER_BATCH_BYTES)?;
        let following_offset = next_batch.map(|batch| batch.first).or(broken.next_base);
        let is_one_bit_flipped = (stored_offset.0 ^ expected_offset.0).count_ones() == 1;
        let is_confirmed = following_offset.is_none_or(|offset| offset == expected_offset + 1);
        Ok((is_one_bit_flipped && is_confirmed).then_some(expected_offset))
    }

    /// Restores the markers that were between the walk's end and `next_batch`, or the segment's end
    /// if there is no next batch. Returns `true` if the segment must be walked again.
    pub(in crate::log::recovery) fn restore_markers(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        next_batch: Option<(Position, Offset)>,
        segments: &mut Segments,
    ) -> Result<bool, OpenError> {
        let Some(hole) = self.find_hole(broken, window, next_batch)? else { return Ok(false) };
        let CorruptRange { from, to, .. } = hole.range;
        let tracker = self.track_up_to(broken.base, from)?;
        let is_at_file_end = from.at == window.length;
        if is_at_file_end && self.may_compaction_explain_gap(broken, &tracker, to.offset)? {
            return Ok(false);
        }
        let is_at_log_end = to.offset == Offset::MAX;
        if is_at_log_end {
            let remains = remains::examine(self.files, window, hole.range)?;
            self.report.has_torn_records = remains == Remains::NoMarker;
        }

        let mut lost = lost::markers_in(self.files, hole, &tracker)?;
        if lost.is_empty() || !self.is_writable(broken)? {
            return Ok(false);
        }
        let encoded = self.place_and_encode(&mut lost, hole);
        // A transaction that gets no marker is found again by the next walk, but is reported once.
        lost.retain(|marker| marker.needs_marker || !self.is_reported(marker));
        self.report.lost_markers.extend(&lost);
        if encoded.bytes.is_empty() {
            return Ok(false);
        }

        // Report first: once the markers are written, nothing shows that they were in doubt.
        let doubts: Vec<_> = lost.iter().filter_map(LostMarker::loss).collect();
        if let Some(report_doubts) = self.files.report_doubts
            && !doubts.is_empty()
        {
            report_doubts(&self.files.directory, doubts);
        }

        for marker in &lost {
            if marker.basis == Basis::NoRoom
                && let Some(next_marker) = marker.next_marker
            {
                self.turn_into_abort(next_marker, segments)?;
            }
        }
        if from.at < window.length {
            let overwritten_end = window.length.min(from.at + byte_count(encoded.bytes.len()));
            self.quarantine(broken, window, overwritten_end, Some(encoded.next_offset))?;
        }
        self.overwrite(broken, window, encoded.bytes, segments)?;
        Ok(true)
    }

    /// Follows the transactions of the segment at `base` from its start to `end`.
    fn track_up_to(&mut self, base: Offset, end: Boundary) -> Result<Tracker, OpenError> {
        let index = folder::read_whole(self.files, base, FileKind::TxnIndex)?;
        let open = open_at(self.files, base, None)?;
        let mut tracker = Tracker::new(base, open, &index);
        let span = Span { base, end: end.offset, bytes: ByteCount(end.at.0) };
        track(self.files, span, &mut tracker)?;
        Ok(tracker)
    }

    /// Whether compaction may have removed the offsets between the last batch and `gap_end`.
    fn may_compaction_explain_gap(
        &mut self,
        broken: &Broken<'_>,
        tracker: &Tracker,
        gap_end: Offset,
    ) -> Result<bool, OpenError> {
        let is_sealed = broken.next_base.is_some();
        // Gaps elsewhere in the segment show that the topic was compacted once.
        let is_compacted = tracker.has_gaps || (self.config.cleanup_policy.compact && is_sealed);
        if !is_compacted || tracker.lacks_marker(gap_end) {
            return Ok(false);
        }
        Ok(!has_lost_end(self.files, tracker, gap_end)?)
    }

    /// Whether the report already has a lost marker for the same transaction.
    fn is_reported(&self, marker: &LostMarker) -> bool {
        self.report.lost_markers.iter().any(|reported| {
            reported.producer_id == marker.producer_id
                && reported.first_offset == marker.first_offset
        })
    }

    /// Whether a segment that ends with a whole batch may have had more batches.
    fn may_lack_end(&self, broken: &Broken<'_>) -> bool {
        let next_offset = broken.walked.next;
        let has_transactions = self.rebuilt.has_transactions;
        let ends_early = match broken.next_base {
            Some(next_base) => {
                let has_markers = broken.segment.txn_index_bytes.is_some() || has_transactions;
                next_offset < next_base && (!self.config.cleanup_policy.compact || has_markers)
            }
            None => {
                // A salvage (`OpenOptions::SALVAGE`) counts all offsets as synced, although the
                // stop was not clean.
                let is_salvage = !self.clean && self.synced == Offset::MAX;
                next_offset < self.recovery_point || (is_salvage && has_transactions)
            }
        };
        ends_early
            && self.files.coordinator.is_some()
            && !self.quarantines.contains(&quarantine_name(next_offset))
    }

    /// Returns the hole at which the walk stopped, or `None` for an ordinary torn write. Markers in
    /// a torn write were never acknowledged, so the coordinator writes them again.
    fn find_hole(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        next_batch: Option<(Position, Offset)>,
    ) -> Result<Option<Hole>, OpenError> {
        let from = Boundary { at: broken.walked.end, offset: broken.walked.next };
        let to = match next_batch {
            Some((at, offset)) => Boundary { at, offset },
            None => Boundary { at: window.length, offset: broken.limit },
        };
        let is_at_log_end = next_batch.is_none() && broken.next_base.is_none();
        let is_marker_sized =
            to.at - from.at == MARKER_BATCH_BYTES && !window.is_empty_from(self.files, from.at)?;

        // Only bytes that were not yet synced can be a torn write.
        let was_synced = from.offset < self.synced;
        if !was_synced {
            let is_torn_tail = is_at_log_end && !is_marker_sized;
            if self.files.coordinator.is_none() || is_torn_tail {
                return Ok(None);
            }
            let is_device_mode = self.config.durability() == Durability::Device;
            if is_device_mode && is_lost_write(self.files, window, from.at, to.at)? {
                return Ok(None);
            }
        }
        let has_offset_for_marker =
            from.offset < to.offset && relative(broken.base, from.offset).is_some();
        if !has_offset_for_marker {
            return Ok(None);
        }

        let is_loss = if is_at_log_end {
            from.offset < self.recovery_point || (was_synced && is_marker_sized)
        } else {
            from.at < to.at
        };
        let range = CorruptRange { segment: broken.base, from, to };
        Ok(Some(Hole::new(range, ByteCount(window.length.0), is_loss)))
    }

    /// Gives the markers the first offsets of the hole, and encodes their batches. A marker for
    /// which no offset is left gets [`Basis::NoRoom`] and no batch.
    fn place_and_encode(&self, lost: &mut [LostMarker], hole: Hole) -> EncodedMarkers {
        let hole_start = hole.range.from.offset;
        let leader_epoch = self.rebuilt.epochs.epoch_of(hole_start).unwrap_or(LeaderEpoch::NONE);
        let mut bytes = Vec::new();
        let mut next_offset = hole_start;
        for marker in lost.iter_mut().filter(|marker| marker.needs_marker) {
            let is_hole_full = next_offset - hole_start == hole.markers_max;
            if is_hole_full {
                marker.basis = Basis::NoRoom;
                if let Some(next_marker) = marker.next_marker {
                    marker.offset = next_marker.offset;
                }
                continue;
            }
            marker.offset = next_offset;
            next_offset = marker.offset + 1;
            bytes.extend_from_slice(marker.batch(leader_epoch).as_bytes());
        }
        EncodedMarkers { bytes, next_offset }
    }

    /// Rewrites an intact marker as an abort. An index entry alone would not do, because consumers
    /// end an aborted transaction only at an abort marker.
    fn turn_into_abort(
        &mut self,
        marker: NextMarker,
        segments: &Segments,
    ) -> Result<(), OpenError> {
        let name = SegmentFile::new(marker.segment, FileKind::Log).to_string();
        let mut bytes = self.files.read_range(&name, marker.at.0, marker.size.0)?;
        let type_at = bytes.len() - TYPE_FROM_END_BYTES;
        let type_end = type_at + size_of::<i16>();
        bytes[type_at..type_end].copy_from_slice(&control::ABORT.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
        bytes[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());

        let file = self.files.create(&name)?;
        self.files.write(file, marker.at, bytes.freeze())?;
        self.files.step(Step::Sync { file })?;
        self.files.close(file)?;

        // This restores a later segment's modification time. `overwrite` does so for the segment
        // with the hole.
        if let Some(later_segment) = segments.get(&marker.segment) {
            self.files.set_modified(&name, later_segment.modified_ms)?;
        }
        Ok(())
    }

    /// Copies the `.txnindex` entries of a segment that is split off, as evidence for further
    /// damage in it. Returns the length of the new file, if there is one.
    pub(in crate::log::recovery) fn split_txn_index(
        &mut self,
        broken: &Broken<'_>,
        new_base: Offset,
    ) -> Result<Option<ByteCount>, OpenError> {
        let old_length = broken.segment.txn_index_bytes;
        if old_length.is_none() || new_base == broken.base {
            return Ok(old_length);
        }

        let index = folder::read_whole(self.files, broken.base, FileKind::TxnIndex)?;
        let earlier_count = aborted::whole_entries(&index)
            .take_while(|entry| entry.last_offset < new_base.to_wire())
            .count();
        // The later entries are copied unparsed, so that any damage in them shows in the copy too.
        let later_entries = index[earlier_count * aborted::ENTRY_BYTES..].to_vec();
        if later_entries.is_empty() {
            return Ok(None);
        }

        let length = byte_count(later_entries.len());
        let name = SegmentFile::new(new_base, FileKind::TxnIndex).to_string();
        let file = self.files.create(&name)?;
        self.files.write(file, Position(0), later_entries.into())?;
        self.files.truncate(file, length)?;
        self.files.close(file)?;
        self.rebuilt.split_txn_indexes.push((new_base, length));
        Ok(Some(length))
    }

    fn is_writable(&mut self, broken: &Broken<'_>) -> Result<bool, OpenError> {
        self.files.are_writable(&[SegmentFile::new(broken.base, FileKind::Log).to_string()])
    }

    /// Writes `bytes` at the position where the walk stopped, and syncs them.
    fn overwrite(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        bytes: Vec<u8>,
        segments: &mut Segments,
    ) -> Result<(), OpenError> {
        let at = broken.walked.end;
        let file_end = window.length.max(at + byte_count(bytes.len()));
        self.files.write(window.file, at, bytes.into())?;
        self.files.step(Step::Sync { file: window.file })?;

        // The modification time is restored, since retention uses it for records without times.
        let name = SegmentFile::new(broken.base, FileKind::Log).to_string();
        self.files.set_modified(&name, broken.segment.modified_ms)?;
        segments.insert(
            broken.base,
            ListedSegment { log_bytes: ByteCount(file_end.0), ..broken.segment },
        );
        Ok(())
    }
}
