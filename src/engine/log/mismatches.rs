//! Files beside the log that were found to disagree with it: indexes, snapshots and checkpoints.
//!
//! Most of them have no checksum, so a value that removes or shows records is confirmed first. A
//! mismatch costs no record, but it shows a bad disk or a bad restore, so the operator is told.

use super::partition::PartitionLog;
use super::recovery::RecoveryReport;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::OffsetCopy;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::logger;
use crate::units::Offset;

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
        logger::warn!("{}: {} {}", self.directory.display(), mismatch.file, mismatch.finding);
        if self.mismatches.len() == MISMATCHES_MAX {
            self.mismatches.remove(0);
        }
        self.mismatches.push(mismatch);
    }

    /// Those found since the log was opened, oldest first.
    pub fn mismatches(&self) -> &[Mismatch] {
        &self.mismatches
    }

    /// Notes the files that a recovery had to do without. A crash may tear a snapshot, so those
    /// count only after a clean stop.
    pub fn note_rebuilt(&mut self, report: &RecoveryReport, was_clean: bool) {
        let is_snapshot = |name: &&str| {
            SegmentFile::parse(name).is_some_and(|it| {
                (it.kind, it.suffix) == (FileKind::Snapshot, Suffix::None)
                    && report.log_start < it.base
            })
        };
        let removed = report.removed.iter().map(String::as_str).filter(is_snapshot);
        let snapshots = removed.filter(|_| was_clean && !report.is_lossy());
        let epochs = report.epochs_rebuilt && self.epochs.latest().is_some();
        for file in snapshots.chain(epochs.then_some(EPOCHS_NAME)) {
            let finding = "could not be read, and the batches were read instead".to_owned();
            self.note_mismatch(Mismatch { file: file.to_owned(), finding });
        }
    }

    /// What confirms the log's lines in the checkpoints at the next start.
    pub fn offset_copy(&self) -> OffsetCopy {
        let log_start = self.needs_log_start_checkpoint().then_some(self.cursors.log_start);
        let first = if self.housekeeping.is_renaming() { Offset(0) } else { self.first_base() };
        let segments = self.segments().map(|it| (it.base, it.size));
        OffsetCopy::new(self.topic_id, log_start, self.first_dirty(), first, segments)
    }

    /// After a resume.
    pub(super) fn inherit_mismatches(&mut self, before: &PartitionLog) {
        self.mismatches.retain(|it| !before.mismatches.contains(it));
        self.mismatches.splice(..0, before.mismatches.iter().cloned());
        self.mismatches.drain(..self.mismatches.len().saturating_sub(MISMATCHES_MAX));
    }
}
