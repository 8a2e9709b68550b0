//! Creates a partition. If that fails, none of the partition's files stays open.

use std::io;
use std::rc::Rc;

use tokio::sync::oneshot;

use super::engine::{Engine, PartitionSpec};
use super::partition::Partition;
use crate::disk::plain::list_directory;
use crate::disk::plan::Steps;
use crate::disk::{DiskError, Plan, Step};
use crate::log::recovery::has_records;
use crate::log::{LogSpec, PartitionLog};
use crate::shard::core::Core;
use crate::shard::directory::EngineError;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::clock::now;
use crate::shard::runtime::supervision;
use crate::units::Timestamp;

impl Engine {
    /// Creates a partition. Its directory and first files exist when this returns.
    ///
    /// The work continues in a task of its own even if the caller drops the future, because a log
    /// whose plan never completes could never be closed.
    ///
    /// # Errors
    /// [`EngineError::Disk`] or [`EngineError::Stopped`], and [`EngineError::Directory`] if the
    /// partition's directory already holds records.
    pub async fn create(&self, spec: PartitionSpec) -> Result<Partition, EngineError> {
        self.create_with(spec, PartitionLog::create).await
    }

    /// Like [`Engine::create`], with `create` to build the log and the plan for its files.
    pub(super) async fn create_with(
        &self,
        spec: PartitionSpec,
        create: fn(LogSpec, Timestamp) -> (PartitionLog, Plan),
    ) -> Result<Partition, EngineError> {
        // A stopped engine would never close the log.
        if self.core.is_stopped() {
            return Err(EngineError::Stopped);
        }
        let log_spec = self.core.new_log_spec(spec);
        let number = log_spec.number;
        let directory = log_spec.directory.clone();
        if list_directory(&directory).is_ok_and(|entries| has_records(&entries)) {
            let error = io::Error::new(io::ErrorKind::AlreadyExists, "it has records: open it");
            return Err(EngineError::Directory { path: directory.to_path_buf(), error });
        }

        let (log, plan) = create(log_spec, now());
        let cell = self.core.add(number, log, directory);
        cell.is_being_created.set(true);

        let core = self.core.clone();
        let task_cell = cell.clone();
        let (sender, receiver) = oneshot::channel();
        supervision::spawn(async move {
            let result = core.create_files(&task_cell, plan).await;
            if result.is_err() {
                core.forget(&task_cell);
            }
            task_cell.is_being_created.set(false);
            task_cell.loaded.notify_waiters();
            // The caller may have dropped its future.
            let _ = sender.send(result);
        });

        match receiver.await.expect("the task lives as long as its runtime") {
            Ok(()) => Ok(Partition::new(self.core.clone(), cell)),
            Err(error) => Err(EngineError::Disk { directory: cell.directory.to_path_buf(), error }),
        }
    }
}

impl Core {
    /// Runs the plan that creates a log's files. Retries for as long as the log offers a new plan.
    async fn create_files(
        &self,
        cell: &Rc<PartitionCell>,
        mut plan: Plan,
    ) -> Result<(), DiskError> {
        loop {
            let finished = self.run(plan).await;
            let Err(failure) = finished.result else {
                self.complete(finished);
                return Ok(());
            };
            let tag = finished.plan.tag;
            let close_steps = left_open(&finished.plan.steps[..failure.step]);
            self.complete(finished);

            let retry = cell.log_mut().plan(now());
            let Some(retry) = retry else {
                if !close_steps.is_empty() {
                    self.run(Plan { tag, steps: close_steps }).await;
                }
                return Err(failure.error);
            };
            plan = retry;
        }
    }
}

/// Returns a `Close` step for each file that `steps` open and do not close.
pub fn left_open(steps: &[Step]) -> Steps {
    let mut close_steps = Steps::new();
    for step in steps {
        if let Step::Create { file, .. } | Step::Open { file, .. } = step {
            let close = Step::Close { file: *file };
            if !steps.contains(&close) {
                close_steps.push(close);
            }
        }
    }
    close_steps
}
