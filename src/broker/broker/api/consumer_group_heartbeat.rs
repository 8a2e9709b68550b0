//! ConsumerGroupHeartbeat (68), versions 0 and 1: members of groups with the consumer protocol
//! join, report their subscription and their partitions, learn their assignment, and leave.
//!
//! - From version 1 on, members choose their own ids, and may subscribe by a regular expression.

use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::messages::consumer_group_heartbeat_response::{
    Assignment, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use uuid::Uuid;

use crate::broker::api::groups::{ask, error_code, owned_string};
use crate::broker::api::text;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::{Client, ConsumerHeartbeat};
use crate::coordinator::group::response::Beat;
use crate::coordinator::group::{GroupError, GroupResponse, Request};
use crate::units::TopicId;

/// First version whose members choose their own ids.
const IDS_FROM: i16 = 1;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: ConsumerGroupHeartbeatRequest,
    version: i16,
    client: Client,
) -> ConsumerGroupHeartbeatResponse {
    let pattern = request.subscribed_topic_regex.clone();
    let heartbeat = coordinator_request(request, version, client);
    let group = heartbeat.group.clone();
    match ask(broker, &group, Request::ConsumerHeartbeat(heartbeat)).await {
        Ok(GroupResponse::ConsumerHeartbeat(Ok(beat))) => describe(beat),
        Ok(GroupResponse::ConsumerHeartbeat(Err(error))) => {
            if let GroupError::InvalidRegularExpression(why) = error {
                let pattern = pattern.as_deref().unwrap_or_default();
                broker.log_client_fault(|| {
                    format!("group {group}: the pattern {pattern} is refused: {why}")
                });
            }
            ConsumerGroupHeartbeatResponse::default()
                .with_error_code(error_code(error).to_wire())
                .with_error_message(Some(text(&error.to_string())))
        }
        Ok(_) => unreachable!("a heartbeat is answered as one"),
        Err(code) => ConsumerGroupHeartbeatResponse::default().with_error_code(code.to_wire()),
    }
}

fn coordinator_request(
    request: ConsumerGroupHeartbeatRequest,
    version: i16,
    client: Client,
) -> ConsumerHeartbeat {
    let owned = request.topic_partitions.map(|topics| {
        let topics = topics.into_iter();
        topics.map(|topic| (TopicId(topic.topic_id.into_bytes()), topic.partitions)).collect()
    });
    let names = request.subscribed_topic_names;
    ConsumerHeartbeat {
        group: request.group_id.0.to_string(),
        member: request.member_id.to_string(),
        epoch: request.member_epoch,
        instance: owned_string(request.instance_id),
        rack: owned_string(request.rack_id),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topics: names.map(|names| names.into_iter().map(|name| name.0.to_string()).collect()),
        regex: owned_string(request.subscribed_topic_regex),
        assignor: owned_string(request.server_assignor),
        owned,
        client,
        fresh_id: Uuid::from_bytes(TopicId::random().0).to_string(),
        brings_id: version >= IDS_FROM,
    }
}

fn describe(beat: Beat) -> ConsumerGroupHeartbeatResponse {
    let assignment = beat.assignment.map(|topics| {
        let topics = topics.into_iter().map(|(topic, partitions)| {
            TopicPartitions::default()
                .with_topic_id(Uuid::from_bytes(topic.0))
                .with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(&beat.member)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(beat.interval_ms)
        .with_assignment(assignment)
}
