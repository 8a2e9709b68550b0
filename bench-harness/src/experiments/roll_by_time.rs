//! When does a segment roll by its age, whose clock counts, and what do many rolls at once cost?
//!
//! [`workload`] appends records whose timestamps lie some time apart, without waiting.
//! [`full_index`] shows the roll that a full index causes. [`idle`] runs two logs under a real
//! clock, one of which gets no records. [`jitter`] times many partitions whose segments began
//! together.
//!
//! # Figures
//!
//! Workload:
//!
//! - `base_offsets`, `log_end_offset`, `log_bytes`, `closed_log_bytes`, `closed_index_bytes`,
//!   `closed_time_index_bytes`, `active_index_bytes`, ...: as in roll-by-size, of the log of
//!   `records` records; one set for each `timestamps`
//!
//! Full index:
//!
//! - `full_index_base_offsets`: base offsets, for each `index_timestamps` (`rising`: each
//!   record has a time of its own, `equal`: all have the same)
//! - `full_index_closed_index_bytes`, `full_index_closed_time_index_bytes`: sizes of the closed
//!   segments' indexes
//!
//! Idle:
//!
//! - `busy_segments`, `idle_segments`, `idle_segments_after_append`: segments of the log that
//!   got records all the time, of the one that got one at the beginning, and of the latter
//!   after one more record
//! - `idle_record_age_ms`: how old the first record was then
//!
//! Jitter:
//!
//! - `first_roll_ms`: for each partition, how much later than the first record of the first
//!   segment that of the second is, for each of `jitter_ms`
//! - `most_that_roll_together`: partitions that roll in the same turn at most
//! - `rolls`: of all partitions
//! - `append_that_rolls_*`, `other_append_*`: latency of appends
//! - `turn_that_rolls_*`, `other_turn_*`: until all partitions of a turn have their
//!   acknowledgement

mod full_index;
mod idle;
mod jitter;
mod workload;

use super::through::{THROUGH, uses_library};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::reach;
use crate::failure::ExperimentError;
use crate::parameters::{Parameter, Scaled, choice, number, numbers, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "roll-by-time",
    question: "When is a segment old enough to roll, by which clock, and what does it cost when \
               many roll together?",
    parameters: PARAMETERS,
    engines: EngineName::ALL,
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 2, normal: 11, full: 120 },
    run,
};

/// A week.
const MS_MAX: u64 = 7 * 86_400_000;
/// The parameters that describe a workload. If one of them is set, only that workload runs.
const OF_THE_WORKLOAD: &[&str] =
    &["segment_ms", "records", "record_gap_ms", "record_size", "first_record_size", "timestamps"];

const PARAMETERS: &[Parameter] = &[
    number("segment_ms", same(10_000), 1..=MS_MAX, "ms", "segment.ms"),
    number("records", same(3), 1..=100_000, "", "records, one in a batch"),
    number(
        "record_gap_ms",
        same(10_000),
        0..=MS_MAX,
        "ms",
        "between the timestamps of a record and the next",
    ),
    number("record_size", same(6), 0..=10_000, "bytes", "value of a record"),
    number("first_record_size", same(5), 0..=10_000, "bytes", "value of the first one"),
    choice(
        "timestamps",
        &["rising", "falling", "none"],
        "each record later than the one before it, earlier, or without a time",
    ),
    THROUGH,
    number(
        "segment_index_bytes",
        same(120),
        48..=1 << 20,
        "bytes",
        "segment.index.bytes, where an index fills up",
    ),
    number(
        "index_records",
        scaled(24, 50, 50),
        1..=100_000,
        "",
        "records, where an index fills up",
    ),
    number(
        "idle_segment_ms",
        scaled(100, 500, 2000),
        20..=60_000,
        "ms",
        "segment.ms under a real clock",
    ),
    number("idle_spans", same(5), 2..=1000, "", "so many times that is waited for"),
    numbers(
        "jitter_ms",
        Scaled::same(&[0, 10_000]),
        0..=MS_MAX,
        "ms",
        "values of segment.jitter.ms; those above jitter_segment_ms count as that",
    ),
    number(
        "jitter_segment_ms",
        same(10_000),
        1..=MS_MAX,
        "ms",
        "segment.ms, where jitter is swept",
    ),
    number("jitter_gap_ms", same(500), 1..=MS_MAX, "ms", "between a turn and the next"),
    number(
        "jitter_partitions",
        scaled(8, 100, 500),
        1..=1000,
        "",
        "partitions whose segments begin together",
    ),
    number(
        "jitter_turns",
        scaled(45, 200, 500),
        2..=100_000,
        "",
        "batches for each of them, a record in each",
    ),
    number("jitter_record_size", same(1000), 0..=10_000, "bytes", "their values"),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let mut workloads = vec![workload::Workload::asked(parameters)];
    if !parameters.is_any_set(OF_THE_WORKLOAD) {
        workloads.extend(workload::others());
    }
    reach::by_each(context, recorder, async |reach, recorder| {
        for (number, workload) in workloads.iter().enumerate() {
            workload.run(reach, number, recorder).await?;
        }
        recorder.vary("timestamps", parameters.choice("timestamps"));
        full_index::run(context, reach, recorder).await?;
        idle::run(context, reach, recorder).await
    })?;
    if uses_library(context) {
        recorder.vary("through", "library");
        jitter::run(context, recorder)?;
    }
    workload::notes(recorder);
    Ok(())
}
