//! How does retention take old records away: which files go, when, in which order; how long does a
//! record really live; and what does a pass that deletes cost those who append and fetch meanwhile?
//!
//! [`stages`] shows the two stages of a deletion, by `retention.ms` and by `retention.bytes`,
//! [`lifetime`] how long records live, [`held`] what one record from the future does, [`cost`] what
//! a pass costs.
//!
//! # Figures
//!
//! Figures of the two stages, with the parameters `through` (`library`, `wire`), `rule` (`time`,
//! `size`) and those of the workload; all read back from names and sizes of files and from the log:
//!
//! - `base_offsets`, `log_bytes`: of all segments before any went (lists).
//! - `deleted_base_offsets`, `deleted_log_bytes`: of those renamed to `.deleted` (lists).
//! - `kept_base_offsets`, `kept_log_bytes`: of those left when all `.deleted` files are gone
//!   (lists); `kept_bytes` is their sum; `kept_index_bytes`, `kept_time_index_bytes`: of the
//!   index files that there are beside them (lists).
//! - `earliest_offset`, `latest_offset`: what can be read afterwards, as ListOffsets answers.
//! - `latest_offset_after_one_more`: when one more record has been appended; offsets go on.
//! - `looks_without_an_active_segment`: how often a look at the directory found no `.log` to write.
//! - `renamed_after`, `gone_after` (s): from the newest record's time to the first `.deleted`
//!   name, and from there to the last one's end.
//!
//! Figures of lifetimes, with the parameter `span_ms`: `oldest_record_lifetime`,
//! `newest_record_lifetime` and `segment_span` (ms; the greatest, the least, and the greatest over
//! the segments that went), `segments_that_went`. Series `age of the oldest record`.
//!
//! Figures of the record from the future: `held_from_offset`, `held_records`,
//! `earliest_after_release`; `released_after` (ms) counts from the time that the record bears.
//!
//! Figures of the cost, with the parameter `cost_segments`: latencies `append_before_pass`,
//! `append_during_pass`, `fetch_before_pass`, `fetch_during_pass` with their quantiles;
//! `segments_deleted`, `files_removed`; `pass_time` (s) from the first segment's renaming until no
//! file of a deleted segment is left.

mod cost;
mod held;
mod lifetime;
mod stages;

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::roll_by_size::workload::{KIB_RECORDS_ONLY, NUMBERED_RECORDS, Workload};
use super::roll_by_size::{DETAILS, OF_THE_WORKLOAD, reads_files};
use super::through::THROUGH;
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::library;
use crate::engines::reach::{Reach, shown_way};
use crate::engines::server::{self, Server};
use crate::failure::ExperimentError;
use crate::parameters::{Parameter, Scaled, flag, number, numbers, same, scaled};
use crate::record::{Better, Recorder, Unit};

use stages::{Rule, Stages};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "retention",
    question: "Which files does retention take away, in which two stages, how long do records \
               really live, and what does a pass cost appends and fetches?",
    parameters: PARAMETERS,
    engines: EngineName::SERVERS,
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 5, normal: 50, full: 400 },
    run,
};

/// Times by the wall clock.
const MS: Unit = Unit { name: "ms", better: Better::None };
/// The interval of retention checks. A shard checks at most every 200 ms, whatever is set.
const CHECK_MS: u64 = 100;

const PARAMETERS: &[Parameter] = &[
    number("record_size", same(1024), 0..=1 << 20, "bytes", "value of a record"),
    number("records", same(4000), 1..=1_000_000, "", "records of the log"),
    number("batch_records", same(15), 1..=1_000_000, "", "records in a batch"),
    flag("numbered", false, "a value ends with a hyphen and the record's number"),
    number("segment_bytes", same(1 << 20), 1 << 20..=INT_MAX, "bytes", "segment.bytes"),
    number(
        "retention_ms",
        scaled(600, 10_000, 10_000),
        1..=HOUR_MS,
        "ms",
        "retention.ms, set when all records are there",
    ),
    number("retention_bytes", same(2 << 20), 0..=1 << 40, "bytes", "retention.bytes"),
    number(
        "file_delete_delay_ms",
        Scaled { quick: 400, normal: 5_000, full: 60_000 },
        // With a shorter delay, the renamed files might never be seen.
        100..=HOUR_MS,
        "ms",
        "file.delete.delay.ms: from the first stage to the second, long enough to be seen",
    ),
    Parameter {
        help: "by what the log is reached; Kafka and the pool by the wire only",
        ..THROUGH
    },
    number(
        "lifetime_retention_ms",
        scaled(400, 2_000, 5_000),
        1..=HOUR_MS,
        "ms",
        "retention.ms where lifetimes are measured and a record comes from the future",
    ),
    numbers(
        "span_ms",
        Scaled {
            quick: &[100, 200, 500],
            normal: &[500, 1000, 2000, 4000],
            full: &[500, 1000, 2000, 4000, 8000, 16_000, 32_000],
        },
        10..=HOUR_MS,
        "ms",
        "segment.ms where lifetimes are measured: how much time a segment spans",
    ),
    number("span_records", same(8), 2..=1000, "", "records appended within such a span"),
    number(
        "future_ms",
        scaled(800, 5_000, 10_000),
        1..=HOUR_MS,
        "ms",
        "how far ahead of the clock the record from the future is",
    ),
    number("future_record", same(3), 0..=7, "", "its offset; each segment has two of 8"),
    DETAILS,
    flag("cost", true, "measure what a pass costs, too; through the server unless through=library"),
    numbers(
        "cost_segments",
        // A segment goes in about 0.2 ms, and a pass has to outlast many appends.
        Scaled { quick: &[1, 400], normal: &[1, 100, 3000], full: &[1, 100, 10_000] },
        1..=100_000,
        "",
        "segments that a pass deletes",
    ),
    number(
        "cost_partitions",
        scaled(4, 8, 8),
        1..=400,
        "",
        "partitions that these segments are spread over, at most",
    ),
    number(
        "cost_before_ms",
        scaled(200, 3_000, 10_000),
        100..=HOUR_MS,
        "ms",
        "how long appends and fetches are timed before a pass",
    ),
    number(
        "cost_interval_us",
        same(2_000),
        100..=1_000_000,
        "us",
        "from one append and fetch to the next ones, while a pass is measured",
    ),
];

/// [`CHECK_MS`] for a server.
const CHECKS: [(&str, &str); 2] =
    [("log.retention.check.interval.ms", "100"), ("log.initial.task.delay.ms", "100")];
const INT_MAX: u64 = (1 << 31) - 1;
const HOUR_MS: u64 = 3_600_000;

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let runs = planned(context)?;
    let is_library = context.engine().is_some_and(|engine| engine.of_library().is_some());
    let parameters = &context.parameters;
    let through = parameters.choice("through");
    if is_library && (through == "library" || (through == "both" && parameters.flag("details"))) {
        recorder.vary("through", "library");
        by_library(context, &runs, recorder)?;
    }
    if !is_library || through != "library" {
        recorder.vary("through", "wire");
        if reads_files(context) {
            let server = Server::start_writing_through(context, "server", &CHECKS)?;
            let histories = server::block_on(all_stages(context, &Reach::Wire(&server), &runs))?;
            server.stop()?;
            record(context, &histories, &runs, recorder);
        } else {
            // Figures of different rounds belong together only if their parameters are the same.
            let (rule, workload) = &runs[0];
            workload.declare(recorder);
            recorder.vary("rule", rule.name());
        }
    }
    // The same way for all engines: the library's figures lack the network.
    if parameters.flag("cost") && through != "library" {
        let server = Server::start(context, "default-server", &CHECKS)?;
        cost::run(context, Some(&server), recorder)?;
        server.stop()?;
    } else if parameters.flag("cost") && is_library {
        cost::run(context, None, recorder)?;
    }
    stages::pictures(context, recorder, shown_way(context));
    notes(recorder);
    Ok(())
}

/// Lists the runs: the configured workload by size and, with `details`, by time. With `details` and
/// no workload set, a second workload runs by size.
fn planned(context: &Context) -> Result<Vec<(Rule, Workload)>, ExperimentError> {
    let parameters = &context.parameters;
    let asked = Workload::asked(parameters, &KIB_RECORDS_ONLY)?;
    if !parameters.flag("details") {
        return Ok(vec![(Rule::Size, asked)]);
    }
    let mut runs = vec![(Rule::Time, asked.clone()), (Rule::Size, asked)];
    if !parameters.is_any_set(OF_THE_WORKLOAD) {
        runs.push((Rule::Size, NUMBERED_RECORDS));
    }
    Ok(runs)
}

/// Runs the stages, the lifetimes and the future record at once on one engine: each mostly waits.
fn by_library(
    context: &Context,
    runs: &[(Rule, Workload)],
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let mut options = library::options(context)?;
    options.retention_check_ms = CHECK_MS;
    options.first_retention_ms = CHECK_MS;
    let (histories, lifetimes, held) = library::with_engine(context, options, async |engine| {
        let reach = Reach::Library(context, engine);
        let lifetimes = lifetime::run(context, engine);
        let held = held::run(context, engine);
        tokio::try_join!(all_stages(context, &reach, runs), lifetimes, held)
    })?;
    record(context, &histories, runs, recorder);
    lifetime::record(context, &lifetimes, recorder);
    held.record(context, recorder);
    Ok(())
}

/// The runs side by side.
async fn all_stages(
    context: &Context,
    reach: &Reach<'_>,
    runs: &[(Rule, Workload)],
) -> Result<Vec<Stages>, ExperimentError> {
    let all = runs.iter().enumerate().map(|(number, (rule, workload))| async move {
        stages::run(context, reach, &format!("stages-{number}"), *rule, workload).await
    });
    try_join_all(all).await
}

fn record(context: &Context, histories: &[Stages], runs: &[(Rule, Workload)], to: &mut Recorder) {
    for (stages, (rule, workload)) in histories.iter().zip(runs) {
        stages.record(context, *rule, workload, to);
    }
    let (_, first_workload) = &runs[0];
    first_workload.declare(to);
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "uringlog looks for segments to delete every 200 ms here, and renames or unlinks one \
         segment of a partition at a time: a listing may show some of a pass's segments with \
         `.deleted` and others without. Lifetimes count from a record's time until it can't be \
         read any more, so they include the wait for the next pass.",
    );
}

/// Waits between two polls of a directory or a log.
async fn pause() {
    sleep(Duration::from_millis(5)).await;
}
