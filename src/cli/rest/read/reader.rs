//! Fetches the records for one HTTP response, with one Fetch at a time per leader.
//!
//! A reader at the end of the log long-polls for a small response and reserves no memory. A lagging
//! reader first reserves memory for a large response, and fetches without waiting.

use std::mem;
use std::time::Duration;

use bytes::Bytes;

use super::backlog::{Backlog, Context};
use super::leaders::Leaders;
use super::progress::{Cursor, EVENT_PARTITIONS_MAX, Progress};
use super::refusal;
use super::shape::Shape;
use crate::client::{Batches, Client, FetchFrom, FetchLimits, Fetched, Isolation, last_offset};
use crate::rest::error::RestError;
use crate::rest::place::find_topic;
use crate::wire::error::ErrorCode;

/// The size limit of a fetch without a reservation. The first batch may exceed it.
const WAITING_BYTES_MAX: usize = 32 << 10;
/// The size limit of a lagging stream's fetch.
const LAGGING_BYTES_MAX: usize = 1 << 20;
/// One fetch takes at most `1 / SHARES` of the memory budget.
pub const SHARES: usize = 8;

/// The settings of a reader's fetches.
#[derive(Clone, Copy, Debug)]
pub struct Fetching {
    pub isolation: Isolation,
    /// The size limit of one fetch. The first batch may exceed it.
    pub bytes_max: usize,
    /// The end offset for partitions that are added during the read. With `None` they aren't read.
    pub added_end: Option<i64>,
}

impl Fetching {
    pub fn of(isolation: Isolation) -> Fetching {
        Fetching { isolation, bytes_max: LAGGING_BYTES_MAX, added_end: None }
    }
}

pub struct Reader {
    context: Context,
    client: Client,
    /// The fetches in flight; `None` in standalone mode.
    leaders: Option<Leaders>,
    fetching: Fetching,
    progress: Progress,
    backlog: Backlog,
    /// Bytes to reserve before the next fetch; 0 at the end of the log.
    expected: usize,
    /// The size of the first batch in the last response, if there was no memory for that response.
    /// No fetch can return less.
    least: usize,
    /// The index of the cursor that the next fetch names first. It rotates, so no partition
    /// starves.
    first: usize,
}

impl Reader {
    pub fn new(context: Context, client: Client, fetching: Fetching, progress: Progress) -> Reader {
        let share = context.gateway.limits.in_flight_bytes_max / SHARES;
        let fetching = Fetching { bytes_max: fetching.bytes_max.min(share).max(1), ..fetching };
        // An array is made of one fetch.
        let expected = if context.shape.is_array() { fetching.bytes_max } else { 0 };
        let backlog = Backlog::default();
        let leaders = context.gateway.is_in_cluster().then(Leaders::default);
        Reader {
            context,
            client,
            leaders,
            fetching,
            progress,
            backlog,
            expected,
            least: 0,
            first: 0,
        }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// The time for which transient errors are retried. It is longer in a cluster, where a dead
    /// leader is replaced only after its session with the controller has expired.
    pub fn patience(&self) -> Duration {
        Duration::from_secs(if self.leaders.is_some() { 30 } else { 10 })
    }

    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Frees the fetched batches and cancels the fetches in flight. Their records are fetched
    /// again.
    pub fn release(&mut self) {
        self.backlog = Backlog::default();
        self.leaders.iter_mut().for_each(|it| *it = Leaders::default());
    }

    /// Returns the next piece of the response, which is empty if no requested record came within
    /// `wait`. The reader stays usable after an error, but not after this call is cancelled.
    pub async fn piece(&mut self, wait: Duration) -> Result<Bytes, RestError> {
        if !self.has_backlog() {
            self.fetch(wait).await?;
        }
        if !self.has_backlog() {
            return Ok(Bytes::new());
        }
        let mut backlog = mem::take(&mut self.backlog);
        let mut progress = mem::take(&mut self.progress);
        let context = self.context.clone();
        let work = move || (backlog.piece(&context, &mut progress), backlog, progress);
        let (piece, backlog, progress) = self.context.gateway.compute(work).await;
        self.backlog = backlog;
        self.progress = progress;
        piece
    }

    /// Fills the backlog with one fetch. The fetch is sent even if nothing is left to read, so that
    /// the broker checks the ACLs.
    pub async fn fetch(&mut self, wait: Duration) -> Result<(), RestError> {
        // Readers get on with small fetches too; a writer needs room for its whole body.
        if self.context.gateway.is_short_of_memory() {
            self.expected = self.least;
        }
        let reserved = self.context.gateway.reserve(self.expected)?;
        let fetched = self.ask(if self.expected == 0 { wait } else { Duration::ZERO }).await?;
        drop(reserved);
        // Over its quota: the broker holds up the next request, which must have no time limit.
        if fetched.is_empty() {
            return Ok(());
        }
        let bytes: usize = fetched.iter().map(|one| one.records.len()).sum();
        let lags = 0 < bytes && fetched.iter().any(|one| self.lags_after(one));
        let served = fetched.iter().find(|one| !one.records.is_empty());
        let held = self.context.gateway.reserve(bytes).inspect_err(|_| {
            let batch = served.and_then(|one| Batches::new(&one.records).next()?.ok());
            self.least = batch.map_or(0, |(_, bytes)| bytes.len());
            self.expected = self.least;
        })?;
        self.least = 0;
        self.expected = if lags { self.fetching.bytes_max } else { 0 };
        // Fetch names the topic, so only a look afterwards shows whose records these are.
        self.check_topic().await?;
        fetched.iter().try_for_each(|one| self.check_partition(one))?;
        if let Some(place) = served.and_then(|one| self.progress.place(one.partition)) {
            self.first = place + 1;
        }
        self.backlog = Backlog::new(fetched, &self.progress, held);
        Ok(())
    }

    async fn ask(&mut self, wait: Duration) -> Result<Vec<Fetched>, RestError> {
        let Fetching { isolation, bytes_max, .. } = self.fetching;
        let bytes_max = bytes_max.min(self.expected.max(WAITING_BYTES_MAX));
        let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX);
        let (front, back) = self.progress.cursors.split_at(self.first);
        let mut cursors: Vec<&Cursor> =
            back.iter().chain(front).filter(|it| !it.is_done()).collect();
        if cursors.is_empty() {
            cursors.extend(self.progress.cursors.first());
        }
        let from = |cursor: &Cursor| FetchFrom {
            topic: self.context.topic.clone(),
            partition: cursor.partition,
            offset: cursor.next,
            bytes_max,
        };
        let from: Vec<FetchFrom> = cursors.into_iter().map(from).collect();
        let wait_max_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        let limits = FetchLimits { wait_max_ms, bytes_min: 1, bytes_max, isolation };
        let Some(leaders) = &mut self.leaders else {
            return Ok(self.client.any_connection().await?.fetch(&from, limits).await?);
        };
        let fetched = leaders.fetch(&self.client, from, limits, self.expected != 0).await;
        // After the wait, during which the right may have ended.
        self.context.caller.check_read(&self.client, &self.context.topic).await?;
        Ok(fetched.inspect_err(|_| self.client.forget_leaders())?)
    }

    /// Whether the partition has more records to read after those in this response.
    fn lags_after(&self, one: &Fetched) -> bool {
        let Some(place) = self.progress.place(one.partition) else { return false };
        let cursor = self.progress.cursors[place];
        let end = match self.fetching.isolation {
            Isolation::ReadUncommitted => one.high_watermark,
            Isolation::ReadCommitted => one.last_stable,
        };
        let last = Batches::new(&one.records).map_while(Result::ok).last();
        let last = last.map(|(it, _)| last_offset(&it));
        last.map_or(cursor.next, |it| it.saturating_add(1)) < end.min(cursor.end)
    }

    /// Fails if the topic was deleted or recreated, and adds cursors for its new partitions.
    async fn check_topic(&mut self) -> Result<(), RestError> {
        let topic = find_topic(&self.client, &self.context.topic).await?;
        if topic.id.0 != self.progress.topic_id {
            return Err(refusal::replaced(&topic.name));
        }
        let Some(end) = self.fetching.added_end else { return Ok(()) };
        check_count(self.context.shape, topic.partitions.len())?;
        let added = topic.partitions.iter().skip(self.progress.cursors.len());
        self.progress.cursors.extend(added.map(|it| Cursor { partition: it.index, next: 0, end }));
        Ok(())
    }

    fn check_partition(&self, one: &Fetched) -> Result<(), RestError> {
        let Some(place) = self.progress.place(one.partition) else { return Ok(()) };
        let Cursor { partition, next, .. } = self.progress.cursors[place];
        match ErrorCode::from_wire(one.error_code) {
            Some(ErrorCode::OffsetOutOfRange) if self.context.shape.is_array() => {
                Err(refusal::bad(format!("offset {next} is out of range")))
            }
            Some(ErrorCode::OffsetOutOfRange) => Err(refusal::gone(format!(
                "partition {partition} no longer has offset {next}: records were deleted before \
                 they were read"
            ))),
            // The topic has it, so it is being opened.
            Some(ErrorCode::UnknownTopicOrPartition) => {
                Err(RestError::unavailable(format!("partition {partition} is not ready")))
            }
            _ => Ok(one.check()?),
        }
    }
}

/// Fails if a response in this format can't cover that many partitions.
pub fn check_count(shape: Shape, partitions: usize) -> Result<(), RestError> {
    if shape == Shape::Events && EVENT_PARTITIONS_MAX < partitions {
        return Err(refusal::bad(format!(
            "a stream of events has at most {EVENT_PARTITIONS_MAX} partitions, and the topic has \
             {partitions}; name one by partition=, or read NDJSON"
        )));
    }
    Ok(())
}
