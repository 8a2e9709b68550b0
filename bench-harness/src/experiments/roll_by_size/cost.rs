//! What the append that rolls costs, against its neighbours.
//!
//! In each turn every partition gets a batch, and the turn is over when all are acknowledged. All
//! partitions have the same batches, so all of them roll in the same turn.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use uringlog::{Engine, LogConfig, Partition, RecordBatch, now};

use crate::cell::Context;
use crate::engines::server::{Server, block_on_last_core};
use crate::engines::sink::Sink;
use crate::engines::{batches, files, library};
use crate::failure::ExperimentError;
use crate::measure;
use crate::measure::{f64_of, u64_of};
use crate::pauses::PauseMeter;
use crate::record::picture::names;
use crate::record::{Kind, Latency, Picture, Recorder, unit};

const TOPIC: &str = "rolls";
/// Bytes of a segment.
const SEGMENT_BYTES: u64 = 1 << 20;
/// Rolls of each partition at least: with fewer, the first roll's caches would be the figure.
const ROLLS_MIN: u64 = 3;
/// Turns on either side of a roll that are its neighbours.
const NEIGHBOURS: u64 = 2;
/// Points of the series.
const SAMPLES_MAX: u64 = 600;

/// One point of the sweep: a number of partitions, and the batches that each of them takes.
pub struct Point {
    pub partitions: u64,
    pub batch: RecordBatch,
    /// Batches that fit a segment.
    segment_batches: u64,
    pub rolls: u64,
}

impl Point {
    pub fn new(context: &Context, partitions: u64) -> Point {
        let parameters = &context.parameters;
        let overhead = batches::length(1, 0) + 8;
        let length = SEGMENT_BYTES / parameters.number("cost_batches") - overhead;
        let value = batches::bytes(measure::usize_of(length), context.seed);
        let batch = batches::uniform(&[&value], now());
        let segment_batches = SEGMENT_BYTES / u64_of(batch.as_bytes().len());
        let rolls = (parameters.number("cost_rolls") / partitions).max(ROLLS_MIN);
        Point { partitions, batch, segment_batches, rolls }
    }

    pub fn batch_bytes(&self) -> u64 {
        u64_of(self.batch.as_bytes().len())
    }

    fn turns(&self) -> u64 {
        self.segment_batches * (self.rolls + 1)
    }

    /// Whether the batch of this turn begins a segment that is not the first.
    fn rolls_in(&self, turn: u64) -> bool {
        turn.is_multiple_of(self.segment_batches) && 0 < turn
    }

    fn is_neighbour(&self, turn: u64) -> bool {
        let past = turn % self.segment_batches;
        !self.rolls_in(turn) && (past <= NEIGHBOURS || self.segment_batches - past <= NEIGHBOURS)
    }
}

/// Latencies of appends by what they do.
#[derive(Default)]
struct Latencies {
    all: Latency,
    roll: Latency,
    neighbour: Latency,
    other: Latency,
}

/// Measures every point of the sweep through the library.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let sweep = context.parameters.numbers("cost_partitions");
    for partitions in &sweep {
        let point = Point::new(context, *partitions);
        let mut options = library::options(context)?;
        options.directory = context.folder.join(format!("cost-{partitions}"));
        recorder.vary("cost_partitions", *partitions);
        library::with_engine(context, options.clone(), async |engine| {
            measure_point(context, engine, &point, recorder).await
        })?;
        // Remove the logs, so that the next point finds the disk as this one did.
        std::fs::remove_dir_all(&options.directory).map_err(|source| ExperimentError::Io {
            doing: "remove what was measured on",
            source,
        })?;
    }
    pictures(recorder, &sweep);
    notes(recorder);
    Ok(())
}

async fn measure_point(
    context: &Context,
    engine: &Engine,
    point: &Point,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let change = |config: &mut LogConfig| {
        config.segment_bytes.0 = SEGMENT_BYTES;
        config.batch_bytes_max.0 = SEGMENT_BYTES;
        config.preallocate = context.parameters.flag("preallocate");
    };
    let sink = Sink::library(
        context,
        engine,
        TOPIC,
        u32::try_from(point.partitions).expect("at most 1,000"),
        change,
    )
    .await?;
    let started = Instant::now();
    let cpu_before = measure::process_cpu();
    let latencies = turns(context, sink.of_library(), point, recorder).await?;
    let wall = started.elapsed();
    let cpu = measure::process_cpu() - cpu_before;
    for partition in sink.of_library() {
        verify(partition.directory(), point)?;
    }
    let bytes = point.turns() * point.partitions * u64_of(point.batch.as_bytes().len());
    let gigabytes = f64_of(bytes) / 1e9;
    recorder.latency("append", &latencies.all);
    recorder.latency("append_that_rolls", &latencies.roll);
    recorder.latency("append_beside_a_roll", &latencies.neighbour);
    recorder.latency("other_append", &latencies.other);
    let rate = f64_of(bytes) / wall.as_secs_f64();
    recorder.figure("rolling_throughput", rate.round(), unit::BYTES_PER_SECOND);
    let cost = cpu.as_secs_f64() / gigabytes;
    recorder.figure("rolling_cpu", cost, unit::CPU_SECONDS_PER_GB);
    let rolling = f64_of(latencies.roll.total().value_at_quantile(0.5));
    let other = f64_of(latencies.other.total().value_at_quantile(0.5));
    recorder.figure("roll_to_other_p50", rolling / other, unit::RATIO);
    Ok(())
}

async fn turns(
    context: &Context,
    partitions: &[Partition],
    point: &Point,
    recorder: &mut Recorder,
) -> Result<Latencies, ExperimentError> {
    let what = format!("{} partitions roll together", point.partitions);
    let progress = context.progress(point.turns(), &what);
    let mut latencies = Latencies::default();
    let begun = recorder.elapsed();
    let every = point.turns().div_ceil(SAMPLES_MAX);
    let mut slowest = Duration::ZERO;
    let started = Instant::now();
    for turn in 0..point.turns() {
        context.check()?;
        let took = one_turn(partitions, &point.batch).await?;
        let kind = if point.rolls_in(turn) {
            &mut latencies.roll
        } else if point.is_neighbour(turn) {
            &mut latencies.neighbour
        } else {
            &mut latencies.other
        };
        for duration in &took {
            latencies.all.record(*duration);
            kind.record(*duration);
        }
        slowest = took.into_iter().fold(slowest, Duration::max);
        let at = begun + started.elapsed();
        if point.rolls_in(turn) {
            recorder.event_at("roll", at, "");
        }
        if turn % every == every - 1 {
            let value = slowest.as_secs_f64() * 1e9;
            recorder.sample_at("slowest append", at, value, unit::NS);
            slowest = Duration::ZERO;
        }
        progress.advance(1);
    }
    Ok(latencies)
}

/// Measures the cost of rolls in one partition of a server with its default settings: one
/// connection, one request under way. The first quarter of the turns only warms the server up.
pub fn through_the_wire(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    recorder.vary("cost_partitions", 1);
    let point = Point::new(context, 1);
    let server = Server::start(context, "default-server", &[])?;
    let progress = context.progress(point.turns(), "rolls, through the wire");
    let mut roll = Latency::new();
    let mut other = Latency::new();
    let (directory, pauses) = block_on_last_core(async {
        let settings = [("segment.bytes", SEGMENT_BYTES), ("max.message.bytes", SEGMENT_BYTES)];
        let sink = Sink::wire(&server, TOPIC, 1, &settings).await?;
        let meter = PauseMeter::start();
        for turn in 0..point.turns() {
            context.check()?;
            let batch = batches::copy(&point.batch);
            let started = Instant::now();
            sink.append(0, batch).await?;
            let kind = if point.rolls_in(turn) { &mut roll } else { &mut other };
            if point.turns() / 4 < turn {
                kind.record(started.elapsed());
            }
            progress.advance(1);
        }
        Ok((sink.directory(0), meter.stop()))
    })?;
    // The write cache is empty only once the server has stopped.
    server.stop()?;
    verify(&directory, &point)?;
    recorder.latency_of_turn("wire_append_that_rolls", &roll, pauses);
    recorder.latency_of_turn("wire_other_append", &other, pauses);
    recorder.picture(Picture::new(
        "wire-roll-latency",
        "Appends that start a new segment, and the others",
        &format!(
            "Through the server with one shard and default settings, which include uringlog's \
             write cache if appends are synced. One producer with one request in flight sends \
             batches of {} KiB to segments of 1 MiB.",
            point.batch_bytes().div_ceil(1024)
        ),
        Kind::percentiles(&["wire_append_that_rolls", "wire_other_append"]),
    ));
    Ok(())
}

/// Appends a copy of the batch to each partition, and returns how long each acknowledgement took.
pub async fn one_turn(
    partitions: &[Partition],
    batch: &RecordBatch,
) -> Result<Vec<Duration>, ExperimentError> {
    let copies: Vec<_> = partitions.iter().map(|_| batches::copy(batch)).collect();
    let mut waiting = Vec::new();
    for (partition, copy) in partitions.iter().zip(copies) {
        let started = Instant::now();
        let reached = partition.wait_for_high_watermark(partition.append(copy)?.due);
        // Each append is timed when it completes, without waiting for the earlier ones.
        waiting.push(async move { reached.await.map(|()| started.elapsed()) });
    }
    Ok(try_join_all(waiting).await?)
}

/// Checks against the files that the log rolled in exactly the turns that were counted as rolls.
fn verify(partition: &Path, point: &Point) -> Result<(), ExperimentError> {
    let segments = files::segments(partition)?;
    let bases: Vec<u64> = segments.iter().map(|segment| segment.base).collect();
    let expected: Vec<u64> =
        (0..=point.rolls).map(|number| number * point.segment_batches).collect();
    if bases == expected {
        return Ok(());
    }
    Err(ExperimentError::Wrong(format!("rolls were to be at {expected:?}, and are at {bases:?}")))
}

/// Returns the first value of the sweep and, if it is a different one, the last.
pub(super) fn sweep_ends(sweep: &[u64]) -> Vec<&u64> {
    let mut ends: Vec<&u64> = [sweep.first(), sweep.last()].into_iter().flatten().collect();
    ends.dedup();
    ends
}

fn pictures(recorder: &mut Recorder, sweep: &[u64]) {
    let kinds = names(&["append_that_rolls", "append_beside_a_roll", "other_append"]);
    for partitions in sweep_ends(sweep) {
        recorder.picture(
            Picture::new(
                &format!("roll-latency-{partitions}"),
                &format!("The append that rolls, and its neighbours; {partitions} together"),
                "Through the library, without a write cache. Neighbours are the two appends before \
                 a roll and the two after it.",
                Kind::Percentiles { latencies: kinds.clone() },
            )
            .only("cost_partitions", *partitions),
        );
    }
    if let Some(first) = sweep.first() {
        recorder.picture(
            Picture::new(
                "roll-times",
                "Latency over time, rolls marked",
                "Through the library. Each vertical line marks a roll.",
                Kind::timeline(&["slowest append"], &["roll"]),
            )
            .only("cost_partitions", *first),
        );
        recorder.picture(
            Picture::new(
                "roll-heat",
                "Latencies over time",
                "Every append, through the library.",
                Kind::HeatMap { latency: "append".to_owned() },
            )
            .only("cost_partitions", *first),
        );
    }
    recorder.picture(Picture::new(
        "roll-scaling",
        "Median append against partitions that roll together",
        "Through the library: the appends that roll, and those that are not next to a roll.",
        Kind::scaling(&["append_that_rolls_p50", "other_append_p50"], "cost_partitions"),
    ));
    recorder.picture(Picture::new(
        "roll-throughput",
        "Throughput with rolls, in segments of 1 MiB",
        "Through the library. Higher is better.",
        Kind::bars(&["rolling_throughput"], "cost_partitions"),
    ));
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "uringlog, like Kafka, creates the next segment when a batch no longer fits. `--set \
         preallocate=true` has the library create the .log file at its full length (Kafka's \
         `preallocate`).",
    );
    recorder.note(
        "Where rolls are timed, each partition gets one batch at a time, and `cost_batches` of \
         them fill a segment of 1 MiB. An append's time ends with its acknowledgement.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(segment_batches: u64) -> Point {
        let batch = batches::uniform(&[b"x"], uringlog::Timestamp(0));
        Point { partitions: 1, batch, segment_batches, rolls: 3 }
    }

    #[test]
    fn turns_are_told_apart() {
        let point = point(16);
        let kinds: Vec<u64> = (0..33).filter(|number| point.rolls_in(*number)).collect();
        assert_eq!(kinds, [16, 32]);
        let beside: Vec<u64> = (10..24).filter(|number| point.is_neighbour(*number)).collect();
        assert_eq!(beside, [14, 15, 17, 18]);
        assert_eq!(point.turns(), 64);
    }
}
