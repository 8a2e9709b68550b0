//! Damage in an active segment, and damage that a reader meets before the scrubber does: it costs
//! its own batch, is reported once, and holds up nobody.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::BytesMut;
use rustix::fs::{Advice, fadvise};
use uringlog::format::batch::{BatchHeader, RecordBatch};
use uringlog::format::names::TopicName;
use uringlog::log::Durability;
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::shard::{Engine, EngineKind, EngineOptions, PartitionSpec};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, Timestamp, u64_of, usize_of};

use crate::api::transactions::client::Cluster;
use crate::damage::losses::{BATCH_BYTES, await_pass, epoch, folder, offsets, reported, scrubbing};
use crate::refusal::lacks_io_uring;
use crate::support::client::{FETCH, PRODUCE, fetch_request};
use crate::support::process::{Broker, Launch, directory};
use crate::support::{ENGINES, batch, wait};

/// More than one check reads, and enough to be spliced.
const COUNT: i64 = 150;
const LAST: i64 = COUNT - 1;

/// Places in a batch, each with the bit that is flipped.
type Flip = (usize, u8);
const OFFSET: Flip = (7, 1);
const RAISED: Flip = (6, 1);
const LENGTH: Flip = (8, 0x40);
const SHORTER: Flip = (10, 8);
const MAGIC: Flip = (16, 2);
const RECORD: Flip = (70, 1);

fn unscrubbed(engine: &str) -> Launch {
    Launch::new(engine).set("uringlog.scrub.bytes.per.second=0")
}

fn record(offset: i64) -> Vec<u8> {
    batch::at(Timestamp(1_000 + offset), &[[b'x'; 2_000]])
}

/// One active segment, with room for ten more batches.
fn filled(launch: &Launch, is_preallocated: bool) -> Broker {
    let broker = launch.start();
    let mut client = broker.connect();
    let bytes = ((COUNT.cast_unsigned() + 10) * BATCH_BYTES).to_string();
    let preallocate = ("preallocate", if is_preallocated { "true" } else { "false" });
    let configs = [("internal.segment.bytes", &*bytes), ("retention.ms", "-1"), preallocate];
    client.create("topic", 1, &configs);
    (0..COUNT).for_each(|offset| _ = client.accepted("topic", 0, record(offset)));
    broker.await_written();
    broker
}

/// Flips bits on the device, in the batches with these numbers, in the first segment of a folder.
fn flip(folder: &Path, flips: &[(i64, Flip)]) {
    let path = folder.join("00000000000000000000.log");
    let bytes = fs::read(&path).expect("it is there");
    let file = fs::File::options().write(true).open(path).expect("it is ours");
    let size = |at: usize| usize_of(BatchHeader::decode(&bytes[at..]).expect("a batch").size.0);
    for (number, (byte, bit)) in flips {
        let at = (0..*number).fold(0, |at, _| at + size(at)) + byte;
        file.write_all_at(&[bytes[at] ^ bit], u64_of(at)).expect("it is ours");
    }
    file.sync_all().expect("it is ours");
    fadvise(&file, 0, None, Advice::DontNeed).expect("advice");
}

fn all_but(end: i64, lost: &[i64]) -> Vec<i64> {
    (0..end).filter(|offset| !lost.contains(offset)).collect()
}

fn lines(lost: &[i64]) -> Vec<String> {
    lost.iter().map(|offset| format!("damaged {offset} {}", offset + 1)).collect()
}

#[test]
fn a_fetch_reports_damage_and_goes_on_also_after_growth_a_roll_and_restarts() {
    // An even offset is raised by one, an odd one lowered.
    let flips = [
        (0, LENGTH),
        (10, OFFSET),
        (21, OFFSET),
        (30, RAISED),
        (40, SHORTER),
        (50, MAGIC),
        (140, RECORD),
    ];
    let lost = flips.map(|flip| flip.0);
    for (engine, shards) in ENGINES.into_iter().zip([1, 2]) {
        let launch = filled(&unscrubbed(engine).shards(shards), false).stop().1;
        flip(&folder(&launch), &flips);
        let mut broker = launch.start();
        assert_eq!(offsets(&broker, 0), all_but(COUNT, &lost));
        assert_eq!((broker.count("losses"), broker.count("lost_offsets")), (7, 7));
        wait::until("the epoch is raised", || epoch(&broker) == 7);
        let status = broker.get("/status");
        let repair = format!("`uringlog repair {} --in-place`", launch.place().display());
        for problem in ["Damaged: topic-0.", &repair, "Records were found lost"] {
            assert!(status.contains(problem), "{status}");
        }
        // The second round rolls the segment.
        for end in [COUNT + 6, COUNT + 12] {
            let mut client = broker.connect();
            (end - 6..end)
                .for_each(|offset| assert_eq!(client.accepted("topic", 0, record(offset)), offset));
            assert_eq!(offsets(&broker, 0), all_but(end, &lost));
            broker.stop().1.start().kill();
            broker = launch.start();
            assert_eq!(broker.connect().end("topic", 0), end);
            assert_eq!(broker.gauge("damaged_partitions"), 1, "before any read");
            assert_eq!(offsets(&broker, 0), all_but(end, &lost));
            assert_eq!(reported(&folder(&launch)), lines(&lost));
        }
    }
}

#[test]
fn a_reader_that_begins_next_to_damage_is_not_misled() {
    let launch = filled(&unscrubbed("auto"), false).stop().1;
    // Each has an index entry, and is met by a start of its own.
    for (lost, how) in [(20, RAISED), (60, (7, 4)), (100, SHORTER)] {
        flip(&folder(&launch), &[(lost, how)]);
        let broker = launch.start();
        let mut client = broker.connect();
        if lost == 60 {
            assert_eq!(client.list_offset("topic", 0, 1_000 + lost), (0, lost + 1));
        }
        for (from, first) in [(lost + 1, lost + 1), (lost, lost + 1), (lost - 1, lost - 1)] {
            let one = client.fetch("topic", 0, from, 1).records.unwrap_or_default();
            assert_eq!(batch::records(&one)[0].0, first);
        }
        assert_eq!(reported(&folder(&launch)).last(), lines(&[lost]).last());
        broker.stop();
        flip(&folder(&launch), &[(lost, how)]);
    }
    let broker = launch.start();
    assert_eq!(offsets(&broker, 0), all_but(COUNT, &[]));
    assert_eq!(broker.gauge("damaged_partitions"), 0);
}

#[test]
fn damage_in_what_the_server_has_written_itself_is_found_and_the_end_is_reached() {
    let launch = unscrubbed("auto").with(&["--durability", "page-cache"]);
    let broker = filled(&launch, false);
    assert_eq!(offsets(&broker, 0).len(), 150);
    assert!(broker.get("/status").contains(r#""damaged":false"#));
    flip(&folder(&launch), &[(70, RECORD), (LAST, RAISED)]);
    assert_eq!(offsets(&broker, 0), all_but(LAST, &[70]));
    assert_eq!(reported(&folder(&launch)), lines(&[70, LAST]));
    let bytes = broker.connect().fetch("topic", 0, LAST, 1 << 20).records.unwrap_or_default();
    let header = *RecordBatch::decode(bytes.into()).expect("a batch").header();
    assert_eq!((header.base_offset, header.record_count), (LAST, 0));
    assert_eq!(broker.connect().accepted("topic", 0, record(COUNT)), COUNT);
    assert_eq!(offsets(&broker, LAST), [COUNT]);
}

#[test]
fn the_scrubber_checks_what_is_synced_of_an_active_segment() {
    for (is_preallocated, last) in [(false, RAISED), (true, OFFSET)] {
        let launch = scrubbing(&Launch::new("auto")).set("uringlog.sync.interval.ms=50");
        let broker = filled(&launch, is_preallocated);
        await_pass(&broker);
        assert_eq!(broker.count("losses"), 0);
        flip(&folder(&launch), &[(3, LENGTH), (LAST, last)]);
        wait::until("both are found", || epoch(&broker) == 2);
        // Nor is it news in a segment that has grown or is sealed.
        for offset in COUNT..COUNT + 12 {
            broker.connect().accepted("topic", 0, record(offset));
        }
        await_pass(&broker);
        let mut found = reported(&folder(&launch));
        found.sort_by_key(String::len);
        assert_eq!(found, lines(&[3, LAST]));
        assert_eq!(offsets(&broker, 0), all_but(COUNT + 12, &[3, LAST]));
    }
}

#[test]
fn a_start_believes_no_offset_of_a_damaged_last_batch_and_gives_none_again() {
    let launch = filled(&unscrubbed("auto"), false).stop().1;
    for how in [RAISED, OFFSET, LENGTH, (18, 1), RECORD] {
        let copy = directory();
        let from = launch.place().join(".");
        let copied = std::process::Command::new("cp").arg("-a").args([&from, copy.path()]).status();
        assert!(copied.expect("cp runs").success());
        let launch = launch.clone().in_directory(copy.path());
        flip(&folder(&launch), &[(LAST, how)]);
        let broker = launch.start();
        assert_eq!(broker.connect().accepted("topic", 0, record(COUNT)), COUNT, "{how:?}");
        assert_eq!(offsets(&broker, 0), all_but(COUNT + 1, &[LAST]), "{how:?}");
        assert_eq!(reported(&folder(&launch)), ["quarantined 149 150"], "{how:?}");
    }
}

#[test]
fn a_flipped_marker_type_hides_no_later_transaction() {
    let launch = unscrubbed("auto").set("transaction.state.log.num.partitions=1");
    let cluster = Cluster::new(launch.start());
    cluster.broker.connect().create("topic", 1, &[]);
    let mut producer = cluster.init("id", 600_000);
    for value in ["aborted", "committed"] {
        let batch = batch::transactional(producer, 0, &[value]);
        assert_eq!(cluster.produce("id", PRODUCE, "topic", 0, batch), 0);
        producer = cluster.end("id", 5, producer, value == "committed").expect("it ends");
        cluster.settled("topic", 0);
    }
    cluster.broker.stop();
    flip(&folder(&launch), &[(1, (69, 4))]);
    let broker = launch.start();
    // A response ends at the damage, so a consumer asks again from there.
    let seen = [0, 1, 2].map(|from| {
        let request = fetch_request("topic", 0, from, 1 << 20).with_isolation_level(1);
        let found = broker.connect().call(&request, FETCH).responses.remove(0).partitions.remove(0);
        let aborted = found.aborted_transactions.iter().flatten();
        let aborted = Vec::from_iter(
            aborted.map(|transaction| (transaction.producer_id.0, transaction.first_offset)),
        );
        batch::committed(&found.records.unwrap_or_default(), &aborted)
    });
    assert!(seen.iter().flatten().all(|value| value == b"committed"), "{seen:?}");
    assert_eq!(seen[2].len(), 1);
    assert_eq!(reported(&folder(&launch)), lines(&[1]));
}

#[test]
fn coordinators_load_what_follows_damage_and_end_transactions_as_the_log_did() {
    let launch = unscrubbed("auto").set("transaction.state.log.num.partitions=1");
    let launch = launch.set("offsets.topic.num.partitions=1");
    let cluster = Cluster::new(launch.start());
    cluster.broker.connect().create("topic", 4, &[]);
    let mut producer = cluster.init("id", 600_000);
    // A batch and a marker for each partition.
    for (partition, commits) in (0..).zip([false, true, false, true]) {
        assert_eq!(cluster.add_offsets("id", producer, "group"), 0);
        let committed = ("group", "topic", partition);
        assert_eq!(cluster.commit_offset("id", 5, producer, committed, 7), 0);
        producer = cluster.end("id", 5, producer, commits).expect("it ends");
        wait::until("it is over", || cluster.offset(committed, true).0 == 0);
    }
    cluster.broker.stop();
    let folders =
        ["__transaction_state-0", "__consumer_offsets-0"].map(|name| launch.place().join(name));
    flip(&folders[0], &[(1, RECORD)]);
    flip(&folders[1], &[(1, RECORD), (3, LENGTH)]);
    let cluster = Cluster::new(launch.start());
    let (id, producer_epoch) = cluster.init("id", 600_000);
    assert!(id == producer.0 && producer.1 < producer_epoch);
    wait::until("all are loaded", || cluster.broker.gauge("coordinators_loading") == 0);
    let committed =
        [0, 1, 2, 3].map(|partition| cluster.offset(("group", "topic", partition), true));
    assert_eq!(committed, [(0, -1), (0, 7), (0, -1), (0, 7)]);
    assert_eq!(folders.map(|folder| reported(&folder)), [lines(&[1]), lines(&[1, 3])]);
    assert_eq!(cluster.broker.gauge("damaged_partitions"), 2);
}

#[test]
fn a_transaction_coordinator_that_cannot_load_is_shown() {
    let launch = unscrubbed("auto").set("transaction.state.log.num.partitions=1");
    let cluster = Cluster::new(launch.start());
    for name in ["first", "second"] {
        cluster.init(name, 600_000);
    }
    cluster.broker.stop();
    // No reader takes an unknown codec, and its checksum says that it is no damage.
    let path = launch.place().join("__transaction_state-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).expect("it is there");
    let size = usize_of(BatchHeader::decode(&bytes).expect("a batch").size.0);
    let first = batch::sealed(batch::patched(&bytes[..size], batch::ATTRIBUTES_AT, &[0, 7]));
    bytes[..size].copy_from_slice(&first);
    fs::write(path, bytes).expect("it is ours");
    let broker = launch.set("log.initial.task.delay.ms=0").start();
    wait::until("it has failed", || broker.output().contains("can't be loaded"));
    assert_eq!(broker.gauge("coordinators_loading"), 1);
    assert!(broker.get("/status").contains("transactional ids are not loaded"));
}

#[test]
fn the_librarys_readers_go_on_after_damage() {
    if lacks_io_uring() {
        return;
    }
    let within = directory();
    let read = async {
        let engine = Engine::start(EngineOptions::new(within.path(), EngineKind::PlainFile));
        let engine = engine.expect("it starts");
        let name = TopicName::new("topic").expect("a name");
        let spec = PartitionSpec::new(name, Durability::PageCache);
        let partition = engine.create(spec).await.expect("it is made");
        let mut follow = partition.follow(Offset(0));
        for offset in 0..6 {
            let batch = RecordBatch::decode(BytesMut::from(&record(offset)[..])).expect("a batch");
            let due = partition.append(batch).expect("it serves").due;
            partition.wait_for_high_watermark(due).await.expect("it serves");
            if offset == 0 {
                follow.next().await.expect("it is whole");
            }
        }
        flip(partition.directory(), &[(2, RECORD)]);
        for offset in [1, 3, 4, 5] {
            assert_eq!(follow.next().await.expect("it is whole").header().base_offset, offset);
        }
        flip(partition.directory(), &[(4, LENGTH)]);
        let mut replayed = Vec::new();
        let take = |batch: RecordBatch| replayed.push(batch.header().base_offset);
        assert_eq!(partition.replay(Offset(0), ByteCount(1 << 20), take).await, Ok(Offset(6)));
        assert_eq!(replayed, [0, 1, 3, 5]);
        assert_eq!(reported(partition.directory()), lines(&[2, 4]));
        assert_eq!(partition.leader_epoch(), LeaderEpoch(2));
    };
    runtime::run(RuntimeKind::Uring, read).expect("the runtime starts");
}
