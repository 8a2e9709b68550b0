//! A record that a worker with `--exec` has acquired and not yet acknowledged.

use std::time::Duration;

use tokio::time::Instant;

use super::delivery::{Delivery, Lock};
use super::process::Input;
use crate::wire::share_client::{PartitionKey, Verdict};

/// Locks are renewed after a third of their duration, within these bounds. The upper bound covers
/// a group whose lock duration is lowered during a job.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(50);
pub(super) const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    partition: PartitionKey,
    offset: i64,
}

pub(super) struct Job {
    /// The number of jobs that were started before this one.
    pub number: usize,
    pub delivery: Delivery<Input>,
    pub state: State,
    pub renew_at: Instant,
    /// Whether a failed renewal of this lock has been reported.
    pub has_warned: bool,
    /// A throttled worker keeps a failed record until this time, or until a job succeeds. The
    /// failures of an outage then spread over many records.
    pub kept_until: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Running,
    /// The record is acknowledged at `due`. After a failure, that is the end of the retry pause.
    Ended {
        verdict: Verdict,
        due: Instant,
    },
}

impl RecordId {
    pub(super) fn of(lock: Lock) -> RecordId {
        RecordId { partition: lock.partition, offset: lock.offset }
    }
}

impl Job {
    pub(super) fn new(number: usize, delivery: Delivery<Input>) -> Job {
        let renew_at = Instant::now() + renewal_interval(&delivery);
        Job {
            number,
            delivery,
            state: State::Running,
            renew_at,
            has_warned: false,
            kept_until: None,
        }
    }

    /// The time at which the record is acknowledged, once its job has ended.
    pub(super) fn due_at(&self) -> Option<Instant> {
        match self.state {
            State::Running => None,
            State::Ended { due, .. } => self.kept_until.or(Some(due)),
        }
    }

    pub(super) fn next_request_at(&self) -> Instant {
        self.due_at().map_or(self.renew_at, |due| due.min(self.renew_at))
    }
}

pub(super) fn renewal_interval(delivery: &Delivery<Input>) -> Duration {
    (delivery.lock_duration / 3).clamp(RENEWAL_INTERVAL_MIN, RENEWAL_INTERVAL_MAX)
}
