//! Dumps messages of the old formats 0 and 1, as `kafka-dump-log` prints them.
//!
//! In these formats a batch is a single record. If that record is compressed, its value holds the
//! inner records.

use super::DumpError;
use super::contents::{Contents, Decoder};
use super::items::{FormatFields, Item, OldBatchItem, RecordItem};
use super::log::{RecordPrinter, UNPACKED_BYTES_MAX, batch_error};
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError};
use crate::format::batch::Codec;
use crate::format::legacy::{OldFault, OldRecord};

/// Prints a batch, and in a deep dump also its records.
///
/// # Errors
/// [`DumpError`].
pub fn dump_batch(
    log: &mut LogFile,
    frame: BatchFrame,
    records: &mut RecordPrinter<'_, '_>,
) -> Result<(), DumpError> {
    let outer = read_outer_record(log, frame)?;
    let corrupt = |fault: OldFault| batch_error(log, frame, fault);
    let item = match batch_item(&outer, frame) {
        Ok(item) => item,
        Err(fault) => {
            records.printer.print_unfinished(|out| OldBatchItem::write_front(outer.offset, out))?;
            return Err(corrupt(fault).into());
        }
    };
    records.printer.print(&Item::OldBatch(&item))?;
    if !records.is_deep {
        return Ok(());
    }

    let is_compressed = item.codec != Codec::None;
    for record in outer.inner(UNPACKED_BYTES_MAX).map_err(corrupt)? {
        if is_compressed && record.codec().map_err(corrupt)? != Codec::None {
            return Err(corrupt(OldFault::Nested).into());
        }
        dump_record(log, frame, &record, item.time_label, records)?;
    }
    Ok(())
}

fn batch_item(record: &OldRecord, frame: BatchFrame) -> Result<OldBatchItem, OldFault> {
    Ok(OldBatchItem {
        last_offset: record.offset,
        at: frame.at,
        size: frame.size,
        magic: frame.magic,
        time_label: record.time_label()?,
        timestamp: record.timestamp()?,
        codec: record.codec()?,
        crc: record.crc,
        is_valid: record.is_valid(),
    })
}

fn dump_record(
    log: &LogFile,
    frame: BatchFrame,
    record: &OldRecord,
    time_label: &'static str,
    records: &mut RecordPrinter<'_, '_>,
) -> Result<(), DumpError> {
    let corrupt = |error| batch_error(log, frame, OldFault::Bytes(error));
    let mut item = RecordItem {
        offset: record.offset,
        time_label,
        timestamp: record.timestamp().map_err(corrupt)?,
        key_bytes: -1,
        value_bytes: -1,
        format: FormatFields::Old { is_valid: record.is_valid(), crc: record.crc },
        skips_metadata: records.skips_metadata,
        contents: None,
    };
    // The sizes are read only if they are printed, because reading them can fail.
    if !records.skips_metadata {
        item.key_bytes = record.key_bytes().map_err(corrupt)?.into();
        item.value_bytes = record.value_bytes().map_err(corrupt)?.into();
    }

    if let Some(decoder) = records.decoder {
        match decode_contents(log, frame, record, decoder) {
            Ok(contents) => item.contents = Some(contents),
            Err(error) => return records.print_and_fail(&item, error),
        }
    }
    records.print(&item)
}

fn decode_contents(
    log: &LogFile,
    frame: BatchFrame,
    record: &OldRecord,
    decoder: Decoder,
) -> Result<Contents, LogFileError> {
    match (record.key(), record.value()) {
        (Ok(key), Ok(value)) => decoder
            .read(record.offset, key, value)
            .map_err(|fault| LogFileError::corrupt(log.path(), fault)),
        (Err(error), _) | (_, Err(error)) => decoder
            .placeholder_for(record.offset, &error)
            .ok_or_else(|| batch_error(log, frame, OldFault::Bytes(error))),
    }
}

fn read_outer_record(log: &mut LogFile, frame: BatchFrame) -> Result<OldRecord, LogFileError> {
    let bytes = log.bytes(frame.at, frame.size)?;
    OldRecord::read(bytes).map_err(|error| batch_error(log, frame, OldFault::Bytes(error)))
}

/// A summary of a batch of an old format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OldBatch {
    /// The offset of the first record.
    pub first_offset: i64,
    /// The offset of the last record.
    pub last_offset: i64,
    /// The largest timestamp of the records, or -1 if they have none.
    pub max_timestamp: i64,
    /// Whether the batch matches its CRC-32.
    pub is_valid: bool,
}

/// Summarises a batch of an old format. A compressed batch is decompressed for that.
///
/// # Errors
/// `LogFileError`.
pub fn old_batch(log: &mut LogFile, frame: BatchFrame) -> Result<OldBatch, LogFileError> {
    let outer = read_outer_record(log, frame)?;
    summarise(outer).map_err(|fault| batch_error(log, frame, fault))
}

fn summarise(outer: OldRecord) -> Result<OldBatch, OldFault> {
    let last_offset = outer.offset;
    let is_valid = outer.is_valid();
    let records = outer.inner(UNPACKED_BYTES_MAX)?;
    let first_offset = records.first().map_or(last_offset, |record| record.offset);

    let mut max_timestamp = -1;
    for record in &records {
        max_timestamp = record.timestamp()?.max(max_timestamp);
    }
    Ok(OldBatch { first_offset, last_offset, max_timestamp, is_valid })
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
        let offsets: Vec<i64> = inner.iter().map(|record| record.offset).collect();
        assert_eq!(offsets, [40, 41]);
        assert!(inner.iter().all(|record| record.is_valid() && record.timestamp() == Ok(1_000)));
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
                .map(|records| records.iter().map(|record| record.offset).collect::<Vec<_>>())
        };
        assert!(matches!(offsets(6), Err(OldFault::Offset { outer: 6, last: 7 })));
        assert_eq!(offsets(0).expect("as librdkafka once sent it"), [0, 7]);
        assert_eq!(offsets(8).expect("two"), [1, 8]);
    }
}
