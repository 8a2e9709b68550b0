//! The forwarder's counters and problems. A broker without a forwarder has no such series.

use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Mutex, PoisonError};

/// The forwarder's counters, and the problems that it has now.
#[derive(Debug, Default)]
pub struct Forwarding {
    /// Records that the hub has acknowledged.
    pub records: AtomicU64,
    /// The bytes of their batches, as they were sent.
    pub bytes: AtomicU64,
    /// Records that the hub has refused, and that `errors.tolerance=all` has skipped.
    pub skipped_records: AtomicU64,
    /// The time of the hub's last acknowledgement, in milliseconds since 1970, or 0 without one.
    pub last_success_ms: AtomicI64,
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
