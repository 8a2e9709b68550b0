//! Files and request bodies with structure become records: lines, NDJSON, JSON and CSV.
//!
//! `produce` and the REST port share this parser. It does no I/O: [`Parser`] takes the input in
//! pieces of any size and holds at most one record of it.
//!
//! ```text
//! bytes -> encoding -> where a record ends -> its value -> its key and its time
//!          (BOM)       (parser, values, rows) (json, rows) (fields, time)
//! ```

mod error;

mod parser;

mod encoding;

mod values;

mod json;

mod rows;

mod fields;

mod time;

pub use self::error::{Cause, ParseError};
pub use self::json::{JSON_DEPTH_MAX, check_depth};
pub use self::parser::{Parser, parse};
pub use self::rows::CSV_COLUMNS_MAX;
pub use self::time::{event_time, event_time_as};
use crate::units::Timestamp;

/// The default of [`Options::record_bytes_max`]: a broker's largest frame has no room for more.
pub const RECORD_BYTES_MAX: usize = 64 << 20;

/// How an input is divided into records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Each line that isn't empty. With a field option it has to be JSON.
    Lines,
    /// Each line that isn't blank; it has to be one JSON value.
    Ndjson,
    /// Each element of a top-level array, and each other top-level value.
    Json,
    /// Each row after the header, as a JSON object of strings with the header's names.
    Csv,
    /// The whole input. With a field option it has to be JSON.
    Binary,
}

/// What to make of an input.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// How it is divided.
    pub format: Format,
    /// The column, member or dotted path that has the key.
    pub key_field: Option<String>,
    /// The one that has the time.
    pub time_field: Option<String>,
    /// How times are written, as [`event_time_as`] takes it; any usual spelling without one.
    pub time_format: Option<String>,
    /// The separator of CSV; without one the header shows it.
    pub separator: Option<u8>,
    /// The largest record, in the input and as a value.
    pub record_bytes_max: usize,
}

impl Options {
    /// Records without keys and times.
    pub fn new(format: Format) -> Options {
        Options {
            format,
            key_field: None,
            time_field: None,
            time_format: None,
            separator: None,
            record_bytes_max: RECORD_BYTES_MAX,
        }
    }

    fn has_fields(&self) -> bool {
        self.key_field.is_some() || self.time_field.is_some()
    }
}

/// One record of an input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Parsed<'a> {
    /// The key field: a string without its quotes, other JSON as it is written. There is none for
    /// `null` and for an empty cell.
    pub key: Option<&'a [u8]>,
    /// The bytes as they were sent, or the object that a CSV row has become.
    pub value: &'a [u8],
    /// The time field.
    pub timestamp: Option<Timestamp>,
    /// The line on which it begins, from 1.
    pub line: u64,
}

/// The separator of CSV that a user names: a character, `\t`, or a word such as `tab`.
///
/// # Errors
/// A message.
pub fn separator(text: &str) -> Result<u8, String> {
    match text.to_ascii_lowercase().as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        b"comma" => Ok(b','),
        b"semicolon" => Ok(b';'),
        b"pipe" => Ok(b'|'),
        b"space" => Ok(b' '),
        [byte] if rows::can_separate(*byte) => Ok(*byte),
        _ => Err(format!("{text:?} is no separator; give one character such as ; or write tab")),
    }
}
