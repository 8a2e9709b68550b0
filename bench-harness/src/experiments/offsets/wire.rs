//! What a server says of the offsets, and what it leaves of them when it stops.

use std::path::Path;

use serde_json::Value;
use uringlog::client::{Client, Committed, FetchFrom, FetchLimits, TopicPartition};
use uringlog::format::checkpoint;
use uringlog::now;

use super::Workload;
use super::consumer::end_of;
use crate::cell::Context;
use crate::engines::batches;
use crate::engines::server::{self, Server};
use crate::engines::sink::Sink;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::usize_of;
use crate::record::{Recorder, Table, unit};

const TOPIC: &str = "offsets";
/// The group that the consumer commits for.
const GROUP: &str = "offsets";
/// Where brokers keep recovery points; written at a clean stop, and from time to time.
const CHECKPOINT: &str = "recovery-point-offset-checkpoint";
const DEFINITION: &str = "the offset's definition";
const FETCH_BYTES: i32 = 1 << 20;

/// The server's responses.
struct Responses {
    log_start: i64,
    high_watermark: i64,
    earliest: u64,
    latest: u64,
    committed: i64,
    position: u64,
}

/// Produces all records, consumes some of them, stops the server.
pub fn run(
    context: &Context,
    workload: &Workload,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let server = Server::start(context, "server", &[])?;
    let responses = server::block_on(responses(context, &server, workload))?;
    let checkpoint = server.data.join(CHECKPOINT);
    server.stop()?;
    let recovery_point = recovery_point(&checkpoint)?;
    let Responses { earliest, latest, committed, position, .. } = responses;
    recorder.expect("latest_offset", latest, workload.records, DEFINITION);
    recorder.expect("high_watermark", responses.high_watermark, workload.records, DEFINITION);
    recorder.expect("position", position, workload.consumed, DEFINITION);
    recorder.expect("committed_offset", committed, workload.committed(), DEFINITION);
    recorder.expect("recovery_point_after_stop", recovery_point, workload.records, DEFINITION);
    let mut table = Table::new("What a server says of offsets", &["offset", "asked by", "value"]);
    let stop = "its file, after a clean stop";
    for (figure, name, by, value) in [
        ("log_start_offset", "log start", "Fetch", Value::from(responses.log_start)),
        ("earliest_offset", "earliest", "ListOffsets", earliest.into()),
        ("high_watermark", "high watermark", "Fetch", responses.high_watermark.into()),
        ("latest_offset", "latest", "ListOffsets", latest.into()),
        ("committed_offset", "committed", "OffsetFetch", committed.into()),
        ("position", "position", "the consumer", position.into()),
        ("recovery_point_after_stop", "recovery point", stop, recovery_point.into()),
    ] {
        table.row(vec![name.to_owned(), by.to_owned(), value.to_string()]);
        recorder.figure(figure, value, unit::OFFSET);
    }
    recorder.table(table);
    Ok(())
}

async fn responses(
    context: &Context,
    server: &Server,
    workload: &Workload,
) -> Result<Responses, ExperimentError> {
    let sink = Sink::wire(server, TOPIC, 1, &[]).await?;
    let value = batches::bytes(usize_of(workload.record_size), context.seed);
    for count in workload.batches(workload.records) {
        context.check()?;
        let values = vec![value.as_slice(); usize_of(count)];
        sink.append(0, batches::uniform(&values, now())).await?;
    }
    let client = server.client().await?;
    let mut position = 0;
    loop {
        context.check()?;
        let offset = i64::try_from(position).expect("records are few");
        let topic = TOPIC.to_owned();
        let from = FetchFrom { topic, partition: 0, offset, bytes_max: FETCH_BYTES };
        let fetched = client.fetch(&from, FetchLimits::default()).await?;
        // All of a batch comes; only so many of its records are taken.
        let end = end_of(&fetched.records)?.unwrap_or(position);
        if end <= position && position < workload.consumed {
            return Err(ExperimentError::Wrong("an acknowledged record can't be read".to_owned()));
        }
        position = position.max(end.min(workload.consumed));
        if position == workload.consumed {
            let committed = committed(&client, workload.committed()).await?;
            return Ok(Responses {
                committed,
                log_start: fetched.log_start,
                high_watermark: fetched.high_watermark,
                earliest: sink.start(0).await?,
                latest: sink.end(0).await?,
                position,
            });
        }
    }
}

/// Commits an offset for a group, and asks what it has committed: a group without members, as the
/// consumer was given its partition.
async fn committed(client: &Client, offset: u64) -> Result<i64, ExperimentError> {
    let at = TopicPartition::new(TOPIC, 0);
    let offset = i64::try_from(offset).expect("records are few");
    let place = [at.clone()];
    let commit = Committed { at, offset, leader_epoch: -1, metadata: String::new() };
    client.commit_offsets(GROUP, &[commit]).await?;
    let found = client.committed_offsets_of(GROUP, &place).await?;
    let nothing = || ExperimentError::Wrong("what was committed is not there".to_owned());
    found.first().map(|partition| partition.offset).ok_or_else(nothing)
}

/// Reads the recovery point of the topic's only partition.
fn recovery_point(path: &Path) -> Result<u64, ExperimentError> {
    let bytes = std::fs::read(path).doing_to("read", path)?;
    let wrong = |what: String| ExperimentError::Wrong(format!("{}: {what}", path.display()));
    let offsets = checkpoint::parse_offsets(&bytes).map_err(|error| wrong(error.to_string()))?;
    let of_topic = offsets.iter().find(|entry| entry.topic.as_str() == TOPIC);
    let found = of_topic.ok_or_else(|| wrong(format!("it has no entry for {TOPIC}")))?;
    Ok(found.offset.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recovery_point_is_read_from_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join(CHECKPOINT);
        let of = |text: &str| {
            std::fs::write(&path, text).expect("a file");
            recovery_point(&path)
        };
        assert_eq!(of("0\n2\nother 0 7\noffsets 0 10\n").expect("an entry"), 10);
        let text = of("0\n1\nother 0 7\n").expect_err("no entry").to_string();
        assert!(text.contains("it has no entry for offsets"), "{text}");
        of("1\n0\n").expect_err("another version");
    }
}
