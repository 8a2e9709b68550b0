//! Opens and creates partitions on other threads.
//!
//! Recovery has to read before it can decide its next step, and so it blocks. It therefore runs on
//! a worker thread, on any core, and the shard takes over the finished log.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;

use super::engine::{Engine, PartitionSpec};
use super::partition::Partition;
use crate::disk::plain::PlainDisk;
use crate::disk::workers::Workers;
use crate::disk::{Disk, DiskError, Finished, Listed, Plan, StepFailure};
use crate::log::{LogSpec, PartitionLog};
use crate::shard::directory::{EngineError, recovery_disk};
use crate::shard::runtime::on;
use crate::units::{ByteCount, Position};

impl Engine {
    /// Does blocking work on another thread.
    pub(crate) async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        on(self.core.host.workers(), work).await
    }

    /// Runs `work` on one of the `workers` to open or create a log, and adds that log to the shard.
    /// Returns the partition, and the other value that `work` has returned.
    ///
    /// # Errors
    /// The error of `work`, [`EngineError::Disk`] or [`EngineError::Stopped`].
    pub(crate) async fn open_on_worker<T: Send + 'static, E: From<EngineError> + Send + 'static>(
        &self,
        spec: PartitionSpec,
        workers: &Workers,
        work: impl FnOnce(&mut PlainDisk, LogSpec) -> Result<(PartitionLog, T), E> + Send + 'static,
    ) -> Result<(Partition, T), E> {
        let log_spec = self.new_log_spec(spec);
        let number = log_spec.number;
        let directory = log_spec.directory.clone();
        let faults = self.core.options.faults.clone();
        if let Some(faults) = &faults {
            faults.before_opening();
        }
        let open_log = move || work(&mut recovery_disk(usize::MAX, faults), log_spec);
        let (log, outcome) = on(workers, open_log).await?;

        // The worker had a disk of its own, so the shard's disk has to open the files again.
        if let Err(error) = self.core.runner.move_in(log.move_in()).await {
            return Err(EngineError::Disk { directory: directory.to_path_buf(), error }.into());
        }
        if self.core.is_stopped() {
            return Err(EngineError::Stopped.into());
        }

        let cell = self.add(number, log, directory);
        self.core.upkeep.check_opened_indexes(&cell);
        Ok((Partition::new(self.core.clone(), cell), outcome))
    }
}

/// Wraps a disk, and fails every [`Disk::run`] once the flag is set. This is safe because a
/// recovery may be interrupted after any step.
pub struct Interruptible<'a> {
    /// The disk that does the work.
    pub disk: &'a mut PlainDisk,
    /// The flag that another thread sets to end the work.
    pub is_interrupted: &'a AtomicBool,
}

impl Disk for Interruptible<'_> {
    fn submit(&mut self, plan: Plan) {
        self.disk.submit(plan);
    }

    fn enter(&mut self) {}

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        self.disk.reap(wait)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.disk.list(directory)
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        self.disk.length(directory, name)
    }

    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        self.disk.sample(directory, places, length)
    }

    fn run(&mut self, plan: Plan) -> Finished {
        if !self.is_interrupted.load(Ordering::Relaxed) {
            return self.disk.run(plan);
        }
        let error = DiskError::Transient(Errno::CANCELED.raw_os_error());
        Finished { plan, result: Err(StepFailure { step: 0, partial: false, error }) }
    }
}
