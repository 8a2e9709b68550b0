//! Classifies bytes that are not a valid batch: an incomplete batch, a batch of an unknown format,
//! or a file that is not a segment of this log.

use super::files::Files;
use super::report::OpenError;
use super::walk::Window;
use crate::disk::aligned::whole_blocks;
use crate::format::batch::{BatchHeader, HEADER_BYTES, MAGIC_AT, MAGIC_V2};
use crate::format::scan::are_zeros;
use crate::format::stored;
use crate::log::segments::segment::relative;
use crate::units::{Offset, Position, u64_of};

/// Whether the file ends inside the batch that begins at `at`. Returns `false` if the batch is
/// complete and only its length field, which no checksum covers, is too large.
pub(super) fn is_cut_short(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<bool, OpenError> {
    let remaining = window.length - at;
    let bytes = window.get(files, at, u64_of(HEADER_BYTES), 0)?;
    let Ok(header) = stored::header(bytes) else {
        return Ok(remaining.0 < u64_of(HEADER_BYTES));
    };
    if header.size <= remaining {
        return Ok(false);
    }

    let ending_with_file = BatchHeader { size: remaining, ..header };
    let is_complete = window.is_crc_right(files, at, &ending_with_file)?;
    Ok(!is_complete)
}

/// Whether the batch at `at` of a preallocated file is partly written: the file has only zeros from
/// the batch's last page on.
pub(super) fn ends_in_preallocated_space(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<bool, OpenError> {
    let bytes = window.get(files, at, u64_of(HEADER_BYTES), 0)?;
    let batch_bytes = match stored::header(bytes) {
        Ok(header) => header.size.0,
        Err(_) => u64_of(HEADER_BYTES),
    };
    let last_byte = at.0 + batch_bytes - 1;
    let last_page = Position(whole_blocks(last_byte));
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
    // A file that is shorter than an offset may be torn.
    let Some(offset_bytes) = bytes.first_chunk() else { return Ok(true) };
    let first_offset = Offset(u64::from_be_bytes(*offset_bytes));
    let is_near_base = relative(base, first_offset).is_some();
    let begins_with_zeros = are_zeros(&offset_bytes[..size_of::<u32>()]);
    Ok(is_near_base || begins_with_zeros || stored::header(bytes).is_ok())
}

/// Whether a file begins with valid batches from before `base`, and so is another segment under a
/// wrong name. Two consecutive batches are required, since one offset alone may be damaged.
pub(super) fn is_misnamed(
    files: &mut Files<'_>,
    window: &mut Window,
    base: Offset,
) -> Result<bool, OpenError> {
    let Some(batch) = window.whole_batch(files, Position(0))? else { return Ok(false) };
    let Some(next_batch) = window.whole_batch(files, batch.end)? else { return Ok(false) };
    let are_consecutive = next_batch.first.0 == batch.last.0 + 1;
    Ok(batch.first < base && are_consecutive)
}

/// Returns the offset after the batch at `at`, if that batch is valid except for its magic byte,
/// which the checksum does not cover. Such a batch holds records and is not a torn tail.
pub(super) fn end_of_unknown_format(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<Option<Offset>, OpenError> {
    let remaining = window.length - at;
    if remaining.0 < u64_of(HEADER_BYTES) {
        return Ok(None);
    }
    let bytes = window.get(files, at, u64_of(HEADER_BYTES), 0)?;
    let mut header_bytes: [u8; HEADER_BYTES] = *bytes.first_chunk().expect("61 bytes");
    let [magic_v2] = MAGIC_V2.to_be_bytes();
    if header_bytes[MAGIC_AT] == magic_v2 {
        return Ok(None);
    }

    // Check the batch as if it had the magic byte of format 2.
    header_bytes[MAGIC_AT] = magic_v2;
    let Ok(header) = BatchHeader::decode(&header_bytes) else { return Ok(None) };
    if header.size > remaining {
        return Ok(None);
    }
    let Some(last_offset) = header.last_offset() else { return Ok(None) };
    let is_intact = window.is_crc32c_right(files, at, &header)?;
    Ok(is_intact.then_some(last_offset + 1))
}
