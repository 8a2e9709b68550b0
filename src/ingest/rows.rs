//! CSV: each row becomes a JSON object of strings, with the names of the header.
//!
//! The `csv` crate splits and unquotes the fields, and accepts any input. So the quotes are
//! followed here too, to find the end of a row in a stream and to refuse what it would misread.

use std::borrow::Cow;
use std::collections::{HashSet, VecDeque};

use csv::{ReaderBuilder, StringRecord, Terminator};

use super::error::{Names, excerpt};
use super::fields::{self, Found};
use super::{Cause, Options, encoding, event_time};

/// Columns of a header: as many as a spreadsheet has.
pub const CSV_COLUMNS_MAX: usize = 16_384;

/// Names of a header that are tried as times.
const NAMES_TRIED_MAX: usize = 32;

/// The separators that a header can show. Of equally frequent ones the last counts.
const SEPARATORS: [u8; 4] = *b"|,;\t";

pub(super) fn can_separate(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"\"\r\n".contains(&byte)
}

/// Where in a field a byte stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// There have been spaces at most.
    Start,
    Plain,
    Quoted,
    /// After a quote, which ends the field unless another follows at once.
    Closed,
    /// In spaces after the closing quote.
    Padding,
}

impl State {
    /// The state after a byte. An unknown separator may be any of [`SEPARATORS`].
    fn after(self, byte: u8, separator: Option<u8>) -> State {
        match (self, byte) {
            (State::Quoted, b'"') => State::Closed,
            (State::Quoted, _) | (State::Start | State::Closed, b'"') => State::Quoted,
            _ if separator.map_or_else(|| SEPARATORS.contains(&byte), |it| it == byte) => {
                State::Start
            }
            (State::Start, b' ') => State::Start,
            (State::Closed | State::Padding, b' ') => State::Padding,
            _ => State::Plain,
        }
    }
}

pub(super) struct Rows {
    /// Known at the latest with the header.
    separator: Option<u8>,
    /// The state of the search for the end of a row.
    state: State,
    table: Option<Table>,
}

impl Rows {
    pub(super) fn new(separator: Option<u8>) -> Rows {
        Rows { separator, state: State::Start, table: None }
    }

    pub(super) fn has_header(&self) -> bool {
        self.table.is_some()
    }

    /// The line end of the current row, if it is among these next bytes.
    pub(super) fn find_end(&mut self, text: &[u8]) -> Option<usize> {
        for (at, byte) in text.iter().enumerate() {
            if matches!(byte, b'\n' | b'\r') && self.state != State::Quoted {
                self.state = State::Start;
                return Some(at);
            }
            self.state = self.state.after(*byte, self.separator);
        }
        None
    }

    /// The object and the fields of a row; nothing for the header and for a row without content.
    pub(super) fn convert(
        &mut self,
        row: &[u8],
        line: u64,
        options: &Options,
    ) -> Result<Option<(&[u8], Found<'_>)>, Cause> {
        if encoding::text(row)?.trim().is_empty() {
            return Ok(None);
        }
        if self.table.is_none() {
            return self.begin(row, line, options).map(|()| None);
        }
        self.table.as_mut().map_or(Ok(None), |table| table.convert(row, options))
    }

    /// Takes the header, or a line that may stand before it.
    fn begin(&mut self, row: &[u8], line: u64, options: &Options) -> Result<(), Cause> {
        // Excel's way to name the separator.
        if let [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', named, rest @ ..] = row
            && can_separate(*named)
            && rest.iter().all(|byte| byte == named)
        {
            self.separator = self.separator.or(Some(*named));
            return Ok(());
        }
        // Windows PowerShell's Export-Csv begins with the type of its objects.
        let is_type = row.starts_with(b"#TYPE ");
        if is_type || row.iter().all(|byte| SEPARATORS.contains(byte) || b" \"".contains(byte)) {
            return Ok(());
        }
        let separator = self.separator.unwrap_or_else(|| detect_separator(row));
        self.table = Some(Table::new(row, line, separator, options)?);
        self.separator = Some(separator);
        Ok(())
    }
}

/// The separator that is most frequent outside quotes.
fn detect_separator(header: &[u8]) -> u8 {
    let (mut state, mut counts) = (State::Start, [0_usize; SEPARATORS.len()]);
    for byte in header {
        state = state.after(*byte, None);
        for (count, separator) in counts.iter_mut().zip(SEPARATORS) {
            *count += usize::from(state == State::Start && *byte == separator);
        }
    }
    let seen = SEPARATORS.into_iter().zip(counts).filter(|(_, count)| *count > 0);
    seen.max_by_key(|(_, count)| *count).map_or(b',', |(separator, _)| separator)
}

/// Splits rows into their fields.
struct Splitter {
    separator: u8,
    /// Whether a space after a separator is layout, as in `id, name`.
    is_spaced: bool,
    /// Always gets a whole row with a newline, so it never sees its input end.
    reader: csv::Reader<VecDeque<u8>>,
    fields: StringRecord,
}

impl Splitter {
    fn new(separator: u8) -> Splitter {
        let reader = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(b'\n'))
            .has_headers(false)
            .flexible(true)
            .from_reader(VecDeque::new());
        Splitter { separator, is_spaced: false, reader, fields: StringRecord::new() }
    }

    /// Splits a row of UTF-8 that isn't blank. Spaces around a quoted field are dropped.
    fn split(&mut self, row: &[u8]) -> Result<(), Cause> {
        let input = self.reader.get_mut();
        input.clear();
        let (mut state, mut spaces, mut separators) = (State::Start, 0, 0);
        for &byte in row {
            let next = state.after(byte, Some(self.separator));
            let is_separator = next == State::Start && byte == self.separator;
            separators += usize::from(is_separator);
            match (state, next) {
                (State::Closed | State::Padding, State::Plain) => {
                    return Err(Cause::TextAfterQuote);
                }
                // The reader would keep a position for each further field.
                _ if separators > CSV_COLUMNS_MAX => return Err(Cause::TooManyColumns),
                (_, State::Padding) => {}
                (State::Start, State::Start) if !is_separator => spaces += 1,
                _ => {
                    if spaces > 0 && next != State::Quoted && !self.is_spaced {
                        input.extend(std::iter::repeat_n(b' ', spaces));
                    }
                    spaces = 0;
                    input.push_back(byte);
                }
            }
            state = next;
        }
        if state == State::Quoted {
            return Err(Cause::UnclosedQuote);
        }
        input.extend(std::iter::repeat_n(b' ', if self.is_spaced { 0 } else { spaces }));
        input.push_back(b'\n');
        let is_read = self.reader.read_record(&mut self.fields).unwrap_or(false);
        if is_read { Ok(()) } else { Err(Cause::NotUtf8) }
    }
}

/// The rows under one header.
struct Table {
    splitter: Splitter,
    header: StringRecord,
    header_line: u64,
    /// Each column's name in JSON, with the colon.
    prefixes: Vec<String>,
    /// Columns up to the last that has a name. The others come from separators at the line's end.
    named: usize,
    key: Option<usize>,
    time: Option<usize>,
    object: Vec<u8>,
}

impl Table {
    fn new(row: &[u8], line: u64, separator: u8, options: &Options) -> Result<Table, Cause> {
        let mut splitter = Splitter::new(separator);
        splitter.split(row)?;
        let mut after_separators = row.split(|byte| *byte == separator).skip(1).peekable();
        splitter.is_spaced = after_separators.peek().is_some_and(|it| it.starts_with(b" "))
            && after_separators.all(|it| it.first().is_none_or(|first| *first == b' '));
        let header: StringRecord = splitter.fields.iter().map(str::trim).collect();
        let names: Vec<&str> = header.iter().collect();
        let named = names.iter().rposition(|name| !name.is_empty()).map_or(0, |at| at + 1);
        if names.len() > CSV_COLUMNS_MAX {
            return Err(Cause::TooManyColumns);
        }
        if named == 1 && names.len() > 2 {
            return Err(Cause::Title);
        }
        // A field that is found shows that this is a header, whatever its other names are.
        let is_time = |name: &&&str| event_time(name).is_ok_and(|time| time.0 > 0);
        if !options.has_fields()
            && let Some(time) = names.iter().take(NAMES_TRIED_MAX).find(is_time)
        {
            return Err(Cause::NoHeader(excerpt(time)));
        }
        let column = |field: &Option<String>| {
            field.as_deref().map(|field| fields::column(&names, field)).transpose()
        };
        let (key, time) = (column(&options.key_field)?, column(&options.time_field)?);
        let prefixes = prefixes(&names);
        let object = Vec::new();
        Ok(Table { splitter, header, header_line: line, prefixes, named, key, time, object })
    }

    fn convert(
        &mut self,
        row: &[u8],
        options: &Options,
    ) -> Result<Option<(&[u8], Found<'_>)>, Cause> {
        self.splitter.split(row)?;
        let cells = &self.splitter.fields;
        // Files that were joined, or a log that was rotated, repeat the header.
        let is_header = self.named > 1 && cells.iter().map(str::trim).eq(self.header.iter());
        if is_header || (cells.len() > 1 && cells.as_slice().trim().is_empty()) {
            return Ok(None);
        }
        let has_surplus = cells.iter().skip(self.header.len()).any(|it| !it.trim().is_empty());
        if cells.len() < self.named || has_surplus {
            return Err(self.ragged());
        }
        self.object.clear();
        self.object.push(b'{');
        for (at, (prefix, cell)) in self.prefixes.iter().zip(cells).enumerate() {
            if at < self.named || !cell.is_empty() {
                self.object.extend(&b","[..usize::from(self.object.len() > 1)]);
                self.object.extend_from_slice(prefix.as_bytes());
                serde_json::to_writer(&mut self.object, cell).expect("a vector takes any string");
            }
        }
        self.object.push(b'}');
        let cell = |at: usize| cells.get(at).unwrap_or_default();
        let key = self.key.map(cell).filter(|key| !key.is_empty());
        let timestamp = self.time.map(|at| fields::time(cell(at), options)).transpose()?;
        let key = key.map(|key| Cow::Borrowed(key.as_bytes()));
        Ok(Some((self.object.as_slice(), Found { key, timestamp })))
    }

    fn ragged(&self) -> Cause {
        let mut names = Names::default();
        self.header.iter().for_each(|name| names.push(name));
        Cause::Ragged {
            found: self.splitter.fields.len(),
            wanted: self.header.len(),
            header_line: self.header_line,
            separator: char::from(self.splitter.separator),
            names: names.text(),
        }
    }
}

/// The names in JSON. A missing or repeated one gets the number of its column, so no cell is lost.
fn prefixes(names: &[&str]) -> Vec<String> {
    let given: HashSet<&str> = names.iter().copied().collect();
    let mut seen = HashSet::new();
    let prefix = |(number, name): (usize, &str)| {
        let mut unique = name.to_owned();
        if name.is_empty() || !seen.insert(name.to_owned()) {
            unique = format!("{}_{number}", if name.is_empty() { "column" } else { name });
            while given.contains(unique.as_str()) {
                unique.push('_');
            }
        }
        format!("{}:", serde_json::Value::String(unique))
    };
    (1..).zip(names.iter().copied()).map(prefix).collect()
}
