//! `uringlog decode-flat`: decodes the *flat* layout, which has records without batches.
//!
//! Some introductions to Kafka's files show this layout, although no broker has written it since
//! 0.8, if ever. People try to read a `.log` by it, or write files in it. This tool shows what the
//! fields would be.
//!
//! ```text
//! offset i64 [size i32] key size i32, key, value size i32, value, timestamp i64, CRC-32 u32
//! ```
//!
//! Only some of those introductions have the size after the offset. The tool tries both variants,
//! and takes the one that decodes more of the file.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::disk::log_file::{LogFile, LogFileError, read_whole};
use crate::format::batch::MAGIC_V2;
use crate::format::compact::{CompactError, Reader};
use crate::format::schema::Value;
use crate::inspect::object::{long, number, object, or_null, text};
use crate::units::u64_of;

/// The number of characters that are shown of a key or a value.
const SHOWN_MAX: usize = 60;

/// The reason why a file isn't decoded.
#[derive(Debug, thiserror::Error)]
pub enum FlatError {
    /// The file can't be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The file does not begin with a record of the flat layout.
    #[error(
        "{}: not a record of the flat layout at its beginning: {error}; `uringlog dump` reads \
         Kafka's own files",
        path.display()
    )]
    NotFlat {
        /// The file.
        path: PathBuf,
        /// The error at which decoding stopped.
        error: CompactError,
    },
    /// Kafka could have written the file.
    #[error("{} begins with a batch of Kafka's: `uringlog dump` reads it", .0.display())]
    Kafkas(PathBuf),
    /// The file is empty.
    #[error("{} is empty: no record stands in it, of this layout or another", .0.display())]
    Empty(PathBuf),
    /// Standard output can't be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// The two variants of the flat layout.
#[derive(Clone, Copy)]
enum Variant {
    WithoutSize,
    WithSize,
}

/// A record of the flat layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Record<'a> {
    /// The position of the record's first byte in the file.
    at: usize,
    /// The position after the record's last byte.
    end: usize,
    offset: i64,
    size: Option<i32>,
    key: &'a [u8],
    value: &'a [u8],
    timestamp: i64,
    crc: u32,
    /// Whether `crc` is the CRC-32 of the record's other bytes.
    is_valid: bool,
}

/// The result of decoding a file in one variant.
struct Decoded<'a> {
    records: Vec<Record<'a>>,
    /// The position after the last record.
    end: usize,
    /// The reason why the bytes from `end` on are no record, if there are such bytes.
    error: Option<CompactError>,
}

impl Decoded<'_> {
    /// Whether the file has the flat layout: either all of its bytes are records, or at least one
    /// record has a valid checksum.
    fn is_flat(&self) -> bool {
        let has_valid_checksum = self.records.iter().any(|record| record.is_valid);
        !self.records.is_empty() && (self.error.is_none() || has_valid_checksum)
    }
}

/// Decodes the record at position `at` of a file.
fn decode_record(file: &[u8], at: usize, variant: Variant) -> Result<Record<'_>, CompactError> {
    let mut reader = Reader::new(&file[at..]);
    let offset = reader.i64()?;
    let size = match variant {
        Variant::WithoutSize => None,
        Variant::WithSize => Some(reader.i32()?),
    };
    let key = take_length_prefixed(&mut reader)?;
    let value = take_length_prefixed(&mut reader)?;
    let timestamp = reader.i64()?;
    let crc_at = file.len() - reader.left();
    let crc = u32::from_be_bytes(reader.array()?);
    let end = file.len() - reader.left();

    let mut computed = flate2::Crc::new();
    computed.update(&file[at..crc_at]);
    let is_valid = computed.sum() == crc;
    Ok(Record { at, end, offset, size, key, value, timestamp, crc, is_valid })
}

fn take_length_prefixed<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], CompactError> {
    let length = u32::from_be_bytes(reader.array()?);
    reader.take(usize::try_from(length).expect("32 bits fit"))
}

fn decode(file: &[u8], variant: Variant) -> Decoded<'_> {
    let mut decoded = Decoded { records: Vec::new(), end: 0, error: None };
    while decoded.end < file.len() {
        match decode_record(file, decoded.end, variant) {
            // No real record has a negative offset, so the lengths have fitted only by chance.
            Ok(record) if record.offset < 0 => {
                decoded.error = Some(CompactError::Truncated);
                break;
            }
            Ok(record) => {
                decoded.end = record.end;
                decoded.records.push(record);
            }
            Err(error) => {
                decoded.error = Some(error);
                break;
            }
        }
    }
    decoded
}

/// Decodes a file in the variant that gets further.
fn decode_best_variant(file: &[u8]) -> Decoded<'_> {
    let without_size = decode(file, Variant::WithoutSize);
    let with_size = decode(file, Variant::WithSize);
    if without_size.end < with_size.end { with_size } else { without_size }
}

/// Whether the bytes begin with records of the flat layout.
///
/// A file of zeros would decode as well, but does not count, because brokers preallocate such
/// files.
pub fn is_flat(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| *byte != 0) && decode_best_variant(bytes).is_flat()
}

/// Whether a file begins with bytes that could be one of Kafka's batches.
///
/// # Errors
/// `LogFileError::Read`.
pub fn begins_with_batch(log: &mut LogFile) -> Result<bool, LogFileError> {
    match log.batch(0, log.length()) {
        Ok(Some(frame)) => Ok((0..=MAGIC_V2).contains(&frame.magic)),
        Ok(None) | Err(LogFileError::Corrupt { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Prints the flat records with which a file begins.
///
/// # Errors
/// [`FlatError`].
pub fn run(path: &Path, out: &mut dyn Write) -> Result<(), FlatError> {
    let read_error = |error| FlatError::Read { path: path.to_owned(), error };
    let bytes = read_whole(path).map_err(read_error)?;
    let has_batch = LogFile::open(path).and_then(|mut log| begins_with_batch(&mut log));
    if has_batch.unwrap_or(false) && !is_flat(&bytes) {
        return Err(FlatError::Kafkas(path.to_owned()));
    }
    let json = false;
    print(path, &bytes, json, out)
}

/// Prints a flat file whose bytes are already read. JSON output has one object a line.
///
/// # Errors
/// [`FlatError`].
pub fn print(path: &Path, bytes: &[u8], json: bool, out: &mut dyn Write) -> Result<(), FlatError> {
    if bytes.is_empty() {
        return Err(FlatError::Empty(path.to_owned()));
    }
    let decoded = decode_best_variant(bytes);
    if !decoded.is_flat() {
        let error = decoded.error.unwrap_or(CompactError::Truncated);
        return Err(FlatError::NotFlat { path: path.to_owned(), error });
    }

    let what = "no Kafka segment: its records stand alone, without batches, as in no version of \
                Kafka since 0.8. A broker would cut it off at its first byte.";
    if json {
        let fields = [("file", text(path.display())), ("what", text(what))];
        writeln!(out, "{}", object("flatFile", fields).to_json())?;
    } else {
        writeln!(out, "{} is {what}", path.display())?;
    }

    for record in &decoded.records {
        if json {
            write_json(record, out)?;
        } else {
            write_text(record, out)?;
        }
    }

    let Some(error) = decoded.error else { return Ok(()) };
    let position = decoded.end;
    let bytes_left = bytes.len() - position;
    if json {
        let fields = [
            ("position", long(u64_of(position))),
            ("bytes", long(u64_of(bytes_left))),
            ("what", text(error)),
        ];
        writeln!(out, "{}", object("noRecord", fields).to_json())?;
    } else {
        writeln!(out, "the {bytes_left} bytes from position {position} on are no record: {error}")?;
    }
    Ok(())
}

fn write_text(record: &Record<'_>, out: &mut dyn Write) -> io::Result<()> {
    let size = record.size.map(|size| format!(" size: {size}")).unwrap_or_default();
    let crc_verdict = if record.is_valid {
        "that of the bytes before it"
    } else {
        "not the CRC-32 of the bytes before it"
    };
    writeln!(
        out,
        "position: {} offset: {}{size} keySize: {} key: {} valueSize: {} value: {} timestamp: {} \
         crc: {} ({crc_verdict})",
        record.at,
        record.offset,
        record.key.len(),
        preview(record.key),
        record.value.len(),
        preview(record.value),
        record.timestamp,
        record.crc,
    )
}

fn write_json(record: &Record<'_>, out: &mut dyn Write) -> io::Result<()> {
    let fields = [
        ("position", long(u64_of(record.at))),
        ("offset", number(record.offset)),
        ("size", or_null(record.size.map(i64::from))),
        ("key", text(String::from_utf8_lossy(record.key))),
        ("value", text(String::from_utf8_lossy(record.value))),
        ("timestamp", number(record.timestamp)),
        ("crc", number(record.crc)),
        ("isValid", Value::Bool(record.is_valid)),
    ];
    writeln!(out, "{}", object("flatRecord", fields).to_json())
}

/// Returns the first characters of a key or a value, with control characters escaped.
fn preview(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut preview: String = text.chars().take(SHOWN_MAX).flat_map(char::escape_debug).collect();
    if text.chars().nth(SHOWN_MAX).is_some() {
        preview.push_str("...");
    }
    preview
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn flat(offset: i64, key: &[u8], value: &[u8], has_size: bool) -> Vec<u8> {
        let mut out = offset.to_be_bytes().to_vec();
        if has_size {
            out.extend_from_slice(&77_i32.to_be_bytes());
        }
        for part in [key, value] {
            out.extend_from_slice(&u32::try_from(part.len()).expect("short").to_be_bytes());
            out.extend_from_slice(part);
        }
        out.extend_from_slice(&1_700_000_000_000_i64.to_be_bytes());
        let mut crc = flate2::Crc::new();
        crc.update(&out);
        out.extend_from_slice(&crc.sum().to_be_bytes());
        out
    }

    #[test]
    fn of_an_empty_file_nothing_is_claimed() {
        let refused = print(Path::new("empty"), &[], false, &mut Vec::new());
        assert!(matches!(refused, Err(FlatError::Empty(_))));
    }

    fn printed(bytes: &[u8]) -> String {
        let mut out = Vec::new();
        print(Path::new("f.log"), bytes, false, &mut out).expect("flat");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn fields_are_shown_with_and_without_a_size() {
        for has_size in [false, true] {
            let bytes = [flat(0, b"k", b"v\n", has_size), flat(1, b"", b"w", has_size)].concat();
            assert!(is_flat(&bytes));
            let text = printed(&bytes);
            assert!(text.starts_with("f.log is no Kafka segment"), "{text}");
            assert!(text.contains("keySize: 1 key: k valueSize: 2 value: v\\n timestamp: 17"));
            assert_eq!(text.matches("(that of the bytes before it)").count(), 2, "{text}");
            assert_eq!(text.contains("size: 77"), has_size, "{text}");
        }
    }

    #[test]
    fn a_torn_record_is_told_of_and_another_format_refused() {
        let bytes = [flat(0, b"k", b"v", false), vec![1, 2, 3]].concat();
        assert!(is_flat(&bytes), "its checksum says so");
        let mut wrong = bytes.clone();
        wrong[12] ^= 1;
        assert!(!is_flat(&wrong) && !is_flat(&[0; 320]));
        assert!(printed(&bytes).contains("the 3 bytes from position 30 on"), "{}", printed(&bytes));
        let mut out = Vec::new();
        let error = print(Path::new("f.log"), &[0xff; 40], false, &mut out).expect_err("not flat");
        assert!(error.to_string().contains("not a record of the flat layout"));
    }

    #[test]
    fn a_segment_of_kafkas_is_not_called_flat() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("00000000000000000000.log");
        // An offset, and 40 bytes of format 2 in a batch, which read as a key.
        let batch = [&[0; 11][..], &[40], &[0, 0, 0, 0, 2], &[7; 35], &[0; 60]].concat();
        std::fs::write(&path, &batch).expect("written");
        let refused = run(&path, &mut Vec::new());
        assert!(matches!(refused, Err(FlatError::Kafkas(_))), "{refused:?}");
    }

    #[test]
    fn every_line_of_json_is_an_object() {
        let bytes = [flat(0, b"k\"", b"v\n", true), vec![1, 2, 3]].concat();
        let mut out = Vec::new();
        print(Path::new("f.log"), &bytes, true, &mut out).expect("flat");
        let out = String::from_utf8(out).expect("text");
        let kinds: Vec<&str> = out.lines().filter_map(|line| line.split('"').nth(3)).collect();
        assert_eq!(kinds, ["flatFile", "flatRecord", "noRecord"], "{out}");
        assert!(out.contains(r#""key":"k\"","value":"v\n","timestamp":17"#), "{out}");
        assert!(out.lines().all(|line| line.starts_with('{') && line.ends_with('}')), "{out}");
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let mut out = Vec::new();
            let _ = print(Path::new("f.log"), &bytes, true, &mut out);
        }
    }
}
