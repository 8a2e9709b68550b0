//! What an append has to know of a batch's records, in one quick pass.
//!
//! [`RecordsIter`](super::record::RecordsIter) builds each record and says what is wrong with it.
//! This pass does neither, so all of it stays in registers. It vouches for ordinary batches only,
//! and leaves everything else to the iterator.

/// A summary of records that are well formed, and numbered from 0 without a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outline {
    /// The least of their timestamp deltas.
    pub delta_min: i64,
    /// The greatest.
    pub delta_max: i64,
    /// Whether each has a key.
    pub is_keyed: bool,
}

/// The length -1, zigzagged.
const NULL: u32 = 1;

/// The outline of an unpacked payload of `count` records; `None` says nothing about them.
pub fn outline(mut payload: &[u8], count: u32) -> Option<Outline> {
    let mut delta_min = i64::MAX;
    let mut delta_max = i64::MIN;
    let mut is_keyed = true;
    for index in 0..count {
        let length = zigzagged(&mut payload)?;
        let (_attributes, mut record) = take(&mut payload, length)?.split_first()?;
        let delta = i64::from(zigzagged(&mut record)?);
        let delta = (delta >> 1) ^ -(delta & 1);
        delta_min = delta_min.min(delta);
        delta_max = delta_max.max(delta);
        let is_numbered = natural(zigzagged(&mut record)?)? == index;
        is_keyed &= skip_field(&mut record)?;
        skip_field(&mut record)?;
        for _ in 0..natural(zigzagged(&mut record)?)? {
            skip_field(&mut record).filter(|has_key| *has_key)?;
            skip_field(&mut record)?;
        }
        if !is_numbered || !record.is_empty() {
            return None;
        }
    }
    (payload.is_empty() && count != 0).then_some(Outline { delta_min, delta_max, is_keyed })
}

/// Passes over a key or value; `false` for a null.
#[expect(clippy::inline_always, reason = "a call would put the slice into memory")]
#[inline(always)]
fn skip_field(bytes: &mut &[u8]) -> Option<bool> {
    match zigzagged(bytes)? {
        NULL => Some(false),
        length => take(bytes, length).map(|_| true),
    }
}

fn take<'a>(bytes: &mut &'a [u8], zigzagged: u32) -> Option<&'a [u8]> {
    bytes.split_off(..usize::try_from(natural(zigzagged)?).ok()?)
}

fn natural(zigzagged: u32) -> Option<u32> {
    (zigzagged & 1 == 0).then_some(zigzagged >> 1)
}

/// A [number](super::varint) of up to four bytes: lengths to 128 MiB, deltas to 37 hours.
#[expect(clippy::inline_always, reason = "a call would put the slice into memory")]
#[inline(always)]
fn zigzagged(bytes: &mut &[u8]) -> Option<u32> {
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
        let deltas = || records.iter().map(|it| it.timestamp_delta);
        records.iter().zip(0..).all(|(it, index)| it.offset_delta == index).then_some(Outline {
            delta_min: deltas().min()?,
            delta_max: deltas().max()?,
            is_keyed: records.iter().all(|it| it.key.is_some()),
        })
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
