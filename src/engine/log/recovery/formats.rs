//! Classifies bytes that are not a valid batch: an incomplete batch, a batch of an unknown format,
//! or a file that is not a segment of this log.

use super::files::Files;
use super::report::OpenError;
use super::walk::Window;
use crate::disk::aligned::whole_blocks;
use crate::format::batch::{BatchHeader, HEADER_BYTES, MAGIC_V2};
use crate::format::scan::are_zeros;
use crate::format::stored;
use crate::log::segment::relative;
use crate::units::{Offset, Position, u64_of};

const MAGIC_AT: usize = 16;

/// Whether the file ends inside the batch at a position. Returns `false` if the batch is complete
/// and only its length field, which no checksum covers, is too large.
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

/// Whether the batch at a position of a preallocated file is partly written: the file has only
/// zeros from the batch's last page on.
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

/// Whether a file begins like a segment, even a torn one: with a batch header, an offset near
/// `base`, or zeros. A compressed or encrypted file does not.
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

/// Whether a file begins with valid batches from before `base`, and so is another segment under a
/// wrong name. Two consecutive batches are required, since one offset alone may be damaged.
pub(super) fn is_misnamed(
    files: &mut Files<'_>,
    window: &mut Window,
    base: Offset,
) -> Result<bool, OpenError> {
    let Some((first, last, following)) = window.whole_batch(files, Position(0))? else {
        return Ok(false);
    };
    let second = window.whole_batch(files, following)?;
    Ok(first < base && second.is_some_and(|(next, ..)| next.0 == last.0 + 1))
}

/// Returns the offset after the batch at a position, if that batch is valid except for its magic
/// byte, which the checksum does not cover. Such a batch holds records and is not a torn tail.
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
