//! A server is killed or stopped, and starts again: what is scanned, what is rebuilt, what is lost,
//! and how long that takes.
//!
//! A server of the cell's engine is filled through the wire and killed (SIGKILL). What it left is
//! copied for every case ([`scene`]), opened in this process ([`open`]) for a report, and served
//! from by a new server, which is timed and read to the end ([`cases`]). [`cost`] varies partitions
//! and data; [`outage`] shows a kill as a producer sees it.
//!
//! # Figures
//!
//! Figures of the log before the restart (`record_size`, `records`, `batch_records`,
//! `segment_bytes`, `index_interval_bytes`, `partitions`): `records_acknowledged`, `base_offsets`
//! (partition 0).
//!
//! For each `case` (clean, killed, killed-before-checkpoint, killed-two-days-ago, index-removed,
//! torn-tail), sums over the partitions unless they are lists:
//!
//! | figure | |
//! |---|---|
//! | `recovery_points` | list: what the checkpoint says of each partition; empty without one |
//! | `log_end_offsets` | list: where each partition ends after opening |
//! | `segments`, `segments_walked` | all, and those whose batch headers were read |
//! | `headers_read`, `checked_bytes` | batch headers read; bytes whose checksums were computed |
//! | `indexes_rebuilt`, `rebuilt_index_bases` | how many, and which of partition 0 (list) |
//! | `cut_off_bytes` | of torn tails |
//! | `journal_records_replayed`, `journal_bytes_restored` | records read; bytes that files lacked |
//! | `index_bytes_before`, `index_bytes_after` | lists: used bytes of partition 0's indexes |
//! | `index_bytes_differing` | bytes in which they differ, all together |
//! | `records_readable`, `records_lost` | read through the wire; acknowledged before and gone |
//! | `recovered_segments_said` | lines of Kafka's log about recovered segments |
//! | latencies `open`, `ready` | journals and partitions here; process start to serving |
//!
//! Before means before the kill, after means once a server serves again.
//!
//! For each `cost_partitions` and `cost_data_bytes` (the parameter `sweep` says which is varied)
//! and three cases (two of Kafka's): latencies `cost_open`, `cost_ready`; `cost_checked_bytes`.
//! `outage`: seconds from SIGKILL to the first append that is acknowledged again.
//!
//! [`startup`], for each `startup_partitions`, `startup_bytes` and `case` (killed or stopped, warm
//! or cold), in seconds: `first_ack` and `all_ready` from the start of the process; a bystander's
//! `longest_connect` and `longest_answer`; with `startup_repeats`, for each `repeat`. With
//! `part=syncs` instead, for each `case` of [`syncs`]: `load_rate`, the latency `load`, and the
//! machine's `written_share` of the load and `stolen_cores`. With `part=segments`, for each `case`
//! of [`segments`]: `all_ready`, `first_ack` and `stop` in seconds, `descriptors`, and
//! `memory_per_segment`: resident bytes beyond those of a server with one.

mod cases;
mod cost;
mod open;
mod outage;
mod scene;
mod segments;
mod startup;
mod syncs;

use super::roll_by_size::workload::{KIB_RECORDS_ONLY, Workload};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::failure::ExperimentError;
use crate::parameters::{Parameter, Scaled, choice, flag, number, numbers, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "restart",
    question: "After kill -9, what does a start scan and rebuild, what is lost, and how long does \
               it take by partitions and by data?",
    parameters: PARAMETERS,
    engines: EngineName::ALL,
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 7, normal: 90, full: 1800 },
    run,
};

const INT_MAX: u64 = (1 << 31) - 1;

const PARAMETERS: &[Parameter] = &[
    number("record_size", same(1024), 0..=1 << 20, "bytes", "value of a record"),
    number("records", same(4000), 1..=10_000_000, "", "records over all partitions"),
    number("batch_records", same(15), 1..=1_000_000, "", "records in a batch"),
    number("segment_bytes", same(1 << 20), 1 << 20..=INT_MAX, "bytes", "segment.bytes"),
    number("index_interval_bytes", same(4096), 0..=INT_MAX, "bytes", "index.interval.bytes"),
    number("partitions", same(1), 1..=1000, "", "partitions that take the batches by turns"),
    number("torn_bytes", same(100), 1..=INT_MAX, "bytes", "cut off the newest segment's end"),
    choice(
        "journal",
        &["always", "auto", "never"],
        "the commit journal (journal.enable); auto asks a probe of the device",
    ),
    number("repeats", scaled(1, 3, 11), 1..=1000, "", "starts of each case"),
    number("outage_appends", scaled(100, 2000, 10_000), 1..=10_000_000, "", "before and after"),
    flag("cost", true, "vary partitions and data, too"),
    numbers(
        "cost_partitions",
        Scaled { quick: &[1, 8], normal: &[1, 10, 100], full: &[1, 10, 100, 1000] },
        1..=10_000,
        "",
        "partitions of a restart",
    ),
    number("cost_partition_bytes", same(256 << 10), 1..=INT_MAX, "bytes", "in each of these"),
    numbers(
        "cost_data_bytes",
        Scaled {
            quick: &[1 << 20, 4 << 20],
            normal: &[4 << 20, 32 << 20, 256 << 20],
            full: &[16 << 20, 128 << 20, 1 << 30, 4 << 30],
        },
        1..=1 << 40,
        "bytes",
        "data in one partition",
    ),
    number(
        "cost_segment_bytes",
        scaled(2 << 20, 16 << 20, 256 << 20),
        1 << 20..=INT_MAX,
        "bytes",
        "segment.bytes of both",
    ),
    number("cost_batch_bytes", same(65_536), 100..=1 << 20, "bytes", "batches of both"),
    choice(
        "part",
        &["all", "startup", "syncs", "segments"],
        "only start-up as clients see it, what background syncs cost, or very many segments",
    ),
    numbers(
        "startup_partitions",
        Scaled { quick: &[8], normal: &[1, 1000], full: &[1, 100, 1000, 10_000] },
        1..=10_000,
        "",
        "partitions of a timed start",
    ),
    numbers(
        "startup_bytes",
        Scaled {
            quick: &[4 << 20],
            normal: &[1_000_000_000],
            full: &[1_000_000_000, 20_000_000_000],
        },
        1..=1 << 40,
        "bytes",
        "data in all of them together",
    ),
    number("startup_segments", scaled(500, 100_000, 100_000), 1..=1_000_000, "", "sealed ones"),
    number("startup_repeats", same(1), 1..=100, "", "of each start, on one filling; of each load"),
    super::warm::REST,
    number("syncs_rate", same(0), 0..=1 << 40, "bytes/s", "of the load that counts; 0: flat out"),
    number(
        "syncs_warm_up_bytes",
        same(0),
        0..=1 << 40,
        "bytes",
        "produced before the load that counts; a quarter of the memory makes the kernel write back",
    ),
    flag(
        "drop_caches",
        false,
        "a cold start drops all caches of the host, inodes too (needs root)",
    ),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    match context.parameters.choice("part") {
        "all" => {}
        "segments" => return segments::run(context, recorder),
        _ => return startup::run(context, recorder),
    }
    let workload = Workload::asked(&context.parameters, &KIB_RECORDS_ONLY)?;
    cases::run(context, &workload, recorder)?;
    outage::run(context, recorder)?;
    if context.parameters.flag("cost") {
        cost::run(context, recorder)?;
        startup::run(context, recorder)?;
    }
    Ok(())
}
