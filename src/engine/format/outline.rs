//! Summarizes a batch's records for an append, in one fast pass.
//!
//! [`RecordsIter`](super::record::RecordsIter) builds each record and reports errors in detail.
//! This pass does neither, so its state fits in registers. It accepts only ordinary batches, and
//! the caller falls back to the iterator for all others.

/// A summary of records that are well formed, and numbered from 0 without a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outline {
    /// The smallest timestamp delta.
    pub delta_min: i64,
    /// The largest timestamp delta.
    pub delta_max: i64,
    /// Whether every record has a key.
    pub is_keyed: bool,
}

/// The zigzag encoding of the length -1, which stands for null.
const NULL: u32 = 1;

/// Summarizes an uncompressed payload of `count` records. `None` does not mean that the records
/// are invalid, only that the iterator must decide.
pub fn outline(mut payload: &[u8], count: u32) -> Option<Outline> {
    let mut delta_min = i64::MAX;
    let mut delta_max = i64::MIN;
    let mut is_keyed = true;
    for index in 0..count {
        let zigzag_length = take_zigzag(&mut payload)?;
        let (_attributes, mut record) = take_bytes(&mut payload, zigzag_length)?.split_first()?;

        let zigzag_delta = i64::from(take_zigzag(&mut record)?);
        let timestamp_delta = (zigzag_delta >> 1) ^ -(zigzag_delta & 1);
        delta_min = delta_min.min(timestamp_delta);
        delta_max = delta_max.max(timestamp_delta);

        let offset_delta = decode_non_negative(take_zigzag(&mut record)?)?;
        let key = skip_field(&mut record)?;
        is_keyed &= key == Field::Present;
        let _value = skip_field(&mut record)?;

        let header_count = decode_non_negative(take_zigzag(&mut record)?)?;
        for _ in 0..header_count {
            let header_key = skip_field(&mut record)?;
            if header_key == Field::Null {
                return None;
            }
            let _header_value = skip_field(&mut record)?;
        }
        if offset_delta != index || !record.is_empty() {
            return None;
        }
    }

    if count == 0 || !payload.is_empty() {
        return None;
    }
    Some(Outline { delta_min, delta_max, is_keyed })
}

/// A key or value that was skipped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Null,
    Present,
}

/// Skips a key or value. Returns `None` if its length is invalid.
#[expect(clippy::inline_always, reason = "a call would put the slice into memory")]
#[inline(always)]
fn skip_field(bytes: &mut &[u8]) -> Option<Field> {
    let zigzag_length = take_zigzag(bytes)?;
    if zigzag_length == NULL {
        return Some(Field::Null);
    }
    take_bytes(bytes, zigzag_length)?;
    Some(Field::Present)
}

fn take_bytes<'a>(bytes: &mut &'a [u8], zigzag_length: u32) -> Option<&'a [u8]> {
    let length = decode_non_negative(zigzag_length)?;
    let length = usize::try_from(length).ok()?;
    bytes.split_off(..length)
}

/// Undoes the zigzag encoding. Returns `None` for a negative number.
fn decode_non_negative(zigzag: u32) -> Option<u32> {
    let is_negative = zigzag & 1 != 0;
    if is_negative { None } else { Some(zigzag >> 1) }
}

/// Takes a [varint](super::varint) off the front, and leaves it in its zigzag encoding. Accepts at
/// most four bytes, which is enough for lengths of 128 MiB and timestamp deltas of 37 hours.
#[expect(clippy::inline_always, reason = "a call would put the slice into memory")]
#[inline(always)]
fn take_zigzag(bytes: &mut &[u8]) -> Option<u32> {
    let mut value = 0;
    for group in 0..4 {
        let byte = *bytes.split_off_first()?;
        value |= u32::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::{BatchHeader, Codec, RecordBatch};
    use crate::format::record::{BatchBuilder, NewRecord, RecordsIter};
    use crate::units::Timestamp;

    fn batch(last_key: Option<&[u8]>) -> RecordBatch {
        let headers: [(&[u8], Option<&[u8]>); 2] = [(b"a", None), (b"", Some(b"b"))];
        let at =
            |ms, value| NewRecord { key: Some(b"k"), ..NewRecord::value(Timestamp(ms), value) };
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&at(10_000, &[1; 70]));
        builder.push(&NewRecord { headers: &headers, ..at(5_010_000, b"") });
        builder.push(&NewRecord { key: last_key, value: None, ..at(1_000, b"") });
        builder.build()
    }

    fn by_the_iterator(header: &BatchHeader, payload: &[u8]) -> Option<Outline> {
        let records = RecordsIter::new(header, payload).collect::<Result<Vec<_>, _>>().ok()?;
        let deltas = || records.iter().map(|record| record.timestamp_delta);
        records.iter().zip(0..).all(|(record, index)| record.offset_delta == index).then_some(
            Outline {
                delta_min: deltas().min()?,
                delta_max: deltas().max()?,
                is_keyed: records.iter().all(|record| record.key.is_some()),
            },
        )
    }

    #[test]
    fn an_ordinary_batch_has_an_outline() {
        for (key, is_keyed) in [(None, false), (Some(&b""[..]), true)] {
            let outlines = [2, 3, 4].map(|count| outline(batch(key).payload(), count));
            let expected = Outline { delta_min: -9_000, delta_max: 5_000_000, is_keyed };
            assert_eq!(outlines, [None, Some(expected), None]);
        }
    }

    #[test]
    fn whatever_byte_changes_it_vouches_only_for_what_the_iterator_reads() {
        let batch = batch(Some(b""));
        for at in 0..batch.payload().len() {
            let mut payload = batch.payload().to_vec();
            assert_eq!(outline(&payload[..at], 3), None);
            for byte in 0..=u8::MAX {
                payload[at] = byte;
                if let found @ Some(_) = outline(&payload, 3) {
                    assert_eq!(found, by_the_iterator(batch.header(), &payload), "{byte} at {at}");
                }
            }
        }
    }
}
