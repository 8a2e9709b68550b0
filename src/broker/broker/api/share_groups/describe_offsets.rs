//! DescribeShareGroupOffsets (90), versions 0 and 1: start offsets, and from version 1 on the lag.
//!
//! - As in Kafka, an unknown group, topic or partition has no offset and no error. Neither has a
//!   partition whose share coordinator does not answer.
//! - Unlike Kafka, a group's list has the partitions that were added while it had no members.
//! - A group whose topics are all asked for again is described once. Kafka describes it each time.

use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as WantedGroup,
    DescribeShareGroupOffsetsRequestTopic as WantedTopic,
};

use super::{admit, ask};
use crate::broker::api::caller::Caller;
use crate::broker::api::groups::all_of;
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
    let mut seen = HashSet::new();
    request.groups.retain(|group| group.topics.is_some() || seen.insert(group.group_id.clone()));
    let one = async |wanted: WantedGroup| {
        let group = wanted.group_id.0;
        let topics = match (admit(broker, caller, Operation::Describe, &group), wanted.topics) {
            (Err(code), _) => Err(code),
            (Ok(()), Some(topics)) => {
                Ok(topics.iter().map(|topic| named_topic(caller, topic)).collect())
            }
            (Ok(()), None) => all_topics(broker, caller, &group).await,
        };
        GroupOffsets { group, topics }
    };
    let mut groups = all_of(request.groups.into_iter().map(&one)).await;
    fill_in(broker, &mut groups).await;
    for offsets in &mut groups {
        super::lost_state::mark(broker, offsets).await;
    }
    groups
}

fn named_topic(caller: Caller<'_>, wanted: &WantedTopic) -> TopicOffsets {
    let name = wanted.topic_name.0.clone();
    let (id, error) = match caller.topic(Operation::Describe, &TopicKey::Name(name.clone())) {
        Ok(topic) => (topic.id, ErrorCode::None),
        Err(code @ ErrorCode::TopicAuthorizationFailed) => (TopicId::ZERO, code),
        Err(_) => (TopicId::ZERO, ErrorCode::None),
    };
    let partitions = wanted.partitions.iter().map(|index| without_offset(*index, error)).collect();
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
    let keys = Vec::from_iter(added.union(&initialized));
    let entry = |key: &ShareKey| {
        let mut entry = without_offset(key.partition.0.cast_signed(), ErrorCode::None);
        if !initialized.contains(key) {
            entry.start = Some(Offset(0));
        }
        entry
    };
    let image = broker.image();
    let topics = keys.chunk_by(|one, next| one.topic == next.topic).filter_map(|keys| {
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
        Ok(ShareResponse::Partitions(keys)) => Ok(BTreeSet::from_iter(keys)),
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
    }
}

/// Looks up the partitions of all groups together, so that each leader is asked once.
async fn fill_in(broker: &Rc<BrokerShard>, groups: &mut [GroupOffsets]) {
    let image = broker.image();
    let mut keys = Vec::new();
    let mut entries = Vec::new();
    for offsets in
        groups.iter_mut().filter(|offsets| (1..=TEXT_BYTES_MAX).contains(&offsets.group.len()))
    {
        let group: Arc<str> = offsets.group.as_str().into();
        for topic in offsets.topics.iter_mut().flatten() {
            let Some(known) = image.topic_by_id(topic.id) else { continue };
            for entry in topic.partitions.iter_mut().filter(|entry| known.has(entry.index)) {
                let partition = PartitionId(entry.index.cast_unsigned());
                keys.push(ShareKey { group: group.clone(), topic: known.id, partition });
                entries.push(entry);
            }
        }
    }
    for (entry, lag) in entries.into_iter().zip(share_groups::lag(broker, keys).await) {
        let Ok(mut lag) = lag else { continue };
        // Only an added partition has a start offset before it has state.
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
