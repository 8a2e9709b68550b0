//! Infers the separator: the character with which the sample is a valid table from its first line.
//! If there is none, the character that explains the most lines is the separator.

use std::cmp::Reverse;

use super::cell::{self, Kind};
use super::evidence::Evidence;
use super::sample::{Row, Sample, Table, Validity};
use super::{NO_SEPARATOR, SEPARATORS, header, quoting};
use crate::ingest::options::separator_name;
use crate::ingest::{Cause, HeaderRow, Options, ParseError};

/// The characters that raise a doubt if they divide every row of a single column alike.
const POSSIBLE_SEPARATORS: &str = ",;|:^~\x01\x1f ";

/// The evidence for a separator. An earlier field overrides the later fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_given_columns: bool,
    validity: Validity,
    /// The lines that the rows of an irregular table cover. To count rows instead would let the
    /// lines inside one quoted cell outnumber the table.
    lines: usize,
    /// Tabs are rare inside cells.
    is_tab: bool,
    is_not_punctuation: bool,
    first_line: Reverse<Option<u64>>,
    /// A lone row offers no other evidence than its number of cells.
    lone_width: usize,
}

/// Reads the sample with the separator that is given, or that fits best.
pub(super) fn infer<'a>(
    sample: &'a Sample<'_>,
    options: &Options,
) -> Result<Table<'a>, ParseError> {
    let given = options.separator.or(sample.declared).or(options.declares_tsv.then_some(b'\t'));
    if let Some(separator) = given {
        return Ok(quoting::infer(sample, separator, options));
    }

    let mut tables: Vec<Table<'_>> = SEPARATORS
        .into_iter()
        .filter(|separator| sample.text.as_bytes().contains(separator))
        .map(|separator| quoting::infer(sample, separator, options))
        .filter(|table| is_credible(table, options))
        .collect();
    tables.sort_by_cached_key(|table| rank(table, options));
    let Some(best) = tables.pop() else { return Ok(single_column(sample, options)) };
    if let Some(second) = tables.last()
        && rank(second, options) == rank(&best, options)
    {
        let one = reading(best.dialect.separator, best.width, options);
        let other = reading(second.dialect.separator, second.width, options);
        let cause = Cause::ambiguous("the separator", one, other);
        return Err(ParseError { line: best.line, cause });
    }
    Ok(best)
}

/// Reads the sample as a table of one column.
fn single_column<'a>(sample: &'a Sample<'_>, options: &Options) -> Table<'a> {
    let is_confirmed = match (&options.columns, options.header_row) {
        (Some(names), _) => names.len() == 1,
        (None, Some(HeaderRow::Line(_))) => !sample.text.is_empty(),
        (None, Some(HeaderRow::None) | None) => false,
    };
    // Unless the user has confirmed the single column, a later row with a comma is refused.
    let separator = if is_confirmed { NO_SEPARATOR } else { b',' };
    Table { width: 1, ..quoting::infer(sample, separator, options) }
}

/// Fails for a single column that looks like a table with an unexpected separator.
pub(super) fn check_one_column(table: &Table<'_>, options: &Options) -> Result<(), ParseError> {
    if table.width != 1 {
        return Ok(());
    }
    let [header, data @ ..] = table.rows.as_slice() else { return Ok(()) };
    for separator in POSSIBLE_SEPARATORS.bytes() {
        let width = header.text.split(char::from(separator)).count();
        let is_divided = |row: &Row<'_>| {
            let mut cells = row.text.split(char::from(separator));
            cells.clone().count() == width
                && (separator != b' ' || cells.any(|cell| Kind::of(cell) == Kind::Number))
        };
        if width > 1
            && header.quotes.enclosed == 0
            && !data.is_empty()
            && data.iter().all(is_divided)
        {
            let one =
                format!("one column ({})", options.spelling.option("header_row", header.line));
            let cause = Cause::ambiguous("the separator", reading(separator, width, options), one);
            return Err(ParseError { line: header.line, cause });
        }
    }
    Ok(())
}

/// Describes the reading with one separator, for a message.
fn reading(separator: u8, width: usize, options: &Options) -> String {
    let option = options.spelling.option("separator", separator_name(separator));
    format!("the rows have {width} columns ({option})")
}

/// Whether the character is more than an occasional part of the cells of a single column.
fn is_credible(table: &Table<'_>, options: &Options) -> bool {
    let is_divided = |row: &Row<'_>| row.cells.len() > 1;
    let is_in_first = table.rows.first().is_some_and(is_divided);
    match (&options.columns, options.header_row) {
        (None, Some(HeaderRow::Line(_))) => is_in_first,
        // A header that is replaced need not have the table's separator.
        (Some(names), Some(HeaderRow::Line(_))) if names.len() > 1 => table.width > 1,
        (Some(names), _) if names.len() == 1 => false,
        (None, None) if is_column_of_lists(table) => false,
        _ => {
            let rest = table.rows.iter().skip_while(|row| row.cells.len() != table.width);
            let divided = rest.clone().filter(|row| is_divided(row)).count();
            table.width > 1 && (is_in_first || (divided > 1 && 3 * divided >= 2 * rest.count()))
        }
    }
}

/// Whether one word in lower case, such as `tags`, stands directly above values with semicolons or
/// pipes.
fn is_column_of_lists(table: &Table<'_>) -> bool {
    let [first, next, rest @ ..] = table.rows.as_slice() else { return false };
    let evidence = Evidence::of(next, rest);
    matches!(table.dialect.separator, b';' | b'|')
        && cell::is_lower_case_word(first.text)
        && next.line == first.line + 1
        && !evidence.is_header()
        && !evidence.has_numeric_names
        && !header::is_grid(&table.rows[1..])
}

fn rank(table: &Table<'_>, options: &Options) -> Rank {
    let first = table.regular().next();
    let validity = table.validity();
    Rank {
        has_given_columns: has_given_columns(table, options),
        validity,
        lines: if validity == Validity::Irregular { lines_covered(table) } else { 0 },
        is_tab: table.dialect.separator == b'\t',
        is_not_punctuation: !is_punctuation(table),
        first_line: Reverse(first.map(|row| row.line)),
        lone_width: if table.rows.len() == 1 { table.width } else { 0 },
    }
}

/// Whether at least half of the rows have as many cells as the user has named columns.
fn has_given_columns(table: &Table<'_>, options: &Options) -> bool {
    let Some(names) = &options.columns else { return false };
    let fitting =
        table.rows.iter().filter(|row| (row.used..=row.cells.len()).contains(&names.len()));
    2 * fitting.count() >= table.rows.len()
}

/// The number of lines in the rows that fit, and in a last row that the sample has only in part.
fn lines_covered(table: &Table<'_>) -> usize {
    let Some(first) = table.regular().next() else { return 0 };
    let count = |text: &str| text.split(['\r', '\n']).filter(|line| !line.is_empty()).count();
    let fits =
        |row: &&Row<'_>| row.cells.len() > 1 && row.fits(first) && !row.text.starts_with("# ");
    let whole: usize = table.rows.iter().filter(fits).map(|row| count(row.text)).sum();
    whole + count(table.cut)
}

/// Whether the data has the character only as a decimal comma, or before a space as in a sentence.
fn is_punctuation(table: &Table<'_>) -> bool {
    let header_rows = if table.rows.len() > 1 { 1 } else { 0 };
    let mut data = table.regular().skip(header_rows);
    data.all(|row| {
        let text = row.text.as_bytes();
        memchr::memchr_iter(table.dialect.separator, text).all(|at| {
            let around = at.checked_sub(1).and_then(|before| text.get(before..at + 2));
            matches!(around, Some([b'0'..=b'9', b',', b'0'..=b'9'] | [_, _, b' ']))
        })
    })
}
