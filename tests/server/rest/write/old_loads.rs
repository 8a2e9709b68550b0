//! Writes of records that the next retention check would delete.

use serde_json::json;

use super::{JSON, NDJSON, Server, TEXT, V2_JSON, assert_ok, assert_refused};
use crate::support::{batch, wait};

const FIELDS: &str = "key_field=k&time_field=t&time_format=ms";

/// For each part a number of records, their key and their age in days. With two partitions, the
/// keys `a` and `d` go to different ones.
fn events(parts: &[(usize, &str, i64)]) -> String {
    let part = |(count, key, days): &(usize, &str, i64)| {
        let event = json!({ "k": key, "t": batch::now().0 - days * 86_400_000 });
        format!("{event}\n").repeat(*count)
    };
    parts.iter().map(part).collect()
}

#[test]
fn each_route_lets_a_new_topic_keep_an_old_load_and_refuses_it_in_an_existing_one() {
    let quick = ["log.retention.check.interval.ms=20", "log.initial.task.delay.ms=0"];
    let mut server = Server::start(&quick);
    server.kafka.create("t", 1, &[]);
    let routes = [
        ("/topics/@?time=2020-01-01&", TEXT, "x"),
        ("/topics/@/partitions/0?time_field=t&", "text/csv", "t\n2020-01-01\n"),
        ("/topics/@?time=2020-01-01&", V2_JSON, r#"{"records":[{"value":1}]}"#),
        ("/v3/clusters/c/topics/@/records?", JSON, r#"{"timestamp":"2020-01-01"}"#),
    ];
    let remedy = format!("topic/t retention.ms=-1 -b 127.0.0.1:{}", server.broker.port());
    for (number, (path, kind, body)) in routes.into_iter().enumerate() {
        let post =
            |topic: &str, more: &str| server.post(&(path.replace('@', topic) + more), kind, body);
        let created = post(&format!("new{number}"), "");
        assert!(created.json()["warning"].to_string().contains("has retention.ms=-1"), "{path}");
        assert_refused(&post("t", ""), 400, &["nothing was stored", "allow_expired=true", &remedy]);
        let insisted = post("t", "allow_expired=true");
        assert!(insisted.json()["warning"].to_string().contains("may be deleted"), "{path}");
    }
    wait::until("retention", || server.kafka.list_offset("t", 0, -2) == (0, 4));
    for number in 0..routes.len() {
        assert_eq!(server.records(&format!("new{number}"), 0).len(), 1);
    }
}

#[test]
fn late_records_cost_a_shipper_no_current_ones() {
    let mut server = Server::start(&["num.partitions=2"]);
    server.kafka.create("t", 2, &[("max.message.bytes", "300")]);
    let post = |topic: &str, more: &str, parts: &[_]| {
        server.post(&format!("/topics/{topic}?{FIELDS}{more}"), NDJSON, events(parts))
    };
    // The old records would fill batches of their own.
    assert_refused(&post("t", "", &[(50, "a", 30), (9, "a", 0)]), 400, &["of 59 records"]);
    for topic in ["t", "new"] {
        let few = post(topic, "", &[(2, "d", 30), (1, "a", 0)]);
        assert!(few.json()["warning"].to_string().contains("may be deleted"), "{}", few.text());
    }
    let after_current = post("t", "", &[(50, "a", 30)]);
    assert_ok(&after_current);
    assert!(after_current.json()["warning"].is_null());

    let many = [(30, "d", 30), (5, "a", 0)];
    assert_refused(&post("t", "", &many), 400, &["30 of 35 records"]);
    let divided = post("t", "&dead_letter_topic=dead", &many).json();
    assert_eq!([&divided["records"], &divided["invalid"]], [5, 30]);
    let mut total = |topic| server.kafka.end(topic, 0) + server.kafka.end(topic, 1);
    assert_eq!([total("t"), total("dead")], [58, 30]);
}
