//! The state of one replica, which is bound to a leader and its epoch.

use std::mem::discriminant;

use super::messages::{Ask, Bound, Ends, Ticket};
use super::reason::Reason;
use crate::backoff::Backoff;
use crate::units::{BrokerId, LeaderEpoch, Timestamp};

/// The first delay after an error. It is short, because most errors only mean that the leader has
/// not seen the same metadata yet, and producers wait for a follower in the ISR.
const FIRST_DELAY_MS: u64 = 25;

/// The facts about a replica, from the image of the cluster's metadata and from the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    /// The partition's leader, if it has one.
    pub leader: Option<BrokerId>,
    /// The partition's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whether the leader is registered with the inter-broker listener.
    pub has_address: bool,
    /// Whether the leader is registered with this broker's bucket.
    pub shares_bucket: bool,
    /// Whether this broker is in the ISR.
    pub is_in_isr: bool,
    /// Whether the replica's log is failed or not open.
    pub is_offline: bool,
    /// Whether `follower.replication.throttled.replicas` lists the replica.
    pub is_throttled: bool,
    /// Whether this broker is in controlled shutdown.
    pub is_shutting_down: bool,
}

/// The status of a replica, for monitoring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The number of offsets by which the replica was behind the leader's high watermark at the
    /// last response.
    pub lag: Option<u64>,
    /// Why the replica makes no progress.
    pub reason: Option<Reason>,
}

/// The phase of a followed replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    Fetching,
    /// The replica is left out of requests until this time.
    Delayed(Timestamp),
    /// The replica's offset is out of range, and the leader is asked for this end of its log.
    Listing(Bound),
    /// The replica is left out of requests until the partition's leader or leader epoch changes.
    Suspended,
}

#[derive(Debug)]
pub(super) struct Replica {
    pub facts: Facts,
    pub phase: Phase,
    /// The task under way, which continues even if the leader changes.
    pub task: Option<Ticket>,
    /// Whether the checks before the first fetch in this leader epoch have been made.
    pub has_asked: bool,
    /// The follower's serial number when a response last brought records; 0 before the first
    /// records. A higher number means more recent records.
    pub last_served: u64,
    pub lag: Option<u64>,
    /// Whether the epochs in this log contradict the leader's although the records are the same.
    /// The last epoch then counts for nothing until the leader epoch changes.
    pub has_damaged_epoch: bool,
    /// The number of errors since the last success.
    failures: u32,
    /// The last error, until a success follows.
    reason: Option<Reason>,
    /// Whether an error of that kind has been reported to the operator.
    is_reported: bool,
}

/// The consequences of one failure.
pub(super) struct Retry {
    /// The delay before the next attempt.
    pub delay_ms: i64,
    /// The reason, if it is to be reported to the operator now.
    pub report: Option<Reason>,
}

impl Facts {
    /// The broker to fetch from, or why there is none.
    pub(super) fn leader_to_follow(&self, broker: BrokerId) -> Result<BrokerId, Reason> {
        match self.leader {
            None => Err(Reason::NoLeader),
            Some(leader) if leader == broker => Err(Reason::Elected),
            Some(_) if self.is_offline => Err(Reason::Offline),
            // Fetching would only make the leader ask for an ISR with a broker that is leaving.
            Some(_) if self.is_shutting_down && !self.is_in_isr => Err(Reason::ShuttingDown),
            Some(leader) if !self.has_address => Err(Reason::NoAddress(leader)),
            Some(leader) => Ok(leader),
        }
    }
}

impl Replica {
    /// Begins a leader epoch. Only the task under way is kept from an earlier one.
    pub fn new(facts: Facts, task: Option<Ticket>) -> Replica {
        Replica {
            facts,
            phase: Phase::Fetching,
            task,
            has_asked: false,
            last_served: 0,
            lag: None,
            has_damaged_epoch: false,
            failures: 0,
            reason: None,
            is_reported: false,
        }
    }

    /// Ends the task under way if it has this ticket, and returns whether it did.
    pub fn finish(&mut self, ticket: Ticket) -> bool {
        self.task.take_if(|task| *task == ticket).is_some()
    }

    /// The log's ends, without a last epoch that is known to be unreliable.
    pub fn reliable_ends(&self, ends: Ends) -> Ends {
        if self.has_damaged_epoch { Ends { last_epoch: LeaderEpoch::NONE, ..ends } } else { ends }
    }

    /// Returns the partition's entry for a request now, or `None` while the leader must not count
    /// the log's end as stored.
    pub fn ask(&self, ends: Ends) -> Option<Ask> {
        let ends = self.reliable_ends(ends);
        let is_stored = self.task.is_none() && ends.stored_end == ends.next;
        is_stored.then_some(Ask {
            leader_epoch: self.facts.leader_epoch,
            offset: ends.next,
            last_epoch: ends.last_epoch,
            log_start: ends.log_start,
        })
    }

    /// Whether the replica is left out while the throttle is exceeded. A replica that is in sync
    /// never is, since it would drop out of the ISR.
    pub fn yields_to_throttle(&self) -> bool {
        self.facts.is_throttled && !self.facts.is_in_isr && self.lag != Some(0)
    }

    /// Notes that the leader has sent a usable response, and that the log has stored it.
    pub fn succeed(&mut self) {
        self.failures = 0;
        self.reason = None;
        self.is_reported = false;
    }

    /// Notes a failure. Each kind of failure is reported once, when its delay reaches `backoff_ms`.
    pub fn fail(&mut self, reason: Reason, backoff_ms: i64) -> Retry {
        let delay_ms =
            if reason.is_routine() { delay_ms(self.failures, backoff_ms) } else { backoff_ms };
        self.failures = self.failures.saturating_add(1);

        let is_same_kind = self.reason.as_ref().map(discriminant) == Some(discriminant(&reason));
        if !is_same_kind {
            self.is_reported = false;
        }
        let mut report = None;
        if !self.is_reported && delay_ms == backoff_ms {
            self.is_reported = true;
            report = Some(reason.clone());
        }

        self.reason = Some(reason);
        Retry { delay_ms, report }
    }

    /// Why the replica makes no progress although it is followed.
    pub fn reason(&self) -> Option<Reason> {
        self.reason.clone()
    }

    /// The status of a replica that is not followed.
    pub fn status(&self, broker: BrokerId) -> Status {
        Status { lag: None, reason: self.facts.leader_to_follow(broker).err() }
    }
}

/// Returns the delay after `failures` earlier failures. It doubles until it reaches `backoff_ms`.
pub(super) fn delay_ms(failures: u32, backoff_ms: i64) -> i64 {
    let limit_ms = u64::try_from(backoff_ms).unwrap_or(0);
    Backoff::from_millis(FIRST_DELAY_MS, limit_ms).nth_ms(failures)
}
