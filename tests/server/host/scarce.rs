//! Hosts that allow few open files, or no large pipes: slower, but everything is served.

use crate::host::places::{can_change_user, public_binary};
use crate::support::batch::{consume, large};
use crate::support::client::Client;
use crate::support::load::Load;
use crate::support::process::{Launch, directory};
use crate::support::{ENGINES, wait};

#[test]
fn more_partitions_are_served_than_files_may_be_open() {
    const PARTITIONS: i32 = 150;
    for engine in ENGINES {
        let launch =
            Launch::new(engine).shards(2).journal(true).wrapped(["prlimit", "--nofile=128"]);
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("wide", PARTITIONS, &[("internal.segment.bytes", "150200")]);
        for bytes in [150_000, 500, 10] {
            for partition in 0..PARTITIONS {
                client.accepted("wide", partition, large(1, bytes));
            }
        }
        let mut load = Load::create(&broker, "busy", 4, 10);
        let broker = load.kill(broker, 100).start();
        load.check(&broker);
        let mut client = broker.connect();
        for partition in 0..PARTITIONS {
            let read = consume(&mut client, "wide", partition, 0);
            assert!(read.iter().map(|(_, value)| value.len()).eq([150_000, 500, 10]));
        }
        let (stopped, _) = broker.stop();
        assert!(stopped.status.success(), "{}", stopped.output);
        assert!(stopped.output.contains("128 open files are allowed"), "{}", stopped.output);
    }
}

#[test]
fn connections_take_one_descriptor_and_leave_enough_for_partitions_to_roll() {
    const PARTITIONS: i32 = 60;
    for launch in
        [Launch::new("uring"), Launch::new("plain-file"), Launch::without_io_uring("auto")]
    {
        let launch =
            launch.wrapped(["/usr/bin/prlimit", "--nofile=512"]).set("max.connections=100000");
        let broker = launch.with(&["--durability", "page-cache"]).start();
        let mut producer = broker.connect();
        producer.create("topic", PARTITIONS, &[("internal.segment.bytes", "2000")]);
        let served = || {
            let mut client = Client::open(broker.ports()[0]);
            client.try_metadata(Some("topic")).ok().map(|_| client)
        };
        wait::until("the probes have left", || {
            broker.count("connections_opened") == broker.count("connections_closed") + 1
        });
        let others = Vec::from_iter(std::iter::from_fn(served).take(512));
        assert_eq!(others.len() + 1, 312, "three quarters of those outside the reserve");
        for partition in (0..PARTITIONS).cycle().take(180) {
            producer.accepted("topic", partition, large(1, 1_500));
        }
        assert!(broker.get("/status").contains("312 of 312 connections"));
        wait::until("the log tells", || broker.output().contains("allows only 312 connections"));
    }
}

/// The server inherits pipes that use up the share of a user whom nothing else runs as.
#[test]
fn without_large_pipes_answers_are_copied() {
    if !can_change_user() {
        return;
    }
    const USER: u32 = 54_322;
    let hoard = format!(
        "import fcntl, os, sys
os.setuid({USER})
for _ in range(200):
    end = os.pipe()[1]
    os.set_inheritable(end, True)
    try: fcntl.fcntl(end, fcntl.F_SETPIPE_SZ, 1 << 20)
    except PermissionError: pass
os.execv(sys.argv[1], sys.argv[1:])"
    );
    let bin = directory();
    let launch =
        Launch::new("uring").binary(public_binary(&bin)).wrapped(["python3", "-c", &hoard]);
    std::os::unix::fs::chown(launch.place(), Some(USER), None).expect("this test needs root");
    let broker = launch.set("uringlog.write.cache.bytes.max=0").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    client.accepted("topic", 0, large(1, 900_000));
    assert_eq!(consume(&mut client, "topic", 0, 0)[0].1.len(), 900_000);
    assert_eq!(broker.count("slices_spliced"), 0, "fs.pipe-user-pages-soft has its default");
}
