//! What bytes are that the walk doesn't take: a batch cut short, one of an unknown format, or a
//! file that is no segment of this log.

use super::files::Files;
use super::report::OpenError;
use super::walk::{Window, are_zeros};
use crate::disk::aligned::whole_blocks;
use crate::format::batch::{BatchHeader, HEADER_BYTES, MAGIC_V2};
use crate::format::stored;
use crate::log::segment::relative;
use crate::units::{Offset, Position, u64_of};

const MAGIC_AT: usize = 16;

/// Whether the file ends inside the batch at a position. Not if the batch is all there and only its
/// length, which no checksum covers, says more.
pub(super) fn is_cut_short(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<bool, OpenError> {
    let left = window.length - at;
    match stored::header(window.get(files, at, u64_of(HEADER_BYTES), 0)?) {
        Ok(header) if left < header.size => {
            Ok(!window.is_crc_right(files, at, &BatchHeader { size: left, ..header })?)
        }
        Ok(_) => Ok(false),
        Err(_) => Ok(left.0 < u64_of(HEADER_BYTES)),
    }
}

/// Whether the batch at a position of a preallocated file is written up to a page inside it, and
/// only zeros follow.
pub(super) fn ends_in_room(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<bool, OpenError> {
    let header = stored::header(window.get(files, at, u64_of(HEADER_BYTES), 0)?);
    let size = header.map_or(u64_of(HEADER_BYTES), |it| it.size.0);
    let last_page = Position(whole_blocks(at.0 + size - 1));
    Ok(at < last_page && window.is_empty_from(files, last_page)?)
}

/// Whether a file begins as a write to the segment does, torn or not: with one of its offsets, or
/// with zeros. A compressed or encrypted file doesn't.
pub(super) fn begins_as_segment(
    files: &mut Files<'_>,
    window: &mut Window,
    base: Offset,
) -> Result<bool, OpenError> {
    let bytes = window.get(files, Position(0), u64_of(HEADER_BYTES), 0)?;
    let Some(first) = bytes.first_chunk() else { return Ok(true) };
    let is_near = relative(base, Offset(u64::from_be_bytes(*first))).is_some();
    Ok(is_near || are_zeros(&first[..size_of::<u32>()]) || stored::header(bytes).is_ok())
}

/// Whether a file begins with whole batches from before `base`: it is another segment by a wrong
/// name. Two that follow each other, since the offset of one may just be damaged.
pub(super) fn is_misnamed(
    files: &mut Files<'_>,
    window: &mut Window,
    base: Offset,
) -> Result<bool, OpenError> {
    let Some((first, last, behind)) = window.whole_batch(files, Position(0))? else {
        return Ok(false);
    };
    let second = window.whole_batch(files, behind)?;
    Ok(first < base && second.is_some_and(|(next, ..)| next.0 == last.0 + 1))
}

/// The offset behind the batch at a position, if the batch is whole and right but for its format,
/// which the checksum does not cover: not a tail that was torn, but records that somebody wrote.
pub(super) fn unknown(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<Option<Offset>, OpenError> {
    let left = window.length - at;
    if left.0 < u64_of(HEADER_BYTES) {
        return Ok(None);
    }
    let bytes = window.get(files, at, u64_of(HEADER_BYTES), 0)?;
    let mut head: [u8; HEADER_BYTES] = *bytes.first_chunk().expect("61 bytes");
    let [ours] = MAGIC_V2.to_be_bytes();
    if head[MAGIC_AT] == ours {
        return Ok(None);
    }
    head[MAGIC_AT] = ours;
    let header = BatchHeader::decode(&head).ok().filter(|it| it.size <= left);
    let Some((header, last)) = header.and_then(|it| Some((it, it.last_offset()?))) else {
        return Ok(None);
    };
    Ok(window.is_crc32c_right(files, at, &header)?.then_some(last + 1))
}
