//! How far each log had come, by the files at the root. Whole batches that are gone at a log's end
//! leave no other trace.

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

/// Durable points and recovery points.
#[derive(Debug)]
pub struct Reached {
    was_clean: bool,
    points: BTreeMap<PartitionName, Option<Offset>>,
    checkpoints: BTreeMap<PartitionKey, Offset>,
}

impl Reached {
    /// Changes nothing. A file that can't be read says nothing, as at a start.
    pub fn read(root: &Path) -> Reached {
        let read = |name| read_whole(&root.join(name)).unwrap_or_default();
        let mut points = BTreeMap::new();
        let bytes = read(durable_points::FILE_NAME);
        for (name, point) in durable_points::frames(&bytes).into_iter().flatten() {
            points.insert(name, point.map(|it| it.next));
        }
        let mut text = read(RECOVERY_POINTS);
        Known::load(root).check(RECOVERY_POINTS, &mut text);
        let lines = checkpoint::parse_offsets(&text).unwrap_or_default();
        let checkpoints = lines.into_iter().map(|it| ((it.topic, it.partition), it.offset));
        let mut checkpoints = BTreeMap::from_iter(checkpoints);
        // Kafka makes a topic anew without writing them first: the line may be its namesake's.
        for entry in std::fs::read_dir(root).into_iter().flatten().flatten() {
            if let Ok(it) = PartitionDirectory::parse(&entry.file_name().to_string_lossy())
                && matches!(it.state, DirectoryState::Deleted(_))
            {
                checkpoints.remove(&(it.topic, it.partition));
            }
        }
        Reached { was_clean: root.join(clean_shutdown::FILE_NAME).exists(), points, checkpoints }
    }

    /// What they say of a folder; nothing of a stray, a copy, or one without a topic id.
    pub fn of(&self, folder: &Path) -> Evidence {
        let live = partition_of(folder).filter(|it| it.state == DirectoryState::Live);
        let Some((it, topic)) = live.zip(topic_id_of(folder)) else { return Evidence::default() };
        let name = PartitionName { topic, partition: it.partition };
        Evidence {
            // Only of this log is the mode known.
            tears_unacknowledged: !self.was_clean && topic == CLUSTER_METADATA_ID,
            point: self.points.get(&name).copied().flatten(),
            checkpoint: self.checkpoints.get(&(it.topic, it.partition)).copied(),
        }
    }
}

/// Whose a folder is, if it says so.
pub fn topic_id_of(folder: &Path) -> Option<TopicId> {
    partition_metadata::parse(&read_whole(&folder.join(partition_metadata::FILE_NAME)).ok()?).ok()
}
