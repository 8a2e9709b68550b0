//! Finds the offsets at which a read begins and ends.

use std::time::{Duration, Instant};

use super::backlog::Context;
use super::progress::{Cursor, Progress};
use super::reader::check_partition_count;
use super::request::{Begin, ReadParameters};
use super::{last, refusal};
use crate::client::{Asker, Client, Topic, TopicPartition, timestamp};
use crate::query::bounds::{From, Until, end_offset, in_range, offset_hint, unit_hint};
use crate::query::time::{self, When};
use crate::rest::error::RestError;
use crate::rest::place::find_topic;

/// The longest time for which a lookup by timestamp is retried. The broker may first have to
/// download data from the bucket.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Resolves the request's bounds to offsets, and returns the reader's initial progress.
pub async fn locate(
    context: &Context,
    client: &Client,
    parameters: &ReadParameters,
) -> Result<Progress, RestError> {
    let Period { since, before } = period(parameters, time::now_ms())?;
    let topic = find_topic(client, &context.topic).await?;
    let partitions = partitions(&topic, parameters)?;
    check_partition_count(context.shape, partitions.len())?;

    let lookups = Lookups { client, partitions: &partitions };
    let asker = Asker::of(parameters.isolation);
    // The end offsets are looked up first. If a later search by time finds no record, any matching
    // record then lies at or after the end offset.
    let ends = lookups.offsets(timestamp::LATEST, asker).await?;
    let first_offsets = match &parameters.begin {
        Begin::Each(From::Earliest) => lookups.offsets(timestamp::EARLIEST, asker).await?,
        Begin::Each(From::Latest) | Begin::Last(_) => ends.clone(),
        Begin::Each(From::Offset(offset)) => lookups.checked(|_| Some(*offset)).await?,
        Begin::Each(From::Time(_)) => {
            let offsets = lookups.by_time(context, since.unwrap_or(0), asker).await?;
            // A negative offset means that the partition has no record of that time or later.
            let offset_or_end = |(offset, &end)| if offset < 0 { end } else { offset };
            offsets.into_iter().zip(&ends).map(offset_or_end).collect()
        }
        Begin::Offsets(offsets) => {
            lookups.checked(|partition| offsets.get(&partition).copied()).await?
        }
        Begin::Resumed(resumed, _) => {
            let next_offset = |partition| match resumed.cursor_index(partition) {
                Some(index) => Some(resumed.cursors[index].next),
                // A partition that the event id lacks was added later, and began at offset 0.
                None => Some(0),
            };
            lookups.checked(next_offset).await?
        }
    };

    // A time without `@` counts as a huge offset, which would silently select every record.
    let until = parameters.offset_end();
    if let Some(hint) = offset_hint(until)
        && !parameters.follows
        && ends.iter().all(|end| *end < until)
    {
        return Err(refusal::bad_request(format!("until: no partition reaches {until}; {hint}")));
    }
    let mut cursors = Vec::with_capacity(partitions.len());
    for ((target, next), latest) in partitions.iter().zip(first_offsets).zip(ends) {
        let end = end_offset(parameters.until, parameters.follows, latest).unwrap_or(i64::MAX);
        cursors.push(Cursor { partition: target.partition, next, end });
    }
    let mut progress = Progress {
        topic_id: topic.id.0,
        partition: parameters.partition,
        since,
        before,
        records_left: parameters.limit.unwrap_or(u64::MAX),
        cursors,
    };
    if let Begin::Last(count) = parameters.begin {
        let starts = lookups.offsets(timestamp::EARLIEST, asker).await?;
        last::rewind(context, client, &mut progress, &starts, count, parameters.isolation).await?;
    }
    Ok(progress)
}

/// The timestamps `since..before` that a read selects, in milliseconds since 1970.
struct Period {
    since: Option<i64>,
    before: Option<i64>,
}

/// Resolves the request's time filters. A relative time such as `1h` keeps its first value when a
/// stream is resumed.
fn period(parameters: &ReadParameters, now: i64) -> Result<Period, RestError> {
    let from = if let Begin::Each(from) = parameters.begin { Some(from) } else { None };
    if let Some(hint) = unit_hint(from, parameters.until) {
        return Err(refusal::bad_request(hint));
    }
    let since = match &parameters.begin {
        Begin::Each(From::Time(when)) => Some(when.ms(now).max(0)),
        Begin::Resumed(resumed, _) => resumed.since,
        Begin::Each(_) | Begin::Last(_) | Begin::Offsets(_) => None,
    };
    let resumed_before = match &parameters.begin {
        Begin::Resumed(resumed, _) => resumed.before,
        Begin::Each(_) | Begin::Last(_) | Begin::Offsets(_) => None,
    };
    let before = match parameters.until {
        Some(Until::Time(When::Ago(_))) if resumed_before.is_some() => resumed_before,
        Some(Until::Time(when)) => Some(when.ms(now).max(0)),
        Some(Until::Offset(_)) | None => None,
    };
    if let (Some(since), Some(before)) = (since, before)
        && before < since
    {
        let since = time::utc(since);
        let before = time::utc(before);
        return Err(refusal::bad_request(format!(
            "until ({before}) is earlier than from ({since})"
        )));
    }
    Ok(Period { since, before })
}

/// Returns the partitions to read. Fails if the request names one that the topic lacks.
fn partitions(
    topic: &Topic,
    parameters: &ReadParameters,
) -> Result<Vec<TopicPartition>, RestError> {
    let mut named: Vec<i32> = parameters.partition.into_iter().collect();
    match &parameters.begin {
        Begin::Each(_) | Begin::Last(_) => {}
        Begin::Offsets(offsets) => named.extend(offsets.keys()),
        Begin::Resumed(resumed, _) if resumed.topic_id != topic.id.0 => {
            return Err(refusal::replaced(&topic.name));
        }
        Begin::Resumed(resumed, _) if resumed.partition != parameters.partition => {
            return Err(refusal::bad_request("Last-Event-ID is of a stream of other partitions"));
        }
        // The cursors ascend, so all their partitions exist if the last one does.
        Begin::Resumed(resumed, _) => {
            if let Some(cursor) = resumed.cursors.last() {
                named.push(cursor.partition);
            }
        }
    }
    for partition in named {
        let exists = usize::try_from(partition).is_ok_and(|index| index < topic.partitions.len());
        if !exists {
            return Err(refusal::no_partition(&topic.name, partition));
        }
    }

    let indexes = topic.partitions.iter().map(|partition| partition.index);
    let selected = indexes.filter(|&index| parameters.partition.is_none_or(|only| only == index));
    Ok(selected.map(|index| TopicPartition::new(&topic.name, index)).collect())
}

/// Looks up offsets in the partitions of a read.
struct Lookups<'a> {
    client: &'a Client,
    partitions: &'a [TopicPartition],
}

impl Lookups<'_> {
    /// Returns one offset for each partition, in their order. `target` is a time or one of the
    /// special values in [`timestamp`].
    async fn offsets(&self, target: i64, asker: Asker) -> Result<Vec<i64>, RestError> {
        let responses = self.client.lookup_offsets(self.partitions, target, asker).await?;
        responses.into_iter().map(|(_, response)| Ok(response?.offset)).collect()
    }

    /// Returns each partition's first offset at the time `ms` or later. With tiered storage,
    /// transient errors are retried.
    async fn by_time(
        &self,
        context: &Context,
        ms: i64,
        asker: Asker,
    ) -> Result<Vec<i64>, RestError> {
        let began = Instant::now();
        let may_retry = || context.gateway.has_bucket() && began.elapsed() < BUCKET_WAIT_MAX;
        loop {
            match self.offsets(ms, asker).await {
                Err(error) if refusal::is_transient(&error) && may_retry() => {}
                outcome => return outcome,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns each partition's `named` offset, or its log start offset if none is named. Fails for
    /// an offset out of range.
    async fn checked(&self, named: impl Fn(i32) -> Option<i64>) -> Result<Vec<i64>, RestError> {
        let starts = self.offsets(timestamp::EARLIEST, Asker::Consumer).await?;
        let ends = self.offsets(timestamp::LATEST, Asker::Consumer).await?;
        let mut offsets = Vec::with_capacity(self.partitions.len());
        for ((target, start), end) in self.partitions.iter().zip(starts).zip(ends) {
            let offset = named(target.partition).unwrap_or(start);
            if let Err(why) = in_range(offset, target.partition, start, end) {
                return Err(if offset < start {
                    refusal::gone(format!("{why}; the records before were deleted"))
                } else if let Some(hint) = offset_hint(offset) {
                    refusal::bad_request(format!("{why}; {hint}"))
                } else {
                    refusal::bad_request(why.to_string())
                });
            }
            offsets.push(offset);
        }
        Ok(offsets)
    }
}
