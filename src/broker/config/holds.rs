//! The consumer groups that retention and compaction wait for, and their record in the directory.
//!
//! A hold of an earlier start stays in force until an empty value ends it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::mode::Mode;
use super::value::items;
use super::{ConfigFault, FORWARD_GROUP, Notes, ServerConfig, TopicPatterns};
use crate::format::names::TopicName;

pub(super) const GROUPS: &str = "uringlog.retention.groups";
pub(super) const DROP_TOPICS: &str = "uringlog.retention.drop.topics";
const FORWARD_SERVERS: &str = "uringlog.forward.bootstrap.servers";
const FORWARD_TOPICS: &str = "uringlog.forward.topics";

/// The holds of a server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holds {
    holders: Vec<Holder>,
    drop_topics: TopicPatterns,
    /// Whether `drop_topics` comes from an earlier start.
    keeps_drop_topics: bool,
    /// The holds of an earlier start that this one has ended.
    ended: Vec<String>,
}

/// One group's hold on the topics of one pattern.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Holder {
    group: Arc<str>,
    /// It has exactly one pattern.
    topics: TopicPatterns,
    /// The setting that has made the hold: [`GROUPS`] or [`FORWARD_TOPICS`].
    setting: &'static str,
    /// Whether only an earlier start has given the hold.
    is_kept: bool,
}

impl Holds {
    /// Whether no group holds any topic.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// Whether a group holds any topics.
    pub fn has_group(&self, group: &str) -> bool {
        self.holders.iter().any(|holder| *holder.group == *group)
    }

    /// All holding groups, each once.
    pub fn groups(&self) -> Vec<Arc<str>> {
        distinct_groups(self.holders.iter())
    }

    /// The groups that hold a topic, each once.
    pub fn groups_of(&self, topic: &TopicName) -> Vec<Arc<str>> {
        distinct_groups(self.holders.iter().filter(|holder| holder.topics.matches(topic)))
    }

    /// Whether the topic's `retention.bytes` overrides its hold.
    pub fn drops(&self, topic: &TopicName) -> bool {
        self.drop_topics.matches(topic)
    }

    /// A sentence that names what this start has omitted, and says how to end it.
    pub fn warning(&self) -> Option<String> {
        let kept = self.holders.iter().filter(|holder| holder.is_kept);
        let omitted: Vec<String> = kept.map(Holder::item).collect();
        let mut remedies = Vec::new();
        if let Some(holder) = self.holders.iter().find(|holder| holder.is_kept) {
            let group = &holder.group;
            remedies.push(format!("with the item `{group}:` in {GROUPS}, for that group alone"));
        }
        for (setting, switch) in [(GROUPS, GROUPS), (FORWARD_TOPICS, FORWARD_SERVERS)] {
            if self.holders.iter().any(|holder| holder.is_kept && holder.setting == setting) {
                remedies.push(format!("with an empty {switch}"));
            }
        }

        let mut sentences = Vec::new();
        if !omitted.is_empty() {
            sentences.push(format!(
                "Retention still waits for these holds of an earlier start, which this start \
                 omits: {}. Give them again. To end them and give up their unread records, start \
                 once {}.",
                omitted.join(", "),
                remedies.join(", or ")
            ));
        }
        if self.keeps_drop_topics && !self.is_empty() {
            sentences.push(format!(
                "{DROP_TOPICS}={} of an earlier start still applies; an empty value ends it.",
                self.drop_topics.texts().join(",")
            ));
        }
        (!sentences.is_empty()).then(|| sentences.join(" "))
    }

    /// A sentence that names the holds which this start has ended. An unset variable in a script
    /// ends them too.
    pub fn ending(&self) -> Option<String> {
        let ended = self.ended.join(", ");
        let sentence =
            format!("These holds have ended, and their unread records can expire: {ended}.");
        (!ended.is_empty()).then_some(sentence)
    }

    /// The values for the directory's record, by setting. Empty values are left out.
    pub(super) fn record(&self) -> impl Iterator<Item = (String, String)> {
        let of = |setting| self.holders.iter().filter(move |holder| holder.setting == setting);
        let groups: Vec<String> = of(GROUPS).map(Holder::item).collect();
        let forwarded: Vec<&str> = of(FORWARD_TOPICS).map(Holder::pattern).collect();
        let values = [
            (GROUPS, groups.join(",")),
            (FORWARD_TOPICS, forwarded.join(",")),
            (DROP_TOPICS, self.drop_topics.texts().join(",")),
        ];
        let given = values.into_iter().filter(|(_, value)| !value.is_empty());
        given.map(|(name, value)| (name.to_owned(), value))
    }

    /// Adds a hold of an earlier start, unless a present one plainly includes it.
    fn keep(&mut self, earlier: Holder) {
        let name = TopicName::new(earlier.pattern()).ok();
        let includes = |holder: &Holder| {
            let matches_name = name.as_ref().is_some_and(|name| holder.topics.matches(name));
            let has_topics = matches_name || [".*", earlier.pattern()].contains(&holder.pattern());
            holder.group == earlier.group && has_topics
        };
        if !self.holders.iter().any(includes) {
            self.holders.push(Holder { is_kept: true, ..earlier });
        }
    }
}

impl Holder {
    fn new(group: &str, pattern: &str, setting: &'static str) -> Result<Holder, String> {
        let topics = TopicPatterns::new([pattern]).map_err(|error| error.to_string())?;
        Ok(Holder { group: group.into(), topics, setting, is_kept: false })
    }

    /// Parses an item of [`GROUPS`]. A group may have colons, and so may a pattern after a bracket.
    fn parse(item: &str) -> Result<Holder, String> {
        let before_brackets = item.split(['(', '[']).next().unwrap_or(item);
        match before_brackets.rfind(':').or(item.rfind(':')) {
            Some(colon) if colon != 0 => {
                Holder::new(item[..colon].trim_end(), item[colon + 1..].trim_start(), GROUPS)
            }
            _ => Err(format!("{item:?} is not GROUP:TOPIC-PATTERN, such as archiver:sensors-.*")),
        }
    }

    /// A warning about a hold that is valid, but probably holds other topics than were meant.
    fn doubt(&self) -> Option<String> {
        let setting = self.setting;
        let pattern = self.pattern();
        if self.group.contains([':', ';', '"', '\'']) {
            let group = &self.group;
            return Some(format!(
                "{setting}: the group is named {group:?}; separate items by commas"
            ));
        }
        let mut stars = pattern.match_indices('*');
        let is_glob = stars.any(|(at, _)| is_single_character(&pattern[..at]));
        is_glob.then(|| {
            format!("{setting}: {pattern} is a regular expression; for any characters, write .*")
        })
    }

    fn pattern(&self) -> &str {
        &self.topics.texts()[0]
    }

    fn item(&self) -> String {
        format!("{}:{}", self.group, self.pattern())
    }
}

/// Whether a `*` after this text repeats one literal character, as in the shell's `sensors-*`.
fn is_single_character(before: &str) -> bool {
    let is_class = before.ends_with(['.', ']', ')']);
    let is_escaped = before.chars().rev().nth(1) == Some('\\');
    !is_class && !is_escaped
}

impl ServerConfig {
    /// Sets [`ServerConfig::holds`] from the settings and the forwarder's topics.
    pub(super) fn resolve_holds(&mut self, notes: &mut Notes) -> Vec<ConfigFault> {
        let mut faults = Vec::new();
        if self.mode == Mode::Cluster {
            let why = "a cluster's member cannot hold records, because other replicas would \
                       delete them; remove the setting";
            let given = [GROUPS, DROP_TOPICS].into_iter();
            let refused = given.filter(|name| self.non_empty(name).is_some());
            return refused.map(|name| self.fault(name, why)).collect();
        }

        let mut holds = Holds::default();
        for item in items(self.value(GROUPS).unwrap_or_default()) {
            match Holder::parse(item) {
                Ok(holder) if holder.pattern().is_empty() => notes.warnings.push(format!(
                    "{GROUPS}: {item} names no topics, and only ends the group's earlier holds"
                )),
                Ok(holder) => holds.holders.push(holder),
                Err(why) => faults.push(self.fault(GROUPS, &why)),
            }
        }
        for pattern in self.forward.iter().flat_map(|forward| forward.topics.texts()) {
            holds.holders.extend(Holder::new(FORWARD_GROUP, pattern, FORWARD_TOPICS));
        }
        match TopicPatterns::new(items(self.value(DROP_TOPICS).unwrap_or_default())) {
            Ok(topics) => holds.drop_topics = topics,
            Err(error) => faults.push(self.fault(DROP_TOPICS, &error.to_string())),
        }
        notes.warnings.extend(holds.holders.iter().filter_map(Holder::doubt));
        self.holds = holds;
        faults
    }

    /// Adds the recorded holds that this start neither gives nor ends.
    pub(super) fn keep_holds(&mut self, recorded: &BTreeMap<String, String>) {
        if self.mode == Mode::Cluster {
            return;
        }
        let recorded_items = |name| items(recorded.get(name).map_or("", String::as_str));
        let is_ended = |name| self.is_given(name) && self.non_empty(name).is_none();

        let forwarder = |pattern| Holder::new(FORWARD_GROUP, pattern, FORWARD_TOPICS);
        let forwarded = recorded_items(FORWARD_TOPICS).flat_map(forwarder);
        let earlier = recorded_items(GROUPS).flat_map(Holder::parse).chain(forwarded);
        let given = items(self.value(GROUPS).unwrap_or_default()).flat_map(Holder::parse);
        let endings: Vec<Holder> = given.filter(|holder| holder.pattern().is_empty()).collect();
        let (ended, kept): (Vec<Holder>, Vec<Holder>) = earlier.partition(|holder| {
            let switch = if holder.setting == GROUPS { GROUPS } else { FORWARD_SERVERS };
            is_ended(switch) || endings.iter().any(|ending| ending.group == holder.group)
        });
        self.holds.ended = ended.iter().map(Holder::item).collect();
        for holder in kept {
            self.holds.keep(holder);
        }

        if !self.is_given(DROP_TOPICS)
            && recorded.contains_key(DROP_TOPICS)
            && let Ok(topics) = TopicPatterns::new(recorded_items(DROP_TOPICS))
        {
            self.holds.drop_topics = topics;
            self.holds.keeps_drop_topics = true;
        }
    }
}

fn distinct_groups<'a>(holders: impl Iterator<Item = &'a Holder>) -> Vec<Arc<str>> {
    let mut groups = Vec::new();
    for holder in holders {
        if !groups.contains(&holder.group) {
            groups.push(holder.group.clone());
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigError, Retention, Sources};

    const FORWARD: &str = "uringlog.forward.bootstrap.servers=127.0.0.1:1";

    fn load(settings: &[&str]) -> Result<ServerConfig, ConfigError> {
        let set = settings.iter().map(|setting| (*setting).to_owned()).collect();
        ServerConfig::load(&Sources { set, ..Sources::default() })
    }

    /// Makes these starts on one directory, and checks the last one's holds and whether it warns.
    #[track_caller]
    fn check(starts: &[&[&str]], expected: &[&str], warns: bool) {
        let mut recorded = Retention::default();
        let mut holds = Holds::default();
        for settings in starts {
            let mut config = load(settings).expect("they are valid");
            config.keep_retention(&recorded);
            recorded = config.retention();
            holds = config.holds;
        }
        assert_eq!(Vec::from_iter(holds.holders.iter().map(Holder::item)), expected);
        assert_eq!(holds.warning().is_some(), warns);
    }

    #[test]
    fn a_group_holds_until_an_empty_value_ends_that() {
        let both = "uringlog.retention.groups=a:x,b:y";
        check(&[&[both], &[both]], &["a:x", "b:y"], false);
        check(&[&[both], &[], &[]], &["a:x", "b:y"], true);
        check(&[&[both], &["uringlog.retention.groups=b:y"]], &["b:y", "a:x"], true);
        check(&[&[both], &["uringlog.retention.groups=a:,b:y|z"]], &["b:y|z"], false);
        check(&[&[both], &["uringlog.retention.groups="], &[]], &[], false);
    }

    #[test]
    fn the_forwarder_holds_until_an_empty_hub_ends_that() {
        let all = ["uringlog-forward:.*"];
        let narrow = [FORWARD, "uringlog.forward.topics=x"];
        check(&[&[FORWARD], &[], &["uringlog.retention.groups="]], &all, true);
        check(&[&[FORWARD], &narrow], &["uringlog-forward:x", all[0]], true);
        check(&[&narrow, &[FORWARD]], &all, false);
        check(&[&[FORWARD], &["uringlog.forward.bootstrap.servers="], &[]], &[], false);
        let ending = [narrow[0], narrow[1], "uringlog.retention.groups=uringlog-forward:"];
        check(&[&[FORWARD], &ending, &narrow], &["uringlog-forward:x"], false);
    }

    #[test]
    fn omitted_drop_topics_stay_until_they_are_given() {
        let held = "uringlog.retention.groups=a:x";
        let dropping = [held, "uringlog.retention.drop.topics=x"];
        check(&[&dropping, &[held], &[held]], &["a:x"], true);
        check(&[&dropping, &[held, "uringlog.retention.drop.topics="], &[held]], &["a:x"], false);
    }

    #[test]
    fn a_hold_that_is_probably_mistyped_gets_a_warning() {
        let doubts = |item| Holder::parse(item).expect("it is valid").doubt().is_some();
        assert!(["a:sensors-*", "a:sensor*", "a:x;b:y", "\"a:x\""].into_iter().all(doubts));
        assert!(!["a:sensors-.*", "my group:t[0-9]*", r"a:t\d*"].into_iter().any(doubts));
    }

    #[test]
    fn the_start_that_ends_a_hold_names_it() {
        let recorded = load(&[FORWARD]).expect("it is valid").retention();
        let mut config = load(&["uringlog.forward.bootstrap.servers="]).expect("it is valid");
        config.keep_retention(&recorded);
        assert!(config.holds.ending().is_some_and(|text| text.ends_with("uringlog-forward:.*.")));
    }

    #[test]
    fn invalid_values_and_a_cluster_are_refused() {
        for value in ["groups=a", "groups=:x", "groups=a:*", "drop.topics=("] {
            assert!(load(&[&format!("uringlog.retention.{value}")]).is_err(), "{value}");
        }
        for name in [GROUPS, DROP_TOPICS] {
            let member = ["process.roles=broker", "controller.quorum.voters=9@127.0.0.1:1"];
            let refused = load(&[member[0], member[1], &format!("{name}=a:x")]);
            let text = refused.expect_err("it is refused").to_string();
            assert!(text.contains("cannot hold records"), "{text}");
        }
    }
}
