//! Parses files and request bodies into records. The formats are lines, NDJSON, JSON and CSV.
//!
//! `produce` and the REST port share this parser. It does no I/O: [`Parser`] takes the input in
//! pieces of any size. At the start it holds back a bounded *sample*, from which it infers the
//! options that the user has not given, such as the separator. [`Reading`] describes the result.
//! After the sample, the parser holds at most one record.
//!
//! ```text
//! bytes -> encoding -> sample   -> where a record ends    -> its value   -> its key and its time
//!          (BOM)       (parser)    (divider, values, csv)    (json, csv)    (fields, time)
//! ```

mod options;

mod error;

mod parser;

mod reading;

mod divider;

mod skipped;

mod encoding;

mod charset;

mod values;

mod json;

mod csv;

mod fields;

mod time;

pub mod expiry;

pub use self::charset::{Charset, Transcoder};
pub use self::csv::CSV_COLUMNS_MAX;
pub use self::error::{Cause, ParseError};
pub use self::json::JSON_DEPTH_MAX;
pub use self::options::{
    CSV_OPTIONS, Comments, HeaderRow, OptionError, Options, Quoting, Spelling, charset, columns,
    comments, header_row, quoting, separator, time_format,
};
pub use self::parser::{Parser, SAMPLE_BYTES_MAX, SAMPLE_LINES_MAX, parse, parse_each};
pub use self::reading::Reading;
pub use self::skipped::Skipped;
pub use self::time::{event_time, event_time_as};
use crate::units::Timestamp;

/// The default of [`Options::record_bytes_max`]: a broker's largest frame has no room for more.
pub const RECORD_BYTES_MAX: usize = 64 << 20;

/// The format of an input. Each variant says which parts of the input are records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Each line that isn't empty. With a key field or a time field, the record has to be JSON.
    Lines,
    /// Each line that isn't blank; it has to be one JSON value.
    Ndjson,
    /// Each element of a top-level array, and each other top-level value.
    Json,
    /// Each row after the header, as a JSON object of strings with the header's names.
    Csv,
    /// The whole input. With a key field or a time field, the record has to be JSON.
    Binary,
}

/// One record of an input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Parsed<'a> {
    /// The key field: a string without its quotes, other JSON as it is written. There is none for
    /// `null` and for an empty cell.
    pub key: Option<&'a [u8]>,
    /// The bytes as they were sent, or the object that a CSV row has become.
    pub value: &'a [u8],
    /// The value of the time field.
    pub timestamp: Option<Timestamp>,
    /// The line on which the record begins, counted from 1.
    pub line: u64,
}

/// A record with a fault that leaves the other records readable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rejected<'a> {
    /// The line of the fault, counted from 1.
    pub line: u64,
    /// The fault.
    pub cause: Cause,
    /// The record as the input has it, cut to [`Options::record_bytes_max`].
    pub bytes: &'a [u8],
}

impl From<Rejected<'_>> for ParseError {
    fn from(Rejected { line, cause, .. }: Rejected<'_>) -> ParseError {
        ParseError { line, cause }
    }
}
