//! `uringlog bench`: measures how fast one client on one thread can produce and consume.

mod consume;

mod produce;

mod schedule;

mod summary;

use std::io::Write;

use super::args;
use super::command::{self, CommandError};
use crate::units::usize_of;

/// The bytes that a batch of one record needs in addition to the value.
const FRAMING_BYTES_MAX: u32 = 100;

/// Runs the command. SIGINT ends the measurement early and shows the results so far.
///
/// # Errors
/// [`CommandError`].
pub async fn run(action: &args::Bench, out: &mut impl Write) -> Result<(), CommandError> {
    let (args::Bench::Produce(args::bench::BenchProduce { server, .. })
    | args::Bench::Consume(args::bench::BenchConsume { server, .. })) = action;
    let output = server.output();
    let client = server.server.connect().await?;
    let summary = match action {
        args::Bench::Produce(options) => produce::run(&client, options).await.map_err(|error| {
            let batch_bytes = options.batch_bytes.max(options.size + FRAMING_BYTES_MAX);
            command::advise_producer(error, &options.topic, usize_of(batch_bytes.into()))
        })?,
        args::Bench::Consume(options) => consume::run(&client, options).await?,
    };
    summary.show(&output, out)
}
