//! `uringlog cluster health`: the state of a whole cluster as an exit status.

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::contact::Access;
use super::look::Look;
use super::within;
use crate::cli::args::admin::ClusterHealth;
use crate::cli::command::CommandError;
use crate::cli::output::{self, plural};
use crate::cli::suggestion::with_connection;
use crate::client::{Client, ClientError, Resource};
use crate::monitor::quorum::Quorum;
use crate::monitor::verdict::{ClusterState, Health};
use crate::wire::error::ErrorCode;

/// The statuses 1 and 2 are those of every command, for a failure and for wrong arguments.
const DEGRADED: u8 = 3;
const REFUSING_WRITES: u8 = 4;
const WAIT_PAUSE: Duration = Duration::from_secs(1);

/// The outcome of one check.
struct Report {
    status: u8,
    /// The first line has the response.
    lines: Vec<String>,
    json: Value,
}

pub async fn run(options: &ClusterHealth, out: &mut impl Write) -> Result<ExitCode, CommandError> {
    let outcome = wait(options).await;
    let text = match (&outcome, options.server.json) {
        (Ok(report), true) => format!("{:#}\n", report.json),
        (Ok(report), false) => {
            report.lines.iter().map(|it| output::printable(&with_connection(it)) + "\n").collect()
        }
        (Err(error), true) => {
            format!("{:#}\n", json!({"health": "unknown", "error": error.to_string()}))
        }
        (Err(_), false) => String::new(),
    };
    // The verdict is the exit status, whether anybody reads this or not.
    let _ = output::print(out, &text);
    outcome.map(|report| ExitCode::from(report.status))
}

/// Checks until the status is 0 or `--wait` is over. A check that has begun is completed.
async fn wait(options: &ClusterHealth) -> Result<Report, CommandError> {
    let access = Access::of(&options.server.server)?;
    let limit = Duration::from_millis(options.wait.as_ref().map_or(0, |it| it.0.unsigned_abs()));
    let start = Instant::now();
    let mut said = String::new();
    loop {
        let outcome = check(&access, options.safe_to_restart).await;
        let hindrance = match &outcome {
            _ if limit <= start.elapsed() => return outcome,
            Ok(report) if report.status != 0 => report.lines[0].clone(),
            Err(CommandError::Client(error)) if may_pass(error) => error.to_string(),
            Ok(_) | Err(_) => return outcome,
        };
        if hindrance != said {
            output::say(&format!("waiting: {hindrance}"));
            said = hindrance;
        }
        tokio::time::sleep(WAIT_PAUSE.min(limit.saturating_sub(start.elapsed()))).await;
    }
}

fn may_pass(error: &ClientError) -> bool {
    !error.is_other_protocol()
        && (error.is_retriable() || matches!(error, ClientError::Timeout { .. }))
}

async fn check(access: &Access, stopping: Option<i32>) -> Result<Report, CommandError> {
    let contact = access.contact().await?;
    if matches!(contact.quorum, Quorum::Denied) {
        let error =
            refusal("describe the quorum".to_owned(), ErrorCode::ClusterAuthorizationFailed);
        return Err(denied(error, "--cluster --operation Describe"));
    }
    let look = Look::confirm(&contact).await?;
    if let Some(topic) = look.hidden_topic(&contact.client).await {
        return Err(topic_denied(format!("describe topic {topic:?}"), &topic));
    }
    let brokers = look.nodes();
    let partitions = look.placements();
    let state = ClusterState::of(&brokers, &partitions, &look.quorum);
    let health = state.health();
    let ids = state.node_ids();
    if let Some(topic) = state.undecided_topic(stopping).or(state.undecided_topic(None)) {
        return Err(why_no_settings(&contact.client, topic).await);
    }
    // Without a quorum the ids of the controllers are unknown.
    if let Some(id) = stopping.filter(|it| !ids.contains(it) && look.quorum.is_up() != Some(false))
    {
        let ids = Vec::from_iter(ids);
        let text = format!("the cluster has no broker or controller {id}, but {ids:?}");
        return Err(CommandError::Usage(text));
    }
    let problems = state.problems();
    let mut warnings = state.warnings();
    warnings.extend(look.retention_pauses(&contact.client).await);
    let json = json!({
        "health": health.name(),
        "cluster_id": look.cluster.id,
        "problems": problems,
        "warnings": warnings,
        "quorum": look.quorum.json(&brokers),
    });
    let mut lines = problems;
    if lines.is_empty() {
        let brokers = brokers.len();
        let partitions = partitions.len();
        lines.push(format!("{}, {}", plural(brokers, "broker"), plural(partitions, "partition")));
    }
    let verdict = match health {
        Health::Whole => "healthy",
        Health::Degraded => "degraded",
        Health::RefusingWrites => "refusing writes",
    };
    lines[0] = format!("{verdict}: {}", lines[0]);
    lines.extend(warnings.iter().map(|it| format!("warning: {it}")));
    let status = match health {
        Health::Whole => 0,
        Health::Degraded => DEGRADED,
        Health::RefusingWrites => REFUSING_WRITES,
    };
    let mut report = Report { status, lines, json };
    if let Some(id) = stopping {
        report.response_for_restart(id, state.objections(id));
    }
    Ok(report)
}

impl Report {
    fn response_for_restart(&mut self, id: i32, objections: Vec<String>) {
        let (status, line) = match objections.join(" ") {
            none if none.is_empty() => (0, format!("safe to restart node {id}")),
            why => (self.status.max(DEGRADED), format!("not safe to restart node {id}: {why}")),
        };
        self.status = status;
        self.lines.insert(0, line);
        self.json["safe_to_restart"] = objections.is_empty().into();
        self.json["objections"] = objections.into();
    }
}

/// Tells a missing right from a topic that was being deleted, for which another check helps.
async fn why_no_settings(client: &Client, topic: &str) -> CommandError {
    let what = format!("read min.insync.replicas of topic {topic:?}");
    let found = within("settings", client.settings(&Resource::Topic(topic.to_owned()))).await;
    match found.err().and_then(|it| it.code()) {
        Some(ErrorCode::TopicAuthorizationFailed) => topic_denied(what, topic),
        _ => refusal(what, ErrorCode::UnknownTopicOrPartition).into(),
    }
}

fn topic_denied(what: String, topic: &str) -> CommandError {
    let error = refusal(what, ErrorCode::TopicAuthorizationFailed);
    denied(error, &format!("--topic={topic} --operation Describe,DescribeConfigs"))
}

/// A verdict on a part of the cluster could call a failing cluster healthy, so there is none. The
/// advice names only the denied resource: with `allow.everyone.if.no.acl.found`, a first ACL on
/// another one would lock its users out.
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
