//! Compares a row with the columns below it: names differ from their columns, and data does not.

use super::cell::{self, Kind};
use super::sample::Row;

/// The number of columns that are compared.
pub(super) const COLUMNS_COMPARED_MAX: usize = 64;
/// The number of rows that a row is compared with.
pub(super) const ROWS_COMPARED_MAX: usize = 32;

/// The signs that a row has names, and the signs that it has data.
#[derive(Default)]
pub(super) struct Evidence<'a> {
    /// The number of cells of another kind than the values below them, such as a word above
    /// numbers.
    pub contrasts: usize,
    /// Whether the row has numbers that name its columns, such as years.
    pub has_numeric_names: bool,
    /// Weaker signs of names: a word in lower case above capitalized text, and an unnamed index.
    names: usize,
    /// Cells that resemble the values below them.
    values: Vec<&'a str>,
    /// Whether the first cell is among those cells, as a record's number or time is.
    starts_with_value: bool,
    /// Words that recur in their columns.
    recurring: Vec<&'a str>,
    /// A cell such as `NULL` above values.
    null: Option<&'a str>,
}

impl<'a> Evidence<'a> {
    pub(super) fn of(row: &'a Row<'_>, below: &[Row<'_>]) -> Evidence<'a> {
        // Joined files repeat their header, which says nothing about the columns.
        let below = below.iter().filter(|other| other.fits(row) && other.cells != row.cells);
        let below: Vec<&Row<'_>> = below.take(ROWS_COMPARED_MAX).collect();

        let mut evidence = Evidence::default();
        let mut has_years_below = false;
        // A word above dates or numbers in the first column is the corner of a wide table.
        let mut has_corner_name = false;
        // The first cell is a category if it recurs several times in its column.
        let mut is_category = false;
        for (at, cell) in row.cells.iter().enumerate().take(COLUMNS_COMPARED_MAX) {
            let column = below.iter().map(|other| other.cell(at));
            let column: Vec<&str> = column.filter(|value| !value.is_empty()).collect();
            has_years_below |= cell::is_year(cell) && is_mostly(&column, cell::is_year);
            if at == 0 && cell.is_empty() && !below.is_empty() && column.len() == below.len() {
                // pandas and R leave the column of their index without a name.
                evidence.names += 1;
            }
            evidence.add(cell, &column);
            if at == 0 {
                evidence.starts_with_value = !evidence.values.is_empty();
                has_corner_name = evidence.contrasts > 0;
                is_category = column.iter().filter(|value| **value == cell).count() > 1;
            }
        }

        // Numbers that name the columns are no sign of data.
        let has_numbers = evidence.values.len() > 1
            && evidence.values.iter().all(|value| Kind::of(value) == Kind::Number);
        if (has_numbers && (has_corner_name || is_scale(row, &below)))
            || (!has_years_below && evidence.are_numbers_names(row, &below))
        {
            evidence.has_numeric_names = !evidence.values.is_empty();
            evidence.values.clear();
        }

        // The weak signs of data count only if nothing speaks for names.
        if !evidence.has_sign_of_names() {
            evidence.values.extend(evidence.null);
            if is_category || 2 * evidence.recurring.len() > row.filled() {
                evidence.values.append(&mut evidence.recurring);
            }
        }
        evidence
    }

    /// A cell that shows the row to be plainly data.
    pub(super) fn data(&self) -> Option<&'a str> {
        let count = self.values.len();
        let prevails = count > self.contrasts || self.starts_with_value;
        if prevails && count >= self.contrasts + self.names {
            self.values.first().copied()
        } else {
            None
        }
    }

    /// Whether the row clearly has names.
    pub(super) fn is_header(&self) -> bool {
        self.values.is_empty() && (self.contrasts > 0 || self.names > 1)
    }

    fn has_sign_of_names(&self) -> bool {
        self.contrasts + self.names > 0
    }

    /// Compares one cell with the values below it. The first rule that applies decides.
    fn add(&mut self, cell: &'a str, column: &[&str]) {
        let kind = Kind::of(cell);
        let usual = usual_kind(column);
        let is_in_series = is_mostly(column, |value| cell::is_same_series(cell, value));
        match usual {
            Some(usual) if usual.is_value() && cell::is_null(cell) => self.null = Some(cell),
            _ if kind == Kind::Missing => {}
            None if kind.is_value() && kind != Kind::Code => self.values.push(cell),
            Some(usual) if usual.is_value() && usual == kind && !is_other_number(cell, column) => {
                self.values.push(cell);
            }
            _ if !kind.is_value() && is_in_series => self.values.push(cell),
            // Identifiers vary so much that one of them may happen to have few digits.
            Some(Kind::Identifier | Kind::Code)
                if is_mostly(column, |value| value.len() == cell.len()) => {}
            Some(usual) if usual.is_value() && cell::is_substitute(cell) => {}
            Some(usual) if usual.is_value() => self.contrasts += 1,
            _ if column.contains(&cell) => self.recurring.push(cell),
            _ if kind.is_value() && column.iter().any(|value| Kind::of(value) == kind) => {
                self.values.push(cell);
            }
            _ if differs_in_case(cell, column) => self.names += 1,
            _ => {}
        }
    }

    /// Whether the numbers in the row are years or a scale, which name the columns of a wide table.
    fn are_numbers_names(&self, row: &Row<'_>, below: &[&Row<'_>]) -> bool {
        let numbers = self.values.iter().map(|value| value.parse::<usize>().ok());
        let Some(numbers) = numbers.collect::<Option<Vec<usize>>>() else { return false };
        let has_name = self.has_sign_of_names();
        let has_word = !below.is_empty() && Kind::of(row.cell(0)) == Kind::Text;
        if self.values.iter().all(|value| cell::is_year(value)) {
            let is_step = |pair: &[usize]| matches!(pair[0].abs_diff(pair[1]), 1..=10);
            let is_series = numbers.len() > 1 && numbers.windows(2).all(is_step);
            // A table may repeat its years for each measure.
            let is_repeated = numbers.len() > 3;
            return has_name || is_series || (has_word && (is_repeated || is_monotonic(&numbers)));
        }
        // pandas numbers the columns from 0, but so does a first column of data number its rows.
        let names = row.cells.iter().skip_while(|name| name.is_empty());
        let is_numbered = names.enumerate().all(|(at, name)| name.parse() == Ok(at));
        let counts_rows =
            (1..).zip(below).all(|(at, next)| next.cell(0).parse::<usize>() == Ok(at));
        if is_numbered && (has_name || (row.used > 2 && !counts_rows)) {
            return true;
        }
        // Columns may be numbered from 1 after a name, unless the next row goes on counting.
        let is_count = numbers.len() > 1 && numbers.iter().copied().eq(1..=numbers.len());
        let next = below.first().and_then(|next| next.cell(1).parse::<usize>().ok());
        let goes_on = next.is_some_and(|next| next == 2 || next == numbers.len() + 1);
        let rises = numbers.len() > 2 && numbers.is_sorted_by(|one, next| one < next);
        (has_name && (rises || is_count)) || (has_word && is_count && !goes_on)
    }
}

/// Whether a word is followed by a scale, such as sizes or hours, that the rows below don't have.
fn is_scale(row: &Row<'_>, below: &[&Row<'_>]) -> bool {
    let numbers = numbers_of(row);
    if Kind::of(row.cell(0)) != Kind::Text || numbers.len() < 3 || !is_monotonic(&numbers) {
        return false;
    }
    let is_long_or_dense = numbers.len() > 3 || (numbers[1] - numbers[0]).abs() <= 1.0;
    let alike = below.iter().filter(|other| has_equal_steps(&numbers_of(other))).count();
    if is_long_or_dense && has_equal_steps(&numbers) && 2 * alike < below.len() {
        return true;
    }
    let is_unlike = |other: &&Row<'_>| {
        let mut pairs = row.cells.iter().zip(&other.cells);
        pairs.all(|(name, value)| name.parse::<f64>().is_err() || differs_in_digits(name, value))
    };
    below.len() > 1 && below.iter().all(is_unlike)
}

/// The numbers after the first cell.
fn numbers_of(row: &Row<'_>) -> Vec<f64> {
    row.cells.iter().skip(1).filter_map(|cell| cell.parse().ok()).collect()
}

fn is_monotonic<T: PartialOrd>(numbers: &[T]) -> bool {
    numbers.is_sorted_by(|one, next| one < next) || numbers.is_sorted_by(|one, next| one > next)
}

fn has_equal_steps(numbers: &[f64]) -> bool {
    let is_even = |three: &[f64]| (three[0] + three[2] - 2.0 * three[1]).abs() < 1e-9;
    numbers.len() > 2 && is_monotonic(numbers) && numbers.windows(3).all(is_even)
}

/// Whether the name is a whole number, and the value has a fraction or fewer digits.
fn differs_in_digits(name: &str, value: &str) -> bool {
    !name.contains('.') && (value.contains(['.', ',']) || value.len() < name.len())
}

/// Whether a number is unlike those below it, as an account number or a percentile above amounts.
fn is_other_number(cell: &str, column: &[&str]) -> bool {
    let is_long = cell.len() >= 8 && cell.bytes().all(|byte| byte.is_ascii_digit());
    let is_far_longer = is_long && column.iter().all(|value| value.len() + 3 <= cell.len());
    let is_only_percentage =
        cell.ends_with('%') && !column.iter().any(|value| value.ends_with('%'));
    is_far_longer || is_only_percentage
}

/// Whether the cell is a word in lower case above capitalized values.
fn differs_in_case(cell: &str, column: &[&str]) -> bool {
    cell::is_lower_case_word(cell)
        && column.len() > 1
        && column.iter().all(|value| value.starts_with(char::is_uppercase))
}

fn is_mostly(column: &[&str], test: impl Fn(&str) -> bool) -> bool {
    2 * column.iter().filter(|cell| test(cell)).count() > column.len()
}

/// The kind of most values in a column, or text if they are mixed. An empty column has no kind.
pub(super) fn usual_kind(column: &[&str]) -> Option<Kind> {
    let kinds = column.iter().map(|cell| Kind::of(cell));
    let mut kinds: Vec<Kind> = kinds.filter(|kind| *kind != Kind::Missing).collect();
    kinds.sort_unstable();
    let most = kinds.chunk_by(|one, next| one == next).max_by_key(|same| same.len())?;
    Some(if 2 * most.len() > kinds.len() { most[0] } else { Kind::Text })
}
