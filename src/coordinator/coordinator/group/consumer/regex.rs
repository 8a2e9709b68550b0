//! Subscription by a regular expression: when its topics are looked for, and which they are.

use std::collections::BTreeSet;

use crate::coordinator::group::GroupError;
use crate::coordinator::group::consumer::{Change, Transition};
use crate::coordinator::group::request::Client;
use crate::coordinator::pattern::{Pattern, PatternError, Subject};
use crate::format::group_records::RegularExpression;
use crate::logger;

/// Least time between two looks (`REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`).
const LOOK_AGAIN_MS: i64 = 10_000;

/// Checks that a member may subscribe by this regular expression.
///
/// # Errors
/// [`GroupError::InvalidRegularExpression`].
pub fn check_pattern(text: &str) -> Result<(), GroupError> {
    Pattern::new(text, Subject::TopicName).map(drop).map_err(GroupError::InvalidRegularExpression)
}

impl Transition<'_> {
    /// A member has changed its regular expression, or has not. Resolves the expressions of the
    /// group when it is time to, and says whether somebody's topics have changed.
    pub(super) fn follow_regexes(
        &mut self,
        old: Option<&str>,
        new: Option<&str>,
        client: &Client,
    ) -> bool {
        let has_changed = old != new;
        if let Some(old) = old
            && has_changed
            && self.group.users_of(old) == 0
            && self.group.regexes().contains_key(old)
        {
            self.write(Change::Regex(old.to_owned(), None));
        }
        let is_new = new.is_some_and(|new| !self.group.regexes().contains_key(new));
        let changes = (is_new || self.is_time_to_resolve()) && self.resolve(client);
        has_changed || changes
    }

    fn is_time_to_resolve(&self) -> bool {
        // Every heartbeat asks: what costs nothing comes first, the members only then.
        let (at, version) = match self.group.resolved {
            Some(resolved) => resolved,
            // Read from the log: what stands there is as old as it says.
            None => match self.group.regexes().values().next() {
                Some(resolved) => (resolved.timestamp, 0),
                None => return self.group.members().any(|it| it.regex().is_some()),
            },
        };
        let age_ms = self.now.0.saturating_sub(at.0);
        if age_ms <= LOOK_AGAIN_MS {
            return false;
        }
        let is_old = version != self.topics.version()
            || age_ms > i64::from(self.settings.consumer.regex_refresh_ms);
        let mut used = self.group.members().filter_map(|it| it.regex()).peekable();
        match used.peek() {
            None => false,
            Some(_) if is_old => true,
            Some(_) => used.collect::<BTreeSet<&str>>().len() != self.group.regexes().len(),
        }
    }

    /// Finds the topics of all expressions that members have; whether any has others than before.
    /// As in Kafka, the rights of the member that happens to ask count for all.
    fn resolve(&mut self, client: &Client) -> bool {
        let version = self.topics.version();
        self.group.resolved = Some((self.now, version));
        let used: BTreeSet<String> =
            self.group.members().filter_map(|it| it.regex().map(str::to_owned)).collect();
        let mut changes = false;
        for text in used {
            let before = self.group.regexes().get(&text).map(|resolved| &resolved.topics);
            let topics = self.matching_topics(&text, client).unwrap_or_else(|error| {
                let group = &self.group.id;
                logger::warn!("group {group}: the pattern {text} gets no new topics: {error}");
                before.cloned().unwrap_or_default()
            });
            if before.is_some_and(|before| *before == topics) {
                continue;
            }
            changes = true;
            let version = i64::try_from(version).unwrap_or(i64::MAX);
            let resolved = RegularExpression { topics, version, timestamp: self.now };
            self.write(Change::Regex(text, Some(resolved)));
        }
        changes
    }

    fn matching_topics(&self, text: &str, client: &Client) -> Result<Vec<String>, PatternError> {
        let mut pattern = Pattern::new(text, Subject::TopicName)?;
        let mut topics = Vec::new();
        for name in self.topics.names() {
            if pattern.matches(name)? && self.topics.is_visible(name, client) {
                topics.push(name.to_owned());
            }
        }
        Ok(topics)
    }
}
