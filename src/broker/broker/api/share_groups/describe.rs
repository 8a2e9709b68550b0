//! ShareGroupDescribe (77), version 1: share groups with their members and assignments.
//!
//! - A group that is named again is described once. Kafka describes it each time.

use kafka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{
    GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName,
};
use uuid::Uuid;

use super::{CodedError, admit, ask};
use crate::broker::api::caller::Caller;
use crate::broker::api::groups::join_in_order;
use crate::broker::api::{text, topic_name, without_duplicates};
use crate::broker::authorization::Resource;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::share::{ShareMember, ShareRequest, ShareResponse};
use crate::format::acl::Operation;

/// The name of Kafka's only assignor for share groups.
const ASSIGNOR: &str = "simple";

pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let include_operations = request.include_authorized_operations;
    let describe_group = async |id: GroupId| {
        let described = match describe(broker, caller, &id).await {
            Ok(group) => {
                let operations =
                    caller.authorized_operations(include_operations, Resource::Group(&id));
                group.with_authorized_operations(operations)
            }
            Err(CodedError { code, message }) => DescribedGroup::default()
                .with_error_code(code.to_wire())
                .with_error_message(message),
        };
        described.with_group_id(id)
    };
    let group_ids = without_duplicates(request.group_ids);
    let groups = join_in_order(group_ids.into_iter().map(&describe_group)).await;
    ShareGroupDescribeResponse::default().with_groups(groups)
}

async fn describe(
    broker: &BrokerShard,
    caller: Caller<'_>,
    id: &str,
) -> Result<DescribedGroup, CodedError> {
    admit(broker, caller, Operation::Describe, id)?;
    let ShareResponse::Describe(group) = ask(broker, id, ShareRequest::Describe).await? else {
        unreachable!("a description is answered as one")
    };

    let image = broker.image();
    let members: Vec<_> = group
        .members
        .iter()
        .map(|(member_id, member)| describe_member(member_id, member, &image))
        .collect();
    for topic in members.iter().flat_map(|member| &member.assignment.topic_partitions) {
        caller.check(Operation::Describe, Resource::Topic(&topic.topic_name)).map_err(|code| {
            CodedError::new(code, "the group has topics that the client may not describe")
        })?;
    }
    Ok(DescribedGroup::default()
        .with_group_state(text(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(text(ASSIGNOR))
        .with_members(members))
}

/// Describes a member. Deleted topics are left out of its assignment.
fn describe_member(id: &str, member: &ShareMember, image: &Image) -> Member {
    let ShareMember { subscription, current, .. } = member;
    let assigned = current.assigned.iter().filter_map(|(topic_id, partitions)| {
        let topic = image.topic_by_id(*topic_id)?;
        let assigned_topic = TopicPartitions::default()
            .with_topic_id(Uuid::from_bytes(topic_id.0))
            .with_topic_name(topic_name(&topic.name))
            .with_partitions(partitions.clone());
        Some(assigned_topic)
    });
    let names = subscription.topics.iter().map(|name| TopicName(text(name)));
    Member::default()
        .with_member_id(text(id))
        .with_rack_id(subscription.rack.as_deref().map(text))
        .with_member_epoch(current.epoch)
        .with_client_id(text(&subscription.client_id))
        .with_client_host(text(&subscription.client_host))
        .with_subscribed_topic_names(names.collect())
        .with_assignment(Assignment::default().with_topic_partitions(assigned.collect()))
}
