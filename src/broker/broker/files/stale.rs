//! Kafka's checkpoints go by name, and outlive the log that they speak of: its folder is removed,
//! replaced or restored, or its topic made anew. After the next crash such a log start would remove
//! new records, and such a recovery point vouch for them unread. So they go, durably, before the
//! log in that place takes a record.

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

/// The checkpoints of the start, less what has proven stale.
pub struct StartupCheckpoints(Mutex<State>);

struct State {
    checkpoints: Checkpoints,
    /// Ends of logs that the files have yet to learn.
    unwritten: HashMap<PartitionKey, Offset>,
}

impl StartupCheckpoints {
    /// As the files have them.
    pub fn new(checkpoints: Checkpoints) -> StartupCheckpoints {
        StartupCheckpoints(Mutex::new(State { checkpoints, unwritten: HashMap::new() }))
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

    /// For a member of a cluster, before the first replica is opened. Blocks.
    pub fn read_high_watermarks(&self, root: &DataDirectory) {
        let lines = root.high_watermarks();
        self.state().checkpoints.high_watermarks = Some(lines);
    }

    /// What a replica is known to have had committed; `None` in standalone mode.
    pub fn high_watermark(&self, key: &PartitionKey) -> Option<Offset> {
        let state = self.state();
        Some(state.checkpoints.high_watermarks.as_ref()?.get(key).copied().unwrap_or_default())
    }

    /// A replica's log is closed while the server runs, and will be opened from where it stands.
    /// The files may say more, if a truncation has failed to rewrite them.
    pub fn replace(&self, key: &PartitionKey, cursors: Cursors, first_dirty: Option<Offset>) {
        let mut state = self.state();
        state.unwritten.insert(key.clone(), cursors.log_end);
        let all = &mut state.checkpoints;
        all.recovery_points.insert(key.clone(), cursors.recovery_point);
        all.log_starts.insert(key.clone(), cursors.log_start);
        all.high_watermarks.get_or_insert_default().insert(key.clone(), cursors.high_watermark);
        all.first_dirty.remove(key);
        all.first_dirty.extend(first_dirty.map(|it| (key.clone(), it)));
    }

    /// The folder with this name is gone. The files may have lines of this run about it, which the
    /// next [`StartupCheckpoints::cut`] removes, unless they are written anew before.
    pub fn forget(&self, key: &PartitionKey) {
        let mut state = self.state();
        state.checkpoints.cut(key, Offset(0));
        state.unwritten.insert(key.clone(), Offset(0));
    }

    /// Runs `write`, which writes all files anew. If it succeeds, no earlier cut is left to do. The
    /// caller holds the directory's lock for checkpoints.
    pub fn covering_cuts<E>(
        &self,
        write: impl FnOnce() -> Option<Result<(), E>>,
    ) -> Option<Result<(), E>> {
        let ends = self.state().unwritten.clone();
        Some(write()?.inspect(|()| self.note_written(&ends)))
    }

    /// Takes back what the checkpoints say of a partition beyond `end`. Blocks; those who wait
    /// meanwhile share the next write.
    ///
    /// # Errors
    /// The file that could not be replaced: the partition must not serve.
    pub fn cut(
        &self,
        root: &DataDirectory,
        key: &PartitionKey,
        end: Offset,
    ) -> Result<(), DirectoryError> {
        if !self.cut_in_memory(key, end) {
            return Ok(());
        }
        let _alone = root.checkpointing.lock();
        let ends = self.state().unwritten.clone();
        if ends.contains_key(key) {
            root.cut_checkpoints(&ends, self.high_watermark(key).is_some())?;
            self.note_written(&ends);
        }
        Ok(())
    }

    /// Kafka and release 0.1.0 make a topic anew without writing checkpoints first. Their crash
    /// then leaves the namesake's `-delete` folder, and a partition younger than the checkpoint of
    /// its log start. Where a copy has mixed up the times, records before that start are readable
    /// again.
    ///
    /// For a start after a crash only.
    pub fn distrust_recreated(&self, root: &DataDirectory) {
        let Some(written) = root.log_starts_written() else { return };
        let deleted = root.deleted_partitions().unwrap_or_default();
        for it in deleted.iter().filter_map(|name| PartitionDirectory::parse(name).ok()) {
            let name = format!("{}-{}", it.topic, it.partition);
            let id = root.path().join(&name).join(partition_metadata::FILE_NAME);
            if fs::metadata(id).and_then(|it| it.modified()).is_ok_and(|made| written <= made)
                && self.cut_in_memory(&(it.topic, it.partition), Offset(0))
            {
                logger::info!("{name} is younger than its checkpoints, which are not used");
            }
        }
    }

    fn note_written(&self, ends: &HashMap<PartitionKey, Offset>) {
        self.state().unwritten.retain(|key, end| ends.get(key) != Some(end));
    }

    /// Whether the files have to follow.
    fn cut_in_memory(&self, key: &PartitionKey, end: Offset) -> bool {
        let mut state = self.state();
        if state.checkpoints.cut(key, end) {
            state.unwritten.insert(key.clone(), end);
        }
        state.unwritten.contains_key(key)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
