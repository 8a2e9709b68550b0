//! A node: real logs, and the state machines of `replica` that the server runs. This module
//! replaces the server's tasks, sockets and image.

mod following;
mod healing;
mod leading;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::rc::Rc;

use uringlog::log::Durability;
use uringlog::replica::assignment::{Assignments, Directory};
use uringlog::replica::follower::{
    Action, Ask, Bound, Ends, Facts, Follower, Key, Logs, Settings, Throttle, Ticket,
};
use uringlog::replica::healing::Healing;
use uringlog::replica::leader::{IsrQueue, LagTimer, Leadership, Outcome, Readiness, code};
use uringlog::units::{BrokerId, ByteCount, LeaderEpoch, Offset, Timestamp};

use super::broker::{Broker, Presumed, Reading, Replica, Sender};
use super::controller::{Controller, Image};
use super::log;
use super::store::Store;
use following::Link;
pub use healing::LogFault;

const TIMEOUT_MS: i64 = 400;
const LAG_MS_MAX: i64 = 500;
const THROTTLE_RATE: u64 = 1000;

pub struct Node {
    id: BrokerId,
    broker_epoch: Option<i64>,
    pub is_shutting_down: bool,
    was_stop_clean: bool,
    durability: Durability,
    image: Rc<Image>,
    pub stores: Stores,
    /// The serial number of the last request to the controller.
    serial: u64,
    /// What a controller knows that has lost its office, if the node still turns to it.
    pub deposed: Option<Rc<Image>>,

    pub follower: Follower,
    pub links: BTreeMap<BrokerId, Link>,
    /// The tasks under way. Those with an action have not begun.
    pub tasks: Vec<(Ticket, Option<Action>)>,
    throttle: Throttle,

    leaderships: BTreeMap<Key, Leadership>,
    isr_changes: IsrQueue,
    /// The AlterPartition request in flight, and when it is given up.
    altering: Option<(u64, Timestamp)>,
    /// On their way from the thread that talks to the controller.
    outcomes: VecDeque<Outcome>,
    lag_timer: LagTimer,

    pub failed: BTreeMap<Key, LogFault>,
    refilling: BTreeSet<Key>,
    has_loss: bool,
    healing: Healing,
    assignments: Assignments,
    assigning: Option<Assigning>,
}

/// The AssignReplicasToDirs request in flight.
struct Assigning {
    serial: u64,
    deadline: Timestamp,
    request: Vec<(Key, Directory)>,
}

#[derive(Default)]
pub struct Stores(pub BTreeMap<Key, Store>);

impl Logs for Stores {
    fn ends(&self, key: Key) -> Option<Ends> {
        Ends::of(self.0.get(&key)?.log())
    }

    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        self.0[&key].log().end_offset_for_epoch(epoch)
    }
}

impl Broker for Node {
    fn broker_epoch(&self) -> Option<i64> {
        self.broker_epoch
    }

    fn image(&self) -> &Image {
        &self.image
    }

    fn replica(&self, key: Key) -> Option<Replica<'_>> {
        let store = self.stores.0.get(&key)?;
        let ends = self.stores.ends(key)?;
        Some(Replica {
            batches: log::before(&store.batches, ends.stored_end),
            start: ends.log_start,
            high_watermark: ends.high_watermark,
            end: ends.stored_end,
        })
    }

    fn presumed(&self, key: Key) -> Option<Presumed> {
        let leadership = self.leaderships.get(&key)?;
        Some(Presumed {
            epoch: leadership.leader_epoch(),
            maximal_isr: leadership.maximal_isr().collect(),
            is_changing_isr: leadership.is_changing_isr(),
            tells_latest: leadership.check_latest_offset(self.stores.ends(key)?).is_ok(),
        })
    }

    fn start(&mut self, controller: &mut Controller, now: Timestamp) {
        self.broker_epoch = Some(controller.register(self.id, self.was_stop_clean));
        self.apply(controller.image().clone(), now);
        self.assign_while_fenced(controller);
    }

    fn apply(&mut self, image: Rc<Image>, now: Timestamp) {
        let is_held = |key: &Key| {
            image.partitions.get(key).is_some_and(|partition| partition.replicas.contains(&self.id))
        };
        for (key, _) in self.stores.0.extract_if(.., |key, _| !is_held(key)) {
            self.follower.remove(key);
        }
        self.leaderships.retain(|key, _| is_held(key));
        self.failed.retain(|key, _| is_held(key));
        self.refilling.retain(is_held);
        self.tasks.retain(|(ticket, _)| is_held(&ticket.key));
        for key in image.partitions.keys().copied().filter(is_held) {
            let seed = u64::try_from(now.0).expect("time goes forward");
            self.stores.0.entry(key).or_insert_with(|| Store::create(key, self.durability, seed));
        }
        self.image = image;
        self.update(now);
    }

    fn produce(&mut self, key: Key, id: u32, records: u64) {
        if let Some(store) = self.stores.0.get_mut(&key)
            && self.broker_epoch.is_some()
        {
            store.produce(id, records);
        }
    }

    fn delete_records(&mut self, key: Key, before: Offset) {
        if let Some(store) = self.stores.0.get_mut(&key)
            && self.leaderships.contains_key(&key)
        {
            store.log_mut().advance_log_start(before).expect("it is committed");
        }
    }

    fn read(&mut self, key: Key, ask: Ask, by: Sender, limit: usize) -> Reading {
        match self.note_fetch(key, ask, by) {
            Ok(diverging) => {
                let log = self.replica(key).expect("a leader has one");
                Reading::of(log, diverging, ask.offset, limit)
            }
            Err(error) => Reading::refused(error),
        }
    }

    fn list(&self, key: Key, epoch: LeaderEpoch, bound: Bound) -> Result<Offset, i16> {
        let led =
            self.leaderships.get(&key).filter(|leadership| leadership.leader_epoch() == epoch);
        let log = led.and_then(|_| self.replica(key)).ok_or(code::NOT_LEADER_OR_FOLLOWER)?;
        Ok(if bound == Bound::Latest { log.end } else { log.start })
    }
}

impl Node {
    pub fn new(id: BrokerId, durability: Durability) -> Node {
        let mut throttle = Throttle::default();
        throttle.set_rate(Some(THROTTLE_RATE), Timestamp(0));
        let response_bytes_max = ByteCount(1 << 20);
        let settings =
            Settings { broker: id, wait_ms_max: 500, backoff_ms: 100, response_bytes_max };
        Node {
            id,
            broker_epoch: None,
            is_shutting_down: false,
            was_stop_clean: false,
            durability,
            image: Rc::default(),
            stores: Stores::default(),
            serial: 0,
            deposed: None,
            follower: Follower::new(settings),
            links: BTreeMap::new(),
            tasks: Vec::new(),
            throttle,
            leaderships: BTreeMap::new(),
            isr_changes: IsrQueue::default(),
            altering: None,
            outcomes: VecDeque::new(),
            lag_timer: LagTimer::new(LAG_MS_MAX.unsigned_abs(), Timestamp(0)),
            failed: BTreeMap::new(),
            refilling: BTreeSet::new(),
            has_loss: false,
            healing: Healing::new(healing::TIMING),
            assignments: Assignments::default(),
            assigning: None,
        }
    }

    /// The logs are recovered at once; nothing looks at them before the next start.
    pub fn stop(&mut self, is_clean: bool) {
        let stores = mem::take(&mut self.stores.0).into_iter();
        let stores = Stores(stores.map(|(key, store)| (key, store.restart(is_clean))).collect());
        let mut failed = mem::take(&mut self.failed);
        failed.retain(|key, fault| *fault == LogFault::Damaged && stores.0.contains_key(key));
        let was_stop_clean = is_clean && !self.has_loss;
        let has_loss = !failed.is_empty();
        let new = Node::new(self.id, self.durability);
        *self = Node { was_stop_clean, stores, failed, has_loss, ..new };
    }

    pub fn facts(&self, key: Key) -> Facts {
        let partition = &self.image.partitions[&key];
        Facts {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            shares_bucket: false,
            has_address: true,
            is_in_isr: partition.isr.contains(&self.id),
            is_offline: self.failed.contains_key(&key),
            is_throttled: partition.is_throttled,
            is_shutting_down: self.is_shutting_down,
        }
    }

    /// After a change of the image, or of a replica's health.
    pub fn update(&mut self, now: Timestamp) {
        for key in Vec::from_iter(self.stores.0.keys().copied()) {
            self.follower.update(key, self.facts(key));
            self.assume_role(key, now);
        }
        self.update_links(now);
        let replicas = Vec::from_iter(self.stores.0.keys().map(|key| self.describe(*key)));
        self.assignments.follow(replicas);
    }

    /// The disk stores what producers have appended to a log, also to one that has resigned since.
    pub fn store_produced(&mut self, key: Key) {
        let has_task = self.tasks.iter().any(|task| task.0.key == key);
        if let Some(store) = self.stores.0.get_mut(&key)
            && !has_task
        {
            store.settle();
        }
    }

    fn assume_role(&mut self, key: Key, now: Timestamp) {
        let partition = &self.image.partitions[&key];
        let readiness = Readiness {
            is_registered: Some(self.image.brokers[&self.id].epoch) == self.broker_epoch,
            is_intact: !self.is_damaged(key),
            is_refilling: self.refilling.contains(&key),
            // A simulated stop takes no time.
            is_stopping: false,
        };
        if readiness.may_lead(key, &self.follower) {
            return self.lead(key, now);
        }
        self.leaderships.remove(&key);
        let store = self.stores.0.get_mut(&key).expect("it is held");
        store.log_mut().become_follower(partition.leader_epoch);
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }
}

fn ms(now: Timestamp) -> u64 {
    u64::try_from(now.0).expect("time goes forward")
}
