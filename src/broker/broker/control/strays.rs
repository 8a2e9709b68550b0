//! *Strays* are folders in a member's directory that are none of its replicas: they have no topic
//! id, or one that the cluster lacks, or the partition is assigned to other brokers.
//!
//! They get Kafka's `-stray` name, and are never adopted or deleted. A topic that was made again
//! while the node was away has the same folder names, so strays are renamed before any replica is
//! opened (KAFKA-14616).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::broker::control::folders;
use crate::broker::files::deletion;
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

/// The content of the folder that has a partition's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Occupant {
    /// The replica's own log.
    Own,
    /// Nothing, or only what a kill in the middle of its creation left.
    Nothing,
    /// Something else.
    Stray,
}

/// Puts all strays aside, and reads the checkpoints that only a member needs. This runs with the
/// first image, and blocks.
pub(super) fn begin(shared: &Shared, image: &Image) {
    for log_dir in &shared.log_dirs {
        let state = log_dir.startup_state();
        state.checkpoints.read_high_watermarks(&log_dir.root);
        if !state.was_clean {
            state.checkpoints.distrust_recreated(&log_dir.root);
        }
        state.forget_other_points(image);

        let mut strays = Vec::new();
        let mut left_alone = Vec::new();
        for key in &state.names {
            let (name, number) = key;
            if *name == TopicName::cluster_metadata() {
                continue;
            }
            let replica_topic = image
                .topic(name.as_str())
                .filter(|topic| image.role(topic, *number, shared.node) != Role::None);
            match occupant(log_dir.path(), key, replica_topic.map(|topic| topic.id)) {
                Ok(Occupant::Own | Occupant::Nothing) => {}
                Ok(Occupant::Stray) if shared.is_old_copy(key) => {
                    left_alone.push(format!(
                        "{name}-{number} of the old copy is no replica of this node"
                    ));
                }
                Ok(Occupant::Stray) => match put_aside(log_dir.path(), key) {
                    Ok(stray) => {
                        state.checkpoints.forget(key);
                        strays.push(stray);
                    }
                    Err(error) => left_alone.push(error.to_string()),
                },
                Err(error) => left_alone.push(error.to_string()),
            }
        }
        warn_left_alone(&left_alone);
        log(&strays);
    }
}

/// Inspects the folder of a partition. `expected_topic` is the partition's topic, if this node has
/// a replica of it.
///
/// # Errors
/// The folder or its topic id can't be read now, so it may be anybody's.
pub(super) fn occupant(
    root: &Path,
    key: &PartitionKey,
    expected_topic: Option<TopicId>,
) -> Result<Occupant, DirectoryError> {
    let folder = folder_in(root, key);
    if expected_topic.is_some_and(|topic| is_of_topic(&folder, topic)) {
        return Ok(Occupant::Own);
    }
    let Some(content) = folders::inspect(&folder)? else { return Ok(Occupant::Nothing) };
    let path = folder.join(partition_metadata::FILE_NAME);
    if fs::is_file(&path)
        && let Err(error) = fs::read(&path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(DirectoryError::File { path, error });
    }
    // The topic id is read again, because the earlier reads may have failed for a moment.
    if expected_topic
        .is_some_and(|topic| content.topic_id == Some(topic) || is_of_topic(&folder, topic))
    {
        return Ok(Occupant::Own);
    }
    let is_unfinished =
        expected_topic.is_some() && content.topic_id.is_none() && !content.has_records;
    Ok(if is_unfinished { Occupant::Nothing } else { Occupant::Stray })
}

/// Gives a folder the `-stray` name, and returns its new path. The rename is synced when a replica
/// is made in its place.
///
/// # Errors
/// The folder cannot be renamed.
pub(super) fn put_aside(root: &Path, key: &PartitionKey) -> Result<PathBuf, DirectoryError> {
    let path = folder_in(root, key);
    let to = root.join(name_aside(key, DirectoryState::Stray));
    deletion::move_aside(&path, &to).map_err(|error| DirectoryError::File { path, error })?;
    Ok(to)
}

/// Tells the operator about new strays.
pub(super) fn log(strays: &[PathBuf]) {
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

    fn check(id: Option<TopicId>, has_records: bool, expected_topic: Option<TopicId>) -> Occupant {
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
        occupant(root.path(), &key, expected_topic).expect("it can be read")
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
