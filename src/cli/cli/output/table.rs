//! Renders tables as a header line and one line for each row. Only spaces separate the columns, so
//! that `grep`, `awk` and `sort` work on the output.
//!
//! A cell is never wrapped. In a narrow terminal, ids are shortened and optional columns are left
//! out. The terminal itself wraps a line that is still too long, which keeps the line whole for
//! copying.

use console::{Style, measure_text_width};

use super::printable;
use crate::sorting::DynSort;

const GAP: &str = "  ";
/// The least width to which a cell is shortened.
const SHORTENED_MIN: usize = 13;

/// A column's name and layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Column {
    name: &'static str,
    is_right: bool,
    /// A column of rank 0 is always shown. The others get the remaining room in the order of their
    /// ranks.
    rank: u8,
    is_shortened: bool,
}

impl Column {
    /// Lets the column be left out where there is no room. The highest rank is left out first.
    pub const fn optional(self, rank: u8) -> Column {
        Column { rank, ..self }
    }

    /// Lets the column's cells lose their middle, which suits generated ids and paths.
    pub const fn shortened(self) -> Column {
        Column { is_shortened: true, ..self }
    }
}

/// A column of words.
pub const fn left(name: &'static str) -> Column {
    Column { name, is_right: false, rank: 0, is_shortened: false }
}

/// A column of numbers.
pub const fn right(name: &'static str) -> Column {
    Column { is_right: true, ..left(name) }
}

/// The significance of a cell, which determines its colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tone {
    /// The cell has no colour.
    Plain,
    /// All is well.
    Good,
    /// Something to look at.
    Warning,
    /// Something is wrong.
    Bad,
    /// The cell is unimportant.
    Dim,
}

/// A cell of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    /// Sets the cell's tone.
    pub fn toned(self, tone: Tone) -> Cell {
        Cell { tone, ..self }
    }

    /// A number, or a dash where there is none.
    pub fn known(number: Option<i64>) -> Cell {
        match number {
            Some(number) => Cell::from(number),
            None => Cell::from("-").toned(Tone::Dim),
        }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Cell {
        Cell { text: printable(text), tone: Tone::Plain }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Cell {
        Cell::from(text.as_str())
    }
}

macro_rules! cells {
    ($($number:ty),*) => {
        $(impl From<$number> for Cell {
            fn from(number: $number) -> Cell {
                Cell::from(number.to_string())
            }
        })*
    };
}

cells!(i16, i32, i64, u64, usize);

/// A table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// A table without rows.
    pub fn new(columns: &[Column]) -> Table {
        Table { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// Adds a row.
    ///
    /// # Panics
    /// When it doesn't have a cell for each column.
    pub fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        let row: Vec<Cell> = cells.into_iter().collect();
        assert_eq!(row.len(), self.columns.len(), "a cell for each column");
        self.rows.push(row);
    }

    /// The table as text, with colours or without, for a terminal of this width or in full.
    pub fn render(&self, colour: bool, width: Option<usize>) -> String {
        let widths = self.widths(width.unwrap_or(usize::MAX));
        let names = self.columns.iter().map(|column| (column.name, Style::new().bold()));
        let mut text = self.line(names, &widths, colour);
        for row in &self.rows {
            let cells = row.iter().map(|cell| (cell.text.as_str(), style(cell.tone)));
            text += &self.line(cells, &widths, colour);
        }
        let hidden = widths.iter().filter(|width| width.is_none()).count();
        if hidden > 0 {
            let note = format!("({} with --wide)", super::plural(hidden, "more column"));
            text += &format!("{}\n", style(Tone::Dim).force_styling(colour).apply_to(note));
        }
        text
    }

    /// Computes the width of each column, or `None` for a column that is left out.
    fn widths(&self, total: usize) -> Vec<Option<usize>> {
        let full = |at: usize| {
            let cells = self.rows.iter().map(|row| measure_text_width(&row[at].text));
            cells.fold(self.columns[at].name.len(), usize::max)
        };
        let mut ranked: Vec<_> =
            self.columns.iter().enumerate().map(|(at, column)| (at, column, full(at))).collect();
        ranked.dyn_sort_by_key(|(_, column, _)| column.rank);
        let mut widths = vec![None; ranked.len()];
        // The last column needs no gap.
        let mut room = total.saturating_add(GAP.len());
        for &(at, column, full) in &ranked {
            let least = if column.is_shortened { full.min(SHORTENED_MIN) } else { full };
            if column.rank == 0 || least + GAP.len() <= room {
                widths[at] = Some(least);
                room = room.saturating_sub(least + GAP.len());
            }
        }
        for (at, _, full) in ranked {
            let Some(width) = &mut widths[at] else { continue };
            let more = room.min(full - *width);
            *width += more;
            room -= more;
        }
        widths
    }

    fn line<'a>(
        &self,
        cells: impl Iterator<Item = (&'a str, Style)>,
        widths: &[Option<usize>],
        colour: bool,
    ) -> String {
        let mut line = String::new();
        for (((text, style), column), width) in cells.zip(&self.columns).zip(widths) {
            let Some(width) = *width else { continue };
            let text = shortened(text, width);
            let blanks = " ".repeat(width.saturating_sub(measure_text_width(&text)));
            let text = style.force_styling(colour && !text.is_empty()).apply_to(text);
            line += &if column.is_right {
                format!("{blanks}{text}{GAP}")
            } else {
                format!("{text}{blanks}{GAP}")
            };
        }
        format!("{}\n", line.trim_end())
    }
}

/// Cuts the middle out of a text that is too wide. Both ends stay, because a member's id begins
/// with its client's name and ends in its unique part.
fn shortened(text: &str, width: usize) -> String {
    if measure_text_width(text) <= width {
        return text.to_owned();
    }
    let tails = text.char_indices().rev().take(width).map(|(at, _)| &text[at..]);
    let tail = tails.take_while(|tail| measure_text_width(tail) <= width / 2).last();
    console::truncate_str(text, width, &format!("…{}", tail.unwrap_or_default())).into_owned()
}

fn style(tone: Tone) -> Style {
    match tone {
        Tone::Plain => Style::new(),
        Tone::Good => Style::new().green(),
        Tone::Warning => Style::new().yellow(),
        Tone::Bad => Style::new().red(),
        Tone::Dim => Style::new().black().bright(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&[left("GROUP"), right("LAG"), left("STATE")]);
        table.row([Cell::from("flights"), Cell::from(0), Cell::from("Stable")]);
        table.row([Cell::from("ä"), Cell::from(12_345), Cell::from("Empty").toned(Tone::Bad)]);
        table.row([Cell::from("x"), Cell::known(None), Cell::from("")]);
        table
    }

    #[test]
    fn numbers_stand_right_and_lines_end_with_their_words() {
        let expected = "\
GROUP      LAG  STATE
flights      0  Stable
ä        12345  Empty
x            -
";
        assert_eq!(table().render(false, None), expected);
    }

    #[test]
    fn colours_are_there_when_they_are_wanted() {
        assert!(table().render(true, None).contains("\u{1b}["));
        assert!(!table().render(false, None).contains('\u{1b}'));
    }

    #[test]
    fn no_width_breaks_a_cell() {
        let member = left("MEMBER").shortened().optional(1);
        let mut table = Table::new(&[left("GROUP"), left("HOST").optional(2), member]);
        table.row(["出発便", "10.0.0.1", "consumer-1-55a35c0ffee"].map(Cell::from));
        let row = |width| table.render(false, Some(width)).lines().nth(1).map(str::to_owned);
        for (width, expected) in [
            (40, "出発便  10.0.0.1  consumer-1-55a35c0ffee"),
            (31, "出発便  10.0.0.1  consum…c0ffee"),
            (30, "出発便  consumer-1-55a35c0ffee"),
            (1, "出発便"),
        ] {
            assert_eq!(row(width).as_deref(), Some(expected));
        }
        for width in 6..50 {
            assert!(measure_text_width(&row(width).expect("a row")) <= width, "{width}");
            assert_eq!(table.render(false, Some(width)).contains("--wide"), width < 31);
        }
    }

    #[test]
    fn a_cell_is_text_whatever_it_holds() {
        let mut table = Table::new(&[left("GROUP")]);
        table.row([Cell::from("a\nb\u{1b}[2J")]);
        assert_eq!(table.render(false, None), "GROUP\na\\nb\\u{1b}[2J\n");
    }

    #[test]
    fn a_table_without_rows_has_its_names() {
        assert_eq!(Table::new(&[left("A"), left("B")]).render(false, None), "A  B\n");
    }
}
