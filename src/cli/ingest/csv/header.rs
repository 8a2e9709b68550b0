//! Infers which row has the column names.
//!
//! The first row is the header unless the rows below it say otherwise. Rows are skipped only if
//! they can't be the header and a later row clearly is. Every case in between is refused.

use super::cell::{self, Kind};
use super::evidence::{COLUMNS_COMPARED_MAX, Evidence};
use super::is_headerless;
use super::sample::{Row, Table};
use crate::ingest::error::excerpt;
use crate::ingest::parser::SampleEnd;
use crate::ingest::{Cause, HeaderRow, Options, ParseError, fields};

/// The rows below a header that are checked for being another header.
const SECOND_HEADER_ROWS_MAX: usize = 16;

/// The start of a table.
#[derive(Clone, Default)]
pub(super) struct Header {
    /// The line of the header, or of the first row if there is no header.
    pub line: u64,
    /// The names of a table without a header.
    pub names: Option<Box<[String]>>,
    /// Whether the names differ in kind from the values.
    pub is_distinct: bool,
    /// A row that may have names instead of data. Only this row is refused.
    pub doubt: Option<ParseError>,
}

pub(super) fn infer(
    table: &Table<'_>,
    end: SampleEnd,
    options: &Options,
) -> Result<Header, ParseError> {
    if is_headerless(options) {
        return Ok(without_header(table, options));
    }
    let rows = table.rows.as_slice();
    let given = match options.header_row {
        Some(HeaderRow::Line(line)) => Some(line),
        Some(HeaderRow::None) | None => None,
    };
    if rows.is_empty()
        && end == SampleEnd::Limit
        && options.separator.is_none()
        && !options.declares_tsv
    {
        let cause = Cause::BeyondSample(options.spelling);
        return Err(ParseError { line: given.unwrap_or(table.line), cause });
    }
    if given.is_none()
        && end == SampleEnd::Limit
        && rows.len() > 1
        && rows.iter().all(Row::is_comment)
    {
        return Err(ParseError { line: table.line, cause: Cause::BeyondSample(options.spelling) });
    }
    if given.is_some() || rows.is_empty() {
        return Ok(Header { line: given.unwrap_or(table.line), ..Header::default() });
    }
    let start = find(table, options)?;
    let (row, below) = (&rows[start], &rows[start + 1..]);
    let evidence = Evidence::of(row, below);
    if !options.declares_header
        && !has_fields(row, options)
        && let Some(cell) = evidence.data()
    {
        return Err(names_or_data(row, cell, options));
    }
    let doubt = second_header(&rows[start..], options)?;
    Ok(Header { line: row.line, names: None, is_distinct: evidence.contrasts > 0, doubt })
}

fn without_header(table: &Table<'_>, options: &Options) -> Header {
    let numbered = || (1..=table.width).map(|number| format!("column_{number}")).collect();
    let names = options.columns.clone().unwrap_or_else(numbered);
    let doubt = table.rows.split_first().and_then(|(first, below)| {
        let evidence = Evidence::of(first, below);
        let has_names = options.header_row.is_none() && evidence.is_header();
        has_names.then(|| names_or_data(first, first.cell(0), options))
    });
    Header { line: table.line, names: Some(names), doubt, ..Header::default() }
}

/// The index of the header among the rows.
fn find(table: &Table<'_>, options: &Options) -> Result<usize, ParseError> {
    let rows = table.rows.as_slice();
    let is_above = |at: usize| {
        let (row, below) = (&rows[at], &rows[at + 1..]);
        is_misfit(row, below, table.width) || is_caption(row, below, options)
    };
    let Some(start @ 1..) = (0..rows.len()).find(|at| !is_above(*at)) else { return Ok(0) };
    let (first, row, below) = (&rows[0], &rows[start], &rows[start + 1..]);
    let evidence = Evidence::of(row, below);
    let is_named = has_fields(row, options);
    let is_data = evidence.data().is_some() && !is_named;
    // The rows that don't fit such a header are refused one by one.
    if (is_data && first.cells.len() != 1 && start == 1)
        || (has_fields(first, options) && first.used > 1 && !is_named && !evidence.is_header())
    {
        return Ok(0);
    }
    if is_data && start > 1 && row.fits(&rows[start - 1]) {
        return Ok(start - 1);
    }
    let is_remark = |it: &Row<'_>| it.is_comment() && !row.fits(it);
    let is_title = |it: &Row<'_>| it.is_comment() || it.filled() == 1 || is_label(it);
    let is_clear = is_named || evidence.is_header();
    match rows[..start].iter().all(|it| is_remark(it) || (is_clear && is_title(it))) {
        true => Ok(start),
        false if is_data && table.width > 1 && first.cells.len() == 1 => {
            Err(title_or_column(first, options))
        }
        false => Err(two_headers(first, row, options)),
    }
}

/// Whether most of the table could not be read under this row.
fn is_misfit(row: &Row<'_>, below: &[Row<'_>], width: usize) -> bool {
    let regular = below.iter().filter(|it| it.cells.len() == width);
    2 * regular.clone().filter(|it| !it.fits(row)).count() > regular.count()
}

/// Whether a row that is as wide as the table is a comment, a title or a row of group names.
fn is_caption(row: &Row<'_>, below: &[Row<'_>], options: &Options) -> bool {
    let Some((next, rest)) = below.split_first() else { return false };
    let precedes_header =
        || has_fields(next, options) || (is_words(next) && Evidence::of(next, rest).is_header());
    if row.is_comment() {
        // Many programs mark their header as a comment, as in `#name,score`.
        if row.used > 1 && has_only_usual_names(row) {
            return false;
        }
        let is_prose = row.cell(0).contains(' ') || row.cell(0).len() <= 2;
        return (is_prose && (next.is_comment() || is_words(next))) || precedes_header();
    }
    if is_label(row) {
        return true;
    }
    let has_values =
        |at: usize| 2 * below.iter().filter(|it| !it.cell(at).is_empty()).count() >= below.len();
    let is_unnamed = |at: &usize| row.cell(*at).is_empty() && has_values(*at);
    match (1..row.cells.len().min(COLUMNS_COMPARED_MAX)).filter(is_unnamed).take(2).count() {
        0 => {
            row.filled() == 1
                && (row.cells.len() > 2 || row.cell(0).is_empty())
                && (next.filled() == 1 || precedes_header())
        }
        1 if row.used == row.cells.len() && row.filled() > 1 => precedes_header(),
        _ => true,
    }
}

/// Whether the row is like `Report:,Stock list`.
fn is_label(row: &Row<'_>) -> bool {
    row.cell(0).ends_with(':') && row.used > 1 && !row.cell(1).ends_with(':')
}

fn has_only_usual_names(row: &Row<'_>) -> bool {
    row.cells.iter().all(|it| cell::is_usual_name(it.trim_start_matches('#')))
}

fn is_words(row: &Row<'_>) -> bool {
    !row.cells.iter().any(|cell| Kind::of(cell).is_value())
}

/// Whether the row has a field that the user has named.
fn has_fields(row: &Row<'_>, options: &Options) -> bool {
    options
        .key_field
        .iter()
        .chain(&options.time_field)
        .any(|field| row.cells.iter().any(|name| fields::is_alike(name, field)))
}

/// Looks below the header for a row of further names or units. Such a row may also be one bad
/// record, so it fails the whole input only if the header itself is in doubt.
fn second_header(rows: &[Row<'_>], options: &Options) -> Result<Option<ParseError>, ParseError> {
    let header = &rows[0];
    let mut names = Vec::from_iter(header.cells.iter().filter(|name| !name.is_empty()));
    names.sort_unstable();
    let has_groups = names.windows(2).any(|pair| pair[0] == pair[1]);
    for (at, row) in rows.iter().enumerate().skip(1).take(SECOND_HEADER_ROWS_MAX) {
        let before = &rows[at - 1];
        let follows_gap = row.line > before.line + 1 && !before.text.contains(['\r', '\n']);
        if (at > 1 && !follows_gap)
            || row.cells == header.cells
            || !row.fits(header)
            || !is_words(row)
        {
            continue;
        }
        let found = Evidence::of(row, &rows[at + 1..]);
        let has_names = found.names > 1 && found.names == row.filled();
        let has_labels = found.labels > 0 || (has_names && !has_only_usual_names(header));
        let is_set_apart = at == 1 && (has_groups || follows_gap || header.cell(0).is_empty());
        let is_doubtful = found.is_header()
            && (has_labels || found.contrasts > 1 || (is_set_apart && found.contrasts > 0));
        // A line such as `Account;123;EUR` may stand apart from a table that has no other gaps.
        let is_below_title = at == 1
            && follows_gap
            && !is_words(header)
            && rows.get(2).is_some_and(|next| next.line == row.line + 1);
        let is_confirmed = has_fields(header, options);
        if !is_confirmed
            && (has_fields(row, options)
                || is_below_title
                || (is_doubtful && (has_groups || follows_gap)))
        {
            return Err(two_headers(header, row, options));
        }
        // A dash stands for "no unit", and database shells underline the names with dashes.
        let is_rule = at == 1
            && row.cells.len() > 1
            && row.cells.as_slice().bytes().all(|it| b"-=:".contains(&it));
        if is_doubtful || is_rule {
            return Ok(Some(ParseError { line: row.line, ..two_headers(header, row, options) }));
        }
    }
    Ok(None)
}

fn two_headers(first: &Row<'_>, second: &Row<'_>, options: &Options) -> ParseError {
    let [one, other] = [first, second].map(|it| options.spelling.option("header_row", it.line));
    let columns = options.spelling.option("columns", "a,b,c");
    let one =
        format!("line {} has the column names and all later rows are data ({one})", first.line);
    let other = format!(
        "the header ends on line {}, below a title or other names ({other}; add {columns} to \
         rename the columns)",
        second.line
    );
    ParseError { line: first.line, cause: Cause::ambiguous("the header", one, other) }
}

fn title_or_column(row: &Row<'_>, options: &Options) -> ParseError {
    let one = format!(
        "this line names a single column ({})",
        options.spelling.option("header_row", row.line)
    );
    let columns = options.spelling.option("columns", "a,b,c");
    let other = format!("it is a title above rows without a header (remove it and give {columns})");
    ParseError { line: row.line, cause: Cause::ambiguous("the header", one, other) }
}

fn names_or_data(row: &Row<'_>, cell: &str, options: &Options) -> ParseError {
    let spelling = options.spelling;
    let mut remedy = spelling.option("header_row", "none");
    if options.columns.is_none() {
        remedy += &format!(", or name the columns with {}", spelling.option("columns", "a,b,c"));
    }
    let data = format!("this row with {:?} is data ({remedy})", excerpt(cell));
    let names = format!("it has the column names ({})", spelling.option("header_row", row.line));
    ParseError { line: row.line, cause: Cause::ambiguous("the header", data, names) }
}
