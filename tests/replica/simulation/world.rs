//! A cluster, and the steps of its history.

use std::collections::BTreeMap;

use uringlog::log::Durability;
use uringlog::replica::follower::{Key, Next};
use uringlog::units::{BrokerId, PartitionId, Timestamp, TopicId};

use super::apache::Apache;
use super::controller::{APACHES, Controller, NODE};
use super::invariants::{self, Truth};
use super::network::{Message, Network, Packet};
use super::node::Node;
use super::sessions;
use crate::random::Random;

pub struct World {
    pub random: Random,
    pub now: Timestamp,
    pub controller: Controller,
    pub apaches: BTreeMap<BrokerId, Apache>,
    pub node: Node,
    pub network: Network,
    pub truths: BTreeMap<Key, Truth>,
    /// Until when a broker applies no image.
    pub images_paused: BTreeMap<BrokerId, Timestamp>,
    /// Until when an Apache broker does not fetch, or the node's disk does nothing.
    pub work_paused: BTreeMap<BrokerId, Timestamp>,
    last_id: u32,
}

impl World {
    pub fn new(seed: u64, durability: Durability) -> World {
        let mut world = World {
            random: Random::new(seed),
            now: Timestamp(0),
            controller: Controller::new(),
            apaches: APACHES.into_iter().map(|id| (id, Apache::new(id))).collect(),
            node: Node::new(durability),
            network: Network::default(),
            truths: BTreeMap::new(),
            images_paused: BTreeMap::new(),
            work_paused: BTreeMap::new(),
            last_id: 0,
        };
        world.brokers().for_each(|id| world.revive(id));
        (0..=world.random.below(3)).for_each(|_| world.create_topic());
        world
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> + use<> {
        APACHES.into_iter().chain([NODE])
    }

    pub fn keys(&self) -> Vec<Key> {
        self.controller.image().partitions.keys().copied().collect()
    }

    pub fn apache(&mut self, id: BrokerId) -> &mut Apache {
        self.apaches.get_mut(&id).expect("one of the three")
    }

    pub fn is_up(&self, id: BrokerId) -> bool {
        self.apaches.get(&id).map_or(self.node.broker_epoch, |it| it.broker_epoch).is_some()
    }

    pub fn create_topic(&mut self) {
        self.last_id += 1;
        let key = (TopicId(u128::from(self.last_id).to_be_bytes()), PartitionId(0));
        let mut replicas = APACHES.to_vec();
        replicas.rotate_left(self.random.size_below(2));
        replicas.truncate(2 + self.random.size_below(2));
        self.controller.create(key, [replicas, vec![NODE]].concat());
    }

    /// Starts a broker if it is down, and has it unfenced.
    pub fn revive(&mut self, id: BrokerId) {
        match (self.is_up(id), self.apaches.get_mut(&id)) {
            (true, _) => {}
            (false, Some(apache)) => apache.start(&mut self.controller),
            (false, None) => self.node.start(&mut self.controller, self.now),
        }
        if id != NODE || !self.node.is_shutting_down {
            self.controller.set_fenced(id, false);
        }
    }

    /// One of the things that a healthy cluster does.
    pub fn step(&mut self, produces: bool) {
        self.now.0 += 2;
        let (keys, id) = (self.keys(), self.random.of(&APACHES));
        let key = self.random.of(&keys);
        match self.random.below(20) {
            0..3 if produces => self.produce(key),
            0..6 => self.follow(id, key),
            6..8 => self.apply_image(id),
            8 => self.apply_image(NODE),
            9 => self.send_proposals(key),
            10 => self.assign_directory(key),
            11..14 => self.poll_links(),
            14..18 => self.deliver(),
            _ => self.work(),
        }
        invariants::check(self);
    }

    fn produce(&mut self, key: Key) {
        for apache in self.apaches.values_mut() {
            self.last_id += 1;
            apache.produce(key, self.last_id, 1 + self.random.below(3));
        }
    }

    fn follow(&mut self, id: BrokerId, key: Key) {
        let leader = self.apaches[&id].image.partitions.get(&key).and_then(|it| it.leader);
        let is_paused = self.work_paused.get(&id).is_some_and(|it| self.now < *it);
        let Some(leader) = leader.filter(|it| ![id, NODE].contains(it) && self.is_up(*it)) else {
            return;
        };
        let mut follower = self.apaches.remove(&id).expect("one of the three");
        for _ in (0..2).filter(|_| !is_paused) {
            let limit = 1 + self.random.size_below(12);
            follower.follow(key, self.apache(leader), limit);
        }
        self.apaches.insert(id, follower);
    }

    fn apply_image(&mut self, id: BrokerId) {
        let seen = self.apaches.get(&id).map_or(&self.node.image, |it| &it.image).offset;
        let later = &self.controller.images[seen + 1..];
        let is_paused = self.images_paused.get(&id).is_some_and(|it| self.now < *it);
        if later.is_empty() || is_paused || !self.is_up(id) {
            return;
        }
        let index = self.random.size_below(2 * later.len()).min(later.len() - 1);
        let image = later[index].clone();
        match self.apaches.get_mut(&id) {
            Some(apache) => apache.apply(image),
            None => self.node.apply(image, self.now),
        }
    }

    fn send_proposals(&mut self, key: Key) {
        self.apaches.values_mut().for_each(|it| it.send_proposal(key, &mut self.controller));
    }

    /// The node gives up a replica that is elected or failed, and takes it back afterwards.
    fn assign_directory(&mut self, key: Key) {
        if !self.is_up(NODE) || !self.node.stores.0.contains_key(&key) {
            return;
        }
        let leader = self.node.facts(key).leader;
        let is_lost = leader == Some(NODE) || self.node.failed.contains(&key);
        let was_lost = self.controller.image().partitions[&key].is_lost;
        if is_lost != was_lost && (is_lost || leader.is_some()) || leader == Some(NODE) {
            self.controller.change_partition(key, |it| {
                it.is_lost = is_lost && it.replicas.contains(&NODE);
                if is_lost {
                    it.leave_isr(NODE);
                }
            });
        }
    }

    fn poll_links(&mut self) {
        for leader in APACHES {
            let message = match self.node.poll(leader, self.now) {
                Some(Next::Fetch(fetch)) => {
                    invariants::check_fetch(&self.node, leader);
                    Message::Fetch(fetch)
                }
                Some(Next::Lookup(lookup)) => Message::Lookup(lookup),
                Some(Next::Wait(_)) | None => continue,
            };
            let broker_epoch = self.node.broker_epoch.expect("it has links");
            self.network.send((broker_epoch, message), self.now, &mut self.random);
        }
    }

    fn deliver(&mut self) {
        let Some(Packet { broker_epoch, message, .. }) =
            self.network.receive(self.now, &mut self.random)
        else {
            return;
        };
        let is_awaited = self.node.broker_epoch == Some(broker_epoch);
        let answer = match message {
            Message::Fetch(fetch) if self.is_up(fetch.id.leader) => {
                let limit = 1 + self.random.size_below(12);
                Message::Fetched(sessions::serve(self.apache(fetch.id.leader), &fetch, limit))
            }
            Message::Lookup(it) if self.is_up(it.id.leader) => {
                let listed = self.apaches[&it.id.leader].list(it.key, it.leader_epoch, it.bound);
                Message::Listed(it.id, listed)
            }
            Message::Fetched(fetched) if is_awaited => {
                let leader = &self.apaches[&fetched.request.leader];
                let answer = self.network.encode(fetched, leader, &mut self.random);
                return self.node.fetched(answer, self.now);
            }
            Message::Listed(id, listed) if is_awaited => {
                return self.node.listed((id, listed), self.now);
            }
            _ => return,
        };
        self.network.send((broker_epoch, answer), self.now, &mut self.random);
    }

    fn work(&mut self) {
        let is_paused = self.work_paused.get(&NODE).is_some_and(|it| self.now < *it);
        if !is_paused && !self.node.tasks.is_empty() {
            let index = self.random.size_below(self.node.tasks.len());
            self.node.work(index, self.now);
        }
    }
}
