//! Which latency do clients see through the wire, at which share of the greatest rate, and what
//! does the server take for it?
//!
//! The load is open-loop (`bench-harness load`): requests have a schedule that doesn't wait for
//! answers, and latency counts from the time that the schedule names. The maximum is found first,
//! closed-loop: with as many requests under way as the connections allow, the next is sent as soon
//! as one is answered. Then shares of it are offered, `percents`, and fixed `rates`, at which
//! engines and rounds can be compared. The same load drives uringlog's server with both engines,
//! and Kafka.
//!
//! `load` is one of `produce` (until the batch is acknowledged), `fetch` (at offsets that jump
//! about in `fetch_data_mib` of data) and `produce-to-consume` (until a consumer that follows has
//! the batch). `varied` names the factor in which a load differs from the base: `nothing`,
//! `batch_records`, `partitions` or `acks`; full runs vary each, one at a time. Engine, tier and
//! file system are cells. An interrupted run goes on with `--resume`.
//!
//! # Figures
//!
//! For each `load` and `varied`:
//!
//! | figure | holds |
//! |---|---|
//! | `maximum_rate` | requests/s that were answered in the closed loop |
//! | `maximum_throughput` | bytes/s of records in them |
//! | `maximum_server_cpu` | cores that the server kept busy |
//! | `maximum_generator_busy` | share of its core that the load generator needed |
//! | `maximum_generator_is_bottleneck` | 1 when that was above 0.95, else 0 |
//!
//! and for each `percent` of it and each `fixed_rate`:
//!
//! | figure | holds |
//! |---|---|
//! | `LOAD_latency_p50` ... `_max` | from the intended send time; `LOAD` with underscores |
//! | `produce_to_consume_acknowledged_p50` ... | the same to the acknowledgement |
//! | `offered_rate`, `answered_rate` | requests/s by the schedule, and until the last answer |
//! | `throughput` | bytes/s of records that were answered |
//! | `scheduled_requests` | warm-up included; checked to be what the rate says |
//! | `unanswered_requests` | 10 s after the last one was due |
//! | `server_cpu_seconds`, `server_cpu_cores` | of its process, while requests counted |
//! | `server_cpu_per_gb` | the same for each 10^9 bytes of records |
//! | `server_memory` | the most that was resident |
//! | `generator_cpu_seconds`, `generator_busy` | without waiting for due times; share of its core |
//! | `generator_late_p99` | how late one request in a hundred was sent |
//! | `generator_is_bottleneck` | 1 when it was late by 1 ms, or busy above 0.95; else 0 |
//!
//! `LOAD_latency_p99_at_rate` is the same latency for the parameter `rate` instead of `percent`;
//! `LOAD_latency_p99_of_a_late_generator` stands there for marked points only;
//! `throughput_by_FACTOR` gathers the maxima of the points of a factor. A point that broke off has
//! `broken_off_after` (seconds) and its latencies as `LOAD_latency_until_broken_off`. A fixed
//! rate above the maximum is not offered, and has `rate_beyond_maximum` alone.

mod pictures;
mod point;
mod record;
mod sweep;

use std::time::Duration;

use crate::cell::{Context, EngineName, Experiment, Tier};
use crate::engines::server::Server;
use crate::failure::Failure;
use crate::measure::u64_of;
use crate::parameters::{Kind, Parameter, Scaled, choice, number, numbers, same, scaled};
use crate::record::Recorder;

pub use sweep::{ACKS, scheduled};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "end-to-end",
    question: "Which latency do clients see through the wire at which rate, \
               and what does that cost the server?",
    parameters: PARAMETERS,
    engines: EngineName::SERVERS,
    tiers: Tier::ALL,
    file_systems: true,
    seconds: scaled(4, 89, 1300),
    run,
};

const PARAMETERS: &[Parameter] = &[
    choice("loads", &["all", "produce", "fetch", "produce-to-consume"], "which of them"),
    numbers(
        "percents",
        Scaled {
            quick: &[10, 50, 100],
            normal: &[10, 25, 50, 75, 90, 100],
            full: &[10, 20, 30, 40, 50, 60, 70, 80, 90, 100],
        },
        (1, 200),
        "percent",
        "shares of the maximum that are offered",
    ),
    numbers(
        "rates",
        Scaled {
            quick: &[250, 1000],
            normal: &[500, 1000, 2000, 8000, 20_000, 50_000],
            full: &[500, 1000, 2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000],
        },
        (0, 10_000_000),
        "requests/s",
        "offered to every engine, up to its maximum; 0: none; with `rate` only if set",
    ),
    number(
        "rate",
        same(0),
        (0, 10_000_000),
        "requests/s",
        "what 100 percent is; 0: the maximum is found first",
    ),
    seconds("seconds", (0.12, 2.0, 10.0), "time of a point that counts"),
    seconds("warm_up_seconds", (0.05, 0.25, 1.0), "time of a point before that"),
    seconds("maximum_seconds", (0.12, 1.5, 5.0), "time of the search for a maximum"),
    seconds("server_warm_up_seconds", (0.1, 1.0, 5.0), "load before the first point"),
    seconds("java_warm_up_seconds", (0.1, 25.0, 60.0), "the same for Kafka: Java is slow at first"),
    number("partitions", same(4), (1, 1000), "", "of the topic"),
    number("connections", same(4), (1, 1000), "", "that take the requests by turns"),
    number("in_flight", same(64), (1, 10_000), "", "requests under way on a connection at most"),
    number("batch_records", same(10), (1, 100_000), "", "records in a batch"),
    number("record_bytes", same(1000), (16, 1 << 20), "bytes", "value of a record"),
    number("fetch_bytes", same(64 << 10), (1, 64 << 20), "bytes", "that a fetch may bring"),
    number(
        "fetch_data_mib",
        scaled(2, 64, 256),
        (1, 1 << 20),
        "MiB",
        "of records that fetches read from",
    ),
    choice("acks", ACKS, "that producers ask for"),
    choice(
        "vary",
        &["in-full-runs", "always", "never"],
        "change batch size, partitions and acks, too, one at a time",
    ),
    numbers(
        "batch_records_sweep",
        Scaled::same(&[1, 10, 100, 500]),
        (1, 100_000),
        "",
        "points when batch_records is varied",
    ),
    numbers(
        "partitions_sweep",
        Scaled::same(&[1, 4, 16, 64]),
        (1, 1000),
        "",
        "points when partitions is varied",
    ),
    numbers(
        "varied_percents",
        Scaled::same(&[50, 90]),
        (1, 200),
        "percent",
        "shares of the maximum that are offered then",
    ),
    number(
        "point_mib_max",
        same(4096),
        (1, 1 << 30),
        "MiB",
        "that one point may write: it is shorter where that would be more",
    ),
];

const fn seconds(
    name: &'static str,
    (quick, normal, full): (f64, f64, f64),
    help: &'static str,
) -> Parameter {
    let default = Scaled { quick, normal, full };
    let kind = Kind::Decimal { default, min: 0.01, max: 86_400.0 };
    Parameter { name, kind, unit: "s", help }
}

/// Topics go at once when they are deleted, so that no point's data weighs on the next one. Batches
/// of every size are taken.
const SETTINGS: &[(&str, &str)] =
    &[("log.segment.delete.delay.ms", "0"), ("message.max.bytes", "134217728")];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), Failure> {
    pictures::declare(context, recorder);
    let sweeps = sweep::sweeps(context);
    let time = sweep::estimate(&context.parameters, sweep::warm_up_of(context), &sweeps);
    let points: usize = sweeps.iter().map(|it| it.points()).sum();
    if Duration::from_secs(10) < time {
        context.tell(&format!(
            "end-to-end: {} maxima and {points} points in this cell, about {} s",
            sweeps.len(),
            time.as_secs()
        ));
    }
    let mut server = Server::start(context, "server", SETTINGS)?;
    let mut maxima = Vec::new();
    let progress = context.progress(u64_of(points + sweeps.len()), "end to end");
    let outcome = point::warm_up(context, &mut server).and_then(|()| {
        for (number, sweep) in sweeps.iter().enumerate() {
            let at = (number, &mut server);
            let maximum = point::sweep(context, at, (sweep, recorder), &progress)?;
            maxima.extend(maximum.map(|it| (sweep, it)));
        }
        Ok(())
    });
    record::factors(recorder, &maxima);
    outcome?;
    server.stop()
}
