//! How long does a producer wait beside consumers that catch up, and what does it cost them?
//!
//! The loads are `producer`, `consumers`, `both`, and `busy`, which is the producer beside a loop
//! on every core.
//!
//! # Figures
//!
//! | figure | holds |
//! |---|---|
//! | `produce_p99` and so on | from when a request was due to its response |
//! | `generator_late_p99` | how late one request in a hundred was sent |
//! | `generator_busy` | the share of their cores that the clients needed |
//! | `throughput` | bytes/s of batches that the consumers got together, after the lead-in |
//! | `read_bytes` | from the device by the server |

mod backlog;
mod turn;

use std::time::Duration;

use super::{FETCH_BYTES, FEW_PARTITIONS, Load, MB, Reading, prepare};
use crate::cell::{Context, Experiment, Mode};
use crate::engines::server::SHARDS;
use crate::experiments::busy_cores;
use crate::experiments::load::{Kind, Pace, Plan, Reach};
use crate::experiments::loads::alternation::{self, Rounds};
use crate::experiments::loads::contender::{Cores, Launch, SERVER_SHARDS};
use crate::experiments::loads::steady::Servers;
use crate::experiments::loads::work::IN_FLIGHT;
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, number, same, scaled};
use crate::record::Recorder;
use turn::{Clients, Turn};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "catch-up",
    question: "How long does a producer wait beside busy cores, or consumers that catch up?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 3, normal: 300, full: 2000 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    number(
        "stored_bytes",
        scaled(8 * MB, 400 * MB, 400 * MB),
        8 * MB..=100_000 * MB,
        "bytes",
        "that the consumers read",
    ),
    number("request_rate", same(300), 1..=100_000, "requests/s", "of the producer"),
    SERVER_SHARDS,
    number("turns", scaled(1, 7, 15), 1..=1000, "", "of each contender with each load"),
    // The p99 of a turn then has over twenty requests above it.
    number("turn_ms", scaled(100, 7000, 15_000), 10..=600_000, "ms", "after a lead-in"),
    number("memory_cap", same(2 << 30), 128 << 20..=1 << 40, "bytes", "twice Kafka's heap"),
    number("kafka_warm_up_ms", scaled(0, 20_000, 300_000), 0..=600_000, "ms", "at most"),
];

const RECORD_BYTES: usize = 200;
/// With many connections, a request rarely waits for the one before it on its connection.
const CONNECTIONS: i32 = 32;

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = Cores::allowed();
    notes(context, recorder);
    let producer = producer(context);
    let consumers = consumers(context);
    let both = Clients { producer: Some(&producer), consumers: Some(&consumers), busy_cores: &[] };
    // The other loads get half the time.
    let shorter = |plan: &Plan| Plan { counted: plan.counted / 2, ..plan.clone() };
    let lone_producer = shorter(&producer);
    let lone_consumers = Load { producers: shorter(&consumers.producers), ..consumers.clone() };
    let alone = Clients { producer: Some(&lone_producer), consumers: None, ..both };
    let reading = Clients { producer: None, consumers: Some(&lone_consumers), ..both };
    // Busy cores would also delay the process that models a second disk.
    let on_first_disk = Rounds::on_first_disk(context, "turns");
    let loads = [
        ("producer", alone, on_first_disk),
        ("busy", Clients { busy_cores: &cores.all, ..alone }, on_first_disk),
        ("consumers", reading, Rounds::of_further_load(context, "turns")),
        ("both", both, Rounds::of_main_load(context, "turns")),
    ];

    let shards = context.parameters.number(SERVER_SHARDS.name).to_string();
    let servers = Servers::start(context, &cores, Launch::with(&[(SHARDS, &shards)]))?;
    let entrants = servers.entrants_with_syncing_kafka();
    for entrant in &entrants {
        prepare(context, entrant, &consumers)?;
        entrant.create_topic(context, &producer)?;
        let turn = || Ok(Turn::take(context, entrant, both)?.compiler_share);
        entrant.warm_up(context, &cores, turn)?;
    }
    for (name, clients, rounds) in loads {
        recorder.vary("load", name);
        alternation::alternate(context, recorder, name, &entrants, rounds, |entrant, recorder| {
            let take = || Turn::take(context, entrant, clients);
            let turn = match clients.producer {
                Some(_) => alternation::unless_paused(context, take, |turn| turn.device)?,
                None => take()?,
            };
            turn.record(recorder);
            Ok(())
        })?;
    }
    servers.discard()
}

/// Returns a plan with the times of a turn.
fn plan(context: &Context, topic: &str) -> Plan {
    let counted = Duration::from_millis(context.parameters.number("turn_ms"));
    Plan {
        is_direct: true,
        partitions: FEW_PARTITIONS,
        reach: Reach::Keyed,
        warm_up: counted / 8,
        counted,
        ..Plan::new(Kind::Produce, "", topic)
    }
}

fn producer(context: &Context) -> Plan {
    Plan {
        pace: Pace::Rate(f64_of(context.parameters.number("request_rate"))),
        connections: CONNECTIONS,
        record_bytes: RECORD_BYTES,
        ..plan(context, "light")
    }
}

fn consumers(context: &Context) -> Load {
    // Large batches bypass the journal, which halves the time to store them on a slow disk.
    let producers = Plan {
        in_flight: IN_FLIGHT,
        batch_records: 500,
        record_bytes: 1000,
        ..plan(context, "backlog")
    };
    Load {
        name: "consumers",
        reading: Reading::OnceCold,
        producers,
        consumers: FEW_PARTITIONS,
        partitions_each: 1,
        fetch_bytes: FETCH_BYTES,
    }
}

/// Records the method, for the report.
fn notes(context: &Context, recorder: &mut Recorder) {
    let number = |name: &str| context.parameters.number(name);
    recorder.note(&format!(
        "The producer sends {} requests a second over {CONNECTIONS} connections to four \
         partitions, each with one record of {RECORD_BYTES} bytes and `acks=all`.",
        number("request_rate"),
    ));
    recorder.note(&format!(
        "Four other partitions hold {} MB in batches of 500 kB. Four consumers each read one of \
         them from the device, 1 MiB at a time. A consumer that reaches the end drops its \
         partition from the page cache, and starts again.",
        number("stored_bytes") / MB,
    ));
    recorder.note(busy_cores::METHOD);
    recorder.note(&format!(
        "Each server has one core. A turn of the producer beside the consumers lasts {} s after a \
         lead-in, and any other turn half as long.",
        f64_of(number("turn_ms")) / 1e3,
    ));
    if context.appendix.is_measured() {
        recorder
            .note(&format!("A load has {}.", Rounds::of_main_load(context, "turns").describe()));
    }
}
