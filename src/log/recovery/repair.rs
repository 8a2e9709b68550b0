//! What stands behind the last valid batch of a segment: cut off, kept aside, or given a segment of
//! its own.

use std::collections::BTreeMap;

use super::directory::{CUT_SIGN_MS, Seen};
use super::formats;
use super::report::{Damage, OpenError, Truncated};
use super::search::{Behind, Search, is_lost_write};
use super::segments::Examination;
use super::walk::{WINDOW_BYTES, Walked, Window};
use crate::format::index;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::config::Durability;
use crate::log::segment::relative;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// Suffix of a file that keeps damaged bytes. Kafka ignores it.
pub(crate) const QUARANTINE_SUFFIX: &str = ".log.quarantine";

/// A walked segment with something behind its last valid batch.
pub(super) struct Broken<'a> {
    pub base: Offset,
    pub next_base: Option<Offset>,
    pub limit: Offset,
    pub segment: Seen,
    pub walked: &'a Walked,
}

/// What a repair leaves of a segment.
pub(super) enum Left<T = ()> {
    Batches(T),
    Nothing,
    /// Other bytes under the same name, to be walked anew.
    Replaced,
}

impl Examination<'_, '_> {
    /// Deals with what stands behind the last valid batch.
    pub(super) fn repair(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left, OpenError> {
        let Broken { base, limit, segment, walked, .. } = *broken;
        let (from, end) = (walked.end, Position(segment.log_bytes.0));
        if self.mend_markers(broken, window, seen)? {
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
        // What stands behind the limit was never acknowledged.
        if walked.next == self.limit {
            return self.cut(base, from, window);
        }
        if broken.next_base == Some(walked.next) {
            let has_misfit = window.whole_batch(self.files, from)?.is_some();
            return self.cut_tail(broken, window, has_misfit);
        }
        if let Some((first, last)) = self.goes_on(broken, window)? {
            // A former start was cut off between the two steps of a split.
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
        let behind = search.run(self.files, window)?;
        if from == Position(0) {
            if formats::is_misnamed(self.files, window, base)? {
                let why = "has records from before the offset that its name says";
                return Err(OpenError::Unusable { name, why });
            }
            if behind.batch.is_none() && !formats::begins_as_segment(self.files, window, base)? {
                let why = "has no batches: it is compressed, encrypted, or no segment";
                return Err(OpenError::Unusable { name, why });
            }
        }
        self.set_aside(broken, window, &behind, seen)
    }

    /// Whether good batches go on beyond the next segment's base. One of the two files is stale or
    /// misnamed then, and only their keeper can tell which. An offset that jumps may be damaged, so
    /// it counts only if the batch behind it goes on from there.
    fn overlaps(&mut self, broken: &Broken<'_>, window: &mut Window) -> Result<bool, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let Some(next_base) = broken.next_base else { return Ok(false) };
        let Some((first, last, behind)) = window.whole_batch(self.files, at)? else {
            return Ok(false);
        };
        let is_followed = window.whole_batch(self.files, behind)?.is_some_and(|it| last < it.0);
        let is_borne_out = first == next || (next < first && is_followed);
        // A split that was cut short leaves the same, of offsets that no index can hold.
        Ok(is_borne_out && next_base <= last && relative(broken.base, last).is_some())
    }

    /// Whether the next segment begins with all bytes from a position on, so that a cut there loses
    /// nothing: a recovery has split the file at its damage, and it was restored since.
    fn is_repeated(
        &mut self,
        from: Position,
        window: &mut Window,
        seen: &BTreeMap<Offset, Seen>,
    ) -> Result<bool, OpenError> {
        let next = seen.first_key_value().filter(|(_, it)| window.length - from <= it.log_bytes);
        let Some((base, _)) = next else { return Ok(false) };
        let (name, mut at) = (SegmentFile::new(*base, FileKind::Log).to_string(), from);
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

    /// Until a cut in or behind a segment is synced, the device may have more than the page cache
    /// shows, and no start may defer its sync. The sign takes no space, and goes when the index is
    /// written.
    pub(super) fn announce_cut(&mut self, base: Offset, segment: Seen) -> Result<(), OpenError> {
        if segment.index_bytes.is_none() {
            return Ok(());
        }
        self.files.date(&SegmentFile::new(base, FileKind::Index).to_string(), CUT_SIGN_MS).map(drop)
    }

    /// Takes what is no batch out of the segment.
    fn set_aside(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        behind: &Behind,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<Left, OpenError> {
        if self.restore_markers(broken, window, behind.batch, seen)? {
            return Ok(Left::Replaced);
        }
        let walked = broken.walked;
        let (from, end) = (walked.end, window.length);
        if (behind.batch, broken.next_base) == (None, None)
            && let Some(log_end) = self.end_of_damaged(broken, window)?
        {
            return self.keep_end(broken, window, log_end, seen);
        }
        match (behind.batch, broken.next_base) {
            (None, None) => match formats::unknown(self.files, window, from)? {
                Some(lost_to) if walked.next < lost_to => {
                    self.quarantine(broken, window, end, Some(lost_to))?;
                    self.files.truncate(window.file, ByteCount(from.0))?;
                    Ok(Left::Batches(()))
                }
                Some(_) | None => self.cut_tail(broken, window, behind.has_misfit),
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

    /// First and last offset of what stands behind the walk, if that is a whole batch: its distance
    /// from the segment's base is one that no index entry can hold. Old cleaners wrote such
    /// segments, and Kafka splits them, too (`LogSegmentOffsetOverflowException`). Offsets aren't
    /// covered by checksums: what follows has to go on from there, or else this one is damaged.
    fn goes_on(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
    ) -> Result<Option<(Offset, Offset)>, OpenError> {
        let Walked { end: at, next, .. } = *broken.walked;
        let found = window.whole_batch(self.files, at)?.filter(|it| next <= it.0);
        let Some((first, last, behind)) = found else { return Ok(None) };
        let is_followed = match window.whole_batch(self.files, behind)? {
            Some((after, ..)) => last < after,
            None => behind == window.length && broken.next_base.is_some(),
        };
        Ok(is_followed.then_some((first, last)))
    }

    /// Cuts off what no batch of the segment follows, and keeps a copy unless it is proven a torn
    /// tail: it holds no whole batch, and it is what a crash found unsynced, a batch that the file
    /// ends in, or zeros.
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

    /// Whether a tail is what a write leaves that a full disk or a kill has ended early. An index
    /// entry is written after its batch, so one for the tail shows that the batch was once whole.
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

    /// Copies the bytes from the last valid batch up to `to` to a name that nothing has yet.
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
        // What was preallocated and not written yet is no loss.
        let is_room = self.config.preallocate && window.is_empty_from(self.files, at)?;
        self.files.truncate(window.file, ByteCount(at.0))?;
        if is_room {
            return Ok(Left::Batches(()));
        }
        let bytes = window.length - at;
        self.report.truncated.push(Truncated { segment, at, bytes });
        Ok(Left::Batches(()))
    }

    /// In the device tier, what was acknowledged was synced, and a sync leaves no hole: behind one
    /// stands only what nobody was told of.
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

    /// Copies the bytes from the last valid batch up to `to` to a file of their own. Without an
    /// offset behind them, they are what was never synced.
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
        let (segment, bytes) = (broken.base, to - at);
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

    /// Gives the valid batches behind the damage a segment of their own, then cuts them off here.
    /// A crash in between leaves both, and the next start sees the copy as the next segment.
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
        let (log_bytes, modified_ms) = (window.length - from, broken.segment.modified_ms);
        seen.insert(new_base, Seen { log_bytes, modified_ms, txn_index_bytes, ..Seen::default() });
        if new_base == broken.base {
            // Garbage in front of the first batch: the copy has taken the segment's name.
            return Ok(Left::Replaced);
        }
        self.files.truncate(window.file, ByteCount(broken.walked.end.0))?;
        Ok(if broken.walked.end > Position(0) { Left::Batches(()) } else { Left::Nothing })
    }
}

/// The first name for bytes from this offset on that no file has.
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
