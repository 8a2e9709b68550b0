//! Settings that cross between the brokers of a cluster: changes at run time, and retention.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use uringlog::broker::files::retention_survey;
use uringlog::config::{
    ClusterChange, Inherited, Retention, RetentionSurvey, ServerConfig, TopicConfigs,
};
use uringlog::units::BrokerId;

use crate::cluster_settings::member;

const OWN: BrokerId = BrokerId(4);
const WEEK_MS: u64 = 604_800_000;
const STORE: &str = "listener.name.plaintext.ssl.truststore.location=/other.pem";

/// `cluster-retention.json` in version 1.
const SAMPLE: &str = r#"{"version":1,"crc":2690761693,"survey":{"answered":[1],
    "has_reference":true,"kept":{"log.retention.ms":"2592000000"},"unanswered":[2]}}"#;

fn map(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn with_defaults(text: &str) -> ServerConfig {
    member("").expect("valid").changed(&map(text), &map(""))
}

/// Whether a cluster without Apache brokers accepts a change of its defaults.
fn accepts(before: &str, after: &str) -> bool {
    let server = &with_defaults(before);
    let before = map(before);
    let after = &map(after);
    let written = after.keys().filter(|key| before.get(*key) != after.get(*key));
    let written = &Vec::from_iter(written.cloned());
    let directory = Path::new("/data");
    let change = ClusterChange { server, directory, is_for_all: true, after, written };
    change.check().and(change.check_alone(false)).is_ok()
}

fn values(text: &str) -> Retention {
    let given = map(text);
    Retention::of_broker(|name| given.get(name).map(String::as_str))
}

#[test]
fn defaults_follow_kafkas_rules_without_an_apache_broker() {
    let conflict = "log.local.retention.ms=9000 log.retention.ms=5000";
    for (before, after, is_accepted) in [
        ("", "num.io.threads=16", true),
        ("", "num.io.threads=17", false),
        ("num.io.threads=16", "num.io.threads=32", true),
        ("", "log.cleaner.threads=2", true),
        ("", "log.cleaner.threads=2 log.cleaner.dedupe.buffer.size=2000000", false),
        ("", "metric.reporters=a.B", false),
        ("", STORE, false),
        ("", "listener.name.plaintext.max.connections=9", true),
        ("", "log.cleanup.policy=compact,", false),
        ("log.local.retention.ms=9000", conflict, false),
        (&format!("{conflict} num.io.threads=99"), conflict, true),
    ] {
        assert_eq!(accepts(before, after), is_accepted, "{before} -> {after}");
    }
}

#[test]
fn stored_settings_take_effect_where_they_do_in_kafka() {
    let config = with_defaults("log.cleaner.backoff.ms=5 group.consumer.assignment.interval.ms=7");
    assert_eq!(config.cleaner.backoff_ms, 5);
    assert_eq!(config.coordinators.groups.consumer.assignment_interval_ms, 7);
    assert_eq!(config.changed(&map(""), &map("")).cleaner.backoff_ms, 15_000);
    let has_store = |all, own| {
        let config = config.changed(&map(all), &map(own));
        config.of_listener("PLAINTEXT").own("ssl.truststore.location").is_some()
    };
    assert_eq!((has_store(STORE, ""), has_store("", STORE)), (false, true));
}

#[test]
fn only_defaults_give_way_to_other_brokers() {
    let log = |theirs, own, is_paused| {
        let mut survey = RetentionSurvey::default();
        survey.add(BrokerId(1), &values(theirs), None);
        survey.add(BrokerId(2), &values(""), None);
        let inherited = Inherited { kept: survey.kept(), is_paused };
        TopicConfigs::new(&member(own).expect("valid").inheriting(&inherited)).resolve(&map(""))
    };
    for (theirs, own, is_paused, expected) in [
        ("", "", false, Some(WEEK_MS)),
        ("", "", true, None),
        ("log.retention.hours=1", "", false, Some(WEEK_MS)),
        ("log.retention.hours=336", "", false, Some(2 * WEEK_MS)),
        ("log.retention.minutes=-1", "", false, None),
        ("log.retention.ms=-1", "log.retention.hours=168", false, Some(WEEK_MS)),
        ("", "log.retention.hours=168", true, None),
        ("", "log.retention.hours=168\nlog.cleanup.policy=delete", true, Some(WEEK_MS)),
    ] {
        assert_eq!(log(theirs, own, is_paused).retention_ms, expected, "{theirs}, {own}");
    }
    let policy = log("log.cleanup.policy=compact", "", false).cleanup_policy;
    assert_eq!((policy.delete, policy.compact), (false, false));
}

#[test]
fn a_broker_that_never_answered_is_awaited_by_later_ones_too() {
    let mut first = RetentionSurvey::default();
    let mut later = RetentionSurvey::default();
    first.expect(BrokerId(1));
    later.add(BrokerId(3), &values(""), Some(&first));
    assert_eq!(later.awaited(OWN, |_| false), [BrokerId(1)]);
    assert_eq!(later.clone().kept_alone(OWN), Retention::unlimited());
    later.add(BrokerId(2), &values(""), None);
    assert_eq!(later.awaited(OWN, |_| true), [BrokerId(1)]);
    assert!(later.awaited(OWN, |_| false).is_empty());
    first.add(BrokerId(1), &values(""), None);
    later.add(BrokerId(3), &values(""), Some(&first));
    assert!(later.awaited(OWN, |_| true).is_empty());
}

#[test]
fn the_first_version_of_the_file_is_read_and_damage_keeps_everything() {
    let root = tempfile::tempdir().expect("a directory");
    let read = |text: &str| {
        fs::write(root.path().join("cluster-retention.json"), text).expect("written");
        retention_survey::read(root.path())
    };
    assert_eq!(read(SAMPLE).kept().changes(), ["log.retention.ms=2592000000"]);
    assert_eq!(read(SAMPLE).awaited(OWN, |_| true), [BrokerId(2)]);
    for text in ["", &SAMPLE.replace("2592", "1592"), &SAMPLE.replacen('1', "2", 1)] {
        assert_eq!(read(text).kept(), Retention::unlimited(), "{text}");
    }
    let mut damaged = read("");
    let mut other = read(SAMPLE);
    other.add(OWN, &damaged.kept(), Some(&damaged));
    damaged.add(BrokerId(3), &values(""), Some(&other));
    assert_eq!(damaged.kept().changes(), ["log.retention.ms=2592000000"]);
}
