//! Reads the files of a *store*: a directory that a program has written through the storage
//! library, without a server. A marker file at the root identifies it. Nothing is changed here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::broker::files::checksums::read_small;
use crate::broker::files::directory::{is_of_topic, topic_id_in};
use crate::format::properties;
use crate::format::store_files::{CONFIG_NAME, MARKER_NAME, StoredConfig, is_known_marker};
use crate::internals::fs;

/// The configs of a log that has none of its own. A server's defaults would delete its records.
const NEVER_DELETE: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

/// A file of a store that can't be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {fault}", .path.display())]
pub struct StoreFileError {
    /// The file.
    pub path: PathBuf,
    /// The fault.
    pub fault: StoreFileFault,
}

/// A fault in a file of a store. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StoreFileFault {
    /// The file can't be read.
    #[error("{0}")]
    Unreadable(std::io::Error),
    /// The marker has no version that this release reads.
    #[error("it is damaged, or a newer uringlog wrote it; restore it, or use that release")]
    Marker,
    /// A log's config fails its checksum, or has another version.
    #[error("it is damaged, or a newer uringlog wrote it; {CONFIG_REMEDY}")]
    Config,
    /// A log's config has another topic id than its folder.
    #[error("it has another topic id than the folder's partition.metadata; {CONFIG_REMEDY}")]
    OtherTopic,
}

const CONFIG_REMEDY: &str = "restore it from a backup, or remove it. Without it the log keeps all \
                             its records, and may show deleted ones again";

/// Whether the directory is a store, or a server has not finished taking that store over.
pub fn has_marker(root: &Path) -> bool {
    fs::exists(root.join(MARKER_NAME))
}

/// Whether the directory is a store that no server has begun to take over.
pub fn is_store(root: &Path) -> bool {
    has_marker(root) && !fs::exists(root.join(properties::FILE_NAME))
}

/// Checks that this release reads the store's format.
///
/// # Errors
/// The marker can't be read, or has another version.
pub fn check_marker(root: &Path) -> Result<(), StoreFileError> {
    let path = root.join(MARKER_NAME);
    let fault = match read_small(&path) {
        Ok(Some(bytes)) if is_known_marker(&bytes) => return Ok(()),
        Ok(_) => StoreFileFault::Marker,
        Err(error) => StoreFileFault::Unreadable(error),
    };
    Err(StoreFileError { path, fault })
}

/// Reads the config in a log's folder. Returns `None` if the log has none, which means that nothing
/// is ever deleted from the log.
///
/// # Errors
/// The file can't be read, is damaged, or is another log's.
pub fn config_in(folder: &Path) -> Result<Option<StoredConfig>, StoreFileError> {
    let path = folder.join(CONFIG_NAME);
    let failed = |fault| StoreFileError { path: path.clone(), fault };
    let bytes = match read_small(&path) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) => return Err(failed(StoreFileFault::Unreadable(error))),
    };
    let config = StoredConfig::parse(&bytes).ok_or_else(|| failed(StoreFileFault::Config))?;
    if topic_id_in(folder).is_some() && !is_of_topic(folder, config.topic) {
        return Err(failed(StoreFileFault::OtherTopic));
    }
    Ok(Some(config))
}

/// The topic configs of a log with this stored config. They always include the cleanup policy and
/// the retention.
pub fn topic_configs(stored: Option<&StoredConfig>) -> BTreeMap<String, String> {
    let defaults = NEVER_DELETE.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut configs = BTreeMap::from(defaults);
    if let Some(stored) = stored {
        configs.extend(stored.configs.clone());
    }
    configs
}
