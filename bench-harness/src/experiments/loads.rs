//! What does the ring buy under the loads that operators know, against plain files and Kafka?
//!
//! A disk's speed can change threefold within minutes, so a cell has all engines of `--engines`:
//! their servers run at once and take turns of about a second, in changing order. The
//! [notes](findings::notes) that it records tell the method.
//!
//! The presets in the public modules ask other questions with the same load generator. Each chooses
//! loads and servers, and most have [`steady`] measure.
//!
//! # Figures
//!
//! For each engine and `load`, of all its turns in the round together:
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s that were produced; of `backlog`, `drain_throughput`: consumed |
//! | `cpu_per_gb` | of the server's process less Java's compilers; `backlog`: in and out |
//! | `machine_cpu_per_gb` | the machine's busy time less the clients': with writeback, interrupts |
//! | `memory`, `memory_with_cache` | the most that was resident; charged to the cgroup at the end |
//! | `server_busy`, `client_busy` | cores that they kept busy |
//! | `compiler_share` | of the server's CPU time that Java's compilers took |
//! | `read_bytes`, `deleted_bytes` | from the device by the server; by retention |
//! | `uncached_share` | of `large`: of the newest 4 MiB that the page cache doesn't hold |
//! | `shards` | of `keyed-all-shards`: how many uringlog chose |
//! | `achieved`, `p50`, `p99` | of `keyed` at each offered `rate` in bytes/s; `backlog` has a p99 |

mod alternation;
pub(super) mod contender;
pub mod cores;
pub mod end_to_end;
mod findings;
pub mod floor;
pub mod grid;
pub mod growth;
pub mod one_host;
mod rate_figures;
pub mod reads;
pub mod scale;
mod series;
pub mod setup;
pub(super) mod steady;
mod system_calls;
mod work;

use std::time::{Duration, Instant};

use super::warm;
use crate::cell::rounds::{self, order};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::cgroup::{self, Cgroup, Parent};
use crate::engines::librdkafka::Librdkafka;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::parameters::{Parameter, Scaled, choice, number, numbers, scaled};
use crate::record::{Recorder, unit};
use contender::{Contender, Cores, Spent};
use findings::Findings;
use work::{Load, Work};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "loads",
    question: "What do durable loads cost through the server, on each engine and on Kafka?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 10, normal: 700, full: 1800 },
    run,
};

/// Every load with its name, in the order of a round.
const LOADS: &[(&str, Load)] = &[
    ("keyed", Load::Keyed),
    ("large", Load::Tail(0)),
    ("tail-1", Load::Tail(1)),
    ("tail-3", Load::Tail(3)),
    ("retention", Load::Retention),
    ("backlog", Load::Backlog),
    ("keyed-all-shards", Load::KeyedOnAllShards),
];
/// The values of the parameter `load`.
const NAMES: &[&str] = &{
    let mut names = ["all"; LOADS.len() + 1];
    let mut at = 0;
    while at < LOADS.len() {
        names[at + 1] = LOADS[at].0;
        at += 1;
    }
    names
};
const RATES: &[u64] = &[2_000_000, 5_000_000, 10_000_000, 20_000_000, 40_000_000, 80_000_000];
const MB: u64 = 1_000_000;

const PARAMETERS: &[Parameter] = &[
    choice("load", NAMES, "which of them"),
    number(
        "memory_cap",
        scaled(1 << 30, 1 << 30, 2 << 30),
        128 << 20..=1 << 40,
        "bytes",
        "of each server's cgroup; half of it is Kafka's heap",
    ),
    number("producers", scaled(4, 32, 32), 1..=1000, "", "of keyed batches"),
    number("keyed_partitions", scaled(8, 128, 128), 1..=10_000, "", "that each of them writes to"),
    numbers(
        "keyed_rates",
        Scaled { quick: &[MB, 2 * MB], normal: RATES, full: RATES },
        100_000..=10_000 * MB,
        "bytes/s",
        "that they offer",
    ),
    number(
        "backlog_rate",
        scaled(50_000, 2 * MB, 2 * MB),
        10_000..=1000 * MB,
        "bytes/s",
        "that they offer while the backlog is drained",
    ),
    number("turns", scaled(1, 2, 6), 1..=1000, "", "of each engine at each point"),
    number("turn_ms", scaled(100, 1200, 1200), 10..=60_000, "ms", "of keyed batches in a turn"),
    number(
        "turn_bytes",
        scaled(8 * MB, 448 * MB, 448 * MB),
        8 * MB..=100_000 * MB,
        "bytes",
        "of 1 MB batches in a turn; each engine needs 1.75 times that of disk for each turn",
    ),
    number("kafka_warm_up_ms", scaled(0, 100_000, 300_000), 0..=600_000, "ms", "at most"),
    warm::REST,
];

/// Bounds the disk space of the warm-up.
const WARM_UP_TURNS_OF_A_TOPIC: usize = 8;
/// The warm-up with a load ends early when Java's compilers take less of Kafka's CPU time.
const WARM_COMPILER_SHARE: f64 = 0.03;
/// A server is not offered more than so many times its maximum: the responses would take too long.
const OVERLOAD_MAX: f64 = 2.0;

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let chosen = context.parameters.choice("load");
    let loads = LOADS.iter().copied().filter(|load| ["all", load.0].contains(&chosen));
    let mut loads = Vec::from_iter(loads);
    let needs_client = loads.iter().any(|load| !load.1.is_keyed());
    let client = needs_client.then(|| Librdkafka::find(context)).transpose();
    loads.retain(|load| load.1.is_keyed() || client.is_ok());
    let work = Work { context, librdkafka: client.as_ref().ok().and_then(Option::as_ref) };
    warm::keep_heap();
    let cores = Cores::allowed();
    // Declared in this order, the servers go first, then their cgroups, then the parent.
    let parent = Parent::find();
    let cgroups = cgroups(context, recorder, parent.as_ref());
    findings::notes(context, recorder, &cores);
    let measured = measure(&work, recorder, &cores, &cgroups, &loads);
    recorder.vary("load", chosen);
    recorder.forget("rate");
    for (engine, cgroup) in context.engines.iter().zip(&cgroups) {
        recorder.as_engine(engine.name());
        recorder.expect("oom_kills", cgroup.oom_kills(), 0, "the server fits its cgroup");
    }
    measured.and(client.map(drop))
}

/// One for each engine, or none at all.
fn cgroups(
    context: &Context,
    recorder: &mut Recorder,
    parent: Result<&Parent, &ExperimentError>,
) -> Vec<Cgroup> {
    let cap = context.parameters.number("memory_cap");
    let cgroups: Result<Vec<Cgroup>, String> =
        parent.map_err(ExperimentError::to_string).and_then(|folder| {
            let capped = |engine: &EngineName| folder.capped(engine.name(), cap);
            let all: Result<_, ExperimentError> = context.engines.iter().map(capped).collect();
            all.map_err(|error| error.to_string())
        });
    recorder.figure("capped", u64::from(cgroups.is_ok()), unit::COUNT.told());
    match &cgroups {
        Ok(_) => recorder.note(&format!(
            "A cgroup caps each server's memory, page cache included, at {} MiB. That also limits \
             uringlog's write cache to an eighth of it.",
            cap >> 20
        )),
        Err(why) => {
            recorder.note("The servers' memory was not capped: the harness could make no cgroup.");
            context.tell(&format!("loads: memory is not capped: {why}; {}", cgroup::REMEDY));
        }
    }
    cgroups.unwrap_or_default()
}

fn measure(
    work: &Work<'_>,
    recorder: &mut Recorder,
    cores: &Cores,
    cgroups: &[Cgroup],
    loads: &[(&str, Load)],
) -> Result<(), ExperimentError> {
    let context = work.context;
    let progress = context.progress(u64_of(loads.len()), "loads");
    let mut findings = Findings::new(context, recorder)?;
    let mut kafka = None;
    for (name, load) in loads.iter().copied() {
        let mut contenders = Vec::new();
        // Who starts first gets the first blocks of the device for its journal.
        for at in order(context.engines.len(), context.round) {
            let engine = context.engines[at];
            let cgroup = cgroups.get(at);
            let running = kafka.take_if(|_| engine == EngineName::Kafka);
            contenders.push(ready(work, engine, cgroup, running, cores, load)?);
        }
        contenders.sort_by_key(|contender| contender.engine);
        warm::rest(context);
        let all = Vec::from_iter(&contenders);
        let maxima = take_turns(work, &all, load)?;
        for (contender, spent) in all.iter().zip(&maxima) {
            findings.at_full_speed(name, load, contender, spent)?;
        }
        let rates = context.parameters.numbers("keyed_rates");
        let rates = if load == Load::Keyed { rates } else { Vec::new() };
        for rate in rates {
            let copes = |spent: &Spent| f64_of(rate) <= OVERLOAD_MAX * spent.moved.per_second();
            let able = Vec::from_iter(all.iter().zip(&maxima).filter(|pair| copes(pair.1)));
            let able = Vec::from_iter(able.into_iter().map(|pair| *pair.0));
            for (contender, spent) in able.iter().zip(take_turns(work, &able, Load::KeyedAt(rate))?)
            {
                findings.at_rate(rate, contender.engine, &spent);
            }
        }
        for contender in contenders {
            if contender.engine == EngineName::Kafka {
                work.clear(kafka.insert(contender), load)?;
            } else {
                contender.remove()?;
            }
        }
        progress.advance(1);
    }
    findings.finish();
    kafka.map_or(Ok(()), Contender::remove)
}

/// A server with the load's topics. Only Kafka is used again, for its start and warm-up are long.
fn ready<'a>(
    work: &Work<'_>,
    engine: EngineName,
    cgroup: Option<&'a Cgroup>,
    running: Option<Contender<'a>>,
    cores: &Cores,
    load: Load,
) -> Result<Contender<'a>, ExperimentError> {
    let is_new = running.is_none();
    let has_all = load == Load::KeyedOnAllShards;
    let start = || Contender::start(work.context, engine, cgroup, cores, has_all);
    let contender = running.map_or_else(start, Ok)?;
    let is_kafka = contender.engine == EngineName::Kafka;
    if is_kafka {
        if is_new {
            warm_up(work, &contender)?;
        }
        contender.server.spread_over(if has_all { &cores.all } else { cores.of_server() })?;
    }
    work.prepare(&contender, load)?;
    if load == Load::Backlog && !is_kafka {
        // A new process has none of the backlog in its write cache.
        contender.server.resume()?;
        contender.server.stop()?;
        return start();
    }
    Ok(contender)
}

/// Runs the contenders' turns, and returns the sums of each contender.
fn take_turns(
    work: &Work<'_>,
    contenders: &[&Contender<'_>],
    load: Load,
) -> Result<Vec<Spent>, ExperimentError> {
    let mut all = Vec::from_iter(contenders.iter().map(|_| Spent::default()));
    let turns = work.context.parameters.length("turns");
    let count = match load {
        Load::Keyed | Load::KeyedOnAllShards => 2 * turns,
        Load::KeyedAt(_) => turns.div_ceil(2),
        Load::Tail(_) | Load::Retention | Load::Backlog => turns,
    };
    for at in rounds::turns(contenders.len(), work.context.round, count) {
        work.turn(contenders[at], load, &mut all[at])?;
    }
    Ok(all)
}

/// Java compiles what it runs often, and does so sooner with a core to spare.
fn warm_up(work: &Work<'_>, kafka: &Contender<'_>) -> Result<(), ExperimentError> {
    let time = Duration::from_millis(work.context.parameters.number("kafka_warm_up_ms"));
    let large = work.librdkafka.map(|_| (Load::Tail(1), time / 4));
    let started = Instant::now();
    for (load, until) in large.into_iter().chain([(Load::Keyed, time)]) {
        while started.elapsed() < until {
            work.prepare(kafka, load)?;
            let mut spent = Spent::default();
            for _ in (0..WARM_UP_TURNS_OF_A_TOPIC).take_while(|_| started.elapsed() < until) {
                work.turn(kafka, load, &mut spent)?;
            }
            work.clear(kafka, load)?;
            if spent.compiler_cpu < spent.cpu.mul_f64(WARM_COMPILER_SHARE) {
                break;
            }
        }
    }
    Ok(())
}
