//! `uringlog transaction describe`.

use std::io::Write;

use serde_json::{Value, json};

use super::coordinated::{self, OPEN_STATES};
use super::partitions::{self, Stability};
use crate::cli::command::CommandError;
use crate::cli::output::{self, Cell, Output, Table, left, right};
use crate::client::{Client, ClientError, TopicPartition, TransactionDescription};
use crate::inspect::explain::time::span;

/// A transaction in one of its partitions.
struct Part {
    at: TopicPartition,
    /// The transaction's first offset. It is `None` if the transaction has no record in the
    /// partition yet, or if the leader didn't respond.
    first_offset: Option<i64>,
    stability: Option<Stability>,
    /// The number of offsets, of any producer, that `read_committed` consumers can't reach until
    /// the transaction ends.
    held_back: Option<i64>,
}

pub async fn run<W: Write>(
    client: &Client,
    ids: &[String],
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let mut transactions =
        if ids.is_empty() { client.list_transactions(&OPEN_STATES).await? } else { Vec::new() };
    for id in ids {
        transactions.push(coordinated::find(client, id).await?);
    }
    let mut details = Vec::new();
    for transaction in &transactions {
        let parts = parts(client, transaction).await?;
        if output.json {
            details.push(detail(transaction, &parts));
            continue;
        }
        output::print(out, &heading(transaction))?;
        if !parts.is_empty() {
            output.show(out, &table(&parts), &Value::Null)?;
        }
    }
    if output.json {
        return output.show(out, &Table::new(&[]), &Value::Array(details));
    }
    if transactions.is_empty() {
        output::say("no coordinator has an open transaction; list also finds hanging ones");
    }
    Ok(())
}

async fn parts(
    client: &Client,
    transaction: &TransactionDescription,
) -> Result<Vec<Part>, ClientError> {
    let mut names: Vec<_> = transaction.partitions.iter().map(|at| at.topic.as_str()).collect();
    names.dedup();
    // Some partitions may be deleted or offline.
    let mut led = partitions::led(&client.metadata(Some(names.as_slice())).await?.topics);
    led.retain(|at| transaction.partitions.binary_search(at).is_ok());
    let ends = partitions::stability(client, &led).await?;
    let mut parts = Vec::new();
    for at in &transaction.partitions {
        let stability = ends.get(at).copied();
        let open = match stability {
            Some(_) => client.open_transactions(at).await.ok(),
            None => None,
        };
        let own = open.iter().flatten().find(|open| open.producer_id == transaction.producer_id);
        let first_offset = own.map(|open| open.first_offset);
        let held_back = match stability {
            Some(ends) if open.is_some() => {
                // Retention may have removed the transaction's first records.
                let from =
                    first_offset.map_or(ends.high_watermark, |first| first.max(ends.last_stable));
                Some(ends.high_watermark.saturating_sub(from).max(0))
            }
            _ => None,
        };
        parts.push(Part { at: at.clone(), first_offset, stability, held_back });
    }
    Ok(parts)
}

fn heading(transaction: &TransactionDescription) -> String {
    let TransactionDescription { id, state, producer_id, producer_epoch, coordinator, .. } =
        transaction;
    let age = match coordinated::age_ms(transaction) {
        Some(ms) => format!("age {}", span(ms)),
        None => "nothing open".to_owned(),
    };
    let line = format!(
        "transaction {id}: {state}, {age}, timeout {}, producer {producer_id}, epoch \
         {producer_epoch}, coordinator {coordinator}",
        span(transaction.timeout_ms.into())
    );
    output::printable(&line) + "\n"
}

fn table(parts: &[Part]) -> Table {
    let mut table = Table::new(&[
        left("TOPIC"),
        right("PARTITION"),
        right("FIRST-OFFSET"),
        right("LAST-STABLE").optional(2),
        right("HIGH-WATERMARK").optional(1),
        right("HELD-BACK"),
    ]);
    for part in parts {
        table.row([
            Cell::from(part.at.topic.as_str()),
            Cell::from(part.at.partition),
            Cell::known(part.first_offset),
            Cell::known(part.stability.map(|ends| ends.last_stable)),
            Cell::known(part.stability.map(|ends| ends.high_watermark)),
            Cell::known(part.held_back),
        ]);
    }
    table
}

fn detail(transaction: &TransactionDescription, parts: &[Part]) -> Value {
    let part = |part: &Part| {
        json!({
            "topic": part.at.topic,
            "partition": part.at.partition,
            "first_offset": part.first_offset,
            "last_stable_offset": part.stability.map(|ends| ends.last_stable),
            "high_watermark": part.stability.map(|ends| ends.high_watermark),
            "held_back": part.held_back,
        })
    };
    let mut json = coordinated::summary(transaction);
    json["partitions"] = parts.iter().map(part).collect();
    json
}
