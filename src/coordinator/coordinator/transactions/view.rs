//! DescribeTransactions, ListTransactions, and the figures for monitoring.

use std::collections::BTreeSet;

use crate::coordinator::transactions::{Refused, TransactionalId, Transactions};
use crate::format::transaction_state::{State, Transaction};
use crate::units::{ProducerId, Timestamp};

/// One id in a DescribeTransactions response.
pub type Described = Transaction;

/// One id in a ListTransactions response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// The transactional id.
    pub id: TransactionalId,
    /// The producer that holds the id.
    pub producer_id: ProducerId,
    /// The state of the id's transaction.
    pub state: State,
}

/// The filter of a ListTransactions request. The empty filter lists everything.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Filter {
    /// The producers to list. An empty set means all producers.
    pub producer_ids: BTreeSet<ProducerId>,
    /// The states to list. `None` means all states, and an empty set lists nothing.
    pub states: Option<BTreeSet<State>>,
    /// Lists only transactions that began more than so many milliseconds ago. A negative number
    /// means all transactions.
    pub duration_ms: i64,
}

impl Filter {
    fn matches(&self, transaction: &Transaction, now: Timestamp) -> bool {
        let has_producer =
            self.producer_ids.is_empty() || self.producer_ids.contains(&transaction.producer_id);
        let has_state =
            self.states.as_ref().is_none_or(|states| states.contains(&transaction.state));
        let age_ms = now.0.saturating_sub(transaction.started.0);
        let is_old_enough = self.duration_ms < 0 || self.duration_ms < age_ms;
        has_producer && has_state && is_old_enough
    }
}

impl Transactions {
    /// The number of transactional ids.
    pub fn id_count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the transaction of one id.
    ///
    /// # Errors
    /// [`Refused::EmptyId`], [`Refused::NotFound`].
    pub fn describe(&self, id: &str) -> Result<&Described, Refused> {
        if id.is_empty() {
            return Err(Refused::EmptyId);
        }
        let entry = self.entries.get(id).ok_or(Refused::NotFound)?;
        Ok(&entry.current)
    }

    /// The transactions that are open, or decided and not yet marked in all their partitions.
    pub fn unfinished(&self) -> impl Iterator<Item = (&TransactionalId, &Described)> {
        let transactions = self.entries.iter().map(|(id, entry)| (id, &entry.current));
        transactions.filter(|(_, transaction)| {
            transaction.state == State::Ongoing || transaction.state.is_prepared()
        })
    }

    /// Returns the ids that match the filter.
    pub fn list(&self, filter: &Filter, now: Timestamp) -> impl Iterator<Item = Listed> {
        let entries =
            self.entries.iter().filter(move |(_, entry)| filter.matches(&entry.current, now));
        entries.map(|(id, entry)| Listed {
            id: id.clone(),
            producer_id: entry.current.producer_id,
            state: entry.current.state,
        })
    }
}
