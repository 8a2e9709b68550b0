//! The partitions that one broker leads: one request in flight, and one session.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::messages::{
    Action, Ask, Ends, Fetch, Key, LeaderResponse, Logs, Lookup, Next, RequestId, Row, Task,
    Ticket, code,
};
use super::reaction::{self, Asked, Reaction};
use super::reason::Reason;
use super::replica::{Facts, Phase, Replica, Status, delay_ms};
use super::session::{Increment, Session};
use super::tasks::{STORE_WAIT_MS_MAX, Tasks};
use super::{Context, Moment, Settings};
use crate::units::{BrokerId, Offset, Timestamp};

/// After so many lookups in a row there is a fetch, so that the other replicas stay in sync.
const LOOKUPS_IN_A_ROW_MAX: u32 = 64;

#[derive(Debug)]
pub(super) struct Fetcher {
    leader: BrokerId,
    replicas: BTreeMap<Key, Replica>,
    session: Session,
    /// The partitions whose entry in the session may be out of date.
    changed: BTreeSet<Key>,
    /// When delays end. An entry counts only while its replica's phase agrees.
    delays: BTreeSet<(Timestamp, Key)>,
    /// The partitions that may need a lookup.
    listing: BTreeSet<Key>,
    /// Where the log stood at the last lookup.
    listed: Option<(Key, Ask)>,
    lookups_in_a_row: u32,
    /// The partitions that the throttle lists.
    throttled: BTreeSet<Key>,
    /// Whether the throttle was exceeded at the last request.
    is_throttling: bool,
    in_flight: Option<RequestId>,
    tasks: Tasks,
    /// Whole requests that failed in a row.
    failures: u32,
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
            listing: BTreeSet::new(),
            listed: None,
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

    pub fn is_confirming(&self, key: Key) -> bool {
        self.in_flight.is_some() && self.session.asked(key).is_some()
    }

    pub fn add(&mut self, key: Key, replica: Replica) {
        let facts = replica.facts;
        replica.task.into_iter().for_each(|ticket| self.tasks.adopt(ticket));
        self.replicas.insert(key, replica);
        // A broker that has just been elected is alive.
        self.not_before = None;
        self.update(key, facts);
    }

    /// Only a new leader epoch restarts a replica; a change of the ISR does not.
    pub fn update(&mut self, key: Key, facts: Facts) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        if replica.facts.leader_epoch != facts.leader_epoch {
            *replica = Replica::new(facts, replica.task);
            self.not_before = None;
        }
        replica.facts = facts;
        match facts.is_throttled {
            true => self.throttled.insert(key),
            false => self.throttled.remove(&key),
        };
        self.changed.insert(key);
    }

    pub fn take(&mut self, key: Key) -> Option<Replica> {
        self.changed.insert(key);
        self.throttled.remove(&key);
        self.tasks.end(key);
        self.replicas.remove(&key)
    }

    pub fn status(&self, key: Key) -> Option<Status> {
        let replica = self.replicas.get(&key)?;
        let unreachable = (0 < self.failures).then_some(Reason::Unreachable(self.leader));
        Some(Status { lag: replica.lag, reason: unreachable.or_else(|| replica.reason()) })
    }

    pub fn next(&mut self, moment: Moment, logs: &impl Logs, context: &mut Context) -> Next {
        let not_before = self.not_before.filter(|it| moment.now < *it);
        if self.in_flight.is_some() || not_before.is_some() {
            return Next::Wait(not_before);
        }
        let id = RequestId { leader: self.leader, serial: context.next_serial() };
        let next = match self.lookup(id, logs) {
            Some(lookup) => Next::Lookup(lookup),
            None => self.fetch(id, moment, logs, context),
        };
        self.in_flight = (!matches!(next, Next::Wait(_))).then_some(id);
        next
    }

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
        self.session.answered(response.error, response.session_id);
        if response.error != code::NONE && was_full {
            return self.lost(now, &context.settings);
        }
        self.begin_response(now);
        let mut is_first = true;
        for row in response.rows.into_iter().filter(|_| response.error == code::NONE) {
            let key = row.key;
            let has_records = !row.records.is_empty();
            let replica = self.replicas.get(&key).filter(|it| it.phase == Phase::Fetching);
            let current = replica.zip(self.current(key, self.session.asked(key), logs));
            // The leader takes this high watermark for known, and a session would not repeat it.
            if current.is_none() || row.diverging.is_some() {
                self.session.restart();
            }
            if let Some((replica, ends)) = current {
                let is_matched = replica.served != 0;
                let asked = Asked { facts: replica.facts, ends, is_first, is_matched };
                self.obey(key, reaction::of_row(row, asked, logs), now, context);
            }
            is_first &= !has_records;
        }
    }

    pub fn listed(
        &mut self,
        id: RequestId,
        listed: Result<Offset, i16>,
        now: Timestamp,
        logs: &impl Logs,
        context: &mut Context,
    ) {
        let Some((key, asked)) = self.listed.filter(|_| self.in_flight == Some(id)) else { return };
        self.begin_response(now);
        if let Some(ends) = self.current(key, Some(asked), logs)
            && let Phase::Listing(bound) = self.replicas[&key].phase
        {
            self.obey(key, reaction::of_lookup(listed, bound, ends), now, context);
        }
    }

    pub fn lost(&mut self, now: Timestamp, settings: &Settings) {
        self.in_flight = None;
        self.session.restart();
        self.not_before = Some(after(now, delay_ms(self.failures, settings.backoff_ms)));
        self.failures = self.failures.saturating_add(1);
    }

    /// Says whether the next request may have become possible.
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

    fn delay(&mut self, key: Key, why: Reason, now: Timestamp, context: &mut Context) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        context.refused_responses += u64::from(why.is_bad_response());
        let is_final = why.needs_new_epoch();
        let (delay_ms, report) = replica.fail(why, context.settings.backoff_ms);
        context.reports.extend(report.map(|reason| (key, reason)));
        let until = after(now, delay_ms.max(1));
        replica.phase = if is_final { Phase::Suspended } else { Phase::Delayed(until) };
        self.delays.insert((until, key));
        self.changed.insert(key);
    }

    fn end_delays(&mut self, now: Timestamp) {
        while let Some(&(until, key)) = self.delays.first().filter(|(until, _)| *until <= now) {
            self.delays.pop_first();
            let replica = self.replicas.get_mut(&key);
            if let Some(replica) = replica.filter(|it| it.phase == Phase::Delayed(until)) {
                replica.phase = Phase::Fetching;
                self.changed.insert(key);
            }
        }
    }

    fn lookup(&mut self, id: RequestId, logs: &impl Logs) -> Option<Lookup> {
        while self.lookups_in_a_row < LOOKUPS_IN_A_ROW_MAX {
            let key = *self.listing.first()?;
            if let Some(replica) = self.replicas.get_mut(&key)
                && let Phase::Listing(bound) = replica.phase
            {
                if let Some(ask) = logs.ends(key).and_then(|ends| replica.ask(ends)) {
                    self.listed = Some((key, ask));
                    self.lookups_in_a_row += 1;
                    return Some(Lookup { id, key, leader_epoch: ask.leader_epoch, bound });
                }
                replica.phase = Phase::Fetching;
                self.changed.insert(key);
            }
            self.listing.pop_first();
        }
        None
    }

    fn fetch(
        &mut self,
        id: RequestId,
        moment: Moment,
        logs: &impl Logs,
        context: &mut Context,
    ) -> Next {
        if let Err(until) = self.tasks.make_way(moment.now) {
            return Next::Wait(until);
        }
        self.lookups_in_a_row = 0;
        self.end_delays(moment.now);
        let Increment { partitions, forgotten } = self.increment(moment, logs, context);
        let due = self.next_due(moment);
        if self.session.is_empty() {
            self.session.restart();
            return Next::Wait(due);
        }
        // A partition that is left out can come back only when the leader has answered.
        let for_tasks = (!self.tasks.is_empty()).then_some(STORE_WAIT_MS_MAX);
        let limits = [due.map(|it| it.0 - moment.now.0), for_tasks];
        Next::Fetch(Fetch {
            id,
            broker_epoch: moment.broker_epoch,
            wait_ms_max: limits.into_iter().flatten().fold(context.settings.wait_ms_max, i64::min),
            bytes_max: context.response_bytes_max,
            session_id: self.session.id,
            session_epoch: self.session.epoch,
            partitions,
            forgotten,
        })
    }

    /// When a partition that is left out may be asked for again.
    fn next_due(&self, moment: Moment) -> Option<Timestamp> {
        let delay = self.delays.first().map(|(until, _)| *until);
        let throttle = moment.throttled_until.filter(|_| !self.throttled.is_empty());
        let lookup = (!self.listing.is_empty()).then_some(moment.now);
        [delay, throttle, lookup].into_iter().flatten().min()
    }

    fn increment(&mut self, moment: Moment, logs: &impl Logs, context: &mut Context) -> Increment {
        let is_exceeded = moment.throttled_until.is_some();
        if mem::replace(&mut self.is_throttling, is_exceeded) != is_exceeded {
            self.changed.extend(&self.throttled);
        }
        if self.session.is_full() {
            self.session.clear();
            self.changed.extend(self.replicas.keys());
        }
        let mut increment = Increment::default();
        while let Some(key) = self.changed.pop_first() {
            let wanted = self.wanted(key, moment.now, logs, context);
            self.session.set(key, wanted, &mut increment);
        }
        // The leader fills the response in this order. Within a session it rotates them itself.
        if self.session.is_full() {
            increment.partitions.sort_by_key(|(key, _)| self.replicas[key].served);
        }
        increment
    }

    /// What the session should hold for a partition.
    fn wanted(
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
        let Some((ends, ask)) = logs.ends(key).and_then(|it| Some((it, replica.ask(it)?))) else {
            self.delay(key, Reason::NotStored, now, context);
            return None;
        };
        if !mem::replace(&mut replica.has_asked, true)
            && let Some(action) = reaction::before_first_fetch(ends)
        {
            self.start(key, action, context);
            return None;
        }
        Some(ask)
    }

    fn begin_response(&mut self, now: Timestamp) {
        self.in_flight = None;
        self.failures = 0;
        self.not_before = None;
        self.tasks.await_until(after(now, STORE_WAIT_MS_MAX));
    }

    /// Where a log stands, if a response to `asked` is still a response to what it would ask now. A
    /// response from an earlier leadership could truncate committed records (KAFKA-18991).
    fn current(&self, key: Key, asked: Option<Ask>, logs: &impl Logs) -> Option<Ends> {
        let replica = self.replicas.get(&key)?;
        let ends = replica.reliable(logs.ends(key)?);
        let ask = replica.ask(ends)?;
        asked?.has_same_response(ask).then_some(ends)
    }

    fn obey(&mut self, key: Key, reaction: Reaction, now: Timestamp, context: &mut Context) {
        let replica = self.replicas.get_mut(&key).expect("a reaction is about a followed replica");
        match reaction {
            Reaction::Append { append, lag } => {
                replica.lag = Some(lag);
                if !append.batches.is_empty() {
                    replica.served = context.serial;
                }
                self.start(key, Action::Append(append), context);
            }
            Reaction::Cut(action) => {
                replica.phase = Phase::Fetching;
                replica.lag = None;
                self.start(key, action, context);
            }
            Reaction::IgnoreEpoch { epoch, next } => {
                let reason = Reason::DamagedEpoch { epoch, next };
                // A leader that was told no epoch cannot find a divergence.
                if mem::replace(&mut replica.has_damaged_epoch, true) {
                    return self.delay(key, reason, now, context);
                }
                context.reports.push_back((key, reason));
                self.changed.insert(key);
            }
            Reaction::List(bound) => {
                replica.phase = Phase::Listing(bound);
                self.listing.insert(key);
                self.changed.insert(key);
            }
            Reaction::Fail(reason) => self.delay(key, reason, now, context),
        }
    }

    fn start(&mut self, key: Key, action: Action, context: &mut Context) {
        let holds_response = matches!(&action, Action::Append(it) if !it.batches.is_empty());
        let reads_bucket = matches!(action, Action::RestartFromBucket(_));
        let ticket = Ticket { key, serial: context.next_serial(), holds_response, reads_bucket };
        self.replicas.get_mut(&key).expect("a task is for a followed replica").task = Some(ticket);
        self.tasks.begin(ticket);
        self.changed.insert(key);
        context.tasks.push_back(Task { ticket, action });
    }
}

fn after(now: Timestamp, delay_ms: i64) -> Timestamp {
    Timestamp(now.0.saturating_add(delay_ms))
}
