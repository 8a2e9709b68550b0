//! Confirms the `.txnindex` of one segment against its `.log`, and writes it anew.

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
use crate::units::{ByteCount, Offset, Position, byte_count};

/// The work for one segment. It needs nothing of the log, so any thread can do it.
#[derive(Clone, Debug)]
pub struct TxnIndexCheck {
    /// The partition's directory.
    pub directory: Arc<Path>,
    /// Base offset of the segment.
    pub segment: Offset,
    /// Where its batches end.
    pub end: Boundary,
    /// What the segment before it has left open, if that is known.
    pub open: Option<OpenTransactions>,
    /// Whether offsets that are missing at its end may be the cleaner's work.
    pub is_compacted: bool,
}

/// What the `.log` of a segment says.
#[derive(Debug)]
pub struct Confirmation {
    /// The aborted transactions that end in it.
    pub aborted: Vec<Ended>,
    /// The transactions that go on after it.
    pub open: OpenTransactions,
    /// Markers that damage has taken.
    pub lost: Vec<LostMarker>,
    /// Whether its `.txnindex` says the same.
    pub is_index_right: bool,
}

impl TxnIndexCheck {
    /// Reads the segment; writes nothing.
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

    /// Makes the `.txnindex` what was found. `owner` is a number that nobody else has on this disk.
    ///
    /// # Errors
    /// It can't be written.
    pub fn rewrite(
        &self,
        (disk, owner): (&mut dyn Disk, u32),
        found: &Confirmation,
    ) -> Result<(), OpenError> {
        let mut files = Files::new(disk, self.directory.clone(), owner);
        write(&mut files, self.segment, &found.aborted).inspect_err(|_| files.abandon())
    }
}

/// For the segment that goes on as the active one, if no durable point vouches for its index: the
/// next point will.
pub(in crate::log::recovery) fn confirm_active(
    files: &mut Files<'_>,
    span: Span,
    known: &mut RebuiltProducers,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    // Its `.log` may not even be there yet.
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

/// The transactions that are open at a segment's base: by its snapshot, as `known`, or by reading
/// the segments since an earlier snapshot.
pub(super) fn open_at(
    files: &mut Files<'_>,
    base: Offset,
    known: Option<&OpenTransactions>,
) -> Result<OpenTransactions, OpenError> {
    if let Some(open) = folder::snapshot(files, base)?.or_else(|| known.cloned()) {
        return Ok(open);
    }
    let (mut earlier, mut unread) = (Folder::list(files)?.spans, Vec::new());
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

/// Reads the batches of a span. Damage on the way ends the transactions whose markers it took.
pub(super) fn track(
    files: &mut Files<'_>,
    span: Span,
    tracker: &mut Tracker,
) -> Result<Vec<LostMarker>, OpenError> {
    let mut lost = Vec::new();
    batches::read(files, start_of(span), Checksums::All, |files, item| {
        match item {
            Item::Batch(header, commits) => tracker.take(&header, commits),
            Item::Damage(range) => {
                lost.extend(pass(files, Hole::new(range, span.bytes, true), tracker)?)
            }
        }
        Ok(true)
    })?;
    Ok(lost)
}

/// Headers are enough to confirm a file. To refute it, every checksum is computed: the damage may
/// be in a header.
fn confirm(
    files: &mut Files<'_>,
    span: Span,
    open: OpenTransactions,
    is_compacted: bool,
) -> Result<Confirmation, OpenError> {
    let index = folder::read_whole(files, span.base, FileKind::TxnIndex)?;
    let (mut tracker, mut is_whole) = (Tracker::new(span.base, open.clone(), &index), true);
    batches::read(files, start_of(span), Checksums::Markers, |_, item| {
        match item {
            Item::Batch(header, commits) => tracker.take(&header, commits),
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

/// Whether a transaction has ended in the offsets that are missing before the segment at `end`,
/// though records of it are left. The cleaner keeps a marker as long as its records, so the gap is
/// not its work.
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
        batches::read(files, start_of(span), Checksums::Markers, |_, item| {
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
    lost.sort_by_key(|it| it.offset);
    let (mut next, end) = (hole.range.from.offset, hole.range.to.offset);
    for marker in lost.iter_mut().filter(|it| it.needs_marker) {
        marker.offset = marker.offset.max(next).min(Offset(end.0 - 1));
        next = marker.offset + 1;
        tracker.take_lost(marker.producer_id, marker.offset, marker.commits);
    }
    tracker.skip_to(end);
    Ok(lost)
}

/// In place: what a crash leaves of it is confirmed again.
fn write(files: &mut Files<'_>, base: Offset, aborted: &[Ended]) -> Result<(), OpenError> {
    let bytes = entries_of(aborted);
    let length = byte_count(bytes.len());
    let file = files.create(&SegmentFile::new(base, FileKind::TxnIndex).to_string())?;
    files.write(file, Position(0), bytes.into())?;
    files.truncate(file, length)?;
    files.close(file)?;
    files.sync_directory()
}
