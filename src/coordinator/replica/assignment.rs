//! Decides which AssignReplicasToDirs requests the broker sends to the controller, and when a
//! failed replica may be repaired.
//!
//! A replica that is assigned to the directory LOST counts as offline: it leaves the ISR and is not
//! elected. Assigning the replica to its real directory brings it back. To *cut* a failed replica
//! is to drop the damaged part of its log, which it then fetches again from the leader.
//!
//! ```text
//! Sound -> Failed -> LOST, out of the ISR, another leader -> cut -> Refilling -> Sound
//! ```
//!
//! The requests follow from the newest *image* of the cluster's metadata alone, so a lost request
//! or response does no harm.

use std::collections::BTreeMap;

use crate::backoff::Backoff;
use crate::sorting::DynSort;
use crate::units::{BrokerId, PartitionId, TopicId};

/// The controller refuses a request with more partitions.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 2250;

/// An assignment is sent again if the image does not show it after this time.
const SEND_AGAIN_MS: u64 = 2000;

/// The pause after a failed request.
const BACKOFF: Backoff = Backoff::from_millis(100, 2_000);

/// A partition that has a replica on this broker.
pub type ReplicaId = (TopicId, PartitionId);

/// The part of a partition's registration that decides elections.
#[derive(Clone, Copy, Debug)]
pub struct Election<'a> {
    /// The partition epoch, which rises with each change of the partition.
    pub partition_epoch: i32,
    /// The present leader.
    pub leader: Option<BrokerId>,
    /// The in-sync replicas, from which the controller elects first.
    pub isr: &'a [BrokerId],
    /// The eligible leader replicas (ELR), which count if the ISR is empty.
    pub elr: &'a [BrokerId],
    /// The last known ELR, which counts if the ISR and the ELR are empty.
    pub last_known_elr: &'a [BrokerId],
}

/// One replica of this broker, as the image and its shard describe it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replica {
    /// The replica's partition.
    pub id: ReplicaId,
    /// The partition epoch, which rises with each change of the partition's registration.
    pub partition_epoch: i32,
    /// The partition's leader.
    pub leader: Leader,
    /// The replica's directory in the image; `None` if it is unassigned or the broker has no such
    /// directory.
    pub directory: Option<Directory>,
    /// Whether the replica is in the ISR.
    pub is_in_isr: bool,
    /// Whether the replica is among the eligible leader replicas.
    pub is_in_elr: bool,
    /// Whether another replica is in the ISR.
    pub has_other_in_isr: bool,
    /// Whether the controller would elect this replica if the partition had no leader and the
    /// replica were not LOST.
    pub is_next_leader: bool,
    /// The health of the replica's log, as its shard reports it.
    pub health: Health,
}

/// The state of a replica's log, which decides whether the replica may be elected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// The log has all records that the replica has confirmed to a leader.
    Sound,
    /// The log is damaged or cannot be written. The replica does not fetch.
    Failed,
    /// The log was cut, and the replica fetches again what it had confirmed. The controller may
    /// still consider the replica complete, so it stays LOST.
    Refilling,
}

/// The leader of a partition, as this broker sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leader {
    /// This broker.
    This,
    /// Another broker.
    Other,
    /// The partition has no leader.
    None,
}

/// The directory that a replica is assigned to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Directory {
    /// The reserved id LOST.
    Lost,
    /// The directory that has the replica's folder.
    Own,
}

impl Health {
    /// A replica that fails again while it refills counts as failed.
    pub fn of(is_failed: bool, is_refilling: bool) -> Health {
        if is_failed {
            Health::Failed
        } else if is_refilling {
            Health::Refilling
        } else {
            Health::Sound
        }
    }
}

impl Replica {
    /// Describes the replica on `broker`. A broker is active unless it is fenced or shutting down.
    pub fn new(
        id: ReplicaId,
        election: Election<'_>,
        broker: BrokerId,
        is_active: bool,
        directory: Option<Directory>,
        health: Health,
    ) -> Replica {
        let Election { partition_epoch, leader, isr, elr, last_known_elr } = election;
        let leader = match leader {
            Some(leader) if leader == broker => Leader::This,
            Some(_) => Leader::Other,
            None => Leader::None,
        };
        // The controller elects from the first of these sets that is not empty.
        let candidates = [isr, elr, last_known_elr].into_iter().find(|set| !set.is_empty());
        let is_candidate = candidates.is_some_and(|set| set.contains(&broker));
        Replica {
            id,
            partition_epoch,
            leader,
            directory,
            is_in_isr: isr.contains(&broker),
            is_in_elr: elr.contains(&broker),
            has_other_in_isr: isr.iter().any(|member| *member != broker),
            is_next_leader: is_active && is_candidate,
            health,
        }
    }

    /// The assignment to ask the controller for, if any.
    pub fn wanted(&self) -> Option<Directory> {
        let directory = match self.health {
            Health::Sound => Directory::Own,
            Health::Failed | Health::Refilling => Directory::Lost,
        };
        (self.directory != Some(directory) || self.must_repeat_assignment()).then_some(directory)
    }

    /// Whether the assignment has to be sent although the image already shows it.
    fn must_repeat_assignment(&self) -> bool {
        match (self.health, self.leader) {
            (Health::Refilling, Leader::Other) => false,
            // A fetch may have brought the replica back into the ISR. Producers would then wait for
            // it, and without a leader it would keep the eligible replicas from being elected.
            (Health::Failed | Health::Refilling, _) => self.is_in_isr,
            // Each assignment makes the controller hold an election, but that election still uses
            // the previous directory. So only a second assignment gets the replica elected.
            (Health::Sound, Leader::None) => self.is_next_leader,
            (Health::Sound, _) => false,
        }
    }

    /// Whether another replica can take over, so that a log that only lacks space may be failed.
    /// Otherwise the log is of more use as it is: it serves consumers and followers, and deletes
    /// records.
    pub fn is_dispensable(&self) -> bool {
        self.leader == Leader::Other || (self.leader == Leader::This && self.has_other_in_isr)
    }

    /// Whether a failed replica may drop records. Before this holds, the leader counts on those
    /// records, or they may be the last copy.
    pub fn may_be_cut(&self) -> bool {
        self.leader == Leader::Other && !self.is_in_isr && self.directory == Some(Directory::Lost)
    }

    /// Whether a replica that was cut is sound again. `lag` is its distance from the leader's high
    /// watermark, according to a response after the cut.
    ///
    /// That high watermark may be out of date, so a member of the ELR also has to leave the ELR by
    /// joining the ISR. Being in the ISR is no proof by itself, because a fetch from before the cut
    /// may have brought the replica there.
    pub fn is_refilled(&self, lag: Option<u64>) -> bool {
        if self.is_in_elr {
            return false;
        }
        match self.leader {
            Leader::Other => lag == Some(0),
            Leader::This | Leader::None => !self.is_in_isr,
        }
    }
}

/// Gives up the replicas of a broker whose disk hangs. Returns whether the broker is to be fenced.
///
/// Fencing also keeps clients and new partitions away. But the last in-sync replica of a partition
/// can still serve reads from memory. So a broker that has such a replica stays unfenced, and
/// reports its other replicas as failed.
pub fn withdraw(replicas: &mut [Replica]) -> bool {
    let has_last_in_sync_replica =
        replicas.iter().any(|replica| replica.leader == Leader::This && !replica.has_other_in_isr);
    for replica in replicas {
        let is_lost = replica.directory == Some(Directory::Lost);
        if is_lost || (has_last_in_sync_replica && replica.is_dispensable()) {
            replica.health = Health::Failed;
        }
    }
    !has_last_in_sync_replica
}

/// The assignments that the image does not show yet.
#[derive(Default, Debug)]
pub struct Assignments {
    pending: BTreeMap<ReplicaId, PendingAssignment>,
    backoff_ms: u64,
    paused_until_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct PendingAssignment {
    directory: Directory,
    partition_epoch: i32,
    /// The time at which to send the assignment again; `None` until the controller has responded to
    /// it.
    resend_at_ms: Option<u64>,
}

impl PendingAssignment {
    fn due_ms(&self) -> u64 {
        self.resend_at_ms.unwrap_or(0)
    }
}

impl Assignments {
    /// Recomputes the assignments from all replicas. To be called for each new image, and after a
    /// replica has failed or healed.
    pub fn follow(&mut self, replicas: impl IntoIterator<Item = Replica>) {
        let mut pending = BTreeMap::new();
        for replica in replicas {
            let Some(directory) = replica.wanted() else { continue };
            let partition_epoch = replica.partition_epoch;
            // An unchanged assignment keeps its timer.
            let resend_at_ms = match self.pending.get(&replica.id) {
                Some(old)
                    if old.directory == directory && old.partition_epoch == partition_epoch =>
                {
                    old.resend_at_ms
                }
                Some(_) | None => None,
            };
            pending
                .insert(replica.id, PendingAssignment { directory, partition_epoch, resend_at_ms });
        }
        self.pending = pending;
    }

    /// The time at which the next request is due, if an assignment is pending.
    pub fn due_ms(&self) -> Option<u64> {
        let earliest_ms = self.pending.values().map(PendingAssignment::due_ms).min()?;
        Some(earliest_ms.max(self.paused_until_ms))
    }

    /// Returns the assignments to send now, if any. Those to LOST come first, because the clients
    /// of a partition with a failed replica are waiting.
    pub fn request(&self, now_ms: u64) -> Vec<(ReplicaId, Directory)> {
        let mut request = Vec::new();
        for (id, assignment) in &self.pending {
            if assignment.due_ms().max(self.paused_until_ms) <= now_ms {
                request.push((*id, assignment.directory));
            }
        }
        request.dyn_sort_by_key(|(_, directory)| *directory != Directory::Lost);
        request.truncate(PARTITIONS_PER_REQUEST_MAX);
        request
    }

    /// Notes that the controller has responded to a request. Every assignment that the image does
    /// not come to show is sent again later, which covers those that the controller has refused.
    pub fn complete(&mut self, request: &[(ReplicaId, Directory)], now_ms: u64) {
        self.backoff_ms = 0;
        for (id, directory) in request {
            if let Some(assignment) = self.pending.get_mut(id)
                && assignment.directory == *directory
            {
                assignment.resend_at_ms = Some(now_ms + SEND_AGAIN_MS);
            }
        }
    }

    /// Pauses after a request has failed as a whole.
    pub fn back_off(&mut self, now_ms: u64) {
        self.backoff_ms = BACKOFF.after_ms(self.backoff_ms);
        self.paused_until_ms = now_ms + self.backoff_ms;
    }

    /// Whether the controller has responded to all pending assignments. Elections take place when a
    /// broker is unfenced, so a starting broker waits for this.
    pub fn is_settled(&self) -> bool {
        self.pending.values().all(|assignment| assignment.resend_at_ms.is_some())
    }
}
