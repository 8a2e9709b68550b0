//! The control thread, which writes the checkpoint files, holds the reserve for a full disk, and
//! removes the folders of deleted partitions.
//!
//! This work has its own thread and uses plain blocking calls, because it must never make a shard
//! wait. Nothing waits for the thread either.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::broker::background::checkpoint_files::{self, Check};
use crate::broker::background::scrubber;
use crate::broker::files::cache;
use crate::broker::files::checkpoints::Compared;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::sweep::Sweep;
use crate::broker::metadata::image::Overrides;
use crate::broker::state::Shared;
use crate::broker::state::commands::ShardCommand;
use crate::config::{ServerConfig, TopicConfigs};
use crate::disk::DiskError;
use crate::disk::reserve::{NO_INODES, lacks_only_inodes};
use crate::internals::fs;
use crate::logger;
use crate::shard::Mailbox;
use crate::units::ByteCount;

/// The longest interval between two checks for due work.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The shortest interval between two checks for due work.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The longest interval between two checks for a full disk. While the disk is full, each of those
/// also checks for due work.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(1);

/// The work of a thread. It must return when its channel is disconnected.
type Task = Box<dyn FnOnce(mpsc::Receiver<()>) + Send>;

/// The control thread, the scrubber, the cache budget and the monitor.
pub struct BackgroundTasks {
    /// The threads that wait for their work, by name.
    waiting: Vec<(&'static str, mpsc::Sender<Task>)>,
    /// Each thread ends when its sender is dropped.
    stop_senders: Vec<mpsc::Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl BackgroundTasks {
    /// Starts the threads that the configuration calls for, without work. They must exist before
    /// the shards do: at a limit on threads, the kernel's workers would take their places for good.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn prepare(config: &ServerConfig) -> std::io::Result<BackgroundTasks> {
        let mut names = vec!["control", "monitor"];
        names.extend((0 < config.scrub_bytes_per_second).then_some("scrubber"));
        names.extend((0 < config.cache_bytes_max.0).then_some("cache-budget"));

        let mut tasks =
            BackgroundTasks { waiting: Vec::new(), stop_senders: Vec::new(), threads: Vec::new() };
        for name in names {
            let (sender, receiver) = mpsc::channel::<Task>();
            let (stop, stopped) = mpsc::channel();
            let thread = crate::threads::spawn(name, move || {
                if let Ok(task) = receiver.recv() {
                    task(stopped);
                }
            })?;
            tasks.waiting.push((name, sender));
            tasks.stop_senders.push(stop);
            tasks.threads.push(thread);
        }
        Ok(tasks)
    }

    /// Asks each thread to end after its current piece of work.
    pub fn request_stop(&mut self) {
        self.waiting.clear();
        self.stop_senders.clear();
    }

    /// Ends the threads and waits for them.
    pub fn stop(mut self) {
        self.request_stop();
        for thread in self.threads {
            // A thread's panic has been reported already.
            let _ = thread.join();
        }
    }

    /// Gives the thread with this name its work, if the configuration has called for that thread.
    pub fn begin(&self, name: &str, task: impl FnOnce(mpsc::Receiver<()>) + Send + 'static) {
        if let Some((_, sender)) = self.waiting.iter().find(|(listed, _)| *listed == name) {
            sender.send(Box::new(task)).expect("the thread waits for its work");
        }
    }
}

/// Gives the control thread, the scrubber and the cache budget their work. The reserve is to cover
/// `unwritten_max` bytes of the write caches.
pub fn start(
    tasks: &BackgroundTasks,
    shared: &Arc<Shared>,
    shards: Vec<Mailbox<ShardCommand>>,
    unwritten_max: ByteCount,
) {
    let config = &shared.config;
    // All checkpoint files are written together, at the shortest of their intervals. They are
    // small, and this way they agree with each other.
    let reading_interval_ms =
        config.recovery_point_checkpoint_ms.min(config.log_start_checkpoint_ms);
    let checkpoint_interval_ms = reading_interval_ms.min(config.high_watermark_checkpoint_ms);
    // A standalone server never reads its high watermarks, and they change with every record.
    let needs_high_watermarks = config.cluster.is_some()
        || config.is_given("replica.high.watermark.checkpoint.interval.ms");
    let compared =
        if needs_high_watermarks { Compared::All } else { Compared::AllButHighWatermarks };
    let topic_defaults = TopicConfigs::new(config).resolve(&Overrides::new());
    let control_shared = shared.clone();
    let control_shards = shards.clone();
    let control = move |stopped| ControlThread {
        shared: control_shared,
        shards: control_shards,
        checkpoint_interval_ms,
        last_checkpoint_ms: 0,
        compared,
        reading_interval_ms,
        last_reading_ms: 0,
        checkpoints_lack_space: false,
        unwritten_max,
        delete_delay_ms: topic_defaults.file_delete_delay_ms,
        sweep: Sweep::default(),
        stopped,
    };
    let check_interval =
        Duration::from_millis(checkpoint_interval_ms).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
    tasks.begin("control", move |stopped| control(stopped).run(check_interval));

    let root = shared.log_dir().path().to_owned();
    let budget = config.cache_bytes_max;
    tasks.begin("cache-budget", move |stopped| cache::run(&root, budget, &stopped));
    let shared = shared.clone();
    tasks.begin("scrubber", move |stopped| scrubber::run(shared, shards, stopped));
}

/// The control thread's state. Its points in time are milliseconds since the thread's start.
struct ControlThread {
    shared: Arc<Shared>,
    shards: Vec<Mailbox<ShardCommand>>,
    /// The interval at which the checkpoint files are written if their content has changed.
    checkpoint_interval_ms: u64,
    last_checkpoint_ms: u64,
    compared: Compared,
    /// The interval at which the checkpoint files are read, and written if they differ.
    reading_interval_ms: u64,
    last_reading_ms: u64,
    /// Whether the last write of the checkpoint files has found no space, which is logged once.
    checkpoints_lack_space: bool,
    /// The bytes of the write caches that the reserve should cover.
    unwritten_max: ByteCount,
    delete_delay_ms: u64,
    sweep: Sweep,
    /// This channel is disconnected when the thread is to end.
    stopped: mpsc::Receiver<()>,
}

impl ControlThread {
    fn run(&mut self, check_interval: Duration) {
        // The wall clock is not used, because it may be set back.
        let started = Instant::now();
        let mut last_check = Instant::now();
        self.shared.log_dir().storage.maintain_reserve(self.unwritten_max);
        // Only confirmed checkpoints let a start tell a tiered log's retention from a lost catalog.
        if self.shared.tier.is_some() {
            self.write_checkpoints(Check::Files);
        }

        let pause = check_interval.min(FULL_DISK_INTERVAL);
        while self.stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let is_disk_full = self.shared.log_dir().reserve.look();
            if is_disk_full || check_interval <= last_check.elapsed() {
                let uptime_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
                self.do_due_work(uptime_ms);
                last_check = Instant::now();
            }
        }
    }

    /// Does the work that is due at `uptime_ms`. Work that fails is logged, and is tried again when
    /// it is next due.
    fn do_due_work(&mut self, uptime_ms: u64) {
        if let Err(error) = self.sweep_deleted(uptime_ms) {
            logger::warn!("removing deleted partitions: {error}");
        }
        self.shared.log_dir().storage.maintain_reserve(self.unwritten_max);

        if uptime_ms - self.last_checkpoint_ms < self.checkpoint_interval_ms {
            return;
        }
        self.last_checkpoint_ms = uptime_ms;
        if self.reading_interval_ms <= uptime_ms - self.last_reading_ms {
            self.last_reading_ms = uptime_ms;
            self.write_checkpoints(Check::Files);
        } else {
            self.write_checkpoints(Check::Reports(self.compared));
        }
    }

    fn write_checkpoints(&mut self, check: Check) {
        let Some(result) = checkpoint_files::update(&self.shared, &self.shards, check) else {
            return;
        };
        let lacked_space = std::mem::take(&mut self.checkpoints_lack_space);
        let Err(error) = result else { return };
        self.checkpoints_lack_space = error.disk_error() == Some(DiskError::NoSpace);
        if !self.checkpoints_lack_space {
            logger::warn!("writing checkpoints: {error}");
        } else if !lacked_space {
            let has_no_inodes = lacks_only_inodes(self.shared.log_dir().path());
            let cause = if has_no_inodes { NO_INODES } else { "the disk is full" };
            logger::warn!("the checkpoint files are written once there is room: {cause}");
        }
    }

    /// Removes the folders of deleted partitions after their delay, or at once on a full disk.
    fn sweep_deleted(&mut self, uptime_ms: u64) -> Result<(), DirectoryError> {
        let log_dir = self.shared.log_dir();
        let is_disk_full = log_dir.reserve.is_disk_full();
        let modified = fs::metadata(log_dir.path()).and_then(|metadata| metadata.modified()).ok();
        if !is_disk_full && self.sweep.is_idle(modified) {
            return Ok(());
        }

        let names = log_dir.root.deleted_partitions()?;
        self.sweep.note_listing(modified);
        let delay_ms = if is_disk_full { 0 } else { self.delete_delay_ms };
        for name in self.sweep.due(&names, uptime_ms, delay_ms) {
            // A deleted topic may be large, so a stop leaves its other folders to the next run.
            if self.stopped.try_recv() == Err(TryRecvError::Disconnected) {
                return Ok(());
            }
            log_dir.root.remove_deleted(&name)?;
            log_dir.reserve.take_back();
            logger::info!("{name} is removed");
        }
        Ok(())
    }
}
