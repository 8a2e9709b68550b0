//! Open transactions, which keep readers of committed records from reading on.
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
    pub fn with(self, coordinated: Option<&Unfinished>) -> Oldest {
        Oldest { age: coordinated.map_or(self.age, |it| it.age.max(self.age)), ..self }
    }
}

/// Those of one coordinator; none while it loads. Runs on the shard.
pub fn unfinished(broker: &BrokerShard, number: PartitionId, now: Timestamp) -> Vec<Unfinished> {
    let copy = |(id, it): (&TransactionalId, &Described)| Unfinished {
        id: id.clone(),
        producer_id: it.producer_id,
        age: age(it.started, now),
    };
    let store = &broker.coordinators.transactions;
    store.look(number, |it| Vec::from_iter(it.unfinished().map(copy))).unwrap_or_default()
}

/// Zero if there is no such time, or the clock was set back beyond it.
fn age(since: Timestamp, now: Timestamp) -> Duration {
    let millis = u64::try_from(now.0.saturating_sub(since.0)).ok().filter(|_| 0 <= since.0);
    Duration::from_millis(millis.unwrap_or(0))
}
