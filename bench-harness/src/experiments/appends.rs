//! Appends of one batch at a time, timed.

use std::time::Instant;

use uringlog::RecordBatch;

use crate::cell::Context;
use crate::engines::batches;
use crate::engines::sink::Sink;
use crate::failure::ExperimentError;
use crate::record::Latency;

/// So many copies of a batch to partition 0, each acknowledged before the next.
pub async fn timed(
    context: &Context,
    sink: &Sink,
    batch: &RecordBatch,
    count: u64,
) -> Result<Latency, ExperimentError> {
    let progress = context.progress(count, &format!("appends of {} bytes", batch.size().0));
    let mut latency = Latency::new();
    for _ in 0..count {
        context.check()?;
        let copy = batches::copy(batch);
        let began = Instant::now();
        sink.append(0, copy).await?;
        latency.record(began.elapsed());
        progress.advance(1);
    }
    Ok(latency)
}
