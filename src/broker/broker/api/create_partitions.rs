//! CreatePartitions (37), versions 0 to 3: topics get more partitions.
//!
//! - The response leaves when every shard has made its new partitions.
//! - An assignment must name this broker for each new partition. Any other assignment gets
//!   INVALID_REPLICA_ASSIGNMENT.
//! - The coordinators' internal topics cannot grow (INVALID_PARTITIONS), because the partition that
//!   holds a group's offsets is computed from the number of partitions. Kafka does add partitions,
//!   and looks for the offsets in the wrong ones after its next start.
//! - A request that would exceed `uringlog.partitions.max` gets INVALID_PARTITIONS.

use std::collections::HashSet;
use std::sync::Arc;

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::memory;
use crate::broker::metadata::new_topics::{self, TOPIC_PARTITIONS_MAX};
use crate::broker::state::commands::Decide;
use crate::broker::state::{BrokerShard, Shared};
use crate::format::acl::Operation;
use crate::format::kraft::{MetadataRecord, PartitionRecord};
use crate::units::{PartitionId, u64_of};
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    broker.served().await;
    let mut distinct_names = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in &request.topics {
        if !distinct_names.insert(topic.name.clone()) {
            duplicates.insert(topic.name.clone());
        }
    }

    let mut denied = Vec::new();
    let mut submitted_names = Vec::with_capacity(request.topics.len());
    let mut changes: Vec<Decide> = Vec::new();
    for topic in request.topics {
        if duplicates.contains(&topic.name) {
            continue;
        }
        if let Err(code) = caller.check(Operation::Alter, Resource::Topic(&topic.name)) {
            denied.push((topic.name, Err(Refusal::denied(code))));
            continue;
        }
        submitted_names.push(topic.name.clone());
        let shared = broker.shared.clone();
        changes.push(Box::new(move |image: &Image| decide(image, &shared, &topic)));
    }
    let outcomes = broker.change(changes, request.validate_only).await;

    let repeated = duplicates
        .into_iter()
        .map(|name| (name, Err(Refusal::new(ErrorCode::InvalidRequest, "Duplicate topic name."))));
    let submitted = submitted_names.into_iter().zip(outcomes);
    let results = repeated.chain(denied).chain(submitted).map(|(name, outcome)| {
        let result = CreatePartitionsTopicResult::default().with_name(name);
        match outcome {
            Ok(()) => result.with_error_message(None),
            Err(refusal) => result
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

/// Returns the records of the new partitions. The checks are made in Kafka's order
/// (`ReplicationControlManager#createPartitions`).
fn decide(
    image: &Image,
    shared: &Arc<Shared>,
    request: &CreatePartitionsTopic,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let topic = image.topic(request.name.as_str()).ok_or_else(|| {
        let message = "This server does not host this topic-partition.";
        Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
    })?;
    if topic.name.is_internal() {
        let message = format!(
            "{} keeps its number of partitions: what is stored in it would not be found any more",
            topic.name
        );
        return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    }

    let old_count = topic.partition_count();
    let new_count = check(request, old_count, &[shared.node.0])?;
    new_topics::check_total(image, u64::from(new_count - old_count), &shared.config)?;
    memory::check_partitions(image, u64::from(new_count - old_count), &shared.config)?;

    let record = |number| {
        let partition = PartitionId(number);
        let id = shared.node;
        let directory = shared.log_dir().id();
        MetadataRecord::Partition(PartitionRecord::single(topic.id, partition, id, directory))
    };
    Ok((old_count..new_count).map(record).collect())
}

/// Checks the request against the topic's current number of partitions, and returns the new number.
/// `brokers` has the ids that an assignment may name.
fn check(request: &CreatePartitionsTopic, old_count: u32, brokers: &[i32]) -> Result<u32, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidPartitions, message);
    let new_count = u32::try_from(request.count).unwrap_or(0);
    if new_count == old_count {
        return Err(invalid(format!("Topic already has {old_count} partition(s).")));
    }
    if new_count < old_count {
        return Err(invalid(format!(
            "The topic {} currently has {old_count} partition(s); {} would not be an increase.",
            request.name.as_str(),
            request.count
        )));
    }
    if let Some(assignments) = &request.assignments {
        check_assignments(assignments, new_count - old_count, brokers)?;
    }
    if new_count > TOPIC_PARTITIONS_MAX {
        return Err(invalid(format!("a topic has at most {TOPIC_PARTITIONS_MAX} partitions here")));
    }
    Ok(new_count)
}

fn check_assignments(
    assignments: &[CreatePartitionsAssignment],
    additional: u32,
    brokers: &[i32],
) -> Result<(), Refusal> {
    let count = assignments.len();
    if u64_of(count) != u64::from(additional) {
        let message = format!(
            "Attempted to add {additional} additional partition(s), but only {count} \
             assignment(s) were specified."
        );
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    for assignment in assignments {
        let replicas: Vec<i32> = assignment.broker_ids.iter().map(|id| id.0).collect();
        new_topics::check_replicas(&replicas, brokers)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::BrokerId;

    fn outcome(count: i32, assignments: Option<&[&[i32]]>) -> Result<u32, (ErrorCode, String)> {
        let assignment = |ids: &&[i32]| {
            let ids = ids.iter().copied().map(BrokerId).collect();
            CreatePartitionsAssignment::default().with_broker_ids(ids)
        };
        let assignments = assignments.map(|lists| lists.iter().map(assignment).collect());
        let name = kafka_protocol::messages::TopicName(text("ot"));
        let wanted = CreatePartitionsTopic::default()
            .with_name(name)
            .with_count(count)
            .with_assignments(assignments);
        check(&wanted, 2, &[1, 2]).map_err(|refusal| (refusal.code, refusal.message))
    }

    #[test]
    fn only_more_partitions_are_taken() {
        assert_eq!(outcome(3, None), Ok(3));
        let code = ErrorCode::InvalidPartitions;
        assert_eq!(outcome(2, None), Err((code, "Topic already has 2 partition(s).".to_owned())));
        for less in [1, 0, -1, i32::MIN] {
            let message = format!(
                "The topic ot currently has 2 partition(s); {less} would not be an increase."
            );
            assert_eq!(outcome(less, None), Err((code, message)));
        }
        assert_eq!(outcome(10_001, None).map_err(|(error, _)| error), Err(code));
    }

    #[test]
    fn assignments_name_one_broker_of_ours_for_each_new_partition() {
        assert_eq!(outcome(4, Some(&[&[1], &[2]])), Ok(4));
        let refused = |lists: &[&[i32]]| match outcome(3, Some(lists)) {
            Err((ErrorCode::InvalidReplicaAssignment, message)) => message,
            other => panic!("{other:?}"),
        };
        assert!(refused(&[&[1], &[1]]).contains("only 2 assignment(s)"));
        assert!(refused(&[&[9]]).contains("includes broker 9, but no such broker"));
        assert!(refused(&[&[1, 1]]).contains("includes the broker 1 more than once"));
        assert!(refused(&[&[]]).contains("empty replica list"));
        assert!(refused(&[&[1, 2]]).contains("2 replica(s)"));
    }
}
