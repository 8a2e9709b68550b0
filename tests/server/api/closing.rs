//! Whatever ends a connection, each batch that is stored is acknowledged before.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ProduceRequest;

use crate::support::client::{PRODUCE, acknowledgement, encode, frame, only, produce_request};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::Launch;
use crate::support::tls::TlsPort;
use crate::support::{batch, hosts, sampled, wait};

const TIMED_OUT: i16 = 7;

fn produce(topic: &str, partition: i32, acks: i16) -> Vec<u8> {
    let request = produce_request(topic, partition, batch::of(&["value"]).into(), acks);
    encode(&request, PRODUCE, 1).to_vec()
}

/// Reads up to the regular end of the stream.
fn acknowledged(stream: &mut impl Read, reason: &str) -> i64 {
    let mut count = 0;
    while let Some(response) = acknowledgement(stream).expect(reason) {
        assert_eq!(only(response).error_code, 0, "{reason}");
        count += 1;
    }
    count
}

/// The client writes much more than the sockets hold before it reads, so a reset would fail it.
fn send_around(stream: &mut (impl Read + Write), reason: &str, fault: &[u8]) -> i64 {
    let good = produce("topic", 0, -1).repeat(3);
    stream.write_all(&[&good[..], fault, &good].concat()).expect(reason);
    let large = [&i32::MAX.to_be_bytes()[..], &vec![0; 8 << 20]].concat();
    stream.write_all(&large).expect(reason);
    acknowledged(stream, reason)
}

#[test]
fn a_refused_request_drops_no_response() {
    let faults = [
        ("too large", i32::MAX.to_be_bytes().to_vec()),
        ("negative length", (-1_i32).to_be_bytes().to_vec()),
        ("HTTP", b"GET / HTTP/1.1\r\n\r\n".to_vec()),
        ("empty frame", vec![0; 4]),
        ("unknown API", frame(999, 0, false, b"")),
        ("unknown version of Produce", frame(0, 99, true, b"")),
        ("undecodable Produce", frame(0, 7, false, b"x")),
        ("undecodable Metadata", frame(3, 4, false, b"x")),
        ("failure with acks=0", produce("missing", 0, 0)),
    ];
    for (_, launch) in sampled(hosts()) {
        let tls = TlsPort::new();
        let broker = tls.add_to(launch).start();
        let mut witness = broker.connect();
        witness.create("topic", 1, &[]);
        let mut total = 0;
        for (reason, fault) in &faults {
            let plain = send_around(&mut broker.connect().stream(), reason, fault);
            let encrypted = send_around(&mut tls.connect().expect("it listens"), reason, fault);
            assert!(3 <= plain.min(encrypted), "{reason}: {plain} and {encrypted} responses");
            total += plain + encrypted;
            // This batch comes after all that was staged.
            assert_eq!(witness.accepted("topic", 0, batch::of(&["end"])), total, "{reason}");
            total += 1;
        }
    }
}

#[test]
fn a_client_that_ends_in_the_middle_of_a_frame_gets_the_responses_before_it() {
    let broker = Launch::new("uring").start();
    broker.connect().create("topic", 1, &[]);
    let request = produce("topic", 0, -1);
    for cut in [0, 2, 4, request.len() - 1] {
        let mut client = broker.connect();
        client.send(&[&request[..], &request[..cut]].concat()).expect("it is sent");
        client.stream().shutdown(Shutdown::Write).expect("it is open");
        assert_eq!(acknowledged(&mut client.stream(), "half-closed"), 1, "cut at {cut}");
    }
}

#[test]
fn a_producer_that_waits_for_the_disk_is_not_idle() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("uring", "data").journal(false);
    let broker = launch.set("connections.max.idle.ms=1000").start();
    broker.connect().create("topic", 1, &[]);
    let mut producer = broker.connect();
    let mut fault = disk.fail(r"stall sync topic-0/.*\.log 0");
    producer.send(&produce("topic", 0, -1)).expect("it is sent");
    wait::until("it waits for the disk", || 0 < fault.strikes());
    assert_eq!(acknowledged(&mut broker.connect().stream(), "a younger connection is idle"), 0);
    drop(fault);
    assert_eq!(acknowledged(&mut producer.stream(), "idle after its response"), 1);
}

#[test]
fn the_timeout_of_a_request_does_not_bound_the_local_write() {
    for (host, launch) in hosts() {
        let broker = launch.shards(2).start();
        let mut client = broker.connect();
        client.create("topic", 2, &[]);
        for (number, acks) in (0..20).zip([1, 1, -1, -1].into_iter().cycle()) {
            let request =
                produce_request("topic", number % 2, batch::large(1, 200_000).into(), acks);
            let response = only(client.call(&request.with_timeout_ms(0), PRODUCE));
            assert_eq!(
                (response.error_code, response.base_offset),
                (0, (number / 2).into()),
                "{host}"
            );
        }
    }
}

#[test]
fn a_stalled_disk_ends_a_request_after_its_own_timeout() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("uring", "data").journal(false);
    let broker = launch.set("uringlog.disk.timeout.ms=500").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    let _fault = disk.fail(r"stall sync topic-0/.*\.log 0");
    let request = produce_request("topic", 0, batch::of(&["value"]).into(), 1).with_timeout_ms(0);
    let began = Instant::now();
    assert_eq!(only(client.call(&request, PRODUCE)).error_code, TIMED_OUT);
    assert!(Duration::from_millis(500) <= began.elapsed());
}

#[test]
fn a_slow_write_is_waited_for_while_other_writes_complete() {
    const SLOW: Duration = Duration::from_secs(3);
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("uring", "data").journal(false).shards(1);
    let broker = launch.set("uringlog.disk.timeout.ms=2000").start();
    let mut client = broker.connect();
    client.create("topic", 2, &[]);
    client.accepted("topic", 0, batch::of(&["first"]));
    let mut fault = disk.fail(r"stall sync topic-0/.*\.log 0");
    let request = produce_request("topic", 0, batch::of(&["slow"]).into(), 1).with_timeout_ms(0);
    let mut producer = broker.connect();
    producer.post(&request, PRODUCE).expect("the server reads");
    wait::until("it waits for the disk", || 0 < fault.strikes());
    let began = Instant::now();
    while began.elapsed() < SLOW {
        client.accepted("topic", 1, batch::of(&["fast"]));
    }
    drop(fault);
    let response = only(producer.collect::<ProduceRequest>(PRODUCE).expect("it is answered"));
    assert_eq!(response.error_code, 0);
}
