//! Consumers of records that the page cache lacks: how far the server reads ahead of them, and how
//! often it reads a byte.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use rustix::fs::{Advice, fadvise};
use uringlog::units::u64_of;

use crate::damage::losses::{folder, reported, segment};
use crate::support::client::{Client, FETCH, fetch_request};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::{Broker, Launch, directory};
use crate::support::{ENGINES, batch, wait};

const MIB: u64 = 1 << 20;
pub(super) const LARGE_VALUE_BYTES: usize = 500_000;
const LARGE_BATCHES: u64 = 100;
/// A stalled client reads nothing for this long.
const STALL: Duration = Duration::from_millis(100);

/// A server that has just started on one segment of these batches, with none in the page cache.
pub(super) fn cold(launch: &Launch, batches: impl Iterator<Item = Vec<u8>>) -> Broker {
    let launch = launch.clone().set("uringlog.scrub.bytes.per.second=0");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    for batch in batches {
        client.accepted("topic", 0, batch);
    }
    let broker = broker.stop().1.start();
    broker.connect().end("topic", 0);
    let log = File::open(log_path(&launch)).expect("it is there");
    fadvise(&log, 0, None, Advice::DontNeed).expect("advice");
    broker
}

pub(super) fn large_batches() -> impl Iterator<Item = Vec<u8>> {
    std::iter::repeat_n(batch::large(0, LARGE_VALUE_BYTES), LARGE_BATCHES.try_into().expect("few"))
}

pub(super) fn log_path(launch: &Launch) -> PathBuf {
    folder(launch).join("00000000000000000000.log")
}

/// The offsets that fetches of 1 MiB return, until one has reached the end of the range.
pub(super) fn fetch_range(client: &mut Client, range: Range<i64>) -> Vec<i64> {
    let mut offsets = Vec::new();
    let mut next = range.start;
    while next < range.end {
        let records = client.fetch("topic", 0, next, 1 << 20).records.unwrap_or_default();
        offsets.extend(batch::records(&records).iter().map(|record| record.0));
        next = offsets.last().expect("a batch") + 1;
    }
    offsets
}

/// Skips the test, and says so, where no page can be evicted.
pub(super) fn is_on_tmpfs() -> bool {
    let file_system = rustix::fs::statfs(directory().path()).expect("it exists").f_type;
    if file_system == libc::TMPFS_MAGIC {
        crate::skip::skip("on tmpfs the page cache is the file");
    }
    file_system == libc::TMPFS_MAGIC
}

/// The bytes of all loads, whichever way they took.
pub(super) fn loaded_bytes(broker: &Broker) -> u64 {
    broker.count("direct_read_bytes") + broker.count("buffered_read_bytes")
}

/// The sum of one of the kernel's I/O counters over the server's threads of this name.
fn io_count(broker: &Broker, name: &str, counter: &str) -> u64 {
    let mut total = 0;
    for task in fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs") {
        let path = task.expect("a thread").path();
        let read = |file| fs::read_to_string(path.join(file)).unwrap_or_default();
        if read("comm").trim() == name {
            let counters = read("io");
            let bytes = counters.lines().find_map(|line| line.strip_prefix(counter));
            total += bytes.map_or(0, |bytes| bytes.parse().expect("a number"));
        }
    }
    total
}

#[test]
fn a_consumer_is_read_ahead_of_within_a_bound_and_gets_no_damage_from_there() {
    if is_on_tmpfs() {
        return;
    }
    let batch_bytes = u64_of(batch::large(0, LARGE_VALUE_BYTES).len());
    for (engine, way) in
        ENGINES.into_iter().flat_map(|engine| [(engine, "direct"), (engine, "splice")])
    {
        let launch = Launch::new(engine).set(&format!("uringlog.reads={way}"));
        let broker = cold(&launch, large_batches());
        let mut client = broker.connect();
        assert_eq!(fetch_range(&mut client, 0..20), Vec::from_iter(0..20));
        let consumed = 20 * batch_bytes;
        wait::until("the next records are loaded", || consumed + 2 * MIB <= loaded_bytes(&broker));
        assert!(loaded_bytes(&broker) <= consumed + 10 * MIB, "{engine}");

        let log = segment(&launch, 0);
        log.write_all_at(b"damage", 52 * batch_bytes + 1_000).expect("it is ours");
        let intact = Vec::from_iter((20..52).chain(53..57));
        assert_eq!(fetch_range(&mut client, 20..57), intact, "{engine}");

        // The loads that the next fetches start reach beyond the end of the file.
        log.set_len(91 * batch_bytes).expect("it is ours");
        assert_eq!(fetch_range(&mut client, 57..91), Vec::from_iter(57..91), "{engine}");
        client.fetch("topic", 0, 91, 1 << 20);
        assert_eq!(reported(&folder(&launch))[0], "damaged 52 53");
    }
}

/// Leaves a segment in the page cache but for 48 KiB of each MiB, as direct writes between buffered
/// ones do. Returns the bytes that are missing.
fn cache_with_holes(log: &File) -> u64 {
    const HOLE: Range<u64> = 20 << 10..68 << 10;
    fadvise(log, 0, None, Advice::DontNeed).expect("advice");
    fadvise(log, 0, None, Advice::Random).expect("advice");
    let length = log.metadata().expect("it is open").len();
    let mut missing_bytes = 0;
    for at in (0..length).step_by(4 << 10) {
        if HOLE.contains(&(at % MIB)) {
            missing_bytes += 4 << 10;
        } else {
            log.read_exact_at(&mut [0], at).expect("it is there");
        }
    }
    missing_bytes
}

#[test]
fn the_shard_leaves_the_holes_of_a_cached_file_to_other_threads() {
    if is_on_tmpfs() {
        return;
    }
    for engine in ENGINES {
        let launch = Launch::new(engine).set("uringlog.reads=splice");
        let broker = cold(&launch, large_batches());
        let mut client = broker.connect();
        let log = File::open(log_path(&launch)).expect("it is there");
        let from_device = || io_count(&broker, "shard-0", "read_bytes: ");
        // Once the batches are checked, no check loads the holes in passing.
        fetch_range(&mut client, 0..100);
        fetch_range(&mut client, 0..100);

        let missing_bytes = cache_with_holes(&log);
        let before = from_device();
        assert_eq!(fetch_range(&mut client, 0..100), Vec::from_iter(0..100));
        let read = from_device() - before;
        assert!(read < missing_bytes / 8, "{engine}: {read} of {missing_bytes}");

        // The holes appear while a response waits for its client.
        let request = fetch_request("topic", 0, 0, 50 << 20).with_max_bytes(50 << 20);
        client.post(&request, FETCH).expect("it is sent");
        client.stream().peek(&mut [0]).expect("the response begins");
        std::thread::sleep(STALL);
        let missing_bytes = cache_with_holes(&log);
        let before = from_device();
        let response = client.collect::<FetchRequest>(FETCH).expect("the response ends");
        let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
        assert_eq!(batch::records(&records).len(), 100);
        let read = from_device() - before;
        assert!(read < missing_bytes / 8, "{engine}, stalled: {read} of {missing_bytes}");
    }
}

#[test]
fn only_cold_reads_wait_for_the_scheduler() {
    if is_on_tmpfs() {
        return;
    }
    for engine in ENGINES {
        let launch = Launch::new(engine).set("uringlog.reads=splice");
        let broker = cold(&launch, large_batches().take(20));
        let seconds = |name: &str| -> f64 {
            let metrics = broker.get("/metrics");
            let value = metrics.lines().find_map(|line| line.strip_prefix(name));
            value.expect("the metric exists").trim().parse().expect("a number")
        };
        fetch_range(&mut broker.connect(), 0..20);
        let waited = || seconds("uringlog_background_wait_seconds_total");
        assert!(0.0 < waited(), "{engine}");
        assert!(0.0 < seconds("uringlog_disk_latency_seconds"), "{engine}");

        // The kernel may reclaim a clean page at any time; a wrong server waits every time.
        wait::until("a pass does not wait", || {
            let before = waited();
            fetch_range(&mut broker.connect(), 0..20);
            waited() <= before
        });
    }
}

#[test]
fn the_checks_of_consecutive_fetches_read_each_byte_once() {
    let launch = Launch::new("auto");
    let batches = std::iter::repeat_n(batch::large(0, 100_000), 50);
    let broker = cold(&launch, batches);
    fetch_range(&mut broker.connect(), 0..50);
    let stored = fs::metadata(log_path(&launch)).expect("it is there").len();
    let checked = loaded_bytes(&broker);
    assert!((stored..stored + stored / 50).contains(&checked), "{checked} of {stored}");
}

#[test]
fn a_fetch_of_one_small_batch_loads_a_few_blocks() {
    let launch = Launch::new("auto");
    let broker = cold(&launch, std::iter::repeat_n(batch::large(0, 1_000), 400));
    // No index entry names this batch, so the server walks to it.
    let records = broker.connect().fetch("topic", 0, 18, 1).records.unwrap_or_default();
    assert_eq!(batch::records(&records)[0].0, 18);
    let read = loaded_bytes(&broker);
    assert!((1..=32 << 10).contains(&read), "{read}");
}

#[test]
fn the_shard_answers_others_while_the_device_holds_a_load() {
    for (engine, way) in [("uring", "direct"), ("uring", "splice"), ("plain-file", "direct")] {
        let Some(mut disk) = FaultyDisk::with_ext4() else { return };
        let launch = disk.launch(engine, "data").set(&format!("uringlog.reads={way}"));
        let launch = launch.set("uringlog.scrub.bytes.per.second=0");
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        large_batches().take(10).for_each(|batch| _ = client.accepted("topic", 0, batch));
        broker.stop();
        disk.remount();
        let below = File::open(disk.above("image")).expect("it is there");
        fadvise(&below, 0, None, Advice::DontNeed).expect("advice");

        let broker = launch.start();
        let mut client = broker.connect();
        assert_eq!(fetch_range(&mut client, 0..2), [0, 1]);
        let mut fault = disk.fail("stall read image 0");
        client.post(&fetch_request("topic", 0, 2, 3 << 20), FETCH).expect("it is sent");
        wait::until("the device holds a read", || 0 < fault.strikes());
        assert_eq!(broker.connect().end("topic", 0), 10, "{engine}, {way}");
        drop(fault);
        let response = client.collect::<FetchRequest>(FETCH).expect("the response ends");
        let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
        assert_eq!(batch::records(&records)[0].0, 2);
    }
}
