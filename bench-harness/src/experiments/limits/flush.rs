//! `flush.messages` from 1, which is the device mode, to no limit, which is the page cache.

use std::time::Instant;

use uringlog::{ByteCount, LogConfig, now};

use super::each;
use crate::cell::Context;
use crate::engines::server::{Server, block_on};
use crate::engines::sink::Sink;
use crate::engines::{batches, library};
use crate::experiments::appends::timed;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::picture::names;
use crate::record::{Better, Kind, Latency, Picture, Recorder, Unit, unit};

/// `max.message.bytes`: the largest value that can be set, and more than a batch adds to it.
const BATCH_BYTES_MAX: u64 = 2 << 20;
const US_CPU_PER_RECORD: Unit = Unit { name: "us CPU/record", better: Better::Lower };

/// Records and latencies of a point.
fn record(recorder: &mut Recorder, prefix: &str, latency: &Latency, started: Instant) {
    let rate = f64_of(latency.total().len()) / started.elapsed().as_secs_f64();
    recorder.latency(&format!("{prefix}_append"), latency);
    recorder.figure(&format!("{prefix}_throughput"), rate.round(), unit::RECORDS_PER_SECOND);
}

/// One record after the other through the library, each acknowledged before the next.
pub fn directly(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    each(context, recorder, "flush_messages", |every, recorder| {
        let mut options = library::options(context)?;
        options.directory = context.folder.join(format!("flush-{every}"));
        let (latency, started) = library::with_engine(context, options, async |engine| {
            let change = |config: &mut LogConfig| {
                config.flush_messages = every;
                config.batch_bytes_max = ByteCount(BATCH_BYTES_MAX);
            };
            let sink = Sink::library(context, engine, "flush", 1, change).await?;
            let count = context.parameters.number("flush_appends");
            let started = Instant::now();
            Ok((appends(context, &sink, count).await?, started))
        })?;
        record(recorder, "library", &latency, started);
        Ok(())
    })
}

/// Times appends of single records through the wire, with one request in flight.
pub fn through_the_wire(
    context: &Context,
    server: &Server,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let warm_up = context.parameters.number("flush_warm_up");
    block_on(async {
        let setting = [("max.message.bytes", BATCH_BYTES_MAX)];
        let sink = Sink::wire(server, "warm-up", 1, &setting).await?;
        appends(context, &sink, warm_up).await
    })?;
    each(context, recorder, "flush_messages", |every, recorder| {
        let count = context.parameters.number("flush_appends");
        let topic = format!("flush-{every}");
        let (latency, started, cpu) = block_on(async {
            let settings = [("flush.messages", every), ("max.message.bytes", BATCH_BYTES_MAX)];
            let sink = Sink::wire(server, &topic, 1, &settings).await?;
            // The first one finds the leader, and makes the connection.
            appends(context, &sink, 1).await?;
            let cpu = server.cpu();
            let started = Instant::now();
            Ok((appends(context, &sink, count).await?, started, cpu))
        })?;
        record(recorder, "wire", &latency, started);
        let cpu = (server.cpu() - cpu).as_secs_f64() * 1e6 / f64_of(latency.total().len());
        recorder.figure("wire_server_cpu", cpu, US_CPU_PER_RECORD);
        Ok(())
    })
}

/// So many records, one in a batch.
async fn appends(context: &Context, sink: &Sink, count: u64) -> Result<Latency, ExperimentError> {
    let value = batches::bytes(context.parameters.length("flush_record_size"), context.seed);
    timed(context, sink, &batches::uniform(&[&value], now()), count).await
}

/// Declares the pictures of the sweep.
pub fn pictures(recorder: &mut Recorder) {
    for (prefix, how) in [("wire", "through the wire"), ("library", "by the library")] {
        recorder.picture(Picture::new(
            &format!("flush-{prefix}-throughput"),
            &format!("Throughput against flush.messages, {how}"),
            "At 1, every record is on the device before it is acknowledged; without a limit, it is \
             only in the page cache.",
            Kind::scaling(&[&format!("{prefix}_throughput")], "flush_messages"),
        ));
        let quantiles = names(&[&format!("{prefix}_append_p50"), &format!("{prefix}_append_p99")]);
        recorder.picture(Picture::new(
            &format!("flush-{prefix}-latency"),
            &format!("Latency against flush.messages, {how}"),
            "The median and the 99th percentile of appends of one record, one at a time.",
            Kind::Scaling { figures: quantiles, against: "flush_messages".to_owned() },
        ));
    }
    recorder.note(
        "flush.messages=1 is the device tier: uringlog makes small batches durable by its commit \
         journal where that is faster than a sync of the file, Kafka by a sync for each append. \
         Above 1 both acknowledge from the page cache; the append that a sync falls to waits for \
         it.",
    );
}
