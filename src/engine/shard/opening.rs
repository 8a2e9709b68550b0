//! Opening and making partitions on other threads. Recovery reads before it decides and so blocks:
//! it runs on another thread, on any core, and the finished log moves in.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;

use crate::disk::plain::PlainDisk;
use crate::disk::workers::Workers;
use crate::disk::{Disk, DiskError, Finished, Listed, Plan, StepFailure};
use crate::log::{LogSpec, PartitionLog};
use crate::shard::create::left_open;
use crate::shard::engine::{Engine, PartitionSpec, now, on};
use crate::shard::error::EngineError;
use crate::shard::partition::Partition;
use crate::shard::writeback_errors::recovery_disk;
use crate::units::{ByteCount, Position};

/// Partitions that one shard opens at a time. They mostly wait for the device.
pub const OPENINGS_MAX: usize = 32;

impl Engine {
    /// Does blocking work on another thread.
    pub(crate) async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        on(&self.core.workers, work).await
    }

    /// Takes in the log that `work` opens or makes on one of these threads.
    ///
    /// # Errors
    /// Those of `work`; [`EngineError::Disk`], [`EngineError::Stopped`].
    pub(crate) async fn bring<T: Send + 'static, E: From<EngineError> + Send + 'static>(
        &self,
        spec: PartitionSpec,
        workers: &Workers,
        work: impl FnOnce(&mut PlainDisk, LogSpec) -> Result<(PartitionLog, T), E> + Send + 'static,
    ) -> Result<(Partition, T), E> {
        let (number, spec, directory) = self.core.name(spec);
        let faults = self.core.options.faults.clone();
        if let Some(faults) = &faults {
            faults.before_opening();
        }
        let (log, outcome) =
            on(workers, move || work(&mut recovery_disk(usize::MAX, faults), spec)).await?;
        let Finished { plan, result } = self.core.run(log.move_in()).await;
        if let Err(StepFailure { step, error, .. }) = result {
            if 0 < step {
                self.core.run(Plan { tag: plan.tag, steps: left_open(&plan.steps[..step]) }).await;
            }
            return Err(EngineError::Disk { directory: directory.to_path_buf(), error }.into());
        }
        if self.core.is_stopped() {
            return Err(EngineError::Stopped.into());
        }
        let partition = Partition::new(self.core.clone(), self.core.add(number, log, directory));
        partition.check_opened_indexes();
        Ok((partition, outcome))
    }
}

impl Partition {
    /// Makes up for the looks of retention and cleaner that it has missed while it was not open.
    pub(crate) fn catch_up(&self) {
        if self.core.is_the_cleaners(&self.cell) {
            self.core.cleaner.look_soon();
        } else if self.core.background.has_retained.get() {
            self.core.retain_one(&self.cell, now());
        }
    }
}

/// A disk that runs no further plan once a flag is set. Any step of a recovery may be its last.
pub struct Interruptible<'a>(pub &'a mut PlainDisk, pub &'a AtomicBool);

impl Disk for Interruptible<'_> {
    fn submit(&mut self, plan: Plan) {
        self.0.submit(plan);
    }

    fn enter(&mut self) {}

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        self.0.reap(wait)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.0.list(directory)
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        self.0.length(directory, name)
    }

    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        self.0.sample(directory, places, length)
    }

    fn run(&mut self, plan: Plan) -> Finished {
        if !self.1.load(Ordering::Relaxed) {
            return self.0.run(plan);
        }
        let error = DiskError::Transient(Errno::CANCELED.raw_os_error());
        Finished { plan, result: Err(StepFailure { step: 0, partial: false, error }) }
    }
}
