//! Words the refusals of a table that has several readings.
//!
//! Each reading comes with all options that it needs, so that one further attempt succeeds.

use super::comments;
use super::sample::{Row, Table};
use crate::ingest::error::excerpt;
use crate::ingest::{Cause, Options, ParseError};

/// The remedies for the rows of a sample.
#[derive(Clone, Copy)]
pub(super) struct Remedies<'t> {
    pub table: &'t Table<'t>,
    pub options: &'t Options,
}

impl Remedies<'_> {
    /// The error for a table in which either of two rows may be the header.
    pub(super) fn two_headers(self, first: &Row<'_>, second: &Row<'_>) -> ParseError {
        let other = format!(
            "the header ends on line {}, below a title or other names ({}; add {} to rename the \
             columns)",
            second.line,
            self.for_header(second),
            self.options.spelling.option("columns", "a,b,c")
        );
        ambiguous_header(first, self.as_names(first), other)
    }

    /// The error for a single cell above wider rows of data.
    pub(super) fn title_or_column(self, first: &Row<'_>, data: &Row<'_>) -> ParseError {
        let one = format!("this line names a single column ({})", self.for_header(first));
        let other = format!("it is a title above rows without a header ({})", self.for_data(data));
        ambiguous_header(first, one, other)
    }

    /// The error for a row that may be the header or data, with `cell` as an example.
    pub(super) fn names_or_data(self, row: &Row<'_>, cell: &str) -> ParseError {
        let data = format!("this row with {:?} is data ({})", excerpt(cell), self.for_data(row));
        ambiguous_header(row, data, format!("it has the column names ({})", self.for_header(row)))
    }

    /// The error for marked rows, of which `first` or `last` may be the header. `plain` is the row
    /// below them, which may have the names or else is data.
    pub(super) fn names_or_comments(
        self,
        [first, last]: [&Row<'_>; 2],
        plain: &Row<'_>,
        may_be_names: bool,
    ) -> ParseError {
        let mut marked = self.as_names(first);
        if first.line != last.line {
            marked += &format!(", or {}", self.as_names(last));
        }
        let other = if may_be_names {
            self.as_names(plain)
        } else {
            format!("the comments stand above rows without a header ({})", self.for_data(plain))
        };
        ambiguous_header(first, marked, other)
    }

    /// The options with which `row` is the header.
    pub(super) fn for_header(self, row: &Row<'_>) -> String {
        let spelling = self.options.spelling;
        let header_row = spelling.option("header_row", row.line);
        let with = |rule| spelling.join(&[&header_row, &spelling.option("comments", rule)]);
        let marked = self.marked_below(row);
        if marked.is_empty() {
            header_row
        } else if marked.iter().all(|other| other.fits(row)) {
            skip_or_none(&with("skip"), &with("none"))
        } else {
            with("skip")
        }
    }

    /// The options with which `row` is the first row of a table without a header.
    pub(super) fn for_data(self, row: &Row<'_>) -> String {
        let spelling = self.options.spelling;
        let above: Vec<_> =
            self.table.rows.iter().take_while(|other| other.line < row.line).collect();
        let skip_lines = spelling.option("skip_lines", row.line - 1);
        let skip_lines = (!above.is_empty()).then_some(skip_lines.as_str());
        let with = |skip_lines: Option<&str>, rule: Option<&str>| {
            let rule = rule.map(|rule| spelling.option("comments", rule));
            self.without_header(&Vec::from_iter(skip_lines.into_iter().chain(rule.as_deref())))
        };

        // A log that begins with comments may end with one, beyond the sample.
        let has_comments = self.options.comments.is_none()
            && !above.is_empty()
            && above.iter().all(|other| other.is_marked());
        let skip = with(if has_comments { None } else { skip_lines }, Some("skip"));
        let below = &self.table.rows[above.len()..];
        let marked = self.marked_below(row);
        if marked.is_empty() && (!has_comments || below.iter().any(Row::is_marked)) {
            with(skip_lines, None)
        } else if !marked.is_empty() && marked.iter().all(|other| other.fits(row)) {
            skip_or_none(&skip, &with(skip_lines, Some("none")))
        } else {
            skip
        }
    }

    fn as_names(self, row: &Row<'_>) -> String {
        format!("line {} has the column names ({})", row.line, self.for_header(row))
    }

    /// Completes `others` with each of the options for a table without a header.
    fn without_header(self, others: &[&str]) -> String {
        let spelling = self.options.spelling;
        let with =
            |name, value| spelling.join(&[others, &[&spelling.option(name, value)]].concat());
        let mut remedy = with("header_row", "none");
        if self.options.columns.is_none() {
            remedy += &format!(", or name the columns with {}", with("columns", "a,b,c"));
        }
        remedy
    }

    /// The rows below `row` that need the option `comments`.
    fn marked_below(&self, row: &Row<'_>) -> Vec<&Row<'_>> {
        if self.options.comments.is_some() {
            return Vec::new();
        }
        let is_doubtful = |other: &&Row<'_>| {
            row.line < other.line && other.is_marked() && !comments::is_value(other.cell(0))
        };
        self.table.rows.iter().filter(is_doubtful).collect()
    }
}

/// The error for a row that may be a comment or data. `header` is the line of an inferred header.
/// The option `comments` alone could move that header, if it or a line above it is marked.
pub(super) fn comment_or_data(header: Option<u64>, options: &Options) -> Cause {
    let spelling = options.spelling;
    let with = |rule| {
        let comments = spelling.option("comments", rule);
        match header {
            Some(line) => spelling.join(&[&spelling.option("header_row", line), &comments]),
            None => comments,
        }
    };
    let comment = format!("lines that begin with # are comments ({})", with("skip"));
    Cause::ambiguous("the row", comment, format!("they are data ({})", with("none")))
}

fn skip_or_none(skip: &str, none: &str) -> String {
    format!("{skip}; if later lines that begin with # are data, {none}")
}

fn ambiguous_header(row: &Row<'_>, one: String, other: String) -> ParseError {
    ParseError { line: row.line, cause: Cause::ambiguous("the header", one, other) }
}
