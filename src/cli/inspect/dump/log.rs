//! Dumps `.log` files, and KRaft snapshots, which consist of batches too.

use std::path::Path;

use super::contents::Decoder;
use super::items::{self, BatchItem, Control, FormatFields, Item, RecordItem};
use super::{DumpError, DumpOptions, Findings, Printer};
use super::{absolute, base_of, file_name, java, legacy, shallow, size_option};
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError};
use crate::format::batch::{BatchHeader, Codec, HEADER_BYTES, LAST_OFFSET_DELTA_AT, MAGIC_V2};
use crate::format::compact::{CompactError, Reader};
use crate::format::record::{RecordError, RecordView, RecordsIter};
use crate::format::root_files::BOOTSTRAP;
use crate::format::schema::{self, Value};
use crate::format::{codec, control, id};
use crate::inspect::flat;
use crate::inspect::lock_owner;
use crate::units::{ByteCount, Sequence, u64_of};

/// The most bytes to which one batch may decompress. It is the range of a signed 32-bit length.
pub const UNPACKED_BYTES_MAX: ByteCount = ByteCount(1 << 31);

/// The longest file that is tested for the layout of [`flat`]. Nobody keeps real data that way.
const FLAT_BYTES_MAX: u64 = 64 << 20;

/// Prints the records of one file in any message format, and notes the gaps between their offsets.
pub struct RecordPrinter<'a, 'b> {
    pub printer: &'a mut Printer<'b>,
    findings: &'a mut Findings,
    /// Whether records are printed at all. A shallow dump prints only batches.
    pub is_deep: bool,
    /// The decoder for keys and values. Without one, they aren't printed.
    pub decoder: Option<Decoder>,
    /// Whether only the keys and values of records are printed.
    pub skips_metadata: bool,
    /// The name under which the file's gaps are reported.
    absolute_path: String,
    previous_offset: i64,
}

impl RecordPrinter<'_, '_> {
    /// Prints the line of a record.
    ///
    /// # Errors
    /// [`DumpError::Output`].
    pub fn print(&mut self, record: &RecordItem<'_>) -> Result<(), DumpError> {
        self.note_offset(record.offset);
        self.printer.print(&Item::Record(record))
    }

    /// Prints the line of a record whose key or value can't be decoded. As in Kafka's tool, the
    /// line ends after the record's metadata.
    ///
    /// # Errors
    /// It always fails: with `error`, unless the output can't be written.
    pub fn print_and_fail(
        &mut self,
        record: &RecordItem<'_>,
        error: LogFileError,
    ) -> Result<(), DumpError> {
        self.note_offset(record.offset);
        self.printer.print_unfinished(|out| Item::Record(record).write_text(out))?;
        Err(error.into())
    }

    /// Records a gap if an offset doesn't follow that of the previous record.
    fn note_offset(&mut self, offset: i64) {
        if self.previous_offset.checked_add(1) != Some(offset) {
            self.findings.gaps.entry(&self.absolute_path).insert(self.previous_offset, offset);
        }
        self.previous_offset = offset;
    }
}

/// Prints every batch of a file, and in a deep dump also its records.
///
/// # Errors
/// [`DumpError`].
pub fn dump(
    path: &Path,
    options: &DumpOptions,
    printer: &mut Printer<'_>,
    findings: &mut Findings,
) -> Result<(), DumpError> {
    printer.print(&heading(path)?)?;
    let mut log = LogFile::open(path)?;
    let end = match options.max_bytes {
        Some(limit) => size_option(path, "--max-bytes", limit)?.min(log.length()),
        None => log.length(),
    };

    if is_flat(&mut log)? {
        let bytes = log.bytes(0, log.length())?;
        flat::print(path, bytes, printer.json, printer.out)
            .map_err(|error| LogFileError::corrupt(path, error))?;
        let what = "no Kafka segment, see `uringlog decode-flat`";
        return Err(LogFileError::corrupt(path, what).into());
    }

    let mut records = RecordPrinter {
        printer,
        findings,
        is_deep: options.is_deep,
        decoder: options.contents,
        skips_metadata: options.skips_metadata,
        absolute_path: absolute(path),
        previous_offset: -1,
    };
    let batches_end = if options.is_deep {
        dump_deep(&mut log, end, &mut records)?
    } else {
        shallow::dump(&mut log, end, &mut records)?
    };

    if batches_end < end && options.max_bytes.is_none() && !lock_owner::is_being_written(path, end)
    {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        printer.print(&Item::Trailing { bytes: end - batches_end, name })?;
    }
    Ok(())
}

/// Prints the batches up to position `end` with their records. Returns the position after the last
/// batch.
fn dump_deep(
    log: &mut LogFile,
    end: u64,
    records: &mut RecordPrinter<'_, '_>,
) -> Result<u64, DumpError> {
    let mut at = 0;
    while let Some(frame) = log.batch(at, end)? {
        if frame.magic < MAGIC_V2 {
            legacy::dump_batch(log, frame, records)?;
        } else {
            dump_batch(log, frame, records)?;
        }
        at = frame.end();
    }
    Ok(at)
}

/// Whether a file does not begin with a batch, and has the layout that `decode-flat` reads.
fn is_flat(log: &mut LogFile) -> Result<bool, LogFileError> {
    let length = log.length();
    if flat::begins_with_batch(log)? || length == 0 || FLAT_BYTES_MAX < length {
        return Ok(false);
    }
    Ok(flat::is_flat(log.bytes(0, length)?))
}

/// Returns the first line about a file, which shows the offset in the file's name.
fn heading(path: &Path) -> Result<Item<'static>, LogFileError> {
    let name = file_name(path);
    let Some(snapshot_id) = name.strip_suffix(".checkpoint") else {
        return Ok(Item::LogStart(base_of(path)?));
    };
    if name == BOOTSTRAP {
        return Ok(Item::Bootstrap);
    }
    if let Some((offset, epoch)) = snapshot_id.split_once('-')
        && let Ok(offset) = offset.parse()
        && let Ok(epoch) = epoch.parse()
    {
        return Ok(Item::SnapshotEnd { offset, epoch });
    }
    Err(LogFileError::corrupt(path, "a snapshot's name is its end offset, a hyphen and its epoch"))
}

/// Prints a batch of format 2 with its records.
fn dump_batch(
    log: &mut LogFile,
    frame: BatchFrame,
    records: &mut RecordPrinter<'_, '_>,
) -> Result<(), DumpError> {
    let (header, has_valid_crc) = log.header(frame)?;
    let mut batch = batch_item(log, frame, header, records.printer)?;
    batch.is_valid = has_valid_crc;
    records.printer.print(&Item::Batch(&batch))?;
    check_header_fits(log, frame)?;
    if header.record_count == 0 {
        return Ok(());
    }

    let payload = payload(log, frame, batch.codec)?;
    let corrupt = |error| batch_error(log, frame, error);
    if batch.codec != Codec::None {
        // Kafka's tool reads all records of a compressed batch before it prints the first.
        for record in RecordsIter::new(&header, &payload) {
            record.map_err(corrupt)?;
        }
    }

    let mut remaining = RecordsIter::new(&header, &payload).peekable();
    while let Some(record) = remaining.next() {
        let record = record.map_err(corrupt)?;
        // Kafka's tool checks for bytes after the last record before it prints that record.
        if let Some(Err(error @ RecordError::BatchSurplus(_))) = remaining.peek() {
            return Err(corrupt(*error).into());
        }
        dump_record(log, frame, &batch, &record, records)?;
    }
    Ok(())
}

/// Checks that a batch is as long as its header, which it must be before its records are read. The
/// line of the batch itself needs no such check: like Kafka's tool, it reads beyond a short batch.
fn check_header_fits(log: &LogFile, frame: BatchFrame) -> Result<(), LogFileError> {
    if frame.size < u64_of(HEADER_BYTES) {
        let what = format!("{} bytes, and a header has {HEADER_BYTES}", frame.size);
        return Err(batch_error(log, frame, what));
    }
    Ok(())
}

/// Builds the line of a batch. The caller sets `is_valid` after it has checked the CRC.
///
/// # Errors
/// An unknown codec ends Kafka's tool in the middle of the batch's line. This function then prints
/// the same part of the line, and fails.
pub fn batch_item(
    log: &LogFile,
    frame: BatchFrame,
    header: BatchHeader,
    printer: &mut Printer<'_>,
) -> Result<BatchItem, DumpError> {
    let with_codec =
        |codec| BatchItem { header, magic: frame.magic, at: frame.at, codec, is_valid: false };
    match header.codec() {
        Ok(codec) => Ok(with_codec(codec)),
        Err(error) => {
            printer.print_unfinished(|out| with_codec(Codec::None).write_front(out))?;
            Err(batch_error(log, frame, error).into())
        }
    }
}

/// Returns the decompressed bytes of a batch's records.
///
/// # Errors
/// `LogFileError`.
pub fn payload(
    log: &mut LogFile,
    frame: BatchFrame,
    codec: Codec,
) -> Result<Vec<u8>, LogFileError> {
    let bytes = log.bytes(frame.at, frame.size)?;
    let body = bytes.get(HEADER_BYTES..).unwrap_or_default();
    match codec::decompress(codec, body, UNPACKED_BYTES_MAX) {
        Ok(payload) => Ok(payload.into_owned()),
        Err(error) => Err(batch_error(log, frame, error)),
    }
}

/// Adds the file and the position to a fault of a batch.
pub fn batch_error(
    log: &LogFile,
    frame: BatchFrame,
    error: impl std::fmt::Display,
) -> LogFileError {
    LogFileError::corrupt(log.path(), format!("batch at position {}: {error}", frame.at))
}

fn dump_record(
    log: &LogFile,
    frame: BatchFrame,
    batch: &BatchItem,
    record: &RecordView<'_>,
    records: &mut RecordPrinter<'_, '_>,
) -> Result<(), DumpError> {
    let header = &batch.header;
    let offset = header.base_offset.wrapping_add(record.offset_delta.into());

    let mut control = None;
    let mut contents = None;
    let mut error = None;
    if header.is_control() {
        // The contents of a control record count as metadata.
        if !records.skips_metadata {
            match decode_control(record) {
                Ok(decoded) => control = Some(decoded),
                Err(fault) => error = Some(batch_error(log, frame, fault)),
            }
        }
    } else if let Some(decoder) = records.decoder {
        match decoder.read(offset, record.key, record.value) {
            Ok(decoded) => contents = Some(decoded),
            Err(fault) => error = Some(LogFileError::corrupt(log.path(), fault)),
        }
    }

    let header_keys = record.headers.map(|(key, _)| java::text(key)).collect();
    let item = RecordItem {
        offset,
        time_label: batch.time_label(),
        timestamp: record.timestamp.0,
        key_bytes: items::length(record.key),
        value_bytes: items::length(record.value),
        format: FormatFields::New { sequence: sequence(header, record), header_keys, control },
        skips_metadata: records.skips_metadata,
        contents,
    };
    match error {
        None => records.print(&item),
        Some(error) => records.print_and_fail(&item, error),
    }
}

/// Returns a record's sequence number, or -1 if its batch has none.
fn sequence(header: &BatchHeader, record: &RecordView<'_>) -> i32 {
    if header.base_sequence < Sequence(0) { -1 } else { header.sequence_at(record.offset_delta).0 }
}

/// Decodes a control record. Its key has a version and the record's type.
fn decode_control(record: &RecordView<'_>) -> Result<Control, ControlFault> {
    let kind = control::kind(record.key)?;
    check_version(record.key.unwrap_or_default())?;

    let value = record.value.unwrap_or_default();
    let label = match kind {
        control::ABORT | control::COMMIT => {
            check_version(value)?;
            let coordinator_epoch = control::coordinator_epoch(record.value)?;
            return Ok(Control::Marker { is_commit: kind == control::COMMIT, coordinator_epoch });
        }
        2 => "LeaderChange:",
        3 => "SnapshotHeader",
        4 => "SnapshotFooter",
        5 => "KRaftVersion",
        6 => "KRaftVoters",
        other => return Ok(Control::Unknown(other)),
    };

    // Kafka's tool decodes every version as version 0. It then prints the fields of later versions
    // with their default values.
    let mut data = schema::CONTROL.values[&kind].decode_front(0, &mut Reader::new(value))?;
    let version = Reader::new(value).i16()?;
    if version != 0 {
        add_default_directory_ids(&mut data);
    }
    Ok(Control::Kraft { label, data })
}

/// Checks the version with which a control record's key or value begins.
fn check_version(bytes: &[u8]) -> Result<(), ControlFault> {
    let version = Reader::new(bytes).i16()?;
    if version < 0 {
        return Err(ControlFault::Version(version));
    }
    Ok(())
}

/// Gives each voter of a leader change the field `voterDirectoryId`, which version 1 has added.
fn add_default_directory_ids(data: &mut Value) {
    let Some(Value::Number(1..)) = data.get("version") else { return };
    for list in ["voters", "grantingVoters"] {
        let Some(Value::List(voters)) = data.get_mut(list) else { continue };
        for voter in voters {
            let Value::Struct(fields) = voter else { continue };
            let has_only_voter_id = fields.len() == 1;
            if has_only_voter_id {
                fields.push(("voterDirectoryId", Value::Text(id::encode([0; 16]))));
            }
        }
    }
}

/// The reason why a control record can't be decoded.
#[derive(Debug, thiserror::Error)]
enum ControlFault {
    #[error("a control record that is none: {0}")]
    Bytes(#[from] CompactError),
    #[error("a control record has version {0}, and none is below 0")]
    Version(i16),
    #[error("a control record: {0}")]
    Record(#[from] schema::SchemaError),
}

/// Returns the largest timestamp among a batch's records, which is the one that the time index
/// should have. It is -1 for a batch without records.
///
/// # Errors
/// [`LogFileError`].
pub fn largest_timestamp(log: &mut LogFile, frame: BatchFrame) -> Result<i64, LogFileError> {
    if frame.magic < MAGIC_V2 {
        return Ok(legacy::old_batch(log, frame)?.max_timestamp);
    }
    let (header, _has_valid_crc) = log.header(frame)?;
    let codec = header.codec().map_err(|error| batch_error(log, frame, error))?;
    check_header_fits(log, frame)?;
    if header.record_count == 0 {
        return Ok(-1);
    }

    let payload = payload(log, frame, codec)?;
    let mut largest = -1;
    for record in RecordsIter::new(&header, &payload) {
        let record = record.map_err(|error| batch_error(log, frame, error))?;
        largest = largest.max(record.timestamp.0);
    }
    Ok(largest)
}

/// Returns a batch's last offset. A batch that is too short to have the field `lastOffsetDelta`
/// counts as having one offset.
///
/// # Errors
/// [`LogFileError`].
pub fn last_offset(log: &mut LogFile, frame: BatchFrame) -> Result<i64, LogFileError> {
    if frame.magic < MAGIC_V2 {
        return Ok(frame.offset);
    }
    let header = log.bytes(frame.at, frame.size.min(u64_of(HEADER_BYTES)))?;
    let from_delta = header.get(LAST_OFFSET_DELTA_AT..).unwrap_or_default();
    let delta = Reader::new(from_delta).i32().unwrap_or(0);
    Ok(frame.offset.wrapping_add(delta.into()))
}
