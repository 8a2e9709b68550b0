//! `--from -N`: where the last records begin.
//!
//! Offsets don't count records: transaction markers, aborted records and compaction leave gaps. So
//! each partition is read backwards in growing steps, until it has shown enough records.

use std::collections::VecDeque;

use super::ConsumeOptions;
use super::follower::{Cursor, Source};
use super::print::for_each_record;
use super::reading::Reading;
use crate::cli::command::CommandError;
use crate::client::{Client, timestamp};
use crate::query::bounds::{Mark, last_begins};

/// Moves cursors that stand at their partitions' ends back by `count` records in all. Records of
/// the time `before` or later don't count.
pub(super) async fn rewind(
    client: &Client,
    options: &ConsumeOptions,
    cursors: &mut [Cursor],
    (count, before): (usize, Option<i64>),
) -> Result<(), CommandError> {
    let mut tails = Vec::new();
    for cursor in cursors.iter() {
        tails.push(tail(client, options, *cursor, (count, before)).await?);
    }
    for (cursor, begin) in cursors.iter_mut().zip(last_begins(tails, count)) {
        cursor.next = begin.unwrap_or(cursor.next);
    }
    Ok(())
}

/// The last `count` records before the cursor, or all that there are, in the order of offsets.
async fn tail(
    client: &Client,
    options: &ConsumeOptions,
    cursor: Cursor,
    (count, before): (usize, Option<i64>),
) -> Result<VecDeque<Mark>, CommandError> {
    let topic = &options.topics[cursor.topic];
    let earliest = client.list_offsets(topic, cursor.partition, timestamp::EARLIEST).await?.offset;
    let mut end = cursor.end.map_or(cursor.next, |end| end.min(cursor.next));
    let (mut found, mut step) = (VecDeque::new(), i64::try_from(count).unwrap_or(i64::MAX));
    while found.len() < count && earliest < end {
        let next = end.saturating_sub(step).max(earliest);
        let range = Cursor { next, end: Some(end), ..cursor };
        let mut reading = Reading::start(client.clone(), Source::of(options), vec![range]);
        let mut earlier = VecDeque::new();
        while let Some(chunk) = reading.next().await? {
            for_each_record(&chunk, |offset, record| {
                if before.is_none_or(|before| record.timestamp.0 < before) {
                    earlier.push_back((record.timestamp.0, offset));
                }
                if earlier.len() + found.len() > count {
                    earlier.pop_front();
                }
                Ok(())
            })?;
        }
        earlier.append(&mut found);
        (found, end, step) = (earlier, next, step.saturating_mul(4));
    }
    Ok(found)
}
