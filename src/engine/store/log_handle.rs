//! The handle to one log of a store.

use std::fmt;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use smallvec::SmallVec;

use super::append::Append;
use super::backlog;
use super::control::Control;
use super::cut::CutHistory;
use super::ledger::{Ledger, Ticket};
use super::liveness::Liveness;
use super::open_log::OpenLog;
use super::queue::{Command, Queue};
use super::record::to_timestamp;
use super::resumption::Resumptions;
use super::sequence::Sequence;
use super::tail::Beginning;
use super::write::{Change, Write};
use super::{Error, LogOptions, Pending, Record, StoredRecord, Tail};
use crate::format::names::TopicName;
use crate::format::store_files::Cut;
use crate::units::{Offset, Timestamp, TopicId};

/// A sequence of records, numbered by their offsets.
///
/// Clones are cheap, and all refer to the same log, but each has its own [flush](Log::flush) and
/// its own order of [`Log::append_at`]. A handle does not keep its [`Store`](crate::Store) open.
pub struct Log {
    shared: Arc<Shared>,
    /// The number of the log's dropped calls that had failed when this handle was made.
    earlier_failures: u64,
    /// The number of such failures that this handle reports only if no other has, from its first
    /// flush on.
    watermark: OnceLock<Arc<AtomicU64>>,
    resumptions: OnceLock<Arc<Resumptions>>,
    sequence: OnceLock<Arc<Sequence>>,
}

struct Shared {
    name: TopicName,
    id: TopicId,
    queue: Arc<Queue>,
    control: Control,
    /// The log's first readable offset, as its shard has last published it.
    start: AtomicU64,
    /// The log's high watermark, as its shard has last published it.
    end: AtomicU64,
    size: AtomicU64,
    options: Mutex<LogOptions>,
    ledger: Ledger,
    /// The number of calls of [`Log::configure`] that the control thread has yet to finish.
    running_configures: AtomicU64,
    backlog: backlog::Part,
    cuts: CutHistory,
}

impl Log {
    /// The log's name.
    pub fn name(&self) -> &str {
        self.shared.name.as_str()
    }

    /// The first offset that can be read. It reflects retention within about a second.
    pub fn start(&self) -> u64 {
        self.shared.start.load(Ordering::Acquire)
    }

    /// The offset after the last acknowledged record.
    pub fn end(&self) -> u64 {
        self.shared.end.load(Ordering::Acquire)
    }

    /// The bytes that the batches from [`Log::start`] to [`Log::end`] take in their files. It
    /// reflects retention and compaction within about a second.
    pub fn size(&self) -> u64 {
        self.shared.size.load(Ordering::Acquire)
    }

    /// The log's options.
    pub fn options(&self) -> LogOptions {
        self.shared.options.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Appends a record, and returns its offset once the record is durable.
    ///
    /// Appends are stored in the order of the calls, and those in flight together share a sync.
    /// While 8 MiB are unacknowledged, further appends wait. Dropping the result does not withdraw
    /// an append, and only [`Log::flush`] or the store's close then tells whether it was stored.
    ///
    /// In a log that is bounded or truncatable, a failed append also fails the later ones, until
    /// the caller has taken one of these errors, or that of a flush. After [`Error::Full`] or
    /// [`Error::DiskFull`] in a log that is not truncatable, [`Log::delete_before`] also lets
    /// appends work again.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::InvalidRecord`], [`Error::Full`], [`Error::Backlog`] and
    /// [`Error::AfterFailure`] store nothing. Neither does
    /// [`Error::DiskFull`], unless a crash follows before the log has room again.
    pub fn append(&self, record: Record) -> Pending<u64> {
        self.append_batch([record])
    }

    /// Appends records like [`Log::append`], either all or none. Returns the offset of the first.
    ///
    /// # Errors
    /// As [`Log::append`]. The size limit applies to all the records together.
    pub fn append_batch(&self, records: impl IntoIterator<Item = Record>) -> Pending<u64> {
        // After a failed `append_at`, this append would leave a hole. In a forked child, a thread
        // of the parent may hold the lock of the options.
        let is_in_sequence = self.sequence.get().is_some()
            && self.liveness().check().is_ok()
            && self.options().forbids_holes();
        let sequence = if is_in_sequence { self.sequence.get() } else { None };
        self.submit(records.into_iter().collect(), None, sequence)
    }

    /// Appends records like [`Log::append_batch`], but only if the first of them gets `offset`. So
    /// of two writers that have read the log up to the same offset, only one extends it.
    ///
    /// Several calls may be in flight. One that fails also fails the later ones that are made on
    /// this handle before you have received its error, even if their offsets fit. If you drop its
    /// result, the error of a later call or of a flush on this handle takes its place. Each of
    /// those later calls in turn fails the ones with higher offsets, while you hold its result.
    ///
    /// In a log that is bounded or truncatable, the handle's other appends fail too. A conflict
    /// never fails the appends of another handle, so give each writer a clone of its own.
    ///
    /// # Errors
    /// [`Error::Conflict`] has the log's next offset, and stores nothing. The others are those of
    /// [`Log::append_batch`].
    pub fn append_at(
        &self,
        offset: u64,
        records: impl IntoIterator<Item = Record>,
    ) -> Pending<u64> {
        let sequence = self.sequence.get_or_init(Arc::default);
        self.submit(records.into_iter().collect(), Some(Offset(offset)), Some(sequence))
    }

    /// Waits until all earlier appends are durable, with [`PageCache`](crate::Durability) too.
    ///
    /// # Errors
    /// The error of an earlier append, cut, [`Log::delete_before`] or [`Log::configure`] on any
    /// handle of this log, if its result was dropped. Each handle that existed at the time of the
    /// failure returns the error once. A newer handle returns it only if no flush has done so yet.
    /// [`Error::Io`] if the log is offline.
    pub fn flush(&self) -> Pending<()> {
        self.change(Change::Flush)
    }

    /// Reads `count` records from the offset `from` on. It returns fewer if it reaches the end of
    /// the log, or runs into an error after some records. The next read reports that error.
    ///
    /// All these records are in memory at once. [`Log::range`] reads any number in bounded memory.
    ///
    /// # Errors
    /// [`Error::Overtaken`], [`Error::BeyondEnd`], [`Error::Damaged`].
    pub fn read(&self, from: u64, count: usize) -> Pending<Vec<StoredRecord>> {
        let handle = self.clone();
        let read = self.queue().call_as(Command::Read, move |shard| async move {
            let result = shard.with_log(&handle, async |log| log.read(from, count).await).await;
            shard.note_answer();
            result
        });
        read.with_queue(self.queue().clone())
    }

    /// Reads the newest record, unless the log is empty.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn last(&self) -> Pending<Option<StoredRecord>> {
        self.call(async move |log| log.last().await)
    }

    /// Streams the records with these offsets, up to the log's present end at most. `..` begins at
    /// the oldest record that is left. The errors are those of [`Log::read`].
    pub fn range(&self, offsets: impl RangeBounds<u64>) -> Tail {
        let beginning = match offsets.start_bound() {
            Bound::Included(first) => Beginning::At(*first),
            Bound::Excluded(before) => Beginning::At(before.saturating_add(1)),
            Bound::Unbounded => Beginning::Start,
        };
        let end = match offsets.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Tail::new(self, beginning, Some(end))
    }

    /// Streams the records from the offset `from` on, and waits at the end for more.
    ///
    /// In a truncatable log, a cut can happen while a follower has no stream, because its last one
    /// has failed or was dropped. Such a stream leaves a note on its handle if it has got a record,
    /// has resumed another stream, or has failed with [`Error::Truncated`]. Resume on the same
    /// handle, at the next offset or where the error says. If a cut has meanwhile removed records
    /// before that offset, the new stream begins with [`Error::Truncated`]. A [range](Log::range)
    /// leaves a note only when it fails.
    ///
    /// A handle keeps its last 16,384 notes. It tells its followers apart only by their offsets, so
    /// give each follower a clone of its own.
    pub fn follow(&self, from: u64) -> Tail {
        Tail::new(self, Beginning::At(from), None)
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
            log.between_cuts().await?;
            let result = log.partition.offset_for_timestamp(target).await;
            let record = result.map_err(Error::from_read)?;
            Ok(record.map(|(_, offset, _)| offset.0))
        })
    }

    /// Deletes the records before an offset, durably. Space is freed in whole segments. A segment
    /// takes no further records once half of it, and at least 1 MiB, is deleted.
    ///
    /// # Errors
    /// [`Error::BeyondEnd`]. [`Error::DiskFull`] only if the store's reserve is used up.
    pub fn delete_before(&self, offset: u64) -> Pending<()> {
        self.change(Change::DeleteBefore(Offset(offset)))
    }

    /// Removes the records from `offset` on, in a [truncatable](LogOptions::truncatable) log. The
    /// cut is ordered with appends, durable on return, and atomic in a crash.
    ///
    /// A cut that runs out of disk space or file descriptors midway still succeeds. Reads and
    /// writes of the log then fail with [`Error::DiskFull`] or [`Error::Io`] until the store can
    /// finish the cut.
    ///
    /// # Errors
    /// [`Error::InsideBatch`], [`Error::Overtaken`], [`Error::BeyondEnd`], [`Error::DiskFull`], and
    /// [`Error::Damaged`] for the record before the cut change nothing. Neither does an
    /// [`Error::Io`] for a lack of file descriptors. After any other, the next opening has the
    /// whole cut or none of it.
    pub fn truncate(&self, offset: u64) -> Pending<()> {
        self.change(Change::Cut(Cut::Truncate(Offset(offset))))
    }

    /// Removes all records like [`Log::truncate`]. The next one gets `offset`, which is at most
    /// 2^62.
    ///
    /// # Errors
    /// [`Error::InvalidOption`], [`Error::DiskFull`], [`Error::Io`].
    pub fn restart_at(&self, offset: u64) -> Pending<()> {
        self.change(Change::Cut(Cut::Restart(Offset(offset))))
    }

    /// Replaces all of the log's options, durably. To change one, start from [`Log::options`].
    ///
    /// # Errors
    /// [`Error::InvalidOption`].
    pub fn configure(&self, options: LogOptions) -> Pending<()> {
        if let Err(error) = self.liveness().check() {
            return Pending::failed(error);
        }
        let log = self.clone();
        let number = self.ledger().next_number();
        let failed_log = self.clone();
        let note_unseen = Arc::new(move |error| failed_log.ledger().unseen.add(number, error));

        let control = &self.shared.control;
        self.shared.running_configures.fetch_add(1, Ordering::SeqCst);
        let pending = control.change(note_unseen, move |catalog| catalog.configure(&log, options));
        let shared = self.shared.clone();
        control.post(move |_| {
            shared.running_configures.fetch_sub(1, Ordering::SeqCst);
        });
        pending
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
        Log::with(Arc::new(Shared {
            name,
            id,
            queue,
            control,
            start: AtomicU64::new(0),
            end: AtomicU64::new(0),
            size: AtomicU64::new(0),
            options: Mutex::new(options),
            ledger: Ledger::default(),
            running_configures: AtomicU64::new(0),
            backlog: backlog::Part::default(),
            cuts: CutHistory::default(),
        }))
    }

    fn with(shared: Arc<Shared>) -> Log {
        let earlier_failures = shared.ledger.unseen.count();
        Log {
            shared,
            earlier_failures,
            watermark: OnceLock::new(),
            resumptions: OnceLock::new(),
            sequence: OnceLock::new(),
        }
    }

    pub(super) fn topic(&self) -> &TopicName {
        &self.shared.name
    }

    pub(super) fn id(&self) -> TopicId {
        self.shared.id
    }

    pub(super) fn queue(&self) -> &Arc<Queue> {
        &self.shared.queue
    }

    pub(super) fn not_found(&self) -> Error {
        Error::NotFound(self.name().to_owned())
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.shared.ledger
    }

    pub(super) fn cuts(&self) -> &CutHistory {
        &self.shared.cuts
    }

    /// Whether a dropped call has failed unreported, or another handle may still make one.
    pub(super) fn may_fail_close(&self) -> bool {
        1 < Arc::strong_count(&self.shared) || self.ledger().unseen.check_reported().is_err()
    }

    pub(super) fn liveness(&self) -> &Liveness {
        &self.shared.control.liveness
    }

    pub(super) fn resumptions(&self) -> &Arc<Resumptions> {
        self.resumptions.get_or_init(Arc::default)
    }

    pub(super) fn add_to_backlog(&self, bytes: isize) {
        self.shared.control.backlog.add(&self.shared.backlog, bytes);
    }

    fn submit(
        &self,
        records: SmallVec<Record, 1>,
        offset: Option<Offset>,
        sequence: Option<&Arc<Sequence>>,
    ) -> Pending<u64> {
        if let Err(error) = self.liveness().check() {
            return Pending::failed(error);
        }
        let _in_order = sequence.map(|sequence| sequence.begin_submission());
        let (append, pending) = Append::new(self, records, offset, sequence.cloned());
        if self.shared.control.backlog.refuses(&self.shared.backlog, append.bytes_max) {
            append.ticket.refuse(Error::Backlog);
        } else {
            self.shared.queue.write(Write::Append(append));
        }
        pending
    }

    fn change(&self, change: Change) -> Pending<()> {
        if let Err(error) = self.liveness().check() {
            return Pending::failed(error);
        }
        let (ticket, pending) = match change {
            Change::Flush => {
                let watermark =
                    self.watermark.get_or_init(|| Arc::new(self.earlier_failures.into()));
                Ticket::for_flush(self, watermark.clone(), self.sequence.get().cloned())
            }
            Change::DeleteBefore(_) | Change::Cut(_) => Ticket::new(self, 0, None, None),
        };
        let write = Write::Change(change, ticket);
        let is_configuring = 0 < self.shared.running_configures.load(Ordering::SeqCst);
        if is_configuring && matches!(change, Change::Flush) {
            // The flush needs the result of the `configure`, and no shard may wait for that.
            let queue = self.shared.queue.clone();
            self.shared.control.post(move |_| queue.write(write));
        } else {
            self.shared.queue.write(write);
        }
        pending
    }

    pub(super) fn publish(&self, offsets: Range<Offset>, size: u64) {
        self.shared.size.store(size, Ordering::Release);
        // A restart moves both offsets, and the start must never be seen beyond the end.
        self.shared.end.fetch_max(offsets.end.0, Ordering::Release);
        self.shared.start.store(offsets.start.0, Ordering::Release);
        self.shared.end.store(offsets.end.0, Ordering::Release);
    }

    pub(super) fn lower_end(&self, end: u64) {
        self.shared.end.fetch_min(end.max(self.start()), Ordering::SeqCst);
    }

    pub(super) fn set_options(&self, options: LogOptions) {
        *self.shared.options.lock().unwrap_or_else(PoisonError::into_inner) = options;
    }

    /// Runs `work` on the log's shard.
    pub(super) fn call<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&OpenLog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let handle = self.clone();
        self.queue().call(move |shard| async move { shard.with_log(&handle, work).await })
    }
}

impl Clone for Log {
    fn clone(&self) -> Log {
        Log::with(self.shared.clone())
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Log({:?}, {}..{})", self.name(), self.start(), self.end())
    }
}
