//! Records with keys: a producer takes the key's hash modulo the number of partitions, so most keys
//! belong elsewhere as soon as that number changes. What is stored already stays where it is.

use std::collections::BTreeMap;

use serde_json::Value;
use uringlog::client::{key_hash, partition_of_key};
use uringlog::{BatchBuilder, Codec, NewRecord, now};

use crate::cell::Context;
use crate::engines::reach::{Reach, shown_way};
use crate::engines::sink::Sink;
use crate::engines::stored;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of, usize_of};
use crate::record::{Kind, Picture, Recorder, Table, unit};

const RULE: &str = "each key has a record of before and one of after";
/// Keys that the table shows.
const SHOWN: u64 = 10;
/// A batch is sent when its records have so many bytes.
const BATCH_BYTES: usize = 100_000;

/// Growing is meant.
///
/// # Errors
/// Fewer partitions afterwards.
pub fn check(context: &Context) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let before = parameters.number("partitions");
    match parameters.numbers("grown_partitions").into_iter().find(|count| *count < before) {
        None => Ok(()),
        Some(after) => Err(ExperimentError::Usage(format!(
            "grown_partitions={after} is below partitions={before}: a topic can only get more"
        ))),
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("user-{number}").into_bytes()
}

/// Where a key's records were found.
#[derive(Clone, Copy, Default)]
struct KeyPartitions {
    before: Option<u32>,
    after: Option<u32>,
}

/// A topic for each number of partitions afterwards.
///
/// # Errors
/// Whatever is refused, and records that aren't where they were sent.
pub async fn run(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let before = parameters.number("partitions");
    let keys = parameters.number("keys");
    let grown = parameters.numbers("grown_partitions");
    let columns = ["partitions", "of them used by keys", "keys moved", "share", "an even hash"];
    let mut table = Table::new("Keys that move when partitions grow", &columns);
    for after in &grown {
        context.check()?;
        recorder.vary("grown_partitions", *after);
        let count = u32::try_from(*after).expect("at most 1,000");
        let sink = reach.topic(&format!("keys-{after}"), count, &[]).await?;
        send(context, &sink, before, b"before").await?;
        send(context, &sink, *after, b"after").await?;
        let found = read_back(&sink, keys)?;
        let moved = figures(context, before, *after, &found, recorder);
        let share = format!("{:.1} %", 100.0 * f64_of(moved) / f64_of(keys));
        let even = format!("{:.1} %", 100.0 * even_share(before, *after));
        let used =
            spread(&found, count, |key| key.after).iter().filter(|count| 0 < **count).count();
        let growth = format!("{before} -> {after}");
        table.row(vec![growth, used.to_string(), moved.to_string(), share, even]);
        if grown.first() == Some(after) {
            first_keys(context, *after, &found, recorder);
        }
    }
    recorder.table(table);
    recorder.vary("grown_partitions", Value::from(grown));
    recorder.note(
        "Topics have all their partitions from the beginning; what counts is how many the producer \
         takes the hash by, and that is `partitions` for the first record of each key and \
         `grown_partitions` for the second. Both stay readable, in two partitions, whose order \
         nobody keeps.",
    );
    Ok(())
}

/// A record of each key, in one batch after the other for each partition, as a producer does that
/// knows of so many partitions.
async fn send(
    context: &Context,
    sink: &Sink,
    partitions: u64,
    value: &[u8],
) -> Result<(), ExperimentError> {
    let at = now();
    let empty = || BatchBuilder::new(Codec::None);
    let mut open: Vec<BatchBuilder> = (0..partitions).map(|_| empty()).collect();
    for number in 0..context.parameters.number("keys") {
        let key = key(number);
        let partition = partition_of_key(&key, open.len());
        let record = NewRecord { timestamp: at, key: Some(&key), value: Some(value), headers: &[] };
        open[partition].push(&record);
        if BATCH_BYTES <= open[partition].size() {
            context.check()?;
            let full = std::mem::replace(&mut open[partition], empty());
            let partition = u32::try_from(partition).expect("at most 1,000");
            sink.append(partition, full.build()).await?;
        }
    }
    for (partition, batch) in (0..).zip(open).filter(|(_, builder)| 0 < builder.count()) {
        sink.append(partition, batch.build()).await?;
    }
    Ok(())
}

fn read_back(sink: &Sink, keys: u64) -> Result<Vec<KeyPartitions>, ExperimentError> {
    let numbers: BTreeMap<Vec<u8>, usize> =
        (0..keys).map(|number| (key(number), usize_of(number))).collect();
    let mut found = vec![KeyPartitions::default(); usize_of(keys)];
    for partition in 0..sink.partitions() {
        for batch in stored::batches(&sink.directory(partition))? {
            batch.each_record(|record| {
                let Some(number) = record.key.and_then(|bytes| numbers.get(bytes)) else { return };
                let place = match record.value {
                    Some(b"before") => &mut found[*number].before,
                    _ => &mut found[*number].after,
                };
                *place = Some(partition);
            })?;
        }
    }
    Ok(found)
}

fn figures(
    context: &Context,
    before: u64,
    after: u64,
    found: &[KeyPartitions],
    recorder: &mut Recorder,
) -> u64 {
    let both = found.iter().filter(|key| key.before.is_some() && key.after.is_some()).count();
    recorder.expect("keys_with_both_records", both, found.len(), RULE);
    let moved = u64_of(found.iter().filter(|key| key.before != key.after).count());
    let count = |count: u64| u32::try_from(count).expect("at most 1,000");
    let spread_before = spread(found, count(before), |key| key.before);
    let spread_after = spread(found, count(after), |key| key.after);
    recorder.figure("keys_per_partition", spread_before, unit::COUNT);
    recorder.figure("keys_per_partition_grown", spread_after, unit::COUNT);
    recorder.figure("moved_keys", moved, unit::COUNT);
    recorder.figure("moved_share", f64_of(moved) / f64_of(u64_of(found.len())), unit::RATIO);
    let example = found.get(context.parameters.length("example_key"));
    if let Some((was, is)) = example.and_then(|key| key.before.zip(key.after)) {
        recorder.figure("example_key_partition", was, unit::COUNT);
        recorder.figure("example_key_partition_grown", is, unit::COUNT);
    }
    moved
}

/// Keys in each partition.
fn spread(
    found: &[KeyPartitions],
    partitions: u32,
    of: impl Fn(&KeyPartitions) -> Option<u32>,
) -> Vec<u64> {
    let mut counts: BTreeMap<u32, u64> = (0..partitions).map(|partition| (partition, 0)).collect();
    for partition in found.iter().filter_map(of) {
        *counts.entry(partition).or_default() += 1;
    }
    counts.into_values().collect()
}

/// The share of keys that moves if hashes are even: of as many hashes in a row as both numbers
/// divide, those stay that leave the same remainder by both.
fn even_share(before: u64, after: u64) -> f64 {
    let mut one = before;
    let mut other = after;
    while other != 0 {
        (one, other) = (other, one % other);
    }
    let period = before / one * after;
    1.0 - f64_of(before.min(after)) / f64_of(period)
}

fn first_keys(context: &Context, after: u64, found: &[KeyPartitions], recorder: &mut Recorder) {
    let example = context.parameters.number("example_key");
    let before = context.parameters.number("partitions");
    let title = format!("Keys and their partitions, {before} and then {after}");
    let mut table = Table::new(&title, &["key", "murmur2", "before", "after"]);
    let shown = |partition: Option<u32>| {
        partition.map_or("none".to_owned(), |partition| partition.to_string())
    };
    let first = (0..SHOWN.min(u64_of(found.len())))
        .chain((SHOWN <= example && example < u64_of(found.len())).then_some(example));
    for number in first {
        let KeyPartitions { before, after } = found[usize_of(number)];
        let key = key(number);
        let hash = key_hash(&key).cast_signed().to_string();
        let name = String::from_utf8_lossy(&key).into_owned();
        table.row(vec![name, hash, shown(before), shown(after)]);
    }
    recorder.table(table);
}

/// Declares the pictures of adding partitions.
pub fn pictures(context: &Context, recorder: &mut Recorder) {
    recorder.picture(
        Picture::new(
            "moved-keys",
            "Share of the keys that move, by partitions afterwards",
            "The producer chooses the partition by Kafka's hash of the key; the keys are counted \
             in what is read back.",
            Kind::bars(&["moved_share"], "grown_partitions"),
        )
        .only("through", shown_way(context)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_hash_moves_half_when_partitions_double() {
        let close = |before, after, share: f64| (even_share(before, after) - share).abs() < 1e-9;
        assert!(close(4, 8, 0.5) && close(4, 5, 0.8) && close(4, 4, 0.0) && close(4, 6, 2.0 / 3.0));
    }

    #[test]
    fn a_key_moves_with_the_number_of_partitions() {
        let places: Vec<_> = (1..=12).map(|count| partition_of_key(&key(7), count)).collect();
        assert_eq!(places, [0, 0, 2, 0, 4, 2, 2, 4, 2, 4, 7, 8]);
    }

    #[test]
    fn keys_are_counted_by_partition() {
        let found = [Some(1), Some(3), Some(1), None]
            .map(|partition| KeyPartitions { before: partition, after: None });
        assert_eq!(spread(&found, 4, |key| key.before), [0, 2, 0, 1]);
    }
}
