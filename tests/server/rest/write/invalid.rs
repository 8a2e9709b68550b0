//! Writes that tolerate invalid records: `dead_letter_topic` and `skip_invalid`.

use serde_json::{Value, json};

use super::{BINARY, JSON, NDJSON, Record, Server, TEXT, V2_BINARY, V2_JSON};
use super::{assert_ok, assert_refused, value};
use crate::support::wait;

const DEAD: &str = "dead_letter_topic=dead";

fn header(record: &Record, name: &str) -> Option<String> {
    let (_, value) = record.headers.iter().find(|header| header.0 == name.as_bytes())?;
    String::from_utf8(value.clone()?).ok()
}

/// A body in which `@`, on line 3, stands for an invalid record between two valid records.
struct Shape {
    path: &'static str,
    kind: &'static str,
    body: &'static str,
}

/// Sends each invalid record under both policies, and returns the text of the last response.
fn check(server: &mut Server, shape: &Shape, cases: &[(&str, &str)]) -> String {
    let mut last = String::new();
    for (bad, word) in cases {
        let end = server.kafka.end("t", 0);
        let dead_end = server.kafka.end("dead", 0);
        for policy in ["skip_invalid=true", DEAD] {
            let path = format!("{}{policy}", shape.path);
            let response = server.post(&path, shape.kind, shape.body.replace('@', bad));
            assert_ok(&response);
            last = response.text();
            assert!(last.contains(word), "{word} in {last}");
        }
        assert_eq!(server.kafka.end("t", 0), end + 4, "{bad}");
        let letters = server.records_from("dead", 0, dead_end);
        assert_eq!(Vec::from_iter(letters.iter().map(value)), [*bad]);
        let [cause, topic, line, truncated] = ["cause", "topic", "line", "truncated"]
            .map(|field| header(&letters[0], &format!("error.{field}")).unwrap_or_default());
        assert!(cause.contains(word), "{word} in {cause}");
        assert_eq!([topic, line, truncated], ["t", "3", ""], "{bad}");
    }
    last
}

fn start_with_strict_topic() -> Server {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 1, &[("max.message.bytes", "300"), ("cleanup.policy", "compact")]);
    server.kafka.create("dead", 1, &[]);
    server
}

#[test]
fn an_invalid_record_of_a_plain_body_costs_only_itself() {
    let mut server = start_with_strict_topic();
    let path = "/topics/t?key_field=k&time_field=t&";
    let large = format!(r#"{{"k":1,"t":"2020-01-01","pad":"{}"}}"#, "x".repeat(400));
    let cases = [
        (r#"{"k":}"#, "invalid JSON"),
        (r#"{"t":"2020-01-01"}"#, "no field"),
        (r#"{"k":1,"t":"noon"}"#, "noon"),
        (r#"{"k":1,"t":"2120-01-01"}"#, "timestamp.after.max.ms"),
        (r#"{"k":null,"t":"2020-01-01"}"#, "compact"),
        (large.as_str(), "max.message.bytes"),
    ];
    let body = "{\"k\":1,\"t\":\"2020-01-01\"}\r\n\r\n@\r\n{\"k\":2,\"t\":\"2020-01-01\"}";
    check(&mut server, &Shape { path, kind: NDJSON, body }, &cases);
    let body = "[\n{\"k\":1,\"t\":\"2020-01-01\"},\n@,{\"k\":2,\"t\":\"2020-01-01\"}]";
    check(&mut server, &Shape { path, kind: JSON, body }, &cases);
    check(&mut server, &Shape { path, kind: JSON, body }, &[(&large.replace(',', ",\n"), "large")]);
    let body = "k,t\na,2020-01-01\n@\nb,2020-01-01\n";
    let last = check(&mut server, &Shape { path, kind: "text/csv", body }, &[("c,noon", "noon")]);
    let last: Value = serde_json::from_str(&last).expect("JSON");
    let fields = ["records", "invalid", "dead_letter_topic"].map(|field| &last[field]);
    assert_eq!(json!(fields), json!([2, 1, "dead"]));
    assert_eq!(json!(["record", "line"].map(|field| &last["errors"][0][field])), json!([2, 3]));
    let metrics = server.broker.get("/metrics");
    for action in ["dead_letter", "skip"] {
        assert!(metrics.contains(&format!("invalid_records_total{{action=\"{action}\"}} 14\n")));
    }
}

#[test]
fn an_invalid_record_of_v2_or_v3_keeps_its_place_in_the_response() {
    let mut server = start_with_strict_topic();
    let deep = format!(r#"{{"value":{}1{}}}"#, "[".repeat(200), "]".repeat(200));
    let cases = [
        (r#"{"key":"!"}"#, "base64"),
        (r#"{"key":"YQ==","partition":1}"#, "no partition 1"),
        (r#"{"message":1}"#, "unknown field"),
        (r#"{"value":}"#, "invalid JSON"),
        (deep.as_str(), "deeper"),
    ];
    let body = "{\n\"records\": [{\"key\":\"YQ==\"},\n@,{\"key\":\"Yg==\"}]}\n";
    let last = check(&mut server, &Shape { path: "/topics/t?", kind: V2_BINARY, body }, &cases);
    let last: Value = serde_json::from_str(&last).expect("JSON");
    assert_eq!(
        json!([0, 1, 2].map(|index: usize| &last["offsets"][index]["offset"])),
        json!([18, null, 19])
    );
    assert_eq!(json!([last["records"], last["invalid"]]), json!([2, 1]));

    let body = "{\"key\":{\"type\":\"JSON\",\"data\":1}}\n\n@\n\
                {\"key\":{\"type\":\"JSON\",\"data\":2}}";
    let shape = Shape { path: "/v3/clusters/c/topics/t/records?", kind: JSON, body };
    let cases = [
        (r#"{"timestamp":"noon"}"#, "noon"),
        (r#"{"headers":1}"#, "array"),
        (r#"{"key":{"data":1}}"#, "no type"),
    ];
    let last = check(&mut server, &shape, &cases);
    let code =
        |text: &str| serde_json::from_str::<Value>(text).expect("JSON")["error_code"].clone();
    assert_eq!(Value::from_iter(last.lines().map(code)), json!([200, 400, 200]));
}

#[test]
fn a_dead_letter_is_cut_to_fit_even_if_compression_enlarges_it() {
    let mut server = Server::start(&[]);
    for topic in ["t", "dead"] {
        let configs = [("max.message.bytes", "1000"), ("compression.type", "gzip")];
        server.kafka.create(topic, 1, &configs);
    }
    let states = std::iter::successors(Some(1_u64), |state| {
        Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1))
    });
    let noise = Vec::from_iter(states.take(5000).map(|state| state.to_be_bytes()[0]));
    // The first value fits into `t` until it is compressed.
    for (offset, size) in [(0, 928), (1, 5000)] {
        let response = server.post(&format!("/topics/t?{DEAD}"), BINARY, &noise[..size]).json();
        assert_eq!(json!([response["records"], response["invalid"]]), json!([0, 1]), "{response}");
        let letter = server.records_from("dead", 0, offset).remove(0);
        assert_eq!(header(&letter, "error.truncated").as_deref(), Some("true"));
        assert!(letter.value.is_some_and(|value| 400 < value.len() && noise.starts_with(&value)));
    }
}

#[test]
fn a_wrong_dead_letter_topic_is_refused_even_if_every_record_is_valid() {
    let mut server = Server::start(&["auto.create.topics.enable=false"]);
    server.kafka.create("t", 1, &[]);
    server.kafka.create("keyed", 1, &[("cleanup.policy", "compact")]);
    server.kafka.create("tiny", 1, &[("max.message.bytes", "200")]);
    for (name, status, word) in [
        ("t", 400, "differ"),
        ("keyed", 400, "compacted"),
        ("tiny", 400, "max.message.bytes"),
        ("absent", 404, "topic create absent"),
        ("__consumer_offsets", 400, "internal"),
        ("a+b", 400, "invalid"),
    ] {
        let response = server.post(&format!("/topics/t?dead_letter_topic={name}"), TEXT, "x");
        assert_refused(&response, status, &["dead_letter_topic", word]);
    }
    assert_eq!(server.kafka.end("t", 0), 0);
}

#[test]
fn many_invalid_records_get_a_short_response_or_a_refusal_that_stores_nothing() {
    let mut server = Server::start(&["uringlog.rest.in.flight.bytes.max=8000000"]);
    let path = format!("/topics/t?{DEAD}");
    let many = format!("1\n{}", "x\n".repeat(1 << 20));
    assert_refused(&server.post(&path, NDJSON, &many), 413, &["in.flight.bytes.max"]);
    // The lines are counted before the parser reaches the invalid second line.
    assert_refused(&server.post("/topics/t", NDJSON, &many), 413, &["in.flight.bytes.max"]);
    assert_refused(&server.post(&path, JSON, "[1,2"), 400, &["not closed"]);
    assert_eq!(server.topics(), json!([]));

    let bad = format!(r#"{{"{}":1}},"#, r#"\u0001\""#.repeat(300));
    let body = format!(r#"{{"records":[{}{{}}]}}"#, bad.repeat(30));
    let headers = [("User-Agent", "Fluent-Bit"), ("Content-Type", V2_JSON)];
    let response = server.send(&path, &headers, body.as_bytes());
    assert!(
        response.body.len() < 3000 && response.json()["errors"][0]["record"] == 1,
        "{response:?}"
    );
    assert_eq!(["t", "dead"].map(|topic| server.kafka.end(topic, 0)), [1, 30]);
    wait::until("the memory is free", || server.broker.gauge("rest_in_flight_bytes") == 0);
}
