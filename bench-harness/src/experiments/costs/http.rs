//! NDJSON through the port of `--rest`: against librdkafka, and beside a Kafka producer.

use std::thread;
use std::time::{Duration, Instant};

use super::clients::{
    Http, TOPIC, free_address, idle, leave_first_core, ns, paced_beside, quantile, repeat,
};
use super::{LONGEST_WAIT, P99, Part, Rows, THROUGHPUT, in_turn, settle, warm, with_server};
use crate::cell::{Context, Mode};
use crate::engines::librdkafka::Librdkafka;
use crate::engines::server::{Server, block_on};
use crate::engines::sink::Sink;
use crate::experiments::load::Kind;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::record::unit;

pub const AGAINST_KAFKA: Part = Part {
    name: "http",
    title: "Records over HTTP",
    method: "Five connections post NDJSON in bodies of 1 MB to one partition, and librdkafka's \
             performance example sends the same records in batches of that size. CPU is the \
             server's. The example's time includes its start, and with small records it may be \
             the limit itself.",
    modes: &[Mode::Device],
    columns: &[THROUGHPUT, ("cpu_per_gb", unit::CPU_SECONDS_PER_GB, "CPU s/GB", 1.0)],
    run: against_kafka,
};

pub const BESIDE: Part = Part {
    name: "beside-http",
    title: "A Kafka producer beside HTTP",
    method: "A Kafka client produces 1,000 records a second (100 in a quick run) while another \
             client posts 1 MB of NDJSON ten times a second. A wait counts from when the request \
             was due.",
    modes: &[Mode::Device],
    columns: &[P99, LONGEST_WAIT],
    run: beside,
};

const CONNECTIONS: u64 = 5;
const BODY_BYTES: usize = 1_000_000;

fn against_kafka(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let librdkafka = Librdkafka::find(context)?;
    let bodies = context.parameters.number("case_mb") / CONNECTIONS;
    for size in [1000, 200] {
        let line = log_line(size);
        let lines = BODY_BYTES / (size + 1);
        let body = body(size);
        let records = CONNECTIONS * bodies * u64_of(lines);
        let options = format!(
            "-s {size} -m {line} -X batch.num.messages={lines} -X batch.size={BODY_BYTES} \
             -X linger.ms=5 -X queue.buffering.max.kbytes=200000"
        );
        for client in in_turn(context, &["HTTP", "librdkafka"]) {
            with_rest(context, |server, rest| {
                let bytes = records * u64_of(size);
                leave_first_core()?;
                warm::touch_and_free(bytes);
                let before = server.cpu();
                let took = if client == "HTTP" {
                    post_at_once(context, rest, &body, bodies)?
                } else {
                    let running = librdkafka.produce(&server.address, TOPIC, records, &options)?;
                    running.finish(context)?.time
                };
                let bytes = f64_of(bytes);
                let cpu = ns(server.cpu() - before);
                let case = format!("{size} B records, {client}");
                rows.add(&case, &[bytes / took.as_secs_f64(), cpu / bytes]);
                rows.expect("records_stored", records_of(server)?, records);
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Posts the body so many times on each connection.
fn post_at_once(
    context: &Context,
    rest: &str,
    body: &str,
    times: u64,
) -> Result<Duration, ExperimentError> {
    let began = Instant::now();
    let each = || {
        let mut http = Http::open(rest)?;
        (0..times).try_for_each(|_| context.check().and_then(|()| post(&mut http, body)))
    };
    thread::scope(|scope| {
        let threads = Vec::from_iter((0..CONNECTIONS).map(|_| scope.spawn(each)));
        threads.into_iter().try_for_each(|thread| thread.join().expect("a client doesn't panic"))
    })?;
    Ok(began.elapsed())
}

fn beside(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let body = body(999);
    for (case, is_posting) in in_turn(context, &[("nothing", false), ("10 MB/s over HTTP", true)]) {
        with_rest(context, |server, rest| {
            settle(context)?;
            let mut http = Http::open(rest)?;
            let mut posts = 0_u32;
            let (waits, _) = paced_beside(context, server, Kind::Produce, || {
                if !is_posting {
                    return idle(context);
                }
                let began = Instant::now();
                repeat(context, || {
                    post(&mut http, &body)?;
                    posts += 1;
                    let due = posts * Duration::from_millis(100);
                    thread::sleep(due.saturating_sub(began.elapsed()));
                    Ok(())
                })
            })?;
            rows.add(case, &[quantile(&waits, 0.99), quantile(&waits, 1.0)]);
            rows.expect("records_stored", records_of(server)?, u64::from(posts) * 1000);
            Ok(())
        })?;
    }
    Ok(())
}

/// A server with the topic, and the address of its REST port.
fn with_rest(
    context: &Context,
    work: impl FnOnce(&Server, &str) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let rest = free_address()?;
    with_server(context, &[("uringlog.rest", rest.as_str())], |server| {
        block_on(Sink::wire(server, TOPIC, 1, &[]))?;
        work(server, &rest)
    })
}

fn post(http: &mut Http, body: &str) -> Result<(), ExperimentError> {
    http.ask(&format!("POST /topics/{TOPIC}"), body.as_bytes()).map(drop)
}

fn records_of(server: &Server) -> Result<u64, ExperimentError> {
    block_on(async { Sink::attach(server, TOPIC, 1).await?.appended().await })
}

/// As many lines of so many bytes as fit.
fn body(size: usize) -> String {
    (log_line(size) + "\n").repeat(BODY_BYTES / (size + 1))
}

/// A JSON object of so many bytes. It has no space, because it is an argument of librdkafka's too.
fn log_line(size: usize) -> String {
    let head = r#"{"time":"2026-01-02T03:04:05.678Z","host":"web-17","status":200,"path":""#;
    format!("{head}{}\"}}", &"/shop/cart/items".repeat(size)[..size - head.len() - 2])
}
