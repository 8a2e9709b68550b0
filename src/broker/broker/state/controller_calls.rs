//! A shard's requests to the cluster's active controller, on behalf of its clients.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::broker::metadata::errors::Refusal;
use crate::broker::state::commands::ProducerIdBlock;
use crate::broker::state::membership::Membership;
use crate::client::ControllerClient;
use crate::format::names::TopicName;
use crate::shard::runtime;
use crate::units::BrokerId;
use crate::wire::cluster::{AllocateProducerIds, Call};
use crate::wire::error::ErrorCode;

/// The most relayed requests that one shard has in flight. Further requests wait.
pub const RELAYED_MAX: usize = 4;

/// The time after which a producer that waits for an id is told to ask again.
pub const PRODUCER_ID_WAIT_MAX: Duration = Duration::from_secs(5);

/// The next block of producer ids is requested when this many are left. That is a tenth of a block,
/// as in Kafka.
pub const PRODUCER_IDS_LOW: i64 = 100;

/// A shard's connections to the controller. They are unused in standalone mode.
pub struct ControllerCalls {
    /// The connections for administrative requests, and for creating topics automatically.
    pub relayed: Connections,
    /// The topics that are being created automatically.
    pub creating: RefCell<HashSet<TopicName>>,
    /// The internal topics for which a shortage of brokers has already been logged.
    pub lacking_brokers: RefCell<HashSet<TopicName>>,
    /// The connection for producer ids. It is separate, so that no slow administrative request
    /// holds up producers.
    producer_ids: Rc<Connections>,
}

/// Connections to the active controller, made when they are first needed.
pub struct Connections {
    idle: RefCell<Vec<ControllerClient>>,
    /// Has a permit for each request that may be in flight.
    permits: Semaphore,
}

impl Default for ControllerCalls {
    fn default() -> ControllerCalls {
        ControllerCalls {
            relayed: Connections::new(RELAYED_MAX),
            creating: RefCell::default(),
            lacking_brokers: RefCell::default(),
            producer_ids: Rc::new(Connections::new(1)),
        }
    }
}

impl ControllerCalls {
    /// Returns a block of producer ids that no other broker has.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS, after which producers ask again, as in Kafka.
    pub async fn allocate_producer_ids(
        &self,
        cluster: &Membership,
        broker: BrokerId,
        deadline: Instant,
    ) -> Result<ProducerIdBlock, Refusal> {
        let spare = cluster.spare_producer_ids().take();
        match spare {
            Some(block) => Ok(block),
            None => self.producer_ids.allocate(cluster, broker, deadline).await,
        }
    }

    /// Requests the next block in the background. If that fails, the block is requested again when
    /// it is needed.
    pub fn allocate_ahead(&self, cluster: &Arc<Membership>, broker: BrokerId) {
        if cluster.spare_producer_ids().is_some() {
            return;
        }
        let connections = self.producer_ids.clone();
        let cluster = cluster.clone();
        runtime::spawn(async move {
            let deadline = Instant::now() + PRODUCER_ID_WAIT_MAX;
            if let Ok(block) = connections.allocate(&cluster, broker, deadline).await {
                *cluster.spare_producer_ids() = Some(block);
            }
        });
    }
}

impl Connections {
    fn new(connections_max: usize) -> Connections {
        Connections { idle: RefCell::default(), permits: Semaphore::new(connections_max) }
    }

    /// Asks the controller for a block of producer ids.
    async fn allocate(
        &self,
        cluster: &Membership,
        broker: BrokerId,
        deadline: Instant,
    ) -> Result<ProducerIdBlock, Refusal> {
        let request = AllocateProducerIds { broker, broker_epoch: cluster.broker_epoch() };
        let why = match self.call(cluster, &request, deadline).await {
            Ok(Ok(ids)) => return Ok(ProducerIdBlock { next: ids.start, end: ids.end }),
            Ok(Err(code)) => format!("the controller answers {code}"),
            Err(refusal) => refusal.message,
        };
        Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, format!("no producer ids: {why}")))
    }

    /// Sends a request to the active controller. Nothing is sent after the deadline.
    ///
    /// # Errors
    /// REQUEST_TIMED_OUT with the reason. The request may still have taken effect.
    pub async fn call<C: Call>(
        &self,
        cluster: &Membership,
        request: &C,
        deadline: Instant,
    ) -> Result<C::Response, Refusal> {
        let timed_out = |why: String| Refusal::new(ErrorCode::RequestTimedOut, why);
        let permit = timeout_at(deadline, self.permits.acquire()).await;
        let time_left = deadline.saturating_duration_since(Instant::now());
        if permit.is_err() || time_left.is_zero() {
            return Err(timed_out("the controller has not answered earlier requests".to_owned()));
        }

        let idle = self.idle.borrow_mut().pop();
        let mut client = idle.unwrap_or_else(|| ControllerClient::new(cluster.controllers.clone()));
        let response = client.call(request, time_left).await;
        self.idle.borrow_mut().push(client);
        response.map_err(|error| timed_out(error.to_string()))
    }
}
