//! The first lines of a table, and their rows in a dialect that is being tried.

use std::borrow::Cow;
use std::cmp::Reverse;

use csv::StringRecord;

use super::comments::{self, Filter};
use super::quoting::Certainty;
use super::split::{Dialect, Malformed, Quotes, RowEnd, Splitter};
use super::{SEPARATORS, can_separate, cell};
use crate::ingest::divider::LineCount;
use crate::ingest::parser::SampleEnd;
use crate::ingest::{Cause, HeaderRow, Options, ParseError, encoding};

/// The start of an input, from the first line that may belong to the table.
pub(super) struct Sample<'a> {
    pub text: Cow<'a, str>,
    /// The separator that a line `sep=;` names.
    pub declared: Option<u8>,
    lines_before: LineCount,
    end: SampleEnd,
    filter: Filter,
}

/// A sample as it reads in one dialect.
pub(super) struct Table<'a> {
    pub dialect: Dialect,
    pub certainty: Certainty,
    /// The rows that have content.
    pub rows: Vec<Row<'a>>,
    /// The most frequent number of cells, among the rows that have a separator.
    pub width: usize,
    /// The text of a last row that the sample has only in part.
    pub cut: &'a str,
    /// The line on which the sample begins.
    pub line: u64,
}

/// The extent to which a sample is a table of two or more columns from its first line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Validity {
    /// The sample has a single column, or a row that doesn't fit the first row.
    Irregular,
    /// All rows fit, but a cell without quotes around it has a quote inside.
    BareQuotes,
    Valid,
}

pub(super) struct Row<'a> {
    pub line: u64,
    pub text: &'a str,
    /// The cells without surrounding spaces. A malformed row has none.
    pub cells: StringRecord,
    /// The number of cells up to the last that isn't empty.
    pub used: usize,
    pub quotes: Quotes,
}

impl<'a> Sample<'a> {
    pub(super) fn new(
        mut text: &'a [u8],
        mut lines_before: LineCount,
        end: SampleEnd,
        options: &Options,
    ) -> Result<Sample<'a>, ParseError> {
        if let Err(cause @ Cause::NotText(_)) = encoding::text(text) {
            return Err(ParseError { line: 1, cause });
        }
        let mut declared = None;
        let filter = Filter::of(options);
        for line in text.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
            let named = declared_separator(line);
            let is_skipped = match options.header_row {
                Some(HeaderRow::Line(header)) => lines_before.line() < header,
                // Windows PowerShell's Export-Csv begins with the type of its objects.
                _ => named.is_some() || line.starts_with(b"#TYPE "),
            };
            let is_filler = |byte: &u8| SEPARATORS.contains(byte) || b" \r\n".contains(byte);
            let is_blank = line.iter().all(is_filler);
            if !is_skipped && !is_blank && !filter.drops(line, lines_before.line()) {
                break;
            }
            declared = declared.or(named);
            lines_before.add(line);
            text = &text[line.len()..];
        }
        Ok(Sample { text: String::from_utf8_lossy(text), declared, lines_before, end, filter })
    }

    /// Splits the sample into rows and cells, as it reads in one dialect.
    pub(super) fn read(&self, dialect: Dialect) -> Table<'_> {
        let mut rest = &*self.text;
        let mut lines = self.lines_before;
        let mut splitter = Splitter::new(dialect);
        let mut rows = Vec::new();
        while !rest.is_empty() {
            if self.filter.drops(rest.as_bytes(), lines.line()) {
                let used = rest.find(['\r', '\n']).map_or(rest.len(), |at| at + 1);
                lines.add(&rest.as_bytes()[..used]);
                rest = &rest[used..];
                continue;
            }
            let end = RowEnd::default().find(rest.as_bytes(), dialect);
            let is_cut = end.is_none() && self.end != SampleEnd::Input;
            if is_cut && !rows.is_empty() {
                break;
            }
            let used = end.map_or(rest.len(), |at| at + 1);
            let text = rest[..used].trim_end_matches(['\r', '\n']).trim_start_matches('\u{feff}');
            let mut split = splitter.split(text);
            if is_cut && self.end == SampleEnd::Limit && split == Err(Malformed::UnclosedQuote) {
                // The first row is longer than the sample, but its cells so far show the separator.
                split = splitter.split(&format!("{text}\""));
            }
            rows.extend(Row::new(text, lines.line(), split, &splitter));
            lines.add(&rest.as_bytes()[..used]);
            rest = &rest[used..];
        }
        let width = usual_width(&rows);
        let line = self.lines_before.line();
        Table { dialect, certainty: Certainty::Settled, rows, width, cut: rest, line }
    }
}

impl<'a> Table<'a> {
    pub(super) fn validity(&self) -> Validity {
        let Some(first) = self.rows.first() else { return Validity::Irregular };
        let is_row = |row: &Row<'_>| row.cells.len() > 1 && row.fits(first);
        if !is_row(first)
            || !self.rows.iter().all(|row| is_row(row) || cell::is_row_count(row.text))
        {
            Validity::Irregular
        } else if self.rows.iter().any(|row| row.quotes.has_bare) {
            Validity::BareQuotes
        } else {
            Validity::Valid
        }
    }

    /// Whether the row has separators, and a space follows each of them.
    pub(super) fn is_spaced(&self, row: &Row<'_>) -> bool {
        let parts = row.text.as_bytes().split(|byte| *byte == self.dialect.separator);
        row.cells.len() > 1 && parts.skip(1).all(|part| part.starts_with(b" "))
    }

    /// Whether the rows below the first are single cells with the same padding, as in `Ann,,`.
    pub(super) fn is_padded_column(&self) -> bool {
        let [_, data @ .., last] = self.rows.as_slice() else { return false };
        let is_padded = |row: &Row<'_>| row.used == 1 && row.cells.len() == last.cells.len();
        !data.is_empty() && last.cells.len() > 1 && is_padded(last) && data.iter().all(is_padded)
    }

    /// The rows of the usual width.
    pub(super) fn regular(&self) -> impl Iterator<Item = &Row<'a>> {
        self.rows.iter().filter(|row| row.cells.len() == self.width)
    }
}

impl<'a> Row<'a> {
    /// Makes a row from the outcome of `splitter`. Returns `None` if the row has no content.
    fn new(
        text: &'a str,
        line: u64,
        split: Result<(), Malformed>,
        splitter: &Splitter,
    ) -> Option<Row<'a>> {
        let cells = match split {
            Ok(()) if splitter.cells.as_slice().trim().is_empty() => return None,
            Ok(()) => splitter.cells.iter().map(str::trim).collect(),
            Err(_) => StringRecord::new(),
        };
        let used = cells.len() - cells.iter().rev().take_while(|cell| cell.is_empty()).count();
        Some(Row { line, text, cells, used, quotes: splitter.quotes })
    }

    pub(super) fn cell(&self, at: usize) -> &str {
        self.cells.get(at).unwrap_or_default()
    }

    /// The number of cells that aren't empty.
    pub(super) fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    /// Whether the row could be read under this header.
    pub(super) fn fits(&self, header: &Row<'_>) -> bool {
        header.used <= self.cells.len() && self.used <= header.cells.len()
    }

    /// Whether an empty row stands between the row before and this row.
    pub(super) fn follows_gap(&self, before: &Row<'_>) -> bool {
        self.line > before.line + 1 && !before.text.contains(['\r', '\n'])
    }

    /// Whether the row begins with a `#` outside of quotes.
    pub(super) fn is_marked(&self) -> bool {
        comments::is_marked(self.text.as_bytes())
    }

    /// A lone `#` before other cells is the name of a column, as is `# of items`.
    pub(super) fn is_comment(&self) -> bool {
        let is_quantity = ["# of ", "% of "].iter().any(|start| self.text.starts_with(start));
        let is_name = is_quantity || (self.cell(0) == "#" && self.used > 1);
        !is_name && ["#", "//", "-- ", "% "].iter().any(|mark| self.text.starts_with(mark))
    }
}

/// The most frequent width. In a tie the largest counts, because titles are narrower than their
/// table. If no width occurs twice, the first counts.
fn usual_width(rows: &[Row<'_>]) -> usize {
    let after_comments = &rows[rows.iter().position(|row| !row.is_comment()).unwrap_or(0)..];
    let table = if after_comments.len() > 1 { after_comments } else { rows };
    let widths: Vec<usize> =
        table.iter().map(|row| row.cells.len()).filter(|width| *width > 1).collect();

    // Among equal keys `min_by_key` returns the first, while `max_by_key` would return the last.
    let rank = |width: &usize| {
        let count = widths.iter().filter(|other| *other == width).count();
        let tie_breaker = if count > 1 { *width } else { 0 };
        Reverse((count, tie_breaker))
    };
    widths.iter().copied().min_by_key(rank).unwrap_or(1)
}

/// Reads Excel's line `sep=;`, which other programs may have quoted or padded.
fn declared_separator(line: &[u8]) -> Option<u8> {
    let line = line.trim_ascii_start();
    let (word, rest) = line.strip_prefix(b"\"").unwrap_or(line).split_at_checked(4)?;
    let (separator, rest) = match rest {
        [b'\\', b't', rest @ ..] => (b'\t', rest),
        [b' ', byte, rest @ ..] if can_separate(*byte) => (*byte, rest),
        [byte, rest @ ..] => (*byte, rest),
        [] => return None,
    };
    let is_padding =
        |byte: &u8| *byte == separator || SEPARATORS.contains(byte) || b"\" \r\n".contains(byte);
    (word.eq_ignore_ascii_case(b"sep=") && can_separate(separator) && rest.iter().all(is_padding))
        .then_some(separator)
}
