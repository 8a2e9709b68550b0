//! The remarks about a configuration that don't stop the start.

use super::commands::absolute;
use super::source::Origin;
use super::unread::Unread;
use crate::internals::shell::shell_word;

/// Settings that were given and have no effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Notes {
    /// The Kafka settings that have no meaning here, each as its origin, its name and the reason.
    pub ignored: Vec<(Origin, String, &'static str)>,
    /// A line for each setting that probably doesn't do what its writer meant.
    pub warnings: Vec<String>,
    /// The settings that were not read. They become faults or warnings when the listeners are
    /// known.
    pub(super) unread: Vec<Unread>,
}

impl Notes {
    /// The ignored settings in one line, if there are any.
    pub fn summary(&self) -> Option<String> {
        const NAMES_MAX: usize = 3;
        if self.ignored.is_empty() {
            return None;
        }
        // A check would not see a `--set`, whose value may be a secret that no command may repeat.
        let describe = |(origin, name, why): &(Origin, String, &str)| match origin {
            Origin::Set => format!("{name} ({why})"),
            _ => name.clone(),
        };
        let names: Vec<String> = self.ignored.iter().take(NAMES_MAX).map(describe).collect();
        let more = match self.ignored.len() - names.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let names = names.join(", ");
        let advice = self.check_command().map(|command| format!("; `{command}` says why"));
        Some(format!("without effect here: {names}{more}{}", advice.unwrap_or_default()))
    }

    /// The command that explains the ignored settings of the file and the environment, if any.
    fn check_command(&self) -> Option<String> {
        let origins = || self.ignored.iter().map(|(origin, ..)| origin);
        origins().find(|origin| **origin != Origin::Set)?;
        let file = origins().find_map(|origin| match origin {
            Origin::File { path, .. } => Some(shell_word(&absolute(path).to_string_lossy()) + " "),
            _ => None,
        });
        let file = file.unwrap_or_default();
        let variables = if origins().any(Origin::is_kafka_variable) { " --kafka-env" } else { "" };
        Some(format!("uringlog config check {file}--dir DIR{variables}"))
    }

    pub(super) fn ignore(&mut self, origin: &Origin, name: &str, why: &'static str) {
        self.ignored.push((origin.clone(), name.to_owned(), why));
    }

    pub(super) fn warn(&mut self, origin: &Origin, text: String) {
        self.warnings.push(format!("{origin}: {text}"));
    }
}
