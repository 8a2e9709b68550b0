//! Transactions as their coordinators know them.

use serde_json::{Value, json};

use crate::cli::command::CommandError;
use crate::cli::misspelt;
use crate::client::{Client, ClientError, OpenTransaction, Topic, TransactionDescription};
use crate::coordinator::group::beyond_end::shell_word;
use crate::inspect::explain::time::span;
use crate::query::time::now_ms;
use crate::wire::error::ErrorCode;

/// Where Kafka's coordinators and ours keep their state.
pub const STATE_TOPIC: &str = "__transaction_state";

pub const ONGOING: &str = "Ongoing";
/// The states in which partitions still wait for a marker. Only Kafka has the last.
pub const OPEN_STATES: [&str; 4] = [ONGOING, "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

pub fn is_open(it: &TransactionDescription) -> bool {
    OPEN_STATES.contains(&it.state.as_str())
}

/// The age of an open transaction. It is at least 0, though the coordinator's clock may be ahead.
pub fn age_ms(it: &TransactionDescription) -> Option<i64> {
    it.started_ms.filter(|_| is_open(it)).map(|started| now_ms().saturating_sub(started).max(0))
}

/// A span as one word, for a table.
pub fn short_span(ms: i64) -> String {
    span(ms).replace(' ', "")
}

/// The transaction whose end will also be that of this one in its partition.
pub fn owner<'a>(
    open: &OpenTransaction,
    unfinished: &'a [TransactionDescription],
) -> Option<&'a TransactionDescription> {
    let is_owner = |it: &&TransactionDescription| {
        it.producer_id == open.producer_id && it.partitions.contains(&open.at)
    };
    unfinished.iter().find(is_owner)
}

/// The id, or an error with Kafka's code for one that isn't there.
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
    let hint = misspelt::hint(id, known.iter().map(|it| it.id.as_str()));
    Err(CommandError::Advised {
        error: ClientError::Refused { what, code, message: String::new() },
        advice: format!(
            "there is no such transactional id{hint} (`uringlog transaction list --all` shows all)"
        ),
    })
}

/// Asking for a coordinator would have the broker create their topic. Other brokers than Kafka may
/// have ids without it.
async fn has_coordinators(client: &Client) -> Result<bool, ClientError> {
    let topics = client.metadata(Some(&[STATE_TOPIC])).await?.topics;
    let unknown = ErrorCode::UnknownTopicOrPartition.to_wire();
    let has_topic = topics.iter().any(|it| it.error_code != unknown);
    Ok(has_topic || !client.list_transactions(&[]).await?.is_empty())
}

/// Whether a coordinator has no leader. Kafka then lists the other transactions without an error,
/// and those of this one would look as if they hung.
pub fn lacks_coordinator(topics: &[Topic]) -> bool {
    let own = topics.iter().filter(|it| it.name == STATE_TOPIC);
    own.flat_map(|it| &it.partitions).any(|it| it.leader < 0)
}

/// For a shell; `None` for an id that no argument can carry.
pub fn abort_command(id: &str) -> Option<String> {
    // A word that begins with a hyphen would be taken for an option.
    let end_of_options = if id.starts_with('-') { "-- " } else { "" };
    let command = format!("uringlog transaction abort {end_of_options}{}", shell_word(id));
    (!id.contains('\0')).then_some(command)
}

/// What `list` and `describe` both say.
pub fn summary(it: &TransactionDescription) -> Value {
    json!({
        "transactional_id": it.id,
        "state": it.state,
        "open": is_open(it),
        "hanging": false,
        "producer_id": it.producer_id,
        "producer_epoch": it.producer_epoch,
        "start_time_ms": it.started_ms,
        "age_ms": age_ms(it),
        "timeout_ms": it.timeout_ms,
        "coordinator_address": it.coordinator,
        "abort_command": abort_command(&it.id).filter(|_| it.state == ONGOING),
    })
}
