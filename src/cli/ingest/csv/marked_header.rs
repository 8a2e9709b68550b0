//! Checks a header that begins with `#`. It may have names, as in `#id,name`, or be a comment that
//! is as wide as the table.

use super::cell::Kind;
use super::evidence::Evidence;
use super::header::{has_fields, is_misfit, two_headers};
use super::sample::{Row, Table};
use crate::ingest::{Cause, Options, ParseError};

/// Decides between the marked row at `start` and the first row below it that is not marked. Returns
/// the index of that row if it is the header, and `None` if nothing speaks against the marked row.
pub(super) fn check(
    table: &Table<'_>,
    start: usize,
    options: &Options,
) -> Result<Option<usize>, ParseError> {
    let rows = table.rows.as_slice();
    let Some(next) = (start..rows.len()).find(|at| !rows[*at].is_marked()) else { return Ok(None) };
    let marked = &rows[start..next];
    let (Some(first), Some(last)) = (marked.first(), marked.last()) else { return Ok(None) };
    let candidate = &rows[next];
    let is_named = has_fields(candidate, options);
    if has_fields(first, options) && !is_named {
        return Ok(None);
    }

    let below = first_plain_run(&rows[next + 1..]);
    let evidence = Evidence::of(candidate, below);
    let is_clear = is_named || evidence.is_header() || evidence.has_numeric_names;
    let has_measures =
        candidate.cells.iter().any(|cell| matches!(Kind::of(cell), Kind::Number | Kind::Date));
    let may_be_names = is_clear
        || (first.is_comment() && !below.is_empty() && evidence.data().is_none() && !has_measures);
    let is_remark = |row: &Row<'_>| is_remark(row, candidate, table);
    if may_be_names && !is_misfit(table, next) && (is_named || !is_in_series(candidate, below)) {
        if is_named || marked.iter().all(is_remark) || (is_clear && marked.len() > 1) {
            return Ok(Some(next));
        }
        let names = marked.iter().rfind(|row| !is_remark(row)).unwrap_or(last);
        return Err(two_headers(names, candidate, options));
    }

    // The table's data begins here, so the header is a marked row, or there is none.
    if marked.len() > 1 && Evidence::of(last, &rows[next..]).is_header() {
        return Err(two_headers(first, last, options));
    }
    if is_remark(first) && first.cells.len() == table.width {
        return Err(names_or_comment(first, candidate, options));
    }
    Ok(None)
}

/// The first rows that are not marked, up to the next comment. A further table may follow that.
fn first_plain_run<'r, 'a>(rows: &'r [Row<'a>]) -> &'r [Row<'a>] {
    rows.split(Row::is_marked).find(|run| !run.is_empty()).unwrap_or(rows)
}

/// Whether a letter names the row, as one names the only row below it. One word above one number is
/// then no sign of a header.
fn is_in_series(row: &Row<'_>, below: &[Row<'_>]) -> bool {
    let is_lettered = |row: &Row<'_>| matches!(row.cell(0).as_bytes(), [b'a'..=b'z' | b'A'..=b'Z']);
    matches!(below, [only] if is_lettered(only)) && is_lettered(row) && row.cells.len() == 2
}

/// Whether a marked row does not have the form of names. `plain` is a row of the table.
fn is_remark(row: &Row<'_>, plain: &Row<'_>, table: &Table<'_>) -> bool {
    let first = row.cell(0);
    let is_prose = first.split_whitespace().count() > 3 || first.contains(": ");
    let has_phrase = row.cells.iter().skip(1).any(|cell| cell.contains(' '));
    let is_sentence = has_phrase && table.is_spaced(row) && !table.is_spaced(plain);
    let is_padded = row.filled() == 1 && row.cells.len() > 2;
    let has_booleans = row.cells.iter().any(|cell| Kind::of(cell) == Kind::Boolean);
    row.is_comment() && (is_prose || is_sentence || is_padded || has_booleans)
}

/// The error for a remark directly above data.
fn names_or_comment(remark: &Row<'_>, data: &Row<'_>, options: &Options) -> ParseError {
    let spelling = options.spelling;
    let names =
        format!("this line has the column names ({})", spelling.option("header_row", remark.line));
    let comment = format!(
        "it is a comment above rows without a header ({} with {})",
        spelling.option("skip_lines", data.line - 1),
        spelling.option("columns", "a,b,c")
    );
    ParseError { line: remark.line, cause: Cause::ambiguous("the header", names, comment) }
}
