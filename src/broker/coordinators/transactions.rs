//! The transactions that this shard coordinates.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};

use crate::broker::broker_shard::BrokerShard;
use crate::broker::config::TransactionConfig;
use crate::broker::coordinators::internal_topic::{self, Kind};
use crate::broker::coordinators::markers;
use crate::broker::coordinators::store::Store;
use crate::broker::metadata::errors::Refusal;
use crate::coordinator::transactions::{
    Answer, Effect, Request, Settings, TransactionVersion, TransactionalId, Transactions,
};
use crate::shard::runtime;
use crate::units::{PartitionId, ProducerId};
use crate::wire::error::ErrorCode;

/// The transactions that this shard coordinates.
pub struct TransactionStore {
    store: Store<Transactions>,
    /// Who writes the markers of each decided transaction. After a coordinator was loaded again
    /// somebody else does, and the former one must not go on: the producer may be in its next
    /// transaction by then.
    rounds: RefCell<HashMap<TransactionalId, u64>>,
    next_round: Cell<u64>,
}

/// The right to write the markers of a transaction, as long as nobody else has it.
pub struct Round {
    broker: Rc<BrokerShard>,
    id: TransactionalId,
    number: u64,
}

impl Round {
    /// The shard that it is on.
    pub fn broker(&self) -> &Rc<BrokerShard> {
        &self.broker
    }

    /// Whether it still counts.
    pub fn is_current(&self) -> bool {
        let rounds = self.broker.coordinators.transactions.rounds.borrow();
        rounds.get(&self.id) == Some(&self.number)
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if self.is_current() {
            self.broker.coordinators.transactions.rounds.borrow_mut().remove(&self.id);
        }
    }
}

impl TransactionStore {
    /// A store without partitions, for a shard that is about to be made.
    pub fn new(broker: Weak<BrokerShard>, config: &TransactionConfig) -> TransactionStore {
        let settings = Settings {
            timeout_ms_max: config.timeout_ms_max,
            id_expiration_ms: config.id_expiration_ms,
            abort_interval_ms: config.abort_interval_ms,
            expiration_interval_ms: config.expiration_interval_ms,
            version: TransactionVersion::Two,
        };
        let act = move |partition, effect| {
            if let Some(broker) = broker.upgrade() {
                act(&broker, partition, effect);
            }
        };
        TransactionStore {
            store: Store::new(
                (Kind::Transactions, |broker| &broker.coordinators.transactions.store),
                settings,
                act,
            ),
            rounds: RefCell::default(),
            next_round: Cell::new(0),
        }
    }

    /// Follows the image that the shard shows now.
    pub fn follow(&self, broker: &BrokerShard) {
        self.store.follow(broker);
    }

    /// Puts a request to the coordinator of an id.
    ///
    /// # Errors
    /// INVALID_REQUEST for no id (Kafka's `TransactionCoordinator`); as [`Store::ask`].
    pub async fn ask(
        &self,
        broker: &BrokerShard,
        id: &str,
        request: Request,
    ) -> Result<Answer, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.store.ask(broker, id, request).await
    }

    /// Puts a request to the coordinator of one partition.
    ///
    /// # Errors
    /// As [`Store::ask`].
    pub async fn ask_partition(
        &self,
        id: PartitionId,
        request: Request,
    ) -> Result<Answer, ErrorCode> {
        self.store.ask_partition(id, request).await
    }

    /// Puts a request to every coordinator.
    ///
    /// # Errors
    /// As [`Store::ask_all`].
    pub async fn ask_all(
        &self,
        broker: &BrokerShard,
        request: impl Fn() -> Request + Clone + Send + 'static,
    ) -> Result<Vec<Answer>, ErrorCode> {
        self.store.ask_all(broker, request).await
    }

    fn round(&self, broker: &Rc<BrokerShard>, id: TransactionalId) -> Round {
        let number = self.next_round.get();
        self.next_round.set(number + 1);
        self.rounds.borrow_mut().insert(id.clone(), number);
        Round { broker: broker.clone(), id, number }
    }
}

fn act(broker: &Rc<BrokerShard>, partition: PartitionId, effect: Effect) {
    match effect {
        Effect::Markers(due) => {
            let round = broker.coordinators.transactions.round(broker, due.id.clone());
            runtime::spawn(markers::finish(round, partition, due));
        }
        Effect::NeedsProducerId(id) => {
            runtime::spawn(time_out(broker.clone(), partition, id));
        }
    }
}

/// Aborts a transaction that is open for too long and takes a new producer id. If that can't be
/// had the next look comes back to it.
async fn time_out(broker: Rc<BrokerShard>, partition: PartitionId, id: TransactionalId) {
    match broker.new_producer_id().await {
        Ok(fresh) => {
            let request = Request::TimeOut { id, fresh };
            let _ = broker.coordinators.transactions.ask_partition(partition, request).await;
        }
        Err(refusal) => tracing::warn!("transaction {id:?} can't be timed out: {refusal}"),
    }
}

impl BrokerShard {
    /// Puts a request to the coordinator of a transactional id on behalf of a partition.
    ///
    /// # Errors
    /// As [`Store::ask`]; COORDINATOR_NOT_AVAILABLE while there is no `__transaction_state`.
    pub async fn ask_transactions(
        &self,
        id: &TransactionalId,
        request: Request,
    ) -> Result<Answer, ErrorCode> {
        internal_topic::get(self, Kind::Transactions).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        self.coordinators.transactions.ask(self, id, request).await
    }

    /// Puts a request to the coordinator of an id that may take a new producer id.
    ///
    /// # Errors
    /// As [`Store::ask`], and when no producer id can be had.
    pub async fn ask_with_producer_id(
        &self,
        id: &str,
        request: impl Fn(Option<ProducerId>) -> Request,
    ) -> Result<Answer, Refusal> {
        let refused = |code: ErrorCode| Refusal::new(code, code.name());
        let store = &self.coordinators.transactions;
        let mut fresh = None;
        loop {
            match store.ask(self, id, request(fresh)).await.map_err(refused)? {
                Answer::NeedsProducerId => fresh = Some(self.new_producer_id().await?),
                answer => return Ok(answer),
            }
        }
    }
}
