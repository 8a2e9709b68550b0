//! Reads the batch headers and markers of a segment, and continues after damage.

use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::format::control;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::scan::{self, Scan};
use crate::log::corrupt_ranges::{Boundary, CorruptRange};
use crate::log::recovery::files::Files;
use crate::log::recovery::producers::Span;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::search::Search;
use crate::log::recovery::walk::{HEADER_WINDOW_BYTES, WINDOW_BYTES, Window, marker_of};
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
    Markers,
    All,
}

/// Passes the items of a segment from `reached` on to `take`, as long as it returns `true`.
pub(super) fn read(
    files: &mut Files<'_>,
    span: Span,
    mut reached: Boundary,
    checksums: Checksums,
    mut take: impl FnMut(&mut Files<'_>, Item) -> Result<bool, OpenError>,
) -> Result<(), OpenError> {
    let file = files.open(&SegmentFile::new(span.base, FileKind::Log).to_string())?;
    let mut window = Window::new(file, span.bytes);
    let mut ahead = WINDOW_BYTES;
    window.segment = Some(span.base);
    while reached.at < window.length {
        let from = reached;
        let item = match good_batch(files, &mut window, span, from, checksums, ahead)? {
            Some((header, end)) => {
                // Up to this size, reading all bytes is faster than one read for each header.
                let is_large = WINDOW_BYTES / 8 < header.size.0 && checksums != Checksums::All;
                ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
                reached = end;
                Item::Batch(header, kind_of(files, &mut window, from.at, &header)?)
            }
            None => {
                reached = end_of_damage(files, &mut window, span, from)?;
                Item::Damage(CorruptRange { segment: span.base, from, to: reached })
            }
        };
        if !take(files, item)? {
            break;
        }
    }
    files.close(file)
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

fn good_batch(
    files: &mut Files<'_>,
    window: &mut Window,
    span: Span,
    Boundary { at, offset }: Boundary,
    checksums: Checksums,
    ahead: u64,
) -> Result<Option<(BatchHeader, Boundary)>, OpenError> {
    let end = window.length;
    let bytes = window.get(files, at, u64_of(HEADER_BYTES), ahead)?;
    let Scan::Batch { header, next, .. } = scan::header_at(scan::Window { bytes, at }, at, end)
    else {
        return Ok(None);
    };
    let Some((first, last)) = header.base().zip(header.last_offset()) else { return Ok(None) };
    let is_checked = checksums == Checksums::All || is_marker_like(&header);
    let is_good = [offset, first, last].is_sorted()
        && last < span.end
        && (!is_checked || window.is_crc_right(files, at, &header)?)
        && !window.is_displaced(files, at, &header, offset)?;
    Ok(is_good.then_some((header, Boundary { at: next, offset: last + 1 })))
}

fn end_of_damage(
    files: &mut Files<'_>,
    window: &mut Window,
    span: Span,
    Boundary { at, offset }: Boundary,
) -> Result<Boundary, OpenError> {
    // Messages of old formats have no transactions, so none needs to be unpacked.
    let from = at + ByteCount(1);
    let unpacked_max = ByteCount(0);
    let search = Search { base: span.base, next: offset, limit: span.end, from, unpacked_max };
    let (at, offset) = search.run(files, window)?.batch.unwrap_or((window.length, span.end));
    Ok(Boundary { at, offset })
}
