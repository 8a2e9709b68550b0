//! `--from -N`: fetches the ranges that [`crate::query::last`] asks for, partition by partition.

use super::ConsumeOptions;
use super::follower::{Cursor, ReadScope};
use super::print::for_each_record;
use super::reading::Reading;
use crate::cli::command::CommandError;
use crate::client::{Client, timestamp};
use crate::query::bounds::is_in_period;
use crate::query::last::{self, Mark, Tail};

/// Moves cursors that stand at their partitions' ends back by `count` records in all. Records
/// whose timestamp is `before` or later don't count.
pub(super) async fn rewind(
    client: &Client,
    options: &ConsumeOptions,
    cursors: &mut [Cursor],
    count: usize,
    before: Option<i64>,
) -> Result<(), CommandError> {
    let mut tails = Vec::new();
    for cursor in cursors.iter() {
        let topic = &options.topics[cursor.topic];
        let start = client.list_offsets(topic, cursor.partition, timestamp::EARLIEST).await?.offset;
        let end = cursor.end.map_or(cursor.next, |end| end.min(cursor.next));
        let mut tail = Tail::new(start..end, count);
        while let Some(range) = tail.step_back() {
            let range_cursor = Cursor { next: range.start, end: Some(range.end), ..*cursor };
            let mut reading =
                Reading::start(client.clone(), ReadScope::of(options), vec![range_cursor]);
            while let Some(chunk) = reading.next().await? {
                for_each_record(&chunk, |offset, record| {
                    if is_in_period(record.timestamp.0, None, before) {
                        tail.push(Mark { time: record.timestamp.0, offset });
                    }
                    Ok(())
                })?;
            }
        }
        tails.push(tail);
    }

    for (cursor, first_offset) in cursors.iter_mut().zip(last::begins(tails, count)) {
        if let Some(first_offset) = first_offset {
            cursor.next = first_offset;
        }
    }
    Ok(())
}
