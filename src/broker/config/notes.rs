//! The findings about a configuration that do not prevent a start.

use super::source::Origin;
use super::unread::Unread;

/// Settings that were given and have no effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Notes {
    /// Kafka's settings that mean nothing here, each as its origin, its name and the reason.
    pub ignored: Vec<(Origin, String, &'static str)>,
    /// One line for each setting that is probably a mistake.
    pub warnings: Vec<String>,
    /// Settings that are not read. Each becomes a fault or a warning when the listeners are known.
    pub(super) unread: Vec<Unread>,
}

impl Notes {
    /// The ignored settings in one line, if there are any.
    pub fn summary(&self) -> Option<String> {
        const NAMES_MAX: usize = 3;
        let names: Vec<_> =
            self.ignored.iter().take(NAMES_MAX).map(|(_, name, _)| name.as_str()).collect();
        if names.is_empty() {
            return None;
        }
        let more = match self.ignored.len() - names.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let names = names.join(", ");
        Some(format!("without effect here: {names}{more}; uringlog config check says why"))
    }

    pub(super) fn warn(&mut self, origin: &Origin, text: String) {
        self.warnings.push(format!("{origin}: {text}"));
    }
}
