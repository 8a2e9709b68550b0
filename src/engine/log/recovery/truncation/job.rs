//! The blocking part of a [truncation](crate::log::recovery::truncation): it cuts the files, and
//! recovers a log from them.

use std::path::Path;
use std::sync::Arc;

use super::Truncation;
use crate::disk::{Disk, Step, errors};
use crate::format::checkpoint::{EPOCHS_NAME, print_epochs};
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::remote::CATALOG_NAME;
use crate::log::cleanup::tiering::RemoteStart;
use crate::log::partition::PartitionLog;
use crate::log::recovery::cut_files::{self, Cut};
use crate::log::recovery::files::Files;
use crate::log::recovery::replica::ReplicaOpening;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::walk::{WINDOW_BYTES, Window};
use crate::log::recovery::{Opening, Parameters, Recovery};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::segments::cursors::Cursors;
use crate::log::spec::LogSpec;
use crate::log::state::{Cause, FileName};
use crate::units::{ByteCount, Offset, Position, Timestamp};

/// The file operations of a truncation. The job does not borrow the log, so any thread can run it.
#[derive(Debug)]
pub struct TruncationJob {
    pub(super) spec: LogSpec,
    /// The number of file ids that the log has already assigned.
    pub(super) files: u32,
    /// The log start offset after the truncation.
    pub(super) log_start: Offset,
    /// The part of the log that remains; `None` if the log becomes empty.
    pub(super) kept: Option<KeptPart>,
    /// The segments in the bucket after which the emptied log continues.
    pub(super) remote: Option<RemoteStart>,
    /// Whether the log is a replica. Otherwise it is a store's, whose readers never splice.
    pub(super) is_replica: bool,
}

/// The part of a log that a truncation keeps, and the log's state before the truncation.
#[derive(Debug)]
pub(super) struct KeptPart {
    /// The offset before which a batch must end to be kept.
    pub limit: Offset,
    /// The base offset of the last segment that is kept.
    pub segment: Offset,
    /// The size of that segment before the truncation.
    pub size: ByteCount,
    /// The position in that segment at which the search for the cut begins.
    pub search_from: Position,
    /// The position of the cut, if the caller has found it already.
    pub known_end: Option<Position>,
    pub cursors: Cursors,
    /// The offset up to which the cleaner has compacted the log.
    pub first_dirty: Option<Offset>,
    pub epochs: LeaderEpochs,
    /// The log's durable points, each of which records its state at a sync. The newest is first.
    pub points: Vec<Arc<RecoveryCheckpoint>>,
}

/// A log after its cut, for
/// [`Logs::replace_truncated`](crate::log::manager::Logs::replace_truncated).
#[derive(Debug)]
pub struct TruncatedLog {
    /// The recovered log. Its files are open on the disk that ran the job.
    pub log: PartitionLog,
    /// The number of the first file id that the job has assigned.
    pub(in crate::log) first_file: u32,
    /// Whether the job has kept a part of the log, rather than emptied it.
    pub(in crate::log) keeps_records: bool,
}

/// The reason why a truncation failed. The files then hold the old log or a prefix of it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{error}")]
pub struct CutError {
    /// The cause to pass to [`PartitionLog::fail_truncation`].
    pub cause: Cause,
    error: OpenError,
}

/// The result of a search for the place of a cut.
struct CutPlace {
    /// The end of the last batch to keep.
    end: Boundary,
    /// Whether damage ended the search there, before the limit.
    is_at_damage: bool,
}

impl TruncationJob {
    /// Makes the emptied log continue after the segments in the bucket.
    ///
    /// # Panics
    /// Unless the job restarts the log at the catalog's log start.
    pub fn continue_after(&mut self, remote: RemoteStart) {
        assert!(self.kept.is_none(), "the log is emptied");
        assert_eq!(self.log_start, remote.catalog.log_start);
        self.remote = Some(remote);
    }

    /// Names the end of the last batch that stays, so that damage before it does not move the cut.
    pub(crate) fn end_at(&mut self, offset: Offset, segment: Offset, at: Position) {
        if let Some(kept) = &mut self.kept {
            kept.limit = offset;
            kept.segment = segment;
            kept.known_end = Some(at);
        }
    }

    /// Truncates the files and recovers the log, blocking for several syncs. Without a durable
    /// point before the cut, the job reads the batch headers of the segment that is cut. For a cut
    /// below the high watermark, the job copies the part of that segment that is kept. A job
    /// that has lacked space or descriptors may run again.
    ///
    /// # Errors
    /// The disk has failed, or the log is damaged before the cut and has lost more than intended.
    pub fn run(&self, disk: &mut dyn Disk, now: Timestamp) -> Result<TruncatedLog, CutError> {
        let mut files = Files::new(disk, self.spec.directory.clone(), self.spec.number);
        files.count = self.files;
        match self.truncate_and_recover(&mut files, now) {
            Ok(log) => {
                Ok(TruncatedLog { log, first_file: self.files, keeps_records: self.kept.is_some() })
            }
            Err(error) => {
                files.abandon();
                Err(CutError::new(error, files.has_failed_sync))
            }
        }
    }

    fn truncate_and_recover(
        &self,
        files: &mut Files<'_>,
        now: Timestamp,
    ) -> Result<PartitionLog, OpenError> {
        let log_end = match (&self.kept, &self.remote) {
            (Some(kept), _) => kept.cut(files, self.is_replica)?,
            (None, Some(remote)) => {
                restart_after(files, remote)?;
                remote.catalog.end
            }
            (None, None) => {
                remove_everything(files)?;
                self.log_start
            }
        };

        // These values hold for an emptied log. A log that keeps records has its own.
        let mut recovery_point = log_end;
        let mut high_watermark = log_end;
        let mut first_dirty = None;
        let mut points = Vec::new();
        if let Some(kept) = &self.kept {
            recovery_point = kept.cursors.recovery_point.min(log_end);
            high_watermark = kept.cursors.high_watermark;
            first_dirty = kept.first_dirty;
            points = kept.points.iter().filter(|point| point.next <= log_end).cloned().collect();
        }

        let opening = Opening {
            recovery_point: Some(recovery_point),
            log_start: Some(self.log_start),
            ..Opening::UNKNOWN
        };
        let parameters = Parameters {
            file_count: files.count,
            synced: log_end,
            replica: self
                .is_replica
                .then(|| ReplicaOpening::in_service(high_watermark, first_dirty)),
            ..Parameters::DEFAULT
        };
        let spec = self.spec.clone();
        let recovery = Recovery { spec, opening, now, parameters, points: &points };
        let (log, _report) = recovery.run(files)?;
        Ok(log)
    }
}

impl KeptPart {
    /// Truncates the segments and the leader epochs. Returns the offset after the last kept batch.
    fn cut(&self, files: &mut Files<'_>, is_spliced: bool) -> Result<Offset, OpenError> {
        let name = SegmentFile::new(self.segment, FileKind::Log).to_string();
        let place = match self.known_end {
            Some(at) => CutPlace { end: Boundary { at, offset: self.limit }, is_at_damage: false },
            None => {
                let search = Search { limit: self.limit, segment: self.segment, size: self.size };
                search.run(files, self.search_from)?
            }
        };

        let end = place.end;
        let was_readable = end.offset < self.cursors.high_watermark;
        Cut { segment: self.segment, end }.apply(files, was_readable && is_spliced)?;

        // The epochs are truncated last: a crash must not leave a batch whose epoch the file lacks.
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(end.offset);
        files.replace(EPOCHS_NAME, epochs.to_text().into_bytes())?;

        if place.is_at_damage {
            let why = "was damaged before the place of a cut, and now ends at the damage";
            return Err(OpenError::Unusable { name, why });
        }
        Ok(end.offset)
    }
}

/// The search of a segment for the end of the last batch before `limit`.
struct Search {
    limit: Offset,
    segment: Offset,
    size: ByteCount,
}

impl Search {
    fn run(&self, files: &mut Files<'_>, from: Position) -> Result<CutPlace, OpenError> {
        let name = SegmentFile::new(self.segment, FileKind::Log).to_string();
        let file_length = files
            .disk
            .length(&files.directory, &name)
            .map_err(|error| OpenError::Disk { what: format!("find {name}"), error })?;
        let file = files.open(&name)?;
        let mut window = Window::new(file, file_length.min(self.size));
        let mut place = self.find_cut(files, &mut window, from)?;
        if place.end.at == from {
            // The search has passed no batch, so the offset at the cut is unknown. That happens if
            // the indexed batch is damaged. The search then starts over at the segment's start.
            place = self.find_cut(files, &mut window, Position(0))?;
        }
        files.close(file)?;
        Ok(place)
    }

    /// Reads the batch headers at and after `from`, up to the last batch to keep.
    fn find_cut(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        from: Position,
    ) -> Result<CutPlace, OpenError> {
        let mut end = Boundary { at: from, offset: self.segment };
        while end.offset < self.limit && end.at.0 < self.size.0 {
            let damaged_here = CutPlace { end, is_at_damage: true };
            // The file may be shorter than the segment's size in memory.
            if end.at >= window.length {
                return Ok(damaged_here);
            }
            let Some(header) = window.header_at(files, end.at, WINDOW_BYTES)? else {
                return Ok(damaged_here);
            };
            if header.base().is_none_or(|base| base < end.offset) {
                return Ok(damaged_here);
            }
            let Some(last_offset) = header.last_offset() else { return Ok(damaged_here) };

            if last_offset >= self.limit {
                break;
            }
            end = Boundary { at: end.at + header.size, offset: last_offset + 1 };
        }
        Ok(CutPlace { end, is_at_damage: false })
    }
}

/// Carries out a truncation in the folder of a log that is not open, however far an earlier attempt
/// has come. The log then needs a recovery.
pub(crate) fn truncate_files(
    disk: &mut dyn Disk,
    directory: Arc<Path>,
    truncation: Truncation,
) -> Result<(), OpenError> {
    let files = &mut Files::new(disk, directory, 0);
    let (limit, last_kept) = match truncation {
        Truncation::To(limit) => (limit, cut_files::last_segment_before(files, limit)?),
        Truncation::RestartAt(start) => (start, None),
    };
    let Some((segment, size)) = last_kept else {
        remove_everything(files)?;
        let file = files.create(&SegmentFile::new(limit, FileKind::Log).to_string())?;
        files.close(file)?;
        return files.sync_directory();
    };

    let name = SegmentFile::new(segment, FileKind::Log).to_string();
    let place = Search { limit, segment, size }.run(files, Position(0))?;
    if place.end.offset != limit && place.end.at.0 < size.0 {
        let why = "is damaged before the place of an unfinished cut; stop the server and run \
                   `uringlog repair DIR --in-place`";
        return Err(OpenError::Unusable { name, why });
    }
    let has_readers = false;
    Cut { segment, end: place.end }.apply(files, has_readers)?;
    // The earlier attempt may have been killed between a change and its sync.
    let file = files.open(&name)?;
    files.step(Step::Sync { file })?;
    files.close(file)?;
    files.sync_directory()
}

/// Removes all segments, the catalog and all epochs. Recovery creates the segment at the new log
/// start only afterwards. Otherwise a crash could leave the new segment after the old ones, as if
/// the log had reached that offset.
fn remove_everything(files: &mut Files<'_>) -> Result<(), OpenError> {
    cut_files::remove_all(files)?;
    files.remove(CATALOG_NAME)?;
    files.replace(EPOCHS_NAME, LeaderEpochs::default().to_text().into_bytes())?;
    Ok(())
}

/// Replaces the local log with an empty segment after the segments in the bucket.
///
/// Each step is durable before the next. Until the new segment exists, recovery finds an empty log
/// at the log start and drops the other files. So no crash leaves the segment without the catalog,
/// which would make the segment's base offset the log start.
fn restart_after(files: &mut Files<'_>, remote: &RemoteStart) -> Result<(), OpenError> {
    let RemoteStart { catalog, snapshot } = remote;
    let name = |kind| SegmentFile::new(catalog.end, kind).to_string();
    remove_everything(files)?;
    files.replace(&name(FileKind::Snapshot), snapshot.clone())?;
    files.replace(EPOCHS_NAME, print_epochs(&catalog.epochs).into_bytes())?;
    files.replace(CATALOG_NAME, catalog.encode())?;
    let segment = files.create(&name(FileKind::Log))?;
    files.close(segment)?;
    files.sync_directory()
}

impl CutError {
    fn new(error: OpenError, has_failed_sync: bool) -> CutError {
        let disk_error = match &error {
            OpenError::Disk { error, .. } => *error,
            _ => errors::input_output(),
        };
        let cause = if has_failed_sync {
            Cause::Sync { file: FileName::Other, error: disk_error }
        } else {
            Cause::Write { file: FileName::Other, error: disk_error }
        };
        CutError { cause, error }
    }
}
