//! What the counters of `/metrics` say about how the work is done.

use std::fs;
use std::path::Path;

use kafka_protocol::messages::ProduceRequest;
use uringlog::units::Timestamp;

use crate::refusal::lacks_io_uring;
use crate::support::batch::{self, of};
use crate::support::client::{Client, PRODUCE, only, produce_request};
use crate::support::process::{Broker, Launch};
use crate::support::wait;

const COUNTED: [&str; 8] = [
    "batches",
    "plans",
    "ring_chains",
    "ring_linked_sqes",
    "ring_sqes",
    "ring_enters",
    "ring_syncs",
    "ring_inline_plans",
];

/// Pipelined batches that share one plan and one `io_uring_enter`, at the least. Measured: 32 at a
/// depth of 64.
const SHARED: u64 = 8;

/// What some work adds to the counters.
struct Costs(Vec<u64>);

impl Costs {
    fn of(broker: &Broker, work: impl FnOnce()) -> Costs {
        let counts = || COUNTED.map(|name| broker.count(name));
        let before = counts();
        work();
        Costs(counts().iter().zip(before).map(|(after, before)| after - before).collect())
    }

    fn get(&self, name: &str) -> u64 {
        let at =
            COUNTED.iter().position(|counter| *counter == name).expect("a counter of the list");
        self.0[at]
    }
}

fn started(engine: &str, durability: &str) -> (Broker, Client) {
    started_with(engine, &["--durability", durability, "--set", "uringlog.ring.writes=chains"])
}

fn started_with(engine: &str, arguments: &[&str]) -> (Broker, Client) {
    // The journal's costs are counted in tests of its own.
    let launch = Launch::new(engine).journal(false).with(arguments);
    // On a slow machine a background sync would fall among what is counted.
    let broker = launch.set("uringlog.sync.interval.ms=0").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("index.interval.bytes", "0")]);
    // The first batch makes what is made once.
    client.accepted("topic", 0, of(&["first"]));
    (broker, client)
}

#[test]
fn every_plan_of_the_ring_engine_is_one_chain_of_linked_entries() {
    if lacks_io_uring() {
        return;
    }
    for durability in ["device", "page-cache"] {
        let (broker, mut client) = started("uring", durability);
        let start = batch::now();
        let costs = Costs::of(&broker, || {
            // Each later than the one before, so that each has a time index entry.
            for later in 1..=100 {
                let at = Timestamp(start.0 + later);
                client.accepted("topic", 0, batch::at(at, &["x"]));
            }
        });
        let plans = costs.get("plans");
        assert_eq!(costs.get("batches"), 100);
        assert_eq!(plans, 100, "one at a time, each batch is a plan");
        assert_eq!(costs.get("ring_chains"), plans, "{durability}: one chain per plan");
        // Log, index and time index; in the device mode the sync as well.
        let links = if durability == "device" { 3 } else { 2 };
        assert_eq!(costs.get("ring_linked_sqes"), links * plans, "{durability}");
        let syncs = if durability == "device" { plans } else { 0 };
        assert_eq!(costs.get("ring_syncs"), syncs, "{durability}");
        assert_eq!(costs.get("ring_sqes"), costs.get("ring_linked_sqes") + plans);
    }
}

/// Pitfall H9: where each buffered write goes to a kernel worker, the ring is slower than a system
/// call.
#[test]
fn inline_writes_leave_the_ring_alone_unless_a_sync_is_due() {
    if lacks_io_uring() {
        return;
    }
    for (durability, inline, chains) in [("page-cache", 100, 0), ("device", 0, 100)] {
        let arguments = ["--durability", durability, "--set", "uringlog.ring.writes=inline"];
        let (broker, mut client) = started_with("uring", &arguments);
        let costs = Costs::of(&broker, || {
            for _ in 0..100 {
                client.accepted("topic", 0, of(&["x"]));
            }
        });
        assert_eq!((costs.get("ring_inline_plans"), costs.get("ring_chains")), (inline, chains));
    }
}

#[test]
fn the_plain_file_engine_uses_no_storage_ring() {
    let (broker, mut client) = started("plain-file", "device");
    let costs = Costs::of(&broker, || {
        client.accepted("topic", 0, of(&["x"]));
    });
    assert_eq!(costs.get("plans"), 1);
    assert_eq!((costs.get("ring_sqes"), costs.get("ring_enters")), (0, 0));
}

/// Batches sent ahead of their responses, so many at a time.
fn pipeline(client: &mut Client, rounds: usize, depth: usize) {
    let batch: bytes::Bytes = of(&["x".repeat(1_000)]).into();
    for _ in 0..rounds {
        for _ in 0..depth {
            let request = produce_request("topic", 0, batch.clone(), -1);
            client.post(&request, PRODUCE).expect("the server reads");
        }
        for _ in 0..depth {
            let response = client.collect::<ProduceRequest>(PRODUCE).expect("the server answers");
            assert_eq!(only(response).error_code, 0);
        }
    }
}

#[test]
fn pipelined_batches_share_plans_syncs_and_system_calls() {
    for durability in ["device", "page-cache"] {
        let (broker, mut client) = started("uring", durability);
        let costs = Costs::of(&broker, || pipeline(&mut client, 50, 64));
        let batches = costs.get("batches");
        assert_eq!(batches, 50 * 64);
        let plans = costs.get("plans");
        assert!(SHARED * plans <= batches, "{durability}: {plans} plans for {batches} batches");
        let enters = costs.get("ring_enters");
        assert!(SHARED * enters <= batches, "{durability}: {enters} enters for {batches} batches");
        assert!(costs.get("ring_syncs") <= plans, "{durability}: a plan has one sync at most");
    }
}

/// A number from a file of `/proc` about the first shard's thread.
fn of_shard(broker: &Broker, file: &str, name: &str) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs").flatten();
    let read = |thread: &Path, file| fs::read_to_string(thread.join(file)).unwrap_or_default();
    let shard =
        threads.map(|entry| entry.path()).find(|thread| read(thread, "comm") == "shard-0\n");
    let text = read(&shard.expect("threads have names"), file);
    let number = text.lines().find_map(|line| line.strip_prefix(name)).expect("Linux counts it");
    number.trim().parse().expect("a number")
}

#[test]
fn a_lone_batch_costs_one_wake_up_and_one_write() {
    const BATCHES: u64 = 2_000;
    for engine in ["uring", "plain-file"] {
        let arguments = ["--durability", "page-cache", "--set", "uringlog.ring.writes=inline"];
        let (broker, mut client) = started_with(engine, &arguments);
        client.create("sparse", 1, &[("index.interval.bytes", "1000000")]);
        let counts = || {
            let counted = [("status", "voluntary_ctxt_switches:"), ("io", "syscw:")];
            counted.map(|(file, name)| of_shard(&broker, file, name))
        };
        let before = counts();
        for _ in 0..BATCHES {
            client.accepted("sparse", 0, of(&["x"]));
        }
        let after = counts();
        let [wake_ups, writes] = [0, 1].map(|index| after[index] - before[index]);
        // The shard's timers add some.
        assert!(wake_ups < BATCHES * 3 / 2, "{engine}: {wake_ups} wake-ups");
        assert!((BATCHES..BATCHES * 3 / 2).contains(&writes), "{engine}: {writes} writes");
    }
}

#[test]
fn a_small_warm_fetch_does_not_enter_the_ring() {
    // The kernel may reclaim the page in between.
    wait::until("a new server's second fetch is warm", || {
        let (broker, mut client) = started_with("uring", &["--set", "uringlog.ring.writes=inline"]);
        let mut fetch = || assert_eq!(batch::consume(&mut client, "topic", 0, 0).len(), 1);
        // The first read of a file asks the ring for a descriptor.
        fetch();
        Costs::of(&broker, &mut fetch).get("ring_sqes") == 0
    });
}

#[test]
fn a_warm_fetch_of_a_mebibyte_travels_by_splice_with_the_defaults() {
    if lacks_io_uring() {
        return;
    }
    check_spliced("uring");
    check_spliced("plain-file");
}

/// The larger response does not fit into a socket at once.
#[test]
fn cached_ranges_are_spliced_however_many_come_in_a_row() {
    if lacks_io_uring() {
        return;
    }
    let launch = Launch::new("uring").set("uringlog.ring.writes=inline");
    let log = launch.place().join("topic-0/00000000000000000000.log");
    let broker = launch.with(&["--durability", "page-cache"]).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    for seed in 0..10 {
        client.accepted("topic", 0, batch::large(seed, 500_000));
    }
    let stored = fs::read(&log).expect("the segment");
    for batches in [1; 20].into_iter().chain([10]) {
        let splices = broker.count("ring_inline_sends");
        let length = stored.len() / 10 * batches;
        let bytes_out = broker.count("bytes_out") + u64::try_from(length).expect("small");
        let response = client.fetch("topic", 0, 0, i32::try_from(length).expect("small"));
        assert!(response.records.expect("records") == stored[..length]);
        wait::until("each byte is counted once", || broker.count("bytes_out") == bytes_out);
        assert!(splices < broker.count("ring_inline_sends"));
    }
}

fn check_spliced(engine: &str) {
    let broker = Launch::new(engine).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    let sent = batch::large(1, 1 << 20);
    // One record of 1 MiB is above the limit of a batch; two of half a MiB are not.
    assert!(1_048_588 < sent.len());
    let halves: Vec<_> = (0..2).map(|seed| batch::large(seed, (1 << 19) + 100)).collect();
    for half in &halves {
        client.accepted("topic", 0, half.clone());
    }
    // After a start nothing is in the write cache.
    let broker = broker.stop().1.start();
    let mut client = broker.connect();
    let counts = || {
        ["slices_spliced", "slices_copied", "ring_inline_sends"]
            .map(|counter| broker.count(counter))
    };
    let before = counts();
    for _ in 0..10 {
        let response = client.fetch("topic", 0, 0, 2 << 20);
        let records = response.records.expect("records");
        assert!(1 << 20 <= records.len());
        let values: Vec<_> = halves.iter().map(|half| batch::records(half).remove(0).1).collect();
        let stored: Vec<_> = batch::records(&records).into_iter().map(|(_, value)| value).collect();
        assert!(stored == values, "what was sent comes back");
    }
    let [spliced, copied, splices] = counts();
    assert_eq!(spliced - before[0], 10, "every answer's records are one slice, spliced");
    assert_eq!(copied, before[1], "nothing was read and sent");
    assert!(20 <= splices - before[2], "each enters a pipe, and leaves it");
}
