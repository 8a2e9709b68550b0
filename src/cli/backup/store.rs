//! A closed store of the library as the source. Its backup has the store's own files in place of a
//! server's, so that the restored directory is a store again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::error::BackupError;
use super::inventory::Staged;
use super::manifest::{Lineage, Manifest};
use super::reuse::Known;
use super::source::{self, BackupContents, Partition, SmallFile, SourceState};
use super::{Job, files, folder, live, stopped};
use crate::broker::files::checkpoints::Checkpoints;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::store;
use crate::disk::lock::DirectoryLock;
use crate::format::properties::MetaProperties;
use crate::format::store::MARKER_NAME;
use crate::format::{clean_shutdown, journal, journal_count, loss_report};
use crate::inspect::reached::Reached;
use crate::shard::now;
use crate::units::{BrokerId, Timestamp};

/// What the backup takes from the store's root.
const ROOT_NAMES: [&str; 3] = [MARKER_NAME, clean_shutdown::FILE_NAME, loss_report::FILE_NAME];

/// A store has no id. The topic ids of its logs tell its backup from that of another store.
pub fn identity() -> MetaProperties {
    MetaProperties { cluster_id: MARKER_NAME.to_owned(), node_id: BrokerId(0), directory_id: None }
}

/// Refuses a store whose newest records may be only in its journals or in its program's memory.
pub fn open(job: &Job<'_>, known: &Known) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    if live::holder(root)?.is_some() {
        return Err(BackupError::OpenStore(root.clone()));
    }
    stopped::open_with(job, known, read)
}

/// Writes what a closed store has at its root, and the manifest.
pub fn finish_root(
    job: &Job<'_>,
    root_files: &[SmallFile],
    closed: Vec<folder::Closed>,
    time: Timestamp,
) -> Result<(DirectoryLock, Staged), BackupError> {
    let stage = job.stage();
    let lock = DirectoryLock::acquire(&stage).map_err(DirectoryError::from)?;
    root_files.iter().try_for_each(|file| file.write_to(&stage))?;
    let lineage = Lineage { has_directory_id: false, restored_ms: None };
    let mut manifest = Manifest::new(&job.identity.cluster_id, time, lineage);
    let mut all_observed = BTreeMap::new();
    for folder::Closed { name, entry, observed, .. } in closed {
        all_observed.insert(name.clone(), observed);
        manifest.add(name, entry);
    }
    manifest.write(&stage)?;
    Ok((lock, Staged::new(manifest, all_observed)))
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
    for key in stopped::keys(root, |name| job.warn(stopped::left_out(name)))? {
        let found = stopped::partition(job, key, root, &Checkpoints::default(), &[])?;
        let Some(mut partition) = found else { continue };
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
    let has_records =
        |name: &String| name == journal_count::FILE_NAME || journal::is_conflict(name);
    let is_clean = names.iter().any(|name| name == clean_shutdown::FILE_NAME);
    Ok(is_clean && !names.iter().any(has_records))
}

/// A log's config has what a server keeps in its checkpoints.
fn apply_config(job: &Job<'_>, partition: &mut Partition) -> Result<(), BackupError> {
    let config = match store::config_in(&partition.folder) {
        Ok(Some(config)) => config,
        Ok(None) => return Ok(()),
        Err(error) => return job.damage(error.to_string()),
    };
    partition.is_compacted = config.was_compacted;
    partition.log_start = partition.log_start.max(config.log_start);
    let logs = source::logs(&partition.folder, &files::names(&partition.folder)?);
    partition.take_segments(&logs)
}
