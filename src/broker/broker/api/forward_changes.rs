//! Makes the changes with which an operator can give up records that the hub lacks: those of the
//! forwarder's group, and the deletion of topics. Each logs and counts those records.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::broker::api::groups::ask;
use crate::broker::authorization::audit::Author;
use crate::broker::forward_status::backlog::{
    self, Backlog, Detail, MEASURING_TIME_MAX, Positions,
};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::config::FORWARD_GROUP;
use crate::coordinator::group::request::NewOffset;
use crate::coordinator::group::{GroupResponse, Request};
use crate::forward::metadata_of_reset;
use crate::logger;
use crate::shard::runtime;
use crate::units::{PartitionId, TopicId};
use crate::wire::error::ErrorCode;
use crate::wire::forward_status::decode_skip;

/// Backlogs by topic and partition.
type Backlogs<'a> = HashMap<(&'a str, i32), &'a Backlog>;

/// Makes an operator's commit or deletion in the forwarder's group.
///
/// # Errors
/// As [`ask`], and OFFSET_OUT_OF_RANGE for a skip that does not begin at the position.
pub(super) async fn change_group(
    broker: &BrokerShard,
    request: Request,
) -> Result<GroupResponse, ErrorCode> {
    to_completion(broker, |broker| async move { change_and_count(&broker, request).await }).await
}

/// Deletes topics, and returns an outcome for each.
pub(super) async fn delete_topics(
    broker: &BrokerShard,
    ids: Vec<TopicId>,
    author: Author,
) -> Vec<Result<(), Refusal>> {
    to_completion(broker, |broker| async move {
        let image = broker.image();
        let wanted: HashSet<TopicId> = ids.iter().copied().collect();
        let is_wanted = |topic: &Topic| wanted.contains(&topic.id);
        let backlogs = backlog::measure(&broker, is_wanted, Detail::Offsets).await;
        let outcomes = broker.delete_topics(ids.clone(), author).await;

        let deleted = ids.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
        let deleted = deleted.filter_map(|(id, _)| image.topic_by_id(*id));
        let deleted: HashSet<&str> = deleted.map(|topic| topic.name.as_str()).collect();
        for backlog in backlogs.iter().filter(|backlog| deleted.contains(&*backlog.topic)) {
            give_up(&broker, backlog, backlog.backlog_offsets, "the topic was deleted");
        }
        outcomes
    })
    .await
}

/// Runs a change as a task of its own. A request's future is dropped when its connection ends, and
/// a change that is under way would then be made without being counted.
async fn to_completion<T: Send + 'static, F: Future<Output = T> + 'static>(
    broker: &BrokerShard,
    change: impl FnOnce(Rc<BrokerShard>) -> F + Send + 'static,
) -> T {
    let (sender, receiver) = oneshot::channel();
    let start = |broker| async {
        runtime::spawn(async { drop(sender.send(change(broker).await)) });
    };
    broker.peers.ask(broker.shard, start).await.expect("a shard responds to itself");
    match receiver.await {
        Ok(outcome) => outcome,
        // The shard is dropping all of its tasks, including this request's.
        Err(_) => std::future::pending().await,
    }
}

async fn change_and_count(
    broker: &BrokerShard,
    mut request: Request,
) -> Result<GroupResponse, ErrorCode> {
    broker.served().await;
    // Between reading its positions and committing them, the forwarder would overwrite the change.
    let _exclusion = broker.shared.forward_positions.lock().await;
    let positions = backlog::positions(broker).await?;
    let deadline = Instant::now() + MEASURING_TIME_MAX;
    let all = backlog::measure_from(broker, Some(&positions), |_| true, Detail::Offsets, deadline);
    let all = all.await;
    let mut backlogs: Backlogs<'_> =
        all.iter().map(|backlog| ((&*backlog.topic, backlog.partition), backlog)).collect();

    if let Request::Commit(commit) = &mut request {
        for new in &mut commit.offsets {
            check_skip(new, &backlogs)?;
            prepare_reset(broker, new, &positions);
        }
    }
    let response = ask(broker, FORWARD_GROUP, request.clone()).await?;

    const DELETED: &str = "the position was deleted";
    match (&request, &response) {
        (Request::Commit(commit), GroupResponse::Commit(Ok(outcomes))) => {
            // If a request names a partition twice, its last offset counts.
            let made = commit.offsets.iter().zip(outcomes).filter(|(_, outcome)| outcome.is_ok());
            for (new, _) in made.rev() {
                if let Some(backlog) = backlogs.remove(&(&*new.topic, new.partition)) {
                    let cause = format!("the position was moved to offset {}", new.offset);
                    give_up(broker, backlog, backlog.offsets_before(new.offset), &cause);
                }
            }
        }
        (Request::DeleteOffsets(delete), GroupResponse::DeleteOffsets(Ok(outcomes))) => {
            let made = delete.partitions.iter().zip(outcomes);
            for ((topic, partition), _) in made.filter(|(_, outcome)| outcome.is_ok()) {
                if let Some(backlog) = backlogs.remove(&(topic.as_str(), *partition)) {
                    give_up(broker, backlog, backlog.offsets_lost_with_commit(), DELETED);
                }
            }
        }
        (_, GroupResponse::Delete(Ok(()))) => {
            for backlog in &all {
                give_up(broker, backlog, backlog.offsets_lost_with_commit(), DELETED);
            }
        }
        _ => {}
    }
    Ok(response)
}

/// Requires that a skip begins at the position, and ends within the log.
fn check_skip(new: &NewOffset, backlogs: &Backlogs<'_>) -> Result<(), ErrorCode> {
    let Some(expected) = new.metadata.as_deref().and_then(decode_skip) else { return Ok(()) };
    let is_valid = backlogs.get(&(&*new.topic, new.partition)).is_some_and(|backlog| {
        backlog.position == Some(expected)
            && expected < new.offset
            && Some(new.offset) <= backlog.high_watermark
    });
    if is_valid { Ok(()) } else { Err(ErrorCode::OffsetOutOfRange) }
}

/// Replaces the client's metadata, which the forwarder would take for a plan, and its leader epoch,
/// by which the forwarder notices that the log has lost its end.
fn prepare_reset(broker: &BrokerShard, new: &mut NewOffset, positions: &Positions) {
    let previous = positions.get(&*new.topic).and_then(|commits| commits.get(&new.partition));
    new.metadata = Some(metadata_of_reset(previous));
    let number = PartitionId(new.partition.cast_unsigned());
    let epoch = broker.image().topic(&new.topic).and_then(|topic| topic.leader_epoch(number));
    new.leader_epoch = epoch.map_or(-1, |epoch| epoch.0);
}

/// Logs and counts records that the hub will never get. Their number is `None` if it is unknown.
fn give_up(broker: &BrokerShard, backlog: &Backlog, records: Option<u64>, cause: &str) {
    let loss = match records {
        Some(0) => return,
        Some(1) => "1 record".to_owned(),
        Some(count) => format!("{count} records"),
        None => "an unknown number of records".to_owned(),
    };
    broker.shared.forwarding.skipped_records.fetch_add(records.unwrap_or(0), Ordering::Relaxed);
    let Backlog { topic, partition, .. } = backlog;
    logger::warn!("forwarding of {topic}-{partition}: {cause}, so the hub will never get {loss}");
}
