//! ShareGroupHeartbeat (76), version 1: members join, learn their partitions, and leave.
//!
//! - Unlike Kafka, the response names a short interval while partitions are being initialized.

use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use uuid::Uuid;

use super::{CodedError, admit_change, ask};
use crate::broker::api::caller::Caller;
use crate::broker::api::groups::owned_string;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::Client;
use crate::coordinator::group::response::Beat;
use crate::coordinator::group::share::{ShareHeartbeat, ShareRequest, ShareResponse};
use crate::format::acl::Operation;

pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: ShareGroupHeartbeatRequest,
    client: Client,
) -> ShareGroupHeartbeatResponse {
    let names = request.subscribed_topic_names;
    let heartbeat = ShareHeartbeat {
        member: request.member_id.as_str().into(),
        epoch: request.member_epoch,
        rack: owned_string(request.rack_id),
        topics: names.map(|names| names.iter().map(|name| name.0.to_string()).collect()),
        client,
    };
    match submit(broker, caller, &request.group_id, heartbeat).await {
        Ok(ShareResponse::Heartbeat(beat)) => describe(beat),
        Ok(_) => unreachable!("a heartbeat is answered as one"),
        Err(CodedError { code, message }) => ShareGroupHeartbeatResponse::default()
            .with_error_code(code.to_wire())
            .with_error_message(message),
    }
}

/// Checks the heartbeat and the caller's rights, and sends the heartbeat to the coordinator.
async fn submit(
    broker: &BrokerShard,
    caller: Caller<'_>,
    group: &str,
    heartbeat: ShareHeartbeat,
) -> Result<ShareResponse, CodedError> {
    admit_change(broker, caller, Operation::Read, group)?;
    heartbeat.check(group)?;
    for name in heartbeat.topics.iter().flatten() {
        caller.check(Operation::Describe, Resource::Topic(name))?;
    }
    ask(broker, group, ShareRequest::Heartbeat(heartbeat)).await
}

fn describe(beat: Beat) -> ShareGroupHeartbeatResponse {
    let assignment = beat.assignment.map(|topics| {
        let topics = topics.into_iter().map(|(topic, partitions)| {
            TopicPartitions::default()
                .with_topic_id(Uuid::from_bytes(topic.0))
                .with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(text(&beat.member)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(beat.interval_ms)
        .with_assignment(assignment)
}
