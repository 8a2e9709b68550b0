//! DescribeTopicPartitions (75), version 0: describes topics by name, in pages of partitions.
//!
//! - An empty list of topics asks for all topics. They come in the order of their names, from the
//!   request's cursor on. The response's cursor says where the next page begins.
//! - A page has at most `PARTITIONS_MAX` partitions, even if the client asks for more (Kafka's
//!   `max.request.partition.size.limit`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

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
    let names: BTreeSet<String> = if wants_all {
        let all_names = image.topics().map(|topic| topic.name.to_string());
        all_names.filter(|name| caller.may(Operation::Describe, Resource::Topic(name))).collect()
    } else {
        request.topics.iter().map(|topic| topic.name.to_string()).collect()
    };

    let mut start = None;
    if let Some(cursor) = request.cursor {
        let topic = cursor.topic_name.to_string();
        match u32::try_from(cursor.partition_index) {
            Ok(partition) if wants_all || names.contains(&topic) => {
                start = Some(PageStart { topic, partition });
            }
            _ => {
                let topics = refuse(&names, ErrorCode::InvalidRequest);
                return DescribeTopicPartitionsResponse::default().with_topics(topics);
            }
        }
    }

    let first_name = start.as_ref().map_or("", |start| start.topic.as_str());
    let (allowed, denied): (BTreeSet<_>, _) = names
        .into_iter()
        .filter(|name| name.as_str() >= first_name)
        .partition(|name| caller.check(Operation::Describe, Resource::Topic(name)).is_ok());
    let page = page(&image, &allowed, wants_all, start, limit);

    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    // This API always reports the authorized operations.
    let include_operations = true;
    let topics = page.topics.iter().map(|(name, paged_topic)| {
        let operations = caller.authorized_operations(include_operations, Resource::Topic(name));
        describe(topology, name, paged_topic.as_ref()).with_topic_authorized_operations(operations)
    });
    let topics = topics.chain(refuse(&denied, ErrorCode::TopicAuthorizationFailed)).collect();
    let next_cursor = page.next.map(|next| {
        Cursor::default()
            .with_topic_name(kafka_protocol::messages::TopicName(text(&next.topic)))
            .with_partition_index(i32::try_from(next.partition).expect("31 bits"))
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(next_cursor)
}

/// Gives each topic this error. The response has no top-level error, so an invalid cursor is
/// reported in this way too.
fn refuse(names: &BTreeSet<String>, code: ErrorCode) -> Vec<DescribeTopicPartitionsResponseTopic> {
    let refused_topic = |name: &String| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(kafka_protocol::messages::TopicName(text(name))))
            .with_error_code(code.to_wire())
            .with_topic_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
    };
    names.iter().map(refused_topic).collect()
}

/// The first partition of a page.
#[derive(PartialEq, Debug)]
struct PageStart {
    topic: String,
    partition: u32,
}

/// A topic, and those of its partitions that are in a page.
#[derive(PartialEq, Debug)]
struct PagedTopic {
    topic: Arc<Topic>,
    partitions: Range<u32>,
}

/// The contents of one response.
#[derive(PartialEq, Debug)]
struct Page {
    /// The topics with their names. A requested topic that does not exist has `None`.
    topics: Vec<(String, Option<PagedTopic>)>,
    next: Option<PageStart>,
}

/// Selects up to `limit` partitions of the named topics, beginning at `start`.
fn page(
    image: &Image,
    names: &BTreeSet<String>,
    wants_all: bool,
    start: Option<PageStart>,
    limit: u32,
) -> Page {
    let start = start.unwrap_or(PageStart { topic: String::new(), partition: 0 });
    let mut partitions_left = limit;
    let mut page = Page { topics: Vec::new(), next: None };
    for name in names.range(start.topic.clone()..) {
        if partitions_left == 0 {
            page.next = Some(PageStart { topic: name.clone(), partition: 0 });
            break;
        }
        let Some(topic) = image.topic(name) else {
            if !wants_all {
                page.topics.push((name.clone(), None));
            }
            continue;
        };

        let count = topic.partition_count();
        let first = if *name == start.topic { start.partition.min(count) } else { 0 };
        let end = count.min(first.saturating_add(partitions_left));
        let paged_topic = PagedTopic { topic: topic.clone(), partitions: first..end };
        page.topics.push((name.clone(), Some(paged_topic)));
        if end < count {
            page.next = Some(PageStart { topic: name.clone(), partition: end });
            break;
        }
        partitions_left -= end - first;
    }
    page
}

fn describe(
    topology: Topology<'_>,
    name: &str,
    paged_topic: Option<&PagedTopic>,
) -> DescribeTopicPartitionsResponseTopic {
    let response = DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(kafka_protocol::messages::TopicName(text(name))));
    let Some(PagedTopic { topic, partitions: range }) = paged_topic else {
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
            let ranges = topics.into_iter().map(|(name, paged_topic)| {
                (name, paged_topic.expect("all of them exist").partitions)
            });
            pages.push(ranges.collect());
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
        let start = PageStart { topic: "c".to_owned(), partition: 0 };
        let all = page(&image(), &wanted, true, Some(start), 10);
        assert_eq!(all.topics.len(), 0);
    }
}
