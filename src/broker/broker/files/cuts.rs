//! `uringlog-cuts.jsonl`: the cuts that some group coordinator has yet to apply.
//!
//! A *cut* is the offset at which a standalone server's log goes on after it has lost its end. The
//! cut is recorded before the log takes records again, because nothing else would show it once
//! the log has grown. A coordinator applies a cut once, and accepts no commit until that is
//! recorded too. The file is removed when all coordinators have applied all cuts.
//!
//! ```text
//! {"version":1,"crc":...,"event":{"cut":{"number":1,"topic_id":"...","partition":0,"offset":10}}}
//! {"version":1,"crc":...,"event":{"applied":{"coordinator":7,"number":1}}}
//! ```
//!
//! The second line says that partition 7 of `__consumer_offsets` has applied the cuts up to 1. A
//! power cut gives every log a cut, so lines are appended, and the file is never rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::broker::files::checked_json::Envelope;
use crate::broker::files::directory::DirectoryError;
use crate::disk::reserve::{Need, Reserve};
use crate::format::id;
use crate::format::journal::PartitionName;
use crate::format::root_files::CUTS;
use crate::internals::fs;
use crate::logger;
use crate::units::{Offset, PartitionId, TopicId};

const ENVELOPE: Envelope = Envelope { version: 1, key: "event" };

/// The cuts of a running server, which all its threads share.
pub struct CutFile {
    root: PathBuf,
    state: Mutex<State>,
    /// See [`CutFile::has_work`].
    has_work: AtomicBool,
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
    /// The cuts that some coordinator has yet to apply, by their numbers.
    pending: BTreeMap<u64, ((TopicId, PartitionId), Offset)>,
    /// The number of the last cut that each coordinator has applied.
    applied: BTreeMap<u32, u64>,
    /// The number of the newest cut. No number is used twice in a run or in a file.
    last_number: u64,
    /// The lines that are not known to be in the file, including those that are being written.
    unsaved: String,
    /// The partitions that have had a pending cut in this run.
    cut_partitions: BTreeSet<(TopicId, PartitionId)>,
}

/// One line of the file. Repeating a line changes nothing.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    Cut { number: u64, topic_id: String, partition: u32, offset: u64 },
    Applied { coordinator: u32, number: u64 },
}

impl State {
    fn take(&mut self, event: &Event) {
        match *event {
            Event::Cut { number, ref topic_id, partition, offset } => {
                let Ok(topic_id) = id::decode(topic_id) else { return };
                let partition = (TopicId(topic_id), PartitionId(partition));
                self.pending.insert(number, (partition, Offset(offset)));
                self.cut_partitions.insert(partition);
                self.last_number = self.last_number.max(number);
            }
            Event::Applied { coordinator, number } => {
                self.applied.insert(coordinator, number);
                self.last_number = self.last_number.max(number);
            }
        }
    }

    fn record(&mut self, event: &Event) {
        self.take(event);
        self.unsaved += &format!("{}\n", ENVELOPE.wrap(event));
    }

    fn applied_by(&self, coordinator: u32) -> u64 {
        self.applied.get(&coordinator).copied().unwrap_or(0)
    }
}

impl CutFile {
    /// Reads the cuts that an earlier run has left.
    pub fn load(root: &Path) -> CutFile {
        let bytes = fs::read(root.join(CUTS)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                logger::error!("{CUTS} cannot be read, so groups may skip records: {error}");
            }
            Vec::new()
        });
        let mut state = State::default();
        let lines = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        for line in lines.filter(|line| !line.is_empty()) {
            match ENVELOPE.decode(line) {
                Ok(event) => state.take(&event),
                Err(error) => logger::warn!("a line of {CUTS} is ignored: {error}"),
            }
        }
        CutFile {
            root: root.to_owned(),
            has_work: AtomicBool::new(!bytes.is_empty()),
            state: Mutex::new(state),
            writing: Mutex::new(()),
            additions: watch::Sender::new(()),
        }
    }

    /// Whether a cut is pending, or the file has yet to be removed. Otherwise requests read only
    /// this flag.
    pub fn has_work(&self) -> bool {
        self.has_work.load(Ordering::Acquire)
    }

    /// Whether a partition has had a pending cut in this run.
    pub fn was_cut(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.state().cut_partitions.contains(&(topic, partition))
    }

    /// Whether the file says that a coordinator has applied all cuts.
    pub fn is_settled(&self, coordinator: PartitionId) -> bool {
        let state = self.state();
        state.unsaved.is_empty() && state.last_number <= state.applied_by(coordinator.0)
    }

    /// Whether [`CutFile::save`] has anything to write or to remove.
    pub fn needs_save(&self) -> bool {
        let state = self.state();
        !state.unsaved.is_empty() || (state.pending.is_empty() && self.has_work())
    }

    /// Returns a receiver that is notified of each new cut.
    pub fn additions(&self) -> watch::Receiver<()> {
        self.additions.subscribe()
    }

    /// Records a cut. If the file can't be written, only a restart forgets the cut. Blocks.
    pub fn add(&self, name: PartitionName, offset: Offset, reserve: &Arc<Reserve>) {
        let mut state = self.state();
        let number = state.last_number + 1;
        let topic_id = id::encode(name.topic.0);
        state.record(&Event::Cut {
            number,
            topic_id,
            partition: name.partition.0,
            offset: offset.0,
        });
        self.has_work.store(true, Ordering::Release);
        drop(state);

        if let Err(error) = self.save(reserve) {
            logger::warn!("{error}");
        }
        self.additions.send_replace(());
    }

    /// Returns the cuts that a coordinator has yet to apply, if there are any.
    pub fn unapplied(&self, coordinator: PartitionId) -> Option<Unapplied> {
        let state = self.state();
        let applied = state.applied_by(coordinator.0);
        let mut offsets = BTreeMap::new();
        for &(partition, offset) in state.pending.range(applied + 1..).map(|(_, cut)| cut) {
            let lowest = offsets.entry(partition).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
        (!offsets.is_empty()).then_some(Unapplied { offsets, last_number: state.last_number })
    }

    /// Notes in memory that a coordinator has applied the cuts up to this number.
    pub fn note_applied(&self, coordinator: PartitionId, number: u64) {
        self.state().record(&Event::Applied { coordinator: coordinator.0, number });
    }

    /// Forgets the cuts that all of so many coordinators have applied.
    pub fn forget_applied(&self, coordinators: u32) {
        let mut state = self.state();
        let by_all = (0..coordinators).map(|id| state.applied_by(id)).min();
        let first_kept = by_all.unwrap_or(state.last_number) + 1;
        state.pending = state.pending.split_off(&first_kept);
    }

    /// Brings the file up to date. Callers that wait during one write share the next. Blocks.
    ///
    /// # Errors
    /// The file can't be extended or removed, even with space from the reserve.
    pub fn save(&self, reserve: &Arc<Reserve>) -> Result<(), DirectoryError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.state();
        let lines = state.unsaved.clone();
        let is_finished = state.pending.is_empty();
        drop(state);

        let path = self.root.join(CUTS);
        let outcome = if is_finished { self.remove() } else { append(&path, &lines, reserve) };
        outcome.map_err(|error| DirectoryError::File { path, error })?;
        let mut state = self.state();
        state.unsaved.drain(..lines.len());
        if is_finished && state.pending.is_empty() && state.unsaved.is_empty() {
            self.has_work.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Whether a restart could find a cut. Blocks.
    pub fn exists(&self) -> bool {
        fs::metadata(self.root.join(CUTS)).is_ok_and(|metadata| metadata.len() != 0)
    }

    fn remove(&self) -> io::Result<()> {
        match fs::remove_file(self.root.join(CUTS)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => fs::sync_directory(&self.root),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn append(path: &Path, lines: &str, reserve: &Arc<Reserve>) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    // Consumers have to go on, or no hold would release space.
    let mut loan = reserve.loan(Need::Freeing, "the cuts of logs");
    loop {
        match fs::append_lines(path, lines) {
            Err(error) if error.kind() == ErrorKind::StorageFull && loan.extend() => {}
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::ByteCount;

    const SAMPLE: &str = include_str!("../../../../tests/data/samples/cuts-1/uringlog-cuts.jsonl");
    const NAME: PartitionName =
        PartitionName { topic: TopicId([7; 16]), partition: PartitionId(3) };

    fn lowest(file: &CutFile) -> [Option<Offset>; 2] {
        [0, 1].map(|coordinator| {
            let unapplied = file.unapplied(PartitionId(coordinator))?;
            Some(unapplied.offsets[&(NAME.topic, NAME.partition)])
        })
    }

    #[test]
    fn each_coordinator_applies_each_cut_once_across_restarts() {
        let root = tempfile::tempdir().expect("a directory");
        let reserve = Reserve::new(root.path(), ByteCount(0));
        let path = root.path().join(CUTS);
        let file = CutFile::load(root.path());
        file.add(NAME, Offset(10), &reserve);
        file.note_applied(PartitionId(0), 1);
        file.add(NAME, Offset(25), &reserve);
        assert_eq!(fs::read(&path).expect("it was written"), SAMPLE.as_bytes());

        // An editor has saved the file, and a crash has torn a further line.
        let text = format!("\u{feff}{}{{\"crc", SAMPLE.replace('\n', "\r\n\r\n"));
        fs::replace(&path, ".tmp", text.as_bytes()).expect("there is room");
        let file = CutFile::load(root.path());
        assert_eq!(lowest(&file), [Some(Offset(25)), Some(Offset(10))]);
        file.note_applied(PartitionId(1), 2);
        file.forget_applied(2);
        assert!(!file.is_settled(PartitionId(1)), "the file does not say so yet");
        file.save(&reserve).expect("there is room");
        assert!(file.is_settled(PartitionId(1)));

        let file = CutFile::load(root.path());
        assert_eq!(lowest(&file), [Some(Offset(25)), None]);
        file.note_applied(PartitionId(0), 2);
        file.forget_applied(2);
        assert!(file.has_work(), "the file still has the cut");
        file.save(&reserve).expect("there is room");
        assert!(!file.has_work());
        assert!(!fs::exists(&path));
    }
}
