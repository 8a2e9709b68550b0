//! CSV: each row becomes a JSON object of strings, with the names of the header.
//!
//! [`infer`] derives the [`Layout`] from a sample. [`Rows`] then reads the input by that layout,
//! and refuses the rows that contradict an inferred part of it.

mod split;

mod sample;

mod separator;

mod quoting;

mod header;

mod marked_header;

mod comments;

mod remedies;

mod evidence;

mod cell;

mod rows;

mod columns;

use self::comments::{Filter, Profile};
use self::header::Header;
use self::quoting::Certainty;
pub(super) use self::rows::Rows;
use self::sample::{Row, Sample};
use self::split::{Dialect, Splitter};
use super::divider::LineCount;
use super::parser::SampleEnd;
use super::{Cause, HeaderRow, Options, ParseError, Quoting};

/// The highest number of columns. A spreadsheet has the same limit.
pub const CSV_COLUMNS_MAX: usize = 16_384;

/// The separators that are inferred.
const SEPARATORS: [u8; 4] = *b"\t;,|";
/// The separator of a table with one column. UTF-8 never has this byte.
const NO_SEPARATOR: u8 = 0xff;

/// The way in which a table is written.
#[derive(Clone)]
pub(super) struct Layout {
    dialect: Dialect,
    certainty: Certainty,
    header: Header,
    filter: Filter,
    profile: Profile,
    /// The most frequent number of cells in the sample.
    width: usize,
    /// Whether the sample may have ended inside a title, so that a separator may still appear.
    may_be_title: bool,
    /// Whether the table is one column whose rows all end in separators.
    is_padded_column: bool,
}

/// Infers the parts of the layout that the options leave open.
pub(super) fn infer(
    text: &[u8],
    lines_before: LineCount,
    end: SampleEnd,
    options: &Options,
) -> Result<Layout, ParseError> {
    if let Some(HeaderRow::Line(line)) = options.header_row
        && line <= options.skip_lines
    {
        return Err(ParseError { line, cause: Cause::SkippedHeader });
    }
    let sample = Sample::new(text, lines_before, end, options)?;
    let table = separator::infer(&sample, options)?;
    quoting::check_single(&table, options)?;
    let header = header::infer(&table, end, options)?;
    let is_inferred = options.separator.is_none() && options.header_row.is_none();
    if is_inferred && options.columns.is_none() {
        separator::check_one_column(&table, options)?;
    }
    let may_be_title = is_inferred && table.width == 1 && end == SampleEnd::Pause;
    Ok(Layout {
        dialect: table.dialect,
        certainty: table.certainty,
        filter: Filter::of(options),
        profile: Profile::of(&table, &header),
        header,
        width: table.width,
        may_be_title,
        is_padded_column: table.is_padded_column(),
    })
}

/// Whether these first lines of a slow input seem to reach beyond the header. A fault in the lines
/// counts too, so that it is reported without a wait.
pub(super) fn has_data(text: &[u8], lines_before: LineCount, options: &Options) -> bool {
    let Ok(sample) = Sample::new(text, lines_before, SampleEnd::Pause, options) else {
        return true;
    };
    let Ok(table) = separator::infer(&sample, options) else { return true };

    // Skip the leading comments. If data follows them, the last comment is the header.
    let is_open =
        options.header_row.is_none() && options.comments.is_none() && !is_headerless(options);
    let is_comment = |row: &&Row<'_>| row.text.starts_with("# ") || (is_open && row.is_marked());
    let comments = table.rows.iter().take_while(is_comment).count();
    let is_data = |row: &Row<'_>| row.cells.iter().any(|cell| cell::Kind::of(cell).is_value());
    let is_header_a_comment = table.rows.get(comments).is_some_and(is_data);
    let skipped = if is_header_a_comment { comments.saturating_sub(1) } else { comments };

    // Skip the titles. Even a single line with separators below lines without any may be a header.
    let is_divided = |row: &Row<'_>| {
        row.text.bytes().any(|byte| SEPARATORS.contains(&byte) || byte == table.dialect.separator)
    };
    let may_end_in_header = options.header_row.is_none()
        && table.rows.last().is_some_and(|row| is_divided(row) && row.quotes.enclosed == 0);
    let has_columns = table.width > 1 || may_end_in_header;
    let is_title = |row: &&Row<'_>| {
        let is_padded_title = row.filled() == 1 && row.cells.len() > 2;
        has_columns && (!is_divided(row) || is_padded_title)
    };

    let table_rows = table.rows.iter().skip(skipped).skip_while(is_title).count();
    let header_rows = if is_headerless(options) { 0 } else { 1 };
    table_rows > header_rows
}

pub(super) fn can_separate(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"\"\r\n".contains(&byte)
}

/// Splits a list of names at its commas.
pub(super) fn names(list: &str) -> Option<Box<[String]>> {
    let mut splitter = Splitter::new(Dialect { separator: b',', quoting: Quoting::Double });
    splitter.split(list).ok()?;
    Some(splitter.cells.iter().map(|name| name.trim().to_owned()).collect())
}

fn is_headerless(options: &Options) -> bool {
    match options.header_row {
        Some(row) => row == HeaderRow::None,
        None => options.columns.is_some() && !options.declares_header,
    }
}
