//! Handles the bytes after a segment's last valid batch: truncates them, quarantines them, or moves
//! them to a new segment.
//!
//! A *walk* has read the segment's batches up to those bytes. To *quarantine* bytes is to copy them
//! to a file beside the segment. A *misfit* is an intact batch whose offsets do not continue the
//! segment. The parameter `pending` always has the segments that are not yet examined.

use std::collections::BTreeMap;

use super::directory::{ListedSegment, TRUNCATION_MTIME_MS};
use super::formats;
use super::report::{Damage, OpenError, Truncated};
use super::search::{Search, SearchResult, is_lost_write};
use super::segments::Examination;
use super::walk::{WINDOW_BYTES, Walked, WholeBatch, Window};
use crate::format::index;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::config::Durability;
use crate::log::segments::segment::relative;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// The suffix of a file that keeps damaged bytes. Kafka ignores such a file.
pub const QUARANTINE_SUFFIX: &str = ".log.quarantine";

/// The usual values of `segment.bytes` are multiples of this size. Appends rarely end at one.
const SEGMENT_UNIT_BYTES: u64 = 1 << 20;

/// A walked segment that may have more bytes after its last valid batch.
pub(super) struct Broken<'a> {
    pub base: Offset,
    /// The base offset of the next segment; `None` for the last segment.
    pub next_base: Option<Offset>,
    /// The offset before which a batch must end to belong to the segment.
    pub limit: Offset,
    pub segment: ListedSegment,
    pub walked: &'a Walked,
}

/// The state of a segment after a repair.
pub(super) enum RepairOutcome {
    /// The segment stays, with the batches that the walk has read.
    Kept,
    /// Damage has taken all of the segment's batches.
    Emptied,
    /// The file has new contents and must be walked again.
    Replaced,
}

impl RepairOutcome {
    /// Returns the outcome for a segment that was truncated because of damage at `end`.
    pub fn after_truncation_at(end: Position) -> RepairOutcome {
        if end > Position(0) { RepairOutcome::Kept } else { RepairOutcome::Emptied }
    }
}

impl Examination<'_, '_> {
    /// Repairs a standalone log's segment at the position where its walk stopped.
    pub(super) fn repair(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<RepairOutcome, OpenError> {
        let Broken { base, next_base, limit, segment, walked } = *broken;
        let valid_end = walked.end;
        if self.repair_markers(broken, window, pending)? {
            return Ok(RepairOutcome::Replaced);
        }
        if valid_end == Position(segment.log_bytes.0) {
            return Ok(RepairOutcome::Kept);
        }

        self.check_repair_is_allowed(broken, window, pending)?;
        self.announce_truncation(base, segment)?;

        // Records from the limit on were never acknowledged.
        if walked.next == self.limit {
            return self.truncate_segment(broken, window);
        }
        // If the next segment continues the offsets, the remaining bytes hold none of the log's.
        if next_base == Some(walked.next) {
            let has_misfit = window.whole_batch(self.files, valid_end)?.is_some();
            return self.truncate_tail(broken, window, has_misfit);
        }

        // A valid batch may be too far from the segment's base for an index entry. Old cleaners
        // wrote such segments, and Kafka splits them too (`LogSegmentOffsetOverflowException`).
        if let Some(batch) = self.valid_batch_after_walk(broken, window)?
            && relative(base, batch.last).is_none()
        {
            // An earlier start was interrupted between the two steps of a split.
            if next_base == Some(batch.first) {
                self.report.split.push(batch.first);
                return self.truncate_segment(broken, window);
            }
            if batch.last < limit {
                self.report.split.push(batch.first);
                return self.split(broken, window, valid_end, batch.first, pending);
            }
        }

        let unpacked_max = self.config.decompressed_bytes_max;
        let search = Search { base, next: walked.next, limit, from: valid_end, unpacked_max };
        let following = search.run(self.files, window)?;
        if valid_end == Position(0) {
            self.check_file_is_segment(base, window, &following)?;
        }
        self.remove_invalid_bytes(broken, window, &following, pending)
    }

    /// Fails if only the operator can repair the segment, or if its `.log` is read-only.
    fn check_repair_is_allowed(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        pending: &BTreeMap<Offset, ListedSegment>,
    ) -> Result<(), OpenError> {
        let name = SegmentFile::new(broken.base, FileKind::Log).to_string();
        if broken.walked.next != self.limit
            && self.overlaps_next_segment(broken, window)?
            && !self.is_repeated_in_next_segment(broken.walked.end, window, pending)?
        {
            let why = "has offsets of the next segment, which an older backup may have left";
            return Err(OpenError::Unusable { name, why });
        }
        if !self.files.are_writable(std::slice::from_ref(&name))? {
            let why = "has bytes that are no batch, and permission to write it is denied";
            return Err(OpenError::Unusable { name, why });
        }
        Ok(())
    }

    /// Fails if a `.log` that does not begin with a valid batch is a misnamed segment, or is no
    /// segment at all.
    fn check_file_is_segment(
        &mut self,
        base: Offset,
        window: &mut Window,
        following: &SearchResult,
    ) -> Result<(), OpenError> {
        let name = SegmentFile::new(base, FileKind::Log).to_string();
        if formats::is_misnamed(self.files, window, base)? {
            let why = "has records from before the offset that its name says";
            return Err(OpenError::Unusable { name, why });
        }
        if following.batch.is_none() && !formats::begins_as_segment(self.files, window, base)? {
            let why = "has no batches: it is compressed, encrypted, or no segment";
            return Err(OpenError::Unusable { name, why });
        }
        Ok(())
    }

    /// Whether valid batches continue beyond the next segment's base offset. One of the two files
    /// is then stale or misnamed, and only the operator can tell which.
    fn overlaps_next_segment(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<bool, OpenError> {
        let Some(next_base) = broken.next_base else { return Ok(false) };
        let Some(batch) = window.whole_batch(self.files, broken.walked.end)? else {
            return Ok(false);
        };
        let successor = window.whole_batch(self.files, batch.end)?;
        let has_higher_successor = successor.is_some_and(|successor| batch.last < successor.first);

        // An offset that jumps ahead may be damaged. It counts only if the batch after it continues
        // from there.
        let expected = broken.walked.next;
        let is_offset_credible =
            batch.first == expected || (batch.first > expected && has_higher_successor);
        // An interrupted split also leaves an overlap, but of offsets that no index can hold.
        let fits_index = relative(broken.base, batch.last).is_some();
        Ok(is_offset_credible && next_base <= batch.last && fits_index)
    }

    /// Whether the next segment begins with a copy of all bytes at and after `from`, so that
    /// truncating there loses nothing. This happens when a file that recovery has split is restored
    /// from a backup.
    fn is_repeated_in_next_segment(
        &mut self,
        from: Position,
        window: &mut Window,
        pending: &BTreeMap<Offset, ListedSegment>,
    ) -> Result<bool, OpenError> {
        let Some((next_base, next_segment)) = pending.first_key_value() else { return Ok(false) };
        if next_segment.log_bytes < window.length - from {
            return Ok(false);
        }

        let next_name = SegmentFile::new(*next_base, FileKind::Log).to_string();
        let mut at = from;
        while at < window.length {
            let original = window.get(self.files, at, WINDOW_BYTES, WINDOW_BYTES)?;
            let length = byte_count(original.len());
            let copy = self.files.read_range(&next_name, (at - from).0, length.0)?;
            if copy != original {
                return Ok(false);
            }
            at += length;
        }
        Ok(true)
    }

    /// Gives a segment's `.index` the modification time [`TRUNCATION_MTIME_MS`] before a truncation
    /// in or after that segment. This *truncation sign* keeps a later start from deferring the
    /// log's sync. The sign needs no disk space, and the next write to the index clears it.
    pub(super) fn announce_truncation(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<(), OpenError> {
        if segment.index_bytes.is_some() {
            let index_name = SegmentFile::new(base, FileKind::Index).to_string();
            self.files.set_modified(&index_name, TRUNCATION_MTIME_MS)?;
        }
        Ok(())
    }

    /// Removes invalid bytes from a segment, after restoring any transaction markers that were
    /// among them. `following` is the result of the search for a valid batch after those bytes.
    fn remove_invalid_bytes(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        following: &SearchResult,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<RepairOutcome, OpenError> {
        if self.restore_markers(broken, window, following.batch, pending)? {
            return Ok(RepairOutcome::Replaced);
        }

        match (following.batch, broken.next_base) {
            // The invalid bytes reach to the end of the log.
            (None, None) => self.repair_log_end(broken, window, following.has_misfit, pending),
            // The invalid bytes reach to the end of a sealed segment.
            (None, Some(next_base)) => {
                self.quarantine_and_truncate(broken, window, Some(next_base))?;
                Ok(RepairOutcome::after_truncation_at(broken.walked.end))
            }
            // Valid batches follow, but they were never acknowledged.
            (Some((batch_at, _)), None) if self.is_unsynced_hole(broken, window, batch_at)? => {
                self.quarantine_and_truncate(broken, window, None)?;
                Ok(RepairOutcome::Kept)
            }
            // Valid batches follow, and stay in the log.
            (Some((batch_at, batch_base)), _) => {
                self.quarantine(broken, window, batch_at, Some(batch_base))?;
                self.split(broken, window, batch_at, batch_base, pending)
            }
        }
    }

    /// Removes invalid bytes at the end of the last segment.
    fn repair_log_end(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        has_misfit: bool,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<RepairOutcome, OpenError> {
        if let Some(log_end) = self.end_of_damaged_last_batch(broken, window)? {
            return self.preserve_log_end(broken, window, log_end, pending);
        }
        let walked = broken.walked;
        if let Some(lost_to) = formats::end_of_unknown_format(self.files, window, walked.end)?
            && walked.next < lost_to
        {
            self.quarantine_and_truncate(broken, window, Some(lost_to))?;
            return Ok(RepairOutcome::Kept);
        }
        self.truncate_tail(broken, window, has_misfit)
    }

    /// Returns the batch at which the walk stopped, if that batch is valid. No checksum covers its
    /// offsets, so it counts only if a batch with higher offsets or the end of a sealed segment
    /// follows it.
    fn valid_batch_after_walk(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<Option<WholeBatch>, OpenError> {
        let Some(batch) = window.whole_batch(self.files, broken.walked.end)? else {
            return Ok(None);
        };
        if batch.first < broken.walked.next {
            return Ok(None);
        }
        let is_confirmed = match window.whole_batch(self.files, batch.end)? {
            Some(successor) => batch.last < successor.first,
            None => batch.end == window.length && broken.next_base.is_some(),
        };
        Ok(is_confirmed.then_some(batch))
    }

    /// Truncates the bytes after the segment's last batch, and quarantines them unless they are
    /// provably a torn tail. A torn tail holds no valid batch. In addition, it either was unsynced
    /// at a crash, or is an incomplete batch, or is all zeros.
    pub(super) fn truncate_tail(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        has_misfit: bool,
    ) -> Result<RepairOutcome, OpenError> {
        let valid_end = broken.walked.end;
        let was_unsynced = self.synced <= broken.walked.next;
        let is_torn = !has_misfit
            && (was_unsynced
                || formats::is_cut_short(self.files, window, valid_end)?
                || window.is_empty_from(self.files, valid_end)?);

        if !is_torn {
            let quarantine = self.copy_to_quarantine(broken, window, window.length)?;
            self.report.kept.push(quarantine);
        } else if broken.next_base.is_none() && self.config.durability() == Durability::PageCache {
            self.report.has_unfinished_write = self.is_unfinished_write(broken, window)?;
        }
        self.truncate_segment(broken, window)
    }

    /// Whether a tail comes from a write that a full disk or a kill has interrupted.
    fn is_unfinished_write(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<bool, OpenError> {
        let tail_at = broken.walked.end;
        let is_partial_batch = formats::is_cut_short(self.files, window, tail_at)?
            || (self.is_preallocated(broken)
                && formats::ends_in_preallocated_space(self.files, window, tail_at)?);
        if !is_partial_batch {
            return Ok(false);
        }

        // An index entry is written after its batch, so an entry for the tail shows that the batch
        // was once complete.
        let indexes = self.read_indexes(broken.base, broken.segment)?;
        let last_entry = index::offset_entries(&indexes.offsets).next_back();
        Ok(last_entry.is_none_or(|entry| u64::from(entry.position) < tail_at.0))
    }

    /// Copies the bytes between the last valid batch and `to` to a new quarantine file. Returns the
    /// file's name. No file is created if there are no such bytes.
    fn copy_to_quarantine(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        to: Position,
    ) -> Result<String, OpenError> {
        let is_taken = |name: &str| self.quarantines.iter().any(|existing| existing == name);
        let name = free_quarantine_name(broken.walked.next, is_taken);
        let from = broken.walked.end;
        if from < to {
            self.files.copy(window.file, from, to, &name)?;
            self.files.sync_directory()?;
            self.quarantines.push(name.clone());
        }
        Ok(name)
    }

    /// Truncates a `.log` after its last valid batch, and reports the removed bytes.
    pub(super) fn truncate_segment(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<RepairOutcome, OpenError> {
        let at = broken.walked.end;
        // Preallocated space that was never written is not a loss.
        let is_unused_space =
            self.is_preallocated(broken) && window.is_empty_from(self.files, at)?;
        self.files.truncate(window.file, ByteCount(at.0))?;
        if !is_unused_space {
            let bytes = window.length - at;
            self.report.truncated.push(Truncated { segment: broken.base, at, bytes });
        }
        Ok(RepairOutcome::Kept)
    }

    /// Whether zeros at the end of a `.log` count as preallocated space. The settings may have
    /// changed since the file was created, so a length that looks like a `segment.bytes` counts
    /// too, unless the log is known to have had more records.
    fn is_preallocated(&self, broken: &Broken<'_>) -> bool {
        if self.config.preallocate {
            return true;
        }
        let length = broken.segment.log_bytes;
        let has_full_length =
            length == self.config.segment_bytes || length.0.is_multiple_of(SEGMENT_UNIT_BYTES);
        let lacks_records = self.known_end().is_some_and(|end| broken.walked.next < end.offset);
        // A clean stop trims the file.
        has_full_length && !lacks_records && !self.clean
    }

    /// Whether the invalid bytes up to `to` are a hole left by an unsynced write, in the device
    /// mode. That mode syncs before it acknowledges, so no batch after such a hole was
    /// acknowledged.
    pub(super) fn is_unsynced_hole(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        to: Position,
    ) -> Result<bool, OpenError> {
        let is_device_mode = self.config.durability() == Durability::Device;
        let was_unsynced = self.synced <= broken.walked.next;
        if !is_device_mode || !was_unsynced {
            return Ok(false);
        }
        is_lost_write(self.files, window, broken.walked.end, to)
    }

    /// Quarantines the bytes between the last valid batch and `to`, and reports the damage.
    /// `lost_to` is the first offset after those bytes, or `None` if they were never synced.
    pub(super) fn quarantine(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        to: Position,
        lost_to: Option<Offset>,
    ) -> Result<(), OpenError> {
        let quarantine = self.copy_to_quarantine(broken, window, to)?;
        let walked = broken.walked;
        self.report.damages.push(Damage {
            segment: broken.base,
            at: walked.end,
            bytes: to - walked.end,
            quarantine,
            lost_from: walked.next,
            lost_to: lost_to.unwrap_or(walked.next),
            was_unsynced: lost_to.is_none(),
        });
        Ok(())
    }

    /// Moves all bytes after the last valid batch to a quarantine file. `lost_to` is as in
    /// [`Examination::quarantine`].
    fn quarantine_and_truncate(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        lost_to: Option<Offset>,
    ) -> Result<(), OpenError> {
        self.quarantine(broken, window, window.length, lost_to)?;
        self.files.truncate(window.file, ByteCount(broken.walked.end.0))
    }

    /// Copies the bytes at and after `from` to a new segment, then truncates the old segment after
    /// its last valid batch. A crash between the two steps leaves both files, and the next start
    /// sees the copy as the next segment.
    fn split(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        from: Position,
        new_base: Offset,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<RepairOutcome, OpenError> {
        let new_log = SegmentFile::new(new_base, FileKind::Log);
        let temporary_name = new_log.with(Suffix::Cleaned).to_string();
        self.files.copy(window.file, from, window.length, &temporary_name)?;
        let txn_index_bytes = self.split_txn_index(broken, new_base)?;
        self.files.rename(&temporary_name, &new_log.to_string())?;
        self.files.sync_directory()?;
        let new_segment = ListedSegment {
            log_bytes: window.length - from,
            modified_ms: broken.segment.modified_ms,
            txn_index_bytes,
            ..ListedSegment::default()
        };
        pending.insert(new_base, new_segment);

        if new_base == broken.base {
            // The invalid bytes came before the segment's first offset, so the copy has taken the
            // old segment's name.
            return Ok(RepairOutcome::Replaced);
        }
        let valid_end = broken.walked.end;
        self.files.truncate(window.file, ByteCount(valid_end.0))?;
        Ok(RepairOutcome::after_truncation_at(valid_end))
    }
}

/// Returns the first unused name for a quarantine file whose lost offsets begin at `from`.
pub(in crate::log) fn free_quarantine_name(
    from: Offset,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let mut name = quarantine_name(from);
    let mut number: u64 = 2;
    while is_taken(&name) {
        name = format!("{:020}-{number}{QUARANTINE_SUFFIX}", from.0);
        number += 1;
    }
    name
}

/// Returns the name of the first quarantine file whose lost offsets begin at `lost_from`.
pub(super) fn quarantine_name(lost_from: Offset) -> String {
    format!("{:020}{QUARANTINE_SUFFIX}", lost_from.0)
}
