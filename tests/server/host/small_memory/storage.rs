//! Compaction, indexes and recovery with little memory, also after a run that had more.

use std::fs;
use std::os::unix::fs::FileExt;

use kafka_protocol::messages::ProduceRequest;
use uringlog::format::batch::{BatchHeader, Codec, HEADER_BYTES, encode};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::Timestamp;

use super::{MIB, problems};
use crate::support::batch::{self, consume, keyed, large, now};
use crate::support::cgroup::Cgroup;
use crate::support::client::{Client, PRODUCE, produce_request};
use crate::support::process::Launch;
use crate::support::wait;

const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact"), ("segment.ms", "60000")];

/// A batch with records from an hour ago, so that the next batch of the present rolls its segment.
fn old_batch<K: AsRef<[u8]>>(codec: Codec, keys: impl Iterator<Item = K>, value: &[u8]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(codec);
    let mut time = now();
    time.0 -= 3_600_000;
    for key in keys {
        batch.push(&NewRecord { key: Some(key.as_ref()), ..NewRecord::value(time, value) });
    }
    batch.build().as_bytes().to_vec()
}

/// The map of each of two shards holds 39,321 keys.
#[test]
fn a_segment_with_more_keys_than_the_map_holds_is_cleaned_in_several_rounds() {
    const KEYS: u32 = 130_000;
    const REPEATED: u32 = 10_000;
    let Some(cgroup) = Cgroup::limited(32) else { return };
    let launch = Launch::new("auto").shards(2).set("log.cleaner.backoff.ms=100");
    let broker = cgroup.around(launch).start();
    let mut client = broker.connect();
    client.create("topic", 1, COMPACTED);
    for first in (0..KEYS).step_by(10_000).chain([0]) {
        let keys = (first..first + REPEATED).map(u32::to_be_bytes);
        client.accepted("topic", 0, old_batch(Codec::None, keys, b"v"));
    }
    client.accepted("topic", 0, keyed(b"last", b"v"));
    wait::until("all is cleaned", || {
        broker.count("cleaner_records_dropped") == u64::from(REPEATED)
    });
    assert_eq!(broker.count("cleaner_rounds"), 4);
    let offsets = consume(&mut client, "topic", 0, 0).into_iter().map(|(offset, _)| offset);
    assert!(offsets.eq(i64::from(REPEATED)..=i64::from(KEYS + REPEATED)));
}

#[test]
fn a_stored_batch_that_is_too_large_to_decompress_is_still_served() {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let broker = Launch::new("auto").set("uringlog.memory.bytes.max=0").start();
    let mut client = broker.connect();
    client.create("topic", 1, COMPACTED);
    let huge = old_batch(Codec::Zstd, [b"key"].into_iter(), &vec![0; 100 * MIB]);
    client.accepted("topic", 0, huge.clone());
    client.accepted("topic", 0, keyed(b"last", b"v"));
    let first = broker.stop().1;
    let launch = Launch::at("auto", first.place()).set("log.cleaner.backoff.ms=100");
    let broker = cgroup.around(launch).start();
    let mut client = broker.connect();
    assert_eq!(client.list_offset("topic", 0, 1), (0, 0));
    let said = "Give the server more memory, or raise uringlog.decompressed.bytes.max";
    wait::until("the cleaner tells", || broker.output().contains(said));
    let read = client.fetch("topic", 0, 0, 1).records.expect("it has records");
    assert_eq!(read[batch::RECORDS_AT..], huge[batch::RECORDS_AT..]);
}

/// Appends one batch to each of a topic's partitions, so many times.
fn append_to_all(client: &mut Client, batch: &[u8], partitions: i32, times: i64) {
    let mut request = produce_request("topic", 0, batch.to_vec().into(), -1);
    let data = &mut request.topic_data[0].partition_data;
    *data = (0..partitions).map(|index| data[0].clone().with_index(index)).collect();
    for _ in 0..times {
        let response = client.call::<ProduceRequest>(&request, PRODUCE);
        assert!(
            response.responses[0]
                .partition_responses
                .iter()
                .all(|partition| partition.error_code == 0)
        );
    }
}

/// In 128 MiB, each of sixteen shards has 256 KiB for its indexes.
#[test]
fn segments_roll_early_when_their_indexes_exceed_the_share() {
    const BATCHES: i64 = 33_000;
    let launch = Launch::new("auto").shards(16).journal(false);
    let broker = launch.set("uringlog.memory.bytes.max=134217728").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("index.interval.bytes", "0"), ("flush.messages", "1000000")]);
    let mut request = produce_request("topic", 0, batch::of(&["value"]).into(), 1);
    let data = &mut request.topic_data[0].partition_data;
    *data = vec![data[0].clone(); 1000];
    for _ in 0..BATCHES / 1000 {
        client.call(&request, PRODUCE);
    }
    wait::until("it rolls", || broker.count("memory_rolls") == 1);
    client.accepted("topic", 0, batch::of(&["value"]));
    assert_eq!(broker.gauge("partition_segments"), 2);
    let offsets = consume(&mut client, "topic", 0, 0).into_iter().map(|(offset, _)| offset);
    assert!(offsets.eq(0..=BATCHES));
}

const PARTITIONS: i32 = 100;
/// With this budget a journal is replayed in parts of 16 MiB.
const SMALL_PARTS: &str = "uringlog.memory.bytes.max=134217728";

/// Kills a server without a budget whose journal holds 200 KB for each of so many requests, and
/// takes from its segments all that was not synced, as a power cut may.
fn killed_with_a_long_journal(requests: i64) -> Launch {
    let launch = Launch::new("auto").journal(true).set("journal.bytes=536870912");
    let broker = launch.set("uringlog.sync.interval.ms=0").start();
    let mut client = broker.connect();
    client.create("topic", PARTITIONS, &[]);
    append_to_all(&mut client, &large(1, 1900), PARTITIONS, 1);
    broker.await_written();
    append_to_all(&mut client, &large(1, 1900), PARTITIONS, requests - 1);
    let launch = broker.kill();
    for partition in 0..PARTITIONS {
        let path = launch.place().join(format!("topic-{partition}/{:020}.log", 0));
        let file = fs::File::options().write(true).open(path).expect("it is there");
        file.set_len(large(1, 1900).len().try_into().expect("it is small")).expect("it is cut");
    }
    launch
}

#[test]
fn a_journal_that_is_larger_than_the_memory_is_replayed() {
    const REQUESTS: i64 = 280;
    let Some(cgroup) = Cgroup::limited(48) else { return };
    let broker = cgroup.around(killed_with_a_long_journal(REQUESTS)).start();
    let mut client = broker.connect();
    for partition in 0..PARTITIONS {
        assert_eq!(client.end("topic", partition), REQUESTS);
    }
    let read = consume(&mut client, "topic", PARTITIONS - 1, 0);
    assert!(read.iter().map(|(offset, _)| *offset).eq(0..REQUESTS));
}

/// The damage lies in the second of the parts that the journal is replayed in.
#[test]
fn a_replay_in_parts_ends_at_a_damaged_record() {
    const REQUESTS: i64 = 130;
    let launch = killed_with_a_long_journal(REQUESTS).set(SMALL_PARTS);
    let journal = fs::File::options().write(true).open(launch.place().join("shard-0.journal"));
    journal.expect("it is there").write_all_at(&[0xff; 8192], 20 << 20).expect("it is written");
    let broker = launch.start();
    assert!(broker.output().contains("damaged from record"), "{}", broker.output());
    let mut client = broker.connect();
    let ends = Vec::from_iter((0..PARTITIONS).map(|partition| client.end("topic", partition)));
    assert!(ends.iter().all(|end| (98..=104).contains(end)), "{ends:?}");
}

/// The conflict shows in the first of the parts that the journal is replayed in.
#[test]
fn a_conflict_keeps_the_entries_of_all_parts() {
    const REQUESTS: i64 = 100;
    let launch = killed_with_a_long_journal(REQUESTS).set(SMALL_PARTS);
    let path = launch.place().join(format!("topic-7/{:020}.log", 0));
    let own = fs::read(&path).expect("it is there");
    let another = batch::of(&["another"]);
    let another = batch::patched(&another, 0, &1_i64.to_be_bytes());
    fs::write(&path, [&own[..], &another].concat()).expect("it is ours");
    let broker = launch.start();
    assert_eq!(broker.connect().end("topic", 8), REQUESTS);
    assert!(broker.output().contains("topic-7 is offline"), "{}", broker.output());
    broker.kill();
    fs::write(&path, own).expect("it is ours");
    assert_eq!(launch.start().connect().end("topic", 7), REQUESTS);
}

/// A quarter of 32 MiB, divided by sixteen shards, holds 1,024 segments for each.
#[test]
fn a_shard_takes_no_batch_that_needs_a_segment_beyond_its_share() {
    const KAFKA_STORAGE_ERROR: i16 = 56;
    let launch = Launch::new("auto").shards(16).set("uringlog.memory.bytes.max=33554432");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("segment.ms", "1"), ("flush.messages", "1000000")]);
    let first = batch::now().0 - 1_000_000;
    let at = |number: i64| batch::at(Timestamp(first + 2 * number), &["value"]);
    for number in 0..1024 {
        client.accepted("topic", 0, at(number));
    }
    assert!(problems(&broker).contains("1024 of 1024 segments"), "{}", problems(&broker));
    let mut last = 1023;
    wait::until("a new segment is refused", || {
        last += 1;
        client.produce("topic", 0, at(last)).error_code == KAFKA_STORAGE_ERROR
    });
    assert_eq!(client.accepted("topic", 0, at(last - 1)), last, "the last segment takes more");
}

#[test]
fn the_highest_zstd_level_takes_little_memory() {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let broker = cgroup.around(Launch::new("auto")).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("compression.type", "zstd"), ("compression.zstd.level", "22")]);
    client.accepted("topic", 0, batch::of(&["hello"]));
    // With these records a window and tables of their size would not fit either.
    let zeros = vec![0; 4_000_000];
    assert_eq!(client.accepted("topic", 0, batch::packed(Codec::Lz4, &[&zeros])), 1);
    let stored = client.fetch("topic", 0, 1, 1).records.expect("it has records");
    let records = zstd::decode_all(&stored[HEADER_BYTES..]).expect("it is zstd");
    assert!(records == batch::of(&[&zeros])[HEADER_BYTES..]);
}

/// A producer that streams at level 22 announces a window of 128 MiB.
#[test]
fn a_small_zstd_batch_with_the_largest_window_is_stored() {
    const WINDOW_AT: usize = HEADER_BYTES + 5;
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let broker = cgroup.around(Launch::new("auto")).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    // The frame of records below 128 KiB would state their size instead of a window.
    let plain = batch::of(&[vec![0; 256 << 10]]);
    let streamed = zstd::stream::encode_all(&plain[HEADER_BYTES..], 3).expect("in memory");
    let header = BatchHeader::decode(&plain).expect("it is a batch");
    let sent = encode(&BatchHeader { attributes: Codec::Zstd.attribute(), ..header }, &streamed);
    let sent = sent.to_vec();
    let window = |log: u8| [(log - 10) << 3];
    assert_eq!(sent[WINDOW_AT..=WINDOW_AT], window(21));
    let sent = batch::sealed(batch::patched(&sent, WINDOW_AT, &window(27)));
    assert_eq!(client.accepted("topic", 0, sent), 0);
}
