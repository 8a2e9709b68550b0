//! A file system that fills up: writes are refused for now, reads go on, writing resumes by itself.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use crate::host::places::assert_says;
use crate::support::batch;
use crate::support::client::Client;
use crate::support::load::Load;
use crate::support::mount::Mount;
use crate::support::process::Launch;
use crate::support::{ENGINES, wait};

/// Kafka's retriable code for a log that can't be written at the moment.
const KAFKA_STORAGE_ERROR: i16 = 56;
const VALUE_BYTES: usize = 200_000;
/// Goes into the journal.
const SMALL_VALUE_BYTES: usize = 20_000;

/// Produces until the first refusal; how many batches were acknowledged before.
fn fill(client: &mut Client) -> i64 {
    for seed in 0..1_000 {
        let response = client.produce("topic", 0, batch::large(seed, VALUE_BYTES));
        let offset = i64::try_from(seed).expect("small");
        if response.error_code != 0 {
            assert_eq!(response.error_code, KAFKA_STORAGE_ERROR, "{response:?}");
            let why = response.error_message.expect("a reason");
            assert!(why.contains("space"), "{why}");
            return offset;
        }
        assert_eq!(response.base_offset, offset);
    }
    panic!("the file system never filled up");
}

/// The acknowledged batches are there, in order, and nothing else.
fn assert_stored(client: &mut Client, count: i64) {
    let stored = batch::consume(client, "topic", 0, 0);
    let sent = (0..).map(|seed| batch::records(&batch::large(seed, VALUE_BYTES)).remove(0).1);
    let offsets = stored.iter().map(|(offset, _)| *offset);
    assert_eq!(offsets.collect::<Vec<_>>(), (0..count).collect::<Vec<_>>());
    let equal = stored.iter().zip(sent).all(|((_, value), sent)| *value == sent);
    assert!(equal, "the values are those that were sent");
}

/// Pitfall D1: a full disk halts the broker.
#[test]
fn a_full_file_system_refuses_writes_serves_reads_and_resumes_by_itself() {
    if !crate::mounting::can_mount() {
        return;
    }
    for engine in ENGINES {
        let mount = Mount::tmpfs("size=48m");
        let data = mount.path().join("data");
        let launch = Launch::at(engine, &data).wrapped(mount.wrapper());
        let mut broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        client.create("other", 1, &[]);
        fs::write(mount.outside("filler"), vec![1; 16 << 20]).expect("there is room for it");

        let acknowledged = fill(&mut client);
        assert!(0 < acknowledged, "{engine}: something fitted");
        assert!(broker.is_alive());
        assert_stored(&mut client, acknowledged);
        let refused = client.produce("topic", 0, batch::large(0, VALUE_BYTES));
        assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR, "{engine}: it stays refused");

        fs::remove_file(mount.outside("filler")).expect("it is there");
        let next = batch::large(u64::try_from(acknowledged).expect("positive"), VALUE_BYTES);
        let resumed = wait::for_some("writing resumes", || {
            let response = client.produce("topic", 0, next.clone());
            (response.error_code == 0).then_some(response.base_offset)
        });
        assert_eq!(resumed, acknowledged, "{engine}: no offset is lost, none is given twice");
        assert_stored(&mut client, acknowledged + 1);

        let (stopped, launch) = broker.stop();
        assert!(stopped.status.success(), "{engine}: {}", stopped.output);
        assert!(stopped.output.contains("on a file system in memory"), "{}", stopped.output);
        let broker = launch.start();
        assert_stored(&mut broker.connect(), acknowledged + 1);
    }
}

/// The records of a journal lie before the writes that fail: a batch that was refused must not come
/// back over, or beside, what was stored since.
#[test]
fn what_was_refused_on_a_full_file_system_does_not_come_back_from_the_journal() {
    if !crate::mounting::can_mount() {
        return;
    }
    for (engine, is_killed_when_full) in [("uring", false), ("plain-file", false), ("uring", true)]
    {
        let mount = Mount::tmpfs("size=72m");
        let launch = Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper());
        // Less than half of it is used, so that it asks for nothing back in the meantime.
        let launch = launch.journal(true).set("journal.bytes=33554432");
        let launch = launch.set("uringlog.reserve.bytes=0");
        let mut broker = launch.start();
        let mut load = Load::create(&broker, "topic", 2, SMALL_VALUE_BYTES);
        load.produce(&broker, 10);
        let before = broker.count("journal_plans");
        fs::write(mount.outside("filler"), vec![1; 28 << 20]).expect("there is room for it");
        let mut client = broker.connect();
        fill_by(&mut client, &mut load);
        assert!(before + 100 < broker.count("journal_plans"), "{engine}: by the journal");
        assert!(broker.is_alive());
        for _ in 0..3 {
            assert_eq!(load.try_produce(&mut client, 0), KAFKA_STORAGE_ERROR, "{engine}");
        }
        load.check(&broker);
        if is_killed_when_full {
            broker.kill();
            fs::remove_file(mount.outside("filler")).expect("it is there");
            broker = launch.start();
            load.check(&broker);
        } else {
            fs::remove_file(mount.outside("filler")).expect("it is there");
            // The first one at the refused offsets goes by its own sync: no later record says more.
            load.value_bytes = VALUE_BYTES;
            for partition in 0..2 {
                wait::until("writing resumes", || load.try_produce(&mut client, partition) == 0);
            }
            load.value_bytes = SMALL_VALUE_BYTES;
        }
        for _ in 0..2 {
            broker.kill();
            broker = launch.start();
            load.check(&broker);
            load.produce(&broker, 10);
            load.check(&broker);
        }
    }
}

/// Produces to both partitions until both refuse.
fn fill_by(client: &mut Client, load: &mut Load) {
    let mut refused = [false; 2];
    for round in 0.. {
        assert!(round < 4_000, "the file system never filled up");
        for (partition, refused) in (0..).zip(&mut refused) {
            let error = load.try_produce(client, partition);
            assert!([0, KAFKA_STORAGE_ERROR].contains(&error), "{error}");
            *refused = error != 0;
        }
        if refused.iter().all(|is_refused| *is_refused) {
            return;
        }
    }
}

#[test]
fn a_directory_on_a_full_file_system_is_refused_with_the_remedy() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=1m");
    // Fills it to the last page; what the error is doesn't matter.
    let _ = fs::write(mount.outside("filler"), vec![1; 2 << 20]);
    let launch = Launch::at("auto", &mount.path().join("data")).wrapped(mount.wrapper());
    let output = launch.refusal();
    assert!(output.contains("space"), "{output}");
}

#[test]
fn retention_frees_a_full_file_system_of_sealed_segments_and_of_the_active_one() {
    if !crate::mounting::can_mount() {
        return;
    }
    for (engine, segment_bytes) in
        ENGINES.into_iter().flat_map(|engine| [(engine, 1 << 20), (engine, 1 << 30)])
    {
        let mount = Mount::tmpfs("size=8m");
        let broker = Launch::at(engine, &mount.path().join("data"))
            .wrapped(mount.wrapper())
            .journal(false)
            .set("log.retention.check.interval.ms=100")
            .set("log.initial.task.delay.ms=0")
            .set("log.segment.delete.delay.ms=0")
            .start();
        let mut client = broker.connect();
        client.create("topic", 1, &[("segment.bytes", &segment_bytes.to_string())]);
        let acknowledged = fill(&mut client);
        let mut config = Command::new(env!("CARGO_BIN_EXE_uringlog"));
        let config = config.args(["config", "set", "topic/topic", "retention.ms=1", "-b"]);
        let set = config.arg(format!("127.0.0.1:{}", broker.port())).output().expect("it runs");
        assert!(set.status.success(), "{set:?}");
        let resumed = wait::for_some("writing resumes", || {
            let response = client.produce("topic", 0, batch::large(0, 4 * VALUE_BYTES));
            (response.error_code == 0).then_some(response.base_offset)
        });
        assert_eq!(resumed, acknowledged, "{engine} {segment_bytes}");
    }
}

#[test]
fn a_topic_that_a_full_file_system_leaves_half_made_is_refused_with_the_cause_and_comes_up() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=16m");
    let launch = Launch::at("auto", &mount.path().join("data")).wrapped(mount.wrapper());
    let broker = launch.journal(false).set("uringlog.reserve.bytes=0").start();
    let metadata = mount.outside("data/__cluster_metadata-0/00000000000000000000.log");
    let length = || fs::metadata(&metadata).expect("it is there").len();
    let mut client = broker.connect();
    let page = fs::metadata(&metadata).expect("there").blksize();
    // Until the last page has room to make a topic, and none for a batch that takes it back.
    let is_tight = (100..500).any(|number| {
        let before = length();
        client.create(&format!("t{number}"), 1, &[]);
        (page - length() % page).checked_sub(length() - before).is_some_and(|left| left < 61)
    });
    assert!(is_tight);
    fs::write(mount.outside("filler"), vec![1; 16 << 20]).expect_err("it fills up");

    let mut create = Command::new(env!("CARGO_BIN_EXE_uringlog"));
    create.args(["topic", "create", "half", "-b", &format!("127.0.0.1:{}", broker.port())]);
    let said = create.output().expect("it runs").stderr;
    assert_says(&String::from_utf8_lossy(&said), &["space", "offline until it can be made"]);
    fs::remove_file(mount.outside("filler")).expect("it is there");
    wait::until("it is made", || client.produce("half", 0, batch::of(&["one"])).error_code == 0);
    drop(client);
    assert_eq!(broker.stop().1.start().connect().accepted("half", 0, batch::of(&["two"])), 1);
}
