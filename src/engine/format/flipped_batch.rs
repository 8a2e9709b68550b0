//! Corrects a single flipped bit in a batch. This works only in files whose offsets have no gaps:
//! the metadata log and its snapshots.
//!
//! If the CRC covers the bit, the CRC reveals its position. A bit in the length, the magic or the
//! CRC itself is found by trial, until the CRC matches. A bit in the base offset is found because
//! the previous batch determines that offset.

use crate::format::batch::{
    self, ATTRIBUTES_AT, BatchHeader, LEADER_EPOCH_AT, LENGTH_AT, LENGTH_OVERHEAD_BYTES, MAGIC_AT,
};
use crate::format::flipped_bit;
use crate::format::record::RecordsIter;
use crate::units::{LeaderEpoch, Offset, usize_of};

/// An intact batch. Only its leader epoch may still be wrong, since nothing verifies that field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Whole {
    /// The size of the batch in bytes.
    pub size: usize,
    /// The offset after the batch.
    pub next: Offset,
    /// The number of the bit that was corrected, if one was.
    pub flipped: Option<usize>,
}

/// Checks the batch at the start of `bytes`, and corrects one bit if necessary. `base` is the
/// expected base offset. Returns `None`, and changes nothing, if one bit is not enough.
pub fn correct(bytes: &mut [u8], base: Offset) -> Option<Whole> {
    if let Some(whole) = check_batch(bytes, base) {
        return Some(whole);
    }

    let offset_and_length_bits = 0..8 * LENGTH_OVERHEAD_BYTES;
    let magic_and_crc_bits = 8 * MAGIC_AT..8 * ATTRIBUTES_AT;
    let candidates =
        locate_by_crc(bytes).into_iter().chain(offset_and_length_bits).chain(magic_and_crc_bits);
    for bit in candidates {
        if bit >= 8 * bytes.len() {
            continue;
        }
        flipped_bit::flip(bytes, bit);
        if let Some(whole) = check_batch(bytes, base)
            && is_plausible_correction(bytes, whole, bit)
        {
            return Some(Whole { flipped: Some(bit), ..whole });
        }
        // The guess was wrong, so undo it.
        flipped_bit::flip(bytes, bit);
    }
    None
}

/// Corrects the batches of a snapshot and sets their leader epoch to `epoch`. Stops at the first
/// batch that cannot be corrected.
pub fn correct_snapshot(mut bytes: &mut [u8], epoch: LeaderEpoch) {
    let mut base = Offset(0);
    while let Some(Whole { size, next, .. }) = correct(bytes, base) {
        bytes[LEADER_EPOCH_AT..MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
        bytes = &mut bytes[size..];
        base = next;
    }
}

/// Describes the batch at the start of `bytes` if it has the base offset `base` and a valid CRC.
fn check_batch(bytes: &[u8], base: Offset) -> Option<Whole> {
    let header = BatchHeader::decode(bytes).ok()?;
    if header.base() != Some(base) {
        return None;
    }
    let size = usize_of(header.size.0);
    batch::check_crc(&header, bytes.get(..size)?).ok()?;
    let next = header.last_offset()? + 1;
    Some(Whole { size, next, flipped: None })
}

/// Finds a bit, among those that the CRC covers, whose flip makes the CRC match.
fn locate_by_crc(bytes: &[u8]) -> Option<usize> {
    let header = BatchHeader::decode(bytes).ok()?;
    let covered_bytes = bytes.get(ATTRIBUTES_AT..usize_of(header.size.0))?;
    let bit = flipped_bit::locate(covered_bytes, header.crc)?;
    Some(8 * ATTRIBUTES_AT + bit)
}

/// Rules out other damage that only looks like a flip of `bit`, which the caller has corrected.
fn is_plausible_correction(bytes: &[u8], whole: Whole, bit: usize) -> bool {
    let is_in_base_offset = bit < 8 * LENGTH_AT;
    if is_in_base_offset {
        // A real gap in the offsets would shift the next batch as well.
        return match BatchHeader::decode(&bytes[whole.size..]) {
            Ok(next_header) => next_header.base() == Some(whole.next),
            Err(_) => true,
        };
    }

    // Wider damage in a long batch may have the CRC of a single flipped bit, so the records must
    // also be well formed.
    let Ok(header) = BatchHeader::decode(bytes) else { return false };
    let payload = &bytes[batch::HEADER_BYTES..whole.size];
    RecordsIter::new(&header, payload).all(|record| record.is_ok())
}
