//! Examines damaged bytes for evidence of a transaction marker.

use crate::format::batch::{self, BatchHeader, HEADER_BYTES, LENGTH_OVERHEAD_BYTES};
use crate::format::control::MARKER_BATCH_BYTES;
use crate::log::recovery::files::Files;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::walk::Window;
use crate::log::segments::corrupt_ranges::CorruptRange;
use crate::units::{Position, ProducerId, byte_count, u64_of, usize_of};

/// The former contents of a corrupt range, as far as its bytes show them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remains {
    /// The range was a single data batch.
    NoMarker,
    /// The range has the size of one marker. The id is read from the damaged bytes.
    MarkerSized(ProducerId),
    /// The range may have held any batches.
    Unknown,
}

/// A batch of the size of a marker, with a flipped bit corrected if there was one.
pub(super) struct CorrectedBatch {
    pub header: BatchHeader,
    pub bytes: Vec<u8>,
}

/// Classifies the bytes of a corrupt range.
pub(super) fn examine(
    files: &mut Files<'_>,
    window: &mut Window,
    range: CorruptRange,
) -> Result<Remains, OpenError> {
    let at = range.from.at;
    let size = range.to.at - at;
    if size < byte_count(HEADER_BYTES) {
        return Ok(Remains::Unknown);
    }
    let bytes = window.get(files, at, MARKER_BATCH_BYTES.0, 0)?;
    let length_field = bytes[..LENGTH_OVERHEAD_BYTES].last_chunk().expect("the length ends there");
    let stored_size = u64::from(u32::from_be_bytes(*length_field)) + u64_of(LENGTH_OVERHEAD_BYTES);

    // The header is decoded as if the whole range were one batch.
    let mut header_bytes = bytes[..HEADER_BYTES].to_vec();
    batch::set_framing(&mut header_bytes, size);
    let Ok(header) = BatchHeader::decode(&header_bytes) else { return Ok(Remains::Unknown) };

    // A single batch of another size than a marker's is no marker.
    if size != MARKER_BATCH_BYTES {
        let is_one_batch = stored_size == size.0 || window.is_crc32c_right(files, at, &header)?;
        return Ok(if is_one_batch { Remains::NoMarker } else { Remains::Unknown });
    }

    let is_data_batch = match correct(files, window, at)? {
        Some(corrected) => !corrected.header.is_control(),
        None => !super::is_marker_like(&header) && has_plausible_count(&header),
    };
    Ok(if is_data_batch { Remains::NoMarker } else { Remains::MarkerSized(header.producer_id) })
}

/// Whether a header's record count looks like a data batch's and not like garbage. The count has
/// no upper limit, because the bytes may be the start of a larger batch whose write was torn after
/// exactly as many bytes as a marker has.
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
) -> Result<Option<CorrectedBatch>, OpenError> {
    let available = window.get(files, at, MARKER_BATCH_BYTES.0, 0)?;
    let Some(stored) = available.get(..usize_of(MARKER_BATCH_BYTES.0)) else { return Ok(None) };
    let mut bytes = stored.to_vec();
    batch::set_framing(&mut bytes, MARKER_BATCH_BYTES);
    if let Some(header) = header_if_crc_matches(&bytes) {
        return Ok(Some(CorrectedBatch { header, bytes }));
    }

    // Each bit is flipped in turn, and flipped back if the checksum still fails.
    for bit in 0..8 * bytes.len() {
        let mask = 1 << (bit % 8);
        bytes[bit / 8] ^= mask;
        if let Some(header) = header_if_crc_matches(&bytes)
            && header.size == MARKER_BATCH_BYTES
        {
            return Ok(Some(CorrectedBatch { header, bytes }));
        }
        bytes[bit / 8] ^= mask;
    }
    Ok(None)
}

fn header_if_crc_matches(bytes: &[u8]) -> Option<BatchHeader> {
    let header = BatchHeader::decode(bytes).ok()?;
    batch::check_crc(&header, bytes).ok()?;
    Some(header)
}
