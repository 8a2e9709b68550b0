//! Requests as log shippers send them, by what their sources say.

use serde_json::json;

use super::{FORM, Headers, JSON, NDJSON, Server, TEXT, V2_JSON};
use super::{assert_ok, chunked, gzip, snappy, zlib, zstandard};
use crate::support::rest;

const ONE: &str = r#"{"message":"one"}"#;
const TWO: &str = r#"{"message":"two"}"#;

#[test]
fn what_each_shipper_sends_is_stored() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 1, &[]);
    let array = format!("[{ONE},{TWO}]");
    let lines = format!("{ONE}\n{TWO}\n");
    let records = format!(r#"{{"records":[{{"value":{ONE}}},{{"value":{TWO}}}]}}"#);
    let fluent = "Fluent-Bit";
    let vector = "Vector/0.50.0 (x86_64-unknown-linux-gnu)";
    let v1 = "application/vnd.kafka.v1+json";
    let cases: [(&str, &str, &str, Vec<u8>); 14] = [
        (fluent, V2_JSON, "", records.clone().into()),
        (fluent, JSON, "gzip", gzip(array.as_bytes())),
        (fluent, JSON, "zstd", zstandard(format!("{ONE}{TWO}").as_bytes())),
        (fluent, NDJSON, "snappy", snappy(lines.as_bytes())),
        (vector, JSON, "deflate", zlib(array.as_bytes())),
        (vector, NDJSON, "zstd", zstandard(lines.as_bytes())),
        (vector, TEXT, "snappy", snappy(lines.as_bytes())),
        (vector, "", "gzip", gzip(lines.as_bytes())),
        ("Logstash/9.0", JSON, "gzip", gzip(array.as_bytes())),
        ("Logstash/9.0", TEXT, "", lines.clone().into()),
        ("", "application/json; charset=utf-8", "gzip", gzip(array.as_bytes())),
        ("", TEXT, "", format!("{ONE}\n{TWO}").into()),
        ("", v1, "", records.clone().into()),
        ("", v1, "gzip", gzip(records.as_bytes())),
    ];
    for (agent, kind, encoding, body) in cases {
        let all = [("User-Agent", agent), ("Content-Type", kind), ("Content-Encoding", encoding)];
        let mut headers = Vec::from_iter(all.into_iter().filter(|header| !header.1.is_empty()));
        // They send it unasked, also to a server that wants none.
        headers.push(("Authorization", "Basic dXNlcjpwYXNz"));
        assert_eq!(
            server.stored_by(|server| server.send("/topics/t", &headers, &body)),
            [ONE, TWO]
        );
    }
    assert_eq!(
        server.stored_by(|server| server.post("/topics/t", v1, r#"{"records":[]}"#)),
        [""; 0]
    );

    let telegraf: Headers<'_> = &[
        ("User-Agent", "Telegraf/1.37.2 Go/1.25"),
        ("Content-Type", "text/plain; charset=utf-8"),
        ("Content-Encoding", "gzip"),
        ("Transfer-Encoding", "chunked"),
    ];
    for line in ["cpu,host=a idle=9.5 1700000000000000000", r#"{"metrics":[{"name":"cpu"}]}"#] {
        let body = chunked(&gzip(format!("{line}\n").as_bytes()), 7);
        assert_eq!(server.stored_by(|server| server.send("/topics/t", telegraf, &body)), [line]);
    }
    let logstash = [("User-Agent", "Logstash/9.0"), ("Content-Type", FORM)];
    let form = "a=1&b=x+y";
    assert_eq!(
        server.stored_by(|server| server.send("/topics/t", &logstash, form.as_bytes())),
        [form]
    );
}

#[test]
fn fluent_bit_gets_an_answer_that_fits_its_buffer() {
    let mut server = Server::start(&[]);
    server.kafka.create("t", 100, &[]);
    let records = Vec::from_iter((0..500).map(|number| json!({ "key": number, "value": number })));
    let v2 = ("/topics/t", V2_JSON, json!({ "records": records }));
    for (path, kind, body) in [v2, ("/topics/t?key_field=key", JSON, json!(records))] {
        let headers = [("User-Agent", "Fluent-Bit"), ("Content-Type", kind)];
        let response = server.send(path, &headers, body.to_string().as_bytes());
        assert_ok(&response);
        let head: usize =
            response.headers.iter().map(|header| header.0.len() + header.1.len() + 4).sum();
        assert!(head + response.body.len() < 3900, "{}", response.text());
        assert_eq!(response.json()["offsets"].as_array().map(Vec::len), Some(32));
    }
    assert_eq!((0..100).map(|partition| server.kafka.end("t", partition)).sum::<i64>(), 1000);
}

#[test]
fn vectors_health_check_passes_if_a_write_would() {
    let head = |server: &Server, path: &str| rest::call(server.port, "HEAD", path, &[], b"").status;
    let creating = Server::start(&[]);
    assert_eq!(head(&creating, "/topics/new?key_field=id"), 200);
    let of_partition =
        |partition| head(&creating, &format!("/topics/new/partitions/{partition}?key_field=id"));
    assert_eq!([0, 1].map(of_partition), [200, 404]);
    assert_eq!(creating.topics(), json!([]));
    let mut strict = Server::start(&["auto.create.topics.enable=false"]);
    strict.kafka.create("t", 1, &[]);
    assert_eq!(head(&strict, "/topics/t/partitions/0?key_field=id"), 200);
    assert_eq!(
        ["/topics", "/topics/t", "/topics/new"].map(|path| head(&strict, path)),
        [200, 200, 404]
    );
}
