//! Which directory is the partition that entries name by its topic's id.
//!
//! Entries of a partition that is nowhere count as deleted. So a directory that may be theirs and
//! can't be read, on a disk that is not mounted for one, stops the replay.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::disk::Listed;
use crate::format::journal::PartitionName;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::{checkpoint, flipped_bit, id, partition_metadata};
use crate::log::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::log::recovery::{OpenError, has_records, is_bare};
use crate::units::{PartitionId, Position, TopicId};

const METADATA_BYTES_MAX: u64 = 1 << 10;
const CHECKPOINT_BYTES_MAX: u64 = 1 << 28;

/// The directories that are named as partitions in use.
#[derive(Default)]
pub(super) struct Folders {
    /// A copy under another name has the same id; with each, whether the last server had it.
    by_id: BTreeMap<PartitionName, Vec<(PathBuf, bool)>>,
    /// Those whose topic can't be told, and why.
    unread: BTreeMap<PartitionId, (PathBuf, String)>,
    /// How each `partition.metadata` begins, for an id that a wrong byte hides.
    heads: Vec<(PartitionId, Box<[u8]>, PathBuf)>,
}

impl Folders {
    /// Looks into those with these partition numbers only.
    pub fn of(files: &mut Files<'_>, wanted: &BTreeSet<PartitionId>) -> Result<Folders, OpenError> {
        let root = files.directory.clone();
        let listed = files.list()?;
        let served = served(files, &listed)?;
        let mut folders = Folders::default();
        let named = listed.iter().filter(|entry| !entry.is_file).filter_map(|entry| {
            let named = PartitionDirectory::parse(&entry.name).ok()?;
            let is_wanted =
                named.state == DirectoryState::Live && wanted.contains(&named.partition);
            is_wanted.then_some((&entry.name, named))
        });
        let named = Vec::from_iter(named);
        let glimpsed = glimpse(files, named.iter().map(|(name, _)| name.as_str()));
        for ((name, named), head) in named.into_iter().zip(glimpsed) {
            let path = root.join(name);
            let was_served = served.contains(&named);
            let glimpsed = head.as_ref().and_then(|it| partition_metadata::parse(it).ok());
            folders.heads.extend(head.map(|it| (named.partition, it, path.clone())));
            files.directory = path.as_path().into();
            let topic = glimpsed.map_or_else(|| topic_id(files, was_served), |it| Ok(Some(it)));
            files.directory = root.clone();
            match topic {
                Ok(Some(topic)) => {
                    let name = PartitionName { topic, partition: named.partition };
                    folders.by_id.entry(name).or_default().push((path, was_served));
                }
                Ok(None) => {}
                Err(why) => drop(folders.unread.insert(named.partition, (path, why))),
            }
        }
        Ok(folders)
    }

    /// The partition's directory; `None` when it was deleted.
    pub fn find(&self, name: PartitionName, journal: &Path) -> Result<Option<&Path>, JournalError> {
        let unplaced = |partition: &Path, why| {
            let journal = journal.to_owned();
            let partition = partition.to_owned();
            Err(JournalError::Unplaced { journal, partition, why })
        };
        let all = self.by_id.get(&name).map_or(&[][..], Vec::as_slice);
        let served: Vec<_> = all.iter().filter(|(_, was_served)| *was_served).collect();
        match (all, served.as_slice()) {
            ([(only, _)], _) | (_, &[(only, _)]) => Ok(Some(only)),
            ([(one, _), (other, _), ..], _) => {
                unplaced(one, format!("is a copy of {other:?}, or the other way round"))
            }
            ([], _) => match (self.nearly(name), self.unread.get(&name.partition)) {
                (None, Some((path, why))) => {
                    let id = id::encode(name.topic.0);
                    unplaced(path, format!("{why} (wanted is topic_id {id})"))
                }
                (found, _) => Ok(found),
            },
        }
    }

    /// The directory whose topic id is this one but for a byte. Its recovery puts that right.
    fn nearly(&self, name: PartitionName) -> Option<&Path> {
        let text = partition_metadata::print(name.topic);
        let mut heads = self.heads.iter().filter(|(partition, ..)| *partition == name.partition);
        let found = heads.find(|(_, head, _)| flipped_bit::is_within_a_byte(head, text.as_bytes()));
        found.map(|(.., path)| path.as_path())
    }
}

/// The partitions that the last checkpoint names, but for those that were deleted since.
fn served(
    files: &mut Files<'_>,
    listed: &[Listed],
) -> Result<BTreeSet<PartitionDirectory>, OpenError> {
    let name = checkpoint::RECOVERY_POINTS;
    let length = listed.iter().find(|entry| entry.name == name).map_or(0, |entry| entry.length.0);
    let bytes = files.read_range(name, 0, length.min(CHECKPOINT_BYTES_MAX))?;
    let lines = checkpoint::parse_offsets(&bytes).unwrap_or_default().into_iter();
    let mut served: BTreeSet<_> =
        lines.map(|it| PartitionDirectory::live(it.topic, it.partition)).collect();
    for named in listed.iter().filter_map(|entry| PartitionDirectory::parse(&entry.name).ok()) {
        if matches!(named.state, DirectoryState::Deleted(_)) {
            served.remove(&PartitionDirectory::live(named.topic, named.partition));
        }
    }
    Ok(served)
}

/// As much of each directory's `partition.metadata` as a server writes, without a listing.
fn glimpse<'a>(
    files: &mut Files<'_>,
    names: impl Iterator<Item = &'a str>,
) -> Vec<Option<Box<[u8]>>> {
    let place = |name| (format!("{name}/{}", partition_metadata::FILE_NAME), Position(0));
    let length = partition_metadata::print(TopicId([0; 16])).len();
    files.disk.sample(&files.directory, &Vec::from_iter(names.map(place)), length)
}

/// `None` for what a kill in the making of a partition leaves.
fn topic_id(files: &mut Files<'_>, was_served: bool) -> Result<Option<TopicId>, String> {
    let unread = |error: OpenError| format!("can't be read ({error})");
    let name = partition_metadata::FILE_NAME;
    let listed = files.list().map_err(unread)?;
    if was_served && is_bare(&listed) {
        return Err("is empty of segments, as a mount point without its disk is".to_owned());
    }
    let length = listed.iter().find(|entry| entry.name == name).map_or(0, |entry| entry.length.0);
    let bytes = files.read_range(name, 0, length.min(METADATA_BYTES_MAX)).map_err(unread)?;
    match partition_metadata::parse(&bytes) {
        Err(_) if has_records(&listed) => Err(format!("has no {name} that says its topic")),
        parsed => Ok(parsed.ok()),
    }
}
