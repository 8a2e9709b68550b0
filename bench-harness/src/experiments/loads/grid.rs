//! Is the ring engine the slower one anywhere: at any batch size, partition count, mode or file
//! system?
//!
//! `load` is `produce` or `fetch`, both flat out and one batch a request, or `round-trip`: produce
//! with one request under way, to the first of `partitions` only.
//!
//! The figures are those of [`turns`], for each engine, `load`, `batch_records` and `partitions`.

use std::time::Duration;

use itertools::iproduct;

use super::turns::{self, Setup};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::batches;
use crate::experiments::load::{Kind, Plan};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::{u64_of, usize_of};
use crate::parameters::{Parameter, Scaled, choice, number, numbers, scaled, sweep};
use crate::record::{Picture, Recorder, picture};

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
        turns::compare(context, recorder, &title, setups, &plan, parameters.length("turns"))?;
        progress.advance(1);
    }
    Ok(())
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
