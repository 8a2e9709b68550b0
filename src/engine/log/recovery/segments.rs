//! Examines a log's segments in order: walks those that cannot be trusted, and repairs damage.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::checkpoint_validation::Proven;
use super::directory::Seen;
use super::files::Files;
use super::indexes::has_whole_entries;
use super::repair::{Broken, Left, quarantine_name};
use super::replica::ReplicaOpening;
use super::report::{Gap, OpenError, RecoveryReport};
use super::walk::{Rebuilt, Walk, Walked};
use crate::disk::Step;
use crate::format::batch::HEADER_BYTES;
use crate::format::durable_points::{Prefix, RecoveryCheckpoint};
use crate::format::index::{self, TIME_ENTRY_BYTES};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::scan::are_zeros;
use crate::log::config::LogConfig;
use crate::log::index_check::IndexTrust;
use crate::log::retention::SegmentInfo;
use crate::log::segment::{Extras, IndexBytes, Largest, RecoveredSegment, SealedSegment};
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of};

/// The largest segment that the positions in an offset index can address.
pub(super) const SEGMENT_BYTES_MAX: u64 = (1 << 31) - 1;

/// The inputs and the state of one pass over a log's segments.
pub(super) struct Examination<'a, 'b> {
    pub files: &'a mut Files<'b>,
    pub config: &'a LogConfig,
    pub report: &'a mut RecoveryReport,
    pub rebuilt: &'a mut Rebuilt,
    pub proven: Option<&'a Proven>,
    /// All durable points, including those that failed validation.
    pub points: &'a [Arc<RecoveryCheckpoint>],
    /// Whether the last segment is synced in the background. A segment that a repair splits off is
    /// always synced at once.
    pub is_deferred: bool,
    pub clean: bool,
    pub recovery_point: Offset,
    /// First offset that a crash may have found unsynced.
    pub synced: Offset,
    /// The log start offset from the checkpoint file.
    pub log_start: Offset,
    /// The larger of `log_start` and the first segment's base offset.
    pub first_offset: Offset,
    /// The offset from which on all records are discarded.
    pub limit: Offset,
    /// The state of a replica; `None` for a standalone log.
    pub replica: Option<ReplicaOpening>,
    /// The names of the existing quarantine files.
    pub quarantines: Vec<String>,
    /// Whether every segment must be walked, to rebuild the leader epochs.
    pub walks_all: bool,
    pub now: Timestamp,
}

/// The segments that remain after the examination.
pub(super) struct Examined {
    pub sealed: Vec<SealedSegment>,
    /// The last segment's base offset, contents and end offset.
    pub last: Option<(Offset, RecoveredSegment, Offset)>,
}

impl Examination<'_, '_> {
    pub fn run(&mut self, mut seen: BTreeMap<Offset, Seen>) -> Result<Examined, OpenError> {
        let mut examined = Examined { sealed: Vec::new(), last: None };
        let mut end: Option<Offset> = None;
        let stays = seen.range(..self.limit).next_back();
        if let Some((base, segment)) = stays.filter(|_| seen.range(self.limit..).next().is_some()) {
            self.announce_cut(*base, *segment)?;
        }
        // Segments after the limit are removed newest first, so that a crash leaves no gap.
        while let Some(last) = seen.last_entry().filter(|it| self.limit < *it.key()) {
            let (base, segment) = last.remove_entry();
            self.remove_segment(base, segment)?;
        }
        if self.replica.is_some() {
            self.remove_unreadable(&mut seen)?;
        }
        let mut last_times = self.last_times(&seen);
        while let Some((base, segment)) = seen.pop_first() {
            if segment.log_bytes.0 > SEGMENT_BYTES_MAX {
                let bytes = segment.log_bytes;
                return Err(OpenError::SegmentTooLong { segment: base, bytes });
            }
            let next_base = seen.keys().next().copied();
            if base == self.limit && examined.last.is_some() {
                self.remove_segment(base, segment)?;
                continue;
            }
            self.note_gap(end, base);
            let is_emptied = self.note_emptied(base, next_base, segment);
            let trusted = next_base.filter(|next| self.is_trusted(*next, segment));
            if let Some(next_base) = trusted
                && self.are_indexes_sound(base, next_base, segment)?
                && (self.replica.is_none() || self.is_continued(base, next_base, segment)?)
                && let Some(sealed) =
                    self.trust(base, next_base, segment, last_times.remove(&base))?
            {
                end = Some(next_base);
                examined.sealed.push(sealed);
                continue;
            }
            let Kept { mut found, next, segment } =
                match self.walk(base, next_base, segment, &mut seen)? {
                    Left::Batches(kept) => kept,
                    Left::Replaced => continue,
                    Left::Nothing => {
                        self.remove_lost(base, segment, &mut examined.sealed)?;
                        continue;
                    }
                };
            end = if is_emptied { next_base } else { Some(next) };
            // After a gap, only the name of the segment at the limit says where the log ends.
            match seen.keys().next().copied().filter(|it| next.min(*it) < self.limit) {
                Some(next_base) => {
                    found.index.push_time(base, found.largest);
                    self.write_indexes(base, segment, &found.index)?;
                    examined.sealed.push(sealed(base, next_base, segment, &found));
                }
                None => self.end_with(base, Kept { found, next, segment }, &mut examined)?,
            }
        }
        // Segments may have been removed, so each one is linked to its actual successor.
        let mut next_base = examined.last.as_ref().map(|last| last.0);
        for segment in examined.sealed.iter_mut().rev() {
            segment.next_base = next_base.unwrap_or(segment.next_base);
            next_base = Some(segment.base);
        }
        Ok(examined)
    }

    /// Makes the last segment the active one. If its files are read-only, seals it and starts a new
    /// segment.
    fn end_with(
        &mut self,
        base: Offset,
        kept: Kept,
        examined: &mut Examined,
    ) -> Result<(), OpenError> {
        let Kept { mut found, next, segment } = kept;
        let written = Seen { has_snapshot: false, ..segment };
        if self.files.are_writable(&names(base, written))? {
            examined.last = Some((base, found, next));
            return Ok(());
        }
        if next == base {
            // The empty segment's name records the log end, so its files are replaced atomically.
            for name in names(base, written) {
                let cleaned = format!("{name}{}", Suffix::Cleaned.as_str());
                let file = self.files.create(&cleaned)?;
                self.files.close(file)?;
                self.files.rename(&cleaned, &name)?;
            }
        } else {
            found.index.push_time(base, found.largest);
            self.write_indexes(base, segment, &found.index)?;
            examined.sealed.push(sealed(base, next, segment, &found));
            let file = self.files.create(&SegmentFile::new(next, FileKind::Log).to_string())?;
            self.files.close(file)?;
        }
        examined.last = Some((next, RecoveredSegment::nothing(next, self.now), next));
        self.files.sync_directory()
    }

    /// Reports the offsets that are missing between `end` and the segment at `base`. Skips gaps
    /// that are already reported or quarantined, that lie in the durable part of the log, or that
    /// compaction explains.
    fn note_gap(&mut self, end: Option<Offset>, base: Offset) {
        let Some(from) = end.filter(|end| *end < base) else { return };
        let is_new = !self.clean && base >= self.recovery_point;
        let is_known = self.report.split.contains(&base)
            || self.report.gaps.iter().any(|gap| gap.to == base)
            || self.report.damages.iter().any(|damage| damage.lost_to == base)
            || self.quarantines.contains(&quarantine_name(from));
        if is_new && !is_known && !self.config.cleanup_policy.compact {
            self.report.gaps.push(Gap { from, to: base });
        }
    }

    /// Reports the offsets of a durable segment whose `.log` was emptied, and returns whether it
    /// did. Once its indexes are rebuilt, such a segment looks like a result of compaction.
    fn note_emptied(&mut self, from: Offset, next_base: Option<Offset>, segment: Seen) -> bool {
        let is_missed =
            |to: &Offset| self.log_start < *to && (self.clean || *to < self.recovery_point);
        let from = from.max(self.log_start);
        let is_lost = segment.is_emptied() && !self.config.cleanup_policy.compact;
        let gap = next_base.filter(|to| is_lost && is_missed(to)).map(|to| Gap { from, to });
        self.report.gaps.extend(gap);
        gap.is_some()
    }

    /// Whether a sealed segment's files, indexes included, are known to be durable and complete. A
    /// recovery point exactly at its end covers only the `.log`: the point may have reached that
    /// offset before the roll, after which the indexes are synced.
    fn is_trusted(&self, next_base: Offset, segment: Seen) -> bool {
        let is_durable = self.clean || next_base < self.recovery_point;
        let is_full = |length: Option<ByteCount>| {
            length.is_some_and(|it| it.0 / 8 > 1 + segment.log_bytes.0 / u64_of(HEADER_BYTES))
        };
        is_durable
            && !self.walks_all
            && !segment.is_emptied()
            && next_base < self.limit
            && has_whole_entries(segment)
            && !is_full(segment.index_bytes)
            // A read loads the whole time index. Its entries have 12 bytes instead of 8.
            && !is_full(segment.time_index_bytes.map(|it| ByteCount(it.0 / 3 * 2)))
    }

    /// Whether a durable point has recorded a sealed segment with the file lengths that it has now.
    pub(super) fn is_covered(&self, base: Offset) -> bool {
        self.proven.is_some_and(|it| it.knows_sealed && base < it.point.segment)
    }

    /// Whether a trusted segment's largest timestamp is left to `index_check`. The process that
    /// made the durable point has ruled out an overlap of the segments that the point covers.
    fn stays_unread(&self, base: Offset, next_base: Offset, segment: Seen) -> bool {
        // A recovery with a limit replaces a log in service, where a search may be under way.
        let is_needed = self.limit != Offset::MAX
            || self.replica.is_some_and(|it| it.high_watermark < next_base)
            || (self.config.cleanup_policy.compact && 0 < self.config.compaction_lag_min_ms);
        !is_needed && 0 < segment.log_bytes.0 && self.is_covered(base)
    }

    /// Reads the last time index entries that the start needs in one call. The disk may omit some.
    fn last_times(&mut self, seen: &BTreeMap<Offset, Seen>) -> BTreeMap<Offset, Box<[u8]>> {
        if seen.len() < 2 {
            return BTreeMap::new();
        }
        let sealed = seen.iter().zip(seen.keys().skip(1)).filter_map(|((base, it), next_base)| {
            if self.stays_unread(*base, *next_base, *it) {
                return None;
            }
            let at = it.time_index_bytes?.0.checked_sub(u64_of(TIME_ENTRY_BYTES))?;
            let name = SegmentFile::new(*base, FileKind::TimeIndex).to_string();
            Some((*base, (name, Position(at))))
        });
        let (bases, places): (Vec<_>, Vec<_>) = sealed.unzip();
        let read = self.files.disk.sample(&self.files.directory, &places, TIME_ENTRY_BYTES);
        bases.into_iter().zip(read).filter_map(|(base, it)| Some((base, it?))).collect()
    }

    /// Describes a sealed segment without walking it. Returns `None` if it needs a walk because its
    /// time index
    ///
    /// - ends in zeros, as in a copy of an active segment: retention would date it to 1970;
    /// - ends in an offset of the next segment: the two segments may overlap;
    /// - or is empty although the batches have timestamps.
    fn trust(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: Seen,
        last: Option<Box<[u8]>>,
    ) -> Result<Option<SealedSegment>, OpenError> {
        if self.stays_unread(base, next_base, segment) {
            let largest = Largest { timestamp: SegmentInfo::UNREAD, offset: base };
            let sealed = unwalked(base, next_base, segment, largest);
            return Ok(Some(SealedSegment { trust: IndexTrust::unread(), ..sealed }));
        }
        let length = segment.time_index_bytes.expect("trusted").0;
        let entry = u64_of(TIME_ENTRY_BYTES);
        let last: Vec<u8> = match (last, length.checked_sub(entry)) {
            (Some(last), _) => last.into(),
            (None, Some(at)) => {
                let name = SegmentFile::new(base, FileKind::TimeIndex).to_string();
                self.files.read_range(&name, at, entry)?.into()
            }
            (None, None) => Vec::new(),
        };
        let is_wrong =
            if last.is_empty() { self.may_have_times(base, segment)? } else { are_zeros(&last) };
        if is_wrong {
            return Ok(None);
        }
        let times = IndexBytes { offsets: Vec::new(), times: last };
        if next_base <= times.last_time(base).offset {
            return Ok(None);
        }
        Ok(Some(unwalked(base, next_base, segment, times.last_time(base))))
    }

    /// Walks a segment and repairs it.
    fn walk(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        segment: Seen,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left<Kept>, OpenError> {
        let name = SegmentFile::new(base, FileKind::Log).to_string();
        let is_durable = next_base.is_some_and(|it| it <= self.recovery_point);
        let from = self.proven.filter(|it| it.point.segment == base);
        let tail = from.map(|it| it.point.at);
        // A recovery point at the segment's end may predate the trimming of a preallocated file.
        let is_flushed = next_base.is_some_and(|it| it < self.recovery_point);
        let is_doubted = !self.clean && (!is_flushed || from.is_some());
        let is_deferred = next_base.is_none() && std::mem::take(&mut self.is_deferred);
        if is_doubted && !is_deferred {
            let sure = tail.unwrap_or(Position(if is_durable { segment.log_bytes.0 } else { 0 }));
            self.files.forget(&name, sure, segment.log_bytes)?;
            // Retention uses the modification time if the records have no timestamps.
            self.files.date(&name, segment.modified_ms)?;
        }
        let file = self.files.open(&name)?;
        if is_deferred {
            // As in `Files::forget`: a failed sync may have lost the length.
            self.files.step(Step::Truncate { file, length: segment.log_bytes })?;
        }
        let mut window = self.window(file, segment, next_base.is_none());
        let is_known = from.is_some() || is_deferred;
        let existing = if is_known { IndexBytes::default() } else { self.existing(base, segment)? };
        let limit = next_base.unwrap_or(Offset::MAX).min(self.limit);
        let walk = Walk {
            base,
            interval: self.config.index_interval_bytes,
            checked_from: tail.unwrap_or_else(|| self.checked_from(base, next_base, &existing)),
            unsynced_from: if self.clean { Offset::MAX } else { self.recovery_point },
            from,
            limit,
            existing: &existing,
        };
        window.writes_back = is_deferred;
        let walked = self.walk_and_compare(walk, &mut window, segment, is_flushed);
        window.writes_back = false;
        if is_deferred {
            self.files.date(&name, segment.modified_ms)?;
        }
        let walked = walked.inspect(|it| self.count(it))?;
        let broken = Broken { base, next_base, limit, segment, walked: &walked };
        let left = match self.replica {
            Some(replica) => self.repair_replica(&broken, &mut window, replica)?,
            None => self.repair(&broken, &mut window, seen)?,
        };
        if walked.end < window.length && !seen.is_empty() {
            // A sealed segment keeps its modification time, or Kafka's retention would stop at it.
            self.files.date(&name, segment.modified_ms)?;
        }
        if !self.clean && !is_doubted {
            self.files.step(Step::Sync { file })?;
        }
        self.files.close(file)?;
        match left {
            Left::Replaced => Ok(Left::Replaced),
            Left::Nothing if !self.holds_log_start(base, seen) => Ok(Left::Nothing),
            Left::Nothing | Left::Batches(()) => {
                let next = walked.next;
                let kept = (!is_known && (self.clean || is_durable)).then_some(existing);
                let found = self.reindex(base, segment, walked, kept);
                Ok(Left::Batches(Kept { found, next, segment }))
            }
        }
    }

    fn count(&mut self, walked: &Walked) {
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
        existing: &IndexBytes,
    ) -> Position {
        let is_durable = next_base.is_some_and(|it| self.clean || it <= self.recovery_point);
        if is_durable {
            return Position(u64::MAX);
        }
        // The recovery point follows the log start whether or not anything was flushed, and a power
        // cut may have torn what lies before it in this segment.
        if !self.clean && self.recovery_point <= self.log_start {
            return Position(0);
        }
        let known = if self.clean { Offset::MAX } else { self.recovery_point };
        let Some(distance) = known.0.checked_sub(base.0 + 1) else { return Position(0) };
        let distance = u32::try_from(distance).unwrap_or(u32::MAX);
        if index::check_offset_index(&existing.offsets).is_err() {
            return Position(0);
        }
        let entry = index::floor_by_offset(&existing.offsets, distance);
        entry.map_or(Position(0), |entry| Position(u64::from(entry.position)))
    }

    /// Whether the segment at `base` contains the log start, and so must stay even if it is empty.
    /// Without it the log would start later, and a consumer at the old start would be out of range
    /// and skip to the end.
    fn holds_log_start(&self, base: Offset, later: &BTreeMap<Offset, Seen>) -> bool {
        base <= self.first_offset && later.keys().next().is_some_and(|it| self.first_offset < *it)
    }

    /// Removes a segment that has no valid batch left. If it begins at or before the log start, the
    /// earlier segments are removed first. They would take over its offsets, although their records
    /// are deleted and may never have been flushed.
    fn remove_lost(
        &mut self,
        base: Offset,
        segment: Seen,
        before: &mut Vec<SealedSegment>,
    ) -> Result<(), OpenError> {
        if base <= self.log_start && !before.is_empty() {
            let bases: Vec<Offset> = before.drain(..).map(|it| it.base).collect();
            super::remove_segments(self.files, self.report, &bases)?;
            self.files.sync_directory()?;
        }
        self.remove_segment(base, segment)
    }

    pub(super) fn remove_segment(&mut self, base: Offset, segment: Seen) -> Result<(), OpenError> {
        for name in names(base, segment) {
            self.files.remove(&name)?;
            self.report.removed.push(name);
        }
        self.files.sync_directory()
    }
}

/// The files that a segment has, its `.log` last.
pub(super) fn names(base: Offset, segment: Seen) -> Vec<String> {
    let kinds = [
        (FileKind::Index, segment.index_bytes.is_some()),
        (FileKind::TimeIndex, segment.time_index_bytes.is_some()),
        (FileKind::TxnIndex, segment.txn_index_bytes.is_some()),
        (FileKind::Snapshot, segment.has_snapshot),
        (FileKind::Log, true),
    ];
    let present = kinds.into_iter().filter(|(_, is_present)| *is_present);
    present.map(|(kind, _)| SegmentFile::new(base, kind).to_string()).collect()
}

/// A segment that was walked and stays.
struct Kept {
    found: RecoveredSegment,
    /// The offset after the segment's last record.
    next: Offset,
    segment: Seen,
}

/// Describes a sealed segment by the listing of its files.
fn unwalked(base: Offset, next_base: Offset, segment: Seen, largest: Largest) -> SealedSegment {
    let found = RecoveredSegment {
        size: segment.log_bytes,
        index: IndexBytes::default(),
        largest,
        first_timestamp: None,
        modified_ms: segment.modified_ms,
        extras: Extras::default(),
        last_batch: None,
        txn_index: Prefix::default(),
    };
    let u32_of = |length: ByteCount| u32::try_from(length.0).unwrap_or(0);
    SealedSegment {
        index_bytes: segment.index_bytes.map_or(0, u32_of),
        time_index_bytes: segment.time_index_bytes.map_or(0, u32_of),
        trust: IndexTrust::default(),
        ..sealed(base, next_base, segment, &found)
    }
}

fn sealed(
    base: Offset,
    next_base: Offset,
    segment: Seen,
    found: &RecoveredSegment,
) -> SealedSegment {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("an index is that short");
    SealedSegment {
        base,
        next_base,
        size: found.size,
        largest: found.largest,
        trust: IndexTrust::confirmed(),
        first_timestamp: found.first_timestamp,
        modified_ms: segment.modified_ms,
        index_bytes: length(&found.index.offsets),
        time_index_bytes: length(&found.index.times),
        // Snapshots are examined later, after all segments.
        extras: Extras { snapshot: false, txn_index: segment.txn_index_bytes.is_some() },
        log: None,
        unflushed: None,
        is_seal_complete: true,
        is_log_durable: true,
        last_record: None,
        is_loading: false,
        loaded: None,
    }
}
