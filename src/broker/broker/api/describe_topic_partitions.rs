//! DescribeTopicPartitions (75), version 0: topics by name, so many partitions at a time.
//!
//! - No topics means all of them. They come in the order of their names, from the cursor on; the
//!   response's cursor says where to go on.
//! - At most `PARTITIONS_MAX` partitions a page, whatever the client wants
//!   (`max.request.partition.size.limit`).

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::topology::Topology;
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, broker_id, broker_ids, text};
use crate::broker::authorization::Resource;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::units::{BrokerId, PartitionId, u64_of, usize_of};
use crate::wire::error::ErrorCode;

/// Most partitions of one response.
const PARTITIONS_MAX: i32 = 2_000;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    broker.served().await;
    let image = broker.image();
    let limit = request.response_partition_limit.clamp(1, PARTITIONS_MAX);
    let limit = u32::try_from(limit).expect("it is positive");
    let wants_all = request.topics.is_empty();
    let is_visible = |name: &String| caller.may(Operation::Describe, Resource::Topic(name));
    let wanted: BTreeSet<String> = match wants_all {
        true => image.topics().map(|topic| topic.name.to_string()).filter(is_visible).collect(),
        false => request.topics.iter().map(|topic| topic.name.to_string()).collect(),
    };
    let cursor = match request.cursor {
        None => None,
        Some(cursor) => {
            let name = cursor.topic_name.to_string();
            match u32::try_from(cursor.partition_index) {
                Ok(from) if wants_all || wanted.contains(&name) => Some((name, from)),
                _ => {
                    return DescribeTopicPartitionsResponse::default()
                        .with_topics(refuse(&wanted, ErrorCode::InvalidRequest));
                }
            }
        }
    };
    let start = cursor.as_ref().map_or("", |(name, _)| name);
    let (wanted, denied): (BTreeSet<_>, _) = wanted
        .into_iter()
        .filter(|name| start <= name.as_str())
        .partition(|name| caller.check(Operation::Describe, Resource::Topic(name)).is_ok());
    let page = page(&image, &wanted, wants_all, cursor, limit);
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    let topics = page.topics.iter().map(|(name, found)| {
        describe(topology, name, found.as_ref())
            .with_topic_authorized_operations(caller.operations(true, Resource::Topic(name)))
    });
    let topics = topics.chain(refuse(&denied, ErrorCode::TopicAuthorizationFailed)).collect();
    let next = page.next.map(|(name, index)| {
        Cursor::default()
            .with_topic_name(kafka_protocol::messages::TopicName(text(&name)))
            .with_partition_index(i32::try_from(index).expect("31 bits"))
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(next)
}

/// The only place for an error is every topic's, also where the cursor makes no sense.
fn refuse(wanted: &BTreeSet<String>, code: ErrorCode) -> Vec<DescribeTopicPartitionsResponseTopic> {
    let topic = |name: &String| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(kafka_protocol::messages::TopicName(text(name))))
            .with_error_code(code.to_wire())
            .with_topic_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
    };
    wanted.iter().map(topic).collect()
}

/// A topic with the partitions of it that come in this page; `None` when there is no such topic.
type PagedTopic = Option<(std::sync::Arc<Topic>, std::ops::Range<u32>)>;

/// What one response tells.
#[derive(PartialEq, Debug)]
struct Page {
    topics: Vec<(String, PagedTopic)>,
    next: Option<(String, u32)>,
}

fn page(
    image: &Image,
    wanted: &BTreeSet<String>,
    wants_all: bool,
    cursor: Option<(String, u32)>,
    limit: u32,
) -> Page {
    let start = cursor.as_ref().map_or("", |(name, _)| name.as_str()).to_owned();
    let mut left = limit;
    let mut page = Page { topics: Vec::new(), next: None };
    for name in wanted.range(start..) {
        if left == 0 {
            page.next = Some((name.clone(), 0));
            break;
        }
        let Some(topic) = image.topic(name) else {
            if !wants_all {
                page.topics.push((name.clone(), None));
            }
            continue;
        };
        let own = cursor.as_ref().filter(|(cursor, _)| cursor == name);
        let from = own.map_or(0, |(_, from)| *from).min(topic.partition_count());
        let to = topic.partition_count().min(from.saturating_add(left));
        page.topics.push((name.clone(), Some((topic.clone(), from..to))));
        if to < topic.partition_count() {
            page.next = Some((name.clone(), to));
            break;
        }
        left -= to - from;
    }
    page
}

fn describe(
    topology: Topology<'_>,
    name: &str,
    found: Option<&(std::sync::Arc<Topic>, std::ops::Range<u32>)>,
) -> DescribeTopicPartitionsResponseTopic {
    let response = DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(kafka_protocol::messages::TopicName(text(name))));
    let Some((topic, range)) = found else {
        let error = match TopicName::new(name) {
            Ok(_) => ErrorCode::UnknownTopicOrPartition,
            Err(_) => ErrorCode::InvalidTopicException,
        };
        return response.with_error_code(error.to_wire());
    };
    let mut partitions = Vec::with_capacity(usize_of(u64_of(range.len())));
    for number in range.clone() {
        let partition = topic.registration(PartitionId(number)).expect("a partition of the topic");
        let replicas = topology.replicas(partition);
        partitions.push(
            DescribeTopicPartitionsResponsePartition::default()
                .with_partition_index(i32::try_from(number).expect("31 bits"))
                .with_leader_id(broker_id(replicas.leader.unwrap_or(BrokerId(-1))))
                .with_leader_epoch(partition.leader_epoch.0)
                .with_replica_nodes(broker_ids(replicas.all))
                .with_isr_nodes(broker_ids(replicas.isr))
                .with_offline_replicas(broker_ids(&replicas.offline))
                .with_eligible_leader_replicas(Some(broker_ids(replicas.eligible)))
                .with_last_known_elr(Some(broker_ids(replicas.last_known_eligible))),
        );
    }
    response
        .with_topic_id(Uuid::from_bytes(topic.id.0))
        .with_is_internal(topic.name.is_internal())
        .with_partitions(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::kraft::{MetadataRecord, PartitionRecord};
    use crate::format::properties::DirectoryId;
    use crate::units::{BrokerId, TopicId};

    fn image() -> Image {
        let mut image = Image::default();
        for (byte, (name, partitions)) in (1..).zip([("a", 3), ("b", 1), ("c", 2)]) {
            let id = TopicId([byte; 16]);
            let topic = TopicName::new(name).expect("a legal name");
            image.apply(&MetadataRecord::Topic { name: topic, topic_id: id }).expect("new");
            for number in 0..partitions {
                let directory = DirectoryId([9; 16]);
                let record =
                    PartitionRecord::single(id, PartitionId(number), BrokerId(1), directory);
                image.apply(&MetadataRecord::Partition(record)).expect("the next");
            }
        }
        image
    }

    fn pages(limit: u32) -> Vec<Vec<(String, std::ops::Range<u32>)>> {
        let image = image();
        let wanted = ["a", "b", "c"].map(str::to_owned).into();
        let mut pages = Vec::new();
        let mut cursor = None;
        loop {
            let Page { topics, next } = page(&image, &wanted, true, cursor, limit);
            let shown = topics.into_iter().map(|(name, found)| {
                let (_, range) = found.expect("all of them exist");
                (name, range)
            });
            pages.push(shown.collect());
            match next {
                Some(next) => cursor = Some(next),
                None => return pages,
            }
        }
    }

    #[test]
    fn pages_go_on_where_the_one_before_ended() {
        let row = |name: &str, range| (name.to_owned(), range);
        assert_eq!(pages(10), [vec![row("a", 0..3), row("b", 0..1), row("c", 0..2)]]);
        let two =
            [vec![row("a", 0..2)], vec![row("a", 2..3), row("b", 0..1)], vec![row("c", 0..2)]];
        assert_eq!(pages(2), two);
        assert_eq!(pages(1).len(), 6);
    }

    #[test]
    fn a_topic_that_isnt_there_is_told_only_if_it_was_named() {
        let wanted = ["b", "x"].map(str::to_owned).into();
        let named = page(&image(), &wanted, false, None, 10);
        assert_eq!(named.topics.len(), 2);
        assert_eq!(named.topics[1], ("x".to_owned(), None));
        let all = page(&image(), &wanted, true, Some(("c".to_owned(), 0)), 10);
        assert_eq!(all.topics.len(), 0);
    }
}
