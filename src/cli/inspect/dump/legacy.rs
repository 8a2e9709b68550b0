//! Messages of formats 0 and 1, as `kafka-dump-log` prints them.

use super::DumpError;
use super::items::{Form, Item, OldBatchItem, RecordItem};
use super::log::{Records, UNPACKED_BYTES_MAX, at};
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError};
use crate::format::batch::Codec;
use crate::format::legacy::{OldFault, OldRecord};

/// Prints the batch, and its records when they are asked for.
///
/// # Errors
/// [`DumpError`].
pub fn dump_batch(
    log: &mut LogFile,
    found: BatchFrame,
    is_deep: bool,
    records: &mut Records<'_, '_>,
) -> Result<(), DumpError> {
    let record = read(log, found)?;
    let item = match batch_item(&record, found) {
        Ok(item) => item,
        Err(error) => {
            let offset = record.offset;
            records.printer.print_unfinished(|out| OldBatchItem::write_front(offset, out))?;
            return Err(at(log, found, error).into());
        }
    };
    records.printer.print(&Item::OldBatch(&item))?;
    if !is_deep {
        return Ok(());
    }
    let is_packed = item.codec != Codec::None;
    let time_label = item.time_label;
    for record in record.inner(UNPACKED_BYTES_MAX).map_err(|error| at(log, found, error))? {
        if is_packed && record.codec().map_err(|error| at(log, found, error))? != Codec::None {
            return Err(at(log, found, OldFault::Nested).into());
        }
        dump_record(log, found, &record, time_label, records)?;
    }
    Ok(())
}

fn batch_item(record: &OldRecord, found: BatchFrame) -> Result<OldBatchItem, OldFault> {
    Ok(OldBatchItem {
        last_offset: record.offset,
        at: found.at,
        size: found.size,
        magic: found.magic,
        time_label: record.time_label()?,
        timestamp: record.timestamp()?,
        codec: record.codec()?,
        crc: record.crc,
        is_valid: record.is_valid(),
    })
}

fn dump_record(
    log: &LogFile,
    found: BatchFrame,
    record: &OldRecord,
    time_label: &'static str,
    records: &mut Records<'_, '_>,
) -> Result<(), DumpError> {
    let fault = |error| at(log, found, OldFault::Bytes(error));
    let contents = match records.decoder {
        None => Ok(None),
        Some(decoder) => match (record.key(), record.value()) {
            (Ok(key), Ok(value)) => decoder
                .read(record.offset, key, value)
                .map(Some)
                .map_err(|error| LogFileError::corrupt(log.path(), error)),
            (Err(error), _) | (_, Err(error)) => match decoder.unread(record.offset, &error) {
                Some(contents) => Ok(Some(contents)),
                None => Err(fault(error)),
            },
        },
    };
    let timestamp = record.timestamp().map_err(fault)?;
    let (key_bytes, value_bytes) = match records.is_bare {
        // They aren't asked for.
        true => (-1, -1),
        false => (record.key_bytes().map_err(fault)?, record.value_bytes().map_err(fault)?),
    };
    let is_bare = records.is_bare;
    records.print_with(contents, |contents| RecordItem {
        offset: record.offset,
        time_label,
        timestamp,
        key_bytes: key_bytes.into(),
        value_bytes: value_bytes.into(),
        form: Form::Old { is_valid: record.is_valid(), crc: record.crc },
        is_bare,
        contents,
    })
}

fn read(log: &mut LogFile, found: BatchFrame) -> Result<OldRecord, LogFileError> {
    let bytes = log.bytes(found.at, found.size)?;
    OldRecord::read(bytes).map_err(|error| at(log, found, OldFault::Bytes(error)))
}

/// What a batch of an old format says of itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OldBatch {
    /// Offset of its first record.
    pub first_offset: i64,
    /// Offset of its last record.
    pub last_offset: i64,
    /// Its largest timestamp, -1 for none.
    pub max_timestamp: i64,
    /// Whether its CRC-32 holds.
    pub is_valid: bool,
}

/// Reads a batch of an old format; a packed one is unpacked.
///
/// # Errors
/// `LogFileError`.
pub fn old_batch(log: &mut LogFile, found: BatchFrame) -> Result<OldBatch, LogFileError> {
    let record = read(log, found)?;
    let last_offset = record.offset;
    let is_valid = record.is_valid();
    let read = record.inner(UNPACKED_BYTES_MAX).and_then(|inner| {
        let mut max_timestamp = -1;
        for record in &inner {
            max_timestamp = record.timestamp()?.max(max_timestamp);
        }
        Ok((inner.first().map_or(last_offset, |it| it.offset), max_timestamp))
    });
    let (first_offset, max_timestamp) = read.map_err(|error| at(log, found, error))?;
    Ok(OldBatch { first_offset, last_offset, max_timestamp, is_valid })
}

/// The largest timestamp among a batch's records.
///
/// # Errors
/// [`LogFileError`].
pub fn largest_timestamp(log: &mut LogFile, found: BatchFrame) -> Result<i64, LogFileError> {
    old_batch(log, found).map(|it| it.max_timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::codec;
    use crate::units::u64_of;

    fn entry(offset: i64, magic: i8, attributes: i8, key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut body = vec![magic.to_be_bytes()[0], attributes.to_be_bytes()[0]];
        if magic == 1 {
            body.extend_from_slice(&1_000_i64.to_be_bytes());
        }
        for part in [key, value] {
            body.extend_from_slice(&u32::try_from(part.len()).expect("short").to_be_bytes());
            body.extend_from_slice(part);
        }
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        let size = u32::try_from(body.len()).expect("short") + 4;
        let mut out = offset.to_be_bytes().to_vec();
        out.extend_from_slice(&size.to_be_bytes());
        out.extend_from_slice(&crc.sum().to_be_bytes());
        out.extend_from_slice(&body);
        assert_eq!(u64_of(out.len()), u64::from(size) + 12);
        out
    }

    #[test]
    fn records_of_a_packed_one_get_their_offsets_from_it() {
        let inner = [entry(0, 1, 0, b"k", b"v"), entry(1, 1, 0, b"k", b"w")].concat();
        let packed = codec::compress(Codec::Gzip, codec::Levels::default(), &inner);
        let outer = entry(41, 1, 1, b"", &packed.expect("gzip takes everything"));
        let record = OldRecord::read(&outer).expect("well formed");
        assert!(record.is_valid() && record.codec().expect("known") == Codec::Gzip);
        let inner = record.inner(UNPACKED_BYTES_MAX).expect("two records");
        let offsets: Vec<i64> = inner.iter().map(|it| it.offset).collect();
        assert_eq!(offsets, [40, 41]);
        assert!(inner.iter().all(|it| it.is_valid() && it.timestamp() == Ok(1_000)));
    }

    #[test]
    fn format_0_has_no_timestamp() {
        let record = OldRecord::read(&entry(7, 0, 0, b"k", b"v")).expect("well formed");
        assert_eq!(record.timestamp(), Ok(-1));
        assert_eq!(record.time_label().expect("format 0"), "NoTimestampType");
        let unknown = OldRecord::read(&entry(7, -128, 0, b"k", b"v")).expect("has a head");
        assert!(matches!(unknown.time_label(), Err(OldFault::Magic(-128))));
        assert_eq!((record.key(), record.value()), (Ok(Some(&b"k"[..])), Ok(Some(&b"v"[..]))));
        let cut = OldRecord::read(&entry(7, 0, 0, b"k", b"v")[..20]).expect("has a head");
        assert!(cut.key_bytes().is_err() && cut.value_bytes().is_err());
    }

    #[test]
    fn the_offset_of_a_packed_record_is_not_below_those_inside() {
        let inner = [entry(0, 1, 0, b"k", b"v"), entry(7, 1, 0, b"k", b"w")].concat();
        let packed = codec::compress(Codec::Gzip, codec::Levels::default(), &inner);
        let packed = packed.expect("gzip takes everything");
        let offsets = |outer| {
            let record = OldRecord::read(&entry(outer, 1, 1, b"", &packed)).expect("well formed");
            record
                .inner(UNPACKED_BYTES_MAX)
                .map(|it| it.iter().map(|it| it.offset).collect::<Vec<_>>())
        };
        assert!(matches!(offsets(6), Err(OldFault::Offset { outer: 6, last: 7 })));
        assert_eq!(offsets(0).expect("as librdkafka once sent it"), [0, 7]);
        assert_eq!(offsets(8).expect("two"), [1, 8]);
    }
}
