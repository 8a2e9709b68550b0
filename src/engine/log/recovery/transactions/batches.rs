//! Reads the batch headers and markers of a segment, and continues after damage.

use std::ops::ControlFlow;

use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::format::control;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::scan::{self, Scan};
use crate::log::recovery::files::Files;
use crate::log::recovery::producers::Span;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::search::Search;
use crate::log::recovery::walk::{HEADER_WINDOW_BYTES, WINDOW_BYTES, Window, marker_of};
use crate::log::segments::corrupt_ranges::{Boundary, CorruptRange};
use crate::units::{ByteCount, Position, ProducerId, Sequence, u64_of};

/// The role of a batch in its producer's transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchKind {
    /// The batch holds no marker. That includes control batches that are empty or of another type.
    Data,
    /// The batch is a commit marker.
    Commit,
    /// The batch is an abort marker.
    Abort,
}

/// A batch or a damaged range of a segment.
pub(super) enum Item {
    /// The header and the kind of a valid batch.
    Batch(BatchHeader, BatchKind),
    Damage(CorruptRange),
}

/// The batches whose checksums are verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checksums {
    /// Only the batches that look like markers are verified.
    Markers,
    All,
}

/// A batch that has passed the checks of [`valid_batch_at`].
struct ValidBatch {
    header: BatchHeader,
    end: Boundary,
}

/// Passes the items of a segment to `visit`, from `start` on, until `visit` breaks.
pub(super) fn read(
    files: &mut Files<'_>,
    span: Span,
    start: Boundary,
    checksums: Checksums,
    mut visit: impl FnMut(&mut Files<'_>, Item) -> Result<ControlFlow<()>, OpenError>,
) -> Result<(), OpenError> {
    let file = files.open(&SegmentFile::new(span.base, FileKind::Log).to_string())?;
    let mut window = Window::new(file, span.bytes);
    window.segment = Some(span.base);

    let mut read_ahead = WINDOW_BYTES;
    let mut next = start;
    while next.at < window.length {
        let from = next;
        let item = match valid_batch_at(files, &mut window, span, from, checksums, read_ahead)? {
            Some(ValidBatch { header, end }) => {
                // Up to this size, reading all bytes is faster than one read for each header.
                let is_large = WINDOW_BYTES / 8 < header.size.0;
                let reads_only_headers = is_large && checksums != Checksums::All;
                read_ahead = if reads_only_headers { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
                next = end;
                let kind = kind_of(files, &mut window, from.at, &header)?;
                Item::Batch(header, kind)
            }
            None => {
                next = end_of_damage(files, &mut window, span, from)?;
                Item::Damage(CorruptRange { segment: span.base, from, to: next })
            }
        };
        if visit(files, item)?.is_break() {
            break;
        }
    }
    files.close(file)
}

/// Tells [`read`] to stop if `is_done`, and to continue otherwise.
pub(super) fn stop_if(is_done: bool) -> ControlFlow<()> {
    if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Returns the boundary at which a segment begins.
pub(super) fn start_of(span: Span) -> Boundary {
    Boundary { at: Position(0), offset: span.base }
}

/// Returns the kind of the batch at a position. Only a control batch needs a read.
pub(in crate::log::recovery) fn kind_of(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
    header: &BatchHeader,
) -> Result<BatchKind, OpenError> {
    if !header.is_control() {
        return Ok(BatchKind::Data);
    }
    Ok(match marker_of(files, window, at, header)? {
        Some((control::COMMIT, _)) => BatchKind::Commit,
        Some((control::ABORT, _)) => BatchKind::Abort,
        _ => BatchKind::Data,
    })
}

/// Whether a header is a marker's, even if one of its fields is damaged.
pub(in crate::log::recovery) fn is_marker_like(header: &BatchHeader) -> bool {
    let has_no_sequence =
        ProducerId::NONE < header.producer_id && header.base_sequence == Sequence(-1);
    has_no_sequence || (header.is_control() && header.is_transactional())
}

/// Returns the batch that begins at `from`, or `None` if the bytes there are damaged.
fn valid_batch_at(
    files: &mut Files<'_>,
    window: &mut Window,
    span: Span,
    from: Boundary,
    checksums: Checksums,
    read_ahead: u64,
) -> Result<Option<ValidBatch>, OpenError> {
    let at = from.at;
    let file_end = window.length;
    let bytes = window.get(files, at, u64_of(HEADER_BYTES), read_ahead)?;
    let scan = scan::header_at(scan::Window { bytes, at }, at, file_end);
    let Scan::Batch { header, next, .. } = scan else { return Ok(None) };

    let Some(base_offset) = header.base() else { return Ok(None) };
    let Some(last_offset) = header.last_offset() else { return Ok(None) };
    let has_valid_offsets =
        from.offset <= base_offset && base_offset <= last_offset && last_offset < span.end;
    if !has_valid_offsets {
        return Ok(None);
    }

    let verifies_checksum = checksums == Checksums::All || is_marker_like(&header);
    if verifies_checksum && !window.is_crc_right(files, at, &header)? {
        return Ok(None);
    }
    // The checksum does not cover the base offset, which therefore needs a check of its own.
    if window.is_displaced(files, at, &header, from.offset)? {
        return Ok(None);
    }
    Ok(Some(ValidBatch { header, end: Boundary { at: next, offset: last_offset + 1 } }))
}

/// Returns the start of the first valid batch after `damage_start`, or else the segment's end.
fn end_of_damage(
    files: &mut Files<'_>,
    window: &mut Window,
    span: Span,
    damage_start: Boundary,
) -> Result<Boundary, OpenError> {
    let search = Search {
        base: span.base,
        next: damage_start.offset,
        limit: span.end,
        from: damage_start.at + ByteCount(1),
        // Messages of old formats have no transactions, so none needs to be unpacked.
        unpacked_max: ByteCount(0),
    };
    match search.run(files, window)?.batch {
        Some((at, offset)) => Ok(Boundary { at, offset }),
        None => Ok(Boundary { at: window.length, offset: span.end }),
    }
}
