//! The blocking part of a [truncation](crate::log::truncation): it cuts the files, and recovers a
//! log from them.

use std::sync::Arc;

use super::cut::{self, Cut};
use super::files::Files;
use super::replica::ReplicaOpening;
use super::report::OpenError;
use super::walk::{WINDOW_BYTES, Window};
use super::{Opening, Recovery, Start};
use crate::disk::{Disk, errors};
use crate::format::checkpoint::{EPOCHS_NAME, print_epochs};
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::remote::CATALOG_NAME;
use crate::log::corrupt_ranges::Boundary;
use crate::log::cursors::Cursors;
use crate::log::epochs::LeaderEpochs;
use crate::log::partition::{Cause, FileName, LogSpec, PartitionLog};
use crate::log::remote::RemoteStart;
use crate::units::{ByteCount, Offset, Position, Timestamp};

/// The file operations of a truncation. The job does not borrow the log, so any thread can run it.
#[derive(Debug)]
pub struct TruncationJob {
    pub(in crate::log) spec: LogSpec,
    /// How many file numbers the log has already assigned.
    pub(in crate::log) files: u32,
    /// The log start offset after the truncation.
    pub(in crate::log) log_start: Offset,
    /// The part of the log that remains; `None` if the log becomes empty.
    pub(in crate::log) kept: Option<KeptPart>,
    /// The segments in the bucket after which the emptied log continues.
    pub(in crate::log) remote: Option<RemoteStart>,
}

/// The part of a log that a truncation keeps, and the log's state before the truncation.
#[derive(Debug)]
pub(in crate::log) struct KeptPart {
    /// The offset before which a batch must end to be kept.
    pub limit: Offset,
    /// The base offset of the last segment that is kept. `size` is that segment's size.
    pub segment: Offset,
    pub size: ByteCount,
    /// The position in that segment at which the search for the cut begins.
    pub search_from: Position,
    pub cursors: Cursors,
    pub first_dirty: Option<Offset>,
    pub epochs: LeaderEpochs,
    /// The log's durable points, newest first.
    pub points: Vec<Arc<RecoveryCheckpoint>>,
}

/// A log after its cut, for [`Logs::replace_truncated`](crate::log::Logs::replace_truncated).
#[derive(Debug)]
pub struct TruncatedLog {
    /// The recovered log. Its files are open on the disk that ran the job.
    pub log: PartitionLog,
    pub(in crate::log) first_file: u32,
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

impl TruncationJob {
    /// Has the emptied log continue after the segments in the bucket.
    ///
    /// # Panics
    /// Unless the job restarts the log at the catalog's log start.
    pub fn continue_after(&mut self, remote: RemoteStart) {
        assert!(self.kept.is_none(), "the log is emptied");
        assert_eq!(self.log_start, remote.catalog.log_start);
        self.remote = Some(remote);
    }

    /// Truncates the files and recovers the log, blocking for several syncs. Without a durable
    /// point before the cut, it reads that segment's batch headers. For a cut below the high
    /// watermark, it copies the part of the segment that is kept.
    ///
    /// # Errors
    /// The disk has failed, or the log is damaged before the cut, so that more is lost.
    pub fn run(self, disk: &mut dyn Disk, now: Timestamp) -> Result<TruncatedLog, CutError> {
        let mut files = Files::new(disk, self.spec.directory.clone(), self.spec.number);
        files.count = self.files;
        let recovered = match (&self.kept, &self.remote) {
            (Some(kept), _) => kept.cut(&mut files),
            (None, Some(remote)) => restart_after(&mut files, remote),
            (None, None) => empty(&mut files, self.log_start),
        };
        match recovered.and_then(|end| self.recover(&mut files, end, now)) {
            Ok(log) => {
                Ok(TruncatedLog { log, first_file: self.files, keeps_records: self.kept.is_some() })
            }
            Err(error) => {
                files.abandon();
                Err(CutError::new(error, files.has_failed_sync))
            }
        }
    }

    fn recover(
        &self,
        files: &mut Files<'_>,
        end: Offset,
        now: Timestamp,
    ) -> Result<PartitionLog, OpenError> {
        let cursors = self.kept.as_ref().map(|it| it.cursors);
        let recovery_point = Some(cursors.map_or(end, |it| it.recovery_point.min(end)));
        let how = Opening { recovery_point, log_start: Some(self.log_start), ..Opening::UNKNOWN };
        let points = self.kept.iter().flat_map(|it| &it.points).filter(|it| it.next <= end);
        let points = Vec::from_iter(points.cloned());
        let high_watermark = cursors.map_or(end, |it| it.high_watermark);
        let first_dirty = self.kept.as_ref().and_then(|it| it.first_dirty);
        let replica = ReplicaOpening::in_service(high_watermark, first_dirty);
        let start =
            Start { files: files.count, synced: end, replica: Some(replica), ..Start::PLAIN };
        let recovery = Recovery { spec: self.spec.clone(), how, now, start, points: &points };
        recovery.run(files).map(|(log, _)| log)
    }
}

impl KeptPart {
    /// Truncates the segments and the leader epochs. Returns the offset after the last kept batch.
    fn cut(&self, files: &mut Files<'_>) -> Result<Offset, OpenError> {
        let name = SegmentFile::new(self.segment, FileKind::Log).to_string();
        let length = files.disk.length(&files.directory, &name);
        let length =
            length.map_err(|error| OpenError::Disk { what: format!("find {name}"), error });
        let length = length?.min(self.size);
        let mut window = Window::new(files.open(&name)?, length);
        let (mut end, mut is_sound) = self.search(files, &mut window, self.search_from)?;
        if end.at == self.search_from {
            // The indexed batch is damaged, so nothing says which offset it begins at.
            (end, is_sound) = self.search(files, &mut window, Position(0))?;
        }
        files.close(window.file)?;
        let was_readable = end.offset < self.cursors.high_watermark;
        Cut { segment: self.segment, end }.apply(files, was_readable)?;
        // The epochs are truncated last: a crash must not leave a batch whose epoch the file lacks.
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(end.offset);
        files.replace(EPOCHS_NAME, epochs.to_text().into_bytes())?;
        let why = "was damaged before the place of a cut, and now ends at the damage";
        if is_sound { Ok(end.offset) } else { Err(OpenError::Unusable { name, why }) }
    }

    /// Returns the end of the last batch to keep, with `false` if damage ended the search there.
    fn search(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        from: Position,
    ) -> Result<(Boundary, bool), OpenError> {
        let mut end = Boundary { at: from, offset: self.segment };
        while end.offset < self.limit && end.at.0 < self.size.0 {
            let header = match end.at < window.length {
                true => window.header_at(files, end.at, WINDOW_BYTES)?,
                false => None,
            };
            let follows = header.filter(|it| Some(end.offset) <= it.base());
            let Some((last, size)) = follows.and_then(|it| Some((it.last_offset()?, it.size)))
            else {
                return Ok((end, false));
            };
            if self.limit <= last {
                break;
            }
            end = Boundary { at: end.at + size, offset: last + 1 };
        }
        Ok((end, true))
    }
}

/// Removes all segments and epochs. Recovery creates the segment at the new log start only
/// afterwards; otherwise a crash could leave it after the old segments, as if the log had reached
/// it.
fn empty(files: &mut Files<'_>, log_start: Offset) -> Result<Offset, OpenError> {
    cut::remove_all(files)?;
    files.remove(CATALOG_NAME)?;
    files.replace(EPOCHS_NAME, LeaderEpochs::default().to_text().into_bytes())?;
    Ok(log_start)
}

/// Each step is durable before the next. Until the segment exists, recovery finds an empty log at
/// the log start and drops the other files. So no crash leaves the segment without the catalog,
/// which would make its base offset the log start.
fn restart_after(files: &mut Files<'_>, remote: &RemoteStart) -> Result<Offset, OpenError> {
    let RemoteStart { catalog, snapshot } = remote;
    let name = |kind| SegmentFile::new(catalog.end, kind).to_string();
    empty(files, catalog.log_start)?;
    files.replace(&name(FileKind::Snapshot), snapshot.clone())?;
    files.replace(EPOCHS_NAME, print_epochs(&catalog.epochs).into_bytes())?;
    files.replace(CATALOG_NAME, catalog.encode())?;
    let segment = files.create(&name(FileKind::Log))?;
    files.close(segment)?;
    files.sync_directory().map(|()| catalog.end)
}

impl CutError {
    fn new(error: OpenError, has_failed_sync: bool) -> CutError {
        let of_disk = match &error {
            OpenError::Disk { error, .. } => *error,
            _ => errors::input_output(),
        };
        let cause = match has_failed_sync {
            true => Cause::Sync { file: FileName::Other, error: of_disk },
            false => Cause::Write { file: FileName::Other, error: of_disk },
        };
        CutError { cause, error }
    }
}
