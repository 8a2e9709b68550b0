//! The node: the real follower on real logs, driven as `broker::cluster::fetcher` drives it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;

use uringlog::log::Durability;
use uringlog::replica::follower::{
    Action, Answer, Ask, Ends, Facts, Fetch, Follower, Key, Logs, Moment, Next, RequestId, Row,
    Settings, Task, Throttle, Ticket,
};
use uringlog::units::{BrokerId, ByteCount, LeaderEpoch, Offset, Timestamp};

use super::controller::{Controller, Image, NODE};
use super::store::Store;

const SETTINGS: Settings = Settings {
    broker: NODE,
    wait_ms_max: 500,
    backoff_ms: 100,
    answer_bytes_max: ByteCount(1 << 20),
};
const TIMEOUT_MS: i64 = 400;
const THROTTLE_RATE: u64 = 1000;

pub struct Node {
    /// `None` while it is down.
    pub broker_epoch: Option<i64>,
    pub is_shutting_down: bool,
    pub was_stop_clean: bool,
    pub durability: Durability,
    pub image: Rc<Image>,
    pub stores: Stores,
    /// The replicas that wait to be healed.
    pub failed: BTreeSet<Key>,
    pub follower: Follower,
    pub links: BTreeMap<BrokerId, Link>,
    /// The tasks under way. Those with an action have not begun.
    pub tasks: Vec<(Ticket, Option<Action>)>,
    throttle: Throttle,
}

#[derive(Default)]
pub struct Stores(pub BTreeMap<Key, Store>);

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

impl Logs for Stores {
    fn ends(&self, key: Key) -> Option<Ends> {
        Ends::of(self.0.get(&key)?.log())
    }

    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        self.0[&key].log().end_offset_for_epoch(epoch)
    }
}

impl Node {
    pub fn new(durability: Durability) -> Node {
        let mut throttle = Throttle::default();
        throttle.set_rate(Some(THROTTLE_RATE), Timestamp(0));
        Node {
            broker_epoch: None,
            is_shutting_down: false,
            was_stop_clean: false,
            durability,
            image: Rc::default(),
            stores: Stores::default(),
            failed: BTreeSet::new(),
            follower: Follower::new(SETTINGS),
            links: BTreeMap::new(),
            tasks: Vec::new(),
            throttle,
        }
    }

    pub fn start(&mut self, controller: &mut Controller, now: Timestamp) {
        self.broker_epoch = Some(controller.register(NODE, self.was_stop_clean));
        self.apply(controller.image().clone(), now);
    }

    /// The logs are recovered at once; nothing looks at them before the next start.
    pub fn stop(&mut self, is_clean: bool) {
        let stores = mem::take(&mut self.stores.0).into_iter();
        let stores = Stores(stores.map(|(key, it)| (key, it.restart(is_clean))).collect());
        *self = Node { was_stop_clean: is_clean, stores, ..Node::new(self.durability) };
    }

    pub fn apply(&mut self, image: Rc<Image>, now: Timestamp) {
        let is_held =
            |key: &Key| image.partitions.get(key).is_some_and(|it| it.replicas.contains(&NODE));
        self.stores.0.retain(|key, _| is_held(key));
        self.failed.retain(is_held);
        self.tasks.retain(|(ticket, _)| is_held(&ticket.key));
        for key in image.partitions.keys().copied().filter(is_held) {
            let seed = u64::try_from(now.0).expect("time goes forward");
            self.stores.0.entry(key).or_insert_with(|| Store::create(key, self.durability, seed));
        }
        self.image = image;
        self.update(now);
    }

    pub fn facts(&self, key: Key) -> Facts {
        let partition = &self.image.partitions[&key];
        Facts {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            has_address: true,
            is_in_isr: partition.isr.contains(&NODE),
            is_offline: partition.is_lost || self.failed.contains(&key),
            is_throttled: partition.is_throttled,
            is_shutting_down: self.is_shutting_down,
        }
    }

    pub fn update(&mut self, now: Timestamp) {
        self.follower.retain(|key| self.stores.0.contains_key(&key));
        for &key in self.stores.0.keys() {
            self.follower.update(key, self.facts(key));
        }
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
    pub fn work(&mut self, index: usize, now: Timestamp) {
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
    }
}

impl Link {
    fn note(&mut self, fetch: &Fetch) -> RequestId {
        self.session.retain(|key, _| fetch.session_epoch != 0 && !fetch.forgotten.contains(key));
        self.session.extend(fetch.partitions.iter().copied());
        fetch.id
    }
}
