//! Creates a partition. If that fails, none of the partition's files stays open.

use std::io;

use tokio::sync::oneshot;

use super::engine::{Engine, PartitionSpec};
use super::partition::Partition;
use crate::disk::Plan;
use crate::disk::plain::list_directory;
use crate::log::recovery::has_records;
use crate::log::{LogSpec, PartitionLog};
use crate::shard::directory::EngineError;
use crate::shard::runtime::{now, supervision};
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
        let log_spec = self.new_log_spec(spec);
        let number = log_spec.number;
        let directory = log_spec.directory.clone();
        if list_directory(&directory).is_ok_and(|entries| has_records(&entries)) {
            let error = io::Error::new(io::ErrorKind::AlreadyExists, "it has records: open it");
            return Err(EngineError::Directory { path: directory.to_path_buf(), error });
        }

        let (log, plan) = create(log_spec, now());
        let cell = self.add(number, log, directory);
        cell.set_being_created(true);

        let core = self.core.clone();
        let task_cell = cell.clone();
        let (sender, receiver) = oneshot::channel();
        supervision::spawn(async move {
            let result = core.runner.create_files(&task_cell, plan).await;
            if result.is_err() {
                core.runner.forget(&task_cell);
            }
            task_cell.set_being_created(false);
            task_cell.notify_loaded();
            // The caller may have dropped its future.
            let _ = sender.send(result);
        });

        match receiver.await.expect("the task lives as long as its runtime") {
            Ok(()) => Ok(Partition::new(self.core.clone(), cell)),
            Err(error) => Err(EngineError::Disk { directory: cell.directory.to_path_buf(), error }),
        }
    }
}
