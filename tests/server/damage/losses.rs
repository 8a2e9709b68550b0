//! Losses, found by a start or by the scrubber: the report, the log, the metrics, the leader epoch,
//! and what consumers get. Pitfalls C2 and C19.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use kafka_protocol::messages::fetch_response::PartitionData;
use serde_json::Value;
use uringlog::Timestamp;
use uringlog::format::batch::RecordBatch;

use crate::api::transactions::client::Cluster;
use crate::support::client::{FETCH, PRODUCE, fetch_request};
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, batch, files, sampled, wait};

const FENCED_LEADER_EPOCH: i16 = 74;
pub const BATCH_BYTES: u64 = 2_070;

pub fn scrubbing(launch: &Launch) -> Launch {
    let launch = launch.clone().set("log.initial.task.delay.ms=0");
    launch.set("uringlog.scrub.interval.ms=50").set("uringlog.scrub.bytes.per.second=1000000000")
}

/// Waits for a pass that begins after now.
pub fn await_pass(broker: &Broker) {
    let before = broker.count("scrub_passes");
    wait::until("a whole pass", || before + 2 <= broker.count("scrub_passes"));
}

/// Kind and offsets of each line in a folder's report.
pub fn reported(folder: &Path) -> Vec<String> {
    let text = fs::read_to_string(folder.join("lost.jsonl")).unwrap_or_default();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let words =
        |line: Value| format!("{} {} {}", line["kind"], line["from_offset"], line["to_offset"]);
    lines.map(|line| words(line).replace('"', "")).collect()
}

/// Offsets 0 to 44, ten to a segment; a record's time is its offset plus 1,000.
pub fn filled(launch: &Launch) -> Broker {
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("internal.segment.bytes", "21000"), ("retention.ms", "-1")]);
    for offset in 0..45 {
        client.accepted("topic", 0, batch::at(Timestamp(1_000 + offset), &[[b'x'; 2_000]]));
    }
    broker.await_written();
    broker
}

pub fn offsets(broker: &Broker, from: i64) -> Vec<i64> {
    batch::consume(&mut broker.connect(), "topic", 0, from).iter().map(|record| record.0).collect()
}

pub fn folder(launch: &Launch) -> PathBuf {
    launch.place().join("topic-0")
}

pub fn segment(launch: &Launch, base: u64) -> fs::File {
    let path = folder(launch).join(format!("{base:020}.log"));
    fs::File::options().read(true).write(true).open(path).expect("it is there")
}

pub fn flip(launch: &Launch, offset: u64, byte: u64) {
    let file = segment(launch, offset / 10 * 10);
    let mut found = [0];
    let at = offset % 10 * BATCH_BYTES + byte;
    file.read_exact_at(&mut found, at).expect("it is that long");
    file.write_all_at(&[found[0] ^ 4], at).expect("it is ours");
}

pub fn epoch(broker: &Broker) -> i32 {
    let metadata = broker.connect().try_metadata(Some("topic")).expect("an answer");
    metadata.topics[0].partitions[0].leader_epoch
}

/// As a consumer that has read up to offset 45 in epoch 0.
fn resume(broker: &Broker, believed: i32) -> PartitionData {
    let mut request = fetch_request("topic", 0, 45, 1 << 20);
    let wanted = &mut request.topics[0].partitions[0];
    wanted.current_leader_epoch = believed;
    wanted.last_fetched_epoch = 0;
    broker.connect().call(&request, FETCH).responses.remove(0).partitions.remove(0)
}

fn assert_all_served_but(broker: &Broker, lost: &[i64]) {
    let mut client = broker.connect();
    for from in 0..45 {
        let expected: Vec<i64> = (from..45).filter(|offset| !lost.contains(offset)).collect();
        assert_eq!(offsets(broker, from), expected);
        let one = client.fetch("topic", 0, from, 1).records.unwrap_or_default();
        assert_eq!(batch::records(&one)[0].0, expected[0]);
        assert_eq!(client.list_offset("topic", 0, 1_000 + from), (0, expected[0]));
    }
}

#[test]
fn a_consumer_reaches_the_end_of_a_log_whose_last_records_are_lost() {
    for (engine, (kept, shards)) in ENGINES.into_iter().zip([(0, 1), (3, 2)]) {
        let launch = Launch::new(engine).shards(shards).with(&["--durability", "page-cache"]);
        filled(&launch).kill();
        segment(&launch, 30).set_len(kept * BATCH_BYTES).expect("it is ours");
        segment(&launch, 40).set_len(0).expect("it is ours");
        let broker = launch.start();
        let lost = 30 + kept.cast_signed();
        assert_eq!(offsets(&broker, 0), Vec::from_iter(0..lost));
        let fetched = |from| broker.connect().fetch("topic", 0, from, 1 << 20).records;
        for from in [lost, 39] {
            let bytes = fetched(from).unwrap_or_default();
            let header = *RecordBatch::decode(bytes.into()).expect("a batch").header();
            assert_eq!(
                (header.last_offset().map(|offset| offset.0), header.record_count),
                (Some(39), 0)
            );
        }
        let behind_another = |from| {
            let mut request = fetch_request("other", 0, 0, 1 << 20);
            request.topics.extend(fetch_request("topic", 0, from, 100).topics);
            let response = broker.connect().call(&request, FETCH).responses.remove(1);
            response.partitions[0].records.as_ref().map_or(0, |records| records.len())
        };
        broker.connect().create("other", 1, &[]);
        broker.connect().accepted("other", 0, batch::of(&["first"]));
        assert_eq!([lost - 1, lost].map(behind_another), [0, 61], "too large is not lost");
        assert!(fetched(40).is_none_or(|records| records.is_empty()));
        assert_eq!(broker.connect().accepted("topic", 0, batch::of(&["new"])), 40);
        assert_eq!(offsets(&broker, lost), [40]);
    }
}

#[test]
fn a_reader_of_committed_records_passes_a_gap_up_to_an_open_transaction() {
    let launch = Launch::new("auto").set("transaction.state.log.num.partitions=1");
    let cluster = Cluster::new(filled(&launch));
    let open = batch::transactional(cluster.init("id", 600_000), 0, &["in a new segment"]);
    assert_eq!(cluster.produce("id", PRODUCE, "topic", 0, open), 0);
    cluster.broker.stop();
    segment(&launch, 40).set_len(0).expect("it is ours");
    let broker = launch.start();
    let fetched = |from| {
        let request = fetch_request("topic", 0, from, 1 << 20).with_isolation_level(1);
        let response = broker.connect().call(&request, FETCH).responses.remove(0);
        response.partitions[0].records.clone().unwrap_or_default()
    };
    let header = *RecordBatch::decode(fetched(40).into()).expect("a batch").header();
    assert_eq!((header.base_offset, header.last_offset_delta, header.record_count), (44, 0, 0));
    assert!(fetched(45).is_empty());
}

#[test]
fn times_are_found_behind_a_damaged_first_batch_without_a_time_index() {
    let (_, launch) = filled(&Launch::new("auto")).stop();
    flip(&launch, 10, 16);
    fs::write(folder(&launch).join(format!("{:020}.timeindex", 10)), "").expect("it is ours");
    assert_all_served_but(&launch.start(), &[10]);
}

#[test]
fn a_consumer_at_a_lost_first_batch_is_not_out_of_range() {
    let (_, launch) = filled(&Launch::new("auto")).stop();
    flip(&launch, 0, 16);
    fs::remove_file(folder(&launch).join(format!("{:020}.index", 0))).expect("it is ours");
    let written = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000);
    segment(&launch, 0).set_modified(written).expect("it is ours");
    for _ in 0..2 {
        assert_all_served_but(&launch.start(), &[0]);
        assert_eq!(
            segment(&launch, 0).metadata().and_then(|metadata| metadata.modified()).ok(),
            Some(written)
        );
        assert_eq!(reported(&folder(&launch)), ["quarantined 0 1"]);
    }
}

/// Pitfall C2: damage behind a clean stop is never looked for.
#[test]
fn what_the_scrubber_finds_is_reported_once_never_served_and_left_in_place() {
    // A record, a length, a base offset, a magic and a checksum.
    let flips = [(0, 900), (5, 10), (11, 7), (19, 16), (20, 18)];
    for engine in sampled(ENGINES) {
        let launch = Launch::new(engine).shards(2);
        let broker = filled(&scrubbing(&launch));
        await_pass(&broker);
        assert_all_served_but(&broker, &[]);
        assert_eq!((broker.gauge("last_loss_timestamp_seconds"), epoch(&broker)), (0, 0));
        flips.iter().for_each(|(offset, byte)| flip(&launch, *offset, *byte));
        wait::until("all is found", || epoch(&broker) == 5);
        await_pass(&broker);
        let lost = flips.map(|(offset, _)| offset.cast_signed());
        let mut lines = reported(&folder(&launch));
        lines.retain(|line| {
            lost.iter().all(|offset| *line != format!("damaged {offset} {}", offset + 1))
        });
        assert_eq!((lines, broker.count("losses"), broker.count("lost_offsets")), (vec![], 5, 5));
        wait::until("it is said", || broker.output().contains("damaged, offsets 11 to before 12"));
        assert_eq!(resume(&broker, 0).error_code, FENCED_LEADER_EPOCH);
        assert_eq!(resume(&broker, 5).error_code, 0);
        assert_all_served_but(&broker, &lost);
        broker.stop();

        // As an editor saves it.
        let path = folder(&launch).join("lost.jsonl");
        let text = fs::read_to_string(&path).expect("it is there").replace('\n', "\r\n\r\n");
        fs::write(path, format!("\u{feff}{text}seen")).expect("it is ours");
        let launch = launch.set("uringlog.scrub.bytes.per.second=0");
        for _after in ["a stop", "a kill"] {
            let broker = launch.start();
            assert_all_served_but(&broker, &lost);
            assert_eq!((broker.count("losses"), epoch(&broker)), (0, 5));
            assert_ne!(broker.gauge("last_loss_timestamp_seconds"), 0);
        }
        flips.iter().for_each(|(offset, byte)| flip(&launch, *offset, *byte));
        assert_all_served_but(&launch.start(), &[]);
    }
}

#[test]
fn a_lost_abort_marker_hides_no_later_transaction() {
    let launch = scrubbing(&Launch::new("auto")).set("transaction.state.log.num.partitions=1");
    let cluster = Cluster::new(launch.start());
    let mut client = cluster.broker.connect();
    client.create("topic", 1, &[("internal.segment.bytes", "1024")]);
    let mut producer = cluster.init("id", 600_000);
    for value in ["aborted", "committed"] {
        let batch = batch::transactional(producer, 0, &[value]);
        assert_eq!(cluster.produce("id", PRODUCE, "topic", 0, batch), 0);
        producer = cluster.end("id", 5, producer, value == "committed").expect("it ends");
        cluster.settled("topic", 0);
    }
    client.accepted("topic", 0, batch::large(1, 900));
    segment(&launch, 0).write_all_at(&[0; 100], 0).expect("it is ours");
    wait::until("it is found", || reported(&folder(&launch)) == ["damaged 0 2"]);
    assert_eq!(cluster.committed("topic", 0), ["committed"]);
}

/// Pitfall E5: background reads fill the page cache, which a container is charged for.
#[test]
fn a_pass_goes_on_after_a_restart_and_fills_no_page_cache() {
    let launch = Launch::new("auto");
    filled(&launch).stop();
    flip(&launch, 3, 900);
    flip(&launch, 33, 900);
    fs::remove_file(folder(&launch).join("00000000000000000020.log")).expect("it is there");
    fs::write(launch.place().join("scrub-position"), "topic 0 30\n").expect("it is ours");
    let advice = rustix::fs::Advice::DontNeed;
    rustix::fs::fadvise(segment(&launch, 10), 0, None, advice).expect("a file");
    let path = folder(&launch).join("00000000000000000010.log");
    let cached = || Command::new("fincore").arg(&path).output().ok().map(|output| output.stdout);
    let before = cached();
    if before.is_none() {
        crate::skip::skip("the check of the page cache needs fincore");
    }
    let broker = scrubbing(&launch).start();
    await_pass(&broker);
    assert_eq!(reported(&folder(&launch)), ["damaged 33 34", "damaged 3 4", "missing 20 30"]);
    assert_eq!(cached(), before);
}

#[test]
fn what_compaction_and_retention_take_away_is_no_loss() {
    let launch = scrubbing(&Launch::new("auto")).set("log.retention.check.interval.ms=1");
    let broker = launch.set("log.cleaner.backoff.ms=1").start();
    let mut client = broker.connect();
    let small = ("internal.segment.bytes", "1024");
    client.create("keyed", 1, &[small, ("cleanup.policy", "compact")]);
    client.create("brief", 1, &[small, ("retention.bytes", "3000")]);
    wait::until("all have run side by side", || {
        for (key, topic) in (0..8).zip(["keyed", "brief"].iter().cycle()) {
            client.accepted(topic, 0, batch::keyed(&[key], &[0; 300]));
        }
        ["scrub_passes", "cleaner_rounds", "segments_deleted"]
            .iter()
            .all(|counter| 5 < broker.count(counter))
    });
    assert_eq!(broker.count("losses"), 0);
}

/// Pitfall C19: a log loses its end, and consumers beyond it reset their position without noticing.
#[test]
fn what_a_start_finds_is_reported_once_and_consumers_learn_where_the_log_parts() {
    for (case, line, end) in [
        ("torn", "truncated 43 45", 43),
        ("whole batches", "truncated 43 45", 43),
        ("folder", "truncated 0 45", 0),
        ("repaired", "quarantined 13 14", -1),
        ("report", "quarantined 13 null", -1),
    ] {
        let launch = filled(&Launch::new("auto")).stop().1;
        match case {
            "torn" => segment(&launch, 40).set_len(3 * BATCH_BYTES + 99).expect("it is ours"),
            "whole batches" => segment(&launch, 40).set_len(3 * BATCH_BYTES).expect("it is ours"),
            "folder" => fs::remove_dir_all(folder(&launch)).expect("it is ours"),
            _ => flip(&launch, 13, 900),
        }
        let kept = crate::support::process::directory();
        let launch = if end < 0 { repaired(launch, &kept.path().join("copy")) } else { launch };
        if case == "report" {
            fs::remove_file(folder(&launch).join("lost.jsonl")).expect("repair has written it");
        }
        for losses in [u64::from(case != "repaired"), 0] {
            let broker = scrubbing(&launch).start();
            broker.connect().accepted("topic", 0, batch::of(&["new"]));
            await_pass(&broker);
            wait::until("the epoch is raised", || epoch(&broker) == 1);
            assert_eq!(reported(&folder(&launch)), [line], "{case}");
            assert_eq!(broker.count("losses"), losses, "{case}");
            assert_eq!(resume(&broker, 0).error_code, FENCED_LEADER_EPOCH, "{case}");
            assert_eq!(resume(&broker, 1).diverging_epoch.end_offset, end, "{case}");
        }
    }
}

pub fn repaired(launch: Launch, to: &Path) -> Launch {
    let repair = launch.command(&["repair", "--to"]).args([to, launch.place()]).output();
    assert_eq!(repair.expect("it runs").status.code(), Some(1));
    launch.in_directory(to)
}

#[test]
fn losses_that_adjoin_are_not_reported_again_as_one() {
    let launch = filled(&Launch::new("auto")).stop().1;
    let kept = crate::support::process::directory();
    segment(&launch, 0).set_len(0).expect("it is ours");
    flip(&launch, 10, 900);
    let launch = repaired(launch, &kept.path().join("copy"));
    for name in ["recovery-point-offset-checkpoint", "durable-points"] {
        fs::remove_file(launch.place().join(name)).expect("a stop has written it");
    }
    assert_all_served_but(&launch.start(), &Vec::from_iter(0..11));
    assert_eq!(reported(&folder(&launch)), ["quarantined 10 11", "missing 0 10"]);
}

#[test]
fn a_torn_write_that_was_never_acknowledged_raises_no_alarm() {
    let launch = filled(&Launch::new("auto")).kill();
    segment(&launch, 40).write_all_at(&[7; 30], 5 * BATCH_BYTES).expect("it is ours");
    let broker = launch.start();
    assert_eq!(reported(&folder(&launch)), ["torn 45 null"]);
    assert_eq!((broker.count("losses"), broker.gauge("last_loss_timestamp_seconds")), (0, 0));
}

#[test]
fn after_a_power_cut_the_page_cache_tier_has_a_new_epoch_and_after_a_kill_it_has_not() {
    let launch = Launch::new("auto").with(&["--durability", "page-cache"]);
    let launch = filled(&launch.set("uringlog.sync.interval.ms=0")).kill();
    assert_eq!(epoch(&launch.start()), 0);
    segment(&launch, 40).set_len(2 * BATCH_BYTES).expect("it is ours");
    assert_eq!(files::names(launch.place(), |name| name == "boot-id").len(), 1);
    fs::write(launch.place().join("boot-id"), "another\n").expect("it is ours");
    for _ in 0..2 {
        let broker = launch.start();
        broker.connect().accepted("topic", 0, batch::of(&["new"; 5]));
        assert_eq!((epoch(&broker), resume(&broker, 1).diverging_epoch.end_offset), (1, 42));
    }
}

#[test]
fn a_segment_that_a_killed_recovery_has_set_aside_is_one_loss() {
    let launch = filled(&Launch::new("auto")).stop().1;
    let path = folder(&launch).join("00000000000000000010.log");
    fs::copy(&path, path.with_extension("log.quarantine")).expect("it is ours");
    segment(&launch, 10).set_len(0).expect("it is ours");
    assert_all_served_but(&launch.start(), &Vec::from_iter(10..20));
    assert_eq!(reported(&folder(&launch)), ["quarantined 10 20"]);
}
