//! The files that only a store has: its marker, and its logs' configs. All calls here block.
//!
//! The *reserve* is a file that holds disk space back. It gives up that space when a full disk
//! would otherwise prevent a deletion, a clean close or a replay of the journals.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::{Error, LogOptions};
use crate::disk::plain::list_directory;
use crate::disk::reserve::{self, Need};
use crate::disk::thread_group::ThreadGroup;
use crate::disk::{Listed, Place, backup, fs};
use crate::format::names::{DirectoryState, PartitionDirectory, SegmentFile, TopicName, Unique};
use crate::format::store_files::{self, CONFIG_NAME, MARKER, MARKER_NAME, StoredConfig};
use crate::format::{checkpoint, partition_metadata, properties};
use crate::log::recovery::is_log_file;
use crate::logger;
use crate::shard::EngineError;
use crate::shard::directory::{DataDirectory, DirectoryOptions};
use crate::units::{ByteCount, PartitionId, TopicId};

/// The space that is held back for deleting and closing on a full disk.
const RESERVE_BYTES: u64 = 4 << 20;
/// On a small disk, the reserve takes the disk's size divided by this number, but at least 1 MiB.
const RESERVE_DIVISOR: u64 = 8;

/// Any of these files marks the directory of a server. A store refuses such a directory, because it
/// does not read a server's configs and log start offsets. It would show deleted records and forget
/// the retention.
const SERVER_FILES: [&str; 3] =
    [properties::FILE_NAME, "__cluster_metadata-0", checkpoint::LOG_STARTS];

/// A log's config file, which both the control thread and the log's shard change.
pub(super) struct ConfigFile {
    directory: Directory,
    name: TopicName,
    content: Mutex<StoredConfig>,
}

impl ConfigFile {
    pub fn new(directory: &Directory, name: &TopicName, content: StoredConfig) -> Arc<ConfigFile> {
        Arc::new(ConfigFile {
            directory: directory.clone(),
            name: name.clone(),
            content: Mutex::new(content),
        })
    }

    pub fn get(&self) -> StoredConfig {
        self.content.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The log's options, with the derived ones.
    pub fn options(&self) -> LogOptions {
        LogOptions::in_force(&self.get()).expect("the config was checked")
    }

    /// Whether a failed [`ConfigFile::update`] has left the file as it was.
    pub fn is_as_on_disk(&self) -> bool {
        self.directory.read_config(&self.name) == Ok(Some(self.get()))
    }

    /// Writes the file if `change` alters its content.
    pub fn update(&self, change: impl FnOnce(&mut StoredConfig)) -> Result<(), Error> {
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = content.clone();
        change(&mut changed);
        if changed != *content {
            self.directory.write_config(&self.name, &changed)?;
            *content = changed;
        }
        Ok(())
    }
}

/// A store's directory, locked.
#[derive(Clone)]
pub(super) struct Directory {
    pub path: PathBuf,
    pub shared: Arc<DataDirectory>,
    /// Whether this opening has made the directory a store, so that nothing in it is the store's.
    pub is_new: bool,
    /// The size that the reserve had before this opening.
    pub found_reserve: ByteCount,
    /// The size of the reserve, without the part for unwritten records.
    pub reserve_bytes: ByteCount,
}

impl Directory {
    pub fn open(path: &Path, shards: u32, threads: ThreadGroup) -> Result<Directory, Error> {
        // The program may change its working directory while the store is open.
        let path = std::path::absolute(path).map_err(|error| Error::from_file(path, &error))?;
        if backup::is_backup(&path) {
            let reason = "it is a backup, and a store would change it; copy it to a new directory \
                          with `uringlog restore`, and open that";
            return Err(Error::NotAStore { directory: path, reason: reason.to_owned() });
        }
        let lock = DataDirectory::lock(&path).map_err(Error::from_engine)?;
        let disk_bytes = reserve::disk_bytes(&path).map_or(u64::MAX, |size| size.0);
        let reserve_bytes = ByteCount((disk_bytes / RESERVE_DIVISOR).clamp(1 << 20, RESERVE_BYTES));
        let shared = DataDirectory::new(lock, DirectoryOptions { shards, reserve_bytes, threads });
        let is_new = !fs::exists(path.join(MARKER_NAME));
        let mut directory =
            Directory { path, shared, is_new, found_reserve: ByteCount(0), reserve_bytes };
        directory.claim()?;
        directory.found_reserve = reserve::make_room_to_start(&directory.path);
        Ok(directory)
    }

    /// Marks the directory as a store, unless it belongs to a server or has an unknown marker.
    fn claim(&self) -> Result<(), Error> {
        let refuse = |reason| Err(Error::NotAStore { directory: self.path.clone(), reason });
        if let Some(name) = SERVER_FILES.iter().find(|name| fs::exists(self.path.join(name))) {
            return refuse(format!(
                "it has {name}, so it belongs to a server; run `uringlog serve` on it and use a \
                 Kafka client"
            ));
        }
        let marker = self.path.join(MARKER_NAME);
        match read_small(&marker)? {
            None => self.replace(&marker, MARKER),
            Some(bytes) if store_files::is_known_marker(&bytes) => Ok(()),
            Some(_) => refuse(format!("{MARKER_NAME} is damaged, or from a newer release")),
        }
    }

    pub fn list(&self) -> Result<Vec<Listed>, Error> {
        list_directory(&self.path).map_err(|error| {
            Error::from_engine(EngineError::Disk { directory: self.path.clone(), error })
        })
    }

    /// Finds the logs among the entries, and finishes the deletions that a crash has interrupted.
    pub fn find_logs(&self, entries: &[Listed]) -> Vec<TopicName> {
        let mut names = Vec::new();
        for entry in entries.iter().filter(|entry| !entry.is_file) {
            let Ok(folder) = PartitionDirectory::parse(&entry.name) else { continue };
            let has_config = || fs::exists(self.path.join(&entry.name).join(CONFIG_NAME));
            match (folder.state, folder.partition) {
                (DirectoryState::Live, PartitionId(0)) if self.is_log(&folder.topic) => {
                    names.push(folder.topic);
                }
                (DirectoryState::Deleted(_), PartitionId(0)) if has_config() => {
                    self.remove_deleted(&entry.name)
                }
                _ => logger::warn!("{} is no log of the store, and is left alone", entry.name),
            }
        }
        names
    }

    /// Whether the folder for this log name has files, but belongs to something else.
    pub fn is_foreign(&self, name: &TopicName) -> bool {
        let entries = list_directory(&self.folder_path(name)).unwrap_or_default();
        !entries.is_empty() && !entries.iter().any(marks_log)
    }

    /// Whether the folder for this name holds a log. A folder that cannot be listed counts as one,
    /// so that its error reaches the caller.
    fn is_log(&self, name: &TopicName) -> bool {
        match list_directory(&self.folder_path(name)) {
            Ok(entries) => entries.iter().any(marks_log),
            Err(_) => true,
        }
    }

    pub fn folder_path(&self, name: &TopicName) -> PathBuf {
        self.path.join(PartitionDirectory::live(name.clone(), PartitionId(0)).to_string())
    }

    /// Reads a log's config. Returns `None` if the log has no config file, because its creation was
    /// interrupted or because a bare `Engine` has created it.
    pub fn read_config(&self, name: &TopicName) -> Result<Option<StoredConfig>, Error> {
        let Some(bytes) = read_small(&self.folder_path(name).join(CONFIG_NAME))? else {
            return Ok(None);
        };
        StoredConfig::parse(&bytes).map(Some).ok_or_else(|| self.unusable_config_error(name))
    }

    pub fn unusable_config_error(&self, name: &TopicName) -> Error {
        Error::Io(format!(
            "{} is damaged, edited, another log's or from a newer release; restore it, or remove \
             it so that the log forgets its options and its delete_before",
            self.folder_path(name).join(CONFIG_NAME).display()
        ))
    }

    /// The error for a log that shares its id with another. The journals and the shards identify a
    /// log by its id, and would mix the two up.
    pub fn copied_folder_error(&self, name: &TopicName) -> Error {
        Error::Io(format!(
            "{} has the same id as another log, so one is a copy; move the copy out of the store",
            self.folder_path(name).display()
        ))
    }

    pub fn write_config(&self, name: &TopicName, config: &StoredConfig) -> Result<(), Error> {
        self.replace(&self.folder_path(name).join(CONFIG_NAME), &config.print())
    }

    /// Reads a log's id from `partition.metadata`. Returns `None` if that file is missing or
    /// damaged, which the log's recovery deals with.
    pub fn read_topic_id(&self, name: &TopicName) -> Result<Option<TopicId>, Error> {
        let bytes = read_small(&self.folder_path(name).join(partition_metadata::FILE_NAME))?;
        Ok(bytes.and_then(|bytes| partition_metadata::parse(&bytes).ok()))
    }

    /// Returns a new name under which a log's folder counts as deleted.
    pub fn deleted_place(&self, name: &TopicName) -> Place {
        let random_suffix = Unique(u128::from_be_bytes(TopicId::random().0));
        let state = DirectoryState::Deleted(random_suffix);
        let folder = PartitionDirectory { topic: name.clone(), partition: PartitionId(0), state };
        Place { directory: self.path.as_path().into(), name: folder.to_string().into() }
    }

    /// Deletes the folder of a log that is not open. A missing folder is no error.
    pub fn delete_folder(&self, name: &TopicName) -> Result<(), Error> {
        let folder = self.folder_path(name);
        let deleted_name = self.deleted_place(name).name;
        if let Err(error) = fs::symlink_metadata(&folder)
            && error.kind() == io::ErrorKind::NotFound
        {
            return Ok(());
        }

        self.with_reserve(&folder, || fs::rename(&folder, self.path.join(&*deleted_name)))?;
        fs::sync_directory(&self.path).map_err(|error| Error::from_file(&self.path, &error))?;
        self.remove_deleted(&deleted_name);
        Ok(())
    }

    /// Removes the files of a deleted log. After a failure the next opening tries again.
    pub fn remove_deleted(&self, folder: &str) {
        if let Err(error) = remove_log_folder(&self.path.join(folder)) {
            logger::warn!("the folder {folder} of a deleted log stays: {error}");
        }
    }

    /// Removes what a failed creation has left. The next opening does that too.
    pub fn remove_unfinished(&self, name: &TopicName) {
        let _ = remove_log_folder(&self.folder_path(name));
    }

    /// Writes a whole file atomically.
    fn replace(&self, path: &Path, text: &str) -> Result<(), Error> {
        self.with_reserve(path, || fs::replace(path, ".tmp", text.as_bytes()))
    }

    /// Runs `change`, and retries it with space from the reserve while the disk is full. A full
    /// disk must not prevent the changes that would free space.
    fn with_reserve(&self, path: &Path, change: impl Fn() -> io::Result<()>) -> Result<(), Error> {
        let mut loan = self.shared.reserve.loan(Need::Freeing, "a change to a log");
        loop {
            let result = change().map_err(|error| Error::from_file(path, &error));
            if !matches!(result, Err(Error::DiskFull(_))) {
                return result;
            }
            let has_freed_space = loan.extend();
            if !has_freed_space {
                return result;
            }
        }
    }
}

fn marks_log(entry: &Listed) -> bool {
    entry.name.starts_with(partition_metadata::FILE_NAME)
        || SegmentFile::parse(&entry.name).is_some()
}

/// Removes a log's own files, and then its folder. That fails if others have put a file there.
/// The config goes last, because it shows the next opening that the folder is the store's.
fn remove_log_folder(folder: &Path) -> io::Result<()> {
    if fs::is_symlink(folder) {
        return fs::remove_file(folder);
    }
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        if name != CONFIG_NAME && name.to_str().is_some_and(is_log_file) {
            fs::remove_file(folder.join(name))?;
        }
    }
    if fs::exists(folder.join(CONFIG_NAME)) {
        fs::remove_file(folder.join(CONFIG_NAME))?;
    }
    fs::remove_dir(folder)
}

/// Reads at most [`store_files::BYTES_MAX`] bytes of a file, which is enough for any file that a
/// store has written. Returns `None` if the file does not exist.
fn read_small(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    let mut bytes = Vec::new();
    let result = fs::open(path)
        .and_then(|file| io::copy(&mut file.take(store_files::BYTES_MAX), &mut bytes));
    match result {
        Ok(_) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::from_file(path, &error)),
    }
}
