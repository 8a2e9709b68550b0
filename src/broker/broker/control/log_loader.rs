//! Opens or makes a partition's log on another thread, and hands it to its shard.
//!
//! These steps are the same in a standalone server and in a cluster. `standalone_loader` and
//! `replica_loader` decide which folder is the partition's own, and how to deal with damage.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::files::checkpoints::{Lines, PartitionKey};
use crate::broker::files::directory::{DirectoryError, folder_in};
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::offset_copies::Confirmed;
use crate::broker::files::startup_state::StartupState;
use crate::broker::files::tiered::{self, RemoteRecords};
use crate::broker::metadata::image::{Overrides, Topic};
use crate::broker::state::replicas::Past;
use crate::broker::state::{BrokerShard, Shared};
use crate::disk::plain::PlainDisk;
use crate::disk::reserve::{Loan, Need};
use crate::disk::{Disk, DiskError, Plan};
use crate::format::journal::PartitionName;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::{Interruptible, Recovered};
use crate::log::{LogSpec, OpenError, OpenOptions, Opening, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::{EngineError, Partition, PartitionSpec, now};
use crate::units::{Offset, PartitionId, Timestamp};

/// The partition that is being loaded. Its methods block.
pub(super) struct LogLoader {
    pub shared: Arc<Shared>,
    pub key: PartitionKey,
    pub name: PartitionName,
    pub past: Past,
}

/// Runs `attempt`. With a `need`, it is repeated for as long as it lacks space and the disk reserve
/// can release another piece. The argument of `attempt` says whether the reserve has released any.
pub(super) async fn with_reserve<T>(
    log_dir: &LogDir,
    need: Option<Need>,
    mut attempt: impl AsyncFnMut(bool) -> Result<T, LoadFailure>,
) -> Result<T, LoadFailure> {
    let mut loan = need.map(|need| log_dir.reserve.loan(need, "the opening of a partition"));
    let mut has_borrowed = false;
    loop {
        let outcome = attempt(has_borrowed).await;
        let lacks_space = matches!(outcome, Err(LoadFailure::Shortage(DiskError::NoSpace, _)));
        if !lacks_space || !loan.as_mut().is_some_and(Loan::extend) {
            return outcome;
        }
        has_borrowed = true;
    }
}

/// Runs `work` on another thread, and moves the log that it returns into the shard's engine.
pub(super) async fn load<T: Send + 'static>(
    broker: &BrokerShard,
    topic: &Topic,
    partition: PartitionId,
    past: Past,
    work: impl FnOnce(LogLoader, &mut PlainDisk, LogSpec) -> Result<(PartitionLog, T), LoadFailure>
    + Send
    + 'static,
) -> Result<(Partition, T), LoadFailure> {
    if past == Past::OfLastRun && broker.shared.is_stopping.load(Ordering::Relaxed) {
        return Err(LoadFailure::Stopped);
    }
    // A replica may have had an earlier log in this run. The commit journal must first be done with
    // that log's batches.
    let journaled = broker.replicas.journaled.borrow().get(&(topic.id, partition)).copied();
    if let Some(record) = journaled
        && !broker.engine.await_record(record).await
    {
        let reason = "the commit journal still has batches of its former log";
        return Err(LoadFailure::Failed(reason.to_owned()));
    }

    let spec = PartitionSpec {
        topic: topic.name.clone(),
        partition,
        topic_id: topic.id,
        config: broker.config_of(topic),
        leader_epoch: topic.leader_epoch(partition).expect("a partition of the topic"),
    };
    let name = PartitionName { topic: topic.id, partition };
    let key = (topic.name.clone(), partition);
    let loader = LogLoader { shared: broker.shared.clone(), key, name, past };
    // New partitions are made on threads of low priority, if there are any.
    let workers = match &broker.openings.makers {
        Some(makers) if past == Past::New => makers,
        Some(_) | None => broker.engine.core().host.workers(),
    };
    broker.engine.open_on_worker(spec, workers, |disk, spec| work(loader, disk, spec)).await
}

/// Applies what a partition has missed while it was not open, such as a change of its configs.
pub(super) fn activate(broker: &BrokerShard, topic: &Topic, partition: &Partition) {
    broker.reconfigure(partition, topic);
    partition.set_first_dirty(partition.first_dirty());
    partition.catch_up();
    if topic.name.is_internal() {
        partition.keep_writable();
        partition.prioritize();
    }
}

impl LogLoader {
    pub fn log_dir(&self) -> &LogDir {
        let (topic, number) = &self.key;
        self.shared.log_dir_of(topic, *number)
    }

    pub fn state(&self) -> &StartupState {
        self.log_dir().startup_state()
    }

    /// Fails for a folder that lacks records which are in Kafka's remote storage.
    pub fn refuse_tiered(&self, configs: &Overrides) -> Result<(), LoadFailure> {
        match remote_records(self.log_dir(), &self.key, configs)? {
            Some(records) => Err(LoadFailure::Failed(records.to_string())),
            None => Ok(()),
        }
    }

    /// Removes the partition's offsets beyond `end` from the checkpoint files.
    pub fn cut_checkpoints(&self, end: Offset) -> Result<(), LoadFailure> {
        Ok(self.state().checkpoints.cut(&self.log_dir().root, &self.key, end)?)
    }

    /// Clears the folder's copy of the checkpointed offsets. Call this when the log begins anew or
    /// is adopted.
    pub fn forget_offset_copy(&self) {
        self.log_dir().root.copies.forget(&self.key, self.name.topic);
    }

    /// Returns the partition's lines in the checkpoint files, and how far its folder confirms them.
    pub fn confirm(&self) -> Result<(Lines, Confirmed), LoadFailure> {
        if self.past == Past::New {
            self.cut_checkpoints(Offset(0))?;
        }
        let lines = self.state().checkpoints.lines(&self.key);
        let confirmed = self.log_dir().root.copies.confirm(&self.key, self.name.topic, lines)?;
        Ok((lines, confirmed))
    }

    /// Makes the folder and the files of an empty log.
    pub fn create(
        &self,
        disk: &mut PlainDisk,
        spec: LogSpec,
        new_log: fn(LogSpec, Timestamp) -> (PartitionLog, Plan),
    ) -> Result<PartitionLog, EngineError> {
        self.forget_offset_copy();
        let (mut log, plan) = new_log(spec, now());
        let directory = log.directory().to_path_buf();
        let finished = disk.run(plan);
        finished.result.map_err(|failure| EngineError::Disk { directory, error: failure.error })?;
        log.complete(finished, now());
        Ok(log)
    }

    /// Opens the log in the folder. `options` adds the caller's handling of damage.
    pub fn recover<'a>(
        &self,
        disk: &mut dyn Disk,
        spec: LogSpec,
        is_clean: bool,
        confirmed: Confirmed,
        options: impl FnOnce(Opening) -> OpenOptions<'a>,
    ) -> Result<Recovered, OpenError> {
        let opening = Opening {
            clean: is_clean,
            recovery_point: self.state().checkpoints.recovery_point(&self.key),
            log_start: confirmed.log_start,
            leader_epoch_bump: false,
        };
        let compacted_to = confirmed.first_dirty.unwrap_or_default();
        let options = OpenOptions { compacted_to, ..options(opening) };
        let mut recovered = Recovered::open(disk, spec, options)?;
        let Recovered { log, report, .. } = &mut recovered;

        log.set_first_dirty(confirmed.first_dirty.filter(|offset| *offset <= report.log_end));
        let mismatches =
            confirmed.mismatches.into_iter().chain(self.log_dir().root.take_mismatches());
        for mismatch in mismatches {
            log.note_mismatch(mismatch);
        }
        Ok(recovered)
    }

    /// Runs `work` on a disk whose operations fail once [`LogLoader::is_interrupted`] is true.
    pub fn interruptible<T>(
        &self,
        disk: &mut PlainDisk,
        work: impl FnOnce(&mut dyn Disk) -> T,
    ) -> T {
        if self.may_stop() {
            work(&mut Interruptible { disk, is_interrupted: &self.shared.is_stopping })
        } else {
            work(disk)
        }
    }

    /// Whether the broker is stopping and does not wait for this recovery.
    pub fn is_interrupted(&self) -> bool {
        self.may_stop() && self.shared.is_stopping.load(Ordering::Relaxed)
    }

    /// Whether a stop may interrupt this recovery. That is not allowed if the last stop was clean,
    /// because a clean directory must not be left with a partition that is half open.
    fn may_stop(&self) -> bool {
        self.past == Past::OfLastRun && !self.state().was_clean
    }
}

/// The records in remote storage that the partition's folder lacks, if there are any.
pub(super) fn remote_records(
    log_dir: &LogDir,
    key: &PartitionKey,
    configs: &Overrides,
) -> Result<Option<RemoteRecords>, DirectoryError> {
    let folder = folder_in(log_dir.path(), key);
    tiered::remote_records(&folder, configs, log_dir.startup_state().checkpoints.lines(key))
}

/// Logs a recovery's report, at a level that fits what it has found.
pub(crate) fn log_recovery(key: &PartitionKey, report: &RecoveryReport) {
    let (topic, partition) = key;
    if let Some(first) = report.strangers.first() {
        let count = report.strangers.len();
        logger::warn!(
            "{topic}-{partition}: no files of a log, left alone: {count}, {first:?} first"
        );
    }
    if report.is_lossy() {
        logger::error!("{topic}-{partition}: {report}");
    } else if !report.lost_markers.is_empty() {
        logger::warn!("{topic}-{partition}: {report}");
    } else if report.is_uneventful() {
        logger::debug!("{topic}-{partition}: {report}");
    } else {
        logger::info!("{topic}-{partition}: {report}");
    }
}
