//! `uringlog cluster elect`: preferred and unclean leader elections.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::args::maintenance::Elect;
use super::command::CommandError;
use super::output::{self, Cell, Table, left, plural, right};
use super::{propagation, wire_number};
use crate::client::placement::Assignment;
use crate::client::{Asker, Client, Election, TopicPartition, lookup_at, timestamp};

/// The time that a broker may take to report its log end offsets.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition that needs an election.
struct Row {
    at: TopicPartition,
    before: Assignment,
    /// The new leader, or why there is none.
    outcome: Result<i32, String>,
}

/// Runs the command.
///
/// # Errors
/// [`CommandError`], also if only some of the elections fail.
pub async fn run(options: &Elect, out: &mut impl Write) -> Result<(), CommandError> {
    if options.unclean && options.topic.is_none() && !options.all && !options.dry_run {
        return Err(CommandError::Usage(
            "an unclean election can lose acknowledged records; name the topic with --topic, or \
             add --all. --dry-run shows what would be elected"
                .to_owned(),
        ));
    }
    let client = options.server.server.connect().await?;
    let brokers = client.metadata(Some(&[])).await?.brokers;
    let running: Vec<_> = brokers.iter().map(|broker| broker.id).collect();
    let kind = if options.unclean { Election::Unclean } else { Election::Preferred };
    let mut rows = Vec::new();
    for (at, before) in selected_partitions(&client, options).await? {
        if let Some(outcome) = predict(kind, &before, &running) {
            rows.push(Row { at, before, outcome });
        }
    }
    if options.unclean {
        warn_of_loss(&client, &rows, &running).await;
    }
    if !options.dry_run && !rows.is_empty() {
        elect(&client, kind, &mut rows).await?;
    }
    show(&rows, options, out)?;
    match rows.iter().filter(|row| row.outcome.is_err()).count() {
        0 => Ok(()),
        count => Err(CommandError::Usage(format!(
            "no election for {}; `uringlog cluster` shows the replicas",
            plural(count, "partition")
        ))),
    }
}

async fn selected_partitions(
    client: &Client,
    options: &Elect,
) -> Result<BTreeMap<TopicPartition, Assignment>, CommandError> {
    let mut assignments = client.assignments().await?;
    let Some(topic) = &options.topic else { return Ok(assignments) };
    assignments.retain(|at, _| at.topic == topic.as_str());
    if assignments.is_empty() {
        return Err(CommandError::Usage(format!("there is no topic {topic}")));
    }
    let Some(number) = options.partition.map(wire_number) else { return Ok(assignments) };
    assignments.retain(|at, _| at.partition == number);
    if assignments.is_empty() {
        return Err(CommandError::Usage(format!("topic {topic} has no partition {number}")));
    }
    Ok(assignments)
}

/// Predicts the id of the leader that the controller will elect, or why the election will fail.
/// Returns `None` if the partition needs no election.
fn predict(
    kind: Election,
    assignment: &Assignment,
    running: &[i32],
) -> Option<Result<i32, String>> {
    let first = *assignment.replicas.first()?;
    match kind {
        Election::Preferred if assignment.leader == first => None,
        Election::Preferred if !running.contains(&first) => {
            Some(Err(format!("broker {first} is down")))
        }
        Election::Preferred if assignment.in_sync.contains(&first) => Some(Ok(first)),
        Election::Preferred => Some(Err(format!("broker {first} is not in sync"))),
        Election::Unclean if 0 <= assignment.leader => None,
        Election::Unclean => {
            let online = assignment
                .replicas
                .iter()
                .find(|id| running.contains(id) && !assignment.offline.contains(id));
            Some(online.copied().ok_or_else(|| "no replica is online".to_owned()))
        }
    }
}

/// Asks the running brokers for the log end offsets of their replicas. The key is the partition and
/// the broker's id. A replica whose broker fails to respond in time is left out.
async fn log_ends(
    client: &Client,
    rows: &[Row],
    running: &[i32],
) -> BTreeMap<(TopicPartition, i32), i64> {
    let mut ends = BTreeMap::new();
    let involved: BTreeSet<_> = rows.iter().flat_map(|row| &row.before.replicas).collect();
    for id in running.iter().filter(|id| involved.contains(id)) {
        let partitions: Vec<_> = rows
            .iter()
            .filter(|row| row.before.replicas.contains(id))
            .map(|row| row.at.clone())
            .collect();
        let lookup = async {
            let broker = client.broker(*id).await?;
            lookup_at(&broker, &partitions, timestamp::LATEST, Asker::Debugger).await
        };
        let Ok(Ok(results)) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await else { continue };
        for (at, result) in results {
            if let Ok(end) = result
                && 0 <= end.offset
            {
                ends.insert((at, *id), end.offset);
            }
        }
    }
    ends
}

/// Says for each partition from which offset on records may be lost, and how to lose fewer.
async fn warn_of_loss(client: &Client, rows: &[Row], running: &[i32]) {
    let ends = log_ends(client, rows, running).await;
    for Row { at, before, outcome } in rows {
        let Ok(leader) = outcome else { continue };
        let end = |id: &i32| ends.get(&(at.clone(), *id)).copied();
        let mut text = format!(
            "warning: {}-{} loses the records that broker {leader} lacks, even acknowledged ones",
            at.topic, at.partition
        );
        if let Some(leader_end) = end(leader) {
            text += &format!(": any from offset {leader_end} on");
            let longest = before.replicas.iter().filter_map(|id| Some((end(id)?, id))).max();
            if let Some((longest_end, id)) = longest
                && leader_end < longest_end
            {
                text += &format!("; the log of broker {id} goes on to offset {longest_end}");
            }
        }
        let mut complete = before.in_sync.iter().chain(&before.eligible);
        if let Some(id) = complete.find(|id| !running.contains(id)) {
            text += &format!("; broker {id}, which is down, had them all");
        }
        output::say(&text);
    }
}

/// Replaces the predictions with the controller's results.
async fn elect(client: &Client, kind: Election, rows: &mut [Row]) -> Result<(), CommandError> {
    let partitions =
        rows.iter().filter(|row| row.outcome.is_ok()).map(|row| row.at.clone()).collect::<Vec<_>>();
    let refusals = client.elect(kind, &partitions).await?;
    for row in rows.iter_mut() {
        if let Some(error) = refusals.get(&row.at) {
            row.outcome = Err(error.to_string());
        }
    }
    propagation::wait(async || {
        let assignments = client.assignments().await?;
        let is_old = |row: &Row| {
            assignments.get(&row.at).is_some_and(|current| current.leader == row.before.leader)
        };
        Ok(!rows.iter().any(|row| row.outcome.is_ok() && is_old(row)))
    })
    .await;
    let assignments = client.assignments().await?;
    for row in rows.iter_mut().filter(|row| row.outcome.is_ok()) {
        let leader = assignments.get(&row.at).map(|current| current.leader);
        row.outcome = match leader {
            Some(id) if 0 <= id && id != row.before.leader => Ok(id),
            _ => Err("the elected broker has not taken over".to_owned()),
        };
    }
    Ok(())
}

fn show(rows: &[Row], options: &Elect, out: &mut impl Write) -> Result<(), CommandError> {
    let columns = [left("TOPIC"), right("PARTITION"), right("FROM"), right("TO"), left("RESULT")];
    let mut table = Table::new(&columns);
    let mut partitions = Vec::<Value>::new();
    let success = if options.dry_run { "would be elected" } else { "elected" };
    for Row { at, before, outcome } in rows {
        let from = (0 <= before.leader).then_some(i64::from(before.leader));
        let to = outcome.as_ref().ok().map(|id| i64::from(*id));
        let error = outcome.as_ref().err();
        table.row([
            Cell::from(at.topic.as_str()),
            Cell::from(at.partition),
            Cell::known(from),
            Cell::known(to),
            Cell::from(error.map_or(success, String::as_str)),
        ]);
        partitions.push(json!({
            "topic": at.topic, "partition": at.partition, "from": from, "to": to, "error": error,
        }));
    }
    let Elect { unclean, dry_run, server, .. } = options;
    let json = json!({"partitions": partitions, "unclean": unclean, "dry_run": dry_run});
    let state = if *unclean { "a leader" } else { "its preferred leader" };
    if rows.is_empty() {
        server.output().line(out, &format!("each partition has {state} already"), &json)
    } else {
        server.output().show(out, &table, &json)
    }
}
