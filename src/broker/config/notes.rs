//! What there is to say about a configuration beside its faults.

use super::source::Origin;
use super::unread::Unread;

/// Settings that were given and have no effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Notes {
    /// Those of Kafka's that mean nothing here: where, which and why.
    pub ignored: Vec<(Origin, String, &'static str)>,
    /// What is probably not meant, a line each.
    pub warnings: Vec<String>,
    /// Become faults or warnings when the listeners are known.
    pub(super) unread: Vec<Unread>,
}

impl Notes {
    /// The ignored settings in one line, if there are any.
    pub fn summary(&self) -> Option<String> {
        const NAMES_MAX: usize = 3;
        let names: Vec<_> =
            self.ignored.iter().take(NAMES_MAX).map(|ignored| ignored.1.as_str()).collect();
        let more = match self.ignored.len() - names.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        (!names.is_empty()).then(|| {
            format!(
                "without effect here: {}{more}; uringlog config check says why",
                names.join(", ")
            )
        })
    }

    pub(super) fn warn(&mut self, origin: &Origin, text: String) {
        self.warnings.push(format!("{origin}: {text}"));
    }
}
