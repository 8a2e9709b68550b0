//! The origin of a setting, and the parsers that turn TOML and `--set` into flat names and values.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use toml::de::{DeTable, DeValue};

use super::declared;

const AS_TOML: &str = "its quotes or brackets make the file TOML; Kafka's properties have none";

/// The place where a setting was given.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// In the file, at a line counted from 1.
    File {
        /// The path that was given to `--config`.
        path: Arc<Path>,
        /// The line of the value.
        line: usize,
    },
    /// In this variable of the environment.
    Variable(String),
    /// By `--set`.
    Set,
    /// By another flag of the command line, named here with its dashes.
    Flag(&'static str),
}

impl Origin {
    pub(super) const JOIN: Origin = Origin::Flag("--join");

    /// The precedence of the source. A higher rank overrides a lower one.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Origin::File { .. } => 0,
            Origin::Variable(_) if self.is_kafka_variable() => 1,
            Origin::Variable(_) => 2,
            Origin::Set | Origin::Flag(_) => 3,
        }
    }

    pub(super) fn is_kafka_variable(&self) -> bool {
        matches!(self, Origin::Variable(name) if name.starts_with(super::environment::KAFKA_PREFIX))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File { path, line } => write!(f, "{}:{line}", path.display()),
            Origin::Variable(name) => f.write_str(name),
            Origin::Set => f.write_str("--set"),
            Origin::Flag(flag) => f.write_str(flag),
        }
    }
}

/// A name and its value as text, not checked yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Given {
    /// The dotted name.
    pub name: String,
    /// The value.
    pub value: String,
    /// The place where the setting was given.
    pub origin: Origin,
    /// Whether the setting was written for Kafka, which tolerates repeated and unknown names.
    pub is_for_kafka: bool,
}

impl Given {
    /// A setting that was written for this server, and not for Kafka.
    pub fn new(name: &str, value: String, origin: Origin) -> Given {
        Given { name: name.to_owned(), value, origin, is_for_kafka: false }
    }
}

/// Text in a file or an argument that can't be read as a name and a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyntaxError {
    /// The place of the error.
    pub origin: Origin,
    /// The description of the error.
    pub text: String,
}

/// Reads the text of a TOML file. Tables and dotted keys make dotted names, and so does a quoted
/// key with dots. Returns the settings that could be read, and an error for each other entry.
pub fn parse_file(path: &Path, text: &str) -> (Vec<Given>, Vec<SyntaxError>) {
    parse_toml(path, &quote_prefix_keys(text), AS_TOML)
}

/// Whether [`parse_file`] finds no syntax error in the text.
pub fn is_toml(text: &str) -> bool {
    DeTable::parse(&quote_prefix_keys(text)).is_ok()
}

/// Reads any TOML text as [`parse_file`] does. `hint` follows the message of a syntax error.
pub fn parse_toml(path: &Path, text: &str, hint: &str) -> (Vec<Given>, Vec<SyntaxError>) {
    let mut flattener =
        Flattener { path: path.into(), text, given: Vec::new(), errors: Vec::new() };
    match DeTable::parse(text) {
        Ok(table) => flattener.add_table("", table.get_ref()),
        Err(error) => {
            let at = error.span().map_or(0, |span| span.start);
            flattener.add_error(at, format!("{} ({hint})", error.message()));
        }
    }
    (flattener.given, flattener.errors)
}

/// Quotes the keys that are both a setting and the prefix of other settings, above the first table.
/// Without quotes, TOML allows no `uringlog.rest` beside `uringlog.rest.hosts`. Of the forwarder's
/// `topics` and `topics.exclude`, the longer key is quoted, because that also works in a table.
fn quote_prefix_keys(text: &str) -> String {
    let mut quoted = String::new();
    let mut is_in_table = false;
    for line in text.split_inclusive('\n') {
        is_in_table |= line.trim_start().starts_with('[');
        if let Some((name, value)) = line.split_once('=')
            && let Some(key) = key_to_quote(name.trim(), is_in_table)
        {
            quoted.push_str(&format!("'{key}' ={value}"));
        } else {
            quoted.push_str(line);
        }
    }
    quoted
}

/// The text to put in quotes in place of a key that may conflict with another one.
fn key_to_quote(name: &str, is_in_table: bool) -> Option<&str> {
    match name {
        "uringlog.forward.topics.exclude" | "forward.topics.exclude" | "topics.exclude" => {
            Some(name)
        }
        _ if is_in_table => None,
        "uringlog.rest" => Some("uringlog.rest"),
        "uringlog.forward" => Some("uringlog.forward"),
        "uringlog.remote" | "remote" => Some("uringlog.remote"),
        _ => None,
    }
}

/// Reads an argument of `--set`.
///
/// # Errors
/// If the argument has no `=`, or no name before the `=`.
pub fn parse_set(argument: &str) -> Result<Given, SyntaxError> {
    let pair = argument.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
    match pair {
        Some((name, value)) if !name.is_empty() => {
            Ok(Given::new(name, value.to_owned(), Origin::Set))
        }
        _ => Err(SyntaxError {
            origin: Origin::Set,
            text: format!("{argument:?} is not NAME=VALUE"),
        }),
    }
}

/// Flattens nested TOML tables into settings with dotted names.
struct Flattener<'a> {
    path: Arc<Path>,
    text: &'a str,
    given: Vec<Given>,
    errors: Vec<SyntaxError>,
}

impl Flattener<'_> {
    fn add_table(&mut self, prefix: &str, table: &DeTable<'_>) {
        for (key, value) in table {
            let key = key.get_ref();
            let name = if prefix.is_empty() { key.to_string() } else { format!("{prefix}.{key}") };
            let at = value.span().start;
            match value.get_ref() {
                DeValue::Table(inner)
                    if inner.is_empty() && declared::is_topic_table(prefix, key) =>
                {
                    let name = format!("{name}.{}", declared::PARTITIONS);
                    let origin = self.origin(at);
                    self.given.push(Given::new(&name, declared::DEFAULT.to_owned(), origin));
                }
                DeValue::Table(inner) => self.add_table(&name, inner),
                other => match value_as_text(other) {
                    Ok(value) => {
                        let origin = self.origin(at);
                        self.given.push(Given::new(&name, value, origin));
                    }
                    Err(error) => self.add_error(at, format!("{name}: {error}")),
                },
            }
        }
    }

    /// The line that contains the byte at position `at` of the text.
    fn origin(&self, at: usize) -> Origin {
        let before = self.text.get(..at).unwrap_or(self.text);
        let line = before.bytes().filter(|byte| *byte == b'\n').count() + 1;
        Origin::File { path: self.path.clone(), line }
    }

    fn add_error(&mut self, at: usize, text: String) {
        let origin = self.origin(at);
        self.errors.push(SyntaxError { origin, text });
    }
}

/// A TOML value that no setting can have.
#[derive(Debug, thiserror::Error)]
enum TomlValueError {
    #[error("the number is too large")]
    NumberTooLarge,
    #[error("no setting is a date")]
    Date,
    #[error("a table can't stand in a list")]
    TableInList,
}

/// Writes a TOML value as Kafka's properties would have it. Commas join the items of an array.
fn value_as_text(value: &DeValue<'_>) -> Result<String, TomlValueError> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Integer(number) => match i128::from_str_radix(number.as_str(), number.radix()) {
            Ok(integer) => Ok(integer.to_string()),
            Err(_) => Err(TomlValueError::NumberTooLarge),
        },
        DeValue::Array(items) => {
            let mut texts = Vec::new();
            for item in items.iter() {
                texts.push(value_as_text(item.get_ref())?);
            }
            Ok(texts.join(","))
        }
        DeValue::Datetime(_) => Err(TomlValueError::Date),
        DeValue::Table(_) => Err(TomlValueError::TableInList),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (Vec<(String, String, usize)>, Vec<String>) {
        let (given, errors) = parse_file(Path::new("f.toml"), text);
        let mut rows: Vec<_> = given
            .into_iter()
            .map(|given| match given.origin {
                Origin::File { line, .. } => (given.name, given.value, line),
                other => panic!("{other}"),
            })
            .collect();
        rows.sort_by_key(|row| row.2);
        let shown = |error: SyntaxError| format!("{}: {}", error.origin, error.text);
        (rows, errors.into_iter().map(shown).collect())
    }

    #[test]
    fn quoted_dotted_and_nested_names_are_the_same() {
        let text = "\"log.segment.bytes\" = 1_048_576\nlog.roll.hours = 0x10\n\
                    auto.create.topics.enable = false\n[log.retention]\nms = \"-1\"\n\
                    [log.cleanup]\npolicy = [\"compact\", \"delete\"]\n";
        let row = |name: &str, value: &str, line| (name.to_owned(), value.to_owned(), line);
        let expected = vec![
            row("log.segment.bytes", "1048576", 1),
            row("log.roll.hours", "16", 2),
            row("auto.create.topics.enable", "false", 3),
            row("log.retention.ms", "-1", 5),
            row("log.cleanup.policy", "compact,delete", 7),
        ];
        assert_eq!(parsed(text), (expected, vec![]));
    }

    #[test]
    fn errors_have_their_line() {
        let (_, errors) = parsed("a = 1\nb = = 2\n");
        assert!(errors[0].starts_with("f.toml:2: "), "{errors:?}");
        let (rows, errors) = parsed("a = 1\nb = 2020-01-01\nc = [{d = 1}]\n");
        assert_eq!(rows.len(), 1);
        assert_eq!(errors[0], "f.toml:2: b: no setting is a date");
        assert_eq!(errors[1], "f.toml:3: c: a table can't stand in a list");
    }

    #[test]
    fn arguments_of_set() {
        let given = parse_set("log.dir = /a=b").expect("valid");
        assert_eq!((given.name.as_str(), given.value.as_str()), ("log.dir", "/a=b"));
        for bad in ["log.dir", "=x", " =x", ""] {
            assert!(parse_set(bad).is_err(), "{bad}");
        }
    }
}
