//! Inspects and retires partitions' folders, in a standalone server and in a cluster.

use std::io;
use std::path::{Path, PathBuf};

use crate::broker::files::deletion;
use crate::broker::files::directory::{
    DirectoryError, PartitionFolder, PartitionKey, deleted_name, look_into,
};
use crate::broker::state::BrokerShard;
use crate::disk::Place;
use crate::internals::EngineInternals;
use crate::shard::{EngineError, Partition};
use crate::units::TopicId;

/// Inspects a folder. Returns `None` only if there is no such folder. This blocks.
pub(super) fn inspect(folder: &Path) -> Result<Option<PartitionFolder>, DirectoryError> {
    match look_into(folder) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.is_not_found() => Ok(None),
        // A folder that cannot be read now may be full of somebody's records.
        Err(error) => Err(error),
    }
}

/// Names the first folder and counts the others, for a log line.
pub(super) fn summary(folders: &[PathBuf]) -> Option<String> {
    let (first, others) = folders.split_first()?;
    match others.len() {
        0 => Some(first.display().to_string()),
        count => Some(format!("{}, and {count} more", first.display())),
    }
}

/// Closes an open partition and gives its folder the `-delete` name.
pub(super) async fn retire(
    broker: &BrokerShard,
    key: &PartitionKey,
    partition: &Partition,
) -> Result<(), EngineError> {
    let (name, number) = key;
    let directory = broker.shared.log_dir_of(name, *number).path().into();
    partition.retire(Place { directory, name: deleted_name(key).into() }).await
}

/// Renames or removes the folder of a partition that is not open, then refills the reserve.
pub(super) async fn discard(
    broker: &BrokerShard,
    key: PartitionKey,
    topic: TopicId,
) -> io::Result<()> {
    let shared = broker.shared.clone();
    let discard = move || {
        let (name, number) = &key;
        let log_dir = shared.log_dir_of(name, *number);
        let discarded = deletion::discard(log_dir.path(), &key, topic);
        log_dir.reserve.take_back();
        discarded
    };
    broker.engine.spawn_blocking(discard).await
}
