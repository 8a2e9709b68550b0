//! A standalone server takes over a *store*, which is a directory that the engine has written as a
//! library. Each log becomes a topic of one partition, with its id, its log start and its configs.
//!
//! | step | a kill after it leaves |
//! |---|---|
//! | 1. All logs are checked. | the store, unchanged |
//! | 2. The store's journals are replayed and removed, and its cuts completed. | a store |
//! | 3. `meta.properties` is written. | an unfinished takeover, which the library refuses |
//! | 4. The log starts go into the checkpoints. | the same |
//! | 5. The controller writes the topics into a new metadata log. | the same |
//! | 6. The logs' configs are removed, and then the marker. | a server's directory |
//!
//! The next start resumes an unfinished takeover. No client is served before the last step.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::broker::files::checkpoints::{Folder, PartitionReport};
use crate::broker::files::directory::{
    DataDirectory, DirectoryError, folder_in, subdirectories, sync_directory, topic_id_in,
};
use crate::broker::files::store::{self, StoreFileError};
use crate::broker::files::unclean_shutdown::UncleanShutdown;
use crate::broker::files::{member, offset_copies};
use crate::broker::metadata::image::Image;
use crate::broker::metadata::new_topics::{self, NewTopic};
use crate::config::{ServerConfig, TopicConfigs};
use crate::disk::lock::DirectoryLock;
use crate::format::kraft::{MetadataRecord, PartitionRecord};
use crate::format::names::{DirectoryState, PartitionDirectory, TopicName};
use crate::format::properties::DirectoryId;
use crate::format::store_files::{CONFIG_NAME, MARKER_NAME, StoredConfig};
use crate::internals::{DurablePoints, complete_cut, fs};
use crate::log::JournalError;
use crate::logger;
use crate::shard::journals::replay_journals;
use crate::shard::{EngineError, now};
use crate::units::{Offset, PartitionId, TopicId};

/// The id in a store's journals, because a store has no `meta.properties`.
const STORE_ID: DirectoryId = DirectoryId([0; 16]);

/// The only partition of a log.
const PARTITION: PartitionId = PartitionId(0);

/// Why a store is not taken over.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    /// The node is to join a cluster, whose controllers would know none of the store's logs.
    #[error(
        "{}: the directory is a store of the library, whose logs a cluster does not know; serve it \
         standalone first, which makes them topics",
        .0.display()
    )]
    Member(PathBuf),
    /// The marker or a log's config can't be used.
    #[error("the store is not taken over: {0}")]
    File(#[from] StoreFileError),
    /// A log can't become a topic.
    #[error("the store is not taken over: {} cannot be a topic: {reason}", .folder.display())]
    Topic {
        /// The log's folder.
        folder: PathBuf,
        /// The rule that the log breaks.
        reason: String,
    },
    /// The directory is in use, or can't be read or written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The store's journals can't be replayed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A cut that the library had begun can't be completed.
    #[error("the store is not taken over: {0}")]
    Cut(Box<EngineError>),
}

/// A log of the store, as the topic that it becomes.
pub(super) struct StoredLog {
    pub topic: NewTopic,
    pub id: TopicId,
    log_start: Offset,
    was_compacted: bool,
}

/// Locks a directory that has a store's marker, and takes steps 1 to 4.
///
/// # Errors
/// [`TakeoverError`]; the next start tries again.
pub fn begin(root: &Path, config: &ServerConfig) -> Result<DataDirectory, TakeoverError> {
    if config.cluster.is_some() {
        return Err(TakeoverError::Member(root.to_owned()));
    }
    let lock = DirectoryLock::open(root).map_err(DirectoryError::from)?;
    if member::is_member(root) {
        return Err(DirectoryError::Member(root.to_owned()).into());
    }
    store::check_marker(root)?;
    let mut logs = logs(root)?;
    // After step 3 the journals are the server's own.
    if store::is_store(root) {
        check_topics(root, &logs, config)?;
        empty_journals(root)?;
        complete_cuts(root, &mut logs)?;
    }
    let cluster_id = config.cluster_id.as_deref();
    let directory = DataDirectory::open_locked(root, lock, config.node_id, cluster_id, now())?;
    // Once there is a metadata log, step 6 may have removed the configs that have the log starts.
    if directory.metadata_log()?.is_none() {
        write_checkpoints(&directory, &logs)?;
    }
    Ok(directory)
}

/// Lists the logs of the store. Folders of partitions other than 0 are not logs, and are left
/// alone.
pub(super) fn logs(root: &Path) -> Result<Vec<StoredLog>, TakeoverError> {
    let mut logs = Vec::new();
    for name in subdirectories(root)? {
        let Ok(folder) = PartitionDirectory::parse(&name) else { continue };
        let is_log = folder.state == DirectoryState::Live && folder.partition == PARTITION;
        if is_log && folder.topic != TopicName::cluster_metadata() {
            logs.push(log_in(&root.join(name), folder.topic)?);
        }
    }
    Ok(logs)
}

/// Takes step 6, when the metadata log has the topics of these logs.
pub(super) fn finish(root: &Path, logs: &[StoredLog]) -> Result<(), TakeoverError> {
    for log in logs {
        remove(&folder_of(root, log), CONFIG_NAME)?;
    }
    remove(root, MARKER_NAME)?;
    logger::warn!(
        topics = logs.len(),
        "took over the store in {}: its logs are topics now, and the library no longer opens it",
        root.display()
    );
    Ok(())
}

fn log_in(folder: &Path, name: TopicName) -> Result<StoredLog, StoreFileError> {
    let stored = store::config_in(folder)?;
    let topic = NewTopic { name, partitions: 1, overrides: store::topic_configs(stored.as_ref()) };
    let Some(StoredConfig { topic: id, log_start, was_compacted, .. }) = stored else {
        let id = topic_id_in(folder).unwrap_or_else(TopicId::random);
        return Ok(StoredLog { topic, id, log_start: Offset(0), was_compacted: false });
    };
    Ok(StoredLog { topic, id, log_start, was_compacted })
}

/// Refuses the logs that the controller would refuse as a client's topics. This runs while the
/// library can still open the store.
fn check_topics(
    root: &Path,
    logs: &[StoredLog],
    config: &ServerConfig,
) -> Result<(), TakeoverError> {
    let mut image = Image::default();
    for log in logs {
        let refused = |reason| TakeoverError::Topic { folder: folder_of(root, log), reason };
        let NewTopic { name, overrides, .. } = &log.topic;
        if name.is_internal() {
            return Err(refused("the server keeps its own state under that name".to_owned()));
        }
        let validated = TopicConfigs::new(config).validate(overrides);
        validated.map_err(|error| refused(error.to_string()))?;
        let admitted = new_topics::admit(&log.topic, &image, config);
        admitted.map_err(|refusal| refused(refusal.message.to_string()))?;
        let topic = MetadataRecord::Topic { name: name.clone(), topic_id: log.id };
        let partition = PartitionRecord::single(log.id, PARTITION, config.node_id, STORE_ID);
        for record in [topic, MetadataRecord::Partition(partition)] {
            image.apply(&record).map_err(|error| refused(error.to_string()))?;
        }
    }
    Ok(())
}

/// Replays and removes the store's journals. The server would refuse even an empty one, because it
/// has another directory's id.
fn empty_journals(root: &Path) -> Result<(), TakeoverError> {
    let replayed = replay_journals(root, STORE_ID, 0)?;
    if replayed.is_lossy() {
        // This records the loss, which the server's own replay will not find again.
        let was_clean = false;
        UncleanShutdown::of(root, was_clean, &replayed);
    }
    Ok(sync_directory(root)?)
}

/// Completes the cuts that a crash has interrupted, so that no cut record comes back.
fn complete_cuts(root: &Path, logs: &mut [StoredLog]) -> Result<(), TakeoverError> {
    for log in logs {
        let folder = folder_of(root, log);
        if let Some(mut config) = store::config_in(&folder)?
            && config.extras.cut.is_some()
        {
            let completed = complete_cut(&folder, &mut config, &DurablePoints::load(root));
            completed.map_err(|error| TakeoverError::Cut(error.into()))?;
            log.log_start = config.log_start;
        }
    }
    Ok(())
}

fn write_checkpoints(directory: &DataDirectory, logs: &[StoredLog]) -> Result<(), DirectoryError> {
    let mut reports = Vec::new();
    for log in logs {
        // Missing offsets are a loss unless the policy or the cleaner's checkpoint explains them.
        let is_compacted = log.topic.overrides["cleanup.policy"].contains("compact");
        let needs_cleaner_checkpoint = log.was_compacted && !is_compacted;
        let folder = folder_of(directory.path(), log);
        let copy =
            offset_copies::first_copy(&folder, log.id, log.log_start, needs_cleaner_checkpoint)?;
        if copy.is_none() {
            continue;
        }
        let if_nonzero = |offset| if Offset(0) < offset { Some(offset) } else { None };
        reports.push(PartitionReport {
            key: (log.topic.name.clone(), PARTITION),
            recovery_point: Offset(0),
            log_start: if_nonzero(copy.log_start),
            first_dirty: if_nonzero(copy.first_dirty),
            high_watermark: Offset(0),
            folder: Folder::Open(copy),
        });
    }
    directory.write_checkpoints(&reports)
}

/// Removes a file durably, if it is there.
fn remove(folder: &Path, name: &str) -> Result<(), DirectoryError> {
    let path = folder.join(name);
    match fs::remove_file(&path) {
        Ok(()) => sync_directory(folder),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(DirectoryError::File { path, error }),
    }
}

fn folder_of(root: &Path, log: &StoredLog) -> PathBuf {
    folder_in(root, &(log.topic.name.clone(), PARTITION))
}
