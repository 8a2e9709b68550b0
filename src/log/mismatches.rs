//! Files beside the log that were found to disagree with it: indexes, snapshots and checkpoints.
//!
//! Most of them have no checksum, so a value that removes or shows records is confirmed first. A
//! mismatch costs no record, but it shows a bad disk or a bad restore, so the operator is told.

use super::partition::PartitionLog;

/// A log remembers so many, the newest.
const MISMATCHES_MAX: usize = 16;

/// One file that disagrees with the `.log`, or with a checksummed copy of its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mismatch {
    /// The file's name, in the partition's folder or at the root of the data directory.
    pub file: String,
    /// What was wrong and what was done about it, as a clause that follows the name.
    pub finding: String,
}

impl PartitionLog {
    /// Logs a mismatch and keeps it for monitoring, unless it is known.
    pub fn note_mismatch(&mut self, mismatch: Mismatch) {
        if self.mismatches.contains(&mismatch) {
            return;
        }
        tracing::warn!("{}: {} {}", self.directory.display(), mismatch.file, mismatch.finding);
        if self.mismatches.len() == MISMATCHES_MAX {
            self.mismatches.remove(0);
        }
        self.mismatches.push(mismatch);
    }

    /// Those found since the log was opened, oldest first.
    pub fn mismatches(&self) -> &[Mismatch] {
        &self.mismatches
    }

    /// After a resume.
    pub(super) fn inherit_mismatches(&mut self, before: &PartitionLog) {
        self.mismatches.retain(|it| !before.mismatches.contains(it));
        self.mismatches.splice(..0, before.mismatches.iter().cloned());
        self.mismatches.drain(..self.mismatches.len().saturating_sub(MISMATCHES_MAX));
    }
}
