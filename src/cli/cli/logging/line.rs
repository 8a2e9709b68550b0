//! Formats an event as exactly one line, whatever its texts contain. The formats of
//! `tracing-subscriber` do not escape newlines, so a client could forge log lines by putting a
//! newline into the name of its group.

use std::fmt::Debug;

use serde_json::Value;
use tracing::Level;
use tracing::field::{Field, Visit};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::cli::output::printable;
use crate::config::commands::complete_for_log;
use crate::internals::text::is_unprintable;

/// The size limit of a message or a field, escapes included. journald splits lines at 48 KiB, and
/// the remainder would be an entry of its own.
const TEXT_BYTES_MAX: usize = 4096;
const ESCAPE_BYTES_MAX: usize = r"\u{2028}".len();

/// The format of log lines.
#[derive(Clone, Copy, Default)]
pub struct Style {
    pub is_json: bool,
    /// Whether a line begins with a syslog priority such as `<4>`, which journald removes.
    pub has_priority: bool,
    pub has_colour: bool,
}

pub struct Event {
    /// RFC 3339, in UTC.
    time: String,
    level: Level,
    target: &'static str,
    message: String,
    fields: Vec<(&'static str, Value)>,
}

impl Event {
    pub fn new(level: Level, target: &'static str, message: &str) -> Event {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time)).expect("a string takes everything");
        Event { time, level, target, message: shown(message), fields: Vec::new() }
    }

    /// Formats the event as one line, including the newline.
    pub fn line(&self, style: Style) -> String {
        let plain = console::Style::new().force_styling(style.has_colour);
        let (priority, colour) = match self.level {
            Level::ERROR => (3, plain.red()),
            Level::WARN => (4, plain.yellow()),
            Level::INFO => (6, plain.green()),
            _ => (7, plain.dim()),
        };
        let rest = if style.is_json { self.json() } else { self.text() };
        match (style.has_priority, style.is_json) {
            (true, _) => format!("<{priority}>{rest}\n"),
            (false, true) => rest + "\n",
            (false, false) => format!("{} {:>5} {rest}\n", self.time, colour.apply_to(self.level)),
        }
    }

    fn text(&self) -> String {
        let is_word = |text: &&str| !text.is_empty() && !text.contains([' ', '=', '"']);
        let mut text = self.message.clone();
        for (name, value) in &self.fields {
            text += &match value.as_str().filter(is_word) {
                Some(word) => format!(" {name}={word}"),
                None => format!(" {name}={value}"),
            };
        }
        printable(&text)
    }

    fn json(&self) -> String {
        let standard_fields = [
            ("time", self.time.as_str()),
            ("level", self.level.as_str()),
            ("target", self.target),
            ("message", &self.message),
        ];
        let pairs =
            standard_fields.iter().map(|(name, text)| format!("\"{name}\":{}", Value::from(*text)));
        let fields = self.fields.iter().map(|(name, value)| {
            let is_taken = standard_fields.iter().any(|(standard, _)| standard == name);
            let suffix = if is_taken { "_" } else { "" };
            format!("\"{name}{suffix}\":{value}")
        });
        let members: Vec<String> = pairs.chain(fields).collect();

        let mut line = String::from("{");
        // JSON requires escapes only below U+0020, but terminals and line-based tools interpret
        // further characters.
        for character in members.join(",").chars() {
            if is_unprintable(character) {
                line += &format!("\\u{:04x}", u32::from(character));
            } else {
                line.push(character);
            }
        }
        line + "}"
    }
}

impl Visit for Event {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message = shown(value),
            name => self.fields.push((name, shown(value).into())),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), value.into()));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.push((field.name(), value.into()));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.fields.push((field.name(), value.into()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.fields.push((field.name(), value.into()));
    }
}

/// Completes the commands in a text, and limits its size.
fn shown(text: &str) -> String {
    bounded(&complete_for_log(text))
}

/// Cuts the middle out of a text that is too long. Both ends stay, so that a long name cannot push
/// the reason out of the line.
fn bounded(text: &str) -> String {
    let head = bytes_that_fit(text.chars());
    let tail = bytes_that_fit(text.chars().rev());
    match text.len().saturating_sub(head + tail) {
        0 => text.to_owned(),
        cut => format!("{}[{cut} bytes cut]{}", &text[..head], &text[head + cut..]),
    }
}

/// Returns the unescaped size of the leading characters that fit into half the limit when escaped.
fn bytes_that_fit(characters: impl Iterator<Item = char>) -> usize {
    let mut written = 0;
    let fits = |character: &char| {
        let is_escaped = is_unprintable(*character) || matches!(character, '"' | '\\');
        written += if is_escaped { ESCAPE_BYTES_MAX } else { character.len_utf8() };
        written <= TEXT_BYTES_MAX / 2
    };
    characters.take_while(fits).map(char::len_utf8).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str, is_json: bool, has_priority: bool) -> String {
        let fields = vec![("level", bounded(text).into()), ("n", 7.into())];
        let event = Event { time: "T".to_owned(), fields, ..Event::new(Level::WARN, "t", text) };
        event.line(Style { is_json, has_priority, has_colour: false })
    }

    #[test]
    fn each_style_has_its_form() {
        assert_eq!(line("a", false, false), "T  WARN a level=a n=7\n");
        assert_eq!(line("a n=8", false, true), "<4>a n=8 level=\"a n=8\" n=7\n");
        let json = r#"{"time":"T","level":"WARN","target":"t","message":"a","level_":"a","n":7}"#;
        assert_eq!(line("a", true, true), format!("<4>{json}\n"));
    }

    #[test]
    fn no_text_makes_a_second_line_or_a_long_one() {
        let odd = "a\r\n<0>\"\\\0\u{1b}[2J\u{85}\u{9b}\u{2028}\u{202e}出 end";
        let parsed: Value = serde_json::from_str(&line(odd, true, false)).expect("JSON");
        assert_eq!(parsed["message"], odd);
        for (is_json, has_priority) in [(false, false), (false, true), (true, false)] {
            let line = line(&(odd.repeat(2_000) + "why"), is_json, has_priority);
            assert_eq!(line.find(is_unprintable), Some(line.len() - 1));
            assert!(line.len() < 2 * TEXT_BYTES_MAX + 200 && line.contains("why"), "{line}");
        }
    }
}
