//! The manifest, `uringlog-backup.json`, marks a directory as a backup, and says where its segments
//! came from.
//!
//! A server reads only `settings_crc`. The next backup checks a segment before it reuses it, and
//! does not rely on the manifest alone. A restored directory keeps the file, which then says where
//! the logs ended at the restore.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::error::{BackupError, failed};
use super::files;
use crate::broker::files::directory::replace;
use crate::format::checksums::COPY_NAME;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::root_files;
use crate::units::{Offset, Timestamp};

pub const FILE_NAME: &str = root_files::BACKUP_MANIFEST;
const VERSION: u64 = 1;
/// The version of a backup with catalogs, which list the segments of tiered topics in a bucket. A
/// release without tiered topics has to refuse such a backup.
pub const TIERED_VERSION: u64 = 2;

#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct Manifest {
    pub version: u64,
    pub cluster_id: String,
    /// The instant that the backup shows.
    pub time_ms: i64,
    /// `None` if an earlier release wrote the manifest.
    pub source: Option<Lineage>,
    /// The checksum of the backup's `uringlog-settings.json`; `None` if an earlier release wrote
    /// the manifest.
    pub settings_crc: Option<u32>,
    /// The partitions, by the names of their folders.
    pub partitions: BTreeMap<String, Entry>,
}

/// The history of the data directory that the backup was taken from.
#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub struct Lineage {
    /// Whether the source had a directory id. Older versions of Kafka give a directory no id, and
    /// the backup's id is then made up.
    pub has_directory_id: bool,
    /// The `time_ms` of the backup that the directory was restored from.
    pub restored_ms: Option<i64>,
}

/// The description of one partition.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct Entry {
    pub topic_id: Option<String>,
    pub log_start: u64,
    pub log_end: u64,
    /// The offset from which the source may later lack the backup's records, if there is one. That
    /// happens in two cases:
    ///
    /// - The source is a stopped replica, which may have to truncate its uncommitted records.
    /// - The source is a killed server. The backup's files were then recovered or repaired, which
    ///   may have appended records that the source never had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_end: Option<u64>,
    /// The folder's [`checksum_of_other_files`]; `None` if its indexes must not be reused.
    pub others: Option<u32>,
    pub pieces: Vec<Piece>,
    /// The base offsets of the segments that the partition's catalog lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<Range<u64>>,
}

/// A segment of the backup. It holds consecutive whole batches of one segment of the source.
///
/// Batches that the source's segment gains later become a further piece, because no file of the
/// previous backup may grow.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// The piece's own base offset.
    pub base: u64,
    /// The offset after the piece's last batch.
    pub next: u64,
    /// The base offset of the source's segment.
    pub segment: u64,
    /// The file of the source's segment at the time of the copy.
    pub origin: FileId,
    /// The position in the source's segment at which the piece begins.
    pub from: u64,
    pub bytes: u64,
    /// The CRC-32C of all bytes of the piece.
    pub crc: u32,
    pub last_batch: LastBatch,
    /// The modification time of the piece's own file.
    pub modified_ns: u64,
}

/// Identifies a file. The inode number alone does not, because a file system soon reuses it.
///
/// In JSON it is an array of the two fields.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct FileId {
    inode: u64,
    created_ns: u64,
}

/// The last batch of a piece. In JSON it is an array of the two fields.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(from = "(u64, u32)", into = "(u64, u32)")]
pub struct LastBatch {
    /// The position of the batch in the source's segment.
    pub at: u64,
    /// The CRC-32C of the batch's header.
    pub header_crc: u32,
}

impl FileId {
    pub fn of(metadata: &Metadata) -> FileId {
        FileId { inode: metadata.ino(), created_ns: files::nanoseconds(metadata.created()) }
    }
}

impl From<(u64, u64)> for FileId {
    fn from((inode, created_ns): (u64, u64)) -> FileId {
        FileId { inode, created_ns }
    }
}

impl From<FileId> for (u64, u64) {
    fn from(id: FileId) -> (u64, u64) {
        (id.inode, id.created_ns)
    }
}

impl From<(u64, u32)> for LastBatch {
    fn from((at, header_crc): (u64, u32)) -> LastBatch {
        LastBatch { at, header_crc }
    }
}

impl From<LastBatch> for (u64, u32) {
    fn from(batch: LastBatch) -> (u64, u32) {
        (batch.at, batch.header_crc)
    }
}

impl Manifest {
    pub fn new(cluster_id: &str, time: Timestamp, source: Lineage) -> Manifest {
        Manifest {
            version: VERSION,
            cluster_id: cluster_id.to_owned(),
            time_ms: time.0,
            source: Some(source),
            settings_crc: None,
            partitions: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, folder: String, entry: Entry) {
        if entry.remote.is_some() {
            self.version = TIERED_VERSION;
        }
        self.partitions.insert(folder, entry);
    }

    /// Whether the source had no directory id, so that the backup's id says nothing about it.
    pub fn has_made_up_directory_id(&self) -> bool {
        self.source.is_some_and(|lineage| !lineage.has_directory_id)
    }

    pub fn has_catalogs(&self) -> bool {
        self.version == TIERED_VERSION
    }

    /// Reads the manifest of the backup in `root`. Returns `None` if the manifest is damaged.
    pub fn read(root: &Path) -> Result<Option<Manifest>, BackupError> {
        /// The only field that every later format is sure to have.
        #[derive(Deserialize)]
        struct Head {
            version: u64,
        }

        let path = root.join(FILE_NAME);
        let bytes = fs::read(&path).map_err(failed("read", &path))?;
        if let Ok(Head { version }) = serde_json::from_slice(&bytes)
            && version > TIERED_VERSION
        {
            return Err(BackupError::Newer(path));
        }
        Ok(serde_json::from_slice(&bytes).ok())
    }

    pub fn write(&self, root: &Path) -> Result<(), BackupError> {
        let text = serde_json::to_string(self).expect("its keys are strings") + "\n";
        Ok(replace(&root.join(FILE_NAME), text.as_bytes())?)
    }
}

impl Piece {
    /// The name of one of the piece's files.
    pub fn name(&self, kind: FileKind) -> String {
        SegmentFile::new(Offset(self.base), kind).to_string()
    }

    /// Whether the file at `path` still has the piece's length and modification time.
    pub fn is_untouched(&self, path: &Path) -> bool {
        let Ok(metadata) = path.symlink_metadata() else { return false };
        metadata.is_file()
            && metadata.len() == self.bytes
            && files::nanoseconds(metadata.modified()) == self.modified_ns
    }
}

/// A checksum of the names, lengths and modification times of a folder's files. It leaves out the
/// segments, and the copy of offsets that is written with the checkpoints.
///
/// Returns `None` if the folder can't be read, or if one of those entries is no regular file.
pub fn checksum_of_other_files(folder: &Path) -> Option<u32> {
    let mut crc = 0;
    for name in files::names(folder).ok()? {
        if name.ends_with(".log") || name == COPY_NAME {
            continue;
        }
        let metadata = folder.join(&name).symlink_metadata().ok().filter(Metadata::is_file)?;
        let modified_ns = files::nanoseconds(metadata.modified());
        let line = format!("{name} {} {modified_ns}\n", metadata.len());
        crc = crc32c::crc32c_append(crc, line.as_bytes());
    }
    Some(crc)
}
