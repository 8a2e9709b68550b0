//! One attempt to reach the share coordinator of a key.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::broker::coordinator_routing::{SHARE_STATE, internal_topic, locate};
use crate::broker::coordinators::Kind;
use crate::broker::state::BrokerShard;
use crate::broker::state::broker_calls::Group;
use crate::broker::state::call_entries::{StateEntry, UNANSWERED};
use crate::coordinator::partition_for;
use crate::coordinator::share::{StateError, StateRequest};
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::format::share_state::{ShareKey, StateOperation};
use crate::units::{BrokerId, PartitionId};
use crate::wire::error::ErrorCode;
use crate::wire::share_state::{StateOutcome, api_of};

/// How often an unanswered call checks that its broker is still the coordinator.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The time that another broker has for its response, beyond `share.coordinator.write.timeout.ms`.
const GRACE: Duration = Duration::from_secs(5);

/// The responses that a caller waits for, which decides what may share a request to another broker.
#[derive(Clone, Copy)]
pub(super) enum Awaits {
    /// A leader waits for one key, and a stalled coordinator of another key must not hold it up.
    OneKey,
    /// The caller waits for all its keys anyway.
    AllKeys,
}

/// A share coordinator on another broker.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Remote {
    leader: BrokerId,
    partition: PartitionId,
}

/// Asks the coordinator of a key, which has to be on this broker.
///
/// # Errors
/// The coordinator's refusal, or an error of
/// [`Router::ask`](crate::broker::coordinator_routing::Router::ask).
pub async fn ask_here(
    broker: &BrokerShard,
    key: &ShareKey,
    operation: StateOperation,
) -> StateOutcome {
    let text = key.to_string();
    let is_task = matches!(operation, StateOperation::Initialize(_) | StateOperation::Delete);
    let request = StateRequest::Operate(key.clone(), operation);
    let response = SHARE_STATE.ask(broker, &text, request).await?;
    // The group is about to store that this state exists, or is gone. In the page-cache mode a
    // power cut could keep that record and lose this one. The queue would then stop until it is
    // reset, or continue with deleted progress.
    if is_task && response.is_ok() {
        sync(broker, &text).await?;
    }
    let full = |why: &str| {
        let partition = || broker.partition_name((key.topic, key.partition));
        broker.log_client_fault(|| {
            format!("share group {:?} is held up in {}: {why}", key.group, partition())
        });
        ErrorCode::PolicyViolation
    };
    response.map_err(|error| match error {
        StateError::Invalid => ErrorCode::InvalidRequest,
        StateError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        StateError::FencedLeader => ErrorCode::FencedLeaderEpoch,
        StateError::FencedState => ErrorCode::FencedStateEpoch,
        StateError::TooManyStates => full(
            "its share coordinator is full; delete unused share groups, or raise the memory budget",
        ),
        StateError::TooManyRanges => full(
            "its share coordinator has too many ranges of unfinished records; delete unused share \
             groups, raise the memory budget, or lower share.partition.max.record.locks",
        ),
    })
}

/// Asks the coordinator of a key, wherever it is.
pub(super) async fn ask(
    broker: &BrokerShard,
    key: &ShareKey,
    operation: StateOperation,
    awaits: Awaits,
) -> StateOutcome {
    // Another broker would answer such a name with nothing, or close the connection.
    if key.group.is_empty() || TEXT_BYTES_MAX < key.group.len() {
        return Err(ErrorCode::InvalidGroupId);
    }
    match Remote::of(broker, key) {
        Some(remote) => Box::pin(remote.ask(broker, key, operation, awaits)).await,
        None => ask_here(broker, key, operation).await,
    }
}

async fn sync(broker: &BrokerShard, key: &str) -> Result<(), ErrorCode> {
    let location = locate(broker, Kind::ShareState, key)?;
    let synced = broker.peers.ask(location.shard, move |broker| async move {
        match broker.open_partition(location.topic, location.partition) {
            Some(log) => log.sync_stored().await,
            None => false,
        }
    });
    if synced.await.unwrap_or(false) { Ok(()) } else { Err(ErrorCode::CoordinatorNotAvailable) }
}

impl Remote {
    /// `None` if this broker is the coordinator, or none is.
    fn of(broker: &BrokerShard, key: &ShareKey) -> Option<Remote> {
        broker.shared.cluster.as_ref()?;
        let topic = internal_topic(broker, Kind::ShareState)?;
        let partition = partition_for(&key.to_string(), topic.partition_count());
        let leader = topic.registration(partition)?.leader()?;
        (leader != broker.shared.node).then_some(Remote { leader, partition })
    }

    async fn ask(
        self,
        broker: &BrokerShard,
        key: &ShareKey,
        operation: StateOperation,
        awaits: Awaits,
    ) -> StateOutcome {
        let awaited = match awaits {
            Awaits::OneKey => Some(self.partition),
            Awaits::AllKeys => None,
        };
        let group =
            Group::SharePartitions { api: api_of(&operation), group: key.group.clone(), awaited };
        let timeout_ms = broker.shared.config.coordinators.shares.write_timeout_ms;
        let until = Instant::now() + Duration::from_millis(timeout_ms) + GRACE;
        let given_up = async {
            sleep(LOOK_EVERY).await;
            while Instant::now() < until && Remote::of(broker, key) == Some(self) {
                sleep(LOOK_EVERY).await;
            }
        };
        let entry = StateEntry { key: key.clone(), operation };
        let called = broker.broker_calls.share_state.call(broker, self.leader, group, entry);
        tokio::select! {
            biased;
            outcome = called => outcome.unwrap_or(Err(UNANSWERED)),
            () = given_up => Err(UNANSWERED),
        }
    }
}
