//! `uringlog-cuts.json`: the cuts that some group coordinator has yet to apply.
//!
//! A *cut* is the offset at which a standalone server's log goes on after it has lost its end. The
//! cut is recorded before the log takes records again, because nothing else would show it once
//! the log has grown. A coordinator applies a cut once, and accepts no commit until that is
//! recorded too. The file is removed when all coordinators have applied all cuts.
//!
//! ```text
//! {"version":1,"crc":...,"pending":{
//!     "cuts":[{"number":1,"topic_id":"...","partition":0,"offset":10}],
//!     "applied":{"0":1,"7":1}}}
//! ```
//!
//! `applied` has the number of the last cut that each partition of `__consumer_offsets` has applied.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::broker::files::checked_json::Envelope;
use crate::broker::files::directory::{DirectoryError, replace, sync_directory};
use crate::format::id;
use crate::format::journal::PartitionName;
use crate::format::root_files::CUTS;
use crate::internals::fs;
use crate::logger;
use crate::units::{Offset, PartitionId, TopicId};

const ENVELOPE: Envelope = Envelope { version: 1, key: "pending" };

/// The cuts of a running server, which all its threads share.
pub struct CutFile {
    root: PathBuf,
    state: Mutex<State>,
    /// Whether a cut is pending, or the file is outdated. Requests read only this flag.
    is_active: AtomicBool,
    /// A writer holds this lock instead of `state`, so that shards never wait for the disk.
    writing: Mutex<()>,
    additions: watch::Sender<()>,
}

/// The cuts that one coordinator has yet to apply.
pub struct Unapplied {
    /// The lowest cut of each partition.
    pub offsets: BTreeMap<(TopicId, PartitionId), Offset>,
    /// The number of the newest cut.
    pub last_number: u64,
}

#[derive(Default)]
struct State {
    pending: Pending,
    /// The number of the newest cut. No number is used twice in a run.
    last_number: u64,
    /// The number of changes to `pending`, and how many of them the file has.
    changes: u64,
    saved_changes: u64,
    /// The partitions that have had a pending cut in this run.
    partitions: BTreeSet<(TopicId, PartitionId)>,
}

/// The file's content.
#[derive(Serialize, Deserialize, Clone, Default)]
struct Pending {
    cuts: Vec<Cut>,
    applied: BTreeMap<u32, u64>,
}

#[derive(Serialize, Deserialize, Clone)]
struct Cut {
    number: u64,
    topic_id: String,
    partition: u32,
    offset: u64,
}

impl Cut {
    fn partition(&self) -> Option<(TopicId, PartitionId)> {
        Some((TopicId(id::decode(&self.topic_id).ok()?), PartitionId(self.partition)))
    }
}

impl Pending {
    fn applied_by(&self, coordinator: u32) -> u64 {
        self.applied.get(&coordinator).copied().unwrap_or(0)
    }
}

impl CutFile {
    /// Reads the cuts that an earlier run has left.
    pub fn load(root: &Path) -> CutFile {
        let pending: Pending = ENVELOPE.read(&root.join(CUTS)).unwrap_or_else(|error| {
            logger::error!("{CUTS} cannot be read, so groups may skip records: {error}");
            Pending::default()
        });
        let state = State {
            last_number: pending.cuts.last().map_or(0, |cut| cut.number),
            partitions: pending.cuts.iter().filter_map(Cut::partition).collect(),
            pending,
            ..State::default()
        };
        CutFile {
            root: root.to_owned(),
            is_active: AtomicBool::new(!state.pending.cuts.is_empty()),
            state: Mutex::new(state),
            writing: Mutex::new(()),
            additions: watch::Sender::new(()),
        }
    }

    /// Whether a cut is pending, or the file has yet to learn that it was applied.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Whether a partition has had a pending cut in this run.
    pub fn has_had(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.state().partitions.contains(&(topic, partition))
    }

    /// Returns a receiver that is notified of each new cut.
    pub fn additions(&self) -> watch::Receiver<()> {
        self.additions.subscribe()
    }

    /// Records a cut. If the file can't be written, only a restart forgets the cut. Blocks.
    pub fn add(&self, name: PartitionName, offset: Offset) {
        self.change(|state| {
            state.last_number += 1;
            state.partitions.insert((name.topic, name.partition));
            state.pending.cuts.push(Cut {
                number: state.last_number,
                topic_id: id::encode(name.topic.0),
                partition: name.partition.0,
                offset: offset.0,
            });
        });
        if let Err(error) = self.save() {
            logger::warn!("{error}");
        }
        self.additions.send_replace(());
    }

    /// Returns the cuts that a coordinator has yet to apply, if there are any.
    pub fn unapplied(&self, coordinator: PartitionId) -> Option<Unapplied> {
        let state = self.state();
        let applied = state.pending.applied_by(coordinator.0);
        let mut offsets = BTreeMap::new();
        let mut last_number = None;
        for cut in state.pending.cuts.iter().filter(|cut| applied < cut.number) {
            last_number = Some(cut.number);
            if let Some(partition) = cut.partition() {
                let lowest = offsets.entry(partition).or_insert(Offset::MAX);
                *lowest = Offset(cut.offset).min(*lowest);
            }
        }
        Some(Unapplied { offsets, last_number: last_number? })
    }

    /// Notes in memory that one of `coordinators` has applied the cuts up to this number.
    pub fn note_applied(&self, coordinator: PartitionId, number: u64, coordinators: u32) {
        self.change(|State { pending, .. }| {
            pending.applied.insert(coordinator.0, number);
            let applied_by_all = (0..coordinators).map(|id| pending.applied_by(id)).min();
            pending.cuts.retain(|cut| applied_by_all < Some(cut.number));
        });
    }

    /// Brings the file up to date. Callers that wait during one write share the next. Blocks.
    ///
    /// # Errors
    /// The file can't be replaced or removed.
    pub fn save(&self) -> Result<(), DirectoryError> {
        let wanted_changes = self.state().changes;
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.state();
        if wanted_changes <= state.saved_changes {
            return Ok(());
        }
        let changes = state.changes;
        let pending = state.pending.clone();
        drop(state);

        self.write(&pending)?;
        let mut state = self.state();
        state.saved_changes = changes;
        if state.changes == changes && pending.cuts.is_empty() {
            self.is_active.store(false, Ordering::Release);
        }
        Ok(())
    }

    fn write(&self, pending: &Pending) -> Result<(), DirectoryError> {
        let path = self.root.join(CUTS);
        if !pending.cuts.is_empty() {
            return replace(&path, format!("{}\n", ENVELOPE.wrap(pending)).as_bytes());
        }
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(DirectoryError::File { path, error })
            }
            Ok(()) | Err(_) => sync_directory(&self.root),
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        state.changes += 1;
        self.is_active.store(true, Ordering::Release);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = include_str!("../../../../tests/data/samples/cuts-1/uringlog-cuts.json");
    const NAME: PartitionName =
        PartitionName { topic: TopicId([7; 16]), partition: PartitionId(3) };

    fn lowest(file: &CutFile, coordinator: u32) -> Option<Offset> {
        let unapplied = file.unapplied(PartitionId(coordinator))?;
        Some(unapplied.offsets[&(NAME.topic, NAME.partition)])
    }

    #[test]
    fn each_coordinator_applies_each_cut_once_across_restarts() {
        let root = tempfile::tempdir().expect("a directory");
        let path = root.path().join(CUTS);
        let file = CutFile::load(root.path());
        file.add(NAME, Offset(10));
        file.note_applied(PartitionId(0), 1, 2);
        file.add(NAME, Offset(25));
        assert_eq!(fs::read(&path).expect("it was written"), SAMPLE.as_bytes());

        let file = CutFile::load(root.path());
        assert_eq!([lowest(&file, 0), lowest(&file, 1)], [Some(Offset(25)), Some(Offset(10))]);
        file.note_applied(PartitionId(1), 2, 2);
        file.save().expect("there is room");

        let file = CutFile::load(root.path());
        assert_eq!([lowest(&file, 0), lowest(&file, 1)], [Some(Offset(25)), None]);
        file.note_applied(PartitionId(0), 2, 2);
        assert!(file.is_active(), "the file still has the cut");
        file.save().expect("there is room");
        assert!(!file.is_active());
        assert!(!fs::exists(&path));
    }
}
