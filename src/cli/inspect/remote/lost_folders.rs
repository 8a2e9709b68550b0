//! Prepares an empty folder for each one that a standalone server has lost.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use super::directory::{Folder, Stopped, remove};
use super::{RemoteError, failed};
use crate::broker::files::directory::{folder_in, subdirectories, sync_directory, topic_id_in};
use crate::broker::files::log_files::LogFiles;
use crate::broker::files::tiered;
use crate::bucket::Bucket;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::loss_report;
use crate::format::names::{FileKind, PartitionDirectory, SegmentFile, TopicName};
use crate::format::remote::{CATALOG_NAME, RemotePartition};
use crate::inspect::convert::root::give_to_owner;
use crate::shard::journals::are_journals_retired;
use crate::units::{Offset, PartitionId, TopicId};

/// Returns the new folders of these topics, or of all if none is named. A server refuses such an
/// empty folder until its repair. A replica in a cluster is refilled by its leader instead.
pub(super) fn prepare(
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
            let is_gone =
                path.symlink_metadata().is_err() && !present.contains(&(topic.id, partition));
            if !is_gone && !is_unused_replacement(stopped, &path, topic.id) {
                continue;
            }
            let name = RemotePartition { topic: topic.name.clone(), topic_id: topic.id, partition };
            if is_gone {
                fs::create_dir(&path).map_err(failed(&path))?;
                give_to_owner(&path).map_err(failed(&path))?;
                sync_directory(root)?;
                created.push(Folder { key, name: name.to_string(), path });
            } else if !bucket.list_first(&name.prefix(), 1)?.is_empty() {
                remove_empty_log(&path)?;
            }
        }
    }
    Ok(created)
}

/// Whether a server has begun a new log in place of a lost one, and has written nothing to it.
/// After a kill, the journal may have records that the segment lacks.
fn is_unused_replacement(stopped: &Stopped, folder: &Path, topic: TopicId) -> bool {
    let has_loss = folder.join(loss_report::FILE_NAME).exists();
    if !has_loss || folder.join(CATALOG_NAME).exists() || topic_id_in(folder) != Some(topic) {
        return false;
    }
    let Ok(files) = LogFiles::list(folder) else { return false };
    let [(Offset(0), log)] = files.segments.as_slice() else { return false };
    let is_empty = log.metadata().is_ok_and(|found| found.len() == 0);
    is_empty && are_journals_retired(stopped.root.path(), stopped.root.id()).unwrap_or(false)
}

/// Removes the files of an empty log. The `.log` is removed last, so that a second run still
/// recognises the folder.
fn remove_empty_log(folder: &Path) -> Result<(), RemoteError> {
    remove(&folder.join(EPOCHS_NAME))?;
    for kind in [FileKind::Index, FileKind::TimeIndex, FileKind::Log] {
        remove(&folder.join(SegmentFile::new(Offset(0), kind).to_string()))?;
    }
    Ok(sync_directory(folder)?)
}

/// The partitions that have a folder under any name. A folder that was only renamed is not lost: it
/// has more records than the bucket.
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
