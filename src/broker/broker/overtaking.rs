//! Finds the consumer groups that a log start overtakes.
//!
//! A consumer that is overtaken soon resets and commits, and then nothing shows its loss. So the
//! partition's shard announces each deletion to all shards at once, and they compare it with the
//! committed offsets. A coordinator that is not loaded gets the deletions before its first request.
//! Each deletion is announced once, so a restart counts nothing again.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::Topic;
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::group::overtaken::{DeletedOffsets, Overtaken, Uncounted};
use crate::coordinator::partition_for;
use crate::format::names::TopicName;
use crate::shard::runtime;
use crate::units::{Offset, PartitionId, TopicId};

/// A line waits this long, so that it covers the partitions of all shards.
const LINE_DELAY: Duration = Duration::from_millis(500);
/// The interval between checks whether a coordinator with waiting deletions is loaded.
const LOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Notes that the log start of one of this shard's partitions has passed `offsets`.
pub fn note_deletion(
    broker: &Rc<BrokerShard>,
    topic: TopicId,
    partition: PartitionId,
    offsets: Range<Offset>,
) {
    let mut unannounced = broker.deletions.unannounced.borrow_mut();
    if unannounced.is_empty() {
        runtime::spawn(announce_noted(broker.clone()));
    }
    let range = unannounced.entry((topic, partition)).or_insert(offsets.clone());
    range.end = offsets.end;
}

/// Announces the deletions of one retention pass together.
async fn announce_noted(broker: Rc<BrokerShard>) {
    broker.served().await;
    let image = broker.image();
    let mut deleted = DeletedOffsets::new();
    for ((topic_id, partition), offsets) in broker.deletions.unannounced.take() {
        if let Some(topic) = image.topic_by_id(topic_id) {
            deleted.insert((topic.name.as_str().into(), partition.0.cast_signed()), offsets);
        }
    }
    announce(&broker, deleted);
}

/// Has the group coordinators of all shards compare their offsets with these deletions.
pub fn announce(broker: &Rc<BrokerShard>, deleted: DeletedOffsets) {
    if broker.image().topic(Kind::Groups.topic_name()).is_none() {
        count(broker, without_offsets(broker, &deleted, |_, _| true), Vec::new());
        return;
    }
    let deleted = Arc::new(deleted);
    for shard in (0..broker.shared.shards).filter(|shard| *shard != broker.shard) {
        let deleted = deleted.clone();
        broker.peers.tell(shard, move |peer| receive(peer, &deleted));
    }
    receive(broker, &deleted);
}

fn receive(broker: &Rc<BrokerShard>, deleted: &DeletedOffsets) {
    let image = broker.image();
    let Some(topic) = image.topic(Kind::Groups.topic_name()) else { return };
    for id in topic.partitions() {
        let is_here = broker.location_of(topic.id, id).shard == broker.shard
            && broker.role(topic, id) == Role::Leader;
        if !is_here || compare(broker, id, deleted) {
            continue;
        }
        let mut waiting = broker.deletions.waiting.borrow_mut();
        let merged = waiting.entry(id).or_insert_with(|| {
            runtime::spawn(compare_when_loaded(broker.clone(), id));
            DeletedOffsets::new()
        });
        for (partition, offsets) in deleted {
            merged.entry(partition.clone()).or_insert(offsets.clone()).end = offsets.end;
        }
    }
}

async fn compare_when_loaded(broker: Rc<BrokerShard>, id: PartitionId) {
    while broker.deletions.waiting.borrow().contains_key(&id) {
        catch_up(&broker, id).await;
        tokio::time::sleep(LOAD_CHECK_INTERVAL).await;
    }
}

/// Compares the deletions that wait for a group coordinator, if that is loaded soon.
pub async fn catch_up(broker: &Rc<BrokerShard>, id: PartitionId) {
    if !broker.deletions.waiting.borrow().contains_key(&id) {
        return;
    }
    broker.coordinators.groups.await_load(id).await;
    let image = broker.image();
    let topic = image.topic(Kind::Groups.topic_name());
    let is_led = topic.is_some_and(|topic| broker.role(topic, id) == Role::Leader);
    let mut waiting = broker.deletions.waiting.borrow_mut();
    if let Some(deleted) = waiting.get(&id)
        && (!is_led || compare(broker, id, deleted))
    {
        waiting.remove(&id);
    }
}

/// Counts the losses of a coordinator's groups. Returns `false` if it is not loaded.
fn compare(broker: &Rc<BrokerShard>, id: PartitionId, deleted: &DeletedOffsets) -> bool {
    let image = broker.image();
    let Some(topic) = image.topic(Kind::Groups.topic_name()) else { return false };
    let find = |coordinator: &GroupCoordinator| {
        let mut overtaken = coordinator.overtaken(deleted);
        overtaken.extend(without_offsets(broker, deleted, |group, partition| {
            partition_for(group, topic.partition_count()) == id
                && !coordinator.has_offset(group, partition)
        }));
        (overtaken, coordinator.uncounted(deleted))
    };
    let Some((overtaken, mut uncounted)) = broker.coordinators.groups.look(id, find) else {
        return false;
    };
    uncounted.retain(|Uncounted { group, topic, .. }| !is_holder(broker, group, topic));
    count(broker, overtaken, uncounted);
    true
}

/// Whether retention waits for the group in this topic. Its loss is then known without a commit.
fn is_holder(broker: &BrokerShard, group: &Arc<str>, topic: &str) -> bool {
    let holds = &broker.shared.config.holds;
    TopicName::new(topic).is_ok_and(|name| holds.groups_of(&name).contains(group))
}

/// The losses of the groups that retention waits for, where they have no offset. Such a group has
/// yet to read the whole partition.
fn without_offsets(
    broker: &BrokerShard,
    deleted: &DeletedOffsets,
    lacks_offset: impl Fn(&str, &(Arc<str>, i32)) -> bool,
) -> Vec<Overtaken> {
    let mut overtaken = Vec::new();
    for (partition, offsets) in deleted {
        let (topic, number) = partition;
        let Ok(name) = TopicName::new(topic) else { continue };
        let holders = broker.shared.config.holds.groups_of(&name);
        for group in holders.into_iter().filter(|group| lacks_offset(group, partition)) {
            overtaken.push(Overtaken {
                group,
                topic: topic.clone(),
                partition: *number,
                offsets: offsets.end.0.saturating_sub(offsets.start.0),
                is_repeated: true,
            });
        }
    }
    overtaken
}

/// Forgets the losses in deleted topics, so that a new topic of the same name starts without them.
pub fn forget_topics(broker: &BrokerShard, deleted: &[Arc<Topic>]) {
    if !deleted.is_empty() {
        broker.shared.unread.forget_topics(&deleted.iter().map(|topic| topic.id).collect());
    }
}

/// Forgets the losses of the groups that have moved from this shard to another broker. This broker
/// would not learn that one of them is deleted and made anew before it returns.
pub fn forget_moved_groups(broker: &BrokerShard) {
    let image = broker.image();
    let Some(topic) = image.topic(Kind::Groups.topic_name()) else { return };
    broker.shared.unread.forget_groups(|group| {
        let id = partition_for(group, topic.partition_count());
        broker.role(topic, id) != Role::Leader
            && broker.location_of(topic.id, id).shard == broker.shard
    });
}

fn count(broker: &BrokerShard, overtaken: Vec<Overtaken>, uncounted: Vec<Uncounted>) {
    if overtaken.is_empty() && uncounted.is_empty() {
        return;
    }
    let image = broker.image();
    broker.shared.unread.add(overtaken, uncounted, |name| Some(image.topic(name)?.id));
    let shared = broker.shared.clone();
    runtime::spawn(async move {
        tokio::time::sleep(LINE_DELAY).await;
        shared.unread.write_due();
    });
}
