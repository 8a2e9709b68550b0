//! Start-up as clients see it, by partitions and data, with default settings and on the same port.
//!
//! Nothing is copied, so that 20 GB need 20 GB. The server is killed right after the last
//! acknowledgement of a load at full speed: whatever it does in the background has had no rest.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use uringlog::client::{Acks, Client, ClientOptions, Target, timestamp};
use uringlog::{RecordBatch, now};

use super::scene::TOPIC;
use crate::cell::Context;
use crate::engines::batches;
use crate::engines::server::{Server, block_on, free_port};
use crate::engines::sink::Sink;
use crate::experiments::page_cache;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, usize_of};
use crate::record::{Latency, Recorder, Table, unit};

/// The name of the server's folder within the cell's.
const SERVER: &str = "startup";
const IN_FLIGHT: usize = 16;
const AGAIN_AFTER: Duration = Duration::from_millis(2);
/// The longest wait for an acknowledgement after the server has said that it is ready.
const ACK_WAIT_MAX: Duration = Duration::from_secs(120);
/// Before each further kill, the first load's bytes divided by this are appended.
const FURTHER_SHARE: u64 = 20;

/// One kind of timed start.
#[derive(Clone, Copy)]
struct Start {
    name: &'static str,
    /// Whether the previous server is killed rather than stopped.
    is_killed: bool,
    /// Whether the page cache is dropped first.
    is_cold: bool,
}

/// The warm starts come first, while the page cache still holds the data.
const STARTS: [Start; 4] = [
    Start { name: "killed-warm", is_killed: true, is_cold: false },
    Start { name: "stopped-warm", is_killed: false, is_cold: false },
    Start { name: "killed-cold", is_killed: true, is_cold: true },
    Start { name: "stopped-cold", is_killed: false, is_cold: true },
];

/// The figures of a start, in seconds.
const TIMES: [&str; 4] = ["first_ack", "all_ready", "longest_connect", "longest_answer"];

/// Measures every combination of `startup_partitions` and `startup_bytes`.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let partition_counts = context.parameters.numbers("startup_partitions");
    let byte_counts = context.parameters.numbers("startup_bytes");
    for partitions in &partition_counts {
        for bytes in &byte_counts {
            recorder.vary("startup_partitions", *partitions);
            recorder.vary("startup_bytes", *bytes);
            let partitions = u32::try_from(*partitions).expect("at most 10,000");
            let bytes = *bytes;
            match context.parameters.choice("part") {
                "syncs" => super::syncs::run(context, partitions, bytes, recorder)?,
                _ => starts(context, partitions, bytes, recorder)?,
            }
        }
    }
    recorder.vary("startup_partitions", partition_counts);
    recorder.vary("startup_bytes", byte_counts);
    Ok(())
}

fn starts(
    context: &Context,
    partitions: u32,
    bytes: u64,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let mut server = fresh(context, partitions, &[])?;
    let mut acknowledged = 0;
    let mut more = bytes;
    let title = format!("seconds of a start: {bytes} bytes, partitions: {partitions}");
    let mut table = Table::new(&title, &[&["case"][..], &TIMES].concat());
    let repeats = context.parameters.number("startup_repeats");
    // The report's main tables have only the warm starts.
    let kinds = STARTS.into_iter().filter(|start| !start.is_cold || context.is_round_of_appendix);
    let starts = kinds.flat_map(|start| (0..repeats).map(move |repeat| (repeat, start)));
    for (repeat, Start { name: case, is_killed, is_cold }) in starts {
        if 1 < repeats {
            recorder.vary("repeat", repeat);
        }
        let address = server.address.clone();
        let data = server.data.clone();
        if is_killed {
            let latency = load(context, &server, partitions, more, 0, &|_| {})?;
            acknowledged += latency.total().len();
            more = bytes / FURTHER_SHARE;
            server.kill()?;
        } else {
            server.stop()?;
        }
        if is_cold {
            drop_cache(context, &data)?;
        }
        recorder.vary("case", case);
        let (restarted, times) = timed_start(context, &address, partitions - 1)?;
        server = restarted;
        let seconds = times.map(|time| time.as_secs_f64());
        for (name, took) in TIMES.into_iter().zip(seconds) {
            recorder.figure(name, took, unit::SECONDS);
        }
        let cells = seconds.map(|time| format!("{time:.3}"));
        table.row([case.to_owned()].into_iter().chain(cells).collect());
        acknowledged += 1;
        let lost = acknowledged.saturating_sub(stored(&server, partitions)?);
        recorder.expect("startup_records_lost", lost, 0, "what was acknowledged is there");
    }
    recorder.forget("case");
    recorder.forget("repeat");
    recorder.table(table);
    server.discard()
}

pub(super) fn fresh(
    context: &Context,
    partitions: u32,
    settings: &[(&str, &str)],
) -> Result<Server, ExperimentError> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let server = Server::start_on(context, SERVER, &address, settings)?;
    block_on(Sink::wire(&server, TOPIC, partitions, &[]))?;
    Ok(server)
}

fn batch(value_bytes: u64) -> RecordBatch {
    batches::uniform(&[&batches::bytes(usize_of(value_bytes), 1)], now())
}

/// Produces one-record batches to all partitions in turn, at `rate` bytes a second or, if that is
/// 0, as fast as they are acknowledged. Calls `sent` with the bytes so far, ten times a second.
pub(super) fn load(
    context: &Context,
    server: &Server,
    partitions: u32,
    bytes: u64,
    rate: u64,
    sent: &dyn Fn(u64),
) -> Result<Latency, ExperimentError> {
    let length = context.parameters.number("cost_batch_bytes");
    let left = Rc::new(Cell::new(bytes.div_ceil(length)));
    let latency = Rc::new(RefCell::new(Latency::new()));
    block_on(async {
        let client = Rc::new(server.client().await?);
        // Learns the leaders once for all producers.
        client.list_offsets(TOPIC, 0, timestamp::LATEST).await?;
        let mut producers = tokio::task::JoinSet::<Result<(), ExperimentError>>::new();
        let began = Instant::now();
        let all = left.get();
        let due = move |left: u64| {
            let sent = f64_of((all - left) * length);
            (rate != 0).then(|| began + Duration::from_secs_f64(sent / f64_of(rate)))
        };
        for _ in 0..IN_FLIGHT {
            let client = client.clone();
            let left = left.clone();
            let latency = latency.clone();
            let batch = batch(length.saturating_sub(batches::length(1, 0))).freeze();
            producers.spawn_local(async move {
                while let Some(number) = left.get().checked_sub(1) {
                    left.set(number);
                    let partition = i32::try_from(number % u64::from(partitions)).expect("a rest");
                    let sent = start_at(due(number)).await;
                    client
                        .try_produce(
                            Target { topic: TOPIC, partition, acks: Acks::All },
                            batch.clone(),
                        )
                        .await?;
                    latency.borrow_mut().record(sent.elapsed());
                }
                Ok(())
            });
        }
        loop {
            sent((all - left.get()) * length);
            match tokio::time::timeout(Duration::from_millis(100), producers.join_next()).await {
                Ok(Some(ended)) => ended.expect("none panics")?,
                Ok(None) => return Ok(latency.replace(Latency::new())),
                Err(_) => context.check()?,
            }
        }
    })
}

/// Waits until a request is due, and returns the start of its latency. A wait for earlier responses
/// counts towards the latency, but the timer's delay does not.
async fn start_at(due: Option<Instant>) -> Instant {
    match due {
        Some(due) if due <= Instant::now() => return due,
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => {}
    }
    Instant::now()
}

pub(super) fn stored(server: &Server, partitions: u32) -> Result<u64, ExperimentError> {
    block_on(async { Sink::attach(server, TOPIC, partitions).await?.appended().await })
}

pub(super) fn drop_cache(context: &Context, path: &Path) -> Result<(), ExperimentError> {
    if context.parameters.flag("drop_caches") {
        let switch = Path::new("/proc/sys/vm/drop_caches");
        rustix::fs::sync();
        return fs::write(switch, "3").doing_to("write", switch);
    }
    page_cache::drop_folder(path)
}

/// Starts the server, and returns it with the durations that [`TIMES`] names. A producer and a
/// bystander, which only asks for ApiVersions, try to connect from before the process exists.
pub(super) fn timed_start(
    context: &Context,
    address: &str,
    partition: u32,
) -> Result<(Server, [Duration; TIMES.len()]), ExperimentError> {
    let began = Instant::now();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let producer = scope.spawn(|| block_on(first_ack(address, partition, &is_over)));
        let bystander = scope.spawn(|| longest_waits(address, &is_over));
        let server = Server::start_on(context, SERVER, address, &[]);
        let ready = began.elapsed();
        while server.is_ok() && !producer.is_finished() && began.elapsed() < ready + ACK_WAIT_MAX {
            std::thread::sleep(AGAIN_AFTER);
        }
        is_over.store(true, Ordering::Relaxed);
        let server = server?;
        let first_ack = producer.join().expect("it doesn't panic")? - began;
        let (connect, response) = bystander.join().expect("it doesn't panic");
        Ok((server, [first_ack, ready, connect, response]))
    })
}

async fn first_ack(
    address: &str,
    partition: u32,
    is_over: &AtomicBool,
) -> Result<Instant, ExperimentError> {
    let partition = i32::try_from(partition).expect("partitions are few");
    while !is_over.load(Ordering::Relaxed) {
        // The client would pause for longer after a refusal.
        if TcpStream::connect(address).is_ok()
            && let Ok(client) = Client::connect(address, ClientOptions::default()).await
        {
            let target = Target { topic: TOPIC, partition, acks: Acks::All };
            if client.try_produce(target, batch(100).freeze()).await.is_ok() {
                return Ok(Instant::now());
            }
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    Err(ExperimentError::Wrong("the server acknowledges nothing after its start".to_owned()))
}

/// Returns the longest wait for a connection or its refusal, and for a response to ApiVersions.
fn longest_waits(address: &str, is_over: &AtomicBool) -> (Duration, Duration) {
    let mut connect = Duration::ZERO;
    let mut response = Duration::ZERO;
    let mut stream = None;
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        if stream.is_some() {
            stream.take_if(|stream| ask_versions(stream).is_err());
            response = response.max(began.elapsed());
        } else {
            stream = TcpStream::connect(address).ok();
            connect = connect.max(began.elapsed());
        }
        std::thread::sleep(AGAIN_AFTER);
    }
    (connect, response)
}

fn ask_versions(stream: &mut TcpStream) -> io::Result<u64> {
    // Length, API 18, version 0, correlation id 0, no client id.
    stream.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\0\xff\xff")?;
    stream.set_read_timeout(Some(ACK_WAIT_MAX))?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    io::copy(&mut stream.take(u32::from_be_bytes(length).into()), &mut io::sink())
}
