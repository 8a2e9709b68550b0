//! The consumer groups that retention and compaction wait for, and their record in the directory.
//!
//! A hold of an earlier start stays in force until an empty value ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::forward_settings::{EXCLUDE, HUB as FORWARD_SERVERS, TOPICS as FORWARD_TOPICS};
use super::mode::Mode;
use super::topic_patterns::{exact_name, pattern_items};
use super::{
    ConfigFault, Exclusion, FORWARD_GROUP, Notes, OMITTED_REMEDY, ServerConfig, TopicPatterns,
};
use crate::format::names::TopicName;

pub(super) const GROUPS: &str = "uringlog.retention.groups";
pub(super) const DROP_TOPICS: &str = "uringlog.retention.drop.topics";

/// The holds of a server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holds {
    holders: Vec<Holder>,
    /// The topics that the forwarder's group does not hold, whichever start has made its holds.
    excluded: TopicPatterns,
    drop_topics: TopicPatterns,
    /// Whether `drop_topics` comes from an earlier start.
    keeps_drop_topics: bool,
    /// The holds of an earlier start that this one has ended.
    ended: BTreeSet<String>,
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
        distinct_groups(self.holders.iter().filter(|holder| self.applies(holder, topic)))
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
        let has_hub = self.forwarder_holders().any(|holder| !holder.is_kept);
        if has_hub && self.forwarder_holders().any(|holder| holder.is_kept) {
            sentences.push(format!("If a topic is held but not forwarded, {OMITTED_REMEDY}."));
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
        let ended = Vec::from_iter(self.ended.iter().map(String::as_str)).join(", ");
        let sentence =
            format!("These holds have ended, and their unread records can expire: {ended}.");
        (!ended.is_empty()).then_some(sentence)
    }

    /// The values for the directory's record, by setting. Empty values are left out.
    pub(super) fn record(&self) -> impl Iterator<Item = (String, String)> {
        let of = |setting| self.holders.iter().filter(move |holder| holder.setting == setting);
        let groups: Vec<String> = of(GROUPS).map(Holder::item).collect();
        let forwarded: Vec<&str> = of(FORWARD_TOPICS).map(Holder::pattern).collect();
        let excluded = if self.has_group(FORWARD_GROUP) { self.excluded.texts() } else { &[] };
        let values = [
            (GROUPS, groups.join(",")),
            (FORWARD_TOPICS, forwarded.join(",")),
            (EXCLUDE, excluded.join(",")),
            (DROP_TOPICS, self.drop_topics.texts().join(",")),
        ];
        let given = values.into_iter().filter(|(_, value)| !value.is_empty());
        given.map(|(name, value)| (name.to_owned(), value))
    }

    fn forwarder_holders(&self) -> impl Iterator<Item = &Holder> {
        self.holders.iter().filter(|holder| *holder.group == *FORWARD_GROUP)
    }

    /// Whether a holder holds the topic. The forwarder would never release an excluded topic.
    fn applies(&self, holder: &Holder, topic: &TopicName) -> bool {
        let is_excluded = *holder.group == *FORWARD_GROUP
            && Exclusion::of(topic, &holder.topics, &self.excluded).is_some();
        holder.topics.matches(topic) && !is_excluded
    }

    /// Adds a hold of an earlier start, unless a present one or the exclude list plainly covers it.
    fn keep(&mut self, earlier: Holder) {
        let is_covered = if let Some(name) = exact_name(earlier.pattern()) {
            !self.applies(&earlier, &name) || self.groups_of(&name).contains(&earlier.group)
        } else {
            let covers = |pattern: &str| pattern == ".*" || pattern == earlier.pattern();
            let is_excluded = *earlier.group == *FORWARD_GROUP
                && self.excluded.texts().iter().any(|pattern| covers(pattern));
            let mut of_group = self.holders.iter().filter(|holder| holder.group == earlier.group);
            is_excluded || of_group.any(|holder| covers(holder.pattern()))
        };
        if !is_covered {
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
        for item in pattern_items(self.value(GROUPS).unwrap_or_default()) {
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
        match self.topic_patterns(DROP_TOPICS) {
            Ok(topics) => holds.drop_topics = topics,
            Err(fault) => faults.push(fault),
        }
        match self.topic_patterns(EXCLUDE) {
            Ok(topics) => holds.excluded = topics,
            // With a hub, the forwarder's settings report the fault.
            Err(_) if self.non_empty(FORWARD_SERVERS).is_some() => {}
            Err(fault) => faults.push(fault),
        }
        notes.warnings.extend(holds.holders.iter().filter_map(Holder::doubt));
        self.holds = holds;
        faults
    }

    /// Adds the recorded holds that this start neither gives nor ends. A start calls this for
    /// several records, so one that lacks a value must not undo what another one has brought.
    pub(super) fn keep_holds(&mut self, recorded: &BTreeMap<String, String>) {
        if self.mode == Mode::Cluster {
            return;
        }
        let recorded_list = |name| recorded.get(name).map_or("", String::as_str);
        let recorded_items = |name| pattern_items(recorded_list(name));
        let is_ended = |name| self.is_given(name) && self.non_empty(name).is_none();

        let forwarder = |pattern| Holder::new(FORWARD_GROUP, pattern, FORWARD_TOPICS);
        let forwarded = recorded_items(FORWARD_TOPICS).flat_map(forwarder);
        let earlier = recorded_items(GROUPS).flat_map(Holder::parse).chain(forwarded);
        let given = pattern_items(self.value(GROUPS).unwrap_or_default()).flat_map(Holder::parse);
        let endings: Vec<Holder> = given.filter(|holder| holder.pattern().is_empty()).collect();
        let (ended, kept): (Vec<Holder>, Vec<Holder>) = earlier.partition(|holder| {
            let switch = if holder.setting == GROUPS { GROUPS } else { FORWARD_SERVERS };
            is_ended(switch) || endings.iter().any(|ending| ending.group == holder.group)
        });
        self.holds.ended.extend(ended.iter().map(Holder::item));
        // A start with a hub forwards all that it does not exclude itself, and has to hold that.
        if self.forward.is_none() && !self.is_given(EXCLUDE) && recorded.contains_key(EXCLUDE) {
            self.holds.excluded = TopicPatterns::recorded(recorded_list(EXCLUDE));
        }
        for holder in kept {
            self.holds.keep(holder);
        }

        if !self.is_given(DROP_TOPICS) && recorded.contains_key(DROP_TOPICS) {
            self.holds.drop_topics = TopicPatterns::recorded(recorded_list(DROP_TOPICS));
            self.holds.keeps_drop_topics = !self.holds.drop_topics.texts().is_empty();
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

    /// Makes these starts on a directory with this record, and returns the last one's holds.
    fn holds_after(mut recorded: Retention, starts: &[&[&str]]) -> Holds {
        let mut holds = Holds::default();
        for settings in starts {
            let mut config = load(settings).expect("they are valid");
            config.keep_retention(&recorded);
            // A server goes on with the record of a former cluster, which has no holds.
            config.keep_retention(&Retention::default());
            recorded = config.retention();
            holds = config.holds;
        }
        holds
    }

    /// Checks the holds of the last start on a new directory, and whether it warns.
    #[track_caller]
    fn check(starts: &[&[&str]], expected: &[&str], warns: bool) {
        let holds = holds_after(Retention::default(), starts);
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

    /// Checks which of four topics the last start on a new directory holds.
    #[track_caller]
    fn check_held(starts: &[&[&str]], expected: &[&str]) {
        let holds = holds_after(Retention::default(), starts);
        let is_held = |topic: &&str| !holds.groups_of(&name(topic)).is_empty();
        let held = ["alarms", "debug", "s12", "_schemas"].into_iter().filter(is_held);
        assert_eq!(Vec::from_iter(held), expected);
    }

    fn name(topic: &str) -> TopicName {
        TopicName::new(topic).expect("it is valid")
    }

    #[test]
    fn the_forwarder_holds_no_excluded_topic() {
        let exclude = "uringlog.forward.topics.exclude=deb.*,s[0-9]{1,3}";
        let narrow = "uringlog.forward.topics=alarms";
        let all = ["alarms", "debug", "s12"];
        check_held(&[&[FORWARD]], &all);
        check_held(&[&[FORWARD], &[FORWARD, narrow]], &all);
        check_held(&[&[FORWARD], &[FORWARD, narrow, exclude]], &["alarms"]);
        check_held(&[&[FORWARD], &[exclude]], &["alarms"]);
        check_held(&[&[FORWARD, exclude], &[], &[]], &["alarms"]);
        check_held(&[&[FORWARD, exclude], &[FORWARD]], &all);
        check_held(&[&[FORWARD, exclude], &["uringlog.forward.topics.exclude="]], &all);
        let other_group = "uringlog.retention.groups=a:debug|_.*";
        check_held(&[&[FORWARD, exclude, other_group]], &["alarms", "debug", "_schemas"]);
    }

    #[test]
    fn an_exactly_named_state_topic_stays_held_until_it_is_excluded() {
        let named = [FORWARD, "uringlog.forward.topics=_schemas,t.*"];
        check(&[&named, &[FORWARD]], &["uringlog-forward:.*", "uringlog-forward:_schemas"], true);
        check_held(&[&named, &[FORWARD], &[]], &["alarms", "debug", "s12", "_schemas"]);
        let excluding =
            [FORWARD, "uringlog.forward.topics=x", "uringlog.forward.topics.exclude=_.*,t.*"];
        check(&[&named, &excluding], &["uringlog-forward:x"], false);
    }

    #[test]
    fn the_warning_about_an_omitted_topic_names_the_cures() {
        let starts: [&[&str]; 2] = [&[FORWARD], &[FORWARD, "uringlog.forward.topics=x"]];
        let warning = holds_after(Retention::default(), &starts).warning();
        assert!(warning.is_some_and(|text| text.contains(OMITTED_REMEDY)));
    }

    #[test]
    fn a_repetition_survives_the_record() {
        let groups = "uringlog.retention.groups=a:s[0-9]{1,3}";
        check(&[&[groups], &[]], &["a:s[0-9]{1,3}"], true);
        check_held(&[&[FORWARD, "uringlog.forward.topics=s[0-9]{1,3}"], &[]], &["s12"]);
        let dropping = [groups, "uringlog.retention.drop.topics=s[0-9]{1,3}"];
        assert!(holds_after(Retention::default(), &[&dropping, &[]]).drops(&name("s12")));
    }

    #[test]
    fn recorded_patterns_that_match_nothing_are_forgotten() {
        let record = serde_json::json!({
            GROUPS: "a:x;y,b:x",
            FORWARD_TOPICS: "sensors/#,!cmd,.*",
            DROP_TOPICS: "a;b,x",
        });
        let holds = holds_after(serde_json::from_value(record).expect("it is a map"), &[&[]]);
        let items = Vec::from_iter(holds.holders.iter().map(Holder::item));
        assert_eq!(items, ["b:x", "uringlog-forward:.*"]);
        assert_eq!(holds.drop_topics.texts(), ["x"]);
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
        assert!(["a:sensors-*", "a:sensor*", "a:x;b:y", "\"a\":x"].into_iter().all(doubts));
        assert!(!["a:sensors-.*", "my group:t[0-9]*", r"a:t\d*"].into_iter().any(doubts));
    }

    #[test]
    fn the_start_that_ends_a_hold_names_it() {
        let ending = ["uringlog.forward.bootstrap.servers="];
        let holds = holds_after(Retention::default(), &[&[FORWARD], &ending]);
        assert!(holds.ending().is_some_and(|text| text.ends_with("uringlog-forward:.*.")));
    }

    #[test]
    fn invalid_values_and_a_cluster_are_refused() {
        for value in [
            "groups=a",
            "groups=:x",
            "groups=a:*",
            "groups=a:x/#",
            "drop.topics=(",
            "drop.topics=a;b",
        ] {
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
