//! A size limit on a disk that is smaller than a segment.

use super::freeing::{segment_bytes, set_config};
use crate::support::batch::{consume, large};
use crate::support::client::Client;
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, wait};

const MIB: u64 = 1 << 20;
const LIMIT: (&str, &str) = ("retention.bytes", "8388608");
/// A quarter of the limit holds eight such batches.
const VALUE_BYTES: usize = 250_000;
const MISFIT: &str = "the size limits cannot fit the disk";

/// Retention's interval and the delay of deletions outlast the test.
fn started(engine: &str, mount: &Mount, first_pass_ms: u64) -> Broker {
    let launch = Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper());
    let launch = launch.shards(2).set(&format!("log.initial.task.delay.ms={first_pass_ms}"));
    launch.set("log.segment.delete.delay.ms=3600000").start()
}

fn append(client: &mut Client, topic: &str, batches: usize) {
    let batch = large(1, VALUE_BYTES);
    for _ in 0..batches {
        client.accepted(topic, 0, batch.clone());
    }
}

#[test]
fn a_partition_stays_near_its_limit_and_keeps_all_that_the_limit_keeps() {
    if !crate::mounting::can_mount() {
        return;
    }
    for engine in ENGINES {
        let mount = Mount::tmpfs("size=64m");
        let broker = started(engine, &mount, 0);
        let mut client = broker.connect();
        client.create("topic", 1, &[LIMIT]);
        for _ in 0..8 {
            append(&mut client, "topic", 40);
            wait::until("retention has run", || segment_bytes(&mount, "topic") < 10 * MIB);
        }
        // Four segments are less than the limit, so a fifth stays.
        assert_eq!(client.list_offset("topic", 0, -2), (0, 280));
        assert_eq!(consume(&mut client, "topic", 0, 280).len(), 40);
        assert!(!broker.output().contains(MISFIT), "{}", broker.output());
    }
}

#[test]
fn only_a_limit_that_deletes_and_a_lack_of_space_change_the_rolls() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=256m");
    let broker = started("auto", &mount, 3_600_000);
    let mut client = broker.connect();
    let mut check = |topic: &str, configs: &[(&str, &str)], segments: usize| {
        client.create(topic, 1, configs);
        append(&mut client, topic, 24);
        let folder = mount.outside(&format!("data/{topic}-0"));
        let logs = crate::support::files::names(&folder, |name| name.ends_with(".log"));
        assert_eq!(logs.len(), segments, "{topic}");
    };
    check("tiny", &[("retention.bytes", "1")], 6);
    check("limited", &[LIMIT], 3);
    check("unlimited", &[], 1);
    check("kept", &[LIMIT, ("cleanup.policy", "")], 1);
    check("roomy", &[LIMIT, ("segment.bytes", "33554432")], 1);

    // The warning shows that the timers have run for seconds.
    client.create("wide", 30, &[LIMIT]);
    wait::until("it warns", || broker.output().contains(MISFIT));
    assert_eq!(client.list_offset("tiny", 0, -2), (0, 0), "the first pass keeps its delay");
    set_config(&mut client, "wide", "retention.bytes", "9000000");
    assert_eq!(broker.stop().0.output.matches(MISFIT).count(), 1);
}

#[test]
fn a_limit_that_comes_too_late_for_a_large_segment_is_warned_of() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=64m");
    let broker = started("auto", &mount, 0);
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    append(&mut client, "topic", 160);
    set_config(&mut client, "topic", "retention.bytes", "30000000");
    wait::until("it warns", || broker.output().contains(MISFIT));
}
