//! Records out of the REST port. They are put in by the Kafka protocol.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use uringlog::format::acl::{Operation, ResourceType};
use uringlog::{BatchBuilder, Codec, NewRecord, Timestamp};

use crate::api::admin::{create_partitions, delete_records};
use crate::api::old_formats;
use crate::api::transactions::client::Cluster;
use crate::security::{acls, quotas};
use crate::support::batch::{self, of, transactional};
use crate::support::client::Client;
use crate::support::process::{Broker, Launch};
use crate::support::rest::{self, Http, RestResponse, get};
use crate::support::wait;

const EVENTS: (&str, &str) = ("Accept", "text/event-stream");
const JSON: &str = "application/vnd.kafka.json.v2+json";
const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const FOR_EVER: &[(&str, &str)] = &[("retention.ms", "-1")];
const LAST_CHUNK: &str = "\r\n0\r\n\r\n";

fn launch() -> Launch {
    Launch::new("uring").with(&["--durability", "page-cache"])
}

/// A server with the topic `t`, its REST port, and a Kafka client.
fn started(launch: Launch, partitions: i32) -> (Broker, u16, Client) {
    let (broker, port) = rest::start(launch);
    let mut client = broker.connect();
    client.create("t", partitions, FOR_EVER);
    (broker, port, client)
}

fn lines(response: &RestResponse) -> Vec<Value> {
    assert_eq!(response.status, 200, "{}", response.text());
    response.text().lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

fn value_of(record: &Value) -> String {
    record["value"].as_str().unwrap_or_else(|| panic!("{record}")).to_owned()
}

/// The values that a query of `t` gives, sorted, with spaces between them.
fn values(port: u16, query: &str) -> String {
    let records = lines(&get(port, &format!("/topics/t/records?{query}")));
    let mut values = Vec::from_iter(records.iter().map(value_of));
    values.sort();
    values.join(" ")
}

#[track_caller]
fn assert_refused(response: &RestResponse, status: u16, code: u32, words: &str) {
    assert_eq!(
        (response.status, &response.json()["error_code"]),
        (status, &json!(code)),
        "{response:?}"
    );
    assert!(response.text().contains(words), "{}", response.text());
}

/// A batch of records whose values are their times.
fn timed(times: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    for time in times {
        builder.push(&NewRecord::value(Timestamp(*time), time.to_string().as_bytes()));
    }
    builder.build().as_bytes().to_vec()
}

#[derive(Debug, Default)]
struct Event {
    name: String,
    id: String,
    data: Value,
}

/// A response that is read line by line.
struct Stream {
    http: Http,
    lines: VecDeque<String>,
}

impl Stream {
    fn open(port: u16, query: &str, headers: &[(&str, &str)]) -> Stream {
        let mut http = Http::open(port);
        http.request("GET", &format!("/topics/t/records?{query}"), headers, b"");
        assert_eq!(http.head().status, 200);
        Stream { http, lines: VecDeque::new() }
    }

    fn resume(port: u16, query: &str, id: &str) -> Stream {
        Stream::open(port, query, &[EVENTS, ("Last-Event-ID", id)])
    }

    fn line(&mut self) -> String {
        while self.lines.is_empty() {
            let chunk = String::from_utf8(self.http.chunk().expect("more comes")).expect("text");
            self.lines.extend(chunk.lines().map(str::to_owned));
        }
        self.lines.pop_front().expect("it is not empty")
    }

    fn json(&mut self) -> Value {
        serde_json::from_str(&self.line()).expect("a line of JSON")
    }

    fn event(&mut self) -> Event {
        let mut event = Event::default();
        loop {
            match self.line().split_once(": ") {
                Some(("event", name)) => event.name = name.to_owned(),
                Some(("id", id)) => event.id = id.to_owned(),
                Some(("data", data)) => event.data = serde_json::from_str(data).expect(data),
                None if !event.data.is_null() => return event,
                _ => {}
            }
        }
    }

    /// The next event that is more than a position.
    fn news(&mut self) -> Event {
        std::iter::repeat_with(|| self.event())
            .find(|event| event.name != "position")
            .expect("endless")
    }

    /// The next line is this error, and the response lacks its end.
    #[track_caller]
    fn assert_fails(mut self, code: u32) {
        assert_eq!(self.json()["error_code"], code);
        assert_eq!(self.http.rest(), b"");
    }
}

fn resumed(port: u16, query: &str, id: &str) -> RestResponse {
    let path = format!("/topics/t/records?{query}");
    rest::call(port, "GET", &path, &[EVENTS, ("Last-Event-ID", id)], b"")
}

#[test]
fn keys_values_and_headers_come_back_exactly() {
    let (_broker, port, mut client) = started(launch(), 1);
    let headers: [(&[u8], Option<&[u8]>); 3] =
        [(b"a", Some(b"\xfe")), (b"a", None), (b"\xff", Some(b""))];
    let mut builder = BatchBuilder::new(Codec::None);
    let plain = NewRecord::value(Timestamp(5), "ä\r\n\"\0".as_bytes());
    builder.push(&NewRecord { key: Some(b""), headers: &headers, ..plain });
    builder.push(&NewRecord { key: Some(b"\xff\x00"), value: None, ..plain });
    builder.push(&NewRecord { value: Some(b"\x80"), ..plain });
    client.accepted("t", 0, builder.build().as_bytes().to_vec());
    let record = |offset: i64, key: Value, value: Value, headers: Value| {
        json!({
            "topic": "t", "partition": 0, "offset": offset, "timestamp": 5,
            "key": key, "value": value, "headers": headers,
        })
    };
    let headers = json!([
        {"name": "a", "value": {"base64": "/g=="}},
        {"name": "a", "value": null},
        {"name": {"base64": "/w=="}, "value": ""},
    ]);
    let response = get(port, "/topics/t/records");
    assert_eq!(response.header("content-type"), Some("application/x-ndjson"));
    let expected = [
        record(0, json!(""), json!("ä\r\n\"\0"), headers),
        record(1, json!({"base64": "/wA="}), Value::Null, json!([])),
        record(2, Value::Null, json!({"base64": "gA=="}), json!([])),
    ];
    assert_eq!(lines(&response), expected);
    assert_eq!(get(port, "/topics/t/records?format=raw").body, b"\xc3\xa4\r\n\"\0\n\n\x80\n");
    assert_eq!(get(port, "/topics/t/records?format=binary").body, b"\xc3\xa4\r\n\"\0\x80");
}

#[test]
fn offsets_and_times_select_records_also_when_times_are_out_of_order() {
    let (_broker, port, mut client) = started(launch().shards(2), 3);
    client.accepted("t", 0, timed(&[1000, 5000, 2000]));
    client.accepted("t", 0, timed(&[7000, 3000]));
    client.accepted("t", 1, timed(&[4000, 6000]));
    for (query, expected) in [
        ("", "1000 2000 3000 4000 5000 6000 7000"),
        ("from=latest", ""),
        ("from=1h", ""),
        ("partition=1", "4000 6000"),
        ("partition=0&from=1&until=4", "2000 5000 7000"),
        ("partition=0&offset=2&limit=2", "2000 7000"),
        ("limit=0", ""),
        ("from=0:4,1:1", "3000 6000"),
        ("from=0:5", "4000 6000"),
        ("from=@3000&until=@6000", "3000 4000 5000"),
        ("from=1970-01-01T01:00:05+01:00", "5000 6000 7000"),
        ("until=1970-01-01+00:00:03", "1000 2000"),
        ("from=-2&partition=0", "3000 7000"),
        ("from=-2", "4000 6000"),
        ("from=-2&until=@3000", "1000 2000"),
        ("from=-99", "1000 2000 3000 4000 5000 6000 7000"),
        ("partition=0&follow=true&until=2", "1000 5000"),
    ] {
        assert_eq!(values(port, query), expected, "{query}");
    }
    assert_eq!(get(port, "/topics/t/partitions/1/records?format=raw&from=1").body, b"6000\n");
    assert_eq!(delete_records(&mut client, "t", 2), (0, 2));
    assert_eq!(values(port, "partition=0"), "2000 3000 7000");
    for (query, status, code, words) in [
        ("partition=3", 404, 40402, "no partition 3"),
        ("from=7:0", 404, 40402, "no partition 7"),
        ("partition=1&from=3", 400, 40002, "partition 1 has 0 to 2"),
        ("partition=0&from=1", 410, 41001, "partition 0 has 2 to 5"),
        ("from=yesterday", 400, 40002, "no place to begin"),
        ("from=1:00", 400, 40002, "no place to begin"),
        ("from=1m&until=1h", 400, 40002, "earlier than from"),
        ("from=@1700000000", 400, 40002, "@1700000000000"),
        ("from=1700000000", 400, 40002, "@1700000000000"),
        ("until=1700000000000", 400, 40002, "@1700000000000"),
        ("isolation=serializable", 400, 40002, "read_committed"),
        ("last_event_id=17", 400, 40002, "Last-Event-ID"),
        ("form=1h", 400, 400, "unknown parameter"),
    ] {
        assert_refused(&get(port, &format!("/topics/t/records?{query}")), status, code, words);
    }
    assert_refused(&get(port, "/topics/none/records"), 404, 40401, "does not exist");
}

#[test]
fn batches_of_every_codec_and_format_are_read_in_pieces() {
    let (_broker, port, mut client) = started(old_formats::left("uring", 1_500_000_000_000), 1);
    client.create("old", 1, &[("retention.ms", "-1"), ("segment.ms", "9000000000000")]);
    let old = lines(&get(port, "/topics/old/records?from=3&until=37"));
    assert!(old.iter().map(value_of).eq((3..37).map(|number| number.to_string())), "{old:?}");
    let all = Vec::from_iter((0..5_000).map(|number| format!("{number:0300}")));
    let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    for (codec, values) in codecs.into_iter().zip(all.chunks(1_000)) {
        client.accepted("t", 0, batch::packed(codec, values));
    }
    assert!(get(port, "/topics/t/records?format=raw").text().lines().eq(&all));
}

#[test]
fn committed_reads_leave_out_aborted_records_and_wait_for_open_transactions() {
    let launch = launch().set("transaction.state.log.num.partitions=1");
    let (broker, port, mut client) = started(launch, 1);
    let cluster = Cluster::new(broker);
    let mut producer = cluster.init("p", 60_000);
    let send = |producer, values: &[&str]| {
        assert_eq!(cluster.produce("p", 12, "t", 0, transactional(producer, 0, values)), 0);
    };
    for (values, commits) in [(["a", "b"], true), (["c", "d"], false)] {
        send(producer, &values);
        producer = cluster.end("p", 5, producer, commits).expect("it ends");
        cluster.settled("t", 0);
    }
    send(producer, &["e"]);
    client.accepted("t", 0, of(&["f"]));
    assert_eq!(values(port, ""), "a b c d e f");
    for query in ["isolation=read_committed", "isolation=read-committed", "read_committed=true"] {
        assert_eq!(values(port, query), "a b", "{query}");
    }
    assert_eq!(values(port, "read_committed&from=-1"), "b");
    assert_eq!(values(port, "read_committed&from=4"), "");
    // Offset 2 is a marker, and a client of Redpanda's read has to get past it.
    let after_marker = stateless(port, BINARY, "0/records?offset=2&timeout=0&max_bytes=1");
    assert_eq!(after_marker.json()[0]["offset"], 3);
    let query = "read_committed&follow";
    let mut stream = Stream::open(port, query, &[EVENTS]);
    let _first = stream.news();
    let second = stream.news();
    let mut stream = Stream::resume(port, query, &second.id);
    cluster.end("p", 5, producer, true).expect("it ends");
    assert_eq!([stream.news(), stream.news()].map(|event| value_of(&event.data)), ["e", "f"]);
}

#[test]
fn events_resume_after_any_of_them_and_across_a_restart() {
    let (broker, port, mut client) = started(launch(), 2);
    client.accepted("t", 0, timed(&[1000, 5000, 2000, 6000]));
    client.accepted("t", 1, timed(&[7000, 1500, 8000]));
    let query = "from=@3000&follow=true";
    let mut id = Stream::open(port, query, &[EVENTS]).event().id;
    let mut seen = Vec::new();
    let mut take_one = |port| {
        let event = Stream::resume(port, "from=latest&follow=true", &id).news();
        seen.push(value_of(&event.data));
        id = event.id;
    };
    (0..3).for_each(|_| take_one(port));
    let broker = broker.stop().1.start();
    let port = rest::port_of(&broker);
    let mut client = broker.connect();
    assert_eq!(create_partitions(&mut client, "t", 3, false), 0);
    client.accepted("t", 2, timed(&[2500, 9000]));
    (0..2).for_each(|_| take_one(port));
    seen.sort();
    assert_eq!(seen, ["5000", "6000", "7000", "8000", "9000"]);
    assert_eq!(Stream::resume(port, "", &id).news().name, "end");
    assert_refused(&resumed(port, "partition=1", &id), 400, 40002, "other partitions");
    assert_eq!(resumed(port, "", &id[..id.len() - 4]).status, 400);
}

#[test]
fn a_stream_has_an_id_before_its_first_record_and_a_finite_one_ends_the_retries() {
    let (_broker, port, mut client) = started(launch(), 1);
    client.accepted("t", 0, of(&["before"]));
    let first = Stream::open(port, "from=latest&follow=true&format=sse", &[]).event();
    assert_eq!(first.name, "position");
    client.accepted("t", 0, of(&["meanwhile"]));
    let mut stream = Stream::resume(port, "from=latest", &first.id);
    assert_eq!(stream.news().data["value"], "meanwhile");
    let end = stream.news();
    assert_eq!((end.name.as_str(), stream.http.chunk()), ("end", None));
    client.accepted("t", 0, of(&["after"]));
    assert_eq!(resumed(port, "from=latest", &end.id).status, 204);
    assert_eq!(Stream::resume(port, "follow=true", &end.id).news().data["value"], "after");
}

#[test]
fn deleted_records_and_a_replaced_topic_are_told() {
    let (_broker, port, mut client) = started(launch(), 1);
    client.accepted("t", 0, of(&["a", "b", "c"]));
    let mut stream = Stream::open(port, "", &[EVENTS]);
    let first = stream.news();
    let second = stream.news();
    assert_eq!(delete_records(&mut client, "t", 2), (0, 2));
    assert_refused(&resumed(port, "", &first.id), 410, 41001, "were deleted");
    assert_eq!(Stream::resume(port, "", &second.id).news().data["value"], "c");
    let follower = Stream::open(port, "from=latest&follow=true", &[]);
    client.delete("t");
    follower.assert_fails(40401);
    client.create("t", 1, &[]);
    client.accepted("t", 0, of(&["x", "y", "z"]));
    assert_refused(&resumed(port, "", &second.id), 410, 41001, "created again");
}

#[test]
fn a_follower_gets_new_partitions_and_is_told_of_a_stop() {
    let (broker, port, mut client) = started(launch(), 1);
    let mut follower = Stream::open(port, "from=latest&follow=true", &[]);
    let mut events = Stream::open(port, "partition=0&follow=true", &[EVENTS]);
    assert_eq!(create_partitions(&mut client, "t", 2, false), 0);
    client.accepted("t", 1, of(&["new"]));
    client.accepted("t", 0, of(&["old"]));
    let mut both = [follower.json(), follower.json()].map(|record| value_of(&record));
    both.sort();
    assert_eq!(both, ["new", "old"]);
    assert_eq!(events.news().data["value"], "old");
    let (stopped, _) = broker.stop();
    assert!(stopped.status.success() && !stopped.output.contains("offline"), "{}", stopped.output);
    follower.assert_fails(50302);
    let last = events.news();
    assert_eq!((last.name.as_str(), last.id.as_str(), events.http.chunk()), ("error", "", None));
}

#[test]
fn followers_have_a_limit_and_one_that_has_gone_frees_its_place() {
    let (_broker, port, mut client) = started(launch().set("uringlog.rest.followers.max=1"), 1);
    client.accepted("t", 0, of(&["a"]));
    let follower = Stream::open(port, "follow=true", &[]);
    let path = "/topics/t/records?follow=true&limit=1";
    assert_refused(&get(port, path), 503, 50302, "uringlog.rest.followers.max");
    // Any other status would end a browser's retries.
    let events = rest::call(port, "GET", path, &[EVENTS], b"");
    assert_eq!(events.status, 200);
    assert!(events.text().starts_with("event: error\n"), "{}", events.text());
    assert_eq!(values(port, ""), "a");
    drop(follower);
    wait::until("the place is free", || get(port, path).status == 200);
}

#[test]
fn a_topic_larger_than_the_memory_is_read_and_a_batch_that_is_too_large_is_told() {
    let launch = launch().set("uringlog.rest.in.flight.bytes.max=2000000");
    let (broker, port, mut client) =
        started(launch.set("uringlog.rest.decoded.bytes.max=500000"), 1);
    let value = "v".repeat(400_000);
    for codec in [Codec::None, Codec::Zstd].into_iter().cycle().take(12) {
        client.accepted("t", 0, batch::packed(codec, &[&value]));
    }
    assert_eq!(get(port, "/topics/t/records?format=binary").body.len(), 12 * value.len());
    client.accepted("t", 0, of(&["last"]));
    client.accepted("t", 0, batch::packed(Codec::Zstd, &[&value, &value]));
    let mut stream = Stream::open(port, "from=12", &[]);
    assert_eq!(stream.json()["value"], "last");
    let rest = String::from_utf8(stream.http.rest()).expect("text");
    assert!(rest.contains("offsets 13 to 14") && rest.contains("decoded.bytes.max"), "{rest}");
    assert!(!rest.ends_with(LAST_CHUNK), "{rest}");
    wait::until("all memory is free", || broker.gauge("rest_in_flight_bytes") == 0);
}

#[test]
fn a_stream_ends_with_the_right_to_read() {
    let (_broker, port, mut client) = started(acls::authorizing(launch()), 1);
    let host = Ipv4Addr::LOCALHOST;
    acls::create(&mut client, acls::everything(host));
    let mut follower = Stream::open(port, "follow=true", &[]);
    client.accepted("t", 0, of(&["allowed"]));
    assert_eq!(follower.json()["value"], "allowed");
    acls::create(&mut client, [acls::deny(host, (Operation::Read, ResourceType::Topic, "t"))]);
    client.accepted("t", 0, of(&["denied"]));
    follower.assert_fails(40301);
    for query in ["", "from=latest", "from=-1", "format=sse"] {
        assert_eq!(get(port, &format!("/topics/t/records?{query}")).status, 403, "{query}");
    }
}

#[test]
fn a_reader_over_its_quota_still_gets_every_record() {
    let (_broker, port, mut client) = started(launch(), 1);
    for seed in 0..11 {
        client.accepted("t", 0, batch::large(seed, 100_000));
    }
    assert_eq!(quotas::alter(&mut client, None, "consumer_byte_rate", Some(105_000.0)), 0);
    assert_eq!(get(port, "/topics/t/records?format=binary").body.len(), 1_100_000);
}

#[test]
fn curl_reads_one_partition_without_naming_a_type_and_a_span_may_have_a_minus() {
    let (_broker, port, mut client) = started(launch(), 2);
    client.accepted("t", 1, timed(&[5]));
    assert_eq!(rest::post(port, "/topics/t/partitions/1", "text/plain", "new").status, 200);
    let records = lines(&stateless(port, "*/*", "1/records?from=-1h"));
    assert_eq!(Vec::from_iter(records.iter().map(value_of)), ["new"]);
}

fn stateless(port: u16, accept: &str, path: &str) -> RestResponse {
    rest::call(port, "GET", &format!("/topics/t/partitions/{path}"), &[("Accept", accept)], b"")
}

#[test]
fn redpandas_read_gives_an_array_or_its_error_codes() {
    let (_broker, port, mut client) = started(launch(), 1);
    client.accepted("t", 0, of(&["not JSON", "1.50"]));
    client.accepted("t", 0, batch::keyed(b"\"k\"", b"{\"a\": [1]}"));
    let from = |offset: i64| format!("0/records?offset={offset}&timeout=1&max_bytes=100000");
    let response = stateless(port, JSON, &from(1));
    assert_eq!(response.header("content-type"), Some(JSON));
    let expected = json!([
        {"topic": "t", "key": null, "value": 1.5, "partition": 0, "offset": 1},
        {"topic": "t", "key": "k", "value": {"a": [1]}, "partition": 0, "offset": 2},
    ]);
    assert_eq!(response.json(), expected);
    let one_batch = stateless(port, BINARY, "0/records?offset=1&timeout=1&max_bytes=1");
    let expected =
        json!([{"topic": "t", "key": null, "value": "MS41MA==", "partition": 0, "offset": 1}]);
    assert_eq!(one_batch.json(), expected);
    assert_eq!(stateless(port, JSON, &from(3)).text(), "[]");
    assert_refused(&stateless(port, JSON, &from(0)), 408, 40801, "offset 0 is not JSON");
    for offset in [4, -1] {
        assert_refused(&stateless(port, JSON, &from(offset)), 400, 40002, "out of range");
    }
    assert_refused(&stateless(port, "*/*", &from(1)), 406, 40601, JSON);
    assert_refused(&stateless(port, JSON, "0/records?offset=0"), 400, 40002, "timeout");
    let path = "1/records?offset=0&timeout=1&max_bytes=1";
    assert_refused(&stateless(port, JSON, path), 404, 40402, "no partition 1");
    let path = "/topics/none/partitions/0/records?offset=0&timeout=1&max_bytes=1";
    assert_refused(&rest::call(port, "GET", path, &[("Accept", JSON)], b""), 404, 40402, "none");
    let mut poll = Http::open(port);
    let path = "/topics/t/partitions/0/records?offset=3&timeout=60000&max_bytes=100";
    poll.request("GET", path, &[("Accept", JSON)], b"");
    client.accepted("t", 0, of(&["true"]));
    assert_eq!(poll.response().json()[0]["value"], true);
}
