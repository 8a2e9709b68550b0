//! Checks the topic configs that a client sends, and turns them into the config of a partition's
//! log. A topic's *overrides* are the configs that are set on the topic itself.

use std::collections::BTreeMap;

use super::ServerConfig;
use super::memory_settings::DECOMPRESSED;
use super::table::{self, Synonym, TopicSetting};
use super::topic_settings::TOPIC;
use super::value;
use crate::format::batch::Codec;
use crate::log::config::{CleanupPolicy, LogConfig, TimestampType};
use crate::units::{ByteCount, PartitionId};

/// Two entries of the time index. Kafka accepts less, and then fails or rolls at every batch.
const INDEX_BYTES_MIN: ByteCount = ByteCount(24);

/// The reason why a topic's configs are refused. An INVALID_CONFIG response carries it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TopicConfigError {
    /// No config has this name.
    #[error("Unknown topic config name: {name}{}", .hint.as_deref().unwrap_or(""))]
    Unknown {
        /// The config's name.
        name: String,
        /// A suggestion of another name, worded as the end of the message.
        hint: Option<String>,
    },
    /// The value is out of range or of another type.
    #[error("Invalid value {value} for configuration {name}: {why}")]
    Value {
        /// The config's name.
        name: &'static str,
        /// The value.
        value: String,
        /// The reason why the value is invalid.
        why: String,
    },
    /// The shortest lag before compaction exceeds the longest.
    #[error(
        "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms \
         ({most})"
    )]
    Lag {
        /// `min.compaction.lag.ms`.
        least: i64,
        /// `max.compaction.lag.ms`.
        most: i64,
    },
}

/// Checks and interprets the configs of topics, with the server's settings as their defaults.
#[derive(Clone, Copy, Debug)]
pub struct TopicConfigs<'a> {
    pub(super) server: &'a ServerConfig,
}

impl<'a> TopicConfigs<'a> {
    /// Takes the defaults from these settings.
    pub fn new(server: &'a ServerConfig) -> TopicConfigs<'a> {
        TopicConfigs { server }
    }

    /// Checks all configs that a topic is to have. [`Self::validate_tiering`] has further rules.
    ///
    /// # Errors
    /// The first fault, in the order of the names.
    pub fn validate(&self, overrides: &BTreeMap<String, String>) -> Result<(), TopicConfigError> {
        self.validate_change(&BTreeMap::new(), overrides)
    }

    /// Checks the configs that differ from those `before`. Kafka or another release may have stored
    /// a value that this server refuses, and that must not block the change of another.
    ///
    /// # Errors
    /// The first fault, in the order of the names.
    pub fn validate_change(
        &self,
        before: &BTreeMap<String, String>,
        overrides: &BTreeMap<String, String>,
    ) -> Result<(), TopicConfigError> {
        let is_changed = |name: &str| before.get(name) != overrides.get(name);
        for (name, value) in overrides.iter().filter(|(name, _)| is_changed(name)) {
            let setting = table::topic_setting(name).ok_or_else(|| unknown(name))?;
            setting.kind.check(value).map_err(|error| TopicConfigError::Value {
                name: setting.name,
                value: value.clone(),
                why: error.to_string(),
            })?;
        }
        if !is_changed("min.compaction.lag.ms") && !is_changed("max.compaction.lag.ms") {
            return Ok(());
        }
        // A recorded value must not refuse what the default accepts.
        if self.server.is_kept(super::retention::LAG_MIN)
            && !overrides.contains_key("min.compaction.lag.ms")
        {
            return Ok(());
        }
        let resolved = self.resolved(overrides);
        let least = resolved.number("min.compaction.lag.ms");
        let most = resolved.number("max.compaction.lag.ms");
        if least > most { Err(TopicConfigError::Lag { least, most }) } else { Ok(()) }
    }

    /// The config for the logs of a topic's partitions. A value that this release refuses is
    /// replaced by the default, even though a controller or another release has accepted it.
    pub fn resolve(&self, overrides: &BTreeMap<String, String>) -> LogConfig {
        let resolved = self.resolved(overrides);
        let segment_bytes = match resolved.optional("internal.segment.bytes") {
            Some(text) => ByteCount(parse(&text)),
            None => resolved.bytes("segment.bytes"),
        };
        let mut config = LogConfig {
            segment_bytes,
            segment_ms: resolved.limit("segment.ms"),
            segment_jitter_ms: resolved.limit("segment.jitter.ms"),
            segment_index_bytes: resolved.bytes("segment.index.bytes").max(INDEX_BYTES_MIN),
            index_interval_bytes: resolved.bytes("index.interval.bytes"),
            retention_ms: u64::try_from(resolved.number("retention.ms")).ok(),
            retention_bytes: u64::try_from(resolved.number("retention.bytes")).ok().map(ByteCount),
            file_delete_delay_ms: resolved.limit("file.delete.delay.ms"),
            batch_bytes_max: resolved.bytes("max.message.bytes"),
            flush_messages: resolved.limit("flush.messages"),
            flush_ms: resolved.limit("flush.ms"),
            cleanup_policy: resolved.cleanup_policy(),
            compression: resolved.compression(),
            gzip_level: parse(&resolved.text("compression.gzip.level")),
            lz4_level: parse(&resolved.text("compression.lz4.level")),
            zstd_level: parse(&resolved.text("compression.zstd.level")),
            timestamp_type: match resolved.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: resolved.limit("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: resolved.limit("message.timestamp.after.max.ms"),
            preallocate: resolved.flag("preallocate"),
            compaction_lag_min_ms: resolved.limit("min.compaction.lag.ms"),
            compaction_lag_max_ms: resolved.limit("max.compaction.lag.ms"),
            delete_retention_ms: resolved.limit("delete.retention.ms"),
            cleanable_ratio_millionths: millionths(&resolved.text("min.cleanable.dirty.ratio")),
            producer_expiration_ms: self.server_number("producer.id.expiration.ms"),
            decompressed_bytes_max: self
                .decompressed_bytes_max(resolved.bytes("max.message.bytes")),
        };
        self.server.pause_deletion(overrides, &mut config);
        config
    }

    pub(super) fn resolved(&self, overrides: &'a BTreeMap<String, String>) -> Resolved<'a> {
        Resolved { server: self.server, overrides }
    }

    /// The memory budget never lowers this limit below the topic's largest batch.
    fn decompressed_bytes_max(&self, batch_bytes_max: ByteCount) -> ByteCount {
        let limit = ByteCount(self.server_number(DECOMPRESSED));
        let is_lowered_by_budget = self.server.derived.contains_key(DECOMPRESSED);
        if is_lowered_by_budget { limit.max(batch_bytes_max) } else { limit }
    }

    /// Whether `follower.replication.throttled.replicas` names this broker's replica: as
    /// `PARTITION:BROKER`, or by `*`.
    pub fn is_follower_throttled(
        &self,
        overrides: &BTreeMap<String, String>,
        partition: PartitionId,
    ) -> bool {
        self.lists_own_replica(overrides.get("follower.replication.throttled.replicas"), partition)
    }

    /// Whether `leader.replication.throttled.replicas` names this broker's replica.
    pub fn is_leader_throttled(
        &self,
        overrides: &BTreeMap<String, String>,
        partition: PartitionId,
    ) -> bool {
        self.lists_own_replica(overrides.get("leader.replication.throttled.replicas"), partition)
    }

    /// `min.insync.replicas`, before it is capped at the number of replicas.
    pub fn min_isr(&self, overrides: &BTreeMap<String, String>) -> usize {
        parse(&self.resolved(overrides).text("min.insync.replicas"))
    }

    /// Whether a list of throttled replicas includes this broker's replica of the partition.
    fn lists_own_replica(&self, list: Option<&String>, partition: PartitionId) -> bool {
        let Some(list) = list else { return false };
        value::items(list).any(|item| match item.split_once(':') {
            Some((partition_text, broker_text)) => {
                partition_text.trim().parse() == Ok(partition.0)
                    && broker_text.trim().parse() == Ok(self.server.node_id.0)
            }
            None => item == "*",
        })
    }

    fn server_number(&self, name: &str) -> u64 {
        parse(self.server.value(name).expect("the setting has a default"))
    }
}

/// The value that the server's settings give a topic config.
pub(super) fn server_value(server: &ServerConfig, name: &str) -> Option<String> {
    let setting = table::topic_setting(name)?;
    // Any given synonym overrides the default. Only one synonym has a default, usually the last.
    for synonym in setting.synonyms {
        if let Some(value) = server.given.get(synonym.name) {
            return Some(in_topic_unit(setting, synonym, &value.text));
        }
    }
    if !server.trusts_clock && name == "message.timestamp.after.max.ms" {
        return Some(i64::MAX.to_string());
    }
    for synonym in setting.synonyms {
        if let Some(default) = table::server(synonym.name).and_then(|setting| setting.default) {
            return Some(in_topic_unit(setting, synonym, default));
        }
    }
    setting.default.map(str::to_owned)
}

/// Converts a value of the server's setting to the topic config's unit. As in Kafka, every negative
/// retention means no limit.
fn in_topic_unit(setting: &TopicSetting, synonym: &Synonym, text: &str) -> String {
    if synonym.factor == 1 && setting.name != "retention.ms" {
        return text.to_owned();
    }
    let number: i64 = parse(text);
    if number < 0 { "-1".to_owned() } else { number.saturating_mul(synonym.factor).to_string() }
}

/// Typed access to one topic's configs, with the server's settings as their defaults.
pub(super) struct Resolved<'a> {
    server: &'a ServerConfig,
    overrides: &'a BTreeMap<String, String>,
}

impl Resolved<'_> {
    pub fn optional(&self, name: &str) -> Option<String> {
        let setting = table::topic_setting(name).expect("the names here are in the table");
        let topic_value = self.overrides.get(name).and_then(|text| setting.kind.stored(text));
        topic_value.or_else(|| server_value(self.server, name))
    }

    fn text(&self, name: &str) -> String {
        self.optional(name).expect("every config but the hidden one has a default")
    }

    pub fn number(&self, name: &str) -> i64 {
        parse(&self.text(name))
    }

    pub fn flag(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    fn bytes(&self, name: &str) -> ByteCount {
        ByteCount(parse(&self.text(name)))
    }

    /// A limit on a time or a count. The largest number that Kafka can write means "never".
    fn limit(&self, name: &str) -> u64 {
        let number = self.number(name);
        if number == i64::MAX { u64::MAX } else { u64::try_from(number).unwrap_or(0) }
    }

    pub fn cleanup_policy(&self) -> CleanupPolicy {
        let text = self.text("cleanup.policy");
        let has = |word| value::items(&text).any(|item| item == word);
        CleanupPolicy { delete: has("delete"), compact: has("compact") }
    }

    fn compression(&self) -> Option<Codec> {
        match self.text("compression.type").as_str() {
            "uncompressed" => Some(Codec::None),
            "gzip" => Some(Codec::Gzip),
            "snappy" => Some(Codec::Snappy),
            "lz4" => Some(Codec::Lz4),
            "zstd" => Some(Codec::Zstd),
            _ => None,
        }
    }
}

/// Parses a ratio between 0 and 1 to millionths. It may be written with a point, an exponent or
/// both.
pub(super) fn millionths(ratio: &str) -> u64 {
    let ratio: f64 = parse(ratio);
    // "-0" is within the range, and would be formatted with its sign.
    let text = format!("{:.0}", ratio.clamp(0.0, 1.0).abs() * 1e6);
    parse(&text)
}

fn parse<T: std::str::FromStr>(text: &str) -> T {
    let number = text.parse().ok();
    number.expect("the value was checked against its type and range")
}

/// The error for an unknown name, with a hint at the config that was perhaps meant.
pub(super) fn unknown(name: &str) -> TopicConfigError {
    let is_synonym =
        |setting: &&TopicSetting| setting.synonyms.iter().any(|synonym| synonym.name == name);
    let hint = match TOPIC.iter().find(is_synonym) {
        Some(setting) => Some(format!(" (it is a broker's config, topics have {})", setting.name)),
        None => table::nearest(name, TOPIC.iter().map(|setting| setting.name))
            .map(|known| format!(" (did you mean {known}?)")),
    };
    TopicConfigError::Unknown { name: name.to_owned(), hint }
}
