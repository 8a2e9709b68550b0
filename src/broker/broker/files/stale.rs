//! Removes stale lines from Kafka's checkpoint files.
//!
//! A line identifies a partition only by name, so it can outlive the log that it describes: the
//! log's folder is removed, replaced or restored, or its topic is created again. After the next
//! crash a stale log start would remove new records, and a stale recovery point would let them pass
//! unchecked. Such lines are therefore *cut* (lowered or removed) durably, before the new log takes
//! a record.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::broker::files::checkpoints::{Checkpoints, Lines, PartitionKey};
use crate::broker::files::directory::{DataDirectory, DirectoryError};
use crate::format::names::{PartitionDirectory, TopicName};
use crate::format::partition_metadata;
use crate::internals::fs;
use crate::log::Cursors;
use crate::logger;
use crate::units::Offset;

/// The checkpoints as they were at the start, without the lines that have proven stale.
pub struct StartupCheckpoints {
    state: Mutex<State>,
}

struct State {
    checkpoints: Checkpoints,
    /// The log end of each partition whose lines have yet to be cut in the files.
    pending_cuts: HashMap<PartitionKey, Offset>,
}

impl StartupCheckpoints {
    /// Takes the checkpoints as they were read from the files.
    pub fn new(checkpoints: Checkpoints) -> StartupCheckpoints {
        let state = State { checkpoints, pending_cuts: HashMap::new() };
        StartupCheckpoints { state: Mutex::new(state) }
    }

    /// See [`Checkpoints::topics`].
    pub fn topics(&self) -> Vec<TopicName> {
        self.state().checkpoints.topics().cloned().collect()
    }

    /// See [`Checkpoints::recovery_point`].
    pub fn recovery_point(&self, key: &PartitionKey) -> Option<Offset> {
        self.state().checkpoints.recovery_point(key)
    }

    /// See [`Checkpoints::log_start`].
    pub fn log_start(&self, key: &PartitionKey) -> Option<Offset> {
        self.state().checkpoints.log_start(key)
    }

    /// See [`Checkpoints::lines`].
    pub fn lines(&self, key: &PartitionKey) -> Lines {
        self.state().checkpoints.lines(key)
    }

    /// Reads the high watermarks too. A member of a cluster calls this before it opens its first
    /// replica. Blocks.
    pub fn read_high_watermarks(&self, root: &DataDirectory) {
        let high_watermarks = root.high_watermarks();
        self.state().checkpoints.high_watermarks = Some(high_watermarks);
    }

    /// The offset up to which a replica's records are known to be committed. Returns `None` on a
    /// standalone server.
    pub fn high_watermark(&self, key: &PartitionKey) -> Option<Offset> {
        let state = self.state();
        let high_watermarks = state.checkpoints.high_watermarks.as_ref()?;
        Some(high_watermarks.get(key).copied().unwrap_or_default())
    }

    /// Stores the offsets of a replica whose log is closed while the server runs, so that the log
    /// is opened with them again. The files may have greater offsets, if a truncation has failed to
    /// rewrite them, so a cut becomes pending.
    pub fn replace(&self, key: &PartitionKey, cursors: Cursors, first_dirty: Option<Offset>) {
        let mut state = self.state();
        state.pending_cuts.insert(key.clone(), cursors.log_end);

        let checkpoints = &mut state.checkpoints;
        checkpoints.recovery_points.insert(key.clone(), cursors.recovery_point);
        checkpoints.log_starts.insert(key.clone(), cursors.log_start);
        let high_watermarks = checkpoints.high_watermarks.get_or_insert_default();
        high_watermarks.insert(key.clone(), cursors.high_watermark);
        match first_dirty {
            Some(offset) => checkpoints.first_dirty.insert(key.clone(), offset),
            None => checkpoints.first_dirty.remove(key),
        };
    }

    /// Forgets a partition whose folder is gone. The files may have lines that this run wrote for
    /// the partition. The next [`StartupCheckpoints::cut`] removes those, unless all files are
    /// rewritten first.
    pub fn forget(&self, key: &PartitionKey) {
        let mut state = self.state();
        state.checkpoints.cut(key, Offset(0));
        state.pending_cuts.insert(key.clone(), Offset(0));
    }

    /// Runs `write`, which rewrites all checkpoint files, and returns its result. A successful
    /// write completes the cuts that were pending before it. The caller holds the directory's lock
    /// for checkpoints.
    pub fn covering_cuts<E>(
        &self,
        write: impl FnOnce() -> Option<Result<(), E>>,
    ) -> Option<Result<(), E>> {
        let cuts = self.state().pending_cuts.clone();
        let result = write()?;
        if result.is_ok() {
            self.complete_cuts(&cuts);
        }
        Some(result)
    }

    /// Cuts the partition's lines that lie beyond `end`, in memory and in the files. Blocks.
    /// Callers that wait for one write share the next.
    ///
    /// # Errors
    /// A file can't be replaced. The partition must not serve then.
    pub fn cut(
        &self,
        root: &DataDirectory,
        key: &PartitionKey,
        end: Offset,
    ) -> Result<(), DirectoryError> {
        let is_pending = self.cut_in_memory(key, end);
        if !is_pending {
            return Ok(());
        }

        let _checkpointing = root.checkpointing.lock();
        // Another writer may have made this cut while this thread waited for the lock.
        let cuts = self.state().pending_cuts.clone();
        if cuts.contains_key(key) {
            let has_high_watermarks = self.high_watermark(key).is_some();
            root.cut_checkpoints(&cuts, has_high_watermarks)?;
            self.complete_cuts(&cuts);
        }
        Ok(())
    }

    /// Cuts the lines of partitions that were created again after those lines were written. Only a
    /// start after a crash calls this.
    ///
    /// Kafka and release 0.1.0 create a topic again without writing the checkpoint files first.
    /// Their crash then leaves the `-delete` folder of the earlier topic, and a partition that is
    /// newer than the file of log starts. If copying the directory has mixed up the files' times,
    /// a valid line may be cut, and the records before that log start become readable again.
    pub fn distrust_recreated(&self, root: &DataDirectory) {
        let Some(checkpointed_at) = root.log_starts_written() else { return };
        for deleted_name in root.deleted_partitions().unwrap_or_default() {
            let Ok(deleted) = PartitionDirectory::parse(&deleted_name) else { continue };
            let name = format!("{}-{}", deleted.topic, deleted.partition);
            let id_file = root.path().join(&name).join(partition_metadata::FILE_NAME);
            let created_at = fs::metadata(id_file).and_then(|metadata| metadata.modified());
            let is_recreated = created_at.is_ok_and(|created_at| checkpointed_at <= created_at);
            if !is_recreated {
                continue;
            }

            let is_pending = self.cut_in_memory(&(deleted.topic, deleted.partition), Offset(0));
            if is_pending {
                logger::info!("{name} is younger than its checkpoints, which are not used");
            }
        }
    }

    /// Notes that the files have these cuts. A partition whose end has changed stays pending.
    fn complete_cuts(&self, cuts: &HashMap<PartitionKey, Offset>) {
        self.state().pending_cuts.retain(|key, end| cuts.get(key) != Some(end));
    }

    /// Cuts the partition's lines in memory. Returns whether a cut in the files is pending.
    fn cut_in_memory(&self, key: &PartitionKey, end: Offset) -> bool {
        let mut state = self.state();
        let has_changed = state.checkpoints.cut(key, end);
        if has_changed {
            state.pending_cuts.insert(key.clone(), end);
        }
        state.pending_cuts.contains_key(key)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
