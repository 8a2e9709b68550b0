//! Reads the past of a directory from two files at its root: the manifest of the backup that it was
//! restored from, and the record of its deletions. Either may be absent.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Deserialize;

use crate::format::remote::RemotePartition;
use crate::format::root_files::{BACKUP_MANIFEST, REMOTE_DELETIONS};
use crate::tiered::document;
use crate::units::{Offset, Timestamp};

pub(super) struct Origin {
    backup: Backup,
    deletions: Deletions,
}

/// The state of one partition in the backup.
#[derive(Clone, Copy)]
pub(super) struct BackedUp {
    pub time: Timestamp,
    pub log_end: Offset,
}

#[derive(Deserialize, Default)]
struct Backup {
    time_ms: i64,
    partitions: BTreeMap<String, BackupEntry>,
}

#[derive(Deserialize)]
struct BackupEntry {
    topic_id: Option<String>,
    log_end: u64,
}

#[derive(Deserialize, Default)]
struct Deletions {
    partitions: Vec<DeletionEntry>,
}

#[derive(Deserialize)]
struct DeletionEntry {
    topic_id: String,
    partition: u32,
    history: History,
}

#[derive(Deserialize)]
struct History {
    start: u64,
    marks: Vec<Mark>,
}

#[derive(Deserialize)]
struct Mark {
    start: u64,
}

impl Origin {
    pub fn read(root: &Path) -> Origin {
        let read = |name: &str| fs::read(root.join(name)).unwrap_or_default();
        Origin {
            backup: serde_json::from_slice(&read(BACKUP_MANIFEST)).unwrap_or_default(),
            deletions: document::decode(&read(REMOTE_DELETIONS)).unwrap_or_default(),
        }
    }

    /// The instant of the backup; 0 if the directory comes from none.
    pub fn backup_time(&self) -> Timestamp {
        Timestamp(self.backup.time_ms)
    }

    pub fn backed_up(&self, name: &RemotePartition) -> Option<BackedUp> {
        let entry = self.backup.partitions.get(&name.to_string())?;
        let is_same_topic = entry.topic_id == Some(name.topic_id.to_string());
        is_same_topic.then(|| BackedUp { time: self.backup_time(), log_end: Offset(entry.log_end) })
    }

    /// The last log start that the server has noted, which outlasts the deletion of the topic.
    pub fn deleted_before(&self, name: &RemotePartition) -> Offset {
        let topic_id = name.topic_id.to_string();
        let is_own = |entry: &&DeletionEntry| {
            entry.partition == name.partition.0 && entry.topic_id == topic_id
        };
        let Some(entry) = self.deletions.partitions.iter().find(is_own) else { return Offset(0) };
        Offset(entry.history.marks.last().map_or(entry.history.start, |mark| mark.start))
    }
}
