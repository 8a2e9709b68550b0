//! `*.truncated`: the batches that a follower had to cut below its high watermark.
//!
//! Each cut has one file, in the format of a segment. A file is written as a *draft*, and gets its
//! name when it is complete. The files lie at the root of the data directory, where Kafka ignores
//! them and where they outlast their replica. Only the operator removes them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::broker::files::directory::PartitionKey;
use crate::config::ClusterConfig;
use crate::format::id;
use crate::format::root_files::{TRUNCATED_DRAFT, TRUNCATED_SUFFIX};
use crate::internals::fs::{self, File};
use crate::units::{ByteCount, LeaderEpoch, Offset, TopicId};

/// The disk space that a new file must leave free for the other partitions.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// The time for which a count of the files' bytes is reused. An election may cut thousands of
/// replicas, and each count lists the data directory with the folders of all of them.
const COUNT_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// The files of one data directory. The methods block.
#[derive(Default, Debug)]
pub struct TruncatedFiles {
    /// A writer holds this lock from [`TruncatedFiles::begin`] to the end of its copy, because
    /// there is only one draft.
    pub copying: tokio::sync::Mutex<()>,
    last_count: Mutex<Option<Count>>,
}

/// The total size of the files, and the time at which the directory was listed for it.
#[derive(Clone, Copy, Debug)]
struct Count {
    listed_at: Instant,
    bytes: ByteCount,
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

/// The path of a cut's file. Files with equal names have equal batches. The name begins with the
/// first offset, as `dump` expects of a segment.
pub fn path_of(
    root: &Path,
    (topic, partition): &PartitionKey,
    topic_id: TopicId,
    offsets: &Range<Offset>,
    last_epoch: LeaderEpoch,
) -> PathBuf {
    let topic = topic.as_str();
    let id = id::encode(topic_id.0);
    let from = offsets.start.0;
    let to = offsets.end;
    // The topic's name is shortened. It may have 249 bytes, and a file name only 255.
    let prefix = format!("{from:020}.{topic:.140}-{partition}");
    root.join(format!("{prefix}.to-{to}.epoch-{last_epoch}.{id}{TRUNCATED_SUFFIX}"))
}

impl TruncatedFiles {
    /// The total size of the files. A recent count is reused.
    ///
    /// # Errors
    /// The directory can't be listed.
    pub fn count(&self, root: &Path) -> io::Result<ByteCount> {
        let last_count = *self.last_count();
        if let Some(count) = last_count
            && count.listed_at.elapsed() < COUNT_AGAIN_AFTER
        {
            return Ok(count.bytes);
        }
        let mut bytes = ByteCount(0);
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().ends_with(TRUNCATED_SUFFIX) {
                bytes += ByteCount(entry.metadata().map_or(0, |metadata| metadata.len()));
            }
        }
        *self.last_count() = Some(Count { listed_at: Instant::now(), bytes });
        Ok(bytes)
    }

    /// The size of all files at the last count, if there was one. This does not block.
    pub fn bytes(&self) -> Option<ByteCount> {
        self.last_count().map(|count| count.bytes)
    }

    /// Creates the draft of a file of this size.
    ///
    /// # Errors
    /// The files would exceed `limit`, the disk is too full, or an operation has failed.
    pub fn begin(&self, root: &Path, size: ByteCount, limit: ByteCount) -> Result<File, NotKept> {
        discard_draft(root);
        if limit < self.count(root)? + size {
            return Err(NotKept::Limit(size));
        }
        let disk = fs::statvfs(root).map_err(io::Error::from)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free_bytes < size.0 + FREE_BYTES_MIN {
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
        if let Some(count) = self.last_count().as_mut() {
            count.bytes += size;
        }
        fs::open(root)?.sync_all()
    }

    fn last_count(&self) -> MutexGuard<'_, Option<Count>> {
        self.last_count.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes the draft that a failed or interrupted copy has left. The replica still has its batches.
pub fn discard_draft(root: &Path) {
    let _ = fs::remove_file(root.join(TRUNCATED_DRAFT));
}
