//! `uringlog transaction list`.

use std::io::Write;

use serde_json::{Value, json};

use super::coordinated::{self, OPEN_STATES, short_span};
use super::partitions;
use crate::cli::args::transaction::List;
use crate::cli::command::CommandError;
use crate::cli::output::{self, Cell, Output, Table, Tone, left, right};
use crate::client::{Client, ClientError, OpenTransaction, TopicPartition, TransactionDescription};
use crate::sorting::DynSort;

const HANGING: &str = "Hanging";
const OTHER_STATES: [&str; 5] = ["Empty", "CompleteCommit", "CompleteAbort", "Dead", HANGING];
/// The most partitions that a row names. Further ones are only counted.
const NAMED_MAX: usize = 4;

/// The open transactions of all partitions that hold records back.
#[derive(Default)]
struct Scan {
    open: Vec<OpenTransaction>,
    /// The number of partitions that could not be searched.
    unsearched: usize,
}

pub async fn run<W: Write>(
    client: &Client,
    options: &List,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let state = options.state.as_deref().or(options.hanging.then_some(HANGING));
    let state = state.map(state_named).transpose()?;
    let wants_hanging = state.is_none_or(|state| state == HANGING);
    let mut scan = if wants_hanging { scan(client).await? } else { Scan::default() };
    let mut known = match state {
        Some(state) if state != HANGING => client.list_transactions(&[state]).await?,
        None if options.all => client.list_transactions(&[]).await?,
        _ => client.list_transactions(&OPEN_STATES).await?,
    };
    let mut hanging = Vec::new();
    for open in scan.open {
        match partitions::hangs(client, &open, &known).await {
            Ok(true) => hanging.push(open),
            Ok(false) => {}
            Err(_) => scan.unsearched += 1,
        }
    }
    if state == Some(HANGING) {
        known.clear();
    }
    // Open transactions come first, from the oldest to the youngest.
    known.dyn_sort_by_key(|transaction| match transaction.started_ms {
        Some(started_ms) if coordinated::is_open(transaction) => started_ms,
        _ => i64::MAX,
    });
    let json = hanging.iter().map(hanging_json).chain(known.iter().map(known_json));
    output.show(out, &table(&hanging, &known), &json.collect())?;
    if scan.unsearched != 0 {
        let count = output::plural(scan.unsearched, "partition");
        output::say(&format!(
            "warning: {count} not searched for hanging transactions: offline, or no right to read"
        ));
    }
    if !output.json {
        for open in &hanging {
            output::say(&advice(open));
        }
        if hanging.is_empty() && known.is_empty() && state.is_none() && !options.all {
            output::say("no transaction is open; --all lists idle transactional ids too");
        }
    }
    Ok(())
}

fn state_named(name: &str) -> Result<&'static str, CommandError> {
    let states = [OPEN_STATES.as_slice(), OTHER_STATES.as_slice()].concat();
    let plain = name.replace(['-', '_'], "");
    states.iter().copied().find(|state| state.eq_ignore_ascii_case(&plain)).ok_or_else(|| {
        CommandError::Usage(format!("{name:?} is no state; there are {}", states.join(", ")))
    })
}

/// Finds the open transactions of all partitions. The offsets are checked first, since they cost
/// far less than a partition's list of producers.
async fn scan(client: &Client) -> Result<Scan, ClientError> {
    let topics = client.metadata(None).await?.topics;
    if coordinated::lacks_coordinator(&topics) {
        output::say("warning: a coordinator is offline, so this list may be incomplete");
        return Ok(Scan::default());
    }
    let stabilities = partitions::stability(client, &partitions::led(&topics)).await?;
    let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut scan = Scan { open: Vec::new(), unsearched: count.saturating_sub(stabilities.len()) };
    for (at, _) in stabilities.iter().filter(|(_, stability)| stability.is_blocked()) {
        match client.open_transactions(at).await {
            Ok(open) => scan.open.extend(open),
            Err(_) => scan.unsearched += 1,
        }
    }
    Ok(scan)
}

fn table(hanging: &[OpenTransaction], known: &[TransactionDescription]) -> Table {
    let mut table = Table::new(&[
        left("TRANSACTIONAL-ID"),
        left("STATE"),
        right("PRODUCER-ID").optional(3),
        right("EPOCH").optional(4),
        right("AGE"),
        right("TIMEOUT").optional(2),
        left("PARTITIONS").shortened(),
    ]);
    let none = || Cell::known(None);
    for open in hanging {
        table.row([
            none(),
            Cell::from(HANGING).toned(Tone::Bad),
            Cell::from(open.producer_id),
            Cell::from(open.producer_epoch),
            none(),
            none(),
            Cell::from(names(std::slice::from_ref(&open.at))),
        ]);
    }
    for transaction in known {
        table.row([
            Cell::from(transaction.id.as_str()),
            Cell::from(transaction.state.as_str()),
            Cell::from(transaction.producer_id),
            Cell::from(transaction.producer_epoch),
            coordinated::age_ms(transaction).map_or_else(none, |ms| Cell::from(short_span(ms))),
            Cell::from(short_span(transaction.timeout_ms.into())),
            if transaction.partitions.is_empty() {
                none()
            } else {
                Cell::from(names(&transaction.partitions))
            },
        ]);
    }
    table
}

/// Formats partitions as a short list, such as `flights-0,flights-1,+7`.
fn names(partitions: &[TopicPartition]) -> String {
    let named = partitions.iter().take(NAMED_MAX);
    let mut names: Vec<String> = named.map(|at| format!("{}-{}", at.topic, at.partition)).collect();
    let more = partitions.len().saturating_sub(NAMED_MAX);
    if more != 0 {
        names.push(format!("+{more}"));
    }
    names.join(",")
}

fn advice(open: &OpenTransaction) -> String {
    let producer = open.producer_id;
    let command = partitions::abort_command(open);
    format!("no coordinator will end the transaction of producer {producer}; run: {command}")
}

fn known_json(transaction: &TransactionDescription) -> Value {
    let partition = |at: &TopicPartition| json!({"topic": at.topic, "partition": at.partition});
    let mut json = coordinated::summary(transaction);
    json["partitions"] = transaction.partitions.iter().map(partition).collect();
    json
}

fn hanging_json(open: &OpenTransaction) -> Value {
    json!({
        "transactional_id": null,
        "state": HANGING,
        "open": true,
        "hanging": true,
        "producer_id": open.producer_id,
        "producer_epoch": open.producer_epoch,
        "start_time_ms": null,
        "age_ms": null,
        "timeout_ms": null,
        "coordinator_address": null,
        "abort_command": partitions::abort_command(open),
        "partitions": [
            {
                "topic": open.at.topic,
                "partition": open.at.partition,
                "first_offset": open.first_offset,
            },
        ],
    })
}
