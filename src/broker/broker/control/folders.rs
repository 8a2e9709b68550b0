//! Looks at partitions' folders and retires them, in both modes.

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

/// Looks into a folder; `None` only if there is no such folder. Blocks.
pub(super) fn look(folder: &Path) -> Result<Option<PartitionFolder>, DirectoryError> {
    match look_into(folder) {
        Err(error) if error.is_not_found() => Ok(None),
        // A folder that can't be looked into now may be full of somebody's records.
        found => found.map(Some),
    }
}

/// Names the first folder and counts the others, for a log line.
pub(super) fn summary(folders: &[PathBuf]) -> Option<String> {
    let (first, more) = folders.split_first()?;
    let more = if more.is_empty() { String::new() } else { format!(", and {} more", more.len()) };
    Some(format!("{}{more}", first.display()))
}

/// Closes an open partition and gives its folder the `-delete` name.
pub(super) async fn retire(
    broker: &BrokerShard,
    key: &PartitionKey,
    open: &Partition,
) -> Result<(), EngineError> {
    let directory = broker.shared.log_dir_of(&key.0, key.1).path().into();
    open.retire(Place { directory, name: deleted_name(key).into() }).await
}

/// Renames or removes the folder of a partition that is not open, then refills the reserve.
pub(super) async fn discard(
    broker: &BrokerShard,
    key: PartitionKey,
    topic: TopicId,
) -> io::Result<()> {
    let shared = broker.shared.clone();
    let discard = move || {
        let log_dir = shared.log_dir_of(&key.0, key.1);
        let discarded = deletion::discard(log_dir.path(), &key, topic);
        log_dir.reserve.take_back();
        discarded
    };
    broker.engine.spawn_blocking(discard).await
}
