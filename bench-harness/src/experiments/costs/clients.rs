//! The clients that the parts share: a producer at full speed, a paced client that waits beside
//! other work, and HTTP.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use uringlog::client::{Acks, Connection, ConnectionOptions, decode_produced, encode_produce};
use uringlog::ring::affinity::allowed_cores;

use crate::cell::Context;
use crate::engines::batches;
use crate::engines::server::{Server, block_on, free_port};
use crate::engines::sink::Sink;
use crate::experiments::load::drive::drive;
use crate::experiments::load::{Kind, Pace, Plan, Reach, Tally};
use crate::failure::{Doing, ExperimentError};
use crate::measure::f64_of;
use crate::parameters::Scale;

/// The topic of the load.
pub const TOPIC: &str = "load";
/// The topic of the paced client.
const PACED: &str = "paced";
/// The setting of the port that has the metrics.
pub const METRICS: &str = "uringlog.http";

/// Batches of one record for [`TOPIC`], each in a request of its own.
#[derive(Clone, Copy)]
pub struct Load<'a> {
    /// They get the batches in turn.
    pub partitions: &'a [i32],
    pub record_bytes: usize,
    pub in_flight: usize,
    pub batches: u64,
}

/// The times that a [`Load`] took, in nanoseconds.
pub struct Took {
    pub server_cpu: f64,
    pub wall: f64,
    pub latencies: Histogram<u64>,
}

impl Load<'_> {
    pub fn batch(&self) -> Bytes {
        batches::uniform(&[&batches::bytes(self.record_bytes, 1)], uringlog::now()).freeze()
    }

    /// Sends the next request as soon as one is answered.
    pub async fn produce(
        &self,
        context: &Context,
        server: &Server,
        connection: &Connection,
    ) -> Result<Took, ExperimentError> {
        let batch = self.batch();
        let mut waiting = VecDeque::new();
        let mut latencies = Histogram::new(3).expect("3 digits are fine");
        let cpu = server.cpu();
        let began = Instant::now();
        for (left, partition) in (0..self.batches).rev().zip(self.partitions.iter().cycle()) {
            context.check()?;
            let to = (TOPIC, *partition);
            let how = (Acks::All, 30_000);
            let request = encode_produce(connection, to, batch.clone(), how)?;
            let version = request.header.version;
            let sent = Instant::now();
            waiting.push_back((connection.send(request).await?, sent));
            while (left == 0 || self.in_flight <= waiting.len())
                && let Some((answering, sent)) = waiting.pop_front()
            {
                decode_produced(connection, version, answering.body().await?)?;
                latencies += u64::try_from(sent.elapsed().as_nanos()).expect("under 500 years");
            }
        }
        Ok(Took { server_cpu: ns(server.cpu() - cpu), wall: ns(began.elapsed()), latencies })
    }
}

pub fn ns(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e9
}

pub fn quantile(latencies: &Histogram<u64>, at: f64) -> f64 {
    f64_of(latencies.value_at_quantile(at))
}

pub async fn connect(server: &Server) -> Result<Connection, ExperimentError> {
    Ok(Connection::open(&server.address, &ConnectionOptions::default()).await?)
}

/// Keeps this thread, and what it starts, off the core of the first shard.
pub fn leave_first_core() -> Result<(), ExperimentError> {
    let mut cores = sched_getaffinity(None).doing("ask for this thread's cores")?;
    if let [first, _, ..] = allowed_cores()[..] {
        cores.unset(first);
    }
    sched_setaffinity(None, &cores).doing("move the client off the shard's core")
}

/// The latencies of a client that produces or fetches one record of 100 bytes at a steady rate,
/// from just before the work to just after it; and what the work returns.
pub fn paced_beside<T>(
    context: &Context,
    server: &Server,
    kind: Kind,
    work: impl FnOnce() -> Result<T, ExperimentError>,
) -> Result<(Histogram<u64>, T), ExperimentError> {
    // A fetch from an empty partition would wait.
    let first = batches::uniform(&[&[0; 100]], uringlog::now());
    block_on(async {
        let topic = match server.data.join(format!("{PACED}-0")).exists() {
            true => Sink::attach(server, PACED, 1).await?,
            false => Sink::wire(server, PACED, 1, &[]).await?,
        };
        topic.append(0, first).await
    })?;
    let plan = paced(context, server, kind);
    thread::scope(|scope| {
        let (begin, begun) = mpsc::channel();
        let (working, worked) = mpsc::channel::<()>();
        let client = scope.spawn(move || {
            let mut due = None;
            let mut watch = |_: Duration, tally: &mut Tally| {
                let _ = begin.send(());
                // The requests that were due during the work are the ones that may wait longest.
                let is_over = worked.try_recv() == Err(TryRecvError::Disconnected)
                    && *due.get_or_insert(tally.scheduled_count()) <= tally.responses();
                if is_over { Err(ExperimentError::Interrupted) } else { context.check() }
            };
            block_on(drive(plan, &mut watch)).map(|observed| observed.tally)
        });
        let outcome = begun.recv().map(|()| work());
        drop(working);
        let tally = client.join().expect("a load doesn't panic")?;
        context.check()?;
        let outcome = outcome.expect("a load that has begun is watched")?;
        match tally.first_error() {
            Some(error) => Err(ExperimentError::Wrong(format!("a request failed: {error}"))),
            None => Ok((tally.latencies.total(), outcome)),
        }
    })
}

fn paced(context: &Context, server: &Server, kind: Kind) -> Plan {
    // A debug build on a busy machine would not keep up with the full rate.
    let rate: i32 = if context.scale == Scale::Quick { 100 } else { 1000 };
    Plan {
        pace: Pace::Rate(rate.into()),
        // A connection's fetches are served one after another, so on one they would queue.
        connections: if kind == Kind::Fetch { rate / 10 } else { 1 },
        reach: Reach::OnePartition,
        record_bytes: 100,
        fetch_bytes: 1024,
        counted: Duration::from_secs(86_400),
        ..Plan::new(kind, &server.address, PACED)
    }
}

/// Repeats a step for `beside_ms`; returns the mean seconds of one.
pub fn repeat(
    context: &Context,
    mut step: impl FnMut() -> Result<(), ExperimentError>,
) -> Result<f64, ExperimentError> {
    let length = Duration::from_millis(context.parameters.number("beside_ms"));
    let began = Instant::now();
    let mut steps = 0;
    while steps == 0 || began.elapsed() < length {
        context.check()?;
        step()?;
        steps += 1;
    }
    Ok(began.elapsed().as_secs_f64() / f64_of(steps))
}

/// The work of a case that has none.
pub fn idle(context: &Context) -> Result<f64, ExperimentError> {
    repeat(context, || {
        thread::sleep(Duration::from_millis(50));
        Ok(())
    })
}

pub fn free_address() -> Result<String, ExperimentError> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

/// The sum of the series whose names, after `uringlog_`, begin so.
pub fn metric(address: &str, name: &str) -> Result<u64, ExperimentError> {
    let page = Http::open(address)?.ask("GET /metrics", &[])?;
    let name = format!("uringlog_{name}");
    let series = page.lines().filter(|line| line.starts_with(&name));
    let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    values
        .reduce(|sum, value| sum + value)
        .ok_or_else(|| ExperimentError::Wrong(format!("no metric {name}")))
}

/// A connection that is kept between requests.
pub struct Http(BufReader<TcpStream>);

impl Http {
    pub fn open(address: &str) -> Result<Http, ExperimentError> {
        let stream = TcpStream::connect(address).doing("connect to the HTTP port")?;
        let limit = Some(Duration::from_secs(60));
        stream.set_nodelay(true).and(stream.set_read_timeout(limit)).doing("set up a socket")?;
        Ok(Http(BufReader::new(stream)))
    }

    /// Sends NDJSON to `METHOD /PATH`; returns the response's body if its status is 200.
    pub fn ask(&mut self, route: &str, body: &[u8]) -> Result<String, ExperimentError> {
        match self.exchange(route, body).doing("ask over HTTP")? {
            (status, response) if status.starts_with("HTTP/1.1 200") => Ok(response),
            (status, response) => {
                Err(ExperimentError::Wrong(format!("{route}: {status}: {response}")))
            }
        }
    }

    fn exchange(&mut self, route: &str, body: &[u8]) -> io::Result<(String, String)> {
        let head = format!(
            "{route} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/x-ndjson\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        [head.as_bytes(), body].iter().try_for_each(|part| self.0.get_mut().write_all(part))?;
        let lines =
            (&mut self.0).lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let lines = lines.collect::<io::Result<Vec<String>>>()?;
        let length =
            lines.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut response = String::new();
        (&mut self.0).take(length.unwrap_or(0)).read_to_string(&mut response)?;
        Ok((lines.into_iter().next().unwrap_or_default(), response))
    }
}
