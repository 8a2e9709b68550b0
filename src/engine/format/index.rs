//! Entries of the offset index and the time index, and lookups over a whole sealed index.
//!
//! ```text
//! .index      0 relative offset u32   4 position u32                      8 bytes
//! .timeindex  0 timestamp i64         8 relative offset u32              12 bytes
//! ```
//!
//! Numbers are big-endian. An offset is relative to the segment's base offset, and stays below
//! 2^31. An entry of the offset index holds the last offset of a batch and the position of the
//! batch's first byte.
//!
//! The index of an active segment may be preallocated, and then ends in zeros: its *zero tail*. The
//! first batch of a segment gets no entry, so an entry with position 0 belongs to that tail.

use crate::format::scan::are_zeros;
use crate::units::{Offset, u64_of};

const RELATIVE_OFFSET_AT: usize = 0;
const POSITION_AT: usize = RELATIVE_OFFSET_AT + size_of::<u32>();
/// Size of an entry of the offset index.
pub const OFFSET_ENTRY_BYTES: usize = POSITION_AT + size_of::<u32>();

const TIMESTAMP_AT: usize = 0;
const TIME_RELATIVE_OFFSET_AT: usize = TIMESTAMP_AT + size_of::<i64>();
/// Size of an entry of the time index.
pub const TIME_ENTRY_BYTES: usize = TIME_RELATIVE_OFFSET_AT + size_of::<u32>();

/// Largest relative offset that an entry can hold: Kafka reads it as a signed number.
pub const RELATIVE_OFFSET_MAX: u32 = i32::MAX.unsigned_abs();

const _: () = assert!(OFFSET_ENTRY_BYTES == 8);
const _: () = assert!(TIME_ENTRY_BYTES == 12);

/// One entry of the offset index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OffsetEntry {
    /// Last offset of the batch, minus the segment's base offset.
    pub relative_offset: u32,
    /// The position of the batch in the `.log` file.
    pub position: u32,
}

/// One entry of the time index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TimeEntry {
    /// The segment's largest timestamp up to the offset, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The last offset of the batch with that timestamp, minus the segment's base offset.
    pub relative_offset: u32,
}

/// The reason why an index cannot be trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IndexError {
    /// The file's size is not a multiple of an entry's size.
    #[error("the index has {bytes} bytes, no multiple of {entry_bytes}")]
    Length {
        /// The size of the file.
        bytes: u64,
        /// The size of an entry.
        entry_bytes: u64,
    },
    /// The entry with this number isn't larger than the one before it, or is out of range.
    #[error("entry {0} of the index is out of order or out of range")]
    Order(u64),
}

impl OffsetEntry {
    /// Encodes the entry for the file.
    pub fn encode(self) -> [u8; OFFSET_ENTRY_BYTES] {
        let mut bytes = [0; OFFSET_ENTRY_BYTES];
        bytes[..POSITION_AT].copy_from_slice(&self.relative_offset.to_be_bytes());
        bytes[POSITION_AT..].copy_from_slice(&self.position.to_be_bytes());
        bytes
    }

    /// Decodes an entry.
    pub fn decode(bytes: &[u8; OFFSET_ENTRY_BYTES]) -> OffsetEntry {
        OffsetEntry {
            relative_offset: u32_at(bytes, RELATIVE_OFFSET_AT),
            position: u32_at(bytes, POSITION_AT),
        }
    }

    /// The entry's absolute offset, given the segment's base offset.
    pub fn offset(self, base: Offset) -> Offset {
        base + u64::from(self.relative_offset)
    }
}

impl TimeEntry {
    /// Encodes the entry for the file.
    pub fn encode(self) -> [u8; TIME_ENTRY_BYTES] {
        let mut bytes = [0; TIME_ENTRY_BYTES];
        bytes[..TIME_RELATIVE_OFFSET_AT].copy_from_slice(&self.timestamp.to_be_bytes());
        bytes[TIME_RELATIVE_OFFSET_AT..].copy_from_slice(&self.relative_offset.to_be_bytes());
        bytes
    }

    /// Decodes an entry.
    pub fn decode(bytes: &[u8; TIME_ENTRY_BYTES]) -> TimeEntry {
        let timestamp = bytes.first_chunk().expect("an entry begins with its timestamp");
        TimeEntry {
            timestamp: i64::from_be_bytes(*timestamp),
            relative_offset: u32_at(bytes, TIME_RELATIVE_OFFSET_AT),
        }
    }

    /// The entry's absolute offset, given the segment's base offset.
    pub fn offset(self, base: Offset) -> Offset {
        base + u64::from(self.relative_offset)
    }
}

/// The entries of an offset index, in file order. A partial entry at the end is ignored.
pub fn offset_entries(
    bytes: &[u8],
) -> impl DoubleEndedIterator<Item = OffsetEntry> + ExactSizeIterator {
    split_entries(bytes).iter().map(OffsetEntry::decode)
}

/// The entries of a time index, in file order. A partial entry at the end is ignored.
pub fn time_entries(
    bytes: &[u8],
) -> impl DoubleEndedIterator<Item = TimeEntry> + ExactSizeIterator {
    split_entries(bytes).iter().map(TimeEntry::decode)
}

/// The last entry whose offset is at most `relative_offset`. If there is none, a search must begin
/// at the start of the segment. The entries must be in order.
pub fn floor_by_offset(bytes: &[u8], relative_offset: u32) -> Option<OffsetEntry> {
    let entries = split_entries(bytes);
    let end = entries
        .partition_point(|entry| OffsetEntry::decode(entry).relative_offset <= relative_offset);
    entries[..end].last().map(OffsetEntry::decode)
}

/// The last entry whose position is at most `position`. The entries must be in order.
pub fn floor_by_position(bytes: &[u8], position: u32) -> Option<OffsetEntry> {
    let entries = split_entries(bytes);
    let end = entries.partition_point(|entry| OffsetEntry::decode(entry).position <= position);
    entries[..end].last().map(OffsetEntry::decode)
}

/// The first entry whose position is at least `position` (Kafka's `fetchUpperBoundOffset`). The
/// entries must be in order.
pub fn upper_position(bytes: &[u8], position: u32) -> Option<OffsetEntry> {
    let entries = split_entries(bytes);
    let index = entries.partition_point(|entry| OffsetEntry::decode(entry).position < position);
    entries.get(index).map(OffsetEntry::decode)
}

/// The last entry whose timestamp is at most `timestamp`. If there is none, a search must begin at
/// the start of the segment. The entries must be in order.
pub fn floor_by_timestamp(bytes: &[u8], timestamp: i64) -> Option<TimeEntry> {
    let entries = split_entries(bytes);
    let end = entries.partition_point(|entry| TimeEntry::decode(entry).timestamp <= timestamp);
    entries[..end].last().map(TimeEntry::decode)
}

/// The number of bytes before the zero tail of an offset index.
pub fn offset_index_used(bytes: &[u8]) -> usize {
    let mut entries = offset_entries(without_zero_pages(bytes));
    let Some(last_used) = entries.rposition(|entry| entry.position != 0) else { return 0 };
    (last_used + 1) * OFFSET_ENTRY_BYTES
}

/// The number of bytes before the zero tail of a time index. An entry of zeros in the middle is
/// counted, so that [`check_time_index`] can find it.
pub fn time_index_used(bytes: &[u8]) -> usize {
    let zero_entry = TimeEntry { timestamp: 0, relative_offset: 0 };
    let mut entries = time_entries(without_zero_pages(bytes));
    let Some(last_used) = entries.rposition(|entry| entry != zero_entry) else { return 0 };
    (last_used + 1) * TIME_ENTRY_BYTES
}

/// Checks that an offset index has only complete entries, and that its offsets and positions rise.
/// The zero tail must have been removed.
///
/// # Errors
/// [`IndexError::Length`], or [`IndexError::Order`] for the first entry that breaks a rule.
pub fn check_offset_index(bytes: &[u8]) -> Result<(), IndexError> {
    check_length(bytes, OFFSET_ENTRY_BYTES)?;
    let mut previous = OffsetEntry { relative_offset: 0, position: 0 };
    for (index, entry) in offset_entries(bytes).enumerate() {
        let is_in_order =
            entry.relative_offset > previous.relative_offset && entry.position > previous.position;
        if !is_in_order || entry.relative_offset > RELATIVE_OFFSET_MAX {
            return Err(IndexError::Order(u64_of(index)));
        }
        previous = entry;
    }
    Ok(())
}

/// Checks that a time index has only complete entries, that its timestamps rise, and that its
/// offsets never fall. The zero tail must have been removed.
///
/// # Errors
/// [`IndexError::Length`], or [`IndexError::Order`] for the first entry that breaks a rule.
pub fn check_time_index(bytes: &[u8]) -> Result<(), IndexError> {
    check_length(bytes, TIME_ENTRY_BYTES)?;
    let mut previous = TimeEntry { timestamp: -1, relative_offset: 0 };
    for (index, entry) in time_entries(bytes).enumerate() {
        let is_in_order = entry.timestamp > previous.timestamp
            && entry.relative_offset >= previous.relative_offset;
        if !is_in_order || entry.relative_offset > RELATIVE_OFFSET_MAX {
            return Err(IndexError::Order(u64_of(index)));
        }
        previous = entry;
    }
    Ok(())
}

fn check_length(bytes: &[u8], entry_bytes: usize) -> Result<(), IndexError> {
    if bytes.len().is_multiple_of(entry_bytes) {
        return Ok(());
    }
    Err(IndexError::Length { bytes: u64_of(bytes.len()), entry_bytes: u64_of(entry_bytes) })
}

/// Removes most of a zero tail, which may have 10 MiB, faster than a scan of single entries would.
fn without_zero_pages(bytes: &[u8]) -> &[u8] {
    /// A multiple of both entry sizes, so that no entry is cut.
    const PAGE_BYTES: usize = 40 * OFFSET_ENTRY_BYTES * TIME_ENTRY_BYTES;
    let Some(last_used_page) = bytes.chunks(PAGE_BYTES).rposition(|page| !are_zeros(page)) else {
        return &[];
    };
    let page_end = (last_used_page + 1) * PAGE_BYTES;
    &bytes[..page_end.min(bytes.len())]
}

/// Splits an index into its encoded entries, and ignores a partial entry at the end.
fn split_entries<const ENTRY_BYTES: usize>(bytes: &[u8]) -> &[[u8; ENTRY_BYTES]] {
    let (entries, _partial_entry) = bytes.as_chunks();
    entries
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(*bytes[at..].first_chunk().expect("the entry is longer than its last field"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn offset_index(entries: &[(u32, u32)]) -> Vec<u8> {
        let entry = |&(relative_offset, position)| OffsetEntry { relative_offset, position };
        entries.iter().map(entry).flat_map(OffsetEntry::encode).collect()
    }

    fn time_index(entries: &[(i64, u32)]) -> Vec<u8> {
        let entry = |&(timestamp, relative_offset)| TimeEntry { timestamp, relative_offset };
        entries.iter().map(entry).flat_map(TimeEntry::encode).collect()
    }

    #[test]
    fn entries_are_big_endian() {
        assert_eq!(offset_index(&[(67, 33_560)]), [0, 0, 0, 67, 0, 0, 0x83, 0x18]);
        assert_eq!(time_index(&[(-2, 1)]), [255, 255, 255, 255, 255, 255, 255, 254, 0, 0, 0, 1]);
    }

    #[test]
    fn lookups_at_the_edges() {
        let index = offset_index(&[(10, 100), (20, 200)]);
        let found = |entry: Option<OffsetEntry>| entry.map(|entry| entry.relative_offset);
        assert_eq!(found(floor_by_offset(&index, 9)), None);
        assert_eq!(found(floor_by_offset(&index, 10)), Some(10));
        assert_eq!(found(floor_by_offset(&index, 19)), Some(10));
        assert_eq!(found(floor_by_offset(&index, u32::MAX)), Some(20));
        assert_eq!(found(floor_by_position(&index, 99)), None);
        assert_eq!(found(floor_by_position(&index, 200)), Some(20));
        assert_eq!(found(upper_position(&index, 100)), Some(10));
        assert_eq!(found(upper_position(&index, 101)), Some(20));
        assert_eq!(found(upper_position(&index, 201)), None);
        assert_eq!(floor_by_offset(&[], 0), None);
        let times = time_index(&[(5, 1), (7, 2)]);
        assert_eq!(floor_by_timestamp(&times, 4), None);
        assert_eq!(floor_by_timestamp(&times, 6).map(|entry| entry.relative_offset), Some(1));
        assert_eq!(floor_by_timestamp(&times, 7).map(|entry| entry.offset(Offset(10))), {
            Some(Offset(12))
        });
    }

    #[test]
    fn the_zero_tail_of_a_live_index_is_not_in_use() {
        let mut live = offset_index(&[(10, 100), (20, 200)]);
        live.resize(80, 0);
        assert_eq!(offset_index_used(&live), 16);
        assert_eq!(offset_index_used(&[0; 80]), 0);
        let mut times = time_index(&[(0, 1), (7, 2)]);
        times.resize(120, 0);
        assert_eq!(time_index_used(&times), 24);
    }

    #[test]
    fn what_is_out_of_order_is_found() {
        let check = |entries: &[(u32, u32)]| check_offset_index(&offset_index(entries));
        assert_eq!(check(&[(10, 100), (20, 200)]), Ok(()));
        assert_eq!(check(&[(10, 100), (10, 200)]), Err(IndexError::Order(1)));
        assert_eq!(check(&[(10, 100), (11, 100)]), Err(IndexError::Order(1)));
        assert_eq!(check(&[(0, 0)]), Err(IndexError::Order(0)));
        assert_eq!(check(&[(u32::MAX, 1)]), Err(IndexError::Order(0)));
        let length = IndexError::Length { bytes: 9, entry_bytes: 8 };
        assert_eq!(check_offset_index(&[0; 9]), Err(length));
        let check = |entries: &[(i64, u32)]| check_time_index(&time_index(entries));
        assert_eq!(check(&[(0, 0), (1, 0), (2, 5)]), Ok(()));
        assert_eq!(check(&[(1, 0), (1, 1)]), Err(IndexError::Order(1)));
        assert_eq!(check(&[(1, 3), (2, 2)]), Err(IndexError::Order(1)));
        assert_eq!(check(&[(-1, 3)]), Err(IndexError::Order(0)));
    }

    proptest! {
        #[test]
        fn lookups_agree_with_a_scan(
            steps in prop::collection::vec((1_u32..50, 61_u32..5000), 0..60),
            target in 0_u32..3000,
        ) {
            let mut at = OffsetEntry { relative_offset: 0, position: 0 };
            let mut entries = Vec::new();
            for (records, bytes) in steps {
                at.relative_offset += records;
                at.position += bytes;
                entries.push(at);
            }
            let index: Vec<u8> = entries.iter().flat_map(|entry| entry.encode()).collect();
            prop_assert_eq!(check_offset_index(&index), Ok(()));
            prop_assert_eq!(offset_entries(&index).collect::<Vec<_>>(), entries.clone());
            let floor = entries.iter().rfind(|entry| entry.relative_offset <= target).copied();
            prop_assert_eq!(floor_by_offset(&index, target), floor);
            let position = target * 40;
            let upper = entries.iter().find(|entry| entry.position >= position).copied();
            prop_assert_eq!(upper_position(&index, position), upper);
            let times: Vec<u8> = entries
                .iter()
                .map(|entry| TimeEntry {
                    timestamp: i64::from(entry.position),
                    relative_offset: entry.relative_offset,
                })
                .flat_map(TimeEntry::encode)
                .collect();
            prop_assert_eq!(check_time_index(&times), Ok(()));
            let floor = entries.iter().rfind(|entry| entry.position <= position);
            prop_assert_eq!(
                floor_by_timestamp(&times, i64::from(position)).map(|entry| entry.relative_offset),
                floor.map(|entry| entry.relative_offset)
            );
        }
    }
}
