//! The settings of share groups and the share coordinator.
//!
//! Faults in these settings are warnings. Releases without share groups accept any value for them,
//! and a server that starts with such a release has to start after an upgrade.

use super::server_settings::setting;
use super::table::{ONE, SEGMENT_BYTES, Setting};
use super::value::Kind;
use super::{ServerConfig, Values};
use crate::coordinator::share::{Overridable, ShareSettings};
use crate::units::usize_of;

const MEMBERS: &str = "group.share.max.size";
const SESSIONS: &str = "group.share.max.share.sessions";
const SESSION_TIMEOUT: &str = "group.share.session.timeout.ms";
const HEARTBEAT_INTERVAL: &str = "group.share.heartbeat.interval.ms";

/// The settings, in the order of the documentation.
pub const SHARES: &[Setting] = &[
    setting(
        "group.share.record.lock.duration.ms",
        Kind::Int(1_000, 3_600_000),
        Some("30000"),
        "Time after which an unacknowledged record is delivered again.",
    ),
    setting(
        "group.share.min.record.lock.duration.ms",
        Kind::Int(1_000, 30_000),
        Some("15000"),
        "Minimum for a group's `share.record.lock.duration.ms`.",
    ),
    setting(
        "group.share.max.record.lock.duration.ms",
        Kind::Int(30_000, 3_600_000),
        Some("60000"),
        "Maximum for a group's `share.record.lock.duration.ms`.",
    ),
    setting(
        "group.share.delivery.count.limit",
        Kind::Int(2, 10),
        Some("5"),
        "Number of deliveries after which a record that was not accepted is skipped.",
    ),
    setting(
        "group.share.min.delivery.count.limit",
        Kind::Int(2, 5),
        Some("2"),
        "Minimum for a group's `share.delivery.count.limit`.",
    ),
    setting(
        "group.share.max.delivery.count.limit",
        Kind::Int(5, 25),
        Some("10"),
        "Maximum for a group's `share.delivery.count.limit`.",
    ),
    setting(
        "group.share.partition.max.record.locks",
        Kind::Int(100, 10_000),
        Some("2000"),
        "Number of offsets that are delivered from a partition's oldest unfinished record on.",
    ),
    setting(
        "group.share.min.partition.max.record.locks",
        Kind::Int(100, 2_000),
        Some("100"),
        "Minimum for a group's `share.partition.max.record.locks`.",
    ),
    setting(
        "group.share.max.partition.max.record.locks",
        Kind::Int(2_000, 10_000),
        Some("4000"),
        "Maximum for a group's `share.partition.max.record.locks`.",
    ),
    setting(
        SESSION_TIMEOUT,
        Kind::INT_POSITIVE,
        Some("45000"),
        "Time without a heartbeat after which a member is removed from a share group.",
    ),
    setting(
        "group.share.min.session.timeout.ms",
        Kind::INT_POSITIVE,
        Some("45000"),
        "Minimum for a group's `share.session.timeout.ms`.",
    ),
    setting(
        "group.share.max.session.timeout.ms",
        Kind::INT_POSITIVE,
        Some("60000"),
        "Maximum for a group's `share.session.timeout.ms`.",
    ),
    setting(
        HEARTBEAT_INTERVAL,
        Kind::INT_POSITIVE,
        Some("5000"),
        "Heartbeat interval for the members of a share group.",
    ),
    setting(
        "group.share.min.heartbeat.interval.ms",
        Kind::INT_POSITIVE,
        Some("5000"),
        "Minimum for a group's `share.heartbeat.interval.ms`.",
    ),
    setting(
        "group.share.max.heartbeat.interval.ms",
        Kind::INT_POSITIVE,
        Some("15000"),
        "Maximum for a group's `share.heartbeat.interval.ms`.",
    ),
    setting(
        MEMBERS,
        Kind::Int(1, 1_000),
        Some("200"),
        "Maximum number of members in a share group.",
    ),
    setting(
        SESSIONS,
        Kind::INT_POSITIVE,
        Some("2000"),
        "Maximum number of share consumers that fetch from this server.",
    ),
    setting(
        "share.coordinator.write.timeout.ms",
        Kind::INT_POSITIVE,
        Some("5000"),
        "Timeout for a write to `__share_group_state`.",
    ),
    setting(
        "share.coordinator.snapshot.update.records.per.snapshot",
        Kind::Int(0, 500),
        Some("500"),
        "Number of updates between two snapshots of a group's state in a partition.",
    ),
    setting(
        "share.coordinator.state.topic.prune.interval.ms",
        Kind::INT_POSITIVE,
        Some("300000"),
        "Interval between deletions of obsolete records from `__share_group_state`.",
    ),
    setting(
        "share.coordinator.state.topic.num.partitions",
        Kind::Int(1, 10_000),
        Some("50"),
        "Number of partitions in `__share_group_state`. Do not change it once the topic exists.",
    ),
    setting(
        "share.coordinator.state.topic.segment.bytes",
        SEGMENT_BYTES,
        Some("104857600"),
        "Segment size of `__share_group_state`.",
    ),
    setting(
        "share.coordinator.state.topic.replication.factor",
        ONE,
        Some("1"),
        "Replication factor of `__share_group_state`.",
    ),
    setting(
        "share.coordinator.state.topic.min.isr",
        ONE,
        Some("1"),
        "Minimum number of in-sync replicas for `__share_group_state`.",
    ),
];

/// Whether a fault in the setting of this name is only a warning.
pub(super) fn is_lenient(name: &str) -> bool {
    name.starts_with("group.share.") || name.starts_with("share.")
}

pub(super) fn read(values: &Values<'_>) -> ShareSettings {
    let overridable = |name: &str| {
        let number = |bound: &str| values.int(&format!("group.share.{bound}{name}"));
        Overridable { default: number(""), bounds: (number("min."), number("max.")) }
    };
    ShareSettings {
        members_max: usize_of(values.count(MEMBERS).into()),
        sessions_max: usize_of(values.count(SESSIONS).into()),
        write_timeout_ms: values.count("share.coordinator.write.timeout.ms").into(),
        updates_per_snapshot: values
            .count("share.coordinator.snapshot.update.records.per.snapshot"),
        prune_interval_ms: values.number("share.coordinator.state.topic.prune.interval.ms"),
        lock_duration_ms: overridable("record.lock.duration.ms"),
        delivery_count_max: overridable("delivery.count.limit"),
        locks_max: overridable("partition.max.record.locks"),
        session_timeout_ms: overridable("session.timeout.ms"),
        heartbeat_interval_ms: overridable("heartbeat.interval.ms"),
    }
}

/// A warning for each pair of settings with which Apache Kafka would not start.
pub(super) fn contradictions(config: &ServerConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut check = |greater: &str, relation: Relation, lower: &str, effect: &str| {
        warnings.extend(relation_warning(config, greater, relation, lower, effect));
    };

    for (group_config, Overridable { default, .. }) in config.coordinators.shares.overridable() {
        let name = group_config.replacen("share.", "group.share.", 1);
        let min_name = group_config.replacen("share.", "group.share.min.", 1);
        let max_name = group_config.replacen("share.", "group.share.max.", 1);
        let effect = format!("groups without a value of their own use {default}");
        check(&name, Relation::AtLeast, &min_name, &effect);
        check(&max_name, Relation::AtLeast, &name, &effect);
    }
    let effect = "members are given a shorter interval";
    check(SESSION_TIMEOUT, Relation::GreaterThan, HEARTBEAT_INTERVAL, effect);
    check(SESSIONS, Relation::AtLeast, MEMBERS, "some members of a full group cannot fetch");
    warnings
}

/// The relation that Kafka requires between the values of two settings.
#[derive(Clone, Copy)]
enum Relation {
    AtLeast,
    GreaterThan,
}

/// The warning if the settings `greater` and `lower` are not in this relation. `effect` describes
/// what this server does instead of refusing to start.
fn relation_warning(
    config: &ServerConfig,
    greater: &str,
    relation: Relation,
    lower: &str,
    effect: &str,
) -> Option<String> {
    let values = Values(&config.given);
    let low = values.number(lower);
    let high = values.number(greater);
    let words = match relation {
        Relation::AtLeast if high < low => "at least",
        Relation::GreaterThan if high <= low => "greater than",
        _ => return None,
    };
    let origin = &values.given(lower).or(values.given(greater))?.origin;
    Some(format!("{origin}: {greater} ({high}) should be {words} {lower} ({low}); {effect}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::Sources;

    /// Checks that the server starts with this one warning, and returns its settings.
    fn check(set: &str, warning: &str) -> ShareSettings {
        let set = set.split(' ').map(str::to_owned).collect();
        let review = ServerConfig::review(&Sources { set, ..Sources::default() });
        let (config, notes) = review.accepted().expect("the server starts");
        assert!(matches!(&notes.warnings[..], [one] if one.contains(warning)), "{notes:?}");
        config.coordinators.shares
    }

    #[test]
    fn a_faulty_setting_leaves_the_default_in_force() {
        for (set, warning) in [
            ("group.share.delivery.count.limit=11", "no more than 10"),
            ("group.share.max.size=", "invalid value"),
            ("group.share.max.sise=5", "did you mean group.share.max.size?"),
            ("share.coordinator.state.topic.replication.factor=3", "no replication"),
            ("share.auto.offset.reset=earliest", "a group's config"),
            ("group.share.enable=false", "share.version"),
        ] {
            assert_eq!(check(set, warning), ShareSettings::default(), "{set}");
        }
    }

    #[test]
    fn contradicting_settings_are_obeyed_as_far_as_they_can_be() {
        let group = |set, warning| check(set, warning).of_group(&BTreeMap::new());
        let locks = "group.share.partition.max.record.locks=10000";
        assert_eq!(group(locks, "(4000) should be at least").locks_max, 10_000);
        let short = "group.share.session.timeout.ms=3000 group.share.min.session.timeout.ms=1";
        assert_eq!(group(short, "should be greater than").heartbeat_interval_ms, 1000);
        assert_eq!(check("group.share.max.share.sessions=2", MEMBERS).sessions_max, 2);
        assert_eq!(check("group.share.max.size=1 group.share.max.size=2", "is 2").members_max, 2);
    }
}
