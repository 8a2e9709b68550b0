//! The partitions that one broker leads: one request in flight, and one session.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::messages::{
    Action, Answer, Ask, Bound, Ends, Fetch, Key, Listed, Logs, Lookup, Next, RequestId, Row, Task,
    Ticket, code,
};
use super::reason::Reason;
use super::replica::{Facts, Phase, Replica, Status, delay_ms};
use super::session::{Increment, Session};
use super::verdict::{self, Asked, Verdict};
use super::{Context, Moment, Settings};
use crate::units::{BrokerId, LeaderEpoch, Timestamp};

/// How long the next request waits for the tasks of an answer. After that it leaves without their
/// partitions, so that a slow one does not hold up the others.
pub const STORE_WAIT_MS_MAX: i64 = 100;
/// Answers of one leader that are in flight or have tasks under way.
pub const ANSWERS_HELD_MAX: usize = 4;

#[derive(Debug)]
pub(super) struct Fetcher {
    leader: BrokerId,
    replicas: BTreeMap<Key, Replica>,
    session: Session,
    /// The partitions whose entry in the session may be out of date.
    changed: BTreeSet<Key>,
    /// When delays end. An entry counts only while its replica's phase agrees.
    delays: BTreeSet<(Timestamp, Key)>,
    /// The partitions that may need a lookup, with what the one in flight has asked.
    listing: BTreeMap<Key, Option<Ask>>,
    /// The partitions that the throttle lists.
    throttled: BTreeSet<Key>,
    /// Whether the throttle was exceeded at the last request.
    is_throttling: bool,
    in_flight: Option<RequestId>,
    /// The tasks of the last answer.
    awaited: BTreeSet<Key>,
    awaited_until: Timestamp,
    /// The tasks that took longer, for each answer that has some.
    late: Vec<BTreeSet<Key>>,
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
            listing: BTreeMap::new(),
            throttled: BTreeSet::new(),
            is_throttling: false,
            in_flight: None,
            awaited: BTreeSet::new(),
            awaited_until: Timestamp(0),
            late: Vec::new(),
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

    pub fn add(&mut self, key: Key, replica: Replica) {
        let facts = replica.facts;
        self.replicas.insert(key, replica);
        // A broker that has just been elected is alive.
        self.not_before = None;
        self.update(key, facts);
    }

    /// Only a new leader epoch restarts a replica; a change of the ISR does not.
    pub fn update(&mut self, key: Key, facts: Facts) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        if replica.facts.leader_epoch != facts.leader_epoch {
            replica.begin_anew(facts);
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
        self.stop_awaiting(key);
        self.replicas.remove(&key)
    }

    pub fn status(&self, key: Key) -> Option<Status> {
        let replica = self.replicas.get(&key)?;
        let unreachable = (0 < self.failures).then_some(Reason::Unreachable(self.leader));
        Some(Status { lag: replica.lag, reason: unreachable.or_else(|| replica.reason()) })
    }

    pub fn next(&mut self, moment: Moment, logs: &impl Logs, context: &mut Context) -> Next {
        if let Some(wait) = self.must_wait(moment.now) {
            return wait;
        }
        if !self.awaited.is_empty() {
            self.late.push(mem::take(&mut self.awaited));
        }
        self.end_delays(moment.now);
        let id = RequestId { leader: self.leader, serial: context.next_serial() };
        let partitions = self.lookups(logs);
        let next = match partitions.is_empty() {
            true => self.fetch((id, moment), logs, context),
            false => Next::Lookup(Lookup { id, partitions }),
        };
        self.in_flight = (!matches!(next, Next::Wait(_))).then_some(id);
        next
    }

    pub fn fetched(
        &mut self,
        answer: Answer<impl IntoIterator<Item = Row>>,
        (now, logs): (Timestamp, &impl Logs),
        context: &mut Context,
    ) {
        if self.in_flight != Some(answer.request) {
            return;
        }
        let was_full = self.session.is_full();
        self.session.answered(answer.error, answer.session_id);
        if answer.error != code::NONE && was_full {
            return self.lost(answer.request, now, &context.settings);
        }
        self.begin_answer(now);
        let mut is_first = true;
        for row in answer.rows.into_iter().filter(|_| answer.error == code::NONE) {
            let (key, has_records) = (row.key, !row.records.is_empty());
            let replica = self.replicas.get(&key).filter(|it| it.phase == Phase::Fetching);
            let current =
                replica.map(|it| it.facts).zip(self.current(key, self.session.asked(key), logs));
            // The leader takes this high watermark for known, and a session would not repeat it.
            if current.is_none() || row.diverging.is_some() {
                self.session.restart();
            }
            if let Some((facts, ends)) = current {
                let asked = Asked { facts, ends, is_first };
                self.obey((key, verdict::of_row(row, asked, logs)), now, context);
            }
            is_first &= !has_records;
        }
    }

    pub fn listed(
        &mut self,
        (id, rows): (RequestId, &[Listed]),
        (now, logs): (Timestamp, &impl Logs),
        context: &mut Context,
    ) {
        if self.in_flight != Some(id) {
            return;
        }
        self.begin_answer(now);
        let rows = BTreeMap::from_iter(rows.iter().map(|row| (row.key, *row)));
        for (key, asked) in self.listing.clone() {
            if let Some(ends) = self.current(key, asked, logs)
                && let Phase::Listing(bound) = self.replicas[&key].phase
            {
                self.obey((key, verdict::of_lookup(rows.get(&key), bound, ends)), now, context);
            }
        }
    }

    pub fn lost(&mut self, id: RequestId, now: Timestamp, settings: &Settings) {
        if self.in_flight.take_if(|it| *it == id).is_some() {
            self.session.restart();
            self.not_before = Some(after(now, delay_ms(self.failures, settings.backoff_ms)));
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// Says whether the next request may have become possible.
    pub fn done(&mut self, ticket: Ticket) -> bool {
        let was_late = !self.late.is_empty();
        if self.replicas.get_mut(&ticket.key).is_some_and(|it| it.finish(ticket)) {
            self.changed.insert(ticket.key);
            self.stop_awaiting(ticket.key);
        }
        self.awaited.is_empty() || was_late
    }

    pub fn delay(&mut self, (key, why): (Key, Reason), now: Timestamp, context: &mut Context) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        let is_final = why.needs_new_epoch();
        let (delay_ms, report) = replica.fail(why, context.settings.backoff_ms);
        context.reports.extend(report.map(|reason| (key, reason)));
        let until = after(now, delay_ms.max(1));
        replica.phase = if is_final { Phase::Suspended } else { Phase::Delayed(until) };
        self.delays.insert((until, key));
        self.changed.insert(key);
    }

    fn must_wait(&self, now: Timestamp) -> Option<Next> {
        let is_awaiting = !self.awaited.is_empty();
        let held = self.late.len() + usize::from(is_awaiting);
        if self.in_flight.is_some() || ANSWERS_HELD_MAX <= held {
            return Some(Next::Wait(None));
        }
        let until = self.not_before.max(is_awaiting.then_some(self.awaited_until))?;
        (now < until).then_some(Next::Wait(Some(until)))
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

    fn lookups(&mut self, logs: &impl Logs) -> Vec<(Key, LeaderEpoch, Bound)> {
        let mut lookups = Vec::new();
        self.listing.retain(|key, asked| {
            let Some(replica) = self.replicas.get_mut(key) else { return false };
            let Phase::Listing(bound) = replica.phase else { return false };
            *asked = logs.ends(*key).and_then(|ends| replica.ask(ends));
            match asked {
                Some(ask) => lookups.push((*key, ask.leader_epoch, bound)),
                None => {
                    replica.phase = Phase::Fetching;
                    self.changed.insert(*key);
                }
            }
            asked.is_some()
        });
        lookups
    }

    fn fetch(
        &mut self,
        (id, moment): (RequestId, Moment),
        logs: &impl Logs,
        context: &mut Context,
    ) -> Next {
        let Increment { partitions, forgotten } = self.increment(moment, logs, context);
        let throttled_until = moment.throttled_until.filter(|_| !self.throttled.is_empty());
        let due = self.delays.first().map(|it| it.0).into_iter().chain(throttled_until).min();
        if self.session.is_empty() {
            self.session.restart();
            return Next::Wait(due);
        }
        // A partition that is left out can come back only when the leader has answered.
        let has_tasks = !self.late.is_empty() || !self.awaited.is_empty();
        let limits = [due.map(|it| it.0 - moment.now.0), has_tasks.then_some(STORE_WAIT_MS_MAX)];
        Next::Fetch(Fetch {
            id,
            broker_epoch: moment.broker_epoch,
            wait_ms_max: limits.into_iter().flatten().fold(context.settings.wait_ms_max, i64::min),
            bytes_max: context.answer_bytes_max,
            session_id: self.session.id,
            session_epoch: self.session.epoch,
            partitions,
            forgotten,
        })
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
            let wanted = self.wanted(key, (moment.now, logs), context);
            self.session.set(key, wanted, &mut increment);
        }
        // The leader fills the answer in this order. Within a session it rotates them itself.
        if self.session.is_full() {
            increment.partitions.sort_by_key(|(key, _)| self.replicas[key].served);
        }
        increment
    }

    /// What the session should hold for a partition.
    fn wanted(
        &mut self,
        key: Key,
        (now, logs): (Timestamp, &impl Logs),
        context: &mut Context,
    ) -> Option<Ask> {
        let replica = self.replicas.get_mut(&key)?;
        let is_withheld = self.is_throttling && replica.yields_to_throttle();
        if replica.phase != Phase::Fetching || replica.task.is_some() || is_withheld {
            return None;
        }
        let Some((ends, ask)) = logs.ends(key).and_then(|it| Some((it, replica.ask(it)?))) else {
            self.delay((key, Reason::NotStored), now, context);
            return None;
        };
        if !mem::replace(&mut replica.has_asked, true)
            && let Some(action) = verdict::before_first_fetch(ends)
        {
            self.start(key, action, context);
            return None;
        }
        Some(ask)
    }

    fn begin_answer(&mut self, now: Timestamp) {
        self.in_flight = None;
        (self.failures, self.not_before) = (0, None);
        self.awaited_until = after(now, STORE_WAIT_MS_MAX);
    }

    /// Where a log stands, if an answer to `asked` is still an answer to what it would ask now. An
    /// answer from an earlier leadership could truncate committed records (KAFKA-18991).
    fn current(&self, key: Key, asked: Option<Ask>, logs: &impl Logs) -> Option<Ends> {
        let ends = logs.ends(key)?;
        let ask = self.replicas.get(&key)?.ask(ends)?;
        asked?.has_same_answer(ask).then_some(ends)
    }

    fn obey(&mut self, (key, verdict): (Key, Verdict), now: Timestamp, context: &mut Context) {
        let replica = self.replicas.get_mut(&key).expect("a verdict is about a followed replica");
        match verdict {
            Verdict::Append { append, lag } => {
                replica.succeed(lag);
                if !append.batches.is_empty() {
                    replica.served = context.serial;
                }
                self.start(key, Action::Append(append), context);
            }
            Verdict::Cut(action) => {
                (replica.phase, replica.lag) = (Phase::Fetching, None);
                self.start(key, action, context);
            }
            Verdict::List(bound) => {
                replica.phase = Phase::Listing(bound);
                self.listing.insert(key, None);
                self.changed.insert(key);
            }
            Verdict::Fail(reason) => self.delay((key, reason), now, context),
        }
    }

    fn start(&mut self, key: Key, action: Action, context: &mut Context) {
        let ticket = Ticket { key, serial: context.next_serial() };
        self.replicas.get_mut(&key).expect("a task is for a followed replica").task = Some(ticket);
        self.awaited.insert(key);
        self.changed.insert(key);
        context.tasks.push_back(Task { ticket, action });
    }

    fn stop_awaiting(&mut self, key: Key) {
        self.awaited.remove(&key);
        self.late.retain_mut(|tasks| {
            tasks.remove(&key);
            !tasks.is_empty()
        });
    }
}

fn after(now: Timestamp, delay_ms: i64) -> Timestamp {
    Timestamp(now.0.saturating_add(delay_ms))
}
