//! The output of commands: tables for people, JSON for programs, and messages on standard error.

mod table;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use clap::ValueEnum;
use console::Term;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;

pub use self::table::{Cell, Column, Table, Tone, left, right};
use super::command::CommandError;
pub use crate::inspect::words::plural;
use crate::internals::text::is_unprintable;

/// `--color`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum ColourChoice {
    /// On a terminal, unless NO_COLOR is set.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// The format of a command's output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Output {
    /// JSON instead of tables.
    pub json: bool,
    /// Whether there are colours.
    pub colour: bool,
    /// Columns of the terminal that tables have to fit.
    pub width: Option<usize>,
}

impl Output {
    /// Chooses the format that suits this process's standard output.
    pub fn of_process(json: bool, choice: ColourChoice) -> Output {
        let is_terminal = io::stdout().is_terminal();
        // `NO_COLOR` counts if it is set and not empty (https://no-color.org).
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Output {
            json,
            colour: has_colour(choice, is_terminal, no_color),
            width: width(&Term::stdout()),
        }
    }

    /// Prints the table, or else the JSON, which ends in a newline.
    ///
    /// # Errors
    /// [`CommandError::Output`].
    pub fn show(
        &self,
        out: &mut impl Write,
        table: &Table,
        json: &Value,
    ) -> Result<(), CommandError> {
        let text = if self.json { pretty(json) } else { table.render(self.colour, self.width) };
        print(out, &text)
    }

    /// Prints a line for people, or else the JSON.
    ///
    /// # Errors
    /// [`CommandError::Output`].
    pub fn line(&self, out: &mut impl Write, line: &str, json: &Value) -> Result<(), CommandError> {
        let text = if self.json { pretty(json) } else { printable(line) + "\n" };
        print(out, &text)
    }
}

/// Returns the width of a terminal in columns. A pipe or a file has no width.
pub fn width(stream: &Term) -> Option<usize> {
    if let Some((_, columns)) = stream.size_checked() {
        return Some(usize::from(columns));
    }
    if !stream.is_term() {
        return None;
    }
    std::env::var("COLUMNS").ok()?.parse().ok()
}

/// Escapes the control characters of a text. Any client can choose the name of its group, and must
/// not be able to control an operator's terminal with that name.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

fn has_colour(choice: ColourChoice, is_terminal: bool, no_color: bool) -> bool {
    match choice {
        ColourChoice::Always => true,
        ColourChoice::Never => false,
        ColourChoice::Auto => is_terminal && !no_color,
    }
}

fn pretty(json: &Value) -> String {
    format!("{json:#}\n")
}

/// Prints a text and flushes the stream.
///
/// # Errors
/// [`CommandError::Output`].
pub fn print(out: &mut impl Write, text: &str) -> Result<(), CommandError> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(CommandError::Output)
}

/// Prints a message on standard error, and ignores write errors.
pub fn say(text: &str) {
    // A single write keeps the lines of other threads and streams out of the message.
    let _ = io::stderr().write_all(lines(text).as_bytes());
}

/// The text that [`say`] writes.
pub(super) fn lines(text: &str) -> String {
    let lines = text.split('\n').map(super::suggestion::with_connection);
    lines.map(|line| printable(&line) + "\n").collect()
}

/// Says that an argument is probably a mistake, if there is such a hint.
pub fn hint(text: Option<String>) {
    if let Some(text) = text {
        say(&format!("hint: {text}"));
    }
}

/// Creates a progress bar, which appears if standard error is a terminal. It shows the number of
/// records, their rate and, if the total is known, the remaining time.
pub fn progress(records: Option<u64>) -> ProgressBar {
    const REDRAWS_PER_SECOND: u8 = 5;
    let (bar, template) = match records {
        Some(records) => (
            ProgressBar::new(records),
            "{bar:30} {human_pos}/{human_len} records, {per_sec}, {msg}, {eta} left",
        ),
        None => (ProgressBar::new_spinner(), "{spinner} {human_pos} records, {per_sec}, {msg}"),
    };
    let target = indicatif::ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND);
    bar.set_draw_target(target);
    bar.set_style(ProgressStyle::with_template(template).expect("the templates above hold"));
    bar
}

/// Formats a rate, such as `12.3 MB/s`.
pub fn byte_rate(bytes: u64, elapsed: Duration) -> String {
    let seconds = elapsed.as_secs_f64();
    let rate = if seconds > 0.0 { float(bytes) / seconds } else { 0.0 };
    format!("{:.1} MB/s", rate / 1e6)
}

/// Converts a count to a float, which rounds very large counts.
pub fn float(count: u64) -> f64 {
    let high = u32::try_from(count >> 32).expect("the upper half");
    let low = u32::try_from(count & u64::from(u32::MAX)).expect("the lower half");
    f64::from(high) * 4_294_967_296.0 + f64::from(low)
}

/// Formats a size in powers of 1000. A negative size becomes a dash.
pub fn bytes(count: i64) -> String {
    let Ok(count) = u64::try_from(count) else { return "-".to_owned() };
    let units =
        [(1_000_000_000_000, "TB"), (1_000_000_000, "GB"), (1_000_000, "MB"), (1_000, "kB")];
    for (size, name) in units {
        if count >= size {
            return format!("{:.1} {name}", float(count) / float(size));
        }
    }
    format!("{count} B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_for_terminals_that_want_them() {
        assert!(has_colour(ColourChoice::Auto, true, false));
        assert!(!has_colour(ColourChoice::Auto, true, true));
        assert!(!has_colour(ColourChoice::Auto, false, false));
        assert!(has_colour(ColourChoice::Always, false, true));
        assert!(!has_colour(ColourChoice::Never, true, false));
    }

    #[test]
    fn sizes_have_one_digit_behind_the_point() {
        for (count, text) in [
            (-1, "-"),
            (0, "0 B"),
            (999, "999 B"),
            (1_500, "1.5 kB"),
            (20_000_000, "20.0 MB"),
            (3_210_000_000_000, "3.2 TB"),
        ] {
            assert_eq!(bytes(count), text);
        }
        assert_eq!(byte_rate(5_000_000, Duration::from_secs(2)), "2.5 MB/s");
        assert_eq!(byte_rate(5, Duration::ZERO), "0.0 MB/s");
        assert!((float(1 << 40) - 1_099_511_627_776.0).abs() < 1.0);
    }

    #[test]
    fn json_and_table_say_the_same_in_their_own_way() {
        let mut table = Table::new(&[left("NAME"), right("N")]);
        table.row([Cell::from("a"), Cell::from(7)]);
        let json = serde_json::json!([{"name": "a", "n": 7}]);
        let shown = |json_wanted| {
            let mut out = Vec::new();
            let output = Output { json: json_wanted, colour: false, width: None };
            output.show(&mut out, &table, &json).expect("memory takes it");
            String::from_utf8(out).expect("text")
        };
        assert_eq!(shown(false), "NAME  N\na     7\n");
        let parsed: Value = serde_json::from_str(&shown(true)).expect("JSON");
        assert_eq!(parsed, json);
    }
}
