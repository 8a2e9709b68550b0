//! The two requests that the floor knows: ApiVersions 0, and Produce 12 for one topic.
//!
//! None of uringlog's parsers is used, because their cost is part of what the floor is to reveal.

use bytes::{Buf, BufMut};

use super::blocks::Blocks;

pub const SIZE_BYTES: usize = size_of::<u32>();

const PRODUCE: i16 = 0;
const PRODUCE_VERSION: i16 = 12;
const API_VERSIONS: i16 = 18;

const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = CRC_AT + size_of::<u32>();
const MAX_TIMESTAMP_AT: usize = 35;
const RECORD_COUNT_AT: usize = 57;
const RECORDS_AT: usize = RECORD_COUNT_AT + size_of::<u32>();

/// An uncompressed batch whose CRC and record lengths are right.
pub struct Batch<'a> {
    pub bytes: &'a [u8],
    pub records: u32,
    pub max_timestamp: i64,
}

/// When a response may be sent.
#[derive(PartialEq, Eq)]
pub enum Due {
    Now,
    AfterCommit,
}

impl Batch<'_> {
    pub fn copy_to(&self, buffer: &mut Blocks, base_offset: u64) {
        buffer.push(&base_offset.to_be_bytes());
        buffer.push(&self.bytes[size_of::<u64>()..]);
    }
}

/// Gives a request's batches to `append`, and adds the response to `out`. Returns `None` if the
/// request is invalid.
pub fn respond(
    mut request: &[u8],
    out: &mut Vec<u8>,
    append: impl FnMut(u32, &Batch<'_>) -> Option<u64>,
) -> Option<Due> {
    let api_key = request.try_get_i16().ok()?;
    let version = request.try_get_i16().ok()?;
    let correlation_id = request.try_get_i32().ok()?;
    let start = out.len();
    out.put_u32(0);
    out.put_i32(correlation_id);
    let due = match (api_key, version) {
        (API_VERSIONS, 0) => {
            // The response has no error and one range of versions.
            out.put_i16(0);
            out.put_i32(1);
            out.put_i16(PRODUCE);
            out.put_i16(PRODUCE_VERSION);
            out.put_i16(PRODUCE_VERSION);
            Due::Now
        }
        (PRODUCE, PRODUCE_VERSION) => {
            produce(request, out, append)?;
            Due::AfterCommit
        }
        _ => return None,
    };
    let size = u32::try_from(out.len() - start - SIZE_BYTES).ok()?;
    out[start..start + SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
    Some(due)
}

fn produce(
    mut request: &[u8],
    out: &mut Vec<u8>,
    mut append: impl FnMut(u32, &Batch<'_>) -> Option<u64>,
) -> Option<()> {
    let client_id_bytes = usize::from(request.try_get_u16().ok()?);
    // Empty tags and a null transactional id come before the acks and the timeout.
    request = request.get(client_id_bytes..)?.strip_prefix(b"\0\0")?;
    request = request.get(size_of::<i16>() + size_of::<i32>()..)?;
    let topic = request;
    compact_length(&mut request).filter(|topics| *topics == 1)?;
    compact_bytes(&mut request)?;
    let batches = compact_length(&mut request)?;
    // After its header's tags, the response repeats the topic and the number of partitions.
    out.push(0);
    out.extend_from_slice(&topic[..topic.len() - request.len()]);
    for _ in 0..batches {
        let partition = request.try_get_u32().ok()?;
        let batch = check(compact_bytes(&mut request)?)?;
        request = request.strip_prefix(b"\0")?;
        let error_code = 0;
        let log_append_time = -1;
        let log_start = 0;
        out.put_u32(partition);
        out.put_i16(error_code);
        out.put_u64(append(partition, &batch)?);
        out.put_i64(log_append_time);
        out.put_i64(log_start);
        // The partition has no record errors, message or tags.
        out.extend_from_slice(&[1, 0, 0]);
    }
    // The topic's tags, the throttle time and the body's tags are all zero.
    out.extend_from_slice(&[0; 6]);
    Some(())
}

fn check(bytes: &[u8]) -> Option<Batch<'_>> {
    let mut rest = bytes.get(RECORDS_AT..)?;
    let crc = bytes.get(CRC_AT..)?.get_u32();
    let max_timestamp = bytes.get(MAX_TIMESTAMP_AT..)?.get_i64();
    let records = bytes.get(RECORD_COUNT_AT..)?.get_u32();
    if records == 0 || crc32c::crc32c(&bytes[ATTRIBUTES_AT..]) != crc {
        return None;
    }
    for _ in 0..records {
        // Zigzag encoding doubles a length.
        let length = varint(&mut rest)? / 2;
        rest = rest.get(length..)?;
    }
    rest.is_empty().then_some(Batch { bytes, records, max_timestamp })
}

fn compact_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = compact_length(input)?;
    let (bytes, rest) = input.split_at_checked(length)?;
    *input = rest;
    Some(bytes)
}

fn compact_length(input: &mut &[u8]) -> Option<usize> {
    varint(input)?.checked_sub(1)
}

fn varint(input: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in [0_u32, 7, 14, 21, 28] {
        let byte = input.try_get_u8().ok()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use uringlog::{BatchBuilder, Codec, NewRecord, Timestamp};

    use super::*;

    #[test]
    fn a_wrong_crc_or_record_count_is_refused() {
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..3 {
            builder.push(&NewRecord::value(Timestamp(9), &[1; 200]));
        }
        let mut bytes = builder.build().as_bytes().to_vec();
        assert_eq!(check(&bytes).map(|batch| (batch.records, batch.max_timestamp)), Some((3, 9)));
        bytes[RECORDS_AT + 100] ^= 1;
        assert!(check(&bytes).is_none());
        for count in [2, 3, 4] {
            bytes[RECORDS_AT - 1] = count;
            let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
            bytes[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
            assert_eq!(check(&bytes).is_some(), count == 3);
        }
    }
}
