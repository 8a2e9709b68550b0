//! The `durable-points` file, which holds the durable points of all partitions.
//!
//! A *durable point* describes a synced prefix of a log. Recovery need not read that prefix.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::disk::plain::PlainDisk;
use crate::format::durable_points::{FILE_NAME, Frame};
use crate::format::journal::PartitionName;
use crate::log::OpenError;
use crate::log::recovery::{CheckpointFile, KeptCheckpoints};
use crate::logger;
use crate::units::{Offset, TopicId};

/// The shared handle of the file. Writes block, so they must not run on a shard's thread.
pub struct DurablePoints {
    file: Mutex<CheckpointFile>,
    /// The points that the file had at the start, for the partitions that are not open yet.
    unopened: Mutex<BTreeMap<PartitionName, KeptCheckpoints>>,
    /// Whether the last call of [`DurablePoints::add`] has failed.
    is_failing: AtomicBool,
}

impl DurablePoints {
    /// Reads the file in the data directory `root`. A file that cannot be read counts as empty.
    pub fn load(root: &Path) -> DurablePoints {
        let mut file = CheckpointFile::new(0, root.into());
        match file.load(&mut disk()) {
            Ok(None) => {}
            Ok(Some(kept)) => logger::warn!(
                "{FILE_NAME} is damaged or of another version, and is kept as {kept}; partitions \
                 take longer to open this time"
            ),
            Err(error) => logger::warn!("{FILE_NAME}: {error}; partitions take longer to open"),
        }
        let unopened = Mutex::new(file.points().clone());
        DurablePoints { file: Mutex::new(file), unopened, is_failing: AtomicBool::new(false) }
    }

    /// Returns the points that the file had at the start, for a partition that is not open yet.
    pub fn found(&self, name: PartitionName) -> KeptCheckpoints {
        lock(&self.unopened).get(&name).cloned().unwrap_or_default()
    }

    /// Returns the highest offset that an unopened partition has reached, according to its points.
    pub fn reached(&self, name: PartitionName) -> Option<Offset> {
        self.found(name).iter().map(|point| point.next).max()
    }

    /// Whether the file has points of a partition, of this run or an earlier one.
    pub fn has(&self, name: PartitionName) -> bool {
        lock(&self.file).points().contains_key(&name)
    }

    /// Notes that a partition is open. `is_short` says that its log ends before one of its points.
    /// The points are then invalidated. Otherwise a recovery would take the new records at those
    /// offsets for durable.
    ///
    /// # Errors
    /// The points could not be voided.
    pub fn opened(&self, name: PartitionName, is_short: bool) -> Result<(), OpenError> {
        if is_short {
            self.void(name)?;
        }
        lock(&self.unopened).remove(&name);
        Ok(())
    }

    /// Durably invalidates all points of a partition.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn void(&self, name: PartitionName) -> Result<(), OpenError> {
        // A frame without a point voids the partition's earlier frames.
        lock(&self.file).write(&mut disk(), vec![(name, None)])
    }

    /// Forgets the points of the partitions for which `stays` returns `false`.
    pub fn retain(&self, stays: impl Fn(&PartitionName) -> bool) {
        lock(&self.file).retain(stays);
    }

    /// Forgets the points of a deleted topic.
    pub fn forget_topic(&self, topic: TopicId) {
        lock(&self.file).forget_topic(topic);
    }

    /// Appends points to the file. This blocks. Only the first of consecutive failures is
    /// logged.
    pub fn add(&self, frames: Vec<Frame>) {
        let result = lock(&self.file).write(&mut disk(), frames);
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        if let Err(error) = result
            && !was_failing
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
