//! How far each log had come, by the files at the root. Whole batches that are gone at a log's end
//! leave no other trace.

use std::collections::BTreeMap;
use std::path::Path;

use super::checkpoints::RECOVERY_POINTS;
use crate::broker::files::checkpoints::PartitionKey;
use crate::format::journal::PartitionName;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::{checkpoint, durable_points};
use crate::inspect::log_file::read_whole;
use crate::log::recovery::Evidence;
use crate::units::{Offset, TopicId};

/// Durable points and recovery points.
pub struct Reached {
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
        let lines = checkpoint::parse_offsets(&read(RECOVERY_POINTS)).unwrap_or_default();
        let checkpoints = lines.into_iter().map(|it| ((it.topic, it.partition), it.offset));
        Reached { points, checkpoints: checkpoints.collect() }
    }

    /// What they say of a folder; nothing of a stray or a copy.
    pub fn of(&self, folder: PartitionDirectory, topic_id: Option<TopicId>) -> Evidence {
        if folder.state != DirectoryState::Live {
            return Evidence::default();
        }
        let name = topic_id.map(|topic| PartitionName { topic, partition: folder.partition });
        Evidence {
            tears_unacknowledged: false,
            point: name.and_then(|it| *self.points.get(&it)?),
            checkpoint: self.checkpoints.get(&(folder.topic, folder.partition)).copied(),
        }
    }
}
