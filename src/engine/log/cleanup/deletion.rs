//! Deletes the files of segments that have left the log: renames them, and after a delay unlinks
//! them.
//!
//! Deletion never changes a file's bytes, so a reader that has a segment open can go on reading.

use std::collections::VecDeque;

use crate::disk::plan::Steps;
use crate::disk::{FileId, Step};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::partition::PartitionLog;
use crate::log::segments::segment::{Extras, SealedSegment};
use crate::log::state::LogState;
use crate::units::{Offset, Timestamp};

/// A due time in the past, for work that should start at once.
pub(in crate::log) const AT_ONCE: Timestamp = Timestamp(0);

/// The progress of the deletion of a log's files.
#[derive(Debug, Default)]
pub(in crate::log) struct Deletions {
    /// Deleted segments whose files wait to be unlinked.
    to_unlink: VecDeque<PendingDelete>,
    /// Whether files are unlinked without their delay, because the disk is full.
    skips_delay: bool,
    /// Whether segments keep their names for now, because a backup is opening them.
    pub(super) are_names_frozen: bool,
}

/// A deleted segment whose files still exist.
#[derive(Debug)]
pub(in crate::log) struct PendingDelete {
    base: Offset,
    extras: Extras,
    open_files: Vec<FileId>,
    unlink_at: Timestamp,
    /// Whether the rename failed for lack of space, so that some files still have their old names.
    has_old_names: bool,
}

impl Deletions {
    /// Whether the files of a deleted segment could not be renamed. They must be unlinked before a
    /// later segment is renamed, or a crash would leave a gap in the log.
    pub fn has_failed_rename(&self) -> bool {
        self.to_unlink.front().is_some_and(PendingDelete::has_old_names)
    }

    /// Queues a segment whose files have been renamed, so that they get unlinked.
    pub fn renamed(&mut self, pending_delete: PendingDelete) {
        self.to_unlink.push_back(pending_delete);
    }

    /// Replaces a rename that found the disk full. A new name may need a block of the disk, but an
    /// unlink needs none.
    pub fn unlink_instead(&mut self, mut pending_delete: PendingDelete) {
        pending_delete.unlink_at = AT_ONCE;
        pending_delete.has_old_names = true;
        self.to_unlink.push_front(pending_delete);
    }

    /// Puts back an unlink that found the disk full. The failed plan began by closing the files.
    pub fn unlink_again(&mut self, mut pending_delete: PendingDelete) {
        pending_delete.open_files = Vec::new();
        self.to_unlink.push_front(pending_delete);
    }

    /// Queues the files of segments that are unlinked already, so that they get closed. Unlike the
    /// files given to [`PartitionLog::close_later`], these stay open for responses that are being
    /// sent.
    pub fn close_deleted(&mut self, base: Offset, open_files: Vec<FileId>) {
        self.to_unlink.push_back(PendingDelete {
            base,
            extras: Extras::default(),
            open_files,
            unlink_at: AT_ONCE,
            has_old_names: false,
        });
    }
}

impl PendingDelete {
    pub(in crate::log) fn new(segment: SealedSegment, unlink_at: Timestamp) -> PendingDelete {
        let mut open_files = Vec::new();
        if let Some(log_file) = segment.log {
            open_files.push(log_file);
        }
        if let Some(files) = segment.unflushed {
            open_files.extend([files.index, files.time_index]);
        }
        PendingDelete {
            base: segment.base,
            extras: segment.extras,
            open_files,
            unlink_at,
            has_old_names: false,
        }
    }

    /// Whether the rename has failed, so that the unlink also removes the old names.
    pub fn has_old_names(&self) -> bool {
        self.has_old_names
    }

    pub(in crate::log) fn files(&self) -> impl Iterator<Item = SegmentFile> + use<> {
        files_of(self.base, self.extras)
    }
}

impl PartitionLog {
    /// Sets whether the files of deleted segments are unlinked without waiting for
    /// `file.delete.delay.ms`. Either way, a reader that has such a file open can go on reading.
    pub fn skip_delete_delay(&mut self, skips: bool) {
        self.deletions.skips_delay = skips;
    }

    /// Whether there is a deleted segment to rename, and no append plan still writes to it.
    pub(in crate::log) fn has_segment_to_rename(&self) -> bool {
        self.deleted.front().is_some_and(|segment| segment.is_seal_complete)
    }

    pub(in crate::log) fn next_unlink_time(&self) -> Option<Timestamp> {
        let oldest = self.deletions.to_unlink.front()?;
        let lacks_space = self.deletions.skips_delay || self.short_segment_bytes.is_some();
        Some(if lacks_space { AT_ONCE } else { oldest.unlink_at })
    }

    /// The rename of the oldest deleted segment, if that may begin.
    pub(in crate::log) fn rename_job(&mut self, now: Timestamp) -> Option<(PendingDelete, Steps)> {
        let may_rename = self.has_segment_to_rename()
            && !self.deletions.has_failed_rename()
            && !self.deletions.are_names_frozen
            && !self.awaits_log_start();
        if may_rename {
            let segment = self.deleted.pop_front().expect("it was just seen");
            let mut steps = self.end_snapshot_sync(&segment);
            let pending_delete = PendingDelete::new(segment, self.unlink_at(now));
            steps.extend(self.rename_steps(&pending_delete));
            return Some((pending_delete, steps));
        }
        None
    }

    /// The unlink that is due, if there is one.
    pub(in crate::log) fn unlink_job(&mut self, now: Timestamp) -> Option<(PendingDelete, Steps)> {
        if self.next_unlink_time().is_some_and(|unlink_at| unlink_at <= now) {
            let pending_delete = self.deletions.to_unlink.pop_front().expect("it was just seen");
            let steps = self.unlink_steps(&pending_delete);
            return Some((pending_delete, steps));
        }
        None
    }

    /// Queues a segment whose files are renamed already, so that they are unlinked after the delay.
    pub(super) fn unlink_later(&mut self, segment: SealedSegment, now: Timestamp) {
        let pending_delete = PendingDelete::new(segment, self.unlink_at(now));
        self.deletions.to_unlink.push_back(pending_delete);
    }

    /// Lets no file wait longer for its unlink than if it were deleted now.
    pub(in crate::log) fn shorten_delete_delays(&mut self, now: Timestamp) {
        let latest_unlink = self.unlink_at(now);
        for pending_delete in &mut self.deletions.to_unlink {
            pending_delete.unlink_at = pending_delete.unlink_at.min(latest_unlink);
        }
    }

    /// The files of deleted segments that are still open.
    pub(in crate::log) fn open_deleted_files(&self) -> impl Iterator<Item = FileId> + '_ {
        let of_deleted = self.deleted.iter().flat_map(|segment| {
            let files = match segment.unflushed {
                Some(files) => [Some(files.log), Some(files.index), Some(files.time_index)],
                None => [segment.log, None, None],
            };
            files.into_iter().flatten()
        });
        let of_renamed = self.deletions.to_unlink.iter().flat_map(|pending| &pending.open_files);
        of_deleted.chain(of_renamed.copied())
    }

    /// The steps that rename all files of a segment to `.deleted`, the `.log` first.
    pub(super) fn deleted_steps(&self, base: Offset, extras: Extras) -> Steps {
        let renames = files_of(base, extras).map(|file| Step::Rename {
            from: self.place_of(file),
            to: self.place_of(file.with(Suffix::Deleted)),
        });
        renames.collect()
    }

    /// The time at which to unlink the files of a segment that is deleted now.
    fn unlink_at(&self, now: Timestamp) -> Timestamp {
        // A tiered log unlinks at once, because during the delay it could receive more bytes than
        // its disk holds.
        if self.catalog().is_some() {
            return now;
        }
        let delay_ms = i64::try_from(self.config.file_delete_delay_ms).unwrap_or(i64::MAX);
        Timestamp(now.0.saturating_add(delay_ms))
    }

    /// The steps that sync the snapshot at the end of a deleted segment that was never flushed.
    /// After the rename, nothing else remembers the segment's producers.
    fn end_snapshot_sync(&mut self, segment: &SealedSegment) -> Steps {
        let has_snapshot = match self.deleted.front() {
            Some(successor) => successor.extras.snapshot,
            None => self.has_snapshot(segment.next_base),
        };
        // A log that has stopped serving may never have written the file.
        let is_written = has_snapshot && self.state == LogState::Serving;
        let mut steps = Steps::new();
        if is_written && segment.unflushed.is_some() && !self.producers.is_empty() {
            steps.extend(self.sync_steps(SegmentFile::new(segment.next_base, FileKind::Snapshot)));
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        steps
    }

    fn rename_steps(&self, pending_delete: &PendingDelete) -> Steps {
        let mut steps = self.deleted_steps(pending_delete.base, pending_delete.extras);
        // If a power cut brings back the `.log` of a segment that was evicted to the bucket, that
        // segment is served again, and needs its snapshot and its successors. So the rename of the
        // `.log`, which is the first step, is made durable before the other renames.
        if self.catalog().is_some() {
            steps.insert(1, Step::SyncDirectory { directory: self.directory.clone() });
        }
        if let Some(sync) = self.sync_of_new_name() {
            steps.insert(0, sync);
        }
        steps
    }

    /// A sync of the directory, if the name of a new segment is not durable yet. It must precede
    /// the removal of old names. Otherwise a power cut could leave no segment at all, and nothing
    /// that tells at which offset the log continues.
    fn sync_of_new_name(&self) -> Option<Step> {
        self.has_unsynced_name.then(|| Step::SyncDirectory { directory: self.directory.clone() })
    }

    fn unlink_steps(&self, pending_delete: &PendingDelete) -> Steps {
        let mut steps = Steps::new();
        for &file in &pending_delete.open_files {
            steps.push(Step::Close { file });
        }

        // After a failed rename, each file may have either of its two names.
        if pending_delete.has_old_names {
            steps.extend(self.sync_of_new_name());
            for file in pending_delete.files() {
                steps.push(Step::Remove { place: self.place_of(file) });
            }
        }
        for file in pending_delete.files() {
            steps.push(Step::Remove { place: self.place_of(file.with(Suffix::Deleted)) });
        }
        steps
    }
}

/// The files of a sealed segment, the `.log` first.
fn files_of(base: Offset, extras: Extras) -> impl Iterator<Item = SegmentFile> {
    let kinds = [
        Some(FileKind::Log),
        Some(FileKind::Index),
        Some(FileKind::TimeIndex),
        extras.txn_index.then_some(FileKind::TxnIndex),
        extras.snapshot.then_some(FileKind::Snapshot),
    ];
    kinds.into_iter().flatten().map(move |kind| SegmentFile::new(base, kind))
}
