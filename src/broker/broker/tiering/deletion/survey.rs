//! A *survey* asks the shards which objects their partitions no longer need. It does not apply the
//! deletion delay; `schedule` does.

use std::collections::BTreeMap;
use std::future::ready;

use crate::broker::files::remote::deletions::LogStart;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::tiering::tiering_of;
use crate::config::Tiering;
use crate::format::remote::RemotePartition;
use crate::internals::PartitionInternals;
use crate::log::PartitionLog;
use crate::tiered::deletion::Expired;
use crate::units::{BrokerId, Offset};

/// The selection for a deleted topic.
pub(super) const ALL: Expired =
    Expired { end: Offset::MAX, incomplete_before: Offset::MAX, is_all: true };

/// The state of an open partition.
#[derive(Clone, Copy)]
pub(super) struct Finding {
    pub log_start: LogStart,
    /// Whether it has given up all its objects.
    pub has_ended: bool,
    /// The segments that this broker may delete.
    pub unneeded: Expired,
}

/// The partitions of this broker whose topics have the configs of tiering.
pub(super) fn assigned(broker: &BrokerShard) -> Vec<RemotePartition> {
    let image = broker.image();
    let tiered = image.topics().filter(|topic| tiering_of(broker, topic) != Tiering::Off);
    tiered.flat_map(|topic| of_topic(&image, topic, broker.shared.node)).collect()
}

/// The partitions of a topic that have a replica on `node`.
pub(super) fn of_topic(
    image: &Image,
    topic: &Topic,
    node: BrokerId,
) -> impl Iterator<Item = RemotePartition> {
    let own =
        topic.partitions().filter(move |number| image.role(topic, *number, node) != Role::None);
    own.map(move |partition| RemotePartition {
        topic: topic.name.clone(),
        topic_id: topic.id,
        partition,
    })
}

/// The findings for those of `names` that are open, and whose shards answer.
pub(super) async fn of(
    broker: &BrokerShard,
    names: Vec<RemotePartition>,
) -> BTreeMap<RemotePartition, Finding> {
    let mut by_shard = BTreeMap::<usize, Vec<_>>::new();
    for name in names {
        let shard = broker.location_of(name.topic_id, name.partition).shard;
        by_shard.entry(shard).or_default().push(name);
    }
    let mut findings = BTreeMap::new();
    for (shard, names) in by_shard {
        let asked = broker.peers.ask(shard, move |broker| {
            let found = |name| finding(&broker, &name).map(|found| (name, found));
            ready(Vec::from_iter(names.into_iter().filter_map(found)))
        });
        findings.extend(asked.await.unwrap_or_default());
    }
    findings
}

/// The segments of one partition that this broker may delete now.
pub(super) async fn unneeded(broker: &BrokerShard, name: &RemotePartition) -> Expired {
    if broker.image().topic_by_id(name.topic_id).is_none() {
        return ALL;
    }
    let findings = of(broker, vec![name.clone()]).await;
    findings.get(name).map(|found| found.unneeded).unwrap_or_default()
}

/// Returns the log start. It is ambiguous if the log begins with a segment after offset 0 and has
/// no catalog. That applies only to a standalone server, because a replica gets its log start from
/// its leader.
pub(super) fn start_of(broker: &BrokerShard, log: &PartitionLog) -> LogStart {
    let offset = log.cursors().log_start;
    let is_first_base = log.segments().next().is_some_and(|first| first.base == offset);
    let lacks_records = Offset(0) < offset && is_first_base && log.catalog().is_none();
    LogStart { offset, is_ambiguous: lacks_records && !broker.is_member() }
}

fn finding(broker: &BrokerShard, name: &RemotePartition) -> Option<Finding> {
    let tiering = tiering_of(broker, broker.image().topic_by_id(name.topic_id)?);
    let partition = broker.open_partition(name.topic_id, name.partition)?;
    let uploading = broker.shared.tier.as_ref()?.activity.uploading_from(name);
    let log_start = partition.cursors().log_start;
    let log = partition.cell().log();
    let start = start_of(broker, &log);
    // A follower may have evicted more than its leader, so in a cluster only the log start counts.
    let gives_up = tiering == Tiering::Deleted && !broker.is_member();
    let has_ended = gives_up && log.catalog().is_none() && uploading.is_none();
    let location = broker.location_of(name.topic_id, name.partition);
    let least_start = match broker.is_member() {
        true => {
            broker.with_leadership(location, |leader| leader.isr_log_start(log_start)).flatten()
        }
        false => Some(log_start),
    };
    let end = match least_start {
        Some(end) if log.is_catalog_stored() => end,
        Some(_) | None => {
            return Some(Finding { log_start: start, has_ended, unneeded: Expired::default() });
        }
    };
    // The segment that contains the log start begins before it, and may lack its manifest.
    let first_listed = log.catalog().and_then(|catalog| catalog.segments.first());
    let listed = first_listed.map(|segment| segment.base);
    let local_bases = log.segments().map(|segment| segment.base);
    let local = local_bases.take_while(|base| *base <= log_start).last();
    let needed_bases = [listed, local, uploading].into_iter().flatten();
    let incomplete_before = needed_bases.fold(end, Offset::min);
    let unneeded = Expired { end, incomplete_before, is_all: has_ended };
    Some(Finding { log_start: start, has_ended, unneeded })
}
