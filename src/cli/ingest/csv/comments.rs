//! Tells comments from data among the rows of a table that begin with `#`, which are *marked*.
//!
//! A marked row is left out only if the comments above the header show it to be one of them. It is
//! data if marked rows are usual in the table. Otherwise it is refused, and the option `comments`
//! decides.

use std::collections::HashSet;

use csv::StringRecord;

use super::cell::{self, Kind};
use super::evidence::{self, COLUMNS_COMPARED_MAX, ROWS_COMPARED_MAX};
use super::header::Header;
use super::sample::{Row, Table};
use crate::ingest::{Comments, HeaderRow, Options};

pub(super) fn is_marked(row: &[u8]) -> bool {
    row.strip_prefix("\u{feff}".as_bytes()).unwrap_or(row).starts_with(b"#")
}

/// The lines that the option `comments` leaves out.
#[derive(Clone, Copy)]
pub(super) struct Filter {
    is_on: bool,
    /// A header that the user has placed is read even if it is marked.
    header_row: Option<HeaderRow>,
}

impl Filter {
    pub(super) fn of(options: &Options) -> Filter {
        Filter { is_on: options.comments == Some(Comments::Skip), header_row: options.header_row }
    }

    /// Whether the line with this number and this start is left out.
    pub(super) fn drops(self, start: &[u8], line: u64) -> bool {
        self.is_on && is_marked(start) && self.header_row != Some(HeaderRow::Line(line))
    }
}

/// The meaning of a marked row.
pub(super) enum Verdict {
    Data,
    Comment,
    Doubtful,
}

/// The marked lines above the header.
#[derive(Default)]
pub(super) struct Preamble {
    pub has_comments: bool,
    /// The first cells of the lines with several cells, such as InfluxDB's `#datatype`.
    pub labels: HashSet<String>,
}

/// The rows of data in the sample.
#[derive(Clone)]
pub(super) struct Profile {
    /// The usual kind of each column, in the rows that are not marked. An empty column has no kind,
    /// and the list is empty if the sample has no such row.
    kinds: Vec<Option<Kind>>,
    /// Whether at least half of the rows are marked, and they cannot be comments above the table.
    is_mark_usual: bool,
}

impl Profile {
    pub(super) fn of(table: &Table<'_>, header: &Header) -> Profile {
        let is_data = |row: &&Row<'_>| header.line < row.line || header.names.is_some();
        let (marked, mut rows): (Vec<_>, Vec<_>) =
            table.regular().filter(is_data).partition(|row| row.is_marked());
        let is_above = header.names.is_some() && table.rows.first().is_some_and(Row::is_marked);
        let is_mark_usual = rows.len() <= marked.len() && !is_above;
        rows.truncate(ROWS_COMPARED_MAX);
        let width = if rows.is_empty() { 0 } else { table.width.min(COLUMNS_COMPARED_MAX) };
        let kind_at = |at: usize| {
            let column: Vec<&str> = rows.iter().map(|row| row.cell(at)).collect();
            evidence::usual_kind(&column)
        };
        Profile { kinds: (0..width).map(kind_at).collect(), is_mark_usual }
    }

    /// Judges a marked row. `fits` says whether it is as wide as the table.
    pub(super) fn judge(&self, cells: &StringRecord, fits: bool, preamble: &Preamble) -> Verdict {
        let first = cells[0].trim_end();
        let has_plain_rows = !self.kinds.is_empty();
        let is_in_text_column = self.kinds.first().is_some_and(|kind| !is_empty_or_measure(*kind));
        // Among numbers, `#123` is more likely a number than a colour.
        if is_value(first) && (is_in_text_column || !is_colour(first)) {
            return Verdict::Data;
        }

        let is_padded = cells.len() > 1 && cells.iter().skip(1).all(|cell| cell.trim().is_empty());
        let is_unlike = is_padded || !is_in_text_column || self.contrasts(cells) > 0;
        let is_odd = !fits || is_prose(first) || (has_plain_rows && is_unlike);
        let is_usual = self.is_mark_usual && !preamble.has_comments && self.has_values(cells);
        if (!fits && preamble.has_comments) || (is_odd && preamble.labels.contains(first)) {
            Verdict::Comment
        } else if is_odd || (has_plain_rows && !is_usual) {
            Verdict::Doubtful
        } else {
            Verdict::Data
        }
    }

    /// Whether a row below a comment is the header of a further table, as in InfluxDB's exports.
    pub(super) fn is_header(&self, cells: &StringRecord, header: &StringRecord) -> bool {
        let is_name = |cell: &str| !cell.is_empty() && header.iter().any(|name| name == cell);
        let contrasts_min = if cells.iter().any(is_name) { 1 } else { 2 };
        self.contrasts(cells) >= contrasts_min
            && !cells.iter().any(|cell| is_measure(Kind::of(cell)))
    }

    /// Whether the row has a value, such as a number, of the kind that is usual in its column.
    fn has_values(&self, cells: &StringRecord) -> bool {
        let mut pairs = self.kinds.iter().zip(cells);
        pairs.any(|(kind, cell)| {
            kind.is_some_and(|kind| kind.is_value() && kind == Kind::of(cell.trim()))
        })
    }

    /// The number of words in columns of numbers, dates or booleans.
    fn contrasts(&self, cells: &StringRecord) -> usize {
        let is_word = |cell: &str| Kind::of(cell) == Kind::Text && !cell::is_substitute(cell);
        let pairs = self.kinds.iter().zip(cells);
        pairs.filter(|(kind, cell)| kind.is_some_and(is_measure) && is_word(cell.trim())).count()
    }
}

/// Whether a marked cell is a colour, or a spreadsheet's error such as `#N/A`.
pub(super) fn is_value(cell: &str) -> bool {
    Kind::of(cell) == Kind::Missing || cell::is_substitute(cell) || is_colour(cell)
}

/// Whether the cell begins as a comment in words does.
pub(super) fn is_prose(cell: &str) -> bool {
    cell.starts_with("##") || (cell.starts_with("# ") && !cell.starts_with("# of "))
}

fn is_measure(kind: Kind) -> bool {
    matches!(kind, Kind::Number | Kind::Date | Kind::Boolean)
}

fn is_empty_or_measure(kind: Option<Kind>) -> bool {
    kind.is_none_or(is_measure)
}

/// Whether the cell is a colour of CSS, such as `#ff0000`.
fn is_colour(cell: &str) -> bool {
    let digits = cell.trim_start_matches('#');
    matches!(digits.len(), 3 | 6 | 8) && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}
