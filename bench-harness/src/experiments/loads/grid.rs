//! Is the ring engine the slower one anywhere: at any batch size, partition count, mode or file
//! system?
//!
//! `load` is `produce` or `fetch`, both flat out and one batch a request, or `round-trip`: produce
//! with one request under way, to the first of `partitions` only.
//!
//! The speed of a shared machine drifts by a third within seconds, so only short turns resolve a
//! few per cent between engines. Every point has new servers.
//!
//! The figures are those of [`totals`], for each engine, `load`, `batch_records` and `partitions`.

mod totals;

use std::time::Duration;

use itertools::iproduct;

use super::alternation::{self, Rounds};
use super::contender::{Cores, run_on};
use super::setup::Setup;
use super::steady::Servers;
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::batches;
use crate::experiments::load::{Kind, Plan};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::{pin, u64_of, usize_of};
use crate::parameters::{Parameter, Scaled, choice, number, numbers, scaled, sweep};
use crate::record::{Picture, Recorder, picture};
use totals::Total;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "grid",
    question: "Is the ring engine slower than plain files at any batch size or partition count?",
    parameters: PARAMETERS,
    engines: &[],
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 2, normal: 50, full: 400 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    choice("loads", LOADS, "which of them"),
    numbers("batch_records", sweep(&[1, 20], &[1, 50, 1000]), 1..=1000, "", "of 1,000 bytes each"),
    numbers("partitions", sweep(&[2], &[1, 64]), 1..=1000, "", "of the topic"),
    number("turns", scaled(2, 16, 40), 1..=1000, "", "of each engine at each point"),
    number("turn_ms", scaled(10, 40, 200), 10..=1000, "ms", "for which requests are sent"),
];

const LOADS: &[&str] = &["all", "produce", "round-trip", "fetch"];
const RECORD_BYTES: u64 = 1000;
const CONNECTIONS: i32 = 4;
/// The bytes in flight on a connection. More would only lengthen the wait for a turn's last
/// responses.
const IN_FLIGHT_BYTES: u64 = 2 << 20;
const IN_FLIGHT_MAX: u64 = 64;
/// Fetches read from at least so much data.
const FETCH_DATA_BYTES: u64 = 16 << 20;

/// Measures one point: a new server of each setup gets `count` turns of the plan.
pub fn compare(
    context: &Context,
    recorder: &mut Recorder,
    title: &str,
    setups: &[Setup],
    plan: &Plan,
    count: usize,
) -> Result<(), ExperimentError> {
    let cores = Cores::allowed();
    let servers = Servers::start_setups(context, &cores, setups)?;
    let entrants = servers.entrants();
    pin(cores.all[cores.all.len() - 1])?;
    let mut turn_bytes = 0;
    for entrant in &entrants {
        if plan.kind == Kind::Fetch {
            entrant.fill(context, plan, batches_to_fetch(plan))?;
        }
        // This turn doesn't count: it meets new partitions, and buffers of another size.
        let turn = entrant.measure(context, || entrant.drive(context, plan))?;
        turn_bytes = turn.outcome.tally.bytes_ever().max(turn_bytes);
    }

    let mut totals = Vec::from_iter(entrants.iter().map(|entrant| Total::new(entrant.name)));
    let rounds = Rounds::alike(u32::try_from(count).expect("the parameter is bounded"));
    alternation::alternate(context, recorder, title, &entrants, rounds, |entrant, _| {
        context.check()?;
        if plan.kind != Kind::Fetch {
            warm::touch_and_free(2 * turn_bytes);
        }
        // The server does not settle, because so short a turn would then only fill empty caches.
        let turn = entrant.measure(context, || entrant.drive(context, plan))?;
        let total = totals.iter_mut().find(|total| total.name == entrant.name);
        total.expect("each entrant has a total").add(&turn);
        Ok(())
    })?;
    run_on(&cores.all)?;
    totals::record(recorder, title, &totals);
    servers.discard()
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    declare_pictures(context, recorder);
    let parameters = &context.parameters;
    let widths = parameters.numbers("partitions");
    let sizes = parameters.numbers("batch_records");
    let loads =
        LOADS[1..].iter().filter(|load| ["all", **load].contains(&parameters.choice("loads")));
    let points = iproduct!(loads.copied(), widths.iter().copied(), sizes);
    let points =
        Vec::from_iter(points.filter(|point| point.0 != "round-trip" || point.1 == widths[0]));
    let progress = context.progress(u64_of(points.len()), "points of the grid");
    let setups = [EngineName::Uring, EngineName::PlainFile, EngineName::PlainPool]
        .map(|engine| Setup { name: engine.name(), engine, settings: &[] });
    for (load, partitions, batch_records) in points {
        recorder.vary("load", load);
        recorder.vary("batch_records", batch_records);
        recorder.vary("partitions", partitions);
        let batch = batches::length(batch_records, RECORD_BYTES);
        let is_alone = load == "round-trip";
        let in_flight = (IN_FLIGHT_BYTES / batch).clamp(1, IN_FLIGHT_MAX);
        let plan = Plan {
            partitions: i32::try_from(partitions).expect("bounded by the table"),
            connections: if is_alone { 1 } else { CONNECTIONS },
            in_flight: if is_alone { 1 } else { usize_of(in_flight) },
            batch_records: usize_of(batch_records),
            record_bytes: usize_of(RECORD_BYTES),
            fetch_bytes: i32::try_from(batch).expect("bounded by the table"),
            counted: Duration::from_millis(parameters.number("turn_ms")),
            ..Plan::new(if load == "fetch" { Kind::Fetch } else { Kind::Produce }, "", "load")
        };
        // The pool only syncs, so without syncs it is the plain-file engine once more.
        let has_syncs = plan.kind == Kind::Produce && context.mode() == Some(Mode::Device);
        let setups = if has_syncs { &setups[..] } else { &setups[..2] };
        let title = format!("{load}: partitions {partitions}, batches of {batch_records} records");
        compare(context, recorder, &title, setups, &plan, parameters.length("turns"))?;
        progress.advance(1);
    }
    Ok(())
}

fn batches_to_fetch(plan: &Plan) -> u64 {
    // No partition may stay empty, or a fetch would wait there.
    let each_once =
        plan.partitions.unsigned_abs().next_multiple_of(plan.connections.unsigned_abs());
    (FETCH_DATA_BYTES / plan.batch_bytes()).max(each_once.into())
}

fn declare_pictures(context: &Context, recorder: &mut Recorder) {
    let see = "Where a line of plain files lies above that of the ring engine, the ring loses.";
    for partitions in context.parameters.numbers("partitions") {
        for load in ["produce", "fetch"] {
            let draw = picture::Kind::scaling(&["throughput"], "batch_records");
            let title = format!("Throughput of {load} by batch size, partitions: {partitions}");
            let picture = Picture::new(&format!("{load}-{partitions}"), &title, see, draw);
            recorder.picture(picture.only("load", load).only("partitions", partitions));
        }
    }
}
