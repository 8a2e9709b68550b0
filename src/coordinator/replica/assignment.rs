//! Which AssignReplicasToDirs requests the broker owes the controller, and when a replica that has
//! failed may be repaired.
//!
//! A replica that is assigned to the directory LOST counts as offline: it leaves the ISR and is not
//! elected. Assigning it to the real directory takes it back.
//!
//! ```text
//! Sound -> Failed -> LOST, out of the ISR, another leader -> cut -> Refilling -> Sound
//! ```
//!
//! What is wanted follows from the newest image alone, so a lost request or answer does no harm.

use std::collections::BTreeMap;

use crate::backoff::Backoff;
use crate::sorting::DynSort;
use crate::units::{BrokerId, PartitionId, TopicId};

/// The controller refuses a request with more partitions.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 2250;

/// How long the image may take to show an assignment before it is sent again.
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
    /// The eligible leader replicas, which count if the ISR is empty.
    pub elr: &'a [BrokerId],
    /// The last known ELR, which counts if the ISR and the ELR are empty.
    pub last_known_elr: &'a [BrokerId],
}

/// One replica of this broker, as the image and its shard describe it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replica {
    /// Which one.
    pub id: ReplicaId,
    /// Grows with each change of the partition's registration.
    pub partition_epoch: i32,
    /// Who leads.
    pub leader: Leader,
    /// Its directory in the image; `None` if that is unassigned or one that the broker lacks.
    pub directory: Option<Directory>,
    /// Whether it is in the ISR.
    pub is_in_isr: bool,
    /// Whether it is among the eligible leader replicas.
    pub is_in_elr: bool,
    /// Whether another replica is in the ISR.
    pub has_other_in_isr: bool,
    /// Whether the controller would elect it without a leader, as long as it is not LOST.
    pub is_next_leader: bool,
    /// What its shard knows.
    pub health: Health,
}

/// Whether a replica may be elected, as far as its log goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// It has all that it has confirmed.
    Sound,
    /// Its log is damaged or can't be written. It does not follow.
    Failed,
    /// It was cut, and fetches again what it had confirmed. The controller may still take it for
    /// complete, so it stays LOST.
    Refilling,
}

/// Who leads a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leader {
    /// This broker.
    This,
    /// Another broker.
    Other,
    /// Nobody.
    None,
}

/// Where a replica is assigned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Directory {
    /// To the reserved id LOST.
    Lost,
    /// To the directory that has its folder.
    Own,
}

impl Health {
    /// A replica that fails again while it refills counts as failed.
    pub fn of(is_failed: bool, is_refilling: bool) -> Health {
        match (is_failed, is_refilling) {
            (true, _) => Health::Failed,
            (false, true) => Health::Refilling,
            (false, false) => Health::Sound,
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
        let candidates = [isr, elr, last_known_elr].into_iter().find(|it| !it.is_empty());
        Replica {
            id,
            partition_epoch,
            leader,
            directory,
            is_in_isr: isr.contains(&broker),
            is_in_elr: elr.contains(&broker),
            has_other_in_isr: isr.iter().any(|it| *it != broker),
            is_next_leader: is_active && candidates.is_some_and(|it| it.contains(&broker)),
            health,
        }
    }

    /// The assignment to ask for, if any.
    pub fn wanted(&self) -> Option<Directory> {
        let (wanted, is_needed_again) = match (self.health, self.leader) {
            (Health::Refilling, Leader::Other) => (Directory::Lost, false),
            // A fetch may have brought it back. Producers would wait for it then, and without a
            // leader it would keep the eligible replicas from being elected.
            (Health::Failed | Health::Refilling, _) => (Directory::Lost, self.is_in_isr),
            // The controller elects with each assignment, but by the directory before it.
            (Health::Sound, Leader::None) => (Directory::Own, self.is_next_leader),
            (Health::Sound, _) => (Directory::Own, false),
        };
        (self.directory != Some(wanted) || is_needed_again).then_some(wanted)
    }

    /// Whether a log that only lacks space is to fail. Without another replica to take over it is
    /// of more use as it is: it serves consumers and followers, and deletes records.
    pub fn is_dispensable(&self) -> bool {
        self.leader == Leader::Other || (self.leader == Leader::This && self.has_other_in_isr)
    }

    /// Whether a failed replica may lose records. Until then the leader counts on them, or they
    /// may be the last copy.
    pub fn may_be_cut(&self) -> bool {
        self.leader == Leader::Other && !self.is_in_isr && self.directory == Some(Directory::Lost)
    }

    /// Whether a replica that was cut is sound again. `lag` is behind the leader's high watermark,
    /// by a response after the cut.
    ///
    /// That high watermark may be an old one, so only the ISR ends a place in the ELR. The ISR
    /// alone is no proof either, because a fetch from before the cut may have led there.
    pub fn is_refilled(&self, lag: Option<u64>) -> bool {
        match self.leader {
            _ if self.is_in_elr => false,
            Leader::Other => lag == Some(0),
            Leader::This | Leader::None => !self.is_in_isr,
        }
    }
}

/// Gives up the replicas of a broker whose disk hangs, and says whether it is to be fenced.
///
/// Fencing also keeps clients and new partitions away. But a last in-sync replica can still serve
/// reads from memory, so a broker that has one stays, and reports its other replicas as failed.
pub fn withdraw(replicas: &mut [Replica]) -> bool {
    let stays = replicas.iter().any(|it| it.leader == Leader::This && !it.has_other_in_isr);
    for replica in replicas {
        if replica.directory == Some(Directory::Lost) || (stays && replica.is_dispensable()) {
            replica.health = Health::Failed;
        }
    }
    !stays
}

/// The assignments that the image does not show yet.
#[derive(Default, Debug)]
pub struct Assignments {
    wanted: BTreeMap<ReplicaId, PendingAssignment>,
    backoff_ms: u64,
    paused_until_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct PendingAssignment {
    directory: Directory,
    partition_epoch: i32,
    /// `None` until the controller has answered it.
    again_at_ms: Option<u64>,
}

impl Assignments {
    /// Takes all replicas of a new image, or of the same one after a replica has failed or healed.
    pub fn follow(&mut self, replicas: impl IntoIterator<Item = Replica>) {
        let wanted = replicas.into_iter().filter_map(|replica| {
            let directory = replica.wanted()?;
            let partition_epoch = replica.partition_epoch;
            let is_same = |it: &&PendingAssignment| {
                (it.directory, it.partition_epoch) == (directory, partition_epoch)
            };
            let known = self.wanted.get(&replica.id).filter(is_same);
            let again_at_ms = known.and_then(|it| it.again_at_ms);
            Some((replica.id, PendingAssignment { directory, partition_epoch, again_at_ms }))
        });
        self.wanted = wanted.collect();
    }

    /// When the next request is due, if one is wanted.
    pub fn due_ms(&self) -> Option<u64> {
        let first = self.wanted.values().map(|it| it.again_at_ms.unwrap_or(0)).min()?;
        Some(first.max(self.paused_until_ms))
    }

    /// The request to send now; empty if there is none. Giving up comes first, because clients of
    /// a partition with a failed replica are waiting.
    pub fn request(&self, now_ms: u64) -> Vec<(ReplicaId, Directory)> {
        let is_due = |it: &PendingAssignment| {
            it.again_at_ms.unwrap_or(0).max(self.paused_until_ms) <= now_ms
        };
        let due = self.wanted.iter().filter(|(_, it)| is_due(it));
        let mut request = Vec::from_iter(due.map(|(id, it)| (*id, it.directory)));
        request.dyn_sort_by_key(|(_, directory)| *directory != Directory::Lost);
        request.truncate(PARTITIONS_PER_REQUEST_MAX);
        request
    }

    /// The controller has answered the request. Partitions that it has refused are sent again
    /// later, like all that the image does not come to show.
    pub fn complete(&mut self, request: &[(ReplicaId, Directory)], now_ms: u64) {
        self.backoff_ms = 0;
        for (id, directory) in request {
            if let Some(wanted) = self.wanted.get_mut(id).filter(|it| it.directory == *directory) {
                wanted.again_at_ms = Some(now_ms + SEND_AGAIN_MS);
            }
        }
    }

    /// The request has failed as a whole.
    pub fn back_off(&mut self, now_ms: u64) {
        self.backoff_ms = BACKOFF.after_ms(self.backoff_ms);
        self.paused_until_ms = now_ms + self.backoff_ms;
    }

    /// Whether the controller has heard of all that is wanted. Elections take place at unfencing,
    /// so the start waits for this.
    pub fn is_settled(&self) -> bool {
        self.wanted.values().all(|it| it.again_at_ms.is_some())
    }
}
