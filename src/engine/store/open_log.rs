//! A log as its shard sees it: its partition, its size, and the state of its writes.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{Mutex, Notify};

use super::directory::ConfigFile;
use super::shard::Shard;
use super::write::Write;
use super::{Error, Log, LogOptions};
use crate::format::batch::RecordBatch;
use crate::format::store::StoredConfig;
use crate::log::{AppendError, Appended};
use crate::shard::engine::on;
use crate::shard::{Partition, now};
use crate::units::{ByteCount, Offset, Position};

/// A segment is rolled early once half of it is deleted, and at least this much.
const ROLL_DELETED_BYTES_MIN: u64 = 1 << 20;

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
    /// The bytes of the batches from the log's start on, including those in flight.
    pub size: Cell<u64>,
    pub start: Cell<Option<Start>>,
    pub begun_batches: Cell<u64>,
    finished_batches: Cell<u64>,
    batch_finished: Notify,
    /// Each write other than an append holds this lock, and so does the log's deletion.
    pub changing: Mutex<()>,
    /// The writes that wait, while a cut is queued or running.
    pub behind_cut: RefCell<Option<Vec<Write>>>,
    /// Whether a cut is changing the files, and the signal that this has begun or ended.
    pub is_being_cut: Cell<bool>,
    pub cut_changed: Notify,
    /// The error of a cut that only the next opening can complete.
    pub failure: RefCell<Option<Error>>,
}

/// The place of the batch that has the log's first offset.
#[derive(Clone, Copy)]
pub(super) struct Start {
    /// The log's start and its first dirty offset. A change of either moves the place.
    found_for: (Offset, Option<Offset>),
    segment: Offset,
    at: Position,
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
        OpenLog {
            handle,
            partition,
            options: RefCell::new(config.options()),
            config,
            was_compacted: Cell::new(stored.was_compacted),
            holes,
            size: Cell::new(0),
            start: Cell::new(None),
            begun_batches: Cell::new(0),
            finished_batches: Cell::new(0),
            batch_finished: Notify::new(),
            changing: Mutex::default(),
            behind_cut: RefCell::default(),
            is_being_cut: Cell::new(false),
            cut_changed: Notify::new(),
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
            self.handle.publish(self.partition.cursors(), self.size.get());
        }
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
        if options.is_compacted {
            self.was_compacted.set(true);
        }
        *self.options.borrow_mut() = options;
    }

    /// Appends a batch. [`OpenLog::note_finished`] must follow when its callers have their results.
    pub fn append(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        // The log may compress the batch, so only the shard knows its stored size.
        let inflow = || self.partition.core.logs.borrow().appended().bytes;
        let bytes_before = inflow();
        let appended = self.partition.append(batch)?;
        self.size.update(|size| size + inflow() - bytes_before);
        if self.partition.cell.log().active_base() == appended.base_offset {
            self.measure();
        }
        self.begun_batches.update(|count| count + 1);
        Ok(appended)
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

    /// Makes the acknowledged records durable.
    pub async fn sync(&self) -> Result<(), Error> {
        if self.partition.sync_stored().await {
            return Ok(());
        }
        Err(self.partition.cell.log().append_refusal().map_or(Error::Closed, Error::from_append))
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
        let deleted_bytes = active_bytes.saturating_sub(self.size.get());
        if ROLL_DELETED_BYTES_MIN.max(active_bytes / 2) <= deleted_bytes {
            core.change(cell, |log| log.roll_for_deletion(now()));
        }
        core.retain_one(cell, now());
    }

    /// Brings the size up to date, after the start has moved or compaction has run.
    pub async fn refresh(&self) {
        let state = || (self.partition.cursors().log_start, self.partition.first_dirty());
        let found_for = state();
        if self.start.get().is_none_or(|start| start.found_for != found_for) {
            let cuts = self.partition.cell.cuts_begun();
            if let Some((segment, at)) = self.place_of(found_for.0).await
                && state() == found_for
                && self.partition.cell.cuts_begun() == cuts
            {
                self.start.set(Some(Start { found_for, segment, at }));
            }
        }
        self.measure();
        self.publish_offsets();
    }

    async fn place_of(&self, offset: Offset) -> Option<(Offset, Position)> {
        if let Some(place) = self.partition.cell.log().known_place_of(offset) {
            return Some(place);
        }
        let slice = self.partition.locate(offset, ByteCount(1), true).await.ok()??;
        Some((slice.segment()?, slice.at))
    }

    /// Computes the size from the segments.
    pub fn measure(&self) {
        let log = self.partition.cell.log();
        let cursors = log.cursors();
        let mut size = 0;
        for segment in log.segments() {
            let end =
                if segment.base == log.active_base() { cursors.next } else { segment.next_base };
            if end <= cursors.log_start {
                continue;
            }
            let start = self.start.get().filter(|start| start.segment == segment.base);
            size += segment.size.0.saturating_sub(start.map_or(0, |start| start.at.0));
        }
        self.size.set(size);
    }
}
