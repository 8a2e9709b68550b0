//! Checks the `.txnindex` of one segment against its `.log`, and rewrites a wrong one.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use super::batches::{self, Checksums, Item, start_of, stop_if};
use super::folder::{self, Folder};
use super::lost::{self, CoordinatorLog, Hole, LostMarker};
use super::tracker::{OpenTransactions, Tracker};
use crate::disk::Disk;
use crate::format::durable_points::Prefix;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::producers::Ended;
use crate::log::recovery::files::Files;
use crate::log::recovery::producers::{RebuiltProducers, Span, entries_of};
use crate::log::recovery::report::{OpenError, RecoveryReport};
use crate::log::segments::corrupt_ranges::{Boundary, CorruptRange};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// The check of one segment's `.txnindex`. It does not borrow the log, so any thread can run it.
#[derive(Clone, Debug)]
pub struct TxnIndexCheck {
    /// The partition's directory.
    pub directory: Arc<Path>,
    /// The base offset of the segment.
    pub segment: Offset,
    /// The end of the segment's batches.
    pub end: Boundary,
    /// The transactions that are open at the segment's start, if they are known.
    pub open: Option<OpenTransactions>,
    /// Whether compaction may explain offsets that are missing at the segment's end.
    pub is_compacted: bool,
}

/// The result of a check: the transactions of a segment according to its `.log`.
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

    /// Writes the aborted transactions of `confirmation` to the `.txnindex`. `owner` goes into the
    /// ids of the files that are opened, and must be unique on this disk.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn rewrite(
        &self,
        disk: &mut dyn Disk,
        owner: u32,
        confirmation: &Confirmation,
    ) -> Result<(), OpenError> {
        let mut files = Files::new(disk, self.directory.clone(), owner);
        write_index(&mut files, self.segment, &confirmation.aborted)
            .inspect_err(|_| files.abandon())
    }
}

/// Checks the active segment's `.txnindex` and rewrites it if it is wrong. The check is needed when
/// no durable point (a record of the synced state, from which a start can resume) covers the file,
/// because the next durable point will record the file as correct.
pub(in crate::log::recovery) fn confirm_active(
    files: &mut Files<'_>,
    span: Span,
    rebuilt: &mut RebuiltProducers,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    // The `.log` of an empty segment may not exist yet.
    if span.bytes == ByteCount(0) {
        return Ok(());
    }
    let open = open_at(files, span.base, None)?;
    let may_be_compacted = true;
    let confirmation = confirm(files, span, open, may_be_compacted)?;
    if confirmation.is_index_right {
        return Ok(());
    }

    write_index(files, span.base, &confirmation.aborted)?;
    let index_bytes = entries_of(&confirmation.aborted);
    rebuilt.aborted_files.insert(span.base, Prefix::default().and(&index_bytes));
    rebuilt.aborted.retain(|transaction| transaction.last_offset < span.base);
    rebuilt.aborted.extend(confirmation.aborted);

    report.txn_indexes_rebuilt.push(span.base);
    let in_doubt = confirmation.lost.into_iter().filter(|marker| marker.loss().is_some());
    report.lost_markers.extend(in_doubt);
    Ok(())
}

/// Returns the transactions that are open at a segment's base offset. The sources are, in order of
/// preference: the snapshot at that offset, `known`, and the segments since an earlier snapshot.
pub(super) fn open_at(
    files: &mut Files<'_>,
    base: Offset,
    known: Option<&OpenTransactions>,
) -> Result<OpenTransactions, OpenError> {
    if let Some(open) = folder::snapshot(files, base)? {
        return Ok(open);
    }
    if let Some(open) = known {
        return Ok(open.clone());
    }

    // Go back to the newest earlier snapshot, or else to the first segment.
    let mut earlier = Folder::list(files)?.spans;
    earlier.retain(|span| span.base < base);
    let first_base = earlier.first().map_or(base, |span| span.base);
    let mut open = OpenTransactions::none_known(first_base);
    let mut replay_from = 0;
    for (number, span) in earlier.iter().enumerate().rev() {
        if let Some(snapshot) = folder::snapshot(files, span.base)? {
            open = snapshot;
            replay_from = number;
            break;
        }
    }

    let may_be_compacted = true;
    for &span in &earlier[replay_from..] {
        open = confirm(files, span, open, may_be_compacted)?.open;
    }
    Ok(open)
}

/// Feeds a segment's batches to `tracker`, verifying all checksums. Returns the markers that were
/// lost to damage, and also ends their transactions in `tracker`.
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
                let is_loss = true;
                let hole = Hole::new(range, span.bytes, is_loss);
                let markers = track_hole(files, hole, tracker)?;
                lost.extend(markers);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(lost)
}

/// Compares a segment's `.txnindex` with its headers and markers. If they disagree, a second pass
/// verifies every checksum, since the damage may be in a header.
fn confirm(
    files: &mut Files<'_>,
    span: Span,
    open: OpenTransactions,
    may_be_compacted: bool,
) -> Result<Confirmation, OpenError> {
    let index = folder::read_whole(files, span.base, FileKind::TxnIndex)?;
    let mut tracker = Tracker::new(span.base, open.clone(), &index);
    let mut is_damaged = false;
    batches::read(files, span, start_of(span), Checksums::Markers, |_, item| {
        match item {
            Item::Batch(header, kind) => tracker.take(&header, kind),
            Item::Damage(_) => is_damaged = true,
        }
        Ok(stop_if(is_damaged))
    })?;

    let mut lost = Vec::new();
    let is_intact = !is_damaged && !is_cut_short(files, span, &tracker, may_be_compacted)?;
    let does_index_agree = is_intact && tracker.finish(span.end);
    if !does_index_agree {
        tracker = Tracker::new(span.base, open, &index);
        lost = track(files, span, &mut tracker)?;
    }

    // Offsets that are lost after the last batch form a hole without any bytes.
    if is_cut_short(files, span, &tracker, may_be_compacted)? {
        let file_end = Position(span.bytes.0);
        let range = CorruptRange {
            segment: span.base,
            from: Boundary { at: file_end, offset: tracker.next },
            to: Boundary { at: file_end, offset: span.end },
        };
        let is_loss = false;
        let hole = Hole::new(range, span.bytes, is_loss);
        let markers = track_hole(files, hole, &mut tracker)?;
        lost.extend(markers);
    }

    let is_index_right = tracker.finish(span.end);
    Ok(Confirmation { aborted: tracker.aborted, open: tracker.open, lost, is_index_right })
}

/// Whether batches were lost at the end of a segment. `tracker` must have seen all batches that the
/// segment still has.
fn is_cut_short(
    files: &mut Files<'_>,
    span: Span,
    tracker: &Tracker,
    may_be_compacted: bool,
) -> Result<bool, OpenError> {
    // Gaps within the segment show that it was compacted once.
    let may_have_gaps = may_be_compacted || tracker.has_gaps;
    let ends_early = tracker.next < span.end;
    if (ends_early && !may_have_gaps) || tracker.lacks_marker(span.end) {
        return Ok(true);
    }
    has_lost_end(files, tracker, span.end)
}

/// Whether a transaction that still has a batch ended in the offsets that are missing before `end`.
/// Compaction cannot explain such a gap, because it keeps a marker as long as any batch of the
/// transaction. An empty batch counts too, since a replay opens the transaction at that batch.
pub(super) fn has_lost_end(
    files: &mut Files<'_>,
    tracker: &Tracker,
    end: Offset,
) -> Result<bool, OpenError> {
    if end <= tracker.next || tracker.open.by_producer.is_empty() {
        return Ok(false);
    }

    // A transaction ended in the gap if it is open before the gap, but not in the snapshot after.
    let Some(open_at_end) = folder::snapshot(files, end)? else { return Ok(false) };
    let mut ended = tracker.open.by_producer.clone();
    ended.retain(|&producer_id, _| !open_at_end.began_before(producer_id, tracker.next));
    let first_offsets = ended.values().map(|transaction| transaction.first_offset);
    let Some(search_start) = first_offsets.min() else { return Ok(false) };

    let mut spans = Folder::list(files)?.spans;
    spans.retain(|span| search_start < span.end && span.base < end);
    let mut has_batch = false;
    for span in spans {
        batches::read(files, span, start_of(span), Checksums::Markers, |_, item| {
            if let Item::Batch(header, _) = item
                && let Some(transaction) = ended.get(&header.producer_id)
            {
                has_batch |= !header.is_control()
                    && header.base().is_some_and(|base| transaction.first_offset <= base);
            }
            Ok(stop_if(has_batch))
        })?;
    }
    Ok(has_batch)
}

/// Moves `tracker` past a hole, and ends the transactions whose markers the hole held. Returns
/// those markers.
fn track_hole(
    files: &mut Files<'_>,
    hole: Hole,
    tracker: &mut Tracker,
) -> Result<Vec<LostMarker>, OpenError> {
    let mut lost = lost::markers_in(files, hole, tracker)?;
    lost.dyn_sort_by_key(|marker| marker.offset);

    // Each marker gets its own offset. If the hole has too few, the rest share its last offset.
    let mut next_free = hole.range.from.offset;
    let hole_end = hole.range.to.offset;
    for marker in lost.iter_mut().filter(|marker| marker.needs_marker) {
        let last_in_hole = Offset(hole_end.0 - 1);
        marker.offset = marker.offset.max(next_free).min(last_in_hole);
        next_free = marker.offset + 1;
        tracker.take_lost(marker.producer_id, marker.offset, marker.commits);
    }
    tracker.skip_to(hole_end);
    Ok(lost)
}

/// Rewrites a `.txnindex` in place. That is safe because the file is checked again after a crash.
fn write_index(files: &mut Files<'_>, base: Offset, aborted: &[Ended]) -> Result<(), OpenError> {
    let bytes = entries_of(aborted);
    let length = byte_count(bytes.len());
    let file = files.create(&SegmentFile::new(base, FileKind::TxnIndex).to_string())?;
    files.write(file, Position(0), bytes.into())?;
    files.truncate(file, length)?;
    files.close(file)?;
    files.sync_directory()
}
