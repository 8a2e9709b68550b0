//! The fetcher, which replicates the partitions that one broker leads. It has one fetch session,
//! and at most one request in flight.
//!
//! A *lookup* is a ListOffsets request, which a replica needs when its fetch offset is out of
//! range.

use std::collections::{BTreeMap, BTreeSet};

use super::messages::{
    Action, Ask, Ends, Fetch, Key, LeaderResponse, Logs, Lookup, Next, RequestId, Row, Task,
    Ticket, code,
};
use super::reaction::{self, Reaction, RowContext};
use super::reason::Reason;
use super::replica::{Facts, Phase, Replica, Status, delay_ms};
use super::session::{Increment, Session};
use super::tasks::{STORE_WAIT_MS_MAX, Tasks};
use super::{Context, Moment, Settings};
use crate::units::{BrokerId, Offset, Timestamp};

/// A fetch is sent after this many consecutive lookups, so that the other replicas stay in sync.
const LOOKUPS_IN_A_ROW_MAX: u32 = 64;

#[derive(Debug)]
pub(super) struct Fetcher {
    leader: BrokerId,
    replicas: BTreeMap<Key, Replica>,
    session: Session,
    /// The partitions whose entry in the session may be out of date.
    changed: BTreeSet<Key>,
    /// The times at which delayed replicas may fetch again. An entry counts only while its replica
    /// is in [`Phase::Delayed`] with the same time.
    delays: BTreeSet<(Timestamp, Key)>,
    /// The partitions that may need a lookup.
    lookups_due: BTreeSet<Key>,
    /// The partition of the last lookup, and the state of its log at that time.
    last_lookup: Option<(Key, Ask)>,
    lookups_in_a_row: u32,
    /// The partitions that the replication throttle applies to.
    throttled: BTreeSet<Key>,
    /// Whether the throttle was exceeded at the last request.
    is_throttling: bool,
    in_flight: Option<RequestId>,
    tasks: Tasks,
    /// The number of consecutive requests that have failed as a whole.
    failures: u32,
    /// The end of the pause after a failed request.
    not_before: Option<Timestamp>,
}

impl Fetcher {
    pub fn new(leader: BrokerId) -> Fetcher {
        Fetcher {
            leader,
            replicas: BTreeMap::new(),
            session: Session::default(),
            changed: BTreeSet::new(),
            delays: BTreeSet::new(),
            lookups_due: BTreeSet::new(),
            last_lookup: None,
            lookups_in_a_row: 0,
            throttled: BTreeSet::new(),
            is_throttling: false,
            in_flight: None,
            tasks: Tasks::default(),
            failures: 0,
            not_before: None,
        }
    }

    pub fn leader(&self) -> BrokerId {
        self.leader
    }

    pub fn is_empty(&self) -> bool {
        self.replicas.is_empty()
    }

    /// Whether the request in flight confirms an offset of this partition to the leader.
    pub fn is_confirming(&self, key: Key) -> bool {
        self.in_flight.is_some() && self.session.entry(key).is_some()
    }

    pub fn add(&mut self, key: Key, replica: Replica) {
        let facts = replica.facts;
        if let Some(ticket) = replica.task {
            self.tasks.adopt(ticket);
        }
        self.replicas.insert(key, replica);
        // A broker that has just been elected is alive, so the pause after a failure ends.
        self.not_before = None;
        self.update(key, facts);
    }

    /// Takes new facts about a replica. Only a new leader epoch restarts the replica; a change of
    /// the ISR does not.
    pub fn update(&mut self, key: Key, facts: Facts) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        if replica.facts.leader_epoch != facts.leader_epoch {
            *replica = Replica::new(facts, replica.task);
            self.not_before = None;
        }
        replica.facts = facts;
        if facts.is_throttled {
            self.throttled.insert(key);
        } else {
            self.throttled.remove(&key);
        }
        self.changed.insert(key);
    }

    /// Removes a replica from this fetcher.
    pub fn take(&mut self, key: Key) -> Option<Replica> {
        self.changed.insert(key);
        self.throttled.remove(&key);
        self.tasks.end(key);
        self.replicas.remove(&key)
    }

    pub fn status(&self, key: Key) -> Option<Status> {
        let replica = self.replicas.get(&key)?;
        let reason = if 0 < self.failures {
            Some(Reason::Unreachable(self.leader))
        } else {
            replica.reason()
        };
        Some(Status { lag: replica.lag, reason })
    }

    /// Returns the next request for the leader, or the time to wait.
    pub fn next(&mut self, moment: Moment, logs: &impl Logs, context: &mut Context) -> Next {
        let pause_end = self.not_before.filter(|end| moment.now < *end);
        if self.in_flight.is_some() || pause_end.is_some() {
            return Next::Wait(pause_end);
        }

        let id = RequestId { leader: self.leader, serial: context.next_serial() };
        let next = match self.lookup(id, logs) {
            Some(lookup) => Next::Lookup(lookup),
            None => self.fetch(id, moment, logs, context),
        };
        if !matches!(next, Next::Wait(_)) {
            self.in_flight = Some(id);
        }
        next
    }

    /// Takes the response to a Fetch request.
    pub fn fetched(
        &mut self,
        response: LeaderResponse<impl IntoIterator<Item = Row>>,
        now: Timestamp,
        logs: &impl Logs,
        context: &mut Context,
    ) {
        if self.in_flight != Some(response.request) {
            return;
        }
        let was_full = self.session.is_full();
        self.session.note_response(response.error, response.session_id);
        if response.error != code::NONE && was_full {
            self.lost(now, &context.settings);
            return;
        }
        self.begin_response(now);
        if response.error != code::NONE {
            // An incremental request has failed, and a full one follows without a pause.
            return;
        }

        let mut is_first = true;
        for row in response.rows {
            let key = row.key;
            let has_records = !row.records.is_empty();
            let row_context = self.row_context(key, is_first, logs);

            // The high watermark of an outdated or diverging row is not applied. The leader assumes
            // that it was, and would not repeat it within the session.
            if row_context.is_none() || row.diverging.is_some() {
                self.session.restart();
            }
            if let Some(row_context) = row_context {
                let reaction = reaction::of_row(row, row_context, logs);
                self.react(key, reaction, now, context);
            }
            if has_records {
                is_first = false;
            }
        }
    }

    /// Returns the facts that the reaction to a row depends on, or `None` if the row is outdated.
    fn row_context(&self, key: Key, is_first: bool, logs: &impl Logs) -> Option<RowContext> {
        let ends = self.ends_if_current(key, self.session.entry(key), logs)?;
        let replica = self.replicas.get(&key)?;
        if replica.phase != Phase::Fetching {
            return None;
        }
        let is_matched = replica.last_served != 0;
        Some(RowContext { facts: replica.facts, ends, is_first, is_matched })
    }

    /// Takes the response to a lookup.
    pub fn listed(
        &mut self,
        id: RequestId,
        response: Result<Offset, i16>,
        now: Timestamp,
        logs: &impl Logs,
        context: &mut Context,
    ) {
        if self.in_flight != Some(id) {
            return;
        }
        let Some((key, sent)) = self.last_lookup else { return };
        self.begin_response(now);
        if let Some(ends) = self.ends_if_current(key, Some(sent), logs)
            && let Phase::Listing(bound) = self.replicas[&key].phase
        {
            self.react(key, reaction::of_lookup(response, bound, ends), now, context);
        }
    }

    /// Gives the request in flight up, and pauses before the next one.
    pub fn lost(&mut self, now: Timestamp, settings: &Settings) {
        self.in_flight = None;
        self.session.restart();
        self.not_before = Some(after(now, delay_ms(self.failures, settings.backoff_ms)));
        self.failures = self.failures.saturating_add(1);
    }

    /// Notes the end of a task. Returns whether the next request may have become possible.
    pub fn end_task(
        &mut self,
        ticket: Ticket,
        failure: Option<Reason>,
        now: Timestamp,
        context: &mut Context,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&ticket.key) else { return false };
        if !replica.finish(ticket) {
            return false;
        }
        match failure {
            None => replica.succeed(),
            Some(reason) => self.delay(ticket.key, reason, now, context),
        }
        self.changed.insert(ticket.key);
        self.tasks.end(ticket.key)
    }

    /// Leaves a replica out of the requests after an error, for a time or until its leader epoch
    /// changes.
    fn delay(&mut self, key: Key, reason: Reason, now: Timestamp, context: &mut Context) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        if reason.is_bad_response() {
            context.refused_responses += 1;
        }
        let needs_new_epoch = reason.needs_new_epoch();
        let retry = replica.fail(reason, context.settings.backoff_ms);
        if let Some(reason) = retry.report {
            context.reports.push_back((key, reason));
        }

        let until = after(now, retry.delay_ms.max(1));
        replica.phase = if needs_new_epoch { Phase::Suspended } else { Phase::Delayed(until) };
        self.delays.insert((until, key));
        self.changed.insert(key);
    }

    fn end_delays(&mut self, now: Timestamp) {
        while let Some(&(until, key)) = self.delays.first()
            && until <= now
        {
            self.delays.pop_first();
            if let Some(replica) = self.replicas.get_mut(&key)
                && replica.phase == Phase::Delayed(until)
            {
                replica.phase = Phase::Fetching;
                self.changed.insert(key);
            }
        }
    }

    /// Returns the next lookup, unless no replica needs one or it is time for a fetch.
    fn lookup(&mut self, id: RequestId, logs: &impl Logs) -> Option<Lookup> {
        while self.lookups_in_a_row < LOOKUPS_IN_A_ROW_MAX {
            let key = *self.lookups_due.first()?;
            if let Some(replica) = self.replicas.get_mut(&key)
                && let Phase::Listing(bound) = replica.phase
            {
                if let Some(ask) = logs.ends(key).and_then(|ends| replica.ask(ends)) {
                    self.last_lookup = Some((key, ask));
                    self.lookups_in_a_row += 1;
                    return Some(Lookup { id, key, leader_epoch: ask.leader_epoch, bound });
                }
                // The log is not ready, so the replica starts over with a fetch.
                replica.phase = Phase::Fetching;
                self.changed.insert(key);
            }
            self.lookups_due.pop_first();
        }
        None
    }

    /// Returns the next Fetch request, or the time to wait for it.
    fn fetch(
        &mut self,
        id: RequestId,
        moment: Moment,
        logs: &impl Logs,
        context: &mut Context,
    ) -> Next {
        if let Some(wait) = self.tasks.wait_before_fetch(moment.now) {
            return wait;
        }
        self.lookups_in_a_row = 0;
        self.end_delays(moment.now);

        let Increment { partitions, forgotten } = self.increment(moment, logs, context);
        let next_due = self.next_due(moment);
        if self.session.is_empty() {
            self.session.restart();
            return Next::Wait(next_due);
        }

        // A partition that is left out can come back only after the leader has responded. So the
        // leader must not wait beyond the time at which such a partition may be ready.
        let mut wait_ms_max = context.settings.wait_ms_max;
        if let Some(next_due) = next_due {
            wait_ms_max = wait_ms_max.min(next_due.0 - moment.now.0);
        }
        if !self.tasks.is_empty() {
            wait_ms_max = wait_ms_max.min(STORE_WAIT_MS_MAX);
        }

        Next::Fetch(Fetch {
            id,
            broker_epoch: moment.broker_epoch,
            wait_ms_max,
            bytes_max: context.response_bytes_max,
            session_id: self.session.id,
            session_epoch: self.session.epoch,
            partitions,
            forgotten,
        })
    }

    /// The earliest time at which a partition that is left out may be requested again.
    fn next_due(&self, moment: Moment) -> Option<Timestamp> {
        let delay_end = self.delays.first().map(|(until, _)| *until);
        let throttle_end = if self.throttled.is_empty() { None } else { moment.throttled_until };
        let next_lookup = if self.lookups_due.is_empty() { None } else { Some(moment.now) };
        [delay_end, throttle_end, next_lookup].into_iter().flatten().min()
    }

    /// Brings the session up to date, and returns the changes that the next request has to carry.
    fn increment(&mut self, moment: Moment, logs: &impl Logs, context: &mut Context) -> Increment {
        let is_exceeded = moment.throttled_until.is_some();
        if self.is_throttling != is_exceeded {
            self.is_throttling = is_exceeded;
            self.changed.extend(&self.throttled);
        }
        if self.session.is_full() {
            self.session.clear();
            self.changed.extend(self.replicas.keys());
        }

        let mut increment = Increment::default();
        while let Some(key) = self.changed.pop_first() {
            let entry = self.session_entry(key, moment.now, logs, context);
            self.session.set(key, entry, &mut increment);
        }
        // The leader fills the response in this order, so the partitions that have waited longest
        // for records come first. Within a session the leader rotates the partitions itself.
        if self.session.is_full() {
            increment.partitions.sort_by_key(|(key, _)| self.replicas[key].last_served);
        }
        increment
    }

    /// Returns the entry that the session should have for a partition, or `None` to leave the
    /// partition out. This may also delay the replica, or start a truncation before its first
    /// fetch.
    fn session_entry(
        &mut self,
        key: Key,
        now: Timestamp,
        logs: &impl Logs,
        context: &mut Context,
    ) -> Option<Ask> {
        let replica = self.replicas.get_mut(&key)?;
        let is_withheld = self.is_throttling && replica.yields_to_throttle();
        if replica.phase != Phase::Fetching || replica.task.is_some() || is_withheld {
            return None;
        }

        let ends_and_ask = logs.ends(key).and_then(|ends| replica.ask(ends).map(|ask| (ends, ask)));
        let Some((ends, ask)) = ends_and_ask else {
            self.delay(key, Reason::NotStored, now, context);
            return None;
        };

        if !replica.has_asked {
            replica.has_asked = true;
            if let Some(action) = reaction::before_first_fetch(ends) {
                self.start_task(key, action, context);
                return None;
            }
        }
        Some(ask)
    }

    /// Notes that the leader has responded. The next fetch waits a limited time for the tasks of
    /// this response.
    fn begin_response(&mut self, now: Timestamp) {
        self.in_flight = None;
        self.failures = 0;
        self.not_before = None;
        self.tasks.await_until(after(now, STORE_WAIT_MS_MAX));
    }

    /// Returns the ends of a log, if the response to the `sent` request also fits the request that
    /// the replica would send now. A response from an earlier leadership could truncate committed
    /// records (KAFKA-18991).
    fn ends_if_current(&self, key: Key, sent: Option<Ask>, logs: &impl Logs) -> Option<Ends> {
        let replica = self.replicas.get(&key)?;
        let ends = replica.reliable_ends(logs.ends(key)?);
        let current = replica.ask(ends)?;
        if sent?.has_same_response(current) { Some(ends) } else { None }
    }

    fn react(&mut self, key: Key, reaction: Reaction, now: Timestamp, context: &mut Context) {
        let replica = self.replicas.get_mut(&key).expect("a reaction is about a followed replica");
        match reaction {
            Reaction::Append { append, lag } => {
                replica.lag = Some(lag);
                if !append.batches.is_empty() {
                    replica.last_served = context.serial;
                }
                self.start_task(key, Action::Append(append), context);
            }
            Reaction::Reposition(action) => {
                replica.phase = Phase::Fetching;
                replica.lag = None;
                self.start_task(key, action, context);
            }
            Reaction::IgnoreEpoch { epoch, next } => {
                let reason = Reason::DamagedEpoch { epoch, next };
                if replica.has_damaged_epoch {
                    // The request had no last epoch, so the leader cannot have found a divergence.
                    self.delay(key, reason, now, context);
                    return;
                }
                replica.has_damaged_epoch = true;
                context.reports.push_back((key, reason));
                self.changed.insert(key);
            }
            Reaction::LookUp(bound) => {
                replica.phase = Phase::Listing(bound);
                self.lookups_due.insert(key);
                self.changed.insert(key);
            }
            Reaction::Fail(reason) => self.delay(key, reason, now, context),
        }
    }

    fn start_task(&mut self, key: Key, action: Action, context: &mut Context) {
        let carries_response =
            matches!(&action, Action::Append(append) if !append.batches.is_empty());
        let reads_bucket = matches!(action, Action::RestartFromBucket(_));
        let ticket = Ticket { key, serial: context.next_serial(), carries_response, reads_bucket };
        let replica = self.replicas.get_mut(&key).expect("a task is for a followed replica");
        replica.task = Some(ticket);
        self.tasks.begin(ticket);
        self.changed.insert(key);
        context.tasks.push_back(Task { ticket, action });
    }
}

fn after(now: Timestamp, delay_ms: i64) -> Timestamp {
    Timestamp(now.0.saturating_add(delay_ms))
}
