//! The rule that a broker's defaults never delete what the other brokers of its cluster keep.
//!
//! A broker's configuration file is not in the metadata log, and all replicas follow a leader that
//! deletes. So each broker asks the others, and remembers the values that keep the most.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::describe::{ConfigSource, Described};
use super::retention::{self, Retention};
use super::value::Kind;
use super::{ServerConfig, table};
use crate::log::LogConfig;
use crate::units::BrokerId;

/// Most ids in each list of a [`RetentionSurvey`].
const SURVEYED_BROKERS_MAX: usize = 2048;

/// The topic configs whose defaults decide what compaction removes.
const OF_COMPACTION: [&str; 2] = ["min.compaction.lag.ms", "delete.retention.ms"];

/// A broker's knowledge of the others' retention. Brokers of this kind pass it on to each other.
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
    /// Whether defaults delete nothing, because answers are missing.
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
    /// The name under which DescribeConfigs has a broker's pause, if a request names it.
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
        let ids: Vec<_> = self.brokers.iter().map(BrokerId::to_string).collect();
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        write!(
            f,
            "Default retention is paused, because {noun} {} had replicas, never answered, and may \
             have kept records for longer. The pause ends when these settings are given: {}.",
            ids.join(", "),
            self.settings.join(", ")
        )?;
        if self.settings.iter().any(|name| *name != retention::OFFSETS) {
            write!(f, " Set the log.* ones with `uringlog config set brokers NAME=VALUE`.")?;
        }
        if self.settings.contains(&retention::OFFSETS) {
            write!(f, " Put {} into each broker's configuration file.", retention::OFFSETS)?;
        }
        Ok(())
    }
}

impl RetentionSurvey {
    /// The name under which DescribeConfigs has a broker's survey, if a request names it.
    pub const NAME: &str = "uringlog.retention.survey";

    /// The setting that is only compared, since it deletes nothing.
    pub const MIN_ISR: &str = "min.insync.replicas";

    /// Stands for a survey that can't be read any more.
    pub fn lost() -> RetentionSurvey {
        RetentionSurvey { is_lost: true, ..RetentionSurvey::default() }
    }

    /// The names that brokers ask each other for.
    pub fn names() -> impl Iterator<Item = &'static str> {
        retention::names().chain([Self::MIN_ISR, Self::NAME])
    }

    /// Whether a broker is in one of the two lists.
    pub fn has(&self, broker: BrokerId) -> bool {
        self.answered.contains(&broker.0) || self.unanswered.contains(&broker.0)
    }

    /// Notes that a broker has replicas.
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
            for id in &theirs.unanswered {
                self.expect(BrokerId(*id));
            }
        }
        while SURVEYED_BROKERS_MAX <= self.answered.len() {
            self.answered.pop_first();
        }
        self.answered.insert(broker.0);
        self.unanswered.retain(|id| !self.answered.contains(id));
    }

    /// The brokers other than `own` for whose responses deletion waits.
    pub fn awaited(
        &self,
        own: BrokerId,
        is_registered: impl Fn(BrokerId) -> bool,
    ) -> Vec<BrokerId> {
        let others = self.unanswered.iter().map(|id| BrokerId(*id)).filter(|broker| *broker != own);
        others.filter(|broker| !self.has_reference || is_registered(*broker)).collect()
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
    pub fn kept_alone(mut self, own: BrokerId) -> Retention {
        self.is_lost |= !self.awaited(own, |_| false).is_empty();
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
        let topic_configs = ["retention.ms", "cleanup.policy"].into_iter().chain(OF_COMPACTION);
        let undecided = topic_configs.filter(|name| !self.decides(name));
        let mut unset: Vec<_> = undecided.filter_map(super::server_name_of).collect();
        if !self.is_explicit(retention::OFFSETS) {
            unset.push(retention::OFFSETS);
        }
        unset
    }

    /// During a pause, keeps a topic from losing records by values that nobody has set.
    pub(super) fn pause_deletion(&self, overrides: &BTreeMap<String, String>, log: &mut LogConfig) {
        let is_paused = |name: &str| {
            self.is_deletion_paused && !overrides.contains_key(name) && !self.decides(name)
        };
        if is_paused("retention.ms") {
            log.retention_ms = None;
        }
        // The others may compact by default. A topic with its own retention is meant to expire.
        let expires =
            ["retention.ms", "retention.bytes"].iter().any(|name| overrides.contains_key(*name));
        if is_paused("cleanup.policy") && !expires {
            log.retention_ms = None;
            log.retention_bytes = None;
        }
        // A longer `delete.retention.ms` would outlast the pause, since batches record it.
        if log.cleanup_policy.compact && OF_COMPACTION.into_iter().any(is_paused) {
            log.compaction_lag_min_ms = u64::MAX;
        }
    }

    fn decides(&self, topic_config: &str) -> bool {
        let setting = table::topic_setting(topic_config).expect("the names here are in the table");
        setting.synonyms.iter().any(|synonym| self.is_explicit(synonym.name))
    }
}
