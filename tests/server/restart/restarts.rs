//! What a start reads, opens and answers: durable points, dormant partitions, recovery under way.

use std::fs;
use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{DeleteRecordsRequest, ProduceRequest};
use uringlog::config::{ServerConfig, Sources};
use uringlog::disk::faults::FaultHook;
use uringlog::format::durable_points::{self, FILE_NAME};
use uringlog::format::id::CLUSTER_METADATA_ID;
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions, StopError};

use crate::api::transactions::client::Cluster;
use crate::support::client::{Client, PRODUCE, only, produce_request, text};
use crate::support::process::{Broker, Launch};
use crate::support::{batch, files, wait};

const IDEMPOTENT: (i64, i16) = (7_000, 0);
const DORMANT: &str = "log.initial.task.delay.ms=3600000";
const NOT_LEADER: i16 = 6;
const TIMED_OUT: i16 = 7;

fn launch(engine: &str) -> Launch {
    Launch::new(engine)
        .set("uringlog.sync.interval.ms=1")
        .set("transaction.state.log.num.partitions=1")
}

fn stop(broker: Broker) -> Launch {
    let (stopped, launch) = broker.stop();
    assert!(stopped.status.success(), "{}", stopped.output);
    launch
}

fn await_point(root: &Path, next: u64) {
    wait::until("the point is written", || {
        let bytes = fs::read(root.join(FILE_NAME)).unwrap_or_default();
        let frames = durable_points::frames(&bytes).into_iter().flatten();
        let mut frames = frames.filter(|(name, _)| name.topic != CLUSTER_METADATA_ID);
        frames.any(|(_, point)| point.is_some_and(|point| point.next.0 == next))
    });
}

fn sequenced(sequence: i32) -> Vec<u8> {
    batch::sequenced(IDEMPOTENT, sequence, &[format!("{sequence:02000}")])
}

/// Offsets 0 to 19 are an idempotent producer's, 20 is aborted, 22 in an open transaction.
fn fill(launch: &Launch) -> Broker {
    let cluster = Cluster::new(launch.start());
    let mut client = cluster.broker.connect();
    client.create("kept", 1, &[("retention.ms", "-1"), ("segment.index.bytes", "1024")]);
    for sequence in 0..20 {
        client.accepted("kept", 0, sequenced(sequence));
    }
    for name in ["aborted", "open"] {
        let producer = cluster.init(name, 600_000);
        let batch = batch::transactional(producer, 0, &[name]);
        assert_eq!(cluster.produce(name, PRODUCE, "kept", 0, batch), 0);
        if name == "aborted" {
            cluster.end(name, 5, producer, false).expect("it ends");
            cluster.settled("kept", 0);
        }
    }
    await_point(launch.place(), 23);
    cluster.broker
}

/// Starts on what [`fill`] has left; returns how many headers were read.
fn check(launch: &Launch, sent_again: i32) -> (Cluster, u64) {
    let cluster = Cluster::new(launch.clone().with(&["--log-level", "debug"]).start());
    let mut client = cluster.broker.connect();
    for sequence in 20 - sent_again..20 {
        assert_eq!(client.accepted("kept", 0, sequenced(sequence)), i64::from(sequence));
    }
    assert_eq!(
        cluster.committed("kept", 0),
        Vec::from_iter((0..20).map(|number| format!("{number:02000}")))
    );
    let headers = wait::for_some("it says what it has read", || {
        let output = cluster.broker.output();
        let said = output.split_once("kept-0: offsets")?.1.split_once(" batch headers")?.0;
        said.rsplit(' ').next()?.parse().ok()
    });
    (cluster, headers)
}

/// Pitfalls C5, C8: after a kill every active segment is read whole.
///
/// Pitfall F5: the page-cache mode leaves dirty pages to pile up. A point needs them synced.
#[test]
fn a_start_reads_nothing_before_the_point_and_knows_all_producers() {
    for (engine, mode) in [("uring", "device"), ("plain-file", "page-cache")] {
        let launch = fill(&launch(engine).with(&["--durability", mode])).kill();
        let (cluster, headers) = check(&launch, 5);
        assert_eq!((headers, cluster.stable("kept", 0)), (0, 22), "{engine}");
        stop(cluster.broker);
        assert_eq!(check(&launch, 1).1, 0, "{engine}");
    }
}

/// Directories that [`fill`] has left with version 1 of the file.
fn sample(name: &str) -> Launch {
    let launch = Launch::new("auto");
    let path = format!(
        "{}/tests/data/samples/durable-points-1-{name}.tar.zst",
        env!("CARGO_MANIFEST_DIR")
    );
    let packed = zstd::Decoder::new(fs::File::open(path).expect("it is there")).expect("zstd");
    tar::Archive::new(packed).unpack(launch.place()).expect("a whole archive");
    launch
}

#[test]
fn version_1_of_the_file_is_read() {
    assert_eq!(check(&sample("killed"), 5).1, 0);
    assert_eq!(check(&sample("stopped"), 1).1, 0);
}

#[test]
fn a_missing_torn_or_newer_file_costs_only_time() {
    let newer = b"ULPOINTS\0\0\0\x02 whatever";
    for case in ["missing", "torn", "newer"] {
        let launch = sample("killed");
        let path = launch.place().join(FILE_NAME);
        let spoilt = match case {
            "missing" => fs::remove_file(path),
            "torn" => fs::write(&path, &fs::read(&path).expect("it is there")[..60]),
            _ => fs::write(path, newer),
        };
        spoilt.expect("it is ours");
        assert_eq!(check(&launch, 5).1, 23, "{case}");
        let kept = fs::read(launch.place().join("durable-points.unknown-1")).ok();
        assert_eq!(kept, (case == "newer").then(|| newer.to_vec()));
    }
}

#[test]
fn a_restored_folder_is_served_as_it_is_and_voids_its_points() {
    let launch = sample("stopped");
    let folder = launch.place().join("kept-0");
    let backup = launch.place().join("backup");
    assert!(Command::new("cp").arg("-r").args([&folder, &backup]).status().expect("cp").success());
    let broker = launch.start();
    broker.connect().accepted("kept", 0, sequenced(20));
    broker.connect().accepted("kept", 0, sequenced(21));
    let launch = stop(broker).set("uringlog.sync.interval.ms=0");
    fs::remove_dir_all(&folder).and_then(|()| fs::rename(backup, folder)).expect("it is ours");
    let (cluster, headers) = check(&launch, 1);
    assert_eq!(headers, 23);
    wait::until("it is named", || cluster.broker.output().contains("kept-0 ends at offset 23"));
    let (stopped, _) = cluster.broker.kill().start().stop();
    assert!(!stopped.output.contains("ends at offset"), "{}", stopped.output);
}

#[test]
fn a_clean_start_opens_only_what_is_asked_for() {
    let broker = launch("auto").shards(2).set(DORMANT).start();
    let mut client = broker.connect();
    client.create("many", 6, &[]);
    client.create("doomed", 2, &[]);
    client.accepted("many", 5, batch::of(&["a", "b"]));
    delete_records(&mut client, "many", 5, 1);
    let broker = stop(broker).start();
    assert_eq!(broker.gauge("partitions_unopened"), 8);
    broker.connect().accepted("many", 0, batch::of(&["c"]));
    assert_eq!(broker.gauge("partitions_unopened"), 7);
    broker.connect().delete("doomed");
    let launch = stop(broker);
    assert_eq!(files::names(launch.place(), |name| name.ends_with("-delete")).len(), 2);
    // What has lain dormant through a stop and a kill stands where it stood.
    let broker = launch.start().kill().start();
    assert_eq!(broker.connect().list_offset("many", 5, -2), (0, 1));
    assert_eq!(broker.connect().end("many", 5), 2);
}

#[test]
fn retention_and_compaction_reach_what_nobody_asks_for() {
    let launch = launch("auto");
    let broker = launch.clone().set(DORMANT).set("log.cleaner.enable=false").start();
    let mut client = broker.connect();
    client.create("old", 1, &[("retention.ms", "1")]);
    client.accepted("old", 0, batch::of(&["gone"]));
    client.create("keyed", 1, &[("cleanup.policy", "compact"), ("segment.ms", "1")]);
    for ago_ms in [3_000, 2_000, 1_000] {
        let mut batch = uringlog::BatchBuilder::new(uringlog::Codec::None);
        let record = uringlog::NewRecord::value(uringlog::Timestamp(batch::now().0 - ago_ms), b"v");
        batch.push(&uringlog::NewRecord { key: Some(b"k"), ..record });
        client.accepted("keyed", 0, batch.build().freeze());
    }
    stop(broker);
    let launch = launch.set("log.cleaner.enable=true");
    let broker =
        launch.set("log.initial.task.delay.ms=400").set("log.cleaner.backoff.ms=3600000").start();
    wait::until("retention", || broker.count("segments_deleted") == 1);
    wait::until("compaction", || broker.count("cleaner_records_dropped") == 1);
}

/// A stopped server whose checkpoints have `again-0` from 3 to 4, and that writes them seldom.
fn checkpointed() -> Launch {
    let broker = launch("auto").set("replica.high.watermark.checkpoint.interval.ms=60000").start();
    broker.connect().create("again", 1, &[]);
    broker.connect().accepted("again", 0, batch::of(&["a", "b", "c", "d"]));
    delete_records(&mut broker.connect(), "again", 0, 3);
    stop(broker)
}

#[test]
fn a_topic_made_anew_has_nothing_of_its_namesakes_checkpoints() {
    for is_as_kafka_leaves_it in [false, true] {
        let launch = checkpointed();
        let starts = launch.place().join("log-start-offset-checkpoint");
        let old = launch.place().join("old");
        fs::hard_link(&starts, &old).expect("it is ours");
        let broker = launch.start();
        broker.connect().delete("again");
        broker.connect().create("again", 1, &[]);
        broker.connect().accepted("again", 0, batch::of(&["new"]));
        broker.kill();
        if is_as_kafka_leaves_it {
            fs::rename(old, starts).expect("it is ours");
        }
        let broker = launch.start().kill().start();
        assert_eq!(batch::consume(&mut broker.connect(), "again", 0, 0), [(0, b"new".to_vec())]);
        // Its own log start holds.
        broker.connect().accepted("again", 0, batch::of(&["newer"]));
        delete_records(&mut broker.connect(), "again", 0, 1);
        let broker = stop(broker).start().kill().start();
        assert_eq!(broker.connect().list_offset("again", 0, -2), (0, 1));
    }
}

#[test]
fn a_folder_that_begins_anew_or_is_adopted_has_nothing_of_the_checkpoints() {
    for (gone, records) in [("again-0", 1), ("again-0/partition.metadata", 5)] {
        let launch = checkpointed();
        let gone = launch.place().join(gone);
        fs::remove_file(&gone).or_else(|_| fs::remove_dir_all(&gone)).expect("it is ours");
        let broker = launch.start();
        broker.connect().accepted("again", 0, batch::of(&["new"]));
        let broker = broker.kill().start();
        assert_eq!(batch::consume(&mut broker.connect(), "again", 0, 0).len(), records);
    }
}

#[test]
fn checkpoints_beyond_the_end_are_gone_before_the_log_grows() {
    let launch = checkpointed();
    let path = |name| launch.place().join(format!("{name}-offset-checkpoint"));
    for name in ["recovery-point", "cleaner"] {
        fs::write(path(name), "0\n1\nagain 0 99\n").expect("it is ours");
    }
    let broker = launch.start();
    broker.connect().accepted("again", 0, batch::of(&["new"]));
    let read = |name| fs::read_to_string(path(name)).expect("it is there");
    assert!(!read("recovery-point").contains("99"));
    assert_eq!([read("cleaner"), read("log-start")], ["0\n0\n", "0\n1\nagain 0 3\n"]);
}

#[test]
fn deleted_records_stay_deleted_after_a_kill() {
    let broker = launch("auto").shards(2).start();
    broker.connect().create("trimmed", 1, &[]);
    broker.connect().accepted("trimmed", 0, batch::of(&["a", "b", "c", "d"]));
    delete_records(&mut broker.connect(), "trimmed", 0, 3);
    let broker = broker.kill().start();
    assert_eq!(broker.connect().list_offset("trimmed", 0, -2), (0, 3));
}

pub fn delete_records(client: &mut Client, topic: &str, index: i32, to: i64) {
    let partition = DeleteRecordsPartition::default().with_partition_index(index).with_offset(to);
    let topic = DeleteRecordsTopic::default()
        .with_name(text(topic).into())
        .with_partitions(vec![partition]);
    let response = client.call(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2);
    assert_eq!(response.topics[0].partitions[0].low_watermark, to);
}

const PARTITIONS: i32 = 200;
/// How many partitions a shard recovers at a time when no request asks for them.
const AT_A_TIME: u64 = 24;

/// A server whose recovery stands still until the hook lets it go.
fn recovering() -> (Server, FaultHook, Launch) {
    let broker = launch("auto").start();
    broker.connect().create("many", PARTITIONS, &[]);
    broker.connect().accepted("many", PARTITIONS - 1, batch::of(&["before"]));
    let launch = broker.kill();
    let faults = FaultHook::new();
    // The metadata log is opened first, and has to get through.
    faults.stall_syncs_from_opening(2);
    let set =
        ["journal.enable=false", "uringlog.sync.interval.ms=0", "uringlog.disk.timeout.ms=500"];
    let set = Vec::from(set.map(str::to_owned));
    crate::panics::forbid();
    let server = Server::begin(ServerOptions {
        config: ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid"),
        directory: launch.place().to_owned(),
        listen: Listen::resolve("127.0.0.1", 0).expect("an address"),
        advertise: None,
        shards: 1,
        engine: EngineChoice::Auto,
        log_levels: None,
        faults: Some(faults.clone()),
    });
    // The housekeeping of logs that are open already may wait, too.
    wait::until("it stands still", || AT_A_TIME <= faults.syncs_waiting());
    (server.expect("it starts"), faults, launch)
}

/// Pitfall C6: a recovering server answers nobody, so its supervisor kills it again and again.
#[test]
fn during_recovery_all_are_answered_and_batches_keep_their_order() {
    let (server, faults, launch) = recovering();
    let port = server.addresses().next().expect("it listens").port();
    let last = PARTITIONS - 1;
    let mut producer = Client::open(port);
    let request = |sequence| produce_request("many", last, sequenced(sequence).into(), -1);
    let impatient = producer.call(&request(0).with_timeout_ms(1), PRODUCE);
    assert_eq!(only(impatient).error_code, TIMED_OUT);
    let is_begun = |partition: i32| {
        let folder = launch.place().join(format!("many-{partition}"));
        let mut open = fs::read_dir("/proc/self/fd").expect("Linux has it").flatten();
        open.any(|entry| entry.path().read_link().is_ok_and(|target| target.starts_with(&folder)))
    };
    wait::until("it has passed the others", || is_begun(last));
    assert!(!is_begun(last - 1));
    assert_eq!(Client::open(port).leaders("many").len(), 200);
    assert_eq!(Client::open(port).list_offset("many", last, -1).0, NOT_LEADER);
    for sequence in 1..20 {
        producer.post(&request(sequence), PRODUCE).expect("it is sent");
        if sequence == 10 {
            faults.release_syncs();
        }
    }
    for offset in 2..21 {
        let response = only(producer.collect::<ProduceRequest>(PRODUCE).expect("an answer"));
        assert_eq!((response.error_code, response.base_offset), (0, offset));
    }
    assert_eq!(server.wait_until_ready(|| false).map(|lines| lines.len()), Some(201));
    server.stop().expect("a clean stop");
}

#[test]
fn a_stop_during_recovery_leaves_the_rest_to_the_next_start() {
    let (server, faults, launch) = recovering();
    let port = server.addresses().next().expect("it listens").port();
    let stopping = std::thread::spawn(move || server.stop());
    wait::until("the port is closed", || Client::try_open(port).is_err());
    faults.release_syncs();
    let stopped = stopping.join().expect("it ends");
    assert!(matches!(stopped, Err(StopError::Unrecovered(24..))), "{stopped:?}");
    assert!(!launch.place().join(".kafka_cleanshutdown").exists());
    assert_eq!(launch.start().connect().end("many", PARTITIONS - 1), 1);
}
