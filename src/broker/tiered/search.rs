//! Finds the segments that other brokers have uploaded, and reads the parts that identify them.

use std::ops::Range;

use super::objects::{Damage, ObjectError, Objects, twice_if_damaged};
use crate::bucket::{BucketError, Object};
use crate::format::batch::BatchHeader;
use crate::format::remote::{
    BlockTable, IndexPart, Manifest, ObjectKind, ObjectName, RemoteSegment,
};
use crate::format::stored;
use crate::units::{Offset, u64_of, usize_of};

/// The digits of the base offset in a key.
const DIGITS: u32 = 20;
/// The size of the ranges in which an `.indexes` is read.
const RANGE_BYTES: u64 = 1 << 20;

impl Objects<'_> {
    /// Lists the segments whose base offsets are in `bases`, and some of their neighbours.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn list_around(
        self,
        bases: Range<Offset>,
        take: &mut dyn FnMut(Object),
    ) -> Result<(), BucketError> {
        for digits in prefixes(bases) {
            self.bucket.list_each(&(self.partition.prefix() + &digits), take)?;
        }
        Ok(())
    }

    /// Downloads manifests, and leaves out those that are missing or damaged.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn sound_manifests(self, names: &[ObjectName]) -> Result<Vec<Manifest>, BucketError> {
        let read = names.iter().filter_map(|name| match self.manifest(*name) {
            Ok(manifest) => Some(Ok(manifest)),
            Err(ObjectError::Store(error)) => Some(Err(error)),
            Err(ObjectError::Damaged(..)) => None,
        });
        read.collect()
    }

    /// The header of a segment's first batch that reaches `offset`; `None` if it cannot be read.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn batch_from(
        self,
        segment: &RemoteSegment,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, BucketError> {
        let blocks = match self.block_table(segment) {
            Ok(table) => table.blocks,
            Err(ObjectError::Damaged(..)) => Vec::new(),
            Err(ObjectError::Store(error)) => return Err(error),
        };
        let Some(block) = blocks.iter().find(|block| offset < block.end) else { return Ok(None) };
        let key = self.partition.key(segment, ObjectKind::Log);
        let bytes = self.bucket.get_range(&key, block.at.0..block.at.0 + block.size.0)?;
        let bytes = bytes.filter(|bytes| crc32c::crc32c(bytes) == block.crc).unwrap_or_default();
        let mut rest = bytes.as_slice();
        let mut headers = std::iter::from_fn(|| {
            let header = stored::header(rest).ok()?;
            rest = rest.get(usize_of(header.size.0)..)?;
            Some(header)
        });
        Ok(headers.find(|header| Some(offset) <= header.last_offset()))
    }

    /// Downloads a segment's block table.
    ///
    /// # Errors
    /// The first fault.
    pub fn block_table(self, segment: &RemoteSegment) -> Result<BlockTable, ObjectError> {
        let key = self.partition.key(segment, ObjectKind::Indexes);
        twice_if_damaged(|| {
            let bytes = self.bucket.get_range(&key, segment.table_range())?;
            let bytes = bytes.ok_or_else(|| self.damaged(&key, Damage::Missing))?;
            BlockTable::decode(segment, &bytes).ok_or_else(|| self.damaged(&key, Damage::Changed))
        })
    }

    /// Downloads one part of an `.indexes`. The checksum needs the whole object to be read.
    ///
    /// # Errors
    /// The first fault.
    pub fn index_part(
        self,
        segment: &RemoteSegment,
        part: IndexPart,
    ) -> Result<Vec<u8>, ObjectError> {
        twice_if_damaged(|| self.read_range_of_indexes(segment, segment.range_of(part)))
    }

    fn read_range_of_indexes(
        self,
        segment: &RemoteSegment,
        range: Range<u64>,
    ) -> Result<Vec<u8>, ObjectError> {
        let mut at = 0;
        let mut kept = Vec::new();
        self.read(segment, ObjectKind::Indexes, RANGE_BYTES, &mut |bytes| {
            let place = |position: u64| usize_of(position.saturating_sub(at)).min(bytes.len());
            kept.extend_from_slice(&bytes[place(range.start)..place(range.end)]);
            at += u64_of(bytes.len());
        })?;
        Ok(kept)
    }
}

/// Returns one or two key prefixes, the leading digits of the offsets in `bases`. They match at
/// most twenty times as many offsets as `bases` has. Unlike `start-after`, a prefix works with
/// every store.
fn prefixes(bases: Range<Offset>) -> impl Iterator<Item = String> {
    let first = bases.start.0;
    let last = bases.end.0.saturating_sub(1);
    let dropped_digits = last.saturating_sub(first).checked_ilog10().map_or(0, |log| log + 1);
    let unit = 10_u64.pow(dropped_digits);
    let width = usize_of(u64::from(DIGITS - dropped_digits));
    (first / unit..=last / unit).map(move |leading| format!("{leading:0width$}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_covers_its_offsets_and_few_others() {
        let check = |start, end| Vec::from_iter(prefixes(Offset(start)..Offset(end)));
        assert_eq!(check(7, 8), ["00000000000000000007"]);
        assert_eq!(check(123_400, 123_500), ["000000000000001234"]);
        assert_eq!(check(999_990, 1_000_020), ["000000000000009999", "000000000000010000"]);
        assert_eq!(check(0, Offset::MAX.0), ["0"]);
    }
}
