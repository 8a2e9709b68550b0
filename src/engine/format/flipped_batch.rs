//! Turning back one flipped bit in a batch of a file whose offsets have no gaps: the metadata log
//! and its snapshots. The checksum shows a bit among the bytes that it covers, and says whether a
//! length or a magic is the right one. The batch before says what the offset was.

use crate::format::batch::{
    self, ATTRIBUTES_AT, BatchHeader, LEADER_EPOCH_AT, LENGTH_AT, LENGTH_OVERHEAD_BYTES, MAGIC_AT,
};
use crate::format::flipped_bit;
use crate::format::record::RecordsIter;
use crate::units::{LeaderEpoch, Offset, usize_of};

/// A batch that is as it was written, but maybe for its leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Whole {
    /// Its length.
    pub size: usize,
    /// The offset after it.
    pub next: Offset,
    /// The bit that was turned back.
    pub flipped: Option<usize>,
}

/// Makes the batch at the start of `bytes` whole, which should have the offset `base`. `None`, and
/// nothing is changed, if one bit is not enough.
pub fn correct(bytes: &mut [u8], base: Offset) -> Option<Whole> {
    if let Some(whole) = whole(bytes, base) {
        return Some(whole);
    }
    let in_header = (0..8 * LENGTH_OVERHEAD_BYTES).chain(8 * MAGIC_AT..8 * ATTRIBUTES_AT);
    let covered = locate_covered(bytes);
    let count = 8 * bytes.len();
    covered.into_iter().chain(in_header).filter(|bit| *bit < count).find_map(|bit| {
        flipped_bit::flip(bytes, bit);
        let found = whole(bytes, base).filter(|it| is_borne_out(bytes, *it, bit));
        if found.is_none() {
            flipped_bit::flip(bytes, bit);
        }
        found.map(|it| Whole { flipped: Some(bit), ..it })
    })
}

/// Makes the batches of a snapshot whole, as far as that is possible.
pub fn correct_snapshot(mut bytes: &mut [u8], epoch: LeaderEpoch) {
    let mut base = Offset(0);
    while let Some(Whole { size, next, .. }) = correct(bytes, base) {
        bytes[LEADER_EPOCH_AT..MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
        bytes = &mut bytes[size..];
        base = next;
    }
}

fn whole(bytes: &[u8], base: Offset) -> Option<Whole> {
    let header = BatchHeader::decode(bytes).ok().filter(|it| it.base() == Some(base))?;
    let size = usize_of(header.size.0);
    batch::check_crc(&header, bytes.get(..size)?).ok()?;
    Some(Whole { size, next: header.last_offset()? + 1, flipped: None })
}

fn locate_covered(bytes: &[u8]) -> Option<usize> {
    let header = BatchHeader::decode(bytes).ok()?;
    let covered = bytes.get(ATTRIBUTES_AT..usize_of(header.size.0))?;
    Some(8 * ATTRIBUTES_AT + flipped_bit::locate(covered, header.crc)?)
}

/// Wider damage in a long batch may have the checksum of one flipped bit, so the records must be
/// well formed too. And after a gap in the offsets, the next batch is as far off as this one.
fn is_borne_out(bytes: &[u8], Whole { size, next, .. }: Whole, bit: usize) -> bool {
    if bit < 8 * LENGTH_AT {
        return BatchHeader::decode(&bytes[size..]).ok().is_none_or(|it| it.base() == Some(next));
    }
    let payload = &bytes[batch::HEADER_BYTES..size];
    BatchHeader::decode(bytes).is_ok_and(|it| RecordsIter::new(&it, payload).all(|it| it.is_ok()))
}
