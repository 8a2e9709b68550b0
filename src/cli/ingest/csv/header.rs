//! Infers which row has the column names.
//!
//! The first row is the header, unless it is plainly data or a title. Titles are skipped only if a
//! later row clearly is the header. A first row that is neither header nor title is refused.
//!
//! A *title* is any line above the header. Spreadsheets *pad* a title with separators to the width
//! of the table.

use std::collections::HashSet;

use super::cell::Kind;
use super::evidence::Evidence;
use super::remedies::Remedies;
use super::sample::{Row, Table, Validity};
use super::{is_headerless, marked_header};
use crate::ingest::error::excerpt;
use crate::ingest::parser::SampleEnd;
use crate::ingest::{Cause, HeaderRow, Options, ParseError, fields};

/// The number of cells from which a table of words can be told from a single column of lists.
const GRID_CELLS_MIN: usize = 8;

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
    /// The other reading of the first row, if that is plausible too.
    pub warning: Option<String>,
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
    let line = given.unwrap_or(table.line);
    let lacks_separator = rows.is_empty() && options.separator.is_none() && !options.declares_tsv;
    let has_only_comments = given.is_none() && rows.len() > 1 && rows.iter().all(Row::is_comment);
    if end == SampleEnd::Limit && (lacks_separator || has_only_comments) {
        return Err(ParseError { line, cause: Cause::BeyondSample(options.spelling) });
    }
    if given.is_some() || rows.is_empty() {
        return Ok(Header { line, ..Header::default() });
    }
    let start = find_below_comments(table, options)?;
    let row = &rows[start];
    let evidence = Evidence::of(row, &rows[start + 1..]);
    let remedies = Remedies { table, options };
    let is_inferred = !options.declares_header && !has_fields(row, options);
    if is_inferred && let Some(cell) = evidence.data() {
        return Err(remedies.names_or_data(row, cell));
    }
    let doubt = second_header(&rows[start..], remedies)?;
    let warning = if !is_inferred {
        None
    } else if row.cell(0).is_empty() {
        may_be_above_header(&rows[start..], options)
    } else if row.is_marked() {
        may_be_above_header(&rows[start..], options).or_else(|| may_be_data(row, remedies))
    } else {
        may_be_data(row, remedies)
    };
    Ok(Header { line: row.line, names: None, is_distinct: evidence.contrasts > 0, doubt, warning })
}

/// The warning for a header with a single name or a `#`, above a row that looks like names too.
fn may_be_above_header(rows: &[Row<'_>], options: &Options) -> Option<String> {
    let [header, next, rest @ ..] = rows else { return None };
    let option = options.spelling.option("header_row", next.line);
    let is_doubtful =
        (header.filled() == 1 || header.is_marked()) && Evidence::of(next, rest).is_header();
    is_doubtful
        .then(|| format!("line {} is read as data; if it has names, add {option}", next.line))
}

/// The warning for a header that has a number or a date among its names.
fn may_be_data(row: &Row<'_>, remedies: Remedies<'_>) -> Option<String> {
    let cell = row.cells.iter().find(|cell| matches!(Kind::of(cell), Kind::Number | Kind::Date))?;
    Some(format!(
        "line {} with {:?} may be data; if so, give {}; {} confirms the header",
        row.line,
        excerpt(cell),
        remedies.for_data(row),
        remedies.for_header(row)
    ))
}

fn without_header(table: &Table<'_>, options: &Options) -> Header {
    let numbered = || (1..=table.width).map(|number| format!("column_{number}")).collect();
    let names = options.columns.clone().unwrap_or_else(numbered);
    let mut header = Header { line: table.line, names: Some(names), ..Header::default() };
    if options.header_row.is_none()
        && let Some((first, below)) = table.rows.split_first()
        && Evidence::of(first, below).is_header()
    {
        if repeats_given_names(first, options) {
            header.doubt = Some(Remedies { table, options }.names_or_data(first, first.cell(0)));
        } else {
            let option = options.spelling.option("header_row", first.line);
            let line = first.line;
            header.warning =
                Some(format!("line {line} is read as data; if it has names, add {option}"));
        }
    }
    header
}

/// Whether the row has only the names of `columns`, in any order or case.
fn repeats_given_names(row: &Row<'_>, options: &Options) -> bool {
    let names: HashSet<String> =
        options.columns.iter().flatten().map(|name| name.to_lowercase()).collect();
    row.cells.iter().take(row.used).all(|cell| names.contains(&cell.to_lowercase()))
}

/// The index of the header among the rows. A comment that is as wide as the table is no header.
fn find_below_comments(table: &Table<'_>, options: &Options) -> Result<usize, ParseError> {
    let found = find(table, options);
    if options.comments.is_some() {
        return found;
    }
    let start = found.as_ref().copied().unwrap_or(0);
    marked_header::check(table, start, options)?.map_or(found, Ok)
}

/// The index of the first row that can be the header.
fn find(table: &Table<'_>, options: &Options) -> Result<usize, ParseError> {
    // The candidate is the first row that fits the table and doesn't look like a title. If that is
    // not the first row, the rest of this function decides between the two.
    let rows = table.rows.as_slice();
    let is_candidate = |&at: &usize| !is_misfit(table, at) && !may_be_title(table, at, options);
    let Some(start @ 1..) = (0..rows.len()).find(is_candidate) else { return Ok(0) };
    let first = &rows[0];
    let candidate = &rows[start];
    let above_candidate = &rows[start - 1];
    let evidence = Evidence::of(candidate, &rows[start + 1..]);
    let candidate_has_fields = has_fields(candidate, options);
    let candidate_is_data = evidence.data().is_some() && !candidate_has_fields;
    let first_can_be_header =
        !is_misfit(table, 0) && (first.cells.len() > 1 || !first.is_comment());

    // The first row is the header if data follows it at once, or if only it has the fields that the
    // user has named. The rows that don't fit such a header are refused one by one.
    if candidate_is_data && start == 1 && first.cells.len() != 1 {
        return Ok(0);
    }
    let only_first_has_fields = has_fields(first, options) && !candidate_has_fields;
    let first_is_plausible = first_can_be_header || (first.used > 1 && !evidence.is_header());
    if only_first_has_fields && first_is_plausible {
        return Ok(0);
    }

    // Rows with empty cells look like titles, but most of a table is no title.
    let is_in_table = |row: &&Row<'_>| row.cells.len() == table.width && !row.is_comment();
    let skips_most = 2 * rows[..start].iter().filter(is_in_table).count() >= rows.len();
    let is_amid_data = candidate_is_data && !is_words(above_candidate);
    if skips_most
        && (is_amid_data || is_misfit(table, 0))
        && !candidate_has_fields
        && !evidence.is_header()
    {
        return Ok(0);
    }

    // Between a title and the data, the last row is the header.
    let first_is_title = !first_can_be_header || is_heading(first, table);
    if candidate_is_data && start > 1 && candidate.fits(above_candidate) && first_is_title {
        return Ok(start - 1);
    }

    // The candidate is the header if only comments are above it. If it clearly has names, titles
    // may be above it too.
    let is_set_apart = candidate.follows_gap(above_candidate) || is_heading(first, table);
    let may_be_names = !candidate_is_data && has_form_of_names(candidate);
    let is_clear = candidate_has_fields
        || evidence.is_header()
        || evidence.has_numeric_names
        || (may_be_names && (is_set_apart || (!first_can_be_header && is_grid(&rows[start..]))));
    let is_remark = |row: &Row<'_>| row.is_comment() && !candidate.fits(row);
    let is_title = |row: &Row<'_>| row.is_comment() || row.filled() == 1 || is_label(row);
    if rows[..start].iter().all(|row| is_remark(row) || (is_clear && is_title(row))) {
        return Ok(start);
    }

    // Above two columns, a padded title looks like a header whose second name is empty.
    let may_be_heading = first.text.starts_with(char::is_uppercase) && is_grid(&rows[start..]);
    let first_is_padded = first.filled() == 1 && (first.cells.len() > 2 || may_be_heading);
    if first_can_be_header && !is_clear && !(first_is_padded && may_be_names) {
        return Ok(0);
    }

    let remedies = Remedies { table, options };
    if candidate_is_data && table.width > 1 && first.cells.len() == 1 {
        // A comment names no single column, so only the candidate is in doubt.
        if rows[..start].iter().all(Row::is_marked) && !options.declares_header {
            return Ok(start);
        }
        return Err(remedies.title_or_column(first, candidate));
    }
    Err(remedies.two_headers(first, candidate))
}

/// Whether most of the table could not be read under this row.
pub(super) fn is_misfit(table: &Table<'_>, at: usize) -> bool {
    let regular = table.rows[at + 1..].iter().filter(|row| row.cells.len() == table.width);
    let misfits = regular.clone().filter(|row| !row.fits(&table.rows[at]));
    2 * misfits.count() > regular.count()
}

/// Whether a row that is as wide as the table has the form of a title or a comment.
fn may_be_title(table: &Table<'_>, at: usize, options: &Options) -> bool {
    let [row, next, rest @ ..] = &table.rows[at..] else { return false };
    let width = row.cells.len();
    let is_irregular = table.validity() == Validity::Irregular;
    if width > 1 && (row.filled() == 1 || row.filled() + 2 <= width) {
        // Padding follows a title, but the unnamed columns of an index precede the names.
        let is_padded = row.used < width;
        let has_index = row.cell(0).is_empty() && !is_padded;
        if has_index && table.rows[..at].iter().all(Row::is_comment) {
            // One word above values may be a value too, but several are names.
            let is_above_names = row.filled() == 1 && Evidence::of(next, rest).contrasts > 1;
            let is_set_apart = next.follows_gap(row)
                && rest.first().is_some_and(|third| !third.follows_gap(next))
                && Evidence::of(next, rest).is_header();
            return is_above_names || is_set_apart || has_fields(next, options);
        }
        let is_above_header = row.filled() == 1 && Evidence::of(next, rest).is_header();
        return is_padded || is_irregular || is_above_header || has_fields(next, options);
    }
    if is_label(row) {
        let is_set_apart = next.follows_gap(row) || is_label(next) || row.used < width;
        return is_irregular || is_set_apart || has_fields(next, options);
    }
    if !row.is_comment() {
        return false;
    }
    // Many programs mark their header as a comment, as in `# name,score`.
    let is_sentence = table.is_spaced(row) && !table.is_spaced(next);
    let precedes_header = is_words(next) && (width == 1 || Evidence::of(next, rest).is_header());
    let is_prose = row.cell(0).split_whitespace().count() > 2;
    let is_in_block = table.rows[..(at + 1).max(2)].iter().all(|line| line.text.starts_with("# "));
    is_sentence
        || has_fields(next, options)
        || ((is_irregular || is_in_block) && (next.is_comment() || precedes_header))
        || (is_prose && precedes_header)
}

/// Whether the row is more likely a title than the only name of a header, as `Stock list` is.
fn is_heading(row: &Row<'_>, table: &Table<'_>) -> bool {
    let mut filled = row.cells.iter().filter(|cell| !cell.is_empty());
    let Some(text) = filled.next() else { return false };
    if filled.next().is_some() || text.starts_with(char::is_lowercase) {
        return false;
    }
    // The values of a single column may be lists with semicolons or pipes.
    let is_above_table = row.cells.len() == 1 && matches!(table.dialect.separator, b',' | b'\t');
    text.contains(' ') || row.cells.len() > 2 || is_above_table
}

/// Whether the rows are too regular to be the lists of a single column: they have enough cells, all
/// have one width, and no word of the first row recurs.
pub(super) fn is_grid(rows: &[Row<'_>]) -> bool {
    let [names, data @ ..] = rows else { return false };
    let width = names.cells.len();
    let words: HashSet<&str> = names.cells.iter().filter(|name| name.len() > 1).collect();
    let is_regular = |row: &Row<'_>| {
        row.cells.len() == width && !row.cells.iter().any(|cell| words.contains(cell))
    };
    width * rows.len() >= GRID_CELLS_MIN && words.len() == width && data.iter().all(is_regular)
}

/// Whether the row has several different short texts, and is no sentence.
fn has_form_of_names(row: &Row<'_>) -> bool {
    let is_name = |cell: &&str| {
        Kind::of(cell) == Kind::Text && cell.split_whitespace().count() <= 4 && !cell.contains('\n')
    };
    let names: HashSet<&str> = row.cells.iter().filter(is_name).collect();
    let is_sentence = row.text.contains(", ") || row.text.contains("; ");
    names.len() > 1 && names.len() == row.used && !is_sentence
}

/// Whether the row is like `Report:,Stock list`.
fn is_label(row: &Row<'_>) -> bool {
    row.cell(0).ends_with(':') && row.used > 1 && !row.cell(1).ends_with(':')
}

/// Whether no cell of the row looks like data, such as a number or a date.
fn is_words(row: &Row<'_>) -> bool {
    !row.cells.iter().any(|cell| Kind::of(cell).is_value())
}

/// Whether the row has a field that the user has named.
pub(super) fn has_fields(row: &Row<'_>, options: &Options) -> bool {
    let mut named = options.key_field.iter().chain(&options.time_field);
    named.any(|field| row.cells.iter().any(|name| fields::is_alike(name, field)))
}

/// Checks the row below the header. A line of dashes may also be one bad record, so it is only a
/// doubt. The whole input fails if the header itself is in doubt.
fn second_header(
    rows: &[Row<'_>],
    remedies: Remedies<'_>,
) -> Result<Option<ParseError>, ParseError> {
    let options = remedies.options;
    let [header, row, below @ ..] = rows else { return Ok(None) };
    if row.cells == header.cells || !row.fits(header) || !is_words(row) {
        return Ok(None);
    }
    let evidence = Evidence::of(row, below);
    // A line such as `Account;123;EUR` may stand apart from a table that has no other gaps.
    let stands_apart =
        row.follows_gap(header) && below.first().is_some_and(|next| !next.follows_gap(row));
    let is_below_title =
        stands_apart && has_form_of_names(row) && (!is_words(header) || evidence.is_header());
    if !has_fields(header, options) && (is_below_title || has_fields(row, options)) {
        return Err(remedies.two_headers(header, row));
    }
    // Database shells underline the names with dashes, but one or two stand for a missing value.
    let is_dash = |byte: u8| b"-=:".contains(&byte);
    let is_rule = row.cells.len() > 1 && row.cells.as_slice().bytes().all(is_dash);
    if is_rule && row.cells.iter().any(|cell| cell.len() > 2) {
        return Ok(Some(ParseError { line: row.line, ..remedies.two_headers(header, row) }));
    }
    Ok(None)
}
