//! The wall clock of the server's process is set, by days: delays last as long as they were to.

use std::net::TcpListener;
use std::process::Command;

use uringlog::units::Timestamp;

use crate::api::groups::{UNKNOWN_MEMBER_ID, beat, commit, coordinated};
use crate::support::client::Client;
use crate::support::load::Load;
use crate::support::process::{Launch, SharedDirectory, directory};
use crate::support::{batch, files, rest, wait};

const DAY_SECONDS: i64 = 86_400;
const INVALID_TIMESTAMP: i16 = 32;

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

/// Lets the server forward to a hub that closes every connection.
fn forwarding(launch: Launch) -> Launch {
    let hub = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = hub.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || hub.incoming().for_each(drop));
    launch.with(&["--forward", &address])
}

/// The error code for a record that is a day ahead of the true time.
fn send_ahead(client: &mut Client, topic: &str, partition: i32) -> i16 {
    let time = Timestamp(batch::now().0 + DAY_SECONDS * 1_000);
    client.produce(topic, partition, batch::at(time, &["x"])).error_code
}

#[test]
fn a_gateway_has_no_default_limit_on_future_times_while_its_clock_is_not_synchronized() {
    let (clock, launch) = Clock::new();
    clock.set(-1);
    let (broker, port) = rest::start(forwarding(launch).shards(2));
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    client.create("strict", 1, &[("message.timestamp.after.max.ms", "3600000")]);
    let mut codes = || [0, 1].map(|partition| send_ahead(&mut client, "t", partition));
    let post = || rest::post(port, "/topics/t?time=2999-01-01", "text/plain", "x").status;
    let produce = || {
        let line = r#"echo '{"t":"2999-01-01"}' | "$0" produce t --time-field t -b "$1""#;
        let address = format!("127.0.0.1:{}", broker.port());
        let mut shell = Command::new("sh");
        shell.args(["-c", line, env!("CARGO_BIN_EXE_uringlog"), &address]);
        shell.output().expect("it runs").status.success()
    };
    assert_eq!((codes(), post(), produce()), ([0, 0], 200, true));
    assert_eq!(send_ahead(&mut broker.connect(), "strict", 0), INVALID_TIMESTAMP);
    wait::until("the warning", || broker.output().contains("the clock is not synchronized"));

    clock.set(0);
    wait::until("the limit returns", || codes() == [INVALID_TIMESTAMP; 2]);
    assert_eq!((post(), produce()), (400, false));
    clock.set(-1);
    wait::until("the limit goes", || codes() == [0, 0]);
}

#[test]
fn the_limit_on_future_times_stays_if_it_is_set_or_the_server_is_no_gateway_or_may_not_ask() {
    let (clock, behind) = Clock::new();
    clock.set(-1);
    let (other_clock, gateway) = Clock::new();
    other_clock.set(-1);
    let filter = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/without_io_uring.py");
    let filtered = Launch::new("auto").wrapped(["env", "CLOCK=kills", "python3", filter]);
    for (launch, warning) in [
        (behind, ""),
        (forwarding(gateway).set("log.message.timestamp.after.max.ms=3600000"), ""),
        (forwarding(filtered), "may not ask whether the clock is synchronized"),
    ] {
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("t", 1, &[]);
        assert_eq!(send_ahead(&mut client, "t", 0), INVALID_TIMESTAMP);
        let output = broker.stop().0.output;
        assert!(output.contains(warning) && !output.contains("is not synchronized"), "{output}");
    }
}
