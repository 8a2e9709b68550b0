//! What does reading cost: from memory, from the device, in small pieces, and at the tail?
//!
//! Every consumer has a fetch session, and checks that it gets each batch once and in order. Kafka
//! does not sync here, and is joined by a uringlog that does not either.
//!
//! # Figures
//!
//! Each contender has these for each `load` and `turn`, which the report treats as a round.
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s of batches that the consumers got together |
//! | `cpu_per_gb`, `cpu_per_response`, `server_busy` | of its process less Java's compilers |
//! | `total_cpu_per_gb`, `total_cpu_per_response` | of all cores, less Java's compilers |
//! | `generator_busy` | the share of a core that the clients needed |
//! | `memory` | resident when the turn ends |
//! | `memory_used_share` | of the server's memory limit, when a replay begins |
//! | `consumed_batches` | by all consumers together |
//! | `read_bytes` | from the device by the server |
//! | `fetch_p99` and so on | of stored records: from a request to its response |
//! | `end_to_end_p99` and so on | at the tail: from a batch's due time to its consumer |
//! | `compiler_share` | of Kafka's CPU time that Java's compilers took |

pub mod catch_up;
mod consumers;
mod full_cache;
mod replay;
mod restarts;
mod session;
mod turn;

use std::collections::BTreeSet;
use std::time::Duration;

use super::alternation::{self, Rounds};
use super::contender::{Cores, Launch};
use super::findings::leave_out;
use super::steady::{Entrant, Servers};
use super::work::IN_FLIGHT;
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::experiments::load::{Kind, Pace, Plan, Reach};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, choice, number, same, scaled};
use crate::record::Recorder;
use turn::Turn;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "reads",
    question: "What does reading cost: from memory, from the device, and at the tail?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 10, normal: 450, full: 1800 },
    run,
};

const MB: u64 = 1_000_000;
/// The records of a cold turn must exceed the 32 MiB that a shard's read buffers keep for further
/// readers, because dropping the page cache leaves those.
const COLD_BYTES_MIN: u64 = 36 * MB;
const PARAMETERS: &[Parameter] = &[
    choice(
        "load",
        &[
            "all",
            "warm",
            "cold",
            "small",
            "fanout",
            "wide",
            RESTARTED,
            replay::NAME,
            replay::WITH_TLS,
        ],
        "which of them",
    ),
    number(
        "stored_bytes",
        scaled(COLD_BYTES_MIN, 400 * MB, 400 * MB),
        MB..=100_000 * MB,
        "bytes",
        "that `warm`, `cold` and `small` read",
    ),
    number("consumers", scaled(3, 50, 50), 1..=500, "", "of `fanout`"),
    number("wide_partitions", scaled(40, 1000, 1000), 20..=10_000, "", "of `wide`"),
    number("replay_partitions_each", scaled(2, 16, 16), 1..=1000, "", "of six consumers"),
    number(
        "replay_segment_bytes",
        scaled(8 * MB, 1 << 30, 1 << 30),
        MB..=1 << 30,
        "bytes",
        "of each partition's full segment, and of a turn",
    ),
    full_cache::BYTES,
    number("turns", scaled(1, 7, 15), 1..=1000, "", "of each contender with each load"),
    number("turn_ms", scaled(100, 1000, 2000), 10..=600_000, "ms", "at the tail twice as long"),
    number("memory_cap", same(2 << 30), 128 << 20..=1 << 40, "bytes", "twice Kafka's heap"),
    number("kafka_warm_up_ms", scaled(0, 20_000, 300_000), 0..=600_000, "ms", "for each load"),
];

const RESTARTED: &str = "restarted";
const FEW_PARTITIONS: i32 = 4;
const FETCH_BYTES: i32 = 1 << 20;
/// Room for one stored batch.
const SMALL_FETCH_BYTES: i32 = 17_000;

/// A topic, and the consumers that read it.
#[derive(Clone)]
struct Load {
    name: &'static str,
    reading: Reading,
    /// The plan that names the topic. It either fills the topic beforehand, or produces while the
    /// consumers read.
    producers: Plan,
    consumers: i32,
    /// The number of partitions per consumer. They are assigned round-robin.
    partitions_each: i32,
    /// The limit of a partition in one response.
    fetch_bytes: i32,
}

/// Which records the consumers of a load read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    /// The stored records from the page cache, again and again for the time of a turn.
    Repeatedly,
    /// The stored records once, after they were dropped from the page cache.
    OnceCold,
    /// The records that are produced during the turn.
    AtTail,
    /// Like `OnceCold`, but partition `n` is read only in the `n`th range of this many offsets.
    Replay { offsets_each: i64 },
    /// Like `Repeatedly`, but only this many offsets at the start of each partition.
    Start { offsets: i64 },
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = Cores::allowed();
    notes(context, recorder);
    let is_chosen = |name| {
        ["all", name].contains(&context.parameters.choice("load"))
            && 0 < rounds(context, name).count()
    };
    let mut loads = Vec::from(steady_loads(context));
    loads.retain(|load| is_chosen(load.name));
    if !loads.is_empty() {
        compare(context, recorder, &cores, &loads)?;
    }

    for name in [RESTARTED, replay::NAME, replay::WITH_TLS] {
        if !is_chosen(name) {
            continue;
        }
        let load = match name {
            RESTARTED => stored(name, Reading::OnceCold),
            _ => match replay::load(context, name) {
                Ok(load) => load,
                Err(failure) => {
                    leave_out(context, recorder, name, failure);
                    continue;
                }
            },
        };
        recorder.vary("load", name);
        restarts::compare(context, recorder, &cores, &load, rounds(context, name))?;
    }
    Ok(())
}

fn rounds(context: &Context, load: &str) -> Rounds {
    match load {
        replay::NAME => Rounds::of_main_load(context, "turns"),
        "warm" | replay::WITH_TLS => Rounds::on_first_disk(context, "turns"),
        _ => Rounds::of_further_load(context, "turns"),
    }
}

/// Runs loads on servers that stay up.
fn compare(
    context: &Context,
    recorder: &mut Recorder,
    cores: &Cores,
    loads: &[Load],
) -> Result<(), ExperimentError> {
    let servers = Servers::start(context, cores, Launch::default())?;
    let entrants = servers.entrants();
    let mut topics = BTreeSet::new();
    for load in loads {
        let name = load.name;
        recorder.vary("load", name);
        if topics.insert(&load.producers.topic) {
            entrants.iter().try_for_each(|entrant| prepare(context, entrant, load))?;
        }
        for entrant in &entrants {
            let turn = || Ok(Turn::take(context, entrant, load)?.compiler_share());
            entrant.warm_up(context, cores, turn)?;
        }
        let rounds = rounds(context, name);
        alternation::alternate(context, recorder, name, &entrants, rounds, |entrant, recorder| {
            Turn::take(context, entrant, load)?.record(recorder, entrant, load);
            Ok(())
        })?;
    }
    servers.discard()
}

/// Creates the load's topic, and produces the records that it reads, if they are stored that way.
fn prepare(context: &Context, entrant: &Entrant<'_>, load: &Load) -> Result<(), ExperimentError> {
    let plan = &load.producers;
    entrant.create_topic(context, plan)?;
    if let Reading::AtTail | Reading::Replay { .. } = load.reading {
        return Ok(());
    }
    entrant.fill(context, plan, context.parameters.number("stored_bytes") / plan.batch_bytes())
}

fn plan(topic: &str) -> Plan {
    Plan {
        is_direct: true,
        partitions: FEW_PARTITIONS,
        reach: Reach::Keyed,
        in_flight: IN_FLIGHT,
        is_sliced: false,
        ..Plan::new(Kind::Produce, "", topic)
    }
}

/// Returns a load in which each partition of the stored records has a consumer.
fn stored(name: &'static str, reading: Reading) -> Load {
    Load {
        name,
        reading,
        producers: Plan { connections: 2, batch_records: 16, record_bytes: 984, ..plan("stored") },
        consumers: FEW_PARTITIONS,
        partitions_each: 1,
        fetch_bytes: FETCH_BYTES,
    }
}

fn steady_loads(context: &Context) -> [Load; 5] {
    let time = Duration::from_millis(context.parameters.number("turn_ms"));
    let paced = |topic, rate| Plan {
        pace: Pace::Rate(rate),
        record_bytes: 234,
        is_stamped: true,
        warm_up: time / 10,
        counted: 2 * time,
        ..plan(topic)
    };
    let at_tail = |name, consumers, producers: Plan| Load {
        name,
        reading: Reading::AtTail,
        partitions_each: producers.partitions,
        producers,
        consumers,
        fetch_bytes: FETCH_BYTES,
    };
    let fanout = Plan { connections: 4, batch_records: 4, ..paced("fanout", 500.0) };
    let wide = Plan {
        partitions: context.parameters.small("wide_partitions"),
        connections: 8,
        request_batches: 20,
        batch_records: 2,
        ..paced("wide", 400.0)
    };
    [
        stored("warm", Reading::Repeatedly),
        stored("cold", Reading::OnceCold),
        Load {
            consumers: 1,
            fetch_bytes: SMALL_FETCH_BYTES,
            ..stored("small", Reading::Repeatedly)
        },
        at_tail("fanout", context.parameters.small("consumers"), fanout),
        at_tail("wide", 1, wide),
    ]
}

/// The method, for the report.
fn notes(context: &Context, recorder: &mut Recorder) {
    let number = |name: &str| context.parameters.number(name);
    recorder.note(&format!(
        "Four partitions hold {} MB in batches of 16 kB. In *warm*, four consumers each read one \
         of them again and again, 1 MiB at a time. In *cold* they read once, after the files were \
         dropped from the page cache. In *small*, one consumer fetches one batch at a time. \
         *After a restart*, no server is warmed up.",
        number("stored_bytes") / MB,
    ));
    recorder.note(&format!(
        "In *fanout*, {} consumers each follow all of four partitions, which get 500 batches of \
         1 kB a second. In *wide*, one consumer follows {} partitions, which get 400 requests a \
         second with twenty batches of two 250-byte records. The CPU time includes these writes. \
         A latency runs from when a batch was due at its producer to when a consumer has it.",
        number("consumers"),
        number("wide_partitions"),
    ));
    recorder.note(&format!(
        "In *replay*, {} consumers divide {} partitions among them as a group does, though without \
         a coordinator. Each partition has a sealed segment of {} MB in batches of 4 kB. These \
         segments are links to one file, so each partition is read in another part, once and from \
         the device. *With TLS*, they speak TLS 1.3, and the server still has one core.",
        replay::CONSUMERS,
        replay::partitions(context),
        number("replay_segment_bytes") / MB,
    ));
    recorder.note(&format!(
        "Every server is restarted before each turn of a replay. If the harness can make a cgroup, \
         that limits the server and its page cache to {} MiB, and another file then fills that \
         page cache.",
        number(full_cache::BYTES.name) >> 20,
    ));
    if context.engines.contains(&EngineName::Kafka) {
        recorder.note(&format!(
            "Kafka's limit is higher by the size of its JVM. After each start for a replay, it \
             sends a few records from memory until Java's compilers are nearly idle, for about {} \
             s at most.",
            f64_of(number("kafka_warm_up_ms")) / 1e3,
        ));
    }
    recorder.note(&format!(
        "Each consumer has a fetch session, and each server has one core. Unless the records end \
         it, a turn lasts {} s, and at the tail twice as long.",
        f64_of(number("turn_ms")) / 1e3,
    ));
    if context.appendix.is_measured() {
        recorder
            .note(&format!("A load has {}.", Rounds::of_main_load(context, "turns").describe()));
    }
}
