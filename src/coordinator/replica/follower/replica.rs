//! The state of one replica, which is bound to a leader and its epoch.

use std::mem::discriminant;

use super::messages::{Ask, Bound, Ends, Ticket};
use super::reason::Reason;
use crate::backoff::Backoff;
use crate::units::{BrokerId, LeaderEpoch, Timestamp};

/// The first delay after an error. Most errors only mean that the leader has not seen the same
/// metadata yet, and producers wait for a follower in the ISR.
const FIRST_DELAY_MS: u64 = 25;

/// What the image and the broker say about a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    /// `None` while the partition has none.
    pub leader: Option<BrokerId>,
    /// The partition's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whether the leader is registered with the inter-broker listener.
    pub has_address: bool,
    /// Whether the leader is registered with this broker's bucket.
    pub shares_bucket: bool,
    /// Whether this broker is in the ISR.
    pub is_in_isr: bool,
    /// Whether its log is failed or not open.
    pub is_offline: bool,
    /// Whether `follower.replication.throttled.replicas` lists it.
    pub is_throttled: bool,
    /// Whether this broker is in controlled shutdown.
    pub is_shutting_down: bool,
}

/// How a replica fares, for monitoring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// By how many offsets it was behind the leader's high watermark at the last response.
    pub lag: Option<u64>,
    /// Why it makes no progress.
    pub reason: Option<Reason>,
}

/// What a followed replica waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    Fetching,
    /// It is not asked for before this time.
    Delayed(Timestamp),
    /// Its offset is out of range, and the leader is asked for this end of its log.
    Listing(Bound),
    /// Only a change of its registration can help.
    Suspended,
}

#[derive(Debug)]
pub(super) struct Replica {
    pub facts: Facts,
    pub phase: Phase,
    /// The task under way. It outlasts a change of the leader.
    pub task: Option<Ticket>,
    /// Whether it has been asked for in this leader epoch.
    pub has_asked: bool,
    /// The serial number of the last request that brought records.
    pub served: u64,
    pub lag: Option<u64>,
    /// Whether the epochs in this log contradict the leader's although the records are the same.
    /// The last epoch then counts for nothing until the leader epoch changes.
    pub has_damaged_epoch: bool,
    /// Errors since the last success.
    failures: u32,
    reason: Option<Reason>,
    is_reported: bool,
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
    /// Nothing that an earlier leadership has said is kept.
    pub fn new(facts: Facts, task: Option<Ticket>) -> Replica {
        Replica {
            facts,
            phase: Phase::Fetching,
            task,
            has_asked: false,
            served: 0,
            lag: None,
            has_damaged_epoch: false,
            failures: 0,
            reason: None,
            is_reported: false,
        }
    }

    /// Says whether that was the task under way.
    pub fn finish(&mut self, ticket: Ticket) -> bool {
        self.task.take_if(|it| *it == ticket).is_some()
    }

    /// The log's ends, without a last epoch that is known to be unreliable.
    pub fn reliable(&self, ends: Ends) -> Ends {
        if self.has_damaged_epoch { Ends { last_epoch: LeaderEpoch::NONE, ..ends } } else { ends }
    }

    /// What a request would say now; `None` while the leader must not count the log's end.
    pub fn ask(&self, ends: Ends) -> Option<Ask> {
        let ends = self.reliable(ends);
        let is_stored = self.task.is_none() && ends.stored_end == ends.next;
        is_stored.then_some(Ask {
            leader_epoch: self.facts.leader_epoch,
            offset: ends.next,
            last_epoch: ends.last_epoch,
            log_start: ends.log_start,
        })
    }

    /// A replica that is in sync is never throttled, since it would drop out of the ISR.
    pub fn yields_to_throttle(&self) -> bool {
        self.facts.is_throttled && !self.facts.is_in_isr && self.lag != Some(0)
    }

    /// The leader has sent something usable, and the log has taken it.
    pub fn succeed(&mut self) {
        self.failures = 0;
        self.reason = None;
        self.is_reported = false;
    }

    /// Notes a failure. Gives the delay before the next try, and the reason if it should be told.
    pub fn fail(&mut self, reason: Reason, backoff_ms: i64) -> (i64, Option<Reason>) {
        let delay_ms = match reason.is_routine() {
            true => delay_ms(self.failures, backoff_ms),
            false => backoff_ms,
        };
        self.failures = self.failures.saturating_add(1);
        self.is_reported &= self.reason.as_ref().map(discriminant) == Some(discriminant(&reason));
        let is_due = !self.is_reported && delay_ms == backoff_ms;
        self.is_reported |= is_due;
        let report = is_due.then(|| reason.clone());
        self.reason = Some(reason);
        (delay_ms, report)
    }

    /// Why it makes no progress although it is followed.
    pub fn reason(&self) -> Option<Reason> {
        self.reason.clone()
    }

    /// The status of a replica that is not followed.
    pub fn status(&self, broker: BrokerId) -> Status {
        Status { lag: None, reason: self.facts.leader_to_follow(broker).err() }
    }
}

/// The delay after so many earlier failures: it doubles until it is `backoff_ms`.
pub(super) fn delay_ms(failures: u32, backoff_ms: i64) -> i64 {
    let limit_ms = u64::try_from(backoff_ms).unwrap_or(0);
    Backoff::from_millis(FIRST_DELAY_MS, limit_ms).nth_ms(failures)
}
