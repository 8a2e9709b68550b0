//! Bytes beside the values against the records in a batch, and what appending such batches costs.

use std::time::Instant;

use serde_json::Value;
use uringlog::{BatchBuilder, Codec, NewRecord, RecordBatch, Timestamp, now};

use super::SETTINGS;
use crate::cell::Context;
use crate::engines::reach::{Reach, shown_way};
use crate::engines::{batches, stored};
use crate::experiments::appends;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of, usize_of};
use crate::record::{Better, Kind, Picture, Recorder, Table, Unit, unit};

const BYTES_PER_RECORD: Unit = Unit { name: "bytes/record", better: Better::Exact };

/// Both sweeps.
pub async fn run(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let counts = context.parameters.numbers("batch_records");
    let sizes = context.parameters.numbers("record_sizes");
    sizes_on_disk(context, reach, recorder).await?;
    recorder.vary("record_sizes", Value::from(sizes));
    if reach.is_measured(context) {
        for count in &counts {
            recorder.vary("batch_records", *count);
            cost(context, reach, *count, recorder).await?;
        }
    }
    recorder.vary("batch_records", Value::from(counts));
    Ok(())
}

fn batch(context: &Context, count: u64, size: u64) -> Result<RecordBatch, ExperimentError> {
    let value = batches::bytes(usize_of(size), context.seed);
    let gap = context.parameters.number("record_gap_ms");
    let first = batches::first_time(now(), count, gap, "record_gap_ms")?;
    let mut batch = BatchBuilder::new(Codec::None);
    for number in 0..count {
        let since = (number * gap).cast_signed();
        batch.push(&NewRecord::value(Timestamp(first.0 + since), &value));
    }
    Ok(batch.build())
}

/// A batch for each point, appended and read back.
async fn sizes_on_disk(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let counts = context.parameters.numbers("batch_records");
    let columns = ["value", "records", "bytes of the batch", "overhead per record", "share"];
    let mut table = Table::new("Bytes beside the values", &columns);
    for size in context.parameters.numbers("record_sizes") {
        context.check()?;
        recorder.vary("record_sizes", size);
        let sink = reach.topic(&format!("overhead-{size}"), 1, SETTINGS).await?;
        for count in &counts {
            sink.append(0, batch(context, *count, size)?).await?;
        }
        let stored = stored::batches(&sink.directory(0))?;
        recorder.expect("batches", stored.len(), counts.len(), "one for each point");
        for (batch, count) in stored.iter().zip(&counts) {
            recorder.vary("batch_records", *count);
            let mut records = 0;
            let mut values = 0;
            batch.each_record(|record| {
                records += 1;
                values += u64_of(record.value.map_or(0, <[u8]>::len));
            })?;
            let bytes = batch.bytes();
            let beside = f64_of(batch.bytes() - values);
            let each = beside / f64_of(records);
            let share = beside / f64_of(bytes);
            recorder.expect("records", records, *count, "what was appended");
            recorder.figure("bytes_in_batch", bytes, unit::BYTES);
            recorder.figure("overhead_per_record", each, BYTES_PER_RECORD);
            recorder.figure("overhead_share", share, unit::RATIO);
            let share = format!("{:.1} %", 100.0 * share);
            let cells = [size, records, bytes].map(|number| number.to_string());
            table.row(cells.into_iter().chain([format!("{each:.2}"), share]).collect());
        }
    }
    recorder.table(table);
    Ok(())
}

/// One batch after the other, each acknowledged before the next.
async fn cost(
    context: &Context,
    reach: &Reach<'_>,
    count: u64,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let size = context.parameters.number("cost_record_size");
    let rounds = context.parameters.number("cost_batches");
    let sink = reach.topic(&format!("cost-{count}"), 1, SETTINGS).await?;
    let batch = batch(context, count, size)?;
    // The first one makes the connection, or the files' first blocks.
    sink.append(0, batches::copy(&batch)).await?;
    let started = Instant::now();
    let latency = appends::timed(context, &sink, &batch, rounds).await?;
    let records = f64_of(rounds * count) / started.elapsed().as_secs_f64();
    recorder.latency("append", &latency);
    recorder.figure("append_throughput", records.round(), unit::RECORDS_PER_SECOND);
    recorder.figure("append_rate", (records * f64_of(size)).round(), unit::BYTES_PER_SECOND);
    Ok(())
}

/// Declares the pictures of the sweeps.
pub fn pictures(context: &Context, recorder: &mut Recorder) {
    recorder.picture(
        Picture::new(
            "overhead-per-record",
            "Bytes beside the value, per record, against records in a batch",
            "The bytes of a stored batch less those of its values, divided by its records; a line \
             for each size of value.",
            Kind::scaling(&["overhead_per_record"], "batch_records"),
        )
        .only("through", shown_way(context)),
    );
    recorder.picture(Picture::new(
        "throughput-by-batch",
        "Records a second against records in a batch, one batch under way",
        "All engines are reached the same way: through the server, without write cache and \
         warm-up, unless through=library.",
        Kind::scaling(&["append_throughput"], "batch_records"),
    ));
    recorder.picture(Picture::new(
        "latency-by-batch",
        "Median append against records in a batch",
        "The appends of the picture before: one batch under way, timed until its acknowledgement.",
        Kind::scaling(&["append_p50"], "batch_records"),
    ));
}
