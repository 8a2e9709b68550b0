//! One process is one broker: every connection may ask for every partition, whichever shard has it.
//! The partitions of a topic go round the shards, so one with as many has one on each.

use std::io::Read;
use std::time::Duration;

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use tempfile::TempDir;
use uringlog::config::{ServerConfig, Sources};
use uringlog::disk::faults::FaultHook;
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions};

use crate::size::sized;
use crate::support::client::{
    Client, FETCH, PRODUCE, encode, fetch_request, only, produce_request, text,
};
use crate::support::load::Random;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, batch, hosts, sampled, wait};

const TOPIC: &str = "topic";
const STAYS: &str = "uringlog.connection.follow.enable=false";
const UNKNOWN_TOPIC: i16 = 3;
const NOT_LEADER: i16 = 6;
const TIMED_OUT: i16 = 7;

/// One request with a batch for each of so many partitions.
fn produce_all(partitions: i32, batch: impl Fn(i32) -> Vec<u8>) -> ProduceRequest {
    let one = |partition| produce_request(TOPIC, partition, batch(partition).into(), -1);
    let mut request = one(0);
    let others =
        (1..partitions).flat_map(|partition| one(partition).topic_data.remove(0).partition_data);
    request.topic_data[0].partition_data.extend(others);
    request
}

/// Error and base offset of each partition, in the oldest answer that is due.
fn produced(client: &mut Client) -> Vec<(i16, i64)> {
    let response = client.collect::<ProduceRequest>(PRODUCE).expect("an answer");
    let partitions = &response.responses[0].partition_responses;
    assert!(
        partitions.iter().zip(0..).all(|(partition, index)| partition.index == index),
        "{partitions:?}"
    );
    partitions.iter().map(|partition| (partition.error_code, partition.base_offset)).collect()
}

/// So many batches for each partition.
fn fill(client: &mut Client, partitions: i32, batches: i64, bytes: usize) {
    for offset in 0..batches {
        let seed = |partition: i32| (offset * 1000 + i64::from(partition)).unsigned_abs();
        let request = produce_all(partitions, |partition| batch::large(seed(partition), bytes));
        client.post(&request, PRODUCE).expect("sent");
        assert!(produced(client).iter().all(|outcome| *outcome == (0, offset)));
    }
}

/// One request for partitions and their offsets, each with this limit.
fn fetch_all(wanted: impl IntoIterator<Item = (i32, i64)>, bytes_max: i32) -> FetchRequest {
    let one = |(partition, at)| {
        fetch_request(TOPIC, partition, at, bytes_max).topics.remove(0).partitions
    };
    let mut request = fetch_request(TOPIC, 0, 0, i32::MAX);
    request.topics[0].partitions = wanted.into_iter().flat_map(one).collect();
    request
}

fn long_poll(offsets: &[i64], bytes_min: i32) -> FetchRequest {
    let request = fetch_all((0..).zip(offsets.iter().copied()), 1 << 20);
    request.with_min_bytes(bytes_min).with_max_wait_ms(300_000)
}

fn fetched(client: &mut Client) -> Vec<PartitionData> {
    let mut response = client.collect::<FetchRequest>(FETCH).expect("an answer");
    assert_eq!(response.error_code, 0);
    response.responses.remove(0).partitions
}

fn counts(partitions: &[PartitionData]) -> Vec<usize> {
    let records =
        partitions.iter().map(|partition| partition.records.as_deref().unwrap_or_default());
    records.map(|records| batch::records(records).len()).collect()
}

/// Posts a request and waits until the broker has it.
fn park(broker: &Broker, client: &mut Client, request: &FetchRequest) {
    let before = broker.count("requests");
    client.post(request, FETCH).expect("sent");
    wait::until("the request has come", || before < broker.count("requests"));
}

#[test]
fn every_shard_shows_the_one_broker_and_connections_are_spread() {
    let broker = Launch::new("uring").shards(4).start();
    wait::until("nobody is connected", || {
        broker.count("connections_opened") == broker.count("connections_closed")
    });
    let opened = || -> Vec<u64> {
        let text = broker.get("/metrics");
        let lines =
            text.lines().filter(|line| line.starts_with("uringlog_connections_opened_total"));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect()
    };
    let before = opened();
    let mut clients: Vec<_> = (0..8).map(|_| broker.connect()).collect();
    clients[0].create(TOPIC, 4, &[]);
    for client in &mut clients {
        assert_eq!(client.leaders(TOPIC), [broker.port(); 4]);
    }
    assert_eq!(opened(), Vec::from_iter(before.iter().map(|count| count + 2)));
    for client in &mut clients {
        let brokers = client.try_metadata(None).expect("an answer").brokers;
        let shown: Vec<_> = brokers.iter().map(|broker| (broker.node_id.0, broker.port)).collect();
        assert_eq!(shown, [(1, i32::from(broker.port()))]);
    }
    assert_eq!(broker.output().matches("ready: ").count(), 1);
}

#[test]
fn the_limit_of_connections_is_the_brokers() {
    let broker = Launch::new("uring").shards(4).set("max.connections=3").start();
    let served = || {
        let mut client = broker.connect();
        client.try_metadata(None).ok().map(|_| client)
    };
    let _three: Vec<_> = (0..3).map(|_| wait::for_some("there is room", served)).collect();
    assert!(served().is_none());
}

#[test]
fn pipelined_requests_for_all_shards_are_answered_in_order_and_share_messages() {
    for (host, launch) in sampled(hosts()) {
        let broker = launch.shards(4).start();
        let mut client = broker.connect();
        client.create(TOPIC, 16, &[]);
        for number in 0..100 {
            let request =
                produce_all(16, |partition| batch::of(&[format!("{partition} {number}")]));
            client.post(&request, PRODUCE).expect("sent");
        }
        for number in 0..100 {
            assert_eq!(produced(&mut client), [(0, number); 16], "{host}");
        }
        let errands = broker.count("handovers");
        let messages = broker.count("handover_messages");
        assert_eq!(errands, 2 * 3 * 100, "{host}: to each other shard and back, once a request");
        assert!(messages < errands, "{host}: {messages}");
        for partition in 0..16 {
            let expected =
                (0..100).map(|number| (number, format!("{partition} {number}").into_bytes()));
            assert_eq!(batch::consume(&mut client, TOPIC, partition, 0), Vec::from_iter(expected));
        }
    }
}

/// Small and large slices, lent and copied, and limits that end in any shard's share.
#[test]
fn four_shards_answer_a_fetch_as_one_does() {
    for engine in sampled(ENGINES) {
        let launch = Launch::new(engine).set(STAYS).set("uringlog.splice.bytes.min=8000");
        let broker = launch.start();
        broker.connect().create(TOPIC, 9, &[]);
        fill(&mut broker.connect(), 9, 20, 1000);
        let responses = |broker: &Broker| -> Vec<_> {
            let mut client = broker.connect();
            let mut random = Random::new(16);
            let mut below = move |limit| i32::try_from(random.below(limit)).expect("small");
            let requests = (0..200).map(|_| {
                let first = below(10);
                let count = 1 + below(10);
                let bytes_max = below(25_000);
                let wanted =
                    (first..first + count).map(|partition| (partition % 10, i64::from(below(22))));
                let request = fetch_all(wanted, bytes_max).with_max_bytes(below(60_000));
                request.with_min_bytes(below(9_000)).with_max_wait_ms(below(2))
            });
            requests.map(|request| (client.call(&request, FETCH), request)).collect()
        };
        let expected = responses(&broker);
        assert_eq!(broker.count("handovers"), 0);
        let broker = broker.stop().1.shards(4).start();
        for ((found, request), (expected, _)) in responses(&broker).into_iter().zip(expected) {
            let [one, other] =
                [&found, &expected].map(|response| counts(&response.responses[0].partitions));
            assert!(found == expected, "{engine}: {one:?}, not {other:?}, for {request:?}");
        }
        assert!(0 < broker.count("slices_spliced"));
    }
}

/// Pitfall G9: a long poll ignores its least bytes, or never ends.
#[test]
fn a_long_poll_wakes_on_any_shard_and_counts_the_sum() {
    let broker = Launch::new("uring").shards(4).start();
    let mut reader = broker.connect();
    let mut writer = broker.connect();
    writer.create(TOPIC, 4, &[]);
    let mut ends = [0; 4];
    for (place, partition) in (0..4).enumerate() {
        park(&broker, &mut reader, &long_poll(&ends, 1));
        writer.accepted(TOPIC, partition, batch::large(1, 1000));
        assert_eq!(
            counts(&fetched(&mut reader)),
            [0, 1, 2, 3].map(|partition| usize::from(partition == place))
        );
        ends[place] += 1;
    }
    park(&broker, &mut reader, &long_poll(&ends, 4000));
    for partition in 0..4 {
        writer.accepted(TOPIC, partition, batch::large(2, 1000));
    }
    assert_eq!(counts(&fetched(&mut reader)), [1; 4]);
    park(&broker, &mut reader, &long_poll(&[2; 4], 1));
    writer.delete(TOPIC);
    assert!(fetched(&mut reader).iter().any(|partition| partition.error_code == UNKNOWN_TOPIC));
}

/// One of the three partitions is on the connection's shard, so both local and cross-shard reads
/// are tested.
#[test]
fn an_answer_under_way_outlives_its_topic_and_one_that_is_left_holds_nothing() {
    for engine in sampled(ENGINES) {
        let launch = Launch::new(engine).shards(3).set("log.segment.delete.delay.ms=0");
        let broker = launch.with(&["--durability", "page-cache"]).start();
        let mut client = broker.connect();
        client.create(TOPIC, 3, &[]);
        fill(&mut client, 3, 12, 900_000);
        let request = fetch_all([(0, 0), (1, 0), (2, 0)], i32::MAX);
        let expected = client.call(&request, FETCH).responses.remove(0).partitions;
        assert_eq!(counts(&expected), [12; 3]);
        let mut readers: Vec<_> = (0..6).map(|_| broker.connect()).collect();
        for reader in &mut readers {
            reader.post(&request, FETCH).expect("sent");
            reader.stream().peek(&mut [0]).expect("its answer has begun");
        }
        for leaving in readers.split_off(3) {
            leaving.stream().read_exact(&mut vec![0; 1 << 20]).expect("a part");
        }
        client.delete(TOPIC);
        for reader in &mut readers {
            assert!(fetched(reader) == expected, "{engine}");
        }
        wait::until("all files of the topic are closed", || !has_open(&broker, "/topic-"));
    }
}

/// As a descriptor, or in the table of a ring.
fn has_open(broker: &Broker, name: &str) -> bool {
    let process = std::path::PathBuf::from(format!("/proc/{}", broker.pid()));
    std::fs::read_dir(process.join("fd")).expect("it runs").flatten().any(|entry| {
        let link = std::fs::read_link(entry.path()).unwrap_or_default();
        let info = std::fs::read_to_string(process.join("fdinfo").join(entry.file_name()));
        link.to_string_lossy().contains(name) || info.is_ok_and(|info| info.contains(name))
    })
}

#[test]
fn a_connection_follows_its_partition_with_its_pipeline_and_its_session() {
    for (host, launch) in hosts() {
        let broker = launch.shards(2).start();
        let mut client = broker.connect();
        client.create(TOPIC, 2, &[]);
        for partition in 0..2 {
            let request = produce_request(TOPIC, partition, batch::of(&["a"]).into(), -1);
            (0..300).for_each(|_| client.post(&request, PRODUCE).expect("sent"));
            for offset in 0..300 {
                let response = only(client.collect::<ProduceRequest>(PRODUCE).expect("an answer"));
                assert_eq!((response.error_code, response.base_offset), (0, offset), "{host}");
            }
        }
        assert!(broker.count("handovers") <= 2 * (64 + 72), "{host}");
        let moved = broker.count("connections_moved");
        let mut session = 0;
        for epoch in 0..100 {
            let request = fetch_request(TOPIC, 0, i64::from(epoch), 1);
            let response =
                client.call(&request.with_session_id(session).with_session_epoch(epoch), FETCH);
            assert_eq!(response.error_code, 0, "{host}: at epoch {epoch}");
            assert_eq!(counts(&response.responses[0].partitions), [1]);
            session = response.session_id;
        }
        assert_eq!(broker.count("connections_moved"), moved + 1, "{host}");
    }
}

/// As a client does it: five requests under way, and after a kill all that were not answered again.
#[test]
fn an_idempotent_producer_keeps_its_order_on_all_shards_through_kills() {
    let mut broker = Launch::new("uring").shards(4).start();
    broker.connect().create(TOPIC, 8, &[]);
    let producer = broker.connect().producer_id();
    let mut acknowledged = 0;
    let request = |at: i32| produce_all(8, |_| batch::sequenced(producer, at, &[at.to_string()]));
    for shards in [2, 3, 4, 1, 4, 2] {
        let mut client = broker.connect();
        let first = acknowledged;
        for next in first..first + 25 {
            if next == acknowledged + 5 {
                assert_eq!(produced(&mut client), [(0, i64::from(acknowledged)); 8]);
                acknowledged += 1;
            }
            client.post(&request(next), PRODUCE).expect("sent");
        }
        broker = broker.kill().shards(shards).start();
    }
    for partition in 0..8 {
        let records = batch::consume(&mut broker.connect(), TOPIC, partition, 0);
        assert!((120..=125).contains(&records.len()));
        assert!(records.iter().all(|(offset, value)| offset.to_string().as_bytes() == value));
    }
}

/// A server of two shards in this process, in which each durable append syncs its own file.
fn with_faults(engine: EngineChoice, directory: &TempDir, faults: &FaultHook) -> Server {
    // A background sync would take the delay that is meant for an append.
    let set = [
        STAYS,
        "journal.enable=false",
        "uringlog.sync.interval.ms=0",
        "uringlog.disk.timeout.ms=300",
    ];
    let set = Vec::from(set.map(str::to_owned));
    let listen = Listen::resolve("127.0.0.1", 0).expect("an address");
    crate::panics::forbid();
    let server = Server::start(ServerOptions {
        config: ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid"),
        directory: directory.path().to_owned(),
        listen,
        advertise: None,
        shards: 2,
        engine,
        log_levels: None,
        faults: Some(faults.clone()),
    });
    server.expect("it starts")
}

#[test]
fn a_late_partition_makes_only_its_own_batch_time_out_on_any_shard() {
    let directory = tempfile::tempdir().expect("a directory");
    let faults = FaultHook::new();
    let server = with_faults(EngineChoice::Auto, &directory, &faults);
    let mut client = Client::open(server.addresses().next().expect("a port").port());
    client.create(TOPIC, 2, &[]);
    client.create("unsynced", 2, &[("flush.messages", "1000000")]);
    let mut request = produce_all(2, |_| batch::of(&["a"]));
    let name = produce_request("unsynced", 0, Vec::new().into(), -1).topic_data.remove(0).name;
    request.topic_data.push(request.topic_data[0].clone().with_name(name));
    faults.stall_syncs();
    // On a busy machine the other shard may miss its time to answer, so the request is repeated.
    let mut sent = 0;
    // With the longer timeout the batches rely on the shards' shared timers at first.
    for timeout_ms in [300, 1500] {
        request.timeout_ms = timeout_ms;
        wait::until("only the batches that wait for a sync time out", || {
            sent += 1;
            let topics = client.call(&request, PRODUCE).responses;
            let errors = topics
                .iter()
                .flat_map(|topic| &topic.partition_responses)
                .map(|partition| partition.error_code);
            errors.eq([TIMED_OUT, TIMED_OUT, 0, 0])
        });
    }
    faults.release_syncs();
    assert_eq!(
        [0, 1].map(|partition| client.accepted(TOPIC, partition, batch::of(&["b"]))),
        [sent; 2]
    );
    drop(client);
    server.stop().expect("in order");
}

#[test]
fn a_late_partition_delays_no_request_that_crossed_in_the_same_message() {
    let directory = tempfile::tempdir().expect("a directory");
    let faults = FaultHook::new();
    let server = with_faults(EngineChoice::Auto, &directory, &faults);
    let mut client = Client::open(server.addresses().next().expect("a port").port());
    client.create(TOPIC, 2, &[]);
    client.create("unsynced", 2, &[("flush.messages", "1000000")]);
    let late = produce_all(2, |_| batch::of(&["a"])).with_timeout_ms(i32::MAX);
    let mut prompt = late.clone();
    prompt.topic_data[0].name = text("unsynced").into();

    faults.stall_syncs();
    let frames = [&prompt, &late].map(|request| encode(request, PRODUCE, 0));
    client.send(&frames.concat()).expect("sent");
    assert_eq!(produced(&mut client), [(0, 0); 2]);
    faults.release_syncs();
    assert_eq!(produced(&mut client), [(0, 0); 2]);
    drop(client);
    server.stop().expect("in order");
}

#[test]
fn a_shard_that_hangs_costs_its_own_partitions_only_and_comes_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let faults = FaultHook::new();
    // The syncs of this engine block the thread.
    let server = with_faults(EngineChoice::PlainFile, &directory, &faults);
    let connect = || Client::open(server.addresses().next().expect("a port").port());
    let mut client = connect();
    client.create(TOPIC, 2, &[]);
    // The first connection is the first shard's.
    let (own, other) = if client.shards(TOPIC, 2)[0] == 0 { (0, 1) } else { (1, 0) };

    faults.delay_syncs(1, wait::ENDLESS);
    let hangs = produce_request(TOPIC, other, batch::of(&["hangs"]).into(), -1);
    assert_eq!(only(client.call(&hangs.with_timeout_ms(2000), PRODUCE)).error_code, TIMED_OUT);
    wait::until("the sync has begun", || 0 < faults.syncs_waiting());
    faults.delay_syncs(0, Duration::ZERO);
    // It is not yet known to be away, so the controller gets stuck on it.
    let mut admin = connect();
    let creation = std::thread::spawn(move || admin.try_create("early", 1, &[]));
    assert_eq!(client.list_offset(TOPIC, other, -1).0, NOT_LEADER);
    assert_eq!(client.producer_id(), (0, 0));
    assert_eq!(client.try_create("late", 1, &[]), TIMED_OUT);
    for client in [&mut client, &mut connect(), &mut connect()] {
        assert_eq!(client.produce(TOPIC, other, batch::of(&["refused"])).error_code, TIMED_OUT);
        assert_eq!(client.list_offset(TOPIC, other, -1).0, NOT_LEADER);
        client.post(&fetch_all([(other, 0), (own, 0)], 1000), FETCH).expect("sent");
        assert_eq!(
            Vec::from_iter(fetched(client).iter().map(|partition| partition.error_code)),
            [NOT_LEADER, 0]
        );
    }
    let [first, second] = [0, 1].map(|at| batch::sequenced((0, 0), at, &[at.to_string()]));
    assert_eq!(client.produce(TOPIC, other, first.clone()).error_code, TIMED_OUT);
    client.accepted(TOPIC, own, batch::of(&["goes on"]));
    faults.end_delays();
    wait::until("it is back", || client.list_offset(TOPIC, other, -1) == (0, 1));
    assert_eq!(client.accepted(TOPIC, other, batch::of(&["again"])), 1);
    // The second was on its way when the first was refused. Other producers may begin anywhere.
    assert_eq!(client.accepted(TOPIC, other, batch::sequenced((1, 0), 7, &["resumes".into()])), 2);
    assert_eq!(client.produce(TOPIC, other, second.clone()).error_code, TIMED_OUT);
    assert_eq!([first, second].map(|batch| client.accepted(TOPIC, other, batch)), [3, 4]);
    assert!([0, TIMED_OUT].contains(&creation.join().expect("it is answered")));
    client.create("late", 1, &[]);
    server.stop().expect("in order");
}

#[test]
fn thousands_of_batches_cross_in_one_message_and_arrive_in_order() {
    let broker = Launch::new("uring").shards(2).start();
    let mut client = broker.connect();
    client.create(TOPIC, 2, &[]);
    let mut request = produce_all(2, |_| batch::of(&["a"]));
    let batches = &mut request.topic_data[0].partition_data;
    *batches = batches.iter().cycle().take(10_000).cloned().collect();
    (0..2).for_each(|_| client.post(&request, PRODUCE).expect("sent"));
    let responses = (0..2).map(|_| client.collect::<ProduceRequest>(PRODUCE).expect("an answer"));
    let partitions =
        responses.flat_map(|mut response| response.responses.remove(0).partition_responses);
    assert!(
        partitions.map(|partition| partition.base_offset).eq((0..20_000).map(|number| number / 2))
    );
    assert_eq!(broker.count("handovers"), 2 * 2);
}

#[test]
fn one_connection_asks_for_thousands_of_partitions_of_sixteen_shards() {
    let count: u16 = sized(2_000, 10_000);
    // Making them takes five syncs each, which are not what is tried here.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let directory = directory.expect("a directory");
    let launch = Launch::at("uring", directory.path()).shards(16).journal(false);
    let broker = launch.with(&["--durability", "page-cache"]).start();
    let mut client = broker.connect();
    client.create(TOPIC, count.into(), &[]);
    client
        .post(&produce_all(count.into(), |partition| batch::of(&[partition.to_string()])), PRODUCE)
        .expect("sent");
    assert_eq!(produced(&mut client), vec![(0, 0); count.into()]);
    client
        .post(&fetch_all((0..i32::from(count)).map(|partition| (partition, 0)), 1 << 20), FETCH)
        .expect("sent");
    let partitions = fetched(&mut client);
    assert_eq!(partitions.len(), usize::from(count));
    for (number, partition) in partitions.iter().enumerate() {
        let records = batch::records(partition.records.as_deref().unwrap_or_default());
        assert_eq!(records, [(0, number.to_string().into_bytes())]);
    }
}

#[test]
fn what_the_limit_cuts_off_does_not_count_as_sent() {
    let broker = Launch::new("uring").shards(4).start();
    let mut client = broker.connect();
    client.create(TOPIC, 32, &[]);
    fill(&mut client, 32, 1, 2_000);
    let request =
        fetch_all((0..32).map(|partition| (partition, 0)), 1 << 20).with_max_bytes(11_000);
    client.post(&request, FETCH).expect("sent");
    let partitions = fetched(&mut client);
    assert_eq!(counts(&partitions).iter().sum::<usize>(), 5);
    let bytes: usize = partitions
        .iter()
        .flat_map(|partition| &partition.records)
        .map(|records| records.len())
        .sum();
    assert_eq!(usize::try_from(broker.count("bytes_out")), Ok(bytes));
    assert!(broker.count("slices_copied") <= 5 + 3, "one too many for each other shard");
}

/// With 320 descriptors a shard lends ten files.
#[test]
fn readers_go_on_when_no_more_files_can_be_lent() {
    let launch = Launch::new("plain-file").wrapped(["prlimit", "--nofile=320"]).shards(2);
    // Few connections leave the shards enough descriptors to keep all files open.
    let launch = launch.set("max.connections=10");
    let broker = launch.with(&["--durability", "page-cache"]).start();
    let mut client = broker.connect_on(1, Client::open);
    client.create(TOPIC, 36, &[]);
    let shards = (0..).zip(client.shards(TOPIC, 2));
    let others: Vec<i32> =
        shards.filter(|(_, shard)| *shard == 0).map(|(partition, _)| partition).collect();
    let large = batch::large(1, 900_000);
    for partition in others.repeat(3) {
        client.accepted(TOPIC, partition, large.clone());
    }
    client
        .post(&fetch_all(others.iter().map(|partition| (*partition, 0)), i32::MAX), FETCH)
        .expect("sent");
    // Ten are lent, and 16 MiB are enough for copies of six.
    assert_eq!(counts(&fetched(&mut client)), [[3; 16].as_slice(), &[0; 2]].concat());
}

/// systemd's `SystemCallFilter=~@resources` kills; with `SystemCallErrorNumber` it refuses.
#[test]
fn a_start_that_may_not_pin_goes_on_with_one_warning() {
    let filter = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/without_io_uring.py");
    for how in ["PINNING=kills", "PINNING=fails"] {
        let broker =
            Launch::new("uring").shards(2).wrapped(["env", how, "python3", filter]).start();
        // Enough for a crowd of workers, which would lower its priority.
        broker.connect().create(TOPIC, 64, &[]);
        let output = broker.stop().0.output;
        assert_eq!(output.matches("not pinned").count(), 1, "{output}");
        assert!(output.contains("2 shards on any core"), "{output}");
    }
}
