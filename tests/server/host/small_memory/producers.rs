//! Dead producers make room for the living, in any partition of their shard.

use std::net::TcpStream;
use std::ops::Range;

use kafka_protocol::messages::ProduceRequest;
use uringlog::format::batch::Codec;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::ring::limits::raise_nofile;
use uringlog::units::{ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::support::client::{Client, PRODUCE, only, produce_request};
use crate::support::process::Launch;
use crate::support::{batch, wait};

/// A quarter of 32 MiB, divided by eight shards, holds so many producers for each.
const LIMIT: i64 = 2048;
const WARNING: &str = "forgot idle producers";

fn small_shards() -> Launch {
    let launch = Launch::new("auto").shards(8).set("uringlog.memory.bytes.max=33554432");
    launch.with(&["--durability", "page-cache"])
}

/// A producer's first batch, whose record is dated so many minutes ago.
fn dated(id: i64, minutes_ago: i64) -> Vec<u8> {
    let builder = BatchBuilder::new(Codec::None);
    let mut builder = builder.with_producer(ProducerId(id), ProducerEpoch(0), Sequence(0));
    builder.push(&NewRecord::value(Timestamp(batch::now().0 - minutes_ago * 60_000), b"value"));
    builder.build().as_bytes().to_vec()
}

/// Each producer writes one record that is dated an hour ago. None may be refused.
fn write_and_die(client: &mut Client, partition: i32, ids: Range<i64>) {
    for ids in Vec::from_iter(ids).chunks(500) {
        for id in ids {
            let request = produce_request("topic", partition, dated(*id, 60).into(), 1);
            client.post(&request, PRODUCE).expect("it is sent");
        }
        for id in ids {
            let response = client.collect::<ProduceRequest>(PRODUCE).expect("an answer");
            assert_eq!(only(response).error_code, 0, "producer {id}");
        }
    }
}

/// Creates the topic, and returns so many of its partitions that share a shard.
fn neighbours(client: &mut Client, count: usize) -> Vec<i32> {
    let partition_count = i32::try_from(8 * count).expect("small");
    client.create("topic", partition_count, &[]);
    let shards = client.shards("topic", 8);
    let fullest = (0..8).max_by_key(|shard| shards.iter().filter(|own| *own == shard).count());
    let partitions = (0..).zip(shards).filter(|(_, shard)| Some(*shard) == fullest);
    partitions.map(|(partition, _)| partition).take(count).collect()
}

#[test]
fn dead_producers_make_room_for_another_partition_after_a_stop_and_a_kill() {
    for is_killed in [false, true] {
        let broker = small_shards().start();
        let mut client = broker.connect();
        let [busy, quiet] = neighbours(&mut client, 2)[..] else { panic!("two partitions") };
        client.accepted("topic", quiet, dated(0, 120));
        client.accepted("topic", busy, dated(1, 0));
        write_and_die(&mut client, busy, 2..LIMIT - 1);

        let broker = if is_killed { broker.kill() } else { broker.stop().1 }.start();
        let mut client = broker.connect();
        wait::until("all are open", || broker.gauge("partitions_unopened") == 0);
        for id in LIMIT..LIMIT + 400 {
            client.accepted("topic", quiet, dated(id, 0));
        }
        wait::until("they are counted", || 256 <= broker.count("producers_forgotten"));
        assert_eq!(client.accepted("topic", busy, dated(1, 0)), 0, "a recent one is kept");
        assert_eq!(client.accepted("topic", busy, dated(1000, 60)), 999, "a later one is kept");
        assert_eq!(client.accepted("topic", busy, dated(2, 60)), LIMIT - 2, "the earliest is not");
    }
}

#[test]
fn a_stream_of_short_lived_producers_is_never_refused_and_logged_once() {
    let broker = small_shards().start();
    let mut client = broker.connect();
    let [busy, quiet] = neighbours(&mut client, 2)[..] else { panic!("two partitions") };
    client.accepted("topic", quiet, dated(0, 120));
    for round in 1..=2 {
        write_and_die(&mut client, busy, round * LIMIT..(round + 1) * LIMIT);
        // Each search forgets an eighth of the limit.
        let forgotten = if round == 1 { 256 } else { 9 * 256 };
        wait::until("they are counted", || broker.count("producers_forgotten") == forgotten);
    }
    assert_eq!(client.accepted("topic", quiet, dated(0, 120)), 0, "a last writer is kept");
    let output = broker.stop().0.output;
    assert_eq!(output.matches(WARNING).count(), 1, "{output}");
}

#[test]
fn the_last_writers_of_many_partitions_do_not_fill_a_shard() {
    let broker = small_shards().start();
    let mut client = broker.connect();
    let partitions = neighbours(&mut client, 22);
    for partition in &partitions {
        write_and_die(&mut client, *partition, 0..100);
    }
    for partition in partitions {
        assert_eq!(client.accepted("topic", partition, dated(99, 60)), 99, "the very last stays");
    }
}

/// All state may take 48 MiB. The producers take 18 MiB, and the connections 31 MiB.
#[test]
fn dead_producers_give_up_their_memory_when_all_state_together_is_at_its_limit() {
    let launch = Launch::new("auto").shards(1).set("uringlog.memory.bytes.max=134217728");
    let broker = launch.with(&["--durability", "page-cache"]).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    write_and_die(&mut client, 0, 0..37_000);
    raise_nofile();
    let connect = |_| TcpStream::connect(("127.0.0.1", broker.port())).expect("it listens");
    let connections = Vec::from_iter((0..2000).map(connect));
    wait::until("some are forgotten", || broker.output().contains(WARNING));
    drop(connections);
}
