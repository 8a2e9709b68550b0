//! Compares a row with the columns below it: names differ from their columns, and data does not.

use super::cell::{self, Kind};
use super::sample::Row;

/// The columns that are compared.
pub(super) const COLUMNS_COMPARED_MAX: usize = 64;
/// The rows that a row is compared with.
const ROWS_COMPARED_MAX: usize = 32;

/// The signs that a row has names, and the signs that it has data.
#[derive(Default)]
pub(super) struct Evidence<'a> {
    /// Cells of another kind than the values below them, such as a word above numbers.
    pub contrasts: usize,
    /// Those contrasts that are usual names or units.
    pub labels: usize,
    /// Other cells that are usual names.
    pub names: usize,
    /// Cells that resemble the values below them.
    pub values: Vec<&'a str>,
    /// Signs of data that count only if the signs of names are outnumbered: a word that recurs in
    /// its column, and the row's first cell for each null above values.
    weak_values: Vec<&'a str>,
}

impl<'a> Evidence<'a> {
    pub(super) fn of(row: &'a Row<'_>, below: &[Row<'_>]) -> Evidence<'a> {
        // Joined files repeat their header, which says nothing about the columns.
        let below = below.iter().filter(|it| it.fits(row) && it.cells != row.cells);
        let below = Vec::from_iter(below.take(ROWS_COMPARED_MAX));
        let (mut evidence, mut has_years_below) = (Evidence::default(), false);
        for (at, cell) in row.cells.iter().enumerate().take(COLUMNS_COMPARED_MAX) {
            let column =
                Vec::from_iter(below.iter().map(|it| it.cell(at)).filter(|it| !it.is_empty()));
            has_years_below |= cell::is_year(cell) && is_mostly(&column, cell::is_year);
            if at == 0 && cell.is_empty() && !below.is_empty() && column.len() == below.len() {
                // pandas and R leave the column of their index without a name.
                evidence.names += 1;
            }
            let usual = usual_kind(&column);
            if at > 0 && cell::is_null(cell) && usual.is_some_and(Kind::is_value) {
                evidence.weak_values.push(row.cell(0));
            }
            evidence.add(cell, &column, usual);
        }
        if !has_years_below && evidence.are_numbers_names(row, &below) {
            evidence.values.clear();
        }
        if evidence.values.len() + evidence.weak_values.len() > evidence.contrasts + evidence.names
        {
            evidence.values.append(&mut evidence.weak_values);
        }
        evidence
    }

    /// A cell that shows the row to be data, unless the signs of names prevail.
    pub(super) fn data(&self) -> Option<&'a str> {
        self.values.first().copied().filter(|_| self.values.len() >= self.contrasts + self.names)
    }

    /// Whether the row clearly has names.
    pub(super) fn is_header(&self) -> bool {
        self.values.is_empty() && (self.contrasts > 0 || self.names > 1)
    }

    fn add(&mut self, cell: &'a str, column: &[&str], usual: Option<Kind>) {
        let kind = Kind::of(cell);
        let is_name = cell::is_usual_name(cell);
        // An account number can name a column of small amounts.
        let is_far_longer = kind == Kind::Number
            && cell.len() >= 8
            && cell.bytes().all(|it| it.is_ascii_digit())
            && column.iter().all(|it| it.len() + 3 <= cell.len());
        match usual {
            _ if kind == Kind::Missing => {}
            None if kind.is_value() && kind != Kind::Code => self.values.push(cell),
            Some(usual) if usual.is_value() && usual == kind && !is_far_longer => {
                self.values.push(cell)
            }
            _ if !kind.is_value() && is_mostly(column, |it| cell::is_same_series(cell, it)) => {
                self.values.push(cell);
            }
            // Identifiers vary so much that one of them may happen to have few digits.
            Some(Kind::Identifier | Kind::Code)
                if is_mostly(column, |it| it.len() == cell.len()) && !is_name => {}
            Some(usual) if usual.is_value() && cell::is_substitute(cell) => {}
            Some(usual) if usual.is_value() => {
                self.contrasts += 1;
                self.labels += usize::from(is_name || cell::is_unit(cell));
            }
            _ if is_name => self.names += usize::from(!is_mostly(column, cell::is_usual_name)),
            _ if column.contains(&cell) => self.weak_values.push(cell),
            _ if kind.is_value() && column.iter().any(|it| Kind::of(it) == kind) => {
                self.values.push(cell)
            }
            _ => {}
        }
    }

    /// Whether the numbers in the row are years or a scale, which name the columns of a wide table.
    fn are_numbers_names(&self, row: &Row<'_>, below: &[&Row<'_>]) -> bool {
        let numbers: Option<Vec<usize>> =
            self.values.iter().map(|it| it.trim_end_matches('%').parse().ok()).collect();
        let Some(numbers) = numbers else { return false };
        let has_name = self.contrasts + self.names > 0;
        let rises = numbers.is_sorted_by(|one, next| one < next);
        if self.values.iter().all(|it| cell::is_year(it)) {
            let is_series = numbers.windows(2).all(|it| matches!(it[0].abs_diff(it[1]), 1..=10));
            return has_name || (numbers.len() > 1 && is_series);
        }
        // pandas numbers the columns from 0, but so does a first column of data number its rows.
        let names = row.cells.iter().skip_while(|it| it.is_empty());
        let is_numbered = names.enumerate().all(|(at, it)| it.parse() == Ok(at));
        let counts_rows = (1..).zip(below).all(|(at, it)| it.cell(0).parse::<usize>() == Ok(at));
        (is_numbered && (has_name || (row.used > 2 && !counts_rows)))
            || (has_name && rises && (numbers.len() > 2 || numbers == [1, 2]))
    }
}

fn is_mostly(column: &[&str], test: impl Fn(&str) -> bool) -> bool {
    2 * column.iter().filter(|cell| test(cell)).count() > column.len()
}

/// The kind of most values in a column, or text if they are mixed. An empty column has no kind.
fn usual_kind(column: &[&str]) -> Option<Kind> {
    let mut kinds =
        Vec::from_iter(column.iter().map(|it| Kind::of(it)).filter(|it| *it != Kind::Missing));
    kinds.sort_unstable();
    let most = kinds.chunk_by(|one, next| one == next).max_by_key(|same| same.len())?;
    Some(if 2 * most.len() > kinds.len() { most[0] } else { Kind::Text })
}
