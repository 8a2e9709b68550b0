//! Faults that users of other log engines have met, as a client or the host sees them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use uringlog::config::{ServerConfig, Sources, TopicConfigs};
use uringlog::disk::faults::FaultHook;
use uringlog::{
    Durability, Engine, EngineKind, EngineOptions, PartitionSpec, RuntimeKind, Timestamp,
    TopicName, runtime,
};

use crate::host::places::public_binary;
use crate::refusal::{lacks_io_uring, runnable};
use crate::support::batch::{self, consume, large, of};
use crate::support::client::fetch_request;
use crate::support::mount::Mount;
use crate::support::process::{Launch, directory};
use crate::support::{ENGINES, sampled, wait};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const INVALID_TIMESTAMP: i16 = 32;
const EARLIEST: i64 = -2;
/// Room for one batch of [`large`] with 1,000 bytes.
const TINY_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "1200");

fn retaining(engine: &str) -> Launch {
    Launch::new(engine)
        .set("log.retention.check.interval.ms=50")
        .set("log.initial.task.delay.ms=0")
        .set("log.segment.delete.delay.ms=0")
}

/// Stores and returns a small and a large batch; what it has printed.
fn serves(launch: &Launch) -> String {
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", 2, &[]);
    for partition in 0..2 {
        client.accepted("topic", partition, of(&["one"]));
        client.accepted("topic", partition, large(1, 300_000));
        assert_eq!(consume(&mut client, "topic", partition, 0).len(), 2);
    }
    let (stopped, _) = broker.stop();
    assert!(stopped.status.success(), "{}", stopped.output);
    stopped.output
}

/// Pitfalls A7, A8, C20: mappings of segments and indexes pile up to `vm.max_map_count`, and an I/O
/// error under one of them is a SIGBUS.
#[test]
fn no_file_of_the_data_directory_is_mapped() {
    for engine in ENGINES {
        let launch = Launch::new(engine).journal(true);
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 1, &[TINY_SEGMENTS]);
        (0..30).for_each(|seed| _ = client.accepted("topic", 0, large(seed, 1_000)));
        assert_eq!(consume(&mut client, "topic", 0, 0).len(), 30);
        let maps = fs::read_to_string(format!("/proc/{}/maps", broker.pid())).expect("it runs");
        assert!(!maps.contains(&*launch.place().to_string_lossy()), "{maps}");
    }
}

/// Pitfalls A9, E1, E2, F3: space that is reserved for indexes and segments fills the disk with
/// idle partitions, and reserving it takes long on some file systems.
#[test]
fn reserved_lengths_take_no_blocks() {
    for engine in ENGINES {
        let launch = Launch::new(engine);
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 2, &[("preallocate", "true")]);
        client.accepted("topic", 1, of(&["one"]));
        for (folder, bytes_max) in [("topic-0", 16 << 10), ("topic-1", 128 << 10)] {
            let files = fs::read_dir(launch.place().join(folder)).expect("there");
            let files = Vec::from_iter(files.filter_map(|entry| entry.ok()?.metadata().ok()));
            assert!(1 << 30 <= files.iter().map(|file| file.len()).sum::<u64>());
            assert!(
                files.iter().map(|file| file.blocks() * 512).sum::<u64>() <= bytes_max,
                "{folder}"
            );
        }
    }
}

/// Pitfalls A13, A14: the index of a sealed segment looks sound and names wrong places, or is
/// garbage. Readers get other records than they asked for, or the server dies, or nobody is told.
#[test]
fn a_wrong_index_costs_readers_nothing_and_is_reported() {
    const COUNT: i64 = 30;
    let then = batch::now().0;
    let one = |offset| batch::at(Timestamp(then + offset), &[[7; 50]]);
    let size = one(0).len() as i32;
    // Added to the offset and the position of each entry.
    let shifts =
        [(0, 1), (0, -1), (0, size), (0, -size), (-1, 0), (1, 0), (0, 1 << 20), (-9, -900)];
    let broker = Launch::new("uring").start();
    let mut client = broker.connect();
    let configs = [("internal.segment.bytes", "2400"), ("index.interval.bytes", "300")];
    client.create("topic", shifts.len() as i32, &configs);
    for (partition, _) in (0..).zip(shifts) {
        (0..COUNT).for_each(|offset| _ = client.accepted("topic", partition, one(offset)));
    }
    let (_, launch) = broker.stop();
    for (partition, (offset, position)) in (0..).zip(shifts) {
        let path = launch.place().join(format!("topic-{partition}/{:020}.index", 0));
        let mut index = fs::read(&path).expect("there");
        for (word, shift) in
            index.as_chunks_mut().0.iter_mut().zip([offset, position].iter().cycle())
        {
            *word = (i32::from_be_bytes(*word) + shift).to_be_bytes();
        }
        fs::write(path, index).expect("it is ours");
    }
    let broker = launch.start();
    let mut client = broker.connect();
    for (partition, shift) in (0..).zip(shifts) {
        for offset in (0..COUNT).rev() {
            let bytes =
                client.fetch("topic", partition, offset, 5 * size).records.unwrap_or_default();
            assert_eq!(bytes.len() as i32 % size, 0, "{shift:?}");
            assert_eq!(
                batch::records(&bytes).first().map(|record| record.0),
                Some(offset),
                "{shift:?}"
            );
            assert_eq!(client.list_offset("topic", partition, then + offset), (0, offset));
        }
    }
    assert!(0 < broker.count("index_faults"));
    let output = broker.stop().0.output;
    // An entry that names too early a batch only lengthens the scan.
    assert_eq!(output.matches("index is wrong").count(), shifts.len() - 2, "{output}");
}

/// Pitfalls B1, B2, B3: a timestamp in microseconds keeps its segment and all later ones for ever,
/// unnoticed; one in seconds has its record deleted at once.
#[test]
fn timestamps_in_other_units_are_refused_replaced_or_named() {
    let launch = retaining("uring");
    let broker = launch.start();
    let mut client = broker.connect();
    let now = batch::now().0;
    let lax = [("message.timestamp.after.max.ms", "9223372036854775807"), ("retention.ms", "1")];
    client.create("strict", 1, &[("message.timestamp.before.max.ms", "86400000")]);
    client.create("lax", 1, &lax);
    client.create("stamped", 1, &[lax[1], ("message.timestamp.type", "LogAppendTime")]);
    for time in [now * 1_000_000, now * 1_000, now / 1_000] {
        let batch = || batch::at(Timestamp(time), &["one"]);
        assert_eq!(client.produce("strict", 0, batch()).error_code, INVALID_TIMESTAMP);
        client.accepted("lax", 0, batch());
        client.accepted("stamped", 0, batch());
    }
    wait::until("all expires", || client.list_offset("stamped", 0, EARLIEST) == (0, 3));
    wait::until("it is counted", || 0 < broker.count("retention_blocked"));
    assert_eq!(client.list_offset("lax", 0, EARLIEST), (0, 0));
    let output = broker.stop().0.output;
    let names =
        |line: &str| line.contains("lax-0") && line.contains(&(now * 1_000_000).to_string());
    assert!(output.lines().any(names), "{output}");
    let explained = launch.command(&["explain"]).arg(launch.place().join("lax-0")).output();
    let explained = String::from_utf8(explained.expect("it runs").stdout).expect("text");
    assert!(explained.contains("held back: segment"), "{explained}");
}

/// Pitfall B10: a topic that inherits its retention from some level of defaults never expires.
#[test]
fn retention_is_inherited_through_every_combination_of_levels() {
    for (name, levels) in
        (1..16_u32).flat_map(|levels| [("retention.ms", levels), ("retention.bytes", levels)])
    {
        let [file, all, own, topic] = [0, 1, 2, 3].map(|level| {
            let name = if level == 3 { name.to_owned() } else { format!("log.{name}") };
            BTreeMap::from_iter((levels >> level & 1 == 1).then(|| (name, format!("10{level}"))))
        });
        let set = file.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let server = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        let config = TopicConfigs::new(&server.changed(&all, &own)).resolve(&topic);
        let found = config.retention_bytes.map(|bytes| bytes.0).or(config.retention_ms);
        assert_eq!(found, Some(100 + u64::from(levels.ilog2())), "{name} {levels:04b}");
    }
}

/// Pitfall B16: deleting a segment that is being read, or the only one, ends the server.
#[test]
fn readers_of_what_retention_takes_get_their_records_or_out_of_range() {
    for engine in sampled(ENGINES) {
        let broker = retaining(engine).start();
        let mut client = broker.connect();
        client.create("topic", 1, &[TINY_SEGMENTS, ("retention.ms", "1")]);
        for segments in [1, 5, 1] {
            let mut left =
                Vec::from_iter((0..segments).map(|_| client.accepted("topic", 0, large(1, 1_000))));
            wait::until("all expires", || {
                for _ in 0..20 {
                    left.retain(|offset| {
                        let response = client.fetch("topic", 0, *offset, 1 << 20);
                        let records = batch::records(&response.records.unwrap_or_default());
                        let found = (response.error_code, records.first().map(|record| record.0));
                        assert!(
                            [(0, Some(*offset)), (OFFSET_OUT_OF_RANGE, None)].contains(&found),
                            "{found:?}"
                        );
                        response.error_code == 0
                    });
                }
                left.is_empty()
            });
        }
    }
}

/// Pitfalls D5, D6: a file system that refuses `O_DIRECT` or `RWF_NOWAIT` keeps the server from
/// running, with a bare EINVAL.
#[test]
fn file_systems_without_direct_or_nonblocking_io_are_served() {
    let overlay = "mount -t tmpfs none $0 && cd $0 && mkdir l u w && \
                   mount -t overlay none -o lowerdir=l,upperdir=u,workdir=w $0";
    for (mount, word) in [("mount -t ramfs none $0", "direct"), (overlay, "")] {
        let launch = Launch::new("uring").shards(2);
        let script = format!("{mount} && exec \"$@\"");
        let place = launch.place().display().to_string();
        let wrapper = ["unshare", "--mount", "sh", "-c", &script, &place];
        if !Command::new(wrapper[0])
            .args(&wrapper[1..])
            .arg("true")
            .status()
            .is_ok_and(|status| status.success())
        {
            crate::skip::skip(&format!("this host does not allow `{mount}`"));
            continue;
        }
        let output = serves(&launch.wrapped(wrapper));
        assert!(output.to_lowercase().contains(word), "{output}");
    }
}

/// Pitfall G3: a consumer is stuck for ever before a batch that is larger than its limits.
#[test]
fn the_first_batch_comes_whole_whatever_the_limits_are() {
    let broker = Launch::new("uring").shards(2).set("fetch.max.bytes=1024").start();
    let mut client = broker.connect();
    client.create("topic", 2, &[]);
    for (partition, bytes) in [(0, 2_000), (1, 2_000), (0, 200_000), (1, 200_000)] {
        let offset = client.accepted("topic", partition, large(1, bytes));
        client.accepted("topic", partition, of(&["next"]));
        for (own, all) in
            [(0, i32::MAX), (1, i32::MAX), (i32::MAX, 0), (61, 61), (i32::MAX, i32::MAX)]
        {
            let response = client
                .call(&fetch_request("topic", partition, offset, own).with_max_bytes(all), 12);
            let records =
                response.responses[0].partitions[0].records.as_deref().unwrap_or_default();
            assert_eq!(records.len(), large(1, bytes).len(), "{own} {all}");
        }
    }
}

/// Pitfalls H2, H3, H12: in a container that may lock little memory, rings or their registered
/// buffers get ENOMEM, and the server does not start.
#[test]
fn little_or_no_locked_memory_is_enough() {
    if !rustix::process::geteuid().is_root() {
        return crate::skip::skip("running as another user takes root");
    }
    let bin = directory();
    let binary = public_binary(&bin);
    // The kernel counts by user, and frees rings some time after their process.
    for (user, kib) in (54_330..).zip([0, 64, 3_072]) {
        let wrapper = format!("prlimit --memlock={} setpriv --reuid={user}", kib << 10);
        let launch = Launch::new("auto").shards(2).journal(true).binary(binary.clone());
        std::os::unix::fs::chown(launch.place(), Some(user), None).expect("root may");
        let output = serves(&launch.wrapped(wrapper.split(' ')));
        assert!(!output.contains("engine plain-file") || output.contains("ulimit -l"), "{output}");
    }
}

/// Other processes of the user have taken the locked memory, on a kernel that counts rings.
#[test]
fn a_server_starts_with_the_rings_that_the_kernel_still_grants() {
    if lacks_io_uring() {
        return;
    }
    let filter = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/without_io_uring.py");
    let launch = |engine, entries: u32| {
        let limit = format!("RING_ENTRIES_MAX={entries}");
        Launch::new(engine).shards(2).wrapped(["env", &limit, "python3", "-S", filter])
    };
    let cases = [
        ("uring", 32, "queues of 32 entries"),
        ("plain-file", 0, "engine plain-file"),
        ("auto", 0, "Serving with plain files"),
    ];
    for (engine, entries, announcement) in cases {
        let output = serves(&launch(engine, entries));
        assert!(output.contains(announcement), "{output}");
    }
    assert!(launch("uring", 0).refusal().contains("LimitMEMLOCK="));
}

/// Pitfall D9: of the producers that share a failed sync, some are not told.
#[test]
fn all_who_wait_for_a_failed_sync_get_its_error() {
    for kind in runnable([EngineKind::Ring, EngineKind::PlainFile]) {
        let directory = directory();
        let faults = FaultHook::new();
        let options = EngineOptions {
            faults: Some(faults.clone()),
            ..EngineOptions::new(directory.path(), kind)
        };
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let engine = Engine::start(options).expect("it starts");
            let spec = PartitionSpec::new(TopicName::new("t").expect("valid"), Durability::Device);
            let partition = engine.open_or_create(spec).await.expect("it is made");
            let append = || partition.append_record(None, b"value");
            faults.fail_sync(1, libc::EIO);
            let outcomes = tokio::join!(append(), append(), append());
            assert!(matches!(outcomes, (Err(_), Err(_), Err(_))), "{outcomes:?}");
            engine.close().await;
        });
        run.expect("a runtime");
    }
}

/// Pitfall D2: a start on a full disk crashes, until somebody deletes a file by hand.
#[test]
fn a_server_on_a_full_disk_borrows_from_its_reserve_to_start_and_to_stop() {
    if !crate::mounting::can_mount() {
        return;
    }
    for (engine, is_killed) in
        ENGINES.into_iter().flat_map(|engine| [(engine, true), (engine, false)])
    {
        let mount = Mount::tmpfs("size=16m");
        let launch =
            Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper()).journal(false);
        let launch = launch.set("uringlog.reserve.bytes=2097152");
        let mut broker = launch.start();
        let reserve = mount.outside("data/uringlog-reserve");
        broker.connect().create("topic", 1, &[]);
        broker.connect().accepted("topic", 0, of(&["one"]));
        wait::until("it is held", || {
            fs::metadata(&reserve).is_ok_and(|metadata| metadata.len() == 2 << 20)
        });
        fs::write(mount.outside("filler"), vec![1; 16 << 20]).expect_err("it fills the disk");
        assert_ne!(broker.connect().produce("topic", 0, large(1, 100_000)).error_code, 0);
        if is_killed {
            broker = broker.kill().start();
            assert_eq!(consume(&mut broker.connect(), "topic", 0, 0).len(), 1, "{engine}");
            assert_ne!(broker.connect().produce("topic", 0, large(1, 100_000)).error_code, 0);
        }
        let stopped = broker.stop().0;
        assert!(stopped.status.success(), "{engine}: {}", stopped.output);
        let kept_bytes = fs::metadata(&reserve).expect("it stays").len();
        assert!(1_900_000 < kept_bytes, "{engine}: {kept_bytes}");
        assert!(mount.outside("data/.kafka_cleanshutdown").exists(), "{engine}");
    }
}

/// Without a reserve it names the cause, and all is there once there is room.
#[test]
fn a_recovery_without_space_says_so_and_costs_nothing() {
    if !crate::mounting::can_mount() {
        return;
    }
    for engine in ENGINES {
        let mount = Mount::tmpfs("size=4m");
        let launch =
            Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper()).journal(false);
        let broker = launch.start();
        broker.connect().create("topic", 1, &[]);
        broker.connect().accepted("topic", 0, of(&["one"]));
        broker.kill();
        fs::write(mount.outside("filler"), vec![1; 4 << 20]).expect_err("it fills the disk");
        // Whether it needs space depends on the durable points that the kill has left.
        let broker = launch.starting();
        wait::until("it serves or says why not", || {
            let output = broker.output();
            output.contains("ready:") || output.contains("space left")
        });
        assert!(!broker.output().contains("panicked"));
        drop(broker);
        fs::remove_file(mount.outside("filler")).expect("it is ours");
        assert_eq!(consume(&mut launch.start().connect(), "topic", 0, 0).len(), 1);
    }
}
