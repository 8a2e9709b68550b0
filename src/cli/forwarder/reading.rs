//! Reads a local log: the records of the next batch, and the way back to lost ones.

use std::ops::Range;

use super::batch::{Batch, Merger, Shape, Unreadable};
use super::sides::{Local, Logs};
use crate::client::{
    Aborted, Batches, ClientError, Isolation, TopicPartition, last_offset, timestamp,
};
use crate::forward::{LogBounds, Place, Rewind, Selection};
use crate::wire::error::ErrorCode;

const FETCH_BYTES_MAX: usize = 1 << 20;

/// A new batch ends after so many fetches, so that a long run of aborted records does not hold up
/// the other partitions.
const FETCHES_MAX: usize = 32;

/// Why no batch was read.
pub(super) enum ReadError {
    /// The log does not have the position.
    OutOfRange,
    /// The records are not at hand yet.
    Later,
    /// The batch at this place is in the way.
    Unreadable(Place, Unreadable),
    Failed(ClientError),
}

/// A batch, and the log's last stable offset when it was read.
pub(super) struct Read {
    pub batch: Batch,
    pub last_stable: i64,
}

impl From<ClientError> for ReadError {
    fn from(error: ClientError) -> ReadError {
        match error.code() {
            Some(ErrorCode::OffsetOutOfRange) => ReadError::OutOfRange,
            _ => ReadError::Failed(error),
        }
    }
}

/// Asks what the log knows of a position with this leader epoch.
pub(super) async fn bounds(
    logs: &impl Logs,
    at: &TopicPartition,
    epoch: i32,
) -> Result<LogBounds, ClientError> {
    let epoch_end = logs.epoch_end(at, epoch).await?;
    let start = logs.offset(at, timestamp::EARLIEST).await?.offset;
    let end = logs.offset(at, timestamp::LATEST).await?;
    Ok(LogBounds { start, end, epoch_end })
}

/// Reads a batch. A new one is read again with fewer records if it compresses too badly.
pub(super) async fn read(
    local: &impl Local,
    at: &TopicPartition,
    mut selection: Selection,
    shape: Shape<'_>,
) -> Result<Read, ReadError> {
    loop {
        let read = read_once(local, at, selection, shape).await?;
        let contents = &read.batch.contents;
        let is_divisible = selection.planned_end.is_none() && 1 < contents.records;
        if !is_divisible || contents.sent_bytes <= selection.limits.sent_bytes {
            return Ok(read);
        }
        let excess = contents.sent_bytes.div_ceil(selection.limits.sent_bytes.max(1));
        selection.limits.plain_bytes = contents.plain_bytes / excess;
    }
}

/// Returns the offset at which a rewind ends. If that is before `log_start`, it is an estimate.
pub(super) async fn rewound(
    logs: &impl Logs,
    at: &TopicPartition,
    rewind: Rewind,
    log_start: i64,
) -> Result<i64, ClientError> {
    let mut offset = rewind.end;
    let mut records = rewind.records;
    let mut step = records;
    // Nothing needs counting once each offset down to the floor has to be a lost record.
    while rewind.floor < offset - records && log_start < offset {
        let from = (offset - step).max(rewind.floor).max(log_start);
        for run in committed_runs(logs, at, from..offset).await?.iter().rev() {
            if records <= run.end - run.start {
                return Ok(run.end - records);
            }
            records -= run.end - run.start;
        }
        offset = from;
        step = step.saturating_mul(2);
    }
    Ok((offset - records).max(rewind.floor))
}

async fn read_once(
    local: &impl Local,
    at: &TopicPartition,
    selection: Selection,
    shape: Shape<'_>,
) -> Result<Read, ReadError> {
    let is_planned = selection.planned_end.is_some();
    // Batches of single records take more room in the log than merged.
    let bytes_max = FETCH_BYTES_MAX.min(selection.limits.plain_bytes * 2);
    let mut merger = Merger::new(selection, shape);
    let mut fetches = 0;
    loop {
        let offset = merger.next().offset;
        let fetched = local.logs().read(at, offset, bytes_max, Isolation::ReadCommitted).await?;
        if let Err(unreadable) = merger.take(&fetched) {
            // A topic that takes large batches also takes that much after decompression.
            if unreadable.is_too_large
                && merger.allow_unpacking(local.batch_bytes_max(&at.topic).await)
            {
                continue;
            }
            return Err(ReadError::Unreadable(merger.next(), unreadable));
        }
        fetches += 1;

        let last_stable = fetched.last_stable;
        let is_done = merger.is_complete() || last_stable <= merger.next().offset;
        let is_stalled = merger.next().offset == offset;
        if is_planned && is_stalled && !is_done {
            return Err(ReadError::Later);
        }
        if is_done || is_stalled || (!is_planned && fetches == FETCHES_MAX) {
            return Ok(Read { batch: merger.finish(), last_stable });
        }
    }
}

/// The runs of committed records among these offsets. A compacted batch counts as if its records
/// came first, which errs toward sending one again.
async fn committed_runs(
    logs: &impl Logs,
    at: &TopicPartition,
    offsets: Range<i64>,
) -> Result<Vec<Range<i64>>, ClientError> {
    let mut runs: Vec<Range<i64>> = Vec::new();
    let mut next = offsets.start;
    while next < offsets.end {
        let from = next;
        let fetched = logs.read(at, from, FETCH_BYTES_MAX, Isolation::ReadCommitted).await?;
        let mut aborted = Aborted::new(&fetched.aborted);
        for (header, _) in Batches::new(&fetched.records).map_while(Result::ok) {
            let end = (header.base_offset + i64::from(header.record_count)).min(offsets.end);
            let run = header.base_offset.max(next)..end;
            next = next.max(last_offset(&header) + 1);
            if aborted.is_hidden(&header) || run.is_empty() {
                continue;
            }
            match runs.last_mut() {
                Some(last) if last.end == run.start => last.end = run.end,
                _ => runs.push(run),
            }
        }
        if next == from {
            let why = format!("the records from offset {from} on are not at hand yet");
            return Err(ClientError::Argument(why));
        }
    }
    Ok(runs)
}
