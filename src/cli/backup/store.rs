//! Opens a source that is a closed store: a directory that a program has written with the library,
//! without a server. The backup has the store's own root files in place of a server's, so that the
//! restored directory is a store again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::error::BackupError;
use super::inventory::StagedBackup;
use super::manifest::{Lineage, Manifest};
use super::reuse::KnownPieces;
use super::source::{self, BackupContents, Partition, SmallFile, SourceState};
use super::{Job, files, folder, live, stopped};
use crate::broker::files::checkpoints::Checkpoints;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::store;
use crate::disk::lock::DirectoryLock;
use crate::format::properties::MetaProperties;
use crate::format::store_files::MARKER_NAME;
use crate::format::{clean_shutdown, journal, journal_count, loss_report};
use crate::inspect::reached::Reached;
use crate::shard::now;
use crate::units::{BrokerId, Timestamp};

/// The files that the backup takes from the store's root.
const ROOT_NAMES: [&str; 3] = [MARKER_NAME, clean_shutdown::FILE_NAME, loss_report::FILE_NAME];

/// A store has no id, so all stores get this identity. The topic ids of the logs tell the backup of
/// one store from that of another.
pub fn identity() -> MetaProperties {
    MetaProperties { cluster_id: MARKER_NAME.to_owned(), node_id: BrokerId(0), directory_id: None }
}

/// Refuses a store whose newest records may be only in its journals or in its program's memory.
pub fn open(job: &Job<'_>, known: &KnownPieces) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    if live::lock_owner(root)?.is_some() {
        return Err(BackupError::OpenStore(root.clone()));
    }
    stopped::open_with(job, known, read)
}

/// Writes the manifest, and the files that a closed store has at its root.
pub fn finish_root(
    job: &Job<'_>,
    root_files: &[SmallFile],
    folders: Vec<folder::ClosedFolder>,
    time: Timestamp,
) -> Result<(DirectoryLock, StagedBackup), BackupError> {
    let stage = job.stage();
    let lock = DirectoryLock::acquire(&stage).map_err(DirectoryError::from)?;
    for file in root_files {
        file.write_to(&stage)?;
    }

    let lineage = Lineage { has_directory_id: false, restored_ms: None };
    let mut manifest = Manifest::new(&job.identity.cluster_id, time, lineage);
    let mut observations = BTreeMap::new();
    for folder in folders {
        observations.insert(folder.name.clone(), folder.observation);
        manifest.add(folder.name, folder.entry);
    }
    manifest.write(&stage)?;
    Ok((lock, StagedBackup::new(manifest, observations)))
}

fn read(job: &Job<'_>) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    let time = now();
    store::check_marker(root)?;
    if !is_closed(root)? {
        return Err(BackupError::KilledStore(root.clone()));
    }
    let reached = Reached::read(root);
    let mut partitions = Vec::new();
    for key in stopped::partition_keys(root, |name| job.warn(stopped::stray_warning(name)))? {
        let partition = stopped::read_partition(job, key, root, &Checkpoints::default(), &[])?;
        let Some(mut partition) = partition else { continue };
        partition.reached = reached.of(&partition.folder).point.unwrap_or_default();
        apply_config(job, &mut partition)?;
        partitions.push(partition);
    }
    Ok(BackupContents {
        state: SourceState::ClosedStore,
        time,
        partitions,
        root_files: SmallFile::read_all(root, &ROOT_NAMES)?,
        metadata: None,
        checkpointed: BTreeSet::new(),
    })
}

fn is_closed(root: &Path) -> Result<bool, BackupError> {
    let names = files::names(root)?;
    let is_left_by_kill =
        |name: &String| name == journal_count::FILE_NAME || journal::is_conflict(name);
    let is_clean = names.iter().any(|name| name == clean_shutdown::FILE_NAME);
    Ok(is_clean && !names.iter().any(is_left_by_kill))
}

/// Applies a log's config file. A store keeps there the log start and whether the log was
/// compacted, which a server keeps in its checkpoints.
fn apply_config(job: &Job<'_>, partition: &mut Partition) -> Result<(), BackupError> {
    let config = match store::config_in(&partition.folder) {
        Ok(Some(config)) => config,
        Ok(None) => return Ok(()),
        Err(error) => return job.report_damage(error.to_string()),
    };
    partition.is_compacted = config.was_compacted;
    partition.log_start = partition.log_start.max(config.log_start);
    let names = files::names(&partition.folder)?;
    let segments = source::segment_paths(&partition.folder, &names);
    partition.take_segments(&segments)
}
