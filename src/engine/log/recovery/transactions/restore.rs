//! Writes lost markers over the damage at which a walk has stopped. This happens before the segment
//! is truncated and its `.txnindex` is rebuilt, so a crash in between destroys no evidence.

use std::collections::BTreeMap;

use super::confirm::{has_lost_end, open_at, track};
use super::folder;
use super::lost::{self, Basis, Hole, LostMarker};
use super::neighbours::NextMarker;
use super::remains::{self, Remains};
use super::tracker::Tracker;
use crate::disk::Step;
use crate::format::aborted;
use crate::format::batch::{ATTRIBUTES_AT, CRC_AT};
use crate::format::control::{self, MARKER_BATCH_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::config::Durability;
use crate::log::corrupt_ranges::{Boundary, CorruptRange};
use crate::log::recovery::directory::ListedSegment;
use crate::log::recovery::producers::Span;
use crate::log::recovery::repair::{Broken, quarantine_name};
use crate::log::recovery::report::OpenError;
use crate::log::recovery::search::is_lost_write;
use crate::log::recovery::segments::Examination;
use crate::log::recovery::walk::{Walked, Window};
use crate::log::segment::relative;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, byte_count};

type Segments = BTreeMap<Offset, ListedSegment>;

/// The distance of a marker's type field from the end of its batch. The type is followed by a
/// six-byte value with its length, and by the count of headers.
const TYPE_FROM_END_BYTES: usize = size_of::<i16>() + 1 + 6 + 1;

impl Examination<'_, '_> {
    /// Corrects a marker with a flipped bit, or restores markers that were lost with the end of the
    /// file. Returns `true` if the segment must be walked again.
    pub(in crate::log::recovery) fn repair_markers(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        seen: &mut Segments,
    ) -> Result<bool, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        if at == window.length {
            return Ok(
                self.may_lack_end(broken) && self.restore_markers(broken, window, None, seen)?
            );
        }
        let Some((header, mut bytes)) = remains::correct(self.files, window, at)? else {
            return Ok(false);
        };
        let stored = Offset(header.base_offset.cast_unsigned());
        let offset = if window.get(self.files, at, MARKER_BATCH_BYTES.0, 0)?.starts_with(&bytes) {
            // Only the marker's offset can be wrong. The next batch must confirm the correction.
            let after =
                window.whole_batch(self.files, at + MARKER_BATCH_BYTES)?.map(|batch| batch.first);
            let is_flipped = (stored.0 ^ next.0).count_ones() == 1;
            let fits = after.or(broken.next_base).is_none_or(|it| it == next + 1);
            Some(next).filter(|_| is_flipped && fits)
        } else {
            Some(stored).filter(|it| next <= *it)
        };
        let offset = offset.filter(|it| *it < broken.limit && relative(broken.base, *it).is_some());
        let marker = offset.and_then(|it| LostMarker::corrected(&header, &bytes, it));
        let Some(marker) = marker else { return Ok(false) };
        if !self.is_writable(broken)? {
            return Ok(false);
        }
        bytes[..size_of::<u64>()].copy_from_slice(&marker.offset.0.to_be_bytes());
        self.report.lost_markers.push(marker);
        self.overwrite(broken, window, bytes, seen).map(|()| true)
    }

    /// Restores the markers that were between the walk's end and `next_batch`, or the segment's end
    /// if there is none. Returns `true` if the segment must be walked again.
    pub(in crate::log::recovery) fn restore_markers(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        next_batch: Option<(Position, Offset)>,
        seen: &mut Segments,
    ) -> Result<bool, OpenError> {
        let Some(hole) = self.hole(broken, window, next_batch)? else { return Ok(false) };
        let from = hole.range.from;
        let span = Span { base: broken.base, end: from.offset, bytes: ByteCount(from.at.0) };
        let index = folder::read_whole(self.files, span.base, FileKind::TxnIndex)?;
        let mut tracker = Tracker::new(span.base, open_at(self.files, span.base, None)?, &index);
        track(self.files, span, &mut tracker)?;
        // Gaps elsewhere show a topic that was compacted once.
        let is_compacted =
            tracker.has_gaps || (self.config.cleanup_policy.compact && broken.next_base.is_some());
        let end = hole.range.to.offset;
        if from.at == window.length
            && is_compacted
            && !tracker.lacks_marker(end)
            && !has_lost_end(self.files, &tracker, end)?
        {
            return Ok(false);
        }
        if end == Offset::MAX {
            let remains = remains::examine(self.files, window, hole.range)?;
            self.report.has_torn_records = remains == Remains::NoMarker;
        }
        let mut lost = lost::markers_in(self.files, hole, &tracker)?;
        if lost.is_empty() || !self.is_writable(broken)? {
            return Ok(false);
        }
        let (bytes, next) = self.encode(&mut lost, hole);
        let known = &mut self.report.lost_markers;
        let key = |it: &LostMarker| (it.producer_id, it.first_offset);
        lost.retain(|it| it.needs_marker || !known.iter().any(|other| key(other) == key(it)));
        known.extend(&lost);
        if bytes.is_empty() {
            return Ok(false);
        }
        // Report first: once the markers are written, nothing shows that they were in doubt.
        let doubts = Vec::from_iter(lost.iter().filter_map(LostMarker::loss));
        if let Some(report) = self.files.report_doubts.filter(|_| !doubts.is_empty()) {
            report(&self.files.directory, doubts);
        }
        let unplaced = lost.iter().filter(|it| it.basis == Basis::NoRoom);
        for marker in unplaced.filter_map(|it| it.next_marker) {
            self.turn_into_abort(marker, seen)?;
        }
        if from.at < window.length {
            let to = window.length.min(from.at + byte_count(bytes.len()));
            self.quarantine(broken, window, to, Some(next))?;
        }
        self.overwrite(broken, window, bytes, seen).map(|()| true)
    }

    /// Whether a segment that ends with a whole batch may have had more.
    fn may_lack_end(&self, broken: &Broken<'_>) -> bool {
        let next = broken.walked.next;
        let is_salvage = !self.clean && self.synced == Offset::MAX;
        let has_markers = broken.segment.txn_index_bytes.is_some() || self.rebuilt.has_transactions;
        let ends_early = match broken.next_base {
            Some(base) => next < base && (!self.config.cleanup_policy.compact || has_markers),
            None => next < self.recovery_point || (is_salvage && self.rebuilt.has_transactions),
        };
        ends_early
            && self.files.coordinator.is_some()
            && !self.quarantines.contains(&quarantine_name(next))
    }

    /// Returns the hole at which the walk stopped, or `None` for an ordinary torn write. Markers in
    /// a torn write were never acknowledged, so the coordinator writes them again.
    fn hole(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        next_batch: Option<(Position, Offset)>,
    ) -> Result<Option<Hole>, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let (to_at, to_offset) = next_batch.unwrap_or((window.length, broken.limit));
        let is_tail = next_batch.is_none() && broken.next_base.is_none();
        let is_marker_sized =
            to_at - at == MARKER_BATCH_BYTES && !window.is_empty_from(self.files, at)?;
        let was_synced = next < self.synced;
        let is_device_mode = self.config.durability() == Durability::Device;
        let is_torn = !was_synced
            && (self.files.coordinator.is_none()
                || (is_tail && !is_marker_sized)
                || (is_device_mode && is_lost_write(self.files, window, at, to_at)?));
        if is_torn || to_offset <= next || relative(broken.base, next).is_none() {
            return Ok(None);
        }
        let is_loss = match is_tail {
            true => next < self.recovery_point || (was_synced && is_marker_sized),
            false => at < to_at,
        };
        let from = Boundary { at, offset: next };
        let to = Boundary { at: to_at, offset: to_offset };
        let range = CorruptRange { segment: broken.base, from, to };
        Ok(Some(Hole::new(range, ByteCount(window.length.0), is_loss)))
    }

    /// Gives the markers the first offsets of the hole; returns their batches and the next offset.
    fn encode(&self, lost: &mut [LostMarker], hole: Hole) -> (Vec<u8>, Offset) {
        let mut bytes = Vec::new();
        let first = hole.range.from.offset;
        let mut next = first;
        let epoch = self.rebuilt.epochs.epoch_of(first);
        for lost in lost.iter_mut().filter(|it| it.needs_marker) {
            if next - first == hole.room {
                lost.basis = Basis::NoRoom;
                lost.offset = lost.next_marker.map_or(lost.offset, |it| it.offset);
                continue;
            }
            lost.offset = next;
            next = next + 1;
            bytes.extend_from_slice(lost.batch(epoch.unwrap_or(LeaderEpoch::NONE)).as_bytes());
        }
        (bytes, next)
    }

    /// Rewrites an intact marker as an abort. An index entry alone would not do, because consumers
    /// end an aborted transaction only at an abort marker.
    fn turn_into_abort(&mut self, marker: NextMarker, seen: &Segments) -> Result<(), OpenError> {
        let name = SegmentFile::new(marker.segment, FileKind::Log).to_string();
        let mut bytes = self.files.read_range(&name, marker.at.0, marker.size.0)?;
        let type_at = bytes.len() - TYPE_FROM_END_BYTES;
        bytes[type_at..][..size_of::<i16>()].copy_from_slice(&control::ABORT.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
        bytes[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        let file = self.files.create(&name)?;
        self.files.write(file, marker.at, bytes.freeze())?;
        self.files.step(Step::Sync { file })?;
        self.files.close(file)?;
        // `overwrite` restores the modification time of the segment with the hole.
        if let Some(later) = seen.get(&marker.segment) {
            self.files.set_modified(&name, later.modified_ms)?;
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
        let length = broken.segment.txn_index_bytes;
        if length.is_none() || new_base == broken.base {
            return Ok(length);
        }
        let index = folder::read_whole(self.files, broken.base, FileKind::TxnIndex)?;
        // The rest is copied unparsed, so that any damage in it shows in the copy too.
        let earlier =
            aborted::whole_entries(&index).take_while(|it| it.last_offset < new_base.to_wire());
        let rest = index[earlier.count() * aborted::ENTRY_BYTES..].to_vec();
        if rest.is_empty() {
            return Ok(None);
        }
        let length = byte_count(rest.len());
        let file =
            self.files.create(&SegmentFile::new(new_base, FileKind::TxnIndex).to_string())?;
        self.files.write(file, Position(0), rest.into())?;
        self.files.truncate(file, length)?;
        self.files.close(file)?;
        self.rebuilt.split_txn_indexes.push((new_base, length));
        Ok(Some(length))
    }

    fn is_writable(&mut self, broken: &Broken<'_>) -> Result<bool, OpenError> {
        self.files.are_writable(&[SegmentFile::new(broken.base, FileKind::Log).to_string()])
    }

    fn overwrite(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        bytes: Vec<u8>,
        seen: &mut Segments,
    ) -> Result<(), OpenError> {
        let at = broken.walked.end;
        let log_bytes = ByteCount(window.length.max(at + byte_count(bytes.len())).0);
        self.files.write(window.file, at, bytes.into())?;
        self.files.step(Step::Sync { file: window.file })?;
        // Retention uses the modification time if the records have no timestamps.
        let name = SegmentFile::new(broken.base, FileKind::Log).to_string();
        self.files.set_modified(&name, broken.segment.modified_ms)?;
        seen.insert(broken.base, ListedSegment { log_bytes, ..broken.segment });
        Ok(())
    }
}
