//! A stopped data directory, and the files beside the catalogs that describe its logs.

use std::path::{Path, PathBuf};

use super::{RemoteError, failed};
use crate::broker::files::catalog::{first_base, offset_copy};
use crate::broker::files::checkpoints::{Checkpoints, Lines, PartitionKey};
use crate::broker::files::directory::{
    DataDirectory, DirectoryError, read_identity, subdirectories, sync_directory,
};
use crate::broker::files::foreign_start::noted_start;
use crate::broker::files::{member, offset_copies, remote};
use crate::broker::metadata::image::Image;
use crate::bucket::Bucket;
use crate::disk::lock::DirectoryLock;
use crate::disk::log_file::read_whole;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::{COPY_NAME, OffsetCopy};
use crate::format::journal::PartitionName;
use crate::format::names::{CLUSTER_METADATA, DirectoryState, PartitionDirectory, TopicName};
use crate::format::properties;
use crate::format::remote::{CATALOG_NAME, RemotePartition};
use crate::inspect::convert::ConvertError;
use crate::inspect::convert::root::{self, PUBLIC};
use crate::inspect::image;
use crate::internals::DurablePoints;
use crate::log::replication::epochs::LeaderEpochs;
use crate::shard::now;
use crate::tiered::owner::{self, Owner};
use crate::units::{BrokerId, ByteCount, Offset, TopicId};

/// The directory, which is locked until this is dropped.
pub(super) struct Stopped {
    pub root: DataDirectory,
    pub image: Image,
    /// Whether the directory belongs to a broker of a cluster, and not to a standalone server.
    pub is_member: bool,
    pub broker: BrokerId,
    cluster_id: String,
    checkpoints: Checkpoints,
}

/// The folder of a partition.
pub(super) struct Folder {
    pub key: PartitionKey,
    pub name: String,
    pub path: PathBuf,
}

impl Stopped {
    pub fn open(path: &Path) -> Result<Stopped, RemoteError> {
        let Some((identity, _)) = read_identity(path)? else {
            let path = path.display();
            let name = properties::FILE_NAME;
            let reason = format!("{path} has no {name}; name a server's data directory");
            return Err(RemoteError::Refused(reason));
        };
        let lock = DirectoryLock::acquire(path).map_err(DirectoryError::from)?;
        let root = DataDirectory::open_locked(path, lock, identity.node_id, None, now())?;
        let is_member = member::is_member(path);
        let folder = metadata_folder(path);
        // After an unclean stop the metadata log may have a torn end, which only the lenient
        // reader accepts.
        let read_leniently = || image::read(&folder).map(|metadata| metadata.image);
        let image = if is_member {
            read_leniently()
        } else {
            match image::read_standalone(&folder) {
                Err(_) if !root.was_clean => read_leniently(),
                read => read,
            }
        };
        let image = image.map_err(ConvertError::from)?;
        Ok(Stopped {
            checkpoints: root.checkpoints(),
            root,
            image,
            is_member,
            broker: identity.node_id,
            cluster_id: identity.cluster_id,
        })
    }

    /// Whether the directory owns the prefix. A restored or copied one only reads.
    pub fn may_write(&self, bucket: &Bucket) -> Result<bool, RemoteError> {
        Ok(remote::may_write(self.root.path(), &self.cluster_id, bucket)?)
    }

    /// Fails unless the prefix is this cluster's. Another store may have a bucket of the same name,
    /// and the absence of objects there is no loss.
    pub fn check_prefix(&self, bucket: &Bucket) -> Result<(), RemoteError> {
        let owner = Owner::read(bucket)?.and_then(Result::ok);
        let previous_cluster_id = remote::last_cluster_id(self.root.path());
        let is_ours = |id: String| id == self.cluster_id || Some(id) == previous_cluster_id;
        if owner.is_some_and(|owner| is_ours(owner.cluster_id)) {
            return Ok(());
        }
        Err(RemoteError::Refused(format!(
            "{} has neither the partition's objects nor this cluster's {}; check --remote and the \
             store's endpoint. If the whole prefix is lost, run `uringlog remote claim` on the \
             directory first",
            bucket.location(),
            owner::KEY
        )))
    }

    /// The folders of these topics, or of all if none is named.
    pub fn folders(&self, topics: &[TopicName]) -> Result<Vec<Folder>, RemoteError> {
        let root = self.root.path();
        if let Some(topic) = topics.iter().find(|name| self.image.topic(name.as_str()).is_none()) {
            return Err(RemoteError::Refused(format!(
                "{} has no topic {topic}; `uringlog explain` on it lists its partitions",
                root.display()
            )));
        }
        let mut folders = Vec::new();
        for name in subdirectories(root)? {
            let Ok(parsed) = PartitionDirectory::parse(&name) else { continue };
            let is_chosen = topics.is_empty() || topics.contains(&parsed.topic);
            if is_chosen && parsed.state == DirectoryState::Live {
                let key = (parsed.topic, parsed.partition);
                folders.push(Folder { key, path: root.join(&name), name });
            }
        }
        Ok(folders)
    }

    /// The folder's entries in the checkpoint files at the root.
    pub fn lines(&self, folder: &Folder) -> Lines {
        self.checkpoints.lines(&folder.key)
    }

    /// The checkpointed log start, as far as the folder's own copy of that offset or its leader
    /// epochs confirm it.
    pub fn log_start(&self, folder: &Folder, topic: TopicId) -> Result<Offset, RemoteError> {
        let lines = self.lines(folder);
        // A folder that has lost its segments may also have lost the files that confirm it.
        if first_base(&folder.path).map_err(failed(&folder.path))?.is_none() {
            let copy = offset_copy(&folder.path).filter(|copy| copy.topic == topic);
            return Ok(lines.log_start.max(copy.map(|copy| copy.log_start)).unwrap_or_default());
        }
        let confirmed = offset_copies::confirmed(&folder.path, topic, lines, self.root.was_clean)?;
        let noted = lines.log_start.min(noted_start(&folder.path));
        Ok(confirmed.log_start.max(noted).unwrap_or_default())
    }

    /// Records a log start that holds without a catalog, for this server and for Kafka.
    pub fn set_log_start(
        &self,
        folder: &Folder,
        topic: TopicId,
        log_start: Offset,
    ) -> Result<(), RemoteError> {
        let old = offset_copy(&folder.path).filter(|copy| copy.topic == topic);
        let first_dirty = old.map(|copy| copy.first_dirty).unwrap_or_default();
        // A start would otherwise take downloaded segments for a restore, and ignore the offsets.
        let first_segment = Offset(0);
        let clean_bytes = ByteCount(u64::MAX);
        let copy = OffsetCopy { topic, log_start, first_segment, first_dirty, clean_bytes };
        if !copy.is_none() || old.is_some() {
            folder.write(COPY_NAME, copy.print().as_bytes())?;
        }
        if self.lines(folder).log_start.unwrap_or_default() != log_start {
            self.root.set_log_start(&folder.key, log_start)?;
        }
        Ok(())
    }

    /// Invalidates the durable points of these partitions before their segments change.
    ///
    /// A durable point of a partition has a checksum of the sealed
    /// segments. A replica whose segments do not match that checksum would count as damaged.
    pub fn void_points(&self, partitions: &[&RemotePartition]) -> Result<(), RemoteError> {
        let points = DurablePoints::load(self.root.path());
        for remote in partitions {
            let name = PartitionName { topic: remote.topic_id, partition: remote.partition };
            if points.has(name) {
                points.void(name).map_err(|error| RemoteError::Refused(error.to_string()))?;
            }
        }
        Ok(())
    }
}

impl Folder {
    /// Replaces a file durably.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        Ok(root::write(&self.path.join(name), bytes, PUBLIC)?)
    }

    pub fn remove_catalog(&self) -> Result<(), RemoteError> {
        remove(&self.path.join(CATALOG_NAME))?;
        Ok(sync_directory(&self.path)?)
    }

    /// The leader epochs, if their file is intact.
    pub fn epochs(&self) -> Option<LeaderEpochs> {
        let text = read_whole(&self.path.join(EPOCHS_NAME)).ok()?;
        if text.is_empty() {
            return None;
        }
        LeaderEpochs::from_text(&text).ok()
    }
}

pub(super) fn metadata_folder(root: &Path) -> PathBuf {
    root.join(format!("{CLUSTER_METADATA}-0"))
}

/// Removes a file, which need not exist.
pub(super) fn remove(path: &Path) -> Result<(), RemoteError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed(path)),
    }
}
