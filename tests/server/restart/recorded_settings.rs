//! Starts that lack settings of the start before. `tests/commands/backup/settings.rs` has the
//! effect on records and backups.

use std::fs;

use serde_json::Value;

use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

const FILE: &str = "uringlog-settings.json";

/// Each of these keeps more than its default.
const KEEPING: [&str; 11] = [
    "log.cleaner.delete.retention.ms=999999999",
    "log.cleaner.enable=false",
    "log.cleaner.min.cleanable.ratio=0.9",
    "log.cleaner.min.compaction.lag.ms=5000",
    "log.cleanup.policy=",
    "log.retention.ms=2592000000",
    "offsets.retention.minutes=500000",
    "producer.id.expiration.ms=999999999",
    "transactional.id.expiration.ms=999999999",
    "uringlog.metadata.loss.pause.ms=999999999",
    "uringlog.remote.delete.delay.ms=999999999",
];

fn with(launch: &Launch, settings: &[&str]) -> Launch {
    settings.iter().fold(launch.clone(), |launch, setting| launch.set(setting))
}

fn warnings(broker: &Broker) -> String {
    let response = broker.get("/status");
    let (_, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let status: Value = serde_json::from_str(body).expect("JSON");
    let warnings = status["warnings"].as_array().into_iter().flatten();
    warnings.filter_map(Value::as_str).collect()
}

/// Starts a server, and kills it. Returns the kept values, which its status and its log name alike.
fn kept(launch: &Launch) -> String {
    let broker = launch.start();
    let shown = warnings(&broker);
    let Some((_, values)) = shown.split_once("these values apply: ") else {
        return String::new();
    };
    let values = values.trim_end_matches('.');
    wait::until("the warning", || broker.output().contains(values));
    values.to_owned()
}

#[test]
fn every_setting_that_kept_something_stays_until_it_is_given() {
    let plain = Launch::new("auto");
    assert_eq!(kept(&with(&plain, &KEEPING)), "");
    for _ in 0..2 {
        assert_eq!(kept(&plain), KEEPING.join(", "));
    }
    let explicit = plain.clone().wrapped(["env", "URINGLOG_LOG_RETENTION_HOURS=1"]);
    let explicit = with(&explicit, &["log.cleanup.policy=delete", "log.cleaner.threads=1"]);
    let is_given = |setting: &&str| {
        ["log.retention.", "log.cleanup.", "log.cleaner.enable"]
            .iter()
            .any(|name| setting.starts_with(name))
    };
    let rest = Vec::from_iter(KEEPING.into_iter().filter(|setting| !is_given(setting)));
    assert_eq!(kept(&explicit), rest.join(", "));
    assert_eq!(kept(&plain), rest.join(", "));
}

#[test]
fn a_maximum_lag_lowers_the_kept_minimum_only_to_itself() {
    let plain = Launch::new("auto");
    drop(with(&plain, &["log.cleaner.min.compaction.lag.ms=5000"]).start());
    let bounded = with(&plain, &["log.cleaner.max.compaction.lag.ms=3000"]);
    assert_eq!(kept(&bounded), "log.cleaner.min.compaction.lag.ms=3000");
}

#[test]
fn a_record_that_is_unconfirmed_or_damaged_still_keeps_records() {
    let plain = Launch::new("auto");
    drop(with(&plain, &["log.retention.hours=720", "log.cleanup.policy=compact"]).start());
    fs::remove_file(plain.place().join("uringlog-settings.journal.tmp")).expect("it is ours");
    for _ in 0..2 {
        assert_eq!(kept(&plain), "log.cleanup.policy=, log.retention.ms=2592000000");
    }
    fs::write(plain.place().join(FILE), "{").expect("it is ours");
    let allowed = plain.with(&["--allow-less-security"]);
    assert_eq!(kept(&allowed), "log.retention.ms=-1, offsets.retention.minutes=2147483647");
}

#[test]
fn a_variable_allows_less_security() {
    let plain = Launch::new("auto");
    drop(plain.clone().wrapped(["env", "URINGLOG_HTTP_TOKEN=secret"]).start());
    let refusal = plain.refusal();
    assert!(refusal.contains("the HTTP port had a token"), "{refusal}");
    let advised = refusal.split_whitespace().find(|word| word.starts_with("URINGLOG_"));
    let allowed = plain.clone().wrapped(["env", advised.expect("it names the variable")]);
    assert_eq!(warnings(&allowed.start()), "");
    drop(plain.start());
}

#[test]
fn every_start_after_a_damaged_record_is_refused_until_that_is_accepted() {
    let plain = Launch::new("auto");
    drop(plain.start());
    fs::write(plain.place().join(FILE), "{").expect("it is ours");
    for start in 0..2 {
        assert!(plain.refusal().contains("its security is not known"), "start {start}");
    }
    drop(plain.clone().with(&["--allow-less-security"]).start());
    drop(plain.start());
}

#[test]
fn a_flipped_bit_neither_stops_a_start_nor_hides_less_security() {
    let plain = Launch::new("auto");
    let locked = plain.clone().wrapped(["env", "URINGLOG_HTTP_TOKEN=secret"]);
    drop(locked.start());
    let path = plain.place().join(FILE);
    let text = fs::read_to_string(&path).expect("it is there");
    fs::write(&path, text.replacen("crc", "cRc", 1)).expect("it is ours");
    assert!(plain.refusal().contains("the HTTP port had a token"));
    drop(locked.start());
}

#[test]
fn an_omitted_compaction_neither_compacts_nor_expires_nor_refuses() {
    let plain = Launch::new("auto");
    drop(with(&plain, &["log.cleanup.policy=compact"]).start());
    assert_eq!(kept(&plain), "log.cleanup.policy=");
    let broker = plain.start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    assert_eq!(client.accepted("topic", 0, batch::of(&["it has no key"])), 0);
}
