//! A cluster, and the steps of its history.

use std::collections::BTreeMap;

use uringlog::log::Durability;
use uringlog::replica::assignment::Directory;
use uringlog::replica::follower::{Bound, Key, Next};
use uringlog::units::{BrokerId, PartitionId, Timestamp, TopicId};

use super::apache::Apache;
use super::broker::{Broker, Sender};
use super::controller::{BROKERS, CONTROLLER, Controller, Proposal};
use super::invariants::{self, Truth};
use super::network::{Altered, Message, Network, Packet};
use super::node::Node;
use super::sessions::{self, Sessions};
use crate::random::Random;

pub struct World {
    pub random: Random,
    pub now: Timestamp,
    pub durability: Durability,
    pub controller: Controller,
    pub apaches: BTreeMap<BrokerId, Apache>,
    pub nodes: BTreeMap<BrokerId, Node>,
    pub sessions: BTreeMap<BrokerId, Sessions>,
    pub network: Network,
    pub truths: BTreeMap<Key, Truth>,
    /// Until when a broker applies no image.
    pub images_paused: BTreeMap<BrokerId, Timestamp>,
    /// Until when an Apache broker does not fetch, or a node's disk does nothing.
    pub work_paused: BTreeMap<BrokerId, Timestamp>,
    /// The serial number of the newest AlterPartition and AssignReplicasToDirs request that the
    /// controller has had from a broker epoch.
    newest_requests: BTreeMap<i64, [u64; 2]>,
    last_id: u32,
}

impl World {
    /// So many of the brokers are nodes, and the others Apache's.
    pub fn new(seed: u64, durability: Durability, nodes: usize) -> World {
        let (nodes, apaches) = BROKERS.split_at(nodes);
        let mut world = World {
            random: Random::new(seed),
            now: Timestamp(0),
            durability,
            controller: Controller::new(),
            apaches: apaches.iter().map(|id| (*id, Apache::new(*id))).collect(),
            nodes: nodes.iter().map(|id| (*id, Node::new(*id, durability))).collect(),
            sessions: BTreeMap::new(),
            network: Network::default(),
            truths: BTreeMap::new(),
            images_paused: BTreeMap::new(),
            work_paused: BTreeMap::new(),
            newest_requests: BTreeMap::new(),
            last_id: 0,
        };
        BROKERS.into_iter().for_each(|id| world.revive(id));
        (0..=world.random.below(2)).for_each(|_| world.create_topic());
        world
    }

    pub fn keys(&self) -> Vec<Key> {
        self.controller.image().partitions.keys().copied().collect()
    }

    pub fn broker(&self, id: BrokerId) -> &dyn Broker {
        match self.nodes.get(&id) {
            Some(node) => node,
            None => &self.apaches[&id],
        }
    }

    pub fn broker_mut(&mut self, id: BrokerId) -> &mut dyn Broker {
        pick(&mut self.nodes, &mut self.apaches, id)
    }

    pub fn is_up(&self, id: BrokerId) -> bool {
        self.broker(id).broker_epoch().is_some()
    }

    /// Two to four brokers in any order. One of them is a node.
    pub fn some_replicas(&mut self) -> Vec<BrokerId> {
        let mut others = BROKERS.to_vec();
        let mut replicas = vec![others.remove(self.random.size_below(self.nodes.len()))];
        for _ in 1..self.random.of(&[2, 3, 3, 3, 4]) {
            let other = others.remove(self.random.size_below(others.len()));
            replicas.insert(self.random.size_below(replicas.len() + 1), other);
        }
        replicas
    }

    pub fn create_topic(&mut self) {
        self.last_id += 1;
        let key = (TopicId(u128::from(self.last_id).to_be_bytes()), PartitionId(0));
        let replicas = self.some_replicas();
        self.controller.create(key, replicas);
    }

    /// Starts a broker if it is down, and has it unfenced.
    pub fn revive(&mut self, id: BrokerId) {
        if !self.is_up(id) {
            self.sessions.entry(id).or_default().evict();
            pick(&mut self.nodes, &mut self.apaches, id).start(&mut self.controller, self.now);
        }
        self.controller.set_fenced(id, false);
    }

    /// One of the things that a healthy cluster does.
    pub fn step(&mut self, produces: bool) {
        self.now.0 += 2;
        let keys = self.keys();
        let id = self.random.of(&BROKERS);
        let key = self.random.of(&keys);
        match self.random.below(20) {
            0..2 if produces => self.produce(key),
            0..5 => self.apply_image(id),
            5..7 => self.turn_to_controller(id, key),
            7..11 => BROKERS.into_iter().for_each(|id| self.fetch(id, key)),
            11..16 => (0..self.nodes.len()).for_each(|_| self.deliver()),
            _ => BROKERS.into_iter().for_each(|id| self.work(id, key)),
        }
        invariants::check(self);
    }

    fn produce(&mut self, key: Key) {
        for id in BROKERS {
            self.last_id += 1;
            let batch = self.last_id;
            let records = 1 + self.random.below(3);
            self.broker_mut(id).produce(key, batch, records);
        }
    }

    fn apply_image(&mut self, id: BrokerId) {
        let later = &self.controller.images[self.broker(id).image().offset + 1..];
        let is_paused = self.images_paused.get(&id).is_some_and(|until| self.now < *until);
        if later.is_empty() || is_paused || !self.is_up(id) {
            return;
        }
        let index = self.random.size_below(2 * later.len()).min(later.len() - 1);
        let image = later[index].clone();
        let now = self.now;
        self.broker_mut(id).apply(image, now);
    }

    fn turn_to_controller(&mut self, id: BrokerId, key: Key) {
        let now = self.now;
        if let Some(apache) = self.apaches.get_mut(&id) {
            if !self.network.is_cut(id, CONTROLLER, now) {
                apache.send_proposal(key, &mut self.controller);
            }
        } else if let Some(node) =
            self.nodes.get_mut(&id).filter(|node| node.broker_epoch().is_some())
        {
            node.settle_outcome(now);
            node.tick(now);
            let requests = [node.poll_isr_changes(now), node.poll_assignments(now)];
            requests.into_iter().flatten().for_each(|request| self.ask(id, CONTROLLER, request));
        }
    }

    fn fetch(&mut self, id: BrokerId, key: Key) {
        match (self.is_up(id) && !self.random.one_in(3), self.nodes.contains_key(&id)) {
            (false, _) => {}
            (true, true) => BROKERS.into_iter().for_each(|leader| self.poll_link(id, leader)),
            (true, false) => self.follow_as_apache(id, key),
        }
    }

    fn poll_link(&mut self, id: BrokerId, leader: BrokerId) {
        let node = self.nodes.get_mut(&id).expect("it is a node");
        let message = match node.poll(leader, self.now) {
            Some(Next::Fetch(fetch)) => {
                invariants::check_fetch(node, leader);
                Message::Fetch(fetch)
            }
            Some(Next::Lookup(lookup)) => Message::Lookup(lookup),
            Some(Next::Wait(_)) | None => return,
        };
        self.ask(id, leader, message);
    }

    /// One whole round, without a delay.
    fn follow_as_apache(&mut self, id: BrokerId, key: Key) {
        let apache = &self.apaches[&id];
        let now = self.now;
        let leader = apache.image().partitions.get(&key).and_then(|partition| partition.leader);
        let leader = leader.filter(|leader| *leader != id && self.is_up(*leader));
        let Some((leader, ask)) = leader.zip(apache.ask(key)) else { return };
        if self.is_paused(id) || self.network.is_cut(id, leader, now) {
            return;
        }
        let by = Sender { id, broker_epoch: apache.broker_epoch().expect("it is up"), now };
        let limit = 1 + self.random.size_below(12);
        let reading = self.broker_mut(leader).read(key, ask, by, limit);
        let list = |bound| self.broker(leader).list(key, ask.leader_epoch, bound).ok();
        let theirs = list(Bound::Earliest).zip(list(Bound::Latest));
        if !self.network.is_cut(leader, id, now) {
            self.apaches.get_mut(&id).expect("it has asked").follow(key, reading, theirs);
        }
    }

    fn ask(&mut self, from: BrokerId, to: BrokerId, message: Message) {
        let broker_epoch = self.broker(from).broker_epoch().expect("it is up");
        self.network.send(Packet { from, to, broker_epoch, message }, self.now, &mut self.random);
    }

    fn deliver(&mut self) {
        let Some(packet) = self.network.receive(self.now, &mut self.random) else { return };
        let response = match &packet.message {
            Message::Fetch(_) | Message::Lookup(_) => self.serve(&packet),
            Message::Alter(..) | Message::Assign(..) => self.control(&packet),
            _ => return self.take_response(packet),
        };
        if let Some(message) = response {
            let response = Packet { from: packet.to, to: packet.from, message, ..packet };
            self.network.send(response, self.now, &mut self.random);
        }
    }

    fn serve(&mut self, Packet { from, to, message, .. }: &Packet) -> Option<Message> {
        let leader = pick(&mut self.nodes, &mut self.apaches, *to);
        leader.broker_epoch()?;
        match message {
            Message::Fetch(fetch) => {
                let by = Sender { id: *from, broker_epoch: fetch.broker_epoch, now: self.now };
                let cache = self.sessions.get_mut(to)?;
                let limit = 1 + self.random.size_below(12);
                Some(Message::Fetched(sessions::serve(leader, cache, fetch, by, limit)))
            }
            Message::Lookup(lookup) => Some(Message::Listed(
                lookup.id,
                leader.list(lookup.key, lookup.leader_epoch, lookup.bound),
            )),
            _ => None,
        }
    }

    /// A request never overtakes a later one of its kind. Kafka's protocol rests on that: a refusal
    /// of an ISR would mean nothing if an earlier copy of the request could still succeed.
    fn control(&mut self, Packet { from, broker_epoch, message, .. }: &Packet) -> Option<Message> {
        if self.controller.image().brokers[from].epoch != *broker_epoch {
            return None;
        }
        let [altered, assigned] = self.newest_requests.entry(*broker_epoch).or_default();
        match message {
            Message::Alter(serial, proposals) if *altered < *serial => {
                *altered = *serial;
                Some(Message::Altered(*serial, self.alter(*from, proposals)))
            }
            Message::Assign(serial, request) if *assigned < *serial => {
                *assigned = *serial;
                for (key, directory) in request {
                    self.controller.assign(*key, *from, *directory == Directory::Lost);
                }
                Some(Message::Assigned(*serial))
            }
            _ => None,
        }
    }

    /// A deposed controller refuses by what it knows, and can commit nothing.
    fn alter(&mut self, by: BrokerId, proposals: &[Proposal]) -> Option<Altered> {
        let deposed = self.nodes[&by].deposed.clone();
        let row = |proposal: &Proposal| match &deposed {
            Some(image) => Some((proposal.key, Err(image.check(by, proposal).err()?))),
            None => Some((proposal.key, self.controller.alter(by, proposal))),
        };
        proposals.iter().map(row).collect()
    }

    fn take_response(&mut self, Packet { from, to, broker_epoch, message }: Packet) {
        let mut node = self.nodes.remove(&to).expect("only nodes send requests");
        match message {
            _ if node.broker_epoch() != Some(broker_epoch) => {}
            Message::Fetched(fetched) => {
                let leader = pick(&mut self.nodes, &mut self.apaches, from);
                node.fetched(self.network.encode(fetched, leader, &mut self.random), self.now);
            }
            Message::Listed(id, listed) => node.listed(id, listed, self.now),
            Message::Altered(serial, rows) => node.altered(serial, rows, self.now),
            Message::Assigned(serial) => node.assigned(serial, self.now),
            request => panic!("{request:?} is no answer"),
        }
        self.nodes.insert(to, node);
    }

    fn work(&mut self, id: BrokerId, key: Key) {
        let works = !self.is_paused(id) && self.random.one_in(2);
        if !works {
            return;
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.store_produced(key);
        if !node.tasks.is_empty() {
            let index = self.random.size_below(node.tasks.len());
            node.do_task(index, self.now);
        }
    }

    fn is_paused(&self, id: BrokerId) -> bool {
        self.work_paused.get(&id).is_some_and(|until| self.now < *until)
    }
}

/// Borrows no more of the world than its brokers.
fn pick<'a>(
    nodes: &'a mut BTreeMap<BrokerId, Node>,
    apaches: &'a mut BTreeMap<BrokerId, Apache>,
    id: BrokerId,
) -> &'a mut dyn Broker {
    match nodes.get_mut(&id) {
        Some(node) => node,
        None => apaches.get_mut(&id).expect("it is one of the two"),
    }
}
