//! The wall clock of the server's process is set, by days: delays last as long as they were to.

use std::process::Command;

use crate::api::groups::{UNKNOWN_MEMBER_ID, beat, commit, coordinated};
use crate::support::load::Load;
use crate::support::process::{Launch, SharedDirectory, directory};
use crate::support::{batch, files, wait};

const DAY_SECONDS: i64 = 86_400;

struct Clock(SharedDirectory);

impl Clock {
    fn new() -> (Clock, Launch) {
        let folder = directory();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/shifted_clock.c");
        let library = format!("{}/clock.so", folder.path().display());
        let built = Command::new("cc").args(["-shared", "-fPIC", source, "-o", &library]).status();
        assert!(built.expect("Rust links by cc, too").success());
        let shift = format!("CLOCK_SHIFT={}/shift", folder.path().display());
        let launch = Launch::new("auto").wrapped(["env", &format!("LD_PRELOAD={library}"), &shift]);
        (Clock(folder), launch.set("offsets.topic.num.partitions=1"))
    }

    fn set(&self, days: i64) {
        let next = self.0.path().join("next");
        std::os::unix::fs::symlink((days * DAY_SECONDS).to_string(), &next).expect("it is ours");
        std::fs::rename(next, self.0.path().join("shift")).expect("it is ours");
    }
}

#[test]
fn a_jump_ahead_expels_no_consumer_and_loses_no_record() {
    let (clock, launch) = Clock::new();
    let broker = launch.start();
    let mut load = Load::create(&broker, "topic", 1, 100);
    let mut client = broker.connect();
    client.create("stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    coordinated(&mut client);
    let epoch = client.call(&beat("m", 0), 1).member_epoch;
    for days in [3, 0, 5] {
        clock.set(days);
        let stamp = client.produce("stamped", 0, batch::of(&["x"])).log_append_time_ms;
        assert!(((stamp - batch::now().0) / 1_000 - days * DAY_SECONDS).abs() < 600, "it is set");
        // Any request has the coordinator look at its timers.
        assert_eq!(commit(&mut client, "other", "", -1, 1), 0);
        load.produce(&broker, 20);
        assert_eq!(client.call(&beat("m", epoch), 1).error_code, 0, "{days} days");
    }
    broker.kill();
    clock.set(-400);
    load.check(&launch.start());
}

#[test]
fn a_jump_back_holds_up_no_timeout_and_no_deletion() {
    let (clock, launch) = Clock::new();
    let launch = launch
        .set("group.consumer.min.session.timeout.ms=1000")
        .set("group.consumer.session.timeout.ms=1000")
        .set("group.consumer.min.heartbeat.interval.ms=100")
        .set("group.consumer.heartbeat.interval.ms=100")
        .set("log.initial.task.delay.ms=0")
        .set("log.retention.check.interval.ms=10");
    let broker = launch.start();
    let mut client = broker.connect();
    coordinated(&mut client);
    client.create("topic", 1, &[("retention.ms", "1"), ("file.delete.delay.ms", "1000")]);
    client.accepted("topic", 0, batch::of(&["old"]));
    let first = "00000000000000000000.log";
    let left = || files::names(&launch.place().join("topic-0"), |name| name.starts_with(first));
    wait::until("the segment is renamed", || left() != [first]);
    assert_eq!(client.call(&beat("m", 0), 1).error_code, 0);
    clock.set(-3);
    wait::until("the session ends", || commit(&mut client, "g", "", -1, 5) != UNKNOWN_MEMBER_ID);
    wait::until("the segment is removed", || left().is_empty());
}
