//! Checks records against a topic's configs. The broker refuses a whole batch and knows nothing of
//! lines, so its checks are made here too, where the line at fault can be named or skipped.

use crate::client::{Client, ConfigEntry};
use crate::config::LoadRetention;
use crate::format::batch::HEADER_BYTES;
use crate::format::record::{self, NewRecord};
use crate::ingest::{Cause, RECORD_BYTES_MAX};
use crate::query::time::utc;
use crate::units::Timestamp;

/// Kafka's default of `max.message.bytes`.
pub(super) const MESSAGE_BYTES_DEFAULT: usize = 1_048_588;

const FUTURE: &str = "message.timestamp.after.max.ms";
const PAST: &str = "message.timestamp.before.max.ms";
const RETENTION: &str = "retention.ms";

/// The reason why the topic would refuse a record. A `remedy` is the command that lifts the limit.
#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error("the record has no key, which a compacted topic needs")]
    MissingKey,
    /// The record exceeds [`RECORD_BYTES_MAX`]. Its real size is unknown, and no config would help.
    #[error("{}", Cause::TooLarge(RECORD_BYTES_MAX))]
    TooLargeToRead,
    #[error(
        "the record needs {bytes} bytes, the topic takes {bytes_max}; raise the limit: {remedy}"
    )]
    TooLargeForTopic { bytes: usize, bytes_max: usize, remedy: String },
    #[error(
        "the time {time} is more than {limit_ms} ms in the {side}, which the topic refuses (a time \
         without a zone is UTC); allow it: {remedy}"
    )]
    TimeOutOfRange { time: String, limit_ms: i64, side: &'static str, remedy: String },
}

/// The limits of a topic. A limit that is `None` is not checked here, and is left to the broker.
#[derive(Default)]
pub(super) struct Rules {
    topic: String,
    /// The size limit of a batch, before compression.
    pub bytes_max: Option<usize>,
    /// Whether the topic is compacted.
    pub needs_keys: bool,
    future_ms_max: Option<i64>,
    past_ms_max: Option<i64>,
    /// The topic's retention, if its configs could be read.
    pub retention: Option<LoadRetention>,
    /// Whether the command may set `retention.ms`: the topic is new, and has no value of its own.
    pub may_change_retention: bool,
    is_log_append_time: bool,
}

impl Rules {
    /// Reads the topic's configs. After an error there are no limits, since a user who may write to
    /// a topic may lack the right to see its configs.
    pub(super) async fn ask(client: &Client, topic: &str) -> Rules {
        let entries = client.describe_configs(topic).await.unwrap_or_default();
        let text = |name| value(&entries, name).unwrap_or_default();
        let is_log_append_time = text("message.timestamp.type") == "LogAppendTime";
        let time_limit = |name| {
            // With LogAppendTime the broker replaces a record's time, so no limit applies to it.
            if is_log_append_time {
                return None;
            }
            text(name).parse::<i64>().ok().filter(|ms| *ms >= 0)
        };
        let deletes_by_record_time =
            text("cleanup.policy").contains("delete") && !is_log_append_time;
        let retention = LoadRetention::parse(text(RETENTION))
            .map(|retention| if deletes_by_record_time { retention } else { LoadRetention(None) });
        let is_own_retention =
            |entry: &ConfigEntry| entry.name == RETENTION && entry.is_set_on_topic();
        Rules {
            topic: topic.to_owned(),
            bytes_max: text("max.message.bytes").parse().ok(),
            needs_keys: text("cleanup.policy").contains("compact"),
            future_ms_max: time_limit(FUTURE),
            past_ms_max: time_limit(PAST),
            retention,
            may_change_retention: !entries.iter().any(is_own_retention),
            is_log_append_time,
        }
    }

    /// Fails for a record that the broker would refuse.
    pub(super) fn check(&self, record: &NewRecord<'_>, now: Timestamp) -> Result<(), Violation> {
        if self.needs_keys && record.key.is_none() {
            return Err(Violation::MissingKey);
        }

        if let Some(bytes_max) = self.bytes_max {
            let bytes = HEADER_BYTES + record::size(0, 0, record);
            if bytes > RECORD_BYTES_MAX {
                return Err(Violation::TooLargeToRead);
            }
            if bytes > bytes_max {
                let remedy = self.set_command("max.message.bytes", bytes.next_power_of_two());
                return Err(Violation::TooLargeForTopic { bytes, bytes_max, remedy });
            }
        }

        let ahead_ms = record.timestamp.0.saturating_sub(now.0);
        let (side, config_name, limit_ms) = if ahead_ms > 0 {
            ("future", FUTURE, self.future_ms_max)
        } else {
            ("past", PAST, self.past_ms_max)
        };
        if let Some(limit_ms) = limit_ms
            && ahead_ms.saturating_abs() > limit_ms
        {
            let time = utc(record.timestamp.0);
            let remedy = self.set_command(config_name, i64::MAX);
            return Err(Violation::TimeOutOfRange { time, limit_ms, side, remedy });
        }
        Ok(())
    }

    /// Returns a warning if the broker replaces the times of records.
    pub(super) fn replaced_times(&self) -> Option<String> {
        self.is_log_append_time.then(|| {
            let remedy = self.set_command("message.timestamp.type", "CreateTime");
            format!("the topic has LogAppendTime, which replaces --time-field; keep it: {remedy}")
        })
    }

    /// Returns the command line that sets one of the topic's configs.
    fn set_command(&self, name: &str, value: impl std::fmt::Display) -> String {
        format!("uringlog config set topic/{} {name}={value}", self.topic)
    }
}

fn value<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.name == name)?.value.as_deref()
}
