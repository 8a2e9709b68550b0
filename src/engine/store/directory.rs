//! The files of a store outside its logs' segments: the lock, the markers, the configs and the
//! reserve. All calls here block.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Error;
use crate::disk::lock::DirectoryLock;
use crate::disk::plain::{create_directories, list_directory};
use crate::disk::reserve::{Need, Reserve};
use crate::disk::{Place, fs};
use crate::format::names::{DirectoryState, PartitionDirectory, SegmentFile, TopicName, Unique};
use crate::format::store::{self, CONFIG_NAME, MARKER, MARKER_NAME, StoredConfig};
use crate::format::{checkpoint, clean_shutdown, partition_metadata, properties};
use crate::logger;
use crate::shard::{EngineError, journals};
use crate::units::{ByteCount, PartitionId, TopicId};

/// The space that is held back for deleting and closing on a full disk.
const RESERVE_BYTES: ByteCount = ByteCount(4 << 20);

/// A server's directory has one of these. Its configs and log starts are in files that a store does
/// not read, so a store would show deleted records and forget the retention.
const SERVER_FILES: [&str; 3] =
    [properties::FILE_NAME, "__cluster_metadata-0", checkpoint::LOG_STARTS];

/// A store's directory, locked.
pub(super) struct Directory {
    pub path: PathBuf,
    pub reserve: Arc<Reserve>,
    lock: DirectoryLock,
}

impl Directory {
    pub fn open(path: &Path) -> Result<Directory, Error> {
        // The program may change its working directory while the store is open.
        let path = std::path::absolute(path).map_err(|error| Error::of_file(path, &error))?;
        create_directories(&path).map_err(|error| Error::of_file(&path, &error))?;
        let lock = DirectoryLock::open(&path).map_err(|error| Error::of_engine(error.into()))?;
        let directory = Directory { reserve: Reserve::new(&path, RESERVE_BYTES), path, lock };
        directory.claim()?;
        // After a crash, the replay of the journals may need the reserve's space.
        directory.reserve.release();
        Ok(directory)
    }

    /// Marks the directory as a store, unless it is something else.
    fn claim(&self) -> Result<(), Error> {
        let refuse = |reason| Err(Error::NotAStore { directory: self.path.clone(), reason });
        if let Some(name) = SERVER_FILES.iter().find(|it| fs::exists(self.path.join(it))) {
            return refuse(format!(
                "it has {name}, so it belongs to a server; run `uringlog serve` on it and use a \
                 Kafka client"
            ));
        }
        let marker = self.path.join(MARKER_NAME);
        match read_small(&marker)? {
            None => self.replace(&marker, MARKER),
            Some(bytes) if store::is_known_marker(&bytes) => Ok(()),
            Some(_) => refuse(format!("{MARKER_NAME} is damaged, or from a newer release")),
        }
    }

    /// Returns whether the store was closed in order. From now on it counts as crashed.
    pub fn take_clean_marker(&self) -> Result<bool, Error> {
        self.lock.take_clean_marker().map_err(|error| Error::of_file(&self.path, &error))
    }

    /// Records that the segments have all that the journals had.
    pub fn retire_journals(&self) -> Result<(), Error> {
        journals::retire_journals(&self.path).map_err(|error| Error::of_engine(error.into()))
    }

    pub fn mark_clean(&self) -> Result<(), Error> {
        let marker = clean_shutdown::print(clean_shutdown::EPOCH_NONE);
        self.replace(&self.path.join(clean_shutdown::FILE_NAME), &marker)
    }

    /// Lists the logs, and finishes the deletions that a crash has interrupted.
    pub fn find_logs(&self) -> Result<Vec<TopicName>, Error> {
        let listed = list_directory(&self.path).map_err(|error| {
            Error::of_engine(EngineError::Disk { directory: self.path.clone(), error })
        })?;
        let mut names = Vec::new();
        for entry in listed.iter().filter(|it| !it.is_file) {
            let Ok(folder) = PartitionDirectory::parse(&entry.name) else { continue };
            match (folder.state, folder.partition) {
                (DirectoryState::Live, PartitionId(0)) if !self.is_foreign(&folder.topic) => {
                    names.push(folder.topic);
                }
                (DirectoryState::Deleted(_), _) => self.remove_deleted(&entry.name),
                _ => logger::warn!("{} is no log of the store, and is left alone", entry.name),
            }
        }
        Ok(names)
    }

    /// Whether the folder with a log's name has files, and none that a log begins with.
    pub fn is_foreign(&self, name: &TopicName) -> bool {
        let is_of_log = |name: &str| {
            name.starts_with(partition_metadata::FILE_NAME) || SegmentFile::parse(name).is_some()
        };
        let listed = list_directory(&self.folder(name)).unwrap_or_default();
        !listed.is_empty() && !listed.iter().any(|entry| is_of_log(&entry.name))
    }

    pub fn folder(&self, name: &TopicName) -> PathBuf {
        self.path.join(PartitionDirectory::live(name.clone(), PartitionId(0)).to_string())
    }

    /// Returns `None` for a log whose creation was interrupted, or that an `Engine` has made.
    pub fn read_config(&self, name: &TopicName) -> Result<Option<StoredConfig>, Error> {
        let Some(bytes) = read_small(&self.folder(name).join(CONFIG_NAME))? else {
            return Ok(None);
        };
        StoredConfig::parse(&bytes).map(Some).ok_or_else(|| self.unusable_config(name))
    }

    pub fn unusable_config(&self, name: &TopicName) -> Error {
        Error::Io(format!(
            "{} is damaged, edited, another log's or from a newer release; restore it, or remove \
             it so that the log forgets its options and its delete_before",
            self.folder(name).join(CONFIG_NAME).display()
        ))
    }

    /// The journals and the shards know a log by its id, and would mix two logs that share one.
    pub fn copied_folder(&self, name: &TopicName) -> Error {
        Error::Io(format!(
            "{} has the same id as another log, so one is a copy; move the copy out of the store",
            self.folder(name).display()
        ))
    }

    pub fn write_config(&self, name: &TopicName, config: &StoredConfig) -> Result<(), Error> {
        self.replace(&self.folder(name).join(CONFIG_NAME), &config.print())
    }

    /// Returns `None` if the file is missing or damaged. The log's recovery deals with that.
    pub fn read_topic_id(&self, name: &TopicName) -> Result<Option<TopicId>, Error> {
        let bytes = read_small(&self.folder(name).join(partition_metadata::FILE_NAME))?;
        Ok(bytes.and_then(|it| partition_metadata::parse(&it).ok()))
    }

    /// Returns a new name under which a log's folder counts as deleted.
    pub fn deleted_place(&self, name: &TopicName) -> Place {
        let state = DirectoryState::Deleted(Unique(u128::from_be_bytes(TopicId::random().0)));
        let folder = PartitionDirectory { topic: name.clone(), partition: PartitionId(0), state };
        Place { directory: self.path.as_path().into(), name: folder.to_string().into() }
    }

    /// Deletes the folder of a log that is not open, if there is one.
    pub fn delete_folder(&self, name: &TopicName) -> Result<(), Error> {
        let folder = self.folder(name);
        let deleted = self.deleted_place(name).name;
        if fs::symlink_metadata(&folder).is_err_and(|it| it.kind() == io::ErrorKind::NotFound) {
            return Ok(());
        }
        self.with_reserve(&folder, || fs::rename(&folder, self.path.join(&*deleted)))?;
        fs::sync_directory(&self.path).map_err(|error| Error::of_file(&self.path, &error))?;
        self.remove_deleted(&deleted);
        Ok(())
    }

    /// Removes the files of a deleted log. After a failure the next opening tries again.
    pub fn remove_deleted(&self, folder: &str) {
        if let Err(error) = fs::remove_dir_all(self.path.join(folder)) {
            logger::warn!("the files of {folder} cannot be removed: {error}");
        }
    }

    fn replace(&self, path: &Path, text: &str) -> Result<(), Error> {
        self.with_reserve(path, || fs::replace(path, ".tmp", text.as_bytes()))
    }

    /// A full disk must not prevent the changes that free it.
    fn with_reserve(&self, path: &Path, change: impl Fn() -> io::Result<()>) -> Result<(), Error> {
        let mut loan = self.reserve.loan(Need::Freeing, "a change to a log");
        loop {
            match change().map_err(|error| Error::of_file(path, &error)) {
                Err(Error::DiskFull(_)) if loan.extend() => {}
                changed => return changed,
            }
        }
    }
}

/// Reads the start of a file, which is all of it unless the file is none of ours.
fn read_small(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    let mut bytes = Vec::new();
    let read = fs::open(path)
        .and_then(|file| io::copy(&mut io::Read::take(file, store::BYTES_MAX), &mut bytes));
    match read {
        Ok(_) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::of_file(path, &error)),
    }
}
