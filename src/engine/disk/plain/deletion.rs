//! The renames and unlinks of a deleted segment's files, as one job for a thread. Both real disks
//! use it, so a deletion wakes the shard once and not for each file.

use rustix::fs::AtFlags;

use super::{outcome, rename, unlink};
use crate::disk::{DiskError, Step, errors};
use crate::format::names::Suffix;

/// Copies of consecutive steps that delete files. There is at least one.
pub(crate) struct Deletion {
    steps: Vec<Step>,
}

/// How far a [`Deletion`] has come.
pub(crate) struct Deleted {
    /// How many steps succeeded before the last one that ran.
    pub(crate) passed: usize,
    /// The result of that last step.
    pub(crate) result: Result<(), DiskError>,
}

impl Deletion {
    /// Whether the step unlinks a file, or renames it to `.deleted`.
    pub(crate) fn includes(step: &Step) -> bool {
        match step {
            Step::Rename { to, .. } => to.name.ends_with(Suffix::Deleted.as_str()),
            _ => matches!(step, Step::Remove { .. }),
        }
    }

    /// The deletion that these steps begin with, if any.
    pub(crate) fn at_start_of(steps: &[Step]) -> Option<Deletion> {
        let leading = steps.iter().take_while(|step| Deletion::includes(step));
        let copies = leading.map(|step| match step {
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
            if let Err(error) = carry_out(step) {
                return Deleted { passed, result: Err(error) };
            }
        }
        Deleted { passed: self.steps.len() - 1, result: Ok(()) }
    }
}

fn carry_out(step: &Step) -> Result<(), DiskError> {
    let mut retries = 0;
    loop {
        let result = match step {
            Step::Rename { from, to } => rename(from, to),
            Step::Remove { place } => unlink(place, AtFlags::empty()),
            _ => unreachable!("no other step deletes"),
        };
        match outcome(step, result) {
            Err(error) if errors::is_retried(step, 0, error, retries) => retries += 1,
            result => return result,
        }
    }
}
