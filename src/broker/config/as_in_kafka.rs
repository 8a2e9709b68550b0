//! Decides which settings the manual only names, because they are the same as in Kafka.
//!
//! No program can compare meanings, so `as_in_kafka.txt` names the settings whose meaning is
//! Kafka's. The defaults and ranges in that file come from Kafka's own classes. A setting keeps its
//! row in the manual unless the file names it and both agree with ours.

use super::table::{self, Setting, TopicSetting};
use super::value::Kind;

const DEFINITIONS: &str = include_str!("as_in_kafka.txt");

/// How a setting with Kafka's meaning and default relates to Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Likeness {
    /// The valid values are the same too.
    Same,
    /// Kafka defines no range for the number, and we require at least 0 or 1.
    SameWithMinimum,
}

/// Returns `None` if the setting of the server differs from Kafka's, or is not known to be equal.
pub(super) fn compare_setting(setting: &Setting) -> Option<Likeness> {
    compare(definition("server", setting.name)?, setting.default, setting.kind)
}

/// Returns `None` if the topic config differs from Kafka's, or is not known to be equal.
pub(super) fn compare_topic_config(setting: &TopicSetting) -> Option<Likeness> {
    let inherited = inherited_default(setting);
    let default = inherited.as_deref().or(setting.default);
    compare(definition("topic", setting.name)?, default, setting.kind)
}

/// Kafka's default and valid values, as Java prints them.
#[derive(Clone, Copy)]
struct Definition {
    default: &'static str,
    values: &'static str,
}

fn definition(scope: &str, name: &str) -> Option<Definition> {
    let prefix = format!("{scope}|{name}|");
    let rest = DEFINITIONS.lines().find_map(|line| line.strip_prefix(&prefix))?;
    let (default, values) = rest.split_once('|')?;
    Some(Definition { default, values })
}

/// The default that a topic config gets from the server's defaults, in the topic config's unit.
fn inherited_default(setting: &TopicSetting) -> Option<String> {
    setting.synonyms.iter().find_map(|synonym| {
        let default = table::server(synonym.name)?.default?;
        Some(match default.parse::<i64>() {
            Ok(number) => number.saturating_mul(synonym.factor).to_string(),
            Err(_) => default.to_owned(),
        })
    })
}

fn compare(kafka: Definition, default: Option<&str>, kind: Kind) -> Option<Likeness> {
    if default.unwrap_or("null") != kafka.default {
        return None;
    }
    if has_values(kind, kafka.values) {
        return Some(Likeness::Same);
    }
    let has_only_minimum = matches!(kind, Kind::Int(0 | 1, i32::MAX) | Kind::Long(0 | 1, i64::MAX));
    (kafka.values.is_empty() && has_only_minimum).then_some(Likeness::SameWithMinimum)
}

/// Whether `values`, in the notation of Kafka's validators, describes the values of `kind`.
fn has_values(kind: Kind, values: &str) -> bool {
    match kind {
        Kind::Int(i32::MIN, i32::MAX) | Kind::Long(i64::MIN, i64::MAX) => values.is_empty(),
        Kind::Int(min, i32::MAX) => values == format!("[{min},...]"),
        Kind::Long(min, i64::MAX) => values == format!("[{min},...]"),
        Kind::Int(min, max) => values == format!("[{min},...,{max}]"),
        Kind::Long(min, max) => values == format!("[{min},...,{max}]"),
        Kind::Double(min, max) => values == format!("[{min},...,{max}]"),
        Kind::GzipLevel => values == "[1,...,9] or -1",
        Kind::OneOf(words) | Kind::AnyOf(words) => {
            let listed: Vec<_> = values.trim_matches(['[', ']']).split(", ").collect();
            listed.len() == words.len() && words.iter().all(|word| listed.contains(word))
        }
        Kind::Boolean | Kind::List | Kind::Text | Kind::Password | Kind::Address => {
            values.is_empty()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cluster_settings::CLUSTER;
    use super::*;

    #[test]
    fn every_named_setting_has_the_default_and_range_of_kafka() {
        for line in DEFINITIONS.lines().filter(|line| !line.starts_with('#')) {
            let fields: Vec<_> = line.split('|').collect();
            let likeness = if fields[0] == "topic" {
                table::topic_setting(fields[1]).and_then(compare_topic_config)
            } else {
                let mut settings = table::server_settings().chain(CLUSTER);
                settings.find(|setting| setting.name == fields[1]).and_then(compare_setting)
            };
            assert!(likeness.is_some(), "{line}");
        }
    }

    #[test]
    fn another_default_or_range_is_a_difference() {
        let bounded = Definition { default: "5", values: "[1,...]" };
        assert_eq!(compare(bounded, Some("5"), Kind::INT_POSITIVE), Some(Likeness::Same));
        assert_eq!(compare(bounded, Some("6"), Kind::INT_POSITIVE), None);
        assert_eq!(compare(bounded, None, Kind::INT_POSITIVE), None);
        assert_eq!(compare(bounded, Some("5"), Kind::INT_NOT_NEGATIVE), None);
        assert_eq!(compare(bounded, Some("5"), Kind::Int(1, 10)), None);

        let unbounded = Definition { default: "5", values: "" };
        let likeness = compare(unbounded, Some("5"), Kind::INT_POSITIVE);
        assert_eq!(likeness, Some(Likeness::SameWithMinimum));
        assert_eq!(compare(unbounded, Some("5"), Kind::Int(2, i32::MAX)), None);
    }
}
