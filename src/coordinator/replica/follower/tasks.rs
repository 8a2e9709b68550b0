//! The tasks that a fetcher has under way, and how long its next fetch waits for them.
//!
//! Waiting makes the next fetch acknowledge all of a response at once, and what the leader takes in
//! meanwhile is stored with one write again.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::messages::{Key, Ticket};
use crate::units::Timestamp;

/// How long the next fetch waits for the tasks of a response. After that it leaves without their
/// partitions, so that a slow one does not hold up the others.
pub const STORE_WAIT_MS_MAX: i64 = 100;
/// Responses of one leader that are in flight or not stored yet.
pub const RESPONSES_HELD_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Tasks {
    /// Those since the last fetch.
    awaited: BTreeMap<Key, Ticket>,
    awaited_until: Timestamp,
    /// Appends that took longer, for each response that has some.
    late: Vec<BTreeSet<Key>>,
    /// Truncations that took longer, restarts from the bucket, and tasks from another leader.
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

    /// A replica has come from another fetcher with this task.
    pub fn adopt(&mut self, ticket: Ticket) {
        self.others.insert(ticket.key);
    }

    pub fn await_until(&mut self, until: Timestamp) {
        self.awaited_until = until;
    }

    /// Says whether that may make way for a fetch.
    pub fn end(&mut self, key: Key) -> bool {
        if self.awaited.remove(&key).is_some() {
            return self.awaited.is_empty();
        }
        self.others.remove(&key);
        self.late.retain_mut(|appends| {
            appends.remove(&key);
            !appends.is_empty()
        });
        true
    }

    /// Stops waiting for the last response's tasks, if the time has come and memory allows it.
    ///
    /// # Errors
    /// Until when the fetch has to wait; `None` is until a task ends.
    pub fn make_way(&mut self, now: Timestamp) -> Result<(), Option<Timestamp>> {
        if !self.awaited.is_empty() {
            if now < self.awaited_until {
                return Err(Some(self.awaited_until));
            }
            let awaited = mem::take(&mut self.awaited).into_values();
            let (appends, others): (Vec<_>, Vec<_>) = awaited.partition(|it| it.holds_response);
            self.others.extend(others.iter().map(|it| it.key));
            if !appends.is_empty() {
                self.late.push(appends.iter().map(|it| it.key).collect());
            }
        }
        if self.late.len() < RESPONSES_HELD_MAX { Ok(()) } else { Err(None) }
    }
}
