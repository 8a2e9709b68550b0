//! One shard's engine: its partitions and the disk under them. The loop is in [`super::turn`].
//!
//! Everything here runs on one thread, and no mutable borrow is held across an `.await`. A *plan*
//! is an ordered list of file operations with one outcome. A *cell* is a [`PartitionCell`], the
//! shard's state for one partition.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rustc_hash::{FxHashMap, FxHashSet};
use rustix::net::SendFlags;
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::disk::faults::FaultHook;
use crate::disk::plain::PlainDisk;
use crate::disk::reopening::Reopening;
use crate::disk::scheduler::Scheduler;
use crate::disk::workers::Workers;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Disk, DiskError, FileId, Finished, Plan, PlanTag};
use crate::disk::{fs, thread_group};
use crate::format::names::TopicName;
use crate::format::partition_metadata;
use crate::log::{
    Cause, Durability, LogConfig, LogSpec, LogState, Logs, OpenOptions, Opening, PartitionLog,
    RecoveryReport,
};
use crate::logger;
use crate::ring::{Outgoing, RingDisk, RingOptions, SendError, Writes, limits};
use crate::shard::background_tasks::{self, BackgroundTasks};
use crate::shard::cleaner::{Cleaner, CleanerOptions};
use crate::shard::data_directory::{DataDirectory, DirectoryOptions, Stop};
use crate::shard::error::EngineError;
use crate::shard::hosting::{Hooks, Hosting};
use crate::shard::journal::CloseJournalError;
use crate::shard::journals::{self, JournalFile, JournalOptions, ReplayLimits};
use crate::shard::maintenance::Maintenance;
use crate::shard::partition::{Partition, PartitionCell};
use crate::shard::pending_writes::PendingWrites;
use crate::shard::read_ahead::ReadAhead;
use crate::shard::reader::{Allowance, CHECKS_MAX, IndexCache};
use crate::shard::records::Records;
use crate::shard::recovery::{LastStop, Recovered};
use crate::shard::rest::Rest;
use crate::shard::runtime;
use crate::shard::scheduling::Scheduling;
use crate::shard::sealed::SealedFiles;
use crate::shard::shared_logs::SharedLogs;
use crate::shard::slice::{Loans, ReadSlice, Spared};
use crate::shard::stats::{ShardStats, Stats};
use crate::shard::storage::{Aside, EngineKind, Storage};
use crate::shard::supervision;
use crate::shard::truncation::Truncations;
use crate::shard::turn;
use crate::shard::write_behind::{self, WriteBehind};
use crate::units::{ByteCount, LeaderEpoch, PartitionId, Position, Timestamp, TopicId};

/// The settings of one shard's engine.
#[derive(Clone)]
pub struct EngineOptions {
    /// The data directory.
    pub directory: PathBuf,
    /// Whether the plans run on io_uring or on plain files.
    pub kind: EngineKind,
    /// The ring's settings. Plain files don't use them.
    pub ring: RingOptions,
    /// Slices of at least this many bytes are sent by splice, or by `sendfile` with plain files.
    pub splice_bytes_min: ByteCount,
    /// The interval between retention passes (`log.retention.check.interval.ms`).
    pub retention_check_ms: u64,
    /// The delay before the first retention pass (`log.initial.task.delay.ms`).
    pub first_retention_ms: u64,
    /// The limit on the memory for cached pages of sealed segments' indexes, in the whole shard.
    pub sealed_index_bytes_max: ByteCount,
    /// The number of sealed segments whose files may be open at a time.
    pub sealed_files_max: usize,
    /// The limit on descriptors for files. The size of the ring's file table is set in `ring`. Both
    /// are reduced to what the process may have. Beyond the limit, files are closed and reopened on
    /// demand.
    pub files_max: usize,
    /// The settings for compaction.
    pub cleaner: CleanerOptions,
    /// The settings with which [`Engine::open_directory`] prepares the commit journal.
    pub journals: JournalOptions,
    /// The prepared commit journal. Without one, every append plan in the device mode syncs its own
    /// files.
    pub journal: Option<JournalFile>,
    /// The settings for writing segments after the acknowledgement. With `None`, an append is in
    /// its segment's file when it is acknowledged.
    pub write_behind: Option<WriteBehind>,
    /// The faults that a test injects. It is `None` in production.
    pub faults: Option<FaultHook>,
}

impl EngineOptions {
    /// The default settings for a directory.
    pub fn new(directory: impl Into<PathBuf>, kind: EngineKind) -> EngineOptions {
        EngineOptions {
            directory: directory.into(),
            kind,
            ring: RingOptions::default(),
            splice_bytes_min: ByteCount(128 << 10),
            retention_check_ms: 300_000,
            first_retention_ms: 30_000,
            sealed_index_bytes_max: ByteCount(8 << 20),
            // The rest of the ring's file table is for active segments.
            sealed_files_max: 1024,
            files_max: 1 << 20,
            cleaner: CleanerOptions::default(),
            journals: JournalOptions::default(),
            journal: None,
            write_behind: None,
            faults: None,
        }
    }
}

/// The identity and the settings of a partition.
#[derive(Clone, Debug)]
pub struct PartitionSpec {
    /// The topic's name.
    pub topic: TopicName,
    /// The partition's number in the topic.
    pub partition: PartitionId,
    /// The topic's id, which `partition.metadata` carries.
    pub topic_id: TopicId,
    /// The log's settings.
    pub config: LogConfig,
    /// The epoch that batches are stamped with.
    pub leader_epoch: LeaderEpoch,
}

impl PartitionSpec {
    /// Partition 0 of a topic with a new id, with Kafka's defaults in the given mode.
    pub fn new(topic: TopicName, durability: Durability) -> PartitionSpec {
        PartitionSpec {
            topic,
            partition: PartitionId(0),
            topic_id: TopicId::random(),
            config: LogConfig::defaults(durability),
            leader_epoch: LeaderEpoch(0),
        }
    }
}

/// The engine of one shard. It is cheap to clone, and is bound to the shard's thread.
#[derive(Clone)]
pub struct Engine {
    pub(crate) core: Rc<Core>,
}

/// The state of one shard, which its [`Engine`] and all its [`Partition`]s share.
pub struct Core {
    /// The options that the engine was started with.
    pub options: EngineOptions,
    /// The disk that runs the plans.
    pub(super) storage: RefCell<Reopening<Storage>>,
    /// The partitions, by the numbers of their logs. A number is never used twice.
    pub(super) partitions: RefCell<FxHashMap<u32, Rc<PartitionCell>>>,
    /// The numbers of the logs, by their directories.
    by_directory: RefCell<FxHashMap<Arc<Path>, u32>>,
    /// The numbers of the damaged replicas, which wait to be truncated and fetched again. With this
    /// set, no timer has to search all logs for them.
    pub(super) damaged: RefCell<FxHashSet<u32>>,
    /// The number that the next log or journal gets.
    next_owner: Cell<u32>,
    /// The logs. They are changed through [`Core::in_turn`], and each cell reads its own log here.
    pub(crate) logs: Rc<SharedLogs>,
    /// Wakes the `flusher` task when a turn gets its first work.
    pub(crate) turn_begun: Notify,
    pub(super) records: Records,
    /// The state of the background syncs and the durable points.
    pub(super) maintenance: Maintenance,
    /// The state of the timers' rest.
    pub(super) rest: Rest,
    /// Notified when the write cache gets its first unwritten bytes.
    pub(crate) unwritten_begun: Notify,
    /// The plans whose outcome goes to a waiting task and not to their log.
    awaited_plans: RefCell<FxHashMap<PlanTag, oneshot::Sender<Finished>>>,
    /// The splices in flight, by token.
    splices: RefCell<FxHashMap<u64, Splice>>,
    /// The token that the next read or splice gets.
    next_token: Cell<u64>,
    /// The writes in flight, whose ages show a stalled disk.
    pub pending_writes: RefCell<PendingWrites>,
    /// The shard's counters and histograms.
    pub stats: Stats,
    /// The sealed segments whose files are open.
    pub(crate) sealed: RefCell<SealedFiles>,
    /// The pages that readers have read from the indexes of sealed segments.
    pub(super) index_cache: RefCell<IndexCache>,
    /// The descriptors that are lent to other shards.
    pub(crate) loans: RefCell<Loans>,
    /// For each plan in flight, the files that it was to close but that a response still needs.
    pub(super) spared: RefCell<Spared>,
    /// Whether [`Engine::close`] has been called.
    stopped: Cell<bool>,
    /// Whether the journal was out of use when its state was last logged.
    pub(crate) is_journal_frozen: Cell<bool>,
    /// The state of retention and the other periodic tasks.
    pub background: BackgroundTasks,
    /// The state of compaction.
    pub cleaner: Cleaner,
    /// The state that all truncations share.
    pub(super) truncations: Truncations,
    /// The threads that confirm transaction indexes, that is, compare them with their segments.
    pub(super) confirmers: Workers,
    /// The threads that open partitions and do the broker's other blocking work.
    pub workers: Workers,
    /// The shard's use of its limits on producer state.
    pub(crate) state_usage: super::state_limits::StateUsage,
    pub(super) producer_usage: super::producer_limit::ProducerUsage,
    /// The thread that writes loss reports. There is only one, so that a second attempt at a report
    /// runs after the first.
    pub(crate) reporter: Workers,
    /// The threads that check batches and search indexes for readers.
    pub(super) checkers: Workers,
    /// A check takes a permit before its descriptor, so that waiting checks hold none.
    pub(super) check_permits: Semaphore,
    /// The remaining budget for checking batches a second time.
    pub(super) recheck_allowance: RefCell<Allowance>,
    /// The state of read-ahead for consumers that lag.
    pub(super) read_ahead: ReadAhead,
    /// The shard's side of the directory's scheduler.
    pub(super) scheduling: Scheduling,
    /// The decisions that the host has taken over.
    pub(super) hooks: RefCell<Hooks>,
    /// The locked directory, until [`Engine::close`]. It is dropped after the disk.
    pub(super) hosting: RefCell<Hosting>,
}

/// A splice in flight.
struct Splice {
    /// Keeps the socket open until the ring is done with it.
    _socket: Rc<OwnedFd>,
    /// The source file, if it belongs to this shard. It is held open until the splice ends.
    held_file: Option<FileId>,
    outcome: oneshot::Sender<Result<(), SendError>>,
}

impl Engine {
    /// Starts the engine on this thread's runtime (see [`runtime::run`]).
    ///
    /// # Errors
    /// [`EngineError::Ring`] and [`EngineError::Runtime`].
    pub fn start(options: EngineOptions) -> Result<Engine, EngineError> {
        Engine::start_with(options, Scheduler::new())
    }

    /// Like [`Engine::start`], with a scheduler that other shards may share.
    pub(super) fn start_with(
        options: EngineOptions,
        scheduler: Arc<Scheduler>,
    ) -> Result<Engine, EngineError> {
        let mut storage = open_storage(&options)?;
        let completions = storage.below().completions().map_err(EngineError::Runtime)?;
        let sealed = SealedFiles::new(options.sealed_files_max);
        let index_cache = IndexCache::new(options.sealed_index_bytes_max);
        let core = Rc::new(Core {
            options,
            storage: RefCell::new(storage),
            partitions: RefCell::default(),
            by_directory: RefCell::default(),
            damaged: RefCell::default(),
            next_owner: Cell::new(0),
            logs: Rc::default(),
            turn_begun: Notify::new(),
            records: Records::default(),
            maintenance: Maintenance::default(),
            rest: Rest::default(),
            unwritten_begun: Notify::new(),
            awaited_plans: RefCell::default(),
            splices: RefCell::default(),
            next_token: Cell::new(0),
            pending_writes: RefCell::default(),
            stats: Stats::default(),
            sealed: RefCell::new(sealed),
            index_cache: RefCell::new(index_cache),
            loans: RefCell::default(),
            spared: RefCell::default(),
            stopped: Cell::new(false),
            is_journal_frozen: Cell::new(false),
            background: BackgroundTasks::default(),
            cleaner: Cleaner::default(),
            truncations: Truncations::default(),
            confirmers: Workers::new("txn-indexes", super::txn_indexes::CONFIRMATIONS_MAX),
            // Two more threads are for the files at the top of the data directory.
            workers: Workers::new("opening", super::opening::OPENINGS_MAX + 2),
            state_usage: Default::default(),
            producer_usage: Default::default(),
            reporter: Workers::new("losses", 1),
            checkers: Workers::new("checks", CHECKS_MAX),
            check_permits: Semaphore::new(CHECKS_MAX),
            recheck_allowance: RefCell::default(),
            read_ahead: ReadAhead::new(),
            scheduling: Scheduling::new(scheduler),
            hooks: RefCell::default(),
            hosting: RefCell::default(),
        });
        if let Some(journal) = core.options.journal.clone() {
            core.use_journal(journal)?;
        }

        supervision::spawn(turn::flusher(core.clone()));
        let completions = runtime::watch_readable(completions).map_err(EngineError::Runtime)?;
        supervision::spawn(turn::reaper(core.clone(), completions));
        supervision::spawn(write_behind::run(core.clone()));
        supervision::spawn(background_tasks::run(core.clone()));
        supervision::spawn(background_tasks::run_queued(core.clone()));
        Ok(Engine { core })
    }

    /// Starts the engine as the only user of a data directory, which it creates if need be. The
    /// engine holds the directory's `.lock` until [`Engine::close`]. Kafka and the server take the
    /// same lock.
    ///
    /// # Errors
    /// [`EngineError::Directory`], [`EngineError::Lock`], [`EngineError::Journal`], and those of
    /// [`Engine::start`].
    pub fn open_directory(options: EngineOptions) -> Result<Engine, EngineError> {
        let lock = DataDirectory::lock(&options.directory)?;
        let threads = thread_group::current().unwrap_or_default();
        let alone = DirectoryOptions { shards: 1, reserve_bytes: ByteCount(0), threads };
        let directory = DataDirectory::new(lock, alone);
        let id = journals::directory_id(directory.path())?;
        let journals = directory.replay(id, options.journals, ReplayLimits::default())?;
        let journal = journals.refuse_conflicts()?.files.pop();
        directory.take_clean_marker()?;

        let engine = Engine::start(EngineOptions { journal, ..options })?;
        engine.core.hosting.replace(Hosting::Alone(directory));
        Ok(engine)
    }

    /// Whether the plans run on io_uring or on plain files.
    pub fn kind(&self) -> EngineKind {
        self.core.options.kind
    }

    /// Opens a partition that is on disk, recovering it if need be. Blocks the shard meanwhile.
    ///
    /// # Errors
    /// [`EngineError::Open`], [`EngineError::Stopped`].
    pub fn open(
        &self,
        spec: PartitionSpec,
        opening: Opening,
    ) -> Result<(Partition, RecoveryReport), EngineError> {
        self.open_with(spec, OpenOptions::new(opening))
    }

    pub(super) fn open_with(
        &self,
        spec: PartitionSpec,
        options: OpenOptions<'_>,
    ) -> Result<(Partition, RecoveryReport), EngineError> {
        if self.core.is_stopped() {
            return Err(EngineError::Stopped);
        }
        let log_spec = self.core.new_log_spec(spec);
        let number = log_spec.number;
        let directory = log_spec.directory.clone();
        let (log, report) = self
            .core
            .blocking(number, |disk| PartitionLog::open(disk, log_spec, options, now()))?;
        let cell = self.core.add(number, log, directory);
        Ok((Partition::new(self.core.clone(), cell), report))
    }

    /// Opens the partition if its directory exists, and creates it otherwise. A partition that is
    /// already open is returned as it is.
    ///
    /// An existing partition keeps its topic id. Nothing records how its files were left, so they
    /// are checked from the first segment on, which takes a while for a large log.
    ///
    /// # Errors
    /// [`EngineError::Directory`], [`EngineError::Metadata`], and those of [`Engine::create`] and
    /// [`Engine::open`].
    pub async fn open_or_create(&self, spec: PartitionSpec) -> Result<Partition, EngineError> {
        let directory = self.core.directory_of(&spec);
        while let Some(cell) = self.core.cell_at(&directory) {
            if !cell.is_being_created.get() {
                return Ok(Partition::new(self.core.clone(), cell));
            }
            cell.loaded.notified().await;
        }
        if !fs::is_dir(&directory) {
            return self.create(spec).await;
        }
        self.recover(spec, &directory)
    }

    /// Opens the partition in `directory` as after a crash, and reports its losses.
    fn recover(&self, spec: PartitionSpec, directory: &Path) -> Result<Partition, EngineError> {
        let path = directory.join(partition_metadata::FILE_NAME);
        let topic_id = match fs::read(&path) {
            Ok(bytes) => partition_metadata::parse(&bytes)
                .map_err(|error| EngineError::Metadata { path, error })?,
            // Kafka before 2.8 has no such file, and a kill during the creation may leave none.
            // Opening the partition writes it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => spec.topic_id,
            Err(error) => return Err(EngineError::Directory { path, error }),
        };

        if self.core.is_stopped() {
            return Err(EngineError::Stopped);
        }
        let log_spec = self.core.new_log_spec(PartitionSpec { topic_id, ..spec });
        let number = log_spec.number;
        let options = OpenOptions::new(Opening { leader_epoch_bump: true, ..Opening::UNKNOWN });
        let mut recovered =
            self.core.blocking(number, |disk| Recovered::open(disk, log_spec, options))?;
        if recovered.report.is_lossy() {
            logger::error!(partition = %directory.display(), "{}", recovered.report);
        }
        let losses = recovered.report_losses(LastStop::Unknown);
        losses.tally().count(&self.core.stats);
        recovered.lead(LastStop::Unknown, &losses);

        let cell = self.core.add(number, recovered.log, directory.into());
        Ok(Partition::new(self.core.clone(), cell))
    }

    /// All partitions of this engine.
    pub fn partitions(&self) -> Vec<Partition> {
        let cells = self.core.partitions.borrow();
        cells.values().map(|cell| Partition::new(self.core.clone(), cell.clone())).collect()
    }

    /// A snapshot of the shard's counters and latency histograms.
    pub fn stats(&self) -> ShardStats {
        let ring = self.core.storage.borrow_mut().below().ring().map(|ring| ring.counters());
        let stats = &self.core.stats;
        let cache = self.core.logs.borrow().cache_stats().unwrap_or_default();
        stats.write_cache_bytes.set(cache.bytes.0);
        stats.unwritten_bytes.set(cache.unwritten.0);
        stats.unwritten_limit_bytes.set(cache.unwritten_max.0);
        stats.write_cache_full.set(cache.full);
        stats.space_waits.set(self.core.logs.borrow().space_waits());
        stats.timer_visits.set(self.core.logs.borrow().timer_visits());
        stats.direct_bytes.set(self.core.storage.borrow_mut().below().direct_bytes());
        let mut snapshot = stats.snapshot(ring, self.core.journal_stats());
        if let Some(ring) = self.core.storage.borrow_mut().below().ring() {
            snapshot.inline_splices = ring.inline_splices();
        }
        snapshot
    }

    /// The number of descriptors in the engine's cache of open files.
    pub(crate) fn cached_descriptors(&self) -> usize {
        self.core.storage.borrow_mut().below().cached_descriptors()
    }

    /// Stops cleanly: writes the staged batches, and then trims, syncs and closes every log. The
    /// engine can't be used afterwards.
    ///
    /// Returns the directory of each partition that could not be closed, with the reason. A failure
    /// of the journal is listed under the data directory.
    pub async fn close(&self) -> Vec<(PathBuf, String)> {
        if self.core.setup().is_some() {
            // A log that a full disk has made read-only cannot be closed in order. The host has
            // lent space from the reserve, so such a log can resume now.
            self.core.resume_for_stop().await;
        }
        self.core.stopped.set(true);
        self.core.scheduling.turn_ended.notify_waiters();
        self.core.in_turn(Logs::stop_scheduling_syncs);
        self.core.set_writeback_priority(WritebackPriority::Full);
        self.core.sync_in_pool();
        let cells = self.core.all_drained().await;
        self.core.background.retention_log.borrow_mut().write_all();

        let mut failures = self.close_logs(&cells).await;

        // The journal is closed last, because until now it held the newest records.
        if let Err(reason) = self.close_and_retire_journal().await {
            let directory = self.core.options.directory.clone();
            failures.push((directory, format!("the journal: {reason}")));
        }
        self.core.write_closing_points(&cells).await;
        self.core.hosting.take();
        failures
    }

    /// Closes these logs concurrently. Returns the directory and the reason for each failure.
    async fn close_logs(&self, cells: &[Rc<PartitionCell>]) -> Vec<(PathBuf, String)> {
        let mut closing = Vec::new();
        let mut failures = Vec::new();
        for cell in cells {
            if let LogState::ReadOnly(cause) | LogState::Offline(cause) = cell.log().state() {
                failures.push((cell.directory.to_path_buf(), cause.to_string()));
            }
            let plan = cell.log_mut().close(now());
            let receiver = self.core.start(plan);
            closing.push((cell, receiver));
        }
        self.core.enter_and_reap();

        for (cell, receiver) in closing {
            let finished = receiver.await.expect("the engine answers every plan");
            if let Err(failure) = finished.result {
                failures.push((cell.directory.to_path_buf(), failure.error.to_string()));
            }
            let has_plan_succeeded = finished.result.is_ok();
            cell.log_mut().complete(finished, now());

            self.core.note_unsynced(cell);
            if let Some(unsynced) = cell.unsynced.get().cloned() {
                on(&self.core.reporter, move || unsynced.report()).await;
            }
            let is_synced = cell.log().state() == LogState::Offline(Cause::Closed);
            if has_plan_succeeded && is_synced {
                self.core.forget(cell);
            }
        }
        failures
    }

    /// Empties and closes the shard's journal. An engine that has locked the data directory is its
    /// only shard, and so also retires the directory's journals.
    async fn close_and_retire_journal(&self) -> Result<(), CloseJournalError> {
        self.core.close_journal().await?;
        if let Hosting::Alone(directory) = &*self.core.hosting.borrow()
            && self.core.options.journal.is_some()
        {
            // The engine does not know whether it has opened every log of the directory.
            directory.close(Stop::Unrecovered).map_err(CloseJournalError::Retire)?;
        }
        Ok(())
    }
}

/// Runs blocking `work` on one of the `workers`, and waits for its result.
pub async fn on<T: Send + 'static>(
    workers: &Workers,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, receiver) = oneshot::channel();
    workers.run(move || {
        let outcome = work();
        // The caller may have dropped its future.
        let _ = sender.send(outcome);
    });
    if let Ok(outcome) = receiver.await {
        return outcome;
    }
    // The work has panicked. The runtime of a poisoned group drops this future.
    assert!(thread_group::current().is_some(), "a worker has panicked");
    thread_group::poison();
    std::future::pending().await
}

/// Sets up the disk that the options ask for.
fn open_storage(options: &EngineOptions) -> Result<Reopening<Storage>, EngineError> {
    let descriptors_max = options.files_max.min(limits::read().descriptors_for_files());
    match options.kind {
        EngineKind::Ring => {
            let faults = options.faults.clone();
            let mut ring = RingDisk::new(RingOptions { faults, ..options.ring.clone() })?;
            let writes = options.ring.writes.unwrap_or_else(|| Writes::best_in(&options.directory));
            if writes == Writes::Inline {
                ring.write_inline(descriptors_max);
            }

            // Before Linux 6.9, each file in the ring's table also needs an ordinary descriptor.
            let files_max = if ring.is_all_in_chains() {
                ring.files_max()
            } else {
                ring.files_max().min(descriptors_max)
            };
            Ok(Reopening::new(Storage::Ring(Box::new(ring)), files_max))
        }
        EngineKind::PlainFile => {
            let mut plain = PlainDisk::new(descriptors_max, options.faults.clone());
            if let Some(write_behind) = options.write_behind
                && write_behind.is_direct_on_plain_files
            {
                plain.write_directly();
            }
            Ok(Reopening::new(Storage::Plain(Box::new(plain)), descriptors_max))
        }
    }
}

/// Reads the wall clock. A log never does that itself, but gets the time as an argument.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// One reading of both clocks, which all batches of a request share.
#[derive(Clone, Copy)]
pub struct Clocks {
    /// The wall clock, for timestamps.
    pub wall: Timestamp,
    /// The monotonic clock, for latencies.
    pub steady: Instant,
}

impl Clocks {
    /// Reads both clocks.
    pub fn read() -> Clocks {
        Clocks { wall: now(), steady: Instant::now() }
    }
}

impl Core {
    /// Tells the disk how soon the background syncs are needed.
    pub fn set_writeback_priority(&self, priority: WritebackPriority) {
        self.storage.borrow_mut().below().set_writeback_priority(priority);
    }

    /// The directory of a partition's files.
    fn directory_of(&self, spec: &PartitionSpec) -> PathBuf {
        self.options.directory.join(format!("{}-{}", spec.topic, spec.partition))
    }

    /// Gives a partition a new log number and its directory.
    pub(crate) fn new_log_spec(&self, spec: PartitionSpec) -> LogSpec {
        let number = self.next_number();
        LogSpec {
            number,
            directory: self.directory_of(&spec).into(),
            topic_id: spec.topic_id,
            config: spec.config,
            leader_epoch: spec.leader_epoch,
            jitter_seed: u64::from(number) ^ u64::from(std::process::id()),
        }
    }

    /// Returns a new number for a log or a journal, which identifies its files and plans.
    pub(crate) fn next_number(&self) -> u32 {
        let number = self.next_owner.get();
        self.next_owner.set(number + 1);
        number
    }

    /// Adds a log to the engine, and returns its cell.
    pub(crate) fn add(
        &self,
        number: u32,
        log: PartitionLog,
        directory: Arc<Path>,
    ) -> Rc<PartitionCell> {
        // The log may get records before the shard's first tick.
        self.follow_free_space();
        self.in_turn(|logs| logs.insert(log));
        self.by_directory.borrow_mut().insert(directory.clone(), number);
        let cell = Rc::new(PartitionCell::new(number, self.logs.clone(), directory));
        cell.trust.borrow_mut().begin_at(cell.log().written_end());
        self.partitions.borrow_mut().insert(number, cell.clone());
        cell
    }

    /// Removes a partition from the engine. Only its existing handles can still reach it.
    pub(crate) fn forget(&self, cell: &PartitionCell) {
        // A newer partition may have taken over the directory.
        if self.cell_at(&cell.directory).is_some_and(|owner| owner.number == cell.number) {
            self.by_directory.borrow_mut().remove(&cell.directory);
        }
        self.partitions.borrow_mut().remove(&cell.number);
        self.damaged.borrow_mut().remove(&cell.number);
        self.sealed.borrow_mut().forget(cell.number);
        if let Some(log) = self.in_turn(|logs| logs.remove(cell.number)) {
            cell.keep_removed(log);
        }
    }

    /// The partitions that have work due, are out of service, or were changed since the last tick.
    pub(crate) fn active_cells(&self) -> Vec<Rc<PartitionCell>> {
        self.logs.borrow().active().filter_map(|number| self.cell(number)).collect()
    }

    /// All partitions. Frequent tasks use [`Core::active_cells`].
    pub fn cells(&self) -> Vec<Rc<PartitionCell>> {
        self.partitions.borrow().values().cloned().collect()
    }

    /// One partition, by the number of its log.
    pub fn cell(&self, number: u32) -> Option<Rc<PartitionCell>> {
        self.partitions.borrow().get(&number).cloned()
    }

    fn cell_at(&self, directory: &Path) -> Option<Rc<PartitionCell>> {
        let number = *self.by_directory.borrow().get(directory)?;
        self.cell(number)
    }

    /// Whether a clean stop has begun.
    pub fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    /// Like [`Logs::change`], but also works for a partition that was removed from the engine.
    pub fn change<T>(
        &self,
        cell: &PartitionCell,
        change: impl FnOnce(&mut PartitionLog) -> T,
    ) -> T {
        if cell.is_removed() {
            return change(&mut cell.log_mut());
        }
        self.in_turn(|logs| logs.change(cell.number, change))
    }

    /// Submits a plan whose outcome goes to the returned receiver and not to its log. The plan
    /// enters the kernel with the next [`Core::enter_and_reap`].
    pub(crate) fn start(&self, plan: Plan) -> oneshot::Receiver<Finished> {
        let (sender, receiver) = oneshot::channel();
        let previous_sender = self.awaited_plans.borrow_mut().insert(plan.tag, sender);
        assert!(previous_sender.is_none(), "two plans with one tag are under way");
        self.submit(plan);
        receiver
    }

    /// Hands a finished plan to the task that waits for it, or to the logs if no task does.
    fn finish(&self, finished: Finished) {
        let is_journal = self.logs.borrow().is_journal(finished.plan.tag.owner);
        self.pending_writes.borrow_mut().end(&finished.plan, is_journal);
        self.release_spared(finished.plan.tag);
        self.scheduling.note_completion(&finished);

        let sender = self.awaited_plans.borrow_mut().remove(&finished.plan.tag);
        match sender {
            // The task may have dropped its receiver.
            Some(sender) => drop(sender.send(finished)),
            None => self.complete(finished),
        }
    }

    /// Starts a plan at once, and returns a future for its outcome. The log is not told of it.
    pub(crate) fn run(&self, plan: Plan) -> impl Future<Output = Finished> + use<> {
        let receiver = self.start(plan);
        self.enter_and_reap();
        async move { receiver.await.expect("the engine answers every plan") }
    }

    /// Tries to fill `bytes` without a plan, because a plan costs as much as copying kilobytes.
    /// Returns whether the read succeeded. If not, the caller reads with a plan, which also reports
    /// any error.
    pub(crate) fn read_at_once(&self, file: FileId, at: Position, bytes: &mut [u8]) -> bool {
        let mut storage = self.storage.borrow_mut();
        if !storage.hold(file) {
            return false;
        }
        let is_read = storage.below().read_at_once(file, at, bytes);
        storage.release(file);
        is_read
    }

    /// Runs synchronous code, such as a recovery, that uses the disk on behalf of `owner`. The
    /// shard blocks meanwhile. Other plans that finish during that time are handled afterwards.
    pub(crate) fn blocking<T>(&self, owner: u32, code: impl FnOnce(&mut dyn Disk) -> T) -> T {
        let mut other_plans = Vec::new();
        let outcome = {
            let mut storage = self.storage.borrow_mut();
            let mut disk = Aside::new(&mut *storage, &mut other_plans, owner);
            code(&mut disk)
        };
        for finished in other_plans {
            self.finish(finished);
        }
        outcome
    }

    /// Submits a plan whose outcome goes to its log.
    pub(crate) fn submit(&self, mut plan: Plan) {
        self.read_ahead.note_submission(&plan);
        self.spare_pinned(&mut plan);
        self.pending_writes.borrow_mut().begin(plan.tag);
        self.scheduling.note_submission(&plan);
        self.storage.borrow_mut().submit(plan);
    }

    /// Passes all submitted plans to the kernel, and completes those that have already finished.
    /// With plain files, that is every plan except those that another thread syncs.
    pub fn enter_and_reap(&self) {
        self.storage.borrow_mut().enter();
        self.reap();
    }

    /// Completes every plan and splice that has finished.
    ///
    /// While the ring looks for a finished splice it may collect finished plans, and the other way
    /// round. The ring's descriptor signals each completion only once, so the loop runs until no
    /// outcome of either kind is left.
    fn reap(&self) {
        loop {
            let has_reaped = self.reap_plan() || self.reap_splice();
            if !has_reaped && !self.has_outcomes() {
                return;
            }
        }
    }

    fn has_outcomes(&self) -> bool {
        self.storage.borrow_mut().below().ring().is_some_and(|ring| ring.has_outcomes())
    }

    /// Completes one finished plan. Returns whether there was one.
    fn reap_plan(&self) -> bool {
        let wait = false;
        let finished = self.storage.borrow_mut().reap(wait);
        let Some(finished) = finished else { return false };
        self.finish(finished);
        true
    }

    /// Completes one finished splice. Returns whether there was one.
    fn reap_splice(&self) -> bool {
        let sent = self.storage.borrow_mut().below().ring().and_then(RingDisk::reap_send);
        let Some(sent) = sent else { return false };
        let splice = self.splices.borrow_mut().remove(&sent.token);
        let splice = splice.expect("every splice was started here");
        if let Some(file) = splice.held_file {
            self.storage.borrow_mut().release(file);
        }
        // The connection may be gone.
        let _ = splice.outcome.send(sent.result);
        true
    }

    /// With plain files, moves the syncs of appends to other threads from now on.
    pub(super) fn sync_in_pool(&self) {
        if let Storage::Plain(plain) = self.storage.borrow_mut().below() {
            plain.sync_appends_in_background();
        }
    }

    /// Returns a new descriptor for an open file, for use on another thread.
    pub(crate) fn lend(&self, file: FileId) -> Result<OwnedFd, DiskError> {
        let descriptor = match self.storage.borrow_mut().below() {
            Storage::Ring(ring) => ring.lend(file),
            Storage::Plain(plain) => plain.lend(file),
        };
        self.reap();
        descriptor
    }

    /// Returns a descriptor of an open file, which is the disk's own if it has one.
    pub(super) fn descriptor(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        let shared = match self.storage.borrow_mut().below() {
            Storage::Ring(ring) => ring.descriptor_of(file).cloned(),
            Storage::Plain(plain) => plain.share(file),
        };
        shared.or_else(|| self.lend(file).ok().map(Arc::new))
    }

    /// Starts a splice of a file's bytes to a socket. Returns `None` if the bytes have to be copied
    /// instead, because there is no ring, no large pipe, or no room for another open file.
    pub fn send_slice(
        &self,
        slice: &ReadSlice,
        socket: &Rc<OwnedFd>,
    ) -> Option<oneshot::Receiver<Result<(), SendError>>> {
        let mut storage = self.storage.borrow_mut();
        let held_file = slice.pin().map(|pin| pin.file);
        if !storage.below().ring()?.has_large_pipe() {
            return None;
        }
        if let Some(file) = held_file
            && !storage.hold(file)
        {
            return None;
        }

        let token = self.read_number();
        let (sender, receiver) = oneshot::channel();
        let splice = Splice { _socket: socket.clone(), held_file, outcome: sender };
        self.splices.borrow_mut().insert(token, splice);

        let ring = storage.below().ring().expect("it has pipes");
        ring.send_range(slice.splice_range(), socket.as_fd(), token);
        drop(storage);
        // Reaping starts the splice, and completes it if its bytes are in memory.
        self.reap();
        Some(receiver)
    }

    /// Gives each socket as many of its bytes as it has room for. A failure leaves them unsent, and
    /// the next send meets it again.
    pub fn send_without_waiting(&self, sends: &mut [Outgoing<'_>]) {
        let mut storage = self.storage.borrow_mut();
        // A lone send costs less as a system call.
        if 1 < sends.len()
            && let Some(ring) = storage.below().ring()
        {
            self.stats.ring_sends.add(ring.send_all(sends));
            drop(storage);
            // No event would come for the completions that the batch has collected.
            return self.reap();
        }
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        for send in sends.iter_mut().filter(|send| !send.unsent.is_empty()) {
            let taken = rustix::net::send(send.socket, send.unsent, flags).unwrap_or(0);
            send.unsent = &send.unsent[taken..];
        }
    }

    /// Returns a new token, which identifies one read or splice.
    pub(crate) fn read_number(&self) -> u64 {
        let token = self.next_token.get();
        self.next_token.set(token + 1);
        token
    }

    /// Waits until no partition has anything staged or in flight, and returns the partitions that
    /// exist then. During the wait for one partition, another may become busy again or be removed.
    async fn all_drained(&self) -> Vec<Rc<PartitionCell>> {
        loop {
            let cells = self.cells();
            if !cells.iter().any(|cell| cell.is_busy()) {
                return cells;
            }
            for cell in &cells {
                self.drained(cell).await;
            }
        }
    }

    /// Waits until the partition has nothing staged or in flight.
    pub(crate) async fn drained(&self, cell: &Rc<PartitionCell>) {
        while cell.is_busy() {
            // Even an empty change gets the log's staged batches planned in this turn.
            self.change(cell, |_| ());
            cell.until_idle().await;
        }
    }
}
