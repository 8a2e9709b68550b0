//! The settings of a broker in a cluster, and what such a broker makes of the cluster's configs.

use std::collections::BTreeMap;
use std::fs;

use uringlog::config::{
    Described, ServerConfig, Sources, TopicConfigs, describe_common, describe_server,
    describe_topic,
};
use uringlog::units::PartitionId;

use crate::serving::{command, said};

const BROKER: &str = "process.roles=broker\nnode.id=4\ncontroller.quorum.voters=9@localhost:9093\n";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// With these lines in a file, and these variables.
fn load(text: &str, variables: &[(&str, &str)]) -> Result<ServerConfig, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(file.path(), text).expect("written");
    let environment =
        variables.iter().map(|(name, value)| ((*name).into(), value.into())).collect();
    let file = Some(file.path().to_owned());
    let sources = Sources { file, environment, reads_kafka_variables: true, ..Sources::default() };
    ServerConfig::load(&sources).map_err(|error| error.to_string())
}

pub fn member(lines: &str) -> Result<ServerConfig, String> {
    load(&format!("{BROKER}{lines}"), &[])
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn value<'a>(all: &'a [Described], name: &str) -> Option<&'a str> {
    let found = Vec::from_iter(all.iter().filter(|setting| setting.name == name));
    assert_eq!(found.len(), 1, "{name}");
    found[0].value.as_deref()
}

#[test]
fn a_brokers_file_joins_and_a_combined_one_does_not() {
    let lines = "default.replication.factor=3\nmin.insync.replicas=2\nbroker.rack=a\n\
                 replica.fetch.max.bytes=77\ndelete.topic.enable=false";
    let cluster = member(lines).expect("valid").cluster.expect("it joins");
    assert_eq!((cluster.controllers[0].port, cluster.voters[0].0), (9093, 9));
    assert_eq!((cluster.rack.as_deref(), cluster.fetch.partition_bytes_max), (Some("a"), 77));
    let new = cluster.new_topics;
    assert_eq!((new.partitions, new.replication_factor), (None, Some(3)));
    assert_eq!(new.offsets_replication_factor, 3);
    assert_eq!((cluster.replica_lag_ms_max, cluster.selects_by_rack), (30_000, false));
    let by_rack = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    assert!(member(by_rack).expect("valid").cluster.expect("it joins").selects_by_rack);
    assert!(member("replica.selector.class=a.B").expect_err("refused").contains("plugins"));
    member("retention.ms=5\nlog.segment.byte=1").expect("Kafka passes over slips");
    let combined = BROKER.replace("=broker", "=broker,controller");
    let alone = load(&format!("{combined}replica.fetch.max.bytes=x"), &[]).expect("ignored");
    assert_eq!(alone.cluster, None);
    assert!(describe_server(&alone).iter().all(|setting| setting.name != "broker.rack"));
    assert!(load(&format!("{combined}{lines}"), &[]).expect_err("refused").contains("standalone"));
}

#[test]
fn a_bad_command_line_is_refused_before_the_directory_is_made() {
    let folder = tempfile::tempdir().expect("a folder");
    for (options, cause) in [
        ("--join 127.0.0.1:1", "--node-id"),
        ("--node-id -4 --join 127.0.0.1:1", "at least 0"),
        ("--node-id 4 --join=", "no controller is named"),
        ("--node-id 4 --join localhost", "is not HOST:PORT"),
        ("--node-id 4 --join localhost:1,localhost:70000", "is no port"),
        ("--node-id 4 --join localhost:0", "without a port"),
        ("--node-id 4 --join 0.0.0.0:1", "every interface"),
        ("--node-id 4 --join SSL://localhost:1", "protocol.map"),
        ("--node-id 4 --join x@localhost:1", "is no node id"),
        ("--node-id 4 --join 4@localhost:1", "is a controller's id"),
        ("--node-id 4 --join localhost:1 --set process.roles=controller", "never a controller"),
        ("--node-id 4 --set process.roles=broker", "no controller is named"),
    ] {
        let mut serve = command(&format!("serve --port 0 {options} --dir"), "");
        serve.arg(folder.path().join("data"));
        let error = said(serve, b"").failed();
        assert!(error.contains(cause), "{options}: {error}");
    }
    assert!(!folder.path().join("data").exists());
}

#[test]
fn a_loopback_address_beside_other_hosts_is_warned_of() {
    let warnings = |controller: &str, listen: &str| {
        let set = [format!("join={controller}"), format!("listen={listen}"), "node.id=4".into()];
        ServerConfig::review(&Sources { set: set.into(), ..Sources::default() }).notes.warnings
    };
    assert!(warnings("c.example:1", "localhost:2")[0].contains("other hosts can't reach"));
    assert!(warnings("c.example:1", "k.example:2").is_empty());
    assert!(warnings("[::1]:1", "localhost:2").is_empty());
}

#[test]
fn plain_text_is_never_assumed_beside_a_word_of_security() {
    let two = "listeners=A://localhost:1,B://localhost:2\n\
               listener.security.protocol.map=A:PLAINTEXT,B:SSL,CONTROLLER:SASL_PLAINTEXT\n";
    let named = format!("{two}inter.broker.listener.name=b\n");
    let mechanism = format!("{named}sasl.mechanism.controller.protocol=PLAIN\n");
    for (lines, cause) in [
        ("listeners=SSL://localhost:1", "CONTROLLER has no known protocol"),
        ("sasl.mechanism.controller.protocol=PLAIN", "CONTROLLER has no known protocol"),
        ("listener.name.controller.ssl.truststore.location=/a", "has no known protocol"),
        ("listener.security.protocol.map=CONTROLLER:SLL", "CONTROLLER has no known protocol"),
        ("security.inter.broker.protocol=SSL", "has no listener \"SSL\""),
        ("inter.broker.listener.name=INTERNAL", "has no listener \"INTERNAL\""),
        (two, "which of A, B"),
        (&named, "set sasl.mechanism.controller.protocol"),
        (&mechanism, "listener.name.controller.plain.sasl.jaas.config"),
    ] {
        let error = member(lines).expect_err(lines);
        assert!(error.contains(cause), "{lines}: {error}");
    }
    let login = format!("{PLAIN} required username=\"k\" password=\"hunter2\";");
    let lines = format!("{mechanism}listener.name.controller.plain.sasl.jaas.config={login}");
    let config = member(&lines).expect("valid");
    let cluster = config.cluster.as_ref().expect("it joins");
    let both = [&cluster.to_controllers, &cluster.to_leaders];
    assert_eq!(
        format!("{:?}", both.map(|client| client.security())),
        "[Ok(SASL_PLAINTEXT), Ok(SSL)]"
    );
    assert!(!format!("{cluster:?} {:?}", describe_server(&config)).contains("hunter2"));
    assert!(config.given().all(|(.., value)| !value.contains("hunter2")));
}

#[test]
fn logins_that_come_over_https_are_not_passed_on_unencrypted() {
    let lines = "listeners=A://localhost:1,B://localhost:2\ninter.broker.listener.name=B\n\
                 listener.security.protocol.map=A:SASL_PLAINTEXT,B:SSL,CONTROLLER:PLAINTEXT\n\
                 sasl.enabled.mechanisms=SCRAM-SHA-256\nuringlog.rest=localhost:3\n";
    let error = member(lines).expect_err("refused");
    assert!(error.contains("unencrypted to listener A"), "{error}");
    let named = member(&format!("{lines}uringlog.rest.listener=A")).err().unwrap_or_default();
    assert!(!named.contains("REST port"), "{named}");
}

#[test]
fn the_login_to_controllers_comes_from_where_the_images_keep_it() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let section = format!("KafkaServer {{ {PLAIN} required username=\"k\" password=\"p\"; }};");
    fs::write(file.path(), section).expect("written");
    let option = format!("-Djava.security.auth.login.config={}", file.path().display());
    let common = [
        ("KAFKA_PROCESS_ROLES", "broker"),
        ("KAFKA_NODE_ID", "4"),
        ("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "localhost:1"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT"),
        ("KAFKA_SASL_MECHANISM_CONTROLLER_PROTOCOL", "PLAIN"),
    ];
    assert!(load("", &common).expect_err("no login").contains("sasl.jaas.config"));
    for login in [("KAFKA_OPTS", option.as_str()), ("KAFKA_CONTROLLER_PASSWORD", "p")] {
        let config = load("", &[&common[..], &[login]].concat()).expect(login.0);
        config.cluster.expect("it joins").to_controllers.security().expect(login.0);
    }
}

#[test]
fn what_a_controller_took_is_shown_and_voids_nothing_beside_it() {
    let all = map(&[
        ("min.insync.replicas", "2"),
        ("log.segment.bytes", "14"),
        ("log.retention.ms", "7"),
        ("follower.replication.throttled.rate", "500"),
        ("leader.replication.throttled.rate", "600"),
        ("remote.log.reader.threads", "3"),
        ("plugin.token", "hunter2"),
    ]);
    let fixed = member("").expect("valid");
    let config = fixed.changed(&all, &map(&[("cordoned.log.dirs", "*")]));
    assert_eq!((fixed.is_cordoned(), fixed.follower_throttle()), (false, None));
    assert_eq!((config.is_cordoned(), config.follower_throttle()), (true, Some(500)));
    assert_eq!((fixed.leader_throttle(), config.leader_throttle()), (None, Some(600)));
    let stored = describe_common(&config, &all);
    let obeyed = describe_server(&config);
    for (name, set) in &all {
        assert_eq!(value(&stored, name), Some(&**set).filter(|text| *text != "hunter2"));
    }
    assert_eq!(value(&obeyed, "log.retention.ms"), Some("7"));
    assert_eq!(value(&obeyed, "log.segment.bytes"), Some("1073741824"));
    assert!(obeyed.iter().all(|setting| setting.name != "remote.log.reader.threads"));
    let own = map(&[
        ("cleanup.policy", "compact,compact"),
        ("segment.index.bytes", "4"),
        ("remote.storage.enable", "true"),
        ("a.later.config", "on"),
        ("follower.replication.throttled.replicas", "0:5, 1:4"),
    ]);
    let topics = TopicConfigs::new(&config);
    let log = topics.resolve(&own);
    assert_eq!((log.cleanup_policy.compact, log.cleanup_policy.delete), (true, false));
    assert_eq!((log.retention_ms, log.segment_bytes.0), (Some(7), 1 << 30));
    assert_eq!(log.segment_index_bytes.0, 24);
    assert_eq!(
        [0, 1].map(|index| topics.is_follower_throttled(&own, PartitionId(index))),
        [false, true]
    );
    assert!(!topics.is_leader_throttled(&own, PartitionId(1)));
    let strict = map(&[("min.insync.replicas", "3")]);
    assert_eq!([topics.min_isr(&own), topics.min_isr(&strict)], [2, 3]);
    let described = describe_topic(&config, &own);
    // Kafka describes a list in its plain form, too.
    let mut shown = own.clone();
    shown.extend(map(&[
        ("cleanup.policy", "compact"),
        ("follower.replication.throttled.replicas", "0:5,1:4"),
    ]));
    assert!(shown.iter().all(|(name, set)| value(&described, name) == Some(set.as_str())));
    assert_eq!(value(&described, "min.insync.replicas"), Some("2"));
}
