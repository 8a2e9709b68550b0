//! `uringlog-backup.json`: marks a directory as a backup, and says where its segments came from.
//! A server reads only `settings_crc`. The next run reuses no segment on its word alone. A restored
//! directory keeps the file, which then says where its logs ended at the restore.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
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
/// The version of a backup with catalogs, which a release without tiered topics has to refuse.
pub const TIERED_VERSION: u64 = 2;

#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct Manifest {
    pub version: u64,
    pub cluster_id: String,
    /// The instant that the backup shows.
    pub time_ms: i64,
    /// `None` from an earlier release.
    pub source: Option<Lineage>,
    /// The checksum of the backup's `uringlog-settings.json`; `None` from an earlier release.
    pub settings_crc: Option<u32>,
    /// By the name of the folder.
    pub partitions: BTreeMap<String, Entry>,
}

/// Which data directory the backup was taken from.
#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub struct Lineage {
    /// Older versions of Kafka give a directory no id, and the backup's is then made up.
    pub has_directory_id: bool,
    /// The `time_ms` of the backup that the directory was restored from.
    pub restored_ms: Option<i64>,
}

/// One partition.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct Entry {
    pub topic_id: Option<String>,
    pub log_start: u64,
    pub log_end: u64,
    /// Set if the source need not keep the records from here on. A stopped replica may have to
    /// truncate what is not committed, and a killed server has not seen what the recovery or the
    /// repair of its copy has appended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_end: Option<u64>,
    /// [`stamp_of_others`] of the folder; `None` if its indexes are not to be reused.
    pub others: Option<u32>,
    pub pieces: Vec<Piece>,
    /// The base offsets of the segments that its catalog lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<Range<u64>>,
}

/// A segment of the backup: whole batches of one segment of the source. What that one gains later
/// becomes a further piece, because the previous backup must not grow.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// Its own base offset.
    pub base: u64,
    /// The offset after its last batch.
    pub next: u64,
    /// The base of the source's segment.
    pub segment: u64,
    /// Which file that was: inode and time of birth.
    pub origin: (u64, u64),
    /// Where it begins there.
    pub from: u64,
    pub bytes: u64,
    /// CRC-32C of all bytes.
    pub crc: u32,
    /// Where its last batch begins in the source's segment, and the CRC-32C of that one's header.
    pub last_batch: (u64, u32),
    /// The time of its own file.
    pub modified_ns: u64,
}

impl Manifest {
    pub fn new(cluster_id: &str, time: Timestamp, source: Lineage) -> Manifest {
        let cluster_id = cluster_id.to_owned();
        let partitions = BTreeMap::new();
        Manifest {
            version: VERSION,
            cluster_id,
            time_ms: time.0,
            source: Some(source),
            settings_crc: None,
            partitions,
        }
    }

    pub fn add(&mut self, folder: String, entry: Entry) {
        if entry.remote.is_some() {
            self.version = TIERED_VERSION;
        }
        self.partitions.insert(folder, entry);
    }

    pub fn has_catalogs(&self) -> bool {
        self.version == TIERED_VERSION
    }

    /// `None` if it is damaged.
    pub fn read(root: &Path) -> Result<Option<Manifest>, BackupError> {
        #[derive(Deserialize)]
        struct Head {
            version: u64,
        }
        let path = root.join(FILE_NAME);
        let bytes = fs::read(&path).map_err(failed("read", &path))?;
        match serde_json::from_slice(&bytes) {
            Ok(Head { version }) if TIERED_VERSION < version => Err(BackupError::Newer(path)),
            _ => Ok(serde_json::from_slice(&bytes).ok()),
        }
    }

    pub fn write(&self, root: &Path) -> Result<(), BackupError> {
        let text = serde_json::to_string(self).expect("its keys are strings") + "\n";
        Ok(replace(&root.join(FILE_NAME), text.as_bytes())?)
    }
}

impl Piece {
    /// The name of one of its files.
    pub fn name(&self, kind: FileKind) -> String {
        SegmentFile::new(Offset(self.base), kind).to_string()
    }

    /// Whether this file has the length and the time that the piece was left with.
    pub fn is_untouched(&self, path: &Path) -> bool {
        path.symlink_metadata().is_ok_and(|it| {
            let stamp = (it.len(), files::nanoseconds(it.modified()));
            it.is_file() && stamp == (self.bytes, self.modified_ns)
        })
    }
}

/// A checksum of the names, lengths and times of a folder's files, but for its segments and what is
/// written with the checkpoints.
pub fn stamp_of_others(folder: &Path) -> Option<u32> {
    let mut crc = 0;
    for name in files::names(folder).ok()? {
        if !name.ends_with(".log") && name != COPY_NAME {
            let found = folder.join(&name).symlink_metadata().ok().filter(|it| it.is_file())?;
            let line = format!("{name} {} {}\n", found.len(), files::nanoseconds(found.modified()));
            crc = crc32c::crc32c_append(crc, line.as_bytes());
        }
    }
    Some(crc)
}
