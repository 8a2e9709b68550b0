//! A log on a full disk: whether there is room again, and how its last segment goes without any.

use std::collections::VecDeque;

use super::cursors::Cursors;
use super::housekeeping::TEMPORARY_SUFFIX;
use super::lifecycle::LogParts;
use super::partition::{Cause, FileName, LogState, PartitionLog, Target};
use super::producers::Producers;
use super::recovery::OpenError;
use super::recovery::files::Files;
use super::replication::Replication;
use super::retention::SegmentInfo;
use super::segment::{ActiveSegment, Beginning};
use crate::disk::plan::{Parts, Steps};
use crate::disk::{Disk, DiskError, Lane, Place, Plan, Step};
use crate::format::names::{FileKind, SegmentFile};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Position, Timestamp, u64_of};

/// Less than this isn't worth a recovery.
const ROOM_BYTES: usize = 1 << 20;

/// The index entries of more than a megabyte of records, at the default interval.
const INDEX_GROWTH_BYTES: ByteCount = ByteCount(4096);

impl PartitionLog {
    /// Writes a small file and removes it. [`PartitionLog::resume`] reads the log first and finds
    /// out at its end only.
    ///
    /// # Errors
    /// What the disk says.
    ///
    /// # Panics
    /// While a plan of the log is in flight.
    pub fn check_room(&mut self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        assert!(!self.is_in_flight(), "a plan is still under way");
        let file = self.new_file();
        let directory = self.directory.clone();
        let name = format!("room{TEMPORARY_SUFFIX}").into_boxed_str();
        let place = Place { directory, name };
        let parts = Parts::from_iter([vec![0; ROOM_BYTES].into()]);
        let create = Step::Create { file, place: place.clone() };
        let write = Step::Write { file, at: Position(0), parts };
        let tag = self.tag(Lane::Housekeeping, 0);
        let result = disk.run(Plan { tag, steps: Steps::from_iter([create, write]) }).result;
        let is_open = result.is_ok() || result.is_err_and(|failure| 0 < failure.step);
        let mut steps = Steps::new();
        if is_open {
            steps.push(Step::Close { file });
        }
        steps.push(Step::Remove { place });
        let removed = disk.run(Plan { tag, steps }).result;
        result.and(removed).map_err(|failure| failure.error)
    }

    /// The files that the next `bytes` of appends write to, each with the range that they reach.
    pub fn growth(&self, bytes: ByteCount) -> [(SegmentFile, Position, ByteCount); 3] {
        let active = &self.active;
        let index = &self.active.index;
        let file = |kind| SegmentFile::new(active.base, kind);
        let entries = |kind, length| (file(kind), Position(u64_of(length)), INDEX_GROWTH_BYTES);
        [
            (file(FileKind::Log), Position(active.size.0), bytes),
            entries(FileKind::Index, index.offsets.len()),
            entries(FileKind::TimeIndex, index.times.len()),
        ]
    }

    /// Rolls if the log start has passed every record of the active segment, so that retention can
    /// delete it. Kafka keeps such a segment, which a full disk cannot afford.
    pub fn roll_if_unreadable(&mut self, now: Timestamp) {
        let Cursors { log_start, next, .. } = self.cursors;
        let is_unreadable = log_start == next && self.active.base < next;
        let is_busy = self.is_cleaning() || self.is_paused();
        if is_unreadable && self.state == LogState::Serving && !is_busy {
            self.roll(now);
        }
    }

    /// Whether the log is read-only, and the log start has passed every record of its last file.
    pub fn has_only_deleted_records(&self) -> bool {
        matches!(self.state, LogState::ReadOnly(_))
            && self.cursors.log_start == self.end.next
            && self.end.segment < self.end.next
    }

    /// Deletes all segments of a read-only log, which stays read-only. This stands in for a roll,
    /// which would first have to write cached records, index entries and a snapshot. The only thing
    /// written here is the name of an empty `.log`, which says where the log goes on.
    ///
    /// # Errors
    /// What the disk says. No record is deleted unless that name is durable.
    ///
    /// # Panics
    /// As [`PartitionLog::resume`].
    pub fn delete_all(&mut self, disk: &mut dyn Disk, now: Timestamp) -> Result<(), OpenError> {
        assert!(matches!(self.state, LogState::ReadOnly(_)), "a serving log rolls");
        assert!(!self.is_in_flight(), "a plan is still under way");
        assert!(!self.awaits_abort(), "the journal would bring back what failed");
        let mut files = Files::new(disk, self.directory.clone(), self.number);
        files.count = self.files;
        let begun = begin_segment(&mut files, self.end);
        files.abandon();
        self.files = files.count;
        if let (Err(OpenError::Disk { error, .. }), true) = (&begun, files.has_failed_sync) {
            self.state = LogState::Offline(Cause::Sync { file: FileName::Other, error: *error });
        }
        let old = begun?;
        self.forget_segments(now);
        old.iter().try_for_each(|file| files.remove(&file.to_string()))
    }

    /// Leaves an empty log at the log end. The housekeeping lane closes the old files.
    fn forget_segments(&mut self, now: Timestamp) {
        let base = self.end.next;
        self.raise_log_start(base);
        let beginning = Beginning { base, files: self.new_files(), now, jitter_ms: 0 };
        let parts = LogParts {
            cursors: Cursors::recovered(base, base, base),
            sealed: VecDeque::new(),
            active: ActiveSegment::new(beginning, &self.config),
            end: Target::base_of(base),
            producers: Producers::default(),
            aborted: Vec::new(),
            snapshot: None,
            epochs: self.epochs.clone(),
            files: self.files,
            now,
        };
        let empty = PartitionLog::assemble(self.spec(), parts);
        let mut before = std::mem::replace(self, empty);
        self.remote = std::mem::take(&mut before.remote);
        self.state = before.state;
        self.replication = before.is_replica().then(|| Replication::new(self.end, self.end));
        self.inherit_leadership(&before);
        self.cache.is_write_through = before.cache.is_write_through;
        self.inherit_record(&before);
        self.inherit_mismatches(&before);
        self.housekeeping.close_deleted(before.end.segment, before.open_files().collect());
    }

    /// A segment of a read-only log, without the offsets of batches that were refused.
    pub(super) fn without_refused(&self, segment: SegmentInfo) -> SegmentInfo {
        if self.state == LogState::Serving {
            return segment;
        }
        let next_base = segment.next_base.min(self.end.next);
        let size = if segment.base < self.end.next { segment.size } else { ByteCount(0) };
        SegmentInfo { next_base, size, ..segment }
    }
}

/// Removes what a failed plan has left after `end`, and makes an empty `.log` there, durably.
/// Returns the files of earlier segments, oldest first.
fn begin_segment(files: &mut Files<'_>, end: Target) -> Result<Vec<SegmentFile>, OpenError> {
    let mut listed = files.list()?;
    listed.retain(|it| !it.is_directory);
    listed.dyn_sort_by(|one, other| other.name.cmp(&one.name));
    let log_of = |base| SegmentFile::new(base, FileKind::Log);
    let mut old = Vec::new();
    for entry in listed {
        let Some(file) = SegmentFile::parse(&entry.name) else { continue };
        if file.base < end.next {
            old.push(file);
        } else {
            files.remove(&entry.name)?;
        }
        // After a crash, refused batches would overlap the new segment.
        if file == log_of(end.segment) && file.base < end.next && end.at.0 < entry.length.0 {
            let open = files.create(&entry.name)?;
            files.truncate(open, ByteCount(end.at.0))?;
        }
    }
    let new = files.create(&log_of(end.next).to_string())?;
    files.step(Step::Sync { file: new })?;
    files.sync_directory()?;
    old.reverse();
    Ok(old)
}
