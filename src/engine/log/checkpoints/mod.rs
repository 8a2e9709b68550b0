//! Durable points of one log: places inside a segment that recovery may begin at.
//!
//! Indexes and producers run ahead of the files. So a point is *noted* at the end of what is
//! staged, where they describe it, and *reached* when the device has caught up with it. It speaks
//! of bytes that never change: an old point is as true as the newest, and none has to be kept.

mod file;

use std::sync::Arc;

pub use file::{CheckpointFile, KeptCheckpoints};

use super::partition::{Cause, LogState, PartitionLog, Target};
use crate::disk::Step;
use crate::disk::plan::Steps;
use crate::format::durable_points::{Frame, Prefix, RecoveryCheckpoint};
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{ByteCount, Offset, Position, u64_of, usize_of};

/// So many producers are saved with any point. For each further one the log must have grown by
/// [`TAIL_BYTES_PER_PRODUCER`]: a short tail is read faster than a long table is written.
const PRODUCERS_FREE: usize = 256;
const TAIL_BYTES_PER_PRODUCER: u64 = 2048;

/// What a log knows of its points.
#[derive(Debug, Default)]
pub(super) struct CheckpointState {
    /// The newest one that was reached, or proven at the start.
    pub last: Option<Arc<RecoveryCheckpoint>>,
    /// In a replica: an older one below the high watermark, which a truncation seldom crosses.
    pub committed: Option<Arc<RecoveryCheckpoint>>,
    /// The log when it was last noted.
    seen: Option<Seen>,
    noted: Option<Box<Noted>>,
    /// The segment whose indexes have durable names.
    named: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    end: (Offset, Position),
    /// Changes when retention or compaction has changed the sealed segments.
    shape: (usize, Option<Offset>),
    is_indexed: bool,
}

#[derive(Debug)]
struct Noted {
    point: RecoveryCheckpoint,
    /// Without, the files are synced and no point comes of it.
    has_producers: bool,
    wants_indexes: bool,
    /// Whether index entries were held back for it.
    has_held_entries: bool,
}

/// How far a log is ahead of what was last noted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    pub bytes: ByteCount,
    /// Whether a point would say more than that the indexes are synced.
    pub has_changed: bool,
    pub needs_sync: bool,
}

/// How far a noted point has come.
pub(super) enum CheckpointProgress {
    /// It waits for an append plan, or for the index files after a roll.
    Writing,
    /// It waits for the housekeeping lane.
    Syncing,
    /// It is reached, or given up.
    Over(Option<Frame>),
}

impl PartitionLog {
    /// The point at the end of a log that was closed in order.
    pub fn closing_checkpoint(&mut self) -> Option<Frame> {
        if self.state != LogState::Offline(Cause::Closed) || self.is_in_flight() {
            return None;
        }
        let producers = self.producers.save();
        self.reached(RecoveryCheckpoint {
            is_indexed: true,
            producers,
            ..self.checkpoint_at_end()?
        })
    }

    /// For a log that was just opened: whether it ends at its point, and the segments before that
    /// are not those that it had then.
    pub fn has_other_segments_than_its_point(&self) -> bool {
        self.checkpoints.last.as_ref().is_some_and(|it| {
            (it.segment, it.next) == (self.active.base, self.cursors.log_end)
                && it.sealed != self.sealed_crc(it.segment)
        })
    }

    /// Recovery began at this point.
    pub(super) fn opened_at(&mut self, point: Arc<RecoveryCheckpoint>) {
        let is_current = point.sealed == self.sealed_crc(point.segment);
        let end = (point.segment, point.at);
        let is_indexed = point.is_indexed;
        self.checkpoints.seen = is_current.then_some(Seen { end, shape: self.shape(), is_indexed });
        self.checkpoints.last = Some(point);
    }

    /// A truncation voids the log's points, so the next one is due even if nothing is appended.
    pub(super) fn drop_noted_checkpoint(&mut self) {
        self.checkpoints.noted = None;
        self.checkpoints.seen = None;
    }

    /// Recovery has left what lies behind this place in the page cache, names included.
    pub(super) fn has_only_synced(&mut self, place: Target) {
        // Else the segment was repaired, which syncs.
        if place.segment == self.active.base {
            self.synced = place;
            self.journaled.end = place;
            self.cursors = self.cursors.durable_only_to(place.next);
        }
        self.has_unsynced_name = true;
    }

    /// `None` while there is nothing to note.
    pub(super) fn lag(&self) -> Option<Lag> {
        let is_free = self.state == LogState::Serving && self.checkpoints.noted.is_none();
        if !is_free || self.is_truncating() || self.active.last_batch.is_none() {
            return None;
        }
        let seen = self.checkpoints.seen;
        let bytes = self.bytes_behind(seen.map(|it| it.end));
        let has_changed = 0 < bytes.0 || seen.is_none_or(|it| it.shape != self.shape());
        let needs_sync = self.on_file_end() < self.cursors.log_end;
        (has_changed || seen.is_some_and(|it| !it.is_indexed)).then_some(Lag {
            bytes,
            has_changed,
            needs_sync,
        })
    }

    /// About what a start would have to read.
    pub(super) fn tail_bytes(&self) -> ByteCount {
        self.bytes_behind(self.checkpoints.last.as_ref().map(|it| (it.segment, it.at)))
    }

    /// What is written, and in the page cache only.
    pub(super) fn unsynced_bytes(&self) -> ByteCount {
        let Target { segment, at, .. } = self.file_target();
        ByteCount(self.bytes_behind(Some((segment, at))).0.saturating_sub(self.staged_bytes().0))
    }

    /// What is appended, and not yet written.
    pub(super) fn staged_bytes(&self) -> ByteCount {
        self.bytes_behind(Some((self.end.segment, self.end.at)))
    }

    /// Whether a noted point waits for an append plan.
    pub(super) fn has_unwritten_checkpoint(&self) -> bool {
        self.checkpoints.noted.as_ref().is_some_and(|it| !self.is_written(it))
    }

    /// Whether a noted point waits for a sync of its records.
    pub(super) fn has_unsynced_checkpoint(&self) -> bool {
        self.has_checkpoint_after(self.on_file_end())
    }

    /// Whether a point is noted after this offset.
    pub(super) fn has_checkpoint_after(&self, offset: Offset) -> bool {
        self.checkpoints.noted.as_ref().is_some_and(|noted| offset < noted.point.next)
    }

    /// From now on index entries wait for the next point. Not behind the back of one that is noted:
    /// it counts on those of the staged batches.
    pub(super) fn hold_entries(&mut self) {
        if self.checkpoints.noted.is_none() {
            self.active.hold_entries();
        }
    }

    /// Notes a point at the end of what is staged; [`PartitionLog::advance_checkpoint`] follows it
    /// up.
    pub(super) fn note_checkpoint(&mut self, wants_indexes: bool) {
        let Some(mut point) = self.lag().and_then(|_| self.checkpoint_at_end()) else { return };
        let costly = u64_of(self.producers.len().saturating_sub(PRODUCERS_FREE));
        let has_producers = costly * TAIL_BYTES_PER_PRODUCER <= self.tail_bytes().0;
        if has_producers {
            point.producers = self.producers.save();
        }
        let end = (point.segment, point.at);
        self.checkpoints.seen = Some(Seen { end, shape: self.shape(), is_indexed: wants_indexes });
        // The write-out that the point needs takes the entries along, so no append waits for them.
        if self.has_unplanned_cached() {
            self.active.stop_holding_entries();
        }
        let has_held_entries = self.active.release_entries();
        let noted = Noted { point, has_producers, wants_indexes, has_held_entries };
        self.checkpoints.noted = Some(Box::new(noted));
    }

    /// Asks for what the noted point still lacks; from then on to be called whenever a plan of the
    /// log is over.
    pub(super) fn advance_checkpoint(&mut self) -> CheckpointProgress {
        let first = self.sealed.front().map_or(self.active.base, |segment| segment.base);
        // A segment that retention has taken is never synced, and a power cut may bring it back.
        let is_serving = self.state == LogState::Serving;
        self.checkpoints.noted.take_if(|it| !is_serving || it.point.segment < first);
        let Some(noted) = &self.checkpoints.noted else { return CheckpointProgress::Over(None) };
        let RecoveryCheckpoint { segment, next, .. } = noted.point;
        // The sync writes what is only cached.
        let is_cached = self.cache.written.next < next && next <= self.cursors.log_end;
        let is_left_to_sync =
            is_cached && self.sealing.is_empty() && !self.active.are_entries_due();
        if !self.is_written(noted) && !is_left_to_sync {
            return CheckpointProgress::Writing;
        }
        if self.on_file_end() < next {
            if !self.is_syncing_segments() {
                self.sync_segments();
            }
            return CheckpointProgress::Syncing;
        }
        if self.unflushed().any(|it| it.base < segment) || self.wants_index_sync() {
            return CheckpointProgress::Syncing;
        }
        let noted = self.checkpoints.noted.take().filter(|it| it.has_producers);
        CheckpointProgress::Over(noted.and_then(|it| self.reached(it.point)))
    }

    /// Syncs the indexes of the noted point, if it waits for that; with its offset.
    pub(super) fn index_sync(&mut self) -> Option<(Offset, Steps)> {
        let noted = self.checkpoints.noted.as_ref().filter(|_| self.wants_index_sync())?;
        let RecoveryCheckpoint { segment, next, indexes: [.., aborted], .. } = noted.point;
        let files = [self.active.files.index, self.active.files.time_index];
        let mut steps = Steps::from_iter(files.map(|file| Step::Sync { file }));
        let has_aborted = 0 < aborted.length.0;
        if has_aborted {
            steps.extend(self.sync_steps(SegmentFile::new(segment, FileKind::TxnIndex)));
        }
        if self.checkpoints.named.replace(segment) != Some(segment) || has_aborted {
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        Some((next, steps))
    }

    pub(super) fn indexes_synced(&mut self, next: Offset) {
        // The point that asked may have been left behind by a roll.
        if let Some(noted) = self.checkpoints.noted.as_mut().filter(|it| it.point.next == next) {
            noted.point.is_indexed = true;
        }
    }

    /// Those of a sealed segment are left to its flush.
    fn wants_index_sync(&self) -> bool {
        let Some(noted) = self.checkpoints.noted.as_deref() else { return false };
        let Noted { point, wants_indexes, .. } = noted;
        let is_written = self.state == LogState::Serving && self.is_written(noted);
        *wants_indexes && !point.is_indexed && is_written && point.segment == self.active.base
    }

    /// Whether the files have the batches before a point, and their index entries.
    fn is_written(&self, Noted { point, has_held_entries, .. }: &Noted) -> bool {
        let awaits_entries = if point.segment == self.active.base {
            let awaits_held = self.active.awaits_entries(self.has_steps_in_flight());
            self.active.awaits_index_files() || (*has_held_entries && awaits_held)
        } else {
            self.end.segment <= point.segment || self.is_unfinished_up_to(point.segment)
        };
        point.next <= self.cache.written.next && !awaits_entries
    }

    /// Without producers and sealed segments.
    fn checkpoint_at_end(&self) -> Option<RecoveryCheckpoint> {
        let active = &self.active;
        let last = self.checkpoints.last.as_ref().filter(|it| it.segment == active.base);
        let [offsets, times, _] = last.map(|it| it.indexes).unwrap_or_default();
        let grown = |known: Prefix, all: &[u8]| known.and(&all[usize_of(known.length.0)..]);
        let offsets = grown(offsets, &active.index.offsets);
        let times = grown(times, &active.index.times);
        Some(RecoveryCheckpoint {
            segment: active.base,
            next: self.cursors.next,
            at: Position(active.size.0),
            last_batch: active.last_batch?,
            first_timestamp: active.first_timestamp?,
            largest: (active.largest.timestamp, active.largest.offset),
            indexes: [offsets, times, active.txn_index],
            is_indexed: false,
            sealed: 0,
            producers: Vec::new(),
        })
    }

    fn reached(&mut self, point: RecoveryCheckpoint) -> Option<Frame> {
        let sealed = self.sealed_crc(point.segment);
        let shown = self.is_replica().then_some(self.cursors.high_watermark);
        if let Some(last) = self.checkpoints.last.take_if(|it| Some(it.next) <= shown) {
            self.checkpoints.committed = Some(last);
        }
        self.checkpoints.last = Some(Arc::new(RecoveryCheckpoint { sealed, ..point }));
        Some((self.journaled.name?, self.checkpoints.last.clone()))
    }

    fn sealed_crc(&self, before: Offset) -> u32 {
        let sealed = self.sealed.iter().take_while(|it| it.base < before);
        sealed_crc(
            sealed.map(|it| {
                [it.base.0, it.size.0, it.index_bytes.into(), it.time_index_bytes.into()]
            }),
        )
    }

    fn shape(&self) -> (usize, Option<Offset>) {
        (self.sealed.len(), self.first_dirty())
    }

    fn bytes_behind(&self, place: Option<(Offset, Position)>) -> ByteCount {
        let (segment, at) = place.unwrap_or((self.active.base, Position(0)));
        let sealed = self.sealed.iter().rev().map(|it| (it.base, it.size));
        let all = std::iter::once((self.active.base, self.active.size)).chain(sealed);
        let behind = all.take_while(|(base, _)| segment <= *base);
        let before = |base| if base == segment { at.0 } else { 0 };
        ByteCount(behind.map(|(base, size)| size.0.saturating_sub(before(base))).sum())
    }
}

/// The CRC of segments' base offsets and the lengths of their `.log`, `.index` and `.timeindex`.
pub(super) fn sealed_crc(segments: impl Iterator<Item = [u64; 4]>) -> u32 {
    segments.fold(0, |crc, it| crc32c::crc32c_append(crc, it.map(u64::to_be_bytes).as_flattened()))
}
