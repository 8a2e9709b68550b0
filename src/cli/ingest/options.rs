//! The options that say how an input is read. An option that is absent is inferred.

use super::{CSV_COLUMNS_MAX, Charset, Format, RECORD_BYTES_MAX, csv, time};

/// The names of the options that apply to CSV only. [`Options::set`] accepts them.
pub const CSV_OPTIONS: &[&str] = &["separator", "header_row", "columns", "quoting", "skip_lines"];

/// The description of an input.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// How it is divided.
    pub format: Format,
    /// The column, member or dotted path that has the key.
    pub key_field: Option<String>,
    /// The one that has the time.
    pub time_field: Option<String>,
    /// How times are written, as [`super::event_time_as`] takes it.
    pub time_format: Option<String>,
    /// The separator of CSV.
    pub separator: Option<u8>,
    /// The position of the column names. `header=absent` in a media type is [`HeaderRow::None`].
    pub header_row: Option<HeaderRow>,
    /// The column names. They replace a header that is declared; otherwise every row is data.
    pub columns: Option<Box<[String]>>,
    /// The quoting of CSV.
    pub quoting: Option<Quoting>,
    /// The number of lines above a table, which are not read. Line numbers still count them.
    pub skip_lines: u64,
    /// The encoding of an input that has no byte order mark.
    pub charset: Charset,
    /// Whether the media type or the format says TSV. `separator` overrides it.
    pub declares_tsv: bool,
    /// Whether the media type says `header=present`. `header_row` overrides it.
    pub declares_header: bool,
    /// How messages spell these options.
    pub spelling: Spelling,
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
            header_row: None,
            columns: None,
            quoting: None,
            skip_lines: 0,
            charset: Charset::UTF_8,
            declares_tsv: false,
            declares_header: false,
            spelling: Spelling::Query,
            record_bytes_max: RECORD_BYTES_MAX,
        }
    }

    /// Sets one of [`CSV_OPTIONS`], or `time_format`, from a user's text.
    ///
    /// # Errors
    /// A message.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "separator" => self.separator = Some(separator(value)?),
            "header_row" => self.header_row = Some(header_row(value)?),
            "columns" => self.columns = Some(columns(value)?),
            "quoting" => self.quoting = Some(quoting(value)?),
            "skip_lines" => {
                let invalid = |_| format!("skip_lines is a number of lines, not {value:?}");
                self.skip_lines = value.trim().parse().map_err(invalid)?;
            }
            "time_format" => self.time_format = Some(time_format(value)?),
            _ => return Err(format!("there is no option {name:?}")),
        }
        Ok(())
    }

    pub(super) fn has_fields(&self) -> bool {
        self.key_field.is_some() || self.time_field.is_some()
    }
}

/// The position of the column names in CSV.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeaderRow {
    /// Every row is data.
    None,
    /// The names are on this line, counted from 1. Earlier lines are skipped.
    Line(u64),
}

/// The way in which a field of CSV holds separators, line breaks and quotes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Quoting {
    /// Double quotes enclose the field, and an inner quote is written twice (RFC 4180).
    Double,
    /// Single quotes enclose the field, and an inner quote is written twice.
    Single,
    /// Double quotes enclose the field, and a backslash escapes the next special character.
    Backslash,
    /// Quotes are ordinary text, and each line is a row.
    None,
}

impl Quoting {
    pub(super) fn name(self) -> &'static str {
        match self {
            Quoting::Double => "double",
            Quoting::Single => "single",
            Quoting::Backslash => "backslash",
            Quoting::None => "none",
        }
    }
}

/// The way in which messages spell an option.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spelling {
    /// As a flag in a shell: `--header-row 3`.
    Flag,
    /// As a query parameter: `header_row=3`.
    Query,
}

impl Spelling {
    /// Spells an option so that it can be pasted. The value is never a user's text.
    pub(super) fn option(self, name: &str, value: impl ToString) -> String {
        let flag = name.replace('_', "-");
        let value = value.to_string();
        let is_word = value.bytes().all(|it| it.is_ascii_alphanumeric() || it == b',');
        match self {
            Spelling::Flag if is_word => format!("--{flag} {value}"),
            Spelling::Flag => format!("--{flag} '{value}'"),
            Spelling::Query => {
                let value = value
                    .replace('%', "%25")
                    .replace('^', "%5E")
                    .replace('\\', "%5C")
                    .replace(' ', "+");
                format!("{name}={value}")
            }
        }
    }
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
        br"\x01" => Ok(0x01),
        br"\x1f" => Ok(0x1f),
        b"space" => Ok(b' '),
        [byte] if csv::can_separate(*byte) => Ok(*byte),
        _ => Err(format!("{text:?} is no separator; give one character such as ; or write tab")),
    }
}

/// The name of a separator, as [`separator`] accepts it.
pub(super) fn separator_name(separator: u8) -> String {
    match separator {
        b'\t' => "tab".to_owned(),
        b',' => "comma".to_owned(),
        b';' => "semicolon".to_owned(),
        b'|' => "pipe".to_owned(),
        b' ' => "space".to_owned(),
        other => other.escape_ascii().to_string(),
    }
}

/// Parses the option `header_row`.
///
/// # Errors
/// A message.
pub fn header_row(text: &str) -> Result<HeaderRow, String> {
    match text.trim().parse() {
        Ok(line @ 1..) => Ok(HeaderRow::Line(line)),
        _ if text.trim().eq_ignore_ascii_case("none") => Ok(HeaderRow::None),
        _ => Err(format!("the header row is a line number from 1, or none, but not {text:?}")),
    }
}

/// Parses the option `quoting`.
///
/// # Errors
/// A message.
pub fn quoting(text: &str) -> Result<Quoting, String> {
    [Quoting::Double, Quoting::Single, Quoting::Backslash, Quoting::None]
        .into_iter()
        .find(|it| it.name().eq_ignore_ascii_case(text.trim()))
        .ok_or_else(|| format!("the quoting is double, single, backslash or none, not {text:?}"))
}

/// Parses the option `columns`, which is one row of CSV.
///
/// # Errors
/// A message.
pub fn columns(text: &str) -> Result<Box<[String]>, String> {
    csv::names(text).filter(|names| names.iter().all(|it| !it.is_empty())).ok_or_else(|| {
        format!("the columns are 1 to {CSV_COLUMNS_MAX} names between commas, such as id,item")
    })
}

/// Parses the option `encoding`.
///
/// # Errors
/// A message.
pub fn charset(text: &str) -> Result<Charset, String> {
    Charset::named(text).ok_or_else(|| {
        format!("{text:?} is no known encoding; examples are windows-1252, shift_jis and utf-16le")
    })
}

/// Checks the option `time_format`.
///
/// # Errors
/// A message.
pub fn time_format(text: &str) -> Result<String, String> {
    time::check_format(text).map(|()| text.to_owned()).map_err(|cause| cause.to_string())
}
