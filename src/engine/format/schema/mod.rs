//! Field lists describe the layout of Kafka's records and messages. Tools decode the records of
//! internal topics with them, and `wire::guard` checks requests and responses against them.
//!
//! The lists are text files. An entry begins with a heading: the kind of entry, its number, its
//! name, the versions that exist, and the versions that use the flexible encoding. The heading of a
//! message omits both version ranges, because `wire::versions` has them. The fields follow,
//! indented, in the order in which they are encoded:
//!
//! ```text
//! record 3 PARTITION_RECORD 0-2 flexible 0+
//!   isr []int32 0+                                   name, type, versions that have it
//!   leaderRecoveryState int8 0+ tag 0 0+ default 0   tagged, left out when it has the default
//!   directories []uuid 1+                            an array
//!   endPoints []{} 2+ null 2+                        an array of what is indented below, or null
//!     host string 2+
//! ```

mod read;
mod value;

pub use value::Value;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::format::compact::CompactError;

/// The reason why bytes cannot be decoded as the expected record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SchemaError {
    /// The record has an unknown version.
    #[error("{record} has no version {version} here")]
    Version {
        /// The record's name.
        record: &'static str,
        /// The unknown version.
        version: i16,
    },
    /// A field's bytes are not a value of its type.
    #[error("field {field}: {error}")]
    Field {
        /// The field's name.
        field: &'static str,
        /// The reason why the field cannot be decoded.
        error: CompactError,
    },
    /// Bytes are left after the record, or bytes outside any field are malformed.
    #[error(transparent)]
    Bytes(#[from] CompactError),
}

/// An inclusive range of versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    first: i16,
    last: i16,
}

impl Versions {
    const NONE: Versions = Versions { first: 0, last: -1 };
    const ALL: Versions = Versions { first: 0, last: i16::MAX };

    /// Whether the range contains the version.
    pub fn contains(self, version: i16) -> bool {
        (self.first..=self.last).contains(&version)
    }

    /// Parses `none`, an open range such as `1+`, a closed one such as `1-3`, or a single version.
    fn parse(text: &str) -> Option<Versions> {
        if text == "none" {
            return Some(Versions::NONE);
        }
        if let Some(first) = text.strip_suffix('+') {
            return Some(Versions { first: first.parse().ok()?, last: i16::MAX });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(Versions { first: first.parse().ok()?, last: last.parse().ok()? })
    }
}

/// The type of a field.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "they are the types of Kafka's message definitions")]
pub enum Kind {
    Bool,
    Int8,
    Int16,
    Int32,
    Int64,
    Uint16,
    Float64,
    Uuid,
    String,
    Bytes,
    Struct(Vec<Field>),
    Array(Box<Kind>),
}

impl Kind {
    /// The encoded size of a value in bytes, or `None` if the size varies.
    pub fn width(&self) -> Option<usize> {
        match self {
            Kind::Bool | Kind::Int8 => Some(1),
            Kind::Int16 | Kind::Uint16 => Some(2),
            Kind::Int32 => Some(4),
            Kind::Int64 | Kind::Float64 => Some(8),
            Kind::Uuid => Some(16),
            Kind::String | Kind::Bytes | Kind::Struct(_) | Kind::Array(_) => None,
        }
    }
}

/// One line of a field list.
#[derive(Clone, PartialEq, Debug)]
pub struct Field {
    /// The name that errors and tools show.
    pub name: &'static str,
    /// The field's type.
    pub kind: Kind,
    /// The versions that have the field.
    pub versions: Versions,
    /// The versions in which the field may be null.
    pub nullable: Versions,
    tag: Option<Tag>,
    /// The default value, as the field list spells it.
    default: Option<&'static str>,
}

/// The tag of a tagged field. Tagged fields are optional, and follow the *inline* fields of their
/// struct.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Tag {
    number: u32,
    /// The versions in which the field is tagged.
    versions: Versions,
}

impl Field {
    /// Whether this version has the field, and encodes it without a tag.
    pub fn is_inline(&self, version: i16) -> bool {
        self.versions.contains(version) && self.tag_in(version).is_none()
    }

    /// The number of the field's tag, or `None` if the field is not tagged in this version.
    fn tag_in(&self, version: i16) -> Option<u32> {
        let tag = self.tag?;
        tag.versions.contains(version).then_some(tag.number)
    }
}

/// The layout of one record or message.
#[derive(Clone, PartialEq, Debug)]
pub struct Schema {
    /// The name in capitals, as Kafka's tools print the type of a metadata record.
    pub name: &'static str,
    versions: Versions,
    flexible: Versions,
    /// The fields, in the order in which they are encoded.
    pub fields: Vec<Field>,
}

/// Schemas, by the number in their heading.
pub type Schemas = BTreeMap<i16, Schema>;

/// The records of an internal topic.
#[derive(Debug)]
pub struct Topic {
    /// Schemas of keys; empty where keys are not used.
    pub keys: Schemas,
    /// Schemas of values, under the same numbers.
    pub values: Schemas,
}

/// The schemas of `__transaction_state`. Recovery reads that topic when a partition has lost
/// transaction markers.
pub static TRANSACTIONS: LazyLock<Topic> =
    LazyLock::new(|| topic(include_str!("transactions.txt")));

/// Parses the field lists of messages.
///
/// # Panics
/// When the text, which is part of the program, breaks the notation.
pub fn messages(text: &'static str) -> Schemas {
    topic(text).values
}

/// Parses the field lists of an internal topic's records.
///
/// # Panics
/// When the text, which is part of the program, breaks the notation.
pub fn topic(text: &'static str) -> Topic {
    let mut topic = Topic { keys: Schemas::new(), values: Schemas::new() };
    let is_content = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let mut lines = text.lines().filter(is_content).peekable();
    while let Some(heading) = lines.next() {
        let mut body = Vec::new();
        while let Some(line) = lines.next_if(|line| line.starts_with(' ')) {
            body.push(line);
        }
        let Some(entry) = parse_entry(heading, &body) else {
            panic!("the field list of `{heading}` breaks its own notation");
        };
        let schemas = if entry.is_key { &mut topic.keys } else { &mut topic.values };
        let duplicate = schemas.insert(entry.number, entry.schema);
        assert!(duplicate.is_none(), "`{heading}` comes twice");
    }
    topic
}

/// A heading with the fields below it.
struct Entry {
    /// Whether the entry describes a record's key, and not a value or a message.
    is_key: bool,
    number: i16,
    schema: Schema,
}

fn parse_entry(heading: &'static str, body: &[&'static str]) -> Option<Entry> {
    let words: Vec<&str> = heading.split_whitespace().collect();
    let (&[entry_kind, number, name], ranges) = words.split_first_chunk()?;
    let (versions, flexible) = match ranges {
        [] => (Versions::ALL, Versions::NONE),
        [versions, "flexible", flexible] => {
            (Versions::parse(versions)?, Versions::parse(flexible)?)
        }
        _ => return None,
    };

    let mut rest = body;
    let fields = take_fields(&mut rest, 1)?;
    if !rest.is_empty() {
        return None;
    }
    Some(Entry {
        is_key: entry_kind == "key",
        number: number.parse().ok()?,
        schema: Schema { name, versions, flexible, fields },
    })
}

/// Takes the fields of one struct off the front of `rest`, together with their nested fields. The
/// struct's own lines are indented by `depth` levels of two spaces.
fn take_fields(rest: &mut &[&'static str], depth: usize) -> Option<Vec<Field>> {
    let mut fields = Vec::new();
    while let [line, later_lines @ ..] = *rest {
        let indentation = line.len() - line.trim_start().len();
        if indentation != 2 * depth {
            break;
        }
        *rest = later_lines;

        let mut words = line.split_whitespace();
        let name = words.next()?;
        let kind = parse_kind(words.next()?, rest, depth)?;
        let versions = Versions::parse(words.next()?)?;
        let mut field =
            Field { name, kind, versions, nullable: Versions::NONE, tag: None, default: None };

        while let Some(option) = words.next() {
            let argument = words.next()?;
            match option {
                "null" => field.nullable = Versions::parse(argument)?,
                "tag" => {
                    let number = argument.parse().ok()?;
                    let tagged_versions = Versions::parse(words.next()?)?;
                    field.tag = Some(Tag { number, versions: tagged_versions });
                }
                "default" => field.default = Some(argument),
                _ => return None,
            }
        }
        fields.push(field);
    }
    Some(fields)
}

/// Parses the type of a field at `depth`. If the type is a struct, takes its fields off `rest`.
fn parse_kind(text: &'static str, rest: &mut &[&'static str], depth: usize) -> Option<Kind> {
    if let Some(item_type) = text.strip_prefix("[]") {
        let item_kind = parse_kind(item_type, rest, depth)?;
        return Some(Kind::Array(Box::new(item_kind)));
    }
    Some(match text {
        "bool" => Kind::Bool,
        "int8" => Kind::Int8,
        "int16" => Kind::Int16,
        "int32" => Kind::Int32,
        "int64" => Kind::Int64,
        "uint16" => Kind::Uint16,
        "float64" => Kind::Float64,
        "uuid" => Kind::Uuid,
        "string" => Kind::String,
        "bytes" => Kind::Bytes,
        "{}" => Kind::Struct(take_fields(rest, depth + 1)?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_single_open_or_a_range() {
        let versions = |text| Versions::parse(text).expect("versions");
        assert!(versions("1").contains(1) && !versions("1").contains(2));
        assert!(versions("1+").contains(9) && !versions("1+").contains(0));
        assert!(versions("1-2").contains(2) && !versions("1-2").contains(3));
        assert!(!versions("none").contains(0));
        assert_eq!(Versions::parse("one"), None);
    }
}
