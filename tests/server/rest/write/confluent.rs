//! The produce and listing calls of Confluent's REST Proxy.

use serde_json::{Value, json};
use uringlog::client::partition_of_key;

use super::{JSON, Server, TEXT, V2_BINARY, V2_JSON, assert_ok, assert_refused, value};
use crate::support::rest;

const V3: &str = "/v3/clusters/any/topics/t/records";

fn entry(partition: i32, offset: i64) -> Value {
    json!({ "partition": partition, "offset": offset, "error_code": null, "error": null })
}

#[test]
fn v2_answers_each_record_with_its_place() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 3, &[("max.message.bytes", "100")]);
    let partitions = [2, 1, 2, 2, 2, 1, 2, 2, 2, 2];
    let record = |partition: i32| {
        if partition == 1 { json!({ "value": 7 }) } else { json!({ "partition": partition }) }
    };
    let body = json!({ "records": partitions.map(record), "value_schema_id": null });
    let response = server.post("/topics/t/partitions/1", V2_JSON, body.to_string());
    assert_ok(&response);
    assert_eq!(response.header("content-type"), Some("application/vnd.kafka.v2+json"));
    let places = partitions.into_iter().zip([0, 0, 1, 2, 3, 1, 4, 5, 6, 7]);
    let offsets = Vec::from_iter(places.map(|(partition, offset)| entry(partition, offset)));
    let expected = json!({ "offsets": offsets, "key_schema_id": null, "value_schema_id": null });
    assert_eq!(response.json(), expected);
    assert_eq!(server.values("t", 1), ["7", "7"]);
    let nulls = server.records("t", 2);
    assert_eq!(
        nulls.iter().filter(|record| record.key.is_none() && record.value.is_none()).count(),
        8
    );
}

#[test]
fn v2_stores_json_as_confluents_proxy_writes_it_and_binary_as_it_was() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 7, &[]);
    let body = r#"{"records": [{"key": "caf\u00e9", "value": {"a b": [1, "\" \\"], "c": 1.50}}]}"#;
    assert_ok(&server.post("/topics/t", V2_JSON, body));
    let key = "\"caf\u{e9}\"".as_bytes();
    let partition = i32::try_from(partition_of_key(key, 7)).expect("small");
    let stored = server.records("t", partition).remove(0);
    assert_eq!(stored.key.as_deref(), Some(key));
    assert_eq!(value(&stored), r#"{"a b":[1,"\" \\"],"c":1.50}"#);

    let kinds = [V2_BINARY, "application/vnd.kafka.binary.v1+json", "application/vnd.kafka+json"];
    for kind in kinds {
        assert_ok(&server.post("/topics/b", kind, r#"{"records":[{"key":"","value":"AP\/+"}]}"#));
    }
    let stored =
        Vec::from_iter(server.records("b", 0).into_iter().map(|record| (record.key, record.value)));
    assert_eq!(stored, vec![(Some(vec![]), Some(vec![0, 0xff, 0xfe])); 3]);
}

#[test]
fn v1_is_base64_from_confluents_clients_and_json_from_rsyslog() {
    const V1: &str = "application/vnd.kafka.v1+json";
    let mut server = Server::start(&[]);
    server.kafka.create("t", 1, &[]);
    let node = ("Accept", V1);
    let rsyslog = ("Accept", "*/*");
    let curl = ("User-Agent", "curl/8");
    let send = |server: &Server, sender: (&str, &str), json: &str| {
        let body = format!(r#"{{"records":[{{"value":{json}}}]}}"#);
        server.send("/topics/t", &[("Content-Type", V1), sender], body.as_bytes())
    };
    for (sender, json, expected) in [
        (node, r#""aGVsbG8=""#, "hello"),
        (node, r#""YWL/""#, "ab\u{fffd}"),
        (node, r#"{"a":1}"#, r#"{"a":1}"#),
        (curl, r#""YWJj""#, "abc"),
        (node, r#""link up""#, r#""link up""#),
        (rsyslog, r#""WARN""#, r#""WARN""#),
        (rsyslog, r#""done""#, r#""done""#),
        (rsyslog, r#""link up""#, r#""link up""#),
    ] {
        assert_eq!(server.stored_by(|server| send(server, sender, json)), [expected]);
    }
    assert_refused(&send(&server, curl, r#""done""#), 415, &[V2_JSON, V2_BINARY]);
    let path = "/topics/t?skip_invalid=true";
    let headers = [("Content-Type", V1), curl];
    let body = br#"{"records":[{"message":1},{"value":"aGVsbG8="}]}"#;
    assert_eq!(server.stored_by(|server| server.send(path, &headers, body)), ["hello"]);
}

#[test]
fn a_v2_body_that_is_sent_as_plain_json_gets_a_warning() {
    let server = Server::start(&[]);
    for (path, warns) in [("/topics/t", true), ("/topics/t?format=json", false)] {
        let response = server.post(path, JSON, r#"{"records":[{"value":1}]}"#);
        assert_eq!((response.status, response.text().contains(V2_JSON)), (200, warns));
    }
}

#[test]
fn a_bad_record_of_v2_or_v3_keeps_the_whole_body_out() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 1, &[]);
    let deep = format!(r#"{{"value":{}1{}}}"#, "[".repeat(200), "]".repeat(200));
    let v2 = [
        (V2_BINARY, r#"{"value":"not base64"}"#, 400, "base64"),
        (V2_BINARY, r#"{"key":{"a":1}}"#, 400, "the key"),
        (V2_JSON, r#"{"message":"not in value"}"#, 400, "message"),
        (V2_JSON, "[1,2,0]", 400, "object"),
        (V2_JSON, r#"{"value":}"#, 400, "expected value"),
        (V2_JSON, r#"{"partition":1}"#, 404, "no partition 1"),
        (V2_JSON, deep.as_str(), 400, "deeper"),
    ];
    for (kind, bad, status, word) in v2 {
        let body = format!("{{\n\"records\":[{{\"value\":\"eA==\"}},\n{bad}]}}");
        assert_refused(&server.post("/topics/t", kind, body), status, &["line 3: ", word]);
    }
    for body in [r#"{"records":[]}"#, r#"{"records":null}"#, "{}", ""] {
        assert_refused(&server.post("/topics/t", V2_JSON, body), 422, &["records"]);
    }
    let avro = "application/vnd.kafka.avro.v2+json";
    assert_refused(&server.post("/topics/t", avro, "{}"), 415, &["schema registry"]);
    let v3 = [
        (r#"{"value":{"type":"AVRO","data":1}}"#, "schema registry"),
        (r#"{"value":{"schema_id":7,"data":1}}"#, "schema registry"),
        (r#"{"value":{"data":1}}"#, "no type"),
        (r#"{"value":{"type":"STRING","data":1}}"#, "not a string"),
        (r#"{"value":"bare"}"#, "object"),
        (r#"{"headers":[{"name":"a","value":"!"}]}"#, "base64"),
        (r#"{"timestamp":"noon"}"#, "timestamp"),
    ];
    for (bad, word) in v3 {
        assert_refused(&server.post(V3, JSON, format!("{{}}\n{bad}")), 400, &["line 2: ", word]);
    }
    assert_refused(&server.post(V3, TEXT, "{}"), 415, &["application/json"]);
    assert_eq!(server.kafka.end("t", 0), 0);
}

#[test]
fn v3_answers_each_record_with_an_object() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 2, &[("retention.ms", "-1")]);
    let time = "2021-02-05T19:14:42.000Z";
    let first = json!({
        "partition_id": 1,
        "timestamp": time,
        "headers": [{ "name": "h", "value": "eA==" }, { "name": "none" }],
        "key": { "type": "BINARY", "data": "AP8=" },
        "value": { "type": "JSON", "data": { "a": "b" } },
    });
    let text = json!({
        "type": "STRING", "data": "text", "subject": null, "subject_name_strategy": null,
        "schema_id": null, "schema_version": null, "schema": null,
    });
    let second = json!({ "partition_id": 1, "key": null, "value": text });
    let response = server.post(V3, JSON, format!("{first}{second}"));
    assert_ok(&response);
    let objects = serde_json::Deserializer::from_slice(&response.body).into_iter::<Value>();
    let objects = Vec::from_iter(objects.map(|object| object.expect("JSON")));
    let cluster = server.kafka.try_metadata(None).expect("metadata").cluster_id.expect("an id");
    let expected = json!({
        "error_code": 200, "cluster_id": cluster.as_str(), "topic_name": "t", "partition_id": 1,
        "offset": 0, "timestamp": time,
        "key": { "type": "BINARY", "size": 2 }, "value": { "type": "JSON", "size": 9 },
    });
    assert_eq!((objects.len(), &objects[0]), (2, &expected));
    assert_eq!(objects[1]["offset"], 1);
    let clusters = rest::get(server.port, "/v3/clusters").json();
    assert_eq!(clusters["data"][0]["cluster_id"], cluster.as_str());
    assert_eq!(server.values("t", 1), [r#"{"a":"b"}"#, "text"]);
    let stored = server.records("t", 1).remove(0);
    assert_eq!((stored.key, stored.timestamp), (Some(vec![0, 0xff]), 1_612_552_482_000));
    assert_eq!(stored.headers, [(b"h".to_vec(), Some(b"x".to_vec())), (b"none".to_vec(), None)]);
}

#[test]
fn topics_and_partitions_are_listed_and_none_is_created_by_that() {
    let mut server = Server::start(&["node.id=1"]);
    server.kafka.create("t", 2, &[("retention.ms", "5000000")]);
    assert_ok(&server.post("/topics/t/partitions/1", TEXT, "a\nb"));
    let get = |path: &str| rest::get(server.port, path);
    let replicas = json!([{ "broker": 1, "leader": true, "in_sync": true }]);
    let partitions = [0, 1]
        .map(|partition| json!({ "partition": partition, "leader": 1, "replicas": replicas }));
    let topic = get("/topics/t").json();
    assert_eq!((&topic["name"], &topic["partitions"]), (&json!("t"), &json!(partitions)));
    assert_eq!(topic["configs"]["retention.ms"], "5000000");
    assert_eq!(get("/topics/t/partitions").json(), json!(partitions));
    assert_eq!(get("/topics/t/partitions/1").json(), partitions[1]);
    let offsets = json!({ "beginning_offset": 0, "end_offset": 2 });
    assert_eq!(get("/topics/t/partitions/1/offsets").json(), offsets);
    assert_eq!(get("/brokers").json(), json!({ "brokers": [1] }));
    let missing = [
        ("u", 40401),
        ("u/partitions/0/offsets", 40401),
        ("t/partitions/2", 40402),
        ("t/partitions/2/offsets", 40402),
    ];
    for (path, code) in missing {
        let response = get(&format!("/topics/{path}"));
        assert_eq!(
            (response.status, &response.json()["error_code"]),
            (404, &json!(code)),
            "{path}"
        );
    }
    assert_eq!(server.topics(), json!(["t"]));
}
