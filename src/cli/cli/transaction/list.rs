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
/// Partitions that a row names; the others are counted.
const NAMED_MAX: usize = 4;

/// The open transactions of all partitions that hold records back.
#[derive(Default)]
struct Scan {
    open: Vec<OpenTransaction>,
    /// Partitions that didn't tell.
    silent: usize,
}

pub async fn run<W: Write>(
    client: &Client,
    options: &List,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let state = options.state.as_deref().or(options.hanging.then_some(HANGING));
    let state = state.map(state_named).transpose()?;
    let wants_hanging = state.is_none_or(|it| it == HANGING);
    let mut scan = if wants_hanging { scan(client).await? } else { Scan::default() };
    let mut known = match state {
        Some(state) if state != HANGING => client.list_transactions(&[state]).await?,
        None if options.all => client.list_transactions(&[]).await?,
        _ => client.list_transactions(&OPEN_STATES).await?,
    };
    let mut hanging = Vec::new();
    for open in scan.open {
        match partitions::hangs(client, &open, &known).await {
            Ok(hangs) => hanging.extend(hangs.then_some(open)),
            Err(_) => scan.silent += 1,
        }
    }
    known.retain(|_| state != Some(HANGING));
    known.dyn_sort_by_key(|it| {
        it.started_ms.filter(|_| coordinated::is_open(it)).unwrap_or(i64::MAX)
    });
    let json = hanging.iter().map(hanging_json).chain(known.iter().map(known_json));
    output.show(out, &table(&hanging, &known), &json.collect())?;
    if scan.silent != 0 {
        let count = output::plural(scan.silent, "partition");
        output::say(&format!(
            "warning: {count} not searched for hanging transactions: offline, or no right to read"
        ));
    }
    if !output.json {
        hanging.iter().for_each(|it| output::say(&advice(it)));
        if hanging.is_empty() && known.is_empty() && state.is_none() && !options.all {
            output::say("no transaction is open; --all lists idle transactional ids too");
        }
    }
    Ok(())
}

fn state_named(name: &str) -> Result<&'static str, CommandError> {
    let states = [OPEN_STATES.as_slice(), OTHER_STATES.as_slice()].concat();
    let plain = name.replace(['-', '_'], "");
    states.iter().copied().find(|it| it.eq_ignore_ascii_case(&plain)).ok_or_else(|| {
        CommandError::Usage(format!("{name:?} is no state; there are {}", states.join(", ")))
    })
}

/// Offsets come first, since they cost far less than a partition's list of producers.
async fn scan(client: &Client) -> Result<Scan, ClientError> {
    let topics = client.metadata(None).await?.topics;
    if coordinated::lacks_coordinator(&topics) {
        output::say("warning: a coordinator is offline, so this list may be incomplete");
        return Ok(Scan::default());
    }
    let found = partitions::stability(client, &partitions::led(&topics)).await?;
    let count: usize = topics.iter().map(|it| it.partitions.len()).sum();
    let mut scan = Scan { open: Vec::new(), silent: count.saturating_sub(found.len()) };
    for (at, _) in found.iter().filter(|(_, it)| it.is_held()) {
        match client.open_transactions(at).await {
            Ok(open) => scan.open.extend(open),
            Err(_) => scan.silent += 1,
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
    for it in hanging {
        table.row([
            none(),
            Cell::from(HANGING).toned(Tone::Bad),
            Cell::from(it.producer_id),
            Cell::from(it.producer_epoch),
            none(),
            none(),
            Cell::from(names(std::slice::from_ref(&it.at))),
        ]);
    }
    for it in known {
        table.row([
            Cell::from(it.id.as_str()),
            Cell::from(it.state.as_str()),
            Cell::from(it.producer_id),
            Cell::from(it.producer_epoch),
            coordinated::age_ms(it).map_or_else(none, |ms| Cell::from(short_span(ms))),
            Cell::from(short_span(it.timeout_ms.into())),
            if it.partitions.is_empty() { none() } else { Cell::from(names(&it.partitions)) },
        ]);
    }
    table
}

/// `flights-0,flights-1,+7`.
fn names(partitions: &[TopicPartition]) -> String {
    let named = partitions.iter().take(NAMED_MAX);
    let named = named.map(|it| format!("{}-{}", it.topic, it.partition));
    let more = partitions.len().saturating_sub(NAMED_MAX);
    Vec::from_iter(named.chain((more != 0).then(|| format!("+{more}")))).join(",")
}

fn advice(it: &OpenTransaction) -> String {
    let producer = it.producer_id;
    let command = partitions::abort_command(it);
    format!("no coordinator will end the transaction of producer {producer}; run: {command}")
}

fn known_json(it: &TransactionDescription) -> Value {
    let partition = |at: &TopicPartition| json!({"topic": at.topic, "partition": at.partition});
    let mut json = coordinated::summary(it);
    json["partitions"] = it.partitions.iter().map(partition).collect();
    json
}

fn hanging_json(it: &OpenTransaction) -> Value {
    json!({
        "transactional_id": null,
        "state": HANGING,
        "open": true,
        "hanging": true,
        "producer_id": it.producer_id,
        "producer_epoch": it.producer_epoch,
        "start_time_ms": null,
        "age_ms": null,
        "timeout_ms": null,
        "coordinator_address": null,
        "abort_command": partitions::abort_command(it),
        "partitions": [
            {"topic": it.at.topic, "partition": it.at.partition, "first_offset": it.first_offset},
        ],
    })
}
