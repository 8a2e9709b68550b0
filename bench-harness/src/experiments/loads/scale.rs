//! What do more shards, partitions, connections and consumers of cold data cost one host?
//!
//! Every point offers the same `rate` of the same batches to a new server, so CPU per GB and
//! latency can be held against those of the base: one shard, 16 partitions, 16 connections. One
//! factor changes at a time, and the parameter `case` names it.
//!
//! Each case has the [`rate_figures`](super::rate_figures), and `cpu_to_base` and `p99_to_base`.
//! Consumers of cold data add `cold_fetch_latency` and `device_bytes_read`; the server's CPU time
//! includes them.

use std::time::Duration;

use super::rate_figures::Points;
use super::steady::{Entrant, Turn};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::server::{SHARDS, Server, block_on};
use crate::experiments::load::drive::drive;
use crate::experiments::load::served::Observed;
use crate::experiments::load::{Kind as Load, Pace, Plan};
use crate::experiments::{page_cache, warm};
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, number, numbers, same, scaled, sweep};
use crate::record::{Kind, Picture, Recorder, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "scale",
    question: "What do more shards, partitions, connections and consumers of cold data cost at \
               the same load?",
    parameters: PARAMETERS,
    engines: EngineName::OURS,
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 3, normal: 80, full: 400 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    number("rate", scaled(400, 10_000, 10_000), 1..=1_000_000, "requests/s", "at every point"),
    number("point_ms", scaled(150, 4000, 40_000), 10..=3_600_000, "ms", "time that counts"),
    number("batch_records", same(10), 1..=100, "", "records in a batch"),
    number("record_bytes", same(1000), 16..=10_000, "bytes", "value of a record"),
    numbers("shards", sweep(&[2], &[2, 4]), 1..=256, "", "points beside the base"),
    numbers("partitions", sweep(&[32], &[1000, 10_000]), 1..=10_000, "", "the same"),
    numbers("connections", sweep(&[64], &[1000]), 1..=10_000, "", "the same"),
    number("cold_batches", scaled(400, 100_000, 1_000_000), 16..=1 << 32, "", "of cold data"),
    number("cold_rate", same(200), 1..=1_000_000, "requests/s", "fetches of 64 KiB from it"),
    warm::REST,
];

const COLD_TOPIC: &str = "cold";

#[derive(Clone, Copy)]
struct Point {
    shards: u64,
    partitions: u64,
    connections: u64,
    has_cold_readers: bool,
}

const BASE: Point = Point { shards: 1, partitions: 16, connections: 16, has_cold_readers: false };

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    declare_pictures(recorder);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    recorder.note(&format!(
        "The load generator shares the machine's {cores} cores with the server. With as many \
         shards or more, a point shows what hand-overs and shared cores cost, not how it scales."
    ));
    Points::in_table(context, recorder, "the same load at every point", measure)
}

fn measure(points: &mut Points<'_>) -> Result<(), ExperimentError> {
    let context = points.context;
    let mut base = None;
    for (case, point) in cases(context) {
        points.recorder.vary("case", case.clone());
        let server = Server::start(context, "server", &[(SHARDS, &point.shards.to_string())])?;
        warm::rest(context);
        let entrant = Entrant::alone(context, &server)?;
        let plan = plan(context, point);
        let turn = match point.has_cold_readers {
            true => beside_cold_readers(points, &entrant, &plan, &case)?,
            false => entrant.measure(context, || points.drive(&entrant, &plan, &case))?,
        };
        points.record(&turn);
        let observed = turn.outcome;
        server.discard()?;
        let Some(cpu) = observed.cost().map(|cost| cost.per_gigabyte()) else {
            return Err(ExperimentError::Wrong(
                "nothing was counted; raise --set point_ms".to_owned(),
            ));
        };
        let tally = &observed.measured.tally;
        let recorder = &mut *points.recorder;
        recorder.expect("unanswered_requests", tally.open(), 0, "every batch is acknowledged");
        let p99 = f64_of(tally.latencies.total().value_at_quantile(0.99));
        let (base_cpu, base_p99) = *base.get_or_insert((cpu, p99));
        recorder.figure("cpu_to_base", cpu / base_cpu, unit::RATIO);
        recorder.figure("p99_to_base", p99 / base_p99, unit::RATIO);
    }
    Ok(())
}

/// The base comes first.
fn cases(context: &Context) -> Vec<(String, Point)> {
    let varied = |name: &'static str, with: fn(u64) -> Point| {
        let values = context.parameters.numbers(name).into_iter();
        values.map(move |value| (format!("{value} {name}"), with(value)))
    };
    let mut points = vec![("base".to_owned(), BASE)];
    points.extend(varied("shards", |shards| Point { shards, ..BASE }));
    points.extend(varied("partitions", |partitions| Point { partitions, ..BASE }));
    points.extend(varied("connections", |connections| Point { connections, ..BASE }));
    points.push(("cold readers".to_owned(), Point { has_cold_readers: true, ..BASE }));
    points
}

/// Measures the load while another thread fetches at scattered offsets from a topic that was
/// dropped from the page cache.
fn beside_cold_readers(
    points: &mut Points<'_>,
    entrant: &Entrant<'_>,
    plan: &Plan,
    case: &str,
) -> Result<Turn<Observed>, ExperimentError> {
    let context = points.context;
    let server = entrant.server;
    let cold = Plan { topic: COLD_TOPIC.to_owned(), ..plan.clone() };
    entrant.fill(context, &cold, context.parameters.number("cold_batches"))?;
    let topic = entrant.topic(&cold);
    for partition in 0..cold.partitions {
        page_cache::drop_folder(&server.data.join(format!("{topic}-{partition}")))?;
    }
    let before = page_cache::device_bytes_of(server.pid());
    let pace = Pace::Rate(f64_of(context.parameters.number("cold_rate")));
    let fetches = Plan { kind: Load::Fetch, pace, ..entrant.own_plan(&cold) };
    let turn = entrant.measure(context, || {
        let readers = std::thread::spawn(move || {
            let fetched = block_on(drive(fetches, &mut |_, _| Ok(())))?;
            fetched.broken_off.map_or(Ok(fetched.tally), Err)
        });
        let observed = points.drive(entrant, plan, case)?;
        let recorder = &mut *points.recorder;
        let fetched = readers.join().expect("a load doesn't panic")?;
        let missed = fetched.open() + fetched.failed_count();
        recorder.expect("unanswered_fetches", missed, 0, "every fetch brings records");
        recorder.latency("cold_fetch_latency", &fetched.latencies);
        Ok(observed)
    })?;
    let read = page_cache::device_bytes_of(server.pid()) - before;
    points.recorder.figure("device_bytes_read", read, unit::BYTES.told());
    Ok(turn)
}

fn plan(context: &Context, point: Point) -> Plan {
    let parameters = &context.parameters;
    let bounded = |number: u64| i32::try_from(number).expect("bounded by the table");
    let counted = Duration::from_millis(parameters.number("point_ms"));
    Plan {
        partitions: bounded(point.partitions),
        pace: Pace::Rate(f64_of(parameters.number("rate"))),
        connections: bounded(point.connections),
        batch_records: parameters.length("batch_records"),
        record_bytes: parameters.length("record_bytes"),
        fetch_bytes: 64 << 10,
        warm_up: counted / 3,
        counted,
        ..Plan::new(Load::Produce, "", "load")
    }
}

fn declare_pictures(recorder: &mut Recorder) {
    for (name, figure, title) in [
        ("cpu", "server_cpu_per_gb", "CPU per GB at the same load"),
        ("p99", "produce_latency_p99", "p99 of produce at the same load"),
        ("memory", "server_memory", "Memory of the server at the same load"),
    ] {
        let see = "The base is one shard, 16 partitions and 16 connections. Each other case \
                   changes one thing; bars as high as the base's say that it costs nothing.";
        let draw = Kind::bars(&[figure], "case");
        recorder.picture(Picture::new(name, title, see, draw));
    }
}
