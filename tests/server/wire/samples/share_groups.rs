//! Requests to the coordinator of a share group.

use kafka_protocol::messages::alter_share_group_offsets_request::*;
use kafka_protocol::messages::delete_share_group_offsets_request::*;
use kafka_protocol::messages::describe_share_group_offsets_request::*;
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest};
use uringlog::wire::control::{Request, ShareGroupRequest};
use uringlog::wire::versions::api;

use super::{Sample, name};

/// A filled request of one of these APIs.
pub fn sample(key: i16, version: i16) -> Option<(Sample, Option<Request>)> {
    macro_rules! control {
        ($variant:ident, $codec:expr, $message:expr) => {{
            let message = $message;
            let sample = Sample { version, ..Sample::new(key, $codec, &message) };
            (sample, Some(Request::ShareGroups(ShareGroupRequest::$variant(message))))
        }};
    }
    Some(match key {
        api::SHARE_GROUP_HEARTBEAT => control!(Heartbeat, version, heartbeat()),
        api::SHARE_GROUP_DESCRIBE => {
            let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group()]);
            control!(Describe, version, request)
        }
        api::DESCRIBE_SHARE_GROUP_OFFSETS => control!(DescribeOffsets, 0, offsets(version)),
        api::ALTER_SHARE_GROUP_OFFSETS => control!(AlterOffsets, version, reset()),
        api::DELETE_SHARE_GROUP_OFFSETS => control!(DeleteOffsets, version, delete()),
        _ => return None,
    })
}

/// The other samples make a consumer group of "group".
fn group() -> GroupId {
    GroupId("queue".into())
}

fn heartbeat() -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id("member".into())
        .with_member_epoch(4)
        .with_rack_id(Some("rack".into()))
        .with_subscribed_topic_names(Some(vec![name("topic"), name("other")]))
}

/// Version 1 asks for all topics, because the crate cannot read a partition of its response.
fn offsets(version: i16) -> DescribeShareGroupOffsetsRequest {
    let topic = DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name("topic"))
        .with_partitions(vec![0, 3]);
    let group = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group())
        .with_topics((version == 0).then(|| vec![topic]));
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
}

fn reset() -> AlterShareGroupOffsetsRequest {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(5);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name("topic"))
        .with_partitions(vec![partition]);
    AlterShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![topic])
}

fn delete() -> DeleteShareGroupOffsetsRequest {
    let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(name("topic"));
    DeleteShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![topic])
}
