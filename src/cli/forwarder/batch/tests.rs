use bytes::BytesMut;

use super::*;
use crate::client::AbortedTransaction;
use crate::format::batch::{self, RecordBatch};
use crate::format::record;
use crate::forward::SizeLimits;
use crate::units::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

const SHAPE: Shape<'static> =
    Shape { codec: Codec::Zstd, unpacked_bytes_max: ByteCount(1 << 20), origin: None };
const PRODUCER: Producer =
    Producer { id: ProducerId(77), epoch: ProducerEpoch(0), sequence: Sequence(5) };

/// A record whose key is its offset, and whose time is 1000 more.
fn push(builder: &mut BatchBuilder, offset: u8) {
    let timestamp = Timestamp(1000 + i64::from(offset));
    let headers = &[(&b"empty"[..], None)];
    builder.push(&NewRecord { timestamp, key: Some(&[offset]), value: None, headers });
}

fn stored(mut builder: BatchBuilder, offsets: std::ops::Range<u8>) -> RecordBatch {
    offsets.clone().for_each(|offset| push(&mut builder, offset));
    let mut batch = builder.build();
    batch.assign(Offset(u64::from(offsets.start)), LeaderEpoch(i32::from(offsets.start)));
    batch
}

fn transaction(producer: i64) -> BatchBuilder {
    let builder = BatchBuilder::new(Codec::Lz4).transactional();
    builder.with_producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
}

/// A batch of the offsets 9 to 12, of which compaction has left 10.
fn compacted() -> BytesMut {
    let mut payload = Vec::new();
    let headers = &[(&b"empty"[..], None)];
    let kept = NewRecord { timestamp: Timestamp(1010), key: Some(&[10]), value: None, headers };
    record::encode(&mut payload, 1, 1, &kept);
    let whole = stored(BatchBuilder::new(Codec::None), 9..13);
    batch::encode(&BatchHeader { record_count: 1, ..*whole.header() }, &payload)
}

/// The committed records are 0, 1, 2, 6, 7, 10 and 13. The last has the broker's time.
fn log() -> Fetched {
    let mut appended = stored(BatchBuilder::new(Codec::None), 13..14);
    appended.set_max_timestamp(true, Timestamp(5000));
    let records = [
        stored(BatchBuilder::new(Codec::Gzip), 0..3).as_bytes(),
        stored(transaction(1), 3..5).as_bytes(),
        stored(transaction(1).control(), 5..6).as_bytes(),
        stored(transaction(1), 6..8).as_bytes(),
        stored(transaction(1).control(), 8..9).as_bytes(),
        &compacted(),
        appended.as_bytes(),
    ]
    .concat();
    Fetched {
        topic: "events".into(),
        partition: 0,
        error_code: 0,
        high_watermark: 14,
        last_stable: 14,
        log_start: 0,
        aborted: vec![AbortedTransaction { producer_id: 1, first_offset: 3 }],
        records: records.into(),
    }
}

fn selection(from: i64, records: i32) -> Selection {
    let limits = SizeLimits { plain_bytes: 1 << 20, sent_bytes: 1 << 20, records };
    Selection { producer: PRODUCER, from: Place::at(from), planned_end: None, limits }
}

fn merge(log: &Fetched, selection: Selection, shape: Shape<'_>) -> Result<Batch, Unreadable> {
    let mut merger = Merger::new(selection, shape);
    merger.take(log)?;
    Ok(merger.finish())
}

fn visit<T>(batch: &Batch, look: impl Fn(RecordView<'_>) -> T) -> Vec<T> {
    let header = BatchHeader::decode(&batch.bytes).expect("it has a header");
    let (header, payload) =
        stored::unpack(&header, &batch.bytes, SHAPE.unpacked_bytes_max).expect("it is valid");
    RecordsIter::new(&header, &payload).map(|record| look(record.expect("it is valid"))).collect()
}

#[test]
fn committed_records_become_one_plain_batch_without_gaps() {
    let batch = merge(&log(), selection(1, 100), SHAPE).expect("all is readable");
    let seen = visit(&batch, |record| {
        assert_eq!((record.value, record.headers.collect()), (None, vec![(&b"empty"[..], None)]));
        (record.offset_delta, record.key.expect("it has one")[0], record.timestamp.0)
    });
    let wanted =
        [(0, 1, 1001), (1, 2, 1002), (2, 6, 1006), (3, 7, 1007), (4, 10, 1010), (5, 13, 5000)];
    assert_eq!(seen, wanted);

    let header = BatchHeader::decode(&batch.bytes).expect("it has a header");
    assert_eq!(header.attributes, Codec::Zstd.attribute());
    assert_eq!((header.producer_id, header.base_sequence), (PRODUCER.id, PRODUCER.sequence));
    assert_eq!(batch.contents.after_first, Place { offset: 2, leader_epoch: 0 });
    assert_eq!(batch.contents.end, Place { offset: 14, leader_epoch: 13 });
}

#[test]
fn a_planned_batch_is_read_again_as_it_was_whatever_the_limits_are() {
    for from in 0..14 {
        for records in 1..8 {
            let first = merge(&log(), selection(from, records), SHAPE).expect("all is readable");
            let planned_end = Some(first.contents.end.offset);
            let again = Selection { planned_end, ..selection(from, 1) };
            let again = merge(&log(), again, SHAPE).expect("all is readable");
            assert_eq!((again.contents, again.bytes), (first.contents, first.bytes));
        }
    }
}

#[test]
fn other_records_at_the_same_offsets_have_another_checksum() {
    let checksum = |codec| {
        let records = stored(BatchBuilder::new(codec), 0..3).freeze();
        let batch = merge(&Fetched { records, ..log() }, selection(0, 9), SHAPE);
        batch.expect("it is readable").contents.checksum
    };
    assert_ne!(checksum(Codec::None), checksum(Codec::Gzip));
}

#[test]
fn a_range_without_committed_records_has_only_an_end() {
    let aborted = Selection { planned_end: Some(6), ..selection(3, 9) };
    let contents = merge(&log(), aborted, SHAPE).expect("all is readable").contents;
    assert_eq!((contents.records, contents.end), (0, Place { offset: 6, leader_epoch: 5 }));
}

#[test]
fn the_origin_header_follows_the_records_own() {
    let at = &TopicPartition::new("events", 4);
    let origin = Some(Origin { name: "from", client_id: "edge-1", at });
    let batch = merge(&log(), selection(8, 1), Shape { origin, ..SHAPE }).expect("all is readable");
    let last = visit(&batch, |record| {
        let (name, value) = record.headers.last().expect("it has headers");
        (record.headers.len(), name.to_vec(), value.map(<[u8]>::to_vec))
    });
    assert_eq!(last, [(2, b"from".to_vec(), Some(b"edge-1/4/10/5461b6773a1679c6".to_vec()))]);
}

/// A log with one batch of these records.
fn log_of(codec: Codec, records: &[NewRecord<'_>]) -> Fetched {
    let mut builder = BatchBuilder::new(codec);
    records.iter().for_each(|record| builder.push(record));
    Fetched { records: builder.build().freeze(), aborted: Vec::new(), ..log() }
}

#[test]
fn records_at_one_offset_have_the_same_origin_only_if_they_are_the_same() {
    let at = &TopicPartition::new("events", 0);
    let shape = Shape { origin: Some(Origin { name: "from", client_id: "edge", at }), ..SHAPE };
    let origin = |codec, record| {
        let batch = merge(&log_of(codec, &[record]), selection(0, 1), shape).expect("readable");
        visit(&batch, |record| record.headers.last()?.1.map(<[u8]>::to_vec))
    };
    let first = NewRecord::value(Timestamp(1), b"ab");
    assert_eq!(origin(Codec::None, first), origin(Codec::Lz4, first));
    let others = [
        first,
        NewRecord { timestamp: Timestamp(2), ..first },
        NewRecord { key: Some(b""), ..first },
        NewRecord { key: Some(b"a"), value: Some(b"b"), ..first },
        NewRecord { headers: &[(b"unit", None)], ..first },
    ];
    let origins = others.map(|record| origin(Codec::None, record));
    assert_eq!(std::collections::BTreeSet::from(origins).len(), others.len());
}

#[test]
fn a_batch_has_the_wanted_codec_unless_it_is_smaller_without_or_only_fits_in_its_producers() {
    let codec_of = |stored, values: &[&[u8]]| {
        let records =
            Vec::from_iter(values.iter().map(|value| NewRecord::value(Timestamp(1), value)));
        let shape = Shape { codec: Codec::Gzip, ..SHAPE };
        let batch = merge(&log_of(stored, &records), selection(0, 9), shape).expect("readable");
        BatchHeader::decode(&batch.bytes).and_then(|header| header.codec()).expect("it is valid")
    };
    let noise = (0_u32..10_000).map(|seed| crc32c::crc32c(format!("{seed:x}{seed}").as_bytes()));
    let noise = Vec::from_iter(noise.flat_map(|word| word.wrapping_mul(word).to_be_bytes()));
    // gzip finds no repetition that is over 32 kB away.
    let repeated = noise.repeat(4);
    assert_eq!(codec_of(Codec::Zstd, &[&[0; 500]]), Codec::Gzip);
    assert_eq!(codec_of(Codec::Zstd, &[b"21.5"]), Codec::None);
    assert_eq!(codec_of(Codec::Zstd, &[&repeated]), Codec::Zstd);
    assert_ne!(codec_of(Codec::Zstd, &[&repeated, b"21.5"]), Codec::Zstd);
}

#[test]
fn a_damaged_batch_ends_the_batch_before_it_and_then_stops_the_partition() {
    let mut records = log().records.to_vec();
    *records.last_mut().expect("there are records") ^= 1;
    let damaged = Fetched { records: records.into(), ..log() };
    let before = merge(&damaged, selection(0, 100), SHAPE).expect("the first is readable");
    assert_eq!((before.contents.records, before.contents.end.offset), (6, 13));
    let refused = merge(&damaged, selection(13, 100), SHAPE).err();
    assert_eq!(refused.map(|unreadable| unreadable.last_offset), Some(13));
}
