//! A KRaft controller: registrations, fencing, elections with ELR (KIP-966), and ISR changes.

use std::collections::BTreeMap;
use std::rc::Rc;

use uringlog::replica::follower::Key;
use uringlog::units::{BrokerId, LeaderEpoch};

/// The broker with the real follower. The others are models of Apache Kafka.
pub const NODE: BrokerId = BrokerId(4);
pub const APACHES: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
pub const MIN_ISR: usize = 2;

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Image {
    /// Its place in the metadata log.
    pub offset: usize,
    pub brokers: BTreeMap<BrokerId, Broker>,
    pub partitions: BTreeMap<Key, Registration>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Broker {
    pub epoch: i64,
    pub is_fenced: bool,
}

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Registration {
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub elr: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: u32,
    /// Whether the node has assigned its replica to the directory LOST.
    pub is_lost: bool,
    pub is_throttled: bool,
    /// After that, committed records may be gone.
    pub had_unclean_election: bool,
}

/// AlterPartition.
#[derive(Clone, Debug)]
pub struct Proposal {
    pub key: Key,
    pub partition_epoch: u32,
    /// With the broker epochs of their fetches.
    pub isr: Vec<(BrokerId, i64)>,
}

pub struct Controller {
    /// Every image so far. Brokers apply them late, and skip some.
    pub images: Vec<Rc<Image>>,
}

impl Registration {
    pub fn candidates(&self) -> impl Iterator<Item = BrokerId> {
        self.isr.iter().chain(&self.elr).copied()
    }

    /// Who leaves an ISR that is too small stays eligible, since the high watermark stands still.
    pub fn set_isr(&mut self, isr: Vec<BrokerId>) {
        let left = self.candidates().filter(|it| isr.len() < MIN_ISR && !isr.contains(it));
        self.elr = left.collect();
        self.isr = isr;
    }

    pub fn leave_isr(&mut self, broker: BrokerId) {
        self.set_isr(self.isr.iter().copied().filter(|it| *it != broker).collect());
    }

    pub fn set_leader(&mut self, leader: Option<BrokerId>) {
        self.leader = leader;
        self.leader_epoch.0 += 1;
    }

    fn elect(&mut self, brokers: &BTreeMap<BrokerId, Broker>) {
        if self.leader.is_some_and(|it| self.isr.contains(&it)) {
            return;
        }
        let among = if self.isr.is_empty() { &self.elr } else { &self.isr };
        let is_online = |it: &BrokerId| !(brokers[it].is_fenced || *it == NODE && self.is_lost);
        let elected = self.replicas.iter().copied().find(|it| among.contains(it) && is_online(it));
        if elected != self.leader {
            self.set_leader(elected);
        }
        if self.isr.is_empty() {
            self.set_isr(Vec::from_iter(elected));
        }
    }
}

impl Controller {
    pub fn new() -> Controller {
        Controller { images: vec![Rc::default()] }
    }

    pub fn image(&self) -> &Rc<Image> {
        self.images.last().expect("there is a first one")
    }

    /// Makes a change, and the elections that it calls for.
    pub fn change(&mut self, change: impl FnOnce(&mut Image)) {
        let before = self.image();
        let mut image = Image::clone(before);
        change(&mut image);
        for (key, partition) in &mut image.partitions {
            partition.elect(&image.brokers);
            partition.partition_epoch += u32::from(before.partitions.get(key) != Some(partition));
        }
        if image != **before {
            self.images.push(Rc::new(Image { offset: self.images.len(), ..image }));
        }
    }

    pub fn change_partition(&mut self, key: Key, change: impl FnOnce(&mut Registration)) {
        self.change(|image| {
            if let Some(partition) = image.partitions.get_mut(&key) {
                change(partition);
            }
        });
    }

    /// A new incarnation begins fenced. Gives its broker epoch.
    pub fn register(&mut self, id: BrokerId, was_clean: bool) -> i64 {
        let epoch = i64::try_from(self.images.len()).expect("small");
        self.change(|image| {
            image.brokers.insert(id, Broker { epoch, is_fenced: true });
            for partition in image.partitions.values_mut() {
                partition.leave_isr(id);
                partition.elr.retain(|it| was_clean || *it != id);
            }
        });
        epoch
    }

    pub fn set_fenced(&mut self, id: BrokerId, is_fenced: bool) {
        if self.image().brokers[&id].is_fenced == is_fenced {
            return;
        }
        self.change(|image| {
            image.brokers.get_mut(&id).expect("registered").is_fenced = is_fenced;
            image.partitions.values_mut().filter(|_| is_fenced).for_each(|it| it.leave_isr(id));
        });
    }

    /// `false` is INELIGIBLE_REPLICA. A leader hears of all other outcomes from the image.
    pub fn alter(&mut self, Proposal { key, partition_epoch, isr }: Proposal) -> bool {
        let image = self.image();
        if image.partitions.get(&key).is_none_or(|it| it.partition_epoch != partition_epoch) {
            return true;
        }
        let is_eligible = isr.iter().all(|(id, epoch)| image.brokers[id].is_eligible(*epoch));
        if is_eligible {
            self.change_partition(key, |it| it.set_isr(isr.iter().map(|it| it.0).collect()));
        }
        is_eligible
    }

    pub fn elect_uncleanly(&mut self, key: Key, leader: BrokerId) {
        let is_fenced = self.image().brokers[&leader].is_fenced;
        self.change_partition(key, |it| {
            if !is_fenced && it.replicas.contains(&leader) {
                (it.isr, it.elr, it.had_unclean_election) = (vec![leader], Vec::new(), true);
                it.set_leader(Some(leader));
            }
        });
    }

    pub fn create(&mut self, key: Key, replicas: Vec<BrokerId>) {
        self.change(|image| {
            let mut new = Registration { isr: replicas.clone(), replicas, ..Default::default() };
            for (id, _) in image.brokers.iter().filter(|(_, it)| it.is_fenced) {
                new.leave_isr(*id);
            }
            image.partitions.insert(key, Registration { leader_epoch: LeaderEpoch::NONE, ..new });
        });
    }

    /// Gives the node a replica, or takes it away if the others are enough.
    pub fn reassign(&mut self, key: Key) {
        self.change_partition(key, |it| {
            if !it.replicas.contains(&NODE) {
                it.replicas.push(NODE);
            } else if MIN_ISR <= it.isr.iter().filter(|it| **it != NODE).count() {
                it.leave_isr(NODE);
                it.replicas.retain(|it| *it != NODE);
                it.is_lost = false;
                it.set_leader(it.leader);
            }
        });
    }
}

impl Broker {
    /// An old broker names no epoch in its fetches, and is let in.
    pub fn is_eligible(self, epoch: i64) -> bool {
        !self.is_fenced && (epoch == -1 || epoch == self.epoch)
    }
}
