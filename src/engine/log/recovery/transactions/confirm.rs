//! Checks the `.txnindex` of one segment against its `.log`, and rewrites a wrong one.

use std::path::Path;
use std::sync::Arc;

use super::batches::{self, Checksums, Item, start_of};
use super::folder::{self, Folder};
use super::lost::{self, CoordinatorLog, Hole, LostMarker};
use super::tracker::{OpenTransactions, Tracker};
use crate::disk::Disk;
use crate::format::durable_points::Prefix;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::corrupt_ranges::{Boundary, CorruptRange};
use crate::log::producers::Ended;
use crate::log::recovery::files::Files;
use crate::log::recovery::producers::{RebuiltProducers, Span, entries_of};
use crate::log::recovery::report::{OpenError, RecoveryReport};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// The check of one segment's `.txnindex`. It does not borrow the log, so any thread can run it.
#[derive(Clone, Debug)]
pub struct TxnIndexCheck {
    /// The partition's directory.
    pub directory: Arc<Path>,
    /// Base offset of the segment.
    pub segment: Offset,
    /// The end of the segment's batches.
    pub end: Boundary,
    /// The transactions that are open at the segment's start, if they are known.
    pub open: Option<OpenTransactions>,
    /// Whether compaction may explain offsets that are missing at the segment's end.
    pub is_compacted: bool,
}

/// The transactions of a segment according to its `.log`.
#[derive(Debug)]
pub struct Confirmation {
    /// The aborted transactions that end in the segment.
    pub aborted: Vec<Ended>,
    /// The transactions that are open at the segment's end.
    pub open: OpenTransactions,
    /// The markers that were lost to damage.
    pub lost: Vec<LostMarker>,
    /// Whether the `.txnindex` agrees with the `.log`.
    pub is_index_right: bool,
}

impl TxnIndexCheck {
    /// Reads the segment and compares its `.txnindex`. Writes nothing.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn run(
        &self,
        disk: &mut dyn Disk,
        coordinator: Option<&CoordinatorLog>,
    ) -> Result<Confirmation, OpenError> {
        let mut files = Files::new(disk, self.directory.clone(), 0);
        files.coordinator = coordinator;
        let span =
            Span { base: self.segment, end: self.end.offset, bytes: ByteCount(self.end.at.0) };
        let open = open_at(&mut files, span.base, self.open.as_ref())?;
        confirm(&mut files, span, open, self.is_compacted)
    }

    /// Writes the aborted transactions of `found` to the `.txnindex`. `owner` must be unique on
    /// this disk.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn rewrite(
        &self,
        disk: &mut dyn Disk,
        owner: u32,
        found: &Confirmation,
    ) -> Result<(), OpenError> {
        let mut files = Files::new(disk, self.directory.clone(), owner);
        write(&mut files, self.segment, &found.aborted).inspect_err(|_| files.abandon())
    }
}

/// Checks the active segment's `.txnindex` and rewrites it if it is wrong. That is needed when no
/// durable point covers the file, because the next point will record it as correct.
pub(in crate::log::recovery) fn confirm_active(
    files: &mut Files<'_>,
    span: Span,
    known: &mut RebuiltProducers,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    // The `.log` of an empty segment may not exist yet.
    if span.bytes == ByteCount(0) {
        return Ok(());
    }
    let open = open_at(files, span.base, None)?;
    let found = confirm(files, span, open, true)?;
    if found.is_index_right {
        return Ok(());
    }
    write(files, span.base, &found.aborted)?;
    known.aborted_files.insert(span.base, Prefix::default().and(&entries_of(&found.aborted)));
    known.aborted.retain(|it| it.last_offset < span.base);
    known.aborted.extend(found.aborted);
    report.txn_indexes_rebuilt.push(span.base);
    report.lost_markers.extend(found.lost.into_iter().filter(|it| it.loss().is_some()));
    Ok(())
}

/// Returns the transactions that are open at a segment's base offset. They come from the snapshot
/// there, else from `known`, else from reading the segments since an earlier snapshot.
pub(super) fn open_at(
    files: &mut Files<'_>,
    base: Offset,
    known: Option<&OpenTransactions>,
) -> Result<OpenTransactions, OpenError> {
    if let Some(open) = folder::snapshot(files, base)?.or_else(|| known.cloned()) {
        return Ok(open);
    }
    let mut earlier = Folder::list(files)?.spans;
    let mut unread = Vec::new();
    earlier.retain(|it| it.base < base);
    let mut open = OpenTransactions::none_known(earlier.first().map_or(base, |it| it.base));
    while let Some(span) = earlier.pop() {
        unread.push(span);
        if let Some(found) = folder::snapshot(files, span.base)? {
            open = found;
            break;
        }
    }
    unread.into_iter().rev().try_fold(open, |open, span| Ok(confirm(files, span, open, true)?.open))
}

/// Feeds a segment's batches to `tracker`, verifying all checksums. Returns the markers that were
/// lost to damage, whose transactions it also ends in `tracker`.
pub(super) fn track(
    files: &mut Files<'_>,
    span: Span,
    tracker: &mut Tracker,
) -> Result<Vec<LostMarker>, OpenError> {
    let mut lost = Vec::new();
    batches::read(files, span, start_of(span), Checksums::All, |files, item| {
        match item {
            Item::Batch(header, kind) => tracker.take(&header, kind),
            Item::Damage(range) => {
                lost.extend(pass(files, Hole::new(range, span.bytes, true), tracker)?)
            }
        }
        Ok(true)
    })?;
    Ok(lost)
}

/// Compares a segment's `.txnindex` with its headers and markers. If they disagree, a second pass
/// verifies every checksum, since the damage may be in a header.
fn confirm(
    files: &mut Files<'_>,
    span: Span,
    open: OpenTransactions,
    is_compacted: bool,
) -> Result<Confirmation, OpenError> {
    let index = folder::read_whole(files, span.base, FileKind::TxnIndex)?;
    let mut tracker = Tracker::new(span.base, open.clone(), &index);
    let mut is_whole = true;
    batches::read(files, span, start_of(span), Checksums::Markers, |_, item| {
        match item {
            Item::Batch(header, kind) => tracker.take(&header, kind),
            Item::Damage(_) => is_whole = false,
        }
        Ok(is_whole)
    })?;
    let is_cut = |it: &Tracker| {
        (!is_compacted && !it.has_gaps && it.next < span.end) || it.lacks_marker(span.end)
    };
    let mut lost = Vec::new();
    let is_sound = is_whole && !is_cut(&tracker) && !has_lost_end(files, &tracker, span.end)?;
    if !is_sound || !tracker.finish(span.end) {
        tracker = Tracker::new(span.base, open, &index);
        lost = track(files, span, &mut tracker)?;
    }
    if is_cut(&tracker) || has_lost_end(files, &tracker, span.end)? {
        let [from, to] =
            [tracker.next, span.end].map(|offset| Boundary { at: Position(span.bytes.0), offset });
        let hole = Hole::new(CorruptRange { segment: span.base, from, to }, span.bytes, false);
        lost.extend(pass(files, hole, &mut tracker)?);
    }
    let is_index_right = tracker.finish(span.end);
    Ok(Confirmation { aborted: tracker.aborted, open: tracker.open, lost, is_index_right })
}

/// Whether a transaction that still has records ended in the offsets that are missing before `end`.
/// Compaction cannot explain such a gap, because it keeps a marker as long as its records.
pub(super) fn has_lost_end(
    files: &mut Files<'_>,
    tracker: &Tracker,
    end: Offset,
) -> Result<bool, OpenError> {
    let mut ended = tracker.open.by_producer.clone();
    if end <= tracker.next || ended.is_empty() {
        return Ok(false);
    }
    let Some(later) = folder::snapshot(files, end)? else { return Ok(false) };
    ended.retain(|id, _| later.by_producer.get(id).is_none_or(|it| tracker.next <= it.first));
    let Some(first) = ended.values().map(|it| it.first).min() else { return Ok(false) };
    let mut has_records = false;
    for span in Folder::list(files)?.spans.into_iter().filter(|it| first < it.end && it.base < end)
    {
        batches::read(files, span, start_of(span), Checksums::Markers, |_, item| {
            if let Item::Batch(header, _) = item
                && let Some(begun) = ended.get(&header.producer_id)
            {
                let is_its = !header.is_control() && Some(begun.first) <= header.base();
                has_records |= is_its && 0 < header.record_count;
            }
            Ok(!has_records)
        })?;
    }
    Ok(has_records)
}

fn pass(
    files: &mut Files<'_>,
    hole: Hole,
    tracker: &mut Tracker,
) -> Result<Vec<LostMarker>, OpenError> {
    let mut lost = lost::markers_in(files, hole, tracker)?;
    lost.dyn_sort_by_key(|it| it.offset);
    let mut next = hole.range.from.offset;
    let end = hole.range.to.offset;
    for marker in lost.iter_mut().filter(|it| it.needs_marker) {
        marker.offset = marker.offset.max(next).min(Offset(end.0 - 1));
        next = marker.offset + 1;
        tracker.take_lost(marker.producer_id, marker.offset, marker.commits);
    }
    tracker.skip_to(end);
    Ok(lost)
}

/// Rewrites a `.txnindex` in place. That is safe because the file is checked again after a crash.
fn write(files: &mut Files<'_>, base: Offset, aborted: &[Ended]) -> Result<(), OpenError> {
    let bytes = entries_of(aborted);
    let length = byte_count(bytes.len());
    let file = files.create(&SegmentFile::new(base, FileKind::TxnIndex).to_string())?;
    files.write(file, Position(0), bytes.into())?;
    files.truncate(file, length)?;
    files.close(file)?;
    files.sync_directory()
}
