//! What lies in the places of partitions, and what the metadata knows no more, or never did.
//!
//! No records are deleted here. A deletion that a crash cut short looks just like a deleted topic
//! that somebody has restored from a backup: both are named and left alone, whatever it costs in
//! space. When a topic needs the place, the directory gets Kafka's `-stray` name.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::broker::control::folders;
use crate::broker::control::load_failure::LoadFailure;
use crate::broker::files::directory::{
    PartitionFolder, PartitionKey, folder_in, is_of_topic, look_into, name_aside, warn_left_alone,
};
use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::disk::plain::list_directory;
use crate::format::names::{DirectoryState, PartitionDirectory, TopicName};
use crate::format::partition_metadata;
use crate::internals::fs;
use crate::log::recovery::is_bare;
use crate::logger;
use crate::units::{PartitionId, TopicId};

/// The configs with which a topic keeps the records that it takes over, whatever the defaults are.
const KEEPING_CONFIGS: &str = "retention.ms=-1, retention.bytes=-1 and cleanup.policy=delete";

/// What to do with a partition that should be on this shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    /// Nothing of it is there, or only what a kill in the middle of its creation left.
    Create,
    /// Open what is there.
    Open,
    /// Records without a topic id are there, and become the topic's. What checkpoints and the clean
    /// marker say is not about them.
    Adopt,
}

/// At the start: names the directories of no topic, and deletes empty ones of deleted topics.
pub fn reconcile(shared: &Shared, image: &Image) {
    let mut foreign = Vec::new();
    let mut unread = Vec::new();
    for key in shared.log_dir().startup_state().names.iter().filter(|key| !is_in_use(image, key)) {
        match look_into(&place(shared, key)) {
            Ok(it) if is_over(it, image) && put_aside(shared, image, key, it).is_ok() => {}
            Ok(_) => {
                foreign.push(format!("{}: no topic of this broker", place(shared, key).display()))
            }
            Err(error) => unread.push(error.to_string()),
        }
    }
    warn_left_alone(&unread);
    warn_left_alone(&foreign);
    if !foreign.is_empty() {
        logger::warn!(
            "to take such records over: remove partition.metadata from each of the topic's \
             directories, then create the topic with as many partitions and {KEEPING_CONFIGS}. If \
             the topic exists with fewer partitions, give it those configs and add the partitions; \
             other configs may delete the records"
        );
    }
}

/// Before the ids of deleted topics are forgotten: deletes their empty directories, which
/// partitions leave that were never opened. One that stays counts as another topic's from then on.
pub(crate) fn delete_empty(shared: &Shared, image: &Image) {
    let entries = fs::read_dir(shared.log_dir().path()).into_iter().flatten().flatten();
    let named = entries.filter_map(|it| PartitionDirectory::parse(it.file_name().to_str()?).ok());
    let live = named.filter(|it| it.state == DirectoryState::Live);
    for key in live.map(|it| (it.topic, it.partition)).filter(|key| !is_in_use(image, key)) {
        if let Ok(Some(found)) = folders::look(&place(shared, &key))
            && is_over(found, image)
            && let Err(reason) = put_aside(shared, image, &key, found)
        {
            logger::warn!("{reason}");
        }
    }
}

/// Frees the places of a topic that is about to be made, so that it is refused before anything is
/// written where that can't be done: a client may ask many times a second. Returns whether it
/// will adopt records.
pub(crate) fn make_room(
    shared: &Shared,
    image: &Image,
    name: &TopicName,
    partitions: u32,
) -> Result<bool, String> {
    let mut strays = Vec::new();
    let mut adopts = false;
    let made = (0..partitions).try_for_each(|number| {
        let key = (name.clone(), PartitionId(number));
        match folders::look(&place(shared, &key)).map_err(|it| it.to_string())? {
            Some(PartitionFolder { topic_id: None, has_records }) => adopts |= has_records,
            Some(other) => strays.extend(put_aside(shared, image, &key, other)?),
            None => {}
        }
        Ok(())
    });
    tell_strays(&strays);
    made.map(|()| adopts)
}

/// Decides by what lies in the partition's place; `Err` says why the partition stays offline.
pub(crate) fn arrival(
    shared: &Shared,
    image: &Image,
    key: &PartitionKey,
    topic: TopicId,
    is_start: bool,
) -> Result<Arrival, LoadFailure> {
    // Spares the listing, which recovery makes anyway.
    let own = PartitionFolder { topic_id: Some(topic), has_records: true };
    let is_own = is_of_topic(&place(shared, key), topic);
    let found = if is_own { Some(own) } else { folders::look(&place(shared, key))? };
    match found {
        Some(PartitionFolder { topic_id: Some(id), .. }) if id == topic => {
            Ok(refuse_second_name(shared, key, topic).map(|()| Arrival::Open)?)
        }
        Some(other @ PartitionFolder { topic_id: Some(_), .. }) => {
            tell_strays(put_aside(shared, image, key, other)?.as_slice());
            Ok(Arrival::Create)
        }
        // Opening names what is wrong with the file; the checkpoints hold once it is mended.
        Some(PartitionFolder { topic_id: None, has_records: true })
            if is_start && fs::exists(place(shared, key).join(partition_metadata::FILE_NAME)) =>
        {
            Ok(Arrival::Open)
        }
        Some(PartitionFolder { topic_id: None, has_records: true }) => Ok(Arrival::Adopt),
        _ if is_start => Ok(refuse_mislaid(shared, key, topic).map(|()| Arrival::Create)?),
        _ => Ok(Arrival::Create),
    }
}

/// A partition whose directory was renamed, or whose disk is not mounted, must not begin anew.
fn refuse_mislaid(shared: &Shared, key: &PartitionKey, topic: TopicId) -> Result<(), String> {
    let own = place(shared, key);
    let is_it = |(other, found): &(&PartitionKey, &PartitionFolder)| {
        other.1 == key.1 && found.topic_id == Some(topic)
    };
    if let Some((other, _)) =
        shared.log_dir().startup_state().found(shared.log_dir().path()).iter().find(is_it)
    {
        let other = place(shared, other);
        return Err(format!("its records are in {other:?}: rename that to {own:?}"));
    }
    let is_empty = list_directory(&own).is_ok_and(|listed| is_bare(&listed));
    if !is_empty || shared.log_dir().startup_state().checkpoints.recovery_point(key).is_none() {
        return Ok(());
    }
    // The checkpoint may be that of a deleted topic of the same name.
    let prefix = format!("{}-{}.", key.0, key.1);
    let deleted = shared.log_dir().root.deleted_partitions().map_err(|error| error.to_string())?;
    match deleted.iter().any(|name| name.starts_with(&prefix)) {
        true => Ok(()),
        false => Err(format!(
            "{own:?} is empty of segments: mount its disk, or remove it to begin anew \
                         without its records"
        )),
    }
}

/// Two logs on one directory would write over each other.
fn refuse_second_name(shared: &Shared, key: &PartitionKey, topic: TopicId) -> Result<(), String> {
    let own = place(shared, key);
    if !fs::is_symlink(&own) {
        return Ok(());
    }
    let siblings = shared
        .log_dir()
        .startup_state()
        .found(shared.log_dir().path())
        .iter()
        .filter(|(it, found)| it.0 == key.0 && it.1 != key.1 && found.topic_id == Some(topic));
    siblings.into_iter().try_for_each(|(other, _)| refuse_same(&own, &place(shared, other)))
}

fn refuse_same(one: &Path, other: &Path) -> Result<(), String> {
    let inode = |path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    match inode(one).is_some_and(|one| Some(one) == inode(other)) {
        true => Err(format!("{one:?} is the same directory as {other:?}")),
        false => Ok(()),
    }
}

/// Gives another topic's directory its `-stray` name, or deletes one that is of no use to anybody.
/// The making of the partition syncs the name.
fn put_aside(
    shared: &Shared,
    image: &Image,
    key: &PartitionKey,
    found: PartitionFolder,
) -> Result<Option<PathBuf>, String> {
    let from = place(shared, key);
    if let Some(living) = found.topic_id.and_then(|id| image.topic_by_id(id)) {
        // That topic may not be open yet, and has to learn where its records were.
        shared.log_dir().startup_state().found(shared.log_dir().path());
        // A file system that ignores case shows a topic's directory under other names, too.
        refuse_same(&from, &place(shared, &(living.name.clone(), key.1)))?;
    }
    let is_stray = !is_over(found, image);
    let state = if is_stray { DirectoryState::Stray } else { DirectoryState::Deleted };
    let to = from.with_file_name(name_aside(key, state));
    match fs::rename(&from, &to) {
        Ok(()) => Ok(is_stray.then_some(to)),
        Err(error) => Err(format!("{from:?} belongs to another topic; move it away ({error})")),
    }
}

fn is_in_use(image: &Image, (name, partition): &PartitionKey) -> bool {
    let count = image.topic(name.as_str()).map_or(0, |topic| topic.partition_count());
    *name == TopicName::cluster_metadata() || partition.0 < count
}

fn is_over(found: PartitionFolder, image: &Image) -> bool {
    !found.has_records && found.topic_id.is_some_and(|id| image.was_deleted(id))
}

fn tell_strays(strays: &[PathBuf]) {
    let Some(strays) = folders::summary(strays) else { return };
    logger::warn!(
        "another topic's directory was in the way and is now {strays}. To take its records over: \
         remove its partition.metadata, rename it to NAME-PARTITION, then create the topic NAME \
         with {KEEPING_CONFIGS}"
    );
}

fn place(shared: &Shared, key: &PartitionKey) -> PathBuf {
    folder_in(shared.log_dir_of(&key.0, key.1).path(), key)
}
