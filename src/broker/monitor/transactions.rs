//! Open transactions, which keep `read_committed` consumers from reading on.
//!
//! Ages are by this server's clock, since a producer may give its records any time. A partition
//! knows when it first saw a transaction, which after a restart is when it was opened. The
//! coordinator has the true beginning in its log, so the larger of the two ages counts.

use std::time::Duration;

use crate::broker::state::BrokerShard;
use crate::coordinator::transactions::{Described, TransactionalId};
use crate::log::producers::OpenTransaction;
use crate::units::{Offset, PartitionId, ProducerId, Timestamp};

/// A partition's oldest open transaction.
#[derive(Clone, Copy)]
pub struct Oldest {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    pub age: Duration,
}

/// A transaction that its coordinator has not finished.
pub struct Unfinished {
    pub id: TransactionalId,
    pub producer_id: ProducerId,
    pub age: Duration,
}

impl Oldest {
    pub fn of(open: OpenTransaction, now: Timestamp) -> Oldest {
        let OpenTransaction { producer_id, first_offset, first_seen } = open;
        Oldest { producer_id, first_offset, age: age(first_seen, now) }
    }

    /// With what a coordinator knows of the same producer.
    /// Takes the age that the producer's coordinator knows, if that age is larger.
    pub fn with_age_from(self, at_coordinator: Option<&Unfinished>) -> Oldest {
        match at_coordinator {
            Some(unfinished) => Oldest { age: unfinished.age.max(self.age), ..self },
            None => self,
        }
    }
}

/// Returns the unfinished transactions of one coordinator, or none while it loads. Runs on the
/// shard.
pub fn unfinished(broker: &BrokerShard, number: PartitionId, now: Timestamp) -> Vec<Unfinished> {
    let copy = |(id, transaction): (&TransactionalId, &Described)| Unfinished {
        id: id.clone(),
        producer_id: transaction.producer_id,
        age: age(transaction.started, now),
    };
    let coordinators = &broker.coordinators.transactions;
    coordinators
        .look(number, |coordinator| coordinator.unfinished().map(copy).collect())
        .unwrap_or_default()
}

/// The age is zero if `since` is unset (negative), or if the clock was set back beyond it.
fn age(since: Timestamp, now: Timestamp) -> Duration {
    if since.0 < 0 {
        return Duration::ZERO;
    }
    let age_ms = u64::try_from(now.0.saturating_sub(since.0)).unwrap_or(0);
    Duration::from_millis(age_ms)
}
