//! ConsumerGroupDescribe (69), versions 0 and 1: groups with the consumer protocol, with each
//! member's current and target assignment.
//!
//! - Version 1 says which members speak the classic protocol.
//! - A group that is named again is described once. Kafka describes it each time.

use kafka_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, ConsumerGroupDescribeResponse, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{GroupId, TopicName};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask_named, join_in_order};
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, text, topic_name, without_duplicates};
use crate::broker::authorization::Resource;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::response::{self, DescribedConsumer, DescribedConsumerGroup};
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;

/// The member type for the classic protocol.
const CLASSIC: i8 = 0;
/// The member type for the consumer protocol.
const CONSUMER: i8 = 1;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let include_operations = request.include_authorized_operations;
    let describe_group = async |group: GroupId| {
        let name = group.0.to_string();
        let described = DescribedGroup::default()
            .with_group_id(group)
            .with_authorized_operations(AUTHORIZED_OPERATIONS_NONE);
        if let Err(code) = caller.check(Operation::Describe, Resource::Group(&name)) {
            return described.with_error_code(code.to_wire());
        }
        match ask_named(broker, &name, Request::ConsumerDescribe(name.clone())).await {
            Ok(GroupResponse::ConsumerDescribe(Some(group))) => {
                if !may_describe_topics(broker, caller, &group) {
                    let message = "The group has topics that the client may not describe.";
                    return described
                        .with_error_code(ErrorCode::TopicAuthorizationFailed.to_wire())
                        .with_error_message(Some(text(message)));
                }
                let described = describe(described, group, &broker.image());
                let operations =
                    caller.authorized_operations(include_operations, Resource::Group(&name));
                described.with_authorized_operations(operations)
            }
            Ok(GroupResponse::ConsumerDescribe(None)) => {
                // A classic group may have this name.
                let classic = ask_named(broker, &name, Request::Describe(name.clone())).await;
                let message = match classic {
                    Ok(GroupResponse::Describe(Some(_))) => {
                        format!("Group {name} is not a consumer group.")
                    }
                    _ => format!("Group {name} not found."),
                };
                described
                    .with_error_code(ErrorCode::GroupIdNotFound.to_wire())
                    .with_error_message(Some(text(&message)))
            }
            Ok(_) => unreachable!("a description is answered as one"),
            Err(code) => described.with_error_code(code.to_wire()),
        }
    };
    let group_ids = without_duplicates(request.group_ids);
    let groups = join_in_order(group_ids.into_iter().map(&describe_group)).await;
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

/// Whether the caller may describe every topic in the members' current and target assignments.
fn may_describe_topics(
    broker: &BrokerShard,
    caller: Caller<'_>,
    group: &DescribedConsumerGroup,
) -> bool {
    let image = broker.image();
    for member in &group.members {
        for (id, _) in member.assignment.iter().chain(&member.target) {
            let Some(topic) = image.topic_by_id(*id) else { continue };
            if caller.check(Operation::Describe, Resource::Topic(topic.name.as_str())).is_err() {
                return false;
            }
        }
    }
    true
}

fn describe(
    described: DescribedGroup,
    group: DescribedConsumerGroup,
    image: &Image,
) -> DescribedGroup {
    let members = group.members.into_iter().map(|member| describe_member(member, image));
    described
        .with_group_state(text(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(text(&group.assignor))
        .with_members(members.collect())
}

fn describe_member(member: DescribedConsumer, image: &Image) -> Member {
    let metadata = member.said;
    let topic_names = metadata.topics.iter().map(|name| TopicName(text(name)));
    Member::default()
        .with_member_id(text(&member.id))
        .with_instance_id(metadata.instance.as_deref().map(text))
        .with_rack_id(metadata.rack.as_deref().map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(&metadata.client_id))
        .with_client_host(text(&metadata.client_host))
        .with_subscribed_topic_names(topic_names.collect())
        .with_subscribed_topic_regex(metadata.regex.as_deref().map(text))
        .with_assignment(assignment(member.assignment, image))
        .with_target_assignment(assignment(member.target, image))
        .with_member_type(if metadata.classic.is_some() { CLASSIC } else { CONSUMER })
}

/// Converts an assignment for the response. Deleted topics are left out.
fn assignment(topics: response::TopicPartitions, image: &Image) -> Assignment {
    let topics = topics.into_iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(id)?;
        let assigned = TopicPartitions::default()
            .with_topic_id(Uuid::from_bytes(id.0))
            .with_topic_name(topic_name(&topic.name))
            .with_partitions(partitions);
        Some(assigned)
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
