//! Transactions as their coordinators know them.

use serde_json::{Value, json};

use crate::cli::command::CommandError;
use crate::cli::misspelt;
use crate::client::{Client, ClientError, OpenTransaction, Topic, TransactionDescription};
use crate::inspect::explain::time::span;
use crate::internals::shell::shell_command;
use crate::query::time::now_ms;
use crate::wire::error::ErrorCode;

/// The topic in which the coordinators of Kafka and of uringlog keep their state.
pub const STATE_TOPIC: &str = "__transaction_state";

pub const ONGOING: &str = "Ongoing";
/// The states in which partitions still wait for a marker. Only Kafka has `PrepareEpochFence`.
pub const OPEN_STATES: [&str; 4] = [ONGOING, "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

pub fn is_open(transaction: &TransactionDescription) -> bool {
    OPEN_STATES.contains(&transaction.state.as_str())
}

/// The age of an open transaction. It is at least 0, though the coordinator's clock may be ahead.
pub fn age_ms(transaction: &TransactionDescription) -> Option<i64> {
    if !is_open(transaction) {
        return None;
    }
    let started_ms = transaction.started_ms?;
    Some(now_ms().saturating_sub(started_ms).max(0))
}

/// Formats a duration without spaces, for a table.
pub fn short_span(ms: i64) -> String {
    span(ms).replace(' ', "")
}

/// Finds the coordinator's transaction to which a partition's open transaction belongs.
pub fn owner<'a>(
    open: &OpenTransaction,
    unfinished: &'a [TransactionDescription],
) -> Option<&'a TransactionDescription> {
    let is_owner = |candidate: &&TransactionDescription| {
        candidate.producer_id == open.producer_id && candidate.partitions.contains(&open.at)
    };
    unfinished.iter().find(is_owner)
}

/// Describes a transactional id, or fails with Kafka's error code if the id doesn't exist.
pub async fn find(client: &Client, id: &str) -> Result<TransactionDescription, CommandError> {
    if id.is_empty() {
        return Err(CommandError::Usage("a transactional id can't be empty".to_owned()));
    }
    if has_coordinators(client).await?
        && let Some(found) = client.describe_transaction(id).await?
    {
        return Ok(found);
    }
    let what = format!("look for {id:?}");
    let code = ErrorCode::TransactionalIdNotFound.to_wire();
    let known = client.list_transactions(&OPEN_STATES).await.unwrap_or_default();
    let hint = misspelt::hint(id, known.iter().map(|transaction| transaction.id.as_str()));
    Err(CommandError::Advised {
        error: ClientError::Refused { what, code, message: String::new() },
        advice: format!(
            "there is no such transactional id{hint} (`uringlog transaction list --all` shows all)"
        ),
    })
}

/// Whether any transactional id can exist. This avoids looking up a coordinator, which would make
/// the broker create the state topic. Brokers other than Kafka may have ids without that topic.
async fn has_coordinators(client: &Client) -> Result<bool, ClientError> {
    let topics = client.metadata(Some(&[STATE_TOPIC])).await?.topics;
    let unknown = ErrorCode::UnknownTopicOrPartition.to_wire();
    let has_topic = topics.iter().any(|topic| topic.error_code != unknown);
    Ok(has_topic || !client.list_transactions(&[]).await?.is_empty())
}

/// Whether a partition of the state topic has no leader. Kafka then lists the other transactions
/// without an error, so the transactions of the missing coordinator would seem to hang.
pub fn lacks_coordinator(topics: &[Topic]) -> bool {
    let own = topics.iter().filter(|topic| topic.name == STATE_TOPIC);
    own.flat_map(|topic| &topic.partitions).any(|partition| partition.leader < 0)
}

/// Returns the shell command that aborts a transaction, or `None` if no argument can carry its id.
pub fn abort_command(id: &str) -> Option<String> {
    (!id.contains('\0')).then(|| shell_command("transaction abort", id, ""))
}

/// Returns the JSON fields that `list` and `describe` have in common.
pub fn summary(transaction: &TransactionDescription) -> Value {
    let command = if transaction.state == ONGOING { abort_command(&transaction.id) } else { None };
    json!({
        "transactional_id": transaction.id,
        "state": transaction.state,
        "open": is_open(transaction),
        "hanging": false,
        "producer_id": transaction.producer_id,
        "producer_epoch": transaction.producer_epoch,
        "start_time_ms": transaction.started_ms,
        "age_ms": age_ms(transaction),
        "timeout_ms": transaction.timeout_ms,
        "coordinator_address": transaction.coordinator,
        "abort_command": command,
    })
}
