//! `uringlog bench consume`: reads a topic from its beginning to the end that it had when the run
//! started. One fetch is in flight at each leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::summary::{Latencies, Summary};
use crate::cli::args::bench::BenchConsume;
use crate::cli::command::{CommandError, Interrupt};
use crate::cli::{output, topic};
use crate::client::{
    Asker, Batches, Client, ClientError, FetchFrom, FetchLimits, TopicPartition, decode_fetched,
    encode_fetch, last_offset, timestamp,
};
use crate::units::u64_of;

/// The number of responses that may wait to be counted.
const RESPONSES_MAX: usize = 16;

/// The measurements of one fetch response.
struct FetchStats {
    records: u64,
    bytes: u64,
    latency: Duration,
}

/// The next fetch of a partition, and the offset at which reading ends.
struct Cursor {
    from: FetchFrom,
    end: i64,
}

/// The cursors of each leader's partitions, by the leader's address.
type Leaders = BTreeMap<String, Vec<Cursor>>;

pub(super) async fn run(client: &Client, options: &BenchConsume) -> Result<Summary, CommandError> {
    let mut interrupt = Interrupt::install()?;
    let metadata = topic::find(client, options.topic.as_str()).await?;
    let wanted = topic::partitions_of(&metadata, None)?;
    let (leaders, offset_count) = cursors(client, &wanted, options.partition_bytes).await?;
    let (sender, mut responses) = mpsc::channel(RESPONSES_MAX);
    let start = Instant::now();
    let mut tasks: JoinSet<Result<(), ClientError>> = JoinSet::new();
    for cursors in leaders.into_values() {
        tasks.spawn(read(client.clone(), cursors, sender.clone()));
    }
    drop(sender);
    let limit = options.duration.map_or(Duration::MAX, |span| {
        Duration::from_millis(u64::try_from(span.0).expect("a span is not negative"))
    });
    let wanted = options.records.unwrap_or(offset_count);
    let bar = output::progress(Some(wanted));
    let mut records = 0;
    let mut bytes = 0;
    let mut latencies = Latencies::new();
    while records < wanted && start.elapsed() < limit {
        let stats = tokio::select! {
            stats = responses.recv() => stats,
            () = interrupt.wait() => None,
        };
        let Some(stats) = stats else { break };
        records += stats.records;
        bytes += stats.bytes;
        latencies.record(stats.latency, 1);
        bar.set_message(output::byte_rate(bytes, start.elapsed()));
        bar.set_position(records);
    }
    let elapsed = start.elapsed();
    bar.finish_and_clear();
    while let Some(outcome) = tasks.try_join_next() {
        outcome.expect("a task neither panics nor is cancelled")?;
    }
    let settings = json!({
        "topic": options.topic.as_str(), "partition_bytes": options.partition_bytes,
    });
    let what = "consumed";
    let latency_of = "fetch";
    Ok(Summary { what, latency_of, records, bytes, elapsed, latencies, settings })
}

/// Returns a cursor at the start of each partition, and the total number of offsets to read.
async fn cursors(
    client: &Client,
    wanted: &[TopicPartition],
    bytes_max: i32,
) -> Result<(Leaders, u64), CommandError> {
    let starts = client.lookup_offsets(wanted, timestamp::EARLIEST, Asker::Consumer).await?;
    let ends = client.lookup_offsets(wanted, timestamp::LATEST, Asker::Consumer).await?;
    let mut leaders: Leaders = BTreeMap::new();
    let mut offset_count: u64 = 0;
    for ((at, start), (_, end)) in starts.into_iter().zip(ends) {
        let start = start?.offset;
        let end = end?.offset;
        offset_count += u64::try_from(end - start).unwrap_or(0);
        let topic = at.topic;
        let partition = at.partition;
        let leader = client.leader_address(&topic, partition).await?;
        let from = FetchFrom { topic, partition, offset: start, bytes_max };
        leaders.entry(leader).or_default().push(Cursor { from, end });
    }
    Ok((leaders, offset_count))
}

async fn read(
    client: Client,
    mut cursors: Vec<Cursor>,
    responses: mpsc::Sender<FetchStats>,
) -> Result<(), ClientError> {
    let mut last_success = Instant::now();
    loop {
        cursors.retain(|cursor| cursor.from.offset < cursor.end);
        if cursors.is_empty() {
            return Ok(());
        }
        match fetch(&client, &mut cursors).await {
            Ok(stats) => {
                last_success = Instant::now();
                if responses.send(stats).await.is_err() {
                    return Ok(());
                }
            }
            Err(error) => {
                let may_move = client.has_several_brokers() && error.is_retriable();
                if !may_move || client.options().timeout < last_success.elapsed() {
                    return Err(error);
                }
                client.forget_leaders();
                tokio::time::sleep(client.options().retry_pause).await;
            }
        }
    }
}

/// Fetches from the leader of the first cursor all partitions that it leads, and advances their
/// cursors. That covers every cursor unless leaders have moved.
async fn fetch(client: &Client, cursors: &mut [Cursor]) -> Result<FetchStats, ClientError> {
    let leader = client.leader_address(&cursors[0].from.topic, cursors[0].from.partition).await?;
    let mut from = Vec::with_capacity(cursors.len());
    for cursor in cursors.iter() {
        if client.leader_address(&cursor.from.topic, cursor.from.partition).await? == leader {
            from.push(cursor.from.clone());
        }
    }
    let connection = client.connection_to(&leader).await?;
    let sent = Instant::now();
    let request = encode_fetch(&connection, &from, FetchLimits::default())?;
    let version = request.header.version;
    let body = connection.exchange(request).await?;
    let mut stats = FetchStats { records: 0, bytes: 0, latency: sent.elapsed() };
    let partitions = decode_fetched(&connection, version, body)?;
    for fetched in &partitions {
        fetched.check()?;
    }

    for fetched in partitions {
        stats.bytes += u64_of(fetched.records.len());
        let matching = cursors.iter_mut().find(|cursor| cursor.from.partition == fetched.partition);
        let Some(cursor) = matching else { continue };
        for batch in Batches::new(&fetched.records) {
            let (header, _) = batch.map_err(|error| {
                ClientError::Argument(format!("partition {}: {error}", fetched.partition))
            })?;
            stats.records += u64::try_from(header.record_count).unwrap_or(0);
            cursor.from.offset = cursor.from.offset.max(last_offset(&header).saturating_add(1));
        }
    }
    Ok(stats)
}
