//! How often the shards of a broker in this process allocate while they serve Produce requests.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::time::Instant;

use uringlog::config::{AuthorizerConfig, ServerConfig, Sources};
use uringlog::format::batch::Codec;
use uringlog::format::journal_count::KAFKA_GUARD_NAME;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::Durability;
use uringlog::server::Server;
use uringlog::server::{EngineChoice, Listen, ServerOptions};
use uringlog::shard::now;

use crate::certificate::Certificate;
use crate::counting;
use crate::refusal::{lacks_io_uring, runnable};

/// The cheapest round counts, because the timers of a shard only ever add allocations.
const ROUNDS: usize = 41;
/// Requests in one round.
const REQUESTS: u64 = 50;
/// The allocations of all requests of a round together: the index grows, and timers fire.
const BESIDES_MAX: u64 = REQUESTS / 10;
/// Bytes of the largest of them: nothing that grows with the log or with how long the server runs.
/// On a slow machine the monitor takes a sample meanwhile, and copies histograms of 20 KiB.
const LARGEST_BYTES_MAX: u64 = 20 << 10;
/// On a busy machine a timer of the shard fires during every request of 240 batches.
/// One allocation for each batch of only one shard would add 90.
const LONG_REQUEST_EXTRA_MAX: u64 = 18;
/// TLS adds two allocations to a request: rustls makes one for each record.
const TLS_ALLOCATIONS_MAX: u64 = 2;
/// The timers of a shard allocate about 30 times a second, with or without requests.
const TIMER_ALLOCATIONS_PER_SECOND_MAX: f64 = 50.0;

/// A client's connection, with or without TLS.
trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// The configuration of a server, and the number of its clients.
#[derive(Clone, Copy, Debug)]
struct Deployment {
    engine: EngineChoice,
    shards: usize,
    has_tls: bool,
    connections: u64,
}

fn start(
    engine: EngineChoice,
    durability: Durability,
    shards: usize,
    mut set: Vec<String>,
    directory: &std::path::Path,
) -> Server {
    // What runs by the clock is no cost of a request.
    set.extend(
        ["uringlog.sync.interval.ms=0", "log.initial.task.delay.ms=3600000"].map(Into::into),
    );
    let sources = Sources { durability: Some(durability), set, ..Sources::default() };
    let options = ServerOptions {
        config: ServerConfig::load(&sources).expect("the defaults are valid"),
        directory: directory.to_owned(),
        listen: Listen::resolve("127.0.0.1", 0).expect("an address"),
        advertise: None,
        shards,
        engine,
        log_levels: None,
        faults: None,
    };
    Server::start(options).expect("it starts")
}

/// A frame by hand: size, API key, version, correlation id, no client id, body.
fn frame(api_key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut inner = [api_key.to_be_bytes(), version.to_be_bytes()].concat();
    inner.extend_from_slice(&7_i32.to_be_bytes());
    inner.extend_from_slice(&(-1_i16).to_be_bytes());
    inner.extend_from_slice(body);
    let mut bytes = i32::try_from(inner.len()).expect("small").to_be_bytes().to_vec();
    bytes.extend_from_slice(&inner);
    bytes
}

/// CreateTopics 2: one topic "t" of so many partitions.
fn create(partitions: u8) -> Vec<u8> {
    let topic = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, partitions, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    let rest = [0, 0, 0x75, 0x30, 0];
    frame(19, 2, &[&topic[..], &rest].concat())
}

/// Produce 8 to some partitions of "t", acks 1: one small batch for each.
fn produce(partitions: Range<u8>, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(&NewRecord::value(now(), &vec![1; value_bytes]));
    let batch = builder.build();
    let mut body = vec![0xff, 0xff, 0, 1, 0, 0, 0x75, 0x30];
    let count = partitions.end - partitions.start;
    body.extend_from_slice(&[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, count]);
    let size = i32::try_from(batch.as_bytes().len()).expect("small");
    for partition in partitions {
        body.extend_from_slice(&[0, 0, 0, partition]);
        body.extend_from_slice(&size.to_be_bytes());
        body.extend_from_slice(batch.as_bytes());
    }
    frame(0, 8, &body)
}

/// Reads one response into memory that is there already; its length.
fn receive(stream: &mut impl Stream, buffer: &mut [u8]) -> usize {
    let mut size = [0; 4];
    stream.read_exact(&mut size).expect("the server answers");
    let size = usize::try_from(i32::from_be_bytes(size)).expect("an answer has a size");
    stream.read_exact(&mut buffer[..size]).expect("the server answers");
    size
}

/// Where the error code stands in the response to [`produce`].
const ERROR_AT: usize = 4 + 4 + 2 + 1 + 4 + 4;

fn exchange(stream: &mut impl Stream, request: &[u8], buffer: &mut [u8]) {
    stream.write_all(request).expect("the server reads");
    receive(stream, buffer);
    assert_eq!(buffer[ERROR_AT..ERROR_AT + 2], [0, 0], "the batch is accepted");
}

/// The allocations during a round, without the timers' share. That share is 0 for a round of the
/// usual milliseconds, but on an overloaded machine every round takes a second.
fn without_timers(round: impl FnOnce()) -> u64 {
    let (before, began) = (counting::allocations(), Instant::now());
    round();
    let count = counting::allocations() - before;
    let of_timers = began.elapsed().as_secs_f64() * TIMER_ALLOCATIONS_PER_SECOND_MAX;
    count.saturating_sub(of_timers as u64)
}

fn per_request(engine: EngineChoice, settings: Vec<String>) -> (u64, u64) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let server = start(engine, Durability::PageCache, 1, settings, directory.path());
    let address = server.addresses().next().expect("one shard");
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream.set_nodelay(true).expect("a TCP socket");
    let mut buffer = [0; 1 << 10];
    stream.write_all(&create(1)).expect("the server reads");
    receive(&mut stream, &mut buffer);
    let request = produce(0..1, 1_000);
    let mut round = |_| {
        without_timers(|| {
            for _ in 0..REQUESTS {
                exchange(&mut stream, &request, &mut buffer);
            }
        })
    };
    let _warm_up: [u64; ROUNDS] = std::array::from_fn(&mut round);
    counting::take_largest();
    let during = (0..ROUNDS).map(round).min().expect("there were rounds");
    let largest = counting::take_largest();
    drop(stream);
    server.stop().expect("a clean stop");
    (during.saturating_sub(BESIDES_MAX).div_ceil(REQUESTS), largest)
}

/// The allocations of the cheapest request of 60 batches and of 240. The others also pay for new
/// chunks of the cache, for write-outs and for timers.
fn of_many_batches(durability: Durability, shards: usize) -> [u64; 2] {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let set = vec!["journal.enable=true".to_owned(), "journal.bytes=16777216".to_owned()];
    let server = start(EngineChoice::Uring, durability, shards, set, directory.path());
    let mut stream =
        TcpStream::connect(server.addresses().next().expect("one")).expect("it listens");
    let mut buffer = [0; 16 << 10];
    stream.write_all(&create(240)).expect("the server reads");
    receive(&mut stream, &mut buffer);
    let counts = [60, 240].map(|batches| {
        let request = produce(0..batches, 10);
        let counts = (0..2 * ROUNDS).map(|_| {
            let before = counting::allocations();
            exchange(&mut stream, &request, &mut buffer);
            counting::allocations() - before
        });
        counts.min().expect("there were requests")
    });
    drop(stream);
    server.stop().expect("a clean stop");
    counts
}

#[test]
fn the_allocations_of_a_request_do_not_grow_with_its_batches() {
    if lacks_io_uring() {
        return;
    }
    let _alone = counting::alone();
    for (durability, shards) in
        [(Durability::Device, 1), (Durability::Device, 2), (Durability::PageCache, 1)]
    {
        let [few, many] = counting::on_shards(|| of_many_batches(durability, shards));
        let counts = format!("{durability:?}, {shards} shards: {few} and {many}");
        assert!(few < 30, "{counts}");
        assert!(many <= few + LONG_REQUEST_EXTRA_MAX, "{counts}");
    }
}

/// Starts a server with a journal, and connects its clients.
fn deploy(deployment: Deployment, directory: &std::path::Path) -> (Server, Vec<Box<dyn Stream>>) {
    let set = ["journal.enable=true", "journal.bytes=16777216", "uringlog.plain.writes=direct"];
    let mut set: Vec<String> = set.map(String::from).into();
    let keys = tempfile::tempdir().expect("a temporary directory");
    let tls_address = free_address();
    let certificate = deployment.has_tls.then(|| Certificate::new(keys.path(), tls_address.port()));
    if let Some(certificate) = &certificate {
        set.extend_from_slice(&certificate.settings);
    }
    let server = start(deployment.engine, Durability::Device, deployment.shards, set, directory);

    let plain_address = server.addresses().next().expect("a listener");
    let address = if deployment.has_tls { tls_address } else { plain_address };
    let connect = |_| -> Box<dyn Stream> {
        let stream = TcpStream::connect(address).expect("it listens");
        stream.set_nodelay(true).expect("a TCP socket");
        match &certificate {
            Some(certificate) => Box::new(certificate.encrypt(stream)),
            None => Box::new(stream),
        }
    };
    let streams = (0..deployment.connections).map(connect).collect();
    (server, streams)
}

fn free_address() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.local_addr().expect("it is bound")
}

/// Looks for a round with few allocations, in which each connection writes to two partitions in
/// turn. With two shards, half of the requests are for the other shard, and no connection moves.
fn check_small_requests(deployment: Deployment) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (server, mut streams) = deploy(deployment, directory.path());
    let mut buffer = [0; 1 << 10];
    streams[0].write_all(&create(2)).expect("the server reads");
    receive(&mut streams[0], &mut buffer);

    let requests = [produce(0..1, 100), produce(1..2, 100)];
    let round = |_| {
        let before = counting::allocations();
        for request in &requests {
            for stream in &mut streams {
                stream.write_all(request).expect("the server reads");
            }
            for stream in &mut streams {
                exchange(stream, &[], &mut buffer);
            }
        }
        counting::allocations() - before
    };

    // Without the write cache, a batch keeps its frame until it is written.
    let has_cache = directory.path().join(KAFKA_GUARD_NAME).exists();
    let of_frame = if has_cache { 0 } else { 2 };
    let of_tls = if deployment.has_tls { TLS_ALLOCATIONS_MAX } else { 0 };
    let request_count = 2 * deployment.connections;
    let count_max = (of_frame + of_tls) * request_count + request_count / 4;
    // A busy machine divides a round into many turns, and a message between shards may allocate.
    let mut counts = (0..10 * ROUNDS).map(round);
    let count = counting::on_shards(|| counts.find(|count| *count <= count_max));
    let count =
        count.unwrap_or_else(|| panic!("{deployment:?}: more than {count_max} allocations"));
    println!("{deployment:?}: {count} allocations for {request_count} requests");
    drop(streams);
    server.stop().expect("a clean stop");
}

#[test]
fn small_durable_requests_of_many_connections_cost_no_allocations_of_their_own() {
    let _alone = counting::alone();
    for engine in runnable([EngineChoice::Uring, EngineChoice::PlainFile]) {
        for shards in [1, 2] {
            for connections in [100, 1] {
                check_small_requests(Deployment { engine, shards, has_tls: false, connections });
            }
        }
    }
}

#[test]
fn tls_adds_few_allocations_to_a_small_request() {
    let _alone = counting::alone();
    for engine in runnable([EngineChoice::Uring, EngineChoice::PlainFile]) {
        for shards in [1, 2] {
            check_small_requests(Deployment { engine, shards, has_tls: true, connections: 100 });
        }
    }
}

#[test]
fn an_authorizer_costs_no_allocation() {
    if lacks_io_uring() {
        return;
    }
    let _alone = counting::alone();
    let settings = vec![
        format!("authorizer.class.name={}", AuthorizerConfig::CLASS),
        "allow.everyone.if.no.acl.found=true".to_owned(),
    ];
    let count = |case| counting::on_shards(|| per_request(EngineChoice::Uring, case).0);
    let [without, with] = [Vec::new(), settings].map(count);
    assert!(with <= without, "{with} allocations per request, {without} without an authorizer");
}

#[test]
fn a_produce_request_in_steady_state_costs_no_allocation() {
    let _alone = counting::alone();
    for engine in runnable([EngineChoice::Uring, EngineChoice::PlainFile]) {
        let (count, largest) = counting::on_shards(|| per_request(engine, Vec::new()));
        println!("{engine:?}: {count} allocations per request, of {largest} bytes at most");
        assert_eq!(count, 0, "{engine:?}: allocations per request");
        assert!(0 < largest && largest <= LARGEST_BYTES_MAX, "{engine:?}: {largest} bytes at once");
    }
}
