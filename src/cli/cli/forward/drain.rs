//! `uringlog forward drain`: waits until the hub has all records.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::forward_status::ForwardStatus;
use crate::cli::command::CommandError;
use crate::cli::output::{self, Output, plural};
use crate::client::{Client, ClientError};
use crate::monitor::forward_report::sentences;
use crate::query::time::Span;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A server that runs sends its status well within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// A sentence names at most this many topics or partitions.
const NAMES_MAX: usize = 10;

/// The findings of the statuses that were read so far.
#[derive(Default)]
struct Watch {
    /// The newest status. Until there is one, the server may not have got the request to verify.
    status: Option<ForwardStatus>,
    /// The reason why the last request has failed, if it has.
    failure: Option<String>,
    /// The first known end of each partition.
    ends: BTreeMap<(String, i32), i64>,
    /// The topics whose ends have moved since then.
    written: BTreeSet<String>,
}

pub(super) async fn run(
    client: &Client,
    limit: Span,
    output: Output,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let limit = Duration::from_millis(u64::try_from(limit.0).unwrap_or(0));
    let began = Instant::now();
    let mut watch = Watch::default();
    let mut said = String::new();
    let mut next_line_at = began;
    loop {
        watch.poll(client).await?;
        if let Some(status) = &watch.status {
            check_drainable(status)?;
            if status.verified && status.backlog_offsets == Some(0) {
                watch.notes(status).iter().for_each(|note| output::say(&format!("note: {note}")));
                return output.line(out, "drained: no record waits for the hub", &json!(status));
            }
        }
        if limit <= began.elapsed() {
            let reasons = watch.reasons().join("\n  ");
            return Err(CommandError::Usage(format!("not drained within the timeout: {reasons}")));
        }
        let progress = watch.reasons().join("\n  ");
        if progress != said && next_line_at <= Instant::now() {
            output::say(&progress);
            said = progress;
            next_line_at = Instant::now() + PROGRESS_INTERVAL;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if waiting cannot help.
fn check_drainable(status: &ForwardStatus) -> Result<(), CommandError> {
    let stranded: u64 = status.stranded().filter_map(|backlog| backlog.backlog_offsets).sum();
    let reason = match stranded {
        0 if status.hub.is_some() => return Ok(()),
        0 => "the server has no hub to verify; start it with --forward HOST:PORT".to_owned(),
        _ => format!("no forwarder sends {}", plural(stranded, "held record")),
    };
    let mut lines = vec![format!("cannot drain: {reason}")];
    lines.extend(sentences(&status.problems));
    Err(CommandError::Usage(lines.join("\n  ")))
}

impl Watch {
    /// Asks for a status. The failures that a restart of the server causes are only noted. After a
    /// restart the forwarder verifies the hub by itself.
    async fn poll(&mut self, client: &Client) -> Result<(), CommandError> {
        let request = super::status(client, self.status.is_none());
        self.failure = match timeout(RESPONSE_TIMEOUT, request).await {
            Ok(Ok(status)) => {
                self.observe(status);
                None
            }
            Ok(Err(CommandError::Client(error)))
                if error.is_retriable() || matches!(error, ClientError::Timeout { .. }) =>
            {
                Some(error.to_string())
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => Some("no response came".to_owned()),
        };
        Ok(())
    }

    fn observe(&mut self, status: ForwardStatus) {
        for backlog in &status.partitions {
            let Some(end) = backlog.high_watermark else { continue };
            if *self.ends.entry((backlog.topic.clone(), backlog.partition)).or_insert(end) < end {
                self.written.insert(backlog.topic.clone());
            }
        }
        self.status = Some(status);
    }

    /// Says what waits, and then why.
    fn reasons(&self) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(self.failure.iter().map(|why| format!("the gateway does not answer: {why}")));
        let Some(status) = &self.status else { return lines };
        let mut waiting = Vec::new();
        let mut unknown = Vec::new();
        let mut in_transaction = Vec::new();
        for backlog in &status.partitions {
            let name = format!("{}-{}", backlog.topic, backlog.partition);
            if backlog.last_stable_offset < backlog.high_watermark {
                in_transaction.push(name.clone());
            }
            match backlog.backlog_offsets {
                Some(0) => {}
                Some(_) => waiting.push(name),
                None => unknown.push(name),
            }
        }
        let records = plural(status.known_offsets(), "record");
        lines.extend(naming(&waiting, |names| format!("the hub lacks {records} of {names}")));
        lines.extend(naming(&unknown, |names| format!("the backlog of {names} is not known")));
        if lines.is_empty() {
            lines.push("the forwarder has yet to verify that the hub has all records".to_owned());
        }
        lines.extend(naming(&in_transaction, |names| {
            format!("an open transaction holds back {names}; see: uringlog transaction list")
        }));
        lines.extend(self.producers());
        lines.extend(sentences(&status.problems));
        lines
    }

    /// Says what the hub lacks although no record waits.
    fn notes(&self, status: &ForwardStatus) -> Vec<String> {
        let mut notes = Vec::from_iter(self.producers());
        notes.extend(naming(&status.excluded_topics, |names| {
            format!("these topics are not forwarded, and stay behind: {names}")
        }));
        if let missing @ 1.. = status.skipped_records.saturating_add(status.lost_records) {
            let records = plural(missing, "record");
            notes.push(format!("{records} got skipped or lost; the server's log has the details"));
        }
        notes
    }

    fn producers(&self) -> Option<String> {
        naming(&Vec::from_iter(self.written.iter().cloned()), |names| {
            format!("producers have written to {names} during the wait; stop them first")
        })
    }
}

/// Makes a sentence about a list of names, unless the list is empty.
fn naming(names: &[String], sentence: impl Fn(&str) -> String) -> Option<String> {
    let mut list = names[..names.len().min(NAMES_MAX)].join(", ");
    if let more @ 1.. = names.len().saturating_sub(NAMES_MAX) {
        list += &format!(" and {more} more");
    }
    (!names.is_empty()).then(|| sentence(&list))
}
