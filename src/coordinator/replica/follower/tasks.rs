//! The tasks that a fetcher has under way, and how long its next fetch waits for them.
//!
//! Because it waits, the next fetch acknowledges a whole response at once. The records that the
//! leader receives in the meantime then come in one response, and are again stored with one write.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::messages::{Key, Next, Ticket};
use crate::units::Timestamp;

/// The longest time for which the next fetch waits for the tasks of a response. After that the
/// fetch is sent without their partitions, so that a slow partition does not hold up the others.
pub const STORE_WAIT_MS_MAX: i64 = 100;

/// The most responses of one leader that are in flight or not stored yet.
pub const RESPONSES_PENDING_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Tasks {
    /// The tasks that have begun since the last fetch. The next fetch waits for them.
    awaited: BTreeMap<Key, Ticket>,
    awaited_until: Timestamp,
    /// The appends that have outlasted the wait, grouped by the response that they keep in memory.
    late: Vec<BTreeSet<Key>>,
    /// The tasks that no fetch waits for and that count against no limit: truncations that have
    /// outlasted the wait, restarts from the bucket, and tasks from another leader.
    others: BTreeSet<Key>,
}

impl Tasks {
    pub fn is_empty(&self) -> bool {
        self.awaited.is_empty() && self.late.is_empty() && self.others.is_empty()
    }

    pub fn begin(&mut self, ticket: Ticket) {
        // No fetch waits for the bucket.
        if ticket.reads_bucket {
            self.others.insert(ticket.key);
        } else {
            self.awaited.insert(ticket.key, ticket);
        }
    }

    /// Notes the task of a replica that has come from another fetcher.
    pub fn adopt(&mut self, ticket: Ticket) {
        self.others.insert(ticket.key);
    }

    pub fn await_until(&mut self, until: Timestamp) {
        self.awaited_until = until;
    }

    /// Ends a partition's task. Returns whether a fetch may have become possible.
    pub fn end(&mut self, key: Key) -> bool {
        if self.awaited.remove(&key).is_some() {
            return self.awaited.is_empty();
        }
        self.others.remove(&key);
        for appends in &mut self.late {
            appends.remove(&key);
        }
        self.late.retain(|appends| !appends.is_empty());
        true
    }

    /// Returns the wait that has to precede the next fetch, or `None` if the fetch may be sent.
    /// The wait for the last response's tasks ends here once its time is over.
    pub fn wait_before_fetch(&mut self, now: Timestamp) -> Option<Next> {
        if !self.awaited.is_empty() {
            if now < self.awaited_until {
                return Some(Next::Wait(Some(self.awaited_until)));
            }
            self.stop_awaiting();
        }
        if RESPONSES_PENDING_MAX <= self.late.len() {
            // Only the end of a task frees the memory for another response.
            return Some(Next::Wait(None));
        }
        None
    }

    fn stop_awaiting(&mut self) {
        let mut appends = BTreeSet::new();
        for ticket in mem::take(&mut self.awaited).into_values() {
            if ticket.carries_response {
                appends.insert(ticket.key);
            } else {
                self.others.insert(ticket.key);
            }
        }
        if !appends.is_empty() {
            self.late.push(appends);
        }
    }
}
