//! The remarks about a configuration that don't stop the start.

use super::source::Origin;
use super::unread::Unread;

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
        let names: Vec<&str> =
            self.ignored.iter().take(NAMES_MAX).map(|(_, name, _)| name.as_str()).collect();
        let more = match self.ignored.len() - names.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let names = names.join(", ");
        Some(format!("without effect here: {names}{more}; uringlog config check says why"))
    }

    pub(super) fn ignore(&mut self, origin: &Origin, name: &str, why: &'static str) {
        self.ignored.push((origin.clone(), name.to_owned(), why));
    }

    pub(super) fn warn(&mut self, origin: &Origin, text: String) {
        self.warnings.push(format!("{origin}: {text}"));
    }
}
