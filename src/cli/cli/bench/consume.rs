//! `uringlog bench consume`: one fetch in flight at each leader, from the beginning to the end that
//! the topic has at the start.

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

/// Responses that wait to be counted.
const RESPONSES_MAX: usize = 16;

/// What a response brought.
struct Counted {
    records: u64,
    bytes: u64,
    latency: Duration,
}

/// A partition with the offset where it is done.
struct Place {
    from: FetchFrom,
    end: i64,
}

/// The places of each leader, by its address.
type Leaders = BTreeMap<String, Vec<Place>>;

pub(super) async fn run(client: &Client, options: &BenchConsume) -> Result<Summary, CommandError> {
    let mut interrupt = Interrupt::install()?;
    let found = topic::find(client, options.topic.as_str()).await?;
    let wanted = topic::partitions_of(&found, None)?;
    let (leaders, held) = places(client, &wanted, options.partition_bytes).await?;
    let (sender, mut responses) = mpsc::channel(RESPONSES_MAX);
    let start = Instant::now();
    let mut tasks: JoinSet<Result<(), ClientError>> = JoinSet::new();
    for places in leaders.into_values() {
        tasks.spawn(read(client.clone(), places, sender.clone()));
    }
    drop(sender);
    let limit = options.duration.map_or(Duration::MAX, |span| {
        Duration::from_millis(u64::try_from(span.0).expect("a span is not negative"))
    });
    let wanted = options.records.unwrap_or(held);
    let bar = output::progress(Some(wanted));
    let mut records = 0;
    let mut bytes = 0;
    let mut latencies = Latencies::new();
    while records < wanted && start.elapsed() < limit {
        let counted = tokio::select! {
            counted = responses.recv() => counted,
            () = interrupt.wait() => None,
        };
        let Some(Counted { records: more, bytes: size, latency }) = counted else { break };
        records += more;
        bytes += size;
        latencies.record(latency, 1);
        bar.set_message(output::byte_rate(bytes, start.elapsed()));
        bar.set_position(records);
    }
    let elapsed = start.elapsed();
    bar.finish_and_clear();
    while let Some(Some(ended)) = tasks.try_join_next().map(Some) {
        ended.expect("a task neither panics nor is cancelled")?;
    }
    let settings = json!({
        "topic": options.topic.as_str(), "partition_bytes": options.partition_bytes,
    });
    let what = "consumed";
    let latency_of = "fetch";
    Ok(Summary { what, latency_of, records, bytes, elapsed, latencies, settings })
}

/// Where to read, and how many offsets that is in all.
async fn places(
    client: &Client,
    wanted: &[TopicPartition],
    bytes_max: i32,
) -> Result<(Leaders, u64), CommandError> {
    let starts = client.lookup_offsets(wanted, timestamp::EARLIEST, Asker::Consumer).await?;
    let ends = client.lookup_offsets(wanted, timestamp::LATEST, Asker::Consumer).await?;
    let mut leaders: Leaders = BTreeMap::new();
    let mut held: u64 = 0;
    for ((at, start), (_, end)) in starts.into_iter().zip(ends) {
        let start = start?.offset;
        let end = end?.offset;
        held += u64::try_from(end - start).unwrap_or(0);
        let topic = at.topic;
        let partition = at.partition;
        let leader = client.leader_address(&topic, partition).await?;
        let from = FetchFrom { topic, partition, offset: start, bytes_max };
        leaders.entry(leader).or_default().push(Place { from, end });
    }
    Ok((leaders, held))
}

async fn read(
    client: Client,
    mut places: Vec<Place>,
    responses: mpsc::Sender<Counted>,
) -> Result<(), ClientError> {
    let mut progress = Instant::now();
    loop {
        places.retain(|place| place.from.offset < place.end);
        if places.is_empty() {
            return Ok(());
        }
        match fetch(&client, &mut places).await {
            Ok(counted) => {
                progress = Instant::now();
                if responses.send(counted).await.is_err() {
                    return Ok(());
                }
            }
            Err(error) => {
                let may_move = client.has_several_brokers() && error.is_retriable();
                if !may_move || client.options().timeout < progress.elapsed() {
                    return Err(error);
                }
                client.forget_leaders();
                tokio::time::sleep(client.options().retry_pause).await;
            }
        }
    }
}

/// Asks the leader of the first place for those that it leads: all, unless some have moved.
async fn fetch(client: &Client, places: &mut [Place]) -> Result<Counted, ClientError> {
    let leader = client.leader_address(&places[0].from.topic, places[0].from.partition).await?;
    let mut from = Vec::with_capacity(places.len());
    for place in places.iter() {
        if client.leader_address(&place.from.topic, place.from.partition).await? == leader {
            from.push(place.from.clone());
        }
    }
    let connection = client.connection_to(&leader).await?;
    let sent = Instant::now();
    let request = encode_fetch(&connection, &from, FetchLimits::default())?;
    let version = request.header.version;
    let body = connection.exchange(request).await?;
    let mut counted = Counted { records: 0, bytes: 0, latency: sent.elapsed() };
    let all = decode_fetched(&connection, version, body)?;
    all.iter().try_for_each(|it| it.check())?;
    for fetched in all {
        counted.bytes += u64_of(fetched.records.len());
        let own = places.iter_mut().find(|place| place.from.partition == fetched.partition);
        let Some(place) = own else { continue };
        for batch in Batches::new(&fetched.records) {
            let (header, _) = batch.map_err(|error| {
                ClientError::Argument(format!("partition {}: {error}", fetched.partition))
            })?;
            counted.records += u64::try_from(header.record_count).unwrap_or(0);
            place.from.offset = place.from.offset.max(last_offset(&header).saturating_add(1));
        }
    }
    Ok(counted)
}
