//! Groups go back to the offset at which a log has lost its end.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use uringlog::format::root_files::CUTS;

use crate::api::transactions::client::Cluster;
use crate::host::freeing::set_config;
use crate::monitor::monitoring::{commit, commit_at_once};
use crate::support::process::{Launch, directory};
use crate::support::{batch, files, wait};

const LOWERED: &str = "offset is lowered from";
const PAGE_CACHE: [&str; 2] = ["--durability", "page-cache"];
const WARNING: &str = "beyond the log's end";

fn launch() -> Launch {
    let settings = ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=1"];
    settings.into_iter().fold(Launch::new("auto").shards(2), Launch::set)
}

fn append(cluster: &Cluster, records: usize) {
    let mut client = cluster.broker.connect();
    for _ in 0..records {
        client.accepted("t", 0, batch::of(&["a"]));
    }
}

fn offset(cluster: &Cluster, group: &str) -> i64 {
    let (code, offset) = cluster.offset((group, "t", 0), false);
    assert_eq!(code, 0, "{group}");
    offset
}

fn segment(launch: &Launch) -> PathBuf {
    launch.place().join("t-0/00000000000000000000.log")
}

fn position_of(offset: u64) -> u64 {
    offset * u64::try_from(batch::of(&["a"]).len()).expect("it is small")
}

fn cut_at(launch: &Launch, offset: u64) {
    let file = File::options().write(true).open(segment(launch));
    file.and_then(|file| file.set_len(position_of(offset))).expect("it is ours");
}

fn damage(launch: &Launch, offset: u64) {
    let file = File::options().write(true).open(segment(launch)).expect("it is ours");
    file.write_all_at(b"?", position_of(offset + 1) - 2).expect("it is ours");
}

/// Topic `t` has 20 records. The groups `a` and `b`, which have different coordinators, have read
/// them all, and `slow` has read 4.
fn consumed(launch: &Launch) -> Cluster {
    let cluster = Cluster::new(launch.start());
    let mut client = cluster.broker.connect();
    client.create("t", 1, &[]);
    append(&cluster, 20);
    for (group, offset) in [("a", 20), ("b", 20), ("slow", 4)] {
        commit(&mut client, group, &[offset]);
    }
    cluster
}

/// Leaves 12 of the 20 records of a server in the page-cache mode.
fn cut_power(launch: &Launch) {
    consumed(&launch.clone().with(&PAGE_CACHE).set("uringlog.sync.interval.ms=0")).broker.kill();
    cut_at(launch, 12);
    files::reboot(launch);
}

/// Starts the server, lets new records pass the old offsets, and expects the groups at `cut`.
fn check_lowered(launch: &Launch, cut: i64) {
    let cluster = Cluster::new(launch.start());
    append(&cluster, 30);
    let offsets = ["a", "b", "slow"].map(|group| offset(&cluster, group));
    assert_eq!(offsets, [cut, cut, cut.min(4)]);
    assert_eq!(cluster.broker.gauge("committed_offsets_beyond_end"), 0);
    let line = format!("committed {LOWERED} 20 to {cut} for group ");
    wait::until("both lines", || cluster.broker.output().matches(&line).count() == 2);
    assert!(!cluster.broker.output().contains(WARNING), "{}", cluster.broker.output());

    // Later commits stay, even beyond the end.
    commit(&mut cluster.broker.connect(), "a", &[25]);
    commit(&mut cluster.broker.connect(), "slow", &[99]);
    let cluster = Cluster::new(cluster.broker.kill().start());
    assert_eq!(["a", "b", "slow"].map(|group| offset(&cluster, group)), [25, cut, 99]);
    assert!(!cluster.broker.output().contains(LOWERED));
    wait::until("the file is removed", || !launch.place().join(CUTS).exists());
}

#[test]
fn after_one_topic_is_restored() {
    let launch = launch();
    let work = directory();
    let [backup, restored] = ["backup", "restored"].map(|name| work.path().join(name));
    let cluster = Cluster::new(launch.start());
    cluster.broker.connect().create("t", 1, &[]);
    append(&cluster, 10);
    launch.run(&["backup"], &[launch.place(), &backup]);
    append(&cluster, 10);
    for (group, offset) in [("a", 20), ("b", 20), ("slow", 4)] {
        commit(&mut cluster.broker.connect(), group, &[offset]);
    }
    cluster.broker.stop();
    launch.run(&["restore"], &[&backup, &restored]);
    fs::remove_dir_all(launch.place().join("t-0")).expect("it is ours");
    fs::rename(restored.join("t-0"), launch.place().join("t-0")).expect("it is ours");
    // This run never opens the partition.
    launch.start().stop();
    check_lowered(&launch, 10);
}

#[test]
fn after_a_repair_of_the_last_batch() {
    let launch = consumed(&launch()).broker.stop().1;
    damage(&launch, 19);
    let work = directory();
    let repaired = work.path().join("repaired");
    let repair = launch.command(&["repair", "--to"]).args([&repaired, launch.place()]).output();
    assert!(repaired.exists(), "{repair:?}");
    check_lowered(&launch.in_directory(&repaired), 19);
}

#[test]
fn after_a_power_cut_that_leaves_no_trace() {
    let launch = launch();
    cut_power(&launch);
    check_lowered(&launch.with(&PAGE_CACHE), 12);
}

#[test]
fn after_the_folder_is_lost() {
    let launch = consumed(&launch()).broker.stop().1;
    fs::remove_dir_all(launch.place().join("t-0")).expect("it is ours");
    check_lowered(&launch, 0);
}

#[test]
fn a_gap_is_no_cut() {
    let cluster = consumed(&launch());
    commit(&mut cluster.broker.connect(), "b", &[50]);
    let launch = cluster.broker.stop().1;
    damage(&launch, 7);
    let work = directory();
    let repaired = work.path().join("repaired");
    let repair = launch.command(&["repair", "--to"]).args([&repaired, launch.place()]).output();
    assert!(repaired.join("t-0/lost.jsonl").exists(), "{repair:?}");
    let cluster = Cluster::new(launch.in_directory(&repaired).start());
    assert_eq!(["a", "b", "slow"].map(|group| offset(&cluster, group)), [20, 50, 4]);
}

#[test]
fn a_request_that_precedes_all_producers_finds_the_cut() {
    for is_commit in [false, true] {
        let launch = consumed(&launch()).broker.stop().1;
        cut_at(&launch, 10);
        let cluster = Cluster::new(launch.start());
        if is_commit {
            commit_at_once(&mut cluster.broker.connect(), "a", &[15]);
        }
        assert_eq!(offset(&cluster, "a"), if is_commit { 15 } else { 10 });
    }
}

#[test]
fn a_coordinator_that_is_offline_holds_up_nobody_and_applies_the_cut_later() {
    let launch = consumed(&launch()).broker.stop().1;
    cut_at(&launch, 10);
    // The group `a` is in partition 1, which this file keeps from opening.
    let obstacle = launch.place().join("__consumer_offsets-1/00000000000000000099.log.gz");
    fs::write(&obstacle, "x").expect("there is room");
    let cluster = Cluster::new(launch.start());
    append(&cluster, 30);
    assert_eq!(offset(&cluster, "b"), 10);
    commit_at_once(&mut cluster.broker.connect(), "b", &[35]);
    cluster.broker.kill();

    fs::remove_file(obstacle).expect("it is ours");
    let cluster = Cluster::new(launch.start());
    wait::until("it is lowered unasked", || !launch.place().join(CUTS).exists());
    assert_eq!(["a", "b"].map(|group| offset(&cluster, group)), [10, 35]);
}

#[test]
fn a_pending_offset_is_lowered_within_its_transaction() {
    let cluster = consumed(&launch());
    let producers = ["commits", "aborts"].map(|name| {
        let producer = cluster.init(name, 600_000);
        commit(&mut cluster.broker.connect(), name, &[4]);
        assert_eq!(cluster.add_offsets(name, producer, name), 0);
        assert_eq!(cluster.commit_offset(name, 3, producer, (name, "t", 0), 20), 0);
        (name, producer)
    });
    let launch = cluster.broker.stop().1;
    cut_at(&launch, 10);
    let cluster = Cluster::new(launch.start());
    append(&cluster, 30);
    wait::until("all are lowered", || !launch.place().join(CUTS).exists());

    let cluster = Cluster::new(cluster.broker.kill().start());
    for ((name, producer), expected) in producers.into_iter().zip([10, 4]) {
        assert!(cluster.end(name, 4, producer, name == "commits").is_ok());
        wait::until("the marker", || cluster.offset((name, "t", 0), true).0 == 0);
        assert_eq!(offset(&cluster, name), expected);
    }
}

#[test]
fn a_hold_keeps_the_new_records_across_restarts() {
    let settings = [
        "uringlog.retention.groups=a:t",
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=50",
    ];
    let launch = settings.into_iter().fold(launch(), Launch::set);
    consumed(&launch).broker.stop();
    cut_at(&launch, 10);
    let cluster = Cluster::new(launch.start());
    // Each new record gets a segment of its own.
    set_config(&mut cluster.broker.connect(), "t", "internal.segment.bytes", "1024");
    for _ in 0..15 {
        cluster.broker.connect().accepted("t", 0, batch::large(1, 900));
    }

    let broker = cluster.broker.kill().start();
    let mut client = broker.connect();
    set_config(&mut client, "t", "retention.ms", "1");
    wait::until("a pass", || client.list_offset("t", 0, -2).1 != 0);
    assert_eq!(client.list_offset("t", 0, -2).1, 10);
}

#[test]
fn recover_and_backup_lower_the_offsets_without_being_told_the_mode() {
    let launch = launch();
    cut_power(&launch);
    let work = directory();
    let [backup, restored] = ["backup", "restored"].map(|name| work.path().join(name));
    launch.run(&["backup"], &[launch.place(), &backup]);
    launch.run(&["restore"], &[&backup, &restored]);
    launch.run(&["recover"], &[launch.place()]);
    for launch in [launch.clone(), launch.in_directory(&restored)] {
        assert!(!launch.place().join(CUTS).exists());
        assert_eq!(offset(&Cluster::new(launch.start()), "a"), 12);
    }
}
