//! A committed offset beyond the end of its log, and the command that resets it.
//!
//! A log that was restored or has lost its end gives the same offsets to new records, and the group
//! skips those. The server, `group describe` and `verify` all say so in these words.

use std::sync::Arc;

use crate::internals::text::steers;

/// One such offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeyondEnd {
    /// The group's name.
    pub group: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// What the group has committed.
    pub committed: i64,
    /// Where the log ended when this was found.
    pub end: i64,
}

impl BeyondEnd {
    /// The command for a shell; `None` for a group whose name no argument can carry. It names the
    /// offset, because `--to-latest` would skip what has been appended since.
    pub fn command(&self) -> Option<String> {
        let BeyondEnd { group, topic, partition, end, .. } = self;
        if group.is_empty() || group.contains('\0') {
            return None;
        }
        // A word that begins with a hyphen would be taken for an option.
        let joint = if topic.starts_with('-') { '=' } else { ' ' };
        let selection = shell_word(&format!("{topic}:{partition}"));
        let options = format!("--topic{joint}{selection} --to-offset {end} --execute");
        Some(match group.starts_with('-') {
            true => format!("uringlog group reset {options} -- {}", shell_word(group)),
            false => format!("uringlog group reset {} {options}", shell_word(group)),
        })
    }

    /// What is wrong, ending in the command. A name above `name_bytes_max` is cut, and then there
    /// is no command: half of a quoted word is not safe to paste.
    pub fn sentence(&self, name_bytes_max: usize) -> String {
        let BeyondEnd { topic, partition, committed, end, .. } = self;
        let mut name = shell_word(&self.group);
        let remedy = match self.command() {
            None => "Reset it with a Kafka client".to_owned(),
            Some(_) if name_bytes_max < name.len() => {
                "`uringlog group describe` prints the command that resets it".to_owned()
            }
            Some(command) => format!("Stop its members and run: {command}"),
        };
        if name_bytes_max < name.len() {
            name = format!("{}...", &name[..name.floor_char_boundary(name_bytes_max)]);
        }
        format!(
            "Group {name} has committed offset {committed} in {topic}-{partition}, beyond the \
             log's end at {end}, and skips new records up to there. {remedy}"
        )
    }
}

/// The text as one word of a POSIX shell, without characters that steer a terminal.
pub fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-:/@+,".contains(it);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.contains(steers) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // No quote stays inside, so a shell that doesn't know `$'...'` still reads one word.
    let escaped = text.bytes().map(|byte| match char::from(byte) {
        plain if is_plain(plain) => plain.to_string(),
        _ => format!("\\{byte:03o}"),
    });
    format!("$'{}'", String::from_iter(escaped))
}
