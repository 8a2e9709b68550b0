//! The forwarder in `/metrics` and `/status`. No health check depends on it.

use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::broker::forward_status::backlog::{Backlog, MEASURING_TIME_MAX};
use crate::broker::forward_status::{self, ForwardStatus};
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::forwarding::ForwardProblem;
use crate::broker::state::peers::SILENCE_MAX;
use crate::monitor::Monitor;
use crate::monitor::exposition::Exposition;
use crate::monitor::listing::highest;
use crate::shard::runtime;

/// `/status` names at most this many problems, and counts the others.
const PROBLEMS_MAX: usize = 10;
/// A shard that has not sent the status after this time hangs.
const RESPONSE_TIMEOUT: Duration = MEASURING_TIME_MAX.saturating_add(Duration::from_millis(200));

impl Monitor {
    /// The forwarder's status, or `None` if the server neither forwards nor holds records for the
    /// forwarder. The shard that was active most recently measures it.
    pub async fn forward_status(&self) -> Option<ForwardStatus> {
        if !forward_status::exists(&self.shared) {
            return None;
        }
        let (response, receiver) = oneshot::channel();
        let measure = Box::new(move |broker: &Rc<BrokerShard>| {
            let broker = broker.clone();
            runtime::spawn(
                async move { drop(response.send(ForwardStatus::measure(&broker).await)) },
            );
        });
        let silences = self.shared.watchdogs.iter().map(|watchdog| watchdog.silence());
        match silences.zip(&self.shards).min_by_key(|(silence, _)| *silence) {
            Some((silence, shard)) if silence < SILENCE_MAX => {
                shard.offer(ShardCommand::Look(measure));
            }
            // Requests would fill the mailbox of a shard that hangs.
            _ => drop(measure),
        }
        match tokio::time::timeout(RESPONSE_TIMEOUT, receiver).await {
            Ok(Ok(status)) => Some(status),
            _ => Some(ForwardStatus::unmeasured(&self.shared)),
        }
    }
}

/// Writes the metrics.
pub(super) fn write(out: &mut Exposition, status: &ForwardStatus) {
    for (name, count, help) in [
        ("records", status.records, "Records that the hub has acknowledged."),
        ("bytes", status.bytes, "Bytes that the hub has acknowledged, as they were sent."),
        (
            "skipped_records",
            status.skipped_records,
            "Records that were given up: by a skip, a reset, a deletion or errors.tolerance=all.",
        ),
        ("resent_records", status.resent_records, "Records that the hub lost and gets again."),
        ("lost_records", status.lost_records, "Records that the hub may have lost for good."),
        ("possible_repeats", status.possible_repeats, "Records that the hub may have got twice."),
    ] {
        out.single(&format!("uringlog_forward_{name}_total"), help, Some(count));
    }
    let help = "Reasons why records are not forwarded; the status page names them.";
    out.single("uringlog_forward_problems", help, Some(status.problems.len()));
    let help = "Age of the oldest record that is next to be forwarded; 0 without a backlog.";
    let age = status.backlog_age_ms.map(|ms| ms as f64 / 1_000.0);
    out.single("uringlog_forward_backlog_age_seconds", help, age);
}

/// The sentences for the list of problems.
pub fn sentences(problems: &[ForwardProblem]) -> Vec<String> {
    let named = problems.iter().take(PROBLEMS_MAX);
    let mut sentences: Vec<String> = named.map(ForwardProblem::sentence).collect();
    if let omitted @ 1.. = problems.len().saturating_sub(PROBLEMS_MAX) {
        sentences.push(format!("Further problems of forwarding: {omitted}."));
    }
    sentences
}

/// The field `forward`. It lists at most `rows_max` of the partitions that `is_wanted` accepts:
/// first those with a problem, and then those with the largest backlogs.
pub(super) fn json(
    mut status: ForwardStatus,
    is_wanted: impl Fn(&Backlog) -> bool,
    rows_max: usize,
) -> Value {
    let problem_count = status.problems.len();
    let partition_count = status.partitions.len();
    let wanted = take(&mut status.partitions).into_iter().filter(is_wanted);
    let (listed, omitted) =
        highest(wanted, rows_max, |backlog| (backlog.problem.is_some(), backlog.backlog_bytes));
    status.partitions = listed;
    status.problems.truncate(PROBLEMS_MAX);
    status.excluded_topics.truncate(rows_max);
    status.excluded_partitions.truncate(rows_max);

    let mut json = json!(status);
    json["problem_count"] = problem_count.into();
    json["partition_count"] = partition_count.into();
    json["partitions_omitted"] = omitted.into();
    json
}
