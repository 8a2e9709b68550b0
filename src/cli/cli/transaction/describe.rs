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
    /// None if it has no record there yet, or the partition didn't tell.
    first_offset: Option<i64>,
    stability: Option<Stability>,
    /// Offsets that readers of committed records can't reach before it ends, whoever wrote them.
    held_back: Option<i64>,
}

pub async fn run<W: Write>(
    client: &Client,
    ids: &[String],
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let mut found = match ids.is_empty() {
        true => client.list_transactions(&OPEN_STATES).await?,
        false => Vec::new(),
    };
    for id in ids {
        found.push(coordinated::find(client, id).await?);
    }
    let mut details = Vec::new();
    for it in &found {
        let parts = parts(client, it).await?;
        if output.json {
            details.push(detail(it, &parts));
            continue;
        }
        output::print(out, &heading(it))?;
        if !parts.is_empty() {
            output.show(out, &table(&parts), &Value::Null)?;
        }
    }
    if output.json {
        return output.show(out, &Table::new(&[]), &Value::Array(details));
    }
    if found.is_empty() {
        output::say("no coordinator has an open transaction; list also finds hanging ones");
    }
    Ok(())
}

async fn parts(client: &Client, it: &TransactionDescription) -> Result<Vec<Part>, ClientError> {
    let mut names = Vec::from_iter(it.partitions.iter().map(|at| at.topic.as_str()));
    names.dedup();
    // Some may be deleted or offline.
    let mut led = partitions::led(&client.metadata(Some(names.as_slice())).await?.topics);
    led.retain(|at| it.partitions.binary_search(at).is_ok());
    let ends = partitions::stability(client, &led).await?;
    let mut parts = Vec::new();
    for at in &it.partitions {
        let stability = ends.get(at).copied();
        let open = match stability {
            Some(_) => client.open_transactions(at).await.ok(),
            None => None,
        };
        let own = open.iter().flatten().find(|open| open.producer_id == it.producer_id);
        let first_offset = own.map(|open| open.first_offset);
        let held_back = stability.filter(|_| open.is_some()).map(|ends| {
            // Retention may have removed its first records.
            let from = first_offset.map_or(ends.high_watermark, |it| it.max(ends.last_stable));
            ends.high_watermark.saturating_sub(from).max(0)
        });
        parts.push(Part { at: at.clone(), first_offset, stability, held_back });
    }
    Ok(parts)
}

fn heading(it: &TransactionDescription) -> String {
    let TransactionDescription { id, state, producer_id, producer_epoch, coordinator, .. } = it;
    let age = match coordinated::age_ms(it) {
        Some(ms) => format!("age {}", span(ms)),
        None => "nothing open".to_owned(),
    };
    let line = format!(
        "transaction {id}: {state}, {age}, timeout {}, producer {producer_id}, epoch \
         {producer_epoch}, coordinator {coordinator}",
        span(it.timeout_ms.into())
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
    for it in parts {
        table.row([
            Cell::from(it.at.topic.as_str()),
            Cell::from(it.at.partition),
            Cell::known(it.first_offset),
            Cell::known(it.stability.map(|it| it.last_stable)),
            Cell::known(it.stability.map(|it| it.high_watermark)),
            Cell::known(it.held_back),
        ]);
    }
    table
}

fn detail(it: &TransactionDescription, parts: &[Part]) -> Value {
    let part = |it: &Part| {
        json!({
            "topic": it.at.topic,
            "partition": it.at.partition,
            "first_offset": it.first_offset,
            "last_stable_offset": it.stability.map(|it| it.last_stable),
            "high_watermark": it.stability.map(|it| it.high_watermark),
            "held_back": it.held_back,
        })
    };
    let mut json = coordinated::summary(it);
    json["partitions"] = parts.iter().map(part).collect();
    json
}
