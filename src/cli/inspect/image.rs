//! Replays a metadata log on disk into an image, which is the state that the records describe.
//! `uringlog cluster image` prints the result.
//!
//! Every record in the files is applied. If the controller is running or was killed, its last
//! records may not be committed, and no file tells which ones are.

use std::fs;
use std::path::{Path, PathBuf};

use crate::broker::control::metadata_log::{MetadataError, Replay};
use crate::broker::files::log_files::{LogFiles, SegmentReader, base_of};
use crate::broker::metadata::image::Image;
use crate::disk::log_file::{LogFile, LogFileError, read_whole};
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::format::loss_report;
use crate::format::names::CLUSTER_METADATA;
use crate::inspect::places::{parent, partition_of};
use crate::units::{ByteCount, LeaderEpoch, Offset};

/// The reason why no image could be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A file can't be read, or is damaged.
    #[error(transparent)]
    File(#[from] LogFileError),
    /// The path names neither a metadata log nor one of its files.
    #[error(
        "{}: no metadata log is here; name a {CLUSTER_METADATA}-0 folder, the data directory that \
         has it, or a .log or .checkpoint file in it", .0.display()
    )]
    NoLog(PathBuf),
}

/// The result of replaying the files of a metadata log.
pub struct StoredImage {
    /// The state after the last record.
    pub image: Image,
    /// One line for each file or part of a file that was skipped.
    pub warnings: Vec<String>,
}

/// Reads the image at `path`, without changing or locking anything.
///
/// The path names a metadata log's folder, the data directory that has such a folder, a snapshot,
/// or a segment. For a segment, the log is read up to the end of that segment.
///
/// # Errors
/// [`ReadError`].
pub fn read(path: &Path) -> Result<StoredImage, ReadError> {
    let is_folder = fs::metadata(path).map_err(LogFileError::read(path))?.is_dir();
    let log_inside = path.join(format!("{CLUSTER_METADATA}-0"));
    let files = if log_inside.is_dir() {
        list(&log_inside)?
    } else if is_folder {
        if is_of_other_topic(path) { LogFiles::default() } else { list(path)? }
    } else {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("checkpoint") => return Ok(read_snapshot_alone(path)?),
            Some("log") if !is_of_other_topic(&parent(path)) => list_up_to(path)?,
            _ => LogFiles::default(),
        }
    };
    if files.snapshots.is_empty() && files.segments.is_empty() {
        return Err(ReadError::NoLog(path.to_owned()));
    }

    let mut warnings = Vec::new();
    let replay = start_from_newest_snapshot(&files, &mut warnings)?;
    let from = replay.image().log_end;
    Ok(replay_from(&files, replay, from, warnings)?)
}

/// Whether a folder is named as a partition of a topic other than the metadata log.
fn is_of_other_topic(folder: &Path) -> bool {
    partition_of(folder).is_some_and(|name| name.topic.as_str() != CLUSTER_METADATA)
}

/// Reads the metadata log of a standalone server that has stopped cleanly, as the server's next
/// start would.
pub(crate) fn read_standalone(folder: &Path) -> Result<Image, ReadError> {
    let files = list(folder)?;
    let has_losses = folder.join(loss_report::FILE_NAME).exists();
    let replay =
        Replay::of_standalone(folder, has_losses).map_err(|error| replay_error(folder, error))?;
    let from = replay.snapshot.map_or(Offset(0), |snapshot| snapshot.end);

    let StoredImage { image, warnings } = replay_from(&files, replay, from, Vec::new())?;
    if let Some(warning) = warnings.first() {
        return Err(LogFileError::corrupt(folder, warning).into());
    }
    if image.features().is_empty() {
        return Err(ReadError::NoLog(folder.to_owned()));
    }
    Ok(image)
}

/// Lists the base offset and the path of each segment, oldest first. The folder may be that of any
/// partition.
pub(super) fn segments_of(folder: &Path) -> Result<Vec<(Offset, PathBuf)>, LogFileError> {
    Ok(list(folder)?.segments)
}

fn list(folder: &Path) -> Result<LogFiles, LogFileError> {
    LogFiles::list(folder).map_err(LogFileError::read(folder))
}

/// Lists a segment, the older segments, and the snapshots that do not reach beyond the segment.
///
/// A file that is not named like a segment is taken for a copy, and is listed alone.
fn list_up_to(segment: &Path) -> Result<LogFiles, LogFileError> {
    let Some(last_base) = base_of(name_of(segment)) else {
        return Ok(LogFiles { segments: vec![(Offset(0), segment.into())], ..LogFiles::default() });
    };
    let mut files = list(&parent(segment))?;
    let next_base = files.segments.iter().map(|(base, _)| *base).find(|base| last_base < *base);
    files.segments.retain(|(base, _)| *base <= last_base);
    if let Some(next_base) = next_base {
        files.snapshots.retain(|(id, _)| id.end <= next_base);
    }
    Ok(files)
}

/// Applies the batches from the offset `from` on.
fn replay_from(
    files: &LogFiles,
    mut replay: Replay,
    from: Offset,
    mut warnings: Vec<String>,
) -> Result<StoredImage, LogFileError> {
    let segments = files.segments_from(from);
    if segments.is_none()
        && let Some((base, path)) = files.segments.first()
    {
        let what = format!("the log begins at {base}, and no sound snapshot reaches that far");
        return Err(LogFileError::corrupt(path, what));
    }

    for (_, path) in segments.unwrap_or_default() {
        let mut reader = SegmentReader::new(LogFile::open(path)?, ByteCount(u64::MAX));
        while let Some(batch) = reader.next_batch()? {
            if batch.header().last_offset().is_none_or(|last| from <= last) {
                replay.take(&batch).map_err(|error| replay_error(path, error))?;
            }
        }
        if let Some(at) = reader.torn_at() {
            warnings.push(format!("{}: the batch at position {at} is cut short", path.display()));
        }
    }

    if replay.is_in_transaction() {
        warnings.push("the log ends inside a metadata transaction, which is left out".into());
    }
    Ok(StoredImage { image: replay.image().clone(), warnings })
}

/// Starts a replay from the newest undamaged snapshot, or from an empty image if there is none.
///
/// A damaged snapshot is an error only if no other file is left to read.
fn start_from_newest_snapshot(
    files: &LogFiles,
    warnings: &mut Vec<String>,
) -> Result<Replay, LogFileError> {
    for (number, (id, path)) in files.snapshots.iter().enumerate().rev() {
        let is_last_file = number == 0 && files.segments.is_empty();
        match decode_snapshot(path) {
            Ok(snapshot) => return start_from_snapshot(path, *id, snapshot),
            Err(error) if is_last_file => return Err(error),
            Err(error) => warnings.push(format!("{error}; it is passed over")),
        }
    }
    Ok(Replay::of_cluster())
}

/// Reads the image in one snapshot, and ignores the files beside the snapshot.
fn read_snapshot_alone(path: &Path) -> Result<StoredImage, LogFileError> {
    // A replay skips the records of a snapshot at offset 0, since the log repeats them. No log is
    // read here, so such a snapshot gets a made-up id, as does one whose name has no id.
    let real_id = SnapshotId::parse(name_of(path)).filter(|id| Offset(0) < id.end);
    let replay_id = real_id.unwrap_or(SnapshotId { end: Offset(1), epoch: LeaderEpoch(0) });

    let snapshot = decode_snapshot(path)?;
    let mut image = start_from_snapshot(path, replay_id, snapshot)?.image().clone();
    image.log_end = real_id.unwrap_or_default().end;
    Ok(StoredImage { image, warnings: Vec::new() })
}

fn decode_snapshot(path: &Path) -> Result<Snapshot, LogFileError> {
    let bytes = read_whole(path).map_err(LogFileError::read(path))?;
    Snapshot::decode(&bytes).map_err(|error| LogFileError::corrupt(path, error))
}

fn start_from_snapshot(
    path: &Path,
    id: SnapshotId,
    snapshot: Snapshot,
) -> Result<Replay, LogFileError> {
    Replay::of_cluster_snapshot(id, snapshot).map_err(|error| replay_error(path, error))
}

/// Rewords an error of a replay. The original message has advice for a server that is starting,
/// which does not suit the log of every node.
fn replay_error(path: &Path, error: MetadataError) -> LogFileError {
    let what = match error {
        MetadataError::Batch { offset, error } => format!("the batch at offset {offset}: {error}"),
        MetadataError::Record { offset, error } => format!("record {offset}: {error}"),
        MetadataError::Image { offset, error } => format!("record {offset}: {error}"),
        other => other.to_string(),
    };
    LogFileError::corrupt(path, what)
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
