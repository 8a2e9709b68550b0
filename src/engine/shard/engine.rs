//! One shard's engine: its partitions and the disk under them. The loop is in [`super::turn`].
//! Everything here runs on one thread; nothing mutable is held across a wait.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::Future;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rustc_hash::{FxHashMap, FxHashSet};
use tokio::sync::{Notify, oneshot};

use crate::disk::faults::FaultHook;
use crate::disk::fs;
use crate::disk::lock::DirectoryLock;
use crate::disk::plain::PlainDisk;
use crate::disk::reopening::Reopening;
use crate::disk::workers::Workers;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Disk, DiskError, FileId, Finished, Plan, PlanTag};
use crate::format::names::TopicName;
use crate::format::partition_metadata;
use crate::log::recovery::Evidence;
use crate::log::{
    Cause, Durability, LogConfig, LogSpec, LogState, Logs, OpenOptions, Opening, PartitionLog,
    RecoveryReport,
};
use crate::logger;
use crate::ring::{RingDisk, RingOptions, SendError, Writes, limits};
use crate::shard::cleaner::{Cleaner, CleanerOptions};
use crate::shard::damage::RaiseEpoch;
use crate::shard::error::EngineError;
use crate::shard::journals::{self, JournalFile, JournalOptions};
use crate::shard::losses::LossReport;
use crate::shard::partition::{Partition, PartitionCell};
use crate::shard::pending_writes::PendingWrites;
use crate::shard::reader::{Allowance, CHECKS_MAX, ReadAhead};
use crate::shard::runtime;
use crate::shard::shared_logs::SharedLogs;
use crate::shard::slice::{Loans, ReadSlice, Spared};
use crate::shard::stats::{ShardStats, Stats};
use crate::shard::storage::{Aside, EngineKind, Storage};
use crate::shard::truncation::Truncations;
use crate::shard::turn;
use crate::shard::write_behind::{self, WriteBehind};
use crate::shard::writeback_errors;
use crate::units::{ByteCount, LeaderEpoch, PartitionId, Position, Timestamp, TopicId};

/// How one shard's engine is set up.
#[derive(Clone)]
pub struct EngineOptions {
    /// The data directory.
    pub directory: PathBuf,
    /// Which engine runs the plans.
    pub kind: EngineKind,
    /// How the ring is set up; unused by plain files.
    pub ring: RingOptions,
    /// Slices of at least this many bytes travel by splice; with plain files, by `sendfile`.
    pub splice_bytes_min: ByteCount,
    /// How often retention looks (`log.retention.check.interval.ms`).
    pub retention_check_ms: u64,
    /// When it looks for the first time (`log.initial.task.delay.ms`).
    pub first_retention_ms: u64,
    /// Heap that loaded indexes of sealed segments may take, all partitions of the shard together.
    pub sealed_index_bytes_max: ByteCount,
    /// Sealed segments whose files may be open at a time.
    pub sealed_files_max: usize,
    /// Descriptors that files may take; the ring's table has its size in `ring`. Both are cut down
    /// to what the process may have, and further files are closed and opened again.
    pub files_max: usize,
    /// How compacted logs are cleaned.
    pub cleaner: CleanerOptions,
    /// How [`Engine::open_directory`] makes the commit journal.
    pub journals: JournalOptions,
    /// The commit journal, made ready; `None`: every plan of the device mode syncs its own files.
    pub journal: Option<JournalFile>,
    /// `None`: an append is in its segment's file when it is acknowledged.
    pub write_behind: Option<WriteBehind>,
    /// Faults for tests; `None` in production.
    pub faults: Option<FaultHook>,
}

impl EngineOptions {
    /// Defaults for a directory.
    pub fn new(directory: impl Into<PathBuf>, kind: EngineKind) -> EngineOptions {
        EngineOptions {
            directory: directory.into(),
            kind,
            ring: RingOptions::default(),
            splice_bytes_min: ByteCount(128 << 10),
            retention_check_ms: 300_000,
            first_retention_ms: 30_000,
            sealed_index_bytes_max: ByteCount(32 << 20),
            // The others of the table's are for active segments.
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

/// Which partition, and how it is to behave.
#[derive(Clone, Debug)]
pub struct PartitionSpec {
    /// Its topic.
    pub topic: TopicName,
    /// Its number in the topic.
    pub partition: PartitionId,
    /// The topic's id, which `partition.metadata` carries.
    pub topic_id: TopicId,
    /// The settings.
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

/// The engine of one shard; cheap to clone, bound to its thread.
#[derive(Clone)]
pub struct Engine {
    pub(crate) core: Rc<Core>,
}

/// The state of one shard, which its [`Engine`] and all its [`Partition`]s share.
pub struct Core {
    /// The options that the engine was started with.
    pub options: EngineOptions,
    pub(super) storage: RefCell<Reopening<Storage>>,
    /// By the number of their log; a number is never given twice.
    pub(super) partitions: RefCell<FxHashMap<u32, Rc<PartitionCell>>>,
    /// The numbers of the partitions, by their directories.
    by_directory: RefCell<FxHashMap<Arc<Path>, u32>>,
    /// The replicas that wait to be healed, so that no timer has to search for them.
    pub(super) damaged: RefCell<FxHashSet<u32>>,
    numbers: Cell<u32>,
    /// Changed through [`Core::in_turn`]; shared with the cells, which look at their own log.
    pub(crate) logs: Rc<SharedLogs>,
    pub(crate) turn_begun: Notify,
    /// When the journal record in flight was submitted, and how many logs it has without a plan.
    pub(super) record_submitted: Cell<Option<(Instant, u64)>>,
    /// `None` until the owner schedules background syncs.
    pub(super) uptime: Cell<Option<super::syncs::Uptime>>,
    /// Told when the write cache gets its first unwritten bytes.
    pub(crate) unwritten_begun: Notify,
    /// Plans that somebody waits for.
    runs: RefCell<FxHashMap<PlanTag, oneshot::Sender<Finished>>>,
    /// Splices that somebody waits for, by token.
    sends: RefCell<FxHashMap<u64, Sending>>,
    next_token: Cell<u64>,
    /// The writes in flight, whose ages show a stalled disk.
    pub pending_writes: RefCell<PendingWrites>,
    /// The shard's counters and histograms.
    pub stats: Stats,
    pub(crate) sealed: RefCell<crate::shard::sealed::SealedFiles>,
    pub(crate) loans: RefCell<Loans>,
    pub(super) spared: RefCell<Spared>,
    stopped: Cell<bool>,
    /// Whether it was said that the journal is out of use.
    pub(crate) is_journal_frozen: Cell<bool>,
    /// The state of retention and the other periodic tasks.
    pub background: crate::shard::background_tasks::BackgroundTasks,
    /// The state of compaction.
    pub cleaner: Cleaner,
    /// The state that all truncations share.
    pub truncations: Truncations,
    /// The threads that confirm transaction indexes.
    pub(super) confirmers: Workers,
    /// The threads that open partitions and do the broker's other blocking work.
    pub workers: Workers,
    pub(crate) state_usage: super::state_limits::StateUsage,
    /// One thread, so that a second try at a loss report comes after the first.
    pub(crate) reporter: Workers,
    /// The threads that check batches for readers.
    pub(super) checkers: Workers,
    pub(super) recheck_allowance: RefCell<Allowance>,
    pub(super) read_ahead: ReadAhead,
    /// Without it, a loss raises the epoch of the log alone.
    pub raise_epoch: OnceCell<RaiseEpoch>,
    /// Held from [`Engine::open_directory`] until [`Engine::close`].
    lock: RefCell<Option<DirectoryLock>>,
}

/// A splice in flight: its socket stays open until the ring is done with it.
struct Sending {
    _socket: Rc<OwnedFd>,
    /// The file, if it is this shard's: it is not parked meanwhile.
    held: Option<FileId>,
    outcome: oneshot::Sender<Result<(), SendError>>,
}

impl Engine {
    /// Starts the engine on this thread's runtime (see [`runtime::run`]).
    ///
    /// # Errors
    /// [`EngineError::Ring`] and [`EngineError::Runtime`].
    pub fn start(options: EngineOptions) -> Result<Engine, EngineError> {
        let mut storage = storage(&options)?;
        let completions = storage.below().completions().map_err(EngineError::Runtime)?;
        let sealed = crate::shard::sealed::SealedFiles::new(
            options.sealed_index_bytes_max,
            options.sealed_files_max,
        );
        let core = Rc::new(Core {
            options,
            storage: RefCell::new(storage),
            partitions: RefCell::default(),
            by_directory: RefCell::default(),
            damaged: RefCell::default(),
            numbers: Cell::new(0),
            logs: Rc::default(),
            turn_begun: Notify::new(),
            record_submitted: Cell::new(None),
            uptime: Cell::new(None),
            unwritten_begun: Notify::new(),
            runs: RefCell::default(),
            sends: RefCell::default(),
            next_token: Cell::new(0),
            pending_writes: RefCell::default(),
            stats: Stats::default(),
            sealed: RefCell::new(sealed),
            loans: RefCell::default(),
            spared: RefCell::default(),
            stopped: Cell::new(false),
            is_journal_frozen: Cell::new(false),
            background: crate::shard::background_tasks::BackgroundTasks::default(),
            cleaner: Cleaner::default(),
            truncations: Truncations::default(),
            confirmers: Workers::new("txn-indexes", super::txn_indexes::CONFIRMATIONS_MAX),
            // Two more for the files of the root.
            workers: Workers::new("opening", super::opening::OPENINGS_MAX + 2),
            state_usage: Default::default(),
            reporter: Workers::new("losses", 1),
            checkers: Workers::new("checks", CHECKS_MAX),
            recheck_allowance: RefCell::default(),
            read_ahead: ReadAhead::new(),
            raise_epoch: OnceCell::new(),
            lock: RefCell::default(),
        });
        if let Some(journal) = core.options.journal.clone() {
            core.use_journal(journal)?;
        }
        runtime::spawn(turn::flusher(core.clone()));
        let watched = runtime::watch(completions).map_err(EngineError::Runtime)?;
        runtime::spawn(turn::reaper(core.clone(), watched));
        runtime::spawn(write_behind::run(core.clone()));
        runtime::spawn(crate::shard::background_tasks::run(core.clone()));
        runtime::spawn(crate::shard::background_tasks::run_queued(core.clone()));
        Ok(Engine { core })
    }

    /// Starts the engine on a data directory that nobody else works on: makes it if it isn't there,
    /// and holds its `.lock`, the one that Kafka and the server take, until [`Engine::close`].
    ///
    /// # Errors
    /// [`EngineError::Directory`], [`EngineError::Lock`], [`EngineError::Journal`], and those of
    /// [`Engine::start`].
    pub fn open_directory(options: EngineOptions) -> Result<Engine, EngineError> {
        let path = options.directory.clone();
        crate::disk::plain::create_directories(&path)
            .map_err(|error| EngineError::Directory { path: path.clone(), error })?;
        let lock = DirectoryLock::open(&path)?;
        let journal = journals::of_directory(&path, options.journals)?;
        lock.take_clean_marker()
            .map_err(|error| EngineError::Directory { path: path.clone(), error })?;
        let options = EngineOptions { journal, ..options };
        let engine = Engine::start(options)?;
        engine.core.lock.replace(Some(lock));
        Ok(engine)
    }

    /// Which engine runs the plans.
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
        let (number, spec, directory) = self.core.name(spec);
        let (log, report) =
            self.core.blocking(number, |disk| PartitionLog::open(disk, spec, options, now()))?;
        let cell = self.core.add(number, log, directory);
        Ok((Partition::new(self.core.clone(), cell), report))
    }

    /// Opens the partition that lies in its place, or makes it. A partition that is open already is
    /// returned as it is. The topic id that an existing partition carries stays. Its files are
    /// checked from the first segment on, which takes a while for a large log, since nothing says
    /// how they were left.
    ///
    /// # Errors
    /// [`EngineError::Directory`], [`EngineError::Metadata`], and those of [`Engine::create`] and
    /// [`Engine::open`].
    pub async fn open_or_create(&self, spec: PartitionSpec) -> Result<Partition, EngineError> {
        let name = format!("{}-{}", spec.topic, spec.partition);
        let directory = self.core.options.directory.join(name);
        while let Some(cell) = self.core.cell_at(&directory) {
            if !cell.is_being_created.get() {
                return Ok(Partition::new(self.core.clone(), cell));
            }
            cell.loaded.notified().await;
        }
        if !fs::is_dir(&directory) {
            return self.create(spec).await;
        }
        let path = directory.join(partition_metadata::FILE_NAME);
        let topic_id = match fs::read(&path) {
            Ok(bytes) => partition_metadata::parse(&bytes)
                .map_err(|error| EngineError::Metadata { path, error })?,
            // Kafka before 2.8, or a kill while it was made: opening writes the file.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => spec.topic_id,
            Err(error) => return Err(EngineError::Directory { path, error }),
        };
        let opening = Opening {
            clean: false,
            recovery_point: None,
            log_start: None,
            leader_epoch_bump: true,
        };
        writeback_errors::collect(&directory, None);
        let epoch = Some(spec.leader_epoch);
        let tears_unacknowledged = spec.config.durability() == Durability::Device;
        let (partition, report) = self.open(PartitionSpec { topic_id, ..spec }, opening)?;
        if report.is_lossy() {
            logger::error!(partition = %partition.directory().display(), "{report}");
        }
        let evidence = Evidence { tears_unacknowledged, ..Evidence::default() };
        let losses =
            LossReport::after_recovery(&mut partition.cell.log_mut(), &report, evidence, epoch);
        losses.tally().count(&self.core.stats);
        partition.become_leader(
            partition.leader_epoch().max(losses.epoch().unwrap_or(LeaderEpoch::NONE)),
        );
        Ok(partition)
    }

    /// All partitions of this engine.
    pub fn partitions(&self) -> Vec<Partition> {
        let cells = self.core.partitions.borrow();
        cells.values().map(|cell| Partition::new(self.core.clone(), cell.clone())).collect()
    }

    /// Counters and stage histograms as of now.
    pub fn stats(&self) -> ShardStats {
        let ring = self.core.storage.borrow_mut().below().ring().map(|ring| ring.counters());
        let stats = &self.core.stats;
        let cache = self.core.logs.borrow().cache_stats();
        let cache = cache.unwrap_or_default();
        stats.write_cache_bytes.set(cache.bytes.0);
        stats.unwritten_bytes.set(cache.unwritten.0);
        stats.unwritten_limit_bytes.set(cache.unwritten_max.0);
        stats.write_cache_full.set(cache.full);
        stats.space_waits.set(self.core.logs.borrow().space_waits());
        stats.timer_visits.set(self.core.logs.borrow().timer_visits());
        stats.direct_bytes.set(self.core.storage.borrow_mut().below().direct_bytes());
        self.core.stats.snapshot(ring, self.core.journal_stats())
    }

    /// How many descriptors its cache of open files has.
    pub(crate) fn cached_descriptors(&self) -> usize {
        self.core.storage.borrow_mut().below().cached_descriptors()
    }

    /// Clean stop: what is staged is written, then every log is trimmed, synced and closed. The
    /// engine is of no further use.
    ///
    /// Returns the partitions that could not be closed, with the reason.
    pub async fn close(&self) -> Vec<(PathBuf, String)> {
        self.core.stopped.set(true);
        self.core.in_turn(Logs::stop_scheduling_syncs);
        self.core.set_writeback_priority(WritebackPriority::Full);
        self.core.sync_in_pool();
        let cells = self.core.all_drained().await;
        self.core.background.retention_log.borrow_mut().write_all();
        let mut closing = Vec::new();
        let mut failed = Vec::new();
        for cell in &cells {
            if let LogState::ReadOnly(cause) | LogState::Offline(cause) = cell.log().state() {
                failed.push((cell.directory.to_path_buf(), cause.to_string()));
            }
            let plan = cell.log_mut().close(now());
            closing.push((cell.clone(), self.core.start(plan)));
        }
        self.core.enter_and_reap();
        for (cell, finished) in closing {
            let finished = finished.await.expect("the engine answers every plan");
            if let Err(failure) = finished.result {
                failed.push((cell.directory.to_path_buf(), failure.error.to_string()));
            }
            let was_closed = finished.result.is_ok();
            cell.log_mut().complete(finished, now());
            self.core.note_unsynced(&cell);
            if let Some(unsynced) = cell.unsynced.get().cloned() {
                on(&self.core.reporter, move || unsynced.report()).await;
            }
            let is_synced = cell.log().state() == LogState::Offline(Cause::Closed);
            if was_closed && is_synced {
                self.core.forget(&cell);
            }
        }
        // Last: until here it is what holds the newest records.
        let directory = &self.core.options.directory;
        let is_alone = self.core.lock.borrow().is_some() && self.core.options.journal.is_some();
        let left = match self.core.close_journal().await {
            None if is_alone => journals::retire_journals(directory).err().map(|it| it.to_string()),
            other => other,
        };
        failed.extend(left.map(|reason| (directory.clone(), format!("the journal: {reason}"))));
        self.core.lock.replace(None);
        failed
    }
}

/// Waits for blocking work that one of these threads does.
pub async fn on<T: Send + 'static>(
    workers: &Workers,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (done, outcome) = oneshot::channel();
    workers.run(move || drop(done.send(work())));
    outcome.await.expect("a panic ends the process")
}

fn storage(options: &EngineOptions) -> Result<Reopening<Storage>, EngineError> {
    let descriptors = options.files_max.min(limits::read().descriptors_for_files());
    Ok(match options.kind {
        EngineKind::Ring => {
            let mut ring = RingDisk::new(RingOptions {
                faults: options.faults.clone(),
                ..options.ring.clone()
            })?;
            let writes = options.ring.writes.unwrap_or_else(|| Writes::best_in(&options.directory));
            if writes == Writes::Inline {
                ring.write_inline(descriptors);
            }
            // Before Linux 6.9 each file of the table has a descriptor beside it.
            let most = if ring.is_all_in_chains() { usize::MAX } else { descriptors };
            let files_max = ring.files_max().min(most);
            Reopening::new(Storage::Ring(Box::new(ring)), files_max)
        }
        EngineKind::PlainFile => {
            let mut plain = PlainDisk::new(descriptors, options.faults.clone());
            if options.write_behind.is_some_and(|it| it.is_direct_on_plain_files) {
                plain.write_directly();
            }
            Reopening::new(Storage::Plain(Box::new(plain)), descriptors)
        }
    })
}

/// The wall clock, which the log gets as an argument.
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

    /// The next log's number and directory.
    pub(crate) fn name(&self, spec: PartitionSpec) -> (u32, LogSpec, Arc<Path>) {
        let number = self.next_number();
        let name = format!("{}-{}", spec.topic, spec.partition);
        let directory: Arc<Path> = self.options.directory.join(name).into();
        let spec = LogSpec {
            number,
            directory: directory.clone(),
            topic_id: spec.topic_id,
            config: spec.config,
            leader_epoch: spec.leader_epoch,
            jitter_seed: u64::from(number) ^ u64::from(std::process::id()),
        };
        (number, spec, directory)
    }

    /// A number that no other user of the disk has.
    pub(crate) fn next_number(&self) -> u32 {
        self.numbers.replace(self.numbers.get() + 1)
    }

    /// The engine has the partition from here on.
    pub(crate) fn add(
        &self,
        number: u32,
        log: PartitionLog,
        directory: Arc<Path>,
    ) -> Rc<PartitionCell> {
        self.in_turn(|logs| logs.insert(log));
        self.by_directory.borrow_mut().insert(directory.clone(), number);
        let cell = Rc::new(PartitionCell::new(number, self.logs.clone(), directory));
        cell.trust.borrow_mut().begin_at(cell.log().written_end());
        self.partitions.borrow_mut().insert(number, cell.clone());
        cell
    }

    /// Takes a partition out: nothing reaches it through the engine any more.
    pub(crate) fn forget(&self, cell: &PartitionCell) {
        if self.cell_at(&cell.directory).is_some_and(|it| it.number == cell.number) {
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
        self.cell(*self.by_directory.borrow().get(directory)?)
    }

    /// Whether a clean stop is in flight.
    pub fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    /// [`Logs::change`] for a partition that may have been taken out.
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

    /// Starts a plan whose outcome the caller waits for; it enters the kernel with the next
    /// [`Core::enter_and_reap`].
    pub(crate) fn start(&self, plan: Plan) -> oneshot::Receiver<Finished> {
        let (sender, receiver) = oneshot::channel();
        let former = self.runs.borrow_mut().insert(plan.tag, sender);
        assert!(former.is_none(), "two plans with one tag are under way");
        self.submit(plan);
        receiver
    }

    /// Brings an outcome to whoever waits for it, or else to the logs.
    fn finish(&self, finished: Finished) {
        let is_journal = self.logs.borrow().is_journal(finished.plan.tag.owner);
        self.pending_writes.borrow_mut().end(&finished.plan, is_journal);
        self.release_spared(finished.plan.tag);
        let waits = self.runs.borrow_mut().remove(&finished.plan.tag);
        match waits {
            // Whoever waited may have given up; the plan is over all the same.
            Some(waits) => drop(waits.send(finished)),
            None => self.complete(finished),
        }
    }

    /// Runs a plan on behalf of the caller.
    pub(crate) fn run(&self, plan: Plan) -> impl Future<Output = Finished> + use<> {
        let finished = self.start(plan);
        self.enter_and_reap();
        async move { finished.await.expect("the engine answers every plan") }
    }

    /// Whether a read could do without a plan, which costs as much as copying kilobytes. An
    /// error comes again in the plan.
    pub(crate) fn read_at_once(&self, file: FileId, at: Position, bytes: &mut [u8]) -> bool {
        let mut storage = self.storage.borrow_mut();
        if !storage.hold(file) {
            return false;
        }
        let is_read = storage.below().read_at_once(file, at, bytes);
        storage.release(file);
        is_read
    }

    /// Runs plans to their end on this thread, for straight-line code over the disk.
    pub(crate) fn blocking<T>(&self, owner: u32, code: impl FnOnce(&mut dyn Disk) -> T) -> T {
        let mut others = Vec::new();
        let outcome = code(&mut Aside::new(&mut *self.storage.borrow_mut(), &mut others, owner));
        for finished in others {
            self.finish(finished);
        }
        outcome
    }

    /// Submits a plan whose outcome goes to its log.
    pub(crate) fn submit(&self, mut plan: Plan) {
        self.spare_pinned(&mut plan);
        self.pending_writes.borrow_mut().begin(plan.tag);
        self.storage.borrow_mut().submit(plan);
    }

    /// Everything submitted enters the kernel; what is over already is completed at once, which
    /// with plain files is all that no other thread syncs.
    pub fn enter_and_reap(&self) {
        self.storage.borrow_mut().enter();
        self.reap();
    }

    /// Completes everything that is over. Looking for splices may come upon plans and the other way
    /// round, and the ring's descriptor tells of each once, so this ends when no outcome is left.
    fn reap(&self) {
        while self.reap_plan() || self.reap_send() || self.has_outcomes() {}
    }

    fn has_outcomes(&self) -> bool {
        self.storage.borrow_mut().below().ring().is_some_and(|ring| ring.has_outcomes())
    }

    fn reap_plan(&self) -> bool {
        let finished = self.storage.borrow_mut().reap(false);
        let Some(finished) = finished else { return false };
        self.finish(finished);
        true
    }

    fn reap_send(&self) -> bool {
        let sent = self.storage.borrow_mut().below().ring().and_then(RingDisk::reap_send);
        let Some(sent) = sent else { return false };
        let waits = self.sends.borrow_mut().remove(&sent.token);
        let waits = waits.expect("every splice was started here");
        if let Some(file) = waits.held {
            self.storage.borrow_mut().release(file);
        }
        // The connection may be gone; the splice is over all the same.
        let _ = waits.outcome.send(sent.result);
        true
    }

    /// With plain files, other threads wait for the syncs of appends from now on.
    pub fn sync_in_pool(&self) {
        if let Storage::Plain(plain) = self.storage.borrow_mut().below() {
            plain.sync_appends_in_background();
        }
    }

    /// A descriptor of an open file, for another thread.
    pub(crate) fn lend(&self, file: FileId) -> Result<OwnedFd, DiskError> {
        let lent = match self.storage.borrow_mut().below() {
            Storage::Ring(ring) => ring.lend(file),
            Storage::Plain(plain) => plain.lend(file),
        };
        self.reap();
        lent
    }

    /// Starts a splice of a file's bytes to a socket; `None` when they have to be copied, for want
    /// of a large pipe or of room for open files.
    pub fn send_slice(
        &self,
        slice: &ReadSlice,
        socket: &Rc<OwnedFd>,
    ) -> Option<oneshot::Receiver<Result<(), SendError>>> {
        let mut storage = self.storage.borrow_mut();
        let held = slice.pin().map(|pin| pin.file);
        if !storage.below().ring()?.has_large_pipe() || held.is_some_and(|it| !storage.hold(it)) {
            return None;
        }
        let token = self.read_number();
        let (outcome, receiver) = oneshot::channel();
        self.sends.borrow_mut().insert(token, Sending { _socket: socket.clone(), held, outcome });
        let ring = storage.below().ring().expect("it has pipes");
        ring.send_slice(slice.source(), slice.at, slice.length, socket.as_fd(), token);
        drop(storage);
        self.enter_and_reap();
        Some(receiver)
    }

    /// The number of a read that is told apart from all others.
    pub(crate) fn read_number(&self) -> u64 {
        let token = self.next_token.get();
        self.next_token.set(token + 1);
        token
    }

    /// Waits until nothing of any partition is staged or in flight; returns those that are left:
    /// while one was waited for, another may have become busy again, or be gone.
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

    /// Waits until nothing of the partition is staged or in flight.
    pub(crate) async fn drained(&self, cell: &Rc<PartitionCell>) {
        while cell.is_busy() {
            self.change(cell, |_| ());
            cell.until_idle().await;
        }
    }
}
