//! Subscriptions by regular expression. To *resolve* an expression is to look up the topics that it
//! matches. This module decides when a group does so, and stores the results.

use std::collections::BTreeSet;

use crate::coordinator::group::GroupError;
use crate::coordinator::group::consumer::group::Resolution;
use crate::coordinator::group::consumer::{Change, Member, Transition};
use crate::coordinator::group::request::Client;
use crate::coordinator::pattern::{Pattern, PatternError, Subject};
use crate::format::group_records::RegularExpression;
use crate::logger;

/// The least time before a group's expressions are resolved again (Kafka's
/// `REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`).
const REFRESH_INTERVAL_MIN_MS: i64 = 10_000;

/// Checks that a member may subscribe by this regular expression.
///
/// # Errors
/// [`GroupError::InvalidRegularExpression`].
pub fn check_pattern(regex: &str) -> Result<(), GroupError> {
    Pattern::new(regex, Subject::TopicName).map_err(GroupError::InvalidRegularExpression)?;
    Ok(())
}

impl Transition<'_> {
    /// Updates the group's expressions after a member's request, given the member's `old` and `new`
    /// expression. Resolves them all if `new` is unknown or a refresh is due, and returns whether
    /// that has changed the topics of any expression.
    pub(super) fn update_regexes(
        &mut self,
        old: Option<&str>,
        new: Option<&str>,
        client: &Client,
    ) -> bool {
        if old != new
            && let Some(old) = old
            && self.group.is_regex_obsolete(old)
        {
            self.write(Change::Regex(old.to_owned(), None));
        }

        let is_unresolved = new.is_some_and(|new| !self.group.regexes().contains_key(new));
        if !is_unresolved && !self.is_refresh_due() {
            return false;
        }
        self.resolve_regexes(client)
    }

    /// Every heartbeat calls this function, so it makes the cheap checks before it scans the
    /// members.
    fn is_refresh_due(&self) -> bool {
        let Some(last) = self.last_resolution() else {
            return self.group.members().any(|member| member.regex().is_some());
        };
        let age_ms = self.now.0.saturating_sub(last.time.0);
        if age_ms <= REFRESH_INTERVAL_MIN_MS {
            return false;
        }

        let mut regexes_in_use = self.group.members().filter_map(Member::regex).peekable();
        if regexes_in_use.peek().is_none() {
            return false;
        }
        let have_topics_changed = last.topics_version != self.topics.version();
        if have_topics_changed || age_ms > i64::from(self.settings.consumer.regex_refresh_ms) {
            return true;
        }
        let regexes_in_use: BTreeSet<&str> = regexes_in_use.collect();
        regexes_in_use.len() != self.group.regexes().len()
    }

    /// The group's last resolution. For a group that was read from the log, the time is taken from
    /// the record of its first expression.
    fn last_resolution(&self) -> Option<Resolution> {
        self.group.last_resolution.or_else(|| {
            let stored = self.group.regexes().values().next()?;
            Some(Resolution { time: stored.timestamp, topics_version: 0 })
        })
    }

    /// Resolves the expressions of all members, and returns whether the topics of any have changed.
    /// As in Kafka, the rights of the client whose request triggers this count for all members.
    fn resolve_regexes(&mut self, client: &Client) -> bool {
        let topics_version = self.topics.version();
        self.group.last_resolution = Some(Resolution { time: self.now, topics_version });

        let regexes_in_use: BTreeSet<String> =
            self.group.members().filter_map(Member::regex).map(str::to_owned).collect();
        let mut has_changed = false;
        for regex in regexes_in_use {
            let old_topics = self.group.regexes().get(&regex).map(|resolved| &resolved.topics);
            let topics = match self.matching_topics(&regex, client) {
                Ok(topics) => topics,
                Err(error) => {
                    let group = &self.group.id;
                    logger::warn!("group {group}: the pattern {regex} gets no new topics: {error}");
                    old_topics.cloned().unwrap_or_default()
                }
            };
            if old_topics == Some(&topics) {
                continue;
            }

            has_changed = true;
            let version = i64::try_from(topics_version).unwrap_or(i64::MAX);
            let resolved = RegularExpression { topics, version, timestamp: self.now };
            self.write(Change::Regex(regex, Some(resolved)));
        }
        has_changed
    }

    /// The names of the topics that match `regex` and that the client may see.
    fn matching_topics(&self, regex: &str, client: &Client) -> Result<Vec<String>, PatternError> {
        let mut pattern = Pattern::new(regex, Subject::TopicName)?;
        let mut topics = Vec::new();
        for name in self.topics.names() {
            if pattern.matches(name)? && self.topics.is_visible(name, client) {
                topics.push(name.to_owned());
            }
        }
        Ok(topics)
    }
}
