//! Folders in a member's directory that are none of its replicas: they have no topic id, or one
//! that the cluster lacks, or the partition is assigned to other brokers.
//!
//! They get Kafka's `-stray` name, and are never adopted or deleted. A topic that was made again
//! while the node was away has the same folder names, so this comes before any replica is opened
//! (KAFKA-14616).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::broker::control::folders;
use crate::broker::files::directory::{
    DirectoryError, PartitionKey, folder_in, is_of_topic, name_aside, warn_left_alone,
};
use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Role;
use crate::broker::state::Shared;
use crate::format::names::{DirectoryState, TopicName};
use crate::format::partition_metadata;
use crate::internals::fs;
use crate::logger;
use crate::units::TopicId;

/// What has a partition's folder name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Occupant {
    /// The replica's own log.
    Own,
    /// Nothing, or only what a kill in the middle of its creation left.
    Nothing,
    /// Something else.
    Stray,
}

/// With the first image: puts all strays aside, and reads what only a member needs. Blocks.
pub(super) fn begin(shared: &Shared, image: &Image) {
    for log_dir in &shared.log_dirs {
        let state = log_dir.startup_state();
        let mut strays = Vec::new();
        let mut left = Vec::new();
        state.checkpoints.read_high_watermarks(&log_dir.root);
        if !state.was_clean {
            state.checkpoints.distrust_recreated(&log_dir.root);
        }
        state.forget_other_points(image);
        for key in state.names.iter().filter(|key| key.0 != TopicName::cluster_metadata()) {
            let topic = image.topic(key.0.as_str());
            let wanted = topic.filter(|it| image.role(it, key.1, shared.node) != Role::None);
            let found = occupant(log_dir.path(), key, wanted.map(|it| it.id));
            if matches!(found, Ok(Occupant::Stray)) && shared.is_old_copy(key) {
                let (topic, partition) = key;
                left.push(format!(
                    "{topic}-{partition} of the old copy is no replica of this node"
                ));
                continue;
            }
            let freed = found.and_then(|it| {
                (it == Occupant::Stray).then(|| put_aside(log_dir.path(), key)).transpose()
            });
            match freed {
                Ok(Some(stray)) => {
                    state.checkpoints.forget(key);
                    strays.push(stray);
                }
                Ok(None) => {}
                Err(error) => left.push(error.to_string()),
            }
        }
        warn_left_alone(&left);
        tell(&strays);
    }
}

/// Looks at the folder of a partition. `wanted` is its topic, if this node has a replica of it.
///
/// # Errors
/// The folder or its topic id can't be read now, so it may be anybody's.
pub(super) fn occupant(
    root: &Path,
    key: &PartitionKey,
    wanted: Option<TopicId>,
) -> Result<Occupant, DirectoryError> {
    let folder = folder_in(root, key);
    if wanted.is_some_and(|topic| is_of_topic(&folder, topic)) {
        return Ok(Occupant::Own);
    }
    let Some(found) = folders::look(&folder)? else { return Ok(Occupant::Nothing) };
    let path = folder.join(partition_metadata::FILE_NAME);
    if fs::is_file(&path)
        && let Err(error) = fs::read(&path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(DirectoryError::File { path, error });
    }
    // The first read may have failed for a moment.
    if wanted.is_some_and(|topic| found.topic_id == Some(topic) || is_of_topic(&folder, topic)) {
        return Ok(Occupant::Own);
    }
    let is_unfinished = wanted.is_some() && found.topic_id.is_none() && !found.has_records;
    Ok(if is_unfinished { Occupant::Nothing } else { Occupant::Stray })
}

/// Returns the folder's new name. The making of a replica in its place syncs that.
///
/// # Errors
/// It can't be renamed.
pub(super) fn put_aside(root: &Path, key: &PartitionKey) -> Result<PathBuf, DirectoryError> {
    let path = folder_in(root, key);
    let to = root.join(name_aside(key, DirectoryState::Stray));
    fs::rename(&path, &to).map(|()| to).map_err(|error| DirectoryError::File { path, error })
}

pub(super) fn tell(strays: &[PathBuf]) {
    let Some(strays) = folders::summary(strays) else { return };
    logger::warn!(
        "a folder that is no replica of this node is now {strays}; nothing reads or removes \
         strays, and one may have the last copy of its records, so delete it only when another \
         broker serves its partition or its topic was deleted on purpose"
    );
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::units::PartitionId;

    const WANTED: TopicId = TopicId([7; 16]);

    fn check(id: Option<TopicId>, has_records: bool, wanted: Option<TopicId>) -> Occupant {
        let root = tempfile::tempdir().expect("a temporary directory");
        let folder = root.path().join("a-0");
        fs::create_dir(&folder).expect("room");
        if let Some(id) = id {
            fs::write(folder.join(partition_metadata::FILE_NAME), partition_metadata::print(id))
                .expect("room");
        }
        if has_records {
            fs::write(folder.join("00000000000000000000.log"), [1; 100]).expect("room");
        }
        let key = (TopicName::new("a").expect("a legal name"), PartitionId(0));
        occupant(root.path(), &key, wanted).expect("it can be read")
    }

    #[test]
    fn only_a_folder_with_the_topics_id_is_a_replica() {
        assert_eq!(check(Some(WANTED), true, Some(WANTED)), Occupant::Own);
        assert_eq!(check(Some(WANTED), true, None), Occupant::Stray);
        assert_eq!(check(Some(TopicId([8; 16])), false, Some(WANTED)), Occupant::Stray);
        assert_eq!(check(None, true, Some(WANTED)), Occupant::Stray);
        assert_eq!(check(None, false, Some(WANTED)), Occupant::Nothing);
    }
}
