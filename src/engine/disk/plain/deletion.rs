//! Runs the renames and unlinks of a deleted segment's files as one job of a thread. The plain-file
//! disk and the ring both do this, so that a deletion wakes the shard once and not for each file.

use rustix::fs::AtFlags;

use super::{rename, step_result, unlink};
use crate::disk::{DiskError, Step, errors};
use crate::format::names::Suffix;

/// Copies of consecutive steps that delete files. There is at least one.
pub(crate) struct Deletion {
    steps: Vec<Step>,
}

/// The result of a [`Deletion`].
pub(crate) struct Deleted {
    /// The index of the last step that ran: the step that failed, or else the final step. All
    /// steps before it have succeeded.
    pub(crate) passed: usize,
    /// The result of the step at that index.
    pub(crate) result: Result<(), DiskError>,
}

impl Deletion {
    /// Whether the step unlinks a file, or renames it to `.deleted`.
    pub(crate) fn includes(step: &Step) -> bool {
        match step {
            Step::Rename { to, .. } => to.name.ends_with(Suffix::Deleted.as_str()),
            Step::Remove { .. } => true,
            _ => false,
        }
    }

    /// Copies the leading steps that delete files. Returns `None` if there are none.
    pub(crate) fn at_start_of(steps: &[Step]) -> Option<Deletion> {
        let leading_steps = steps.iter().take_while(|step| Deletion::includes(step));
        let copies = leading_steps.map(|step| match step {
            Step::Rename { from, to } => Step::Rename { from: from.clone(), to: to.clone() },
            Step::Remove { place } => Step::Remove { place: place.clone() },
            _ => unreachable!("no other step deletes"),
        });
        let steps: Vec<Step> = copies.collect();
        (!steps.is_empty()).then_some(Deletion { steps })
    }

    /// Runs the steps in order, up to the first failure.
    pub(crate) fn run(&self) -> Deleted {
        for (passed, step) in self.steps.iter().enumerate() {
            if let Err(error) = run_step(step) {
                return Deleted { passed, result: Err(error) };
            }
        }
        Deleted { passed: self.steps.len() - 1, result: Ok(()) }
    }
}

/// Runs a rename or an unlink, and retries transient failures.
fn run_step(step: &Step) -> Result<(), DiskError> {
    let mut retries = 0;
    loop {
        let result = match step {
            Step::Rename { from, to } => rename(from, to),
            Step::Remove { place } => unlink(place, AtFlags::empty()),
            _ => unreachable!("no other step deletes"),
        };
        match step_result(step, result) {
            Err(error) if errors::is_retried(step, 0, error, retries) => retries += 1,
            result => return result,
        }
    }
}
