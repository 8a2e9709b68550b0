//! Builds the input of a lag diagnosis from what Kafka's protocol reveals about a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::lag::Lag;
use crate::cli::transaction::coordinated::{OPEN_STATES, age_ms, owner};
use crate::client::{Client, ClientError, GroupDescription, TopicPartition};
use crate::monitor::diagnosis::{Group, LogOffsets, Member, Partition, Sharing, Transaction};

/// Limits the search for blocking transactions, which costs one request for each partition.
const PARTITIONS_ASKED_MAX: usize = 100;
const TRANSACTIONS_WAIT: Duration = Duration::from_secs(2);

/// The transaction that a partition's last stable offset waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cli) struct Blocking {
    pub id: String,
    pub producer_id: i64,
    pub age_ms: i64,
}

/// Adds to each row the open transaction that blocks the group, if the broker responds in time.
/// Errors are ignored, because a user may have the right to see a group but not transactions.
pub(in crate::cli) async fn add_transactions(
    client: &Client,
    groups: &mut [(GroupDescription, Vec<Lag>)],
) {
    let is_blocked = |row: &&Lag| row.has_open_transaction() && row.committed <= row.last_stable;
    let blocked: BTreeSet<_> =
        groups.iter().flat_map(|(_, rows)| rows).filter(is_blocked).map(Lag::at).collect();
    if blocked.is_empty() {
        return;
    }
    let mut blockers = BTreeMap::new();
    let _ = tokio::time::timeout(TRANSACTIONS_WAIT, find_blockers(client, blocked, &mut blockers))
        .await;
    for lag in groups.iter_mut().flat_map(|(_, rows)| rows) {
        lag.transaction = blockers.get(&lag.at()).cloned();
    }
}

async fn find_blockers(
    client: &Client,
    blocked: BTreeSet<TopicPartition>,
    blockers: &mut BTreeMap<TopicPartition, Blocking>,
) -> Result<(), ClientError> {
    let unfinished = client.list_transactions(&OPEN_STATES).await?;
    for at in blocked.into_iter().take(PARTITIONS_ASKED_MAX) {
        let open = client.open_transactions(&at).await.unwrap_or_default();
        let Some(transaction) =
            open.first().and_then(|transaction| owner(transaction, &unfinished))
        else {
            continue;
        };
        let id = transaction.id.clone();
        let producer_id = transaction.producer_id;
        blockers.insert(at, Blocking { id, producer_id, age_ms: age_ms(transaction).unwrap_or(0) });
    }
    Ok(())
}

/// Converts a group into the input of a diagnosis. Kafka's protocol reveals neither the times of
/// commits nor subscriptions.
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
        // The last offset of any log may be a transaction marker, which consumers skip.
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
        slow_lock: None,
    }
}

/// Formats the findings of a diagnosis as lines. The caller must escape control characters.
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
