//! The validator of what producers send, the follower's choice of what leaders send, and the reader
//! of what old logs hold.

use std::io::Write;
use std::path::Path;

use bytes::BytesMut;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use uringlog::format::batch::{self, BatchHeader};
use uringlog::format::codec::{CodecError, decompress};
use uringlog::format::stored;
use uringlog::log::appends::validate::validate;
use uringlog::log::{CleanupPolicy, LogSpec, PartitionLog, TimestampType};
use uringlog::replica::follower::{Ends, select};
use uringlog::units::{LeaderEpoch, Offset, TopicId};
use uringlog::{BatchBuilder, ByteCount, Codec, Durability, LogConfig, RecordBatch, RecordsIter};

use super::mutate;
use super::records::{self, CODECS, THEN};
use super::runner::{Case, PARSER_HEAP, Target};
use crate::counting;

/// `uringlog.decompressed.bytes.max` here.
const UNPACKED_MAX: ByteCount = ByteCount(64 << 10);
/// A few copies of that, and the tables of a codec.
const CODEC_HEAP: u64 = 1 << 20;
const BOMB_BYTES: usize = 4 << 20;

#[test]
fn plain_batches() {
    let _alone = counting::alone();
    let target =
        Target { name: "plain_batches", slice: 20_000, long: 15_000_000, heap: PARSER_HEAP };
    target.run(|case| produce(case, Codec::None, None));
}

#[test]
fn packed_batches() {
    let _alone = counting::alone();
    Target { name: "packed_batches", slice: 10_000, long: 2_000_000, heap: CODEC_HEAP }.run(
        |case| {
            let codec = case.dice.pick(&CODECS[1..]);
            let stored_as = case.dice.one_in(10).then(|| case.dice.pick(&CODECS));
            produce(case, codec, stored_as);
        },
    );
}

#[test]
fn an_lz4_block_beyond_the_limit_is_not_unpacked() {
    let _alone = counting::alone();
    let info = FrameInfo::new().block_size(BlockSize::Max4MB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(&vec![0; BOMB_BYTES]).expect("it is memory");
    let bomb = encoder.finish().expect("it is memory");
    let (refusal, grown) = counting::growth(|| decompress(Codec::Lz4, &bomb, UNPACKED_MAX).err());
    assert_eq!(refusal, Some(CodecError::TooLarge { limit: UNPACKED_MAX }));
    assert!(grown <= UNPACKED_MAX.0 + PARSER_HEAP, "{grown}");
}

#[test]
fn old_messages() {
    let _alone = counting::alone();
    Target { name: "old_messages", slice: 10_000, long: 3_000_000, heap: CODEC_HEAP }.run(|case| {
        let magic = case.dice.pick(&[0, 1]);
        let codec = case.dice.pick(&CODECS[..4]);
        let inner = (0..4).flat_map(|at| records::message(magic, Codec::None, at, b"value"));
        let inner = Vec::from_iter(inner);
        let valid =
            records::message(magic, codec, 3, &records::pack(&mut case.dice, codec, &inner));
        let read = |bytes: &[u8]| {
            let taken = stored::take(&mut BytesMut::from(bytes), UNPACKED_MAX);
            taken.inspect(|batch| assert!(bytes[16] == 2 || is_readable(batch))).is_ok()
        };
        case.mutants(&valid, records::spoil, read);
        for _ in 0..10 {
            let mut inner = inner.clone();
            records::spoil_log(&mut case.dice, &mut inner);
            let packed = records::pack(&mut case.dice, codec, &inner);
            let offset = if case.dice.one_in(2) { 3 } else { case.dice.edge(8) };
            let outer = records::message(magic, codec, offset, &packed);
            case.execute(&outer, |_| read(&outer));
        }
    });
}

/// What the follower takes of a response, its log takes too.
#[test]
fn fetched_batches() {
    let _alone = counting::alone();
    let target =
        Target { name: "fetched_batches", slice: 10_000, long: 5_000_000, heap: PARSER_HEAP };
    target.run(|case| {
        let mut valid = Vec::new();
        let mut next = Offset(0);
        for epoch in 0..3 {
            let mut batch = records::filled(&mut case.dice, BatchBuilder::new(Codec::None));
            batch.assign(next, LeaderEpoch(epoch));
            next = next + batch.offsets();
            valid.extend_from_slice(batch.as_bytes());
        }
        case.mutants(&valid, records::spoil_log, follow);
    });
}

fn follow(records: &[u8]) -> bool {
    let spec = LogSpec {
        number: 1,
        directory: Path::new("/topic-0").into(),
        topic_id: TopicId([7; 16]),
        config: LogConfig::defaults(Durability::Device),
        leader_epoch: LeaderEpoch(2),
        jitter_seed: 0,
    };
    let (mut log, _) = PartitionLog::create_replica(spec, THEN);
    let ends = Ends::of(&log).expect("it is new");
    let Ok(selected) = select(BytesMut::from(records), LeaderEpoch(2), ends) else { return false };
    let taken = Vec::from_iter(selected.batches.iter().map(RecordBatch::as_bytes)).concat();
    assert!(records.starts_with(&taken));
    assert_eq!(log.append_replicated(selected.batches, THEN), Ok(selected.next));
    assert!(log.last_epoch() <= Some(LeaderEpoch(2)));
    true
}

fn produce(case: &mut Case, codec: Codec, compression: Option<Codec>) {
    let dice = &mut case.dice;
    let config = LogConfig {
        compression,
        decompressed_bytes_max: UNPACKED_MAX,
        cleanup_policy: CleanupPolicy { delete: true, compact: dice.one_in(3) },
        timestamp_type: dice.pick(&[TimestampType::CreateTime, TimestampType::LogAppendTime]),
        timestamp_after_max_ms: dice.pick(&[10_000, i64::MAX as u64]),
        ..LogConfig::defaults(Durability::Device)
    };
    let read = |bytes: &[u8]| {
        let Ok(batch) = RecordBatch::decode(BytesMut::from(bytes)) else { return false };
        validate(batch, &config, THEN)
            .inspect(|validated| assert!(is_readable(&validated.batch)))
            .is_ok()
    };
    let plain = records::filled(dice, BatchBuilder::new(Codec::None));
    let header = BatchHeader { attributes: codec.attribute(), ..*plain.header() };
    let valid = batch::encode(&header, &records::pack(dice, codec, plain.payload()));
    case.mutants(&valid, records::spoil, read);
    for _ in 0..10 {
        let mut inner = plain.payload().to_vec();
        match codec != Codec::None && case.dice.one_in(400) {
            true => inner = vec![0; BOMB_BYTES],
            false => mutate::bytes(&mut case.dice, &mut inner),
        }
        let bytes = batch::encode(&header, &records::pack(&mut case.dice, codec, &inner));
        case.execute(&bytes, |_| read(&bytes));
    }
}

/// Whether a consumer gets as many records out of it as its header says.
fn is_readable(batch: &RecordBatch) -> bool {
    let header = BatchHeader::decode(batch.as_bytes()).expect("a header");
    batch::check_crc(&header, batch.as_bytes()).expect("the right checksum");
    let (header, payload) =
        stored::unpack(&header, batch.as_bytes(), ByteCount(CODEC_HEAP)).expect("it unpacks");
    RecordsIter::new(&header, &payload).map_while(Result::ok).count()
        == header.record_count as usize
}
