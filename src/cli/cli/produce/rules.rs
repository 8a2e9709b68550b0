//! What a topic's configs mean for a record. The broker refuses a whole batch and knows no lines,
//! so these checks are made here too, where the line can be named or skipped.

use crate::client::{Client, ConfigEntry};
use crate::format::batch::HEADER_BYTES;
use crate::format::record::{self, NewRecord};
use crate::ingest::{Cause, RECORD_BYTES_MAX};
use crate::query::time::utc;
use crate::units::Timestamp;

/// Kafka's default of `max.message.bytes`.
pub(super) const MESSAGE_BYTES_DEFAULT: usize = 1_048_588;

const FUTURE: &str = "message.timestamp.after.max.ms";
const PAST: &str = "message.timestamp.before.max.ms";

/// The limits of a topic. One that isn't known is left to the broker.
#[derive(Default)]
pub(super) struct Rules {
    topic: String,
    /// The size limit of a batch, before compression.
    pub bytes_max: Option<usize>,
    /// Whether the topic is compacted.
    pub needs_keys: bool,
    future_ms_max: Option<i64>,
    past_ms_max: Option<i64>,
    /// Gone once it has been warned of.
    retention_ms: Option<i64>,
    is_log_append_time: bool,
}

impl Rules {
    /// A user who may write to a topic may lack the right to see its configs.
    pub(super) async fn ask(client: &Client, topic: &str) -> Rules {
        let entries = client.describe_configs(topic).await.unwrap_or_default();
        let text = |name| value(&entries, name).unwrap_or_default();
        let number = |name| text(name).parse::<i64>().ok().filter(|it| *it >= 0);
        let is_log_append_time = text("message.timestamp.type") == "LogAppendTime";
        let time_limit = |name| number(name).filter(|_| !is_log_append_time);
        let deletes = text("cleanup.policy").contains("delete");
        Rules {
            topic: topic.to_owned(),
            bytes_max: text("max.message.bytes").parse().ok(),
            needs_keys: text("cleanup.policy").contains("compact"),
            future_ms_max: time_limit(FUTURE),
            past_ms_max: time_limit(PAST),
            retention_ms: time_limit("retention.ms").filter(|_| deletes),
            is_log_append_time,
        }
    }

    /// Fails for a record that the broker would refuse.
    pub(super) fn check(&self, record: &NewRecord<'_>, now: Timestamp) -> Result<(), String> {
        if self.needs_keys && record.key.is_none() {
            return Err("the record has no key, which a compacted topic needs".to_owned());
        }
        if let Some(bytes_max) = self.bytes_max {
            let bytes = HEADER_BYTES + record::size(0, 0, record);
            if bytes > RECORD_BYTES_MAX {
                // Its real size isn't known, and no config would help.
                return Err(Cause::TooLarge(RECORD_BYTES_MAX).to_string());
            }
            if bytes > bytes_max {
                let remedy = self.set("max.message.bytes", bytes.next_power_of_two());
                return Err(format!(
                    "the record needs {bytes} bytes, the topic takes {bytes_max}; raise the \
                     limit: {remedy}"
                ));
            }
        }
        let ahead = record.timestamp.0.saturating_sub(now.0);
        let (side, name, limit) = match ahead > 0 {
            true => ("future", FUTURE, self.future_ms_max),
            false => ("past", PAST, self.past_ms_max),
        };
        let Some(limit) = limit.filter(|limit| ahead.saturating_abs() > *limit) else {
            return Ok(());
        };
        Err(format!(
            "the time {} is more than {limit} ms in the {side}, which the topic refuses (a time \
             without a zone is UTC); allow it: {}",
            utc(record.timestamp.0),
            self.set(name, i64::MAX)
        ))
    }

    /// A warning, for the first time that is older than the topic keeps records.
    pub(super) fn expiry(&mut self, time: Timestamp, now: Timestamp) -> Option<String> {
        let retention_ms = self.retention_ms.take_if(|ms| now.0.saturating_sub(time.0) > *ms)?;
        Some(format!(
            "the time {} is older than the topic's retention.ms of {retention_ms}, so such \
             records may be deleted within minutes; keep them: {}",
            utc(time.0),
            self.set("retention.ms", -1)
        ))
    }

    /// A warning, if the broker replaces the times of records.
    pub(super) fn replaced_times(&self) -> Option<String> {
        self.is_log_append_time.then(|| {
            let remedy = self.set("message.timestamp.type", "CreateTime");
            format!("the topic has LogAppendTime, which replaces --time-field; keep it: {remedy}")
        })
    }

    fn set(&self, name: &str, value: impl std::fmt::Display) -> String {
        format!("uringlog config set topic/{} {name}={value}", self.topic)
    }
}

fn value<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.name == name)?.value.as_deref()
}
