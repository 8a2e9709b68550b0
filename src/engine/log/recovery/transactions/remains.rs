//! Examines damaged bytes for evidence of a transaction marker.

use crate::format::batch::{self, BatchHeader, HEADER_BYTES, LENGTH_OVERHEAD_BYTES};
use crate::format::control::MARKER_BATCH_BYTES;
use crate::log::corrupt_ranges::CorruptRange;
use crate::log::recovery::files::Files;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::walk::Window;
use crate::units::{Position, ProducerId, byte_count, u64_of, usize_of};

/// The former contents of a corrupt range, as far as its bytes show them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remains {
    /// The range was a single data batch.
    NoMarker,
    /// The range has the size of one marker, and this value in the producer id field.
    MarkerSized(ProducerId),
    /// The range may have held any batches.
    Unknown,
}

/// Classifies the bytes of a corrupt range.
pub(super) fn examine(
    files: &mut Files<'_>,
    window: &mut Window,
    CorruptRange { from, to, .. }: CorruptRange,
) -> Result<Remains, OpenError> {
    let size = to.at - from.at;
    if size < byte_count(HEADER_BYTES) {
        return Ok(Remains::Unknown);
    }
    let bytes = window.get(files, from.at, MARKER_BATCH_BYTES.0, 0)?;
    let length = bytes[..LENGTH_OVERHEAD_BYTES].last_chunk().expect("the length ends there");
    let is_one_batch =
        u64::from(u32::from_be_bytes(*length)) + u64_of(LENGTH_OVERHEAD_BYTES) == size.0;
    let mut head = bytes[..HEADER_BYTES].to_vec();
    batch::set_framing(&mut head, size);
    let Ok(header) = BatchHeader::decode(&head) else { return Ok(Remains::Unknown) };
    if size != MARKER_BATCH_BYTES {
        let is_one_batch = is_one_batch || window.is_crc32c_right(files, from.at, &header)?;
        return Ok(if is_one_batch { Remains::NoMarker } else { Remains::Unknown });
    }
    let has_records = match correct(files, window, from.at)? {
        Some((header, _)) => !header.is_control(),
        None => !super::is_marker_like(&header) && has_plausible_count(&header),
    };
    Ok(if has_records { Remains::NoMarker } else { Remains::MarkerSized(header.producer_id) })
}

/// Whether a header's record count looks like a data batch's and not like garbage. A batch of any
/// size may be torn at the length of a marker.
fn has_plausible_count(header: &BatchHeader) -> bool {
    let count = header.record_count;
    count == 1 || (1 < count && count - 1 == header.last_offset_delta)
}

/// Reconstructs the marker-sized batch at a position, if at most one checksummed bit has flipped.
/// The result is unique, since two valid batches of that size differ in at least six bits.
pub(super) fn correct(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
) -> Result<Option<(BatchHeader, Vec<u8>)>, OpenError> {
    let found = window.get(files, at, MARKER_BATCH_BYTES.0, 0)?;
    let Some(mut bytes) = found.get(..usize_of(MARKER_BATCH_BYTES.0)).map(<[u8]>::to_vec) else {
        return Ok(None);
    };
    batch::set_framing(&mut bytes, MARKER_BATCH_BYTES);
    let whole = |bytes: &[u8]| {
        BatchHeader::decode(bytes).ok().filter(|it| batch::check_crc(it, bytes).is_ok())
    };
    if let Some(header) = whole(&bytes) {
        return Ok(Some((header, bytes)));
    }
    for bit in 0..8 * bytes.len() {
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Some(header) = whole(&bytes).filter(|it| it.size == MARKER_BATCH_BYTES) {
            return Ok(Some((header, bytes)));
        }
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    Ok(None)
}
