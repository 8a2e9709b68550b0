//! The port itself: browsers, limits of connections, ACLs, quotas and the stop. TLS and logins are
//! in `tests/system/clients/security/rest.py`.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{AlterClientQuotasRequest, CreateAclsRequest};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use uringlog::config::{AuthorizerConfig, ServerConfig, Sources};
use uringlog::format::acl::{Operation, ResourceType};

use crate::support::client::text;
use crate::support::process::{Broker, Launch};
use crate::support::rest::{self, Http, call, get, post};
use crate::support::{hosts, sampled, wait};

const APP: &str = "https://app.example";
const FOLLOW: &str = "/topics/t/records?follow=true";

fn start(settings: &[&str]) -> (Broker, u16) {
    rest::start(settings.iter().fold(Launch::new("uring"), |launch, setting| launch.set(setting)))
}

fn config(settings: &[&str]) -> Result<ServerConfig, String> {
    let set = settings.iter().map(|setting| (*setting).to_owned()).collect();
    ServerConfig::load(&Sources { set, ..Sources::default() }).map_err(|error| error.to_string())
}

fn open_from(source: Ipv4Addr, port: u16) -> Http {
    let socket =
        net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let socket = socket.expect("a socket");
    net::bind(&socket, &SocketAddrV4::new(source, 0)).expect("a loopback address");
    net::connect(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).expect("it accepts");
    Http::over(socket.into())
}

fn follow(port: u16) -> Http {
    let mut stream = Http::open(port);
    stream.request("GET", FOLLOW, &[], b"");
    assert_eq!(stream.head().status, 200);
    stream
}

fn set_producer_quota(broker: &Broker, rate: Option<f64>) {
    let user = EntityData::default().with_entity_type(text("user")).with_entity_name(None);
    let change = OpData::default()
        .with_key(text("producer_byte_rate"))
        .with_value(rate.unwrap_or_default())
        .with_remove(rate.is_none());
    let entry = EntryData::default().with_entity(vec![user]).with_ops(vec![change]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    assert_eq!(broker.connect().call(&request, 1).entries[0].error_code, 0);
}

#[test]
fn the_index_answers_and_other_requests_get_errors_in_json() {
    let broker = Launch::new("uring").with(&["--rest", "0"]).start();
    let port = rest::port_of(&broker);
    let mut http = Http::open(port);
    assert!(http.call("GET", "/", &[], b"").text().contains("/topics/TOPIC"));
    assert_eq!(http.call("HEAD", "/", &[], b"").status, 200);
    let missing = http.call("GET", "/metrics", &[], b"");
    assert_eq!((missing.status, missing.json()["error_code"].as_u64()), (404, Some(404)));
    assert_eq!(missing.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(missing.header("cache-control"), Some("no-store"));
    let wrong = http.call("DELETE", "/", &[], b"");
    assert_eq!((wrong.status, wrong.json()["error_code"].as_u64()), (405, Some(405)));
    assert_eq!(wrong.header("allow"), Some("GET,HEAD"));
    assert!(broker.get("/metrics").contains("uringlog_rest_requests_total{status=\"200\"} 2\n"));
    assert_eq!(broker.gauge("rest_connections"), 1);
    let long = "x".repeat(70 << 10);
    assert_eq!(http.call("GET", "/", &[("Cookie", &long)], b"").status, 431);
}

#[test]
fn a_request_that_breaks_the_rules_of_http_stores_nothing() {
    let (_broker, port) = start(&[]);
    for (version, status) in [("1.1", 400), ("1.0", 200)] {
        let mut http = Http::open(port);
        http.send(format!("GET /topics HTTP/{version}\r\n\r\n").as_bytes());
        assert_eq!(http.head().status, status, "HTTP/{version} without Host");
    }
    let host = ("Host", "localhost");
    let coding = "Transfer-Encoding";
    for (headers, status) in [
        ([host, host], 400),
        ([host, ("Content-Range", "bytes 5-15/16")], 400),
        ([host, (coding, "compress, chunked")], 501),
        ([(coding, "gzip"), (coding, "chunked")], 501),
    ] {
        let response = call(port, "PUT", "/topics/t", &headers, b"1\r\na\r\n0\r\n\r\n");
        assert_eq!(response.status, status, "{headers:?}");
    }
    assert_eq!(get(port, "/topics").text(), "[]\n");
}

#[test]
fn a_port_in_use_stops_the_start_before_the_directory_is_touched() {
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = other.local_addr().expect("bound").to_string();
    let launch = Launch::new("uring").with(&["--rest", &address]);
    assert!(launch.refusal().contains(&format!("cannot listen on {address} (--rest)")));
    assert_eq!(launch.place().read_dir().expect("it is there").count(), 0);
}

#[test]
fn settings_are_checked_and_limits_grow_with_the_body() {
    assert_eq!(config(&[]).expect("valid").rest.address, None);
    let limits = config(&["uringlog.rest.body.bytes.max=100000000"]).expect("valid").rest.limits;
    assert_eq!((limits.decoded_bytes_max, limits.in_flight_bytes_max), (100_000_000, 300_000_000));
    for (setting, words) in [
        ("uringlog.rest=localhost", "HOST:PORT"),
        ("uringlog.rest.listener=OTHER", "choose of PLAINTEXT"),
        ("uringlog.rest.origins=null", "no origin"),
        ("uringlog.rest.origins=https://app.example/page", "no origin"),
        ("uringlog.rest.hosts=*.example", "no name"),
    ] {
        let error = config(&[setting]).expect_err(setting);
        assert!(error.contains(words), "{error}");
    }
}

/// TOML itself lets no key be both a value and the start of others.
#[test]
fn the_address_and_the_other_settings_may_stand_in_one_toml_file() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("uringlog.toml");
    let lines = "uringlog.rest = \"127.0.0.1:1\"\nuringlog.rest.hosts = [\"a\", \"b\"]\n";
    std::fs::write(&file, lines).expect("written");
    let sources = Sources { file: Some(file), ..Sources::default() };
    let rest = ServerConfig::load(&sources).expect("valid").rest;
    assert_eq!((rest.address.map(|address| address.port), rest.hosts.len()), (Some(1), 2));
}

#[test]
fn the_strictest_listener_gives_the_rules_unless_one_is_named() {
    for (listeners, setting, expected) in [
        ("PLAINTEXT://:1", "ssl.client.auth=none", (0, None)),
        ("PLAINTEXT://localhost:1,SASL_PLAINTEXT://:2", "ssl.client.auth=none", (1, None)),
        ("PLAINTEXT://:1,SSL://:2", "ssl.client.auth=none", (1, Some(1))),
        ("SSL://:1,SASL_PLAINTEXT://:2", "ssl.client.auth=none", (1, Some(0))),
        ("SASL_PLAINTEXT://:1,SSL://:2", "ssl.client.auth=required", (1, Some(1))),
        ("SSL://:1,SASL_SSL://:2", "ssl.client.auth=required", (1, Some(1))),
        ("SSL://:1,SASL_PLAINTEXT://:2", "uringlog.rest.listener=sasl_plaintext", (1, None)),
    ] {
        let config = config(&[&format!("listeners={listeners}"), setting]).expect(listeners);
        assert_eq!(config.rest_listeners(), expected, "{listeners} {setting}");
    }
}

#[test]
fn a_page_of_another_site_can_neither_write_nor_read() {
    let (broker, port) = start(&["uringlog.rest.hosts=logs.example"]);
    broker.connect().create("t", 1, &[]);
    for (header, setting) in [
        (("Origin", APP), "uringlog.rest.origins"),
        (("Origin", "null"), "uringlog.rest.origins"),
        (("Origin", "http://localhost:1"), "uringlog.rest.origins"),
        (("Sec-Fetch-Site", "cross-site"), "uringlog.rest.origins"),
        (("Sec-Fetch-Site", "same-site"), "uringlog.rest.origins"),
        (("Host", "localhost.example:8082"), "uringlog.rest.hosts"),
    ] {
        for (method, path) in [("POST", "/topics/t"), ("GET", "/topics/t/records")] {
            let response =
                call(port, method, path, &[header, ("Content-Type", "text/plain")], b"a");
            assert_eq!(
                (response.status, response.header("access-control-allow-origin")),
                (403, None)
            );
            assert!(response.text().contains(setting), "{header:?}: {}", response.text());
        }
    }
    assert_eq!(broker.connect().end("t", 0), 0);
    for header in [
        ("Host", "[::1]:8082"),
        ("Host", "127.0.0.2"),
        ("Host", "Logs.Example.:8082"),
        ("Origin", "http://localhost"),
        ("Sec-Fetch-Site", "none"),
        ("Authorization", "Basic !"),
    ] {
        assert_eq!(call(port, "GET", "/", &[header], b"").status, 200, "{header:?}");
    }
}

#[test]
fn a_listed_origin_gets_cors_and_any_origin_gets_it_without_credentials() {
    let (_broker, port) = start(&["uringlog.rest.origins=https://App.example:443/, *"]);
    let asks = [
        ("Origin", APP),
        ("Access-Control-Request-Method", "GET"),
        ("Access-Control-Request-Headers", "last-event-id"),
    ];
    let preflight = call(port, "OPTIONS", "/topics/t/records", &asks, b"");
    assert_eq!(preflight.status, 204);
    assert_eq!(preflight.header("access-control-allow-origin"), Some(APP));
    assert_eq!(preflight.header("access-control-allow-headers"), Some("last-event-id"));
    for (origin, allowed, credentials) in
        [(APP, APP, Some("true")), ("http://b.example", "*", None)]
    {
        let headers = [("Origin", origin), ("Sec-Fetch-Site", "cross-site")];
        let response = call(port, "GET", "/", &headers, b"");
        assert_eq!((response.status, response.header("vary")), (200, Some("Origin")));
        assert_eq!(response.header("access-control-allow-origin"), Some(allowed));
        assert_eq!(response.header("access-control-allow-credentials"), credentials);
    }
}

#[test]
fn a_refusal_reaches_a_client_that_sends_first_and_one_that_asks_first() {
    let (_broker, port) = start(&[]);
    let response = post(port, "/nowhere", "text/plain", vec![b'x'; 20 << 20]);
    assert_eq!((response.status, response.header("connection")), (404, Some("close")));
    let asking = [("Expect", "100-continue"), ("Content-Length", "1000")];
    assert_eq!(call(port, "POST", "/nowhere", &asking, b"").status, 404);
}

#[test]
fn connections_that_say_nothing_are_closed() {
    let (_broker, port) = start(&["uringlog.rest.receive.timeout.ms=500"]);
    let mut silent = Http::open(port);
    let mut slow = Http::open(port);
    slow.send(b"GET / HTTP/1.1\r\nHost: loc");
    let (_other, other_port) = start(&["uringlog.rest.idle.timeout.ms=100"]);
    let mut idle = Http::open(other_port);
    assert_eq!(idle.call("GET", "/", &[], b"").status, 200);
    assert!(silent.rest().is_empty() && slow.rest().is_empty() && idle.rest().is_empty());
}

#[test]
fn at_the_limit_a_stream_stays_and_an_idle_connection_gives_way() {
    let (broker, port) = start(&["uringlog.rest.connections.max=1"]);
    broker.connect().create("t", 1, &[]);
    let stream = follow(port);
    let refused = get(port, "/");
    assert_eq!((refused.status, refused.header("retry-after")), (503, Some("1")));
    assert!(refused.text().contains("uringlog.rest.connections.max"));
    drop(stream);
    wait::until("a reader that has left is noticed", || broker.gauge("rest_connections") == 0);
    let mut idle = Http::open(port);
    assert_eq!(idle.call("GET", "/", &[], b"").status, 200);
    wait::until("the idle one gives way", || get(port, "/").status == 200);
    assert!(idle.rest().is_empty());
}

#[test]
fn a_reader_that_takes_nothing_is_dropped_and_holds_no_memory() {
    let (broker, port) = start(&["uringlog.rest.send.timeout.ms=200"]);
    let value = vec![b'x'; 1_000_000];
    for _ in 0..12 {
        assert_eq!(post(port, "/topics/t", "application/octet-stream", &value).status, 200);
    }
    let mut reader = Http::open(port);
    reader.request("GET", "/topics/t/records?from=0&follow=true", &[], b"");
    assert_eq!(reader.head().status, 200);
    wait::until("it is dropped", || broker.gauge("rest_connections") == 0);
    wait::until("its memory is free", || broker.gauge("rest_in_flight_bytes") == 0);
}

#[test]
fn a_reader_that_takes_nothing_gives_way_to_one_that_lacks_its_memory() {
    let (broker, port) = start(&[
        "uringlog.rest.send.timeout.ms=3600000",
        "uringlog.rest.in.flight.bytes.max=4000000",
    ]);
    let write = |path: &str, bytes: usize| {
        let response = post(port, path, "application/octet-stream", vec![b'x'; bytes]);
        assert_eq!(response.status, 200, "{}", response.text());
    };
    write("/topics/large", 1_000_000);
    for _ in 0..16 {
        write("/topics/t", 700_000);
    }
    // Readers may take 3 MB. The stalled one holds two records, and the other needs its own twice.
    let mut stalled = Http::open(port);
    stalled.request("GET", "/topics/t/records?from=0&format=binary", &[], b"");
    assert_eq!(stalled.head().status, 200);
    wait::until("it holds two records", || 1_400_000 < broker.gauge("rest_in_flight_bytes"));

    let is_served = || {
        let mut reader = Http::open(port);
        let path = "/topics/large/records?from=0&format=binary";
        reader.request("GET", path, &[("Connection", "close")], b"");
        reader.head().status == 200 && 1_000_000 < reader.rest().len()
    };
    wait::until("the other reader is served in its place", || {
        is_served() && broker.gauge("rest_connections") == 0
    });
}

#[test]
fn a_large_record_for_many_followers_takes_no_more_than_the_limit_and_leaves_room_to_write() {
    // With this threshold glibc returns each freed response, so the peak counts only live memory.
    let launch = Launch::new("uring").wrapped(["env", "MALLOC_MMAP_THRESHOLD_=131072"]);
    let (broker, port) = rest::start(launch.set("uringlog.rest.in.flight.bytes.max=16000000"));
    let write = |path: &str, bytes: usize| {
        let response = post(port, path, "application/octet-stream", vec![b'x'; bytes]);
        assert_eq!(response.status, 200, "{}", response.text());
    };
    write("/topics/t", 1);
    let open = |_| {
        let mut follower = Http::open(port);
        follower.request("GET", "/topics/t/records?from=1&limit=1&follow&format=raw", &[], b"");
        assert_eq!(follower.head().status, 200);
        follower
    };
    let followers = Vec::from_iter((0..60).map(open));
    let before_kib = broker.memory_kib("VmHWM");
    write("/topics/t", 1_000_000);
    write("/topics/t", 1_000_000);
    for mut follower in followers {
        assert_eq!(follower.chunk().expect("the record").len(), 1_000_001);
    }
    let grown_kib = broker.memory_kib("VmHWM") - before_kib;
    assert!(grown_kib < 44 << 10, "{grown_kib} KiB");
}

#[test]
fn links_need_no_advertised_address_are_reused_and_are_not_held_up_by_a_stream() {
    for (name, launch) in sampled(hosts()) {
        let (broker, port) = rest::start(launch.shards(2).with(&["--advertise", "localhost:1"]));
        let large = vec![b'x'; 500_000];
        assert_eq!(post(port, "/topics/t", "text/plain", &large).status, 200, "{name}");
        let _stream = follow(port);
        let before = broker.count("connections_opened");
        for _ in 0..20 {
            assert_eq!(post(port, "/topics/t", "text/plain", "a").status, 200, "{name}");
        }
        assert!(broker.count("connections_opened") < before + 10, "{name}");
        assert_eq!(broker.count("rest_records_written"), 21, "{name}");
        let read = get(port, "/topics/t/records?from=0");
        assert!(read.body.len() > large.len() && read.text().lines().count() == 21, "{name}");
    }
}

#[test]
fn acls_and_limits_see_the_address_of_the_http_client() {
    let class = format!("authorizer.class.name={}", AuthorizerConfig::CLASS);
    let overrides = "max.connections.per.ip.overrides=127.0.0.3:0";
    let (broker, port) = start(&[&class, "allow.everyone.if.no.acl.found=true", overrides]);
    let mut admin = broker.connect();
    admin.create("t", 1, &[]);
    let acl = AclCreation::default()
        .with_resource_type(ResourceType::Topic.code())
        .with_resource_name(text("t"))
        .with_principal(text("User:ANONYMOUS"))
        .with_operation(Operation::All.code())
        .with_permission_type(3);
    let acls = ["127.0.0.2", "127.0.0.3"].map(|host| acl.clone().with_host(text(host)));
    let created = admin.call(&CreateAclsRequest::default().with_creations(acls.into()), 3);
    assert!(created.results.iter().all(|result| result.error_code == 0));
    let headers = [("Content-Type", "text/plain"), ("X-Forwarded-For", "127.0.0.2")];
    for (host, status) in [(2, 200), (1, 403), (3, 503)] {
        let mut http = open_from(Ipv4Addr::new(127, 0, 0, host), port);
        assert_eq!(http.call("POST", "/topics/t", &headers, b"a").status, status, "{host}");
    }
}

#[test]
fn a_quota_lets_a_request_through_whole_and_holds_the_next_on_any_connection() {
    let (broker, port) = start(&[]);
    set_producer_quota(&broker, Some(1_000.0));
    let batches = format!("{}\n", "x".repeat(700_000)).repeat(3);
    assert_eq!(post(port, "/topics/t", "text/plain", batches).status, 200);
    let refused = post(port, "/topics/t", "text/plain", "a");
    assert!(refused.status == 503 && refused.text().contains("producer_byte_rate"), "{refused:?}");
    let seconds = refused.header("retry-after").and_then(|text| text.parse::<u32>().ok());
    assert!(seconds.is_some_and(|seconds| 1_000 < seconds), "{seconds:?}");
    assert_eq!(get(port, "/topics").status, 200);
    assert_eq!(broker.connect().end("t", 0), 3);
    set_producer_quota(&broker, None);
    assert_eq!(post(port, "/topics/t", "text/plain", "a").status, 200);
}

#[test]
fn a_stop_ends_streams_and_answers_the_request_in_progress() {
    let (mut broker, port) = start(&[]);
    broker.connect().create("t", 1, &[]);
    let mut stream = follow(port);
    let mut writer = Http::open(port);
    let headers =
        [("Content-Type", "text/plain"), ("Content-Length", "1"), ("Expect", "100-continue")];
    writer.request("POST", "/topics/t", &headers, b"");
    assert_eq!(writer.head().status, 100);
    broker.signal(rustix::process::Signal::TERM);
    stream.rest();
    let late = get(port, "/");
    assert!(late.status == 503 && late.text().contains("stopping"), "{late:?}");
    let events = call(port, "GET", FOLLOW, &[("Accept", "text/event-stream")], b"");
    assert!(events.status == 200 && events.text().starts_with("event: error"), "{events:?}");
    writer.send(b"a");
    assert_eq!(writer.response().status, 200);
    let (stopped, launch) = broker.stop();
    assert!(stopped.status.success(), "{}", stopped.output);
    assert_eq!(launch.start().connect().end("t", 0), 1);
}
