//! OffsetForLeaderEpoch (23), versions 2 to 4: where a leader epoch ends in our log, so that a
//! client finds out whether records that it has read were lost. As in Kafka only the leader
//! answers: a follower that lags would have its client take records for lost.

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
    let wanted = request.topics.iter().flat_map(|wanted| {
        let right = caller.check_either(
            Operation::ClusterAction,
            Operation::Describe,
            Resource::Topic(&wanted.topic),
        );
        let topic = right.and_then(|()| broker.topic(&TopicKey::Name(wanted.topic.0.clone())));
        wanted
            .partitions
            .iter()
            .map(move |it| (broker.replica_location(topic.as_deref(), it.partition), it.clone()))
    });
    let mut ends =
        broker.visit(wanted, async |_, partition, wanted| look(&partition, &wanted)).await;
    let topics = request.topics.into_iter().map(|wanted| {
        let partitions = wanted.partitions.iter().zip(&mut ends);
        let partitions = partitions.map(|(it, end)| describe(it.partition, end)).collect();
        OffsetForLeaderTopicResult::default().with_topic(wanted.topic).with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn look(
    partition: &Partition,
    wanted: &OffsetForLeaderPartition,
) -> Result<(LeaderEpoch, Option<Offset>), ErrorCode> {
    check_epoch(LeaderEpoch(wanted.current_leader_epoch), partition.leader_epoch())?;
    if partition.leadership().is_none() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok(partition.end_offset_for_epoch(LeaderEpoch(wanted.leader_epoch)))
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
