//! Creates the folders that a standalone server has lost, if the bucket has their records.

use std::collections::HashSet;
use std::fs;

use super::directory::{Folder, Stopped};
use super::{RemoteError, failed};
use crate::broker::files::directory::{folder_in, subdirectories, sync_directory, topic_id_in};
use crate::broker::files::tiered;
use crate::bucket::Bucket;
use crate::format::names::{PartitionDirectory, TopicName};
use crate::format::remote::RemotePartition;
use crate::inspect::convert::root::give_to_owner;
use crate::units::{PartitionId, TopicId};

/// Returns the new folders of these topics, or of all if none is named. A server refuses such an
/// empty folder until it has a catalog. A replica in a cluster is refilled by its leader instead.
pub(super) fn create(
    stopped: &Stopped,
    bucket: &Bucket,
    topics: &[TopicName],
) -> Result<Vec<Folder>, RemoteError> {
    let root = stopped.root.path();
    let mut created = Vec::new();
    if stopped.is_member {
        return Ok(created);
    }
    let present = present_partitions(stopped)?;
    for topic in stopped.image.topics() {
        let is_chosen = topics.is_empty() || topics.contains(&topic.name);
        if !is_chosen || tiered::switch(&topic.overrides).is_none() {
            continue;
        }
        for partition in topic.partitions() {
            let key = (topic.name.clone(), partition);
            let path = folder_in(root, &key);
            if path.symlink_metadata().is_ok() || present.contains(&(topic.id, partition)) {
                continue;
            }
            let name = RemotePartition { topic: topic.name.clone(), topic_id: topic.id, partition };
            if bucket.list_first(&name.prefix(), 1)?.is_empty() {
                continue;
            }
            fs::create_dir(&path).map_err(failed(&path))?;
            give_to_owner(&path).map_err(failed(&path))?;
            sync_directory(root)?;
            created.push(Folder { key, name: name.to_string(), path });
        }
    }
    Ok(created)
}

/// The partitions that have a folder under any name. A renamed folder has more than the bucket.
fn present_partitions(stopped: &Stopped) -> Result<HashSet<(TopicId, PartitionId)>, RemoteError> {
    let root = stopped.root.path();
    let mut present = HashSet::new();
    for name in subdirectories(root)? {
        if let Ok(named) = PartitionDirectory::parse(&name)
            && let Some(topic_id) = topic_id_in(&root.join(&name))
        {
            present.insert((topic_id, named.partition));
        }
    }
    Ok(present)
}
