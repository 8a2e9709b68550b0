//! Writing over HTTP. What is stored is read back by the Kafka protocol.

mod confluent;
mod failures;
mod fuzz;
mod invalid;
mod limits;
mod old_loads;
mod shippers;

use std::io::Write;

use flate2::Compression;
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use serde_json::json;
use uringlog::client::partition_of_key;
use uringlog::config::AuthorizerConfig;
use uringlog::format::acl::{Operation, ResourceType};
use uringlog::format::batch::BatchHeader;
use uringlog::format::codec;
use uringlog::format::record::RecordsIter;
use uringlog::units::{ByteCount, usize_of};

use crate::support::client::{Client, text};
use crate::support::process::{Broker, Launch};
use crate::support::rest::{self, RestResponse};

const NDJSON: &str = "application/x-ndjson";
const JSON: &str = "application/json";
const TEXT: &str = "text/plain";
const BINARY: &str = "application/octet-stream";
const FORM: &str = "application/x-www-form-urlencoded";
const V2_JSON: &str = "application/vnd.kafka.json.v2+json";
const V2_BINARY: &str = "application/vnd.kafka.binary.v2+json";

type Headers<'a> = &'a [(&'a str, &'a str)];

/// A server, its REST port and a Kafka connection.
struct Server {
    broker: Broker,
    port: u16,
    kafka: Client,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Record {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    timestamp: i64,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Server {
    fn start(settings: &[&str]) -> Server {
        Server::of(
            settings.iter().fold(Launch::new("uring"), |launch, setting| launch.set(setting)),
        )
    }

    fn of(launch: Launch) -> Server {
        let (broker, port) = rest::start(launch);
        Server { kafka: broker.connect(), broker, port }
    }

    fn post(&self, path: &str, kind: &str, body: impl AsRef<[u8]>) -> RestResponse {
        rest::post(self.port, path, kind, body)
    }

    fn send(&self, path: &str, headers: Headers<'_>, body: &[u8]) -> RestResponse {
        rest::call(self.port, "POST", path, headers, body)
    }

    /// The records of a partition from an offset on.
    fn records_from(&mut self, topic: &str, partition: i32, from: i64) -> Vec<Record> {
        let fetched = self.kafka.fetch(topic, partition, from, 32 << 20);
        assert_eq!(fetched.error_code, 0, "{topic}-{partition}");
        let bytes = fetched.records.unwrap_or_default();
        let mut rest = &bytes[..];
        let mut found = Vec::new();
        while let Ok(header) = BatchHeader::decode(rest) {
            let (batch, after) = rest.split_at(usize_of(header.size.0));
            let payload = &batch[uringlog::format::batch::HEADER_BYTES..];
            let payload =
                codec::decompress(header.codec().expect("known"), payload, ByteCount(1 << 30));
            let payload = payload.expect("it decompresses");
            for record in RecordsIter::new(&header, &payload) {
                let record = record.expect("a whole record");
                let headers =
                    record.headers.map(|header| (header.0.to_vec(), header.1.map(<[u8]>::to_vec)));
                found.push(Record {
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                    timestamp: record.timestamp.0,
                    headers: headers.collect(),
                });
            }
            rest = after;
        }
        found
    }

    fn records(&mut self, topic: &str, partition: i32) -> Vec<Record> {
        self.records_from(topic, partition, 0)
    }

    fn values(&mut self, topic: &str, partition: i32) -> Vec<String> {
        self.records(topic, partition).iter().map(value).collect()
    }

    /// The values that a request adds to the only partition of topic `t`.
    #[track_caller]
    fn stored_by(&mut self, request: impl FnOnce(&Server) -> RestResponse) -> Vec<String> {
        let end = self.kafka.end("t", 0);
        assert_ok(&request(self));
        self.records_from("t", 0, end).iter().map(value).collect()
    }

    fn topics(&self) -> serde_json::Value {
        rest::get(self.port, "/topics").json()
    }
}

fn value(record: &Record) -> String {
    String::from_utf8_lossy(record.value.as_deref().expect("a value")).into_owned()
}

#[track_caller]
fn assert_ok(response: &RestResponse) {
    assert_eq!(response.status, 200, "{}", response.text());
}

#[track_caller]
fn assert_refused(response: &RestResponse, status: u16, words: &[&str]) {
    assert_eq!(response.status, status, "{}", response.text());
    let body = response.json();
    let message = body["message"].as_str().expect("a message");
    assert!(words.iter().all(|word| message.contains(word)), "{words:?} in {message}");
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("in memory");
    encoder.finish().expect("in memory")
}

fn zlib(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("in memory");
    encoder.finish().expect("in memory")
}

/// As a stream, which does not announce its size.
fn zstandard(bytes: &[u8]) -> Vec<u8> {
    zstd::stream::encode_all(bytes, 1).expect("in memory")
}

fn snappy(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).expect("in memory")
}

fn chunked(bytes: &[u8], chunk_bytes: usize) -> Vec<u8> {
    let chunk =
        |bytes: &[u8]| [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat();
    bytes.chunks(chunk_bytes).chain([&[][..]]).flat_map(chunk).collect()
}

/// `count` JSON objects with the keys `k0`, `k1` and so on.
fn events(count: usize) -> Vec<String> {
    (0..count).map(|number| format!(r#"{{"id":"k{}","n":{number}}}"#, number % 50)).collect()
}

#[test]
fn each_type_of_body_becomes_its_records() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 1, &[]);
    let two = [r#"{"a": 1}"#, r#"{"a":2}"#];
    let row = [r#"{"a":"1","b":"x,y"}"#];
    let cases: &[(&str, &str, &str, &[&str])] = &[
        ("", NDJSON, "{\"a\": 1}\r\n\n{\"a\":2}", &two),
        ("", "Application/JSONL; charset=\"UTF-8\"", "{\"a\": 1}\n{\"a\":2}\n", &two),
        ("", JSON, "[{\"a\": 1},\n {\"a\":2}]", &two),
        ("", JSON, "{\"a\": 1}{\"a\":2}", &two),
        ("", JSON, "[]", &[]),
        ("", TEXT, "one\r\n\ntwo", &["one", "two"]),
        ("", "text/plain; charset=ISO-8859-1", "ascii", &["ascii"]),
        ("", "text/csv", "a,b\n1,\"x,y\"\n", &row),
        ("", "text/tab-separated-values", "a\tb\n1\tx,y\n", &row),
        ("?separator=;", "text/csv", "a;b\n1;x,y\n", &row),
        ("", BINARY, "one\ntwo\0", &["one\ntwo\0"]),
        ("", "application/vnd.ms-excel", "a,b\n1,\"x,y\"\n", &row),
        ("?columns=a,b", "text/csv", "1,\"x,y\"", &row),
        ("?columns=a,b", "text/csv; header=present", "c,d\n1,\"x,y\"", &row),
        ("?header_row=2&quoting=single", "text/csv; header=absent", "Stock\na,b\n1,'x,y'", &row),
        ("", "text/csv; Header=\"Absent\"", "a,b", &[r#"{"column_1":"a","column_2":"b"}"#]),
        ("", "text/plain; charset=UTF-16LE", "a\0\n\0b\0", &["a", "b"]),
        ("", "application/json; charset=utf-16be", "\0[\0{\0}\0]", &["{}"]),
        ("", JSON, r#"{"records":[{"id":1}]}"#, &[r#"{"records":[{"id":1}]}"#]),
        ("?format=json", JSON, r#"{"records":[{"value":1}]}"#, &[r#"{"records":[{"value":1}]}"#]),
        ("", BINARY, "", &[""]),
        ("?format=lines", FORM, "one\ntwo", &["one", "two"]),
        ("/?format=lines", FORM, "slash", &["slash"]),
        ("?format=binary", "image/png", "png", &["png"]),
        ("", FORM, "{\"a\": 1}{\"a\":2}", &two),
        ("", "", "[{\"a\": 1},{\"a\":2}]", &two),
        ("", "", "[12:00] up\n[12:01] down\n", &["[12:00] up", "[12:01] down"]),
    ];
    for (query, kind, body, expected) in cases {
        let stored =
            server.stored_by(|server| server.post(&format!("/topics/t{query}"), kind, body));
        assert_eq!(stored, *expected, "{kind}: {body}");
    }
    let headers = [("Content-Type", TEXT)];
    let stored =
        server.stored_by(|server| rest::call(server.port, "PUT", "/topics/t", &headers, b"put"));
    assert_eq!(stored, ["put"]);
    for body in [b"\xff\xfe\xe9\0", b"\xfe\xff\0\xe9"] {
        let stored =
            server.stored_by(|server| server.post("/topics/t", "text/plain;charset=utf-16", body));
        assert_eq!(stored, ["\u{e9}"]);
    }
    let latin = "text/csv; charset=iso-8859-1";
    let stored =
        server.stored_by(|to| to.post("/topics/t?skip_lines=1", latin, b"x;y\na;b\n\xfc;\x80\n"));
    assert_eq!(stored, [r#"{"a":"ü","b":"€"}"#]);
    let response = server.post("/topics/t", "text/csv", "a;b\n1;2\n").json();
    assert!(
        response["read_as"].as_str().is_some_and(|text| text.contains("semicolon")),
        "{response}"
    );
}

#[test]
fn a_body_that_could_be_misread_is_refused_with_the_remedy() {
    let server = Server::start(&[]);
    let cases: &[(&str, &str, &[u8], u16, &str)] = &[
        ("", FORM, b"onetwo", 415, "--data-binary"),
        ("", "text/csv", b"id,namea,b", 400, "--data-binary"),
        ("", NDJSON, b"{}{}", 400, "--data-binary"),
        ("", "", b"\xff\x00", 415, "?format="),
        ("", "", b"[{\"a\":1},", 400, "line 1"),
        ("", "application/msgpack", b"\x80", 415, "json_lines"),
        ("", "multipart/form-data; boundary=x", b"--x", 415, "--data-binary"),
        ("", "text/plain; charset=ebcdic", b"caf\xe9", 415, "UTF-8"),
        ("", "text/plain; charset=shift_jis", b"a\n\x83", 400, "line 2: "),
        ("", "text/plain; charset=utf-16", b"a\0", 415, "UTF-8"),
        ("", TEXT, &gzip(b"one"), 400, "Content-Encoding: gzip"),
        ("", NDJSON, b"{}\n{}\n{\"a\":}\n", 400, "line 3: invalid JSON"),
        ("?key_field=id", NDJSON, b"{\"id\":1}\n{\"di\":2}", 400, "line 2: no field"),
        ("", "text/plain; charset=utf-16le", b"a\0\n\0b", 400, "line 2: "),
        ("", "application/vnd.ms-excel", b"<html>\n<table>\n", 415, "save it as CSV"),
        ("", "text/csv; header=no", b"a\n1\n", 415, "present or absent"),
        ("?quoting=none", TEXT, b"x", 400, "quoting applies to CSV"),
        ("?format=xml", TEXT, b"x", 400, "ndjson"),
        ("?keyfield=id", TEXT, b"x", 400, "keyfield"),
        ("?key=a&key_field=b", TEXT, b"x", 400, "not both"),
        ("?time=noon", TEXT, b"x", 400, "noon"),
        ("?header=alone", TEXT, b"x", 400, "NAME:VALUE"),
        ("/partitions/1", TEXT, b"x", 404, "no partition 1"),
        ("/partitions/one", TEXT, b"x", 400, "number"),
        ("%20s", TEXT, b"x", 400, "Topic name is invalid"),
    ];
    for (query, kind, body, status, word) in cases {
        assert_refused(&server.post(&format!("/topics/t{query}"), kind, body), *status, &[*word]);
    }
    assert_refused(&server.post("/topics/__consumer_offsets", TEXT, "x"), 400, &["internal"]);
    assert_eq!(server.topics(), json!([]), "a bad body creates no topic");
}

#[test]
fn compressed_bodies_are_stored_whole_or_not_at_all() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 1, &[]);
    // Enough to outgrow the first buffer of the output.
    let lines = ["x".repeat(200_000), "y".repeat(100_000)];
    let one = format!("{}\n", lines[0]).into_bytes();
    let two = lines[1].as_bytes();
    let whole = [&one[..], two].concat();
    let mut framed = snap::write::FrameEncoder::new(Vec::new());
    framed.write_all(&whole).expect("in memory");
    let with_header = zlib(&whole);
    let cases = [
        ("gzip", gzip(&whole)),
        ("X-GZIP", [gzip(&one), gzip(two)].concat()),
        ("deflate", with_header[2..with_header.len() - 4].to_vec()),
        ("deflate", with_header.clone()),
        ("zstd", zstandard(&whole)),
        ("zstd", [zstd::bulk::compress(&one, 1).expect("in memory"), zstandard(two)].concat()),
        ("snappy", snappy(&whole)),
        ("snappy", framed.into_inner().expect("in memory")),
    ];
    for (encoding, body) in &cases {
        let headers = [("Content-Type", TEXT), ("Content-Encoding", *encoding)];
        let followed = [&body[..], b"not compressed"].concat();
        for bad in [&body[..body.len() - 1], &body[..body.len() / 3], &followed[..], b"plain"] {
            assert_refused(&server.send("/topics/t", &headers, bad), 400, &["Content-Encoding"]);
        }
        assert!(
            server.stored_by(|server| server.send("/topics/t", &headers, body)) == lines,
            "{encoding}"
        );
    }
    assert_eq!(server.kafka.end("t", 0), 16);
    assert_refused(&server.send("/topics/t", &[("Content-Encoding", "br")], b"x"), 415, &["br"]);
}

#[test]
fn keys_times_and_headers_come_from_fields_and_parameters() {
    let mut server = Server::start(&[]);
    let body = r#"{"user":{"id":"ann"},"ts":"2020-01-01T00:00:00Z"}"#;
    assert_ok(&server.post("/topics/t?key_field=user.id&time-field=ts", NDJSON, body));
    let query = "key=a%20b&time=2020-01-01T02:00:01+02:00&header=from:here:now&header=e:";
    assert_ok(&server.post(&format!("/topics/t?{query}"), TEXT, "line"));
    let headers =
        vec![(b"from".to_vec(), Some(b"here:now".to_vec())), (b"e".to_vec(), Some(vec![]))];
    let record = |key: &str, value: &str, timestamp, headers| Record {
        key: Some(key.into()),
        value: Some(value.into()),
        timestamp,
        headers,
    };
    let expected = [
        record("ann", body, 1_577_836_800_000, Vec::new()),
        record("a b", "line", 1_577_836_801_000, headers),
    ];
    assert_eq!(server.records("t", 0), expected);
}

#[test]
fn keys_choose_the_partition_and_keep_their_order_across_batches() {
    let mut server = Server::of(Launch::new("uring").shards(2));
    let sent = events(3000);
    let limits = [("max.message.bytes", "300"), ("internal.segment.bytes", "16384")];
    let packed = [("max.message.bytes", "2000"), ("compression.type", "zstd")];
    for (topic, configs) in [("a", &limits[..1]), ("b", &limits[1..]), ("c", &packed[..])] {
        server.kafka.create(topic, 3, configs);
        let response =
            server.post(&format!("/topics/{topic}?key_field=id"), NDJSON, sent.join("\n"));
        assert_ok(&response);
        assert_eq!(response.json()["records"], 3000);
        for (index, partition) in (0..3).zip(0..) {
            let is_own =
                |n: &usize| partition_of_key(format!("k{}", n % 50).as_bytes(), 3) == index;
            let own: Vec<&str> =
                (0..3000).filter(is_own).map(|number| sent[number].as_str()).collect();
            let mut stored: Vec<String> = Vec::new();
            while stored.len() < own.len() {
                let from = i64::try_from(stored.len()).expect("small");
                let more = server.records_from(topic, partition, from);
                assert!(!more.is_empty(), "{topic}-{partition} ends at {from}");
                stored.extend(more.iter().map(value));
            }
            assert_eq!(stored, own);
            let entry = json!({ "partition": partition, "offset": 0, "records": own.len() });
            assert_eq!(response.json()["offsets"][index], entry);
        }
    }
}

#[test]
fn a_request_without_keys_fills_one_partition_and_the_next_request_another() {
    let mut server = Server::start(&["num.partitions=3"]);
    for body in ["a\nb", "c\nd", "e\nf"] {
        assert_ok(&server.post("/topics/t", TEXT, body));
    }
    assert_ok(&server.post("/topics/t/partitions/2?key=k", TEXT, "path"));
    assert_ok(&server.post("/topics/t?partition=2", TEXT, "query"));
    let stored = [0, 1, 2].map(|partition| server.values("t", partition).join(" "));
    assert_eq!(stored, ["a b", "c d", "e f path query"]);
}

#[test]
fn the_first_requests_to_a_new_topic_succeed_together() {
    let server = Server::of(Launch::new("uring").shards(2).set("num.partitions=4"));
    let port = server.port;
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert_ok(&rest::post(port, "/topics/new", TEXT, "x")));
        }
    });
    assert_eq!(
        (0..4).map(|partition| server.broker.connect().end("new", partition)).sum::<i64>(),
        8
    );
}

#[test]
fn a_record_that_the_topic_would_refuse_keeps_the_whole_body_out() {
    let mut server = Server::start(&["auto.create.topics.enable=false"]);
    let configs = [
        ("max.message.bytes", "200"),
        ("cleanup.policy", "compact"),
        ("message.timestamp.before.max.ms", "3600000"),
    ];
    server.kafka.create("t", 2, &configs);
    let now = crate::support::batch::now().0;
    let good =
        (0..40).map(|number| format!("{{\"k\":{number},\"t\":{now}}}\n")).collect::<String>();
    let padded = |bytes: usize| format!(r#"{{"k":1,"t":{now},"pad":"{}"}}"#, "x".repeat(bytes));
    let cases = [
        (padded(120), 413, "max.message.bytes"),
        (padded(1000), 413, "max.message.bytes"),
        (format!(r#"{{"k":null,"t":{now}}}"#), 400, "compact"),
        (r#"{"k":1,"t":"2020-01-01T00:00:00Z"}"#.to_owned(), 400, "timestamp.before.max.ms"),
        (r#"{"k":1,"t":"2120-01-01T00:00:00Z"}"#.to_owned(), 400, "timestamp.after.max.ms"),
    ];
    for (bad, status, word) in cases {
        let response =
            server.post("/topics/t?key_field=k&time_field=t", NDJSON, good.clone() + &bad);
        assert_refused(&response, status, &["line 41: ", word]);
    }
    assert_eq!([0, 1].map(|partition| server.kafka.end("t", partition)), [0, 0]);
    // The header of the batch has 61 bytes, and the record 10 beside its value.
    assert_ok(&server.post("/topics/t?key=k", BINARY, [0; 129]));
    assert_refused(&server.post("/topics/t?key=k", BINARY, [0; 130]), 413, &["200 bytes"]);
    let missing = server.post("/topics/other", TEXT, "x");
    assert_refused(&missing, 404, &["auto.create.topics.enable", "topic create other -b 127."]);
    assert_eq!(missing.json()["error_code"], 40401);
}

#[test]
fn the_right_to_write_is_enough_and_without_it_nothing_is_told() {
    let authorizer = format!("authorizer.class.name={}", AuthorizerConfig::CLASS);
    let mut server = Server::start(&[&authorizer, "allow.everyone.if.no.acl.found=true"]);
    for topic in ["mine", "read", "secret", "a.b"] {
        server.kafka.create(topic, 1, &[("max.message.bytes", "200")]);
    }
    let acl = |(principal, operation, kind, name): (&str, Operation, ResourceType, &str)| {
        AclCreation::default()
            .with_resource_type(kind.code())
            .with_resource_name(text(name))
            .with_principal(text(principal))
            .with_host(text("*"))
            .with_operation(operation.code())
            .with_permission_type(3)
    };
    let acls = [
        ("User:ANONYMOUS", Operation::Write, ResourceType::Topic, "mine"),
        ("User:ANONYMOUS", Operation::Write, ResourceType::Topic, "new"),
        ("User:ANONYMOUS", Operation::Write, ResourceType::Topic, "a_b"),
        ("User:ANONYMOUS", Operation::Read, ResourceType::Topic, "read"),
        ("User:other", Operation::All, ResourceType::Topic, "*"),
        ("User:other", Operation::All, ResourceType::Cluster, "kafka-cluster"),
    ];
    let request = CreateAclsRequest::default().with_creations(acls.map(acl).to_vec());
    assert!(server.kafka.call(&request, 3).results.iter().all(|result| result.error_code == 0));

    let large = format!("small\n{}", "x".repeat(300));
    assert_refused(&server.post("/topics/mine", TEXT, &large), 413, &["line 2", "200 bytes"]);
    for (topic, word) in [("read", "lacks the right Write"), ("new", "may not create")] {
        let response = server.post(&format!("/topics/mine?dead_letter_topic={topic}"), TEXT, "x");
        assert_refused(&response, 403, &["dead_letter_topic", word]);
    }
    assert_ok(&server.post("/topics/mine", TEXT, "small"));
    assert_eq!(server.kafka.end("mine", 0), 1);
    for topic in ["read", "secret", "absent"] {
        let response = server.post(&format!("/topics/{topic}/partitions/7"), TEXT, &large);
        assert_refused(&response, 403, &["User:ANONYMOUS lacks the right Write"]);
    }
    let denial = "is Denied operation = WRITE";
    crate::support::wait::until("it is logged", || server.broker.output().contains(denial));
    for path in ["/topics/new", "/topics/a_b"] {
        assert_refused(&server.post(path, TEXT, "x"), 403, &["may not create"]);
    }
    assert_refused(&server.post("/topics/__cluster_metadata", TEXT, "x"), 400, &["internal"]);
    assert_eq!(server.topics(), json!(["mine", "read"]));
    assert_eq!(rest::get(server.port, "/topics/mine").json()["configs"], json!({}));
    for path in ["secret", "absent", "secret/partitions/0/offsets"] {
        assert_eq!(rest::get(server.port, &format!("/topics/{path}")).status, 403);
    }
}
