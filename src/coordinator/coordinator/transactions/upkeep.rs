//! The coordinator's periodic work: it aborts transactions that have timed out, and removes unused
//! ids.

use crate::coordinator::transactions::{Change, Entry, Outcome, TransactionalId, Transactions};
use crate::format::transaction_state::State;
use crate::units::{ProducerId, Timestamp};

/// The most ids that one check removes.
pub const EXPIRED_AT_ONCE: usize = 1000;

/// A transaction with this timeout never times out, because it is part of an external two-phase
/// commit (KIP-939).
const NO_TIMEOUT: i32 = i32::MAX;

impl Transactions {
    /// Returns the ids whose transactions have been open for longer than their timeout.
    pub fn timed_out(&self, now: Timestamp) -> Vec<TransactionalId> {
        let due = self.entries.iter().filter(|(_, entry)| entry.is_timed_out(now));
        due.map(|(id, _)| id.clone()).collect()
    }

    /// Aborts a transaction that has timed out, and fences its producer, which may need a fresh
    /// producer id. Returns `None` if the id no longer has such a transaction.
    pub fn time_out(
        &mut self,
        id: &TransactionalId,
        fresh_id: Option<ProducerId>,
        now: Timestamp,
    ) -> Option<Outcome<()>> {
        let version = self.settings.version;
        let entry = self.entries.get_mut(id)?;
        if !entry.is_timed_out(now) {
            return None;
        }
        match entry.fence(id, version, fresh_id, now) {
            Some(change) => Some(Outcome::Change(change)),
            None => Some(Outcome::NeedsProducerId),
        }
    }

    /// Begins the removal of ids that have not been used for `transactional.id.expiration.ms`.
    /// Returns at most `EXPIRED_AT_ONCE` changes.
    pub fn expire_ids(&mut self, now: Timestamp) -> Vec<Change> {
        let expiration_ms = i64::try_from(self.settings.id_expiration_ms).unwrap_or(i64::MAX);
        let cutoff = Timestamp(now.0.saturating_sub(expiration_ms));
        let unused = self.entries.iter().filter(|(_, entry)| entry.is_unused_since(cutoff));
        let ids: Vec<TransactionalId> =
            unused.take(EXPIRED_AT_ONCE).map(|(id, _)| id.clone()).collect();
        let mut changes = Vec::with_capacity(ids.len());
        for id in ids {
            let entry = self.entries.get_mut(&id).expect("it was just found");
            let mut target = entry.current.next(State::Dead);
            target.partitions.clear();
            changes.push(entry.begin_change(&id, target));
        }
        changes
    }
}

impl Entry {
    fn is_timed_out(&self, now: Timestamp) -> bool {
        let is_open = self.current.state == State::Ongoing && self.pending.is_none();
        let deadline_ms = self.current.started.0.saturating_add(self.current.timeout_ms.into());
        is_open && self.current.timeout_ms != NO_TIMEOUT && deadline_ms < now.0
    }

    fn is_unused_since(&self, cutoff: Timestamp) -> bool {
        let is_idle = match self.current.state {
            State::Empty | State::CompleteCommit | State::CompleteAbort => true,
            State::Ongoing | State::PrepareCommit | State::PrepareAbort | State::Dead => false,
        };
        is_idle && self.pending.is_none() && self.current.updated <= cutoff
    }
}
