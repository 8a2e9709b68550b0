//! The follower's I/O: links to the leaders, and tasks on the logs.

use std::collections::BTreeMap;

use uringlog::replica::follower::{
    Action, Ask, Fetch, Key, LeaderLink, LeaderResponse, Moment, Next, RequestId, Row, Task, Ticket,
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
        let epoch_of = |id: BrokerId| Some(self.image.brokers[&id].epoch);
        let open = |leader_broker_epoch| Link { leader_broker_epoch, ..Link::default() };
        self.follower.update_links(&mut self.links, epoch_of, open, now);
    }

    /// Runs a link if its task would run now, so that a lost wake-up shows as a replica that never
    /// catches up. Gives the request that it sends.
    pub fn poll(&mut self, leader: BrokerId, now: Timestamp) -> Option<Next> {
        let link = self.links.get_mut(&leader)?;
        match link.state {
            State::Ready => {}
            State::InFlight(_, deadline) if deadline <= now => self.follower.lost(leader, now),
            State::Waiting(until) if link.is_woken || until.is_some_and(|time| time <= now) => {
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
        Some(next).filter(|next| !matches!(next, Next::Wait(_)))
    }

    pub fn fetched(&mut self, response: LeaderResponse<Vec<Row>>, now: Timestamp) {
        self.answered(response.request);
        self.follower.fetched(response, now, &self.stores);
        self.start_tasks(now);
    }

    pub fn listed(&mut self, id: RequestId, listed: Result<Offset, i16>, now: Timestamp) {
        self.answered(id);
        self.follower.listed(id, listed, now, &self.stores);
        self.start_tasks(now);
    }

    /// The disk does the work of one task.
    pub fn do_task(&mut self, index: usize, now: Timestamp) {
        let (ticket, action) = self.tasks.remove(index);
        let store = self.stores.0.get_mut(&ticket.key).expect("tasks go with their replica");
        match action {
            Some(Action::Truncate(to)) => store.truncate(to),
            Some(Action::Restart(at)) => store.restart_at(at),
            Some(Action::RestartFromBucket(_)) => unreachable!("no node has a bucket"),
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
            link.filter(|link| matches!(link.state, State::InFlight(id, _) if id == request))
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
        if self.follower.end_task(
            ticket,
            Ok::<(), std::convert::Infallible>(()),
            &mut self.links,
            now,
        ) {
            self.assume_role(ticket.key, now);
        }
    }
}

impl LeaderLink for Link {
    type Target = i64;

    fn target(&self) -> &i64 {
        &self.leader_broker_epoch
    }

    fn wake(&mut self) {
        self.is_woken = true;
    }

    fn close(self) {}
}

impl Link {
    fn note(&mut self, fetch: &Fetch) -> RequestId {
        self.session.retain(|key, _| fetch.session_epoch != 0 && !fetch.forgotten.contains(key));
        self.session.extend(fetch.partitions.iter().copied());
        fetch.id
    }
}
