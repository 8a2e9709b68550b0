//! Finds the offsets at which a read begins and ends.

use std::time::{Duration, Instant};

use super::backlog::Context;
use super::progress::{Cursor, Progress};
use super::reader::check_count;
use super::request::{Begin, ReadParameters};
use super::{last, refusal};
use crate::client::{Asker, Client, Topic, TopicPartition, timestamp};
use crate::query::bounds::{From, Until, end_offset, in_range, offset_hint, unit_hint};
use crate::query::time::{self, When};
use crate::rest::error::RestError;
use crate::rest::place::find_topic;

/// A lookup by time may have to wait for downloads from the bucket, so it is repeated for so long.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Resolves the request's bounds to offsets, and returns the reader's initial progress.
pub async fn locate(
    context: &Context,
    client: &Client,
    wanted: &ReadParameters,
) -> Result<Progress, RestError> {
    let (since, before) = times(wanted, time::now_ms())?;
    let topic = find_topic(client, &context.topic).await?;
    let partitions = partitions(&topic, wanted)?;
    check_count(context.shape, partitions.len())?;
    let lookups = Lookups { client, partitions: &partitions };
    let reader = Asker::of(wanted.isolation);
    // The ends come first: a record that a search by time doesn't find then lies after them.
    let ends = lookups.offsets(timestamp::LATEST, reader).await?;
    let nexts = match &wanted.begin {
        Begin::Each(From::Earliest) => lookups.offsets(timestamp::EARLIEST, reader).await?,
        Begin::Each(From::Latest) | Begin::Last(_) => ends.clone(),
        Begin::Each(From::Offset(offset)) => lookups.checked(|_| Some(*offset)).await?,
        Begin::Each(From::Time(_)) => {
            let found = lookups.by_time(context, since.unwrap_or(0), reader).await?;
            found.into_iter().zip(&ends).map(|(it, end)| if it < 0 { *end } else { it }).collect()
        }
        Begin::Offsets(offsets) => lookups.checked(|it| offsets.get(&it).copied()).await?,
        Begin::Resumed(resumed, _) => {
            // A partition that the id lacks was added since, and began at 0.
            let next = |it| Some(resumed.place(it).map_or(0, |at| resumed.cursors[at].next));
            lookups.checked(next).await?
        }
    };
    let until = wanted.offset_end();
    // Taken for an offset, a time would select everything without a word.
    if let Some(hint) = offset_hint(until)
        && !wanted.follows
        && ends.iter().all(|end| *end < until)
    {
        return Err(refusal::bad(format!("until: no partition reaches {until}; {hint}")));
    }
    let cursor = |((at, next), end): ((&TopicPartition, i64), i64)| Cursor {
        partition: at.partition,
        next,
        end: end_offset(wanted.until, wanted.follows, end).unwrap_or(i64::MAX),
    };
    let cursors = partitions.iter().zip(nexts).zip(ends).map(cursor).collect();
    let partition = wanted.partition;
    let left = wanted.limit.unwrap_or(u64::MAX);
    let mut progress = Progress { topic_id: topic.id.0, partition, since, before, left, cursors };
    if let Begin::Last(count) = wanted.begin {
        let starts = lookups.offsets(timestamp::EARLIEST, reader).await?;
        last::rewind(context, client, &mut progress, &starts, count, wanted.isolation).await?;
    }
    Ok(progress)
}

/// Resolves the time filters `since` and `before`. A relative time such as `1h` keeps its first
/// value when a stream is resumed.
fn times(wanted: &ReadParameters, now: i64) -> Result<(Option<i64>, Option<i64>), RestError> {
    let from = if let Begin::Each(from) = wanted.begin { Some(from) } else { None };
    if let Some(hint) = unit_hint(from, wanted.until) {
        return Err(refusal::bad(hint));
    }
    let (since, earlier) = match &wanted.begin {
        Begin::Each(From::Time(when)) => (Some(when.ms(now).max(0)), None),
        Begin::Resumed(resumed, _) => (resumed.since, resumed.before),
        Begin::Each(_) | Begin::Last(_) | Begin::Offsets(_) => (None, None),
    };
    let before = match wanted.until {
        Some(Until::Time(When::Ago(_))) if earlier.is_some() => earlier,
        Some(Until::Time(when)) => Some(when.ms(now).max(0)),
        Some(Until::Offset(_)) | None => None,
    };
    if let (Some(since), Some(before)) = (since, before)
        && before < since
    {
        let since = time::utc(since);
        let before = time::utc(before);
        return Err(refusal::bad(format!("until ({before}) is earlier than from ({since})")));
    }
    Ok((since, before))
}

/// Returns the partitions to read. Fails if the request names one that the topic lacks.
fn partitions(topic: &Topic, wanted: &ReadParameters) -> Result<Vec<TopicPartition>, RestError> {
    let mut named = Vec::from_iter(wanted.partition);
    match &wanted.begin {
        Begin::Each(_) | Begin::Last(_) => {}
        Begin::Offsets(offsets) => named.extend(offsets.keys()),
        Begin::Resumed(resumed, _) if resumed.topic_id != topic.id.0 => {
            return Err(refusal::replaced(&topic.name));
        }
        Begin::Resumed(resumed, _) if resumed.partition != wanted.partition => {
            return Err(refusal::bad("Last-Event-ID is of a stream of other partitions"));
        }
        Begin::Resumed(resumed, _) => named.extend(resumed.cursors.last().map(|it| it.partition)),
    }
    let exists = |it: i32| usize::try_from(it).is_ok_and(|it| it < topic.partitions.len());
    if let Some(missing) = named.into_iter().find(|it| !exists(*it)) {
        return Err(refusal::no_partition(&topic.name, missing));
    }
    let all = topic.partitions.iter().map(|it| it.index);
    let read = all.filter(|it| wanted.partition.is_none_or(|only| only == *it));
    Ok(read.map(|it| TopicPartition::new(&topic.name, it)).collect())
}

struct Lookups<'a> {
    client: &'a Client,
    partitions: &'a [TopicPartition],
}

impl Lookups<'_> {
    /// One offset for each partition, in their order.
    async fn offsets(&self, target: i64, asker: Asker) -> Result<Vec<i64>, RestError> {
        let found = self.client.lookup_offsets(self.partitions, target, asker).await?;
        found.into_iter().map(|(_, it)| Ok(it?.offset)).collect()
    }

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
                Err(error) if refusal::may_pass(&error) && may_retry() => {}
                found => return found,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns each partition's `named` offset, or its log start offset if none is named. Fails for
    /// an offset out of range.
    async fn checked(&self, named: impl Fn(i32) -> Option<i64>) -> Result<Vec<i64>, RestError> {
        let starts = self.offsets(timestamp::EARLIEST, Asker::Consumer).await?;
        let ends = self.offsets(timestamp::LATEST, Asker::Consumer).await?;
        let check = |((at, start), end): ((&TopicPartition, i64), i64)| {
            let offset = named(at.partition).unwrap_or(start);
            in_range(offset, at.partition, start, end).map_err(|why| {
                if offset < start {
                    refusal::gone(format!("{why}; the records before were deleted"))
                } else if let Some(hint) = offset_hint(offset) {
                    refusal::bad(format!("{why}; {hint}"))
                } else {
                    refusal::bad(why)
                }
            })
        };
        self.partitions.iter().zip(starts).zip(ends).map(check).collect()
    }
}
