//! The real follower, driven as `broker::cluster::fetcher` drives it.

use std::collections::BTreeMap;

use uringlog::replica::follower::{
    Action, Answer, Ask, Fetch, Key, Moment, Next, RequestId, Row, Task, Ticket,
};
use uringlog::units::{BrokerId, Offset, Timestamp};

use super::{Node, TIMEOUT_MS};

#[derive(Default)]
pub struct Link {
    leader_broker_epoch: i64,
    state: State,
    is_woken: bool,
    /// What the leader's session holds if the last request has arrived.
    pub session: BTreeMap<Key, Ask>,
}

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Ready,
    /// A request, and when it is given up.
    InFlight(RequestId, Timestamp),
    Waiting(Option<Timestamp>),
}

impl Node {
    pub(super) fn update_links(&mut self, now: Timestamp) {
        let epoch_of = |id| (id, self.image.brokers[&id].epoch);
        let wanted = BTreeMap::from_iter(self.follower.leaders().map(epoch_of));
        let is_over = |id: &_, it: &mut Link| wanted.get(id) != Some(&it.leader_broker_epoch);
        for (leader, _) in self.links.extract_if(.., is_over) {
            self.follower.lost(leader, now);
        }
        for (leader, leader_broker_epoch) in wanted {
            let link = Link { leader_broker_epoch, ..Link::default() };
            self.links.entry(leader).or_insert(link).is_woken = true;
        }
    }

    /// Runs a link if its task would run now, so that a lost wake-up shows as a replica that never
    /// catches up. Gives the request that it sends.
    pub fn poll(&mut self, leader: BrokerId, now: Timestamp) -> Option<Next> {
        let link = self.links.get_mut(&leader)?;
        match link.state {
            State::Ready => {}
            State::InFlight(_, deadline) if deadline <= now => self.follower.lost(leader, now),
            State::Waiting(until) if link.is_woken || until.is_some_and(|it| it <= now) => {
                link.is_woken = false;
            }
            State::InFlight(..) | State::Waiting(_) => return None,
        }
        let throttled_until = self.throttle.exceeded_until(now);
        let moment = Moment { now, broker_epoch: self.broker_epoch?, throttled_until };
        let next = self.follower.next(leader, moment, &self.stores);
        let deadline = Timestamp(now.0 + TIMEOUT_MS);
        link.state = match &next {
            Next::Fetch(fetch) => State::InFlight(link.note(fetch), deadline),
            Next::Lookup(lookup) => State::InFlight(lookup.id, deadline),
            Next::Wait(until) => State::Waiting(*until),
        };
        self.start_tasks(now);
        Some(next).filter(|it| !matches!(it, Next::Wait(_)))
    }

    pub fn fetched(&mut self, answer: Answer<Vec<Row>>, now: Timestamp) {
        self.answered(answer.request);
        self.follower.fetched(answer, now, &self.stores);
        self.start_tasks(now);
    }

    pub fn listed(&mut self, answer: (RequestId, Result<Offset, i16>), now: Timestamp) {
        self.answered(answer.0);
        self.follower.listed(answer, now, &self.stores);
        self.start_tasks(now);
    }

    /// The disk does the work of one task.
    pub fn do_task(&mut self, index: usize, now: Timestamp) {
        let (ticket, action) = self.tasks.remove(index);
        let store = self.stores.0.get_mut(&ticket.key).expect("tasks go with their replica");
        match action {
            Some(Action::Truncate(to)) => store.truncate(to),
            Some(Action::Restart(at)) => store.restart_at(at),
            Some(Action::Append(append)) => {
                store.restart_at(append.restart_at.expect("it would have begun otherwise"));
                self.throttle.record(append.throttled_bytes, now);
                store.append(append);
                return self.tasks.push((ticket, None));
            }
            None => store.settle(),
        }
        self.done(ticket, now);
    }

    fn answered(&mut self, request: RequestId) {
        let link = self.links.get_mut(&request.leader);
        if let Some(link) =
            link.filter(|it| matches!(it.state, State::InFlight(id, _) if id == request))
        {
            link.state = State::Ready;
        }
    }

    fn start_tasks(&mut self, now: Timestamp) {
        while let Some(Task { ticket, action }) = self.follower.pop_task() {
            match action {
                Action::Append(append) if append.restart_at.is_none() => {
                    let is_empty = append.batches.is_empty();
                    self.throttle.record(append.throttled_bytes, now);
                    self.stores.0.get_mut(&ticket.key).expect("it is followed").append(append);
                    match is_empty {
                        true => self.done(ticket, now),
                        false => self.tasks.push((ticket, None)),
                    }
                }
                action => self.tasks.push((ticket, Some(action))),
            }
        }
        while self.follower.pop_report().is_some() {}
    }

    fn done(&mut self, ticket: Ticket, now: Timestamp) {
        let leader = self.follower.done(ticket, Ok(()), now);
        if let Some(link) = leader.and_then(|it| self.links.get_mut(&it)) {
            link.is_woken = true;
        }
        if self.follower.is_elected(ticket.key) {
            self.assume_role(ticket.key, now);
        }
    }
}

impl Link {
    fn note(&mut self, fetch: &Fetch) -> RequestId {
        self.session.retain(|key, _| fetch.session_epoch != 0 && !fetch.forgotten.contains(key));
        self.session.extend(fetch.partitions.iter().copied());
        fetch.id
    }
}
