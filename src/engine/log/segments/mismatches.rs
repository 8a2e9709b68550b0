//! Mismatches: indexes, snapshots and checkpoints that were found to disagree with the log.
//!
//! Most of these files have no checksum, so a value from them is confirmed before it removes
//! records or makes them visible. A mismatch loses no record, but it points to a bad disk or a bad
//! restore, so the operator is told.

use crate::log::partition::PartitionLog;
use crate::logger;

/// The most mismatches that a log keeps. It drops the oldest first.
const MISMATCHES_MAX: usize = 16;

/// One file that disagrees with the `.log`, or with a checksummed copy of its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mismatch {
    /// The file's name, in the partition's folder or at the root of the data directory.
    pub file: String,
    /// The problem and the remedy that was applied, as a clause that follows the file's name.
    pub finding: String,
}

impl PartitionLog {
    /// Logs a mismatch and keeps it for monitoring, unless the log has it already.
    pub fn note_mismatch(&mut self, mismatch: Mismatch) {
        if self.mismatches.contains(&mismatch) {
            return;
        }
        logger::warn!("{}: {} {}", self.directory.display(), mismatch.file, mismatch.finding);
        if self.mismatches.len() == MISMATCHES_MAX {
            self.mismatches.remove(0);
        }
        self.mismatches.push(mismatch);
    }

    /// The mismatches found since the log was opened, oldest first.
    pub fn mismatches(&self) -> &[Mismatch] {
        &self.mismatches
    }

    /// Takes over the mismatches of `old_log`, the log that this log replaces after a resume.
    pub(in crate::log) fn inherit_mismatches(&mut self, old_log: &PartitionLog) {
        // The inherited mismatches are older, so they go to the front.
        self.mismatches.retain(|mismatch| !old_log.mismatches.contains(mismatch));
        self.mismatches.splice(..0, old_log.mismatches.iter().cloned());

        let excess = self.mismatches.len().saturating_sub(MISMATCHES_MAX);
        self.mismatches.drain(..excess);
    }
}
