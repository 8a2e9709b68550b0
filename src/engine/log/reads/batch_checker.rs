//! Verifies the batches of a `.log` as its bytes arrive, in pieces of any size, and reports the
//! boundaries between them. It copies nothing but a header that spans two pieces.
//!
//! A batch is *verified* when its checksum is right and its offsets fit. No checksum covers the
//! base offset, so a batch after a gap in the offsets also waits for the next header, which a
//! raised base offset would overlap. The checker only stops at a doubt. `recovery/scrub` then finds
//! the bounds of the damage, by the same rules.

use std::ops::Range;

use super::index_page::IndexedBatch;
use crate::format::batch::HEADER_BYTES;
use crate::format::scan::{self, Scan, Window};
use crate::format::stored::Checksum;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::units::{Offset, Position, byte_count, usize_of};

/// The state of a check between two pieces.
pub(crate) struct Checker {
    /// The position of the next byte.
    at: Position,
    /// The start of the batch that the next byte belongs to.
    batch_start: Boundary,
    /// The end of the verified batches. It is behind `batch_start` while the batch after a gap
    /// waits for the next header.
    verified: Boundary,
    /// The last offset of the index entry at which the check began, until a header confirms it.
    unconfirmed_entry: Option<Offset>,
    /// The first bytes of a header whose rest is in the next piece.
    partial_header: Vec<u8>,
    batch: Option<Batch>,
}

/// The findings of [`Checker::check`].
#[derive(Default, Debug)]
pub(crate) struct Verified {
    /// The ends of the verified batches. A confirmed index entry adds its batch's start.
    pub boundaries: Vec<Boundary>,
    /// Whether any header belongs to a transaction.
    pub has_transactions: bool,
}

/// The reason why a check cannot go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Doubt {
    /// The batches contradict the index entry at which the check began.
    Entry,
    /// The batch at this position is invalid, or does not fit to the one before it.
    Batch(Position),
}

/// A batch whose header has been read.
struct Batch {
    end: Boundary,
    follows_gap: bool,
    checksum: Checksum,
}

impl Checker {
    /// Begins at a known boundary.
    pub fn at_boundary(start: Boundary) -> Checker {
        Checker {
            at: start.at,
            batch_start: start,
            verified: start,
            unconfirmed_entry: None,
            partial_header: Vec::new(),
            batch: None,
        }
    }

    /// Begins at an index entry, which may be wrong. No batch there is before `offset_min`.
    pub fn at_entry(entry: IndexedBatch, offset_min: Offset) -> Checker {
        let start = Boundary { at: entry.at, offset: offset_min };
        Checker { unconfirmed_entry: Some(entry.last_offset), ..Checker::at_boundary(start) }
    }

    /// The position at which the next piece must begin.
    pub fn at(&self) -> Position {
        self.at
    }

    /// The end of the verified batches, or `None` until the index entry is confirmed.
    pub fn verified(&self) -> Option<Boundary> {
        self.unconfirmed_entry.is_none().then_some(self.verified)
    }

    /// The first batch that is not verified, if its header has been read.
    pub fn next_batch(&self) -> Option<Range<Boundary>> {
        if self.verified != self.batch_start {
            return Some(self.verified..self.batch_start);
        }
        Some(self.batch_start..self.batch.as_ref()?.end)
    }

    /// Checks the next piece, and adds the findings to `found`. The file's batches end at `end`,
    /// which may grow from one call to the next.
    pub fn check(
        &mut self,
        mut bytes: &[u8],
        end: Boundary,
        found: &mut Verified,
    ) -> Result<(), Doubt> {
        while !bytes.is_empty() {
            if self.batch.is_some() {
                bytes = self.continue_batch(bytes, end, found)?;
                continue;
            }
            // A message of an old format may be shorter than a header.
            let header_bytes = usize_of((end.at - self.batch_start.at).0).min(HEADER_BYTES);
            if self.partial_header.is_empty() && header_bytes <= bytes.len() {
                self.begin_batch(bytes, end, found)?;
                continue;
            }

            let missing = header_bytes - self.partial_header.len();
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            self.partial_header.extend_from_slice(part);
            self.at += byte_count(part.len());
            bytes = rest;
            if self.partial_header.len() == header_bytes {
                let header = std::mem::take(&mut self.partial_header);
                self.at = self.batch_start.at;
                self.check(&header, end, found)?;
            }
        }
        Ok(())
    }

    /// Reads the header at the start of `bytes`.
    fn begin_batch(
        &mut self,
        bytes: &[u8],
        end: Boundary,
        found: &mut Verified,
    ) -> Result<(), Doubt> {
        let at = self.batch_start.at;
        let Scan::Batch { header, next, .. } = scan::header_at(Window { bytes, at }, at, end.at)
        else {
            return Err(self.doubt());
        };
        let (first, last) = header.base().zip(header.last_offset()).ok_or(self.doubt())?;
        let do_offsets_fit = self.batch_start.offset <= first && first <= last && last < end.offset;
        if !do_offsets_fit {
            return Err(self.doubt());
        }

        // Older versions of Kafka wrote one entry for several batches, with the last one's offset.
        match self.unconfirmed_entry {
            Some(entry_offset) if entry_offset < last => return Err(Doubt::Entry),
            Some(entry_offset) if last < entry_offset => {}
            Some(_) => {
                self.unconfirmed_entry = None;
                self.batch_start.offset = first;
                self.verify_to_batch_start(found);
            }
            None if self.verified != self.batch_start => self.verify_to_batch_start(found),
            None => {}
        }

        found.has_transactions |= header.is_transactional();
        self.batch = Some(Batch {
            end: Boundary { at: next, offset: last + 1 },
            follows_gap: self.batch_start.offset < first,
            checksum: Checksum::new(&header, bytes),
        });
        Ok(())
    }

    /// Takes the bytes that belong to the current batch, and returns the others.
    fn continue_batch<'a>(
        &mut self,
        bytes: &'a [u8],
        end: Boundary,
        found: &mut Verified,
    ) -> Result<&'a [u8], Doubt> {
        let batch = self.batch.as_mut().expect("its header was read");
        let missing = usize_of((batch.end.at - self.at).0);
        let (part, rest) = bytes.split_at(missing.min(bytes.len()));
        batch.checksum.update(part);
        self.at += byte_count(part.len());
        let Some(batch) = self.batch.take_if(|batch| batch.end.at == self.at) else {
            return Ok(rest);
        };

        if !batch.checksum.is_right() {
            return Err(self.doubt());
        }
        self.batch_start = batch.end;
        if self.unconfirmed_entry.is_some() {
            self.verified = batch.end;
        } else if !batch.follows_gap || batch.end.at == end.at {
            self.verify_to_batch_start(found);
        }
        Ok(rest)
    }

    fn verify_to_batch_start(&mut self, found: &mut Verified) {
        self.verified = self.batch_start;
        found.boundaries.push(self.verified);
    }

    fn doubt(&self) -> Doubt {
        match self.unconfirmed_entry {
            Some(_) => Doubt::Entry,
            None => Doubt::Batch(self.batch_start.at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{Timestamp, u64_of};

    const BATCH_BYTES: u64 = 100;
    const BASE_OFFSET_AT: usize = 7;

    /// A file of batches that have one record each, at these offsets.
    fn file(offsets: &[i64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord::value(Timestamp(1), &[7; 32]));
        let batch = builder.build().as_bytes().to_vec();
        assert_eq!(u64_of(batch.len()), BATCH_BYTES);
        offsets.iter().flat_map(|base| [&base.to_be_bytes(), &batch[8..]].concat()).collect()
    }

    /// Checks a file in pieces of every size. Returns the offsets of the boundaries, and the doubt.
    fn check(start: impl Fn() -> Checker, file: &[u8]) -> (Vec<u64>, Option<Doubt>) {
        let end = Boundary { at: Position(u64_of(file.len())), offset: Offset(20) };
        let mut outcomes = Vec::from_iter((1..=file.len()).map(|piece_bytes| {
            let mut checker = start();
            let mut found = Verified::default();
            let mut pieces = file[usize_of(checker.at().0)..].chunks(piece_bytes);
            let result = pieces.try_for_each(|piece| checker.check(piece, end, &mut found));
            let offsets = found.boundaries.iter().map(|boundary| boundary.offset.0);
            (Vec::from_iter(offsets), result.err())
        }));
        outcomes.dedup();
        assert_eq!(outcomes.len(), 1, "the size of the pieces matters: {outcomes:?}");
        outcomes.remove(0)
    }

    fn from_start() -> Checker {
        Checker::at_boundary(Boundary { at: Position(0), offset: Offset(0) })
    }

    fn from_entry(at: u64, last_offset: u64) -> impl Fn() -> Checker {
        let entry = IndexedBatch { at: Position(at), last_offset: Offset(last_offset) };
        move || Checker::at_entry(entry, Offset(0))
    }

    fn doubt_at(batch: u64) -> Option<Doubt> {
        Some(Doubt::Batch(Position(batch * BATCH_BYTES)))
    }

    #[test]
    fn sound_batches_are_verified_with_and_without_gaps() {
        assert_eq!(check(from_start, &file(&[0, 1, 2])), (vec![1, 2, 3], None));
        assert_eq!(check(from_start, &file(&[2, 5, 6, 9])), (vec![3, 6, 7, 10], None));
    }

    #[test]
    fn no_flipped_bit_is_verified_but_in_the_leader_epoch() {
        const LEADER_EPOCH: Range<usize> = 12..16;
        for byte in (0..usize_of(BATCH_BYTES)).filter(|byte| !LEADER_EPOCH.contains(byte)) {
            let mut file = file(&[0, 1, 2]);
            file[usize_of(BATCH_BYTES) + byte] ^= 1;
            assert_eq!(check(from_start, &file), (vec![1], doubt_at(1)), "{byte}");
        }
    }

    #[test]
    fn a_raised_base_offset_is_not_verified() {
        let mut file = file(&[0, 1, 2]);
        file[usize_of(BATCH_BYTES) + BASE_OFFSET_AT] ^= 4;
        assert_eq!(check(from_start, &file), (vec![1], doubt_at(2)));
    }

    #[test]
    fn an_index_entry_counts_once_a_header_has_its_offset() {
        let file = file(&[0, 1, 2, 4]);
        assert_eq!(check(from_entry(100, 1), &file), (vec![1, 2, 3, 5], None));
        assert_eq!(check(from_entry(100, 2), &file), (vec![2, 3, 5], None));
        for (at, last_offset) in [(100, 0), (100, 3), (101, 1)] {
            assert_eq!(check(from_entry(at, last_offset), &file), (vec![], Some(Doubt::Entry)));
        }
    }
}
