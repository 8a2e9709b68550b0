//! How far is each engine from the [floor](crate::floor) when batches are small?
//!
//! The floor and all `--engines` take turns on the first core. Every load has new servers.
//! `fleet` and the loads for disks with a high latency run only if `shape` names them.
//!
//! # Figures
//!
//! For each engine and `load`; the floor's engine is `floor`.
//!
//! | figure | holds |
//! |---|---|
//! | `cpu_per_request`, `cpu_per_batch` | of the server's process less Java's compilers |
//! | `calls_per_request` | [system calls](super::system_calls) |
//! | `throughput` | bytes/s of batches |
//! | `produce_p99` and so on | from when a request was due to its acknowledgement |
//! | `generator_busy` | share of its core that the load generator needed |

use std::slice;
use std::time::{Duration, Instant};

use uringlog::client::NewTopic;

use super::contender::{Contender, Cores, Launch, SERVER_SHARDS, Spent, run_on};
use super::one_host::FLEET;
use super::system_calls::SystemCalls;
use super::work::{at_rate, create_topic};
use crate::cell::{Context, EngineName, Experiment, Mode, rounds};
use crate::engines::server::{FLOOR, SHARDS, Server};
use crate::experiments::load::drive::drive_whole;
use crate::experiments::load::{Kind, Pace, Plan, Reach};
use crate::experiments::warm;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, u64_of};
use crate::parameters::{self, Parameter, Scaled, number, same, scaled};
use crate::record::{Recorder, Table, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "floor",
    question: "How far are small batches from the least that a durable broker must do?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 5, normal: 80, full: 300 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    Parameter {
        name: "shape",
        kind: parameters::Kind::Choices { default: "all", of: SHAPES },
        unit: "",
        help: "which of the loads; all stands for the first five",
    },
    number(
        "wide_partitions",
        scaled(24, 1000, 1000),
        1..=10_000,
        "",
        "of wide and spread; myriad has five times as many, and no other load has more",
    ),
    FLEET,
    SERVER_SHARDS,
    number("turns", scaled(1, 1, 5), 1..=1000, "", "of each server with each load"),
    number("turn_ms", scaled(40, 2000, 2000), 10..=60_000, "ms", "2.5 times that at a fixed rate"),
    number("memory_cap", same(1 << 30), 128 << 20..=1 << 40, "bytes", "twice Kafka's heap"),
    number("kafka_warm_up_ms", scaled(0, 30_000, 100_000), 0..=600_000, "ms", "for each load"),
];

const SHAPES: &[&str] = &[
    "all", "keyed", "tiny", "wide", "spread", "alone", "single", "java", "some", "light", "medium",
    "large", "bulk", "myriad", "fleet",
];
/// The loads that `shape=all` stands for.
const DEFAULT_SHAPES: &[&str] = &["keyed", "tiny", "wide", "spread", "alone"];
const TOPIC: &str = "load";
const KEY_BYTES: usize = 16;
/// A turn ends early after about so many bytes, so that a fast disk is not filled.
const TURN_BYTES_MAX: u64 = 1 << 30;
const WRITE_OUT_PATIENCE: Duration = Duration::from_secs(60);

/// A paused server, and the sum of its turns.
struct Entrant {
    name: &'static str,
    server: Server,
    spent: Spent,
    warm_up_bytes: u64,
    /// The system calls for each request of the warm-up.
    calls: Option<f64>,
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = Cores::allowed();
    let loads = chosen_loads(context.parameters.choice("shape"));
    let progress = context.progress(u64_of(loads.len()), "loads");
    let ratio = "÷ floor";
    let columns =
        ["load", "engine", "CPU us/request", ratio, "MB/s", ratio, "p99 ms", ratio, "client busy"];
    let mut table = Table::new("against the floor", &columns);
    for load in loads {
        let plan = plan(context, load);
        // The floor keeps four files open for each partition, which many hosts would refuse here.
        let with_floor = load != "myriad";
        let entrants = measure(context, &cores, &plan, with_floor)?;
        let floor = entrants.iter().find(|entrant| entrant.name == FLOOR);
        recorder.vary("load", load);
        for entrant in &entrants {
            entrant.record(recorder, &plan);
            let mut row = vec![load.to_owned(), entrant.name.to_owned()];
            for (at, own) in entrant.summary().into_iter().enumerate() {
                let ratio = floor.and_then(|floor| Some(own? / floor.summary()[at]?));
                let shown = |value: f64| format!("{value:.2}");
                row.extend([own, ratio].map(|value| value.map(shown).unwrap_or_default()));
            }
            row.push(format!("{:.2}", entrant.generator_busy()));
            table.row(row);
        }
        if let Some(floor) = floor {
            recorder.as_engine(FLOOR);
            let acknowledged = floor.warm_up_bytes + floor.spent.moved.bytes;
            let stored = stored_bytes(context, &floor.server, &plan, acknowledged)?;
            recorder.expect("stored_bytes", stored, acknowledged, "the floor stores every batch");
        }
        entrants.into_iter().try_for_each(|entrant| entrant.server.discard())?;
        progress.advance(1);
    }
    recorder.as_engine("none");
    recorder.table(table);
    run_on(&cores.all)
}

fn chosen_loads(shapes: &str) -> Vec<&'static str> {
    let mut chosen = Vec::from_iter(shapes.split(','));
    if chosen.contains(&"all") {
        chosen.extend(DEFAULT_SHAPES);
    }
    SHAPES[1..].iter().copied().filter(|shape| chosen.contains(shape)).collect()
}

fn plan(context: &Context, load: &str) -> Plan {
    let wide = context.parameters.small("wide_partitions");
    let (connections, in_flight, partitions, batches, batch_records, record_bytes) = match load {
        "keyed" => (32, 5, wide.min(128), 1, 16, 250),
        "tiny" => (256, 1, wide.min(16), 1, 1, 200),
        "fleet" => (context.parameters.small(FLEET.name), 1, wide.min(16), 1, 1, 200),
        "wide" => (8, 5, wide, 100, 2, 250),
        "spread" => (8, 5, wide, 20, 2, 250),
        "alone" => (1, 1, 1, 1, 1, 100_usize),
        "single" => (1, 5, 1, 1, 10, 1000),
        "java" => (1, 5, 1, 1, 16, 1000),
        "some" | "light" => (32, 5, wide.min(16), 1, 1, 200),
        "medium" => (1, 1, 1, 1, 200, 1000),
        "large" => (1, 5, 1, 1, 1000, 1000),
        "bulk" => (8, 5, wide.min(12), 12, 16, 1000),
        "myriad" => (8, 5, 5 * wide, 10, 2, 250),
        _ => unreachable!("{load} is not in SHAPES"),
    };
    let plan = Plan {
        is_direct: true,
        partitions,
        connections,
        reach: Reach::Keyed,
        in_flight,
        request_batches: context.parameters.length("wide_partitions").min(batches),
        batch_records,
        record_bytes: record_bytes - KEY_BYTES,
        counted: Duration::from_millis(context.parameters.number("turn_ms")),
        ..Plan::new(Kind::Produce, "", TOPIC)
    };
    let requests_per_second = match load {
        // By default this turn nearly fills the floor's caches, so its end adds no write-out.
        "spread" => 400.0,
        "some" => 1200.0,
        "light" => 5000.0,
        "myriad" => 400.0,
        _ => return Plan { pace: full_speed(&plan), ..plan },
    };
    Plan { pace: Pace::Rate(requests_per_second), counted: at_rate(plan.counted), ..plan }
}

fn full_speed(plan: &Plan) -> Pace {
    let requests_max = TURN_BYTES_MAX / plan.batch_bytes() / u64_of(plan.request_batches);
    Pace::Closed { requests_max }
}

/// Returns the floor first if it takes part, and then the engines.
fn measure(
    context: &Context,
    cores: &Cores,
    plan: &Plan,
    with_floor: bool,
) -> Result<Vec<Entrant>, ExperimentError> {
    let mut entrants = Vec::new();
    // The server that starts first gets the first blocks of the device for its journal.
    for at in rounds::order(context.engines.len() + usize::from(with_floor), context.round) {
        entrants.push(Entrant::start(context, context.engines.get(at).copied(), cores, plan)?);
    }
    entrants.sort_by_key(|entrant| (entrant.name != FLOOR, entrant.name));
    for at in rounds::turns(entrants.len(), context.round, context.parameters.length("turns")) {
        let entrant = &mut entrants[at];
        entrant.server.resume()?;
        let server = &entrant.server;
        let plan = Plan { bootstrap: server.address.clone(), ..plan.clone() };
        entrant.spent.count(context, slice::from_ref(server), |moved| {
            let measured = drive_whole(context, plan)?;
            moved.bytes += measured.tally.bytes();
            moved.time += measured.after;
            moved.latency.append(&measured.tally.latencies);
            Ok(())
        })?;
        server.pause()?;
    }
    Ok(entrants)
}

impl Entrant {
    /// Starts an engine, or the floor for `None`, and warms it up.
    fn start(
        context: &Context,
        engine: Option<EngineName>,
        cores: &Cores,
        plan: &Plan,
    ) -> Result<Entrant, ExperimentError> {
        let server = if let Some(engine) = engine {
            let shards = context.parameters.number(SERVER_SHARDS.name).to_string();
            let settings = [(SHARDS, shards.as_str())];
            let server =
                Contender::start_with(context, engine, None, cores, Launch::with(&settings))?
                    .server;
            server.resume()?;
            let name = TOPIC.to_owned();
            let partitions = plan.partitions;
            let configs = Vec::new();
            create_topic(&server, NewTopic { name, partitions, replication_factor: 1, configs })?;
            server
        } else {
            run_on(cores.of_server())?;
            let server = Server::start_floor(context, plan.partitions)?;
            run_on(cores.of_clients())?;
            server
        };
        let is_kafka = engine == Some(EngineName::Kafka);
        let parameters = &context.parameters;
        let compiling_ms = if is_kafka { parameters.number("kafka_warm_up_ms") } else { 0 };
        // At full speed even a short warm-up touches the memory of the caches.
        let warm_up = Plan {
            bootstrap: server.address.clone(),
            pace: full_speed(plan),
            counted: Duration::from_millis(compiling_ms + parameters.number("turn_ms") / 3),
            ..plan.clone()
        };
        // The warm-up says nothing about the calls at a fixed rate.
        let counter =
            if let Pace::Rate(_) = plan.pace { None } else { SystemCalls::start(&server) };
        let measured = drive_whole(context, warm_up)?;
        let calls = counter.and_then(|counter| counter.per_request(measured.tally.responses()));
        server.pause()?;
        if is_kafka {
            server.spread_over(cores.of_server())?;
        }
        let name = engine.map_or(FLOOR, EngineName::name);
        Ok(Entrant {
            name,
            server,
            spent: Spent::default(),
            warm_up_bytes: measured.tally.bytes(),
            calls,
        })
    }

    fn record(&self, recorder: &mut Recorder, plan: &Plan) {
        let cpu = self.cpu_per_request_ns();
        let moved = &self.spent.moved;
        recorder.as_engine(self.name);
        recorder.figure("cpu_per_request", cpu, unit::NS);
        recorder.figure("cpu_per_batch", cpu / f64_of(u64_of(plan.request_batches)), unit::NS);
        recorder.figure("throughput", moved.per_second(), unit::BYTES_PER_SECOND);
        recorder.figure("generator_busy", self.generator_busy(), unit::RATIO);
        SystemCalls::record(recorder, self.calls);
        recorder.latency("produce", &moved.latency);
        self.spent.record_device(recorder);
    }

    /// Returns CPU time, throughput and p99 in the units of the table.
    fn summary(&self) -> [Option<f64>; 3] {
        let p99 = f64_of(self.spent.moved.latency.total().value_at_quantile(0.99));
        let p99_ms = (!self.spent.device.pauses.is_spoiled()).then_some(p99 / 1e6);
        [Some(self.cpu_per_request_ns() / 1e3), Some(self.spent.moved.per_second() / 1e6), p99_ms]
    }

    fn cpu_per_request_ns(&self) -> f64 {
        let cpu = self.spent.cpu.saturating_sub(self.spent.compiler_cpu);
        cpu.as_secs_f64() * 1e9 / f64_of(self.spent.moved.latency.total().len().max(1))
    }

    fn generator_busy(&self) -> f64 {
        self.spent.harness_cpu.div_duration_f64(self.spent.moved.time)
    }
}

/// Returns the size of the floor's segments, once they have `expected` bytes or the time is up.
fn stored_bytes(
    context: &Context,
    floor: &Server,
    plan: &Plan,
    expected: u64,
) -> Result<u64, ExperimentError> {
    floor.resume()?;
    let until = Instant::now() + WRITE_OUT_PATIENCE;
    loop {
        let mut stored = 0;
        for partition in 0..plan.partitions {
            let path = floor.data.join(format!("{partition}.log"));
            stored += path.metadata().doing_to("read", &path)?.len();
        }
        if expected <= stored || until < Instant::now() {
            return Ok(stored);
        }
        context.check()?;
        std::thread::sleep(Duration::from_millis(20));
    }
}
