//! The rule that a broker's defaults never delete what the other brokers of its cluster keep.
//!
//! A broker's configuration file is not in the metadata log, and all replicas follow a leader that
//! deletes. So each broker asks the others, and remembers the values that keep the most. This
//! knowledge is the broker's *survey*. While responses are missing, deletion by defaults is paused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::describe::{ConfigSource, Described};
use super::retention::{self, Retention};
use super::value::Kind;
use super::{ServerConfig, table};
use crate::log::LogConfig;
use crate::units::BrokerId;

/// The largest number of ids in each list of a [`RetentionSurvey`].
const SURVEYED_BROKERS_MAX: usize = 2048;

/// The topic configs whose defaults decide what compaction removes.
const COMPACTION_CONFIGS: [&str; 2] = ["min.compaction.lag.ms", "delete.retention.ms"];

/// A broker's knowledge of the other brokers' retention. uringlog brokers pass their surveys on to
/// each other.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct RetentionSurvey {
    /// The values that keep more than the defaults.
    kept: Retention,
    /// The brokers whose values are part of `kept`.
    answered: BTreeSet<i32>,
    /// The brokers that have had replicas and have never answered.
    unanswered: BTreeSet<i32>,
    /// Whether a response came from a broker that makes no survey, such as Apache Kafka. Its values
    /// stand for those of brokers that were unregistered before they answered.
    has_reference: bool,
    /// Whether the survey's file was damaged, and no broker has answered since. Unlike `kept`,
    /// this is not passed on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_lost: bool,
}

/// The consequence of a [`RetentionSurvey`] for a broker's settings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Inherited {
    /// The values that replace defaults.
    pub kept: Retention,
    /// Whether defaults delete nothing, because responses are missing.
    pub is_paused: bool,
}

/// A lasting pause of the deletions by default settings, as operators are told of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetentionPause {
    /// The brokers whose retention is unknown.
    pub brokers: Vec<BrokerId>,
    /// The settings that end the pause once they are all given.
    pub settings: Vec<&'static str>,
}

impl RetentionPause {
    /// The name under which DescribeConfigs returns a broker's pause, on request only.
    pub const NAME: &str = "uringlog.retention.pause";

    /// The entry of DescribeConfigs; it has no value unless there is a pause.
    pub fn describe(pause: Option<&RetentionPause>) -> Described {
        Described {
            name: Self::NAME,
            value: pause.map(RetentionPause::to_string),
            documentation: "Why this broker's default retention is paused, and what ends that.",
            ..RetentionSurvey::describe(None)
        }
    }
}

impl fmt::Display for RetentionPause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.brokers.iter().map(BrokerId::to_string).collect();
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        write!(
            f,
            "Default retention is paused, because {noun} {} had replicas, never answered, and may \
             have kept records for longer. The pause ends when these settings are given: {}.",
            ids.join(", "),
            self.settings.join(", ")
        )?;
        let log_settings = self.settings.iter().filter(|name| **name != retention::OFFSETS);
        let arguments: String = log_settings.map(|name| format!(" {name}=VALUE")).collect();
        if !arguments.is_empty() {
            write!(f, " Set the log.* ones with `uringlog config set brokers{arguments}`.")?;
        }
        if self.settings.contains(&retention::OFFSETS) {
            write!(f, " Put {} into each broker's configuration file.", retention::OFFSETS)?;
        }
        Ok(())
    }
}

impl RetentionSurvey {
    /// The name under which DescribeConfigs returns a broker's survey, on request only.
    pub const NAME: &str = "uringlog.retention.survey";

    /// A setting that brokers compare but never adopt from each other, since it deletes nothing.
    pub const MIN_ISR: &str = "min.insync.replicas";

    /// Stands for a survey that can't be read any more.
    pub fn lost() -> RetentionSurvey {
        RetentionSurvey { is_lost: true, ..RetentionSurvey::default() }
    }

    /// The names that brokers ask each other for.
    pub fn names() -> impl Iterator<Item = &'static str> {
        retention::names().chain([Self::MIN_ISR, Self::NAME])
    }

    /// Whether a broker has responded, or its response is awaited.
    pub fn has(&self, broker: BrokerId) -> bool {
        self.answered.contains(&broker.0) || self.unanswered.contains(&broker.0)
    }

    /// Notes that a broker has replicas, so that its response is awaited.
    pub fn expect(&mut self, broker: BrokerId) {
        if !self.has(broker) && self.unanswered.len() < SURVEYED_BROKERS_MAX {
            self.unanswered.insert(broker.0);
        }
    }

    /// Adds a broker's values, and its own survey if it makes one.
    pub fn add(&mut self, broker: BrokerId, values: &Retention, theirs: Option<&RetentionSurvey>) {
        // A broker that has lost its survey counts again once it has a response itself.
        if theirs.is_some_and(|survey| survey.is_lost) {
            return;
        }
        self.is_lost = false;
        self.kept.widen(values);
        self.has_reference |= theirs.is_none_or(|survey| survey.has_reference);
        if let Some(theirs) = theirs {
            self.kept.widen(&theirs.kept);
            self.answered.extend(&theirs.answered);
            for &id in &theirs.unanswered {
                self.expect(BrokerId(id));
            }
        }

        while self.answered.len() >= SURVEYED_BROKERS_MAX {
            self.answered.pop_first();
        }
        self.answered.insert(broker.0);
        self.unanswered.retain(|id| !self.answered.contains(id));
    }

    /// The other brokers for whose responses deletion waits.
    pub fn awaited(
        &self,
        this_broker: BrokerId,
        is_registered: impl Fn(BrokerId) -> bool,
    ) -> Vec<BrokerId> {
        let brokers = self.unanswered.iter().copied().map(BrokerId);
        let others = brokers.filter(|&broker| broker != this_broker);
        others.filter(|&broker| !self.has_reference || is_registered(broker)).collect()
    }

    /// The values that keep more than the defaults.
    pub fn kept(&self) -> Retention {
        let mut kept = self.kept.clone();
        if self.is_lost {
            kept.widen(&Retention::unlimited());
        }
        kept
    }

    /// The values for a server that has left its cluster, and can't ask anybody any more.
    pub fn kept_alone(mut self, this_broker: BrokerId) -> Retention {
        let is_registered = |_| false;
        if !self.awaited(this_broker, is_registered).is_empty() {
            self.is_lost = true;
        }
        self.kept()
    }

    /// The entry of DescribeConfigs; it has no value until the survey is loaded.
    pub fn describe(survey: Option<&RetentionSurvey>) -> Described {
        Described {
            name: Self::NAME,
            value: survey.and_then(|survey| serde_json::to_string(survey).ok()),
            source: ConfigSource::Default,
            synonyms: Vec::new(),
            type_code: Kind::Text.type_code(),
            is_read_only: true,
            documentation: "The retention of other brokers, as far as this broker knows it.",
        }
    }
}

impl ServerConfig {
    /// The settings of the start, with other brokers' values in place of defaults that keep less.
    pub fn inheriting(&self, inherited: &Inherited) -> ServerConfig {
        let mut config = self.clone();
        config.keep_retention(&inherited.kept);
        if inherited.is_paused && !config.is_explicit(retention::OFFSETS) {
            config.coordinators.groups.retention_ms = i64::MAX;
        }
        ServerConfig { is_deletion_paused: inherited.is_paused, ..config }
    }

    /// The settings that a pause concerns, because nobody has set them.
    pub fn unset_retention(&self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for topic_config in ["retention.ms", "cleanup.policy"].into_iter().chain(COMPACTION_CONFIGS)
        {
            if !self.has_explicit_default(topic_config) {
                names.extend(super::server_name_of(topic_config));
            }
        }
        if !self.is_explicit(retention::OFFSETS) {
            names.push(retention::OFFSETS);
        }
        names
    }

    /// During a pause, keeps a topic from losing records by values that nobody has set.
    pub(super) fn pause_deletion(&self, overrides: &BTreeMap<String, String>, log: &mut LogConfig) {
        let is_paused = |name: &str| {
            self.is_deletion_paused
                && !overrides.contains_key(name)
                && !self.has_explicit_default(name)
        };
        if is_paused("retention.ms") {
            log.retention_ms = None;
        }
        // Other brokers may compact by default. A topic with its own retention is meant to expire.
        let has_own_retention =
            overrides.contains_key("retention.ms") || overrides.contains_key("retention.bytes");
        if is_paused("cleanup.policy") && !has_own_retention {
            log.retention_ms = None;
            log.retention_bytes = None;
        }
        // Compaction stops altogether. Raising `delete.retention.ms` instead would outlast the
        // pause, since batches record that value.
        if log.cleanup_policy.compact && COMPACTION_CONFIGS.into_iter().any(is_paused) {
            log.compaction_lag_min_ms = u64::MAX;
        }
    }

    /// Whether the operator has given a server setting that is the default of this topic config.
    fn has_explicit_default(&self, topic_config: &str) -> bool {
        let setting = table::topic_setting(topic_config).expect("the names here are in the table");
        setting.synonyms.iter().any(|synonym| self.is_explicit(synonym.name))
    }
}
