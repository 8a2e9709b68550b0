//! The passes over a shard's connections: what a request costs, and that all connections are served
//! however their bytes arrive.

use std::io::{Read, Write};
use std::net::Shutdown;

use kafka_protocol::messages::ProduceRequest;

use crate::support::client::{Client, PRODUCE, acknowledgement, encode, only, produce_request};
use crate::support::process::{Broker, Launch};
use crate::support::tls::TlsPort;
use crate::support::{ENGINES, batch, system_calls};

/// The connections of the tests that count system calls with TLS or two shards.
const CONNECTIONS: u64 = 100;
/// The calls that each shard makes in a round for all requests together: it waits for events,
/// writes its journal, sends batches of responses and wakes the other shard.
const SHARED_CALLS_MAX: u64 = 75;

fn started(engine: &str) -> Broker {
    let broker = Launch::new(engine).journal(true).start();
    broker.connect().create("topic", 2, &[]);
    broker
}

/// Each client sends one request, and then all wait for their responses.
fn exchange(clients: &mut [Client]) {
    let request = produce_request("topic", 0, batch::of(&["x"]).into(), -1);
    for client in &mut *clients {
        client.post(&request, PRODUCE).expect("the server reads");
    }
    for client in clients {
        let response = client.collect::<ProduceRequest>(PRODUCE).expect("the server answers");
        assert_eq!(only(response).error_code, 0);
    }
}

#[test]
fn a_request_costs_few_system_calls() {
    const REQUESTS: u64 = 200;
    let broker = started("auto");
    // Without the write cache, each journal record also brings a write to the segment.
    exchange(&mut [broker.connect()]);
    if crate::refusal::lacks_io_uring() || broker.gauge("write_cache_bytes") == 0 {
        return crate::skip::skip("the counts are those of the ring with its write cache");
    }
    // A lone request takes six calls, and one of many takes only its receive.
    for (connections, calls_max) in [(1, 6 * REQUESTS + 150), (REQUESTS, REQUESTS + 150)] {
        let mut clients: Vec<_> = (0..connections).map(|_| broker.connect()).collect();
        exchange(&mut clients);
        let mut counts = Vec::new();
        // Timers only ever add calls, so the cheapest round counts.
        while counts.last().is_none_or(|&count| calls_max < count) {
            assert!(counts.len() < 40, "{connections} connections: {counts:?}");
            let work = || (0..REQUESTS / connections).for_each(|_| exchange(&mut clients));
            let Some(count) = system_calls::during(&broker, work) else { return };
            assert!(REQUESTS <= count, "only {count} calls were seen");
            counts.push(count);
        }
    }
}

/// Each connection writes to both partitions in turn. With two shards, half of the requests are for
/// the other shard, and no connection moves.
fn write_to_both_partitions(streams: &mut [impl Read + Write]) {
    for partition in 0..2 {
        let request = produce_request("topic", partition, batch::of(&["x"]).into(), -1);
        let frame = encode(&request, PRODUCE, 0);
        for stream in &mut *streams {
            stream.write_all(&frame).expect("the server reads");
        }
        for stream in &mut *streams {
            let response = acknowledgement(stream).expect("the server answers");
            assert_eq!(only(response.expect("the connection is open")).error_code, 0);
        }
    }
}

/// Checks that a request takes no system call of its own but its receive.
fn check_system_calls<S: Read + Write>(
    launch: Launch,
    shards: u16,
    connect: impl Fn(&Broker) -> S,
) {
    const REQUESTS: u64 = 2 * CONNECTIONS;
    let broker = launch.journal(true).shards(shards).start();
    broker.connect().create("topic", 2, &[]);
    let mut streams: Vec<_> = (0..CONNECTIONS).map(|_| connect(&broker)).collect();
    write_to_both_partitions(&mut streams);
    if crate::refusal::lacks_io_uring() || broker.gauge("write_cache_bytes") == 0 {
        return crate::skip::skip("the counts are those of the ring with its write cache");
    }

    let calls_max = REQUESTS + SHARED_CALLS_MAX * u64::from(shards);
    let mut counts = Vec::new();
    // Timers only ever add calls, so the cheapest round counts.
    while counts.last().is_none_or(|&count| calls_max < count) {
        assert!(counts.len() < 40, "{shards} shards: {counts:?}");
        let work = || write_to_both_partitions(&mut streams);
        let Some(count) = system_calls::during(&broker, work) else { return };
        assert!(REQUESTS <= count, "only {count} calls were seen");
        counts.push(count);
    }
    println!("{shards} shards: {counts:?} system calls for {REQUESTS} requests");
}

#[test]
fn a_request_for_another_shard_costs_no_further_system_calls() {
    let connect = |broker: &Broker| broker.connect().stream().try_clone().expect("a descriptor");
    check_system_calls(Launch::new("auto"), 2, connect);
}

#[test]
fn a_request_with_tls_costs_no_further_system_calls() {
    for shards in [1, 2] {
        let tls = TlsPort::new();
        let connect = |_: &Broker| tls.connect().expect("a handshake");
        check_system_calls(tls.add_to(Launch::new("auto")), shards, connect);
    }
}

#[test]
fn requests_are_answered_in_order_wherever_their_bytes_are_cut() {
    const REQUESTS: usize = 600;
    let sizes = [1, 380, 2_000, 10, 19_000, 1, 70_000, 1].into_iter().cycle().take(REQUESTS);
    let request = |bytes| produce_request("topic", 0, batch::large(0, bytes).into(), -1);
    let frames: Vec<_> = sizes.map(|bytes| encode(&request(bytes), PRODUCE, 0)).collect();
    let stream_bytes = frames.concat();
    for engine in ENGINES {
        let broker = started(engine);
        let mut offsets = Vec::new();
        for write_bytes in [509, 65_537, usize::MAX] {
            let client = broker.connect();
            let mut stream = client.stream();
            for bytes in stream_bytes.chunks(write_bytes) {
                stream.write_all(bytes).expect("the server reads");
            }
            stream.shutdown(Shutdown::Write).expect("it is open");
            while let Ok(Some(response)) = acknowledgement(&mut stream) {
                offsets.push(only(response).base_offset);
            }
        }
        assert_eq!(offsets, Vec::from_iter((0..).take(3 * REQUESTS)), "{engine}");
    }
}

#[test]
fn a_flood_of_requests_starves_neither_old_nor_new_connections() {
    let request = produce_request("topic", 1, batch::of(&["x"]).into(), 0);
    let flood = encode(&request, PRODUCE, 0).repeat(1_000);
    for engine in ENGINES {
        let broker = started(engine);
        let mut clients = vec![broker.connect()];
        let mut flooder = broker.connect();
        flooder.send(&flood).expect("the server reads");
        let flood = flood.clone();
        let flooding = std::thread::spawn(move || while flooder.send(&flood).is_ok() {});
        for _ in 0..3 {
            exchange(&mut clients);
            clients.push(broker.connect());
        }
        assert!(!flooding.is_finished(), "{engine}");
        broker.kill();
        flooding.join().expect("the flood ends with the server");
    }
}
