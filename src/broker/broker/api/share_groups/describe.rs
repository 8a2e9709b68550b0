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
use crate::broker::api::groups::all_of;
use crate::broker::api::{once, text, topic_name};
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
    let asked = request.include_authorized_operations;
    let one = async |id: GroupId| {
        let described = match describe(broker, caller, &id).await {
            Ok(group) => {
                group.with_authorized_operations(caller.operations(asked, Resource::Group(&id)))
            }
            Err(CodedError { code, message }) => DescribedGroup::default()
                .with_error_code(code.to_wire())
                .with_error_message(message),
        };
        described.with_group_id(id)
    };
    let groups = all_of(once(request.group_ids).into_iter().map(&one)).await;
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
    let members =
        Vec::from_iter(group.members.iter().map(|(id, stored)| member(id, stored, &image)));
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

/// Deleted topics are left out of the assignment.
fn member(id: &str, member: &ShareMember, image: &Image) -> Member {
    let ShareMember { subscription, current, .. } = member;
    let assigned = current.assigned.iter().filter_map(|(id, partitions)| {
        let topic = TopicPartitions::default()
            .with_topic_id(Uuid::from_bytes(id.0))
            .with_topic_name(topic_name(&image.topic_by_id(*id)?.name));
        Some(topic.with_partitions(partitions.clone()))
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
