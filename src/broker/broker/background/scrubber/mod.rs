//! The scrubber: a thread that slowly reads all segments from the device, pass after pass, to find
//! damage. Of an active segment it reads only the synced part.
//!
//! The thread opens the files by itself, for reading only. It asks a partition's shard for each
//! segment, and reports its findings to that shard.

mod bookmark;
mod indexes;
mod segment;
mod transactions;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::metadata::placement::shard_of;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::{BrokerShard, Shared};
use crate::disk::{DiskError, FileId};
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::damage::Finding;
use crate::internals::scheduler::Scheduler;
use crate::log::recovery::Observer;
use crate::log::{PartitionLog, SegmentInfo};
use crate::shard::Mailbox;
use crate::units::{ByteCount, Offset, PartitionId, TopicId};
use bookmark::{Bookmark, Place};

/// A read counts as at least this many bytes, so that the rate limits seeks as well.
const READ_BYTES_MIN: u64 = 64 << 10;

/// The interval at which the scrubber asks for a partition that is not open yet.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A partition, by its topic's id.
#[derive(Clone, Copy)]
struct PartitionRef {
    topic: TopicId,
    partition: PartitionId,
}

/// A segment to check.
struct Target {
    directory: Arc<Path>,
    segment: SegmentInfo,
    is_compacted: bool,
    /// The `.log` of an active segment, of which `segment` describes the synced part.
    active: Option<FileId>,
}

/// The thread's state. Unless a method says otherwise, it returns `None` when the broker stops.
struct Scrubber {
    shared: Arc<Shared>,
    shards: Vec<Mailbox<ShardCommand>>,
    stopped: Receiver<()>,
    /// The bytes that were read, and that the metrics have yet to count.
    uncounted_bytes: Cell<u64>,
}

/// Runs the thread until the sender of `stopped` is dropped.
pub fn run(shared: Arc<Shared>, shards: Vec<Mailbox<ShardCommand>>, stopped: Receiver<()>) {
    let scrubber = Scrubber { shared, shards, stopped, uncounted_bytes: Cell::new(0) };
    let first_delay = Duration::from_millis(scrubber.shared.config.first_task_delay_ms);
    if scrubber.pause(first_delay).is_none() {
        return;
    }
    let mut bookmark = Bookmark::load(scrubber.shared.log_dir().path());
    while scrubber.pass(&mut bookmark).is_some() {}
    bookmark.save();
}

/// Returns blocking work that finds the damage in a sealed segment, without a rate limit.
pub fn damage_finder(
    log: &PartitionLog,
    segment: SegmentInfo,
    scheduler: Arc<Scheduler>,
) -> impl FnOnce() -> Vec<Finding> + Send + use<> {
    let directory = log.directory().clone();
    let is_compacted = log.is_or_was_compacted();
    move || {
        let target = Target { directory, segment, is_compacted, active: None };
        let admit_all = |_| true;
        let ignore_batches: Observer<'_> = &mut |_, _, _| {};
        let mut findings = Vec::new();
        segment::check(&target, &scheduler, &admit_all, ignore_batches, &mut |finding| {
            findings.push(finding)
        });
        findings
    }
}

/// Whether the log still has this sealed segment, which retention or the cleaner may have changed.
fn is_unchanged(log: &PartitionLog, segment: SegmentInfo) -> bool {
    log.resting_segment(segment.base).is_some_and(|current| current.is_still(segment))
}

/// Whether an error says nothing about the file, so that a later read may succeed.
fn is_transient(error: DiskError) -> bool {
    matches!(error, DiskError::Transient(_) | DiskError::TooManyFiles(_))
}

impl Scrubber {
    /// Checks all partitions from the bookmark on, and then waits until the next pass is due.
    fn pass(&self, bookmark: &mut Bookmark) -> Option<()> {
        let started = Instant::now();
        let resume_at = bookmark.place().cloned();
        let image = self.on_shard(0, |broker| broker.image())?;
        for topic in image.topics() {
            for partition in topic.partitions() {
                let key = (topic.name.clone(), partition);
                let from = match &resume_at {
                    Some(place) if key < place.partition => continue,
                    Some(place) if key == place.partition => place.offset,
                    _ => Offset(0),
                };
                let id = PartitionRef { topic: topic.id, partition };
                self.check_partition(id, &key, from, bookmark)?;
            }
        }
        bookmark.set(None);
        bookmark.save();
        self.on_shard(0, |broker| broker.engine.core().stats.scrub_passes.add(1))?;

        // After a resumed pass the next one begins at once, because nothing says how long ago the
        // partitions before the bookmark were read.
        let interval_ms =
            if resume_at.is_some() { 0 } else { self.shared.config.scrub_interval_ms };
        self.pause(Duration::from_millis(interval_ms).saturating_sub(started.elapsed()))
    }

    /// Checks a partition's segments from the offset `from` on, and moves the bookmark along.
    fn check_partition(
        &self,
        id: PartitionRef,
        key: &PartitionKey,
        mut from: Offset,
        bookmark: &mut Bookmark,
    ) -> Option<()> {
        // The end is fixed beforehand, because a partition may grow faster than it is read.
        let end = self.log_end_of(id)?;
        while let Some(target) = self.next_target(id, from)?
            && target.segment.base < end
        {
            bookmark.set(Some(Place { partition: key.clone(), offset: from }));
            self.check_segment(id, &target);
            if self.is_stopping() {
                return None;
            }
            from = target.segment.next_base;
        }
        self.check_active_indexes(id);
        Some(())
    }

    /// Checks a segment's batches, and compares its indexes with them.
    fn check_segment(&self, id: PartitionRef, target: &Target) {
        let mut indexes = self.read_indexes(id, target);
        let mut tracker = transactions::tracker(target);
        let observer: Observer<'_> = &mut |at, header, kind| {
            if let Some(indexes) = &mut indexes {
                indexes.take(at, header);
            }
            if let Some(tracker) = &mut tracker {
                tracker.take(header, kind);
            }
        };
        let admit = |bytes| self.admit(bytes);
        let scheduler = &self.shared.log_dir().storage.scheduler;
        segment::check(target, scheduler, &admit, observer, &mut |finding| {
            self.report(id, target, finding)
        });

        if let Some(indexes) = indexes {
            self.judge_indexes(id, target, &indexes);
        }
        if let Some(tracker) = tracker {
            self.judge_txn_index(id, target, tracker);
        }
    }

    /// Waits until a partition's opening is over, and returns its log end. The scrubber opens no
    /// partition by itself, and the end of one that is not open counts as 0.
    fn log_end_of(&self, id: PartitionRef) -> Option<Offset> {
        loop {
            let log_end = self.on_shard_of(id, move |broker| {
                let partition = broker.open_partition(id.topic, id.partition);
                let log_end = partition.map_or(Offset(0), |partition| partition.cursors().log_end);
                if broker.is_pending(id.topic, id.partition) { None } else { Some(log_end) }
            })?;
            match log_end {
                Some(log_end) => return Some(log_end),
                None => self.pause(POLL_INTERVAL)?,
            }
        }
    }

    /// Asks for the first segment that begins at or after `from`. The inner `None` says that there
    /// is no such segment. The request also adds the bytes read so far to the shard's metrics.
    fn next_target(&self, id: PartitionRef, from: Offset) -> Option<Option<Target>> {
        let read_bytes = self.uncounted_bytes.take();
        self.on_shard_of(id, move |broker| {
            broker.engine.core().stats.scrub_bytes.add(read_bytes);
            let partition = broker.open_partition(id.topic, id.partition)?;
            let log = partition.cell().log();
            let (segment, active) = match log.resting_segment(from) {
                Some(sealed) => (sealed, None),
                None => {
                    let (synced_part, file) = log.synced_part()?;
                    (synced_part, Some(file))
                }
            };
            if segment.base < from {
                return None;
            }
            let directory = log.directory().clone();
            Some(Target { directory, segment, is_compacted: log.is_or_was_compacted(), active })
        })
    }

    /// Has the shard hide and report a damaged range, and waits for that. Nothing happens if
    /// retention or the cleaner has changed the segment.
    fn report(&self, id: PartitionRef, target: &Target, finding: Finding) {
        // A stop cancels reads, and a cancelled read is no evidence of damage.
        if self.is_stopping() {
            return;
        }
        let segment = target.segment;
        let active = target.active;
        let completion = self.on_shard_of(id, move |broker| {
            let partition = broker.open_partition(id.topic, id.partition)?;
            let is_same_segment = match active {
                Some(file) => partition.cell().log().is_named(segment.base, file),
                None => is_unchanged(&partition.cell().log(), segment),
            };
            if !is_same_segment {
                return None;
            }
            Some(partition.report(finding))
        });
        if let Some(completion) = completion.flatten() {
            let _ = completion.blocking_recv();
        }
    }

    /// Waits for the time that a read of `bytes` takes at the configured rate. Returns whether the
    /// read may go ahead, which it may unless the broker stops.
    fn admit(&self, bytes: ByteCount) -> bool {
        self.uncounted_bytes.set(self.uncounted_bytes.get() + bytes.0);
        let charged_bytes = bytes.0.max(READ_BYTES_MIN);
        let micros = charged_bytes * 1_000_000 / self.shared.config.scrub_bytes_per_second;
        self.pause(Duration::from_micros(micros)).is_some()
    }

    fn is_stopping(&self) -> bool {
        self.pause(Duration::ZERO).is_none()
    }

    fn pause(&self, time: Duration) -> Option<()> {
        let has_elapsed = self.stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        if !has_elapsed || self.shared.is_stopping.load(Ordering::Relaxed) {
            return None;
        }
        Some(())
    }

    /// Runs `work` on the shard that owns a partition, and waits for the result.
    fn on_shard_of<T: Send + 'static>(
        &self,
        id: PartitionRef,
        work: impl FnOnce(&Rc<BrokerShard>) -> T + Send + 'static,
    ) -> Option<T> {
        self.on_shard(shard_of(id.topic, id.partition, self.shards.len()), work)
    }

    /// Runs `work` on a shard, and waits for the result.
    fn on_shard<T: Send + 'static>(
        &self,
        shard: usize,
        work: impl FnOnce(&Rc<BrokerShard>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let command = ShardCommand::Look(Box::new(move |broker| {
            let result = work(broker);
            let _ = sender.send(result);
        }));
        self.shards[shard].send_blocking(command).ok()?;
        receiver.blocking_recv().ok()
    }
}
