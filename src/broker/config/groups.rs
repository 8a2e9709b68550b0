//! The configs of groups (KIP-848, KIP-932, KIP-1071): their checks and their descriptions.

use std::collections::BTreeMap;

use super::ServerConfig;
use super::describe::{ConfigSource, Described, Synonym, server_synonyms};
use super::value::{Kind, ValueError};
use crate::coordinator::group::settings::{
    Bounds, OWN_ASSIGNMENT_INTERVAL, OWN_HEARTBEAT_INTERVAL, OWN_SESSION_TIMEOUT,
};
use crate::coordinator::share::OffsetReset;

/// One config of groups.
struct GroupSetting {
    name: &'static str,
    kind: Kind,
    /// The broker's setting that gives the default and, by its name, the bounds.
    synonym: &'static str,
    default: &'static str,
    text: &'static str,
}

const fn setting(
    name: &'static str,
    kind: Kind,
    synonym: &'static str,
    default: &'static str,
    text: &'static str,
) -> GroupSetting {
    GroupSetting { name, kind, synonym, default, text }
}

const SHARE_RESET: &str = "share.auto.offset.reset";
const SHARE_SESSION_TIMEOUT: &str = "share.session.timeout.ms";
const SHARE_HEARTBEAT_INTERVAL: &str = "share.heartbeat.interval.ms";

const SESSION: Kind = Kind::Int(45_000, 60_000);
const HEARTBEAT: Kind = Kind::Int(5_000, 15_000);
const ASSIGNMENT: Kind = Kind::Int(0, 15_000);

const GROUP: &[GroupSetting] = &[
    setting(
        "consumer.assignment.interval.ms",
        ASSIGNMENT,
        "group.consumer.assignment.interval.ms",
        "1000",
        "Minimum interval between partition assignments.",
    ),
    setting(
        "consumer.heartbeat.interval.ms",
        HEARTBEAT,
        "group.consumer.heartbeat.interval.ms",
        "5000",
        "Heartbeat interval for the group's members.",
    ),
    setting(
        "consumer.session.timeout.ms",
        SESSION,
        "group.consumer.session.timeout.ms",
        "45000",
        "Time without a heartbeat after which a member is removed from the group.",
    ),
    setting(
        "share.assignment.interval.ms",
        ASSIGNMENT,
        "group.share.assignment.interval.ms",
        "1000",
        "Has no effect, because members get their assignments at once.",
    ),
    setting(
        SHARE_RESET,
        Kind::Text,
        SHARE_RESET,
        "latest",
        "Position at which the group begins to read a topic: `latest`, `earliest`, or an age \
         such as `by_duration:PT1H`.",
    ),
    setting(
        "share.delivery.count.limit",
        Kind::Int(2, i32::MAX),
        "group.share.delivery.count.limit",
        "5",
        "Number of deliveries after which a record that was not accepted is skipped.",
    ),
    setting(
        SHARE_HEARTBEAT_INTERVAL,
        Kind::INT_POSITIVE,
        "group.share.heartbeat.interval.ms",
        "5000",
        "Heartbeat interval for the members of a share group.",
    ),
    setting(
        "share.isolation.level",
        Kind::OneOf(&["read_committed", "read_uncommitted"]),
        "share.isolation.level",
        "read_uncommitted",
        "With `read_committed`, records of open and aborted transactions are not delivered.",
    ),
    setting(
        "share.partition.max.record.locks",
        Kind::Int(100, i32::MAX),
        "group.share.partition.max.record.locks",
        "2000",
        "Number of offsets that are delivered from a partition's oldest unfinished record on.",
    ),
    setting(
        "share.record.lock.duration.ms",
        Kind::Int(1000, i32::MAX),
        "group.share.record.lock.duration.ms",
        "30000",
        "Time after which an unacknowledged record is delivered again.",
    ),
    setting(
        "share.renew.acknowledge.enable",
        Kind::Boolean,
        "share.renew.acknowledge.enable",
        "true",
        "Allows a consumer to renew the lock on a record.",
    ),
    setting(
        SHARE_SESSION_TIMEOUT,
        Kind::INT_POSITIVE,
        "group.share.session.timeout.ms",
        "45000",
        "Time without a heartbeat after which a member is removed from a share group.",
    ),
    setting(
        "streams.assignment.interval.ms",
        ASSIGNMENT,
        "group.streams.assignment.interval.ms",
        "1000",
        "Ignored, because the broker does not support streams groups.",
    ),
    setting(
        "streams.heartbeat.interval.ms",
        HEARTBEAT,
        "group.streams.heartbeat.interval.ms",
        "5000",
        "Ignored, because the broker does not support streams groups.",
    ),
    setting(
        "streams.initial.rebalance.delay.ms",
        Kind::INT_NOT_NEGATIVE,
        "group.streams.initial.rebalance.delay.ms",
        "3000",
        "Ignored, because the broker does not support streams groups.",
    ),
    setting(
        "streams.num.standby.replicas",
        Kind::Int(0, 2),
        "group.streams.num.standby.replicas",
        "0",
        "Ignored, because the broker does not support streams groups.",
    ),
    setting(
        "streams.session.timeout.ms",
        SESSION,
        "group.streams.session.timeout.ms",
        "45000",
        "Ignored, because the broker does not support streams groups.",
    ),
];

/// The reason why a group's configs are refused. An INVALID_CONFIG response carries it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GroupConfigError {
    /// No config has this name.
    #[error("Unknown group config name: {0}")]
    Unknown(String),
    /// The value has another type.
    #[error("Invalid value {value} for configuration {name}: {why}")]
    Value {
        /// The config's name.
        name: &'static str,
        /// The value.
        value: String,
        /// The reason why the value is invalid.
        why: String,
    },
    /// The value of this config is below the broker's minimum.
    #[error("{0} must be greater than or equal to group.{bound}", bound = bound_name("min", .0))]
    TooSmall(&'static str),
    /// The value of this config is above the broker's maximum.
    #[error("{0} must be less than or equal to group.{bound}", bound = bound_name("max", .0))]
    TooLarge(&'static str),
    /// Members would time out between two heartbeats.
    #[error("share.session.timeout.ms must be greater than share.heartbeat.interval.ms")]
    SessionTooShort,
}

/// The name of the broker's setting that bounds a group's config, without the prefix `group.`. For
/// example, `consumer.session.timeout.ms` is bounded by `consumer.min.session.timeout.ms`.
fn bound_name(bound: &str, name: &str) -> String {
    match name.split_once('.') {
        Some((kind, rest)) => format!("{kind}.{bound}.{rest}"),
        None => name.to_owned(),
    }
}

/// Checks all configs that a group is to have. Values that are `stored` already pass, so that one
/// which was set under other rules does not block changes to the others.
///
/// # Errors
/// The first fault, in the order of the names.
pub fn validate_group(
    server: &ServerConfig,
    stored: &BTreeMap<String, String>,
    overrides: &BTreeMap<String, String>,
) -> Result<(), GroupConfigError> {
    let is_changed = |name: &str| stored.get(name) != overrides.get(name);
    for (name, value) in overrides.iter().filter(|(name, _)| is_changed(name)) {
        let setting = GROUP.iter().find(|setting| setting.name == name);
        let setting = setting.ok_or_else(|| GroupConfigError::Unknown(name.clone()))?;
        let text = check_type(setting, value).map_err(|error| GroupConfigError::Value {
            name: setting.name,
            value: value.clone(),
            why: error.to_string(),
        })?;
        if let Some((min, max)) = bounds(server, setting)
            && let Ok(number) = text.parse::<i32>()
        {
            let name = setting.name;
            if number < min {
                return Err(GroupConfigError::TooSmall(name));
            }
            if number > max {
                return Err(GroupConfigError::TooLarge(name));
            }
        }
    }

    let shares = &server.coordinators.shares;
    let group_value = |name: &str| overrides.get(name)?.trim().parse::<i32>().ok();
    let session = group_value(SHARE_SESSION_TIMEOUT).unwrap_or(shares.session_timeout_ms.default);
    let heartbeat =
        group_value(SHARE_HEARTBEAT_INTERVAL).unwrap_or(shares.heartbeat_interval_ms.default);
    let is_timing_changed =
        is_changed(SHARE_SESSION_TIMEOUT) || is_changed(SHARE_HEARTBEAT_INTERVAL);
    if is_timing_changed && session <= heartbeat {
        return Err(GroupConfigError::SessionTooShort);
    }
    Ok(())
}

/// The reason why a value doesn't have the type of its config.
#[derive(Debug, thiserror::Error)]
enum TypeError {
    #[error("Write earliest, latest, or an ISO 8601 duration as in by_duration:PT1H")]
    InvalidOffsetReset,
    #[error(transparent)]
    Value(#[from] ValueError),
}

/// Checks a value apart from the bounds that the broker sets, and returns its canonical spelling.
fn check_type(setting: &GroupSetting, value: &str) -> Result<String, TypeError> {
    if setting.name == SHARE_RESET && OffsetReset::parse(value.trim()).is_none() {
        return Err(TypeError::InvalidOffsetReset);
    }
    let kind = match setting.kind {
        // Such a range is checked through `bounds`, because it has messages of its own.
        Kind::Int(_, max) if max < i32::MAX => Kind::INT,
        other => other,
    };
    Ok(kind.check(value)?)
}

/// The range of a number. For consumer groups and share groups, the server's settings give it.
fn bounds(server: &ServerConfig, setting: &GroupSetting) -> Option<Bounds> {
    let shares = server.coordinators.shares.overridable();
    if let Some((_, number)) = shares.iter().find(|(name, _)| *name == setting.name) {
        return Some(number.bounds);
    }
    let consumer = &server.coordinators.groups.consumer;
    match (setting.name, setting.kind) {
        (OWN_SESSION_TIMEOUT, _) => Some(consumer.session_timeout_bounds),
        (OWN_HEARTBEAT_INTERVAL, _) => Some(consumer.heartbeat_interval_bounds),
        (OWN_ASSIGNMENT_INTERVAL, _) => Some(consumer.assignment_interval_bounds),
        (_, Kind::Int(min, max)) => Some((min, max)),
        _ => None,
    }
}

/// Parses the value of a group's numeric config. The caller has to compare the number with the
/// broker's current bounds.
pub fn group_number(name: &str, value: &str) -> Option<i32> {
    match GROUP.iter().find(|setting| setting.name == name)?.kind {
        Kind::Int(..) => value.parse().ok(),
        _ => None,
    }
}

/// All configs of a group with these overrides.
pub fn describe_group(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
) -> Vec<Described> {
    let describe = |setting: &GroupSetting| {
        let mut synonyms = Vec::new();
        if let Some(value) = overrides.get(setting.name) {
            let name = setting.name;
            let source = ConfigSource::Group;
            synonyms.push(Synonym { name, value: Some(value.clone()), source });
        }
        let broker_values = server_synonyms(server, &[setting.synonym]);
        if broker_values.is_empty() {
            let name = setting.synonym;
            let source = ConfigSource::Default;
            synonyms.push(Synonym { name, value: Some(setting.default.to_owned()), source });
        }
        synonyms.extend(broker_values);
        Described {
            name: setting.name,
            value: synonyms[0].value.clone(),
            source: synonyms[0].source,
            synonyms,
            type_code: setting.kind.type_code(),
            is_read_only: false,
            documentation: setting.text,
        }
    };
    GROUP.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    fn overrides(name: &str, value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn defaults_are_valid_and_bounds_are_named() {
        for setting in GROUP {
            let set = overrides(setting.name, setting.default);
            assert_eq!(validate_group(&ServerConfig::defaults(), &BTreeMap::new(), &set), Ok(()));
        }
        let server = ServerConfig::defaults();
        let refused =
            |name, value| validate_group(&server, &BTreeMap::new(), &overrides(name, value)).err();
        let message = |name, value| refused(name, value).map(|error| error.to_string());
        assert_eq!(
            message("consumer.session.timeout.ms", "5").as_deref(),
            Some(
                "consumer.session.timeout.ms must be greater than or equal to \
                 group.consumer.min.session.timeout.ms"
            )
        );
        assert!(message("consumer.heartbeat.interval.ms", "15001").is_some());
        assert_eq!(refused("foo", "1"), Some(GroupConfigError::Unknown("foo".to_owned())));
        assert!(message("consumer.session.timeout.ms", "x").is_some());
        assert_eq!(
            message("consumer.assignment.interval.ms", "15001").as_deref(),
            Some(
                "consumer.assignment.interval.ms must be less than or equal to \
                 group.consumer.max.assignment.interval.ms"
            )
        );
    }

    #[test]
    fn share_configs_are_checked_unless_they_are_stored_already() {
        let set = vec!["group.share.min.session.timeout.ms=1000".to_owned()];
        let server = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        for (name, valid, invalid, message) in [
            ("share.partition.max.record.locks", "4000", "4001", "group.share.max.partition"),
            ("share.record.lock.duration.ms", "15000", "14999", "group.share.min.record"),
            ("share.delivery.count.limit", "2", "1", "Value must be at least 2"),
            (SHARE_SESSION_TIMEOUT, "5001", "5000", "greater than share.heartbeat"),
            (SHARE_RESET, " by_duration:PT1H", "none", "Write earliest"),
        ] {
            let valid = overrides(name, valid);
            let invalid = overrides(name, invalid);
            assert_eq!(validate_group(&server, &invalid, &valid), Ok(()));
            assert_eq!(validate_group(&server, &invalid, &invalid), Ok(()));
            let refusal = validate_group(&server, &valid, &invalid).expect_err(name).to_string();
            assert!(refusal.contains(message), "{refusal}");
        }
    }

    #[test]
    fn a_groups_own_value_comes_first() {
        let server = ServerConfig::defaults();
        let list = describe_group(&server, &overrides("consumer.session.timeout.ms", "50000"));
        let timeout = list.iter().find(|entry| entry.name == "consumer.session.timeout.ms");
        let timeout = timeout.expect("described");
        assert_eq!((timeout.value.as_deref(), timeout.source.code()), (Some("50000"), 8));
        let synonyms: Vec<_> =
            timeout.synonyms.iter().map(|synonym| (synonym.name, synonym.source.code())).collect();
        let expected =
            [("consumer.session.timeout.ms", 8), ("group.consumer.session.timeout.ms", 5)];
        assert_eq!(synonyms, expected);
    }

    #[test]
    fn what_is_set_for_all_groups_is_told_of_each() {
        let set = vec!["group.consumer.session.timeout.ms=55000".to_owned()];
        let server = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        let list = describe_group(&server, &BTreeMap::new());
        let timeout = list.iter().find(|entry| entry.name == "consumer.session.timeout.ms");
        let timeout = timeout.expect("described");
        assert_eq!((timeout.value.as_deref(), timeout.source.code()), (Some("55000"), 4));
    }

    #[test]
    fn the_servers_bounds_are_those_of_a_group() {
        let set = [
            "group.consumer.min.session.timeout.ms=6000",
            "group.consumer.max.session.timeout.ms=50000",
        ];
        let set = set.map(str::to_owned).to_vec();
        let server = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        let name = "consumer.session.timeout.ms";
        let outcome = |value| validate_group(&server, &BTreeMap::new(), &overrides(name, value));
        assert_eq!((outcome("6000"), outcome("50000")), (Ok(()), Ok(())));
        assert_eq!(outcome("5999"), Err(GroupConfigError::TooSmall(name)));
        assert_eq!(outcome("50001"), Err(GroupConfigError::TooLarge(name)));
    }

    #[test]
    fn bounds_that_contradict_each_other_or_a_value_are_refused() {
        for (name, set) in [
            ("session.timeout.ms", "group.consumer.session.timeout.ms=44999"),
            ("max.session.timeout.ms", "group.consumer.session.timeout.ms=60001"),
            ("max.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms=4999"),
            ("heartbeat.interval.ms", "group.consumer.min.heartbeat.interval.ms=5001"),
            ("max.assignment.interval.ms", "group.consumer.max.assignment.interval.ms=999"),
        ] {
            let sources = Sources { set: vec![set.to_owned()], ..Sources::default() };
            let text = ServerConfig::load(&sources).expect_err("refused").to_string();
            let expected = format!("group.consumer.{name} must be greater than or equal to");
            assert!(text.contains(&expected), "{set}: {text}");
        }
        let set = ["min.session.timeout.ms=1", "session.timeout.ms=5000"];
        let set = set.map(|setting| format!("group.consumer.{setting}")).to_vec();
        let sources = Sources { set, ..Sources::default() };
        let text = ServerConfig::load(&sources).expect_err("refused").to_string();
        assert!(text.contains("must be less than group.consumer.session.timeout.ms"), "{text}");
    }
}
