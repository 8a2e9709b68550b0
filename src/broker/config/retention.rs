//! The settings that decide how long records are kept, as a data directory records them, and the
//! rule that a default never deletes what an earlier configuration kept.
//!
//! Only the server's own settings are concerned. Topic configs and what was set at run time are in
//! the metadata log, and override these settings as usual.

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
pub(super) const LAG_MIN: &str = "log.cleaner.min.compaction.lag.ms";
const LAG_MAX: &str = "log.cleaner.max.compaction.lag.ms";
const CLEANER: &str = "log.cleaner.enable";
const LOSS_PAUSE: &str = "uringlog.metadata.loss.pause.ms";

/// The origin of an earlier value that has replaced a default.
const KEPT: Origin = Origin::Flag("the recorded settings");

/// A setting that decides which records are deleted.
struct Rule {
    name: &'static str,
    /// Other settings with which the operator makes the same decision.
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
        keeps_more: |value, other| value == "false" && other == "true",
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

impl Rule {
    /// The value that deletes only what both the default and `value` delete. `value` keeps some
    /// records that the default does not.
    fn beside_default(&self, value: &str) -> String {
        // `compact` removes and refuses records that the default policy keeps.
        if self.name == POLICY { String::new() } else { value.to_owned() }
    }
}

impl Retention {
    /// Stands for a configuration that nobody has recorded: neither records nor offsets expire.
    pub fn unlimited() -> Retention {
        let values = [(TIME, "-1".to_owned()), (OFFSETS, i32::MAX.to_string())];
        Retention(values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// The values of another broker. `value_of` looks up that broker's settings by name.
    pub fn of_broker<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Retention {
        let given = names().filter_map(|name| {
            let kind = table::server(name)?.kind;
            let text = kind.stored(value_of(name)?)?;
            Some((name, Value { text, origin: Origin::Set }))
        });
        ServerConfig::from_values(given.collect(), Mode::Cluster).retention()
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.0.get(name)
    }

    /// Adopts each value of `other` that keeps more than both the current value and the default.
    pub(super) fn widen(&mut self, other: &Retention) {
        let defaults = Retention::of_broker(|_| None);
        for rule in &RULES {
            let current = self.get(rule.name).unwrap_or(&defaults.0[rule.name]);
            if let Some(value) = other.get(rule.name)
                && (rule.keeps_more)(value, current)
            {
                self.0.insert(rule.name.to_owned(), rule.beside_default(value));
            }
        }
    }

    /// The values that differ from the defaults, each as `NAME=VALUE`.
    pub fn changes(&self) -> Vec<String> {
        let defaults = ServerConfig::defaults().retention();
        let changed = self.0.iter().filter(|(name, value)| defaults.get(name) != Some(*value));
        changed.map(|(name, value)| format!("{name}={value}")).collect()
    }
}

impl ServerConfig {
    /// The values in force, defaults included.
    pub fn retention(&self) -> Retention {
        let values = all_rules().map(|rule| (rule.name.to_owned(), self.value_of(rule)));
        Retention(values.chain(self.holds.record()).collect())
    }

    /// Replaces each default that would delete what `earlier` kept by a value that keeps it. A
    /// setting that the operator has given stays as it is.
    pub fn keep_retention(&mut self, earlier: &Retention) {
        self.keep_holds(&earlier.0);
        for rule in all_rules() {
            let setting = table::server(rule.name).expect("the rules name settings of the table");
            let Some(recorded) = earlier.get(rule.name) else { continue };
            let Ok(text) = setting.kind.check(recorded) else { continue };
            let text = self.within_bound(rule, text);
            if self.should_keep(rule, &text) {
                self.given
                    .insert(rule.name, Value { text: rule.beside_default(&text), origin: KEPT });
            }
        }

        // Update the fields that were computed from the replaced values.
        let values = Values(&self.given);
        self.cleaner.is_enabled &= values.cleaner().is_enabled;
        self.loss_pause_ms = values.unsigned(LOSS_PAUSE);
        let kept = CoordinatorConfig::from_values(&values);
        self.coordinators.groups.retention_ms = kept.groups.retention_ms;
        self.coordinators.transactions.id_expiration_ms = kept.transactions.id_expiration_ms;
    }

    /// Like [`ServerConfig::keep_retention`], but with the earlier cleanup policy as it was. A
    /// recovery needs that policy to tell the gaps of compaction from losses.
    pub fn recover_with(&mut self, earlier: &Retention) {
        self.keep_retention(earlier);
        if self.is_kept(POLICY)
            && let Some(policy) = earlier.get(POLICY)
        {
            self.given.insert(POLICY, Value { text: policy.clone(), origin: KEPT });
        }
    }

    /// The earlier values that stand in for defaults, each as `NAME=VALUE`.
    pub fn kept_retention(&self) -> Vec<String> {
        let kept = self.given.iter().filter(|(_, value)| value.origin == KEPT);
        kept.map(|(name, value)| format!("{name}={}", value.text)).collect()
    }

    /// Whether an earlier value stands in for a setting's default.
    pub(super) fn is_kept(&self, name: &str) -> bool {
        self.given.get(name).is_some_and(|value| value.origin == KEPT)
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

    /// Whether the operator has left the decision to the default, which keeps less than `earlier`.
    fn should_keep(&self, rule: &Rule, earlier: &str) -> bool {
        let is_explicit =
            self.is_explicit(rule.name) || rule.synonyms.iter().any(|name| self.is_explicit(name));
        !is_explicit && (rule.keeps_more)(earlier, &self.value_of(rule))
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

/// Whether `value` is a higher limit than `other`. A negative number means that there is no limit.
fn is_higher_limit(value: &str, other: &str) -> bool {
    let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    limit(value) > limit(other)
}

fn is_higher_ratio(value: &str, other: &str) -> bool {
    topic::millionths(value) > topic::millionths(other)
}

/// Whether the cleanup policy `value` lacks `delete` or `compact` where `other` has it.
fn lacks_a_policy(value: &str, other: &str) -> bool {
    items(other).any(|policy| !items(value).any(|item| item == policy))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::config::TopicConfigs;
    use crate::config::dynamic::validate_dynamic;

    /// Each setting takes those of these values that are valid for it.
    const VALUES: [&str; 14] = [
        "-1",
        "0",
        "1",
        "60000",
        "2000000000",
        "0.1",
        "0.9",
        "true",
        "false",
        "",
        "delete",
        "compact",
        "compact,delete",
        "delete,compact",
    ];

    fn config(settings: &[(&'static str, &str)]) -> ServerConfig {
        let value = |text: &str| Value { text: text.to_owned(), origin: Origin::Set };
        let given = settings.iter().map(|&(name, text)| (name, value(text)));
        ServerConfig::from_values(given.collect(), Mode::Standalone)
    }

    fn any_setting(rule: &'static Rule) -> impl Strategy<Value = (&'static str, &'static str)> {
        let kind = table::server(rule.name).expect("a setting").kind;
        let valid = Vec::from_iter(VALUES.into_iter().filter(|text| kind.check(text).is_ok()));
        (Just(rule.name), prop::sample::select(valid))
    }

    /// Each way to delete, as the server's parts see it. A higher number deletes less.
    fn patience(config: &ServerConfig) -> [i128; 13] {
        let log = TopicConfigs::new(config).resolve(&BTreeMap::new());
        [
            log.retention_ms.unwrap_or(u64::MAX).into(),
            log.retention_bytes.map_or(u64::MAX, |bytes| bytes.0).into(),
            (!log.cleanup_policy.delete).into(),
            (!log.cleanup_policy.compact).into(),
            log.delete_retention_ms.into(),
            log.compaction_lag_min_ms.into(),
            log.cleanable_ratio_millionths.into(),
            log.producer_expiration_ms.into(),
            (!config.cleaner.is_enabled).into(),
            config.coordinators.groups.retention_ms.into(),
            config.coordinators.transactions.id_expiration_ms.into(),
            Values(&config.given).unsigned(DELETE_DELAY).into(),
            config.loss_pause_ms.into(),
        ]
    }

    proptest! {
        #[test]
        fn an_omission_deletes_only_what_the_old_value_and_the_default_both_delete(
            settings in Vec::from_iter(all_rules().map(any_setting)),
            is_given in prop::collection::vec(any::<bool>(), all_rules().count()),
        ) {
            let old = config(&settings);
            let given = settings.iter().zip(is_given).filter(|(_, is_given)| *is_given);
            let fresh = config(&Vec::from_iter(given.map(|(setting, _)| *setting)));
            let expected = std::array::from_fn(|at| patience(&old)[at].max(patience(&fresh)[at]));

            let mut recorded = old.retention();
            for _ in 0..2 {
                let mut started = fresh.clone();
                started.keep_retention(&recorded);
                prop_assert_eq!(patience(&started), expected);
                recorded = started.retention();
            }
        }
    }

    #[test]
    fn a_recorded_minimum_lag_refuses_no_maximum() {
        let old = config(&[(LAG_MIN, "60000")]);
        let mut started = config(&[]);
        started.keep_retention(&old.retention());
        let lower = |name: &str| BTreeMap::from([(name.to_owned(), "1000".to_owned())]);
        for (config, is_accepted) in [(old, false), (started, true)] {
            let of_topic = TopicConfigs::new(&config).validate(&lower("max.compaction.lag.ms"));
            assert_eq!(of_topic.is_ok(), is_accepted);
            let of_server = validate_dynamic(&config, &BTreeMap::new(), &lower(LAG_MAX));
            assert_eq!(of_server.is_ok(), is_accepted);
        }
    }
}
