//! When does a segment roll by size, what do its files look like, and what does a roll cost?
//!
//! [`workload`] says what is appended, [`phenomenon`] reads the files back, [`cost`] times the
//! appends that roll against those that don't, [`prepared`] what prepared next segments would save.

pub(super) mod cost;
pub(super) mod phenomenon;
mod prepared;
pub mod workload;

use super::through::{THROUGH, uses_library};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::reach;
use crate::failure::ExperimentError;
use crate::parameters::{Parameter, Scaled, flag, number, numbers, same, scaled};
use crate::record::Recorder;

use workload::{KIB_RECORDS, KIB_RECORDS_ONLY, NUMBERED_RECORDS, TOPIC, TWO_PARTITIONS, Workload};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "roll-by-size",
    question: "Where does segment.bytes cut a log, what is left of each file, and what does the \
               append that rolls cost?",
    parameters: PARAMETERS,
    engines: EngineName::SERVERS,
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 4, normal: 10, full: 600 },
    run,
};

/// The parameters that describe a workload. If one of them is set, only that workload runs.
pub const OF_THE_WORKLOAD: &[&str] = &[
    "record_size",
    "records",
    "batch_records",
    "small_records",
    "numbered",
    "segment_bytes",
    "index_interval_bytes",
    "partitions",
];

/// A parameter that the report's three main experiments share.
pub const DETAILS: Parameter =
    flag("details", true, "false: only the main picture and the default server's latencies");

/// Whether a round repeats what the files show. Without details, later rounds only time requests.
pub fn reads_files(context: &Context) -> bool {
    context.round == 0 || context.parameters.flag(DETAILS.name)
}

const PARAMETERS: &[Parameter] = &[
    number("record_size", same(1024), 0..=1 << 20, "bytes", "value of a record"),
    number("records", same(4000), 1..=10_000_000, "", "records, without the small ones"),
    number("batch_records", same(15), 1..=1_000_000, "", "records in a batch"),
    flag(
        "small_records",
        true,
        "begin with 23 small records in batches of one: 22 of 106 bytes, one of 116",
    ),
    flag("numbered", false, "a value ends with a hyphen and the record's number"),
    number("segment_bytes", same(1 << 20), 1 << 20..=(1 << 31) - 1, "bytes", "segment.bytes"),
    number("index_interval_bytes", same(4096), 0..=(1 << 31) - 1, "bytes", "index.interval.bytes"),
    number("partitions", same(1), 1..=1000, "", "partitions that take the batches in rotation"),
    THROUGH,
    DETAILS,
    flag("cost", true, "time the appends that roll, too"),
    numbers(
        "cost_partitions",
        Scaled { quick: &[1, 8], normal: &[1, 10, 100], full: &[1, 10, 100, 1000] },
        1..=1000,
        "",
        "partitions that roll together",
    ),
    number(
        "cost_rolls",
        scaled(40, 300, 3000),
        3..=1_000_000,
        "",
        "rolls to be timed at each number of partitions, three of each at least",
    ),
    number(
        "cost_batches",
        same(16),
        4..=1000,
        "",
        "batches that fit a segment where rolls are timed",
    ),
    flag("prepared", true, "time rolls to prepared next segments, too"),
    flag("preallocate", false, "Kafka's preallocate, where rolls are timed"),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let asked = Workload::asked(parameters, &KIB_RECORDS)?;
    let mut workloads = vec![asked.clone()];
    if parameters.flag("details") && !parameters.is_any_set(OF_THE_WORKLOAD) {
        workloads.extend([KIB_RECORDS_ONLY, NUMBERED_RECORDS, TWO_PARTITIONS]);
    }
    if !reads_files(context) {
        workloads.clear();
    }
    reach::by_each(context, recorder, async |reach, recorder| {
        for (number, workload) in workloads.iter().enumerate() {
            let topic = format!("{TOPIC}-{number}");
            let settings = workload.settings();
            let sink = reach.topic(&topic, workload.partition_count(), &settings).await?;
            workload.declare(recorder);
            if number == 0 && reach.is_measured(context) {
                phenomenon::growth(context, &sink, workload, recorder).await?;
            } else {
                workload.play(context, &sink).await?;
            }
            // Before the engine is closed: that would cut the active indexes to their length.
            phenomenon::record(&sink, workload, recorder).await?;
        }
        Ok(())
    })?;
    phenomenon::notes(recorder);
    asked.declare(recorder);
    if !parameters.flag("cost") {
        return Ok(());
    }
    if parameters.choice("through") != "library" {
        cost::through_the_wire(context, recorder)?;
    }
    if !uses_library(context) || !parameters.flag("details") {
        return Ok(());
    }
    recorder.vary("through", "library");
    cost::run(context, recorder)?;
    if parameters.flag("prepared") { prepared::run(context, recorder) } else { Ok(()) }
}
