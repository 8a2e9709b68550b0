//! The ISR changes of all partitions of a broker, on their way to the controller.
//!
//! One AlterPartition request is in flight at a time. A change is sent until the controller
//! decides it or its partition has a newer one. Times are milliseconds of a monotonic clock.

use std::collections::BTreeMap;

use super::messages::{Change, Committed, Outcome, code};
use crate::backoff::Backoff;
use crate::replica::follower::Key;

/// Keeps a request's records well within the controller's limit of 10,000 for one operation.
pub const CHANGES_PER_REQUEST_MAX: usize = 2000;

/// The pause after a request that must be repeated.
const BACKOFF: Backoff = Backoff::from_millis(FIRST_PAUSE_MS, 1_000);
const FIRST_PAUSE_MS: u64 = 50;

/// The undecided changes. The queue holds at most one change for each partition, apart from those
/// in flight.
#[derive(Default, Debug)]
pub struct IsrQueue {
    waiting: BTreeMap<Key, Change>,
    in_flight: BTreeMap<Key, Change>,
    backoff_ms: u64,
    paused_until_ms: u64,
}

impl IsrQueue {
    /// Adds a change. It replaces any waiting change of the same partition, which a newer image of
    /// the metadata has made obsolete.
    pub fn push(&mut self, change: Change) {
        self.waiting.insert(change.key, change);
    }

    /// The time at which the next request is due; `None` if no change waits or a request is in
    /// flight.
    pub fn due_ms(&self) -> Option<u64> {
        (self.in_flight.is_empty() && !self.waiting.is_empty()).then_some(self.paused_until_ms)
    }

    /// The request to send now, ordered by topic. [`IsrQueue::answered`] or [`IsrQueue::failed`]
    /// has to follow.
    pub fn request(&mut self, now_ms: u64) -> Option<Vec<Change>> {
        let due_ms = self.due_ms()?;
        if now_ms < due_ms {
            return None;
        }
        for _ in 0..CHANGES_PER_REQUEST_MAX {
            let Some((key, change)) = self.waiting.pop_first() else { break };
            self.in_flight.insert(key, change);
        }
        Some(self.in_flight.values().cloned().collect())
    }

    /// Takes the partitions of a response that has no error as a whole. Returns the outcomes of the
    /// decided changes, for [`Leadership::settle`](super::Leadership::settle). The other changes
    /// are sent again.
    pub fn answered(
        &mut self,
        rows: impl IntoIterator<Item = (Key, Result<Committed, i16>)>,
        now_ms: u64,
    ) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for (key, result) in rows {
            if result.as_ref().is_err_and(|error| !is_decision(*error)) {
                continue;
            }
            if let Some(change) = self.in_flight.remove(&key) {
                outcomes.push(Outcome { change, result });
            }
        }

        if !self.in_flight.is_empty() {
            self.failed(now_ms);
            return outcomes;
        }
        self.backoff_ms = 0;
        // A refused follower is proposed again with its very next fetch, so a pause prevents a busy
        // loop.
        if outcomes.iter().any(|outcome| outcome.result.is_err()) {
            self.paused_until_ms = now_ms + FIRST_PAUSE_MS;
        }
        outcomes
    }

    /// Notes that the request got no response, or an error as a whole. Its changes are sent again,
    /// unless their partitions have newer ones.
    pub fn failed(&mut self, now_ms: u64) {
        while let Some((key, change)) = self.in_flight.pop_first() {
            self.waiting.entry(key).or_insert(change);
        }
        self.backoff_ms = BACKOFF.after_ms(self.backoff_ms);
        self.paused_until_ms = now_ms + self.backoff_ms;
    }
}

/// Whether an error decides a change, so that sending the same change again at once would be in
/// vain.
fn is_decision(error: i16) -> bool {
    matches!(
        error,
        code::INELIGIBLE_REPLICA
            | code::OPERATION_NOT_ATTEMPTED
            | code::FENCED_LEADER_EPOCH
            | code::INVALID_UPDATE_VERSION
            | code::INVALID_REQUEST
            | code::UNKNOWN_TOPIC_OR_PARTITION
            | code::UNKNOWN_TOPIC_ID
            | code::NEW_LEADER_ELECTED
    )
}
