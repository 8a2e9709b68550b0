//! What does the same load cost when it is spread over more and more partitions?
//!
//! The figures are those of [`steady`](super::steady), for each number of `partitions`. Kafka
//! does not sync here, because one core could not sync this many batches one by one. uringlog runs
//! in both modes.

use std::time::Duration;

use itertools::Itertools;

use super::alternation::{self, Rounds};
use super::contender::{Cores, Launch};
use super::steady::{Entrant, Servers};
use super::work::IN_FLIGHT;
use crate::cell::{Context, Experiment, Mode};
use crate::engines::server::block_on;
use crate::engines::topic;
use crate::experiments::load::{Kind, Pace, Plan, Reach};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, number, numbers, same, scaled, sweep};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "growth",
    question: "What does the same load cost on 100 partitions, and on 10,000?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 5, normal: 600, full: 2500 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    numbers("partitions", sweep(&[10, 30], &[100, 1000, 10_000]), 10..=10_000, "", "in turn"),
    number("requests", same(400), 1..=100_000, "requests/s", "each with ten batches"),
    number("turns", scaled(1, 5, 15), 1..=1000, "", "of each contender at each point"),
    // A turn spans the interval of 8 s at which uringlog syncs slow partitions.
    number("turn_ms", scaled(100, 9000, 15_000), 10..=600_000, "ms", "after a lead-in"),
    number("memory_cap", same(2 << 30), 128 << 20..=1 << 40, "bytes", "twice Kafka's heap"),
    number("kafka_warm_up_ms", scaled(0, 30_000, 300_000), 0..=600_000, "ms", "at each point"),
    warm::REST,
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = Cores::allowed();
    let parameters = &context.parameters;
    let servers = Servers::start(context, &cores, Launch::default())?;
    let entrants = servers.entrants();
    let mut plan = plan(context, recorder);
    for entrant in &entrants {
        entrant.create_topic(context, &plan)?;
    }
    for partitions in parameters.numbers("partitions").into_iter().sorted().dedup() {
        let before = plan.partitions;
        plan.partitions = i32::try_from(partitions).expect("bounded by the table");
        let pace = Pace::Closed { requests_max: u64::MAX };
        let warm_up = Plan { pace, counted: plan.counted / 5, ..plan.clone() };
        for entrant in &entrants {
            grow(entrant, &plan, before)?;
            // The first entry of an index is far more expensive than the others, so every index
            // gets its first entry here, before the measurement.
            entrant.fill(context, &plan, 3 * partitions)?;
            let turn = || Ok(entrant.turn(context, &warm_up)?.compiler_share());
            entrant.warm_up(context, &cores, turn)?;
        }
        warm::rest(context);
        recorder.vary("partitions", partitions);
        let load = format!("{partitions} partitions");
        let rounds = Rounds::of_main_load(context, "turns");
        let turn = |entrant: &Entrant<'_>| entrant.turn(context, &plan);
        alternation::compare(context, recorder, &load, &entrants, rounds, turn)?;
    }
    servers.discard()
}

fn grow(entrant: &Entrant<'_>, plan: &Plan, before: i32) -> Result<(), ExperimentError> {
    entrant.server.resume()?;
    block_on(async {
        let client = entrant.server.client().await?;
        let name = entrant.topic(plan);
        // Kafka opens all new partitions before it serves one, which has to fit a client's timeout.
        for from in (before..plan.partitions).step_by(1000) {
            let total = plan.partitions.min(from + 1000);
            client.add_partitions(&name, total).await?;
            topic::await_partitions(&client, &name, from..total).await?;
        }
        Ok(())
    })?;
    entrant.server.pause()
}

/// Returns the plan for one partition, and records its description.
fn plan(context: &Context, recorder: &mut Recorder) -> Plan {
    let [rate, turns, ms] =
        ["requests", "turns", "turn_ms"].map(|name| context.parameters.number(name));
    let counted = Duration::from_millis(ms);
    recorder.note(&format!(
        "Eight producers together send {rate} requests a second. A request has ten batches of two \
         250-byte records, for the next ten partitions. The producers are not idempotent. Each \
         server has one core, and takes {turns} turns of {} s at each point.",
        counted.as_secs_f64(),
    ));
    Plan {
        is_direct: true,
        pace: Pace::Rate(f64_of(rate)),
        connections: 8,
        reach: Reach::Keyed,
        in_flight: IN_FLIGHT,
        request_batches: 10,
        batch_records: 2,
        record_bytes: 234,
        warm_up: counted / 20,
        counted,
        ..Plan::new(Kind::Produce, "", "growing")
    }
}
