//! Mismatches: indexes, snapshots and checkpoints that were found to disagree with the log.
//!
//! Most of these files have no checksum, so a value from them is confirmed before it removes
//! records or makes them visible. A mismatch loses no record, but it points to a bad disk or a bad
//! restore, so the operator is told.

use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::OffsetCopy;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::partition::PartitionLog;
use crate::log::recovery::RecoveryReport;
use crate::logger;
use crate::units::Offset;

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

    /// Notes a mismatch for each file that a recovery could not read. A crash may tear a snapshot,
    /// so snapshots count only if `was_clean` says that the last stop was clean.
    pub fn note_rebuilt(&mut self, report: &RecoveryReport, was_clean: bool) {
        if was_clean && !report.is_lossy() {
            for name in &report.removed {
                let Some(file) = SegmentFile::parse(name) else { continue };
                let is_snapshot = file.kind == FileKind::Snapshot && file.suffix == Suffix::None;
                if is_snapshot && file.base > report.log_start {
                    self.note_unreadable(name);
                }
            }
        }
        if report.epochs_rebuilt && self.epochs.latest().is_some() {
            self.note_unreadable(EPOCHS_NAME);
        }
    }

    fn note_unreadable(&mut self, file: &str) {
        let finding = "could not be read, and the batches were read instead".to_owned();
        self.note_mismatch(Mismatch { file: file.to_owned(), finding });
    }

    /// The checksummed copy of the log's offsets, with which the next start confirms the log's
    /// lines in the checkpoint files.
    pub fn offset_copy(&self) -> OffsetCopy {
        let log_start = self.needs_log_start_checkpoint().then_some(self.cursors().log_start);
        // Until deleted segments are renamed, the directory still has files before the first base.
        let first_base = if self.is_renaming() { Offset(0) } else { self.first_base() };
        let segments = self.segments().map(|segment| (segment.base, segment.size));
        OffsetCopy::new(self.topic_id, log_start, self.first_dirty(), first_base, segments)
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
