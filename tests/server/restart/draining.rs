//! An orderly stop answers every request that it has taken, and no reset destroys the responses.

use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    DescribeGroupsRequest, FetchRequest, GroupId, JoinGroupRequest, OffsetFetchRequest,
    ProduceRequest,
};
use rustix::process::Signal;

use crate::api::groups::{commit, coordinated};
use crate::support::client::{
    Client, FETCH, PRODUCE, acknowledgement, encode, fetch_request, only, produce_request, text,
};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::{Broker, Launch};
use crate::support::rest::{self, Http};
use crate::support::tls::TlsPort;
use crate::support::{batch, hosts, wait};

const NOT_LEADER: i16 = 6;
const NOT_COORDINATOR: i16 = 16;
const PARTITIONS: i32 = 4;

/// Waits for the end of a stop. The second signal that this sends changes nothing.
fn ended(broker: Broker) -> (String, Launch) {
    let (stopped, launch) = broker.stop();
    assert!(stopped.status.success(), "{}", stopped.output);
    (stopped.output, launch)
}

/// Orders the stop, and returns when it has come to the Kafka port.
fn begin_stop(broker: &mut Broker) {
    broker.signal(Signal::TERM);
    wait::until("the port is closed", || Client::try_open(broker.port()).is_err());
}

fn stored(launch: &Launch) -> i64 {
    let broker = launch.start();
    let mut client = broker.connect();
    (0..PARTITIONS).map(|partition| client.end("topic", partition)).sum()
}

/// A producer without idempotence, which would send again whatever is not acknowledged. Like Java's
/// it writes whenever a response has made room, and gives the connection up if that fails.
fn produce_through_a_stop(mut broker: Broker, mut stream: impl Read + Write) {
    const IN_FLIGHT: usize = 40;
    const BEFORE_THE_STOP: i64 = 200;
    broker.connect().create("topic", PARTITIONS, &[]);
    let mut requests = (0..PARTITIONS).cycle().map(|partition| {
        encode(&produce_request("topic", partition, batch::large(1, 2_000).into(), -1), PRODUCE, 0)
    });
    for request in requests.by_ref().take(IN_FLIGHT) {
        stream.write_all(&request).expect("the server reads");
    }
    let mut acknowledged = 0;
    while let Some(response) = acknowledgement(&mut stream).expect("the stream ends in order") {
        assert_eq!(only(response).error_code, 0);
        acknowledged += 1;
        if acknowledged == BEFORE_THE_STOP {
            broker.signal(Signal::TERM);
        }
        let request = requests.next().expect("they don't end");
        stream.write_all(&request).expect("the connection is not reset");
    }
    drop(stream);
    assert_eq!(stored(&ended(broker).1), acknowledged);
}

#[test]
fn every_batch_that_is_stored_is_acknowledged() {
    for ((_, launch), durability) in hosts().into_iter().zip(["device", "page-cache", "device"]) {
        let broker = launch.shards(2).with(&["--durability", durability]).start();
        let stream = broker.connect().stream().try_clone().expect("a descriptor");
        produce_through_a_stop(broker, stream);
    }
}

#[test]
fn every_batch_that_is_stored_is_acknowledged_through_tls() {
    for launch in [Launch::new("uring"), Launch::without_io_uring("auto")] {
        let tls = TlsPort::new();
        let broker = tls.add_to(launch).start();
        produce_through_a_stop(broker, tls.connect().expect("it listens"));
    }
}

#[test]
fn a_batch_and_a_commit_that_wait_for_the_disk_are_answered() {
    const STALL: Duration = Duration::from_millis(600);
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("uring", "data").journal(false);
    let mut broker = launch.set("offsets.topic.num.partitions=1").start();
    let mut producer = broker.connect();
    let mut consumer = broker.connect();
    producer.create("topic", PARTITIONS, &[]);
    coordinated(&mut consumer);
    producer.accepted("topic", 0, batch::of(&["first"]));
    assert_eq!(commit(&mut consumer, "group", "", -1, 1), 0);
    std::thread::scope(|scope| {
        let mut fault = disk.fail(r"stall sync (topic|offsets)-0/.*\.log 0");
        let produced = scope.spawn(move || producer.accepted("topic", 0, batch::of(&["second"])));
        let committed = scope.spawn(move || commit(&mut consumer, "group", "", -1, 2));
        wait::until("both wait for the disk", || 2 <= fault.strikes());
        begin_stop(&mut broker);
        let began = Instant::now();
        wait::until("the stall is over", || STALL <= began.elapsed());
        assert!(!produced.is_finished() && !committed.is_finished());
        drop(fault);
        assert_eq!(produced.join().expect("it is answered"), 1);
        assert_eq!(committed.join().expect("it is answered"), 0);
    });
    let broker = ended(broker).1.start();
    let mut client = broker.connect();
    coordinated(&mut client);
    let asked = OffsetFetchRequest::default().with_group_id(GroupId(text("group")));
    let offsets = client.call(&asked.with_topics(None), 7);
    assert_eq!((client.end("topic", 0), offsets.topics[0].partitions[0].committed_offset), (2, 2));
}

#[test]
fn producers_are_answered_after_the_time_that_clients_get() {
    const STALL: Duration = Duration::from_millis(5_500);
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let mut broker = disk.launch("uring", "data").journal(false).start();
    let mut producer = broker.connect();
    producer.create("topic", PARTITIONS, &[]);
    producer.accepted("topic", 0, batch::of(&["first"]));
    let mut fault = disk.fail(r"stall sync topic-0/.*\.log 0");
    let request = produce_request("topic", 0, batch::of(&["second"]).into(), -1);
    producer.post(&request, PRODUCE).expect("the server reads");
    wait::until("it waits for the disk", || 0 < fault.strikes());
    begin_stop(&mut broker);
    let began = Instant::now();
    wait::until("the stall is over", || STALL <= began.elapsed());
    drop(fault);
    let response = only(producer.collect::<ProduceRequest>(PRODUCE).expect("it is answered"));
    assert_eq!((response.error_code, response.base_offset), (0, 1));
    drop(producer);
    let (output, launch) = ended(broker);
    assert!(output.contains("all data is safe"), "{output}");
    assert_eq!(stored(&launch), 2);
}

#[test]
fn batches_that_a_slow_disk_has_not_begun_are_dropped_and_an_idempotent_retry_stores_them() {
    // The write in flight takes longer than the time that clients get to take their responses.
    const STALL: Duration = Duration::from_millis(5_500);
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("uring", "data").journal(false).set("uringlog.disk.timeout.ms=300");
    let mut broker = launch.start();
    let mut producer = broker.connect();
    producer.create("topic", PARTITIONS, &[]);
    let id = producer.producer_id();
    let numbered = |sequence: i32| batch::sequenced(id, sequence, &[sequence.to_string()]);
    let request = |sequence| {
        produce_request("topic", 0, numbered(sequence).into(), -1).with_timeout_ms(60_000)
    };
    producer.accepted("topic", 0, numbered(0));
    let mut fault = disk.fail(r"stall sync topic-0/.*\.log 0");
    producer.post(&request(1), PRODUCE).expect("the server reads");
    wait::until("it is being written", || 0 < fault.strikes());
    let before = broker.count("requests");
    (2..5).for_each(|sequence| producer.post(&request(sequence), PRODUCE).expect("it is sent"));
    wait::until("the others are staged", || before + 3 == broker.count("requests"));
    begin_stop(&mut broker);
    wait::until("the stop gives up", || broker.output().contains("4 records are not stored"));
    let began = Instant::now();
    wait::until("the stall is over", || STALL <= began.elapsed());
    drop(fault);
    let errors = [(); 4].map(|()| {
        only(producer.collect::<ProduceRequest>(PRODUCE).expect("it is answered")).error_code
    });
    assert_eq!(errors, [0, NOT_LEADER, NOT_LEADER, NOT_LEADER]);
    drop(producer);

    let broker = ended(broker).1.start();
    assert!(broker.output().contains("the last stop was not clean"), "{}", broker.output());
    let mut producer = broker.connect();
    assert_eq!(producer.end("topic", 0), 2);
    for sequence in 1..5 {
        assert_eq!(producer.accepted("topic", 0, numbered(sequence)), i64::from(sequence));
    }
    let expected = (0..5).map(|offset: i64| (offset, offset.to_string().into_bytes()));
    assert_eq!(batch::consume(&mut producer, "topic", 0, 0), Vec::from_iter(expected));
}

#[test]
fn long_polls_end_with_an_answer() {
    for (_, launch) in hosts() {
        let launch = launch.shards(2).set("group.initial.rebalance.delay.ms=600000");
        let broker = launch.set("offsets.topic.num.partitions=1").start();
        let mut client = broker.connect();
        let mut reader = broker.connect();
        let mut member = broker.connect();
        client.create("topic", 1, &[]);
        client.accepted("topic", 0, batch::of(&["too little"]));
        coordinated(&mut client);
        let group = GroupId(text("group"));
        let before = broker.count("requests");
        let fetch = fetch_request("topic", 0, 0, 1 << 20).with_min_bytes(1 << 20);
        reader.post(&fetch.with_max_wait_ms(i32::MAX), FETCH).expect("the server reads");
        wait::until("the fetch is taken", || before < broker.count("requests"));
        let join = JoinGroupRequest::default()
            .with_group_id(group.clone())
            .with_session_timeout_ms(600_000)
            .with_rebalance_timeout_ms(600_000)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))]);
        member.post(&join, 3).expect("the server reads");
        let describe = DescribeGroupsRequest::default().with_groups(vec![group]);
        wait::until("it waits", || client.call(&describe, 5).groups[0].members.len() == 1);

        // None of the clients reads or closes meanwhile.
        let (output, _) = ended(broker);
        assert!(!output.contains("could not send"), "{output}");
        let mut fetched = reader.collect::<FetchRequest>(FETCH).expect("an answer");
        let records = fetched.responses.remove(0).partitions.remove(0).records.expect("records");
        assert_eq!(batch::records(&records), [(0, b"too little".to_vec())]);
        let joined = member.collect::<JoinGroupRequest>(3).expect("an answer");
        assert_eq!(joined.error_code, NOT_COORDINATOR);
    }
}

#[test]
fn clients_that_never_read_or_never_close_are_cut_off() {
    const BATCHES: i64 = 32;
    let mut broker = Launch::new("uring").with(&["--durability", "page-cache"]).start();
    let mut deaf = broker.connect();
    let mut endless = broker.connect();
    deaf.create("topic", PARTITIONS, &[]);
    let large = Bytes::from(batch::large(1, 1_000_000));
    for _ in 0..BATCHES {
        deaf.accepted("topic", 0, large.clone());
    }
    deaf.post(&fetch_request("topic", 0, 0, 50 << 20), FETCH).expect("the server reads");
    deaf.stream().peek(&mut [0]).expect("the answer has begun");
    let request = produce_request("topic", 1, batch::of(&["x"]).into(), -1);
    (0..10).for_each(|_| endless.post(&request, PRODUCE).expect("the server reads"));
    broker.signal(Signal::TERM);
    let mut acknowledged = 0;
    let end = loop {
        endless.post(&request, PRODUCE).expect("the connection is not reset");
        match endless.collect::<ProduceRequest>(PRODUCE) {
            Ok(_) => acknowledged += 1,
            Err(error) => break error.kind(),
        }
    };
    assert_eq!(end, ErrorKind::UnexpectedEof);
    wait::until("it is cut off", || endless.post(&request, PRODUCE).is_err());
    let (output, launch) = ended(broker);
    assert!(output.contains("could not send its responses within 5 s"), "{output}");
    assert_eq!(stored(&launch), BATCHES + acknowledged);
}

#[test]
fn a_body_that_comes_too_late_is_refused_and_not_stored() {
    let (mut broker, port) = rest::start(Launch::new("uring"));
    broker.connect().create("topic", PARTITIONS, &[]);
    let mut writer = Http::open(port);
    let headers =
        [("Content-Type", "text/plain"), ("Content-Length", "4"), ("Expect", "100-continue")];
    writer.request("POST", "/topics/topic", &headers, b"");
    assert_eq!(writer.head().status, 100);
    writer.send(b"a\n");
    broker.signal(Signal::TERM);
    let refusal = writer.response();
    assert!(refusal.status == 503 && refusal.text().contains("nothing was stored"), "{refusal:?}");
    writer.send(b"b\n");
    drop(writer);
    assert_eq!(stored(&ended(broker).1), 0);
}

/// The client sends its requests ahead of their responses, so there is unread input at the stop.
#[test]
fn every_http_write_that_is_stored_is_answered() {
    const IN_FLIGHT: usize = 100;
    let (mut broker, port) = rest::start(Launch::new("uring"));
    broker.connect().create("topic", PARTITIONS, &[]);
    let mut writer = Http::open(port);
    let headers = [("Content-Type", "text/plain")];
    let body = [b'x'; 4_000];
    (0..IN_FLIGHT).for_each(|_| writer.request("POST", "/topics/topic", &headers, &body));
    let mut acknowledged = 0;
    while writer.has_response().expect("the connection is not reset") {
        acknowledged += i64::from(writer.response().status == 200);
        if acknowledged == 5 {
            broker.signal(Signal::TERM);
        }
        writer.request("POST", "/topics/topic", &headers, &body);
    }
    wait::until("the stop has gone on", || Client::try_open(broker.port()).is_err());
    writer.request("POST", "/topics/topic", &headers, &body);
    drop(writer);
    assert_eq!(stored(&ended(broker).1), acknowledged);
}
