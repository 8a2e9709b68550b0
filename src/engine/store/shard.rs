//! A thread of a store: one engine, the logs that it holds, and the loop over its queue.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use tokio::sync::Mutex;

use super::append::Batches;
use super::pending::{Reply, answer};
use super::queue::{Command, Queue};
use super::{Error, Log, LogOptions, Pending};
use crate::disk::Place;
use crate::disk::reserve::Reserve;
use crate::disk::thread_group::ThreadGroup;
use crate::format::durable_points::Frame;
use crate::log::{Logs, SyncPolicy};
use crate::shard::recovery_checkpoints::RecoveryCheckpoints;
use crate::shard::{Engine, EngineOptions, Partition, ThreadOptions, now, runtime, start_thread};
use crate::units::{Offset, TopicId};

const SYNC_CHECK_EVERY: Duration = Duration::from_millis(100);
const PUBLISH_EVERY: Duration = Duration::from_secs(1);

/// What a shard's thread starts with.
pub(super) struct ShardSetup {
    pub thread: ThreadOptions,
    pub threads: ThreadGroup,
    pub engine: EngineOptions,
    pub checkpoints: Arc<RecoveryCheckpoints>,
    pub reserve: Arc<Reserve>,
}

/// A shard as the control thread sees it. Dropping this closes the shard and waits for it.
pub(super) struct ShardThread {
    pub queue: Arc<Queue>,
    thread: Option<JoinHandle<io::Result<Result<(), Error>>>>,
}

impl ShardThread {
    /// Returns when the engine runs.
    pub fn start(setup: ShardSetup) -> Result<ShardThread, Error> {
        let queue = Arc::new(Queue::default());
        let (reply, started) = Pending::new();
        let options = setup.thread.clone();
        let receiver = Receiver(queue.clone());
        let thread = start_thread(options, move || run(setup, receiver, reply));
        let shard = ShardThread { queue, thread: Some(thread.map_err(Error::of_thread)?) };
        match started.wait() {
            Ok(()) => Ok(shard),
            // The thread has ended, and its result has the reason.
            Err(error) => shard.join().and(Err(error)),
        }
    }

    /// Waits until the shard has closed its logs.
    pub fn join(mut self) -> Result<(), Error> {
        self.finish()
    }

    fn finish(&mut self) -> Result<(), Error> {
        self.queue.close();
        let Some(thread) = self.thread.take() else { return Ok(()) };
        let ran = thread.join().map_err(|_| Error::of_thread("it has panicked"))?;
        ran.map_err(Error::of_thread)?
    }
}

impl Drop for ShardThread {
    fn drop(&mut self) {
        // The opening has failed, and reports its own error.
        let _ = self.finish();
    }
}

/// The shard's end of its queue. However the thread ends, no caller is left waiting.
struct Receiver(Arc<Queue>);

impl Drop for Receiver {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

async fn run(setup: ShardSetup, receiver: Receiver, started: Reply<()>) -> Result<(), Error> {
    setup.threads.enter();
    let engine = Engine::start(setup.engine).map_err(Error::of_engine)?;
    engine.core.background.reserve.set(setup.reserve).expect("the engine is new");
    engine.core.background.shares_heap.set(true);
    engine.core.sync_in_pool();
    let shard = Rc::new(Shard {
        engine,
        queue: receiver.0.clone(),
        checkpoints: setup.checkpoints,
        checkpoint_writes: Mutex::default(),
        logs: RefCell::default(),
    });
    runtime::spawn(shard.clone().schedule_syncs());
    runtime::spawn(shard.clone().record_checkpoints());
    runtime::spawn(shard.clone().publish_offsets());
    answer(started, Ok(()));
    shard.serve().await;
    shard.close().await
}

/// The state of a shard, which only its thread touches.
pub(super) struct Shard {
    pub engine: Engine,
    pub queue: Arc<Queue>,
    pub checkpoints: Arc<RecoveryCheckpoints>,
    /// This lock keeps a newer checkpoint from passing an older one on the way to the file.
    checkpoint_writes: Mutex<()>,
    logs: RefCell<FxHashMap<TopicId, Rc<OpenLog>>>,
}

impl Shard {
    pub fn add(
        &self,
        handle: Log,
        partition: Partition,
        was_compacted: bool,
        quarantined: Vec<Range<Offset>>,
    ) {
        let options = RefCell::new(handle.options());
        let was_compacted = Cell::new(was_compacted);
        let log = OpenLog { handle, partition, options, was_compacted, quarantined };
        log.publish_offsets();
        self.logs.borrow_mut().insert(log.handle.id(), Rc::new(log));
    }

    pub fn find(&self, handle: &Log) -> Result<Rc<OpenLog>, Error> {
        self.logs.borrow().get(&handle.id()).cloned().ok_or_else(|| handle.not_found())
    }

    /// Closes a log and renames its folder, durably.
    pub async fn retire(&self, handle: &Log, renamed: Place) -> Result<(), Error> {
        let log = self.find(handle)?;
        self.logs.borrow_mut().remove(&handle.id());
        log.partition.retire(renamed).await.map_err(Error::of_engine)
    }

    /// Names the real cause if a call has failed because its log was closed or deleted meanwhile.
    pub fn explain(&self, log: &OpenLog, error: Error) -> Error {
        if self.engine.core.is_stopped() {
            return Error::Closed;
        }
        self.find(&log.handle).err().unwrap_or(error)
    }

    /// Carries out the commands until the queue is closed and every append is answered.
    async fn serve(self: &Rc<Self>) {
        let mut commands = Vec::new();
        let mut batches = Batches::default();
        while self.queue.receive(&mut commands).await {
            let now = now();
            for command in commands.drain(..) {
                match command {
                    Command::Append(append) => batches.add(self, append, now),
                    Command::Call(start) => start(self.clone()),
                }
            }
            batches.submit(self);
            // Callers can keep the queue from ever being empty, and the engine needs its turn.
            tokio::task::yield_now().await;
        }
    }

    async fn close(&self) -> Result<(), Error> {
        // The reserve has made room, and a read-only log cannot be closed in order.
        self.engine.core.resume_now();
        let partitions = self.engine.partitions();
        let failed = self.engine.close().await;
        let closing = partitions.iter().filter_map(|it| it.cell.log_mut().closing_checkpoint());
        self.write_checkpoints(closing.collect()).await;
        match failed.first() {
            None => Ok(()),
            Some((path, reason)) => Err(Error::Io(format!(
                "{} was not closed in order, and the next opening recovers it: {reason}",
                path.display()
            ))),
        }
    }

    async fn schedule_syncs(self: Rc<Self>) {
        let core = &self.engine.core;
        let started = Instant::now();
        while !core.is_stopped() {
            let uptime_ms = u64::try_from(started.elapsed().as_millis()).expect("an uptime");
            core.schedule_syncs(SyncPolicy::DEFAULT, uptime_ms);
            core.prioritize_syncs(SyncPolicy::DEFAULT, uptime_ms);
            tokio::time::sleep(SYNC_CHECK_EVERY).await;
        }
    }

    /// This is a task of its own, because the sync of the checkpoints' file may take seconds.
    async fn record_checkpoints(self: Rc<Self>) {
        while !self.engine.core.is_stopped() {
            self.write_checkpoints(self.engine.core.in_turn(Logs::take_checkpoints)).await;
            tokio::time::sleep(SYNC_CHECK_EVERY).await;
        }
    }

    async fn write_checkpoints(&self, frames: Vec<Frame>) {
        let _alone = self.checkpoint_writes.lock().await;
        if !frames.is_empty() {
            let checkpoints = self.checkpoints.clone();
            self.engine.spawn_blocking(move || checkpoints.add(frames)).await;
        }
    }

    /// Retention moves the start of a log without a call.
    async fn publish_offsets(self: Rc<Self>) {
        while !self.engine.core.is_stopped() {
            self.logs.borrow().values().for_each(|log| log.publish_offsets());
            tokio::time::sleep(PUBLISH_EVERY).await;
        }
    }
}

/// A log as its shard sees it.
pub(super) struct OpenLog {
    handle: Log,
    pub partition: Partition,
    /// The options that the partition has now. Those of the handle change a moment earlier.
    pub options: RefCell<LogOptions>,
    was_compacted: Cell<bool>,
    /// The offsets that recoveries have found damaged, and moved out of the segments.
    quarantined: Vec<Range<Offset>>,
}

impl OpenLog {
    /// Lets the handles see where the log starts and ends.
    pub fn publish_offsets(&self) {
        self.handle.set_offsets(self.partition.cursors());
    }

    /// Checks that a read may start at an offset, and returns the end of the log.
    pub fn check_offset(&self, offset: u64) -> Result<u64, Error> {
        let cursors = self.partition.cursors();
        let start = cursors.log_start.0;
        let end = cursors.high_watermark.0;
        if offset < start {
            return Err(Error::Overtaken { offset, start });
        }
        if end < offset { Err(Error::BeyondEnd { offset, end }) } else { Ok(end) }
    }

    /// Returns the first offsets of a gap that are lost. Only compaction leaves other gaps.
    pub fn lost_in_gap(&self, gap: Range<u64>) -> Option<Range<u64>> {
        if !self.was_compacted.get() {
            return Some(gap);
        }
        let log = self.partition.cell.log();
        let known = log.corrupt_offsets().chain(self.quarantined.iter().cloned());
        let within = known.map(|it| it.start.0.max(gap.start)..it.end.0.min(gap.end));
        within.filter(|it| !it.is_empty()).min_by_key(|it| it.start)
    }

    pub fn configure(&self, options: LogOptions) {
        self.partition.reconfigure(options.to_log_config());
        self.was_compacted.set(self.was_compacted.get() || options.is_compacted);
        *self.options.borrow_mut() = options;
    }

    pub fn delete_before(&self, offset: Offset) -> Result<(), Error> {
        let advanced = self.partition.advance_log_start(offset);
        advanced.map_err(|error| Error::Io(error.to_string()))?;
        self.partition.core.retain_one(&self.partition.cell, now());
        Ok(())
    }
}
