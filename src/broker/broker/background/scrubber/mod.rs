//! The scrubber: a thread that slowly reads all segments from the device, pass after pass. Of an
//! active one it reads what is synced.
//!
//! It opens their files by itself, for reading only. A shard is asked once for each segment, and
//! hears of what is found.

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

use crate::broker::metadata::placement::shard_of;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::{BrokerShard, Shared};
use crate::disk::FileId;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::damage::Finding;
use crate::log::{PartitionLog, SegmentInfo};
use crate::shard::Mailbox;
use crate::units::{ByteCount, Offset, PartitionId, TopicId};
use bookmark::Bookmark;

/// A read counts as at least this much, so that the rate bounds seeks as well.
const READ_BYTES_MIN: u64 = 64 << 10;

/// How often it asks for a partition that is not open yet.
const ASK_EVERY: Duration = Duration::from_millis(100);

type Id = (TopicId, PartitionId);

/// A segment to check.
struct Target {
    directory: Arc<Path>,
    segment: SegmentInfo,
    is_compacted: bool,
    /// The `.log` of an active segment, of which `segment` describes the synced part.
    active: Option<FileId>,
}

/// Its methods return `None` when the broker stops.
struct Scrubber {
    shared: Arc<Shared>,
    shards: Vec<Mailbox<ShardCommand>>,
    stopped: Receiver<()>,
    /// Bytes that the metrics have yet to count.
    read: Cell<u64>,
}

/// The thread; ends when the sender of `stopped` goes.
pub fn run(shared: Arc<Shared>, shards: Vec<Mailbox<ShardCommand>>, stopped: Receiver<()>) {
    let scrubber = Scrubber { shared, shards, stopped, read: Cell::new(0) };
    let config = &scrubber.shared.config;
    if scrubber.pause(Duration::from_millis(config.first_task_delay_ms)).is_some() {
        let mut bookmark = Bookmark::load(scrubber.shared.log_dir().path());
        while scrubber.pass(&mut bookmark).is_some() {}
        bookmark.save();
    }
}

/// Returns blocking work that finds the damage in a sealed segment, without a rate limit.
pub fn damage_finder(
    log: &PartitionLog,
    segment: SegmentInfo,
) -> impl FnOnce() -> Vec<Finding> + Send + use<> {
    let directory = log.directory().clone();
    let is_compacted = log.is_or_was_compacted();
    move || {
        let target = Target { directory, segment, is_compacted, active: None };
        let mut findings = Vec::new();
        segment::check(&target, &|_| true, &mut |_, _, _| {}, &mut |it| findings.push(it));
        findings
    }
}

impl Scrubber {
    /// From the bookmark to the last partition, and the pause behind that.
    fn pass(&self, bookmark: &mut Bookmark) -> Option<()> {
        let began = Instant::now();
        let first = bookmark.place().cloned();
        for topic in self.ask(0, |broker| broker.image())?.topics() {
            for partition in topic.partitions() {
                let key = (topic.name.clone(), partition);
                let id = (topic.id, partition);
                let mut from = match &first {
                    Some((marked, _)) if key < *marked => continue,
                    Some((marked, offset)) if key == *marked => *offset,
                    _ => Offset(0),
                };
                // A partition may grow faster than it is read.
                let end = self.end_of(id)?;
                while let Some(target) = self.next(id, from)?.filter(|it| it.segment.base < end) {
                    bookmark.set(Some((key.clone(), from)));
                    self.check(id, &target);
                    self.pause(Duration::ZERO)?;
                    from = target.segment.next_base;
                }
                self.check_active_indexes(id);
            }
        }
        bookmark.set(None);
        bookmark.save();
        self.ask(0, |broker| broker.engine.core().stats.scrub_passes.add(1))?;
        // Nothing says how long ago the part before a bookmark was read.
        let interval_ms = if first.is_some() { 0 } else { self.shared.config.scrub_interval_ms };
        self.pause(Duration::from_millis(interval_ms).saturating_sub(began.elapsed()))
    }

    /// A segment's batches, and its indexes against them.
    fn check(&self, id: Id, target: &Target) {
        let admit = |bytes| self.admit(bytes);
        let mut indexes = self.read_indexes(id, target);
        let mut tracker = transactions::tracker(target);
        segment::check(
            target,
            &admit,
            &mut |at, header, kind| {
                indexes.iter_mut().for_each(|it| it.take(at, header));
                tracker.iter_mut().for_each(|it| it.take(header, kind));
            },
            &mut |it| _ = self.tell(id, target, it),
        );
        if let Some(indexes) = indexes {
            self.judge_indexes(id, target, &indexes);
        }
        if let Some(tracker) = tracker {
            self.judge_txn_index(id, target, tracker);
        }
    }

    /// Where a partition ends, once somebody else has opened it.
    fn end_of(&self, id @ (topic, number): Id) -> Option<Offset> {
        loop {
            let end = self.ask(self.shard_of(id), move |broker| {
                let end = broker.open_partition(topic, number).map(|it| it.cursors().log_end);
                (!broker.is_pending(topic, number)).then(|| end.unwrap_or_default())
            })?;
            match end {
                Some(end) => return Some(end),
                None => self.pause(ASK_EVERY)?,
            }
        }
    }

    fn next(&self, id: Id, from: Offset) -> Option<Option<Target>> {
        let read = self.read.take();
        self.ask(self.shard_of(id), move |broker| {
            broker.engine.core().stats.scrub_bytes.add(read);
            let partition = broker.open_partition(id.0, id.1)?;
            let log = partition.cell().log();
            let (segment, active) = match log.resting_segment(from) {
                Some(sealed) => (sealed, None),
                None => log.synced_part().map(|(part, file)| (part, Some(file)))?,
            };
            (from <= segment.base).then(|| Target {
                directory: log.directory().clone(),
                segment,
                active,
                is_compacted: log.is_or_was_compacted(),
            })
        })
    }

    /// Hides and reports a finding, unless retention or the cleaner has been at the segment.
    fn tell(&self, id: Id, target: &Target, finding: Finding) -> Option<()> {
        // A read that the stop has cancelled shows nothing.
        self.pause(Duration::ZERO)?;
        let Target { segment, active, .. } = *target;
        let reported = self.ask(self.shard_of(id), move |broker| {
            let partition = broker.open_partition(id.0, id.1)?;
            let is_same = match active {
                Some(file) => partition.cell().log().is_named(segment.base, file),
                None => partition.cell().log().resting_segment(segment.base)?.is_still(segment),
            };
            is_same.then(|| partition.report(finding))
        })??;
        reported.blocking_recv().ok()
    }

    /// Waits as long as a read may take of the rate.
    fn admit(&self, bytes: ByteCount) -> bool {
        self.read.set(self.read.get() + bytes.0);
        let rate = self.shared.config.scrub_bytes_per_second;
        self.pause(Duration::from_micros(bytes.0.max(READ_BYTES_MIN) * 1_000_000 / rate)).is_some()
    }

    fn pause(&self, time: Duration) -> Option<()> {
        let is_over = self.stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        (is_over && !self.shared.is_stopping.load(Ordering::Relaxed)).then_some(())
    }

    fn shard_of(&self, (topic, partition): Id) -> usize {
        shard_of(topic, partition, self.shards.len())
    }

    fn ask<T: Send + 'static>(
        &self,
        shard: usize,
        look: impl FnOnce(&Rc<BrokerShard>) -> T + Send + 'static,
    ) -> Option<T> {
        let (response, answered) = oneshot::channel();
        let order = ShardCommand::Look(Box::new(move |broker| drop(response.send(look(broker)))));
        self.shards[shard].send_blocking(order).ok()?;
        answered.blocking_recv().ok()
    }
}
