//! The reasons why an input or one of its records is refused.

use super::{CSV_COLUMNS_MAX, JSON_DEPTH_MAX, Spelling};

/// The number of names that a message lists.
const NAMES_MAX: usize = 20;
/// The number of characters of a name or a time that a message repeats.
const EXCERPT_CHARS_MAX: usize = 48;

/// A fault in an input, with its place.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct ParseError {
    /// The line of the input, counted from 1.
    pub line: u64,
    /// The fault on that line.
    pub cause: Cause,
}

/// The fault of a record. A message quotes nothing from the record but possible names and times.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Cause {
    /// The record is larger than this limit.
    #[error("the record is larger than {0} bytes")]
    TooLarge(usize),
    /// The input is no text that can be read. The message names its kind and a remedy.
    #[error("{0}")]
    NotText(&'static str),
    /// The record is not valid UTF-8.
    #[error(
        "the text is not UTF-8; name its encoding, such as --encoding windows-1252 (over HTTP, \
         charset=windows-1252 in Content-Type)"
    )]
    NotUtf8,
    /// The input has bytes that are invalid in the encoding of this name.
    #[error("the input begins as {0}, but here it is not valid {0}")]
    NotInCharset(&'static str),
    /// The record breaks JSON's grammar.
    #[error("invalid JSON: {0}")]
    Json(String),
    /// Arrays and objects are nested too deeply.
    #[error("the JSON is nested deeper than {JSON_DEPTH_MAX} levels")]
    TooDeep,
    /// A quoted field of CSV has no end.
    #[error(
        "a quote that opens in this row is never closed; if quotes are ordinary text, give {}",
        .0.option("quoting", "none")
    )]
    UnclosedQuote(Spelling),
    /// A quoted field of CSV goes on after its end.
    #[error(
        "text follows a closing quote: a quote in this row is not closed, or a quote inside a \
         field is not written twice (\"\"); give {} if quotes are ordinary text, or {} for \\\"",
        .0.option("quoting", "none"),
        .0.option("quoting", "backslash")
    )]
    TextAfterQuote(Spelling),
    /// A row of CSV has too many columns.
    #[error("the row has more than {CSV_COLUMNS_MAX} columns")]
    TooManyColumns,
    /// The input can be read in two ways. The message names both, and the option that selects each.
    #[error("{0}")]
    Ambiguous(String),
    /// The sample ended before the header.
    #[error(
        "the table begins too late for its layout to be inferred; give {} and a separator, such \
         as {}",
        .0.option("header_row", "LINE"),
        .0.option("separator", "comma")
    )]
    BeyondSample(Spelling),
    /// The line that was given as the header has no content.
    #[error("the header row is empty or beyond the end of the input; empty lines count as lines")]
    NoHeader,
    /// The line that was given as the header is among the lines that are to be skipped.
    #[error("the header row is among the skipped lines; lines count from the start of the input")]
    SkippedHeader,
    /// A row of CSV doesn't fit the columns.
    #[error("the row has {found} field(s), but {expected}")]
    Ragged {
        /// The number of fields in the row.
        found: usize,
        /// A description of the columns, and of the options that change them.
        expected: String,
    },
    /// The key field or the time field isn't there.
    #[error("no field {field:?}; there are: {names}")]
    NoField {
        /// The name that the user has given.
        field: String,
        /// A list of the names that the record has.
        names: String,
    },
    /// Several columns or members match this name.
    #[error("more than one field is named {0:?}")]
    AmbiguousField(String),
    /// This field can't be read, because the value is no object.
    #[error("no field {0:?}: the value is not a JSON object")]
    NoObject(String),
    /// The time field is `null` or empty.
    #[error("the time is empty")]
    EmptyTime,
    /// This text is in no known spelling, or names a day that doesn't exist.
    #[error(
        "{0:?} is not a valid time; write 2026-11-30T14:00:00Z or seconds since 1970, or give \
         its layout, such as {option}",
        option = .1.option("time_format", "%d.%m.%Y %H:%M")
    )]
    NoTime(String, Spelling),
    /// The size of this number doesn't show its unit.
    #[error(
        "the time {0:?} is ambiguous: its size doesn't show a unit; give {unit} (or ms, us, ns) \
         for a count since 1970, or a layout such as {layout}",
        unit = .1.option("time_format", "s"),
        layout = .1.option("time_format", "%y%m%d")
    )]
    AmbiguousNumber(String, Spelling),
    /// This number has lost the digits that tell the minute.
    #[error(
        "the time {0:?} is rounded, as spreadsheets and awk print long numbers; format the column \
         as a number without an exponent, and save it again"
    )]
    RoundedNumber(String),
    /// The format that was given is wrong for any time.
    #[error("the time format {format:?} is invalid: {why}")]
    BadTimeFormat {
        /// The format.
        format: String,
        /// The fault of the format.
        why: String,
    },
    /// The time doesn't fit the format that was given.
    #[error("the time {text:?} doesn't fit the format {format:?}: {why}")]
    TimeFormat {
        /// The time.
        text: String,
        /// The format.
        format: String,
        /// The way in which the time differs from the format.
        why: String,
    },
    /// Kafka has no negative timestamps.
    #[error("the time {0:?} is before 1970, which a record's timestamp can't be")]
    Before1970(String),
}

impl Cause {
    pub(super) fn ambiguous(subject: &str, one: String, other: String) -> Cause {
        Cause::Ambiguous(format!("{subject} is ambiguous: either {one}, or {other}"))
    }
}

/// The start of a text, for a message.
pub(super) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text.to_owned(),
    }
}

/// The names of columns or members, for a message.
#[derive(Default)]
pub(super) struct Names {
    listed: Vec<String>,
    count: usize,
}

impl Names {
    pub(super) fn of(names: &[&str]) -> Names {
        let mut list = Names::default();
        for name in names {
            list.push(name);
        }
        list
    }

    pub(super) fn push(&mut self, name: &str) {
        self.count += 1;
        if self.count <= NAMES_MAX {
            self.listed.push(format!("{:?}", excerpt(name)));
        }
    }

    pub(super) fn text(&self) -> String {
        match self.count {
            0 => "none".to_owned(),
            1..=NAMES_MAX => self.listed.join(", "),
            count => format!("{} and {} more", self.listed.join(", "), count - NAMES_MAX),
        }
    }
}
