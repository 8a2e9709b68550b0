//! DeleteRecords (21), versions 0 to 2: advances the log start offsets of partitions.
//!
//! - Offset -1 means the high watermark. An offset beyond it gets OFFSET_OUT_OF_RANGE.
//! - A topic that is only compacted gets POLICY_VIOLATION, and an internal topic gets
//!   INVALID_TOPIC_EXCEPTION.
//! - The next retention check deletes the whole segments before the new log start. The log start
//!   itself is stored in `log-start-offset-checkpoint`.
//! - The response waits until that file is written. Kafka's response doesn't, because Kafka has
//!   other replicas to remember the log start.
//! - In a cluster the response also waits until every online follower has advanced its log start,
//!   and reports the *low watermark*: the smallest log start of those replicas. After the request's
//!   timeout it has REQUEST_TIMED_OUT, and the records stay deleted.

use std::time::Duration;

use kafka_protocol::messages::delete_records_request::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use tokio::time::{Instant, timeout_at};

use crate::broker::api::caller::Caller;
use crate::broker::authorization::audit::Author;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::format::acl::Operation;
use crate::log::Cursors;
use crate::shard::Partition;
use crate::units::Offset;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

/// The request's way to say "everything that consumers may read".
const HIGH_WATERMARK: i64 = -1;

/// The request for one partition.
struct Deletion {
    location: Result<Location, ErrorCode>,
    offset: i64,
    author: Author,
}

/// A log start that was advanced.
#[derive(Clone, Copy)]
struct Advanced {
    location: Location,
    /// The offset before which the client wants records deleted.
    target: Offset,
    log_start: Offset,
}

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    broker.served().await;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout;
    let deletions = request.topics.iter().flat_map(|requested_topic| {
        let key = TopicKey::Name(requested_topic.name.0.clone());
        let topic = match caller.topic(Operation::Delete, &key) {
            Ok(topic) if topic.name.is_internal() => Err(ErrorCode::InvalidTopicException),
            other => other,
        };
        requested_topic.partitions.iter().map(move |partition| {
            let location = broker.location(topic.as_deref(), partition.partition_index);
            let author = Author::of(caller.connection);
            (location, Deletion { location, offset: partition.offset, author })
        })
    });
    let visits =
        broker.visit_led(deletions, async |_, partition, deletion| advance(&partition, &deletion));
    let mut outcomes: Vec<_> = visits.await.collect();

    let has_deleted = outcomes.iter().flatten().any(|advanced| advanced.log_start > Offset(0));
    if has_deleted && let Err(code) = checkpoint_log_starts(broker).await {
        for outcome in &mut outcomes {
            if outcome.is_ok() {
                *outcome = Err(code);
            }
        }
    }

    let mut watermarks = low_watermarks(broker, outcomes, deadline).await;
    let topics = request.topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.iter().zip(&mut watermarks).map(|(partition, outcome)| {
                let index = partition.partition_index;
                let result = DeleteRecordsPartitionResult::default().with_partition_index(index);
                match outcome {
                    Ok(log_start) => result.with_low_watermark(log_start.to_wire()),
                    Err(code) => result.with_low_watermark(-1).with_error_code(code.to_wire()),
                }
            });
        let partitions = partitions.collect();
        DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

async fn checkpoint_log_starts(broker: &BrokerShard) -> Result<(), ErrorCode> {
    match broker.checkpoint().await {
        // Deleting records is how a full disk is freed, so a failed write must not prevent it.
        Err(refusal) if refusal.code == ErrorCode::KafkaStorageError => {
            broker.log_client_fault(|| {
                format!("a crash may bring deleted records back: {}", refusal.message)
            });
            Ok(())
        }
        outcome => outcome.map_err(|refusal| refusal.code),
    }
}

/// Returns the low watermark of each partition, once all its replicas have reached the target.
async fn low_watermarks(
    broker: &BrokerShard,
    outcomes: Vec<Result<Advanced, ErrorCode>>,
    deadline: Instant,
) -> std::vec::IntoIter<Result<Offset, ErrorCode>> {
    if !broker.is_member() {
        let log_starts = outcomes.iter().map(|outcome| outcome.map(|advanced| advanced.log_start));
        return log_starts.collect::<Vec<_>>().into_iter();
    }

    let partitions = outcomes.into_iter().map(|outcome| {
        let location = outcome.map(|advanced| advanced.location);
        (location, outcome)
    });
    let visits = broker.visit_led(partitions, async move |broker, partition, advanced| {
        let wait = timeout_at(deadline, await_followers(broker, &partition, advanced?));
        wait.await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    });
    visits.await
}

async fn await_followers(
    broker: &BrokerShard,
    partition: &Partition,
    advanced: Advanced,
) -> Result<Offset, ErrorCode> {
    loop {
        let next_change = broker.leaderships_changed();
        let log_start = partition.cursors().log_start;
        let low_watermark = broker
            .with_leadership(advanced.location, |leadership| leadership.low_watermark(log_start))
            .ok_or(ErrorCode::NotLeaderOrFollower)?;
        match low_watermark {
            Some(offset) if offset >= advanced.target => return Ok(offset),
            _ => next_change.await,
        }
    }
}

fn advance(partition: &Partition, deletion: &Deletion) -> Result<Advanced, ErrorCode> {
    let location = deletion.location?;
    let policy = partition.config().cleanup_policy;
    if policy.compact && !policy.delete {
        return Err(ErrorCode::PolicyViolation);
    }

    let before = partition.cursors();
    let target = target_offset(deletion.offset, &before)?;
    partition.advance_log_start(target).map_err(|_| ErrorCode::OffsetOutOfRange)?;
    if before.log_start < target {
        let name = partition.directory().file_name().unwrap_or_default().display();
        let records = format!("{name} from offset {} to before offset {target}", before.log_start);
        deletion.author.log("deleted the records of", &records);
    }
    Ok(Advanced { location, target, log_start: partition.cursors().log_start })
}

/// Resolves the offset in a request to the new log start.
fn target_offset(offset: i64, cursors: &Cursors) -> Result<Offset, ErrorCode> {
    if offset == HIGH_WATERMARK {
        return Ok(cursors.high_watermark);
    }
    match Offset::from_wire(offset) {
        Some(target) if target <= cursors.high_watermark => Ok(target),
        _ => Err(ErrorCode::OffsetOutOfRange),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_end_at_the_high_watermark() {
        let cursors = Cursors {
            log_start: Offset(10),
            high_watermark: Offset(20),
            log_end: Offset(30),
            next: Offset(30),
            durable_end: Offset(20),
            recovery_point: Offset(10),
        };
        let of = |offset| target_offset(offset, &cursors);
        assert_eq!(of(-1), Ok(Offset(20)));
        assert_eq!(of(0), Ok(Offset(0)), "what is gone already is no error");
        assert_eq!(of(20), Ok(Offset(20)));
        for beyond in [-2, 21, i64::MAX, i64::MIN] {
            assert_eq!(of(beyond), Err(ErrorCode::OffsetOutOfRange), "{beyond}");
        }
    }
}
