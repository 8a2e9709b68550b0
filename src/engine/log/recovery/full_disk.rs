//! Support for a log on a full disk: a test for free space, and a way to delete the last segment
//! that needs no space.

use std::collections::VecDeque;

use super::OpenError;
use super::files::Files;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{Disk, DiskError, Lane, Plan, Step};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::{LogParts, PartitionLog};
use crate::log::producers::Producers;
use crate::log::replication::high_watermark::Replication;
use crate::log::segments::boundaries::{Boundaries, Target};
use crate::log::segments::segment::{ActiveSegment, Beginning};
use crate::log::state::{Cause, FileName, LogState};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Position, Timestamp, u64_of};

/// The free space that [`PartitionLog::check_room`] tests for. Less is not worth a recovery.
const ROOM_BYTES: usize = 1 << 20;

/// The growth that is assumed for each index file. At the default index interval it holds the
/// entries for more than a megabyte of records.
const INDEX_GROWTH_BYTES: ByteCount = ByteCount(4096);

impl PartitionLog {
    /// Tests for free space by writing a small file and removing it. This is much cheaper than
    /// [`PartitionLog::resume`], which reads the log first and notices a full disk only at its end.
    ///
    /// # Errors
    /// The disk's error.
    ///
    /// # Panics
    /// While a plan of the log is in flight.
    pub fn check_room(&mut self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        assert!(!self.is_in_flight(), "a plan is still under way");
        let file = self.new_file();
        let place = self.room_check_place();
        let tag = self.tag(Lane::Housekeeping, 0);

        let zeros = Parts::from_iter([vec![0; ROOM_BYTES].into()]);
        let mut steps = Steps::new();
        steps.push(Step::Create { file, place: place.clone() });
        steps.push(Step::Write { file, at: Position(0), parts: zeros });
        let write_result = disk.run(Plan { tag, steps }).result;

        // The file is open unless the first step, its creation, has failed.
        let has_create_failed = write_result.is_err_and(|failure| failure.step == 0);
        let mut steps = Steps::new();
        if !has_create_failed {
            steps.push(Step::Close { file });
        }
        steps.push(Step::Remove { place });
        let remove_result = disk.run(Plan { tag, steps }).result;

        write_result.and(remove_result).map_err(|failure| failure.error)
    }

    /// The ranges that the next `bytes` of appends write to, each as a file, a start and a length.
    pub fn growth(&self, bytes: ByteCount) -> [(SegmentFile, Position, ByteCount); 3] {
        let active = &self.active;
        let file = |kind| SegmentFile::new(active.base, kind);
        let index_end = Position(u64_of(active.index.offsets.len()));
        let time_index_end = Position(u64_of(active.index.times.len()));
        [
            (file(FileKind::Log), Position(active.size.0), bytes),
            (file(FileKind::Index), index_end, INDEX_GROWTH_BYTES),
            (file(FileKind::TimeIndex), time_index_end, INDEX_GROWTH_BYTES),
        ]
    }

    /// Whether the log is read-only, and the log start has passed every record of its last file.
    pub fn has_only_deleted_records(&self) -> bool {
        let end = self.boundaries.end();
        matches!(self.state, LogState::ReadOnly(_))
            && self.cursors().log_start == end.next
            && end.segment < end.next
    }

    /// Deletes all segments of a read-only log, which stays read-only. This replaces a roll, which
    /// would first have to write cached records, index entries and a snapshot. The only thing
    /// written here is an empty `.log`, whose name gives the offset at which the log continues.
    ///
    /// # Errors
    /// The disk's error. No record is deleted unless the name of the new `.log` is durable.
    ///
    /// # Panics
    /// As [`PartitionLog::resume`].
    pub fn delete_all(&mut self, disk: &mut dyn Disk, now: Timestamp) -> Result<(), OpenError> {
        assert!(matches!(self.state, LogState::ReadOnly(_)), "a serving log rolls");
        assert!(!self.is_in_flight(), "a plan is still under way");
        assert!(!self.awaits_abort(), "the journal would bring back what failed");

        // `Files` runs blocking operations, and borrows the log's counter of file handles for them.
        let mut files = Files::new(disk, self.directory.clone(), self.number);
        files.count = self.files;
        let result = begin_segment(&mut files, self.boundaries.end());
        files.abandon();
        self.files = files.count;
        if files.has_failed_sync
            && let Err(OpenError::Disk { error, .. }) = &result
        {
            self.state = LogState::Offline(Cause::Sync { file: FileName::Other, error: *error });
        }
        let old_files = result?;

        self.forget_segments(now);
        for file in &old_files {
            files.remove(&file.to_string())?;
        }
        Ok(())
    }

    /// Replaces the log in memory with an empty one that starts at the log end. A later
    /// housekeeping plan closes the old files.
    fn forget_segments(&mut self, now: Timestamp) {
        let base = self.boundaries.end().next;
        self.raise_log_start(base);
        let beginning = Beginning { base, files: self.new_files(), now, jitter_ms: 0 };
        let parts = LogParts {
            boundaries: Boundaries::new(base, Target::base_of(base), base),
            sealed: VecDeque::new(),
            active: ActiveSegment::new(beginning, &self.config),
            producers: Producers::default(),
            aborted: Vec::new(),
            snapshot: None,
            epochs: self.epochs.clone(),
            files: self.files,
            now,
        };
        let empty_log = PartitionLog::assemble(self.spec(), parts);
        let mut old_log = std::mem::replace(self, empty_log);

        // Carry over the state that does not belong to the segments.
        self.remote = std::mem::take(&mut old_log.remote);
        self.state = old_log.state;
        let end = self.boundaries.end();
        self.replication = old_log.is_replica().then(|| Replication::new(end, end));
        self.inherit_leadership(&old_log);
        self.cache.is_write_through = old_log.cache.is_write_through;
        self.inherit_record(&old_log);
        self.inherit_mismatches(&old_log);
        self.inherit_hold(&old_log);
        self.deletions
            .close_deleted(old_log.boundaries.end().segment, old_log.open_files().collect());
    }
}

/// Removes what a failed plan has left after `end`, and durably creates an empty `.log` that starts
/// there. Returns the files of the earlier segments, oldest first.
fn begin_segment(files: &mut Files<'_>, end: Target) -> Result<Vec<SegmentFile>, OpenError> {
    let mut entries = files.list()?;
    entries.retain(|entry| !entry.is_directory);
    // Descending names put the newest segment first.
    entries.dyn_sort_by(|left, right| right.name.cmp(&left.name));

    let last_log = SegmentFile::new(end.segment, FileKind::Log);
    let mut old_files = Vec::new();
    for entry in entries {
        let Some(file) = SegmentFile::parse(&entry.name) else { continue };
        if file.base >= end.next {
            files.remove(&entry.name)?;
            continue;
        }
        old_files.push(file);

        // Failed batches after the log end are cut off. After a crash they would overlap the new
        // segment.
        if file == last_log && entry.length.0 > end.at.0 {
            let handle = files.create(&entry.name)?;
            files.truncate(handle, ByteCount(end.at.0))?;
        }
    }

    let new_log = SegmentFile::new(end.next, FileKind::Log);
    let handle = files.create(&new_log.to_string())?;
    files.step(Step::Sync { file: handle })?;
    files.sync_directory()?;

    old_files.reverse();
    Ok(old_files)
}
