//! Retention and compaction that wait for consumer groups. Plain commits play the groups.

use std::net::TcpListener;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{DeleteGroupsRequest, GroupId, TopicName};
use serde_json::{Value, json};
use uringlog::config::OMITTED_REMEDY;

use super::transactions::client::{Cluster, named};
use crate::api::commits::coordinated;
use crate::host::freeing::{self, segment_bytes, set_config};
use crate::monitor::limits::problems;
use crate::monitor::monitoring::commit;
use crate::support::batch::{self, consume, large};
use crate::support::client::{Client, only, produce_request, text};
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch, http_get};
use crate::support::{ENGINES, sampled, wait};

const STORAGE_ERROR: i16 = 56;
const GROUPS: &str = "uringlog.retention.groups";
/// A segment has two batches of [`append`].
const SMALL: (&str, &str) = ("internal.segment.bytes", "2500");
const AT_ONCE: (&str, &str) = ("retention.ms", "1");
const LIMIT: (&str, &str) = ("retention.bytes", "5000");

fn launch() -> Launch {
    let launch = Launch::new("uring").shards(2).with(&["--durability", "page-cache"]);
    let settings = [
        "offsets.topic.num.partitions=2",
        "transaction.state.log.num.partitions=1",
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=100",
        "log.cleaner.backoff.ms=100",
    ];
    settings.into_iter().fold(launch, Launch::set)
}

fn holding(launch: &Launch, holds: &str) -> Launch {
    launch.clone().set(&format!("{GROUPS}={holds}"))
}

fn append(client: &mut Client, topic: &str, batches: usize) {
    for _ in 0..batches {
        client.accepted(topic, 0, large(1, 1000));
    }
}

fn try_append(client: &mut Client) -> i16 {
    client.produce("t", 0, large(1, 1000)).error_code
}

fn log_start(client: &mut Client) -> i64 {
    client.list_offset("t", 0, -2).1
}

/// Returns the log start of topic `t` after retention has made two passes on every shard.
fn start_after_passes(broker: &Broker) -> i64 {
    let mut client = broker.connect();
    let _ = log_start(&mut client);
    client.try_create("free", 2, &[AT_ONCE]);
    assert_eq!(client.shards("free", 2).iter().sum::<usize>(), 1);
    for _ in 0..2 {
        let offsets = [0, 1].map(|number| (number, client.accepted("free", number, large(1, 1))));
        for (number, offset) in offsets {
            wait::until("a pass", || offset < client.list_offset("free", number, -2).1);
        }
    }
    log_start(&mut client)
}

fn status(broker: &Broker) -> Value {
    let response = broker.get("/status?match=t-0");
    serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect("JSON")
}

#[test]
fn retention_follows_the_slowest_group_and_a_group_without_a_valid_offset_holds_everything() {
    let launch = holding(&launch(), "fast:t,a:b:(?:t|u)");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("t", 1, &[SMALL, AT_ONCE]);
    append(&mut client, "t", 10);
    commit(&mut client, "fast", &[10]);
    commit(&mut client, "a:b", &[11]);
    append(&mut client, "t", 2);
    assert_eq!(start_after_passes(&broker), 0, "the end has passed an offset that was beyond it");

    commit(&mut client, "a:b", &[5]);
    assert_eq!(start_after_passes(&broker), 4);
    let row = &status(&broker)["partitions"][0];
    assert_eq!([&row["deletes_next"], &row["hold"]["group"]], [&Value::Null, &json!("a:b")]);

    let deletion = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("fast"))]);
    assert_eq!(client.call(&deletion, 2).results[0].error_code, 0);
    commit(&mut client, "a:b", &[12]);
    assert_eq!(start_after_passes(&broker), 4);
    commit(&mut client, "fast", &[7]);
    assert_eq!(start_after_passes(&broker), 6);

    drop(broker.stop());
    let explained = launch.command(&["explain"]).arg(launch.place().join("t-0")).output();
    let explained = String::from_utf8(explained.expect("it starts").stdout).expect("text");
    assert!(explained.contains("the group fast holds segment 6 and all later"), "{explained}");
    assert!(!explained.contains("is deleted at the next"), "{explained}");
}

#[test]
fn a_start_that_omits_a_hold_keeps_it_until_an_empty_value_ends_it() {
    let plain = launch();
    let broker = holding(&plain, "g:t").start();
    let mut client = broker.connect();
    client.create("t", 1, &[SMALL, AT_ONCE]);
    append(&mut client, "t", 6);
    commit(&mut client, "g", &[2]);
    broker.kill();

    for launch in [plain.clone(), holding(&plain, "other:u")] {
        let broker = launch.start();
        wait::until("the group's offset counts", || log_start(&mut broker.connect()) == 2);
        assert_eq!(start_after_passes(&broker), 2);
        assert!(status(&broker)["warnings"].to_string().contains("omits: g:t."));
        wait::until("the warning", || broker.output().contains("omits: g:t."));
    }
    assert_eq!(start_after_passes(&holding(&plain, "").start()), 6);
    assert_eq!(status(&plain.start())["warnings"], json!([]));
}

#[test]
fn the_offsets_of_a_holding_group_never_expire() {
    let launch = holding(&launch(), "g:t").set("offsets.retention.check.interval.ms=50");
    let cluster = Cluster::new(launch.start());
    let mut client = cluster.broker.connect();
    client.create("t", 1, &[]);
    coordinated(&mut client);
    // These names have the same coordinator.
    for group in ["g", "i"] {
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text("t")))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_retention_time_ms(1)
            .with_topics(vec![topic]);
        assert_eq!(client.call(&request, 4).topics[0].partitions[0].error_code, 0);
    }
    wait::until("the other group expires", || cluster.offset(("i", "t", 0), false) == (0, -1));
    assert_eq!(cluster.offset(("g", "t", 0), false), (0, 0));
}

#[test]
fn at_the_limit_only_that_partition_refuses_until_the_hold_moves() {
    let broker = holding(&launch(), "g:.*").start();
    let mut client = broker.connect();
    client.create("t", 2, &[LIMIT]);
    let producer = client.producer_id();
    let last = batch::sequenced(producer, 0, &["x".repeat(4000)]);
    // The sizes differ, so that an estimate from the offsets would be wrong.
    append(&mut client, "t", 3);
    assert_eq!(client.accepted("t", 0, last.clone()), 3);

    let refused = client.produce("t", 0, large(1, 1));
    assert_eq!(refused.error_code, STORAGE_ERROR);
    let message = refused.error_message.expect("a message").to_string();
    assert!(message.contains("the group g, and retention.bytes is 5000"), "{message}");
    wait::until("the warning", || broker.output().contains(&message));
    assert_eq!(problems(&broker, &message).len(), 1);
    assert_eq!(broker.gauge("partition_hold_blocked"), 1);
    assert_eq!(client.accepted("t", 0, last.clone()), 3, "a duplicate is acknowledged");
    client.accepted("t", 1, large(1, 1));

    commit(&mut client, "g", &[2, 1]);
    let held_bytes = u64::try_from(large(1, 1000).len() + last.len()).expect("small");
    wait::until("the exact size", || broker.gauge("partition_held_bytes") == held_bytes);
    assert_eq!(try_append(&mut client), STORAGE_ERROR);
    commit(&mut client, "g", &[4]);
    assert_eq!(try_append(&mut client), 0);

    // The smallest limit admits one batch at a time, and a trim overrides the hold.
    set_config(&mut client, "t", "retention.bytes", "0");
    assert_eq!(try_append(&mut client), STORAGE_ERROR);
    client.trim("t", 0, -1);
    assert_eq!([try_append(&mut client), try_append(&mut client)], [0, STORAGE_ERROR]);
}

#[test]
fn a_scraper_that_gets_no_names_sees_a_full_backlog() {
    let broker = holding(&launch(), "g:.*").start();
    let mut client = broker.connect();
    client.create("t", 2, &[LIMIT]);
    let shows = |line: &str| {
        let metrics = http_get(broker.http, "/metrics", "X-Forwarded-For: 192.0.2.1\r\n");
        assert!(!metrics.contains("topic=\"t\""), "{metrics}");
        metrics.contains(&format!("\nuringlog_{line}\n"))
    };
    let size = u32::try_from(large(1, 1000).len()).expect("small");
    let ratio = |batches: u32| format!("max_held_ratio {}", f64::from(batches * size) / 5000.0);
    client.accepted("t", 1, large(1, 1000));
    append(&mut client, "t", 4);
    wait::until("the fullest partition", || shows(&ratio(4)) && shows("hold_blocked_partitions 0"));
    append(&mut client, "t", 1);
    wait::until("the refusal", || shows(&ratio(5)) && shows("hold_blocked_partitions 1"));
}

#[test]
fn the_forwarder_holds_an_omitted_topic_with_advice_and_no_excluded_one() {
    let hub = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = hub.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || hub.incoming().for_each(drop));
    let forgetful = launch();
    let forwarding = forgetful.clone().with(&["--forward", &address]);
    let broker = forwarding.start();
    let mut client = broker.connect();
    client.create("t", 1, &[LIMIT]);
    client.create("_schemas", 1, &[LIMIT]);
    append(&mut client, "t", 5);
    append(&mut client, "_schemas", 10);
    assert_eq!(try_append(&mut client), STORAGE_ERROR);
    drop(broker.stop());

    let omitting = forwarding.set("uringlog.forward.topics=other");
    let broker = omitting.start();
    let refusal = broker.connect().produce("t", 0, large(1, 1)).error_message.expect("a message");
    assert!(refusal.ends_with(OMITTED_REMEDY), "{refusal}");
    // One problem is the full partition, and the other is the topic that nobody sends.
    wait::until("the problems", || problems(&broker, OMITTED_REMEDY).len() == 2);
    assert_eq!(problems(&broker, "held for the forwarder, but is not forwarded").len(), 1);
    assert!(status(&broker)["warnings"].to_string().contains(OMITTED_REMEDY));
    drop(broker.stop());

    // `doctor` has to find the directory in the file, and the hold in the directory.
    let file = tempfile::NamedTempFile::new().expect("a file");
    let settings = format!("log.dirs = {:?}\nuringlog.forward.topics = '_.*'", omitting.place());
    std::fs::write(&file, settings).expect("it is written");
    let mut doctor = omitting.command(&["doctor", "--forward", &address, "--config"]);
    let report = doctor.arg(file.path()).output().expect("it starts").stdout;
    let report = String::from_utf8(report).expect("text");
    assert!(report.contains("_schemas: to forward it, add its exact name"), "{report}");
    assert!(report.contains("the topic t is held for the hub, but not forwarded"), "{report}");
    assert_eq!(report.matches(OMITTED_REMEDY).count(), 1, "{report}");

    let broker = omitting.set("uringlog.forward.topics.exclude=t").start();
    assert_eq!(try_append(&mut broker.connect()), 0);
    assert!(broker.output().contains("forwarding the topics other except t to"));
    drop(broker.stop());
    let broker = forgetful.start();
    assert_eq!(try_append(&mut broker.connect()), 0);
}

#[test]
fn a_drop_topic_gives_up_held_records_for_its_size_but_not_for_their_age() {
    let broker = holding(&launch(), "g:t").set("uringlog.retention.drop.topics=t").start();
    let mut client = broker.connect();
    client.create("t", 1, &[SMALL, AT_ONCE, LIMIT]);
    append(&mut client, "t", 12);
    assert_eq!(start_after_passes(&broker), 6);
}

#[test]
fn a_drop_topic_that_only_compacts_refuses_at_its_limit() {
    let broker = holding(&launch(), "g:t").set("uringlog.retention.drop.topics=t").start();
    let mut client = broker.connect();
    client.create("t", 1, &[SMALL, LIMIT, ("cleanup.policy", "compact")]);
    for _ in 0..5 {
        client.accepted("t", 0, batch::keyed(b"key", &[0; 1000]));
    }
    let refused = client.produce("t", 0, batch::keyed(b"key", &[0; 1000]));
    assert_eq!(refused.error_code, STORAGE_ERROR);
}

#[test]
fn a_transaction_at_the_limit_ends_and_its_aborted_records_block_nobody() {
    let cluster = Cluster::new(holding(&launch(), "g:t").start());
    let mut client = cluster.broker.connect();
    client.create("t", 1, &[SMALL, LIMIT]);
    let value = "x".repeat(1000);
    let mut producer = cluster.init("writer", 60_000);
    for commits in [true, false] {
        for sequence in 0..5 {
            let batch = batch::transactional(producer, sequence, &[&value]);
            assert_eq!(cluster.produce("writer", 12, "t", 0, batch), 0);
        }
        let batch = batch::transactional(producer, 5, &[&value]);
        let request =
            produce_request("t", 0, batch.into(), -1).with_transactional_id(Some(named("writer")));
        assert_eq!(only(client.call(&request, 12)).error_code, STORAGE_ERROR);
        wait::until("the cause", || !problems(&cluster.broker, "open transaction").is_empty());
        producer = cluster.end("writer", 5, producer, commits).expect("it ends");
        if commits {
            cluster.settled("t", 0);
            assert_eq!(start_after_passes(&cluster.broker), 0);
            assert_eq!(try_append(&mut client), STORAGE_ERROR);
            // The group rests before the marker, as a consumer does that commits what it has got.
            commit(&mut client, "g", &[5]);
        }
    }
    wait::until("producers go on", || try_append(&mut client) == 0);
    assert_eq!(start_after_passes(&cluster.broker), 4, "the group's offset stays readable");
}

#[test]
fn compaction_stops_at_the_hold() {
    let broker = holding(&launch(), "g:t").start();
    let mut client = broker.connect();
    let compacted = [SMALL, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
    client.create("t", 1, &compacted);
    for _ in 0..12 {
        client.accepted("t", 0, batch::keyed(b"key", &[0; 1000]));
    }
    commit(&mut client, "g", &[5]);
    wait::until("a compaction", || consume(&mut client, "t", 0, 0)[0].0 != 0);
    start_after_passes(&broker);
    let offsets = consume(&mut client, "t", 0, 0).into_iter().map(|(offset, _)| offset);
    assert_eq!(Vec::from_iter(offsets), Vec::from_iter(3..12));
}

/// Retention's interval and the delay of deletions outlast the test. A segment exceeds the disk.
fn on_small_disk(engine: &str, mount: &Mount) -> Broker {
    let launch = Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper()).shards(2);
    let launch = launch.set("log.initial.task.delay.ms=0").set("offsets.topic.num.partitions=2");
    let broker = holding(&launch, "group:topic").set("log.segment.delete.delay.ms=3600000").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[AT_ONCE]);
    coordinated(&mut client);
    broker
}

#[test]
fn a_full_disk_keeps_held_records_and_drains_when_the_group_commits() {
    if !crate::mounting::can_mount() {
        return;
    }
    for engine in sampled(ENGINES) {
        let mount = Mount::tmpfs("size=64m");
        let broker = on_small_disk(engine, &mount);
        let mut client = broker.connect();
        let batch = large(1, 250_000);
        // The second round shows that a log which has resumed still has its hold.
        for _ in 0..2 {
            while client.produce("topic", 0, batch.clone()).error_code == 0 {}
            let start = client.list_offset("topic", 0, -2).1;
            let end = client.end("topic", 0);
            assert!(start + 50 < end, "{start} to {end}");
            // The group stays one record behind, so the log is never deleted as a whole.
            wait::until("the commit", || freeing::commit(&mut client, end - 1) == 0);
            wait::until("space is free", || segment_bytes(&mount, "topic") < 16 << 20);
            wait::until("writing", || client.produce("topic", 0, batch.clone()).error_code == 0);
            assert_eq!(consume(&mut client, "topic", 0, end - 1).len(), 2);
        }
    }
}

#[test]
fn consumed_records_leave_a_small_disk_before_it_fills() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=64m");
    let broker = on_small_disk("auto", &mount);
    let mut client = broker.connect();
    let batch = large(1, 250_000);
    for round in 1..=3 {
        for _ in 0..40 {
            client.accepted("topic", 0, batch.clone());
        }
        assert_eq!(freeing::commit(&mut client, 40 * round - 1), 0);
        wait::until("space is free", || segment_bytes(&mount, "topic") < 4 << 20);
    }
}
