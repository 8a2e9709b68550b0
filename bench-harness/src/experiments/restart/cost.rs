//! Time of a restart against the number of partitions, and against the data in one.

use std::time::Instant;

use uringlog::{LogConfig, now};

use super::open;
use super::scene::{Case, Scene};
use crate::cell::Context;
use crate::engines::batches;
use crate::engines::sink::Sink;
use crate::experiments::limits::each;
use crate::failure::ExperimentError;
use crate::measure::usize_of;
use crate::parameters::Scale;
use crate::record::{Kind, Latency, Picture, Recorder, unit};

const CASES: &[Case] = &[Case::Clean, Case::KilledBeforeCheckpoint, Case::Killed];
/// The cheapest and the costliest case. Quick runs use only these, and so does Kafka, where every
/// start after a kill takes nine seconds more (the session of the killed broker has to expire).
const FEW_CASES: &[Case] = &[Case::Clean, Case::KilledBeforeCheckpoint];

/// Sweeps the number of partitions, and then the amount of data.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let bytes = context.parameters.number("cost_partition_bytes");
    recorder.vary("sweep", "partitions");
    each(context, recorder, "cost_partitions", |count, to| measure(context, count, bytes, to))?;
    recorder.vary("sweep", "data");
    each(context, recorder, "cost_data_bytes", |bytes, to| measure(context, 1, bytes, to))?;
    recorder.forget("sweep");
    pictures(recorder);
    Ok(())
}

/// Times the restarts of `partitions` partitions with about `bytes` bytes in each.
fn measure(
    context: &Context,
    partitions: u64,
    bytes: u64,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let segment_bytes = context.parameters.number("cost_segment_bytes");
    let settings = [("segment.bytes", segment_bytes)];
    let partitions = u32::try_from(partitions).expect("at most 10,000");
    let scene =
        Scene::make(context, partitions, &settings, async |sink| fill(context, sink, bytes).await)?;
    let configure = |config: &mut LogConfig| config.segment_bytes.0 = segment_bytes;
    let is_quick = context.scale == Scale::Quick;
    let is_library = context.engine().is_some_and(|engine| engine.of_library().is_some());
    for case in if is_quick || !is_library { FEW_CASES } else { CASES } {
        recorder.vary("case", case.name());
        let mut opening = Latency::new();
        let mut ready = Latency::new();
        for _ in 0..context.parameters.number("repeats") {
            context.check()?;
            if is_library {
                let data = scene.prepare(*case)?;
                let opened = open::open(context, &data, partitions, configure)?;
                opening.record(opened.took);
                let checked = opened.sum(|report| report.checked.0);
                recorder.figure("cost_checked_bytes", checked, unit::BYTES.told());
            }
            if is_library && is_quick {
                continue;
            }
            scene.prepare(*case)?;
            let started = Instant::now();
            let server = scene.start()?;
            ready.record(started.elapsed());
            server.kill()?;
        }
        for (name, latency) in [("cost_open", &opening), ("cost_ready", &ready)] {
            if !latency.total().is_empty() {
                recorder.latency(name, latency);
            }
        }
    }
    recorder.forget("case");
    Ok(())
}

/// Appends batches of `cost_batch_bytes` to the partitions in turn, until each has `bytes`.
async fn fill(context: &Context, sink: &Sink, bytes: u64) -> Result<(), ExperimentError> {
    let length = context.parameters.number("cost_batch_bytes");
    let overhead = batches::length(1, 0) + 8;
    let value = batches::bytes(usize_of(length.saturating_sub(overhead)), context.seed);
    let batch = batches::uniform(&[&value], now());
    let turns = bytes.div_ceil(batch.size().0);
    let total_batches = turns * u64::from(sink.partitions());
    let progress = context.progress(total_batches, "what is recovered later");
    for _ in 0..turns {
        for partition in 0..sink.partitions() {
            context.check()?;
            sink.append(partition, batches::copy(&batch)).await?;
            progress.advance(1);
        }
    }
    Ok(())
}

fn pictures(recorder: &mut Recorder) {
    let sweeps = [
        ("partitions", "cost_partitions", "partitions"),
        ("data", "cost_data_bytes", "bytes in one partition"),
    ];
    for (sweep, against, what) in sweeps {
        for (figure, how) in [
            ("cost_open_p50", "opened in this process"),
            ("cost_ready_p50", "until the server serves"),
        ] {
            let name = figure.trim_start_matches("cost_").trim_end_matches("_p50");
            let kind = Kind::scaling(&[figure], against);
            let picture = Picture::new(
                &format!("{name}-by-{sweep}"),
                &format!("Restart against {what}, {how}"),
                "A line for each engine and each way in which the server ended.",
                kind,
            );
            recorder.picture(picture.only("sweep", sweep));
        }
    }
}
