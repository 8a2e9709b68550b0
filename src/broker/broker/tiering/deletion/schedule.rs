//! Keeps the [`DeletionFile`] up to date, and derives from it which deletions are due.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::{Arc, PoisonError};

use super::error::DeletionError;
use super::survey::{self, ALL, Finding};
use crate::broker::files::directory::{subdirectories, topic_id_in};
use crate::broker::files::remote::deletions::{Clock, DeletionFile, History};
use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Role;
use crate::broker::state::{BrokerShard, Shared};
use crate::broker::tiering::Job;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::remote::RemotePartition;
use crate::tiered::Tier;
use crate::tiered::deletion::Expired;
use crate::units::{Offset, TopicId};

/// Each partition in the file, with the segments that are due. `None` if that is not known now.
pub(super) type Due = BTreeMap<RemotePartition, Option<Expired>>;

/// The partitions that a survey covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    OpenPartitions,
    /// Deleted topics are covered too, which takes a look at the directory's folders.
    Thorough,
}

/// The outcome of a survey.
pub(super) struct Update {
    pub due: Due,
    /// Whether the mere passing of time will make more segments due.
    pub is_delay_running: bool,
    /// The log starts before which the objects stay, because nothing shows a deletion.
    pub inherited: BTreeMap<RemotePartition, Offset>,
}

/// Adds a partition to the deletion file before its first upload, so that the deletion of its topic
/// finds the objects. One write adds all of the topic's partitions on this broker. A failure holds
/// up no upload, since uploads free a full disk; [`update`] repeats and reports it.
pub(in crate::broker::tiering) async fn enter(job: &Job) {
    let Job { broker, tier, .. } = job;
    let name = job.name.clone();
    let start = job.look(|log| survey::start_of(broker, log));
    let image = broker.image();
    let entered = with_file(broker, tier, move |file, shared, clock| {
        if !file.has_uploads(&name)
            && let Some(topic) = image.topic_by_id(name.topic_id)
        {
            survey::of_topic(&image, topic, shared.node).for_each(|name| file.add_uploading(&name));
        }
        // The upload makes a catalog, which hides that the log has come without one.
        if let Some(history) = file.partitions.get_mut(&name) {
            file.is_urgent |= history.note_source(start);
        }
        Ok(file.save(shared.log_dir().remote_root(), clock)?)
    });
    if entered.await.is_err() {
        tier.activity.request_survey();
    }
}

/// Notes the state of the partitions in the file.
pub(super) async fn update(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    depth: Depth,
) -> Result<Update, DeletionError> {
    let assigned = survey::assigned(broker);
    let names = with_file(broker, tier, move |file, _, _| {
        assigned.into_iter().for_each(|name| file.add(name));
        Ok(Vec::from_iter(file.partitions.keys().cloned()))
    });
    let findings = survey::of(broker, names.await?).await;
    let image = broker.image();
    with_file(broker, tier, move |file, shared, clock| {
        // The new replicas of a partition that has moved away take over its deletions.
        file.retain(|name| {
            let topic = image.topic_by_id(name.topic_id);
            topic.is_none_or(|topic| image.role(topic, name.partition, shared.node) != Role::None)
        });
        let mut due = note_open(file, &findings, clock);
        if depth == Depth::Thorough {
            due.extend(note_deleted(file, &image, shared.log_dir().path(), clock)?);
        }
        file.save(shared.log_dir().remote_root(), clock)?;
        let inherited = inherited_starts(file, &findings);
        Ok(Update { due, is_delay_running: file.is_delay_running(clock), inherited })
    })
    .await
}

/// Removes a deleted topic's partition, whose objects are gone.
pub(super) async fn forget(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    name: RemotePartition,
) -> Result<(), DeletionError> {
    with_file(broker, tier, move |file, _, _| {
        file.is_urgent |= file.partitions.remove(&name).is_some();
        Ok(())
    })
    .await
}

fn note_open(
    file: &mut DeletionFile,
    findings: &BTreeMap<RemotePartition, Finding>,
    clock: Clock,
) -> Due {
    let mut due = Due::new();
    for (name, history) in &mut file.partitions {
        let expired = findings.get(name).map(|found| {
            file.is_urgent |= history.note_source(found.log_start);
            if !history.is_start_inherited() {
                history.note_start(found.log_start.offset, clock);
            }
            file.is_urgent |= history.note_end(found.has_ended, clock);
            history.expired(clock).intersection(found.unneeded)
        });
        due.insert(name.clone(), expired);
    }
    due
}

fn inherited_starts(
    file: &DeletionFile,
    findings: &BTreeMap<RemotePartition, Finding>,
) -> BTreeMap<RemotePartition, Offset> {
    let mut starts = BTreeMap::new();
    for (name, found) in findings {
        if file.partitions.get(name).is_some_and(History::is_start_inherited) {
            starts.insert(name.clone(), found.log_start.offset);
        }
    }
    starts
}

/// Notes the topics that the metadata lacks. Such a topic counts as deleted only if its folders are
/// gone too, because the metadata may be damaged or new.
fn note_deleted(
    file: &mut DeletionFile,
    image: &Image,
    root: &Path,
    clock: Clock,
) -> Result<Due, DeletionError> {
    let is_absent = |name: &RemotePartition| image.topic_by_id(name.topic_id).is_none();
    let absent = file.partitions.keys().filter(|name| is_absent(name));
    let topics = absent.map(|name| (name.topic_id, name.topic.as_str())).collect();
    let kept = with_folders(root, &topics)?;
    let mut due = Due::new();
    for (name, history) in file.partitions.iter_mut().filter(|(name, _)| is_absent(name)) {
        let is_deleted = !kept.contains(&name.topic_id);
        file.is_urgent |= history.note_end(is_deleted, clock);
        due.insert(name.clone(), history.expired(clock).is_all.then_some(ALL));
    }
    Ok(due)
}

/// Those of the topics that may still have a live or stray folder.
fn with_folders(
    root: &Path,
    topics: &BTreeMap<TopicId, &str>,
) -> Result<HashSet<TopicId>, DeletionError> {
    let mut found = HashSet::new();
    if topics.is_empty() {
        return Ok(found);
    }
    for folder in subdirectories(root)? {
        let Ok(named) = PartitionDirectory::parse(&folder) else { continue };
        // The name of a stray may have only the start of a long topic name.
        let alike = topics.iter().filter(|(_, topic)| topic.starts_with(named.topic.as_str()));
        let alike = Vec::from_iter(alike.map(|(id, _)| *id));
        if alike.is_empty() || matches!(named.state, DirectoryState::Deleted(_)) {
            continue;
        }
        let ids = match topic_id_in(&root.join(folder)) {
            Some(id) => vec![id],
            None => alike,
        };
        found.extend(ids);
    }
    Ok(found)
}

async fn with_file<T, F>(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    work: F,
) -> Result<T, DeletionError>
where
    T: Send + 'static,
    F: FnOnce(&mut DeletionFile, &Shared, Clock) -> Result<T, DeletionError> + Send + 'static,
{
    let shared = broker.shared.clone();
    tier.request(move |tier| {
        let log_dir = shared.log_dir();
        let mut slot = log_dir.remote.deletions.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match slot.take() {
            Some(file) => file,
            None => DeletionFile::read(log_dir.remote_root())?,
        };
        let delay_ms = u64::try_from(tier.options.delete_delay.as_millis()).unwrap_or(u64::MAX);
        let clock = Clock { now_ms: file.now_ms(), delay_ms };
        work(slot.insert(file), &shared, clock)
    })
    .await
}
