//! Creates or opens the files of a log on the shard's disk. After a failure, none of them is open.

use std::rc::Rc;

use super::PlanRunner;
use crate::disk::plan::Steps;
use crate::disk::{DiskError, Finished, Plan, Step, StepFailure};
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::now;

impl PlanRunner {
    /// Runs the plan that creates a log's files. Retries for as long as the log offers a new plan.
    pub(crate) async fn create_files(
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

    /// Opens the files of a log that a worker has made on a disk of its own, either all or none.
    pub(crate) async fn move_in(&self, plan: Plan) -> Result<(), DiskError> {
        let Finished { plan, result } = self.run(plan).await;
        let Err(StepFailure { step: failed_step, error, .. }) = result else { return Ok(()) };

        // Close the files that the steps before the failure have opened.
        if 0 < failed_step {
            let closes = left_open(&plan.steps[..failed_step]);
            self.run(Plan { tag: plan.tag, steps: closes }).await;
        }
        Err(error)
    }
}

/// Returns a `Close` step for each file that `steps` open and do not close.
fn left_open(steps: &[Step]) -> Steps {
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
