//! Calls to the share coordinator of a share-partition, on this broker or another.
//!
//! The functions work on any shard. They retry for a few seconds while the coordinator moves or
//! loads, and then return COORDINATOR_NOT_AVAILABLE. The operation may still take effect later.

mod attempt;
use attempt::Awaits;
pub use attempt::ask_here;

pub mod lost;

pub mod pruning;

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::backoff::Backoff;
use crate::broker::cluster::automatic_topics;
use crate::broker::coordinator_routing::{ensure_internal_topic, internal_topic};
use crate::broker::coordinators::Kind;
use crate::broker::state::BrokerShard;
use crate::broker::state::call_entries::UNANSWERED;
use crate::format::share_state::{
    DeliveryState, Initialization, ShareKey, StateOperation, StateSummary, StoredState,
};
use crate::units::LeaderEpoch;
use crate::wire::error::ErrorCode;
use crate::wire::share_state::StateOutcome;

/// No operation is repeated later than this after the call.
const RETRY_FOR: Duration = Duration::from_secs(5);

/// The pause before a request to the share coordinator is repeated.
const BACKOFF: Backoff = Backoff::from_millis(10, 320);

/// The operations of one call that are under way at a time.
const IN_FLIGHT_MAX: usize = 500;

/// Why a leader's call has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallError {
    /// The share coordinator has no such state. [`lost`] tells whether it should have one.
    Uninitialized,
    /// The call has failed with another code.
    Failed(ErrorCode),
}

impl From<ErrorCode> for CallError {
    /// Only a share coordinator answers INVALID_REQUEST here. A group name that no coordinator
    /// would accept fails earlier, with INVALID_GROUP_ID.
    fn from(code: ErrorCode) -> CallError {
        if code == ErrorCode::InvalidRequest {
            CallError::Uninitialized
        } else {
            CallError::Failed(code)
        }
    }
}

/// Replaces each state by an empty one.
pub async fn initialize(
    broker: &Rc<BrokerShard>,
    states: Vec<(ShareKey, Initialization)>,
) -> Vec<Result<(), ErrorCode>> {
    if !states.is_empty()
        && let Err(code) = ensure_topic(broker).await
    {
        return vec![Err(code); states.len()];
    }
    let operations =
        states.into_iter().map(|(key, wanted)| (key, StateOperation::Initialize(wanted)));
    let outcomes = ask_all(broker, operations.collect()).await;
    outcomes.into_iter().map(|outcome| outcome.map(drop)).collect()
}

/// Replaces an existing state by an empty one, for its leader.
///
/// # Errors
/// FENCED_STATE_EPOCH and COORDINATOR_NOT_AVAILABLE.
pub async fn initialize_one(
    broker: &BrokerShard,
    key: &ShareKey,
    wanted: Initialization,
) -> Result<(), CallError> {
    ask_one(broker, key, StateOperation::Initialize(wanted)).await.map(drop)
}

/// Returns a state without its batches, for its leader. An unknown one has no start offset.
///
/// # Errors
/// As [`read`], except for the fencing.
pub async fn summarize_one(
    broker: &Rc<BrokerShard>,
    key: &ShareKey,
) -> Result<StateSummary, CallError> {
    ensure_topic(broker).await?;
    let state = ask_one(broker, key, StateOperation::Summarize).await?;
    Ok(state.summary())
}

/// Returns the state as its last leader would read it, which changes nothing.
///
/// # Errors
/// As [`read`]. A standalone broker is fenced too.
pub async fn peek(
    broker: &BrokerShard,
    key: &ShareKey,
    last_leader_epoch: LeaderEpoch,
) -> Result<StoredState, CallError> {
    ask_one(broker, key, StateOperation::Read(last_leader_epoch)).await
}

/// Returns the state, and fences earlier leaders. Its done count is -1 if it comes from another
/// broker. Records that await a dead-letter topic are returned as archived.
///
/// # Errors
/// [`CallError::Uninitialized`], INVALID_GROUP_ID, FENCED_LEADER_EPOCH, UNKNOWN_TOPIC_OR_PARTITION
/// and COORDINATOR_NOT_AVAILABLE.
pub async fn read(
    broker: &Rc<BrokerShard>,
    key: &ShareKey,
    leader_epoch: LeaderEpoch,
) -> Result<StoredState, CallError> {
    ensure_topic(broker).await?;
    let mut outcome = ask_one(broker, key, StateOperation::Read(leader_epoch)).await;
    // A standalone broker is the only leader, although rebuilt metadata may have lower epochs.
    if outcome == Err(CallError::Failed(ErrorCode::FencedLeaderEpoch)) && !broker.is_member() {
        outcome = ask_one(broker, key, StateOperation::Read(LeaderEpoch::NONE)).await;
    }
    let mut state = StoredState { leader_epoch, ..outcome? };
    for batch in &mut state.batches {
        if batch.state == DeliveryState::Archiving {
            batch.state = DeliveryState::Archived;
        }
    }
    Ok(state)
}

/// Merges a change into the state, and returns once it is as durable as an offset commit.
///
/// # Errors
/// As [`read`]; FENCED_STATE_EPOCH, and POLICY_VIOLATION at the limit of ranges.
pub async fn write(
    broker: &Rc<BrokerShard>,
    key: &ShareKey,
    mut change: StoredState,
) -> Result<(), CallError> {
    if !broker.is_member() {
        change.leader_epoch = LeaderEpoch::NONE;
    }
    ask_one(broker, key, StateOperation::Write(change)).await.map(drop)
}

/// Returns each state without its batches. An unknown one has no start offset.
pub async fn summarize(
    broker: &Rc<BrokerShard>,
    keys: Vec<ShareKey>,
) -> Vec<Result<StateSummary, ErrorCode>> {
    let outcomes = ask_if_stored(broker, keys, StateOperation::Summarize).await;
    outcomes.into_iter().map(|outcome| outcome.map(|state| state.summary())).collect()
}

/// Deletes each state. The state of a deleted topic counts as deleted, since its coordinator
/// removes it anyway.
pub async fn delete(broker: &Rc<BrokerShard>, keys: Vec<ShareKey>) -> Vec<Result<(), ErrorCode>> {
    let outcomes = ask_if_stored(broker, keys, StateOperation::Delete).await;
    let deleted = outcomes.into_iter().map(|outcome| match outcome {
        Ok(_) | Err(ErrorCode::UnknownTopicOrPartition) => Ok(()),
        Err(code) => Err(code),
    });
    deleted.collect()
}

/// Without the internal topic nothing is stored. A group can therefore be described and deleted
/// in a cluster that is too small to create that topic.
async fn ask_if_stored(
    broker: &BrokerShard,
    keys: Vec<ShareKey>,
    operation: StateOperation,
) -> Vec<StateOutcome> {
    broker.served().await;
    if internal_topic(broker, Kind::ShareState).is_none() {
        return vec![Ok(StoredState::UNKNOWN); keys.len()];
    }
    ask_all(broker, keys.into_iter().map(|key| (key, operation.clone())).collect()).await
}

async fn ask_one(
    broker: &BrokerShard,
    key: &ShareKey,
    operation: StateOperation,
) -> Result<StoredState, CallError> {
    let until = Instant::now() + RETRY_FOR;
    ask(broker, key, &operation, Awaits::OneKey, until).await.map_err(CallError::from)
}

async fn ask_all(
    broker: &BrokerShard,
    operations: Vec<(ShareKey, StateOperation)>,
) -> Vec<StateOutcome> {
    let until = Instant::now() + RETRY_FOR;
    let unavailable: StateOutcome = Err(ErrorCode::CoordinatorNotAvailable);
    let mut outcomes = Vec::new();
    for chunk in operations.chunks(IN_FLIGHT_MAX) {
        let calls = chunk
            .iter()
            .map(|(key, operation)| ask(broker, key, operation, Awaits::AllKeys, until));
        let responses = join_all(calls).await;
        let has_stalled = responses.contains(&unavailable);
        outcomes.extend(responses);
        // A coordinator that stalls would cost each further chunk its timeout.
        if has_stalled {
            break;
        }
    }
    outcomes.resize(operations.len(), unavailable);
    outcomes
}

async fn ask(
    broker: &BrokerShard,
    key: &ShareKey,
    operation: &StateOperation,
    awaits: Awaits,
    until: Instant,
) -> StateOutcome {
    let mut pause = BACKOFF.first;
    loop {
        match attempt::ask(broker, key, operation.clone(), awaits).await {
            // The unanswered request may still arrive, and would empty the state after a retry has
            // succeeded. Only a higher state epoch fences it, so the caller has to try again.
            Err(UNANSWERED) if matches!(operation, StateOperation::Initialize(_)) => {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            Err(code) if is_retriable(broker, key, code) => {}
            outcome => return outcome,
        }
        if until < Instant::now() + pause {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        sleep(pause).await;
        pause = BACKOFF.after(pause);
    }
}

fn is_retriable(broker: &BrokerShard, key: &ShareKey, code: ErrorCode) -> bool {
    match code {
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | UNANSWERED => true,
        // The coordinator may not have heard of a new partition yet.
        ErrorCode::UnknownTopicOrPartition => {
            let image = broker.image();
            let topic = image.topic_by_id(key.topic);
            topic.is_some_and(|topic| key.partition.0 < topic.partition_count())
        }
        _ => false,
    }
}

async fn ensure_topic(broker: &Rc<BrokerShard>) -> Result<(), ErrorCode> {
    const LOOK_EVERY: Duration = Duration::from_millis(50);
    broker.served().await;
    if !broker.is_member() {
        if let Err(refusal) = ensure_internal_topic(broker, Kind::ShareState).await {
            broker.log_client_fault(|| format!("share groups get no records: {}", refusal.message));
            return Err(refusal.code);
        }
        return Ok(());
    }
    let until = Instant::now() + RETRY_FOR;
    while internal_topic(broker, Kind::ShareState).is_none() {
        if until < Instant::now() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        automatic_topics::create_internal(broker, Kind::ShareState);
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}
