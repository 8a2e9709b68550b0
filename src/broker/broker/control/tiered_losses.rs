//! Keeps a standalone server from opening a tiered partition whose folder has forgotten its records
//! in the bucket. The partition stays offline until the operator runs `remote repair`. Everything
//! here blocks.

use std::io::ErrorKind;

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::{DirectoryError, folder_in, sync_directory};
use crate::broker::files::foreign_start::noted_start;
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::remote::deletions::DeletionFile;
use crate::broker::files::{catalog, remote, tiered};
use crate::broker::metadata::image::Topic;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::journal::PartitionName;
use crate::format::remote::{CATALOG_NAME, RemotePartition};
use crate::internals::fs;
use crate::units::Offset;

/// The reason for which a partition with a [lost log](is_log_lost) stays offline.
pub(super) const LOST_LOG: &str = "its folder is missing or has no segments, and a new log would \
    reuse the offsets of its records in the bucket. Put the folder back, or stop the server and \
    run `uringlog remote repair DIR`, which brings back the uploaded records";

/// Whether the partition has neither a segment nor a catalog, although it may have had uploads.
pub(super) fn is_log_lost(log_dir: &LogDir, key: &PartitionKey, topic: &Topic) -> bool {
    if tiered::switch(&topic.overrides).is_none() {
        return false;
    }
    let folder = folder_in(log_dir.path(), key);
    let lacks_segments = match catalog::first_base(&folder) {
        Ok(first_base) => first_base.is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    lacks_segments
        && !fs::exists(folder.join(CATALOG_NAME))
        && may_have_uploads(log_dir, key, topic)
}

/// Whether the partition may have uploaded segments. Either a known offset or an entry in the file
/// of deletions is enough: a kill may come before the first checkpoint, and a restored directory
/// has no such file.
fn may_have_uploads(log_dir: &LogDir, key: &PartitionKey, topic: &Topic) -> bool {
    let (_, partition) = *key;
    let state = log_dir.startup_state();
    let point = state.points.reached(PartitionName { topic: topic.id, partition });
    let reached = point.max(state.checkpoints.recovery_point(key)).unwrap_or_default();
    if Offset(0) < reached && remote::location(log_dir.path()).is_some() {
        return true;
    }
    let name = RemotePartition { topic: topic.name.clone(), topic_id: topic.id, partition };
    DeletionFile::read(log_dir.remote_root()).is_ok_and(|file| file.has_uploads(&name))
}

/// Removes the file of leader epochs if it was rebuilt from the local batches of a folder without a
/// catalog. Such epochs would suggest that the earlier records have expired. But the checkpointed
/// log start lags behind retention only after a kill, so after a clean stop those records have not
/// expired. Without the file, the partition is refused after a later kill too.
pub(super) fn drop_rebuilt_epochs(
    log_dir: &LogDir,
    key: &PartitionKey,
    topic: &Topic,
) -> Result<(), DirectoryError> {
    let state = log_dir.startup_state();
    let folder = folder_in(log_dir.path(), key);
    let is_tiered = tiered::switch(&topic.overrides).is_some();
    if !state.was_clean || !is_tiered || fs::exists(folder.join(CATALOG_NAME)) {
        return Ok(());
    }
    let Some(log_start) = state.checkpoints.log_start(key) else { return Ok(()) };
    let Ok(Some(first_base)) = catalog::first_base(&folder) else { return Ok(()) };
    let are_rebuilt =
        log_start < first_base && noted_start(&folder).is_some_and(|noted| first_base <= noted);
    // The folder of a directory that has never had a bucket is Apache Kafka's.
    if !are_rebuilt || remote::location(log_dir.path()).is_none() {
        return Ok(());
    }

    let path = folder.join(EPOCHS_NAME);
    fs::remove_file(&path).map_err(|error| DirectoryError::File { path, error })?;
    sync_directory(&folder)
}
