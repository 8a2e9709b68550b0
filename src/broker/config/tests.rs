use std::io::Write;

use super::*;
use crate::log::config::{CleanupPolicy, LogConfig};

fn set(pairs: &[&str]) -> Result<ServerConfig, ConfigError> {
    let set = pairs.iter().map(|pair| (*pair).to_owned()).collect();
    ServerConfig::load(&Sources { set, ..Sources::default() })
}

fn refused(pairs: &[&str]) -> String {
    set(pairs).expect_err("refused").to_string()
}

fn overrides(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn resolved(server: &[&str], topic: &[(&str, &str)]) -> LogConfig {
    let server = set(server).expect("valid");
    let overrides = overrides(topic);
    TopicConfigs::new(&server).validate(&overrides).expect("valid");
    TopicConfigs::new(&server).resolve(&overrides)
}

#[test]
fn defaults_are_the_logs() {
    assert_eq!(resolved(&[], &[]), LogConfig::defaults(Durability::Device));
    let page_cache = Sources { durability: Some(Durability::PageCache), ..Sources::default() };
    let server = ServerConfig::load(&page_cache).expect("valid");
    let config = TopicConfigs::new(&server).resolve(&BTreeMap::new());
    assert_eq!(config, LogConfig::defaults(Durability::PageCache));
    let server = ServerConfig::defaults();
    assert_eq!(server.node_id, BrokerId(1));
    assert_eq!(server.connection_idle_ms_max, Some(600_000));
    assert_eq!(server.directory, None);
    assert_eq!(server.sync, Some(SyncPolicy::DEFAULT));
}

#[test]
fn a_path_that_only_a_shell_would_understand_is_refused() {
    for path in ["~/kafka", "$HOME/kafka", "\"/srv/kafka\"", "“/srv/kafka”"] {
        assert!(refused(&[&format!("log.dirs={path}")]).contains("write the full path"), "{path}");
    }
    assert_eq!(set(&["log.dirs=./~"]).expect("meant so").directory, Some("./~".into()));
}

#[test]
fn kafkas_precedence_holds() {
    let retention = |server: &[&str], topic: &[(&str, &str)]| resolved(server, topic).retention_ms;
    let hours = "log.retention.hours=1";
    let minutes = "log.retention.minutes=2";
    let ms = "log.retention.ms=3";
    assert_eq!(retention(&[hours], &[]), Some(3_600_000));
    assert_eq!(retention(&[hours, minutes], &[]), Some(120_000));
    assert_eq!(retention(&[ms, hours, minutes], &[]), Some(3));
    assert_eq!(retention(&[ms], &[("retention.ms", "4")]), Some(4));
    assert_eq!(retention(&[ms], &[("retention.ms", "-1")]), None);
    assert_eq!(retention(&["log.retention.hours=-5"], &[]), None);
    assert_eq!(retention(&["log.retention.ms=-7"], &[]), None);
    assert_eq!(resolved(&["log.roll.hours=2"], &[]).segment_ms, 7_200_000);
    assert_eq!(resolved(&["log.roll.hours=2", "log.roll.ms=9"], &[]).segment_ms, 9);
    assert_eq!(resolved(&["log.flush.scheduler.interval.ms=8"], &[]).flush_ms, 8);
    let both = ["log.flush.scheduler.interval.ms=8", "log.flush.interval.ms=7"];
    assert_eq!(resolved(&both, &[]).flush_ms, 7);
    let server = set(&[ms, hours]).expect("valid");
    let line = "--set: log.retention.hours has no effect, log.retention.ms (--set) beats it";
    assert_eq!(server.shadowed(), [line]);
}

#[test]
fn topic_configs_reach_the_log() {
    let topic = [
        ("cleanup.policy", "compact,delete"),
        ("compression.type", "zstd"),
        ("compression.zstd.level", "-5"),
        ("message.timestamp.type", "LogAppendTime"),
        ("preallocate", "TRUE"),
        ("retention.bytes", "77"),
        ("segment.bytes", "2097152"),
        ("flush.messages", "9223372036854775807"),
    ];
    let config = resolved(&[], &topic);
    assert_eq!(config.cleanup_policy, CleanupPolicy { delete: true, compact: true });
    assert_eq!(config.compression, Some(crate::format::batch::Codec::Zstd));
    assert_eq!(config.zstd_level, -5);
    assert_eq!(config.timestamp_type, crate::log::config::TimestampType::LogAppendTime);
    assert!(config.preallocate);
    assert_eq!(config.retention_bytes, Some(ByteCount(77)));
    assert_eq!(config.segment_bytes, ByteCount(2 << 20));
    assert_eq!(config.durability(), Durability::PageCache);
    let empty = resolved(&[], &[("cleanup.policy", ""), ("internal.segment.bytes", "512")]);
    assert_eq!(empty.cleanup_policy, CleanupPolicy { delete: false, compact: false });
    assert_eq!(empty.segment_bytes, ByteCount(512));
}

#[test]
fn values_that_one_kafka_broker_takes_are_taken() {
    let values = [("min.insync.replicas", "2"), ("segment.index.bytes", "4")];
    assert_eq!(resolved(&[], &values).segment_index_bytes, ByteCount(24));
    let defaults = ["min.insync.replicas=2", "log.index.size.max.bytes=4"];
    assert_eq!(resolved(&defaults, &[]).segment_index_bytes, ByteCount(24));
}

#[test]
fn user_interfaces_find_the_configs_that_they_read() {
    let server = set(&["node.id=7"]).expect("valid");
    let entries = describe_identity(&server, std::path::Path::new("/d"));
    let lines = entries
        .iter()
        .map(|entry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or("")));
    let expected =
        "broker.id=7 log.dirs=/d process.roles=broker,controller delete.topic.enable=true";
    assert_eq!(lines.collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn a_change_checks_only_what_it_changes() {
    let server = ServerConfig::defaults();
    let stored = [("a.later.config", "on"), ("segment.bytes", "300")];
    let before = overrides(&stored);
    let check = |name, value| {
        let after = overrides(&[stored[0], stored[1], (name, value)]);
        TopicConfigs::new(&server).validate_change(&before, &after).is_ok()
    };
    assert!(check("retention.ms", "5"));
    assert!(!check("segment.bytes", "301"));
}

#[test]
fn topic_refusals_have_kafkas_words() {
    let server = ServerConfig::defaults();
    let check = |name: &str, value: &str, expected: &str| {
        let error = TopicConfigs::new(&server).validate(&overrides(&[(name, value)]));
        assert_eq!(error.expect_err("refused").to_string(), expected);
    };
    let least = "Invalid value 300 for configuration segment.bytes: Value must be at least 1048576";
    check("segment.bytes", "300", least);
    check(
        "segment.byte",
        "1",
        "Unknown topic config name: segment.byte (did you mean segment.bytes?)",
    );
    check(
        "log.segment.bytes",
        "1",
        "Unknown topic config name: log.segment.bytes (it is a broker's config, topics have \
         segment.bytes)",
    );
    check("colour", "red", "Unknown topic config name: colour");
    check(
        "retention.ms",
        "x",
        "Invalid value x for configuration retention.ms: Not a number of type LONG",
    );
    let lag = overrides(&[("min.compaction.lag.ms", "5"), ("max.compaction.lag.ms", "4")]);
    let error = TopicConfigs::new(&server).validate(&lag).expect_err("refused");
    assert_eq!(error, TopicConfigError::Lag { least: 5, most: 4 });
}

#[test]
fn refusals_name_the_setting_the_range_and_the_nearest_name() {
    assert_eq!(
        refused(&["log.segment.bytes=300"]),
        "--set: invalid value \"300\" for log.segment.bytes: Value must be at least 1048576 \
         (allowed: 1048576 to 2147483647)"
    );
    assert_eq!(
        refused(&["log.segment.byte=1"]),
        "--set: unknown setting log.segment.byte; did you mean log.segment.bytes?"
    );
    assert_eq!(
        refused(&["segment.bytes=1"]),
        "--set: unknown setting segment.bytes; it is a topic's config, the server's setting is \
         log.segment.bytes"
    );
    assert_eq!(refused(&["colour=red"]), "--set: unknown setting colour");
    assert_eq!(
        refused(&["ssl.key.password=x"]),
        "--set: ssl.key.password is refused: all users of the host see arguments; put it into \
         the file or the environment"
    );
    assert_eq!(refused(&["listeners=x"]), "--set: listeners: \"x\" is not NAME://HOST:PORT");
    assert!(refused(&["default.replication.factor=3"]).contains("no more than 1"));
    assert!(refused(&["log.dirs=/a,/b"]).contains("exactly one data directory"));
    assert!(refused(&["log.retention.hours=0"]).contains("at least 1 ms"));
    assert!(refused(&["uringlog.frames.bytes.max=5"]).contains("socket.request.max.bytes"));
    assert!(
        refused(&["log.cleaner.min.compaction.lag.ms=5", "log.cleaner.max.compaction.lag.ms=4"])
            .contains("exceeds")
    );
    assert!(refused(&["num.partitions=1", "num.partitions=2"]).contains("--set says 1"));
    assert!(refused(&["num.partitions"]).contains("NAME=VALUE"));
}

#[test]
fn all_faults_of_a_file_are_reported_with_their_lines() {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    let text = "num.partitions = 0\nlog.dirs = \"/data\"\nlog.segmnt.bytes = 5\n\
                zookeeper.connect = \"x\"\n";
    file.write_all(text.as_bytes()).expect("written");
    let path = file.path().to_owned();
    let sources = |set: &[&str]| Sources {
        file: Some(path.clone()),
        set: set.iter().map(|pair| (*pair).to_owned()).collect(),
        ..Sources::default()
    };
    let error = ServerConfig::load(&sources(&["also=bad"])).expect_err("four faults");
    let mut lines: Vec<_> = error.0.iter().map(ToString::to_string).collect();
    lines.sort();
    let shown = path.display();
    assert_eq!(lines.len(), 4, "{lines:?}");
    assert_eq!(lines[0], "--set: unknown setting also");
    assert!(lines[1].starts_with(&format!("{shown}:1: invalid value \"0\" for num.partitions")));
    assert!(lines[2].starts_with(&format!("{shown}:3: unknown setting log.segmnt.bytes; did")));
    assert!(lines[3].starts_with(&format!("{shown}:4: zookeeper.connect is refused")));
}

#[test]
fn the_command_line_beats_the_file() {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(b"num.partitions = 3\nlog.flush.interval.messages = 10\n").expect("written");
    let sources = Sources {
        file: Some(file.path().to_owned()),
        set: vec!["num.partitions=5".to_owned()],
        durability: Some(Durability::Device),
        ..Sources::default()
    };
    let server = ServerConfig::load(&sources).expect("valid");
    assert_eq!(server.partitions_default, 5);
    let config = TopicConfigs::new(&server).resolve(&BTreeMap::new());
    assert_eq!(config.durability(), Durability::Device);
    let clash = Sources {
        set: vec!["log.flush.interval.messages=10".to_owned()],
        durability: Some(Durability::Device),
        ..Sources::default()
    };
    let error = ServerConfig::load(&clash).expect_err("refused").to_string();
    assert!(error.starts_with("--durability: log.flush.interval.messages is 1"), "{error}");
    let gone = Sources { file: Some("/no/such/file".into()), ..Sources::default() };
    let error = ServerConfig::load(&gone).expect_err("refused").to_string();
    assert!(error.starts_with("/no/such/file: can't read the configuration file: "), "{error}");
}

fn entry_named<'a>(list: &'a [Described], name: &str) -> &'a Described {
    list.iter().find(|config| config.name == name).expect("described")
}

#[test]
fn descriptions_tell_where_values_come_from() {
    let server = set(&["log.retention.minutes=2", "num.partitions=6"]).expect("valid");
    let list = describe_topic(&server, &overrides(&[("segment.bytes", "1048576")]));
    let retention = entry_named(&list, "retention.ms");
    assert_eq!(retention.value.as_deref(), Some("120000"));
    assert_eq!((retention.source.code(), retention.type_code.0), (4, 5));
    let names: Vec<_> = retention
        .synonyms
        .iter()
        .map(|synonym| {
            (synonym.name, synonym.value.as_deref().unwrap_or("null"), synonym.source.code())
        })
        .collect();
    assert_eq!(names, [("log.retention.minutes", "2", 4), ("log.retention.hours", "168", 5)]);
    let segment = entry_named(&list, "segment.bytes");
    assert_eq!((segment.value.as_deref(), segment.source.code()), (Some("1048576"), 1));
    assert_eq!(segment.synonyms.len(), 2);
    assert!(!segment.is_default());
    let cleanup = entry_named(&list, "cleanup.policy");
    assert!(cleanup.is_default());
    assert_eq!((cleanup.value.as_deref(), cleanup.type_code.0), (Some("delete"), 7));
    assert!(list.iter().all(|config| config.name != "internal.segment.bytes"));

    let list = describe_server(&server);
    let partitions = entry_named(&list, "num.partitions");
    assert_eq!((partitions.value.as_deref(), partitions.source.code()), (Some("6"), 4));
    assert!(partitions.is_read_only);
    assert_eq!(entry_named(&list, "log.retention.ms").value, None);
}

#[test]
fn a_lock_that_kafka_took_at_run_time_is_heeded_or_named() {
    let unheeded = ["listeners", "listener.name.plaintext.ssl.client.auth"];
    let others = ["listener.name.plaintext.ssl.truststore.location", "log.retention.ms"];
    let names: Vec<_> = unheeded.into_iter().chain(others).map(str::to_owned).collect();
    let config = ServerConfig::load(&Sources::default()).expect("valid");
    assert_eq!(config.unheeded(names.iter()), unheeded);
}

#[test]
fn a_restriction_that_kafka_took_at_run_time_must_stand_in_the_configuration() {
    let map = "listener.security.protocol.map=A:SSL,B:SASL_SSL";
    let listeners = "listeners=A://localhost:1,B://localhost:2";
    let config = set(&[listeners, map, "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512"]).expect("ok");
    for (name, value, is_missed) in [
        ("listener.name.a.ssl.client.auth", "required", true),
        ("listener.name.b.ssl.client.auth", "required", true),
        ("ssl.client.auth", "required", true),
        ("listener.name.a.ssl.client.auth", "none", false),
        ("listener.name.gone.ssl.client.auth", "required", false),
        ("listener.name.a.ssl.enabled.protocols", "TLSv1.3", true),
        ("listener.name.b.sasl.enabled.mechanisms", "SCRAM-SHA-512", true),
        ("listener.name.b.sasl.enabled.mechanisms", "PLAIN, SCRAM-SHA-512", false),
        ("listener.name.b.plain.sasl.jaas.config", "M required user_a=b;", true),
        ("listener.name.b.scram-sha-512.sasl.jaas.config", "M required;", false),
        ("listener.name.a.principal.builder.class", "my.Builder", true),
        ("listeners", "B://:2", true),
        ("listeners", "A://:1,B://:2,C://:3", false),
        ("listener.security.protocol.map", "A:SASL_SSL,B:SASL_SSL", true),
        ("listener.security.protocol.map", "A:SSL,B:SASL_SSL,C:SSL", false),
        ("advertised.listeners", "A://other:1", false),
    ] {
        let stored = overrides(&[(name, value)]);
        assert_eq!(config.weakened(&stored), is_missed.then_some(name), "{name}={value}");
    }
}

#[test]
fn every_way_to_write_a_share_is_read() {
    let shares = ["-0", "-0.0", "-1e-400", "0", "+.5", "5e-1", "1."];
    assert_eq!(shares.map(super::topic::millionths), [0, 0, 0, 0, 500_000, 500_000, 1_000_000]);
}

#[test]
fn an_internal_topic_is_not_tiered() {
    let server = set(&["uringlog.remote=s3://logs"]).expect("valid");
    let before = overrides(&[]);
    let after = overrides(&[("remote.storage.enable", " TRUE")]);
    let topics = TopicConfigs::new(&server);
    assert_eq!(topics.validate_tiering(false, &before, &after), Ok(()));
    assert_eq!(topics.validate_tiering(true, &before, &after), Err(TieringError::Internal));
}

#[test]
fn only_a_bucket_takes_a_share_of_the_memory() {
    for (budget, mebibytes) in [("0", 128), ("8GiB", 128), ("256MiB", 15), ("32MiB", 8)] {
        let budget = format!("uringlog.memory.bytes.max={budget}");
        let server = set(&[budget.as_str(), "uringlog.remote=s3://logs"]).expect("valid");
        assert_eq!(server.tier_options().memory_bytes >> 20, mebibytes);
        let server = set(&[budget.as_str()]).expect("valid");
        assert!(server.fitted_to_memory().all(|(name, _)| !name.contains("remote")));
    }
}
