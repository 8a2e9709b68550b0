//! What do more shards, partitions, connections and consumers of cold data cost one host?
//!
//! Every point offers the same `rate` of the same batches to a new server, so CPU per GB and
//! latency can be held against those of the base: one shard, 16 partitions, 16 connections. One
//! factor changes at a time, and the parameter `case` names it.
//!
//! # Figures
//!
//! | figure | holds |
//! |---|---|
//! | `produce_latency_p50` ... `_max` | from the intended send time |
//! | `server_cpu_per_gb` | CPU seconds for each 10^9 bytes produced, with the consumers' share |
//! | `server_memory` | the most that was resident |
//! | `cpu_to_base`, `p99_to_base` | over those of the base in the same cell |
//! | `generator_late_p99` | how late one request in a hundred was sent |
//! | `unanswered_requests` | checked: none |
//! | `cold_fetch_latency_p50` ..., `device_bytes_read` | of the consumers of cold data |

use std::time::Duration;

use super::load::drive::drive;
use super::load::served::{Observed, observe};
use super::load::{Kind as Load, Pace, Plan};
use super::page_cache;
use super::warm::{self, Warm};
use crate::cell::{Context, EngineName, Experiment, Tier};
use crate::engines::server::{SHARDS, Server, block_on};
use crate::failure::Failure;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, number, numbers, same, scaled};
use crate::record::{Kind, Picture, Recorder, Table, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "scale",
    question: "What do more shards, partitions, connections and consumers of cold data cost at \
               the same load?",
    parameters: PARAMETERS,
    engines: EngineName::OURS,
    tiers: Tier::ALL,
    file_systems: true,
    seconds: Scaled { quick: 3, normal: 80, full: 400 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    number("rate", scaled(400, 10_000, 10_000), (1, 1_000_000), "requests/s", "at every point"),
    number("point_ms", scaled(150, 4000, 40_000), (10, 3_600_000), "ms", "time that counts"),
    number("batch_records", same(10), (1, 100), "", "records in a batch"),
    number("record_bytes", same(1000), (16, 10_000), "bytes", "value of a record"),
    numbers("shards", sweep(&[2], &[2, 4]), (1, 256), "", "points beside the base"),
    numbers("partitions", sweep(&[32], &[1000, 10_000]), (1, 10_000), "", "the same"),
    numbers("connections", sweep(&[64], &[1000]), (1, 10_000), "", "the same"),
    number("cold_batches", scaled(400, 100_000, 1_000_000), (16, 1 << 32), "", "of cold data"),
    number("cold_rate", same(200), (1, 1_000_000), "requests/s", "fetches of 64 KiB from it"),
    warm::REST,
];

const fn sweep(quick: &'static [u64], normal: &'static [u64]) -> Scaled<&'static [u64]> {
    Scaled { quick, normal, full: normal }
}

const COLD_TOPIC: &str = "cold";
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
struct Point {
    shards: u64,
    partitions: u64,
    connections: u64,
    has_cold_readers: bool,
}

const BASE: Point = Point { shards: 1, partitions: 16, connections: 16, has_cold_readers: false };

/// What is held against the base.
#[derive(Clone, Copy)]
struct Cost {
    cpu_per_gb: f64,
    p99_ns: f64,
    memory: u64,
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), Failure> {
    uringlog::ring::limits::raise_nofile();
    declare_pictures(recorder);
    let columns = ["case", "CPU s/GB", "to base", "p99 ms", "to base", "memory MB"];
    let (mut table, mut base) = (Table::new("the same load at every point", &columns), None);
    for (case, point) in points(context) {
        recorder.vary("case", case.clone());
        let cost = measure(context, point, recorder)?;
        let base: Cost = *base.get_or_insert(cost);
        let ratios = [cost.cpu_per_gb / base.cpu_per_gb, cost.p99_ns / base.p99_ns];
        for (name, ratio) in ["cpu_to_base", "p99_to_base"].into_iter().zip(ratios) {
            recorder.figure(name, ratio, unit::RATIO);
        }
        let megabytes = f64_of(cost.memory) / 1e6;
        let cells = [cost.cpu_per_gb, ratios[0], cost.p99_ns / 1e6, ratios[1], megabytes];
        table.row([case].into_iter().chain(cells.map(|it| format!("{it:.2}"))).collect());
    }
    recorder.forget("case");
    recorder.table(table);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    recorder.note(&format!(
        "The load generator shares the machine's {cores} cores with the server. With as many \
         shards or more, a point shows what hand-overs and shared cores cost, not how it scales."
    ));
    Ok(())
}

/// The base comes first.
fn points(context: &Context) -> Vec<(String, Point)> {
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

fn measure(context: &Context, point: Point, recorder: &mut Recorder) -> Result<Cost, Failure> {
    let mut server = Server::start(context, "server", &[(SHARDS, &point.shards.to_string())])?;
    warm::rest(context);
    let plan = plan(context, &server, point);
    let observed = match point.has_cold_readers {
        true => beside_cold_readers(context, &mut server, plan, recorder)?,
        false => carry_out(context, &mut server, plan)?,
    };
    server.discard()?;
    let tally = &observed.measured.tally;
    let Some((cost, memory)) = observed.cost().zip(observed.memory()) else {
        return Err(Failure::Wrong("nothing was counted; raise --set point_ms".to_owned()));
    };
    recorder.latency("produce_latency", &tally.latencies);
    recorder.figure("server_cpu_per_gb", cost.per_gigabyte(), unit::CPU_SECONDS_PER_GB);
    recorder.figure("server_memory", memory, unit::BYTES.told());
    recorder.figure("generator_late_p99", tally.late_p99(), unit::NS.told());
    recorder.expect("unanswered_requests", (tally.open(), 0), "every batch is acknowledged");
    let p99_ns = f64_of(tally.latencies.total().value_at_quantile(0.99));
    Ok(Cost { cpu_per_gb: cost.per_gigabyte(), p99_ns, memory })
}

fn carry_out(context: &Context, server: &mut Server, plan: Plan) -> Result<Observed, Failure> {
    let parameters = &context.parameters;
    let rate = ["rate", "batch_records", "record_bytes"].map(|it| parameters.number(it));
    let seconds = (2 * parameters.number("point_ms")).div_ceil(1000);
    let warm = Warm::touch(rate.iter().product::<u64>() * seconds);
    let mut observed =
        observe(context, server, (plan, LOOK_EVERY), &mut |_, it, _| warm.used(it.bytes_ever()))?;
    observed.measured.broken_off.take().map_or(Ok(observed), Err)
}

/// The load, while another thread fetches here and there from a topic that only the device has.
fn beside_cold_readers(
    context: &Context,
    server: &mut Server,
    plan: Plan,
    recorder: &mut Recorder,
) -> Result<Observed, Failure> {
    let cold = Plan { topic: COLD_TOPIC.to_owned(), ..plan.clone() };
    carry_out(context, server, cold.fill(context.parameters.number("cold_batches")))?;
    for partition in 0..cold.partitions {
        page_cache::drop_folder(&server.data.join(format!("{COLD_TOPIC}-{partition}")))?;
    }
    let before = page_cache::device_bytes_of(server.pid());
    let pace = Pace::Rate(f64_of(context.parameters.number("cold_rate")));
    let fetches = Plan { kind: Load::Fetch, pace, ..cold };
    let readers = std::thread::spawn(move || {
        let fetched = block_on(drive(fetches, &mut |_, _| Ok(())))?;
        fetched.broken_off.map_or(Ok(fetched.tally), Err)
    });
    let observed = carry_out(context, server, plan)?;
    let fetched = readers.join().expect("a load doesn't panic")?;
    let missed = fetched.open() + fetched.failed_count();
    recorder.expect("unanswered_fetches", (missed, 0), "every fetch brings records");
    recorder.latency("cold_fetch_latency", &fetched.latencies);
    let read = page_cache::device_bytes_of(server.pid()) - before;
    recorder.figure("device_bytes_read", read, unit::BYTES.told());
    Ok(observed)
}

fn plan(context: &Context, server: &Server, point: Point) -> Plan {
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
        ..Plan::new(Load::Produce, &server.address, "load")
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
