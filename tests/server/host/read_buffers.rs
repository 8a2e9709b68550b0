//! The two ways of old records to a client, and the limits of the read buffers.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use kafka_protocol::messages::FetchRequest;
use rustix::fs::{Advice, fadvise};
use uringlog::units::u64_of;

use super::cache_budget::cached;
use super::cold_reads::{
    LARGE_VALUE_BYTES, cold, fetch_range, is_on_tmpfs, large_batches, loaded_bytes, log_path,
};
use crate::damage::losses::{folder, reported, segment};
use crate::support::client::{Client, FETCH, fetch_request};
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, batch, wait};

const MIB: u64 = 1 << 20;

/// A server that takes its device for a fast one, whatever this machine's is.
fn direct(engine: &str) -> Launch {
    Launch::new(engine).set("uringlog.reads=direct")
}

/// A server with the least memory, and so with few read buffers.
fn small(engine: &str) -> Launch {
    with_least_memory(direct(engine))
}

fn with_least_memory(launch: Launch) -> Launch {
    launch.set(&format!("uringlog.memory.bytes.max={}", 128 * MIB))
}

fn evict(log: &File) {
    log.sync_all().expect("it is ours");
    fadvise(log, 0, None, Advice::DontNeed).expect("advice");
}

/// Changes a byte of one of the `large_batches` on the device.
fn damage(launch: &Launch, offset: u64) {
    let at = offset * u64_of(batch::large(0, LARGE_VALUE_BYTES).len()) + 400_000;
    let log = segment(launch, 0);
    log.write_all_at(b"damage", at).expect("it is ours");
    evict(&log);
}

/// The bytes that were sent from read buffers, and by splice, once they are `total` together.
fn ways(broker: &Broker, total: u64) -> [u64; 2] {
    wait::until("all bytes are counted", || broker.count("bytes_out") == total);
    [broker.count("buffer_bytes_out"), broker.count("spliced_bytes_out")]
}

/// A fetch of the first records of each partition, with the default limits of a consumer.
fn of_all_partitions(count: i32) -> FetchRequest {
    let mut request = fetch_request("topic", 0, 0, 1 << 20).with_max_bytes(50 << 20);
    let first = request.topics[0].partitions.remove(0);
    request.topics[0].partitions =
        (0..count).map(|partition| first.clone().with_partition(partition)).collect();
    request
}

/// Asks for more than a socket holds, and returns once the response has begun.
fn stall(broker: &Broker, offset: i64) -> Client {
    let mut client = broker.connect();
    rustix::net::sockopt::set_socket_recv_buffer_size(client.stream(), 64 << 10).expect("a socket");
    let request = fetch_request("topic", 0, offset, 12 << 20).with_max_bytes(12 << 20);
    client.post(&request, FETCH).expect("it is sent");
    client.stream().peek(&mut [0]).expect("the response begins");
    client
}

/// The offsets of the rest of a response, whose checksums are verified.
fn resume(client: &mut Client) -> std::io::Result<Vec<i64>> {
    let response = client.collect::<FetchRequest>(FETCH)?;
    let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
    Ok(batch::records(&records).iter().map(|record| record.0).collect())
}

#[test]
fn a_first_pass_bypasses_the_page_cache_and_later_ones_are_spliced_from_there() {
    if is_on_tmpfs() {
        return;
    }
    for engine in ENGINES {
        let launch = direct(engine);
        let broker = cold(&launch, large_batches());
        let logs = [log_path(&launch)];
        let stored = fs::metadata(&logs[0]).expect("it is there").len();
        let pass =
            || assert_eq!(fetch_range(&mut broker.connect(), 0..100), Vec::from_iter(0..100));
        // The server has read its metadata log from the device if the kernel had reclaimed that.
        let of_start = broker.count("buffer_bytes_out");
        pass();
        assert_eq!(ways(&broker, stored), [of_start + stored, 0], "{engine}");
        assert!(cached(&logs) < MIB, "{engine}");
        wait::until("the buffers show", || 0 < broker.gauge("read_buffer_bytes"));
        wait::until("the buffers are given back", || broker.gauge("read_buffer_bytes") == 0);

        pass();
        let mut sent = 2 * stored;
        assert!(stored / 2 < ways(&broker, sent)[1], "{engine}");
        // The kernel may reclaim a clean page at any time; a wrong server fails every time.
        wait::until("a pass is spliced without a load", || {
            let spliced = ways(&broker, sent)[1];
            let loaded = loaded_bytes(&broker);
            pass();
            sent += stored;
            ways(&broker, sent)[1] == spliced + stored && loaded_bytes(&broker) == loaded
        });
    }
}

#[test]
fn the_setting_and_the_page_cache_mode_splice_the_first_pass_too() {
    for engine in ENGINES {
        let by_setting = Launch::new(engine).set("uringlog.reads=splice");
        let by_mode = direct(engine).with(&["--durability", "page-cache"]);
        for launch in [with_least_memory(by_setting), by_mode] {
            let broker = cold(&launch, large_batches().take(20));
            let stored = fs::metadata(log_path(&launch)).expect("it is there").len();
            assert_eq!(fetch_range(&mut broker.connect(), 0..20), Vec::from_iter(0..20));
            // The server copies the rest of a response whose pages the kernel has just reclaimed.
            let [from_buffers, spliced] = ways(&broker, stored);
            assert!(from_buffers == 0 && stored / 2 < spliced, "{engine}: {spliced} of {stored}");
            assert_eq!(broker.count("direct_read_bytes"), 0, "{engine}");
        }
    }
}

#[test]
fn what_the_server_has_written_itself_is_checked_at_any_rate_and_with_few_descriptors() {
    if is_on_tmpfs() {
        return;
    }
    for launch in [
        direct("uring").wrapped(["prlimit", "--nofile=128"]),
        direct("plain-file"),
        Launch::new("auto").with(&["--durability", "page-cache"]),
    ] {
        let launch = small_write_cache(launch).set("uringlog.scrub.bytes.per.second=0");
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        large_batches().for_each(|batch| _ = client.accepted("topic", 0, batch));
        broker.await_written();
        let lost = [3, 50, 70];
        lost.into_iter().for_each(|offset| damage(&launch, offset));

        let intact = (0..100).filter(|offset: &i64| !lost.contains(&offset.cast_unsigned()));
        assert_eq!(fetch_range(&mut client, 0..100), Vec::from_iter(intact));
        assert_eq!(reported(&folder(&launch)).len(), lost.len());
    }
}

fn small_write_cache(launch: Launch) -> Launch {
    launch.set(&format!("uringlog.write.cache.bytes.max={}", 4 * MIB))
}

#[test]
fn stalled_clients_give_up_their_buffers_and_still_get_only_sound_records() {
    if is_on_tmpfs() {
        return;
    }
    for engine in ENGINES {
        let launch = direct(engine);
        let broker = cold(&launch, large_batches());
        let mut of_sound = stall(&broker, 0);
        let mut of_damaged = stall(&broker, 50);
        wait::until("the buffers show", || 0 < broker.gauge("read_buffer_bytes"));
        wait::until("the buffers are given back", || broker.gauge("read_buffer_bytes") == 0);
        damage(&launch, 64);

        let offsets = resume(&mut of_sound).expect("the file has the rest");
        assert!(20 <= offsets.len() && offsets.iter().copied().eq(0..=offsets[offsets.len() - 1]));
        assert!(resume(&mut of_damaged).is_err(), "{engine}: the connection is closed");
        let intact = Vec::from_iter((60..64).chain(65..100));
        assert_eq!(fetch_range(&mut broker.connect(), 60..100), intact, "{engine}");
    }
}

#[test]
fn a_reader_goes_on_beside_more_stalled_clients_than_the_buffers_can_serve() {
    for engine in ENGINES {
        let broker = cold(&small(engine), large_batches());
        let mut stalled = Vec::from_iter((0..40).map(|client| stall(&broker, 2 * client)));
        assert_eq!(fetch_range(&mut broker.connect(), 0..100), Vec::from_iter(0..100));
        assert!(broker.gauge("read_buffer_bytes") <= 16 * MIB, "{engine}");
        for (first, client) in (0..).step_by(2).zip(&mut stalled) {
            assert_eq!(resume(client).expect("the response ends")[0], first, "{engine}");
        }
    }
}

#[test]
fn readers_that_crowd_the_buffers_have_each_byte_loaded_once() {
    let launch = small("auto");
    let broker = cold(&launch, std::iter::repeat_n(batch::large(0, 20_000), 1_600));
    let mut clients = Vec::from_iter((0..4).map(|number| (broker.connect(), 400 * number)));
    std::thread::scope(|scope| {
        for (client, first) in &mut clients {
            scope.spawn(move || fetch_range(client, *first..*first + 350));
        }
    });
    let loaded = loaded_bytes(&broker);
    let sent = broker.count("bytes_out");
    assert!(loaded <= sent + sent / 4, "{loaded} for {sent}");
}

#[test]
fn a_partly_cached_file_has_each_byte_loaded_once() {
    if is_on_tmpfs() {
        return;
    }
    for engine in ENGINES {
        let launch = direct(engine);
        let broker = cold(&launch, large_batches().take(40));
        let log = File::open(log_path(&launch)).expect("it is there");
        fadvise(&log, 0, None, Advice::Random).expect("advice");
        for at in (0..18 * MIB).step_by(2 << 20) {
            log.read_exact_at(&mut vec![0; 1 << 20], at).expect("it is so long");
        }

        let records = broker.connect().fetch("topic", 0, 0, 8 << 20).records.expect("records");
        assert_eq!(batch::records(&records).len(), 16, "{engine}");
        let loaded = loaded_bytes(&broker);
        assert!(loaded <= 9 * MIB, "{engine}: {loaded}");
    }
}

#[test]
fn checked_records_are_not_loaded_again_for_a_longer_fetch() {
    // The kernel may reclaim a clean page at any time; a wrong server loads it every time.
    wait::until("the longer fetch loads nothing", || {
        let launch = with_least_memory(Launch::new("auto").set("uringlog.reads=splice"));
        let broker = cold(&launch, std::iter::repeat_n(batch::large(0, 20_000), 600));
        let mut client = broker.connect();
        let mut fetch = |offset, bytes_max| {
            let records = client.fetch("topic", 0, offset, bytes_max).records.expect("records");
            batch::records(&records).len()
        };
        assert_eq!([fetch(0, 300_000), fetch(14, 300_000)], [14, 14]);
        // Another reader passes more loads than the shard keeps, so the cursor loses its first one.
        fetch_range(&mut broker.connect(), 200..600);

        let loaded = broker.count("buffered_read_bytes");
        assert!(28 <= fetch(0, 3 << 20));
        broker.count("buffered_read_bytes") == loaded
    });
}

#[test]
fn a_shard_loads_no_more_than_it_can_lend_or_copy_to_another() {
    const PARTITIONS: i32 = 60;
    let launch = with_least_memory(Launch::new("auto").set("uringlog.reads=splice")).shards(2);
    let broker = launch.wrapped(["prlimit", "--nofile=256"]).start();
    let mut client = broker.connect();
    client.create("topic", PARTITIONS, &[]);
    for partition in 0..PARTITIONS {
        client.accepted("topic", partition, batch::large(0, LARGE_VALUE_BYTES));
    }
    let launch = broker.stop().1;

    // The kernel may reclaim a clean page at any time; a wrong server loads too much every time.
    wait::until("little more is loaded than is sent", || {
        let broker = launch.start();
        broker.connect().call(&of_all_partitions(PARTITIONS), FETCH);
        let is_little = broker.count("buffered_read_bytes") <= broker.count("bytes_out") + 2 * MIB;
        broker.stop();
        is_little
    });
}

#[test]
fn a_batch_that_is_larger_than_all_buffers_is_served() {
    const VALUE_BYTES: usize = 20 << 20;
    for engine in ENGINES {
        let launch = Launch::new(engine).set("message.max.bytes=30000000");
        let batches = (0..2).map(|seed| batch::large(seed, VALUE_BYTES));
        cold(&launch, batches).stop();
        let launch = small(engine).in_directory(launch.place());
        let broker = launch.start();
        assert_eq!(fetch_range(&mut broker.connect(), 0..2), [0, 1], "{engine}");
        assert!(broker.gauge("read_buffer_bytes") < u64_of(VALUE_BYTES));
    }
}

#[test]
fn each_partition_gets_its_turn_without_a_session_and_without_a_wait_for_min_bytes() {
    const PARTITIONS: i32 = 24;
    if is_on_tmpfs() {
        return;
    }
    let launch = small("auto");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", PARTITIONS, &[]);
    for partition in (0..PARTITIONS).cycle().take(8 * 24) {
        client.accepted("topic", partition, batch::large(0, 200_000));
    }
    let broker = broker.stop().1.start();
    let mut request = of_all_partitions(PARTITIONS);
    request.min_bytes = 20 << 20;
    request.max_wait_ms = i32::try_from(wait::ENDLESS.as_millis()).expect("an hour");
    for partition in 0..PARTITIONS {
        let path = launch.place().join(format!("topic-{partition}/00000000000000000000.log"));
        evict(&File::open(path).expect("it is there"));
    }

    let mut client = broker.connect();
    let mut served = BTreeSet::new();
    let mut responses = 0;
    while served.len() < 24 {
        let partitions = client.call(&request, FETCH).responses.remove(0).partitions;
        let with_records = partitions
            .into_iter()
            .filter(|partition| partition.records.as_ref().is_some_and(|bytes| !bytes.is_empty()));
        served.extend(with_records.map(|partition| partition.partition_index));
        responses += 1;
        assert!(responses <= 24, "only {served:?} were served");
    }
    assert!(1 < responses, "one response cannot hold buffers for all");
}
