//! Examines a log's segments in order, and repairs damage.
//!
//! A sealed segment that is known to be durable is *trusted*: its batches are not read. Every other
//! segment is *walked*: its batch headers are read and checked. A *durable point* records the log's
//! state at a sync, and lets a walk begin at that point.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::directory::ListedSegment;
use super::files::Files;
use super::indexes::has_whole_entries;
use super::point_validation::ValidatedPoint;
use super::repair::{Broken, RepairOutcome, quarantine_name};
use super::replica::ReplicaOpening;
use super::report::{Gap, OpenError, RecoveryReport};
use super::walk::{Rebuilt, Walk, Walked, Window};
use crate::disk::Step;
use crate::format::batch::HEADER_BYTES;
use crate::format::durable_points::{Prefix, RecoveryCheckpoint};
use crate::format::index::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::scan::are_zeros;
use crate::log::config::LogConfig;
use crate::log::segments::index_check::IndexTrust;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::segment::{Extras, IndexBytes, Largest, RecoveredSegment, SealedSegment};
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of};

/// The largest segment that the positions in an offset index can address.
pub(super) const SEGMENT_BYTES_MAX: u64 = (1 << 31) - 1;

/// The inputs and the state of one pass over a log's segments.
pub(super) struct Examination<'a, 'b> {
    pub files: &'a mut Files<'b>,
    pub config: &'a LogConfig,
    pub report: &'a mut RecoveryReport,
    pub rebuilt: &'a mut Rebuilt,
    /// The durable point that matches the files, if any.
    pub validated: Option<&'a ValidatedPoint>,
    /// All durable points, including those that failed validation.
    pub points: &'a [Arc<RecoveryCheckpoint>],
    /// Whether the last segment is synced in the background. A segment that a repair splits off is
    /// always synced at once.
    pub is_sync_deferred: bool,
    /// Whether the last stop was clean.
    pub clean: bool,
    pub recovery_point: Offset,
    /// The first offset that may have been unsynced at a crash.
    pub synced: Offset,
    /// The log start offset from the checkpoint file.
    pub log_start: Offset,
    /// The larger of `log_start` and the first segment's base offset.
    pub first_offset: Offset,
    /// All records at and after this offset are discarded.
    pub limit: Offset,
    /// The offset up to which an earlier policy may have compacted the log.
    pub compacted_to: Offset,
    /// The state of a replica; `None` for a standalone log.
    pub replica: Option<ReplicaOpening>,
    /// The names of the existing quarantine files, which keep damaged bytes.
    pub quarantines: Vec<String>,
    /// Whether every segment must be walked, to rebuild the leader epochs.
    pub must_walk_all: bool,
    pub now: Timestamp,
}

/// The segments that remain after the examination.
pub(super) struct ExaminedSegments {
    pub sealed: Vec<SealedSegment>,
    pub last: Option<LastSegment>,
}

/// The segment that becomes the active one.
pub(super) struct LastSegment {
    pub base: Offset,
    /// The offset after the segment's last record.
    pub end: Offset,
    pub contents: RecoveredSegment,
}

/// The state of a segment after its walk and its repair.
enum WalkOutcome {
    Kept(Box<WalkedSegment>),
    /// The segment has no valid batch left, and is to be removed.
    Emptied,
    /// The file has new contents, and is among the pending segments again.
    Replaced,
}

/// A segment that was walked and stays in the log.
struct WalkedSegment {
    base: Offset,
    /// The offset after the segment's last record.
    end: Offset,
    listed: ListedSegment,
    contents: RecoveredSegment,
}

impl Examination<'_, '_> {
    /// Examines the `pending` segments, oldest first. A repair may add segments to them.
    pub fn run(
        &mut self,
        mut pending: BTreeMap<Offset, ListedSegment>,
    ) -> Result<ExaminedSegments, OpenError> {
        self.remove_after_limit(&mut pending)?;
        if self.replica.is_some() {
            self.remove_before_log_start(&mut pending)?;
        }

        let mut last_time_entries = self.read_last_time_entries(&pending);
        let mut examined = ExaminedSegments { sealed: Vec::new(), last: None };
        let mut previous_end: Option<Offset> = None;
        while let Some((base, segment)) = pending.pop_first() {
            if segment.log_bytes.0 > SEGMENT_BYTES_MAX {
                return Err(OpenError::SegmentTooLong { segment: base, bytes: segment.log_bytes });
            }
            if base == self.limit && examined.last.is_some() {
                self.remove_segment(base, segment)?;
                continue;
            }
            let next_base = pending.keys().next().copied();
            self.report_gap(previous_end, base);
            let is_reported_as_emptied = self.report_if_emptied(base, next_base, segment);

            if let Some(next_base) = next_base
                && self.can_trust(base, next_base, segment)?
            {
                let last_time_entry = last_time_entries.remove(&base);
                let trusted = self.describe_trusted(base, next_base, segment, last_time_entry)?;
                if let Some(sealed) = trusted {
                    previous_end = Some(next_base);
                    examined.sealed.push(sealed);
                    continue;
                }
            }

            match self.walk_and_repair(base, next_base, segment, &mut pending)? {
                WalkOutcome::Kept(walked) => {
                    previous_end =
                        if is_reported_as_emptied { next_base } else { Some(walked.end) };
                    self.add_walked(*walked, &pending, &mut examined)?;
                }
                WalkOutcome::Emptied => self.remove_emptied(base, segment, &mut examined.sealed)?,
                WalkOutcome::Replaced => {}
            }
        }

        // Segments may have been removed, so each one is linked to its actual successor.
        let mut successor_base = examined.last.as_ref().map(|last| last.base);
        for segment in examined.sealed.iter_mut().rev() {
            if let Some(base) = successor_base {
                segment.next_base = base;
            }
            successor_base = Some(segment.base);
        }
        Ok(examined)
    }

    /// Removes the segments that begin after the limit. The newest goes first, so that a crash
    /// leaves no gap.
    fn remove_after_limit(
        &mut self,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<(), OpenError> {
        let has_segment_from_limit = pending.range(self.limit..).next().is_some();
        let last_before_limit = pending.range(..self.limit).next_back();
        if has_segment_from_limit && let Some((base, segment)) = last_before_limit {
            self.announce_truncation(*base, *segment)?;
        }

        while let Some((&base, &segment)) = pending.last_key_value()
            && base > self.limit
        {
            pending.pop_last();
            self.remove_segment(base, segment)?;
        }
        Ok(())
    }

    /// Adds a walked segment to `examined`: as a sealed one if the log continues after it, and
    /// otherwise as the last one.
    fn add_walked(
        &mut self,
        walked: WalkedSegment,
        pending: &BTreeMap<Offset, ListedSegment>,
        examined: &mut ExaminedSegments,
    ) -> Result<(), OpenError> {
        // The log also continues in a segment at the limit if a gap precedes that segment. Only
        // its name then says where the log ends.
        if let Some(&next_base) = pending.keys().next()
            && (next_base < self.limit || walked.end < self.limit)
        {
            let sealed = self.seal(walked, next_base)?;
            examined.sealed.push(sealed);
            return Ok(());
        }
        self.add_last(walked, examined)
    }

    /// Makes the last segment the active one. If its files are read-only, seals it and starts a new
    /// segment.
    fn add_last(
        &mut self,
        walked: WalkedSegment,
        examined: &mut ExaminedSegments,
    ) -> Result<(), OpenError> {
        let base = walked.base;
        let end = walked.end;
        let names = walked.listed.log_and_index_names(base);
        if self.files.are_writable(&names)? {
            examined.last = Some(LastSegment { base, end, contents: walked.contents });
            return Ok(());
        }

        if end == base {
            // The empty segment's name records the log end, so its files are replaced atomically.
            for name in names {
                let temporary_name = format!("{name}{}", Suffix::Cleaned.as_str());
                let file = self.files.create(&temporary_name)?;
                self.files.close(file)?;
                self.files.rename(&temporary_name, &name)?;
            }
        } else {
            let sealed = self.seal(walked, end)?;
            examined.sealed.push(sealed);
            let file = self.files.create(&SegmentFile::new(end, FileKind::Log).to_string())?;
            self.files.close(file)?;
        }
        examined.last = Some(LastSegment::empty(end, self.now));
        self.files.sync_directory()
    }

    /// Completes and writes the indexes of a walked segment, and describes it as a sealed one.
    fn seal(
        &mut self,
        walked: WalkedSegment,
        next_base: Offset,
    ) -> Result<SealedSegment, OpenError> {
        let WalkedSegment { base, listed, mut contents, .. } = walked;
        contents.index.push_time(base, contents.largest);
        self.write_indexes(base, listed, &contents.index)?;
        Ok(sealed_segment(base, next_base, listed, &contents))
    }

    /// Reports the offsets that are missing between `previous_end` and the segment at `base`. Skips
    /// gaps that are already reported or quarantined, that lie in the durable part of the log, or
    /// that compaction explains.
    fn report_gap(&mut self, previous_end: Option<Offset>, base: Offset) {
        let Some(from) = previous_end else { return };
        if from >= base {
            return;
        }
        let is_durable = self.clean || base < self.recovery_point;
        let is_known = self.report.split.contains(&base)
            || self.report.gaps.iter().any(|gap| gap.to == base)
            || self.report.damages.iter().any(|damage| damage.lost_to == base)
            || self.quarantines.contains(&quarantine_name(from));
        if !is_durable && !is_known && !self.may_be_compacted_to(base) {
            self.report.gaps.push(Gap { from, to: base });
        }
    }

    fn may_be_compacted_to(&self, offset: Offset) -> bool {
        self.config.cleanup_policy.compact || offset <= self.compacted_to
    }

    /// Reports the offsets of a durable segment whose `.log` was emptied. Returns whether a gap was
    /// reported. Once its indexes are rebuilt, such a segment looks like a result of compaction.
    fn report_if_emptied(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        segment: ListedSegment,
    ) -> bool {
        let Some(next_base) = next_base else { return false };
        let are_records_lost = segment.is_emptied() && !self.may_be_compacted_to(next_base);
        let were_records_readable = self.log_start < next_base;
        let was_durable = self.clean || next_base < self.recovery_point;
        if !(are_records_lost && were_records_readable && was_durable) {
            return false;
        }
        self.report.gaps.push(Gap { from: base.max(self.log_start), to: next_base });
        true
    }

    /// Whether a sealed segment passes the checks that spare it a walk.
    fn can_trust(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: ListedSegment,
    ) -> Result<bool, OpenError> {
        Ok(self.is_durable_and_complete(next_base, segment)
            && self.are_indexes_valid(base, next_base, segment)?
            && (self.replica.is_none() || self.reaches_next_segment(base, next_base, segment)?))
    }

    /// Whether a sealed segment's files, indexes included, are known to be durable and complete. A
    /// recovery point exactly at the segment's end covers only the `.log`: the point may have
    /// reached that offset before the roll, and the indexes are synced only after the roll.
    fn is_durable_and_complete(&self, next_base: Offset, segment: ListedSegment) -> bool {
        let is_durable = self.clean || next_base < self.recovery_point;
        is_durable
            && !self.must_walk_all
            && !segment.is_emptied()
            && next_base < self.limit
            && has_whole_entries(segment)
            && !has_oversized_index(segment)
    }

    /// Whether a durable point has recorded a sealed segment with the file lengths that the segment
    /// has now.
    pub(super) fn is_covered_by_point(&self, base: Offset) -> bool {
        self.validated
            .is_some_and(|validated| validated.covers_sealed && base < validated.point.segment)
    }

    /// Whether a trusted segment's largest timestamp need not be read now, and is left to the
    /// module `index_check`. The process that made the durable point has ruled out an overlap of
    /// the segments that the point covers.
    fn may_leave_time_unread(
        &self,
        base: Offset,
        next_base: Offset,
        segment: ListedSegment,
    ) -> bool {
        // A recovery with a limit replaces a log in service, in which a search by time may be under
        // way.
        let is_in_service = self.limit != Offset::MAX;
        let has_uncommitted =
            self.replica.is_some_and(|replica| replica.high_watermark < next_base);
        let has_compaction_lag =
            self.config.cleanup_policy.compact && self.config.compaction_lag_min_ms > 0;
        let is_needed_now = is_in_service || has_uncommitted || has_compaction_lag;
        !is_needed_now && segment.log_bytes.0 > 0 && self.is_covered_by_point(base)
    }

    /// Reads the last time index entry of each sealed segment that needs it, all in one call to the
    /// disk. Returns the entries by base offset. The disk may omit some of them.
    fn read_last_time_entries(
        &mut self,
        segments: &BTreeMap<Offset, ListedSegment>,
    ) -> BTreeMap<Offset, Box<[u8]>> {
        let mut entries = BTreeMap::new();
        if segments.len() < 2 {
            return entries;
        }

        let mut bases = Vec::new();
        let mut places = Vec::new();
        let next_bases = segments.keys().skip(1);
        for ((&base, &segment), &next_base) in segments.iter().zip(next_bases) {
            if !self.may_leave_time_unread(base, next_base, segment)
                && let Some(length) = segment.time_index_bytes
                && let Some(entry_at) = length.0.checked_sub(u64_of(TIME_ENTRY_BYTES))
            {
                let name = SegmentFile::new(base, FileKind::TimeIndex).to_string();
                bases.push(base);
                places.push((name, Position(entry_at)));
            }
        }

        let samples = self.files.disk.sample(&self.files.directory, &places, TIME_ENTRY_BYTES);
        for (base, sample) in bases.into_iter().zip(samples) {
            if let Some(entry) = sample {
                entries.insert(base, entry);
            }
        }
        entries
    }

    /// Describes a sealed segment without walking it. `last_time_entry` is the last entry of its
    /// time index, if that was already read. Returns `None` if the segment needs a walk because its
    /// time index
    ///
    /// - ends in zeros, as in a copy of an active segment: retention would date it to 1970;
    /// - ends in an offset of the next segment: the two segments may overlap;
    /// - or is empty although the batches have timestamps.
    fn describe_trusted(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: ListedSegment,
        last_time_entry: Option<Box<[u8]>>,
    ) -> Result<Option<SealedSegment>, OpenError> {
        if self.may_leave_time_unread(base, next_base, segment) {
            let largest = Largest { timestamp: SegmentInfo::UNREAD, offset: base };
            let sealed = sealed_from_listing(base, next_base, segment, largest);
            return Ok(Some(SealedSegment { trust: IndexTrust::unread(), ..sealed }));
        }

        let last_entry = match last_time_entry {
            Some(entry) => entry.into(),
            None => self.read_last_time_entry(base, segment)?,
        };
        let is_index_wrong = if last_entry.is_empty() {
            self.may_have_timestamps(base, segment)?
        } else {
            are_zeros(&last_entry)
        };
        if is_index_wrong {
            return Ok(None);
        }

        let largest = IndexBytes { offsets: Vec::new(), times: last_entry }.last_time(base);
        if largest.offset >= next_base {
            return Ok(None);
        }
        Ok(Some(sealed_from_listing(base, next_base, segment, largest)))
    }

    /// Returns the last entry of a trusted segment's time index, or no bytes if the index is empty.
    fn read_last_time_entry(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<Vec<u8>, OpenError> {
        let length = segment.time_index_bytes.expect("trusted");
        let entry_bytes = u64_of(TIME_ENTRY_BYTES);
        let Some(entry_at) = length.0.checked_sub(entry_bytes) else { return Ok(Vec::new()) };
        let name = SegmentFile::new(base, FileKind::TimeIndex).to_string();
        let entry = self.files.read_range(&name, entry_at, entry_bytes)?;
        Ok(entry.into())
    }

    /// Walks a segment, repairs its damage, and chooses its indexes.
    fn walk_and_repair(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        segment: ListedSegment,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<WalkOutcome, OpenError> {
        let name = SegmentFile::new(base, FileKind::Log).to_string();
        let is_last = next_base.is_none();
        let start_point = self.validated.filter(|validated| validated.point.segment == base);
        let is_sync_deferred = is_last && self.is_sync_deferred;
        if is_last {
            // A repair may lead to another walk of a last segment, which must not defer its sync.
            self.is_sync_deferred = false;
        }

        // A recovery point at the segment's end covers the records. But it may predate the trimming
        // of a preallocated file, so only a later recovery point shows that the file was flushed.
        let are_records_durable = next_base.is_some_and(|next| next <= self.recovery_point);
        let is_flushed = next_base.is_some_and(|next| next < self.recovery_point);
        let may_differ_from_device = !self.clean && (!is_flushed || start_point.is_some());
        if may_differ_from_device && !is_sync_deferred {
            let durable_end = match start_point {
                Some(validated) => validated.point.at,
                None if are_records_durable => Position(segment.log_bytes.0),
                None => Position(0),
            };
            self.files.sync_and_evict(&name, durable_end, segment.log_bytes)?;
            // Retention uses the modification time if the records have no timestamps.
            self.files.set_modified(&name, segment.modified_ms)?;
        }

        let file = self.files.open(&name)?;
        if is_sync_deferred {
            // The length is set again, because a failed sync may have lost a truncation.
            self.files.step(Step::Truncate { file, length: segment.log_bytes })?;
        }
        let mut window = Window::new(file, segment.log_bytes);
        if is_last {
            window.known_end = self.known_end();
        }

        let reads_index_files = start_point.is_none() && !is_sync_deferred;
        let existing_index = if reads_index_files {
            self.read_indexes(base, segment)?
        } else {
            IndexBytes::default()
        };
        let limit = next_base.unwrap_or(Offset::MAX).min(self.limit);
        let walk = Walk {
            base,
            index_interval: self.config.index_interval_bytes,
            checked_from: match start_point {
                Some(validated) => validated.point.at,
                None => self.checked_from(base, next_base, &existing_index),
            },
            unsynced_from: if self.clean { Offset::MAX } else { self.recovery_point },
            start_point,
            limit,
            existing_index: &existing_index,
        };
        window.writes_back = is_sync_deferred;
        let walk_result = self.walk_and_compare(walk, &mut window, segment, is_flushed);
        window.writes_back = false;
        if is_sync_deferred {
            // Writing the bytes back has changed the modification time, even if the walk failed.
            self.files.set_modified(&name, segment.modified_ms)?;
        }
        let walked = walk_result?;
        self.count_in_report(&walked);

        let broken = Broken { base, next_base, limit, segment, walked: &walked };
        let outcome = match self.replica {
            Some(replica) => self.repair_replica(&broken, &mut window, replica)?,
            None => self.repair(&broken, &mut window, pending)?,
        };
        if walked.end < window.length && !pending.is_empty() {
            // A sealed segment keeps its modification time, or Kafka's retention would stop at it.
            self.files.set_modified(&name, segment.modified_ms)?;
        }
        if !self.clean && !may_differ_from_device {
            self.files.step(Step::Sync { file })?;
        }
        self.files.close(file)?;

        match outcome {
            RepairOutcome::Replaced => Ok(WalkOutcome::Replaced),
            RepairOutcome::Emptied if !self.contains_log_start(base, pending) => {
                Ok(WalkOutcome::Emptied)
            }
            RepairOutcome::Emptied | RepairOutcome::Kept => {
                let end = walked.next;
                let may_keep_index = reads_index_files && (self.clean || are_records_durable);
                let existing_index = may_keep_index.then_some(existing_index);
                let contents = self.choose_indexes(base, segment, walked, existing_index);
                let kept = WalkedSegment { base, end, listed: segment, contents };
                Ok(WalkOutcome::Kept(Box::new(kept)))
            }
        }
    }

    fn count_in_report(&mut self, walked: &Walked) {
        self.report.walked += 1;
        self.report.batches += walked.batches;
        self.report.checked += walked.checked;
    }

    /// Returns the position from which a walk verifies checksums. After a clean stop that is the
    /// last index entry; after a kill, the last entry before the recovery point.
    fn checked_from(
        &self,
        base: Offset,
        next_base: Option<Offset>,
        existing_index: &IndexBytes,
    ) -> Position {
        const VERIFY_ALL: Position = Position(0);
        const VERIFY_NONE: Position = Position(u64::MAX);

        let is_durable = next_base.is_some_and(|next| self.clean || next <= self.recovery_point);
        if is_durable {
            return VERIFY_NONE;
        }
        // The recovery point follows the log start whether or not anything was flushed. So a power
        // cut may have torn the batches before the recovery point in this segment.
        if !self.clean && self.recovery_point <= self.log_start {
            return VERIFY_ALL;
        }

        let durable_end = if self.clean { Offset::MAX } else { self.recovery_point };
        // This is the last durable offset, relative to the segment's base offset.
        let Some(last_durable) = durable_end.0.checked_sub(base.0 + 1) else { return VERIFY_ALL };
        let last_durable = u32::try_from(last_durable).unwrap_or(u32::MAX);
        if index::check_offset_index(&existing_index.offsets).is_err() {
            return VERIFY_ALL;
        }
        let entry = index::floor_by_offset(&existing_index.offsets, last_durable);
        entry.map_or(VERIFY_ALL, |entry| Position(u64::from(entry.position)))
    }

    /// Whether the segment at `base` contains the log start, and so must stay even if it is empty.
    /// Without the segment the log would start later, and a consumer at the old start would be out
    /// of range and skip to the end.
    fn contains_log_start(&self, base: Offset, pending: &BTreeMap<Offset, ListedSegment>) -> bool {
        let Some(&next_base) = pending.keys().next() else { return false };
        (base..next_base).contains(&self.first_offset)
    }

    /// Removes a segment that has no valid batch left. If that segment begins at or before the log
    /// start, the `earlier` segments are removed first. Otherwise their offset range would extend
    /// over the removed segment's, although their records are deleted and may never have been
    /// flushed.
    fn remove_emptied(
        &mut self,
        base: Offset,
        segment: ListedSegment,
        earlier: &mut Vec<SealedSegment>,
    ) -> Result<(), OpenError> {
        if base <= self.log_start && !earlier.is_empty() {
            let bases: Vec<Offset> = earlier.drain(..).map(|sealed| sealed.base).collect();
            super::remove_segments(self.files, self.report, &bases)?;
            self.files.sync_directory()?;
        }
        self.remove_segment(base, segment)
    }

    /// Durably removes all files of a segment, and reports their names.
    pub(super) fn remove_segment(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<(), OpenError> {
        for name in segment.file_names(base) {
            self.files.remove(&name)?;
            self.report.removed.push(name);
        }
        self.files.sync_directory()
    }
}

/// Whether an index file has room for more entries than the `.log` can have batches, as a
/// preallocated one does. This also matters for the time index, because a read loads all of it.
fn has_oversized_index(segment: ListedSegment) -> bool {
    let entries_max = 1 + segment.log_bytes.0 / u64_of(HEADER_BYTES);
    let is_oversized = |length: Option<ByteCount>, entry_bytes: usize| {
        length.is_some_and(|length| length.0 / u64_of(entry_bytes) > entries_max)
    };
    is_oversized(segment.index_bytes, OFFSET_ENTRY_BYTES)
        || is_oversized(segment.time_index_bytes, TIME_ENTRY_BYTES)
}

/// Describes a sealed segment that was not walked, by the listing of its files.
fn sealed_from_listing(
    base: Offset,
    next_base: Offset,
    segment: ListedSegment,
    largest: Largest,
) -> SealedSegment {
    let contents = RecoveredSegment {
        size: segment.log_bytes,
        index: IndexBytes::default(),
        largest,
        first_timestamp: None,
        modified_ms: segment.modified_ms,
        extras: Extras::default(),
        last_batch: None,
        txn_index: Prefix::default(),
    };
    let to_u32 = |length: ByteCount| u32::try_from(length.0).unwrap_or(0);
    SealedSegment {
        index_bytes: segment.index_bytes.map_or(0, to_u32),
        time_index_bytes: segment.time_index_bytes.map_or(0, to_u32),
        trust: IndexTrust::default(),
        ..sealed_segment(base, next_base, segment, &contents)
    }
}

/// Describes a sealed segment whose indexes are known to match its batches.
fn sealed_segment(
    base: Offset,
    next_base: Offset,
    segment: ListedSegment,
    contents: &RecoveredSegment,
) -> SealedSegment {
    let length_of = |index: &[u8]| u32::try_from(index.len()).expect("an index is that short");
    SealedSegment {
        base,
        next_base,
        size: contents.size,
        largest: contents.largest,
        trust: IndexTrust::confirmed(),
        first_timestamp: contents.first_timestamp,
        modified_ms: segment.modified_ms,
        index_bytes: length_of(&contents.index.offsets),
        time_index_bytes: length_of(&contents.index.times),
        // Snapshots are examined later, after all segments.
        extras: Extras { snapshot: false, txn_index: segment.txn_index_bytes.is_some() },
        log: None,
        unflushed: None,
        is_seal_complete: true,
        is_log_durable: true,
        last_record: None,
        earlier_log: None,
        is_loading: false,
        indexes: None,
    }
}
