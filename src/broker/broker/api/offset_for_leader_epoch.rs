//! OffsetForLeaderEpoch (23), versions 2 to 4: the offset at which a leader epoch ends in this log.
//! A client uses it to find out whether records that it has read were lost. As in Kafka, only the
//! leader answers, because a lagging follower would make the client believe in a loss.

use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::fetch::check_epoch;
use crate::broker::authorization::Resource;
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::shard::Partition;
use crate::units::{LeaderEpoch, Offset};
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    broker.served().await;
    let queries = request.topics.iter().flat_map(|requested_topic| {
        let name = &requested_topic.topic;
        let right = caller.check_either(
            Operation::ClusterAction,
            Operation::Describe,
            Resource::Topic(name),
        );
        let topic = right.and_then(|()| broker.topic(&TopicKey::Name(name.0.clone())));
        requested_topic.partitions.iter().map(move |query| {
            let location = broker.replica_location(topic.as_deref(), query.partition);
            (location, query.clone())
        })
    });
    let mut ends =
        broker.visit(queries, async |_, partition, query| epoch_end(&partition, &query)).await;

    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut ends);
        let partitions = partitions.map(|(query, end)| describe(query.partition, end)).collect();
        OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn epoch_end(
    partition: &Partition,
    query: &OffsetForLeaderPartition,
) -> Result<(LeaderEpoch, Option<Offset>), ErrorCode> {
    check_epoch(LeaderEpoch(query.current_leader_epoch), partition.leader_epoch())?;
    if partition.leadership().is_none() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok(partition.end_offset_for_epoch(LeaderEpoch(query.leader_epoch)))
}

fn describe(
    partition: i32,
    end: Result<(LeaderEpoch, Option<Offset>), ErrorCode>,
) -> EpochEndOffset {
    let response = EpochEndOffset::default()
        .with_partition(partition)
        .with_leader_epoch(-1)
        .with_end_offset(-1);
    match end {
        Ok((epoch, end)) => {
            response.with_leader_epoch(epoch.0).with_end_offset(end.map_or(-1, Offset::to_wire))
        }
        Err(code) => response.with_error_code(code.to_wire()),
    }
}
