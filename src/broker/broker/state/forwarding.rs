//! The state that the forwarder shares with the broker: its counters, its problems, and the
//! requests to verify the hub.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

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
    verification_requests: AtomicU64,
    /// The number of those that are fulfilled, or `None` while any partition is unverified.
    fulfilled_requests: Mutex<Option<u64>>,
    problems: Mutex<Vec<ForwardProblem>>,
}

/// A reason why records are not forwarded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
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

impl ForwardProblem {
    /// The problem and its remedy in one line.
    pub fn sentence(&self) -> String {
        let subject = match (&self.topic, self.partition) {
            (Some(topic), Some(partition)) => format!("Forwarding of {topic}-{partition}"),
            (Some(topic), None) => format!("Forwarding of topic {topic}"),
            (None, _) => "Forwarding".to_owned(),
        };
        format!("{subject} waits: {}; {}", self.cause.trim_end_matches('.'), self.remedy)
    }
}

impl Forwarding {
    /// Asks the forwarder to verify the hub.
    pub fn request_verification(&self) {
        self.verification_requests.fetch_add(1, Ordering::SeqCst);
    }

    /// The number of such requests so far.
    pub fn verification_requests(&self) -> u64 {
        self.verification_requests.load(Ordering::SeqCst)
    }

    /// Says that so many requests are fulfilled, or with `None` that a partition is unverified.
    pub fn set_fulfilled_requests(&self, count: Option<u64>) {
        *self.fulfilled_requests.lock().unwrap_or_else(PoisonError::into_inner) = count;
    }

    /// Whether the forwarder has verified the hub, and has fulfilled all requests to do so.
    pub fn is_verified(&self) -> bool {
        let fulfilled = *self.fulfilled_requests.lock().unwrap_or_else(PoisonError::into_inner);
        fulfilled == Some(self.verification_requests())
    }

    /// The current problems.
    pub fn problems(&self) -> Vec<ForwardProblem> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the current problems.
    pub fn report(&self, problems: Vec<ForwardProblem>) {
        *self.problems.lock().unwrap_or_else(PoisonError::into_inner) = problems;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verification_at_the_start_fulfils_no_later_request() {
        let forwarding = Forwarding::default();
        assert!(!forwarding.is_verified());
        forwarding.set_fulfilled_requests(Some(0));
        assert!(forwarding.is_verified());
        forwarding.request_verification();
        assert!(!forwarding.is_verified());
        forwarding.set_fulfilled_requests(Some(1));
        assert!(forwarding.is_verified());
    }
}
