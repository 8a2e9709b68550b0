//! The control thread: checkpoint files, the reserve, and the directories of deleted partitions.
//!
//! Its own thread and plain blocking calls: none of this may make a shard wait, and nothing waits
//! for it.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::broker::background::checkpoint_files::{self, Rewrite};
use crate::broker::background::scrubber;
use crate::broker::files::cache;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::sweep::Sweep;
use crate::broker::metadata::image::Overrides;
use crate::broker::state::Shared;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::peers::Message;
use crate::config::TopicConfigs;
use crate::internals::fs;
use crate::logger;
use crate::shard::Mailbox;
use crate::units::{ByteCount, u64_of};

/// How often the thread looks whether something is due, at most.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(5);

/// And at least.
const LOOK_EVERY_MIN: Duration = Duration::from_millis(100);

/// How often it looks whether the disk is full, and while it is, at everything.
const FULL_DISK_EVERY: Duration = Duration::from_secs(1);

/// The running thread, and those of the scrubber, the cache budget and the monitor.
pub struct BackgroundTasks {
    stops: Vec<mpsc::Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl BackgroundTasks {
    /// Has the thread end when it is done with what it is at.
    pub fn request_stop(&mut self) {
        self.stops.clear();
    }

    /// Ends the thread and waits for it.
    pub fn stop(mut self) {
        self.request_stop();
        // It ends by itself; a panic in it has been reported by then.
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
    }

    /// A further thread, which the server can do without.
    pub fn spawn(&mut self, name: &str, run: impl FnOnce(mpsc::Receiver<()>) + Send + 'static) {
        let (stop, stopped) = mpsc::channel();
        match std::thread::Builder::new().name(name.to_owned()).spawn(move || run(stopped)) {
            Ok(thread) => self.threads.push(thread),
            Err(error) => logger::warn!("there is no thread for the {name}: {error}"),
        }
        self.stops.push(stop);
    }
}

/// Starts the thread. The reserve is to cover `unwritten_max` bytes of the write caches.
pub fn start(
    shared: &Arc<Shared>,
    shards: Vec<Mailbox<ShardCommand>>,
    unwritten_max: ByteCount,
) -> BackgroundTasks {
    let config = &shared.config;
    // All are written together: they are small, and agree with each other then.
    let rewrite_ms = config.recovery_point_checkpoint_ms.min(config.log_start_checkpoint_ms);
    let checkpoint_ms = rewrite_ms.min(config.high_watermark_checkpoint_ms);
    let (stop, stopped) = mpsc::channel();
    let mut worker = Worker {
        shared: shared.clone(),
        shards: shards.clone(),
        checkpoint_ms,
        delete_delay_ms: TopicConfigs::new(config).resolve(&Overrides::new()).file_delete_delay_ms,
        checkpointed_ms: 0,
        rewrite_ms,
        rewritten_ms: 0,
        holds_reserve: shared.log_dir().reserve.is_wanted(),
        unwritten_max,
        covered: ByteCount(0),
        sweep: Sweep::default(),
        stopped,
    };
    let every = Duration::from_millis(checkpoint_ms).clamp(LOOK_EVERY_MIN, LOOK_EVERY_MAX);
    let thread = std::thread::Builder::new()
        .name("control".to_owned())
        .spawn(move || worker.run(every))
        .expect("a broker that has its shards gets one thread more");
    let mut background_tasks = BackgroundTasks { stops: vec![stop], threads: vec![thread] };
    if 0 < config.scrub_bytes_per_second {
        let shared = shared.clone();
        background_tasks.spawn("scrubber", move |stopped| scrubber::run(shared, shards, stopped));
    }
    if 0 < config.cache_bytes_max.0 {
        let root = shared.log_dir().path().to_owned();
        let budget = config.cache_bytes_max;
        background_tasks.spawn("cache-budget", move |stopped| cache::run(&root, budget, &stopped));
    }
    background_tasks
}

struct Worker {
    shared: Arc<Shared>,
    shards: Vec<Mailbox<ShardCommand>>,
    checkpoint_ms: u64,
    delete_delay_ms: u64,
    checkpointed_ms: u64,
    /// The interval at which the checkpoint files are written even if nothing has changed.
    rewrite_ms: u64,
    rewritten_ms: u64,
    /// `false` once the file system has refused it.
    holds_reserve: bool,
    unwritten_max: ByteCount,
    /// How much of that the reserve covers, as the shards were last told.
    covered: ByteCount,
    sweep: Sweep,
    /// Its sender goes when the thread is to end.
    stopped: mpsc::Receiver<()>,
}

impl Worker {
    fn run(&mut self, every: Duration) {
        // Not by the wall clock, which may be set back.
        let started = Instant::now();
        let mut looked = Instant::now();
        self.hold_reserve();
        // Only confirmed checkpoints let a start tell a tiered log's retention from a lost catalog.
        if self.shared.tier.is_some() {
            self.write_checkpoints(Rewrite::Always);
        }
        let pause = every.min(FULL_DISK_EVERY);
        while matches!(self.stopped.recv_timeout(pause), Err(RecvTimeoutError::Timeout)) {
            if self.shared.log_dir().reserve.look() || every <= looked.elapsed() {
                self.look(u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX));
                looked = Instant::now();
            }
        }
    }

    /// Does what is due, so long after the start. A failure is said and tried again the next time.
    fn look(&mut self, uptime_ms: u64) {
        if let Err(error) = self.sweep_deleted(uptime_ms) {
            logger::warn!("removing deleted partitions: {error}");
        }
        self.hold_reserve();
        if uptime_ms - self.checkpointed_ms < self.checkpoint_ms {
            return;
        }
        self.checkpointed_ms = uptime_ms;
        let rewrite = if self.rewrite_ms <= uptime_ms - self.rewritten_ms {
            self.rewritten_ms = uptime_ms;
            Rewrite::Always
        } else {
            Rewrite::IfChanged
        };
        self.write_checkpoints(rewrite);
    }

    fn write_checkpoints(&self, rewrite: Rewrite) {
        if let Some(Err(error)) = checkpoint_files::update(&self.shared, &self.shards, rewrite) {
            logger::warn!("writing checkpoints: {error}");
        }
    }

    fn hold_reserve(&mut self) {
        if !self.holds_reserve {
            return;
        }
        match self.shared.log_dir().reserve.hold(self.unwritten_max) {
            Ok(covered) if covered == self.covered => {}
            Ok(covered) => self.limit_unwritten(covered),
            Err(error) => {
                logger::info!("no space is held in reserve for a full disk: {error}");
                self.holds_reserve = false;
                self.limit_unwritten(ByteCount(0));
            }
        }
    }

    fn limit_unwritten(&mut self, covered: ByteCount) {
        self.covered = covered;
        let share = ByteCount(covered.0 / u64_of(self.shards.len()));
        for shard in &self.shards {
            let limit: Message = Box::new(move |broker| broker.engine.limit_unwritten(share));
            // A shard that has stopped needs no limit.
            let _ = shard.send_blocking(ShardCommand::Look(limit));
        }
    }

    fn sweep_deleted(&mut self, uptime_ms: u64) -> Result<(), DirectoryError> {
        let log_dir = self.shared.log_dir();
        let is_disk_full = log_dir.reserve.is_disk_full();
        let modified = fs::metadata(log_dir.path()).and_then(|it| it.modified()).ok();
        if !is_disk_full && self.sweep.is_idle(modified) {
            return Ok(());
        }
        let names = log_dir.root.deleted_partitions()?;
        self.sweep.note_listing(modified);
        let delay_ms = if is_disk_full { 0 } else { self.delete_delay_ms };
        for name in self.sweep.due(&names, uptime_ms, delay_ms) {
            // A deleted topic may be large; what is left of it goes after the next start.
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
