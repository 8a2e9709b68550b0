//! Which AssignReplicasToDirs requests the broker owes the controller.
//!
//! A replica that is assigned to the directory LOST counts as offline: it leaves the ISR, and
//! another broker leads. That is how one replica is given up, because it has failed or because this
//! broker was elected and cannot lead yet. Assigning it to the real directory takes it back.
//!
//! What is wanted follows from the newest image alone, so a lost request or answer does no harm.

use std::collections::BTreeMap;

use crate::units::{PartitionId, TopicId};

/// The controller refuses a request with more partitions.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 2250;

/// How long the image may take to show an assignment before it is sent again.
const SEND_AGAIN_MS: u64 = 2000;

/// The pause after a failed request doubles from the first of these to the second.
const BACKOFF_MS_MIN: u64 = 100;
const BACKOFF_MS_MAX: u64 = 2000;

/// A partition that has a replica on this broker.
pub type ReplicaId = (TopicId, PartitionId);

/// What the image and the shards say about one.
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
    /// Whether its log is damaged or can't be written.
    pub is_failed: bool,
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

impl Replica {
    /// The assignment to ask for, if any.
    pub fn wanted(&self) -> Option<Directory> {
        let wanted = match (self.leader, self.directory) {
            (Leader::This, _) => return Some(Directory::Lost),
            _ if self.is_failed => Directory::Lost,
            // Taken back now, it could only be elected and given up again.
            (Leader::None, Some(Directory::Lost)) => Directory::Lost,
            (Leader::None | Leader::Other, _) => Directory::Own,
        };
        (self.directory != Some(wanted)).then_some(wanted)
    }
}

/// The assignments that the image does not show yet.
#[derive(Default, Debug)]
pub struct Assignments {
    wanted: BTreeMap<ReplicaId, Wanted>,
    backoff_ms: u64,
    paused_until_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Wanted {
    directory: Directory,
    partition_epoch: i32,
    /// `None` until the controller has answered it.
    again_at_ms: Option<u64>,
}

impl Assignments {
    /// Takes all replicas of a new image, or of the same one after a replica has failed or healed.
    pub fn follow(&mut self, replicas: impl IntoIterator<Item = Replica>) {
        let wanted = replicas.into_iter().filter_map(|replica| {
            let (directory, partition_epoch) = (replica.wanted()?, replica.partition_epoch);
            let is_same =
                |it: &&Wanted| (it.directory, it.partition_epoch) == (directory, partition_epoch);
            let known = self.wanted.get(&replica.id).filter(is_same);
            let again_at_ms = known.and_then(|it| it.again_at_ms);
            Some((replica.id, Wanted { directory, partition_epoch, again_at_ms }))
        });
        self.wanted = wanted.collect();
    }

    /// When the next request is due, if one is wanted.
    pub fn due_ms(&self) -> Option<u64> {
        let first = self.wanted.values().map(|it| it.again_at_ms.unwrap_or(0)).min()?;
        Some(first.max(self.paused_until_ms))
    }

    /// The request to send now; empty if there is none. Giving up comes first, because clients of
    /// a partition that this broker leads are waiting.
    pub fn request(&self, now_ms: u64) -> Vec<(ReplicaId, Directory)> {
        let is_due = |it: &Wanted| it.again_at_ms.unwrap_or(0).max(self.paused_until_ms) <= now_ms;
        let due = self.wanted.iter().filter(|(_, it)| is_due(it));
        let mut request = Vec::from_iter(due.map(|(id, it)| (*id, it.directory)));
        request.sort_by_key(|(_, directory)| *directory != Directory::Lost);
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
        self.backoff_ms = (2 * self.backoff_ms).clamp(BACKOFF_MS_MIN, BACKOFF_MS_MAX);
        self.paused_until_ms = now_ms + self.backoff_ms;
    }

    /// Whether the controller has heard of all that is wanted. Elections take place at unfencing,
    /// so the start waits for this.
    pub fn is_settled(&self) -> bool {
        self.wanted.values().all(|it| it.again_at_ms.is_some())
    }
}
