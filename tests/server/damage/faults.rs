//! A disk that fails under the running server: full, with I/O errors, or stalled. Each fault begins
//! at some of the calls that it may begin at; with `FAULT_STEP=n`, at every nth.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ProduceRequest;
use rustix::process::Signal;

use crate::damage::losses::{await_pass, epoch, filled, offsets, reported, scrubbing};
use crate::size::sized;
use crate::support::client::{Client, FETCH, PRODUCE, fetch_request, only, produce_request};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::{Broker, Launch, http_get};
use crate::support::{ENGINES, batch, wait};

const KAFKA_STORAGE_ERROR: i16 = 56;
const CHANGES: &str = "write,create,mkdir,setattr,rename,unlink,sync,syncdir";
/// A debug build at rest has about half of it.
const MEMORY_KIB_MAX: u64 = 96 << 10;
const KEYS: usize = 5;

fn step() -> Option<usize> {
    Some(std::env::var("FAULT_STEP").ok()?.parse().expect("FAULT_STEP is a number"))
}

/// Engines, and how many calls are spared.
fn cases(calls: usize, sample: [usize; 2]) -> Vec<(&'static str, usize)> {
    match step() {
        Some(step) => (0..calls)
            .step_by(step)
            .flat_map(|spared| ENGINES.map(|engine| (engine, spared)))
            .collect(),
        None => ENGINES.into_iter().zip(sample).collect(),
    }
}

/// What two topics have acknowledged. Both roll at every third batch, and one is compacted.
#[derive(Default)]
struct Acknowledged {
    sent: usize,
    /// Offset and value by topic and key; `plain` has no key twice.
    newest: BTreeMap<(&'static str, usize), (i64, Vec<u8>)>,
}

impl Acknowledged {
    /// Whether both took a record.
    fn produce(&mut self, client: &mut Client) -> bool {
        self.sent += 1;
        let value = format!("{:0250}", self.sent).into_bytes();
        let codes = [("plain", self.sent), ("keyed", self.sent % KEYS)].map(|(topic, key)| {
            let response = client.produce(topic, 0, batch::keyed(&key.to_be_bytes(), &value));
            match response.error_code {
                0 => self.newest.insert((topic, key), (response.base_offset, value.clone())),
                // It may be stored all the same, and replace its key's value.
                KAFKA_STORAGE_ERROR => self.newest.remove(&(topic, key)),
                _ => panic!("{response:?}"),
            };
            response.error_code
        });
        codes == [0, 0]
    }

    fn check(&self, broker: &Broker) {
        for topic in ["plain", "keyed"] {
            let stored = batch::consume(&mut broker.connect(), topic, 0, 0);
            assert!(stored.is_sorted_by(|one, next| one.1 < next.1), "{topic}: once, in order");
            for (_, record) in self.newest.iter().filter(|entry| entry.0.0 == topic) {
                assert!(stored.contains(record), "{topic}: offset {} is gone", record.0);
            }
        }
        assert_eq!(broker.count("losses"), 0);
        assert!(broker.memory_kib("VmHWM") < MEMORY_KIB_MAX);
    }
}

/// Nothing acknowledged is lost. Writing goes on by itself if the fault `passes`, else after a
/// start.
fn survives(rule: &str, cases: Vec<(&str, usize)>, passes: bool) {
    survives_in("device", rule, cases.clone(), passes);
    let count = if step().is_some() { cases.len() } else { sized(1, cases.len()) };
    survives_in("page-cache", rule, cases[..count].to_vec(), passes);
}

fn survives_in(mode: &str, rule: &str, cases: Vec<(&str, usize)>, passes: bool) {
    for (engine, spared) in cases {
        println!("{engine}, {mode}: {rule} {spared}");
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let launch = disk.launch(engine, "data").journal(true).set("log.cleaner.backoff.ms=1");
        let launch = launch.with(&["--durability", mode]);
        let broker = launch.start();
        let mut acknowledged = Acknowledged::default();
        let mut client = broker.connect();
        let small = ("internal.segment.bytes", "1024");
        client.create("plain", 1, &[small]);
        client.create("keyed", 1, &[small, ("cleanup.policy", "compact")]);
        assert!((0..7).all(|_| acknowledged.produce(&mut client)));
        let mut fault = disk.fail(&format!("{rule} {spared}"));
        wait::until("the fault strikes", || {
            acknowledged.produce(&mut client);
            0 < fault.strikes()
        });
        acknowledged.produce(&mut client);
        drop(fault);
        if passes {
            let rounds = broker.count("cleaner_rounds");
            wait::until("writing and cleaning go on", || {
                acknowledged.produce(&mut client) && rounds < broker.count("cleaner_rounds")
            });
            acknowledged.check(&broker);
        }
        match spared % 2 {
            0 => drop(broker.kill()),
            _ => assert!(!broker.stop().0.output.contains("panicked")),
        }
        let broker = launch.start();
        acknowledged.check(&broker);
        assert!(acknowledged.produce(&mut broker.connect()));
    }
}

#[test]
fn a_disk_that_is_full_at_a_roll() {
    survives("ENOSPC write,create .", cases(24, [9, 12]), true);
}

#[test]
fn a_disk_that_is_full_for_the_journal() {
    survives_in("device", "ENOSPC write journal$", cases(2, [0, 1]), true);
}

#[test]
fn a_disk_that_is_full_while_compacting() {
    survives("ENOSPC write,create cleaned$", cases(6, [1, 4]), true);
}

#[test]
fn a_disk_that_is_full_while_the_cleaner_swaps_names() {
    survives_in("device", "ENOSPC rename,syncdir keyed-0", cases(16, [4, 9]), true);
}

#[test]
fn descriptors_that_run_out() {
    survives("EMFILE open,create,opendir .", cases(16, [3, 4]), true);
}

#[test]
fn writes_that_fail() {
    survives("EIO write .", cases(16, [2, 7]), false);
}

/// Pitfall D4: the kernel drops the pages of a failed sync, and a second sync reports success.
#[test]
fn syncs_that_fail_and_drop_their_data() {
    survives_in("device", "EIO sync,syncdir .", cases(16, [5, 0]), false);
}

#[test]
fn a_report_that_only_the_page_cache_has_is_written_again_at_the_stop() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("auto", "data").with(&["--durability", "page-cache"]);
    let broker = launch.set("uringlog.sync.interval.ms=50").start();
    broker.connect().create("topic", 1, &[]);
    assert_eq!(broker.connect().end("topic", 0), 0);
    // With this error the file still shows what was written.
    let fault = disk.fail("ENOSPC sync topic-0 0");
    broker.connect().accepted("topic", 0, batch::keyed(b"key", b"value"));
    wait::until("the report fails too", || broker.output().contains("only this log"));
    drop(fault);
    broker.stop();
    assert_eq!(reported(&disk.below().join("data/topic-0")), ["unsynced 0 1"; 2]);
}

/// A file may not even keep its length, and then shows no trace of the records.
#[test]
fn a_failed_sync_of_acknowledged_records_is_reported_and_ends_the_epoch() {
    let of_log = "EIO sync topic-0/.*log$ 0";
    let of_all = "EIO sync topic-0 0";
    let cases = [
        ("kill", 50, of_log),
        ("stop", 0, of_log),
        ("stop later", 50, of_all),
        ("resume", 0, "ENOSPC write,sync topic-0/.*log$ 1"),
    ];
    for (engine, (end, ms, rule)) in
        ENGINES.into_iter().flat_map(|engine| cases.map(|how| (engine, how)))
    {
        println!("{engine}: {end}");
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let folder = disk.below().join("data/topic-0");
        let launch = disk.launch(engine, "data").with(&["--durability", "page-cache"]);
        let broker = launch.clone().set(&format!("uringlog.sync.interval.ms={ms}")).start();
        broker.connect().create("topic", 1, &[]);
        assert_eq!(broker.connect().end("topic", 0), 0);
        let fault = disk.fail(rule);
        broker.connect().accepted("topic", 0, batch::keyed(b"key", b"value"));
        if end == "resume" {
            let refused = broker.connect().produce("topic", 0, batch::keyed(b"key", b"value"));
            assert_ne!(refused.error_code, 0);
        }
        match end {
            "kill" | "resume" => {
                wait::until("it is reported", || !reported(&folder).is_empty());
                assert_eq!(broker.count("losses"), 1);
                drop((broker.kill(), fault));
            }
            "stop" => drop((broker.stop(), fault)),
            _ => {
                wait::until("the report fails too", || broker.output().contains("only this log"));
                drop(fault);
                broker.stop();
            }
        }
        fs::write(disk.above("data/topic-0/00000000000000000000.log"), "").expect("it is ours");
        let broker = launch.start();
        assert_eq!((broker.connect().end("topic", 0), epoch(&broker)), (0, 1));
        assert_eq!(reported(&folder), ["unsynced 0 1"]);
    }
}

#[test]
fn renames_that_fail_while_compacting() {
    survives("EIO rename keyed-0", cases(10, [4, 7]), false);
}

/// Pitfall C20: an I/O error under a reader ends the process.
#[test]
fn reads_that_fail_are_reported_and_no_consumer_skips_their_records() {
    for (engine, splice_bytes) in
        ENGINES.into_iter().flat_map(|engine| [(engine, 0), (engine, 1 << 20)])
    {
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let splice = format!("uringlog.splice.bytes.min={splice_bytes}");
        let launch = filled(&disk.launch(engine, "data").set(&splice)).stop().1;
        let folder = disk.below().join("data/topic-0");
        let fault = disk.fail("EIO read 010.log$ 0");
        let broker = scrubbing(&launch).start();
        await_pass(&broker);
        assert_eq!(reported(&folder), ["unreadable 10 20"]);
        for from in [10, 15] {
            match broker.connect().try_call(&fetch_request("topic", 0, from, 1 << 20), FETCH) {
                Ok(response) => {
                    assert_eq!(response.responses[0].partitions[0].error_code, KAFKA_STORAGE_ERROR)
                }
                // The response had begun.
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof),
            }
        }
        assert_eq!(offsets(&broker, 20).len(), 25);
        drop(fault);
        assert_eq!(offsets(&broker, 0).len(), 45);
        broker.kill();
        // Nor does a recovery cut what it can't read.
        let fault = disk.fail("EIO read 040.log$ 0");
        assert_eq!(launch.start().connect().list_offset("topic", 0, -1).0, KAFKA_STORAGE_ERROR);
        drop(fault);
        assert_eq!(offsets(&launch.start(), 0).len(), 45);
    }
}

/// Producers offer 128 MB meanwhile, and 8 MiB of requests may be in memory.
///
/// Pitfall F7: requests pile up before a slow disk until the server answers nobody.
#[test]
fn a_disk_that_stalls_holds_producers_back_and_loses_nothing() {
    const PRODUCERS: i32 = 16;
    const BATCHES: i64 = 16;
    let stall = Duration::from_secs(if step().is_some() { 30 } else { 1 });
    let request = produce_request("topic", 0, batch::large(1, 500_000).into(), -1);
    let request = request.with_timeout_ms(120_000);
    for engine in ENGINES {
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let launch = disk.launch(engine, "data").set("socket.request.max.bytes=1048576");
        let broker = launch.set("uringlog.frames.bytes.max=8388608").start();
        broker.connect().create("topic", 1, &[]);
        let produce = |mut client: Client| {
            (0..BATCHES).for_each(|_| client.post(&request, PRODUCE).expect("it is sent"));
            for _ in 0..BATCHES {
                let response = client.collect::<ProduceRequest>(PRODUCE).expect("an answer");
                assert_eq!(only(response).error_code, 0);
            }
        };
        std::thread::scope(|scope| {
            let mut fault = disk.fail(&format!("stall read,{CHANGES} . 0"));
            let producers = (0..PRODUCERS).map(|_| scope.spawn(|| produce(broker.connect())));
            let producers: Vec<_> = producers.collect();
            wait::until("it stalls", || 0 < fault.strikes());
            let began = Instant::now();
            wait::until("the stall is over", || stall <= began.elapsed());
            assert!(http_get(broker.http, "/metrics", "").starts_with("HTTP/1.1 200"));
            if engine == "uring" {
                assert_eq!(
                    broker.connect().end("topic", 0),
                    0,
                    "nothing shows before it is stored"
                );
            }
            assert!(producers.iter().all(|producer| !producer.is_finished()));
        });
        println!("{engine}: {} KiB", broker.memory_kib("VmHWM"));
        assert!(broker.memory_kib("VmHWM") < MEMORY_KIB_MAX);
        assert_eq!(broker.kill().start().connect().end("topic", 0), i64::from(PRODUCERS) * BATCHES);
    }
}

/// The bytes that each partition serves first, and where it ends.
fn served(launch: &Launch) -> Vec<(Option<bytes::Bytes>, i64)> {
    let broker = launch.start();
    let mut client = broker.connect();
    let mut all = Vec::new();
    for topic in client.try_metadata(None).expect("an answer").topics {
        let name = topic.name.expect("a name");
        for partition in topic.partitions {
            let response = client.fetch(&name, partition.partition_index, 0, 8 << 20);
            assert_eq!(response.error_code, 0, "{name:?}");
            all.push((response.records, response.high_watermark));
        }
    }
    assert_eq!(broker.gauge("last_loss_timestamp_seconds"), 0);
    all
}

/// A start makes many calls, so the steps are ten times as long.
/// `dir` is that of a Kafka that was stopped, `dir-live` that of one that was killed.
#[test]
fn a_take_over_from_kafka_may_be_killed_or_stopped_at_any_call() {
    let unpacked = |folder: &str, engine| {
        let disk = FaultyDisk::mount()?;
        let path =
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/golden/kafka/whole-dir.tar.zst");
        let packed = zstd::Decoder::new(fs::File::open(path).expect("it is there")).expect("zstd");
        tar::Archive::new(packed).unpack(disk.below()).expect("a whole archive");
        let launch = disk.launch(engine, &format!("whole-dir/{folder}")).journal(true);
        Some((
            disk,
            launch.set("log.cleaner.enable=false").set("log.initial.task.delay.ms=3600000"),
        ))
    };
    for (folder, signal) in
        [("dir", Signal::KILL), ("dir-live", Signal::KILL), ("dir-live", Signal::TERM)]
    {
        let Some((_disk, launch)) = unpacked(folder, "auto") else { return };
        let expected = served(&launch);
        assert!(10 < expected.len());
        let step = step().map_or(150, |step| 10 * step);
        for (spared, engine) in (step / 5..).step_by(step).zip(ENGINES.iter().cycle()) {
            println!("{engine}: {folder}, {signal:?} {spared}");
            let (mut disk, launch) = unpacked(folder, engine).expect("it was mounted before");
            // Making and probing the journal takes many calls that are all alike.
            let mut fault = disk.fail(&format!("stall {CHANGES} ^(?!.*(shard-|probe)) {spared}"));
            let mut broker = launch.starting();
            let is_stalled = wait::for_some("it stalls or is ready", || {
                let is_over = broker.output().contains("ready: ") || !broker.is_alive();
                Some(0 < fault.strikes()).filter(|has_struck| *has_struck || is_over)
            });
            broker.signal(signal);
            drop(fault);
            wait::until("it ends", || !broker.is_alive());
            assert!(!broker.output().contains("panicked"));
            assert!(served(&launch) == expected);
            if !is_stalled {
                break;
            }
        }
    }
}

#[test]
fn a_recovery_that_stalls_shows_how_far_it_has_come() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let broker = disk.launch("auto", "data").set("uringlog.sync.interval.ms=0").start();
    broker.connect().create("topic", 3, &[]);
    let launch = broker.kill();
    let fault = disk.fail("stall syncdir topic-2 0");
    let broker = launch.starting();
    // Dropped first: a process can't end while a call of it stalls.
    let fault = fault;
    let is_said = |words: &str| broker.output().contains(words);
    wait::until("it logs its progress", || is_said("recovering: 3 of 4 partitions"));
    let ready = http_get(broker.http, "/readyz", "");
    assert!(
        ready.starts_with("HTTP/1.1 503") && ready.ends_with("partitions: 3 of 4\n"),
        "{ready}"
    );
    assert_eq!((broker.gauge("partitions_unopened"), is_said("ready:")), (1, false));
    drop(fault);
    assert!(broker.get("/readyz").ends_with("\nready\n"));
    assert_eq!(broker.gauge("partitions_unopened"), 0);
}
