//! A fetch session leaves out the partitions that have no news, and misses none that have.

use std::net::Ipv4Addr;

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use uringlog::format::acl::{Operation, ResourceType};

use super::admin::delete_records;
use super::sessions::{FINAL, INITIAL, TOPIC, request, told};
use super::transactions::client::Cluster;
use crate::security::acls;
use crate::support::batch::{of, transactional};
use crate::support::client::{Client, FETCH};
use crate::support::process::{Broker, Launch};
use crate::support::wait;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;

const PARTITIONS: i32 = 4;
/// Longer than a client of these tests waits for a response.
const FOR_EVER_MS: i32 = 3_600_000;

/// A consumer of all partitions of the topic.
struct Consumer {
    client: Client,
    id: i32,
    epoch: i32,
    isolation_level: i8,
}

impl Consumer {
    /// Makes a session at offset 0 of so many empty partitions, and has them all parked.
    fn parked(broker: &Broker, partitions: i32) -> Consumer {
        let mut client = broker.connect();
        let all = Vec::from_iter((0..partitions).map(|partition| (partition, 0)));
        let id = client.call(&request(0, INITIAL, &all), FETCH).session_id;
        let mut consumer = Consumer { client, id, epoch: INITIAL, isolation_level: 0 };
        consumer.park(broker);
        consumer
    }

    /// Fetches until no partition is visited any more. None may have news.
    fn park(&mut self, broker: &Broker) {
        assert_eq!(told(&self.fetch(&[])), []);
        let before = visits(broker);
        assert_eq!(told(&self.fetch(&[])), []);
        assert_eq!(visits(broker), before, "all partitions are parked");
    }

    fn next_request(&mut self, moved: &[(i32, i64)]) -> FetchRequest {
        self.epoch += 1;
        request(self.id, self.epoch, moved).with_isolation_level(self.isolation_level)
    }

    fn fetch(&mut self, moved: &[(i32, i64)]) -> FetchResponse {
        let request = self.next_request(moved);
        self.client.call(&request, FETCH)
    }

    /// Sends a request that waits for records, and returns when the server has begun with it.
    fn begin_wait(&mut self, broker: &Broker, moved: &[(i32, i64)]) {
        let before = visits(broker);
        let request = self.next_request(moved).with_min_bytes(1).with_max_wait_ms(FOR_EVER_MS);
        self.client.post(&request, FETCH).expect("the server is there");
        wait::until("the request visits a partition", || before < visits(broker));
    }

    fn end_wait(&mut self) -> FetchResponse {
        self.client.collect::<FetchRequest>(FETCH).expect("the news ends the wait")
    }
}

fn launch(shards: u16) -> Launch {
    Launch::new("uring").shards(shards).with(&["--durability", "page-cache"])
}

fn started(launch: &Launch, partitions: i32) -> (Broker, Client) {
    let broker = launch.start();
    let mut client = broker.connect();
    client.create(TOPIC, partitions, &[]);
    (broker, client)
}

fn visits(broker: &Broker) -> u64 {
    broker.count("fetch_visits")
}

fn partitions(response: &FetchResponse) -> Vec<&PartitionData> {
    response.responses.iter().flat_map(|topic| &topic.partitions).collect()
}

fn errors(response: &FetchResponse) -> Vec<i16> {
    partitions(response).iter().map(|partition| partition.error_code).collect()
}

/// Counts the visits of fetches that follow twenty appends to two partitions.
fn visits_among(shards: u16, partitions: i32) -> u64 {
    let (broker, mut producer) = started(&launch(shards), partitions);
    let mut consumer = Consumer::parked(&broker, partitions);
    let before = visits(&broker);
    for partition in (0..2).cycle().take(20) {
        let offset = producer.accepted(TOPIC, partition, of(&["a"]));
        assert_eq!(told(&consumer.fetch(&[])), [(partition, 1)]);
        assert_eq!(told(&consumer.fetch(&[(partition, offset + 1)])), []);
    }
    visits(&broker) - before
}

#[test]
fn visits_do_not_grow_with_the_partitions_that_have_no_news() {
    for shards in [1, 2] {
        let among_few = visits_among(shards, 2);
        assert!((40..=80).contains(&among_few), "{among_few} visits");
        assert_eq!(visits_among(shards, 40), among_few, "{shards} shards");
    }
}

#[test]
fn records_of_a_parked_partition_end_a_wait_on_any_shard() {
    let (broker, mut producer) = started(&Launch::new("uring").shards(2), PARTITIONS);
    let shards = producer.shards(TOPIC, 2);
    assert!(shards.contains(&0) && shards.contains(&1));
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    let mut moved = (PARTITIONS - 1, 0);
    for partition in 0..PARTITIONS {
        consumer.begin_wait(&broker, &[moved]);
        producer.accepted(TOPIC, partition, of(&["a"]));
        assert_eq!(told(&consumer.end_wait()), [(partition, 1)]);
        moved = (partition, 1);
    }
}

#[test]
fn a_changed_fetch_offset_is_read_from() {
    let (broker, mut producer) = started(&launch(1), PARTITIONS);
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    producer.accepted(TOPIC, 1, of(&["a", "b"]));
    assert_eq!(told(&consumer.fetch(&[(1, 2)])), [(1, 0)], "the high watermark has moved");
    consumer.park(&broker);
    assert_eq!(told(&consumer.fetch(&[(1, 0)])), [(1, 2)]);
}

#[test]
fn partitions_that_the_size_limit_has_left_out_come_next() {
    let (broker, mut producer) = started(&launch(2), PARTITIONS);
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    for partition in 0..PARTITIONS {
        producer.accepted(TOPIC, partition, of(&["a"]));
    }
    let mut moved = Vec::new();
    for partition in 0..PARTITIONS {
        let request = consumer.next_request(&moved).with_max_bytes(1);
        let mut named = told(&consumer.client.call(&request, FETCH));
        named.retain(|(_, records)| 0 < *records);
        assert_eq!(named, [(partition, 1)]);
        moved = vec![(partition, 1)];
    }
}

#[test]
fn a_moved_log_start_is_told_even_if_the_request_begins_again() {
    let (broker, mut producer) = started(&launch(1), PARTITIONS);
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    producer.accepted(TOPIC, 0, of(&["a", "b"]));
    consumer.fetch(&[(0, 2)]);
    consumer.park(&broker);
    assert_eq!(delete_records(&mut producer, TOPIC, 1), (0, 1));
    consumer.begin_wait(&broker, &[]);
    producer.accepted(TOPIC, 1, of(&["c"]));
    let response = consumer.end_wait();
    assert_eq!(told(&response), [(0, 0), (1, 1)]);
    assert_eq!(partitions(&response)[0].log_start_offset, 1);
}

#[test]
fn a_deleted_topic_is_told_again_and_again_and_its_namesake_is_read() {
    let (broker, mut producer) = started(&launch(2), PARTITIONS);
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    producer.delete(TOPIC);
    for _ in 0..2 {
        assert_eq!(errors(&consumer.fetch(&[])), [UNKNOWN_TOPIC_OR_PARTITION; 4]);
    }
    producer.create(TOPIC, PARTITIONS, &[]);
    producer.accepted(TOPIC, 2, of(&["a"]));
    assert_eq!(told(&consumer.fetch(&[])), [(0, 0), (1, 0), (2, 1), (3, 0)]);
}

#[test]
fn an_open_transaction_is_read_after_its_commit_or_with_another_isolation_level() {
    let launch = launch(2).set("transaction.state.log.num.partitions=1");
    let cluster = Cluster::new(started(&launch, PARTITIONS).0);
    let broker = &cluster.broker;
    let mut consumers = [(); 2].map(|()| Consumer::parked(broker, PARTITIONS));
    let producer = cluster.init("copier", 60_000);
    assert_eq!(cluster.produce("copier", 12, TOPIC, 1, transactional(producer, 0, &["a"])), 0);
    for consumer in &mut consumers {
        consumer.isolation_level = 1;
        assert_eq!(told(&consumer.fetch(&[])), [(1, 0)]);
        consumer.park(broker);
    }
    let [impatient, patient] = &mut consumers;
    impatient.isolation_level = 0;
    assert_eq!(told(&impatient.fetch(&[])), [(1, 1)]);
    patient.begin_wait(broker, &[(0, 0)]);
    cluster.end("copier", 5, producer, true).expect("the transaction is open");
    assert_eq!(partitions(&patient.end_wait())[0].last_stable_offset, 2);
}

#[test]
fn a_right_is_checked_again_for_another_client_and_after_a_change_of_the_acls() {
    const GUEST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
    let (broker, mut admin) = started(&acls::authorizing(launch(1)), PARTITIONS);
    acls::create(&mut admin, acls::everything(Ipv4Addr::LOCALHOST));
    let mut taken_over = Consumer::parked(&broker, PARTITIONS);
    taken_over.client = Client::open_from(GUEST, broker.port());
    assert_eq!(errors(&taken_over.fetch(&[])), [TOPIC_AUTHORIZATION_FAILED; 4]);
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    let right = (Operation::Read, ResourceType::Topic, TOPIC);
    acls::create(&mut admin, [acls::deny(Ipv4Addr::LOCALHOST, right)]);
    assert_eq!(errors(&consumer.fetch(&[])), [TOPIC_AUTHORIZATION_FAILED; 4]);
}

#[test]
fn a_wait_ends_with_its_session() {
    let (broker, mut other) = started(&launch(1), PARTITIONS);
    let mut consumer = Consumer::parked(&broker, PARTITIONS);
    consumer.begin_wait(&broker, &[(0, 0)]);
    other.call(&request(consumer.id, FINAL, &[]), FETCH);
    assert_eq!(consumer.end_wait().error_code, FETCH_SESSION_ID_NOT_FOUND);
}
