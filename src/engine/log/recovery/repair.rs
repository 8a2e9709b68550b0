//! Handles the bytes after the last valid batch of a walk: truncates them, quarantines them, or
//! moves them to a new segment.

use std::collections::BTreeMap;

use super::directory::{CUT_SIGN_MS, Seen};
use super::formats;
use super::report::{Damage, OpenError, Truncated};
use super::search::{Following, Search, is_lost_write};
use super::segments::Examination;
use super::walk::{WINDOW_BYTES, Walked, Window};
use crate::format::index;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::config::Durability;
use crate::log::segment::relative;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// Suffix of a file that keeps damaged bytes. Kafka ignores it.
pub const QUARANTINE_SUFFIX: &str = ".log.quarantine";

/// A walked segment that may have more bytes after its last valid batch.
pub(super) struct Broken<'a> {
    pub base: Offset,
    pub next_base: Option<Offset>,
    pub limit: Offset,
    pub segment: Seen,
    pub walked: &'a Walked,
}

/// The part of a segment that remains after a repair.
pub(super) enum Left<T = ()> {
    Batches(T),
    Nothing,
    /// The file has new contents and must be walked again.
    Replaced,
}

impl Examination<'_, '_> {
    /// Repairs a standalone log's segment at the position where its walk stopped.
    pub(super) fn repair(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left, OpenError> {
        let Broken { base, limit, segment, walked, .. } = *broken;
        let from = walked.end;
        let end = Position(segment.log_bytes.0);
        if self.repair_markers(broken, window, seen)? {
            return Ok(Left::Replaced);
        }
        if from == end {
            return Ok(Left::Batches(()));
        }
        let name = SegmentFile::new(base, FileKind::Log).to_string();
        if walked.next != self.limit
            && self.overlaps(broken, window)?
            && !self.is_repeated(from, window, seen)?
        {
            let why = "has offsets of the next segment, which an older backup may have left";
            return Err(OpenError::Unusable { name, why });
        }
        if !self.files.are_writable(std::slice::from_ref(&name))? {
            let why = "has bytes that are no batch, and permission to write it is denied";
            return Err(OpenError::Unusable { name, why });
        }
        self.announce_cut(base, segment)?;
        // Records from the limit on were never acknowledged.
        if walked.next == self.limit {
            return self.cut(base, from, window);
        }
        if broken.next_base == Some(walked.next) {
            let has_misfit = window.whole_batch(self.files, from)?.is_some();
            return self.cut_tail(broken, window, has_misfit);
        }
        if let Some((first, last)) = self.goes_on(broken, window)? {
            // An earlier start was interrupted between the two steps of a split.
            if broken.next_base == Some(first) && relative(base, last).is_none() {
                self.report.split.push(first);
                return self.cut(base, from, window);
            }
            if last < limit && relative(base, last).is_none() {
                self.report.split.push(first);
                return self.split(broken, window, from, first, seen);
            }
        }
        let unpacked_max = self.config.decompressed_bytes_max;
        let search = Search { base, next: walked.next, limit, from, unpacked_max };
        let following = search.run(self.files, window)?;
        if from == Position(0) {
            if formats::is_misnamed(self.files, window, base)? {
                let why = "has records from before the offset that its name says";
                return Err(OpenError::Unusable { name, why });
            }
            if following.batch.is_none() && !formats::begins_as_segment(self.files, window, base)? {
                let why = "has no batches: it is compressed, encrypted, or no segment";
                return Err(OpenError::Unusable { name, why });
            }
        }
        self.set_aside(broken, window, &following, seen)
    }

    /// Whether valid batches continue beyond the next segment's base offset. One of the two files
    /// is then stale or misnamed, and only the operator can tell which. An offset that jumps ahead
    /// may be damaged, so it counts only if the batch after it continues from there.
    fn overlaps(&mut self, broken: &Broken<'_>, window: &mut Window) -> Result<bool, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let Some(next_base) = broken.next_base else { return Ok(false) };
        let Some((first, last, following)) = window.whole_batch(self.files, at)? else {
            return Ok(false);
        };
        let is_followed = window.whole_batch(self.files, following)?.is_some_and(|it| last < it.0);
        let is_borne_out = first == next || (next < first && is_followed);
        // An interrupted split also leaves an overlap, but of offsets that no index can hold.
        Ok(is_borne_out && next_base <= last && relative(broken.base, last).is_some())
    }

    /// Whether the next segment begins with a copy of all bytes from `from` on, so that truncating
    /// there loses nothing. This happens when a file that recovery has split is restored from a
    /// backup.
    fn is_repeated(
        &mut self,
        from: Position,
        window: &mut Window,
        seen: &BTreeMap<Offset, Seen>,
    ) -> Result<bool, OpenError> {
        let next = seen.first_key_value().filter(|(_, it)| window.length - from <= it.log_bytes);
        let Some((base, _)) = next else { return Ok(false) };
        let name = SegmentFile::new(*base, FileKind::Log).to_string();
        let mut at = from;
        while at < window.length {
            let own = window.get(self.files, at, WINDOW_BYTES, WINDOW_BYTES)?;
            let length = byte_count(own.len());
            if self.files.read_range(&name, (at - from).0, length.0)? != own {
                return Ok(false);
            }
            at += length;
        }
        Ok(true)
    }

    /// Sets the cut sign ([`CUT_SIGN_MS`]) before a truncation in or after a segment, so that no
    /// start defers its sync. The sign needs no disk space, and the next write to the index clears
    /// it.
    pub(super) fn announce_cut(&mut self, base: Offset, segment: Seen) -> Result<(), OpenError> {
        if segment.index_bytes.is_none() {
            return Ok(());
        }
        self.files.date(&SegmentFile::new(base, FileKind::Index).to_string(), CUT_SIGN_MS).map(drop)
    }

    /// Removes invalid bytes from a segment, after restoring any markers that were among them.
    fn set_aside(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        following: &Following,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left, OpenError> {
        if self.restore_markers(broken, window, following.batch, seen)? {
            return Ok(Left::Replaced);
        }
        let walked = broken.walked;
        let from = walked.end;
        let end = window.length;
        if (following.batch, broken.next_base) == (None, None)
            && let Some(log_end) = self.end_of_damaged(broken, window)?
        {
            return self.keep_end(broken, window, log_end, seen);
        }
        match (following.batch, broken.next_base) {
            (None, None) => match formats::unknown(self.files, window, from)? {
                Some(lost_to) if walked.next < lost_to => {
                    self.quarantine(broken, window, end, Some(lost_to))?;
                    self.files.truncate(window.file, ByteCount(from.0))?;
                    Ok(Left::Batches(()))
                }
                Some(_) | None => self.cut_tail(broken, window, following.has_misfit),
            },
            (None, Some(next_base)) => {
                self.quarantine(broken, window, end, Some(next_base))?;
                self.files.truncate(window.file, ByteCount(from.0))?;
                Ok(if from > Position(0) { Left::Batches(()) } else { Left::Nothing })
            }
            (Some((to, _)), None) if self.is_unsynced(broken, window, to)? => {
                self.quarantine(broken, window, end, None)?;
                self.files.truncate(window.file, ByteCount(from.0))?;
                Ok(Left::Batches(()))
            }
            (Some((to, new_base)), _) => {
                self.quarantine(broken, window, to, Some(new_base))?;
                self.split(broken, window, to, new_base, seen)
            }
        }
    }

    /// Returns the first and last offset of the batch at which the walk stopped, if it is valid.
    /// Such a batch may be too far from the segment's base for an index entry. Old cleaners wrote
    /// such segments, and Kafka splits them too (`LogSegmentOffsetOverflowException`). No checksum
    /// covers offsets, so a higher batch or the end of a sealed segment must follow.
    fn goes_on(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<Option<(Offset, Offset)>, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let found = window.whole_batch(self.files, at)?.filter(|it| next <= it.0);
        let Some((first, last, following)) = found else { return Ok(None) };
        let is_followed = match window.whole_batch(self.files, following)? {
            Some((after, ..)) => last < after,
            None => following == window.length && broken.next_base.is_some(),
        };
        Ok(is_followed.then_some((first, last)))
    }

    /// Truncates bytes that no batch of the segment follows, and quarantines them unless they are
    /// provably a torn tail. A torn tail holds no valid batch, and was unsynced at a crash, is an
    /// incomplete batch, or is all zeros.
    pub(super) fn cut_tail(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        has_misfit: bool,
    ) -> Result<Left, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let was_unsynced = self.synced <= next;
        let is_torn = !has_misfit
            && (was_unsynced
                || formats::is_cut_short(self.files, window, at)?
                || window.is_empty_from(self.files, at)?);
        if !is_torn {
            let kept = self.keep(broken, window, window.length)?;
            self.report.kept.push(kept);
        } else if broken.next_base.is_none() && self.config.durability() == Durability::PageCache {
            self.report.has_unfinished_write = self.is_unfinished_write(broken, window)?;
        }
        self.cut(broken.base, at, window)
    }

    /// Whether a tail comes from a write that a full disk or a kill has interrupted. An index entry
    /// is written after its batch, so an entry for the tail shows that the batch was once complete.
    fn is_unfinished_write(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<bool, OpenError> {
        let at = broken.walked.end;
        let is_partial = formats::is_cut_short(self.files, window, at)?
            || (self.config.preallocate && formats::ends_in_room(self.files, window, at)?);
        if !is_partial {
            return Ok(false);
        }
        let existing = self.existing(broken.base, broken.segment)?;
        let last = index::offset_entries(&existing.offsets).next_back();
        Ok(last.is_none_or(|it| u64::from(it.position) < at.0))
    }

    /// Copies the bytes between the last valid batch and `to` to a new quarantine file. Returns its
    /// name.
    fn keep(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        to: Position,
    ) -> Result<String, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let name = free_quarantine_name(next, |name| self.quarantines.iter().any(|it| it == name));
        if at < to {
            self.files.copy(window.file, at, to, &name)?;
            self.files.sync_directory()?;
            self.quarantines.push(name.clone());
        }
        Ok(name)
    }

    pub(super) fn cut(
        &mut self,
        segment: Offset,
        at: Position,
        window: &mut Window,
    ) -> Result<Left, OpenError> {
        // Preallocated space that was never written is not a loss.
        let is_room = self.config.preallocate && window.is_empty_from(self.files, at)?;
        self.files.truncate(window.file, ByteCount(at.0))?;
        if is_room {
            return Ok(Left::Batches(()));
        }
        let bytes = window.length - at;
        self.report.truncated.push(Truncated { segment, at, bytes });
        Ok(Left::Batches(()))
    }

    /// Whether the invalid bytes up to `to` are a hole left by an unsynced write, in the device
    /// mode. That mode syncs before it acknowledges, so no batch after such a hole was
    /// acknowledged.
    pub(super) fn is_unsynced(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        to: Position,
    ) -> Result<bool, OpenError> {
        let Walked { end, next, .. } = *broken.walked;
        let is_possible = self.config.durability() == Durability::Device && self.synced <= next;
        Ok(is_possible && is_lost_write(self.files, window, end, to)?)
    }

    /// Quarantines the bytes between the last valid batch and `to`, and reports the damage.
    /// `lost_to` is the first offset after them, or `None` if they were never synced.
    pub(super) fn quarantine(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        to: Position,
        lost_to: Option<Offset>,
    ) -> Result<(), OpenError> {
        let Walked { end: at, next: lost_from, .. } = *broken.walked;
        let quarantine = self.keep(broken, window, to)?;
        let was_unsynced = lost_to.is_none();
        let lost_to = lost_to.unwrap_or(lost_from);
        let segment = broken.base;
        let bytes = to - at;
        self.report.damages.push(Damage {
            segment,
            at,
            bytes,
            quarantine,
            lost_from,
            lost_to,
            was_unsynced,
        });
        Ok(())
    }

    /// Copies the valid batches after the damage to a new segment, then truncates the old one. A
    /// crash in between leaves both, and the next start sees the copy as the next segment.
    fn split(
        &mut self,
        broken: &Broken<'_>,
        window: &Window,
        from: Position,
        new_base: Offset,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left, OpenError> {
        let file = SegmentFile::new(new_base, FileKind::Log);
        let cleaned = file.with(Suffix::Cleaned).to_string();
        self.files.copy(window.file, from, window.length, &cleaned)?;
        let txn_index_bytes = self.split_txn_index(broken, new_base)?;
        self.files.rename(&cleaned, &file.to_string())?;
        self.files.sync_directory()?;
        let log_bytes = window.length - from;
        let modified_ms = broken.segment.modified_ms;
        seen.insert(new_base, Seen { log_bytes, modified_ms, txn_index_bytes, ..Seen::default() });
        if new_base == broken.base {
            // Garbage in front of the first batch: the copy has taken the segment's name.
            return Ok(Left::Replaced);
        }
        self.files.truncate(window.file, ByteCount(broken.walked.end.0))?;
        Ok(if broken.walked.end > Position(0) { Left::Batches(()) } else { Left::Nothing })
    }
}

/// Returns the first unused name for a quarantine file whose lost offsets begin at `from`.
pub(in crate::log) fn free_quarantine_name(
    from: Offset,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let further = (2_u64..).map(|number| format!("{:020}-{number}{QUARANTINE_SUFFIX}", from.0));
    let mut names = std::iter::once(quarantine_name(from)).chain(further);
    names.find(|it| !is_taken(it)).expect("numbers don't end")
}

pub(super) fn quarantine_name(lost_from: Offset) -> String {
    format!("{:020}{QUARANTINE_SUFFIX}", lost_from.0)
}
