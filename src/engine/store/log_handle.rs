//! The handle to one log of a store.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use super::append::Append;
use super::control::Control;
use super::queue::Queue;
use super::record::to_timestamp;
use super::shard::OpenLog;
use super::{Error, LogOptions, Pending, Record, StoredRecord, Tail, read};
use crate::format::names::TopicName;
use crate::log::Cursors;
use crate::units::{Timestamp, TopicId};

/// A sequence of records, numbered by their offsets.
///
/// Clones are cheap, and all refer to the same log. A handle does not keep its
/// [`Store`](crate::Store) open.
#[derive(Clone)]
pub struct Log(Arc<Shared>);

struct Shared {
    name: TopicName,
    id: TopicId,
    queue: Arc<Queue>,
    control: Control,
    /// The log's first readable offset, as its shard has last published it.
    start: AtomicU64,
    /// The log's high watermark, as its shard has last published it.
    end: AtomicU64,
    options: Mutex<LogOptions>,
}

impl Log {
    /// The log's name.
    pub fn name(&self) -> &str {
        self.0.name.as_str()
    }

    /// The first offset that can be read. It reflects retention within about a second.
    pub fn start(&self) -> u64 {
        self.0.start.load(Ordering::Acquire)
    }

    /// The offset after the last acknowledged record.
    pub fn end(&self) -> u64 {
        self.0.end.load(Ordering::Acquire)
    }

    /// The log's options.
    pub fn options(&self) -> LogOptions {
        self.0.options.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Appends a record, and returns its offset once the record is durable.
    ///
    /// Appends are stored in the order of the calls, and those in flight together share a sync.
    /// While 8 MiB are unacknowledged, further appends wait. If the result of an append is dropped
    /// during that wait, the append is not stored.
    ///
    /// # Errors
    /// [`Error::TooLarge`] and [`Error::InvalidRecord`] store nothing. Neither does
    /// [`Error::DiskFull`], unless a crash follows before the log has room again.
    pub fn append(&self, record: Record) -> Pending<u64> {
        self.append_batch([record])
    }

    /// Appends records like [`Log::append`], either all or none. Returns the offset of the first.
    ///
    /// # Errors
    /// As [`Log::append`]. The size limit applies to all the records together.
    pub fn append_batch(&self, records: impl IntoIterator<Item = Record>) -> Pending<u64> {
        let (reply, pending) = Pending::new();
        let append = Append::new(self.clone(), records.into_iter().collect(), reply);
        match self.0.queue.append(append) {
            Some(ticket) => pending.with_guard(ticket),
            None => pending,
        }
    }

    /// Reads `count` records from the offset `from` on. It returns fewer if it reaches the end of
    /// the log, or runs into an error after some records. The next read reports that error.
    ///
    /// # Errors
    /// [`Error::Overtaken`], [`Error::BeyondEnd`], [`Error::Damaged`].
    pub fn read(&self, from: u64, count: usize) -> Pending<Vec<StoredRecord>> {
        self.call(async move |log| {
            let chunk = read::records(log, from, count).await?;
            Ok(chunk.records)
        })
    }

    /// Streams the records from the offset `from` on, and waits at the end for more.
    pub fn follow(&self, from: u64) -> Tail {
        Tail::new(self.clone(), from)
    }

    /// Finds the first record whose time is `time` or later.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn offset_at(&self, time: SystemTime) -> Pending<Option<u64>> {
        let target = match to_timestamp(time) {
            Some(timestamp) => timestamp,
            None if time < UNIX_EPOCH => Timestamp(0),
            None => Timestamp(i64::MAX),
        };
        self.call(async move |log| {
            let result = log.partition.offset_for_timestamp(target).await;
            let record = result.map_err(Error::from_read)?;
            Ok(record.map(|(_, offset, _)| offset.0))
        })
    }

    /// Deletes the records before an offset, durably. Space is freed in whole segments.
    ///
    /// # Errors
    /// [`Error::BeyondEnd`].
    pub fn delete_before(&self, offset: u64) -> Pending<()> {
        let log = self.clone();
        self.0.control.run(move |catalog| catalog.delete_before(&log, offset))
    }

    /// Replaces all of the log's options, durably. To change one, start from [`Log::options`].
    ///
    /// # Errors
    /// [`Error::InvalidOption`].
    pub fn configure(&self, options: LogOptions) -> Pending<()> {
        let log = self.clone();
        self.0.control.run(move |catalog| catalog.configure(&log, options))
    }
}

// The methods below are for the store's own threads.
impl Log {
    pub(super) fn new(
        name: TopicName,
        id: TopicId,
        options: LogOptions,
        queue: Arc<Queue>,
        control: Control,
    ) -> Log {
        Log(Arc::new(Shared {
            name,
            id,
            queue,
            control,
            start: AtomicU64::new(0),
            end: AtomicU64::new(0),
            options: Mutex::new(options),
        }))
    }

    pub(super) fn topic(&self) -> &TopicName {
        &self.0.name
    }

    pub(super) fn id(&self) -> TopicId {
        self.0.id
    }

    pub(super) fn queue(&self) -> &Arc<Queue> {
        &self.0.queue
    }

    pub(super) fn not_found(&self) -> Error {
        Error::NotFound(self.name().to_owned())
    }

    pub(super) fn set_offsets(&self, cursors: Cursors) {
        self.0.start.store(cursors.log_start.0, Ordering::Release);
        self.0.end.store(cursors.high_watermark.0, Ordering::Release);
    }

    pub(super) fn set_options(&self, options: LogOptions) {
        *self.0.options.lock().unwrap_or_else(PoisonError::into_inner) = options;
    }

    /// Runs `work` on the log's shard.
    pub(super) fn call<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&OpenLog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let handle = self.clone();
        self.0.queue.call(move |shard| async move {
            let log = shard.find(&handle)?;
            let result = work(&log).await;
            log.publish_offsets();
            result.map_err(|error| shard.root_cause(&log, error))
        })
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Log({:?}, {}..{})", self.name(), self.start(), self.end())
    }
}
