//! `.snapshot`: the state of a partition's producers at an offset (Kafka's `ProducerStateManager`).
//!
//! ```text
//! 0 version i16 = 1    2 crc u32 = CRC-32C of all that follows    6 count i32    10 entries
//! entry: producer id i64, epoch i16, last sequence i32, last offset i64, offset delta i32,
//!        timestamp i64, coordinator epoch i32, first offset of the open transaction i64 or -1
//! ```
//!
//! Numbers are big-endian, and an entry has 46 bytes. Only the last batch of each producer is kept.

use crate::format::compact::{CompactError, Reader};
use crate::sorting::DynSort;
use crate::units::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, u64_of};

const VERSION: i16 = 1;
const CRC_AT: usize = size_of::<i16>();
const COUNT_AT: usize = CRC_AT + size_of::<u32>();
const ENTRIES_AT: usize = COUNT_AT + size_of::<i32>();
/// Size of an entry.
pub const ENTRY_BYTES: usize = 46;

/// The last batch that a producer appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastBatch {
    /// Sequence of its last record.
    pub last_sequence: Sequence,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Its largest timestamp.
    pub timestamp: Timestamp,
}

impl LastBatch {
    /// The sequence of the batch's first record. Sequences wrap to 0 after 2^31 - 1.
    pub fn first_sequence(&self) -> Sequence {
        match self.last_sequence.0.checked_sub(self.offset_delta) {
            Some(first) if first >= 0 => Sequence(first),
            // The sequences have wrapped inside the batch, so -1 stands for `i32::MAX`.
            Some(negative) => Sequence(i32::MAX + (negative + 1)),
            None => Sequence(-1),
        }
    }
}

/// The state of one producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerEntry {
    /// The producer's id.
    pub producer_id: ProducerId,
    /// The producer's newest epoch.
    pub epoch: ProducerEpoch,
    /// The epoch of the coordinator that wrote the producer's last transaction marker, or -1 before
    /// the first marker.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's last batch or marker.
    pub timestamp: Timestamp,
    /// The producer's last batch. A marker that raises the epoch resets it to `None`.
    pub batch: Option<LastBatch>,
    /// The first offset of the producer's open transaction.
    pub transaction: Option<Offset>,
}

/// The reason why bytes are not a valid snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The version is not 1.
    #[error("version {0} of a producer snapshot, where only {VERSION} is known")]
    Version(i16),
    /// The stored CRC-32C does not match the bytes.
    #[error("CRC-32C is {stored:#010x}, the bytes have {computed:#010x}")]
    Crc {
        /// The CRC in the file.
        stored: u32,
        /// The CRC of the bytes.
        computed: u32,
    },
    /// The number of entries is negative, or larger than the number of bytes.
    #[error("{count} producers are announced with {bytes} bytes after the header")]
    Count {
        /// The announced number of entries.
        count: i32,
        /// The number of bytes after the header.
        bytes: u64,
    },
    /// The bytes end inside a field.
    #[error(transparent)]
    Bytes(#[from] CompactError),
}

/// Encodes a snapshot. `entries` must be in the order in which the producers first appeared.
/// `peak_count` is the largest number of producers that the partition has known at one time.
///
/// The entries are written in Kafka's order, so the file is identical to the one that Kafka writes.
pub fn encode(entries: &[ProducerEntry], peak_count: usize) -> Vec<u8> {
    let sorted = in_order(entries, peak_count);
    let mut out = Vec::with_capacity(ENTRIES_AT + entries.len() * ENTRY_BYTES);
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&[0; size_of::<u32>()]);
    let count = i32::try_from(entries.len()).expect("producers are limited far below");
    out.extend_from_slice(&count.to_be_bytes());
    for entry in &sorted {
        put_entry(&mut out, entry);
    }
    let crc = crc32c::crc32c(&out[COUNT_AT..]);
    out[CRC_AT..COUNT_AT].copy_from_slice(&crc.to_be_bytes());
    out
}

/// Returns the entries in the order in which [`encode`] writes them.
///
/// That is the iteration order of a Java `HashMap<Long, _>`: by bucket, and within a bucket by the
/// time of insertion.
pub fn in_order(entries: &[ProducerEntry], peak_count: usize) -> Vec<ProducerEntry> {
    let buckets = java_bucket_count(entries, peak_count);
    let mut sorted = entries.to_vec();
    sorted.dyn_sort_by_key(|entry| bucket(entry.producer_id, buckets));
    sorted
}

fn put_entry(out: &mut Vec<u8>, entry: &ProducerEntry) {
    let no_batch = LastBatch {
        last_sequence: Sequence(-1),
        last_offset: Offset(0),
        offset_delta: 0,
        timestamp: entry.timestamp,
    };
    let batch = entry.batch.unwrap_or(no_batch);
    let last_offset = if entry.batch.is_some() { batch.last_offset.to_wire() } else { -1 };
    out.extend_from_slice(&entry.producer_id.0.to_be_bytes());
    out.extend_from_slice(&entry.epoch.0.to_be_bytes());
    out.extend_from_slice(&batch.last_sequence.0.to_be_bytes());
    out.extend_from_slice(&last_offset.to_be_bytes());
    out.extend_from_slice(&batch.offset_delta.to_be_bytes());
    out.extend_from_slice(&entry.timestamp.0.to_be_bytes());
    out.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
    out.extend_from_slice(&entry.transaction.map_or(-1, Offset::to_wire).to_be_bytes());
}

/// Decodes a snapshot. It reports the same damage as Kafka, and in the same order: the entries are
/// checked before the CRC. Bytes after the announced entries are ignored, but the CRC covers them.
///
/// # Errors
/// [`SnapshotError`].
pub fn decode(bytes: &[u8]) -> Result<Vec<ProducerEntry>, SnapshotError> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16()?;
    if version != VERSION {
        return Err(SnapshotError::Version(version));
    }
    let stored = u32::from_be_bytes(reader.array()?);
    let count = reader.i32()?;
    let left = reader.left();
    let is_count_plausible = usize::try_from(count).is_ok_and(|count| count <= left);
    if !is_count_plausible {
        return Err(SnapshotError::Count { count, bytes: u64_of(left) });
    }

    let mut entries = Vec::new();
    for _ in 0..count {
        entries.push(read_entry(&mut reader)?);
    }

    let computed = crc32c::crc32c(&bytes[COUNT_AT..]);
    if stored != computed {
        return Err(SnapshotError::Crc { stored, computed });
    }
    Ok(entries)
}

/// The size of a snapshot with this many entries.
pub fn file_bytes(entries: usize) -> usize {
    ENTRIES_AT + entries * ENTRY_BYTES
}

fn read_entry(reader: &mut Reader<'_>) -> Result<ProducerEntry, CompactError> {
    let producer_id = ProducerId(reader.i64()?);
    let epoch = ProducerEpoch(reader.i16()?);
    let last_sequence = Sequence(reader.i32()?);
    let last_offset = Offset::from_wire(reader.i64()?);
    let offset_delta = reader.i32()?;
    let timestamp = Timestamp(reader.i64()?);
    let batch = last_offset.map(|last_offset| LastBatch {
        last_sequence,
        last_offset,
        offset_delta,
        timestamp,
    });
    Ok(ProducerEntry {
        producer_id,
        epoch,
        coordinator_epoch: reader.i32()?,
        timestamp,
        batch,
        transaction: Offset::from_wire(reader.i64()?),
    })
}

/// The number of buckets of a Java `HashMap` that holds these producers, and once held
/// `peak_count`. The map starts with 16 buckets, doubles them when it is more than three quarters
/// full, and never shrinks.
fn java_bucket_count(entries: &[ProducerEntry], peak_count: usize) -> usize {
    let key_count = peak_count.max(entries.len());
    let mut buckets = 16_usize;
    while key_count > buckets / 4 * 3 {
        buckets *= 2;
    }
    while buckets < TREE_BUCKETS_MIN && has_crowded_bucket(entries, buckets) {
        buckets *= 2;
    }
    buckets
}

/// A map with at least this many buckets turns a crowded bucket into a tree. A smaller map grows.
const TREE_BUCKETS_MIN: usize = 64;
/// A bucket with more keys is crowded.
const KEYS_PER_BUCKET: usize = 8;

fn has_crowded_bucket(entries: &[ProducerEntry], buckets: usize) -> bool {
    let mut key_counts = [0_usize; TREE_BUCKETS_MIN];
    for entry in entries {
        key_counts[bucket(entry.producer_id, buckets)] += 1;
    }
    key_counts.iter().any(|count| *count > KEYS_PER_BUCKET)
}

fn bucket(id: ProducerId, buckets: usize) -> usize {
    // Java's `Long.hashCode` combines the upper and the lower half of the number.
    let [a, b, c, d, e, f, g, h] = id.0.to_be_bytes();
    let hash = u32::from_be_bytes([a, b, c, d]) ^ u32::from_be_bytes([e, f, g, h]);
    let spread = hash ^ (hash >> 16);
    usize::try_from(spread).expect("32 bits fit") & (buckets - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entry(id: i64) -> ProducerEntry {
        ProducerEntry {
            producer_id: ProducerId(id),
            epoch: ProducerEpoch(3),
            coordinator_epoch: -1,
            timestamp: Timestamp(1_700_000_000_000),
            batch: Some(LastBatch {
                last_sequence: Sequence(9),
                last_offset: Offset(109),
                offset_delta: 9,
                timestamp: Timestamp(1_700_000_000_000),
            }),
            transaction: None,
        }
    }

    #[test]
    fn an_empty_snapshot_has_ten_bytes_and_one_producer_46_more() {
        assert_eq!(encode(&[], 0).len(), 10);
        let one = encode(&[entry(7)], 1);
        assert_eq!(one.len(), 56);
        assert_eq!(decode(&one), Ok(vec![entry(7)]));
        assert_eq!(decode(&encode(&[], 0)), Ok(vec![]));
    }

    #[test]
    fn producers_come_in_the_order_of_a_java_map() {
        // 17 and 1 share a bucket of 16; 65,536 is spread to bucket 1 by its upper half.
        let ids = |ids: &[i64]| {
            let entries: Vec<_> = ids.iter().copied().map(entry).collect();
            let read = decode(&encode(&entries, 0)).expect("just written");
            read.iter().map(|entry| entry.producer_id.0).collect::<Vec<_>>()
        };
        assert_eq!(ids(&[65_536, 17, 2, 1, 16]), [16, 65_536, 17, 1, 2]);
        // With 13 of them there are 32 buckets, and 16 comes behind 15.
        let many: Vec<i64> = (4..17).collect();
        assert_eq!(ids(&many), many);
        // Nine in a bucket make a table of 32, although it is not three quarters full.
        let nine: Vec<i64> = (0..9).map(|number| 16 * number).collect();
        assert_eq!(ids(&nine), [0, 32, 64, 96, 128, 16, 48, 80, 112]);
    }

    #[test]
    fn the_table_stays_as_large_as_it_once_was() {
        let entries = [entry(16), entry(1)];
        let read = |most| decode(&encode(&entries, most)).expect("just written");
        assert_eq!(read(12)[0].producer_id, ProducerId(16));
        assert_eq!(read(13)[0].producer_id, ProducerId(1));
    }

    #[test]
    fn damage_is_named() {
        let good = encode(&[entry(7)], 1);
        let mut bytes = good.clone();
        bytes[1] = 2;
        assert_eq!(decode(&bytes), Err(SnapshotError::Version(2)));
        let mut bytes = good.clone();
        bytes[20] ^= 1;
        assert!(matches!(decode(&bytes), Err(SnapshotError::Crc { .. })));
        let truncated = Err(SnapshotError::Bytes(CompactError::Truncated));
        for length in [0, 1, 5, 9, 55] {
            assert_eq!(decode(&good[..length]), truncated, "{length} bytes");
        }
        let mut bytes = good;
        bytes[9] = 47;
        assert_eq!(decode(&bytes), Err(SnapshotError::Count { count: 47, bytes: 46 }));
        bytes[6] = 0x80;
        assert!(matches!(decode(&bytes), Err(SnapshotError::Count { count: ..0, .. })));
    }

    #[test]
    fn the_first_sequence_may_lie_before_the_wrap() {
        let batch = |last, delta| LastBatch {
            last_sequence: Sequence(last),
            last_offset: Offset(50),
            offset_delta: delta,
            timestamp: Timestamp(0),
        };
        assert_eq!(batch(9, 4).first_sequence(), Sequence(5));
        assert_eq!(batch(1, 4).first_sequence(), Sequence(i32::MAX - 2));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = decode(&bytes);
        }
    }
}
