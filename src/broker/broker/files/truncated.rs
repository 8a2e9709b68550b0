//! `*.truncated`: the batches that a follower had to cut below its high watermark.
//!
//! Each cut has one file with the bytes of a segment. The files lie at the root of the data
//! directory, where Kafka ignores them and they outlast their replica. Only the operator removes
//! them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::broker::files::directory::PartitionKey;
use crate::config::ClusterConfig;
use crate::format::id;
use crate::format::root_files::{TRUNCATED_DRAFT, TRUNCATED_SUFFIX};
use crate::internals::fs::{self, File};
use crate::units::{ByteCount, LeaderEpoch, Offset, TopicId};

/// A copy leaves so much of the disk to the other partitions.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// An election may cut thousands of replicas, and a count lists all their folders.
const COUNT_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// The files of one data directory. The methods block.
#[derive(Default, Debug)]
pub struct TruncatedFiles {
    /// Held from [`TruncatedFiles::begin`] to the end of the copy, so that there is one draft.
    pub copying: tokio::sync::Mutex<()>,
    counted: Mutex<Option<(Instant, ByteCount)>>,
}

/// Why the batches of a cut can't be kept.
#[derive(Debug, thiserror::Error)]
pub enum NotKept {
    /// The files would exceed their limit.
    #[error(
        "{} bytes more exceed {}; raise it, or move *{TRUNCATED_SUFFIX} files out of the data \
         directory", .0.0, ClusterConfig::TRUNCATED_BYTES_MAX
    )]
    Limit(ByteCount),
    /// The disk is too full.
    #[error("the disk has no room for {} bytes; free some", .0.0)]
    NoSpace(ByteCount),
    /// Reading or writing has failed.
    #[error("{0}; check the disk")]
    Io(#[from] io::Error),
}

/// The file of a cut. Equal names mean equal batches, and the first offset comes first, as `dump`
/// expects of a segment.
pub fn path_of(
    root: &Path,
    ((topic, partition), topic_id): (&PartitionKey, TopicId),
    offsets: &Range<Offset>,
    last_epoch: LeaderEpoch,
) -> PathBuf {
    let topic = topic.as_str();
    let id = id::encode(topic_id.0);
    let from = offsets.start.0;
    let to = offsets.end;
    // A file name has 255 bytes, and a topic's name up to 249.
    let place = format!("{from:020}.{topic:.140}-{partition}");
    root.join(format!("{place}.to-{to}.epoch-{last_epoch}.{id}{TRUNCATED_SUFFIX}"))
}

impl TruncatedFiles {
    /// The size of all files.
    ///
    /// # Errors
    /// The directory can't be listed.
    pub fn count(&self, root: &Path) -> io::Result<ByteCount> {
        let known = *self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, bytes)) = known.filter(|it| it.0.elapsed() < COUNT_AGAIN_AFTER) {
            return Ok(bytes);
        }
        let mut bytes = ByteCount(0);
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().ends_with(TRUNCATED_SUFFIX) {
                bytes += ByteCount(entry.metadata().map_or(0, |it| it.len()));
            }
        }
        *self.counted.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), bytes));
        Ok(bytes)
    }

    /// The size of all files at the last count, if there was one. This does not block.
    pub fn bytes(&self) -> Option<ByteCount> {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).map(|(_, bytes)| bytes)
    }

    /// Creates the draft of a file of this size.
    ///
    /// # Errors
    /// [`NotKept`].
    pub fn begin(&self, root: &Path, size: ByteCount, limit: ByteCount) -> Result<File, NotKept> {
        discard_draft(root);
        if limit < self.count(root)? + size {
            return Err(NotKept::Limit(size));
        }
        let disk = fs::statvfs(root).map_err(io::Error::from)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < size.0 + FREE_BYTES_MIN {
            return Err(NotKept::NoSpace(size));
        }
        Ok(fs::create_new(root.join(TRUNCATED_DRAFT))?)
    }

    /// Gives the draft its name, durably.
    ///
    /// # Errors
    /// A sync or the renaming has failed.
    pub fn finish(&self, root: &Path, draft: &File, path: &Path) -> io::Result<()> {
        draft.sync_all()?;
        let size = ByteCount(draft.metadata()?.len());
        fs::rename(root.join(TRUNCATED_DRAFT), path)?;
        if let Some((_, bytes)) = &mut *self.counted.lock().unwrap_or_else(PoisonError::into_inner)
        {
            *bytes += size;
        }
        fs::open(root)?.sync_all()
    }
}

/// Removes what a failed or interrupted copy has left. The replica still has those batches.
pub fn discard_draft(root: &Path) {
    drop(fs::remove_file(root.join(TRUNCATED_DRAFT)));
}
