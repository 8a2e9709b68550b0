//! Checks a header that begins with `#`. It may have names, as in `#id,name`, or be a comment that
//! is as wide as the table.

use super::cell::Kind;
use super::comments;
use super::evidence::Evidence;
use super::header::{has_fields, is_misfit};
use super::remedies::Remedies;
use super::sample::{Row, Table};
use crate::ingest::{Options, ParseError};

/// Decides between the marked row at `start` and the first row below it that is not marked. Returns
/// the index of that row if it is the header, and `None` if nothing speaks against the marked row.
pub(super) fn check(
    table: &Table<'_>,
    start: usize,
    options: &Options,
) -> Result<Option<usize>, ParseError> {
    let rows = table.rows.as_slice();
    let Some(next) = (start..rows.len()).find(|at| !has_mark(&rows[*at])) else { return Ok(None) };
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
        || (is_comment(first) && !below.is_empty() && evidence.data().is_none() && !has_measures);
    let is_remark = |row: &Row<'_>| is_remark(row, candidate, table);
    let may_be_names =
        may_be_names && !is_misfit(table, next) && (is_named || !is_in_series(candidate, below));
    if may_be_names && (is_named || marked.iter().all(is_remark) || (is_clear && marked.len() > 1))
    {
        return Ok(Some(next));
    }

    // If the table's data begins here, the header is a marked row, or there is none.
    let has_two_headers = marked.len() > 1 && Evidence::of(last, &rows[next..]).is_header();
    let is_unclear = !options.declares_header && may_be_comment(first, candidate, table);
    let is_wide_comment = first.cells.len() == table.width && (is_remark(first) || is_unclear);
    if !may_be_names && !has_two_headers && !is_wide_comment {
        return Ok(None);
    }
    let mut names = marked.iter().filter(|row| candidate.fits(row) && !is_remark(row));
    let names = [names.clone().next().unwrap_or(last), names.next_back().unwrap_or(last)];
    Err(Remedies { table, options }.names_or_comments(names, candidate, may_be_names))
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
    is_comment(row) && (is_prose || is_sentence || is_padded || has_booleans)
}

/// Whether a row directly above data may be a comment, as `# Bonn, Germany` may. Single words, as
/// in numpy's `# x,y`, and words with units are names.
fn may_be_comment(row: &Row<'_>, data: &Row<'_>, table: &Table<'_>) -> bool {
    let mut names = row.cells.iter().map(|cell| cell.trim_start_matches(['#', ' ']));
    let has_unit = names.clone().any(|name| name.ends_with([')', ']']));
    let is_spaced = table.is_spaced(row) && !table.is_spaced(data);
    let is_capitalized =
        |name: &str| name.starts_with(char::is_uppercase) && name.ends_with(char::is_lowercase);
    is_comment(row)
        && (is_spaced || row.cell(0).starts_with("# "))
        && !has_unit
        && names.any(|name| name.contains(' ') || (is_spaced && is_capitalized(name)))
}

/// Whether the row is marked, perhaps after spaces or inside the quotes that a spreadsheet adds.
fn has_mark(row: &Row<'_>) -> bool {
    row.is_marked() || row.cell(0).starts_with('#')
}

fn is_comment(row: &Row<'_>) -> bool {
    row.is_comment() || comments::is_prose(row.cell(0))
}
