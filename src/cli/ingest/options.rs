//! The options that say how an input is read. An option that is absent is inferred.

use super::{CSV_COLUMNS_MAX, Cause, Charset, Format, RECORD_BYTES_MAX, csv, time};

/// The names of the options that apply to CSV only. [`Options::set`] accepts them.
pub const CSV_OPTIONS: &[&str] =
    &["separator", "header_row", "columns", "quoting", "comments", "skip_lines"];

/// The reason why a user's text is no value of an option. Most variants hold that text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OptionError {
    /// No option has this name.
    #[error("there is no option {0:?}")]
    Unknown(String),
    /// The value of `separator` is invalid.
    #[error("{0:?} is no separator; give one character such as ; or write tab")]
    Separator(String),
    /// The value of `header_row` is invalid.
    #[error("the header row is a line number from 1, or none, but not {0:?}")]
    HeaderRow(String),
    /// The value of `columns` is invalid.
    #[error("the columns are 1 to {CSV_COLUMNS_MAX} names between commas, such as id,item")]
    Columns,
    /// The value of `quoting` is invalid.
    #[error("the quoting is double, single, backslash or none, not {0:?}")]
    Quoting(String),
    /// The value of `comments` is invalid.
    #[error("comments is skip or none, not {0:?}")]
    Comments(String),
    /// The value of `skip_lines` is invalid.
    #[error("skip_lines is a number of lines, not {0:?}")]
    SkipLines(String),
    /// The value of `encoding` is invalid.
    #[error("{0:?} is no known encoding; examples are windows-1252, shift_jis and utf-16le")]
    Charset(String),
    /// The value of `time_format` is invalid.
    #[error(transparent)]
    TimeFormat(Cause),
}

/// The description of an input.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// The format, which decides where a record ends.
    pub format: Format,
    /// The column, member or dotted path that has the key.
    pub key_field: Option<String>,
    /// The column, member or dotted path that has the time.
    pub time_field: Option<String>,
    /// The unit or the layout of the times, in the form that [`super::event_time_as`] takes.
    pub time_format: Option<String>,
    /// The separator of CSV.
    pub separator: Option<u8>,
    /// The position of the column names. `header=absent` in a media type is [`HeaderRow::None`].
    pub header_row: Option<HeaderRow>,
    /// The column names. They replace a header that is declared; otherwise every row is data.
    pub columns: Option<Box<[String]>>,
    /// The quoting of CSV.
    pub quoting: Option<Quoting>,
    /// The meaning of the lines of CSV that begin with `#`.
    pub comments: Option<Comments>,
    /// The number of lines above a table, which are not read. Line numbers still count them.
    pub skip_lines: u64,
    /// The encoding of an input that has no byte order mark.
    pub charset: Charset,
    /// Whether the media type or the format says TSV. `separator` overrides it.
    pub declares_tsv: bool,
    /// Whether the media type says `header=present`. `header_row` overrides it.
    pub declares_header: bool,
    /// The way in which messages spell these options.
    pub spelling: Spelling,
    /// The size limit of a record, both in the input and as a value.
    pub record_bytes_max: usize,
}

impl Options {
    /// The default options for a format. The records have neither keys nor times.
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
            comments: None,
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
    /// [`OptionError`] if the text is invalid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), OptionError> {
        match name {
            "separator" => self.separator = Some(separator(value)?),
            "header_row" => self.header_row = Some(header_row(value)?),
            "columns" => self.columns = Some(columns(value)?),
            "quoting" => self.quoting = Some(quoting(value)?),
            "comments" => self.comments = Some(comments(value)?),
            "skip_lines" => {
                let invalid = |_| OptionError::SkipLines(value.to_owned());
                self.skip_lines = value.trim().parse().map_err(invalid)?;
            }
            "time_format" => self.time_format = Some(time_format(value)?),
            _ => return Err(OptionError::Unknown(name.to_owned())),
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

/// The meaning of the lines of CSV that begin with `#`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comments {
    /// They are comments, except for a header that [`HeaderRow::Line`] names.
    Skip,
    /// They are rows like any other.
    None,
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
    /// Spells an option so that it can be pasted. The value must not be a user's text, because only
    /// the characters of our own values are escaped.
    pub(super) fn option(self, name: &str, value: impl ToString) -> String {
        let flag = name.replace('_', "-");
        let value = value.to_string();
        let is_word = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b',');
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

    /// Joins spelt options that are to be given together.
    pub(super) fn join(self, options: &[&str]) -> String {
        options.join(match self {
            Spelling::Flag => " ",
            Spelling::Query => "&",
        })
    }
}

/// Parses the option `separator`: a character, `\t`, or a word such as `tab`.
///
/// # Errors
/// [`OptionError`] if the text is invalid.
pub fn separator(text: &str) -> Result<u8, OptionError> {
    match text.to_ascii_lowercase().as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        b"comma" => Ok(b','),
        b"semicolon" => Ok(b';'),
        b"pipe" => Ok(b'|'),
        br"\x01" => Ok(0x01),
        br"\x1f" => Ok(0x1f),
        b"space" => Ok(b' '),
        [byte] if csv::can_separate(*byte) => Ok(*byte),
        _ => Err(OptionError::Separator(text.to_owned())),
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
/// [`OptionError`] if the text is invalid.
pub fn header_row(text: &str) -> Result<HeaderRow, OptionError> {
    match text.trim().parse() {
        Ok(line @ 1..) => Ok(HeaderRow::Line(line)),
        _ if text.trim().eq_ignore_ascii_case("none") => Ok(HeaderRow::None),
        _ => Err(OptionError::HeaderRow(text.to_owned())),
    }
}

/// Parses the option `quoting`.
///
/// # Errors
/// [`OptionError`] if the text is invalid.
pub fn quoting(text: &str) -> Result<Quoting, OptionError> {
    [Quoting::Double, Quoting::Single, Quoting::Backslash, Quoting::None]
        .into_iter()
        .find(|quoting| quoting.name().eq_ignore_ascii_case(text.trim()))
        .ok_or_else(|| OptionError::Quoting(text.to_owned()))
}

/// Parses the option `comments`.
///
/// # Errors
/// [`OptionError`] if the text is invalid.
pub fn comments(text: &str) -> Result<Comments, OptionError> {
    match text.trim().to_ascii_lowercase().as_str() {
        "skip" => Ok(Comments::Skip),
        "none" => Ok(Comments::None),
        _ => Err(OptionError::Comments(text.to_owned())),
    }
}

/// Parses the option `columns`, which is one row of CSV.
///
/// # Errors
/// [`OptionError`] if the text is invalid.
pub fn columns(text: &str) -> Result<Box<[String]>, OptionError> {
    let names = csv::names(text).ok_or(OptionError::Columns)?;
    if names.iter().any(String::is_empty) {
        return Err(OptionError::Columns);
    }
    Ok(names)
}

/// Parses the option `encoding`.
///
/// # Errors
/// [`OptionError`] if the text is invalid.
pub fn charset(text: &str) -> Result<Charset, OptionError> {
    Charset::named(text).ok_or_else(|| OptionError::Charset(text.to_owned()))
}

/// Checks the option `time_format`.
///
/// # Errors
/// [`OptionError`] if the text is invalid.
pub fn time_format(text: &str) -> Result<String, OptionError> {
    time::check_format(text).map_err(OptionError::TimeFormat)?;
    Ok(text.to_owned())
}
