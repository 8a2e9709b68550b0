//! Many clients, and large ones, that together ask for several times the server's memory.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, MetadataRequest, ProduceRequest, TopicName};
use uringlog::format::batch::Codec;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::{MIB, problems};
use crate::support::batch::{self, large, packed, sequenced};
use crate::support::cgroup::Cgroup;
use crate::support::client::{
    Client, FETCH, Outcome, PRODUCE, encode, fetch_request, only, produce_request, text,
};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::Launch;
use crate::support::{ENGINES, rest, sampled, wait};

const MESSAGE_TOO_LARGE: i16 = 10;
const POLICY_VIOLATION: i16 = 44;

/// Each producer sends all its requests while the disk stalls, and gets them acknowledged after.
fn produce_against_a_stall(batch: Vec<u8>, producers: i32, requests: i64) {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let Some(mut disk) = FaultyDisk::mount() else { return };
    // FUSE makes the writing thread wait, so only syncs stall: the shards go on reading requests.
    let launch = disk.launch("uring", "data").shards(2).journal(false);
    let broker = cgroup.around(launch).start();
    broker.connect().create("topic", 2, &[]);
    let frames = [0, 1].map(|partition| {
        let request = produce_request("topic", partition, batch.clone().into(), -1);
        encode(&request, PRODUCE, 1)
    });
    let produce = |mut client: Client, frame: &[u8]| {
        (0..requests).for_each(|_| client.send(frame).expect("it is sent"));
        for _ in 0..requests {
            let response = client.collect::<ProduceRequest>(PRODUCE).expect("an answer");
            assert_eq!(only(response).error_code, 0);
        }
    };
    std::thread::scope(|scope| {
        let _stall = disk.fail("stall sync . 0");
        for (_, frame) in (0..producers).zip(frames.iter().cycle()) {
            scope.spawn(|| produce(broker.connect(), frame));
        }
        wait::until("the status page tells", || problems(&broker).contains("wait for memory"));
        assert!(0 < broker.gauge("memory_waiting_requests"));
        assert!(0 < broker.count("memory_wait_seconds"));
        wait::until("the log tells", || broker.output().contains("Clients wait for memory"));
    });
    let stored = broker.connect().end("topic", 0) + broker.connect().end("topic", 1);
    assert_eq!(stored, i64::from(producers) * requests);
}

#[test]
fn many_producers_of_large_batches_wait_for_a_stalled_disk() {
    produce_against_a_stall(large(1, 1_000_000), 100, 1);
}

#[test]
fn many_producers_of_small_batches_wait_for_a_stalled_disk() {
    produce_against_a_stall(batch::of(&["small"]), 60, 600);
}

/// Each consumer asks for records of its own, so no two keep the same pages in memory.
#[test]
fn consumers_that_do_not_read_leave_memory_for_the_others() {
    const CONSUMERS: i64 = 400;
    const BATCHES: i64 = 100;
    for engine in sampled(ENGINES) {
        let Some(cgroup) = Cgroup::limited(64) else { return };
        let broker = cgroup.around(Launch::new(engine).shards(2)).start();
        let mut client = broker.connect();
        let batch = large(1, 1_000_000);
        client.create("topic", 1, &[]);
        for _ in 0..BATCHES {
            client.accepted("topic", 0, batch.clone());
        }
        let stalled = Vec::from_iter((0..CONSUMERS).map(|number| {
            let mut consumer = broker.connect();
            let request = fetch_request("topic", 0, number * 7 % (BATCHES - 8), 8_100_000);
            consumer.post(&request, FETCH).expect("it is sent");
            consumer.stream().peek(&mut [0]).expect("its answer begins");
            consumer
        }));
        assert_eq!(client.accepted("topic", 0, batch.clone()), BATCHES);
        for mut consumer in stalled.into_iter().step_by(133) {
            let mut response = consumer.collect::<FetchRequest>(FETCH).expect("an answer");
            let records = response.responses.remove(0).partitions.remove(0).records;
            let read = batch::records(&records.expect("it has records"));
            // So many readers get less than they ask for.
            assert!((1..=8).contains(&read.len()), "{engine}");
            assert!(read.iter().all(|(_, value)| batch.ends_with(&[value, &[0][..]].concat())));
        }
    }
}

#[test]
fn http_bodies_are_stored_or_refused() {
    const WRITERS: usize = 24;
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let (broker, port) = rest::start(cgroup.around(Launch::new("auto")));
    broker.connect().create("topic", 1, &[]);
    let body = |lines| format!("{}\n", "x".repeat(99_999)).repeat(lines);
    let refused = rest::post(port, "/topics/topic", "text/plain", body(150));
    assert_eq!(refused.status, 413, "{}", refused.text());
    assert!(refused.text().contains("uringlog.rest.body.bytes.max"), "{}", refused.text());
    let body = body(20);
    let post = || {
        let status = rest::post(port, "/topics/topic", "text/plain", &body).status;
        assert!([200, 503].contains(&status), "{status}");
        status == 200
    };
    let stored = std::thread::scope(|scope| {
        let writers = Vec::from_iter((0..WRITERS).map(|_| scope.spawn(post)));
        writers.into_iter().map(|writer| i64::from(writer.join().expect("it ends"))).sum::<i64>()
    });
    wait::until("a body is stored when the others are done", post);
    assert!(20 * (stored + 1) <= broker.connect().end("topic", 0));
    assert!(0 < broker.count("rest_memory_refusals"));
    assert!(problems(&broker).contains("for lack of memory"));
}

#[test]
fn small_requests_that_would_take_all_memory_are_refused() {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let broker = cgroup.around(Launch::new("auto")).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    let zeros = vec![0; 100 * MIB];
    let refused = client.produce("topic", 0, packed(Codec::Zstd, &[&zeros]));
    assert_eq!(refused.error_code, MESSAGE_TOO_LARGE, "{refused:?}");
    assert_eq!(client.accepted("topic", 0, packed(Codec::Zstd, &[&zeros[..4_000_000]])), 0);

    let name = |number| Some(TopicName(text(&format!("{number}"))));
    let topics = (0..300_000).map(|number| MetadataRequestTopic::default().with_name(name(number)));
    let request = MetadataRequest::default().with_topics(Some(topics.collect()));
    assert_eq!(client.outcome(&encode(&request, 9, 1)), Outcome::Closed);
    assert_eq!(broker.connect().end("topic", 0), 1);
}

/// A quarter of 32 MiB, divided by eight shards, holds 2,048 producers for each.
#[test]
fn a_shard_refuses_new_producers_beyond_its_share_and_keeps_the_old() {
    const PRODUCERS: i64 = 2048;
    let broker = Launch::new("auto").shards(8).set("uringlog.memory.bytes.max=33554432").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("flush.messages", "1000000")]);
    let batch = |id, sequence| sequenced((id, 0), sequence, &["value".to_owned()]);
    for id in 0..PRODUCERS {
        client.accepted("topic", 0, batch(id, 0));
    }
    assert_eq!(client.produce("topic", 0, batch(PRODUCERS, 0)).error_code, POLICY_VIOLATION);
    assert_eq!(client.accepted("topic", 0, batch(0, 0)), 0, "a duplicate is still recognised");
    assert_eq!(client.accepted("topic", 0, batch(0, 1)), PRODUCERS);
    assert!(problems(&broker).contains("2048 of 2048 producer ids"), "{}", problems(&broker));
}

#[test]
fn producers_of_old_records_make_room_in_a_shard_and_the_last_ones_stay() {
    let broker = Launch::new("auto").shards(8).set("uringlog.memory.bytes.max=33554432").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("flush.messages", "1000000"), ("retention.ms", "-1")]);
    let old = |id| {
        let builder = BatchBuilder::new(Codec::None);
        let mut builder = builder.with_producer(ProducerId(id), ProducerEpoch(0), Sequence(0));
        builder.push(&NewRecord::value(Timestamp(1), b"value"));
        builder.build().as_bytes().to_vec()
    };
    for id in 0..2048 {
        client.accepted("topic", 0, old(id));
    }
    wait::until("there is room", || client.produce("topic", 0, old(2048)).error_code == 0);
    assert_eq!(client.accepted("topic", 0, old(2047)), 2047, "a duplicate is still recognised");
}

#[test]
fn consumers_of_many_partitions_poll_when_there_is_no_memory_to_wait() {
    const PARTITIONS: i32 = 500;
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let broker = cgroup.around(Launch::new("auto")).start();
    let mut client = broker.connect();
    client.create("topic", PARTITIONS, &[]);
    wait::until("all partitions are made", || broker.gauge("partitions_unopened") == 0);
    let mut request = fetch_request("topic", 0, 0, 1000).with_min_bytes(1).with_max_wait_ms(50_000);
    let wanted = &mut request.topics[0].partitions;
    *wanted = (0..PARTITIONS).map(|index| wanted[0].clone().with_partition(index)).collect();
    let mut consumers = Vec::from_iter((0..250).map(|_| broker.connect()));
    consumers.iter_mut().for_each(|consumer| consumer.post(&request, FETCH).expect("it is sent"));
    wait::until("all but two poll", || broker.count("memory_polls") == 248);
    assert!(problems(&broker).contains("Consumers get new records late"));
    client.accepted("topic", PARTITIONS - 1, batch::of(&["value"]));
    let mut has_record = |consumer: &mut Client| {
        let mut response = consumer.collect::<FetchRequest>(FETCH).expect("an answer");
        let last = response.responses.remove(0).partitions.pop().expect("it has partitions");
        last.records.is_some_and(|records| batch::records(&records) == [(0, b"value".to_vec())])
    };
    assert!(2 <= consumers.iter_mut().map(&mut has_record).filter(|has_it| *has_it).count());
    let last = consumers.last_mut().expect("there are consumers");
    last.post(&request, FETCH).expect("it is sent");
    assert!(has_record(last));
}
