//! Finds each producer's last five batches, with which the log recognizes a retry as a duplicate.
//! A snapshot has only the last batch. So unless a durable point has all five, this search reads
//! batch headers backwards from the snapshot that recovery began with.
//!
//! Batches can only be read forwards, so a segment is read in pieces that begin at entries of its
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

/// The approximate limit on the bytes that the search reads of one log. Without the limit, a
/// producer that seldom writes to a busy partition would have the whole log read, although its
/// batches were never in flight together.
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
    /// The unspent part of [`LOOKBACK_BYTES_MAX`].
    bytes_left: u64,
}

/// Completes `producers` from the segments in `spans`, which are ordered from the oldest on.
///
/// A segment that can't be read ends the search without an error. The partition serves the other
/// segments, and readers and the scrubber report the unreadable one. A shortage of file descriptors
/// is an error, so that the log is opened again later.
pub(super) fn recall(
    files: &mut Files<'_>,
    spans: &[Span],
    producers: &mut Producers,
) -> Result<(), OpenError> {
    let incomplete = producers.incomplete();
    let mut search = Search { producers, incomplete, bytes_left: LOOKBACK_BYTES_MAX };
    for span in spans.iter().rev() {
        match search.read_segment(files, *span) {
            Ok(()) => {}
            Err(OpenError::Disk { error, .. }) if !error.is_shortage() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl Search<'_> {
    /// Returns the offset before which batches are still needed, or `None` if the search is over.
    /// Drops the producers that have become complete.
    fn needed_before(&mut self) -> Option<Offset> {
        if self.bytes_left == 0 {
            return None;
        }
        while let Some((&oldest_known, &producer)) = self.incomplete.last_key_value() {
            if self.producers.is_incomplete(producer) {
                return Some(oldest_known);
            }
            self.incomplete.pop_last();
        }
        None
    }

    fn read_segment(&mut self, files: &mut Files<'_>, span: Span) -> Result<(), OpenError> {
        if self.needed_before().is_none_or(|offset| offset <= span.base) {
            return Ok(());
        }
        let index = read_whole(files, span.base, FileKind::Index)?;
        let file = files.open(&SegmentFile::new(span.base, FileKind::Log).to_string())?;

        let mut entries = index::offset_entries(&index).rev();
        let mut unread_end = Position(span.bytes.0);
        let mut outcome = Ok(());
        while let Some(needed_before) = self.needed_before()
            && span.base < needed_before
            && unread_end > Position(0)
            && outcome.is_ok()
        {
            let piece = last_piece(&mut entries, span.base..needed_before, unread_end);
            let window = Window::new(file, ByteCount(piece.end.0));
            outcome = self.read_piece(files, window, piece.start);
            unread_end = piece.start;
        }

        // The file is closed after a failed read too.
        files.close(file)?;
        outcome
    }

    /// Reads the headers from `at` to the window's end, and gives the producers those batches.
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
        let piece_bytes = (window.length - at).0;
        let counted_bytes = piece_bytes.min(replay.batches * READ_BYTES_PER_BATCH_MAX);
        self.bytes_left = self.bytes_left.saturating_sub(counted_bytes);
        self.producers.recall_batches(&earlier);
        Ok(())
    }
}

/// Returns the last piece before `end` that has batches within `offsets`. That range must begin at
/// the segment's base offset. `entries` are the unused entries of the offset index, newest first.
fn last_piece(
    entries: &mut impl Iterator<Item = OffsetEntry>,
    offsets: Range<Offset>,
    mut end: Position,
) -> Range<Position> {
    let base = offsets.start;
    // Entries at position 0 are the zeros of a preallocated index.
    for entry in entries.filter(|entry| entry.position > 0) {
        let at = Position(entry.position.into());
        if entry.offset(base) >= offsets.end {
            // Neither this batch nor a later one is needed.
            end = end.min(at);
        } else if at.0 + PIECE_BYTES_MIN <= end.0 {
            return at..end;
        }
    }
    Position(0)..end
}
