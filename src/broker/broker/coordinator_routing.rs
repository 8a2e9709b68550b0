//! Sends a request to the coordinator of its key, which may be on any shard.
//!
//! A key is a group id, a transactional id or a share-partition. Its hash selects a partition of
//! the internal topic. The first FindCoordinator request creates that topic.

use std::rc::Rc;
use std::sync::Arc;

use crate::broker::coordinators::{Coordinators, Kind, Store};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Topic;
use crate::broker::overtaking;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::share::ShareCoordinator;
use crate::coordinator::transactions::Transactions;
use crate::coordinator::{Coordinator, partition_for};
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// The error that a client gets when the coordinator's shard is unresponsive.
pub const UNRESPONSIVE: ErrorCode = ErrorCode::CoordinatorNotAvailable;

/// Routes to the coordinators of groups.
pub const GROUPS: Router<GroupCoordinator> =
    Router { kind: Kind::Groups, store: |coordinators| &coordinators.groups };

/// Routes to the coordinators of transactions.
pub const TRANSACTIONS: Router<Transactions> =
    Router { kind: Kind::Transactions, store: |coordinators| &coordinators.transactions };

/// Routes to the share coordinators.
pub const SHARE_STATE: Router<ShareCoordinator> =
    Router { kind: Kind::ShareState, store: |coordinators| &coordinators.shares };

/// Routes to the coordinators of one kind.
pub struct Router<C: Coordinator> {
    kind: Kind,
    /// Selects the store of that kind among a shard's coordinators.
    store: fn(&Coordinators) -> &Store<C>,
}

impl<C: Coordinator> Router<C> {
    /// Sends a request to the coordinator of a key, and waits for the response.
    ///
    /// # Errors
    /// The errors of [`locate`] and [`Store::ask_partition`], and [`UNRESPONSIVE`].
    pub async fn ask(
        self,
        broker: &BrokerShard,
        key: &str,
        request: C::Request,
    ) -> Result<C::Response, ErrorCode> {
        let location = locate(broker, self.kind, key)?;
        let Router { kind, store } = self;
        let call = move |broker: Rc<BrokerShard>| async move {
            broker.open_all([location]).await;
            if kind == Kind::Groups {
                overtaking::catch_up(&broker, location.partition).await;
            }
            store(&broker.coordinators).ask_partition(location.partition, request).await
        };
        broker.peers.ask(location.shard, call).await.unwrap_or(Err(UNRESPONSIVE))
    }

    /// Asks every coordinator of this broker for a listing.
    ///
    /// # Errors
    /// The first error of any coordinator, such as COORDINATOR_LOAD_IN_PROGRESS.
    pub async fn list_all(
        self,
        broker: &BrokerShard,
        request: impl Fn() -> C::Request + Clone + Send + 'static,
    ) -> Result<Vec<C::Response>, ErrorCode> {
        let ask = |shard| {
            let kind = self.kind;
            let store = self.store;
            let request = request.clone();
            broker.peers.ask(shard, move |broker| async move {
                open_own_partitions(&broker, kind).await?;
                store(&broker.coordinators).list_each(request).await
            })
        };
        // All shards are asked before the first is awaited, so that they work in parallel.
        let calls: Vec<_> = (0..broker.shared.shards).map(ask).collect();

        let mut responses = Vec::new();
        for call in calls {
            let shard_responses = call.await.unwrap_or(Err(UNRESPONSIVE))?;
            responses.extend(shard_responses);
        }
        Ok(responses)
    }
}

/// Finds the partition that has a key's state, and the shard of that partition.
///
/// # Errors
/// NOT_COORDINATOR if the internal topic does not exist, or if this broker does not lead the
/// partition.
pub fn locate(broker: &BrokerShard, kind: Kind, key: &str) -> Result<Location, ErrorCode> {
    let topic = internal_topic(broker, kind).ok_or(ErrorCode::NotCoordinator)?;
    let number = partition_for(key, topic.partition_count()).0.cast_signed();
    broker.location(Ok(&topic), number).map_err(|_| ErrorCode::NotCoordinator)
}

/// Returns the internal topic, or `None` if it has not been created yet.
pub fn internal_topic(broker: &BrokerShard, kind: Kind) -> Option<Arc<Topic>> {
    broker.image().topic(kind.topic_name()).cloned()
}

/// Returns the internal topic of a standalone broker, and creates it first if it is missing.
///
/// # Errors
/// COORDINATOR_NOT_AVAILABLE if the topic can't be created. The message is meant for the log. The
/// next request tries again.
pub async fn ensure_internal_topic(
    broker: &BrokerShard,
    kind: Kind,
) -> Result<Arc<Topic>, Refusal> {
    if let Some(topic) = internal_topic(broker, kind) {
        return Ok(topic);
    }
    let new_topic = kind.new_topic(&broker.shared.config.coordinators);
    let mut outcomes = broker.create_topics(vec![new_topic]).await;
    let refusal = match outcomes.pop().expect("every topic is answered") {
        Ok(topic) => return Ok(topic),
        Err(refusal) => refusal,
    };

    // Another request may have created the topic meanwhile.
    if let Some(topic) = internal_topic(broker, kind) {
        return Ok(topic);
    }
    let message = format!("{} can't be made: {}", kind.topic_name(), refusal.message);
    Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message))
}

/// Opens this shard's partitions of an internal topic.
///
/// # Errors
/// COORDINATOR_LOAD_IN_PROGRESS if one of them has yet to be opened after the wait.
pub async fn open_own_partitions(broker: &BrokerShard, kind: Kind) -> Result<(), ErrorCode> {
    let Some(topic) = internal_topic(broker, kind) else { return Ok(()) };
    let location_if_led =
        |partition: PartitionId| broker.location(Ok(&topic), partition.0.cast_signed()).ok();

    // The partitions of other shards are never pending on this one, so they are ignored.
    broker.open_all(topic.partitions().filter_map(location_if_led)).await;

    let mut locations = topic.partitions().filter_map(location_if_led);
    if locations.any(|location| broker.is_pending(location.topic, location.partition)) {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    Ok(())
}
