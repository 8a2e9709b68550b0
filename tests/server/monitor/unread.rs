//! Offsets that are deleted before a consumer group has read them, wherever they show.

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use serde_json::json;
use uringlog::units::Timestamp;

use crate::monitor::deletions::trim;
use crate::monitor::group_offsets::{json, said};
use crate::monitor::lag::status;
use crate::monitor::limits::problems;
use crate::monitor::monitoring::{commit, commit_at_once, launch};
use crate::support::client::{Client, text};
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

const METRIC: &str = "unread_offsets_deleted";
const LOST: &str = "has lost";
const EARLIEST: i64 = -2;

fn eager() -> Launch {
    launch().set("log.initial.task.delay.ms=0").set("log.retention.check.interval.ms=20")
}

fn sentence(group: &str, offsets: u64) -> String {
    format!("Group {group} has lost {offsets} unread offsets of topic t")
}

/// Appends two records that have expired already, and waits until retention has deleted them.
fn expire_two(client: &mut Client, partition: i32) {
    let base = client.accepted("t", partition, batch::at(Timestamp(1), &["old"; 2]));
    wait::until("retention", || client.list_offset("t", partition, EARLIEST).1 == base + 2);
}

/// Checks the status page and `group describe`.
#[track_caller]
fn check_shown(broker: &Broker, group: &str, offsets: u64) {
    let expected = sentence(group, offsets);
    assert_eq!(problems(broker, &expected).len(), 1, "{:?}", problems(broker, ""));
    let command = format!("uringlog group describe {group}");
    assert!(said(broker, &command).contains(&expected), "{}", said(broker, &command));
    assert_eq!(json(broker, &command)[0]["unread_offsets_deleted"], offsets);
}

#[test]
fn a_loss_is_named_although_the_group_moves_on_at_once() {
    let broker = eager().start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    commit(&mut client, "late", &[1, 0]);
    commit(&mut client, "prompt", &[2, 2]);
    for partition in 0..2 {
        expire_two(&mut client, partition);
    }
    commit_at_once(&mut client, "late", &[2, 2]);

    wait::until("it is logged unasked", || broker.output().contains("Group late has lost"));
    check_shown(&broker, "late", 3);
    let series = "uringlog_unread_offsets_deleted_total{group=\"late\",topic=\"t\"} 3\n";
    assert!(broker.get("/metrics").contains(series));
    assert_eq!(broker.count(METRIC), 3);
    assert_eq!(problems(&broker, LOST).len(), 1);
    assert!(!said(&broker, "uringlog group describe prompt").contains(LOST));

    said(&broker, "uringlog group delete late");
    assert_eq!(problems(&broker, LOST), [""; 0]);
    assert_eq!(broker.count(METRIC), 3);
}

#[test]
fn a_loss_is_a_lower_bound_if_a_partition_with_deletions_had_no_commit() {
    let broker = eager().start();
    let mut client = broker.connect();
    client.create("t", 4, &[]);
    commit(&mut client, "late", &[0]);
    commit(&mut client, "prompt", &[2]);
    // Partition 3 loses nothing.
    for partition in [1, 2, 0] {
        expire_two(&mut client, partition);
    }
    let expected = "Group late has lost at least 2 unread offsets of topic t to retention or a \
                    trim. The count leaves out t-1, t-2, where it had no commit.";
    let uncounted = json!([{"topic": "t", "partition": 1}, {"topic": "t", "partition": 2}]);
    let check = |broker: &Broker| {
        wait::until("it is shown", || problems(broker, expected).len() == 1);
        assert!(said(broker, "uringlog group describe late").contains(expected));
        let described = &json(broker, "uringlog group describe late")[0];
        for group in [described, &status(broker, "group=late")["group"]] {
            assert_eq!(group["unread_offsets_deleted"], 2);
            assert_eq!(group["unread_uncounted_partitions"], uncounted);
        }
    };
    wait::until("it is logged", || broker.output().contains(expected));
    assert!(said(&broker, "uringlog group describe prompt").contains("may have lost"));
    assert!(problems(&broker, "prompt").is_empty() && !broker.output().contains("prompt"));
    commit_at_once(&mut client, "late", &[0, 2, 2]);
    check(&broker);

    // After a restart, only the missing commits show it.
    said(&broker, "uringlog group delete-offsets late --topic t:1,2");
    check(&broker.stop().1.start());
}

#[test]
fn a_loss_ends_with_its_group_its_offsets_or_its_topic() {
    let broker = eager().set("offsets.retention.check.interval.ms=20").start();
    let mut client = broker.connect();
    let delete_group = |_: &mut Client| drop(said(&broker, "uringlog group delete g"));
    let delete_offsets =
        |_: &mut Client| drop(said(&broker, "uringlog group delete-offsets g --topic t"));
    let replace_topic = |client: &mut Client| {
        client.delete("t");
        client.create("t", 1, &[]);
    };
    let expire = |client: &mut Client| {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(2);
        let topic = OffsetCommitRequestTopic::default().with_name(TopicName(text("t")));
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text("g")))
            .with_retention_time_ms(1)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        assert_eq!(client.call(&request, 4).topics[0].partitions[0].error_code, 0);
        wait::until("the group expires", || status(&broker, "")["group_count"] == 0);
    };
    let removals: [&dyn Fn(&mut Client); _] =
        [&delete_group, &delete_offsets, &replace_topic, &expire];

    client.create("t", 1, &[]);
    commit(&mut client, "g", &[0]);
    for (round, remove) in (1..).zip(removals) {
        expire_two(&mut client, 0);
        wait::until("it is counted", || broker.count(METRIC) == 2 * round);
        check_shown(&broker, "g", 2);
        remove(&mut client);
        let end = client.end("t", 0);
        commit_at_once(&mut client, "g", &[end]);
        assert_eq!(problems(&broker, LOST), [""; 0], "round {round}");
        assert_eq!(json(&broker, "uringlog group describe g")[0]["unread_offsets_deleted"], 0);
    }
    assert!(broker.get("/metrics").contains("_deleted_total{group=\"g\",topic=\"t\"} 8\n"));
    let output = broker.stop().0.output;
    assert!(output.matches(&sentence("g", 2)).count() == 4 && !output.contains("That makes"));
}

#[test]
fn an_abandoned_group_gets_few_lines_and_a_restart_counts_nothing_again() {
    const PASSES: u64 = 12;
    let broker = eager().set("uringlog.metrics.series.max=0").start();
    let mut client = broker.connect();
    client.create("t", 1, &[]);
    commit(&mut client, "gone", &[0]);
    expire_two(&mut client, 0);
    wait::until("it is logged", || broker.output().contains(&sentence("gone", 2)));
    for _ in 1..PASSES {
        expire_two(&mut client, 0);
    }
    wait::until("it is counted", || broker.count(METRIC) == 2 * PASSES);
    assert!(!broker.get("/metrics").contains("gone"));
    let (stopped, launch) = broker.stop();
    let counts = stopped.output.lines().filter_map(|line| {
        line.split_once("Group gone has lost ")?.1.split(' ').next()?.parse::<u64>().ok()
    });
    let counts = Vec::from_iter(counts);
    assert!(counts.len() <= 4 && counts.iter().sum::<u64>() == 2 * PASSES, "{counts:?}");

    let broker = launch.start();
    wait::until("it is shown", || !problems(&broker, LOST).is_empty());
    check_shown(&broker, "gone", 2 * PASSES);
    assert!(broker.count(METRIC) == 0 && !broker.output().contains(LOST));
    expire_two(&mut broker.connect(), 0);
    wait::until("it is counted", || broker.count(METRIC) == 2);
    check_shown(&broker, "gone", 2 * PASSES + 2);

    let broker = broker.kill().start();
    let earlier = format!("before this start: {}", sentence("gone", 2 * PASSES + 2));
    wait::until("it is logged", || broker.count(METRIC) == 0 && broker.output().contains(&earlier));
    assert_eq!(broker.count(METRIC), 0);
    assert_eq!(broker.output().matches(LOST).count(), 1);
}

#[test]
fn a_topic_that_drops_counts_for_each_holder_even_without_an_offset() {
    let holds = eager().set("uringlog.retention.groups=absent:t,slow:t");
    let broker = holds.set("uringlog.retention.drop.topics=t").start();
    let mut client = broker.connect();
    client.create("t", 1, &[("segment.bytes", "1048576"), ("retention.bytes", "1500000")]);
    commit(&mut client, "slow", &[1]);
    for seed in 0..6 {
        client.accepted("t", 0, batch::large(seed, 600_000));
    }
    let start = wait::for_some("both groups are counted", || {
        let start = client.list_offset("t", 0, EARLIEST).1.cast_unsigned();
        (3 <= start && broker.count(METRIC) == 2 * start - 1).then_some(start)
    });
    check_shown(&broker, "slow", start - 1);
    check_shown(&broker, "absent", start);
    wait::until("it is logged", || broker.output().contains("Group absent has lost"));
}

#[test]
fn the_first_pass_after_a_start_is_counted() {
    let launch = launch();
    let broker = launch.clone().set("log.initial.task.delay.ms=3600000").start();
    let mut client = broker.connect();
    client.create("t", 1, &[]);
    client.accepted("t", 0, batch::at(Timestamp(1), &["old"; 5]));
    commit(&mut client, "late", &[1]);
    broker.kill();

    let broker = eager().in_directory(launch.place()).start();
    let mut client = broker.connect();
    wait::until("retention", || client.list_offset("t", 0, EARLIEST).1 == 5);
    commit(&mut client, "late", &[5]);
    check_shown(&broker, "late", 4);
    assert_eq!(broker.count(METRIC), 4);
}

#[test]
fn a_trim_and_the_size_limit_are_counted_and_compaction_is_not() {
    let broker = eager().set("log.cleaner.backoff.ms=20").start();
    let mut client = broker.connect();
    let compacted = [
        ("cleanup.policy", "compact,delete"),
        ("max.compaction.lag.ms", "1"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    client.create("t", 1, &compacted);
    commit(&mut client, "late", &[0]);
    wait::until("compaction", || {
        let end = client.accepted("t", 0, batch::keyed(b"key", b"value"));
        5 < end && batch::consume(&mut client, "t", 0, 0)[0].0 != 0
    });
    assert_eq!((broker.count(METRIC), problems(&broker, LOST).len()), (0, 0));

    trim(&mut client, "t", 3);
    commit_at_once(&mut client, "late", &[3]);
    check_shown(&broker, "late", 3);

    said(&broker, "uringlog config set topic/t retention.bytes=0");
    let end = client.end("t", 0).cast_unsigned();
    wait::until("retention", || broker.count(METRIC) == end);
    check_shown(&broker, "late", end);
}
