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
pub struct FetchSettings {
    pub isolation: Isolation,
    /// The size limit of one fetch. The first batch may exceed it.
    pub bytes_max: usize,
    /// The end offset for partitions that are added during the read. With `None` they aren't read.
    pub new_partitions_end: Option<i64>,
}

impl FetchSettings {
    pub fn of(isolation: Isolation) -> FetchSettings {
        FetchSettings { isolation, bytes_max: LAGGING_BYTES_MAX, new_partitions_end: None }
    }
}

/// Fetches records and renders them as the pieces of one HTTP response.
pub struct Reader {
    context: Context,
    client: Client,
    /// The fetches in flight; `None` in standalone mode.
    leaders: Option<Leaders>,
    settings: FetchSettings,
    progress: Progress,
    backlog: Backlog,
    /// The bytes to reserve before the next fetch. This is 0 at the end of the log.
    bytes_to_reserve: usize,
    /// The size of the first batch in the last response, if there was no memory for that response.
    /// No fetch can return less.
    fetch_bytes_min: usize,
    /// The index of the cursor that the next fetch names first. It rotates, so no partition
    /// starves.
    first_cursor: usize,
}

impl Reader {
    pub fn new(
        context: Context,
        client: Client,
        settings: FetchSettings,
        progress: Progress,
    ) -> Reader {
        let share = context.gateway.limits.in_flight_bytes_max / SHARES;
        let settings =
            FetchSettings { bytes_max: settings.bytes_max.min(share).max(1), ..settings };
        // An array has the records of a single fetch, so that fetch has the full size.
        let bytes_to_reserve = if context.shape.is_array() { settings.bytes_max } else { 0 };
        let backlog = Backlog::default();
        let leaders = context.gateway.is_in_cluster().then(Leaders::default);
        Reader {
            context,
            client,
            leaders,
            settings,
            progress,
            backlog,
            bytes_to_reserve,
            fetch_bytes_min: 0,
            first_cursor: 0,
        }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// The time for which transient errors are retried. It is longer in a cluster, where a dead
    /// leader is replaced only after its session with the controller has expired.
    pub fn retry_time_max(&self) -> Duration {
        Duration::from_secs(if self.leaders.is_some() { 30 } else { 10 })
    }

    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Frees the fetched batches and cancels the fetches in flight. Their records are fetched
    /// again.
    pub fn release(&mut self) {
        self.backlog = Backlog::default();
        if let Some(leaders) = &mut self.leaders {
            *leaders = Leaders::default();
        }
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
        // The backlog and the progress move to another thread for the rendering, and come back.
        let mut backlog = mem::take(&mut self.backlog);
        let mut progress = mem::take(&mut self.progress);
        let context = self.context.clone();
        let work = move || {
            let piece = backlog.piece(&context, &mut progress);
            (piece, backlog, progress)
        };
        let (piece, backlog, progress) = self.context.gateway.compute(work).await;
        self.backlog = backlog;
        self.progress = progress;
        piece
    }

    /// Fills the backlog with one fetch. The fetch is sent even if nothing is left to read, so that
    /// the broker checks the ACLs.
    pub async fn fetch(&mut self, wait: Duration) -> Result<(), RestError> {
        // When memory is short, readers give way. They make progress with small fetches too, but a
        // writer needs room for its whole body.
        if self.context.gateway.is_short_of_memory() {
            self.bytes_to_reserve = self.fetch_bytes_min;
        }
        let advance_reservation = self.context.gateway.reserve(self.bytes_to_reserve)?;
        let wait = if self.bytes_to_reserve == 0 { wait } else { Duration::ZERO };
        let responses = self.send_fetch(wait).await?;
        drop(advance_reservation);
        // A response without partitions may mean that the caller is over its quota. The broker then
        // delays the next request. So the topic is not looked up now, since that has a time limit.
        if responses.is_empty() {
            return Ok(());
        }

        let bytes: usize = responses.iter().map(|fetched| fetched.records.len()).sum();
        let is_lagging = 0 < bytes && responses.iter().any(|fetched| self.lags_after(fetched));
        let first_with_records = responses.iter().find(|fetched| !fetched.records.is_empty());
        let reservation = match self.context.gateway.reserve(bytes) {
            Ok(reservation) => reservation,
            Err(error) => {
                self.fetch_bytes_min = first_with_records.map_or(0, first_batch_bytes);
                self.bytes_to_reserve = self.fetch_bytes_min;
                return Err(error);
            }
        };
        self.fetch_bytes_min = 0;
        self.bytes_to_reserve = if is_lagging { self.settings.bytes_max } else { 0 };

        // The Fetch request identifies the topic by name. Only a later check of the topic's id
        // shows that the records don't belong to a new topic of the same name.
        self.check_topic().await?;
        for fetched in &responses {
            self.check_partition(fetched)?;
        }

        if let Some(fetched) = first_with_records
            && let Some(index) = self.progress.cursor_index(fetched.partition)
        {
            self.first_cursor = index + 1;
        }
        self.backlog = Backlog::new(responses, &self.progress, reservation);
        Ok(())
    }

    /// Sends a Fetch for the unfinished partitions, and returns the response of each partition.
    async fn send_fetch(&mut self, wait: Duration) -> Result<Vec<Fetched>, RestError> {
        let affordable_bytes = self.bytes_to_reserve.max(WAITING_BYTES_MAX);
        let bytes_max = self.settings.bytes_max.min(affordable_bytes);
        let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX);
        let limits = FetchLimits {
            wait_max_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            bytes_min: 1,
            bytes_max,
            isolation: self.settings.isolation,
        };
        let from = self.fetch_positions(bytes_max);

        let Some(leaders) = &mut self.leaders else {
            let connection = self.client.any_connection().await?;
            return Ok(connection.fetch(&from, limits).await?);
        };
        let is_large = self.bytes_to_reserve != 0;
        let responses = leaders.fetch(&self.client, from, limits, is_large).await;
        // The ACLs are checked after the fetch, since the right may be revoked during its wait.
        self.context.caller.check_read(&self.client, &self.context.topic).await?;
        if responses.is_err() {
            self.client.forget_leaders();
        }
        Ok(responses?)
    }

    /// Lists the unfinished partitions, beginning at `first_cursor`. If all are finished, the list
    /// has the first partition.
    fn fetch_positions(&self, bytes_max: i32) -> Vec<FetchFrom> {
        let position = |cursor: &Cursor| FetchFrom {
            topic: self.context.topic.clone(),
            partition: cursor.partition,
            offset: cursor.next,
            bytes_max,
        };
        let (front, back) = self.progress.cursors.split_at(self.first_cursor);
        let unfinished = back.iter().chain(front).filter(|cursor| !cursor.is_done());
        let mut positions: Vec<FetchFrom> = unfinished.map(position).collect();
        if positions.is_empty()
            && let Some(cursor) = self.progress.cursors.first()
        {
            positions.push(position(cursor));
        }
        positions
    }

    /// Whether the partition has more records to read after those in this response.
    fn lags_after(&self, fetched: &Fetched) -> bool {
        let Some(index) = self.progress.cursor_index(fetched.partition) else { return false };
        let cursor = self.progress.cursors[index];
        let readable_end = match self.settings.isolation {
            Isolation::ReadUncommitted => fetched.high_watermark,
            Isolation::ReadCommitted => fetched.last_stable,
        };
        let last_batch = Batches::new(&fetched.records).map_while(Result::ok).last();
        let fetched_end = match last_batch {
            Some((header, _)) => last_offset(&header).saturating_add(1),
            None => cursor.next,
        };
        fetched_end < readable_end.min(cursor.end)
    }

    /// Fails if the topic was deleted or recreated, and adds cursors for its new partitions.
    async fn check_topic(&mut self) -> Result<(), RestError> {
        let topic = find_topic(&self.client, &self.context.topic).await?;
        if topic.id.0 != self.progress.topic_id {
            return Err(refusal::replaced(&topic.name));
        }
        let Some(end) = self.settings.new_partitions_end else { return Ok(()) };
        check_partition_count(self.context.shape, topic.partitions.len())?;
        for partition in topic.partitions.iter().skip(self.progress.cursors.len()) {
            self.progress.cursors.push(Cursor { partition: partition.index, next: 0, end });
        }
        Ok(())
    }

    /// Fails if the partition's response has an error code.
    fn check_partition(&self, fetched: &Fetched) -> Result<(), RestError> {
        let Some(index) = self.progress.cursor_index(fetched.partition) else { return Ok(()) };
        let Cursor { partition, next, .. } = self.progress.cursors[index];
        match ErrorCode::from_wire(fetched.error_code) {
            Some(ErrorCode::OffsetOutOfRange) if self.context.shape.is_array() => {
                Err(refusal::bad_request(format!("offset {next} is out of range")))
            }
            Some(ErrorCode::OffsetOutOfRange) => Err(refusal::gone(format!(
                "partition {partition} no longer has offset {next}: records were deleted before \
                 they were read"
            ))),
            // The topic's metadata lists the partition, so the broker is still opening it.
            Some(ErrorCode::UnknownTopicOrPartition) => {
                Err(RestError::unavailable(format!("partition {partition} is not ready")))
            }
            Some(ErrorCode::TopicAuthorizationFailed) => {
                Err(self.context.caller.read_denied(&self.context.topic))
            }
            _ => Ok(fetched.check()?),
        }
    }
}

/// Returns the size of a partition's first batch, or 0 if the response has no readable one.
fn first_batch_bytes(fetched: &Fetched) -> usize {
    match Batches::new(&fetched.records).next() {
        Some(Ok((_, bytes))) => bytes.len(),
        Some(Err(_)) | None => 0,
    }
}

/// Fails if a response in this format can't cover that many partitions.
pub fn check_partition_count(shape: Shape, partitions: usize) -> Result<(), RestError> {
    if shape == Shape::Events && EVENT_PARTITIONS_MAX < partitions {
        return Err(refusal::bad_request(format!(
            "a stream of events has at most {EVENT_PARTITIONS_MAX} partitions, and the topic has \
             {partitions}; name one by partition=, or read NDJSON"
        )));
    }
    Ok(())
}
