//! The state that the forwarder shares with the broker: its counters, its problems, and the requests
//! to verify the hub.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Mutex, PoisonError};

/// The forwarder's counters, and the problems that it has now.
#[derive(Debug, Default)]
pub struct Forwarding {
    /// Records that the hub has acknowledged.
    pub records: AtomicU64,
    /// The bytes of their batches, as they were sent.
    pub bytes: AtomicU64,
    /// Records that were given up: by a skip, a reset, a deletion or `errors.tolerance=all`.
    pub skipped_records: AtomicU64,
    /// Records that the hub has lost, and that are sent again.
    pub resent_records: AtomicU64,
    /// Records that the hub has or may have lost, and that are not sent again.
    pub lost_records: AtomicU64,
    /// Records that the hub may have got twice.
    pub possible_repeats: AtomicU64,
    /// The time of the hub's last acknowledgement, in milliseconds since 1970, or 0 without one.
    pub last_success_ms: AtomicI64,
    /// The number of requests to verify that the hub still has what it has acknowledged.
    pub verifications_wanted: AtomicU64,
    /// The number of those requests that are fulfilled. It is 0 while any partition is unverified.
    pub verifications_done: AtomicU64,
    problems: Mutex<Vec<ForwardProblem>>,
}

/// A reason why records are not forwarded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardProblem {
    /// The local topic that waits, or `None` for a problem with the hub or one of its brokers.
    pub topic: Option<String>,
    /// The partition that waits, or `None` if all of the topic's do.
    pub partition: Option<i32>,
    /// The description of the failure. It may contain the hub's words.
    pub cause: String,
    /// The advice for the operator.
    pub remedy: String,
    /// The offsets that stop the partition: a refused record, or a batch that can't be read.
    pub obstacle: Option<Range<i64>>,
}

impl Forwarding {
    /// The current problems.
    pub fn problems(&self) -> Vec<ForwardProblem> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the current problems.
    pub fn report(&self, problems: Vec<ForwardProblem>) {
        *self.problems.lock().unwrap_or_else(PoisonError::into_inner) = problems;
    }
}
