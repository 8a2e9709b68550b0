//! Batches and old messages: valid ones, and wrong ones whose lengths and checksums are right.

use bytes::BufMut;
use uringlog::format::batch::{self, BatchHeader, HEADER_BYTES};
use uringlog::format::codec::{self, Levels};
use uringlog::format::{legacy, record, stored};
use uringlog::{BatchBuilder, Codec, NewRecord, RecordBatch, RecordsIter, Timestamp};

use super::dice::Dice;
use super::mutate;

pub const THEN: Timestamp = Timestamp(1_700_000_000_000);
pub const CODECS: [Codec; 5] = [Codec::None, Codec::Snappy, Codec::Lz4, Codec::Gzip, Codec::Zstd];

/// Position and width of each field of a header but length and checksum.
const FIELDS: [(usize, usize); 11] = [
    (0, 8),
    (12, 4),
    (16, 1),
    (22, 1),
    (23, 4),
    (27, 8),
    (35, 8),
    (43, 8),
    (51, 2),
    (53, 4),
    (57, 4),
];

pub fn filled(dice: &mut Dice, mut builder: BatchBuilder) -> RecordBatch {
    for _ in 0..1 + dice.below(4) {
        let key = [dice.pick(b"abcd")];
        let value = dice.bytes(12).repeat(1 + dice.below(5));
        let time = if dice.one_in(30) { dice.edge(8) } else { THEN.0 + dice.below(5_000) as i64 };
        builder.push(&NewRecord {
            timestamp: Timestamp(time),
            key: (!dice.one_in(20)).then_some(&key),
            value: (!dice.one_in(5)).then_some(&value),
            headers: &[(&b"h"[..], Some(&key[..])), (b"", None)][..dice.below(3)],
        });
    }
    builder.build()
}

/// Records in a codec, in each of the framings that clients use.
pub fn pack(dice: &mut Dice, codec: Codec, plain: &[u8]) -> Vec<u8> {
    let pack =
        |bytes| codec::compress(codec, Levels { gzip: 1, zstd: 1 }, bytes).expect("it packs");
    match (codec, dice.below(3)) {
        (Codec::Snappy, 0) => snap::raw::Encoder::new().compress_vec(plain).expect("it packs"),
        (Codec::Lz4, 0 | 1) => {
            let info = lz4_flex::frame::FrameInfo::new()
                .block_checksums(dice.one_in(3))
                .content_checksum(dice.one_in(2))
                .content_size(dice.one_in(2).then_some(plain.len() as u64));
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
            std::io::Write::write_all(&mut encoder, plain).expect("it packs");
            // Otherwise every short frame would get its content's size.
            std::io::Write::flush(&mut encoder).expect("it packs");
            encoder.finish().expect("it packs")
        }
        (_, 1) => {
            let (first, second) = plain.split_at(dice.below(plain.len()));
            [pack(first), pack(second)].concat()
        }
        _ => pack(plain),
    }
}

/// A message of format 0 or 1.
pub fn message(magic: u8, codec: Codec, offset: i64, value: &[u8]) -> Vec<u8> {
    let mut bytes = offset.to_be_bytes().to_vec();
    bytes.put_u64(0);
    bytes.extend([magic, codec.attribute() as u8]);
    if magic == 1 {
        bytes.put_i64(THEN.0);
    }
    for part in [b"k", value] {
        bytes.put_u32(part.len() as u32);
        bytes.extend(part);
    }
    seal(&mut bytes);
    bytes
}

/// Changes one batch or message.
pub fn spoil(dice: &mut Dice, bytes: &mut Vec<u8>) {
    if dice.one_in(2) {
        mutate::bytes(dice, bytes);
    } else {
        for _ in 0..dice.pick(&[1, 1, 2]) {
            let (at, width) = dice.pick(&FIELDS);
            mutate::number(dice, bytes, at, width);
        }
    }
    if !dice.one_in(10) {
        seal(bytes);
    }
}

/// Changes one batch of a log, one of its records, or their order.
pub fn spoil_log(dice: &mut Dice, log: &mut Vec<u8>) {
    let mut all = Vec::from_iter(split(log).map(|batch| batch.1.to_vec()));
    let one = if dice.one_in(4) { all.len().saturating_sub(1) } else { dice.below(all.len()) };
    match dice.below(6) {
        _ if all.is_empty() => all.push(dice.bytes(100)),
        0 => mutate::order(dice, &mut all),
        1 | 2 => spoil(dice, &mut all[one]),
        _ => spoil_record(dice, &mut all[one]),
    }
    *log = all.concat();
}

/// The whole batches that a log begins with.
pub fn split(mut log: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = stored::header(log).ok()?;
        Some((header, log.split_off(..header.size.0 as usize)?))
    })
}

fn spoil_record(dice: &mut Dice, bytes: &mut Vec<u8>) {
    let Ok(header) = BatchHeader::decode(bytes) else { return spoil(dice, bytes) };
    let all =
        Vec::from_iter(RecordsIter::new(&header, &bytes[HEADER_BYTES..]).map_while(Result::ok));
    let one = dice.below(all.len());
    let mut payload = Vec::new();
    for (number, old) in all.iter().enumerate() {
        let mut parts = [old.key, old.value].map(|part| part.map(<[u8]>::to_vec));
        let mut offset = old.offset_delta;
        let mut time = old.timestamp_delta;
        match dice.below(12) {
            _ if number != one => {}
            0 => offset = dice.edge(4) as i32,
            1 => time = dice.edge(8),
            2 => parts[dice.below(2)] = None,
            3 => mutate::bytes(dice, parts[0].get_or_insert_default()),
            _ => mutate::bytes(dice, parts[1].get_or_insert_default()),
        }
        let [key, value] = parts.each_ref().map(Option::as_deref);
        let new = NewRecord { timestamp: old.timestamp, key, value, headers: &[] };
        record::encode(&mut payload, offset, time, &new);
    }
    *bytes = batch::encode(&header, &payload).into();
}

fn seal(bytes: &mut [u8]) {
    if bytes.len() < legacy::BYTES_MIN {
        return;
    }
    let length = bytes.len() as u32 - 12;
    (&mut bytes[8..]).put_u32(length);
    if legacy::is_at(bytes) {
        let mut crc = flate2::Crc::new();
        crc.update(&bytes[legacy::CRC_FROM..]);
        (&mut bytes[12..]).put_u32(crc.sum());
    } else {
        let crc = crc32c::crc32c(&bytes[21..]);
        (&mut bytes[17..]).put_u32(crc);
    }
}
