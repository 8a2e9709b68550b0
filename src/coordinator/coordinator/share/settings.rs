//! The settings of share groups.

use std::collections::BTreeMap;

use super::OffsetReset;
use crate::coordinator::group::settings::Bounds;

/// The heartbeats in one session timeout, for a group whose heartbeat interval is not shorter than
/// that timeout.
const HEARTBEATS_PER_SESSION: i32 = 3;

/// The broker's settings for share groups and the share coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareSettings {
    /// `group.share.max.size`.
    pub members_max: usize,
    /// `group.share.max.share.sessions`.
    pub sessions_max: usize,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout_ms: u64,
    /// `share.coordinator.snapshot.update.records.per.snapshot`. With 0, each write is a snapshot.
    pub updates_per_snapshot: u32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: i64,
    /// `group.share.record.lock.duration.ms`.
    pub lock_duration_ms: Overridable,
    /// `group.share.delivery.count.limit`.
    pub delivery_count_max: Overridable,
    /// `group.share.partition.max.record.locks`.
    pub locks_max: Overridable,
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: Overridable,
    /// `group.share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Overridable,
}

/// A number that each group may set for itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Overridable {
    /// The value of a group that sets none.
    pub default: i32,
    /// The least and the greatest value that a group may set.
    pub bounds: Bounds,
}

impl Overridable {
    /// Returns a group's stored value within the bounds, or the default if it is not a number.
    fn resolve(self, stored: &str) -> i32 {
        let (least, most) = self.bounds;
        match stored.parse::<i32>() {
            Ok(value) => value.min(most).max(least),
            Err(_) => self.default,
        }
    }
}

/// The settings that apply to one group: its own within the broker's bounds, or else the broker's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareGroupConfig {
    /// `share.record.lock.duration.ms`.
    pub lock_duration_ms: i32,
    /// `share.delivery.count.limit`.
    pub delivery_count_max: i16,
    /// `share.partition.max.record.locks`: the span from the start offset that is handed out.
    pub locks_max: u32,
    /// `share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `share.auto.offset.reset`.
    pub reset: OffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether the group names a dead-letter topic, which this broker cannot write.
    pub has_dead_letters: bool,
}

impl ShareSettings {
    /// The numbers that groups may override, by the names of the groups' configs.
    pub fn overridable(&self) -> [(&'static str, Overridable); 5] {
        [
            ("share.record.lock.duration.ms", self.lock_duration_ms),
            ("share.delivery.count.limit", self.delivery_count_max),
            ("share.partition.max.record.locks", self.locks_max),
            ("share.session.timeout.ms", self.session_timeout_ms),
            ("share.heartbeat.interval.ms", self.heartbeat_interval_ms),
        ]
    }

    /// Returns the settings of a group with these stored configs. The configs may have been stored
    /// under other rules, so a number is clamped to its bounds, and an invalid value counts as
    /// unset.
    pub fn of_group(&self, stored: &BTreeMap<String, String>) -> ShareGroupConfig {
        let text = |name: &str| stored.get(name).map_or("", |value| value.trim());
        let numbers = self.overridable().map(|(name, setting)| setting.resolve(text(name)));
        let [lock_duration_ms, deliveries, locks, session_timeout_ms, mut heartbeat_interval_ms] =
            numbers;
        if session_timeout_ms <= heartbeat_interval_ms {
            heartbeat_interval_ms = (session_timeout_ms / HEARTBEATS_PER_SESSION).max(1);
        }
        let reset = OffsetReset::parse(&text("share.auto.offset.reset").to_ascii_lowercase());
        ShareGroupConfig {
            lock_duration_ms,
            delivery_count_max: i16::try_from(deliveries).unwrap_or(i16::MAX),
            locks_max: locks.unsigned_abs(),
            session_timeout_ms,
            heartbeat_interval_ms,
            reset: reset.unwrap_or(OffsetReset::Latest),
            is_committed: text("share.isolation.level") == "read_committed",
            may_renew: !text("share.renew.acknowledge.enable").eq_ignore_ascii_case("false"),
            has_dead_letters: !text("errors.deadletterqueue.topic.name").is_empty(),
        }
    }
}

impl Default for ShareSettings {
    fn default() -> ShareSettings {
        ShareSettings {
            members_max: 200,
            sessions_max: 2000,
            write_timeout_ms: 5000,
            updates_per_snapshot: 500,
            prune_interval_ms: 300_000,
            lock_duration_ms: Overridable { default: 30_000, bounds: (15_000, 60_000) },
            delivery_count_max: Overridable { default: 5, bounds: (2, 10) },
            locks_max: Overridable { default: 2000, bounds: (100, 4000) },
            session_timeout_ms: Overridable { default: 45_000, bounds: (45_000, 60_000) },
            heartbeat_interval_ms: Overridable { default: 5000, bounds: (5000, 15_000) },
        }
    }
}

impl Default for ShareGroupConfig {
    fn default() -> ShareGroupConfig {
        ShareSettings::default().of_group(&BTreeMap::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, value: &str) -> ShareGroupConfig {
        ShareSettings::default().of_group(&BTreeMap::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn stored_values_count_as_the_nearest_valid_ones() {
        assert_eq!(with("share.partition.max.record.locks", "10000").locks_max, 4000);
        assert_eq!(with("share.delivery.count.limit", "-1").delivery_count_max, 2);
        assert_eq!(with("share.record.lock.duration.ms", " +20000 ").lock_duration_ms, 20_000);
        assert_eq!(with("share.auto.offset.reset", "EARLIEST").reset, OffsetReset::Earliest);
        assert_eq!(with("share.auto.offset.reset", "soon"), ShareGroupConfig::default());
        assert_eq!(with("share.session.timeout.ms", "long"), ShareGroupConfig::default());
        assert!(with("share.isolation.level", "read_committed ").is_committed);
        assert!(!with("share.renew.acknowledge.enable", "False").may_renew);
        assert!(with("errors.deadletterqueue.topic.name", "failed").has_dead_letters);
    }
}
