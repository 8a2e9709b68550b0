//! The I/O of replicas that fail: cuts of their logs, and directory assignments.

use uringlog::replica::assignment::{Directory, Election, Health, Replica};
use uringlog::replica::follower::Key;
use uringlog::replica::healing::{Condition, Timing, Transition};
use uringlog::units::{Offset, Timestamp};

use super::super::controller::Controller;
use super::super::network::Message;
use super::{Assigning, Node, TIMEOUT_MS, ms};

/// There are no delays, because a history chooses the moments of the checks at random.
pub const TIMING: Timing = Timing { read_only_ms_max: 0, pause_ms_min: 0, pause_ms_max: 0 };

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum LogFault {
    /// It comes back as it is.
    NoSpace,
    /// It has to be cut.
    Damaged,
}

impl Node {
    pub fn health(&self, key: Key) -> Health {
        Health::of(self.failed.contains_key(&key), self.refilling.contains(&key))
    }

    pub fn fail(&mut self, key: Key, failure: LogFault, now: Timestamp) {
        let (failure, condition) = match failure == LogFault::Damaged || self.is_damaged(key) {
            true => (LogFault::Damaged, Condition::Broken),
            false => (LogFault::NoSpace, Condition::ReadOnly),
        };
        let replica = self.describe(key);
        let transition = self.healing.check(&replica, condition, &self.follower, ms(now));
        if let Some(Transition::Fail { is_loss }) = transition {
            self.has_loss |= is_loss;
            self.failed.insert(key, failure);
        }
        self.update(now);
    }

    /// Checks a replica when the disk has space again. A cut takes so many offsets. Says whether
    /// the log was cut.
    pub fn heal(&mut self, key: Key, offsets: u64, now: Timestamp) -> bool {
        let replica = self.describe(key);
        let cuts = self.is_damaged(key);
        let condition = if cuts { Condition::Broken } else { Condition::Working };
        match self.healing.check(&replica, condition, &self.follower, ms(now)) {
            Some(Transition::Fail { .. })
                if self.healing.begin_cut(&replica, &self.follower, ms(now)) =>
            {
                let store = self.stores.0.get_mut(&key).expect("a failed replica is held");
                let ends = store.log().cursors();
                store.truncate(Offset(ends.next.0.saturating_sub(offsets)).max(ends.log_start));
                self.failed.remove(&key);
                self.refilling.insert(key);
            }
            Some(Transition::EndFailure) => _ = self.failed.remove(&key),
            Some(Transition::EndRefill) => _ = self.refilling.remove(&key),
            Some(Transition::Fail { .. }) | None => return false,
        }
        self.update(now);
        cuts
    }

    /// The AssignReplicasToDirs request that is due.
    pub fn poll_assignments(&mut self, now: Timestamp) -> Option<Message> {
        if self.assigning.take_if(|assigning| assigning.deadline <= now).is_some() {
            self.assignments.back_off(ms(now));
        }
        let request = self.assignments.request(ms(now));
        if request.is_empty() || self.assigning.is_some() {
            return None;
        }
        let serial = self.next_serial();
        let deadline = Timestamp(now.0 + TIMEOUT_MS);
        self.assigning = Some(Assigning { serial, deadline, request: request.clone() });
        Some(Message::Assign(serial, request))
    }

    pub fn assigned(&mut self, serial: u64, now: Timestamp) {
        if let Some(assigning) = self.assigning.take_if(|assigning| assigning.serial == serial) {
            self.assignments.complete(&assigning.request, ms(now));
        }
    }

    pub(super) fn assign_while_fenced(&mut self, controller: &mut Controller) {
        for (key, directory) in self.assignments.request(0) {
            controller.assign(key, self.id, directory == Directory::Lost);
        }
    }

    pub(super) fn describe(&self, key: Key) -> Replica {
        let id = self.id;
        let partition = &self.image.partitions[&key];
        let election = Election {
            partition_epoch: partition.partition_epoch,
            leader: partition.leader,
            isr: &partition.isr,
            elr: &partition.elr,
            last_known_elr: partition.last_leader.as_slice(),
        };
        let directory = if partition.lost.contains(&id) { Directory::Lost } else { Directory::Own };
        let is_active = self.image.brokers[&id].is_active();
        Replica::new(key, election, id, is_active, Some(directory), self.health(key))
    }

    pub(super) fn is_damaged(&self, key: Key) -> bool {
        self.failed.get(&key) == Some(&LogFault::Damaged)
    }
}
