//! Consumers that replay old records, and lookups by time.

use std::collections::BTreeMap;
use std::ops::Range;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    FetchRequest, GroupId, ListOffsetsRequest, OffsetCommitRequest, TopicName,
};
use uringlog::format::batch::{BatchHeader, check_crc};
use uringlog::units::usize_of;

use super::directory::{Aged, TOPIC};
use super::server::{self, Limits, Step};
use crate::api::groups::coordinated;
use crate::support::batch;
use crate::support::client::{Client, FETCH, text};
use crate::support::process::Launch;

pub const GROUP: &str = "replay";

const CONSUMERS: u64 = 6;

/// The defaults of a consumer's `max.partition.fetch.bytes` and `fetch.max.bytes`.
const PARTITION_FETCH_BYTES: i32 = 1 << 20;
const FETCH_BYTES: i32 = 50 << 20;

/// The bytes that a consumer reads of each of its partitions.
const REPLAY_BYTES: u64 = 3 << 19;

const OFFSET_COMMIT: i16 = 9;
const LIST_OFFSETS: i16 = 7;
const MAX_TIMESTAMP: i64 = -3;

/// The bytes that a lookup by time may read besides its batches: pages of both indexes, and the
/// neighbouring batches, whose checksums are verified along with them.
const LOOKUP_BYTES_MAX: u64 = 512 << 10;

/// The bytes that may be read to confirm a segment's largest timestamp, besides its last batches.
pub const CONFIRMATION_BYTES_MAX: u64 = 64 << 10;

/// The offsets that a consumer has yet to read, by partition.
type Unread = BTreeMap<i32, Range<u64>>;

/// Six consumers read a part of every partition, and commit their offsets for one group.
pub fn replay_beside_a_producer(aged: &Aged, launch: &Launch, limits: Limits) {
    let broker = server::start(aged, launch);
    let mut producer = broker.connect();
    coordinated(&mut producer);

    let step = Step::begin("a replay", &broker).filling(server::READ_BUFFERS_BYTES, limits);
    let served_bytes: u64 = std::thread::scope(|scope| {
        let consumers = Vec::from_iter((0..CONSUMERS).map(|consumer| {
            let client = broker.connect();
            scope.spawn(move || replay(aged, client, assignment(aged, consumer)))
        }));
        for partition in aged.partitions().cycle() {
            producer.accepted(TOPIC, partition, batch::of(&["beside the replay"]));
            if consumers.iter().all(|consumer| consumer.is_finished()) {
                break;
            }
        }
        consumers.into_iter().map(|consumer| consumer.join().expect("the consumer ends")).sum()
    });
    println!("  the consumers have got {} KiB", served_bytes >> 10);
    step.end(aged, &broker, bytes_to_serve(served_bytes));
    server::await_idle(&broker);

    server::stop_during(broker, FETCH, |number| {
        fetch_request(&assignment(aged, CONSUMERS + number))
    });
}

/// Looks up another time in each partition, and then the largest timestamps.
pub fn look_up_times(aged: &Aged, launch: &Launch) {
    let broker = server::start(aged, launch);
    let mut client = broker.connect();

    let step = Step::begin("lookups by time", &broker);
    const ROUNDS: u64 = 3;
    for round in 0..ROUNDS {
        let mut response = client.call(&lookup_request(aged, round), LIST_OFFSETS);
        let found = response.topics.remove(0).partitions;
        assert_eq!(found.len(), aged.partitions().len());
        for partition in found {
            let expected = sought_offset(aged, round, partition.partition_index);
            assert_eq!((partition.error_code, partition.offset), (0, expected.cast_signed()));
        }
    }
    for partition in aged.partitions() {
        let (error, offset) = client.list_offset(TOPIC, partition, MAX_TIMESTAMP);
        assert_eq!(error, 0);
        assert!(aged.history.log_end().cast_signed() <= offset, "a new record is the newest");
    }
    let batches_bytes = 2 * aged.shape.batch_bytes;
    let lookup_bytes = ROUNDS * aged.partition_count() * (LOOKUP_BYTES_MAX + batches_bytes);
    let confirmation_bytes = aged.segment_count() * (CONFIRMATION_BYTES_MAX + batches_bytes);
    step.end(aged, &broker, lookup_bytes + confirmation_bytes);
    server::await_idle(&broker);
    server::stop(broker);

    // After a start, the lookups have to confirm the timestamps of the segments again.
    let broker = server::start(aged, launch);
    server::stop_during(broker, LIST_OFFSETS, |round| lookup_request(aged, ROUNDS + round));
}

/// The bytes that a server may read to serve `served_bytes`. It reads them once for their
/// checksums, and may copy them once more. Half as much again is for indexes and read-ahead.
pub fn bytes_to_serve(served_bytes: u64) -> u64 {
    served_bytes * 5 / 2
}

/// Commits offsets of the group that lie all over the sealed segments.
pub fn commit_old_offsets(aged: &Aged, client: &mut Client) {
    coordinated(client);
    for consumer in 0..CONSUMERS {
        commit(client, &commit_request(&assignment(aged, consumer)));
    }
}

/// Gives a consumer every sixth partition. If there are too few, the consumers share them.
fn assignment(aged: &Aged, consumer: u64) -> Unread {
    let batches = REPLAY_BYTES / aged.shape.batch_bytes;
    let first_partition = usize_of(consumer % CONSUMERS % aged.partition_count());
    let partitions = aged.partitions().skip(first_partition).step_by(usize_of(CONSUMERS));

    let mut unread = Unread::new();
    for (partition, number) in partitions.zip(consumer * aged.partition_count()..) {
        let mut start = aged.scattered_offset(number, aged.sealed_end() - batches);
        // Some reads go on from one segment into the next.
        if number % 4 == 0 {
            let segment_base = start - start % aged.history.segment_batches;
            start = segment_base.saturating_sub(batches / 2) + number % (batches / 4);
        }
        unread.insert(partition, start..start + batches);
    }
    unread
}

/// Reads and checks the records, and commits their ends. Returns the bytes that were served.
fn replay(aged: &Aged, mut client: Client, mut unread: Unread) -> u64 {
    let ends = commit_request(&unread);
    let mut served_bytes = 0;
    while !unread.is_empty() {
        let mut response = client.call(&fetch_request(&unread), FETCH);
        assert_eq!(response.error_code, 0);
        let served_before = served_bytes;
        for partition in response.responses.remove(0).partitions {
            assert_eq!(partition.error_code, 0, "partition {}", partition.partition_index);
            let records = partition.records.unwrap_or_default();
            let offsets = unread.get_mut(&partition.partition_index).expect("it was asked for");
            check_batches(aged, &records, offsets);
            served_bytes += records.len() as u64;
        }
        assert!(served_before < served_bytes, "a response has no records");
        unread.retain(|_, offsets| !offsets.is_empty());
    }

    commit(&mut client, &ends);
    served_bytes
}

fn commit(client: &mut Client, request: &OffsetCommitRequest) {
    let committed = client.call(request, OFFSET_COMMIT).topics.remove(0).partitions;
    assert!(committed.iter().all(|partition| partition.error_code == 0), "{committed:?}");
}

/// Checks that the whole batches in `bytes` are the first of `offsets`, and takes them off.
fn check_batches(aged: &Aged, mut bytes: &[u8], offsets: &mut Range<u64>) {
    while let Ok(header) = BatchHeader::decode(bytes)
        && let Some((batch, rest)) = bytes.split_at_checked(usize_of(header.size.0))
        && let Some(offset) = offsets.next()
    {
        assert_eq!(header.base_offset, offset.cast_signed());
        assert_eq!(header.max_timestamp, aged.history.timestamp(offset));
        check_crc(&header, batch).expect("the batch is intact");
        bytes = rest;
    }
}

fn fetch_request(unread: &Unread) -> FetchRequest {
    let partitions = unread.iter().map(|(partition, offsets)| {
        FetchPartition::default()
            .with_partition(*partition)
            .with_fetch_offset(offsets.start.cast_signed())
            .with_partition_max_bytes(PARTITION_FETCH_BYTES)
    });
    let topic = FetchTopic::default()
        .with_topic(TopicName(text(TOPIC)))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_max_wait_ms(30_000)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES)
        .with_topics(vec![topic])
}

fn commit_request(unread: &Unread) -> OffsetCommitRequest {
    let partitions = unread.iter().map(|(partition, offsets)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(offsets.end.cast_signed())
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(partitions.collect());
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

fn sought_offset(aged: &Aged, round: u64, partition: i32) -> u64 {
    let number = 1 + round * aged.partition_count() + u64::from(partition.unsigned_abs());
    aged.scattered_offset(number, aged.sealed_end())
}

fn lookup_request(aged: &Aged, round: u64) -> ListOffsetsRequest {
    let partitions = aged.partitions().map(|partition| {
        let timestamp = aged.history.timestamp(sought_offset(aged, round, partition));
        ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp.0)
    });
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(partitions.collect());
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic])
}
