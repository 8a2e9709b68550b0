//! DeleteRecords (21), versions 0 to 2: the log starts of partitions advance.
//!
//! - Offset -1 means the high watermark; what lies beyond it is error 1.
//! - A topic that is only compacted is error 44, an internal one 17.
//! - Whole segments before the new start go with the next look of retention; what is left of the
//!   start is kept in `log-start-offset-checkpoint`.
//! - The response waits for that file. Kafka's doesn't: it has other replicas to remember the
//!   start.
//! - In a cluster it also waits until every follower that is online starts there, and has the least
//!   of all starts. After the request's timeout it is error 7, and the records stay deleted.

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
    wanted: Offset,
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
    let wanted = request.topics.iter().flat_map(|wanted| {
        let topic = match caller.topic(Operation::Delete, &TopicKey::Name(wanted.name.0.clone())) {
            Ok(topic) if topic.name.is_internal() => Err(ErrorCode::InvalidTopicException),
            other => other,
        };
        wanted.partitions.iter().map(move |it| {
            let location = broker.location(topic.as_deref(), it.partition_index);
            let author = Author::of(caller.connection);
            (location, Deletion { location, offset: it.offset, author })
        })
    });
    let advanced =
        broker.visit_led(wanted, async |_, partition, deletion| advance(&partition, &deletion));
    let advanced = Vec::from_iter(advanced.await);
    let has_deleted = advanced.iter().flatten().any(|it| Offset(0) < it.log_start);
    let kept = if has_deleted { keep_starts(broker).await } else { Ok(()) };
    let advanced = advanced.into_iter().map(|outcome| outcome.and_then(|it| kept.map(|()| it)));
    let mut starts = low_watermarks(broker, advanced, deadline).await;
    let topics = request.topics.into_iter().map(|wanted| {
        let partitions = wanted.partitions.iter().zip(&mut starts).map(|(it, outcome)| {
            let index = it.partition_index;
            let result = DeleteRecordsPartitionResult::default().with_partition_index(index);
            match outcome {
                Ok(log_start) => result.with_low_watermark(log_start.to_wire()),
                Err(code) => result.with_low_watermark(-1).with_error_code(code.to_wire()),
            }
        });
        let partitions = partitions.collect();
        DeleteRecordsTopicResult::default().with_name(wanted.name).with_partitions(partitions)
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

async fn keep_starts(broker: &BrokerShard) -> Result<(), ErrorCode> {
    match broker.checkpoint().await {
        // Deleting records is how a full disk is freed.
        Err(refusal) if refusal.code == ErrorCode::KafkaStorageError => {
            broker.log_client_fault(|| {
                format!("a crash may bring deleted records back: {}", refusal.message)
            });
            Ok(())
        }
        written => written.map_err(|refusal| refusal.code),
    }
}

/// The least log start of each partition's replicas, once all have followed.
async fn low_watermarks(
    broker: &BrokerShard,
    advanced: impl Iterator<Item = Result<Advanced, ErrorCode>>,
    deadline: Instant,
) -> std::vec::IntoIter<Result<Offset, ErrorCode>> {
    if !broker.is_member() {
        return Vec::from_iter(advanced.map(|it| Ok(it?.log_start))).into_iter();
    }
    let wanted = advanced.map(|advanced| (advanced.map(|it| it.location), advanced));
    let visited = broker.visit_led(wanted, async move |broker, partition, advanced| {
        let followed = timeout_at(deadline, await_followers(broker, &partition, advanced?));
        followed.await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    });
    visited.await
}

async fn await_followers(
    broker: &BrokerShard,
    partition: &Partition,
    Advanced { location, wanted, .. }: Advanced,
) -> Result<Offset, ErrorCode> {
    loop {
        let changed = broker.leaderships_changed();
        let log_start = partition.cursors().log_start;
        let least = broker.with_leadership(location, |it| it.low_watermark(log_start));
        match least.ok_or(ErrorCode::NotLeaderOrFollower)? {
            Some(least) if wanted <= least => return Ok(least),
            _ => changed.await,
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
    let to = target(deletion.offset, &before)?;
    partition.advance_log_start(to).map_err(|_| ErrorCode::OffsetOutOfRange)?;
    if before.log_start < to {
        let name = partition.directory().file_name().unwrap_or_default().display();
        let records = format!("{name} from offset {} to before offset {to}", before.log_start);
        deletion.author.log("deleted the records of", &records);
    }
    Ok(Advanced { location, wanted: to, log_start: partition.cursors().log_start })
}

/// The offset that a request means.
fn target(offset: i64, cursors: &Cursors) -> Result<Offset, ErrorCode> {
    match offset {
        HIGH_WATERMARK => Ok(cursors.high_watermark),
        _ => Offset::from_wire(offset)
            .filter(|to| *to <= cursors.high_watermark)
            .ok_or(ErrorCode::OffsetOutOfRange),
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
        let of = |offset| target(offset, &cursors);
        assert_eq!(of(-1), Ok(Offset(20)));
        assert_eq!(of(0), Ok(Offset(0)), "what is gone already is no error");
        assert_eq!(of(20), Ok(Offset(20)));
        for beyond in [-2, 21, i64::MAX, i64::MIN] {
            assert_eq!(of(beyond), Err(ErrorCode::OffsetOutOfRange), "{beyond}");
        }
    }
}
