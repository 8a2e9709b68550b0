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

/// How long a broker may take to tell where its logs end.
const PATIENCE: Duration = Duration::from_secs(5);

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
    let running = Vec::from_iter(client.metadata(Some(&[])).await?.brokers.iter().map(|it| it.id));
    let kind = if options.unclean { Election::Unclean } else { Election::Preferred };
    let mut rows = Vec::new();
    for (at, before) in chosen(&client, options).await? {
        rows.extend(expected(kind, &before, &running).map(|outcome| Row { at, before, outcome }));
    }
    if options.unclean {
        warn_of_loss(&client, &rows, &running).await;
    }
    if !options.dry_run && !rows.is_empty() {
        elect(&client, kind, &mut rows).await?;
    }
    show(&rows, options, out)?;
    match rows.iter().filter(|it| it.outcome.is_err()).count() {
        0 => Ok(()),
        count => Err(CommandError::Usage(format!(
            "no election for {}; `uringlog cluster` shows the replicas",
            plural(count, "partition")
        ))),
    }
}

async fn chosen(
    client: &Client,
    options: &Elect,
) -> Result<BTreeMap<TopicPartition, Assignment>, CommandError> {
    let mut all = client.assignments().await?;
    let Some(topic) = &options.topic else { return Ok(all) };
    all.retain(|at, _| at.topic == topic.as_str());
    if all.is_empty() {
        return Err(CommandError::Usage(format!("there is no topic {topic}")));
    }
    let Some(number) = options.partition.map(wire_number) else { return Ok(all) };
    all.retain(|at, _| at.partition == number);
    match all.is_empty() {
        true => Err(CommandError::Usage(format!("topic {topic} has no partition {number}"))),
        false => Ok(all),
    }
}

/// Predicts the controller's choice; `None` if the partition needs no election.
fn expected(kind: Election, it: &Assignment, running: &[i32]) -> Option<Result<i32, String>> {
    let first = *it.replicas.first()?;
    match kind {
        Election::Preferred if it.leader == first => None,
        Election::Preferred if !running.contains(&first) => {
            Some(Err(format!("broker {first} is down")))
        }
        Election::Preferred if it.in_sync.contains(&first) => Some(Ok(first)),
        Election::Preferred => Some(Err(format!("broker {first} is not in sync"))),
        Election::Unclean if 0 <= it.leader => None,
        Election::Unclean => {
            let online =
                it.replicas.iter().find(|id| running.contains(id) && !it.offline.contains(id));
            Some(online.copied().ok_or_else(|| "no replica is online".to_owned()))
        }
    }
}

/// Says for each partition from which offset on records may be lost, and how to lose fewer.
async fn warn_of_loss(client: &Client, rows: &[Row], running: &[i32]) {
    let mut ends = BTreeMap::new();
    let involved = BTreeSet::from_iter(rows.iter().flat_map(|it| &it.before.replicas));
    for id in running.iter().filter(|it| involved.contains(it)) {
        let held = rows.iter().filter(|it| it.before.replicas.contains(id));
        let held = Vec::from_iter(held.map(|it| it.at.clone()));
        let asking = tokio::time::timeout(PATIENCE, async {
            lookup_at(&client.broker(*id).await?, &held, timestamp::LATEST, Asker::Debugger).await
        });
        for (at, found) in asking.await.ok().and_then(Result::ok).unwrap_or_default() {
            ends.extend(found.ok().filter(|it| 0 <= it.offset).map(|it| ((at, *id), it.offset)));
        }
    }
    for Row { at, before, outcome } in rows {
        let Ok(leader) = outcome else { continue };
        let end = |id: &i32| ends.get(&(at.clone(), *id)).copied();
        let mut text = format!(
            "warning: {}-{} loses the records that broker {leader} lacks, even acknowledged ones",
            at.topic, at.partition
        );
        if let Some(own) = end(leader) {
            text += &format!(": any from offset {own} on");
            let longest = before.replicas.iter().filter_map(|id| Some((end(id)?, id))).max();
            if let Some((more, id)) = longest.filter(|(it, _)| own < *it) {
                text += &format!("; the log of broker {id} goes on to offset {more}");
            }
        }
        let mut complete = before.in_sync.iter().chain(&before.eligible);
        if let Some(id) = complete.find(|it| !running.contains(it)) {
            text += &format!("; broker {id}, which is down, had them all");
        }
        output::say(&text);
    }
}

/// Replaces the predictions with the controller's results.
async fn elect(client: &Client, kind: Election, rows: &mut [Row]) -> Result<(), CommandError> {
    let asked = Vec::from_iter(rows.iter().filter(|it| it.outcome.is_ok()).map(|it| it.at.clone()));
    let refusals = client.elect(kind, &asked).await?;
    for row in rows.iter_mut() {
        if let Some(error) = refusals.get(&row.at) {
            row.outcome = Err(error.to_string());
        }
    }
    propagation::wait(async || {
        let now = client.assignments().await?;
        let is_old = |row: &Row| now.get(&row.at).is_some_and(|it| it.leader == row.before.leader);
        Ok(!rows.iter().any(|it| it.outcome.is_ok() && is_old(it)))
    })
    .await;
    let now = client.assignments().await?;
    for row in rows.iter_mut().filter(|it| it.outcome.is_ok()) {
        let leader = now.get(&row.at).map(|it| it.leader);
        let leader = leader.filter(|it| 0 <= *it && *it != row.before.leader);
        row.outcome = leader.ok_or_else(|| "the elected broker has not taken over".to_owned());
    }
    Ok(())
}

fn show(rows: &[Row], options: &Elect, out: &mut impl Write) -> Result<(), CommandError> {
    let columns = [left("TOPIC"), right("PARTITION"), right("FROM"), right("TO"), left("RESULT")];
    let mut table = Table::new(&columns);
    let mut partitions = Vec::<Value>::new();
    let success = if options.dry_run { "would be elected" } else { "elected" };
    for Row { at, before, outcome } in rows {
        let from = Some(i64::from(before.leader)).filter(|it| 0 <= *it);
        let to = outcome.as_ref().ok().map(|it| i64::from(*it));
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
    match rows.is_empty() {
        true => server.output().line(out, &format!("each partition has {state} already"), &json),
        false => server.output().show(out, &table, &json),
    }
}
