//! The settings that decide how long records are kept, as a data directory records them, and the
//! rule that a default never deletes what an earlier configuration kept.
//!
//! Only the server's own settings are concerned. Topic configs and what was set at run time are in
//! the metadata log, and beat these as usual.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::mode::Mode;
use super::remote_settings::DELETE_DELAY;
use super::source::Origin;
use super::value::items;
use super::{CoordinatorConfig, ServerConfig, Value, Values, table, topic};

const TIME: &str = "log.retention.ms";
const POLICY: &str = "log.cleanup.policy";
pub(super) const OFFSETS: &str = "offsets.retention.minutes";
const LAG_MIN: &str = "log.cleaner.min.compaction.lag.ms";
const LAG_MAX: &str = "log.cleaner.max.compaction.lag.ms";
const CLEANER: &str = "log.cleaner.enable";
const LOSS_PAUSE: &str = "uringlog.metadata.loss.pause.ms";

/// The origin of a value that stands in for a default.
const KEPT: Origin = Origin::Flag("the recorded settings");

/// One setting that decides what is deleted.
struct Rule {
    name: &'static str,
    /// Other settings by which the operator decides the same.
    synonyms: &'static [&'static str],
    /// Whether the first value keeps records that the second one deletes.
    keeps_more: fn(&str, &str) -> bool,
}

/// The rules that also hold between the brokers of a cluster.
const RULES: [Rule; 7] = [
    Rule {
        name: TIME,
        synonyms: &["log.retention.minutes", "log.retention.hours"],
        keeps_more: is_higher_limit,
    },
    Rule { name: "log.retention.bytes", synonyms: &[], keeps_more: is_higher_limit },
    Rule { name: POLICY, synonyms: &[], keeps_more: lacks_a_policy },
    Rule { name: "log.cleaner.delete.retention.ms", synonyms: &[], keeps_more: is_higher_limit },
    Rule { name: LAG_MIN, synonyms: &[], keeps_more: is_higher_limit },
    Rule {
        name: CLEANER,
        synonyms: &["log.cleaner.threads"],
        keeps_more: |one, other| (one, other) == ("false", "true"),
    },
    Rule { name: OFFSETS, synonyms: &[], keeps_more: is_higher_limit },
];

/// The rules that hold only between the starts on one directory.
const DIRECTORY_RULES: [Rule; 5] = [
    Rule { name: "log.cleaner.min.cleanable.ratio", synonyms: &[], keeps_more: is_higher_ratio },
    Rule { name: "producer.id.expiration.ms", synonyms: &[], keeps_more: is_higher_limit },
    Rule { name: "transactional.id.expiration.ms", synonyms: &[], keeps_more: is_higher_limit },
    Rule { name: DELETE_DELAY, synonyms: &[], keeps_more: is_higher_limit },
    Rule { name: LOSS_PAUSE, synonyms: &[], keeps_more: is_higher_limit },
];

/// Values of the settings that decide what is deleted, by name.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Retention(BTreeMap<String, String>);

impl Retention {
    /// Stands for a configuration that nobody has recorded: neither records nor offsets expire.
    pub fn unlimited() -> Retention {
        let values = [(TIME, "-1".to_owned()), (OFFSETS, i32::MAX.to_string())];
        Retention(values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// The values of another broker, whose settings `value` gives by name.
    pub fn of_broker<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Retention {
        let given = names().filter_map(|name| {
            let text = table::server(name)?.kind.stored(value(name)?)?;
            Some((name, Value { text, origin: Origin::Set }))
        });
        ServerConfig::from_values(given.collect(), Mode::Cluster).retention()
    }

    /// Takes each value of `other` that keeps more than both this one and the default.
    pub(super) fn widen(&mut self, other: &Retention) {
        let defaults = Retention::of_broker(|_| None);
        for rule in &RULES {
            let own = self.0.get(rule.name).unwrap_or(&defaults.0[rule.name]);
            if let Some(value) =
                other.0.get(rule.name).filter(|candidate| (rule.keeps_more)(candidate, own))
            {
                // Adopting `compact` would remove records that brokers with the default keep.
                let value = if rule.name == POLICY { String::new() } else { value.clone() };
                self.0.insert(rule.name.to_owned(), value);
            }
        }
    }

    /// The values to keep if another program may have served the directory since they were
    /// recorded. That program may have kept what `compact` removes, so the policy becomes empty.
    pub fn without_compaction(mut self) -> Retention {
        if let Some(policy) = self.0.get_mut(POLICY)
            && lacks_a_policy(policy, "delete")
        {
            policy.clear();
        }
        self
    }

    /// The values that differ from the defaults, each as `NAME=VALUE`.
    pub fn changes(&self) -> Vec<String> {
        let defaults = ServerConfig::defaults().retention();
        let changed = self.0.iter().filter(|(name, value)| defaults.0.get(*name) != Some(*value));
        changed.map(|(name, value)| format!("{name}={value}")).collect()
    }
}

impl ServerConfig {
    /// The values in force, defaults included.
    pub fn retention(&self) -> Retention {
        Retention(all_rules().map(|rule| (rule.name.to_owned(), self.value_of(rule))).collect())
    }

    /// Replaces each default that would delete what `earlier` kept by the earlier value. A setting
    /// that the operator has given stays as it is.
    pub fn keep_retention(&mut self, earlier: &Retention) {
        for rule in all_rules() {
            let setting = table::server(rule.name).expect("the rules name settings of the table");
            let value = earlier.0.get(rule.name).and_then(|text| setting.kind.check(text).ok());
            let value = value.map(|text| self.within_bound(rule, text));
            if let Some(text) = value.filter(|text| self.should_keep(rule, text)) {
                self.given.insert(rule.name, Value { text, origin: KEPT });
            }
        }
        let values = Values(&self.given);
        self.cleaner.is_enabled &= values.cleaner().is_enabled;
        self.loss_pause_ms = values.bytes(LOSS_PAUSE).0;
        let kept = CoordinatorConfig::from_values(&values);
        self.coordinators.groups.retention_ms = kept.groups.retention_ms;
        self.coordinators.transactions.id_expiration_ms = kept.transactions.id_expiration_ms;
    }

    /// The earlier values that stand in for defaults, each as `NAME=VALUE`.
    pub fn kept_retention(&self) -> Vec<String> {
        let kept = self.given.iter().filter(|(_, value)| value.origin == KEPT);
        kept.map(|(name, value)| format!("{name}={}", value.text)).collect()
    }

    /// Whether the operator has given a setting.
    pub(super) fn is_explicit(&self, name: &str) -> bool {
        self.given.get(name).is_some_and(|value| value.origin != KEPT)
    }

    /// Lowers an earlier minimum lag to a maximum lag that the operator has given.
    fn within_bound(&self, rule: &Rule, earlier: String) -> String {
        match self.given.get(LAG_MAX) {
            Some(bound) if rule.name == LAG_MIN && is_higher_limit(&earlier, &bound.text) => {
                bound.text.clone()
            }
            _ => earlier,
        }
    }

    fn should_keep(&self, rule: &Rule, earlier: &str) -> bool {
        let decides = |name: &&str| self.is_explicit(name);
        !rule.synonyms.iter().chain([&rule.name]).any(decides)
            && (rule.keeps_more)(earlier, &self.value_of(rule))
    }

    fn value_of(&self, rule: &Rule) -> String {
        let value = match rule.name {
            TIME => topic::server_value(self, "retention.ms"),
            CLEANER => Some(Values(&self.given).cleaner().is_enabled.to_string()),
            name => self.value(name).map(str::to_owned),
        };
        value.expect("each of these settings has a default")
    }
}

fn all_rules() -> impl Iterator<Item = &'static Rule> {
    RULES.iter().chain(&DIRECTORY_RULES)
}

/// The names of the settings that the brokers of a cluster compare.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    RULES.into_iter().flat_map(|rule| rule.synonyms.iter().copied().chain([rule.name]))
}

/// A negative number means that there is no limit.
fn is_higher_limit(one: &str, other: &str) -> bool {
    let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    limit(other) < limit(one)
}

fn is_higher_ratio(one: &str, other: &str) -> bool {
    topic::millionths(other) < topic::millionths(one)
}

fn lacks_a_policy(one: &str, other: &str) -> bool {
    items(other).any(|policy| items(one).all(|other_policy| other_policy != policy))
}
