//! A thread of a store: one engine, the logs that it holds, and the loop over its queue.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::append::Batches;
use super::control::Control;
use super::open_log::OpenLog;
use super::pending::Reply;
use super::polling::Polling;
use super::queue::{Command, Queue};
use super::{Error, Log, Pending};
use crate::disk::Place;
use crate::disk::reserve::Reserve;
use crate::disk::thread_group;
use crate::disk::workers::Workers;
use crate::shard::directory::{DataDirectory, OPENINGS_MAX};
use crate::shard::handles::ShardSetup;
use crate::shard::runtime::thread::start_shard_thread;
use crate::shard::{Engine, EngineError, EngineOptions, ThreadOptions, now, runtime};
use crate::sys::cores::Cores;
use crate::units::TopicId;

const PUBLISH_EVERY: Duration = Duration::from_secs(1);
/// A store that was open for longer has had the time to compact, so its close does not wait.
const SHORT_RUN: Duration = Duration::from_secs(60);
/// A shard recovers one log at a time for this many files that its engine may have open.
const FILES_PER_OPENER: usize = 16;

/// The arguments of a shard's thread.
pub(super) struct ThreadSetup {
    pub thread: ThreadOptions,
    pub control: Control,
    pub engine: EngineOptions,
    pub may_fall_back: bool,
    /// The cores of the store, unless its options forbid polling.
    pub polling_cores: Option<Cores>,
    pub directory: Arc<DataDirectory>,
}

/// A shard as the control thread sees it. Dropping this closes the shard and waits for it.
pub(super) struct ShardThread {
    pub queue: Arc<Queue>,
    /// The thread's outer result says whether its runtime started. The inner one is from [`run`].
    thread: Option<JoinHandle<io::Result<Result<(), Error>>>>,
}

impl ShardThread {
    /// Starts the thread, and blocks until its engine runs.
    pub fn start(setup: ThreadSetup) -> Result<ShardThread, Error> {
        let queue = Arc::new(Queue::new(setup.control.liveness.clone()));
        let (reply, started) = Pending::new(&setup.control.liveness);
        let options = setup.thread.clone();
        let receiver = Receiver { queue: queue.clone() };
        let group = setup.control.liveness.threads.clone();
        let thread = start_shard_thread(options, group, move || run(setup, receiver, reply))
            .map_err(Error::from_thread)?;
        let shard = ShardThread { queue, thread: Some(thread) };

        if let Err(error) = started.wait_for_shard() {
            // The thread has ended. Its own error is more specific than that of the dropped reply.
            shard.join()?;
            return Err(error);
        }
        Ok(shard)
    }

    /// Runs `work` on the shard's engine, and waits for its result.
    pub fn with_engine(
        &self,
        work: impl FnOnce(&Engine) -> Result<(), EngineError> + Send + 'static,
    ) -> Result<(), Error> {
        self.queue
            .call(|shard| async move { work(&shard.engine).map_err(Error::from_engine) })
            .wait_for_shard()
    }

    /// Waits until the shard has closed its logs.
    pub fn join(mut self) -> Result<(), Error> {
        self.finish()
    }

    fn finish(&mut self) -> Result<(), Error> {
        self.queue.close();
        let Some(thread) = self.thread.take() else { return Ok(()) };
        match thread.join().expect("the thread contains its panics") {
            Ok(shard_result) => shard_result,
            Err(_) if thread_group::is_poisoned() => Err(Error::Poisoned),
            Err(runtime_error) => Err(Error::from_thread(runtime_error)),
        }
    }
}

impl Drop for ShardThread {
    fn drop(&mut self) {
        // A running shard is dropped only if the store fails to open, which has its own error.
        let _ = self.finish();
    }
}

/// The shard's end of its queue. Dropping it fails all queued commands, so that no caller is left
/// waiting, even after a panic of the thread.
struct Receiver {
    queue: Arc<Queue>,
}

impl Drop for Receiver {
    fn drop(&mut self) {
        if std::thread::panicking() {
            thread_group::poison();
        }
        self.queue.abandon();
    }
}

/// The main function of a shard's thread.
async fn run(setup: ThreadSetup, receiver: Receiver, started: Reply<()>) -> Result<(), Error> {
    let openings_max = (setup.engine.files_max / FILES_PER_OPENER).clamp(1, OPENINGS_MAX);
    let openers = Workers::new("opening", openings_max);
    let reserve = setup.directory.reserve.clone();
    let shard_setup = ShardSetup {
        directory: setup.directory,
        may_fall_back: setup.may_fall_back,
        has_sync_pool: true,
        shares_heap: true,
    };
    let engine = shard_setup.start(setup.engine).map_err(Error::from_engine)?;
    // Retention runs every second here, and a program cannot mend the times of outside events.
    engine.core.upkeep.retention().warn_of_future_once();

    let queue = receiver.queue.clone();
    let shard = Rc::new(Shard {
        engine,
        queue,
        openers,
        reserve,
        logs: RefCell::default(),
        polling: RefCell::default(),
        polling_cores: setup.polling_cores,
    });
    runtime::spawn(shard.clone().look_after(setup.control));
    started.send(Ok(()));

    let opened_at = Instant::now();
    shard.serve().await;
    shard.engine.core.upkeep.note_call();
    for log in shard.open_logs() {
        // A cut that has stalled gives up now, unless the close has made room for it.
        drop(log.changing.lock().await);
    }
    shard.tidy(opened_at.elapsed() < SHORT_RUN).await;
    shard.close().await
}

/// The state of a shard, which only its thread touches.
pub(super) struct Shard {
    pub engine: Engine,
    pub queue: Arc<Queue>,
    /// The threads that recover logs and write configs. Each has files open beside the engine's.
    pub openers: Workers,
    pub reserve: Arc<Reserve>,
    logs: RefCell<FxHashMap<TopicId, Rc<OpenLog>>>,
    polling: RefCell<Polling>,
    polling_cores: Option<Cores>,
}

impl Shard {
    /// Registers a log whose partition was just opened or created.
    pub async fn add(&self, log: OpenLog) {
        log.refresh().await;
        self.logs.borrow_mut().insert(log.handle.id(), Rc::new(log));
        self.engine.core.upkeep.cleaner().look_soon();
    }

    fn open_logs(&self) -> Vec<Rc<OpenLog>> {
        self.logs.borrow().values().cloned().collect()
    }

    pub fn find(&self, handle: &Log) -> Result<Rc<OpenLog>, Error> {
        self.logs.borrow().get(&handle.id()).cloned().ok_or_else(|| handle.not_found())
    }

    /// Runs `work` on the log of a handle.
    pub async fn with_log<T>(
        &self,
        handle: &Log,
        work: impl AsyncFnOnce(&OpenLog) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let log = self.find(handle)?;
        let result = work(&log).await;
        log.publish_offsets();
        result.map_err(|error| self.root_cause(&log, error))
    }

    /// Closes a log and renames its folder, durably.
    pub async fn retire(&self, handle: &Log, deleted_place: Place) -> Result<(), Error> {
        let log = self.find(handle)?;
        log.is_being_deleted.set(true);
        let _alone = log.changing.lock().await;
        self.logs.borrow_mut().remove(&handle.id());
        log.partition.retire(deleted_place).await.map_err(Error::from_engine)
    }

    /// Replaces the error of a call if the store was closed or the log was deleted during the call.
    pub fn root_cause(&self, log: &OpenLog, error: Error) -> Error {
        if self.engine.core.is_stopped() {
            return Error::Closed;
        }
        match self.find(&log.handle) {
            Ok(_) => error,
            Err(not_found) => not_found,
        }
    }

    /// Notes that appends or a read have finished. Their callers do not have the results yet.
    pub fn note_answer(&self) {
        let mut polling = self.polling.borrow_mut();
        if let Some(cores) = &self.polling_cores
            && !self.queue.is_writing()
            && polling.note_idle(self.now_us())
        {
            polling.note_cores(cores.has_spare(), self.now_us());
        }
    }

    fn now_us(&self) -> u64 {
        self.engine.core.runner.scheduler().now_us()
    }

    /// Carries out the commands until the queue is closed and every append has its result.
    async fn serve(self: &Rc<Self>) {
        let mut commands = Vec::new();
        let mut batches = Batches::default();
        let should_poll = || self.polling.borrow().is_on(self.now_us());
        while self.queue.receive(&mut commands, should_poll).await {
            self.engine.core.upkeep.note_call();
            let now = now();
            let now_us = self.now_us();
            for command in commands.drain(..) {
                if !matches!(command, Command::Call(_)) {
                    let is_write = matches!(command, Command::Write(_));
                    self.polling.borrow_mut().note_call(is_write, now_us);
                }
                match command {
                    Command::Write(write) => self.begin(write, &mut batches, now),
                    Command::Read(spawn_task) | Command::Call(spawn_task) => {
                        spawn_task(self.clone());
                    }
                }
            }
            batches.submit(self);
            // Busy callers may never let the queue run empty, which would starve the engine.
            tokio::task::yield_now().await;
        }
    }

    /// Applies retention before the close, and notes how far each log is compacted.
    async fn tidy(&self, was_short: bool) {
        self.engine.core.upkeep.finish_retention().await;
        let has_appended = self.open_logs().iter().any(|log| 0 < log.begun_batches.get());
        if was_short && has_appended {
            self.engine.core.upkeep.finish_compaction().await;
        }
        for log in self.open_logs() {
            if let Some(offset) = log.partition.first_dirty()
                && log.was_compacted.get()
            {
                // A failure only makes the next run compact more.
                let _ =
                    log.store(self, move |config| config.extras.first_dirty = Some(offset)).await;
            }
        }
    }

    async fn close(&self) -> Result<(), Error> {
        let failures = self.engine.close().await;
        match failures.first() {
            None => Ok(()),
            Some((path, reason)) => Err(Error::from_message(format!(
                "{} was not closed in order, and the next opening recovers it: {reason}",
                path.display()
            ))),
        }
    }

    /// Publishes the offsets of all logs periodically, because retention moves the start of a log
    /// without any call from a handle. An idle store writes nothing, and so needs no reserve.
    async fn look_after(self: Rc<Self>, control: Control) {
        let core = &self.engine.core;
        while !core.is_stopped() {
            core.upkeep.until_next_check(PUBLISH_EVERY).await;
            if !core.upkeep.is_resting() {
                control.maintain_reserve();
            }
            for log in self.open_logs() {
                log.refresh().await;
            }
        }
    }
}
