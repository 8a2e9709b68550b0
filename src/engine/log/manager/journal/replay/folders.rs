//! Finds the folder of a partition, which journal entries name only by topic id and number.
//!
//! Entries whose partition has no folder count as deleted. The replay therefore stops if a folder
//! that may be theirs cannot be read, for example because its disk is not mounted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::disk::Listed;
use crate::format::journal::PartitionName;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::{checkpoint, flipped_bit, id, partition_metadata};
use crate::log::manager::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::log::recovery::{OpenError, has_records, is_bare};
use crate::units::{PartitionId, Position, TopicId};

/// At most this much of a `partition.metadata` is read.
const METADATA_BYTES_MAX: u64 = 1 << 10;
/// At most this much of the checkpoint of recovery points is read.
const CHECKPOINT_BYTES_MAX: u64 = 1 << 28;

/// The folders whose names are those of live partitions.
#[derive(Default)]
pub(super) struct Folders {
    /// The folders of each partition. There are several if a folder was copied to another name.
    by_name: BTreeMap<PartitionName, Vec<Folder>>,
    /// For each partition number, the last folder whose topic id could not be read.
    unreadable: BTreeMap<PartitionId, UnreadableFolder>,
    /// The start of each folder's `partition.metadata`. If no folder has a partition's topic id,
    /// these bytes are searched for that id with one wrong byte.
    samples: Vec<MetadataSample>,
}

struct Folder {
    path: PathBuf,
    /// Whether the last server served a folder of this name.
    was_served: bool,
}

struct UnreadableFolder {
    path: PathBuf,
    /// The reason, as the part of an error message that follows the path.
    why: String,
}

/// The first bytes of a folder's `partition.metadata`.
struct MetadataSample {
    folder: PathBuf,
    partition: PartitionId,
    bytes: Box<[u8]>,
}

impl Folders {
    /// Reads the topic ids of the folders whose partition number is among `partitions`.
    pub fn read(
        files: &mut Files<'_>,
        partitions: &BTreeSet<PartitionId>,
    ) -> Result<Folders, OpenError> {
        let root = files.directory.clone();
        let listing = files.list()?;
        let served = served_partitions(files, &listing)?;

        let mut candidates = Vec::new();
        for entry in listing.iter().filter(|entry| !entry.is_file) {
            let Ok(directory) = PartitionDirectory::parse(&entry.name) else { continue };
            if directory.state == DirectoryState::Live && partitions.contains(&directory.partition)
            {
                candidates.push((entry.name.as_str(), directory));
            }
        }
        let samples = sample_metadata(files, candidates.iter().map(|&(name, _)| name));

        let mut folders = Folders::default();
        for ((folder_name, directory), sample) in candidates.into_iter().zip(samples) {
            let path = root.join(folder_name);
            let partition = directory.partition;
            let was_served = served.contains(&directory);

            let mut sampled_topic = None;
            if let Some(bytes) = sample {
                sampled_topic = partition_metadata::parse(&bytes).ok();
                folders.samples.push(MetadataSample { folder: path.clone(), partition, bytes });
            }
            let topic = if sampled_topic.is_some() {
                Ok(sampled_topic)
            } else {
                files.directory = path.as_path().into();
                let result = read_topic_id(files, was_served);
                files.directory = root.clone();
                result
            };

            match topic {
                Ok(Some(topic)) => {
                    let name = PartitionName { topic, partition };
                    folders.by_name.entry(name).or_default().push(Folder { path, was_served });
                }
                Ok(None) => {}
                Err(error) => {
                    let why = error.to_string();
                    folders.unreadable.insert(partition, UnreadableFolder { path, why });
                }
            }
        }
        Ok(folders)
    }

    /// Returns a partition's folder, or `None` if the partition was deleted. Fails if the folder is
    /// in doubt. `journal` is only for the error message.
    pub fn find(&self, name: PartitionName, journal: &Path) -> Result<Option<&Path>, JournalError> {
        let unplaced = |folder: &Path, why| JournalError::Unplaced {
            journal: journal.to_owned(),
            partition: folder.to_owned(),
            why,
        };
        let folders = self.by_name.get(&name).map(Vec::as_slice).unwrap_or_default();
        match folders {
            [only] => Ok(Some(&only.path)),
            [first, second, ..] => {
                // Among copies, the original is the one that the last server served.
                let served: Vec<_> = folders.iter().filter(|folder| folder.was_served).collect();
                if let [original] = served[..] {
                    return Ok(Some(&original.path));
                }
                let why = format!("is a copy of {:?}, or the other way round", second.path);
                Err(unplaced(&first.path, why))
            }
            [] => {
                if let Some(path) = self.find_with_damaged_id(name) {
                    return Ok(Some(path));
                }
                let Some(UnreadableFolder { path, why }) = self.unreadable.get(&name.partition)
                else {
                    return Ok(None);
                };
                let id = id::encode(name.topic.0);
                Err(unplaced(path, format!("{why} (wanted is topic_id {id})")))
            }
        }
    }

    /// Returns a folder whose `partition.metadata` names this topic except for one wrong byte. The
    /// partition's recovery repairs that byte.
    fn find_with_damaged_id(&self, name: PartitionName) -> Option<&Path> {
        let expected_text = partition_metadata::print(name.topic);
        let sample = self.samples.iter().find(|sample| {
            sample.partition == name.partition
                && flipped_bit::is_within_a_byte(&sample.bytes, expected_text.as_bytes())
        })?;
        Some(&sample.folder)
    }
}

/// Returns the partitions that the last checkpoint names, except those that were deleted since.
fn served_partitions(
    files: &mut Files<'_>,
    listing: &[Listed],
) -> Result<BTreeSet<PartitionDirectory>, OpenError> {
    let name = checkpoint::RECOVERY_POINTS;
    let length = listed_length(listing, name).min(CHECKPOINT_BYTES_MAX);
    let bytes = files.read_range(name, 0, length)?;
    let lines = checkpoint::parse_offsets(&bytes).unwrap_or_default();
    let mut served: BTreeSet<_> = lines
        .into_iter()
        .map(|line| PartitionDirectory::live(line.topic, line.partition))
        .collect();

    for entry in listing {
        let Ok(directory) = PartitionDirectory::parse(&entry.name) else { continue };
        if matches!(directory.state, DirectoryState::Deleted(_)) {
            served.remove(&PartitionDirectory::live(directory.topic, directory.partition));
        }
    }
    Ok(served)
}

/// Reads the start of each folder's `partition.metadata`, without listing the folders. The samples
/// are as long as the file that a server writes.
fn sample_metadata<'a>(
    files: &mut Files<'_>,
    folder_names: impl Iterator<Item = &'a str>,
) -> Vec<Option<Box<[u8]>>> {
    let places: Vec<_> = folder_names
        .map(|folder| (format!("{folder}/{}", partition_metadata::FILE_NAME), Position(0)))
        .collect();
    let length = partition_metadata::print(TopicId([0; 16])).len();
    files.disk.sample(&files.directory, &places, length)
}

/// The reason why a folder's topic is unknown. Each message continues a sentence about the folder.
#[derive(Debug, thiserror::Error)]
enum FolderError {
    #[error("can't be read ({0})")]
    Unreadable(#[from] OpenError),
    #[error("is empty of segments, as a mount point without its disk is")]
    Bare,
    #[error("has no {} that says its topic", partition_metadata::FILE_NAME)]
    NoTopicId,
}

/// Reads the topic id of the folder that `files` points at.
///
/// Returns `None` for a folder without an id and without records, which a kill during the creation
/// of a partition leaves.
fn read_topic_id(files: &mut Files<'_>, was_served: bool) -> Result<Option<TopicId>, FolderError> {
    let listing = files.list()?;
    if was_served && is_bare(&listing) {
        return Err(FolderError::Bare);
    }

    let name = partition_metadata::FILE_NAME;
    let length = listed_length(&listing, name).min(METADATA_BYTES_MAX);
    let bytes = files.read_range(name, 0, length)?;
    match partition_metadata::parse(&bytes) {
        Ok(topic) => Ok(Some(topic)),
        Err(_) if has_records(&listing) => Err(FolderError::NoTopicId),
        Err(_) => Ok(None),
    }
}

/// Returns the length of a file, or 0 if the listing does not have it.
fn listed_length(listing: &[Listed], name: &str) -> u64 {
    let entry = listing.iter().find(|entry| entry.name == name);
    entry.map_or(0, |entry| entry.length.0)
}
