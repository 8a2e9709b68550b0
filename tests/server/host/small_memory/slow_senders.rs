//! Uploads that stall beside a producer whose bytes all come at once.

use std::io::{Read, Write};
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{MIB, problems};
use crate::support::batch::{consume, large};
use crate::support::client::{PRODUCE, acknowledgement, encode, only, produce_request};
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch};
use crate::support::rest::{self, Http};
use crate::support::tls::TlsPort;
use crate::support::wait;

fn launch() -> Launch {
    Launch::new("auto").shards(1).set(&format!("uringlog.memory.bytes.max={}", 128 * MIB))
}

fn start(launch: &Launch) -> Broker {
    let broker = launch.start();
    broker.connect().create("topic", 1, &[("max.message.bytes", "5000000")]);
    broker
}

fn request(value_bytes: usize) -> Vec<u8> {
    encode(&produce_request("topic", 0, large(1, value_bytes).into(), -1), PRODUCE, 1).to_vec()
}

fn assert_stored(stream: &mut impl Read) {
    let response = acknowledgement(stream).expect("it is open").expect("an answer");
    assert_eq!(only(response).error_code, 0);
}

/// Produces requests of all classes of size.
fn produce_quickly(mut stream: impl Read + Write) {
    for value_bytes in [100, 10_000, 200_000, 4_500_000] {
        stream.write_all(&request(value_bytes)).expect("it is sent");
        assert_stored(&mut stream);
    }
}

#[test]
fn stalled_uploads_hold_up_nobody_and_finish() {
    const SENDERS: usize = 60;
    let broker = start(&launch());
    let requests = [50_000, 900_000, 50_000, 900_000, 50_000, 2_500_000].map(request);
    let stall = RwLock::new(());
    let stalled = AtomicUsize::new(0);
    let upload = |number: usize| {
        let request = &requests[number % requests.len()];
        let (start, rest) = request.split_at((request.len() - 1) / (1 + number % 5));
        let mut stream = broker.connect().stream().try_clone().expect("a descriptor");
        stream.write_all(start).expect("it is sent");
        stalled.fetch_add(1, Ordering::Relaxed);
        drop(stall.read());
        stream.write_all(rest).expect("it is sent");
        assert_stored(&mut stream);
    };
    std::thread::scope(|scope| {
        let _stall = stall.write();
        for number in 0..SENDERS {
            scope.spawn(move || upload(number));
        }
        wait::until("all have stalled", || stalled.load(Ordering::Relaxed) == SENDERS);
        produce_quickly(broker.connect().stream());
        wait::until("the status page tells", || problems(&broker).contains("slow senders"));
    });
    assert_eq!(usize::try_from(broker.connect().end("topic", 0)), Ok(SENDERS + 4));
}

/// The shard has 20 permits for TLS records.
#[test]
fn uploads_that_stall_within_tls_records_hold_up_nobody_and_finish() {
    let tls = TlsPort::new();
    let broker = start(&tls.add_to(launch()));
    let request = request(60_000);
    let mut stalled = Vec::new();
    for number in 0..90 {
        let mut stream = tls.connect().expect("a handshake");
        stream.conn.set_buffer_limit(None);
        stream.conn.writer().write_all(&request).expect("memory");
        let mut records = Vec::new();
        while stream.conn.wants_write() {
            stream.conn.write_tls(&mut records).expect("memory");
        }
        let rest = records.split_off([5_000, 30_000, records.len() - 1][number % 3]);
        stream.sock.write_all(&records).expect("it is sent");
        stalled.push((stream, rest));
    }
    produce_quickly(tls.connect().expect("a handshake"));
    for (mut stream, rest) in stalled {
        stream.sock.write_all(&rest).expect("it is sent");
        assert_stored(&mut stream);
    }
    assert_eq!(broker.connect().end("topic", 0), 94);
}

#[test]
fn slow_uploads_leave_a_nearly_full_disk_to_the_logs_and_finish() {
    let mount = Mount::tmpfs("size=100m");
    let broker = start(&launch().in_directory(mount.path()).wrapped(mount.wrapper()));
    let request = request(900_000);
    let (start, rest) = request.split_at(1_000);
    let mut senders = Vec::from_iter((0..8).map(|_| broker.connect()));
    for sender in &mut senders {
        sender.send(start).expect("it is sent");
    }
    wait::until("the frames are spilled", || 0 < broker.count("memory_spills"));

    let spare = mount.outside("spare");
    std::fs::write(&spare, vec![0; 15 * MIB]).expect("there is room");
    mount.fill("filler");
    std::fs::remove_file(spare).expect("it was made");
    for sender in &mut senders {
        sender.send(&rest[..1_000]).expect("it is sent");
    }
    wait::until("the status page tells", || problems(&broker).contains("has no room for their"));
    std::thread::scope(|scope| {
        for sender in &mut senders {
            scope.spawn(move || {
                sender.send(&rest[1_000..]).expect("it is sent");
                assert_stored(&mut sender.stream());
            });
        }
    });
}

#[test]
fn stalled_http_bodies_cost_nobody_a_503_and_finish() {
    const KIND: &str = "application/octet-stream";
    let (broker, port) = rest::start(launch());
    broker.connect().create("topic", 1, &[]);
    let body = Vec::from_iter((0..=250).cycle().take(900_000));
    let (start, rest) = body.split_at(800_000);
    let mut senders = Vec::from_iter((0..20).map(|_| Http::open(port)));
    for sender in &mut senders {
        let headers = [("Content-Type", KIND), ("Content-Length", "900000")];
        sender.request("POST", "/topics/topic", &headers, start);
    }
    wait::until("all bytes have come", || 16_000_000 <= broker.count("rest_received_bytes"));
    wait::until("the memory is free", || broker.gauge("rest_in_flight_bytes") < 1_000_000);
    assert_eq!(rest::post(port, "/topics/topic", KIND, &body).status, 200);

    senders.iter_mut().for_each(|sender| sender.send(rest));
    for sender in &mut senders {
        let response = sender.response();
        assert_eq!(response.status, 200, "{}", response.text());
    }
    let stored = consume(&mut broker.connect(), "topic", 0, 0);
    assert_eq!(stored.len(), 21);
    assert!(stored.iter().all(|(_, value)| *value == body));
}
