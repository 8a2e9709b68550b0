//! The syntax of `KAFKA_CREATE_TOPICS`: `NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]`, repeated.
//!
//! The variable comes from wurstmeister's container image. Its script passes the policy unquoted to
//! `kafka-topics.sh`, so Compose files append `--config NAME=VALUE` to the policy.

use super::ConfigFault;
use super::declared::{CONFIG, DEFAULT, Field, PARTITIONS, REPLICAS};
use super::source::Origin;

const POLICY: &str = "config.cleanup.policy";

/// Reads a list. White space and each character of `separators` end an entry, as in a shell's IFS.
pub(super) fn parse(
    list: &str,
    separators: &str,
    origin: &Origin,
) -> Result<Vec<Field>, ConfigFault> {
    let malformed = |entry: &str| ConfigFault::Syntax {
        origin: origin.clone(),
        text: format!("{entry:?} is not NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]"),
    };
    // Docker's env files and the list form of Compose keep the quotes and the backslashes.
    let separators = separators.replace(r"\n", "\n").replace(r"\t", "\t");
    let list = list.trim().trim_matches(['"', '\'']).replace(r"\n", "\n").replace("\\\n", "\n");
    // Blanks around a colon don't end an entry.
    let parts: Vec<&str> = list.split(':').map(|part| part.trim_matches(' ')).collect();
    let list = parts.join(":");
    let entries = list.split(|letter: char| letter.is_whitespace() || separators.contains(letter));
    let mut entries = entries.filter(|entry| !entry.is_empty());
    let mut fields: Vec<Field> = Vec::new();
    while let Some(entry) = entries.next() {
        match (entry, fields.last_mut()) {
            // The comma of `compact,delete` is also the usual separator.
            ("compact" | "delete", Some(last)) if last.key == POLICY => {
                last.value = format!("{},{entry}", last.value);
            }
            ("--config", Some(last)) => {
                let pair = entries.next().and_then(|pair| pair.split_once('='));
                let (name, value) = pair.ok_or_else(|| malformed(entry))?;
                let field = Field::new(&last.topic, &format!("{CONFIG}{name}"), value, origin);
                fields.push(field);
            }
            _ if entry.starts_with("--") => return Err(malformed(entry)),
            _ => {
                let entry_fields = parse_entry(entry, origin).ok_or_else(|| malformed(entry))?;
                fields.extend(entry_fields);
            }
        }
    }
    Ok(fields)
}

/// Parses the entry of one topic; `None` if the entry has too many parts.
fn parse_entry(entry: &str, origin: &Origin) -> Option<Vec<Field>> {
    let mut parts = entry.split(':');
    let topic = parts.next()?;
    let mut fields = Vec::new();
    for key in [PARTITIONS, REPLICAS] {
        let count = parts.next().filter(|part| !part.is_empty());
        fields.push(Field::new(topic, key, count.unwrap_or(DEFAULT), origin));
    }
    if let Some(policy) = parts.next()
        && !policy.is_empty()
    {
        fields.push(Field::new(topic, POLICY, policy, origin));
    }
    parts.next().is_none().then_some(fields)
}
