//! One shard's engine: its start, the opening of its partitions, and its stop.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use super::partition::Partition;
use crate::disk::scheduler::Scheduler;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{fs, thread_group};
use crate::format::names::TopicName;
use crate::format::partition_metadata;
use crate::log::{
    Cause, Durability, LogConfig, LogSpec, LogState, Logs, OpenOptions, Opening, PartitionLog,
    RecoveryReport,
};
use crate::logger;
use crate::shard::core::Core;
use crate::shard::directory::journal_preparation;
use crate::shard::directory::{
    DataDirectory, DirectoryOptions, EngineError, Hosting, LastStop, Recovered, ReplayLimits,
};
use crate::shard::options::EngineOptions;
use crate::shard::partitions::PartitionCell;
use crate::shard::plans::{CloseJournalError, EngineKind};
use crate::shard::runtime::stats::ShardStats;
use crate::shard::runtime::{now, on};
use crate::units::{ByteCount, LeaderEpoch, PartitionId, TopicId};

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

impl Engine {
    /// Starts the engine on this thread's runtime (see [`crate::runtime::run`]).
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
        Ok(Engine { core: Core::start(options, scheduler)? })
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
        let id = journal_preparation::directory_id(directory.path())?;
        let journals = directory.replay(id, options.journals, ReplayLimits::default())?;
        let journal = journals.refuse_conflicts()?.files.pop();
        directory.take_clean_marker()?;

        let engine = Engine::start(EngineOptions { journal, ..options })?;
        engine.core.host.set_hosting(Hosting::Alone(directory));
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
        let log_spec = self.new_log_spec(spec);
        let number = log_spec.number;
        let directory = log_spec.directory.clone();
        let (log, report) = self
            .core
            .runner
            .blocking(number, |disk| PartitionLog::open(disk, log_spec, options, now()))?;
        let cell = self.add(number, log, directory);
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
        let directory = self.directory_of(&spec);
        while let Some(cell) = self.core.partitions.cell_at(&directory) {
            if !cell.is_being_created() {
                return Ok(Partition::new(self.core.clone(), cell));
            }
            cell.until_loaded().await;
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
        let log_spec = self.new_log_spec(PartitionSpec { topic_id, ..spec });
        let number = log_spec.number;
        let options = OpenOptions::new(Opening { leader_epoch_bump: true, ..Opening::UNKNOWN });
        let mut recovered =
            self.core.runner.blocking(number, |disk| Recovered::open(disk, log_spec, options))?;
        if recovered.report.is_lossy() {
            logger::error!(partition = %directory.display(), "{}", recovered.report);
        }
        let losses = recovered.report_losses(LastStop::Unknown);
        losses.tally().count(&self.core.stats);
        recovered.lead(LastStop::Unknown, &losses);

        let cell = self.add(number, recovered.log, directory.into());
        Ok(Partition::new(self.core.clone(), cell))
    }

    /// All partitions of this engine.
    pub fn partitions(&self) -> Vec<Partition> {
        let cells = self.core.partitions.cells();
        cells.into_iter().map(|cell| Partition::new(self.core.clone(), cell)).collect()
    }

    /// A snapshot of the shard's counters and latency histograms.
    pub fn stats(&self) -> ShardStats {
        self.core.runner.snapshot()
    }

    /// Stops cleanly: writes the staged batches, and then trims, syncs and closes every log. The
    /// engine can't be used afterwards.
    ///
    /// Returns the directory of each partition that could not be closed, with the reason. A failure
    /// of the journal is listed under the data directory.
    pub async fn close(&self) -> Vec<(PathBuf, String)> {
        if self.core.host.directory().is_some() {
            // A log that a full disk has made read-only cannot be closed in order. The host has
            // lent space from the reserve, so such a log can resume now.
            self.core.upkeep.resume_for_stop().await;
        }
        self.core.partitions.stop();
        self.core.runner.notify_turn_ended();
        self.core.runner.in_turn(Logs::stop_scheduling_syncs);
        self.core.runner.set_writeback_priority(WritebackPriority::Full);
        self.core.runner.sync_in_pool();
        let cells = self.core.runner.all_drained().await;
        self.core.partitions.retention_log().write_all();

        let mut failures = self.close_logs(&cells).await;

        // The journal is closed last, because until now it held the newest records.
        if let Err(reason) = self.close_and_retire_journal().await {
            let directory = self.core.options.directory.clone();
            failures.push((directory, format!("the journal: {reason}")));
        }
        self.core.upkeep.write_closing_points(&cells).await;
        self.core.host.set_hosting(Hosting::Detached);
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
            let receiver = self.core.runner.start(plan);
            closing.push((cell, receiver));
        }
        self.core.runner.enter_and_reap();

        for (cell, receiver) in closing {
            let finished = receiver.await.expect("the engine answers every plan");
            if let Err(failure) = finished.result {
                failures.push((cell.directory.to_path_buf(), failure.error.to_string()));
            }
            let has_plan_succeeded = finished.result.is_ok();
            cell.log_mut().complete(finished, now());

            self.core.partitions.note_unsynced(cell);
            if let Some(unsynced) = cell.unsynced() {
                on(self.core.host.reporter(), move || unsynced.report()).await;
            }
            let is_synced = cell.log().state() == LogState::Offline(Cause::Closed);
            if has_plan_succeeded && is_synced {
                self.core.runner.forget(cell);
            }
        }
        failures
    }

    /// Empties and closes the shard's journal. An engine that has locked the data directory is its
    /// only shard, and so also retires the directory's journals.
    async fn close_and_retire_journal(&self) -> Result<(), CloseJournalError> {
        self.core.runner.close_journal().await?;
        if self.core.options.journal.is_some() {
            self.core.host.retire_own_journals().map_err(CloseJournalError::Retire)?;
        }
        Ok(())
    }

    /// Bounds the disk space that a start after a crash needs for the records that only the commit
    /// journal has. Beyond it, acknowledgements wait until more is written to the files.
    #[doc(hidden)]
    pub fn limit_unwritten(&self, bytes_max: ByteCount) {
        self.core.partitions.logs_mut().limit_unwritten(bytes_max);
    }

    /// The directory of a partition's files.
    fn directory_of(&self, spec: &PartitionSpec) -> PathBuf {
        self.core.options.directory.join(format!("{}-{}", spec.topic, spec.partition))
    }

    /// Gives a partition a new log number and its directory.
    pub(super) fn new_log_spec(&self, spec: PartitionSpec) -> LogSpec {
        let number = self.core.partitions.next_number();
        LogSpec {
            number,
            directory: self.directory_of(&spec).into(),
            topic_id: spec.topic_id,
            config: spec.config,
            leader_epoch: spec.leader_epoch,
            jitter_seed: u64::from(number) ^ u64::from(std::process::id()),
        }
    }

    /// Adds a log to the engine, and returns its cell.
    pub(super) fn add(
        &self,
        number: u32,
        log: PartitionLog,
        directory: Arc<Path>,
    ) -> Rc<PartitionCell> {
        // The log may get records before the shard's first tick.
        self.core.upkeep.follow_free_space();
        self.core.runner.in_turn(|logs| logs.insert(log));
        self.core.partitions.add_cell(number, directory)
    }
}
