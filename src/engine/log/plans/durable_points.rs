//! The durable points of one log. A *durable point* is a place inside a segment at which recovery
//! may begin. It carries the state of the indexes and the producers there.
//!
//! That state exists in memory only for the end of the staged batches, ahead of the files. So a
//! point is *noted* at that end, and *reached* when the device has caught up with it.
//!
//! A point describes bytes that never change. An old point therefore stays as valid as the newest,
//! and any point may be discarded.
//!
//! The public names, such as [`RecoveryCheckpoint`], call a durable point a checkpoint.

use std::sync::Arc;

use crate::disk::Step;
use crate::disk::plan::Steps;
use crate::format::durable_points::{Frame, Prefix, RecoveryCheckpoint};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::state::{Cause, LogState};
use crate::units::{ByteCount, Offset, Position, u64_of, usize_of};

/// Any point may save this many producers. For each further producer the log must have grown by
/// [`TAIL_BYTES_PER_PRODUCER`], because a short tail is read faster than a long table is written.
const PRODUCERS_FREE: usize = 256;
const TAIL_BYTES_PER_PRODUCER: u64 = 2048;

/// The durable points of a log.
#[derive(Debug, Default)]
pub(in crate::log) struct DurablePoints {
    /// The newest point that was reached, or that recovery has validated.
    last: Option<Arc<RecoveryCheckpoint>>,
    /// In a replica, an older point below the high watermark. A truncation seldom cuts before it.
    committed: Option<Arc<RecoveryCheckpoint>>,
    /// The state of the log when a point was last noted. [`Lag`] is measured from here.
    baseline: Option<Baseline>,
    /// The point that is noted and not yet reached.
    noted: Option<Box<NotedPoint>>,
    /// The base offset of the segment for whose index files the directory was last synced.
    directory_synced_for: Option<Offset>,
}

impl DurablePoints {
    /// The points that recovery may begin at, newest first.
    pub fn reached(&self) -> impl Iterator<Item = &Arc<RecoveryCheckpoint>> {
        self.last.iter().chain(&self.committed)
    }

    /// The newest point, if there is one.
    pub fn newest(&self) -> &[Arc<RecoveryCheckpoint>] {
        self.last.as_slice()
    }
}

/// The state of a log at the moment when a point was noted.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    end: LogPosition,
    layout: SealedLayout,
    /// Whether that point includes a sync of the indexes.
    is_indexed: bool,
}

/// A position in the `.log` of the segment with the base offset `segment`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LogPosition {
    segment: Offset,
    at: Position,
}

/// A fingerprint of the sealed segments, which changes when retention or compaction changes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SealedLayout {
    segments: usize,
    first_dirty: Option<Offset>,
}

#[derive(Debug)]
struct NotedPoint {
    point: RecoveryCheckpoint,
    /// Whether the producers were saved. If not, the files are synced, but the point is discarded.
    has_producers: bool,
    /// Whether the indexes have to be synced before the point is reached.
    wants_indexes: bool,
    /// Whether index entries had been deferred, and are now written for this point.
    has_deferred_entries: bool,
}

/// The files that are synced for a point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum SyncScope {
    /// Only the `.log` is synced. The point is valid after the process is killed, but a power cut
    /// may void it.
    Records,
    /// The indexes are synced too, so that the point is valid after a power cut.
    RecordsAndIndexes,
}

/// The distance between a log and the point that was last noted in it.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Lag {
    /// The bytes that were appended after that point.
    pub bytes: ByteCount,
    /// Whether the log has grown or its sealed segments have changed. If not, a new point would
    /// only add that the indexes are synced.
    pub has_changed: bool,
    /// Whether the `.log` files have records that are not synced.
    pub needs_sync: bool,
    /// Whether that point has synced indexes, and all changes since are appends to the journal.
    pub is_all_journaled: bool,
}

/// The progress of a noted point.
pub(in crate::log) enum PointProgress {
    /// The point waits for an append plan, or for the index files after a roll.
    Writing,
    /// The point waits for a housekeeping plan that syncs.
    Syncing,
    /// The point is reached or was given up. The frame is the entry to write to the file
    /// `durable-points`, and is `None` if there is nothing to record.
    Over(Option<Frame>),
}

impl PartitionLog {
    /// Makes a point at the end of a log that was closed cleanly.
    pub fn closing_checkpoint(&mut self) -> Option<Frame> {
        if self.state != LogState::Offline(Cause::Closed) || self.is_in_flight() {
            return None;
        }
        let producers = self.producers.save();
        let point = self.durable_point_at_end()?;
        self.reach_durable_point(RecoveryCheckpoint { is_indexed: true, producers, ..point })
    }

    /// Whether a log that was just opened ends exactly at its newest point, but has other sealed
    /// segments than it had when that point was made.
    pub fn has_other_segments_than_its_point(&self) -> bool {
        let Some(point) = &self.durable_points.last else { return false };
        let ends_at_point =
            point.segment == self.active.base && point.next == self.cursors().log_end;
        ends_at_point && point.sealed != self.sealed_crc_before(point.segment)
    }

    /// Records that recovery began at this point.
    pub(in crate::log) fn opened_at(&mut self, point: Arc<RecoveryCheckpoint>) {
        let has_same_segments = point.sealed == self.sealed_crc_before(point.segment);
        let baseline = Baseline {
            end: LogPosition::of_point(&point),
            layout: self.sealed_layout(),
            is_indexed: point.is_indexed,
        };
        self.durable_points.baseline = has_same_segments.then_some(baseline);
        self.durable_points.last = Some(point);
    }

    /// Gives up the noted point, and makes the next one due even if nothing is appended. A
    /// truncation needs this, because it voids the log's points.
    pub(in crate::log) fn drop_noted_durable_point(&mut self) {
        self.durable_points.noted = None;
        self.durable_points.baseline = None;
    }

    /// Records that the log is synced only up to `synced_end`. Recovery has left the later bytes,
    /// and the names of the files, in the page cache.
    pub(in crate::log) fn set_synced_end(&mut self, synced_end: Target) {
        // If that segment is no longer the active one, it was repaired, and a repair syncs.
        if synced_end.segment == self.active.base {
            self.boundaries.lower_durable_end(synced_end);
        }
        self.has_unsynced_name = true;
    }

    /// Returns how far the log has moved since a point was last noted. Returns `None` if the log
    /// needs no new point, or cannot note one now.
    pub(in crate::log) fn lag(&self) -> Option<Lag> {
        let can_note = self.state == LogState::Serving
            && self.durable_points.noted.is_none()
            && !self.is_truncating()
            && self.active.last_batch.is_some();
        if !can_note {
            return None;
        }

        let needs_sync = self.files_synced_end() < self.cursors().log_end;
        let Some(baseline) = self.durable_points.baseline else {
            return Some(Lag {
                bytes: self.active.size,
                has_changed: true,
                needs_sync,
                is_all_journaled: false,
            });
        };
        let bytes = self.bytes_after_position(baseline.end);
        let has_same_segments = baseline.layout == self.sealed_layout();
        let has_changed = bytes.0 > 0 || !has_same_segments;
        if !has_changed && baseline.is_indexed {
            return None;
        }
        // In the device mode an append that bypasses the journal syncs the file.
        let is_synced_since = LogPosition::of_target(self.file_target()) != baseline.end;
        let is_all_journaled =
            self.is_device_mode() && baseline.is_indexed && has_same_segments && !is_synced_since;
        Some(Lag { bytes, has_changed, needs_sync, is_all_journaled })
    }

    /// The bytes after the newest point, which are about what recovery would have to read.
    pub(in crate::log) fn tail_bytes(&self) -> ByteCount {
        match &self.durable_points.last {
            Some(point) => self.bytes_after_position(LogPosition::of_point(point)),
            None => self.active.size,
        }
    }

    /// The bytes that are written, but only to the page cache.
    pub(in crate::log) fn unsynced_bytes(&self) -> ByteCount {
        let synced_end = LogPosition::of_target(self.file_target());
        let unsynced_or_staged = self.bytes_after_position(synced_end);
        ByteCount(unsynced_or_staged.0.saturating_sub(self.staged_bytes().0))
    }

    /// The bytes that are appended, but not yet written.
    pub(in crate::log) fn staged_bytes(&self) -> ByteCount {
        self.bytes_after_position(LogPosition::of_target(self.boundaries.end()))
    }

    /// Whether a noted point waits for an append plan.
    pub(in crate::log) fn has_unwritten_durable_point(&self) -> bool {
        self.durable_points.noted.as_ref().is_some_and(|noted| !self.is_point_written(noted))
    }

    /// Whether a noted point waits for a sync of its records.
    pub(in crate::log) fn has_unsynced_durable_point(&self) -> bool {
        self.has_durable_point_after(self.files_synced_end())
    }

    /// Whether a point is noted after this offset.
    pub(super) fn has_durable_point_after(&self, offset: Offset) -> bool {
        self.durable_points.noted.as_ref().is_some_and(|noted| offset < noted.point.next)
    }

    /// Defers new index entries until the next point. This does nothing while a point is noted,
    /// because that point relies on the entries of the staged batches being written.
    pub(in crate::log) fn defer_entries(&mut self) {
        if self.durable_points.noted.is_none() {
            self.active.defer_entries();
        }
    }

    /// Notes a point at the end of the staged batches, unless [`PartitionLog::lag`] is `None`. The
    /// caller then calls [`PartitionLog::advance_durable_point`] until the point is reached.
    pub(in crate::log) fn note_durable_point(&mut self, scope: SyncScope) {
        if self.lag().is_none() {
            return;
        }
        let Some(mut point) = self.durable_point_at_end() else { return };

        let extra_producers = u64_of(self.producers.len().saturating_sub(PRODUCERS_FREE));
        let has_producers = self.tail_bytes().0 >= extra_producers * TAIL_BYTES_PER_PRODUCER;
        if has_producers {
            point.producers = self.producers.save();
        }

        let wants_indexes = scope == SyncScope::RecordsAndIndexes;
        self.durable_points.baseline = Some(Baseline {
            end: LogPosition::of_point(&point),
            layout: self.sealed_layout(),
            is_indexed: wants_indexes,
        });

        // If the point needs a write-out of cached bytes, that plan also writes the deferred index
        // entries, so that no append has to wait for them.
        if self.has_unplanned_cached() {
            self.active.stop_deferring_entries();
        }
        let has_deferred_entries = self.active.release_entries();
        let noted = NotedPoint { point, has_producers, wants_indexes, has_deferred_entries };
        self.durable_points.noted = Some(Box::new(noted));
    }

    /// Requests the sync that the noted point still needs, or completes the point. After the first
    /// call, call this again whenever a plan of the log completes.
    pub(in crate::log) fn advance_durable_point(&mut self) -> PointProgress {
        let Some(noted) = &self.durable_points.noted else { return PointProgress::Over(None) };
        let RecoveryCheckpoint { segment, next, .. } = noted.point;

        // A segment that retention has deleted is never synced, and a power cut may bring it back.
        let oldest_base = self.sealed.front().map_or(self.active.base, |oldest| oldest.base);
        let is_segment_deleted = segment < oldest_base;
        if self.state != LogState::Serving || is_segment_deleted {
            self.durable_points.noted = None;
            return PointProgress::Over(None);
        }

        // Bytes that are only in the write cache need no append plan: the sync writes them first.
        let is_only_cached =
            self.boundaries.written().next < next && next <= self.cursors().log_end;
        let is_written_by_sync =
            is_only_cached && self.sealing.is_empty() && !self.active.are_entries_due();
        if !self.is_point_written(noted) && !is_written_by_sync {
            return PointProgress::Writing;
        }

        if self.files_synced_end() < next {
            if !self.is_syncing_segments() {
                self.sync_segments();
            }
            return PointProgress::Syncing;
        }
        let awaits_earlier_flush = self.unflushed().any(|sealed| sealed.base < segment);
        if awaits_earlier_flush || self.wants_index_sync() {
            return PointProgress::Syncing;
        }

        let frame = match self.durable_points.noted.take() {
            Some(noted) if noted.has_producers => self.reach_durable_point(noted.point),
            _ => None,
        };
        PointProgress::Over(frame)
    }

    /// If the noted point waits for a sync of the indexes, returns the point's offset and the steps
    /// of that sync.
    pub(super) fn index_sync(&mut self) -> Option<(Offset, Steps)> {
        if !self.wants_index_sync() {
            return None;
        }
        let noted = self.durable_points.noted.as_ref()?;
        let RecoveryCheckpoint { segment, next, indexes, .. } = noted.point;
        let [_, _, txn_index] = indexes;

        let mut steps = Steps::new();
        steps.push(Step::Sync { file: self.active.files.index });
        steps.push(Step::Sync { file: self.active.files.time_index });
        let has_txn_index = txn_index.length.0 > 0;
        if has_txn_index {
            steps.extend(self.sync_steps(SegmentFile::new(segment, FileKind::TxnIndex)));
        }

        // The names of the files have to be durable too. A `.txnindex` may have been created since
        // the last sync of the directory.
        let is_new_segment = self.durable_points.directory_synced_for != Some(segment);
        self.durable_points.directory_synced_for = Some(segment);
        if is_new_segment || has_txn_index {
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        Some((next, steps))
    }

    /// Records that the indexes are synced for the point at the offset `next`.
    pub(super) fn indexes_synced(&mut self, next: Offset) {
        // After a roll, the point that asked for this sync may no longer be the noted one.
        if let Some(noted) = &mut self.durable_points.noted
            && noted.point.next == next
        {
            noted.point.is_indexed = true;
        }
    }

    /// Whether the noted point waits for a sync of the active segment's indexes. The indexes of a
    /// sealed segment are left to the flush of that segment.
    fn wants_index_sync(&self) -> bool {
        let Some(noted) = &self.durable_points.noted else { return false };
        let is_written = self.state == LogState::Serving && self.is_point_written(noted);
        let lacks_indexes = noted.wants_indexes && !noted.point.is_indexed;
        lacks_indexes && is_written && noted.point.segment == self.active.base
    }

    /// Whether the files have the batches before a point, and the index entries of those batches.
    fn is_point_written(&self, noted: &NotedPoint) -> bool {
        let point = &noted.point;
        let awaits_indexes = if point.segment == self.active.base {
            let awaits_deferred_entries = noted.has_deferred_entries
                && self.active.awaits_entries(self.has_steps_in_flight());
            self.active.awaits_index_files() || awaits_deferred_entries
        } else {
            // The log has rolled since. The indexes are complete once the segment is finished.
            let is_roll_unwritten = self.boundaries.end().segment <= point.segment;
            is_roll_unwritten || self.is_unfinished_up_to(point.segment)
        };
        point.next <= self.boundaries.written().next && !awaits_indexes
    }

    /// Describes the end of the staged batches, or returns `None` if the active segment is empty.
    /// The producers and the checksum of the sealed segments are left for the caller to fill in.
    fn durable_point_at_end(&self) -> Option<RecoveryCheckpoint> {
        let active = &self.active;
        // The checksums of the indexes continue from the last point, if it is in this segment.
        let [known_offsets, known_times, _] = match &self.durable_points.last {
            Some(last) if last.segment == active.base => last.indexes,
            _ => [Prefix::default(); 3],
        };
        let offset_index = extend_prefix(known_offsets, &active.index.offsets);
        let time_index = extend_prefix(known_times, &active.index.times);

        Some(RecoveryCheckpoint {
            segment: active.base,
            next: self.cursors().next,
            at: Position(active.size.0),
            last_batch: active.last_batch?,
            first_timestamp: active.first_timestamp?,
            largest: (active.largest.timestamp, active.largest.offset),
            indexes: [offset_index, time_index, active.txn_index],
            is_indexed: false,
            sealed: 0,
            producers: Vec::new(),
        })
    }

    /// Makes `point` the log's newest point, and returns the frame that records it.
    fn reach_durable_point(&mut self, mut point: RecoveryCheckpoint) -> Option<Frame> {
        point.sealed = self.sealed_crc_before(point.segment);
        let previous_point = self.durable_points.last.replace(Arc::new(point));
        if self.is_replica()
            && let Some(previous_point) = previous_point
            && previous_point.next <= self.cursors().high_watermark
        {
            self.durable_points.committed = Some(previous_point);
        }

        let name = self.name()?;
        Some((name, self.durable_points.last.clone()))
    }

    /// The [`sealed_crc`] of the segments before the one with this base offset.
    fn sealed_crc_before(&self, base: Offset) -> u32 {
        let earlier_segments = self.sealed.iter().take_while(|segment| segment.base < base);
        let descriptions = earlier_segments.map(|segment| {
            let index_bytes = u64::from(segment.index_bytes);
            let time_index_bytes = u64::from(segment.time_index_bytes);
            [segment.base.0, segment.size.0, index_bytes, time_index_bytes]
        });
        sealed_crc(descriptions)
    }

    fn sealed_layout(&self) -> SealedLayout {
        SealedLayout { segments: self.sealed.len(), first_dirty: self.first_dirty() }
    }

    /// The bytes from `start` to the end of the staged batches.
    fn bytes_after_position(&self, start: LogPosition) -> ByteCount {
        let sealed = self.sealed.iter().rev().map(|segment| (segment.base, segment.size));
        let newest_first = std::iter::once((self.active.base, self.active.size)).chain(sealed);

        let mut bytes = 0;
        for (base, size) in newest_first {
            if base < start.segment {
                break;
            }
            let skipped_bytes = if base == start.segment { start.at.0 } else { 0 };
            bytes += size.0.saturating_sub(skipped_bytes);
        }
        ByteCount(bytes)
    }
}

impl LogPosition {
    fn of_point(point: &RecoveryCheckpoint) -> LogPosition {
        LogPosition { segment: point.segment, at: point.at }
    }

    fn of_target(target: Target) -> LogPosition {
        LogPosition { segment: target.segment, at: target.at }
    }
}

/// Extends the length and checksum of a prefix of `index` to all of `index`.
fn extend_prefix(prefix: Prefix, index: &[u8]) -> Prefix {
    let new_bytes = &index[usize_of(prefix.length.0)..];
    prefix.and(new_bytes)
}

/// The checksum of a list of segments. Each is described by its base offset and the lengths of its
/// `.log`, `.index` and `.timeindex`.
pub(in crate::log) fn sealed_crc(segments: impl Iterator<Item = [u64; 4]>) -> u32 {
    let mut crc = 0;
    for description in segments {
        let bytes = description.map(u64::to_be_bytes);
        crc = crc32c::crc32c_append(crc, bytes.as_flattened());
    }
    crc
}
