//! Deals with folders that have a partition's name, but belong to a topic that the metadata no
//! longer knows, or never knew. This is for a standalone server.
//!
//! No records are deleted here. A deletion that a crash cut short looks just like a deleted topic
//! that somebody has restored from a backup, so both are logged and left alone, whatever that costs
//! in space. When a topic needs the folder's name, the folder gets Kafka's `-stray` name.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::broker::control::folders;
use crate::broker::control::load_failure::LoadFailure;
use crate::broker::files::deletion;
use crate::broker::files::directory::{
    DirectoryError, PartitionFolder, PartitionKey, folder_in, is_of_topic, look_into, name_aside,
    warn_left_alone,
};
use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::disk::plain::list_directory;
use crate::format::names::{DirectoryState, PartitionDirectory, TopicName};
use crate::format::partition_metadata;
use crate::internals::fs;
use crate::log::recovery::is_bare;
use crate::logger;
use crate::units::{PartitionId, TopicId};

/// The configs with which a topic keeps the records that it takes over, whatever the defaults are.
const KEEPING_CONFIGS: &str = "retention.ms=-1, retention.bytes=-1 and cleanup.policy=delete";

/// Says whether a partition's log is created, opened or adopted, given the content of its folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    /// The log is created. The folder is missing, or has only what a kill in the middle of its
    /// creation has left.
    Create,
    /// The log in the folder is opened.
    Open,
    /// The folder has records without a topic id, which become the topic's. The checkpoints and the
    /// clean marker do not apply to them.
    Adopt,
}

/// The reason why a partition cannot use the folder of its name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FolderError {
    #[error(transparent)]
    Unreadable(#[from] DirectoryError),
    #[error("its records are in {actual:?}: rename that to {expected:?}")]
    Renamed { actual: PathBuf, expected: PathBuf },
    #[error(
        "{0:?} is empty of segments: mount its disk, or remove it to begin anew without its records"
    )]
    Empty(PathBuf),
    #[error("{folder:?} is the same directory as {other:?}")]
    SameDirectory { folder: PathBuf, other: PathBuf },
    #[error("{folder:?} belongs to another topic; move it away ({error})")]
    NotMovedAside { folder: PathBuf, error: io::Error },
}

impl From<FolderError> for LoadFailure {
    fn from(error: FolderError) -> LoadFailure {
        LoadFailure::Failed(error.to_string())
    }
}

/// Logs the folders that belong to no topic, and deletes the empty folders of deleted topics. This
/// runs at the start.
pub fn reconcile(shared: &Shared, image: &Image) {
    let mut foreign = Vec::new();
    let mut unreadable = Vec::new();
    for key in shared.log_dir().startup_state().names.iter().filter(|key| !is_in_use(image, key)) {
        let path = folder_path(shared, key);
        let folder = match look_into(&path) {
            Ok(folder) => folder,
            Err(error) => {
                unreadable.push(error.to_string());
                continue;
            }
        };
        let is_deleted =
            is_disposable(folder, image) && put_aside(shared, image, key, folder).is_ok();
        if !is_deleted {
            foreign.push(format!("{}: no topic of this broker", path.display()));
        }
    }

    warn_left_alone(&unreadable);
    warn_left_alone(&foreign);
    if !foreign.is_empty() {
        logger::warn!(
            "to take such records over: remove partition.metadata from each of the topic's \
             directories, then create the topic with as many partitions and {KEEPING_CONFIGS}. If \
             the topic exists with fewer partitions, give it those configs and add the partitions; \
             other configs may delete the records"
        );
    }
}

/// Deletes the empty folders of deleted topics, which remain of partitions that were never opened.
/// Call this before the ids of those topics are forgotten: from then on such a folder counts as
/// another topic's.
pub(crate) fn delete_empty(shared: &Shared, image: &Image) {
    let Ok(entries) = fs::read_dir(shared.log_dir().path()) else { return };
    for entry in entries.flatten() {
        let file_name = entry.file_name();
        let Some(name) = file_name.to_str() else { continue };
        let Ok(parsed) = PartitionDirectory::parse(name) else { continue };
        let key = (parsed.topic, parsed.partition);
        if parsed.state != DirectoryState::Live || is_in_use(image, &key) {
            continue;
        }
        if let Ok(Some(folder)) = folders::inspect(&folder_path(shared, &key))
            && is_disposable(folder, image)
            && let Err(error) = put_aside(shared, image, &key, folder)
        {
            logger::warn!("{error}");
        }
    }
}

/// Frees the folder names of a topic that is about to be made. If that fails, the topic is refused
/// before anything is written, which matters because a client may ask many times a second.
///
/// Returns [`Arrival::Adopt`] if any partition will adopt records, and otherwise
/// [`Arrival::Create`].
pub(crate) fn make_room(
    shared: &Shared,
    image: &Image,
    name: &TopicName,
    partitions: u32,
) -> Result<Arrival, FolderError> {
    let mut strays = Vec::new();
    let mut free_names = || {
        let mut arrival = Arrival::Create;
        for number in 0..partitions {
            let key = (name.clone(), PartitionId(number));
            let Some(folder) = folders::inspect(&folder_path(shared, &key))? else { continue };
            if folder.topic_id.is_some() {
                let stray = put_aside(shared, image, &key, folder)?;
                strays.extend(stray);
            } else if folder.has_records {
                arrival = Arrival::Adopt;
            }
        }
        Ok(arrival)
    };
    let outcome = free_names();
    // The folders that were moved are logged after a failure too.
    log_strays(&strays);
    outcome
}

/// Decides by the content of the partition's folder whether its log is created, opened or adopted.
/// `is_old` says that the metadata had the partition at the start. An error is the reason why the
/// partition stays offline.
pub(crate) fn arrival(
    shared: &Shared,
    image: &Image,
    key: &PartitionKey,
    topic: TopicId,
    is_old: bool,
) -> Result<Arrival, LoadFailure> {
    let path = folder_path(shared, key);
    // Reading only the topic id spares a listing of the folder, which recovery makes anyway.
    let folder = if is_of_topic(&path, topic) {
        Some(PartitionFolder { topic_id: Some(topic), has_records: true })
    } else {
        folders::inspect(&path)?
    };
    match folder {
        Some(PartitionFolder { topic_id: Some(id), .. }) if id == topic => {
            refuse_second_name(shared, key, topic)?;
            Ok(Arrival::Open)
        }
        Some(foreign @ PartitionFolder { topic_id: Some(_), .. }) => {
            let stray = put_aside(shared, image, key, foreign)?;
            log_strays(stray.as_slice());
            Ok(Arrival::Create)
        }
        Some(PartitionFolder { topic_id: None, has_records: true }) => {
            // If the file with the topic id exists, it is damaged. Opening then reports what is
            // wrong with it, and the checkpoints still apply once it is mended.
            let has_damaged_id = is_old && fs::exists(path.join(partition_metadata::FILE_NAME));
            Ok(if has_damaged_id { Arrival::Open } else { Arrival::Adopt })
        }
        Some(PartitionFolder { topic_id: None, has_records: false }) | None => {
            if is_old {
                refuse_mislaid(shared, key, topic)?;
            }
            Ok(Arrival::Create)
        }
    }
}

/// Fails if the partition's directory was renamed, or its disk seems not to be mounted. Such a
/// partition must not begin again with an empty log.
fn refuse_mislaid(shared: &Shared, key: &PartitionKey, topic: TopicId) -> Result<(), FolderError> {
    let (name, number) = key;
    let path = folder_path(shared, key);
    let log_dir = shared.log_dir();
    let startup_state = log_dir.startup_state();
    for (other_key, folder) in startup_state.found(log_dir.path()) {
        let (_, other_number) = other_key;
        if other_number == number && folder.topic_id == Some(topic) {
            let actual = folder_path(shared, other_key);
            return Err(FolderError::Renamed { actual, expected: path });
        }
    }

    let is_empty = list_directory(&path).is_ok_and(|listing| is_bare(&listing));
    if !is_empty || startup_state.checkpoints.recovery_point(key).is_none() {
        return Ok(());
    }
    // The checkpoint may be that of a deleted topic of the same name.
    let prefix = format!("{name}-{number}.");
    let deleted = log_dir.root.deleted_partitions()?;
    if deleted.iter().any(|deleted_name| deleted_name.starts_with(&prefix)) {
        return Ok(());
    }
    Err(FolderError::Empty(path))
}

/// Refuses a symbolic link to the folder of another partition of the topic. Two logs in one
/// directory would overwrite each other.
fn refuse_second_name(
    shared: &Shared,
    key: &PartitionKey,
    topic: TopicId,
) -> Result<(), FolderError> {
    let (name, number) = key;
    let path = folder_path(shared, key);
    if !fs::is_symlink(&path) {
        return Ok(());
    }
    let log_dir = shared.log_dir();
    for (other_key, folder) in log_dir.startup_state().found(log_dir.path()) {
        let (other_name, other_number) = other_key;
        if other_name == name && other_number != number && folder.topic_id == Some(topic) {
            refuse_same(&path, &folder_path(shared, other_key))?;
        }
    }
    Ok(())
}

/// Fails if two paths lead to the same directory.
fn refuse_same(folder: &Path, other: &Path) -> Result<(), FolderError> {
    let inode_of = |path| fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let inode = inode_of(folder);
    if inode.is_some() && inode == inode_of(other) {
        return Err(FolderError::SameDirectory { folder: folder.into(), other: other.into() });
    }
    Ok(())
}

/// Gives another topic's folder the `-stray` name, and returns the new path. A folder that
/// [`is_disposable`] gets the `-delete` name instead. The rename is synced when the partition is
/// made.
fn put_aside(
    shared: &Shared,
    image: &Image,
    key: &PartitionKey,
    folder: PartitionFolder,
) -> Result<Option<PathBuf>, FolderError> {
    let from = folder_path(shared, key);
    if let Some(owner) = folder.topic_id.and_then(|id| image.topic_by_id(id)) {
        // The topic that owns the folder may not be open yet, and has to learn later where its
        // records were. This call caches the content of all folders before the rename.
        shared.log_dir().startup_state().found(shared.log_dir().path());
        // A file system that ignores case shows a topic's directory under other names, too.
        let (_, number) = key;
        refuse_same(&from, &folder_path(shared, &(owner.name.clone(), *number)))?;
    }

    let is_stray = !is_disposable(folder, image);
    let state = if is_stray { DirectoryState::Stray } else { DirectoryState::Deleted };
    let to = from.with_file_name(name_aside(key, state));
    match deletion::move_aside(&from, &to) {
        Ok(()) => Ok(is_stray.then_some(to)),
        Err(error) => Err(FolderError::NotMovedAside { folder: from, error }),
    }
}

fn is_in_use(image: &Image, (name, partition): &PartitionKey) -> bool {
    let count = image.topic(name.as_str()).map_or(0, |topic| topic.partition_count());
    *name == TopicName::cluster_metadata() || partition.0 < count
}

/// Whether a folder has no records and belongs to a deleted topic.
fn is_disposable(folder: PartitionFolder, image: &Image) -> bool {
    !folder.has_records && folder.topic_id.is_some_and(|id| image.was_deleted(id))
}

fn log_strays(strays: &[PathBuf]) {
    let Some(strays) = folders::summary(strays) else { return };
    logger::warn!(
        "another topic's directory was in the way and is now {strays}. To take its records over: \
         remove its partition.metadata, rename it to NAME-PARTITION, then create the topic NAME \
         with {KEEPING_CONFIGS}"
    );
}

fn folder_path(shared: &Shared, key: &PartitionKey) -> PathBuf {
    let (name, number) = key;
    folder_in(shared.log_dir_of(name, *number).path(), key)
}
