//! A committed offset beyond the end of its log, and the command that resets it.
//!
//! A log that was restored or has lost its end gives offsets that it has used before to new
//! records. A group that has committed a later offset skips those records. The server,
//! `group describe` and `verify` all report this with the texts of this module.

use std::sync::Arc;

use crate::internals::shell::{shell_command, shell_word};

/// A committed offset that lies beyond the end of its partition's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeyondEnd {
    /// The group's name.
    pub group: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// The offset that the group has committed.
    pub committed: i64,
    /// The log end offset at the time when the problem was found.
    pub end: i64,
}

impl BeyondEnd {
    /// The shell command that resets the offset, or `None` if the group's name cannot be passed as
    /// an argument. The command names the offset, because `--to-latest` would skip the records that
    /// have been appended since.
    pub fn command(&self) -> Option<String> {
        let BeyondEnd { group, topic, partition, end, .. } = self;
        if group.is_empty() || group.contains('\0') {
            return None;
        }

        // A topic that begins with a hyphen would be taken for an option, unless it follows `=`.
        let separator = if topic.starts_with('-') { '=' } else { ' ' };
        let selection = shell_word(&format!("{topic}:{partition}"));
        let options = format!(" --topic{separator}{selection} --to-offset {end} --execute");
        Some(shell_command("group reset", group, &options))
    }

    /// Describes the problem, and ends with the command that mends it. A group name longer than
    /// `name_bytes_max` is shortened. The command is then left out, because half of a quoted word
    /// is not safe to paste.
    pub fn sentence(&self, name_bytes_max: usize) -> String {
        let BeyondEnd { topic, partition, committed, end, .. } = self;
        let mut name = shell_word(&self.group);
        let is_name_too_long = name.len() > name_bytes_max;
        if is_name_too_long {
            name = format!("{}...", &name[..name.floor_char_boundary(name_bytes_max)]);
        }

        let remedy = match self.command() {
            None => "Reset it with a Kafka client".to_owned(),
            Some(_) if is_name_too_long => {
                "`uringlog group describe` prints the command that resets it".to_owned()
            }
            Some(command) => format!("Stop its members and run: {command}"),
        };
        format!(
            "Group {name} has committed offset {committed} in {topic}-{partition}, beyond the \
             log's end at {end}, and skips new records up to there. {remedy}"
        )
    }
}
