//! `uringlog cluster health`: the state of a whole cluster as an exit status.

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::contact::Access;
use super::look::Observation;
use super::{printable_lines, with_timeout};
use crate::cli::args::admin::ClusterHealth;
use crate::cli::command::CommandError;
use crate::cli::output::{self, plural};
use crate::client::{Client, ClientError, Resource};
use crate::monitor::quorum::Quorum;
use crate::monitor::verdict::{ClusterState, Health};
use crate::wire::error::ErrorCode;

// The exit statuses 1 and 2 are taken: every command uses them for a failure and wrong arguments.
const DEGRADED: u8 = 3;
const REFUSING_WRITES: u8 = 4;
const WAIT_PAUSE: Duration = Duration::from_secs(1);

/// The outcome of one check.
struct Report {
    /// The exit status.
    status: u8,
    /// The text to print. The first line has the verdict.
    lines: Vec<String>,
    json: Value,
}

pub async fn run(options: &ClusterHealth, out: &mut impl Write) -> Result<ExitCode, CommandError> {
    let outcome = check_until_healthy(options).await;
    let is_json = options.server.json;
    let text = match &outcome {
        Ok(report) if is_json => format!("{:#}\n", report.json),
        Ok(report) => printable_lines(&report.lines),
        Err(error) if is_json => {
            format!("{:#}\n", json!({"health": "unknown", "error": error.to_string()}))
        }
        Err(_) => String::new(),
    };
    // The verdict is the exit status, even if the text cannot be printed.
    let _ = output::print(out, &text);
    outcome.map(|report| ExitCode::from(report.status))
}

/// Checks until the status is 0 or `--wait` is over. A check that has begun is completed.
async fn check_until_healthy(options: &ClusterHealth) -> Result<Report, CommandError> {
    let access = Access::of(&options.server.server)?;
    let limit_ms = options.wait.as_ref().map_or(0, |span| span.0.unsigned_abs());
    let limit = Duration::from_millis(limit_ms);
    let start = Instant::now();
    let mut last_reason = String::new();
    loop {
        let outcome = check(&access, options.safe_to_restart).await;
        if limit <= start.elapsed() {
            return outcome;
        }

        let reason = match &outcome {
            Ok(report) if report.status != 0 => report.lines[0].clone(),
            Err(CommandError::Client(error)) if is_transient(error) => error.to_string(),
            Ok(_) | Err(_) => return outcome,
        };
        if reason != last_reason {
            output::say(&format!("waiting: {reason}"));
            last_reason = reason;
        }

        let time_left = limit.saturating_sub(start.elapsed());
        tokio::time::sleep(WAIT_PAUSE.min(time_left)).await;
    }
}

fn is_transient(error: &ClientError) -> bool {
    !error.is_other_protocol()
        && (error.is_retriable() || matches!(error, ClientError::Timeout { .. }))
}

/// Checks the cluster once. `node_to_restart` is the value of `--safe-to-restart`.
async fn check(access: &Access, node_to_restart: Option<i32>) -> Result<Report, CommandError> {
    let contact = access.contact().await?;
    if matches!(contact.quorum, Quorum::Denied) {
        let error =
            refusal("describe the quorum".to_owned(), ErrorCode::ClusterAuthorizationFailed);
        return Err(denied(error, "--cluster --operation Describe"));
    }
    let observation = Observation::take_confirmed(&contact).await?;
    if let Some(topic) = observation.hidden_topic(&contact.client).await {
        return Err(topic_denied(format!("describe topic {topic:?}"), &topic));
    }

    let brokers = observation.nodes();
    let partitions = observation.placements();
    let state = ClusterState::of(&brokers, &partitions, &observation.quorum);
    // The verdict on a topic may depend on a `min.insync.replicas` that could not be read.
    let undecided_topic = state.undecided_topic(node_to_restart).or(state.undecided_topic(None));
    if let Some(topic) = undecided_topic {
        return Err(why_no_settings(&contact.client, topic).await);
    }

    // Without a quorum the ids of the controllers are unknown.
    let are_ids_complete = observation.quorum.is_up() != Some(false);
    let ids = state.node_ids();
    if let Some(id) = node_to_restart
        && are_ids_complete
        && !ids.contains(&id)
    {
        let ids: Vec<i32> = ids.into_iter().collect();
        let text = format!("the cluster has no broker or controller {id}, but {ids:?}");
        return Err(CommandError::Usage(text));
    }

    let health = state.health();
    let problems = state.problems();
    let mut warnings = state.warnings();
    warnings.extend(observation.retention_pauses(&contact.client).await);
    let json = json!({
        "health": health.name(),
        "cluster_id": observation.cluster.id,
        "problems": problems,
        "warnings": warnings,
        "quorum": observation.quorum.json(&brokers),
    });

    let mut lines = problems;
    if lines.is_empty() {
        let broker_count = plural(brokers.len(), "broker");
        let partition_count = plural(partitions.len(), "partition");
        lines.push(format!("{broker_count}, {partition_count}"));
    }
    let verdict = match health {
        Health::Whole => "healthy",
        Health::Degraded => "degraded",
        Health::RefusingWrites => "refusing writes",
    };
    lines[0] = format!("{verdict}: {}", lines[0]);
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));

    // The exit status is that of the health, unless the user asks about a restart.
    let status = match health {
        Health::Whole => 0,
        Health::Degraded => DEGRADED,
        Health::RefusingWrites => REFUSING_WRITES,
    };
    let mut report = Report { status, lines, json };
    if let Some(id) = node_to_restart {
        report.add_restart_verdict(id, state.objections(id));
    }
    Ok(report)
}

impl Report {
    /// Puts the verdict on restarting node `id` first, and makes the exit status follow it.
    fn add_restart_verdict(&mut self, id: i32, objections: Vec<String>) {
        let reasons = objections.join(" ");
        let line = if reasons.is_empty() {
            self.status = 0;
            format!("safe to restart node {id}")
        } else {
            self.status = self.status.max(DEGRADED);
            format!("not safe to restart node {id}: {reasons}")
        };
        self.lines.insert(0, line);
        self.json["safe_to_restart"] = objections.is_empty().into();
        self.json["objections"] = objections.into();
    }
}

/// Finds out why a topic's settings are missing. Either the user lacks a right, or the topic was
/// being deleted. The error for a deletion is transient, so that `--wait` checks again.
async fn why_no_settings(client: &Client, topic: &str) -> CommandError {
    let what = format!("read min.insync.replicas of topic {topic:?}");
    let resource = Resource::Topic(topic.to_owned());
    let response = with_timeout("settings", client.settings(&resource)).await;
    match response.err().and_then(|error| error.code()) {
        Some(ErrorCode::TopicAuthorizationFailed) => topic_denied(what, topic),
        _ => refusal(what, ErrorCode::UnknownTopicOrPartition).into(),
    }
}

fn topic_denied(what: String, topic: &str) -> CommandError {
    let error = refusal(what, ErrorCode::TopicAuthorizationFailed);
    denied(error, &format!("--topic={topic} --operation Describe,DescribeConfigs"))
}

/// Adds advice to the error for a missing right. The check fails in that case, because a verdict on
/// a part of the cluster could call a failing cluster healthy.
///
/// The advice names only the denied resource: with `allow.everyone.if.no.acl.found`, the first ACL
/// on any other resource would lock that resource's users out.
fn denied(error: ClientError, right: &str) -> CommandError {
    let advice = format!(
        "the check needs Describe on the cluster, and Describe and DescribeConfigs on every topic; \
         grant this one with: uringlog acl add --allow-principal User:NAME {right}"
    );
    CommandError::Advised { error, advice }
}

fn refusal(what: String, code: ErrorCode) -> ClientError {
    ClientError::Refused { what, code: code.to_wire(), message: String::new() }
}
