//! A KRaft controller: registrations, fencing, elections with ELR (KIP-966), ISR changes and
//! reassignments.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use uringlog::replica::follower::Key;
use uringlog::replica::leader::{Committed, code};
use uringlog::units::{BrokerId, LeaderEpoch};

pub const CONTROLLER: BrokerId = BrokerId(0);
pub const BROKERS: [BrokerId; 4] = [BrokerId(1), BrokerId(2), BrokerId(3), BrokerId(4)];

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Image {
    /// Its place in the metadata log.
    pub offset: usize,
    pub min_isr: usize,
    pub brokers: BTreeMap<BrokerId, Member>,
    pub partitions: BTreeMap<Key, Registration>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Member {
    pub epoch: i64,
    pub is_fenced: bool,
    pub is_shutting_down: bool,
}

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Registration {
    pub replicas: Vec<BrokerId>,
    /// The replicas after the reassignment that is under way.
    pub target: Option<Vec<BrokerId>>,
    pub isr: Vec<BrokerId>,
    pub elr: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    /// It is elected when the ISR and the ELR are both empty.
    pub last_leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// The replicas that are assigned to the directory LOST.
    pub lost: BTreeSet<BrokerId>,
    pub is_throttled: bool,
    /// After that, committed records may be gone.
    pub had_unclean_election: bool,
}

/// One partition of AlterPartition.
#[derive(Clone, Debug)]
pub struct Proposal {
    pub key: Key,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// With the broker epochs of their fetches.
    pub isr: Vec<(BrokerId, i64)>,
}

pub struct Controller {
    /// Every image so far. Brokers apply them late, and skip some.
    pub images: Vec<Rc<Image>>,
    /// The replicas that have lost records and not joined the ISR since. No real controller knows
    /// this. It only tells whether electing the last leader is an unclean election.
    pub lossy: BTreeSet<(Key, BrokerId)>,
}

impl Member {
    pub fn is_active(self) -> bool {
        !self.is_fenced && !self.is_shutting_down
    }

    /// An old broker names no epoch in its fetches, and is let in.
    pub fn is_eligible(self, epoch: i64) -> bool {
        self.is_active() && (epoch == -1 || epoch == self.epoch)
    }
}

impl Registration {
    pub fn candidates(&self) -> impl Iterator<Item = BrokerId> {
        self.isr.iter().chain(&self.elr).copied()
    }

    /// Those among whom an election chooses.
    pub fn successors(&self) -> &[BrokerId] {
        let ranks = [&self.isr[..], &self.elr, self.last_leader.as_slice()];
        ranks.into_iter().find(|rank| !rank.is_empty()).unwrap_or_default()
    }

    pub fn set_leader(&mut self, leader: Option<BrokerId>) {
        self.last_leader = leader.or(self.last_leader);
        self.leader = leader;
        self.leader_epoch.0 += 1;
    }

    /// `Image::settle` decides whether those who leave stay eligible.
    fn set_isr(&mut self, isr: Vec<BrokerId>) {
        self.elr = self.candidates().filter(|replica| !isr.contains(replica)).collect();
        self.isr = isr;
    }

    fn leave_isr(&mut self, broker: BrokerId) {
        self.set_isr(self.isr.iter().copied().filter(|replica| *replica != broker).collect());
    }

    fn end_reassignment(&mut self) {
        let Some(target) =
            self.target.take_if(|target| target.iter().all(|replica| self.isr.contains(replica)))
        else {
            return;
        };
        let has_removed = target.len() < self.replicas.len();
        self.lost.retain(|replica| target.contains(replica));
        self.isr = target.clone();
        self.elr = Vec::new();
        self.replicas = target;
        if has_removed && self.leader.is_some_and(|replica| self.isr.contains(&replica)) {
            self.set_leader(self.leader);
        }
    }

    /// Returns the new leader if it was neither in the ISR nor in the ELR.
    fn elect(&mut self, brokers: &BTreeMap<BrokerId, Member>) -> Option<BrokerId> {
        if self.leader.is_some_and(|leader| self.isr.contains(&leader)) {
            return None;
        }
        let among = self.successors();
        let is_online =
            |replica: &BrokerId| brokers[replica].is_active() && !self.lost.contains(replica);
        let elected = self
            .replicas
            .iter()
            .copied()
            .find(|replica| among.contains(replica) && is_online(replica));
        let unproven = if self.candidates().next().is_none() { elected } else { None };
        if elected != self.leader {
            self.set_leader(elected);
        }
        if self.isr.is_empty() {
            self.set_isr(Vec::from_iter(elected));
        }
        unproven
    }
}

impl Image {
    pub fn min_isr_of(&self, key: Key) -> usize {
        self.min_isr.min(self.partitions[&key].replicas.len())
    }

    /// The checks of AlterPartition, in Kafka's order.
    pub fn check(&self, by: BrokerId, proposal: &Proposal) -> Result<(), i16> {
        let partition = self.partitions.get(&proposal.key).ok_or(code::UNKNOWN_TOPIC_ID)?;
        let is_eligible = |(id, epoch): &(BrokerId, i64)| self.brokers[id].is_eligible(*epoch);
        let failures = [
            (partition.partition_epoch < proposal.partition_epoch, code::NOT_CONTROLLER),
            (proposal.leader_epoch < partition.leader_epoch, code::FENCED_LEADER_EPOCH),
            (partition.leader != Some(by), code::INVALID_REQUEST),
            (proposal.partition_epoch < partition.partition_epoch, code::INVALID_UPDATE_VERSION),
            (!proposal.isr.iter().all(is_eligible), code::INELIGIBLE_REPLICA),
        ];
        failures.into_iter().find(|failure| failure.0).map_or(Ok(()), |failure| Err(failure.1))
    }

    /// What follows from a change, in the same record.
    fn settle(&mut self, lossy: &BTreeSet<(Key, BrokerId)>) {
        for (key, partition) in &mut self.partitions {
            partition.end_reassignment();
            let unproven = partition.elect(&self.brokers);
            partition.had_unclean_election |=
                unproven.is_some_and(|replica| lossy.contains(&(*key, replica)));
            // Only below min ISR does the high watermark stand still for those who have left.
            if self.min_isr.min(partition.replicas.len()) <= partition.isr.len() {
                partition.elr.clear();
            }
        }
    }
}

impl Controller {
    pub fn new() -> Controller {
        let images = vec![Rc::new(Image { min_isr: 2, ..Image::default() })];
        Controller { images, lossy: BTreeSet::new() }
    }

    pub fn image(&self) -> &Rc<Image> {
        self.images.last().expect("there is a first one")
    }

    /// Makes a change, and the elections that it calls for.
    pub fn change(&mut self, change: impl FnOnce(&mut Image)) {
        let before = self.image();
        let mut image = Image::clone(before);
        change(&mut image);
        image.settle(&self.lossy);
        for (key, partition) in &mut image.partitions {
            partition.partition_epoch += i32::from(before.partitions.get(key) != Some(partition));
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
            image.brokers.insert(id, Member { epoch, is_fenced: true, is_shutting_down: false });
            for partition in image.partitions.values_mut() {
                partition.leave_isr(id);
                partition.elr.retain(|replica| was_clean || *replica != id);
            }
        });
        epoch
    }

    pub fn set_fenced(&mut self, id: BrokerId, is_fenced: bool) {
        if self.image().brokers[&id].is_fenced != is_fenced {
            self.change_member(id, |member| member.is_fenced = is_fenced);
        }
    }

    pub fn begin_shutdown(&mut self, id: BrokerId) {
        self.change_member(id, |member| member.is_shutting_down = true);
    }

    pub fn alter(&mut self, by: BrokerId, proposal: &Proposal) -> Result<Committed, i16> {
        self.image().check(by, proposal)?;
        let key = proposal.key;
        let isr = Vec::from_iter(proposal.isr.iter().map(|replica| replica.0));
        let before = self.image().clone();
        for id in isr.iter().filter(|replica| !before.partitions[&key].isr.contains(replica)) {
            self.lossy.remove(&(key, *id));
        }
        self.change_partition(key, |partition| partition.set_isr(isr));
        let Registration { leader, leader_epoch, partition_epoch, isr, .. } =
            self.image().partitions[&key].clone();
        let leader = leader.filter(|leader| *leader == by).ok_or(code::NEW_LEADER_ELECTED)?;
        Ok(Committed { leader, leader_epoch, partition_epoch, isr })
    }

    /// One partition of AssignReplicasToDirs. A replica that is given up may stay in the ELR.
    pub fn assign(&mut self, key: Key, id: BrokerId, is_lost: bool) {
        self.change_partition(key, |partition| {
            partition.lost.remove(&id);
            if is_lost && partition.replicas.contains(&id) {
                partition.lost.insert(id);
                partition.leave_isr(id);
            }
        });
    }

    pub fn elect_uncleanly(&mut self, key: Key, leader: BrokerId) {
        let is_active = self.image().brokers[&leader].is_active();
        self.change_partition(key, |partition| {
            if is_active
                && partition.replicas.contains(&leader)
                && !partition.lost.contains(&leader)
            {
                partition.isr = vec![leader];
                partition.elr = Vec::new();
                partition.had_unclean_election = true;
                partition.set_leader(Some(leader));
            }
        });
    }

    pub fn create(&mut self, key: Key, replicas: Vec<BrokerId>) {
        self.change(|image| {
            let is_active = |replica: &BrokerId| image.brokers[replica].is_active();
            let (isr, elr) = replicas.iter().copied().partition(is_active);
            let new = Registration { isr, elr, replicas, ..Default::default() };
            image.partitions.insert(key, Registration { leader_epoch: LeaderEpoch::NONE, ..new });
        });
    }

    pub fn reassign(&mut self, key: Key, target: Vec<BrokerId>) {
        self.change_partition(key, |partition| {
            partition.replicas.retain(|replica| !target.contains(replica));
            partition.replicas.splice(..0, target.iter().copied());
            partition.target = Some(target);
        });
    }

    /// What was eligible under the old value need not be under the new one.
    pub fn set_min_isr(&mut self, min_isr: usize) {
        self.change(|image| {
            image.min_isr = min_isr;
            image.partitions.values_mut().for_each(|partition| partition.elr.clear());
        });
    }

    fn change_member(&mut self, id: BrokerId, change: impl FnOnce(&mut Member)) {
        self.change(|image| {
            let member = image.brokers.get_mut(&id).expect("registered");
            change(member);
            if !member.is_active() {
                image.partitions.values_mut().for_each(|partition| partition.leave_isr(id));
            }
        });
    }
}
