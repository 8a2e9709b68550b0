//! Batches of one record, read back: where they begin, how long they are, what their headers hold.

use std::fmt::Display;

use bytes::Buf;
use uringlog::format::batch::HEADER_BYTES;
use uringlog::{BatchBuilder, Codec, NewRecord, RecordBatch, Timestamp};

use super::SETTINGS;
use crate::cell::Context;
use crate::engines::reach::Reach;
use crate::engines::stored::{self, StoredBatch};
use crate::engines::{batches, files};
use crate::failure::ExperimentError;
use crate::measure::{u64_of, usize_of};
use crate::record::{Better, Recorder, Table, Unit, unit};

const KAFKA: &str = "a segment that Kafka 2.2 wrote";
const CRC: Unit = Unit { name: "CRC-32C", better: Better::Exact };
/// Setting one of these asks for other records than [`VALUES`].
const OF_THE_LAYOUT: &[&str] = &["value_sizes", "key_size", "headers", "header_size"];
/// Values and times of four batches whose sizes and checksums in Kafka are known.
const VALUES: [(&[u8], i64); 4] = [
    (b"hello1", 1_573_196_383_092),
    (b"hello5", 1_573_197_544_156),
    (b"a", 1_573_197_561_451),
    (b"d", 1_573_197_562_538),
];
const CRCS: [u64; 4] = [1_103_641_000, 4_128_348_420, 978_536_071, 4_154_198_374];

/// Fields of a header that `kafka-dump-log` has no column for: byte and length.
const FIELDS: [(&str, usize, usize); 13] = [
    ("base offset", 0, 8),
    ("length of what follows", 8, 4),
    ("leader epoch", 12, 4),
    ("magic", 16, 1),
    ("CRC-32C of what follows", 17, 4),
    ("attributes", 21, 2),
    ("last offset delta", 23, 4),
    ("base timestamp", 27, 8),
    ("max timestamp", 35, 8),
    ("producer id", 43, 8),
    ("producer epoch", 51, 2),
    ("base sequence", 53, 4),
    ("record count", 57, 4),
];

/// Appends them, reads them back, shows them as Kafka's tool does.
pub async fn run(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let is_known = !context.parameters.is_any_set(OF_THE_LAYOUT);
    let sink = reach.topic("layout", 1, SETTINGS).await?;
    let sent = if is_known { known() } else { as_set(context) };
    for batch in sent {
        sink.append(0, batch).await?;
    }
    let stored = stored::batches(&sink.directory(0))?;
    let list = |of: &dyn Fn(&StoredBatch) -> u64| stored.iter().map(of).collect::<Vec<u64>>();
    let positions = list(&|batch| batch.position);
    let lengths = list(&StoredBatch::bytes);
    let crcs = list(&|batch| u64::from(batch.header.crc));
    let overhead = overhead(&stored)?;
    if is_known {
        recorder.expect("positions", positions.clone(), vec![0, 74, 148, 217], KAFKA);
        recorder.expect("batch_bytes", lengths.clone(), vec![74, 74, 69, 69], KAFKA);
        recorder.expect("overhead_bytes", overhead.clone(), vec![68; 4], KAFKA);
        recorder.expect("crcs", crcs.clone(), CRCS.to_vec(), KAFKA);
    }
    let segments = files::segments(&sink.directory(0))?;
    let log = segments.iter().filter_map(|segment| segment.log).map(|size| size.bytes).sum::<u64>();
    recorder.figure("positions", positions, unit::POSITION);
    recorder.figure("batch_bytes", lengths, unit::BYTES);
    recorder.figure("base_offsets", list(&StoredBatch::base_offset), unit::OFFSET);
    recorder.figure("overhead_bytes", overhead, unit::BYTES);
    recorder.figure("crcs", crcs, CRC);
    recorder.figure("log_bytes", log, unit::BYTES);
    tables(&stored, recorder)?;
    recorder.note(
        "A batch of one record without key and headers takes 68 bytes beside a short value: 61 of \
         the header and 7 of the record. Values of more than 57 bytes need longer lengths.",
    );
    Ok(())
}

fn known() -> Vec<RecordBatch> {
    VALUES.map(|(value, at)| batches::uniform(&[value], Timestamp(at))).into()
}

/// A batch of one record for each of `value_sizes`.
fn as_set(context: &Context) -> Vec<RecordBatch> {
    let parameters = &context.parameters;
    let bytes = |length: usize| batches::bytes(length, context.seed);
    let [key, header] = ["key_size", "header_size"].map(|name| bytes(parameters.length(name)));
    let key = (!key.is_empty()).then_some(key.as_slice());
    let headers = vec![(&b"h"[..], Some(header.as_slice())); parameters.length("headers")];
    // The same in every run, and so are the checksums.
    let timestamp = Timestamp(VALUES[0].1);
    let lone = |size: u64| {
        let value = bytes(usize_of(size));
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(&NewRecord { timestamp, key, value: Some(&value), headers: &headers });
        batch.build()
    };
    parameters.numbers("value_sizes").into_iter().map(lone).collect()
}

/// Counts the bytes of each batch that belong to no key, value or header.
fn overhead(stored: &[StoredBatch]) -> Result<Vec<u64>, ExperimentError> {
    let length = |bytes: Option<&[u8]>| u64_of(bytes.map_or(0, <[u8]>::len));
    let mut overhead = Vec::new();
    for batch in stored {
        let mut held = 0;
        batch.each_record(|record| {
            let headers = record.headers.map(|(key, value)| u64_of(key.len()) + length(value));
            held += length(record.key) + length(record.value) + headers.sum::<u64>();
        })?;
        overhead.push(batch.bytes() - held);
    }
    Ok(overhead)
}

fn tables(stored: &[StoredBatch], recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let columns = [
        "baseOffset",
        "lastOffset",
        "count",
        "baseSequence",
        "producerId",
        "partitionLeaderEpoch",
        "isTransactional",
        "isControl",
        "position",
        "CreateTime",
        "size",
        "magic",
        "compresscodec",
        "crc",
        "isvalid",
    ];
    let mut table = Table::new("The batches, as Kafka's tool shows them", &columns);
    for batch in stored {
        let header = &batch.header;
        let last = header.base_offset + i64::from(header.last_offset_delta);
        let transactional = header.is_transactional();
        let control = header.is_control();
        let magic = batch.as_bytes()[16];
        let codec = batch.codec()?;
        let cells: [&dyn Display; 15] = [
            &header.base_offset,
            &last,
            &header.record_count,
            &header.base_sequence,
            &header.producer_id,
            &header.leader_epoch,
            &transactional,
            &control,
            &batch.position,
            &header.max_timestamp.0,
            &header.size.0,
            &magic,
            &codec,
            &header.crc,
            // It would not have been read back otherwise.
            &true,
        ];
        table.row(cells.iter().map(ToString::to_string).collect());
    }
    recorder.table(table);
    let Some(first) = stored.first() else { return Ok(()) };
    let title = "Where the bytes of the first batch are";
    let mut table = Table::new(title, &["byte", "bytes", "field", "value"]);
    for (name, at, length) in FIELDS {
        let bytes = &first.as_bytes()[at..at + length];
        let value = if name.starts_with("CRC") { unsigned(bytes) } else { signed(bytes) };
        table.row(vec![at.to_string(), length.to_string(), name.to_owned(), value]);
    }
    let records = (first.as_bytes().len() - HEADER_BYTES).to_string();
    table.row(vec![HEADER_BYTES.to_string(), records, "records".to_owned(), String::new()]);
    recorder.table(table);
    Ok(())
}

fn signed(mut bytes: &[u8]) -> String {
    bytes.get_int(bytes.len()).to_string()
}

fn unsigned(mut bytes: &[u8]) -> String {
    bytes.get_uint(bytes.len()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_known_batches_have_kafkas_checksums() {
        let crcs: Vec<u64> = known().iter().map(|batch| u64::from(batch.header().crc)).collect();
        assert_eq!(crcs, CRCS);
    }

    #[test]
    fn fields_are_read_as_numbers_and_fill_the_header() {
        assert_eq!((signed(&[255, 254]), signed(&[1, 0])), ("-2".to_owned(), "256".to_owned()));
        assert_eq!(unsigned(&[255, 254]), "65534");
        let ends = FIELDS.iter().map(|(_, at, length)| at + length);
        let starts = FIELDS.iter().map(|(_, at, _)| *at).skip(1).chain([HEADER_BYTES]);
        assert!(ends.eq(starts));
    }
}
