//! Limits of size, memory and time.

use std::net::{Ipv4Addr, Shutdown, TcpStream};

use super::{BINARY, NDJSON, Server, TEXT, V2_JSON};
use super::{assert_ok, assert_refused, chunked, gzip, snappy, zlib, zstandard};
use crate::support::process::Launch;
use crate::support::rest::Http;
use crate::support::wait;

const MIB: usize = 1 << 20;
const IN_FLIGHT: &str = "uringlog.rest.in.flight.bytes.max";

type Pack = fn(&[u8]) -> Vec<u8>;

/// A request that announces so many bytes and sends only these.
fn begin(stream: TcpStream, announced: usize, sent: &[u8]) -> Http {
    let mut http = Http::over(stream);
    let length = announced.to_string();
    let headers = [("Content-Type", TEXT), ("Content-Length", length.as_str())];
    http.request("POST", "/topics/t", &headers, sent);
    http
}

fn connect(server: &Server) -> TcpStream {
    TcpStream::connect((Ipv4Addr::LOCALHOST, server.port)).expect("the port listens")
}

fn await_in_flight(server: &Server, holds: impl Fn(u64) -> bool) {
    wait::until("the bytes in flight", || holds(server.broker.gauge("rest_in_flight_bytes")));
}

#[test]
fn a_body_has_a_limit_as_sent_and_decompressed() {
    let limits = ["uringlog.rest.body.bytes.max=10000", "uringlog.rest.decoded.bytes.max=100000"];
    let mut server = Server::start(&limits);
    assert_ok(&server.post("/topics/t", BINARY, [0; 10_000]));
    let sent = ["10000 bytes", "uringlog.rest.body.bytes.max"];
    assert_refused(&begin(connect(&server), 10_001, b"").response(), 413, &sent);
    assert_refused(&server.post("/topics/t", BINARY, vec![0; 8 * MIB]), 413, &sent);
    let headers = [("Content-Type", BINARY), ("Transfer-Encoding", "chunked")];
    assert_refused(&server.send("/topics/t", &headers, &chunked(&[0; 10_001], 999)), 413, &sent);
    let announcing = |bytes: &[u8]| zstd::bulk::compress(bytes, 1).expect("in memory");
    let packers: [(&str, Pack); 5] = [
        ("gzip", gzip),
        ("deflate", zlib),
        ("zstd", zstandard),
        ("zstd", announcing),
        ("snappy", snappy),
    ];
    for (encoding, pack) in packers {
        let headers = [("Content-Type", BINARY), ("Content-Encoding", encoding)];
        assert_ok(&server.send("/topics/t", &headers, &pack(&[0; 100_000])));
        let response = server.send("/topics/t", &headers, &pack(&[0; 100_001]));
        assert_refused(&response, 413, &["100000 bytes", "uringlog.rest.decoded.bytes.max"]);
    }
    assert_eq!(server.kafka.end("t", 0), 6);
}

/// Each of these bodies would take a gigabyte or more, which the server is not given.
#[test]
fn small_bodies_that_expand_are_refused_under_a_cap_on_memory() {
    let launch = Launch::new("plain-file").wrapped(["prlimit", "--data=536870912"]);
    let launch = launch.set("uringlog.rest.body.bytes.max=4194304");
    let launch = launch.set("uringlog.rest.decoded.bytes.max=4194304");
    let mut server = Server::of(launch.set(&format!("{IN_FLIGHT}={}", 12 * MIB)));
    assert_ok(&server.post("/topics/t", TEXT, "before"));
    let before_kib = server.broker.memory_kib("VmHWM");
    let zeros = vec![0; 2 * MIB];
    for (encoding, frame) in [("gzip", gzip(&zeros[..MIB / 2])), ("zstd", zstandard(&zeros))] {
        let headers = [("Content-Type", BINARY), ("Content-Encoding", encoding)];
        let bomb = frame.repeat((4 * MIB / frame.len()).min(4096));
        assert_refused(&server.send("/topics/t", &headers, &bomb), 413, &["decompressed"]);
    }
    let long = "x".repeat(30_000);
    let rows = "1\n".repeat(50_000);
    let expanding = [
        server.post(&format!("/topics/t?key={long}"), TEXT, &rows),
        server.post(&format!("/topics/t?header=h:{long}"), NDJSON, &rows),
        server.post("/topics/t", "text/csv", format!("{long}\n{rows}")),
    ];
    expanding.iter().for_each(|response| assert_refused(response, 413, &[IN_FLIGHT]));
    assert!(server.broker.memory_kib("VmHWM") < before_kib + (64 << 10));
    assert_eq!(server.kafka.end("t", 0), 1);
    await_in_flight(&server, |bytes| bytes == 0);
}

#[test]
fn the_work_for_a_body_has_a_limit_where_its_memory_has_none() {
    let mut server = Server::start(&[&format!("{IN_FLIGHT}={}", 4 * MIB)]);
    server.kafka.create("t", 1, &[("compression.type", "zstd")]);
    let long = format!("/topics/t?key={}", "x".repeat(30_000));
    assert_refused(&server.post(&long, TEXT, "1\n".repeat(200)), 413, &[IN_FLIGHT]);
    let padded = format!("/topics/t?key_field={}k", "+".repeat(256));
    assert_refused(&server.post(&padded, NDJSON, r#"{"k":1}"#), 400, &["key_field", "256"]);
    assert_ok(&server.post(&long, TEXT, "1\n".repeat(100)));
    assert_eq!(server.kafka.end("t", 0), 100);
}

#[test]
fn an_answer_that_would_not_fit_is_refused_before_the_records_are_stored() {
    let mut server = Server::start(&[&format!("{IN_FLIGHT}=400000")]);
    server.kafka.create("t", 1, &[]);
    let body = format!(r#"{{"records":[{}{{}}]}}"#, "{},".repeat(5000));
    assert_refused(&server.post("/topics/t", V2_JSON, body), 413, &[IN_FLIGHT]);
    assert_eq!(server.kafka.end("t", 0), 0);
}

#[test]
fn senders_hold_memory_for_what_they_have_sent_and_store_nothing_if_they_leave() {
    let mut server = Server::start(&[&format!("{IN_FLIGHT}=1000000")]);
    server.kafka.create("t", 1, &[]);
    let idle = Vec::from_iter((0..20).map(|_| begin(connect(&server), 900_000, b"idle\n")));
    await_in_flight(&server, |bytes| 20 * 5 <= bytes);
    let line = "x".repeat(200_000);
    assert_ok(&server.post("/topics/t", TEXT, &line));

    let stream = connect(&server);
    let lines = b"one\n".repeat(224_999);
    let mut leaving = begin(stream.try_clone().expect("a socket"), 900_000, &lines);
    await_in_flight(&server, |bytes| 899_996 <= bytes);
    let response = server.post("/topics/t", TEXT, &line);
    assert_refused(&response, 503, &[IN_FLIGHT]);
    assert_eq!(response.header("retry-after"), Some("1"));
    server.kafka.create("empty", 1, &[]);
    assert_eq!(crate::support::rest::get(server.port, "/topics/empty/records").status, 200);

    stream.shutdown(Shutdown::Write).expect("it is connected");
    assert_refused(&leaving.response(), 400, &["broke off"]);
    drop(idle);
    await_in_flight(&server, |bytes| bytes == 0);
    assert_eq!(server.kafka.end("t", 0), 1);
}

#[test]
fn a_sender_that_stalls_is_cut_off() {
    let mut server = Server::start(&["uringlog.rest.receive.timeout.ms=500"]);
    server.kafka.create("t", 1, &[]);
    let mut stalled = begin(connect(&server), 100, b"one\n");
    assert_refused(&stalled.response(), 503, &["uringlog.rest.receive.timeout.ms"]);
    assert_eq!(stalled.rest(), b"");
    assert_eq!(server.kafka.end("t", 0), 0);
}
