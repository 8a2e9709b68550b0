//! Hosts that allow few open files, or no large pipes: slower, but everything is served.

use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::host::places::{can_change_user, public_binary};
use crate::support::batch::{consume, large};
use crate::support::client::{Client, FETCH, fetch_request, text};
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

/// Asks for more bytes of the topic "large" than a socket holds, and then for the first batch of
/// each partition of "wide". Returns once the response has begun, without reading it.
fn stall(client: &mut Client, partitions: i32) {
    let mut request = fetch_request("large", 0, 0, 32 << 20);
    for partition in 0..partitions {
        request.topics.extend(fetch_request("wide", partition, 0, 1 << 20).topics);
    }
    client.post(&request, FETCH).expect("the server reads");
    client.stream().peek(&mut [0]).expect("the server answers");
}

fn delete_first_records(client: &mut Client, topic: &str, partitions: i32) {
    let first_of =
        |index| DeleteRecordsPartition::default().with_partition_index(index).with_offset(1);
    let topic = DeleteRecordsTopic::default()
        .with_name(text(topic).into())
        .with_partitions((0..partitions).map(first_of).collect());
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let response = client.call(&request, 2);
    assert!(response.topics[0].partitions.iter().all(|partition| partition.error_code == 0));
}

#[test]
fn a_stalled_response_of_deleted_segments_leaves_files_for_other_clients() {
    const PARTITIONS: i32 = 80;
    for engine in ENGINES {
        let launch = Launch::new(engine)
            .shards(1)
            .set("uringlog.ring.files.max=64")
            .set("log.initial.task.delay.ms=0")
            .set("log.retention.check.interval.ms=100");
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("large", 1, &[]);
        for seed in 0..12 {
            client.accepted("large", 0, large(seed, 1_000_000));
        }
        let configs = [("internal.segment.bytes", "1500"), ("file.delete.delay.ms", "0")];
        client.create("wide", PARTITIONS, &configs);
        for partition in 0..PARTITIONS {
            client.accepted("wide", partition, large(0, 1_000));
        }

        let mut stalled = broker.connect();
        stall(&mut stalled, PARTITIONS);
        for partition in 0..PARTITIONS {
            client.accepted("wide", partition, large(1, 1_000));
        }
        delete_first_records(&mut client, "wide", PARTITIONS);
        for partition in 0..PARTITIONS {
            let first = launch.place().join(format!("wide-{partition}/{:020}.log", 0));
            let renamed = first.with_extension("log.deleted");
            wait::until("the segment is unlinked", || !first.exists() && !renamed.exists());
        }

        for partition in 0..PARTITIONS {
            client.accepted("wide", partition, large(2, 1_000));
            assert_eq!(consume(&mut client, "wide", partition, 1).len(), 2, "{engine}");
        }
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
            let mut client = Client::open(broker.port());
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

/// An accept by the ring needs three descriptors for a moment.
#[test]
fn a_connection_is_served_with_the_last_free_descriptors() {
    let broker = Launch::new("uring").start();
    let pid = Pid::from_raw(i32::try_from(broker.pid()).expect("a process id"));
    let mut clients = Vec::new();
    for free_count in [3, 2, 1] {
        let is_free = |number: &u64| {
            std::fs::symlink_metadata(format!("/proc/{}/fd/{number}", broker.pid())).is_err()
        };
        let limit = (0..).filter(is_free).nth(free_count);
        let limits = Rlimit { current: limit, maximum: Some(1_024) };
        prlimit(pid, Resource::Nofile, limits).expect("the server is ours");
        let mut client = broker.connect();
        client.try_metadata(None).expect("the server answers");
        clients.push(client);
    }
}
