//! `uringlog transaction abort`.
//!
//! A transaction that a coordinator knows is only ever aborted by that coordinator, which decides
//! between this abort and the producer's commit for all partitions at once. A marker is written
//! directly only where no coordinator would write one.

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::coordinated::{self, ONGOING, OPEN_STATES, STATE_TOPIC};
use super::partitions;
use crate::cli::args::transaction::Abort;
use crate::cli::command::CommandError;
use crate::cli::{topic, wire_number};
use crate::client::{Client, ClientError, OpenTransaction, TopicPartition, TransactionDescription};
use crate::wire::error::ErrorCode;

/// Every coordinator accepts this transaction timeout.
const TIMEOUT_MS_MIN: i32 = 1;

/// The outcome as a line for people and as JSON for programs.
type Report = (String, Value);

pub async fn run(client: &Client, options: &Abort) -> Result<Report, CommandError> {
    match (&options.id, &options.topic, options.partition.zip(options.start_offset)) {
        (Some(id), ..) => by_coordinator(client, id, options.dry_run).await,
        (None, Some(topic), Some((partition, offset))) => {
            let at = TopicPartition::new(topic.as_str(), wire_number(partition));
            by_marker(client, &at, offset, options.dry_run).await
        }
        _ => unreachable!("the command line demands an id, or all three"),
    }
}

async fn by_coordinator(client: &Client, id: &str, dry_run: bool) -> Result<Report, CommandError> {
    let transaction = coordinated::find(client, id).await?;
    let producer = transaction.producer_id;
    let (line, aborted) = match transaction.state.as_str() {
        "PrepareCommit" => return Err(committed(id)),
        ONGOING if dry_run => {
            (format!("would abort transaction {id} and fence producer {producer}"), false)
        }
        ONGOING => {
            abort(client, &transaction).await?;
            (format!("aborted transaction {id} and fenced producer {producer}"), true)
        }
        _ if coordinated::is_open(&transaction) => {
            (format!("transaction {id} is already being aborted"), false)
        }
        state => (format!("{id} has no open transaction ({state}); nothing was changed"), false),
    };
    Ok((line, json!({"transactional_id": id, "producer_id": producer, "aborted": aborted})))
}

/// Aborts the transaction through its coordinator, and returns when all partitions have their
/// markers.
async fn abort(client: &Client, open: &TransactionDescription) -> Result<(), CommandError> {
    let id = open.id.as_str();
    let options = client.options();
    let deadline = Instant::now() + options.timeout;
    let is_same = |other: &TransactionDescription| {
        other.producer_id == open.producer_id && other.started_ms == open.started_ms
    };
    let mut current = open.clone();
    let mut is_aborted = false;
    loop {
        match current.state.as_str() {
            ONGOING if is_same(&current) => fence(client, &current).await?,
            "PrepareCommit" | "CompleteCommit" if is_same(&current) => return Err(committed(id)),
            "PrepareAbort" | "PrepareEpochFence" if is_same(&current) => is_aborted = true,
            // The producer is fenced once more, because the coordinator would let it resume with
            // the epoch that the abort raised.
            "CompleteAbort" if is_same(&current) => return Ok(fence(client, &current).await?),
            _ if is_aborted => return Ok(()),
            _ => return Err(moved_on(id)),
        }
        if deadline <= Instant::now() {
            let what = format!("aborting transaction {id:?}");
            let last =
                format!("it is in state {}; is one of its partitions offline?", current.state);
            return Err(ClientError::Timeout { what, after: options.timeout, last }.into());
        }
        if is_aborted {
            sleep(options.retry_pause).await;
        }
        current = coordinated::find(client, id).await?;
    }
}

/// Fences the producer, which aborts its transaction. A successful abort gets the same error as a
/// busy transactional id, so the caller must read the outcome from the coordinator's state.
async fn fence(client: &Client, transaction: &TransactionDescription) -> Result<(), ClientError> {
    let mut result = client.fence_producer(transaction).await;
    if result
        .as_ref()
        .is_err_and(|error| error.code() == Some(ErrorCode::InvalidTransactionTimeout))
    {
        // The broker's limit was lowered since the producer started.
        let transaction =
            TransactionDescription { timeout_ms: TIMEOUT_MS_MIN, ..transaction.clone() };
        result = client.fence_producer(&transaction).await;
    }
    match result.as_ref().err().and_then(ClientError::code) {
        Some(
            ErrorCode::ConcurrentTransactions
            | ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch,
        ) => Ok(()),
        _ => result,
    }
}

fn committed(id: &str) -> CommandError {
    CommandError::Usage(format!(
        "transaction {id:?} can't be aborted: its producer has committed it, and the coordinator \
         marks it as committed in all its partitions"
    ))
}

fn moved_on(id: &str) -> CommandError {
    CommandError::Usage(format!(
        "transaction {id:?} ended while this command ran, and whether it was aborted is unknown; \
         see what is open now with: uringlog transaction list"
    ))
}

async fn by_marker(
    client: &Client,
    at: &TopicPartition,
    offset: i64,
    dry_run: bool,
) -> Result<Report, CommandError> {
    topic::partitions_of(&topic::find(client, &at.topic).await?, Some(at.partition))?;
    let place = format!("offset {offset} of {}-{}", at.topic, at.partition);
    let open_transactions = client.open_transactions(at).await?;
    let Some(open) = open_transactions.iter().find(|open| open.first_offset == offset) else {
        let oldest = open_transactions
            .first()
            .map(|open| format!("; the oldest begins at {}", open.first_offset));
        let text = format!("no open transaction begins at {place}{}", oldest.unwrap_or_default());
        return Err(CommandError::Usage(text));
    };
    check_hanging(client, open, &place).await?;
    if !dry_run {
        client.write_abort_marker(open).await?;
    }
    let verb = if dry_run { "would abort" } else { "aborted" };
    let producer = open.producer_id;
    let json = json!({
        "topic": at.topic,
        "partition": at.partition,
        "first_offset": offset,
        "producer_id": producer,
        "aborted": !dry_run,
    });
    Ok((format!("{verb} the hanging transaction of producer {producer} at {place}"), json))
}

async fn check_hanging(
    client: &Client,
    open: &OpenTransaction,
    place: &str,
) -> Result<(), CommandError> {
    let topics = client.metadata(Some(&[STATE_TOPIC])).await?.topics;
    if coordinated::lacks_coordinator(&topics) {
        let text = format!("a coordinator is offline, and may know the transaction at {place}");
        return Err(CommandError::Usage(text));
    }
    let unfinished = client.list_transactions(&OPEN_STATES).await?;
    if partitions::hangs(client, open, &unfinished).await? {
        return Ok(());
    }
    let why = match coordinated::owner(open, &unfinished) {
        None => "it has just ended".to_owned(),
        Some(owner) if owner.state != ONGOING => {
            format!("the coordinator of {:?} is ending it ({})", owner.id, owner.state)
        }
        Some(owner) => format!(
            "its producer could still commit it in other partitions; abort all of it with: {}",
            coordinated::abort_command(&owner.id).unwrap_or_else(|| "a Kafka client".to_owned())
        ),
    };
    Err(CommandError::Usage(format!("the transaction at {place} doesn't hang: {why}")))
}
