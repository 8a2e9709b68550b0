//! Keeps the [`DeletionFile`] up to date, and derives from it which deletions are due.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::{Arc, PoisonError};

use super::survey::{self, ALL, Finding};
use crate::broker::files::directory::{subdirectories, topic_id_in};
use crate::broker::files::remote::deletions::{Clock, DeletionFile};
use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Role;
use crate::broker::state::{BrokerShard, Shared};
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::remote::RemotePartition;
use crate::tiered::Tier;
use crate::tiered::deletion::Expired;
use crate::units::TopicId;

/// Each partition in the file, with the segments that are due. `None` if that is not known now.
pub(super) type Due = BTreeMap<RemotePartition, Option<Expired>>;

/// Enters a partition before its first upload, so that the deletion of its topic finds the objects.
/// The topic's partitions share that write. A failure holds up no upload, since uploads free a
/// full disk; [`update`] repeats and reports it.
pub(in crate::broker::tiering) async fn enter(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    name: &RemotePartition,
) {
    let (name, image) = (name.clone(), broker.image());
    let entered = with_file(broker, tier, move |file, shared, clock| {
        if file.partitions.contains_key(&name) {
            return Ok(());
        }
        if let Some(topic) = image.topic_by_id(name.topic_id) {
            survey::of_topic(&image, topic, shared.node).for_each(|it| file.add(it));
        }
        file.save(shared.log_dir().remote_root(), clock)
    });
    let _ = entered.await;
}

/// Notes the state of all partitions. Deleted topics take a look at the directory's folders, and
/// are left out unless `is_thorough`.
pub(super) async fn update(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    is_thorough: bool,
) -> Result<Due, String> {
    let assigned = survey::assigned(broker);
    let names = with_file(broker, tier, move |file, _, _| {
        assigned.into_iter().for_each(|it| file.add(it));
        Ok(Vec::from_iter(file.partitions.keys().cloned()))
    });
    let findings = survey::of(broker, names.await?).await;
    let image = broker.image();
    with_file(broker, tier, move |file, shared, clock| {
        // The new replicas of a partition that has moved away take over its deletions.
        file.retain(|name| {
            let topic = image.topic_by_id(name.topic_id);
            topic.is_none_or(|it| image.role(it, name.partition, shared.node) != Role::None)
        });
        let mut due = note_open(file, &findings, clock);
        if is_thorough {
            due.extend(note_deleted(file, &image, shared.log_dir().path(), clock)?);
        }
        file.save(shared.log_dir().remote_root(), clock).map(|()| due)
    })
    .await
}

/// Removes a deleted topic's partition, whose objects are gone.
pub(super) async fn forget(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    name: RemotePartition,
) -> Result<(), String> {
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
            history.note_start(found.log_start, clock);
            file.is_urgent |= history.note_end(found.has_ended, clock);
            history.expired(clock).intersection(found.unneeded)
        });
        due.insert(name.clone(), expired);
    }
    due
}

/// The metadata may lack a topic because it is damaged or new. The topic's folders then remain.
fn note_deleted(
    file: &mut DeletionFile,
    image: &Image,
    root: &Path,
    clock: Clock,
) -> Result<Due, String> {
    let is_absent = |name: &RemotePartition| image.topic_by_id(name.topic_id).is_none();
    let absent = file.partitions.keys().filter(|it| is_absent(it));
    let kept = with_folders(root, &absent.map(|it| (it.topic_id, it.topic.as_str())).collect())?;
    let mut due = Due::new();
    for (name, history) in file.partitions.iter_mut().filter(|it| is_absent(it.0)) {
        let is_deleted = !kept.contains(&name.topic_id);
        file.is_urgent |= history.note_end(is_deleted, clock);
        due.insert(name.clone(), history.expired(clock).is_all.then_some(ALL));
    }
    Ok(due)
}

/// Those of the topics that may still have a live or stray folder.
fn with_folders(root: &Path, topics: &BTreeMap<TopicId, &str>) -> Result<HashSet<TopicId>, String> {
    let mut found = HashSet::new();
    if topics.is_empty() {
        return Ok(found);
    }
    for folder in subdirectories(root).map_err(|it| it.to_string())? {
        let Ok(named) = PartitionDirectory::parse(&folder) else { continue };
        // The name of a stray may have only the start of a long topic name.
        let alike = topics.iter().filter(|it| it.1.starts_with(named.topic.as_str()));
        let alike = Vec::from_iter(alike.map(|it| *it.0));
        if !alike.is_empty() && !matches!(named.state, DirectoryState::Deleted(_)) {
            found.extend(topic_id_in(&root.join(folder)).map_or(alike, |it| vec![it]));
        }
    }
    Ok(found)
}

async fn with_file<T: Send + 'static>(
    broker: &BrokerShard,
    tier: &Arc<Tier>,
    work: impl FnOnce(&mut DeletionFile, &Shared, Clock) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let shared = broker.shared.clone();
    tier.request(move |tier| {
        let log_dir = shared.log_dir();
        let mut slot = log_dir.remote.deletions.lock().unwrap_or_else(PoisonError::into_inner);
        let file = slot.take().map_or_else(|| DeletionFile::read(log_dir.remote_root()), Ok)?;
        let delay_ms = u64::try_from(tier.options.delete_delay.as_millis()).unwrap_or(u64::MAX);
        let clock = Clock { now_ms: file.now_ms(), delay_ms };
        work(slot.insert(file), &shared, clock)
    })
    .await
}
