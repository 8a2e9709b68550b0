//! Making a partition: all of it, or nothing is left open.

use std::io;
use std::rc::Rc;

use tokio::sync::oneshot;

use crate::disk::plain::list_directory;
use crate::disk::plan::Steps;
use crate::disk::{DiskError, Plan, Step};
use crate::log::recovery::has_records;
use crate::log::{LogSpec, PartitionLog};
use crate::shard::engine::{Core, Engine, PartitionSpec, now};
use crate::shard::error::EngineError;
use crate::shard::partition::{Partition, PartitionCell};
use crate::shard::runtime;
use crate::units::Timestamp;

impl Engine {
    /// Makes a new partition: its directory and first files are there when this returns. In a task
    /// of its own: whoever wants it may give up, and a log whose plan nobody brings to its end
    /// could never be closed.
    ///
    /// # Errors
    /// [`EngineError::Disk`], [`EngineError::Stopped`]; [`EngineError::Directory`] where records
    /// lie in its place.
    pub async fn create(&self, spec: PartitionSpec) -> Result<Partition, EngineError> {
        self.create_with(spec, PartitionLog::create).await
    }

    pub(super) async fn create_with(
        &self,
        spec: PartitionSpec,
        create: fn(LogSpec, Timestamp) -> (PartitionLog, Plan),
    ) -> Result<Partition, EngineError> {
        // Nobody would close it.
        if self.core.is_stopped() {
            return Err(EngineError::Stopped);
        }
        let (number, spec, directory) = self.core.name(spec);
        if list_directory(&directory).is_ok_and(|listed| has_records(&listed)) {
            let error = io::Error::new(io::ErrorKind::AlreadyExists, "it has records: open it");
            return Err(EngineError::Directory { path: directory.to_path_buf(), error });
        }
        let (log, plan) = create(spec, now());
        let cell = self.core.add(number, log, directory);
        cell.is_being_created.set(true);
        let core = self.core.clone();
        let making = cell.clone();
        let (outcome, made) = oneshot::channel();
        runtime::spawn(async move {
            let made = core.made(&making, plan).await;
            if made.is_err() {
                core.forget(&making);
            }
            making.is_being_created.set(false);
            making.loaded.notify_waiters();
            // Whoever waited may have given up.
            let _ = outcome.send(made);
        });
        match made.await.expect("the task lives as long as its runtime") {
            Ok(()) => Ok(Partition::new(self.core.clone(), cell)),
            Err(error) => Err(EngineError::Disk { directory: cell.directory.to_path_buf(), error }),
        }
    }
}

impl Core {
    /// Runs the plan that makes a log, again as long as the log says that this is worth it.
    async fn made(&self, cell: &Rc<PartitionCell>, mut plan: Plan) -> Result<(), DiskError> {
        loop {
            let finished = self.run(plan).await;
            let Err(failure) = finished.result else {
                self.complete(finished);
                return Ok(());
            };
            let tag = finished.plan.tag;
            let open = left_open(&finished.plan.steps[..failure.step]);
            self.complete(finished);
            let again = cell.log_mut().plan(now());
            match again {
                Some(again) => plan = again,
                None => {
                    if !open.is_empty() {
                        self.run(Plan { tag, steps: open }).await;
                    }
                    return Err(failure.error);
                }
            }
        }
    }
}

/// Closes what these steps have opened and not closed.
pub fn left_open(steps: &[Step]) -> Steps {
    let opened = steps.iter().filter_map(|step| match step {
        Step::Create { file, .. } | Step::Open { file, .. } => Some(Step::Close { file: *file }),
        _ => None,
    });
    opened.filter(|close| !steps.contains(close)).collect()
}
