//! The `durable-points` file, which holds the recovery checkpoints of all partitions.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::disk::plain::PlainDisk;
use crate::format::durable_points::{FILE_NAME, Frame};
use crate::format::journal::PartitionName;
use crate::log::OpenError;
use crate::log::checkpoints::{CheckpointFile, KeptCheckpoints};
use crate::logger;
use crate::units::{Offset, TopicId};

/// The file. Writing blocks, so no shard's own thread does it.
pub struct RecoveryCheckpoints {
    file: Mutex<CheckpointFile>,
    /// What it said at the start, of partitions that have not been opened.
    found: Mutex<BTreeMap<PartitionName, KeptCheckpoints>>,
    is_failing: AtomicBool,
}

impl RecoveryCheckpoints {
    /// Reads it. One that can't be read counts as empty.
    pub fn load(root: &Path) -> RecoveryCheckpoints {
        let mut file = CheckpointFile::new(0, root.into());
        match file.load(&mut disk()) {
            Ok(None) => {}
            Ok(Some(kept)) => logger::warn!(
                "{FILE_NAME} is damaged or of another version, and is kept as {kept}; partitions \
                 take longer to open this time"
            ),
            Err(error) => logger::warn!("{FILE_NAME}: {error}; partitions take longer to open"),
        }
        let found = Mutex::new(file.points().clone());
        RecoveryCheckpoints { file: Mutex::new(file), found, is_failing: AtomicBool::new(false) }
    }

    /// The points of a partition that has not been opened.
    pub fn found(&self, name: PartitionName) -> KeptCheckpoints {
        lock(&self.found).get(&name).cloned().unwrap_or_default()
    }

    /// The highest offset that an unopened partition has reached, according to its points.
    pub fn reached(&self, name: PartitionName) -> Option<Offset> {
        self.found(name).iter().map(|it| it.next).max()
    }

    /// Whether the file has points of a partition, of this run or an earlier one.
    pub fn has(&self, name: PartitionName) -> bool {
        lock(&self.file).points().contains_key(&name)
    }

    /// The partition is open. With `is_short` it ends before one of its points, which other records
    /// must never pass for.
    ///
    /// # Errors
    /// The points could not be voided.
    pub fn opened(&self, name: PartitionName, is_short: bool) -> Result<(), OpenError> {
        if is_short {
            self.void(name)?;
        }
        lock(&self.found).remove(&name);
        Ok(())
    }

    /// Takes back all points of a partition, durably.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn void(&self, name: PartitionName) -> Result<(), OpenError> {
        lock(&self.file).write(&mut disk(), vec![(name, None)])
    }

    /// Forgets the points of all other partitions.
    pub fn retain(&self, stays: impl Fn(&PartitionName) -> bool) {
        lock(&self.file).retain(stays);
    }

    /// Forgets the points of a deleted topic.
    pub fn forget_topic(&self, topic: TopicId) {
        lock(&self.file).forget_topic(topic);
    }

    /// Appends checkpoints to the file. Blocks.
    pub fn add(&self, frames: Vec<Frame>) {
        let written = lock(&self.file).write(&mut disk(), frames);
        if let (false, Err(error)) =
            (self.is_failing.swap(written.is_err(), Ordering::Relaxed), written)
        {
            logger::warn!("{FILE_NAME}: {error}; until it can be written a start reads more");
        }
    }
}

fn disk() -> PlainDisk {
    PlainDisk::new(usize::MAX, None)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
