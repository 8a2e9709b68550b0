//! A group for a diagnosis, as far as Kafka's protocol tells of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::lag::Lag;
use crate::cli::transaction::coordinated::{OPEN_STATES, age_ms, owner};
use crate::client::{Client, ClientError, GroupDescription, TopicPartition};
use crate::monitor::diagnosis::{Group, LogOffsets, Member, Partition, Sharing, Transaction};

/// Each takes a request.
const PARTITIONS_ASKED_MAX: usize = 100;
const TRANSACTIONS_WAIT: Duration = Duration::from_secs(2);

/// The transaction that a partition's last stable offset waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cli) struct Blocking {
    pub id: String,
    pub producer_id: i64,
    pub age_ms: i64,
}

/// Names the transactions that groups stand at, as far as the broker tells them in time. A user may
/// have the right to see a group and not these.
pub(in crate::cli) async fn add_transactions(
    client: &Client,
    groups: &mut [(GroupDescription, Vec<Lag>)],
) {
    let is_held = |row: &&Lag| row.has_open_transaction() && row.committed <= row.last_stable;
    let held =
        BTreeSet::from_iter(groups.iter().flat_map(|(_, rows)| rows).filter(is_held).map(Lag::at));
    if held.is_empty() {
        return;
    }
    let mut found = BTreeMap::new();
    let _ = tokio::time::timeout(TRANSACTIONS_WAIT, ask(client, held, &mut found)).await;
    for lag in groups.iter_mut().flat_map(|(_, rows)| rows) {
        lag.transaction = found.get(&lag.at()).cloned();
    }
}

async fn ask(
    client: &Client,
    held: BTreeSet<TopicPartition>,
    found: &mut BTreeMap<TopicPartition, Blocking>,
) -> Result<(), ClientError> {
    let unfinished = client.list_transactions(&OPEN_STATES).await?;
    for at in held.into_iter().take(PARTITIONS_ASKED_MAX) {
        let open = client.open_transactions(&at).await.unwrap_or_default();
        let Some(known) = open.first().and_then(|transaction| owner(transaction, &unfinished))
        else {
            continue;
        };
        let id = known.id.clone();
        let producer_id = known.producer_id;
        found.insert(at, Blocking { id, producer_id, age_ms: age_ms(known).unwrap_or(0) });
    }
    Ok(())
}

/// The protocol tells neither the times of commits nor subscriptions.
pub(in crate::cli) fn group<'a>(group: &'a GroupDescription, lags: &'a [Lag]) -> Group<'a> {
    let members = group.members.iter();
    let members = members.map(|member| Member {
        id: &member.id,
        client_id: &member.client_id,
        host: &member.host,
    });
    Group {
        name: &group.id,
        state: &group.state,
        epoch: 0,
        members: members.collect(),
        partitions: lags.iter().map(partition).collect(),
        share: group.is_share().then(|| Sharing {
            config: super::share::config(lags),
            assigned: group.members.iter().map(|member| member.assigned.len()).collect(),
        }),
    }
}

fn partition(lag: &Lag) -> Partition<'_> {
    let log = lag.high_watermark.map(|end| LogOffsets {
        start: lag.log_start.unwrap_or(0),
        stable: lag.last_stable.unwrap_or(end),
        end,
        // Any log may end in a marker.
        skipped: 1,
    });
    let transaction = lag.transaction.as_ref().map(|blocking| Transaction {
        id: Some(&blocking.id),
        producer_id: blocking.producer_id,
        age_ms: blocking.age_ms,
    });
    Partition {
        topic: &lag.topic,
        number: lag.partition,
        member: match (&lag.reader, &lag.share) {
            (Some((member, _)), None) => Some(member.as_str()),
            // Any member of a share group may have the partition's records.
            (None, _) | (_, Some(_)) => None,
        },
        is_subscribed: lag.reader.is_some(),
        committed: lag.committed,
        commit_age_ms: None,
        is_beyond_end: lag.beyond_end().is_some(),
        log,
        readable_from: None,
        transaction,
        done: lag.done().unwrap_or(0),
        is_held_up: lag.share.as_ref().and_then(|share| share.is_held_up.then_some(true)),
        holder: None,
    }
}

/// Each of a diagnosis' findings as lines of text, not yet printable.
pub(in crate::cli) fn lines(findings: &serde_json::Value) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in findings.as_array().into_iter().flatten() {
        let text = |field: &str| finding[field].as_str().unwrap_or_default();
        lines.push(format!("likely cause: {}. {}", text("cause_label"), text("explanation")));
        lines.push(text("remedy").to_owned());
        let commands = finding["commands"].as_array().into_iter().flatten();
        lines.extend(
            commands.filter_map(|command| command.as_str()).map(|command| format!("  {command}")),
        );
    }
    lines
}
