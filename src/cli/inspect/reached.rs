//! Reads the offset that each log had reached, according to the files at the root of the log
//! directory. These files are the only trace of whole batches that are gone from the end of a log.

use std::collections::BTreeMap;
use std::path::Path;

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::checksums::Known;
use crate::disk::log_file::read_whole;
use crate::format::checkpoint::{self, RECOVERY_POINTS};
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::journal::PartitionName;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::{clean_shutdown, durable_points, partition_metadata};
use crate::inspect::places::partition_of;
use crate::log::recovery::Evidence;
use crate::units::{Offset, TopicId};

/// The offsets that the logs of one directory had reached.
#[derive(Debug)]
pub struct Reached {
    was_clean_shutdown: bool,
    /// For each log, the offset up to which uringlog has recorded the log as durable.
    durable_points: BTreeMap<PartitionName, Option<Offset>>,
    /// The lines of Kafka's `recovery-point-offset-checkpoint`.
    recovery_points: BTreeMap<PartitionKey, Offset>,
}

impl Reached {
    /// Reads the files without changing them. As at a server's start, a file that can't be read
    /// counts as empty.
    pub fn read(root: &Path) -> Reached {
        let durable_points = read_durable_points(root);
        let recovery_points = read_recovery_points(root);
        let was_clean_shutdown = root.join(clean_shutdown::FILE_NAME).exists();
        Reached { was_clean_shutdown, durable_points, recovery_points }
    }

    /// Returns the offsets that the log in `folder` had reached. The evidence is empty for a stray,
    /// a copy, a deleted partition, and a folder without a topic id.
    pub fn of(&self, folder: &Path) -> Evidence {
        let live_name = partition_of(folder).filter(|name| name.state == DirectoryState::Live);
        let topic_id = topic_id_of(folder);
        let (Some(name), Some(topic_id)) = (live_name, topic_id) else {
            return Evidence::default();
        };

        let id = PartitionName { topic: topic_id, partition: name.partition };
        Evidence {
            // The metadata log is the only log whose durability mode is known here.
            tears_unacknowledged: !self.was_clean_shutdown && topic_id == CLUSTER_METADATA_ID,
            point: self.durable_points.get(&id).copied().flatten(),
            checkpoint: self.recovery_points.get(&(name.topic, name.partition)).copied(),
        }
    }
}

fn read_durable_points(root: &Path) -> BTreeMap<PartitionName, Option<Offset>> {
    let bytes = read_whole(&root.join(durable_points::FILE_NAME)).unwrap_or_default();
    let mut points = BTreeMap::new();
    for (name, point) in durable_points::frames(&bytes).into_iter().flatten() {
        points.insert(name, point.map(|point| point.next));
    }
    points
}

fn read_recovery_points(root: &Path) -> BTreeMap<PartitionKey, Offset> {
    let mut text = read_whole(&root.join(RECOVERY_POINTS)).unwrap_or_default();
    Known::load(root).check(RECOVERY_POINTS, &mut text);
    let mut points = BTreeMap::new();
    for line in checkpoint::parse_offsets(&text).unwrap_or_default() {
        points.insert((line.topic, line.partition), line.offset);
    }

    // Kafka recreates a deleted topic without first rewriting the checkpoint. While the folder of a
    // deleted partition exists, the line with its name may therefore be that of the old topic.
    for entry in std::fs::read_dir(root).into_iter().flatten().flatten() {
        if let Ok(name) = PartitionDirectory::parse(&entry.file_name().to_string_lossy())
            && matches!(name.state, DirectoryState::Deleted(_))
        {
            points.remove(&(name.topic, name.partition));
        }
    }
    points
}

/// Reads the topic id in a folder's `partition.metadata`.
pub fn topic_id_of(folder: &Path) -> Option<TopicId> {
    let bytes = read_whole(&folder.join(partition_metadata::FILE_NAME)).ok()?;
    partition_metadata::parse(&bytes).ok()
}
