//! Decides which records of a batch compaction keeps, and rebuilds the batch from them
//! (`Cleaner#cleanInto`, `MemoryRecords#filterTo`).
//!
//! Tombstones and transaction markers are removed in two stages, so that consumers have time to see
//! them. One round gives the batch a *delete horizon*, a time that takes the place of its base
//! timestamp. A round that begins after that time removes them.

use bytes::BytesMut;

use super::map::OffsetMap;
use super::transactions::{CleanedTransactions, MarkerStatus};
use crate::format::batch::{self, BatchError, BatchHeader, Codec};
use crate::format::codec::{self, CodecError, Levels};
use crate::format::legacy;
use crate::format::record::{self, NewRecord, RecordError, RecordView, RecordsIter};
use crate::format::stored::{self, UnpackError};
use crate::log::producers::{Ended, Producers};
use crate::units::{ByteCount, Offset, ProducerEpoch, ProducerId, Timestamp, u64_of};

/// The damage that keeps a batch from being cleaned.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FilterError {
    /// The batch's header or checksum is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The compression codec has failed on the batch's records.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The batch's records cannot be decompressed, or converted from an old format.
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The batch's offsets are negative, out of order or outside its segment.
    #[error("the batch has offsets that no batch on disk can have")]
    Offsets,
    /// The batch extends beyond the end of its segment.
    #[error("the batch is longer than the rest of its segment")]
    Torn,
}

/// The part of a batch that compaction keeps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kept {
    /// The batch is kept unchanged.
    Whole,
    /// These bytes replace the batch.
    Rewritten(BytesMut),
    /// The batch is removed.
    Nothing,
}

/// Finds each producer's last batch. The header of that batch is kept while the log knows the
/// producer, because the producer could otherwise send an old sequence number again.
pub trait LastOfProducers {
    /// Returns the producer's latest state, or `None` if the log does not know the producer.
    fn last_write(&self, producer_id: ProducerId) -> Option<LastWrite>;
}

/// The latest state of a producer in a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastWrite {
    /// The last offset of the producer's last data batch, if it has one.
    pub data_offset: Option<Offset>,
    /// The producer's current epoch.
    pub epoch: ProducerEpoch,
}

impl LastOfProducers for Producers {
    fn last_write(&self, producer_id: ProducerId) -> Option<LastWrite> {
        let (data_offset, epoch) = self.last_data(producer_id)?;
        Some(LastWrite { data_offset, epoch })
    }
}

/// Filters the batches of a log, in offset order, during the second pass of a round.
pub struct Filter<'a> {
    /// The offset of each key's newest record.
    pub map: &'a OffsetMap,
    /// The producers that the log knows.
    pub producers: &'a dyn LastOfProducers,
    /// The first offset that this round may not clean.
    pub upper: Offset,
    /// The time from which new delete horizons count, and with which old ones are compared.
    pub now: Timestamp,
    /// The time for which removable tombstones and markers are kept (`delete.retention.ms`).
    pub delete_retention_ms: u64,
    /// The limit on the decompressed records of one batch.
    pub unpacked_max: ByteCount,
    /// The transactions at this point of the pass.
    pub transactions: CleanedTransactions,
    /// The aborted transactions whose markers are kept, for the cleaned `.txnindex`.
    pub aborted: Vec<Ended>,
    /// The counts of all batches so far.
    pub counts: FilterCounts,
}

/// Counts the records that a filter has examined and kept.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct FilterCounts {
    /// The bytes of the examined records, after decompression.
    pub unpacked: u64,
    /// The number of records that were examined.
    pub records: u64,
    /// The number of records that were kept.
    pub kept: u64,
    /// The number of records that were removed because a compacted log needs keys.
    pub keyless: u64,
}

impl FilterCounts {
    /// Adds the counts of another part of the pass.
    pub fn add(&mut self, other: FilterCounts) {
        self.unpacked += other.unpacked;
        self.records += other.records;
        self.kept += other.kept;
        self.keyless += other.keyless;
    }
}

/// The decisions that apply to a batch as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct BatchDecision {
    /// Whether the batch belongs to an aborted transaction, or is a marker that is not needed.
    is_discardable: bool,
    /// Whether all of the batch's records are removed in this round.
    loses_records: bool,
    /// Whether the header is kept even if no record is.
    keeps_header: bool,
}

impl Filter<'_> {
    /// Filters the next batch of the pass. `bytes` is the whole batch as it is stored.
    ///
    /// # Errors
    /// [`FilterError`].
    pub fn filter_batch(
        &mut self,
        stored_header: &BatchHeader,
        bytes: &[u8],
    ) -> Result<Kept, FilterError> {
        let codec = stored_header.codec()?;
        let (header, payload) = stored::unpack(stored_header, bytes, self.unpacked_max)?;
        self.counts.unpacked += u64_of(payload.len());
        let decision = self.decide_batch(&header, &payload)?;

        let mut kept = Vec::new();
        let mut record_count = 0;
        let mut has_tombstones = false;
        for record in RecordsIter::new(&header, &payload) {
            let record = record?;
            record_count += 1;
            if !decision.loses_records && self.keeps_record(&header, &record)? {
                has_tombstones |= !header.is_control() && record.value.is_none();
                kept.push(record);
            }
        }
        self.counts.records += u64_of(record_count);
        self.counts.kept += u64_of(kept.len());

        if kept.is_empty() {
            if !decision.keeps_header {
                return Ok(Kept::Nothing);
            }
            if record_count == 0 {
                // An earlier round has emptied the batch.
                return Ok(Kept::Whole);
            }
            return Ok(Kept::Rewritten(empty_batch(&header)));
        }

        let is_discardable_marker = header.is_control() && decision.is_discardable;
        let needs_horizon =
            !header.has_delete_horizon() && (has_tombstones || is_discardable_marker);
        let new_horizon = needs_horizon.then(|| self.new_horizon());
        if legacy::is_at(bytes) {
            // Like Kafka, always convert to a batch of format 2 that spans just the kept records.
            let header = rebase(&header, &mut kept);
            return Ok(Kept::Rewritten(rewrite(&header, codec, &kept, new_horizon)?));
        }
        if kept.len() == record_count && !needs_horizon {
            return Ok(Kept::Whole);
        }
        let horizon = new_horizon.or(delete_horizon(&header));
        Ok(Kept::Rewritten(rewrite(&header, codec, &kept, horizon)?))
    }

    fn new_horizon(&self) -> Timestamp {
        let retention_ms = i64::try_from(self.delete_retention_ms).unwrap_or(i64::MAX);
        Timestamp(self.now.0.saturating_add(retention_ms))
    }

    fn is_past_horizon(&self, header: &BatchHeader) -> bool {
        delete_horizon(header).is_some_and(|horizon| horizon <= self.now)
    }

    fn decide_batch(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
    ) -> Result<BatchDecision, FilterError> {
        let last_offset = header.last_offset().ok_or(FilterError::Offsets)?;
        let is_discardable = if header.is_control() {
            let status = self.transactions.on_control_batch(header, payload, last_offset)?;
            if let MarkerStatus::NeededWithIndexEntry(transaction) = status {
                self.aborted.push(transaction);
            }
            status == MarkerStatus::Discardable
        } else {
            let is_transactional = header.is_transactional();
            self.transactions.on_data_batch(header.producer_id, last_offset, is_transactional)
        };

        // Aborted records are removed at once, but a marker waits for its delete horizon.
        let may_remove_now = !header.is_control() || self.is_past_horizon(header);
        let loses_records = is_discardable && may_remove_now;

        let is_last_of_round = last_offset + 1 == self.upper;
        let keeps_header = self.is_last_of_producer(header, last_offset) || is_last_of_round;
        Ok(BatchDecision { is_discardable, loses_records, keeps_header })
    }

    fn is_last_of_producer(&self, header: &BatchHeader, last_offset: Offset) -> bool {
        if header.producer_id <= ProducerId::NONE {
            return false;
        }
        let Some(last_write) = self.producers.last_write(header.producer_id) else { return false };
        match last_write.data_offset {
            Some(data_offset) => data_offset == last_offset,
            // Without a data batch, only a marker preserves the producer's epoch.
            None => header.is_control() && last_write.epoch == header.producer_epoch,
        }
    }

    /// Decides on one record of a batch that is not removed as a whole.
    fn keeps_record(
        &mut self,
        header: &BatchHeader,
        record: &RecordView<'_>,
    ) -> Result<bool, FilterError> {
        if header.is_control() {
            return Ok(true);
        }
        let base = header.base().ok_or(FilterError::Offsets)?;
        let delta = u64::try_from(record.offset_delta).map_err(|_| FilterError::Offsets)?;
        let offset = base + delta;
        let is_beyond_map = self.map.latest().is_none_or(|latest| offset > latest);
        if is_beyond_map {
            return Ok(true);
        }

        let Some(key) = record.key else {
            self.counts.keyless += 1;
            return Ok(false);
        };
        let is_newest = self.map.get(key).is_none_or(|newest| offset >= newest);
        let is_expired_tombstone = record.value.is_none() && self.is_past_horizon(header);
        Ok(is_newest && !is_expired_tombstone)
    }
}

fn delete_horizon(header: &BatchHeader) -> Option<Timestamp> {
    header.has_delete_horizon().then_some(header.base_timestamp)
}

/// Makes the offset deltas of the records count from the first of them. Returns the header of a
/// batch that spans just these records.
fn rebase(header: &BatchHeader, records: &mut [RecordView<'_>]) -> BatchHeader {
    let first_delta = records.first().map_or(0, |first| first.offset_delta);
    for record in records.iter_mut() {
        record.offset_delta -= first_delta;
    }
    let base_offset = header.base_offset + i64::from(first_delta);
    let last_offset_delta = records.last().map_or(0, |last| last.offset_delta);
    BatchHeader { base_offset, last_offset_delta, ..*header }
}

/// Encodes a batch without records. Its header preserves the producer's last sequence number, or
/// the last offset of the round.
fn empty_batch(header: &BatchHeader) -> BytesMut {
    let kept_flags = batch::LOG_APPEND_TIME | batch::TRANSACTIONAL | batch::CONTROL;
    let header = BatchHeader {
        attributes: header.attributes & kept_flags,
        base_timestamp: Timestamp::NONE,
        record_count: 0,
        ..*header
    };
    batch::encode(&header, &[])
}

/// Rebuilds a batch with only these records. Their timestamp deltas count from the delete horizon
/// if there is one, and otherwise from the first record.
fn rewrite(
    header: &BatchHeader,
    codec: Codec,
    records: &[RecordView<'_>],
    horizon: Option<Timestamp>,
) -> Result<BytesMut, FilterError> {
    let first_timestamp = records.first().map_or(Timestamp::NONE, |record| record.timestamp);
    let base_timestamp = horizon.unwrap_or(first_timestamp);

    let mut payload = Vec::new();
    let mut max_timestamp = Timestamp::NONE;
    for record in records {
        let headers: Vec<_> = record.headers.collect();
        let copy = NewRecord {
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
            headers: &headers,
        };
        max_timestamp = max_timestamp.max(record.timestamp);
        let timestamp_delta = record.timestamp.0.wrapping_sub(base_timestamp.0);
        record::encode(&mut payload, record.offset_delta, timestamp_delta, &copy);
    }
    if header.is_log_append_time() {
        max_timestamp = header.max_timestamp;
    }

    let horizon_flag = if horizon.is_some() { batch::DELETE_HORIZON } else { 0 };
    let header = BatchHeader {
        attributes: (header.attributes & !batch::DELETE_HORIZON) | horizon_flag,
        base_timestamp,
        max_timestamp,
        record_count: i32::try_from(records.len()).expect("as many as there were at most"),
        ..*header
    };
    let compressed = codec::compress(codec, Levels::default(), &payload)?;
    Ok(batch::encode(&header, &compressed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::HEADER_BYTES;
    use crate::format::batch::RecordBatch;
    use crate::format::record::BatchBuilder;
    use crate::units::{LeaderEpoch, Sequence};

    struct Nobody;

    impl LastOfProducers for Nobody {
        fn last_write(&self, _: ProducerId) -> Option<LastWrite> {
            None
        }
    }

    struct Last(Offset);

    impl LastOfProducers for Last {
        fn last_write(&self, _: ProducerId) -> Option<LastWrite> {
            Some(LastWrite { data_offset: Some(self.0), epoch: ProducerEpoch(0) })
        }
    }

    fn map(newest: &[(&[u8], u64)], latest: u64) -> OffsetMap {
        let mut map = OffsetMap::new(ByteCount(1 << 12), 900, (1, 2));
        for (key, offset) in newest {
            assert!(map.put(key, Offset(*offset)));
        }
        map.advance(Offset(latest));
        map
    }

    fn filter<'a>(map: &'a OffsetMap, producers: &'a dyn LastOfProducers) -> Filter<'a> {
        Filter {
            map,
            producers,
            upper: Offset(1_000),
            now: Timestamp(50_000),
            delete_retention_ms: 1_000,
            unpacked_max: ByteCount(1 << 20),
            transactions: CleanedTransactions::default(),
            aborted: Vec::new(),
            counts: FilterCounts::default(),
        }
    }

    fn batch(base: u64, codec: Codec, records: &[(&[u8], Option<&[u8]>)]) -> RecordBatch {
        let mut builder =
            BatchBuilder::new(codec).with_producer(ProducerId(5), ProducerEpoch(0), Sequence(3));
        for (at, (key, value)) in (0_i64..).zip(records) {
            builder.push(&NewRecord {
                timestamp: Timestamp(1_000 + at),
                key: Some(key),
                value: *value,
                headers: &[(b"h", None)],
            });
        }
        let mut batch = builder.build();
        batch.assign(Offset(base), LeaderEpoch(4));
        batch
    }

    fn read(bytes: &BytesMut) -> (BatchHeader, Vec<(i32, i64)>) {
        let batch = RecordBatch::decode(bytes.clone()).expect("a batch");
        let header = *batch.header();
        let codec = header.codec().expect("a codec");
        let payload =
            codec::decompress(codec, batch.payload(), ByteCount(1 << 20)).expect("records");
        let records = RecordsIter::new(&header, &payload).map(|record| {
            let record = record.expect("a record");
            (record.offset_delta, record.timestamp.0)
        });
        (header, records.collect())
    }

    #[test]
    fn the_newest_of_each_key_stays_where_it_was() {
        let map = map(&[(b"a", 12), (b"b", 11)], 20);
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let records: [(&[u8], _); 3] =
                [(b"a", Some(&b"1"[..])), (b"b", Some(b"2")), (b"a", Some(b"3"))];
            let batch = batch(10, codec, &records);
            let kept = filter(&map, &Nobody).filter_batch(batch.header(), batch.as_bytes());
            let Kept::Rewritten(bytes) = kept.expect("whole") else { panic!("one record goes") };
            let (header, records) = read(&bytes);
            assert_eq!(records, [(1, 1_001), (2, 1_002)]);
            assert_eq!((header.base_offset, header.last_offset_delta), (10, 2));
            assert_eq!((header.base_sequence, header.leader_epoch), (Sequence(3), LeaderEpoch(4)));
            assert_eq!(header.codec(), Ok(codec));
            assert_eq!(header.base_timestamp, Timestamp(1_001));
        }
    }

    #[test]
    fn what_the_map_has_not_seen_stays_whole() {
        let map = map(&[(b"a", 3)], 9);
        let batch = batch(10, Codec::None, &[(b"a", Some(b"1"))]);
        let kept = filter(&map, &Nobody).filter_batch(batch.header(), batch.as_bytes());
        assert_eq!(kept, Ok(Kept::Whole));
    }

    #[test]
    fn a_tombstone_gets_a_horizon_and_goes_behind_it() {
        let map = map(&[(b"a", 10)], 20);
        let batch = batch(10, Codec::None, &[(b"a", None)]);
        let mut filter = filter(&map, &Nobody);
        let kept = filter.filter_batch(batch.header(), batch.as_bytes()).expect("whole");
        let Kept::Rewritten(bytes) = kept else { panic!("it gets a horizon") };
        let (header, records) = read(&bytes);
        assert!(header.has_delete_horizon());
        assert_eq!(header.base_timestamp, Timestamp(51_000));
        assert_eq!(records, [(0, 1_000)], "times read as before");
        assert_eq!(
            filter.filter_batch(&header, &bytes),
            Ok(Kept::Whole),
            "a horizon is given once"
        );
        filter.now = Timestamp(51_000);
        assert_eq!(filter.filter_batch(&header, &bytes), Ok(Kept::Nothing));
    }

    #[test]
    fn the_last_batch_of_a_producer_and_of_the_round_leaves_its_header() {
        let map = map(&[(b"a", 15)], 20);
        let batch = batch(10, Codec::Gzip, &[(b"a", Some(b"1"))]);
        let header = batch.header();
        let bytes = batch.as_bytes();
        assert_eq!(filter(&map, &Nobody).filter_batch(header, bytes), Ok(Kept::Nothing));
        let kept = filter(&map, &Last(Offset(10))).filter_batch(header, bytes);
        let Ok(Kept::Rewritten(emptied)) = kept else { panic!("its header stays") };
        assert_eq!(emptied.len(), HEADER_BYTES);
        let (left, records) = read(&emptied);
        assert_eq!((left.record_count, left.base_offset, records.len()), (0, 10, 0));
        assert_eq!((left.base_timestamp, left.max_timestamp), (Timestamp(-1), Timestamp(1_000)));
        let again = filter(&map, &Last(Offset(10))).filter_batch(&left, &emptied);
        assert_eq!(again, Ok(Kept::Whole));
        let mut last = filter(&map, &Nobody);
        last.upper = Offset(11);
        assert!(matches!(last.filter_batch(header, bytes), Ok(Kept::Rewritten(_))));
    }
}
