//! Sends a request to the coordinator of its key, on whichever shard.
//!
//! A key belongs to the partition of the internal topic that its hash names. The first
//! FindCoordinator creates that topic.

use std::rc::Rc;
use std::sync::Arc;

use crate::broker::coordinators::{Coordinators, Kind, Store};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::share::ShareCoordinator;
use crate::coordinator::transactions::Transactions;
use crate::coordinator::{Coordinator, partition_for};
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// What a client hears of a coordinator whose shard is unresponsive.
pub const UNRESPONSIVE: ErrorCode = ErrorCode::CoordinatorNotAvailable;

/// Routes to the coordinators of groups.
pub const GROUPS: Router<GroupCoordinator> = Router { kind: Kind::Groups, store: |it| &it.groups };

/// Routes to the coordinators of transactions.
pub const TRANSACTIONS: Router<Transactions> =
    Router { kind: Kind::Transactions, store: |it| &it.transactions };

/// Routes to the share coordinators.
pub const SHARE_STATE: Router<ShareCoordinator> =
    Router { kind: Kind::ShareState, store: |it| &it.shares };

/// Routes to the coordinators of one kind.
pub struct Router<C: Coordinator> {
    kind: Kind,
    store: fn(&Coordinators) -> &Store<C>,
}

impl<C: Coordinator> Router<C> {
    /// Puts a request to the coordinator of a key, and waits for its response.
    ///
    /// # Errors
    /// As [`locate`] and [`Store::ask_partition`]; [`UNRESPONSIVE`].
    pub async fn ask(
        self,
        broker: &BrokerShard,
        key: &str,
        request: C::Request,
    ) -> Result<C::Response, ErrorCode> {
        let location = locate(broker, self.kind, key)?;
        let store = self.store;
        let call = move |broker: Rc<BrokerShard>| async move {
            broker.open_all([location]).await;
            store(&broker.coordinators).ask_partition(location.partition, request).await
        };
        broker.peers.ask(location.shard, call).await.unwrap_or(Err(UNRESPONSIVE))
    }

    /// Asks every coordinator of this broker for a listing.
    ///
    /// # Errors
    /// The first error: COORDINATOR_LOAD_IN_PROGRESS when one isn't loaded.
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
        let mut responses = Vec::new();
        for asked in Vec::from_iter((0..broker.shared.shards).map(ask)) {
            responses.extend(asked.await.unwrap_or(Err(UNRESPONSIVE))?);
        }
        Ok(responses)
    }
}

/// The partition that has a key's state, and its shard.
///
/// # Errors
/// NOT_COORDINATOR while there is no internal topic, and when this broker doesn't lead it.
pub fn locate(broker: &BrokerShard, kind: Kind, key: &str) -> Result<Location, ErrorCode> {
    let topic = internal_topic(broker, kind).ok_or(ErrorCode::NotCoordinator)?;
    let number = partition_for(key, topic.partition_count()).0.cast_signed();
    broker.location(Ok(&topic), number).map_err(|_| ErrorCode::NotCoordinator)
}

/// The internal topic; `None` before somebody needed it.
pub fn internal_topic(broker: &BrokerShard, kind: Kind) -> Option<Arc<Topic>> {
    broker.image().topic(kind.topic_name()).cloned()
}

/// The internal topic of a standalone broker, created if it isn't there.
///
/// # Errors
/// COORDINATOR_NOT_AVAILABLE when it can't be created; the reason is for the log, and the next
/// request tries again.
pub async fn ensure_internal_topic(
    broker: &BrokerShard,
    kind: Kind,
) -> Result<Arc<Topic>, Refusal> {
    if let Some(topic) = internal_topic(broker, kind) {
        return Ok(topic);
    }
    let new = kind.new_topic(&broker.shared.config.coordinators);
    let made = broker.create_topics(vec![new]).await.pop().expect("every topic is answered");
    match (made, internal_topic(broker, kind)) {
        // Somebody else may have been faster.
        (Ok(topic), _) | (Err(_), Some(topic)) => Ok(topic),
        (Err(refusal), None) => {
            let message = format!("{} can't be made: {}", kind.topic_name(), refusal.message);
            Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message))
        }
    }
}

/// Opens this shard's partitions of an internal topic.
///
/// # Errors
/// COORDINATOR_LOAD_IN_PROGRESS if one of them is still pending.
pub async fn open_own_partitions(broker: &BrokerShard, kind: Kind) -> Result<(), ErrorCode> {
    let Some(topic) = internal_topic(broker, kind) else { return Ok(()) };
    let location = |it: PartitionId| broker.location(Ok(&topic), it.0.cast_signed()).ok();
    // Those of other shards are not pending here.
    broker.open_all(topic.partitions().filter_map(location)).await;
    if topic.partitions().filter_map(location).any(|it| broker.is_pending(it.topic, it.partition)) {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    Ok(())
}
