//! Finds each producer's last five batches where no durable point has them, by reading batch
//! headers backwards from the snapshot that recovery began with.
//!
//! Batches can only be walked forwards, so a segment is read in pieces that begin at entries of its
//! offset index, the newest piece first. Ranges in which no producer lacks a batch are skipped.

use std::collections::BTreeMap;
use std::ops::Range;

use super::files::Files;
use super::producers::Span;
use super::report::OpenError;
use super::transactions::read_whole;
use super::walk::{Replay, WINDOW_BYTES, Window};
use crate::format::index::{self, OffsetEntry};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::producers::Producers;
use crate::units::{ByteCount, Offset, Position, ProducerId, Timestamp};

/// The approximate limit on the bytes that the search reads of one log. Without it, a producer that
/// seldom writes to a busy partition would have the whole log read, although its batches were never
/// in flight together.
const LOOKBACK_BYTES_MAX: u64 = 64 << 20;

/// The smallest piece that is read, except at the start of a segment.
const PIECE_BYTES_MIN: u64 = 64 << 10;

/// The most bytes that one batch counts towards the limit. Only the header of a larger batch is
/// read.
const READ_BYTES_PER_BATCH_MAX: u64 = WINDOW_BYTES / 16;

struct Search<'a> {
    producers: &'a mut Producers,
    /// The producers that lacked batches when the search began, by their oldest known offset.
    incomplete: BTreeMap<Offset, ProducerId>,
    bytes_left: u64,
}

/// Completes `producers` from the segments in `spans`, which are ordered from the oldest on.
///
/// A segment that can't be read ends the search: the partition serves the others, and readers and
/// the scrubber report that one. A shortage of descriptors fails the opening, which is tried again.
pub(super) fn recall(
    files: &mut Files<'_>,
    spans: &[Span],
    producers: &mut Producers,
) -> Result<(), OpenError> {
    let incomplete = producers.incomplete();
    let mut search = Search { producers, incomplete, bytes_left: LOOKBACK_BYTES_MAX };
    match spans.iter().rev().try_for_each(|span| search.read_segment(files, *span)) {
        Err(OpenError::Disk { error, .. }) if !error.is_shortage() => Ok(()),
        outcome => outcome,
    }
}

impl Search<'_> {
    /// The offset before which batches are still looked for.
    fn wanted_before(&mut self) -> Option<Offset> {
        while let Some(newest) = self.incomplete.last_entry().filter(|_| 0 < self.bytes_left) {
            if self.producers.is_incomplete(*newest.get()) {
                return Some(*newest.key());
            }
            newest.remove();
        }
        None
    }

    fn read_segment(&mut self, files: &mut Files<'_>, span: Span) -> Result<(), OpenError> {
        if self.wanted_before().is_none_or(|before| before <= span.base) {
            return Ok(());
        }
        let index = read_whole(files, span.base, FileKind::Index)?;
        let file = files.open(&SegmentFile::new(span.base, FileKind::Log).to_string())?;
        let mut entries = index::offset_entries(&index).rev();
        let mut end = Position(span.bytes.0);
        let mut outcome = Ok(());
        while let Some(before) = self.wanted_before().filter(|it| span.base < *it)
            && Position(0) < end
            && outcome.is_ok()
        {
            let piece = last_piece(&mut entries, span.base..before, end);
            let window = Window::new(file, ByteCount(piece.end.0));
            outcome = self.read_piece(files, window, piece.start);
            end = piece.start;
        }
        files.close(file).and(outcome)
    }

    fn read_piece(
        &mut self,
        files: &mut Files<'_>,
        mut window: Window,
        at: Position,
    ) -> Result<(), OpenError> {
        let mut earlier = Producers::default();
        let mut replay = Replay {
            from: Offset(0),
            at,
            now: Timestamp::NONE,
            producers: &mut earlier,
            batches: 0,
            end: Offset::MAX,
            aborted: Vec::new(),
        };
        replay.run(files, &mut window)?;
        let read = (window.length - at).0.min(replay.batches * READ_BYTES_PER_BATCH_MAX);
        self.bytes_left = self.bytes_left.saturating_sub(read);
        self.producers.recall_batches(&earlier);
        Ok(())
    }
}

/// Returns the last piece before `end` that has batches within `offsets`, which begin at the
/// segment's base. `entries` are the remaining entries of the offset index, newest first.
fn last_piece(
    entries: &mut impl Iterator<Item = OffsetEntry>,
    offsets: Range<Offset>,
    mut end: Position,
) -> Range<Position> {
    // Entries at position 0 are the zeros of a preallocated index.
    for entry in entries.filter(|it| 0 < it.position) {
        let at = Position(entry.position.into());
        if offsets.end <= entry.offset(offsets.start) {
            end = end.min(at);
        } else if at.0 + PIECE_BYTES_MIN <= end.0 {
            return at..end;
        }
    }
    Position(0)..end
}
