//! `cluster-marks.json`: the *marks* of a cluster's member. These are findings that must outlast
//! the member's run, because a supervisor starts it again within seconds. Kafka and earlier
//! releases ignore the file.
//!
//! An *old copy* is a data directory that was restored to a state before the node's last run.
//!
//! ```text
//! {"version":1,"crc":...,"marks":{"controller_log":"same","old_copy":["orders-0"],"runs":[...]}}
//! ```
//!
//! `crc` is computed as in [`settings_record`](super::settings_record).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::broker::files::checked_json::{self, Envelope};
use crate::broker::files::directory::{DirectoryError, PartitionKey, replace};
use crate::format::root_files;
use crate::internals::fs;

/// The file's name in the data directory.
pub const FILE_NAME: &str = root_files::CLUSTER_MARKS;

/// The length of a run's id. All incarnation ids of one run begin with that id.
pub const RUN_ID_BYTES: usize = 8;

const ENVELOPE: Envelope = Envelope { version: 1, key: "marks" };

/// The file's content.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Default, Debug)]
pub struct Marks {
    /// The last finding about the controllers' metadata log.
    pub controller_log: ControllerLog,
    /// The folder names of the partitions that belong to an old copy and have not caught up.
    pub old_copy: BTreeSet<String>,
    /// The ids of the directory's last run and of the run that was registered before it. A later
    /// registration by any other run shows that the directory is an old copy.
    pub runs: Vec<String>,
}

/// The relation between the controllers' metadata log and the log that the directory has followed.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
#[serde(rename_all = "snake_case")]
pub enum ControllerLog {
    /// Nothing shows that the logs differ.
    #[default]
    Same,
    /// The controllers' log is a new one, or has lost committed records.
    Other,
    /// The operator has accepted another log, and the node has not joined it yet.
    Accepted,
}

/// Why the file can't be used although it exists.
#[derive(Debug, thiserror::Error)]
#[error("{FILE_NAME} cannot be read: {0}")]
pub struct Unreadable(checked_json::Unreadable);

/// The marks of a running node, which all its threads share.
#[derive(Debug)]
pub struct MarkFile {
    root: PathBuf,
    marks: Mutex<Marks>,
    is_changed: AtomicBool,
    /// A writer holds this lock instead of `marks`, so that readers never wait for the disk.
    writing: Mutex<()>,
}

/// The id of the run that an incarnation id belongs to, in hexadecimal.
pub fn run_id(incarnation: [u8; 16]) -> String {
    let digits = format!("{:032x}", u128::from_be_bytes(incarnation));
    digits[..2 * RUN_ID_BYTES].to_owned()
}

/// The name by which [`Marks::old_copy`] lists a partition.
pub fn name_of((topic, partition): &PartitionKey) -> String {
    format!("{topic}-{partition}")
}

impl Marks {
    /// Reads the file. A directory without it has no marks.
    ///
    /// # Errors
    /// The file can't be read, is damaged, or has another version.
    pub fn read(root: &Path) -> Result<Marks, Unreadable> {
        ENVELOPE.read(&root.join(FILE_NAME)).map_err(Unreadable)
    }

    /// The file's text.
    pub fn encode(&self) -> String {
        format!("{:#}\n", ENVELOPE.wrap(self))
    }
}

impl MarkFile {
    /// Takes marks that are yet to be written.
    pub fn new(root: &Path, marks: Marks) -> MarkFile {
        let marks = Mutex::new(marks);
        let is_changed = AtomicBool::new(true);
        MarkFile { root: root.to_owned(), marks, is_changed, writing: Mutex::new(()) }
    }

    /// Whether the partition's folder, or its absence, dates from an old copy of the directory.
    pub fn is_old_copy(&self, key: &PartitionKey) -> bool {
        self.marks().old_copy.contains(&name_of(key))
    }

    /// Clears a partition's mark in memory.
    pub fn clear(&self, key: &PartitionKey) {
        let was_marked = self.marks().old_copy.remove(&name_of(key));
        if was_marked {
            self.is_changed.store(true, Ordering::Release);
        }
    }

    /// Changes the finding about the controllers' log in memory.
    pub fn note_controller_log(&self, finding: ControllerLog) {
        let previous = std::mem::replace(&mut self.marks().controller_log, finding);
        if previous != finding {
            self.is_changed.store(true, Ordering::Release);
        }
    }

    /// Whether the marks have changed since the file was last written.
    pub fn is_changed(&self) -> bool {
        self.is_changed.load(Ordering::Acquire)
    }

    /// Replaces the file durably if the marks have changed. Blocks.
    ///
    /// # Errors
    /// The file can't be written. The marks still count as changed then.
    pub fn save(&self) -> Result<(), DirectoryError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let was_changed = self.is_changed.swap(false, Ordering::AcqRel);
        if !was_changed {
            return Ok(());
        }
        let marks = self.marks().clone();
        let result = replace(&self.root.join(FILE_NAME), marks.encode().as_bytes());
        if result.is_err() {
            self.is_changed.store(true, Ordering::Release);
        }
        result
    }

    /// Saves the run's id before the node registers with it. A node has to start on a full disk
    /// too, so the file is removed if it can't be replaced and no partition is marked.
    ///
    /// # Errors
    /// The file can't be written, and either lacks a partition's mark or can't be removed.
    pub fn save_run(&self) -> Result<(), DirectoryError> {
        let Err(error) = self.save() else { return Ok(()) };
        let old_copy = self.marks().old_copy.clone();
        let is_safe = if old_copy.is_empty() {
            let path = self.root.join(FILE_NAME);
            let is_removed = fs::remove_file(&path).is_ok();
            is_removed || !fs::exists(&path)
        } else {
            Marks::read(&self.root).is_ok_and(|stored| old_copy.is_subset(&stored.old_copy))
        };
        if is_safe { Ok(()) } else { Err(error) }
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = include_str!("../../../../tests/data/samples/marks-1/cluster-marks.json");

    fn sample() -> Marks {
        let old_copy = ["orders-0".to_owned(), "orders-1".to_owned()].into();
        Marks { controller_log: ControllerLog::Other, old_copy, runs: vec![run_id([7; 16])] }
    }

    #[test]
    fn version_1_is_read_as_written_and_as_an_editor_saves_it() {
        let saved = format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n"));
        for text in [SAMPLE, &saved, &sample().encode()] {
            assert_eq!(ENVELOPE.decode(text.as_bytes()).ok(), Some(sample()));
        }
    }

    #[test]
    fn no_flipped_bit_changes_a_mark_unnoticed() {
        for bit in 0..8 * SAMPLE.len() {
            let mut bytes = SAMPLE.as_bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                ENVELOPE.decode(&bytes).ok().is_none_or(|marks: Marks| marks == sample()),
                "bit {bit}"
            );
        }
    }
}
