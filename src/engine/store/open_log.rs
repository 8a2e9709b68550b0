//! A log as its shard sees it: its partition, and the state of its writes.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, Notify};

use super::directory::ConfigFile;
use super::shard::Shard;
use super::size::LogSize;
use super::write::Write;
use super::{Error, Log, LogOptions};
use crate::format::batch::RecordBatch;
use crate::format::store_files::StoredConfig;
use crate::log::{AppendError, Appended, LogState};
use crate::shard::runtime::on;
use crate::shard::{Partition, now};
use crate::units::Offset;

/// A segment is rolled early once half of it is deleted, and at least this much.
const ROLL_DELETED_BYTES_MIN: u64 = 1 << 20;

/// A full log that has not changed is compacted again after this time, since tombstones expire.
const RECOMPACT_AFTER: Duration = Duration::from_secs(60);

pub(super) struct OpenLog {
    pub handle: Log,
    pub partition: Partition,
    pub config: Arc<ConfigFile>,
    /// The options that the partition has now, with the derived ones.
    pub options: RefCell<LogOptions>,
    /// Whether the log may ever have been compacted, in which case gaps in its offsets are normal.
    pub was_compacted: Cell<bool>,
    /// The lost offsets that recoveries have found to be in no segment.
    holes: Vec<Range<Offset>>,
    pub size: LogSize,
    pub begun_batches: Cell<u64>,
    finished_batches: Cell<u64>,
    batch_finished: Notify,
    /// Each write other than an append holds this lock, and so does the log's deletion.
    pub changing: Mutex<()>,
    pub is_being_deleted: Cell<bool>,
    /// The writes that wait, while a cut or a compaction for room is queued or running.
    pub deferred_writes: RefCell<Option<Vec<Write>>>,
    /// The log's end at its last compaction for room, and the time of that.
    compacted_for_room: Cell<Option<(Offset, Instant)>>,
    /// Whether a cut is changing the files, and the signal that this has begun, stalled or ended.
    pub is_being_cut: Cell<bool>,
    pub cut_changed: Notify,
    pub is_cut_stalled: Cell<bool>,
    /// The error of all calls while a cut is stalled, or only the next opening can complete it.
    pub failure: RefCell<Option<Error>>,
}

impl OpenLog {
    pub fn new(
        handle: Log,
        partition: Partition,
        config: Arc<ConfigFile>,
        holes: Vec<Range<Offset>>,
    ) -> OpenLog {
        let stored = config.get();
        let cursors = partition.cursors();
        if let Some(first_dirty) = stored.extras.first_dirty
            && first_dirty <= cursors.log_end
        {
            partition.set_first_dirty(Some(first_dirty.max(cursors.log_start)));
        }
        partition.follow_size_when_short();
        OpenLog {
            handle,
            size: LogSize::new(partition.clone()),
            partition,
            options: RefCell::new(config.options()),
            config,
            was_compacted: Cell::new(stored.was_compacted),
            holes,
            begun_batches: Cell::new(0),
            finished_batches: Cell::new(0),
            batch_finished: Notify::new(),
            changing: Mutex::default(),
            is_being_deleted: Cell::new(false),
            deferred_writes: RefCell::default(),
            compacted_for_room: Cell::new(None),
            is_being_cut: Cell::new(false),
            cut_changed: Notify::new(),
            is_cut_stalled: Cell::new(false),
            failure: RefCell::default(),
        }
    }

    pub fn if_usable(self: Rc<Self>) -> Result<Rc<OpenLog>, Error> {
        let failure = self.failure.borrow().clone();
        failure.map_or(Ok(self), Err)
    }

    /// Lets the handles see where the log starts and ends, and its size.
    pub fn publish_offsets(&self) {
        if !self.is_being_cut.get() {
            let cursors = self.partition.cursors();
            self.handle.publish(cursors.log_start..cursors.high_watermark, self.size.bytes());
        }
    }

    /// Like [`OpenLog::publish_offsets`], after the start has moved or compaction has run.
    pub async fn refresh(&self) {
        self.size.refresh().await;
        self.publish_offsets();
    }

    /// Checks that a read may start at an offset, and returns the end of the log.
    pub fn check_offset(&self, offset: u64) -> Result<u64, Error> {
        let cursors = self.partition.cursors();
        let start = cursors.log_start.0;
        let end = cursors.high_watermark.0;
        if offset < start {
            return Err(Error::Overtaken { offset, start });
        }
        if offset > end {
            return Err(Error::BeyondEnd { offset, end });
        }
        Ok(end)
    }

    /// Returns the first range of offsets in a gap whose records were lost to damage. Only
    /// compaction leaves harmless gaps, so in a log that was never compacted the whole gap is lost.
    pub fn lost_in_gap(&self, gap: Range<u64>) -> Option<Range<u64>> {
        if !self.was_compacted.get() {
            return Some(gap);
        }
        let log = self.partition.cell.log();
        let damaged_ranges = log.corrupt_offsets().chain(self.holes.iter().cloned());
        damaged_ranges
            .map(|damaged| {
                let start = damaged.start.0.max(gap.start);
                let end = damaged.end.0.min(gap.end);
                start..end
            })
            .filter(|overlap| !overlap.is_empty())
            .min_by_key(|overlap| overlap.start)
    }

    pub fn configure(&self, options: LogOptions) {
        self.partition.reconfigure(options.to_log_config());
        self.compacted_for_room.set(None);
        if options.is_compacted {
            self.was_compacted.set(true);
        }
        *self.options.borrow_mut() = options;
    }

    /// Appends a batch. [`OpenLog::note_finished`] must follow when its callers have their results.
    pub fn append(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        self.partition.core.upkeep.check_reserve(&self.partition.cell)?;
        let appended = self.partition.append(batch)?;
        self.note_begun();
        Ok(appended)
    }

    pub fn note_begun(&self) {
        self.begun_batches.update(|count| count + 1);
    }

    pub fn note_finished(&self) {
        self.finished_batches.update(|count| count + 1);
        self.batch_finished.notify_waiters();
    }

    pub async fn until_finished(&self, batches: u64) {
        while self.finished_batches.get() < batches {
            self.batch_finished.notified().await;
        }
    }

    /// Makes the acknowledged records durable. Fails if the log is offline.
    pub async fn sync(&self) -> Result<(), Error> {
        let is_synced = self.partition.sync_stored().await;
        if is_synced && !matches!(self.partition.state(), LogState::Offline(_)) {
            return Ok(());
        }
        Err(self.refusal())
    }

    /// The reason why the log takes no appends.
    pub fn refusal(&self) -> Error {
        self.partition.cell.log().append_refusal().map_or(Error::Closed, Error::from_append)
    }

    /// Whether a compaction may bring the log below its bound.
    pub fn may_compact_for_room(&self) -> bool {
        let is_unchanged = self.compacted_for_room.get().is_some_and(|(end, time)| {
            end == self.partition.cursors().next && time.elapsed() < RECOMPACT_AFTER
        });
        self.options.borrow().is_compacted && !is_unchanged
    }

    /// Compacts all records, with the newest. No append is in flight.
    pub async fn compact_for_room(&self) -> Result<(), Error> {
        let has_room = self.partition.compact_all().await;
        self.size.forget_start();
        self.refresh().await;
        if self.partition.state() != LogState::Serving {
            return Err(self.refusal());
        }
        if !has_room {
            return Err(Error::DiskFull("the log is at its bound, and cannot be compacted".into()));
        }
        self.compacted_for_room.set(Some((self.partition.cursors().next, Instant::now())));
        Ok(())
    }

    /// Changes the config file on another thread.
    pub async fn store(
        &self,
        shard: &Shard,
        change: impl FnOnce(&mut StoredConfig) + Send + 'static,
    ) -> Result<(), Error> {
        let config = self.config.clone();
        on(&shard.openers, move || config.update(change)).await
    }

    pub async fn delete_before(&self, shard: &Shard, offset: Offset) -> Result<(), Error> {
        let end = self.partition.cursors().high_watermark;
        if offset > end {
            return Err(Error::BeyondEnd { offset: offset.0, end: end.0 });
        }
        self.store(shard, move |config| config.log_start = config.log_start.max(offset)).await?;
        self.partition.advance_log_start(offset).map_err(|error| Error::Io(error.to_string()))?;
        self.refresh().await;
        self.free_deleted();
        // The offsets of a truncatable log have a meaning, which a hole would shift.
        if !self.options.borrow().is_truncatable {
            self.handle.ledger().note_room();
        }
        Ok(())
    }

    /// Deletes the segments before the log's start, and rolls one that is mostly before it.
    fn free_deleted(&self) {
        let Partition { core, cell, .. } = &self.partition;
        let active_bytes = cell.log().segments().last().map_or(0, |active| active.size.0);
        let deleted_bytes = active_bytes.saturating_sub(self.size.with_unfinished());
        if ROLL_DELETED_BYTES_MIN.max(active_bytes / 2) <= deleted_bytes {
            core.runner.change(cell, |log| log.roll_for_deletion(now()));
        }
        core.upkeep.retain_one(cell, now());
    }
}
