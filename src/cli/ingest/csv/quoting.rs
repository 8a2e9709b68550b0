//! Infers the quoting, and checks later rows against it.
//!
//! CSV has double quotes unless its rows show another quoting. TSV has no default: spreadsheets
//! quote cells, but IANA's media type and most databases treat quotes as text.

use super::cell::Kind;
use super::sample::{Row, Sample, Table, Validity};
use super::split::{Dialect, Quotes, Splitter};
use crate::ingest::{Cause, Options, ParseError, Quoting, Spelling};

/// The extent to which the quoting is known.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Certainty {
    Settled,
    /// No row of TSV has shown yet whether quotes enclose cells.
    Open {
        /// Whether lines end in CRLF, as they do in Excel's files.
        is_crlf: bool,
    },
    /// The sample of TSV had quotes as text.
    Unquoted,
}

impl Certainty {
    /// Fails for a row whose quotes have two readings. `split` holds the cells of the row.
    pub(super) fn check(
        &mut self,
        row: &str,
        split: &Splitter,
        spelling: Spelling,
    ) -> Result<(), Cause> {
        let is_doubtful = match *self {
            Certainty::Open { is_crlf } if split.quotes.enclosed > 0 => {
                if proves_quoting(row, split.quotes, split.cells.len(), is_crlf) {
                    *self = Certainty::Settled;
                }
                *self != Certainty::Settled
            }
            Certainty::Unquoted if row.contains("\"\"") => {
                let mut other =
                    Splitter::new(Dialect { quoting: Quoting::Double, ..split.dialect });
                other.split(row).is_ok() && other.quotes.has_inner && !other.quotes.has_bare
            }
            Certainty::Settled | Certainty::Open { .. } | Certainty::Unquoted => false,
        };
        if is_doubtful { Err(doubt(Quoting::Double, Quoting::None, spelling)) } else { Ok(()) }
    }
}

/// Reads the sample with the quoting that is given, or that fits best.
pub(super) fn infer<'a>(sample: &'a Sample<'_>, separator: u8, options: &Options) -> Table<'a> {
    let read = |quoting| sample.read(Dialect { separator, quoting });
    if let Some(quoting) = options.quoting {
        return read(quoting);
    }
    let double = read(Quoting::Double);
    for (mark, quoting) in [("\\\"", Quoting::Backslash), ("'", Quoting::Single)] {
        if !sample.text.contains(mark) {
            continue;
        }
        let other = read(quoting);
        if is_better(&other, &double) {
            return other;
        }
    }
    if separator != b'\t' {
        return double;
    }
    match certainty_of_tsv(&double, sample.text.contains("\r\n")) {
        Certainty::Unquoted => Table { certainty: Certainty::Unquoted, ..read(Quoting::None) },
        certainty => Table { certainty, ..double },
    }
}

/// Fails if single quotes enclose a whole column, although no row needs them.
pub(super) fn check_single(table: &Table<'_>, options: &Options) -> Result<(), ParseError> {
    let is_open = options.quoting.is_none()
        && table.dialect.quoting == Quoting::Double
        && table.rows.iter().all(|row| row.quotes.enclosed == 0);
    let data: Vec<&Row<'_>> = table.regular().skip(1).collect();
    if is_open && data.len() > 1 && has_column_in_single_quotes(table) {
        let cause = doubt(Quoting::Single, Quoting::Double, options.spelling);
        return Err(ParseError { line: data[0].line, cause });
    }
    Ok(())
}

fn has_column_in_single_quotes(table: &Table<'_>) -> bool {
    let is_enclosed = |cell: &str| cell.len() > 1 && cell.starts_with('\'') && cell.ends_with('\'');
    (0..table.width).any(|at| table.regular().skip(1).all(|row| is_enclosed(row.cell(at))))
}

/// The error for quotes that enclose a field in one quoting, and are text in the other.
fn doubt(enclosing: Quoting, literal: Quoting, spelling: Spelling) -> Cause {
    let enclosing_option = spelling.option("quoting", enclosing.name());
    let literal_option = spelling.option("quoting", literal.name());
    Cause::ambiguous(
        "the quoting",
        format!("the quotes in this row enclose a field ({enclosing_option})"),
        format!("they are part of the text ({literal_option})"),
    )
}

/// Whether another quoting repairs more rows than it changes, or encloses all names of the header.
fn is_better(other: &Table<'_>, double: &Table<'_>) -> bool {
    let Some(first) = other.regular().next() else { return false };
    let is_single = other.dialect.quoting == Quoting::Single;
    if is_single && first.quotes.enclosed >= first.filled() {
        return true;
    }
    // A valid table needs no repair.
    let is_one_cell = |row: &Row<'_>| row.cells.len() == 1 && !row.quotes.has_bare;
    let is_valid = double.validity() == Validity::Valid || double.rows.iter().all(is_one_cell);
    if is_valid && !(is_single && has_column_in_single_quotes(double)) {
        return false;
    }
    let mut repaired = 0;
    let mut changed = 0;
    for row in &other.rows {
        let is_same = |old: &&Row<'_>| old.line == row.line && old.cells.len() == other.width;
        let before = double.rows.iter().find(is_same);
        let is_regular = row.cells.len() == other.width;
        // An apostrophe that pairs with another on a later line is no evidence.
        let is_quoted = row.quotes.enclosed > 0 && !is_line_by_line(row.text, other);
        match before {
            None => repaired += usize::from(is_regular && is_quoted),
            Some(before) if is_single && is_regular && is_quoted && before.quotes.enclosed == 0 => {
                repaired += usize::from(row.quotes.has_inner);
            }
            Some(before) => changed += usize::from(before.cells != row.cells),
        }
    }
    repaired > changed
}

/// Whether the text has several lines, nearly all of which could be rows of the table themselves.
fn is_line_by_line(text: &str, table: &Table<'_>) -> bool {
    text.contains(['\r', '\n']) && lines_fit(text, table.dialect.separator, table.width)
}

/// Whether nearly every line of a text is a row of this width if quotes mean nothing.
fn lines_fit(text: &str, separator: u8, width: usize) -> bool {
    let lines = text.split(['\r', '\n']).filter(|line| !line.is_empty());
    let fits = |line: &&str| memchr::memchr_iter(separator, line.as_bytes()).count() + 1 == width;
    4 * lines.clone().filter(fits).count() > 3 * lines.count()
}

/// Weighs the rows that have quotes as text against those that need quoting. `double` is the sample
/// as it reads with double quotes.
fn certainty_of_tsv(double: &Table<'_>, is_crlf: bool) -> Certainty {
    let width = double.width;
    if double.regular().next().is_some_and(|row| row.quotes.enclosed > 0 && !row.quotes.has_bare) {
        return Certainty::Settled;
    }
    let is_text = |row: &&Row<'_>| {
        (row.quotes.has_bare || row.cells.len() != width) && lines_fit(row.text, b'\t', width)
    };
    let as_text = double.rows.iter().filter(is_text).count() + usize::from(is_left_open(double));
    let proofs =
        double.regular().filter(|row| proves_quoting(row.text, row.quotes, width, is_crlf));
    match as_text.cmp(&proofs.count()) {
        std::cmp::Ordering::Greater => Certainty::Unquoted,
        std::cmp::Ordering::Equal => Certainty::Open { is_crlf },
        std::cmp::Ordering::Less => Certainty::Settled,
    }
}

/// Whether the sample ends after a quote that is never closed, and not inside a long cell.
fn is_left_open(double: &Table<'_>) -> bool {
    let Some(end) = double.cut.rfind(['\r', '\n']) else { return false };
    let text = double.cut[..end].trim_end_matches('\r');
    if !is_line_by_line(text, double) {
        return false;
    }
    let lines: Vec<&str> = text.split(['\r', '\n']).filter(|line| !line.is_empty()).collect();
    let Some((first, later)) = lines.split_first() else { return false };
    if later.iter().any(|line| line.contains('"')) {
        return false;
    }
    // A cell in the last column may hold a table, so there the lines must resemble their row.
    let is_in_last_column = first.rsplit('\t').next().is_some_and(|cell| cell.starts_with('"'));
    let kind = |line: &str| Kind::of(line.split('\t').next().unwrap_or_default());
    let alike = later.iter().filter(|line| kind(line) == kind(first)).count();
    // Any text with one tab in each line fits a table of two columns.
    let is_telling = kind(first).is_value() || double.width > 2;
    let resembles_row = is_telling && 4 * alike > 3 * later.len();
    lines_fit(first, b'\t', double.width) && (!is_in_last_column || resembles_row)
}

/// Whether a writer of TSV had a reason for the quotes in a row. Excel also quotes for a comma.
fn proves_quoting(row: &str, quotes: Quotes, width: usize, is_crlf: bool) -> bool {
    if !row.contains(['\r', '\n']) {
        return quotes.has_inner || quotes.has_needed || (is_crlf && quotes.has_list);
    }
    // The lines of a stack trace begin with a tab, which doesn't make them rows.
    let has_indented_lines = row.contains("\n\t") && !row.starts_with('\t');
    has_indented_lines || !lines_fit(row, b'\t', width)
}
