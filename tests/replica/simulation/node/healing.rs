//! Replicas that fail, by the real rules of `replica::assignment`, driven as
//! `broker::cluster::healing` and `broker::cluster::assignments` drive them.

use uringlog::replica::assignment::{Directory, Health, Leader, Replica};
use uringlog::replica::follower::Key;
use uringlog::units::{Offset, Timestamp};

use super::super::controller::Controller;
use super::super::network::Message;
use super::{Assigning, Node, TIMEOUT_MS, ms};

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Failure {
    /// It comes back as it is.
    NoSpace,
    /// It has to be cut.
    Damaged,
}

impl Node {
    pub fn health(&self, key: Key) -> Health {
        match (self.failed.contains_key(&key), self.refilling.contains(&key)) {
            (true, _) => Health::Failed,
            (false, true) => Health::Refilling,
            (false, false) => Health::Sound,
        }
    }

    pub fn fail(&mut self, key: Key, failure: Failure, now: Timestamp) {
        if failure == Failure::Damaged {
            self.has_loss = true;
            self.failed.insert(key, failure);
        } else if self.describe(key).is_dispensable() {
            self.failed.entry(key).or_insert(failure);
        }
        self.update(now);
    }

    /// One look at a replica. A cut takes so many offsets. Says whether it has cut.
    pub fn heal(&mut self, key: Key, offsets: u64, now: Timestamp) -> bool {
        let replica = self.describe(key);
        let is_quiet = !self.follower.has_task(key) && !self.follower.is_confirming(key);
        let lag = self.follower.status(key).and_then(|it| it.lag);
        let cuts = self.failed.get(&key) == Some(&Failure::Damaged);
        match replica.health {
            Health::Failed if !cuts => _ = self.failed.remove(&key),
            Health::Failed if replica.may_be_cut() && is_quiet => {
                let store = self.stores.0.get_mut(&key).expect("a failed replica is held");
                let ends = store.log().cursors();
                store.truncate(Offset(ends.next.0.saturating_sub(offsets)).max(ends.log_start));
                self.failed.remove(&key);
                self.refilling.insert(key);
            }
            Health::Refilling if replica.is_refilled(lag) => _ = self.refilling.remove(&key),
            _ => return false,
        }
        self.update(now);
        cuts
    }

    /// The AssignReplicasToDirs request that is due.
    pub fn poll_assignments(&mut self, now: Timestamp) -> Option<Message> {
        if self.assigning.take_if(|it| it.deadline <= now).is_some() {
            self.assignments.back_off(ms(now));
        }
        let request = self.assignments.request(ms(now));
        if request.is_empty() || self.assigning.is_some() {
            return None;
        }
        let (serial, deadline) = (self.next_serial(), Timestamp(now.0 + TIMEOUT_MS));
        self.assigning = Some(Assigning { serial, deadline, request: request.clone() });
        Some(Message::Assign(serial, request))
    }

    pub fn assigned(&mut self, serial: u64, now: Timestamp) {
        if let Some(assigning) = self.assigning.take_if(|it| it.serial == serial) {
            self.assignments.complete(&assigning.request, ms(now));
        }
    }

    pub(super) fn assign_while_fenced(&mut self, controller: &mut Controller) {
        for (key, directory) in self.assignments.request(0) {
            controller.assign((key, self.id), directory == Directory::Lost);
        }
    }

    pub(super) fn describe(&self, key: Key) -> Replica {
        let (id, partition) = (self.id, &self.image.partitions[&key]);
        let leader = match partition.leader {
            Some(leader) if leader == id => Leader::This,
            Some(_) => Leader::Other,
            None => Leader::None,
        };
        let is_lost = partition.lost.contains(&id);
        Replica {
            id: key,
            partition_epoch: partition.partition_epoch,
            leader,
            directory: Some(if is_lost { Directory::Lost } else { Directory::Own }),
            is_in_isr: partition.isr.contains(&id),
            is_in_elr: partition.elr.contains(&id),
            has_other_in_isr: partition.isr.iter().any(|it| *it != id),
            is_next_leader: partition.successors().contains(&id)
                && self.image.brokers[&id].is_active(),
            health: self.health(key),
        }
    }
}
