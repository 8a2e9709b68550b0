//! Finds the end of a row, and splits a row into cells.
//!
//! The reader of the `csv` crate accepts any input and hides which cells were quoted. This code
//! refuses malformed quotes, and reports the quotes that it saw as evidence of the dialect.

use csv::StringRecord;

use super::CSV_COLUMNS_MAX;
use crate::ingest::{Cause, Quoting, Spelling};

/// The characters that give a table its structure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Dialect {
    pub separator: u8,
    pub quoting: Quoting,
}

/// The part of a cell that a byte stands in.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum State {
    /// The cell has had nothing but spaces so far.
    #[default]
    Start,
    /// In a cell without quotes around it.
    Plain,
    PlainEscape,
    Quoted,
    QuotedEscape,
    /// After a quote, which ends the cell unless another follows at once.
    Closed,
    /// In spaces after the closing quote.
    Padding,
    /// In text after the closing quote.
    Stray,
}

impl State {
    fn is_quoted(self) -> bool {
        matches!(self, State::Quoted | State::QuotedEscape)
    }
}

impl Dialect {
    fn quote(self) -> Option<u8> {
        match self.quoting {
            Quoting::Double | Quoting::Backslash => Some(b'"'),
            Quoting::Single => Some(b'\''),
            Quoting::None => None,
        }
    }

    fn step(self, state: State, byte: u8) -> State {
        let is_quote = self.quote() == Some(byte);
        let is_escape = byte == b'\\' && self.quoting == Quoting::Backslash;
        match state {
            State::PlainEscape => State::Plain,
            State::Quoted if is_escape => State::QuotedEscape,
            State::Quoted if is_quote => State::Closed,
            State::Quoted | State::QuotedEscape => State::Quoted,
            _ if byte == self.separator => State::Start,
            State::Start | State::Closed if is_quote => State::Quoted,
            State::Start if byte == b' ' => State::Start,
            State::Start | State::Plain if is_escape => State::PlainEscape,
            State::Start | State::Plain => State::Plain,
            State::Closed | State::Padding if byte == b' ' => State::Padding,
            State::Closed | State::Padding | State::Stray => State::Stray,
        }
    }
}

/// The reason why a row can't be split.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Malformed {
    UnclosedQuote,
    TextAfterQuote,
    TooManyColumns,
}

impl Malformed {
    pub(super) fn cause(self, spelling: Spelling) -> Cause {
        match self {
            Malformed::UnclosedQuote => Cause::UnclosedQuote(spelling),
            Malformed::TextAfterQuote => Cause::TextAfterQuote(spelling),
            Malformed::TooManyColumns => Cause::TooManyColumns,
        }
    }
}

/// The search for the end of a row that arrives in pieces.
#[derive(Default)]
pub(super) struct RowEnd {
    state: State,
    has_stray_text: bool,
    has_ended: bool,
}

impl RowEnd {
    /// The position of the current row's line end, if that is among these next bytes.
    pub(super) fn find(&mut self, text: &[u8], dialect: Dialect) -> Option<usize> {
        if self.has_ended {
            *self = RowEnd::default();
        }
        for (at, byte) in text.iter().enumerate() {
            if matches!(byte, b'\n' | b'\r') && !self.state.is_quoted() {
                self.has_ended = true;
                return Some(at);
            }
            self.state = dialect.step(self.state, *byte);
            self.has_stray_text |= self.state == State::Stray;
        }
        None
    }

    /// The fault in the quotes of the latest row, as far as that row was searched.
    pub(super) fn fault(&self) -> Option<Malformed> {
        if self.has_stray_text {
            Some(Malformed::TextAfterQuote)
        } else if self.state.is_quoted() {
            Some(Malformed::UnclosedQuote)
        } else {
            None
        }
    }
}

/// The use of quotes in a row.
#[derive(Clone, Copy, Default)]
pub(super) struct Quotes {
    /// The number of cells in quotes.
    pub enclosed: usize,
    /// Whether a cell in quotes has a quote inside.
    pub has_inner: bool,
    /// Whether a cell in quotes needs them, because it is empty or has the separator.
    pub has_needed: bool,
    /// Whether a cell in quotes has a comma or a semicolon.
    pub has_list: bool,
    /// Whether a cell that is not in quotes has a quote inside.
    pub has_bare: bool,
}

/// Splits rows into their cells.
pub(super) struct Splitter {
    pub dialect: Dialect,
    /// Whether a space after a separator is layout, as in `id, name`.
    pub is_spaced: bool,
    pub cells: StringRecord,
    pub quotes: Quotes,
    unescaped: String,
}

impl Splitter {
    pub(super) fn new(dialect: Dialect) -> Splitter {
        let cells = StringRecord::new();
        let quotes = Quotes::default();
        Splitter { dialect, is_spaced: false, cells, quotes, unescaped: String::new() }
    }

    /// Splits a row without its line end. Spaces around a quoted cell are dropped.
    pub(super) fn split(&mut self, row: &str) -> Result<(), Malformed> {
        self.cells.clear();
        self.quotes = Quotes::default();
        let mut state = State::Start;
        let mut start = 0;
        for (at, byte) in row.bytes().enumerate() {
            let next = self.dialect.step(state, byte);
            match next {
                State::Stray => return Err(Malformed::TextAfterQuote),
                State::Plain if byte == b'"' => self.quotes.has_bare = true,
                State::Start if byte == self.dialect.separator => {
                    self.push(&row[start..at], state)?;
                    start = at + 1;
                }
                _ => {}
            }
            state = next;
        }
        if state.is_quoted() {
            Err(Malformed::UnclosedQuote)
        } else {
            self.push(&row[start..], state)
        }
    }

    /// Adds a cell as the row writes it. `last_state` is the state after the cell's last byte.
    fn push(&mut self, mut cell: &str, last_state: State) -> Result<(), Malformed> {
        if self.cells.len() >= CSV_COLUMNS_MAX {
            return if cell.is_empty() { Ok(()) } else { Err(Malformed::TooManyColumns) };
        }
        let is_enclosed = matches!(last_state, State::Closed | State::Padding);
        let quote = if is_enclosed { self.dialect.quote().map(char::from) } else { None };
        let mut has_inner = false;
        if let Some(quote) = quote {
            cell = cell.trim_matches(' ');
            cell = &cell[1..cell.len() - 1];
            has_inner = cell.contains(quote);
            self.quotes.enclosed += 1;
            self.quotes.has_inner |= has_inner;
            self.quotes.has_needed |=
                cell.is_empty() || cell.as_bytes().contains(&self.dialect.separator);
            self.quotes.has_list |= memchr::memchr2(b',', b';', cell.as_bytes()).is_some();
        } else if self.is_spaced {
            cell = cell.trim_start_matches(' ');
        }
        if has_inner || self.dialect.quoting == Quoting::Backslash {
            self.unescape(cell, quote);
            self.cells.push_field(&self.unescaped);
        } else {
            self.cells.push_field(cell);
        }
        Ok(())
    }

    /// Writes the cell without its escapes to `self.unescaped`.
    ///
    /// A backslash before an ordinary character stays, because some writers escape only quotes.
    fn unescape(&mut self, cell: &str, quote: Option<char>) {
        let Dialect { separator, quoting } = self.dialect;
        let is_special = |&next: &char| {
            next.is_ascii() && ("\"\\\r\n".contains(next) || next == char::from(separator))
        };
        self.unescaped.clear();
        let mut characters = cell.chars().peekable();
        while let Some(character) = characters.next() {
            let escaped = match character {
                '\\' if quoting == Quoting::Backslash => characters.next_if(is_special),
                _ if Some(character) == quote => characters.next(),
                _ => None,
            };
            self.unescaped.push(escaped.unwrap_or(character));
        }
    }
}
