//! Refuses a data directory whose partitions, segments and metadata alone need so much memory that
//! the kernel would kill the server. A directory that merely exceeds its shares of the memory
//! budget is served, with warnings.

use std::fs::{self, DirEntry};
use std::path::Path;

use super::StartError;
use crate::config::ServerConfig;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{CLUSTER_METADATA, DirectoryState, PartitionDirectory};
use crate::units::u64_of;

/// The memory of an open partition without the kernel's caches, which can be reclaimed.
const OPEN_PARTITION_BYTES: u64 = 10 << 10;

/// The memory of a sealed segment whose indexes are not loaded.
const SEALED_SEGMENT_BYTES: u64 = 340;

/// The memory that the metadata image takes for each byte of its snapshot, if the snapshot consists
/// of short ACLs.
const IMAGE_BYTES_PER_SNAPSHOT_BYTE: u64 = 10;

/// A directory of this size has too few segments to be worth listing.
const SMALL_DIRECTORY_BYTES: u64 = 4096;

/// An advised budget is a multiple of this.
const ADVICE_STEP_BYTES: u64 = 16 << 20;

/// Estimates the memory that the directory needs, without changing anything in it.
pub(super) fn check(directory: &Path, config: &ServerConfig) -> Result<(), StartError> {
    let Some(budget) = config.memory.bytes else { return Ok(()) };
    let Some(cgroup_limit) = config.memory.cgroup_bytes else { return Ok(()) };

    let mut partitions = 0;
    let mut segments = 0;
    for entry in entries(directory).filter(is_partition) {
        partitions += 1;
        segments += segment_count(&entry);
    }
    // A cluster's snapshot consists mostly of other brokers' partitions, which take little memory.
    let metadata_bytes = if config.cluster.is_some() { 0 } else { snapshot_bytes(directory) };
    let state_bytes = OPEN_PARTITION_BYTES * partitions
        + SEALED_SEGMENT_BYTES * segments
        + IMAGE_BYTES_PER_SNAPSHOT_BYTE * metadata_bytes;

    let available_bytes = budget.max(cgroup_limit).0.saturating_sub(config.memory.fixed_bytes());
    // Half of the budget is always accepted. If the shards leave less than that, the start has
    // warned of their number instead.
    if state_bytes <= available_bytes.max(budget.0 / 2) {
        return Ok(());
    }
    let needed_bytes = (2 * state_bytes).next_multiple_of(ADVICE_STEP_BYTES);
    Err(StartError::Memory { partitions, segments, metadata_bytes, needed_bytes })
}

fn is_partition(entry: &DirEntry) -> bool {
    let parsed = PartitionDirectory::parse(&entry.file_name().to_string_lossy());
    parsed.is_ok_and(|parsed| parsed.state == DirectoryState::Live)
}

fn segment_count(partition: &DirEntry) -> u64 {
    if partition.metadata().is_ok_and(|metadata| metadata.len() <= SMALL_DIRECTORY_BYTES) {
        return 1;
    }
    let is_log = |file: &DirEntry| file.file_name().as_encoded_bytes().ends_with(b".log");
    u64_of(entries(&partition.path()).filter(is_log).count())
}

/// The size of the newest snapshot of the metadata log.
fn snapshot_bytes(directory: &Path) -> u64 {
    let metadata_directory = directory.join(format!("{CLUSTER_METADATA}-0"));
    let snapshots = entries(&metadata_directory).filter_map(|entry| {
        let id = SnapshotId::parse(entry.file_name().to_str()?)?;
        let bytes = entry.metadata().ok()?.len();
        Some((id, bytes))
    });
    snapshots.max().map_or(0, |(_, bytes)| bytes)
}

/// Lists a directory and ignores errors. The start reports an unreadable directory later, when it
/// opens that directory.
fn entries(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}
