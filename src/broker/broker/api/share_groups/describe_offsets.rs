//! DescribeShareGroupOffsets (90), versions 0 and 1: start offsets, and from version 1 on the lag.
//!
//! - As in Kafka, an unknown group, topic or partition has no offset and no error. Neither has a
//!   partition whose share coordinator does not answer.
//! - Unlike Kafka, a group's list has the partitions that were added while it had no members.
//! - Unlike Kafka, a partition that this broker leads tells how many records were given up.
//! - If a request asks for all topics of a group several times, the group is described once. Kafka
//!   describes it each time.

use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
};

use super::{admit, ask};
use crate::broker::api::caller::Caller;
use crate::broker::api::groups::join_in_order;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::share_groups;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::share::{ShareRequest, ShareResponse};
use crate::coordinator::share::ShareKey;
use crate::format::acl::Operation;
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::units::{LeaderEpoch, Offset, PartitionId, TopicId};
use crate::wire::error::ErrorCode;
use crate::wire::share_offsets::{GroupOffsets, PartitionOffsets, TopicOffsets};
use crate::wire::topics::TopicKey;

pub async fn respond(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    mut request: DescribeShareGroupOffsetsRequest,
) -> Vec<GroupOffsets> {
    let mut groups_with_all_topics = HashSet::new();
    request.groups.retain(|group| {
        group.topics.is_some() || groups_with_all_topics.insert(group.group_id.clone())
    });

    let list_partitions = async |requested: RequestedGroup| {
        let group = requested.group_id.0;
        if let Err(code) = admit(broker, caller, Operation::Describe, &group) {
            return GroupOffsets { group, topics: Err(code) };
        }
        let topics = match requested.topics {
            Some(topics) => Ok(topics.iter().map(|topic| named_topic(caller, topic)).collect()),
            None => all_topics(broker, caller, &group).await,
        };
        GroupOffsets { group, topics }
    };
    let mut groups = join_in_order(request.groups.into_iter().map(&list_partitions)).await;

    fill_in_offsets(broker, &mut groups).await;
    for offsets in &mut groups {
        super::lost_state::mark(broker, offsets).await;
    }
    groups
}

/// The requested partitions of a topic, still without their offsets.
fn named_topic(caller: Caller<'_>, requested: &RequestedTopic) -> TopicOffsets {
    let name = requested.topic_name.0.clone();
    let (id, error) = match caller.topic(Operation::Describe, &TopicKey::Name(name.clone())) {
        Ok(topic) => (topic.id, ErrorCode::None),
        Err(code @ ErrorCode::TopicAuthorizationFailed) => (TopicId::ZERO, code),
        Err(_) => (TopicId::ZERO, ErrorCode::None),
    };
    let partitions =
        requested.partitions.iter().map(|index| without_offset(*index, error)).collect();
    TopicOffsets { name, id, partitions }
}

/// The group's initialized and added partitions in the topics that the caller may describe.
async fn all_topics(
    broker: &BrokerShard,
    caller: Caller<'_>,
    group: &str,
) -> Result<Vec<TopicOffsets>, ErrorCode> {
    // In this order, a partition that is initialized between the two requests is not missed.
    let added = list(broker, group, ShareRequest::AddedPartitions).await?;
    let initialized = list(broker, group, ShareRequest::Partitions).await?;
    let keys: Vec<_> = added.union(&initialized).collect();

    let entry = |key: &ShareKey| {
        let mut entry = without_offset(key.partition.0.cast_signed(), ErrorCode::None);
        if !initialized.contains(key) {
            entry.start = Some(Offset(0));
        }
        entry
    };
    let image = broker.image();
    let topics = keys.chunk_by(|left, right| left.topic == right.topic).filter_map(|keys| {
        let id = keys[0].topic;
        let name = image.topic_by_id(id)?.name.as_str();
        let partitions = keys.iter().copied().map(entry).collect();
        let is_visible = caller.may(Operation::Describe, Resource::Topic(name));
        is_visible.then(|| TopicOffsets { name: text(name), id, partitions })
    });
    Ok(topics.collect())
}

async fn list(
    broker: &BrokerShard,
    group: &str,
    request: ShareRequest,
) -> Result<BTreeSet<ShareKey>, ErrorCode> {
    match ask(broker, group, request).await.map_err(|failure| failure.code) {
        Ok(ShareResponse::Partitions(keys)) => Ok(keys.into_iter().collect()),
        Ok(_) => unreachable!("a listing is answered as one"),
        Err(ErrorCode::GroupIdNotFound | ErrorCode::InvalidGroupId) => Ok(BTreeSet::new()),
        Err(code) => Err(code),
    }
}

fn without_offset(index: i32, error: ErrorCode) -> PartitionOffsets {
    PartitionOffsets {
        index,
        start: None,
        leader_epoch: LeaderEpoch(0),
        lag: -1,
        error,
        is_lost: false,
        given_up: 0,
    }
}

/// Fills in the start offsets and lags. The partitions of all groups are looked up together, so
/// that each leader is asked once.
async fn fill_in_offsets(broker: &Rc<BrokerShard>, groups: &mut [GroupOffsets]) {
    let image = broker.image();
    let mut keys = Vec::new();
    let mut entries = Vec::new();
    for offsets in groups {
        let has_valid_name = (1..=TEXT_BYTES_MAX).contains(&offsets.group.len());
        if !has_valid_name {
            continue;
        }
        let group: Arc<str> = offsets.group.as_str().into();
        for topic in offsets.topics.iter_mut().flatten() {
            let Some(known_topic) = image.topic_by_id(topic.id) else { continue };
            for entry in topic.partitions.iter_mut().filter(|entry| known_topic.has(entry.index)) {
                let partition = PartitionId(entry.index.cast_unsigned());
                keys.push(ShareKey { group: group.clone(), topic: known_topic.id, partition });
                entries.push(entry);
            }
        }
    }

    for (entry, count) in entries.iter_mut().zip(given_up_counts(broker, &keys).await) {
        entry.given_up = count;
    }
    let lags = share_groups::lag(broker, keys).await;
    for (entry, lag) in entries.into_iter().zip(lags) {
        let Ok(mut lag) = lag else { continue };
        // Only a partition that was added to a topic later has a start offset before it has state.
        if lag.summary.start.is_none() && entry.start.is_some() {
            lag.summary.start = entry.start;
            lag.summary.done_count = 0;
        }
        entry.start = lag.summary.start;
        entry.leader_epoch = lag.summary.leader_epoch;
        match lag.signed() {
            Some(Ok(lag)) => entry.lag = lag,
            Some(Err(code)) => entry.error = code,
            None => {}
        }
    }
}

/// The records that each share-partition has given up at its delivery limit. No request of Kafka's
/// could bring the counts of other leaders, so those are 0.
async fn given_up_counts(broker: &BrokerShard, keys: &[ShareKey]) -> Vec<u64> {
    let image = broker.image();
    let targets = keys.iter().map(|key| {
        let topic = image.topic_by_id(key.topic).map(Arc::as_ref).ok_or(&ErrorCode::UnknownTopicId);
        (broker.location(topic, key.partition.0.cast_signed()), key.clone())
    });
    let count = async |broker: &BrokerShard, _, key| Ok(broker.shares.given_up.exhausted(&key));
    broker.visit(targets, count).await.map(Result::unwrap_or_default).collect()
}
