//! OffsetFetch (9), versions 1 to 10.
//!
//! - A request names one group up to version 7, and many from version 8 on.
//! - From version 2 on, a null list of topics asks for all topics. In version 1 an empty list asks
//!   for none.
//! - A partition without a committed offset gets offset -1 and no error.
//! - From version 7 on, a client may ask for stable offsets. An offset that an open transaction is
//!   about to change then gets UNSTABLE_OFFSET_COMMIT.
//! - In version 1, a group's error is repeated for each partition. Later versions report it once.
//! - Topics are named by id from version 10 on.
//! - If a request asks for all offsets of a group several times, the group is described once.
//! - Our own client also asks for the group's [lost offsets](crate::wire::unread).

use std::collections::HashSet;
use std::sync::Arc;

use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask, error_code, join_in_order};
use crate::broker::api::{text, topic_name};
use crate::broker::authorization::Resource;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::{Fetch, WantedOffset};
use crate::coordinator::group::response::FetchedOffset;
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::acl::Operation;
use crate::format::group_records::CommittedOffset;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;
use crate::wire::unread::{self, UNREAD_TAG, UnreadCount};
use crate::wire::versions::OFFSET_TOPIC_IDS_FROM;

/// First version with an error for the whole group.
const GROUP_ERROR_FROM: i16 = 2;

/// First version with a list of groups.
const GROUPS_FROM: i16 = 8;

/// First version in which a request names the member that sends it.
const MEMBERS_FROM: i16 = 9;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    broker.served().await;
    let require_stable = request.require_stable;
    if version >= GROUPS_FROM {
        let mut groups = request.groups;
        let mut groups_with_all_topics = HashSet::new();
        groups.retain(|group| {
            group.topics.is_some() || groups_with_all_topics.insert(group.group_id.clone())
        });
        let responses =
            groups.into_iter().map(|group| fetch(broker, caller, group, version, require_stable));
        return OffsetFetchResponse::default().with_groups(join_in_order(responses).await);
    }

    // An older request is converted to the new form, and its response is converted back.
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    let group =
        OffsetFetchRequestGroup::default().with_group_id(request.group_id).with_topics(topics);
    single_group_response(fetch(broker, caller, group, version, require_stable).await)
}

/// Converts a group's response to the form of versions up to 7.
fn single_group_response(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(match partition.error_code {
                    0 => group.error_code,
                    error => error,
                })
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default().with_topics(topics.collect()).with_error_code(group.error_code)
}

async fn fetch(
    broker: &BrokerShard,
    caller: Caller<'_>,
    group: OffsetFetchRequestGroup,
    version: i16,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let image = broker.image();
    let name = group.group_id.0.to_string();
    let wants_unread = group.unknown_tagged_fields.contains_key(&UNREAD_TAG);
    let mut response = OffsetFetchResponseGroup::default().with_group_id(group.group_id);
    let requested =
        group.topics.map(|topics| RequestedTopics::look_up(&image, caller, topics, version));
    let member = match group.member_id {
        Some(id) if version >= MEMBERS_FROM => Some((id.to_string(), group.member_epoch)),
        _ => None,
    };
    let fetch = Fetch {
        group: name.clone(),
        member,
        wanted: requested.as_ref().map(RequestedTopics::offsets),
        require_stable,
    };

    let outcome = match caller.check(Operation::Describe, Resource::Group(&name)) {
        Ok(()) => ask(broker, &name, Request::Fetch(fetch)).await,
        Err(code) => Err(code),
    };
    if wants_unread && outcome.is_ok() {
        let counts = unread_counts(broker, caller, &name);
        response.unknown_tagged_fields.insert(UNREAD_TAG, unread::encode(&counts));
    }
    match outcome {
        Ok(GroupResponse::Fetch(Err(error))) => {
            response.with_error_code(error_code(error).to_wire())
        }
        Ok(GroupResponse::Fetch(Ok(offsets))) => response.with_topics(match requested {
            None => describe_all(&image, caller, offsets, version),
            Some(requested) => requested.describe(offsets),
        }),
        Ok(_) => unreachable!("a fetch is answered as one"),
        Err(code) => {
            let topics = match requested {
                // Version 1 has no other place for the error than the partitions.
                Some(requested) if version < GROUP_ERROR_FROM => requested.without_offsets(),
                _ => Vec::new(),
            };
            response.with_error_code(code.to_wire()).with_topics(topics)
        }
    }
}

/// The offsets that a group has lost in the topics that the caller may see.
fn unread_counts(broker: &BrokerShard, caller: Caller<'_>, group: &str) -> Vec<UnreadCount> {
    let mut counts = Vec::new();
    for loss in broker.shared.unread.of_group(group) {
        if !caller.may(Operation::Describe, Resource::Topic(&loss.topic)) {
            continue;
        }
        let mut by_partition = loss.by_partition;
        for &partition in &loss.uncounted {
            by_partition.entry(partition).or_default();
        }
        for (partition, offsets) in by_partition {
            let topic = loss.topic.to_string();
            let has_uncounted = loss.uncounted.contains(&partition);
            counts.push(UnreadCount { topic, partition, offsets, has_uncounted });
        }
    }
    counts
}

/// The topics that a request names for one group.
struct RequestedTopics {
    topics: Vec<RequestedTopic>,
}

struct RequestedTopic {
    topic: OffsetFetchRequestTopics,
    /// The reason why the topic is refused, if it is.
    error: Option<ErrorCode>,
}

impl RequestedTopics {
    /// Resolves topic ids to names, and checks the caller's right on each topic.
    fn look_up(
        image: &Image,
        caller: Caller<'_>,
        topics: Vec<OffsetFetchRequestTopics>,
        version: i16,
    ) -> RequestedTopics {
        let topics = topics.into_iter().map(|mut topic| {
            if version >= OFFSET_TOPIC_IDS_FROM {
                let Some(known_topic) = image.topic_by_id(TopicId(topic.topic_id.into_bytes()))
                else {
                    return RequestedTopic { topic, error: Some(ErrorCode::UnknownTopicId) };
                };
                topic.name = topic_name(&known_topic.name);
            }
            let error = caller.check(Operation::Describe, Resource::Topic(&topic.name)).err();
            RequestedTopic { topic, error }
        });
        RequestedTopics { topics: topics.collect() }
    }

    /// The offsets to ask the coordinator for: those of the topics that are not refused.
    fn offsets(&self) -> Vec<WantedOffset> {
        let mut offsets = Vec::new();
        for RequestedTopic { topic, error } in &self.topics {
            if error.is_some() {
                continue;
            }
            let name: Arc<str> = topic.name.as_str().into();
            let topic_id = TopicId(topic.topic_id.into_bytes());
            for &partition in &topic.partition_indexes {
                offsets.push(WantedOffset { topic: name.clone(), topic_id, partition });
            }
        }
        offsets
    }

    /// Builds the response. `offsets` has the coordinator's result for each of [`Self::offsets`].
    fn describe(self, offsets: Vec<FetchedOffset>) -> Vec<OffsetFetchResponseTopics> {
        let mut offsets = offsets.into_iter();
        let topics = self.topics.into_iter().map(|RequestedTopic { topic, error }| {
            let partitions = topic.partition_indexes.iter().map(|index| match error {
                None => describe_partition(offsets.next().expect("every offset is answered")),
                Some(code) => no_offset(*index).with_error_code(code.to_wire()),
            });
            let partitions = partitions.collect();
            OffsetFetchResponseTopics::default()
                .with_name(topic.name)
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions)
        });
        topics.collect()
    }

    fn without_offsets(self) -> Vec<OffsetFetchResponseTopics> {
        let topics = self.topics.into_iter().map(|RequestedTopic { topic, .. }| {
            let partitions = topic.partition_indexes.iter().map(|index| no_offset(*index));
            OffsetFetchResponseTopics::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        topics.collect()
    }
}

/// Describes all offsets of a group. Versions that name topics by id leave out deleted topics,
/// which have no id.
fn describe_all(
    image: &Image,
    caller: Caller<'_>,
    offsets: Vec<FetchedOffset>,
    version: i16,
) -> Vec<OffsetFetchResponseTopics> {
    let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
    for offset in offsets {
        let id = image.topic(&offset.topic).map(|topic| Uuid::from_bytes(topic.id.0));
        if version >= OFFSET_TOPIC_IDS_FROM && id.is_none() {
            continue;
        }
        if topics.last().is_none_or(|last| last.name.as_str() != &*offset.topic) {
            let name = kafka_protocol::messages::TopicName(text(&offset.topic));
            let topic = OffsetFetchResponseTopics::default().with_name(name);
            topics.push(topic.with_topic_id(id.unwrap_or_default()));
        }
        let topic = topics.last_mut().expect("pushed just now");
        topic.partitions.push(describe_partition(offset));
    }
    topics.retain(|topic| caller.may(Operation::Describe, Resource::Topic(&topic.name)));
    topics
}

fn describe_partition(fetched: FetchedOffset) -> OffsetFetchResponsePartitions {
    let index = fetched.partition;
    match fetched.committed {
        Ok(Some(CommittedOffset { offset, leader_epoch, metadata, .. })) => no_offset(index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(leader_epoch)
            .with_metadata(Some(text(&metadata))),
        Ok(None) => no_offset(index),
        Err(error) => no_offset(index).with_error_code(error_code(error).to_wire()),
    }
}

fn no_offset(index: i32) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(index)
        .with_committed_offset(-1)
        .with_committed_leader_epoch(-1)
        .with_metadata(Some(text("")))
}
