//! The durable write path: the write cache, direct writes, and what is promised meanwhile.

use std::fs;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use uringlog::format::journal_count::KAFKA_GUARD_NAME;
use uringlog::units::u64_of;

use crate::host::places::public_binary;
use crate::support::batch::{consume, large, of, records};
use crate::support::client::{FETCH, PRODUCE, encode, fetch_request, produce_request};
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch, directory};
use crate::support::{ENGINES, wait};

const FIRST_LOG: &str = "data/topic-0/00000000000000000000.log";
const MIB: u64 = 1 << 20;

fn launch(engine: &str, mount: &Mount) -> Launch {
    Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper()).journal(true)
}

/// A server whose reserve is held, so that it writes behind, with a new topic.
fn started(launch: &Launch, partitions: i32) -> Broker {
    let broker = launch.start();
    wait::until("the reserve is held", || 0 < broker.gauge("unwritten_limit_bytes"));
    broker.connect().create("topic", partitions, &[]);
    broker
}

/// Sends the same batch to each partition so many times without waiting; returns the bytes.
fn pipeline(broker: &Broker, partitions: i32, value_bytes: usize, requests: u64) -> u64 {
    let batch = Bytes::from(large(1, value_bytes));
    let mut request = produce_request("topic", 0, batch.clone(), -1);
    let data = |partition| {
        PartitionProduceData::default().with_index(partition).with_records(Some(batch.clone()))
    };
    request.topic_data[0].partition_data = (0..partitions).map(data).collect();
    let mut client = broker.connect();
    let mut socket = client.stream().try_clone().expect("a descriptor");
    let frame = encode(&request, PRODUCE, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| (0..requests).for_each(|_| socket.write_all(&frame).expect("it reads")));
        for _ in 0..requests {
            let response = client.collect::<ProduceRequest>(PRODUCE).expect("an answer");
            assert!(
                response.responses[0]
                    .partition_responses
                    .iter()
                    .all(|partition| partition.error_code == 0)
            );
        }
    });
    u64_of(batch.len() * request.topic_data[0].partition_data.len()) * requests
}

fn threads(broker: &Broker) -> usize {
    fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs").count()
}

#[test]
fn segments_are_written_directly_by_few_threads() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let loads = [(1, 1_000_000, 24), (1, 10_000, 2_400), (16, 16_000, 200)];
    let mounts = [Mount::ext4(600), Mount::xfs(600)];
    for (mount, (partitions, value_bytes, requests)) in mounts.iter().cycle().zip(loads) {
        let launch = launch("uring", mount).set("journal.bytes=67108864");
        let broker = started(&launch, partitions);
        // Threads of the start end after a few idle seconds. The load adds up to 32 ring workers.
        wait::until("the start is over", || threads(&broker) <= 12);
        let bytes = pipeline(&broker, partitions, value_bytes, requests);
        assert!(threads(&broker) <= 44, "{value_bytes}: {} threads", threads(&broker));
        broker.await_written();
        let direct = broker.count("direct_bytes");
        assert!(bytes * 9 / 10 <= direct, "{value_bytes}: {direct} of {bytes} bytes");
        assert!(0 < broker.count("ring_linked_sqes"));
        assert_eq!(
            fs::metadata(mount.outside(FIRST_LOG)).expect("a log").len()
                * u64::from(partitions.unsigned_abs()),
            bytes
        );
        broker.stop();
        fs::remove_dir_all(mount.outside("data")).expect("it is ours");
    }
}

#[test]
fn the_plain_file_engine_writes_directly_only_on_request() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for (writes, is_direct) in [("buffered", false), ("direct", true)] {
        let mount = Mount::ext4(200);
        let launch = launch("plain-file", &mount).set(&format!("uringlog.plain.writes={writes}"));
        let broker = started(&launch, 1);
        let bytes = pipeline(&broker, 1, 500_000, 8);
        broker.await_written();
        assert_eq!(bytes * 9 / 10 <= broker.count("direct_bytes"), is_direct, "{writes}");
        assert_eq!(consume(&mut broker.connect(), "topic", 0, 0).len(), 8);
    }
}

#[test]
fn a_fallback_to_plain_files_writes_directly() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let filter = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/without_io_uring.py");
    for (engine, is_direct) in [("auto", true), ("plain-file", false)] {
        let mount = Mount::ext4(200);
        let wrapper = mount.wrapper().into_iter().chain(["python3".into(), filter.into()]);
        let launch = Launch::at(engine, &mount.path().join("data")).wrapped(wrapper);
        let broker = started(&launch.journal(true), 1);
        let bytes = pipeline(&broker, 1, 500_000, 8);
        broker.await_written();
        assert_eq!(bytes * 9 / 10 <= broker.count("direct_bytes"), is_direct, "{engine}");
        assert_eq!(broker.count("ring_sqes"), 0);
    }
}

#[test]
fn a_consumer_at_the_end_is_served_from_the_cache_on_any_shard() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for engine in ENGINES {
        let mount = Mount::ext4(200);
        let launch =
            launch(engine, &mount).shards(2).set("uringlog.connection.follow.enable=false");
        let broker = started(&launch, 2);
        let mut client = broker.connect();
        for (offset, value_bytes) in (0..).zip([10, 3_000, 700_000, 40_000, 100, 200_000].repeat(4))
        {
            for partition in 0..2 {
                let batch = large(u64_of(value_bytes), value_bytes);
                assert!(consume(&mut client, "topic", partition, offset).is_empty());
                client.accepted("topic", partition, batch.clone());
                let value = records(&batch).remove(0).1;
                assert!(consume(&mut client, "topic", partition, offset) == [(offset, value)]);
            }
        }
        let cached = broker.count("cache_bytes_out");
        let sent = broker.count("bytes_out");
        assert!(7 * MIB < sent && sent * 9 / 10 <= cached, "{engine}: {cached} of {sent} bytes");
    }
}

#[test]
fn the_cache_is_bounded_beside_a_stalled_consumer_and_is_returned_when_idle() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for shards in [1, 2] {
        let mount = Mount::ext4(400);
        let limit = 16 * MIB * u64::from(shards);
        let launch = launch("uring", &mount).shards(shards);
        let broker = started(&launch.set(&format!("uringlog.write.cache.bytes.max={limit}")), 2);
        let mut stalled = [broker.connect(), broker.connect()];
        for (partition, client) in (0..).zip(&mut stalled) {
            assert!(consume(client, "topic", partition, 0).is_empty());
        }
        pipeline(&broker, 2, 100_000, 70);
        // More than the sockets hold, so the responses wait while their chunks are reused.
        let fetch = |partition| fetch_request("topic", partition, 0, 8 << 20);
        (0..)
            .zip(&mut stalled)
            .for_each(|(partition, client)| client.post(&fetch(partition), FETCH).expect("sent"));
        for _ in 0..4 {
            pipeline(&broker, 2, 99_000, 70);
            assert!(broker.gauge("write_cache_bytes") <= limit);
        }
        wait::until("the cache is returned", || broker.gauge("write_cache_bytes") == 0);
        for client in &mut stalled {
            let mut response = client.collect::<FetchRequest>(FETCH).expect("an answer");
            let found = records(&response.responses[0].partitions.remove(0).records.expect("some"));
            assert!(
                70 <= found.len() && found[..70].iter().all(|record| record.1.len() == 100_000)
            );
        }
    }
}

#[test]
fn more_busy_partitions_than_the_cache_has_chunks_for_lose_nothing() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(200);
    let launch = launch("uring", &mount).set("uringlog.write.cache.bytes.max=262144");
    let broker = started(&launch, 100);
    pipeline(&broker, 100, 1_000, 30);
    assert!(0 < broker.count("write_cache_full") && broker.gauge("write_cache_bytes") <= 262_144);
    let broker = broker.kill().start();
    let mut client = broker.connect();
    assert!((0..100).all(|partition| consume(&mut client, "topic", partition, 0).len() == 30));
}

#[test]
fn tools_see_everything_of_an_idle_server_and_no_damage_of_a_busy_one() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(600);
    let launch = launch("uring", &mount).set("uringlog.sync.interval.ms=0");
    let broker = started(&launch, 1);
    let length = || fs::metadata(mount.outside(FIRST_LOG)).expect("a log").len();
    let batch = of(&["one"]);
    broker.connect().accepted("topic", 0, batch.clone());
    wait::until("the file has the batch", || length() == u64_of(batch.len()));
    let run = |arguments: &[&str]| {
        let output = launch.command(arguments).current_dir("/").output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success() && !said.contains("invalid bytes"), "{output:?}");
    };
    let log = mount.path().join(FIRST_LOG);
    let log = log.to_str().expect("ASCII");
    let data = launch.place().to_str().expect("ASCII");
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            pipeline(&broker, 1, 50_001, 1_000);
            is_over.store(true, Ordering::Relaxed);
        });
        while !is_over.load(Ordering::Relaxed) {
            run(&["verify", data]);
            run(&["dump", log]);
        }
    });
    // As between a direct write and the remainder that follows it.
    broker.await_written();
    let mut file =
        fs::OpenOptions::new().append(true).open(mount.outside(FIRST_LOG)).expect("a log");
    let missing = usize::try_from(length().next_multiple_of(4096) - length()).expect("small");
    file.write_all(&large(2, 50_000)[..missing + 4096]).expect("written");
    run(&["verify", data]);
    run(&["dump", log]);
    broker.kill();
    assert!(!launch.command(&["verify", data]).output().expect("it runs").status.success());
}

#[test]
fn kafka_is_kept_out_until_the_journals_are_replayed() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(200);
    let launch = launch("uring", &mount);
    let guard = mount.outside("data").join(KAFKA_GUARD_NAME);
    let broker = launch.start();
    assert!(guard.is_dir(), "before the first acknowledgement");
    broker.stop();
    assert!(!guard.exists());
    for command in ["recover", "repair"] {
        launch.start().kill();
        assert!(guard.is_dir());
        let place = launch.place().to_str().expect("ASCII");
        let arguments = [command, place, "--in-place"];
        let output = launch.command(&arguments[..2 + usize::from(command == "repair")]).output();
        assert!(!guard.exists(), "{output:?}");
    }
}

#[test]
fn retention_frees_a_disk_that_is_too_full_for_what_was_acknowledged() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(64);
    let launch = launch("uring", &mount).set("uringlog.reserve.bytes=2097152");
    let launch = launch.set("log.retention.check.interval.ms=100");
    let launch = launch.set("log.initial.task.delay.ms=0").set("log.segment.delete.delay.ms=0");
    let broker = started(&launch, 1);
    pipeline(&broker, 1, 500_000, 20);
    mount.fill("filler");
    let mut client = broker.connect();
    let mut is_accepted = || client.produce("topic", 0, large(0, 20_000)).error_code == 0;
    while is_accepted() {}
    assert!(0 < broker.gauge("unwritten_bytes"));
    let port = format!("127.0.0.1:{}", broker.port());
    let arguments = ["config", "set", "topic/topic", "retention.ms=1", "-b", &port];
    let set = launch.command(&arguments).output().expect("it runs");
    assert!(set.status.success(), "{set:?}");
    wait::until("the segment is deleted", || !mount.outside(FIRST_LOG).exists());
    wait::until("writing resumes", is_accepted);
}

#[test]
fn an_answer_from_the_cache_outlives_its_topic() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(200);
    let broker = started(&launch("uring", &mount), 1);
    let mut client = broker.connect();
    let mut stalled = broker.connect();
    pipeline(&broker, 1, 100_000, 70);
    // Appends keep the shard from being idle, which would write the last batch out.
    client.create("other", 1, &[]);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = broker.connect();
            while !is_over.load(Ordering::Relaxed) {
                client.accepted("other", 0, of(&["busy"]));
            }
        });
        client.accepted("topic", 0, of(&["last"]));
        stalled.post(&fetch_request("topic", 0, 0, 8 << 20), FETCH).expect("sent");
        stalled.stream().peek(&mut [0]).expect("the answer has begun");
        client.delete("topic");
        is_over.store(true, Ordering::Relaxed);
    });
    let mut response = stalled.collect::<FetchRequest>(FETCH).expect("an answer");
    let found = records(&response.responses[0].partitions.remove(0).records.expect("some"));
    assert_eq!(found.len(), 71);
}

#[test]
fn a_full_disk_after_the_acknowledgement_loses_nothing() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let endings = ["room", "kill", "stop"];
    for (engine, ending) in
        ENGINES.into_iter().flat_map(|engine| endings.map(|ending| (engine, ending)))
    {
        let mount = if ending == "kill" { Mount::xfs(320) } else { Mount::ext4(64) };
        let launch = launch(engine, &mount).set("uringlog.reserve.bytes=2097152");
        let mut broker = started(&launch, 1);
        let mut client = broker.connect();
        client.accepted("topic", 0, large(0, 20_000));
        mount.fill("filler");
        let is_accepted =
            |seed: &u64| client.produce("topic", 0, large(*seed, 20_000)).error_code == 0;
        let acknowledged = 1 + (1..10_000).take_while(is_accepted).count();
        let check = |broker: &Broker| {
            let found = consume(&mut broker.connect(), "topic", 0, 0);
            let expected = (0..).map(|seed| records(&large(seed, 20_000)).remove(0).1);
            assert!(acknowledged <= found.len(), "{engine} {ending}: {}", found.len());
            assert!(found.into_iter().zip(expected).all(|(record, value)| record.1 == value));
        };
        let written = fs::metadata(mount.outside(FIRST_LOG)).expect("a log").len();
        assert!(
            written < 20_000 * u64_of(acknowledged),
            "{engine} {ending}: the file has them all"
        );
        check(&broker);
        match ending {
            "kill" => broker = broker.kill().start(),
            "stop" => broker = broker.stop().1.start(),
            _ => {}
        }
        check(&broker);
        fs::remove_file(mount.outside("filler")).expect("it is ours");
        let mut client = broker.connect();
        let next = u64_of(consume(&mut client, "topic", 0, 0).len());
        wait::until("writing resumes", || {
            client.produce("topic", 0, large(next, 20_000)).error_code == 0
        });
        assert!(broker.stop().0.status.success(), "{engine} {ending}");
        check(&launch.start());
    }
}

#[test]
fn a_low_memlock_limit_is_named_once_and_writes_stay_direct() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(200);
    let bin = directory();
    let launch = launch("uring", &mount).binary(public_binary(&bin));
    // The kernel counts locked memory by user.
    let launch = launch.wrapped(["prlimit", "--memlock=1500000", "setpriv", "--reuid=54340"]);
    std::os::unix::fs::chown(mount.outside(""), Some(54_340), None).expect("root may");
    let broker = started(&launch, 1);
    let bytes = pipeline(&broker, 1, 500_000, 1);
    broker.await_written();
    assert!(bytes * 9 / 10 <= broker.count("direct_bytes"));
    assert_eq!(broker.stop().0.output.matches("ulimit -l").count(), 1);
}

#[test]
fn a_fallback_works_and_says_which_way_is_used() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let cases = [
        (Mount::tmpfs("size=64m"), "journal.enable=true", "neither ext4 nor XFS"),
        (
            Mount::image(64, "mkfs.ext4 -qF", "data=journal"),
            "journal.enable=true",
            "without direct I/O",
        ),
        (
            Mount::ext4(64),
            "journal.enable=true uringlog.write.cache.bytes.max=0",
            "cache.bytes.max is 0",
        ),
        (Mount::ext4(64), "journal.enable=false", "no journal"),
    ];
    for (mount, settings, said) in cases {
        let launch = Launch::at("uring", &mount.path().join("data")).wrapped(mount.wrapper());
        let broker = settings.split(' ').fold(launch, Launch::set).start();
        broker.connect().create("topic", 1, &[]);
        let bytes = pipeline(&broker, 1, 30_000, 20);
        assert_eq!(fs::metadata(mount.outside(FIRST_LOG)).expect("a log").len(), bytes, "{said}");
        assert!(!mount.outside("data").join(KAFKA_GUARD_NAME).exists(), "{said}");
        assert_eq!(broker.count("direct_bytes"), 0, "{said}");
        let output = broker.stop().0.output;
        assert_eq!(output.matches(said).count(), 1, "{output}");
    }
}
