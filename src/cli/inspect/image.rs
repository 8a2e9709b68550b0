//! The image that a metadata log on disk amounts to, for `uringlog cluster image`.
//!
//! Everything in the files is applied. The last records of a controller that runs or was killed may
//! not be committed, and no file says so.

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

/// Why there is no image.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A file can't be read, or is damaged.
    #[error(transparent)]
    File(#[from] LogFileError),
    /// The path names something else.
    #[error(
        "{}: no metadata log is here; name a {CLUSTER_METADATA}-0 folder, the data directory that \
         has it, or a .log or .checkpoint file in it", .0.display()
    )]
    NoLog(PathBuf),
}

/// What the files say.
pub struct StoredImage {
    /// The state after their last record.
    pub image: Image,
    /// What was passed over, a line each.
    pub warnings: Vec<String>,
}

/// Reads a metadata log's folder, the data directory that has it, a snapshot, or the log up to the
/// end of one segment. Changes nothing, and takes no lock.
///
/// # Errors
/// [`ReadError`].
pub fn read(path: &Path) -> Result<StoredImage, ReadError> {
    let is_folder = fs::metadata(path).map_err(LogFileError::read(path))?.is_dir();
    let inner = path.join(format!("{CLUSTER_METADATA}-0"));
    let is_of_a_topic = |folder: &Path| {
        partition_of(folder).is_some_and(|it| it.topic.as_str() != CLUSTER_METADATA)
    };
    let files = match path.extension().and_then(|it| it.to_str()) {
        _ if inner.is_dir() => list(&inner)?,
        _ if is_folder && !is_of_a_topic(path) => list(path)?,
        Some("checkpoint") if !is_folder => return Ok(of_snapshot_alone(path)?),
        Some("log") if !is_folder && !is_of_a_topic(&parent(path)) => up_to(path)?,
        _ => LogFiles::default(),
    };
    if files.snapshots.is_empty() && files.segments.is_empty() {
        return Err(ReadError::NoLog(path.to_owned()));
    }
    let mut warnings = Vec::new();
    let replay = newest_snapshot(&files, &mut warnings)?;
    let from = replay.image().log_end;
    Ok(replay_from(&files, replay, from, warnings)?)
}

/// Reads the metadata log of a standalone server that has stopped in order, as its next start
/// would.
pub(crate) fn read_standalone(folder: &Path) -> Result<Image, ReadError> {
    let files = list(folder)?;
    let has_losses = folder.join(loss_report::FILE_NAME).exists();
    let replay = Replay::of_standalone(folder, has_losses).map_err(|it| refused(folder, it))?;
    let from = replay.snapshot.map_or(Offset(0), |it| it.end);
    let StoredImage { image, warnings } = replay_from(&files, replay, from, Vec::new())?;
    match warnings.first() {
        Some(warning) => Err(LogFileError::corrupt(folder, warning).into()),
        None if image.features().is_empty() => Err(ReadError::NoLog(folder.to_owned())),
        None => Ok(image),
    }
}

/// The segments of any log, in order.
pub(super) fn segments_of(folder: &Path) -> Result<Vec<(Offset, PathBuf)>, LogFileError> {
    Ok(list(folder)?.segments)
}

fn list(folder: &Path) -> Result<LogFiles, LogFileError> {
    LogFiles::list(folder).map_err(LogFileError::read(folder))
}

/// A segment with what comes before it. A copy under another name stands alone.
fn up_to(segment: &Path) -> Result<LogFiles, LogFileError> {
    let Some(own) = base_of(name_of(segment)) else {
        return Ok(LogFiles { segments: vec![(Offset(0), segment.into())], ..LogFiles::default() });
    };
    let mut files = list(&parent(segment))?;
    let next = files.segments.iter().map(|it| it.0).find(|base| own < *base);
    files.segments.retain(|(base, _)| *base <= own);
    files.snapshots.retain(|(id, _)| next.is_none_or(|next| id.end <= next));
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
    if let (None, Some((base, path))) = (segments, files.segments.first()) {
        let what = format!("the log begins at {base}, and no sound snapshot reaches that far");
        return Err(LogFileError::corrupt(path, what));
    }
    for (_, path) in segments.unwrap_or_default() {
        let mut reader = SegmentReader::new(LogFile::open(path)?, ByteCount(u64::MAX));
        while let Some(batch) = reader.next_batch()? {
            if batch.header().last_offset().is_none_or(|last| from <= last) {
                replay.take(&batch).map_err(|error| refused(path, error))?;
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

/// Begins with the newest sound snapshot. Damage is an error only if no other file is left.
fn newest_snapshot(files: &LogFiles, warnings: &mut Vec<String>) -> Result<Replay, LogFileError> {
    for (at, (id, path)) in files.snapshots.iter().enumerate().rev() {
        match decode_snapshot(path) {
            Ok(snapshot) => return begin(path, *id, snapshot),
            Err(error) if at == 0 && files.segments.is_empty() => return Err(error),
            Err(error) => warnings.push(format!("{error}; it is passed over")),
        }
    }
    Ok(Replay::of_cluster())
}

fn of_snapshot_alone(path: &Path) -> Result<StoredImage, LogFileError> {
    let named = SnapshotId::parse(name_of(path)).filter(|it| Offset(0) < it.end);
    // A replay passes over the records of a snapshot at 0, since the log repeats them.
    let id = named.unwrap_or(SnapshotId { end: Offset(1), epoch: LeaderEpoch(0) });
    let mut image = begin(path, id, decode_snapshot(path)?)?.image().clone();
    image.log_end = named.unwrap_or_default().end;
    Ok(StoredImage { image, warnings: Vec::new() })
}

fn decode_snapshot(path: &Path) -> Result<Snapshot, LogFileError> {
    let bytes = read_whole(path).map_err(LogFileError::read(path))?;
    Snapshot::decode(&bytes).map_err(|error| LogFileError::corrupt(path, error))
}

fn begin(path: &Path, id: SnapshotId, snapshot: Snapshot) -> Result<Replay, LogFileError> {
    Replay::of_cluster_snapshot(id, snapshot).map_err(|error| refused(path, error))
}

/// In words that suit any node's log: the remedies of a start don't.
fn refused(path: &Path, error: MetadataError) -> LogFileError {
    let what = match error {
        MetadataError::Batch { offset, error } => format!("the batch at offset {offset}: {error}"),
        MetadataError::Record { offset, error } => format!("record {offset}: {error}"),
        MetadataError::Image { offset, error } => format!("record {offset}: {error}"),
        other => other.to_string(),
    };
    LogFileError::corrupt(path, what)
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|it| it.to_str()).unwrap_or_default()
}
