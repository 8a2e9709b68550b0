//! Warnings at 80 % of a limit: in the log, in `/status` and in the metrics.

use std::fs;

use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, TopicName, TransactionalId,
};
use serde_json::Value;
use uringlog::format::producer_snapshot::{self, LastBatch, ProducerEntry};
use uringlog::units::{Offset, ProducerEpoch, ProducerId, Sequence};

use crate::monitor::lag::status;
use crate::monitor::monitoring::{commit, launch};
use crate::support::client::{Client, text};
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

/// Those of `/status` that contain this.
pub fn problems(broker: &Broker, part: &str) -> Vec<String> {
    let status = status(broker, "");
    let all = status["problems"].as_array().expect("a list").iter().filter_map(Value::as_str);
    all.filter(|line| line.contains(part)).map(str::to_owned).collect()
}

fn usage(broker: &Broker, limit: &str) -> [u64; 2] {
    let text = broker.get("/metrics");
    ["used", "max"].map(|what| {
        let series = format!("uringlog_limit_{what}{{limit=\"{limit}\"}} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&series)).expect(&series);
        value.parse().expect("a whole number")
    })
}

#[track_caller]
fn check_warned(broker: &Broker, fact: &str, remedy: &str) {
    let found = problems(broker, fact);
    assert!(found.len() == 1 && found[0].contains(remedy), "{:?}", problems(broker, ""));
    wait::until("it is logged", || broker.output().contains(fact));
}

#[test]
fn the_log_warns_when_nobody_scrapes() {
    let broker = Launch::new("uring").set("uringlog.partitions.max=5").start();
    broker.connect().create("t", 4, &[]);
    let line = "At 80% of a limit: the broker has 4 of 5 partitions";
    wait::until("it is logged", || broker.output().contains(line));
    check_warned(&broker, line, "uringlog.partitions.max");
    assert_eq!(usage(&broker, "partitions"), [4, 5]);
}

#[test]
fn groups_count_for_each_coordinator_and_are_logged_once_for_each_crossing() {
    let launch = Launch::new("uring").shards(2).set("offsets.topic.num.partitions=2");
    let broker = launch.set("uringlog.groups.max=5").start();
    let mut client = broker.connect();
    client.create("t", 1, &[]);
    // A letter's hash is its code: even ones go to partition 0.
    ["a", "c", "e", "b", "d", "f"].iter().for_each(|group| commit(&mut client, group, &[0]));
    assert_eq!((usage(&broker, "groups"), problems(&broker, "limit")), ([3, 5], vec![]));
    let fact = "partition __consumer_offsets-1 has 4 of 5 groups";
    for _ in 0..2 {
        commit(&mut client, "g", &[0]);
        check_warned(&broker, fact, "uringlog.groups.max");
        assert_eq!(usage(&broker, "groups"), [4, 5]);
        let delete = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("g"))]);
        assert_eq!(client.call(&delete, 2).results[0].error_code, 0);
        assert_eq!(problems(&broker, "limit"), [""; 0]);
    }
    assert_eq!(broker.stop().0.output.matches("of a limit").count(), 2);
}

#[test]
fn offsets_members_connections_and_transactional_ids_are_counted() {
    let settings = "offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 \
                    uringlog.group.offsets.max=5 group.consumer.max.size=1 max.connections=10 \
                    max.connections.per.ip=9";
    let broker = settings.split_whitespace().fold(Launch::new("uring"), Launch::set).start();
    let mut client = broker.connect();
    client.create("t", 4, &[]);
    commit(&mut client, "wide", &[0; 4]);
    check_warned(&broker, "group \"wide\" has 4 of 5 committed offsets", "delete offsets");

    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("full")))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![TopicName(text("t"))]))
        .with_topic_partitions(Some(Vec::new()));
    assert_eq!(client.call(&join, 0).error_code, 0);
    check_warned(&broker, "group \"full\" has 1 of 1 members", "group.consumer.max.size");

    assert_eq!(usage(&broker, "transactional_ids"), [0, 100_000]);
    let find = FindCoordinatorRequest::default().with_key_type(1);
    client.call(&find.with_coordinator_keys(vec![text("id")]), 4);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("id"))))
        .with_transaction_timeout_ms(60_000);
    wait::until("it has an id", || client.call(&init, 2).error_code == 0);
    assert_eq!(usage(&broker, "transactional_ids"), [1, 100_000]);

    wait::until("the first probes have left", || usage(&broker, "connections") == [1, 10]);
    let _others = Vec::from_iter((0..7).map(|_| broker.connect()));
    wait::until("all are accepted", || usage(&broker, "connections") == [8, 10]);
    check_warned(&broker, "the broker has 8 of 10 connections", "max.connections");
    check_warned(&broker, "address 127.0.0.1 has 8 of 9 connections", "max.connections.per.ip");
}

#[test]
fn descriptors_are_counted() {
    let broker = Launch::new("uring").wrapped(["prlimit", "--nofile=256"]).start();
    assert_eq!(problems(&broker, "limit"), [""; 0]);
    // Kafka clients alone are refused before they take so many.
    let mut clients = Vec::from_iter((0..110).map(|_| broker.connect()));
    clients.iter_mut().for_each(|client| drop(client.try_metadata(None).expect("it is served")));
    let scrapers = broker.descriptors()..210;
    let _scrapers = Vec::from_iter(scrapers.map(|_| Client::open(broker.http)));
    wait::until("all are accepted", || 210 <= broker.descriptors());
    check_warned(&broker, "of 256 file descriptors", "LimitNOFILE");
    assert!(matches!(usage(&broker, "descriptors"), [205..=256, 256]));
}

#[test]
fn cached_files_are_left_out_of_many_descriptors() {
    let broker = Launch::new("plain-file").wrapped(["prlimit", "--nofile=8192"]).start();
    let [used_before, max_before] = usage(&broker, "descriptors");
    broker.connect().create("topic", 20, &[]);
    wait::until("the 60 files count neither as used nor as free", || {
        let [used, max] = usage(&broker, "descriptors");
        used < used_before + 20 && max + 60 <= max_before
    });
}

#[test]
fn producer_ids_count_for_each_partition() {
    let broker = Launch::new("uring").start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    client.accepted("t", 1, batch::of(&["a"]));
    let launch = broker.stop().1;
    let timestamp = batch::now();
    let last_sequence = Sequence(0);
    let last_offset = Offset(0);
    let entries = Vec::from_iter((0..79_999).map(|id| ProducerEntry {
        producer_id: ProducerId(1_000_000 + id),
        epoch: ProducerEpoch(0),
        coordinator_epoch: -1,
        timestamp,
        batch: Some(LastBatch { last_sequence, last_offset, offset_delta: 0, timestamp }),
        transaction: None,
    }));
    let snapshot = launch.place().join("t-1/00000000000000000001.snapshot");
    fs::write(snapshot, producer_snapshot::encode(&entries, entries.len())).expect("it is ours");
    fs::remove_file(launch.place().join("durable-points")).expect("a stop writes it");

    let broker = launch.start();
    let mut client = broker.connect();
    let producer = client.producer_id();
    client.accepted("t", 0, batch::sequenced(producer, 0, &["b".to_owned()]));
    wait::until("the snapshot is loaded", || client.list_offset("t", 1, -1) == (0, 1));
    assert_eq!(usage(&broker, "producer_ids"), [79_999, 100_000]);
    assert_eq!(problems(&broker, "limit"), [""; 0]);
    client.accepted("t", 1, batch::sequenced(producer, 0, &["b".to_owned()]));
    let fact = "partition t-1 has 80000 of 100000 producer ids";
    check_warned(&broker, fact, "producer.id.expiration.ms");
}

#[test]
fn tiny_retention_limits_are_logged_when_they_are_set_and_at_a_start() {
    let broker = Launch::new("auto").set("log.retention.bytes=50").start();
    let mut client = broker.connect();
    client.create("tiny", 1, &[("retention.ms", "7")]);
    client.create("usual", 1, &[("retention.ms", "60000")]);
    let (first_run, launch) = broker.stop();
    let second_run = launch.start().stop().0;
    for output in [first_run.output, second_run.output] {
        for warning in ["log.retention.bytes=50 counts bytes", "topic tiny: retention.ms=7 counts"]
        {
            assert_eq!(output.matches(warning).count(), 1, "{output}");
        }
        assert!(!output.contains("retention.ms=60000"), "{output}");
    }
}

#[test]
fn smaller_batches_are_advised_only_for_a_batch_of_several_records() {
    let broker = launch().start();
    let mut client = broker.connect();
    let value = "x".repeat(20_000);
    for (topic, limit) in [("a", "max.message.bytes"), ("b", "internal.segment.bytes")] {
        client.create(topic, 1, &[(limit, "16384")]);
        for (values, advice) in [(&[&*value][..], "only one record"), (&[&*value; 2], "batches")] {
            let message = client.produce(topic, 0, batch::of(values)).error_message;
            let message = message.expect("it is refused").to_string();
            assert!(message.contains(advice), "{message}");
            assert_eq!(message.contains("smaller batches"), values.len() == 2, "{message}");
            wait::until("it is logged", || broker.output().contains(&message));
        }
    }
}
