//! `uringlog forward`: shows a gateway's forwarder, waits for it, and skips a record for it.

mod drain;

pub(super) mod preview;

use std::io::Write;

use serde_json::json;

use super::args::forward::{Forward, Skip};
use super::command::CommandError;
use super::output::{self, Output, plural, printable};
use super::suggestion::with_connection;
use super::{denial, top, topic};
use crate::broker::forward_status::ForwardStatus;
use crate::broker::forward_status::backlog::Backlog;
use crate::client::{Client, ClientError, Committed, TopicPartition};
use crate::config::FORWARD_GROUP;
use crate::wire::error::ErrorCode;
use crate::wire::forward_status::encode_skip;

/// Runs one subcommand and prints its result.
///
/// # Errors
/// [`CommandError`].
pub async fn run(action: &Forward, out: &mut impl Write) -> Result<(), CommandError> {
    let (Forward::Status(server)
    | Forward::Drain { server, .. }
    | Forward::Skip(Skip { server, .. })) = action;
    let output = server.output();
    let client = server.server.connect().await?;
    let (outcome, rights) = match action {
        Forward::Status(_) => (show(&client, output, out).await, "--operation Describe"),
        Forward::Drain { timeout, .. } => {
            (drain::run(&client, *timeout, output, out).await, "--operation Describe")
        }
        Forward::Skip(options) => (skip(&client, options, output, out).await, "--operation Alter"),
    };
    outcome.map_err(|error| denial::advise(error, &[ErrorCode::ClusterAuthorizationFailed], rights))
}

/// Returns the status, or `None` if the server has no forwarder. With `verify`, the forwarder is
/// asked to verify the hub.
async fn try_status(client: &Client, verify: bool) -> Result<Option<ForwardStatus>, ClientError> {
    let Some(json) = client.forward_status(verify).await? else { return Ok(None) };
    serde_json::from_slice(&json).map_err(|error| {
        ClientError::Argument(format!("cannot read the forwarder's status: {error}"))
    })
}

async fn status(client: &Client, verify: bool) -> Result<ForwardStatus, CommandError> {
    const NO_FORWARDER: &str = "this server does not forward, is not uringlog, or is too old for \
                                this command; connect to the gateway, which runs with --forward";
    try_status(client, verify).await?.ok_or_else(|| CommandError::Usage(NO_FORWARDER.to_owned()))
}

async fn show(client: &Client, output: Output, out: &mut impl Write) -> Result<(), CommandError> {
    let status = status(client, false).await?;
    if output.json {
        return output.line(out, "", &json!(status));
    }
    let json = json!({"forward": status, "time_ms": status.time_ms});
    let mut lines = Vec::from_iter(top::forward::summary(&json).as_deref().map(printable));
    let bytes = output::bytes(status.bytes.cast_signed());
    lines.push(format!("forwarded since the start: {}, {bytes}", plural(status.records, "record")));
    lines.extend(top::forward::backlogs(&json, usize::MAX, output));
    for backlog in &status.excluded_partitions {
        if let Some(offsets @ 1..) = backlog.backlog_offsets {
            let Backlog { topic, partition, .. } = backlog;
            let records = plural(offsets, "record");
            lines.push(printable(&format!("{topic}-{partition} is excluded, with {records} left")));
        }
    }
    for problem in &status.problems {
        lines.push(printable(&with_connection(&problem.sentence())));
    }
    output::print(out, &(lines.join("\n") + "\n"))
}

async fn skip(
    client: &Client,
    options: &Skip,
    output: Output,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let Skip { offset, dry_run, .. } = *options;
    let at = TopicPartition::new(options.topic.as_str(), super::wire_number(options.partition));
    let before = status(client, false).await?;
    topic::partitions_of(&topic::find(client, &at.topic).await?, Some(at.partition))?;
    let end = skip_end(&before, &at, offset).map_err(CommandError::Usage)?;

    if !dry_run {
        let metadata = encode_skip(offset);
        let commit = Committed { at: at.clone(), offset: end, leader_epoch: -1, metadata };
        if let Err(error) = client.commit_offsets(FORWARD_GROUP, &[commit]).await {
            if error.code() == Some(ErrorCode::OffsetOutOfRange) {
                // The position has moved since the status, and a new status tells where to.
                skip_end(&status(client, false).await?, &at, offset)
                    .map_err(CommandError::Usage)?;
            }
            return Err(error.into());
        }
    }
    let verb = if dry_run { "would skip" } else { "skipped" };
    let TopicPartition { topic, partition } = at;
    let records = end - offset;
    let place = match records {
        1 => format!("offset {offset}"),
        _ => format!("offsets {offset} to {}, a batch that cannot be read", end - 1),
    };
    let line = format!("{verb} {} of {topic}-{partition} at {place}", plural(records, "record"));
    let json = json!({
        "topic": topic, "partition": partition, "before": offset, "after": end,
        "given_up_records": records, "skipped": !dry_run,
    });
    output.line(out, &line, &json)
}

/// Returns the position after a skip at `offset`, or the reason why there is none.
fn skip_end(status: &ForwardStatus, at: &TopicPartition, offset: i64) -> Result<i64, String> {
    let name = format!("{}-{}", at.topic, at.partition);
    let refuse = |why: String| Err(format!("nothing was skipped: {why}"));
    let mut backlogs = status.partitions.iter();
    let Some(backlog) = backlogs.find(|row| row.topic == at.topic && row.partition == at.partition)
    else {
        return refuse(format!("{name} is not forwarded"));
    };
    let (Some(position), Some(log_end)) = (backlog.position, backlog.high_watermark) else {
        return refuse(format!("the position in {name} is not known yet; try again"));
    };
    if position != offset {
        return refuse(format!("the forwarder is at offset {position} of {name}, not at {offset}"));
    }
    if log_end <= offset {
        return refuse(format!("{name} has no record at offset {offset}, which is its end"));
    }
    let end = match backlog.problem.as_ref().and_then(|problem| problem.obstacle.as_ref()) {
        Some(obstacle) if obstacle.start == offset => obstacle.end,
        _ => offset + 1,
    };
    Ok(end.clamp(offset + 1, log_end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_takes_one_record_or_the_obstacle_that_begins_there() {
        let end = |start: i64, end: i64| {
            let obstacle = json!({"start": start, "end": end});
            let problem = json!({"cause": "", "remedy": "", "obstacle": obstacle});
            let partition = json!({
                "topic": "t", "partition": 0, "state": "forwarded",
                "position": 5, "high_watermark": 20, "problem": problem,
            });
            let status = serde_json::from_value(json!({"partitions": [partition]}));
            skip_end(&status.expect("it is a status"), &TopicPartition::new("t", 0), 5)
        };
        assert_eq!([end(5, 9), end(5, 30), end(2, 9), end(7, 9)], [9, 20, 6, 6].map(Ok));
    }
}
