//! The retention that `produce` and the REST port compare the timestamps of a load with.

use super::{Described, RetentionSurvey, ServerConfig};
use crate::format::names::TopicName;
use crate::log::{LogConfig, TimestampType};

/// The age in milliseconds beyond which a topic does not keep new records. `None` means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoadRetention(pub Option<u64>);

impl LoadRetention {
    /// The topic config that tells this age to a user who may write to the topic. DescribeConfigs
    /// shows it only when a request names it.
    pub const NAME: &str = "uringlog.load.retention.ms";

    /// Kafka's default of `retention.ms`, which is seven days.
    pub const DEFAULT_MS: u64 = 604_800_000;

    /// The age for a topic whose logs have this config.
    pub fn of(server: &ServerConfig, topic: &TopicName, config: &LogConfig) -> LoadRetention {
        let goes_by_record_time =
            config.cleanup_policy.delete && config.timestamp_type == TimestampType::CreateTime;
        if !goes_by_record_time {
            return LoadRetention(None);
        }
        // Under a hold, a short retention means "delete once consumed", and loses nothing.
        let is_held = !server.holds.groups_of(topic).is_empty();
        let least_ms = if is_held { Self::DEFAULT_MS } else { 0 };
        LoadRetention(config.retention_ms.map(|ms| ms.max(least_ms)))
    }

    /// Parses the value of [`Self::NAME`] or of `retention.ms`.
    pub fn parse(text: &str) -> Option<LoadRetention> {
        let ms: i64 = text.parse().ok()?;
        Some(LoadRetention(u64::try_from(ms).ok()))
    }

    /// The entry of a DescribeConfigs response.
    pub fn describe(self) -> Described {
        Described {
            name: Self::NAME,
            value: Some(self.0.map_or_else(|| "-1".to_owned(), |ms| ms.to_string())),
            documentation: "The age beyond which the topic does not keep new records.",
            ..RetentionSurvey::describe(None)
        }
    }
}
