//! Byte rates of clients: kept, and enforced with throttle times.

use std::time::{Duration, Instant};

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiVersionsRequest, DescribeClientQuotasRequest,
};

use crate::support::batch;
use crate::support::client::{Client, FETCH, PRODUCE, fetch_request, produce_request, text};
use crate::support::process::Launch;
use crate::support::wait;
use crate::support::{ENGINES, sampled};

const INVALID_REQUEST: i16 = 42;

/// Sets or removes a rate of the clients that call themselves as the tests do, or of all.
pub fn alter(client: &mut Client, client_id: Option<&str>, key: &str, rate: Option<f64>) -> i16 {
    let part = EntityData::default()
        .with_entity_type(text("client-id"))
        .with_entity_name(client_id.map(text));
    let operation = OpData::default()
        .with_key(text(key))
        .with_value(rate.unwrap_or_default())
        .with_remove(rate.is_none());
    let entry = EntryData::default().with_entity(vec![part]).with_ops(vec![operation]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    client.call(&request, 1).entries[0].error_code
}

/// Kinds, names, keys and values of all quotas.
fn described(client: &mut Client) -> Vec<(Option<String>, String, f64)> {
    let response = client.call(&DescribeClientQuotasRequest::default(), 1);
    assert_eq!(response.error_code, 0);
    let entries = response.entries.expect("no error");
    let each = entries.iter().flat_map(|entry| {
        let name = entry.entity[0].entity_name.as_ref().map(|name| name.to_string());
        entry.values.iter().map(move |quota| (name.clone(), quota.key.to_string(), quota.value))
    });
    each.collect()
}

/// The connection is not read for the throttle time of a request. The clock runs from before that
/// request was sent, so a slow machine can only lengthen what it shows.
fn assert_is_not_read(client: &mut Client, sent: Instant, throttle_time_ms: i32) {
    client.call(&ApiVersionsRequest::default(), 2);
    let wait = Duration::from_millis(throttle_time_ms.unsigned_abs().into());
    assert!(wait * 8 / 10 < sent.elapsed(), "{:?} of {wait:?}", sent.elapsed());
}

/// Asserts that a request was throttled because of one that was sent at `earlier`. A rate forgets
/// requests after ten seconds, so a client that was stalled for as long need not wait.
fn assert_is_throttled(throttle_time_ms: i32, earlier: Instant) {
    let is_forgotten = Duration::from_secs(10) <= earlier.elapsed();
    assert!(0 < throttle_time_ms || is_forgotten, "20,000 bytes are free, and no more");
}

#[test]
fn quotas_are_kept_changed_and_removed() {
    let broker = Launch::new("uring").start();
    let mut client = broker.connect();
    assert_eq!(alter(&mut client, Some("c"), "producer_byte_rate", Some(1_500.0)), 0);
    assert_eq!(alter(&mut client, None, "consumer_byte_rate", Some(2_500.0)), 0);
    assert_eq!(alter(&mut client, Some("c"), "no.such.key", Some(1.0)), INVALID_REQUEST);
    assert_eq!(alter(&mut client, Some("c"), "producer_byte_rate", Some(-1.0)), INVALID_REQUEST);
    let halves = Some(1_500.5);
    assert_eq!(
        alter(&mut client, Some("c"), "producer_byte_rate", halves),
        INVALID_REQUEST,
        "bytes are whole"
    );
    let own = (Some("c".to_owned()), "producer_byte_rate".to_owned(), 1_500.0);
    let all = (None, "consumer_byte_rate".to_owned(), 2_500.0);
    let mut before = described(&mut client);
    before.sort_by(|one, other| one.1.cmp(&other.1));
    assert_eq!(before, [all.clone(), own]);
    let broker = broker.kill().start();
    let mut client = broker.connect();
    assert_eq!(described(&mut client).len(), 2, "after a kill");
    assert_eq!(alter(&mut client, Some("c"), "producer_byte_rate", None), 0);
    assert_eq!(described(&mut client), [all]);
}

#[test]
fn a_producer_over_its_rate_is_told_to_wait_and_not_read_meanwhile() {
    for engine in sampled(ENGINES) {
        let broker = Launch::new(engine).start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        assert_eq!(alter(&mut client, Some("tests"), "producer_byte_rate", Some(2_000.0)), 0);
        // Ten quiet seconds come before the first request: 20,000 bytes are free, and a thousand
        // more take half a second.
        let request = produce_request("topic", 0, batch::large(1, 20_800).into(), -1);
        let sent = Instant::now();
        let response = client.call(&request, PRODUCE);
        assert!((300..5_000).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
        assert_is_not_read(&mut client, sent, response.throttle_time_ms);
        assert_eq!(client.end("topic", 0), 1, "the batch itself was taken");
        assert_eq!(alter(&mut client, Some("tests"), "producer_byte_rate", None), 0);
        wait::until("nothing limits it any more", || {
            client.call(&request, PRODUCE).throttle_time_ms == 0
        });
    }
}

#[test]
fn a_consumer_over_its_rate_gets_an_empty_answer_and_then_its_records() {
    let broker = Launch::new("uring").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    // Two of them exceed the rate at any moment of its window, which is 10 to 11 seconds long.
    for seed in 0..3 {
        client.accepted("topic", 0, batch::large(seed, 11_500));
    }
    assert_eq!(alter(&mut client, None, "consumer_byte_rate", Some(2_000.0)), 0);
    let began = Instant::now();
    // What the rate can give at once bounds a response: one batch of the three, then the next.
    let first = client.call(&fetch_request("topic", 0, 0, 1 << 20), FETCH);
    assert_eq!(first.throttle_time_ms, 0);
    let records = first.responses[0].partitions[0].records.clone().expect("records");
    assert_eq!(batch::records(&records).len(), 1);

    let sent = Instant::now();
    let second = client.call(&fetch_request("topic", 0, 1, 1 << 20), FETCH);
    assert_is_throttled(second.throttle_time_ms, began);
    assert_eq!(second.responses.is_empty(), 0 < second.throttle_time_ms, "{second:?}");
    assert_is_not_read(&mut client, sent, second.throttle_time_ms);
    let rest = wait::for_some("the second batch", || {
        let response = client.call(&fetch_request("topic", 0, 1, 1 << 20), FETCH);
        response.responses.first()?.partitions[0].records.clone()
    });
    assert!(!batch::records(&rest).is_empty());
}

#[test]
fn connections_on_different_shards_share_their_clients_rate() {
    let broker = Launch::new("uring").shards(3).start();
    let [mut one, mut other] = [1, 2].map(|shard| broker.connect_on(shard, Client::open));
    one.create("topic", 1, &[]);
    assert_eq!(alter(&mut one, Some("tests"), "producer_byte_rate", Some(2_000.0)), 0);
    let request = produce_request("topic", 0, batch::large(1, 15_000).into(), -1);
    let began = Instant::now();
    assert_eq!(one.call(&request, PRODUCE).throttle_time_ms, 0);
    assert_is_throttled(other.call(&request, PRODUCE).throttle_time_ms, began);
}
