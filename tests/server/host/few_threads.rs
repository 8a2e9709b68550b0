//! A server at its limit on threads: at the start, at rest, and under a mixed load.

use std::fs;

use crate::support::batch::{consume, large};
use crate::support::cgroup::Cgroup;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, wait};

const WARNING: &str = "no further thread can be started";
const PARTITIONS: i32 = 8;
const BATCHES: u64 = 6;
/// These names are those of pools, and of the kernel's workers.
const TRANSIENT: &[&str] = &["opening", "making", "sync", "checks", "blocking", "iou-wrk"];

fn thread_names(broker: &Broker) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs");
    let names = threads.flatten().map(|thread| fs::read_to_string(thread.path().join("comm")));
    names.flatten().map(|name| name.trim_end().to_owned()).collect()
}

fn permanent_threads(broker: &Broker) -> u64 {
    let is_permanent = |name: &&String| !TRANSIENT.iter().any(|pool| name.starts_with(pool));
    thread_names(broker).iter().filter(is_permanent).count() as u64
}

/// Appends small and large batches with rolls, and reads each partition back meanwhile.
fn load(broker: &Broker, topic: &str) {
    broker.connect().create(topic, PARTITIONS, &[("segment.bytes", "1048576")]);
    std::thread::scope(|scope| {
        for partition in 0..PARTITIONS {
            let mut client = broker.connect();
            scope.spawn(move || {
                for seed in 0..BATCHES {
                    let bytes = if seed % 2 == 0 { 600_000 } else { 100 };
                    client.accepted(topic, partition, large(seed, bytes));
                    assert_eq!(consume(&mut client, topic, partition, 0).len() as u64, seed + 1);
                }
            });
        }
    });
}

fn assert_has_load(broker: &Broker, topic: &str) {
    for partition in 0..PARTITIONS {
        assert_eq!(consume(&mut broker.connect(), topic, partition, 0).len() as u64, BATCHES);
    }
}

#[test]
fn a_server_at_rest_serves_without_a_further_thread_and_says_so_once() {
    let Some(cgroup) = Cgroup::for_threads() else { return };
    for engine in ENGINES {
        cgroup.limit_threads(1_000);
        let broker = cgroup.around(Launch::new(engine).shards(2)).start();
        // The limit may be lower than the number of threads that exist.
        cgroup.limit_threads(1);
        load(&broker, "topic");
        broker.await_written();
        assert_has_load(&broker, "topic");
        broker.connect().delete("topic");
        let output = broker.stop().0.output;
        assert_eq!(output.matches(WARNING).count(), 1, "{output}");
    }
}

#[test]
fn a_recovery_needs_only_the_permanent_threads_and_the_probes_worker() {
    let Some(cgroup) = Cgroup::for_threads() else { return };
    for engine in ENGINES {
        cgroup.limit_threads(1_000);
        let broker = cgroup.around(Launch::new(engine).shards(4)).start();
        load(&broker, "before");
        let threads = permanent_threads(&broker);
        let launch = broker.kill();

        cgroup.limit_threads(threads + 1);
        let broker = launch.start();
        assert_has_load(&broker, "before");
        load(&broker, "after");
        let broker = broker.kill().start();
        assert_has_load(&broker, "after");
        let (stopped, _) = broker.stop();
        assert_eq!(stopped.output.matches(WARNING).count(), 1, "{}", stopped.output);
    }
}

#[test]
fn the_workers_of_early_shards_leave_room_for_the_later_shards() {
    let Some(cgroup) = Cgroup::for_threads() else { return };
    cgroup.limit_threads(1_000);
    let launch = Launch::new("auto").shards(16).set("journal.enable=false");
    let broker = cgroup.around(launch).start();
    let threads = permanent_threads(&broker);
    let launch = broker.kill();

    cgroup.limit_threads(threads + 1);
    load(&launch.start(), "topic");
}

#[test]
fn a_start_with_too_few_threads_is_refused_with_the_remedy() {
    let Some(cgroup) = Cgroup::for_threads() else { return };
    cgroup.limit_threads(5);
    let refusal = cgroup.around(Launch::new("auto").shards(4)).refusal();
    assert!(refusal.contains("raise the limit on threads"), "{refusal}");
}

#[test]
fn the_threads_of_a_burst_exit_although_the_server_goes_on_working() {
    let broker = Launch::new("auto").set("uringlog.sync.interval.ms=100").start();
    broker.connect().create("topic", 100, &[]);
    let broker = broker.kill().start();
    let mut client = broker.connect();
    wait::until("the pools are small", || {
        client.accepted("topic", 0, large(0, 100));
        thread_names(&broker).iter().filter(|name| *name == "opening").count() <= 2
    });
}
