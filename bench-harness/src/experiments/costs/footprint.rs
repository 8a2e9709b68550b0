//! The start, the memory and the round trip of a server that has nothing else to do.

use std::fs;
use std::time::SystemTime;

use super::clients::{Load, TOPIC, connect, leave_first_core, quantile};
use super::{Part, Rows, settle, with_server};
use crate::cell::{Context, Mode};
use crate::engines::server::block_on;
use crate::engines::sink::Sink;
use crate::engines::usage::Usage;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::unit;

pub const PART: Part = Part {
    name: "footprint",
    title: "An idle server",
    method: "The start lasts from launching the process to its first answer, for uringlog with one \
             shard on an empty directory, and for Kafka with a heap of up to 512 MB on a formatted \
             one; memory is what is resident then. One client produces one record of 100 bytes at \
             a time, after five times as many that warm the server up.",
    modes: Mode::ALL,
    columns: &[
        ("start", unit::SECONDS, "start, s", 1.0),
        ("memory", unit::BYTES.told(), "memory, MB", 1e6),
        ("round_trip_p50", unit::NS, "round trip p50, µs", 1e3),
        ("round_trip_p99", unit::NS, "round trip p99, µs", 1e3),
    ],
    run,
};

fn run(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let batches = context.parameters.number("round_trips");
    let load = Load { partitions: &[0], record_bytes: 100, in_flight: 1, batches };
    let asked = SystemTime::now();
    with_server(context, &[], |server| {
        block_on(async {
            let connection = connect(server).await?;
            // Kafka's script writes this file when it has formatted and launches the broker.
            let launched = fs::metadata(server.data.with_file_name("pid"));
            let start =
                launched.and_then(|metadata| metadata.modified()).unwrap_or(asked).elapsed();
            let start = start.unwrap_or_default().as_secs_f64();
            settle(context)?;
            let ended = || ExperimentError::Wrong("the server has ended".to_owned());
            let memory = f64_of(Usage::of(server.pid()).ok_or_else(ended)?.memory_bytes);
            let topic = Sink::wire(server, TOPIC, 1, &[]).await?;
            leave_first_core()?;
            Load { batches: 5 * batches, ..load }.produce(context, server, &connection).await?;
            let trips = load.produce(context, server, &connection).await?.latencies;
            rows.add("idle", &[start, memory, quantile(&trips, 0.5), quantile(&trips, 0.99)]);
            rows.expect("records_stored", topic.appended().await?, 6 * batches);
            Ok(())
        })
    })
}
