//! `uringlog offsets`: shows where partitions begin and end, and finds the offset for a timestamp.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};

use super::args;
use super::command::CommandError;
use super::output::{Cell, Table, left, right};
use super::topic;
use crate::client::{Asker, Client, ClientError, TopicPartition, timestamp};
use crate::query::time;
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

/// The offsets of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Ends {
    earliest: Option<i64>,
    latest: Option<i64>,
    /// The record with the largest timestamp.
    newest: Option<TimedOffset>,
    /// For each time of `--at`, the first record whose timestamp is not earlier.
    at: Vec<Option<TimedOffset>>,
}

/// The offset and the timestamp of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TimedOffset {
    offset: i64,
    timestamp: i64,
}

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(options: &args::Offsets, out: &mut impl Write) -> Result<(), CommandError> {
    let output = options.server.output();
    let client = options.server.server.connect().await?;
    let partitions = selected_partitions(&client, options).await?;
    let now = time::now_ms();
    for when in &options.at {
        super::output::hint(when.unit_hint());
    }
    let times: Vec<i64> = options.at.iter().map(|when| when.ms(now)).collect();
    let mut offline = offline(&client, &partitions).await;
    let online: Vec<_> = partitions.into_iter().filter(|at| !offline.contains_key(at)).collect();
    let ends = look_up_ends(&client, &online, &times).await?;
    let rows: Vec<_> = online.into_iter().zip(ends).collect();
    output.show(out, &table(&rows, &times), &json(&rows, &times))?;
    match offline.pop_first() {
        Some((_, error)) => Err(error.into()),
        None => Ok(()),
    }
}

/// The partitions whose leaders can't use their files. They are left out of later lookups, which
/// would otherwise wait for them and show nothing for the other partitions.
async fn offline(
    client: &Client,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, ClientError> {
    let results = client.try_lookup_offsets(partitions, timestamp::EARLIEST, Asker::Consumer).await;
    let mut offline = BTreeMap::new();
    for (at, result) in results.unwrap_or_default() {
        if let Err(error) = result
            && error.code() == Some(ErrorCode::KafkaStorageError)
        {
            offline.insert(at, error);
        }
    }
    offline
}

async fn selected_partitions(
    client: &Client,
    options: &args::Offsets,
) -> Result<Vec<TopicPartition>, CommandError> {
    let mut partitions = Vec::new();
    for name in &options.topics {
        let found = topic::find(client, name.as_str()).await?;
        partitions.extend(topic::partitions_of(&found, options.partition.map(super::wire_number))?);
    }
    if options.topics.is_empty() {
        for found in client.metadata(None).await?.topics {
            if !topic::is_internal(&found.name) {
                partitions.extend(topic::partitions_of(&found, None)?);
            }
        }
    }
    partitions.dyn_sort();
    Ok(partitions)
}

async fn look_up_ends(
    client: &Client,
    partitions: &[TopicPartition],
    times: &[i64],
) -> Result<Vec<Ends>, CommandError> {
    let find = async |target| -> Result<BTreeMap<TopicPartition, TimedOffset>, ClientError> {
        let mut offsets = BTreeMap::new();
        for (at, result) in client.lookup_offsets(partitions, target, Asker::Consumer).await? {
            let listed = result?;
            // A negative offset means that there is no such record.
            if listed.offset >= 0 {
                offsets
                    .insert(at, TimedOffset { offset: listed.offset, timestamp: listed.timestamp });
            }
        }
        Ok(offsets)
    };
    let earliest = find(timestamp::EARLIEST).await?;
    let latest = find(timestamp::LATEST).await?;
    // Brokers before Kafka 3.0 don't support this lookup.
    let newest = find(timestamp::MAX).await.unwrap_or_default();
    let mut by_time = Vec::new();
    for time in times {
        by_time.push(find(*time).await?);
    }
    let ends = partitions.iter().map(|at| Ends {
        earliest: earliest.get(at).map(|record| record.offset),
        latest: latest.get(at).map(|record| record.offset),
        newest: newest.get(at).copied(),
        at: by_time.iter().map(|offsets| offsets.get(at).copied()).collect(),
    });
    Ok(ends.collect())
}

fn table(rows: &[(TopicPartition, Ends)], times: &[i64]) -> Table {
    let mut columns = vec![left("TOPIC"), right("PARTITION")];
    if times.is_empty() {
        columns.extend([right("EARLIEST"), right("LATEST"), right("RECORDS").optional(1)]);
        columns.extend([right("NEWEST").optional(3), left("NEWEST-TIME").optional(2)]);
    } else {
        columns.extend([left("TIME"), right("OFFSET"), left("RECORD-TIME").optional(1)]);
    }
    let mut table = Table::new(&columns);
    for (at, ends) in rows {
        let place = [Cell::from(at.topic.as_str()), Cell::from(at.partition)];
        if times.is_empty() {
            let span = ends.earliest.zip(ends.latest).map(|(first, end)| end - first);
            let newest = ends.newest.map_or(-1, |record| record.timestamp);
            let cells = [
                Cell::known(ends.earliest),
                Cell::known(ends.latest),
                Cell::known(span),
                Cell::known(ends.newest.map(|record| record.offset)),
                Cell::from(time::utc(newest)),
            ];
            table.row(place.into_iter().chain(cells));
            continue;
        }
        for (time, record) in times.iter().zip(&ends.at) {
            let cells = [
                Cell::from(time::utc(*time)),
                Cell::known(record.map(|record| record.offset)),
                Cell::from(time::utc(record.map_or(-1, |record| record.timestamp))),
            ];
            table.row(place.clone().into_iter().chain(cells));
        }
    }
    table
}

fn json(rows: &[(TopicPartition, Ends)], times: &[i64]) -> Value {
    let time_json = |(time, record): (&i64, &Option<TimedOffset>)| {
        json!({
            "time": time,
            "offset": record.map(|record| record.offset),
            "timestamp": record.map(|record| record.timestamp),
        })
    };
    let row = |(at, ends): &(TopicPartition, Ends)| {
        json!({
            "topic": at.topic,
            "partition": at.partition,
            "earliest": ends.earliest,
            "latest": ends.latest,
            "max_timestamp": ends.newest.map(|record| {
                json!({"offset": record.offset, "timestamp": record.timestamp})
            }),
            "at": times.iter().zip(&ends.at).map(time_json).collect::<Vec<_>>(),
        })
    };
    rows.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> Vec<(TopicPartition, Ends)> {
        let full = Ends {
            earliest: Some(5),
            latest: Some(1_005),
            newest: Some(TimedOffset { offset: 1_004, timestamp: 1_700_000_000_123 }),
            at: vec![Some(TimedOffset { offset: 7, timestamp: 1_700_000_000_000 })],
        };
        let empty = Ends { earliest: Some(0), latest: Some(0), newest: None, at: vec![None] };
        vec![(TopicPartition::new("t", 0), full), (TopicPartition::new("t", 1), empty)]
    }

    #[test]
    fn ends_and_the_newest_record() {
        let expected = "\
TOPIC  PARTITION  EARLIEST  LATEST  RECORDS  NEWEST  NEWEST-TIME
t              0         5    1005     1000    1004  2023-11-14T22:13:20.123Z
t              1         0       0        0       -  -
";
        assert_eq!(table(&rows(), &[]).render(false, None), expected);
    }

    #[test]
    fn offsets_of_a_time() {
        let expected = "\
TOPIC  PARTITION  TIME                      OFFSET  RECORD-TIME
t              0  1970-01-01T00:00:00.009Z       7  2023-11-14T22:13:20.000Z
t              1  1970-01-01T00:00:00.009Z       -  -
";
        assert_eq!(table(&rows(), &[9]).render(false, None), expected);
        let json = json(&rows(), &[9]);
        assert_eq!(json[0]["at"][0]["offset"], 7);
        assert_eq!(json[1]["at"][0]["offset"], Value::Null);
        assert_eq!(json[0]["max_timestamp"]["offset"], 1004);
    }
}
