//! Tells comments from data among the rows of a table that begin with `#`, which are *marked*.
//!
//! There are two signs of a comment: the row is unlike the others, or the table has comments above
//! its header. With both signs the row is left out. With neither it is data, if its values or the
//! lack of plain rows speak for that. Otherwise it is refused, and the option `comments` decides.

use csv::StringRecord;

use super::cell::{self, Kind};
use super::evidence::{self, COLUMNS_COMPARED_MAX, ROWS_COMPARED_MAX};
use super::header::Header;
use super::sample::{Row, Table};
use crate::ingest::{Cause, Comments, HeaderRow, Options};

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

/// The usual kind of each column, in the sample's rows that are not marked. An empty column has no
/// kind, and the list is empty if the sample has no such row.
#[derive(Clone)]
pub(super) struct Profile(Vec<Option<Kind>>);

impl Profile {
    pub(super) fn of(table: &Table<'_>, header: &Header) -> Profile {
        let is_data =
            |row: &&Row<'_>| (header.line < row.line || header.names.is_some()) && !row.is_marked();
        let rows: Vec<_> = table.regular().filter(is_data).take(ROWS_COMPARED_MAX).collect();
        let width = if rows.is_empty() { 0 } else { table.width.min(COLUMNS_COMPARED_MAX) };
        let kind_at = |at: usize| {
            let column: Vec<&str> = rows.iter().map(|row| row.cell(at)).collect();
            evidence::usual_kind(&column)
        };
        Profile((0..width).map(kind_at).collect())
    }

    /// Judges a marked row. `fits` says whether it is as wide as the table, and `has_comments`
    /// whether marked lines stand above the header.
    pub(super) fn judge(&self, cells: &StringRecord, fits: bool, has_comments: bool) -> Verdict {
        let first = cells[0].trim_end();
        let has_plain_rows = !self.0.is_empty();
        let is_in_text_column = self.0.first().is_some_and(|kind| !is_empty_or_measure(*kind));
        let is_spreadsheet_error = Kind::of(first) == Kind::Missing || cell::is_substitute(first);
        if is_spreadsheet_error || (is_in_text_column && is_colour(first)) {
            return Verdict::Data;
        }

        let is_prose =
            first.starts_with("##") || (first.starts_with("# ") && !first.starts_with("# of "));
        let is_padded = cells.len() > 1 && cells.iter().skip(1).all(|cell| cell.trim().is_empty());
        let is_unlike = is_padded || !is_in_text_column || self.contrasts(cells) > 0;
        let is_odd = !fits || is_prose || (has_plain_rows && is_unlike);
        if is_odd && has_comments {
            Verdict::Comment
        } else if is_odd || (has_plain_rows && (has_comments || !self.has_values(cells))) {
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
        let mut pairs = self.0.iter().zip(cells);
        pairs.any(|(kind, cell)| {
            kind.is_some_and(|kind| kind.is_value() && kind == Kind::of(cell.trim()))
        })
    }

    /// The number of words in columns of numbers, dates or booleans.
    fn contrasts(&self, cells: &StringRecord) -> usize {
        let is_word = |cell: &str| Kind::of(cell) == Kind::Text && !cell::is_substitute(cell);
        let pairs = self.0.iter().zip(cells);
        pairs.filter(|(kind, cell)| kind.is_some_and(is_measure) && is_word(cell.trim())).count()
    }
}

/// The error for a row that may be a comment or data.
pub(super) fn comment_or_data(options: &Options) -> Cause {
    let option = |value| options.spelling.option("comments", value);
    let comment = format!("lines that begin with # are comments ({})", option("skip"));
    Cause::ambiguous("the row", comment, format!("they are data ({})", option("none")))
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
