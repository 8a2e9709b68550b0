//! The logs that wait for a durable point, in queues by how long they have to wait.
//!
//! All logs of one queue wait equally long, so each queue is ordered by due time and only its first
//! log has to be checked. The waits depend on the state of the shard, which can change at any look
//! without moving a log.

use std::collections::BTreeSet;

use super::sync_scheduler::SyncPolicy;

/// The reason for which a log waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Queue {
    /// Its point is noted, and needs no further wait.
    Ready,
    /// Its point needs no sync, or a large one. It is due early when the shard's tails are long.
    Unrationed,
    /// Its point is noted after a large tail, and waits for a sync that comes anyway.
    Riding,
    /// Its point needs a small sync.
    Small,
    /// Its point needs a small sync of records that the journal has. A busy shard waits longer.
    Journaled,
    /// Only its indexes are not synced.
    Indexes,
}

impl Queue {
    const ALL: [Queue; 6] = [
        Queue::Ready,
        Queue::Unrationed,
        Queue::Riding,
        Queue::Small,
        Queue::Journaled,
        Queue::Indexes,
    ];

    /// Whether its logs have to wait for the ration of small syncs.
    pub fn is_rationed(self) -> bool {
        matches!(self, Queue::Small | Queue::Journaled | Queue::Indexes)
    }

    fn index(self) -> usize {
        Queue::ALL.iter().position(|queue| *queue == self).expect("every queue is listed")
    }
}

/// Where a log stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct QueuePlace {
    pub queue: Queue,
    /// The uptime at which its wait began.
    pub since_ms: u64,
}

/// The state of the shard at the last look, which decides how long each queue waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look {
    pub policy: SyncPolicy,
    pub uptime_ms: u64,
    /// Whether nobody has appended for an interval.
    pub is_idle: bool,
    /// Whether the tails of all logs together call for early syncs.
    pub is_over_limit: bool,
}

impl Look {
    /// Whether a whole interval has passed since this time.
    pub fn is_old(&self, since_ms: u64) -> bool {
        self.policy.interval_ms <= self.uptime_ms - since_ms
    }

    /// Whether indexes that have waited since this time are due in a busy shard.
    pub fn are_indexes_late(&self, since_ms: u64) -> bool {
        self.policy.index_interval_ms() <= self.uptime_ms - since_ms
    }

    fn is_due(&self, QueuePlace { queue, since_ms }: QueuePlace) -> bool {
        match queue {
            Queue::Ready => true,
            Queue::Unrationed => self.is_over_limit || self.is_old(since_ms),
            Queue::Riding | Queue::Small => self.is_old(since_ms),
            Queue::Journaled if self.is_idle => self.is_old(since_ms),
            Queue::Journaled => self.policy.journaled_interval_ms <= self.uptime_ms - since_ms,
            Queue::Indexes => self.is_idle || self.are_indexes_late(since_ms),
        }
    }

    /// Orders due logs: the longest wait first, but an idle shard syncs all records before any
    /// index.
    fn rank(&self, place: QueuePlace) -> (bool, u64) {
        (self.is_idle && place.queue == Queue::Indexes, place.since_ms)
    }
}

/// The numbers of the waiting logs. A log stands in one queue at most.
#[derive(Debug, Default)]
pub(super) struct SyncQueues {
    queues: [BTreeSet<(u64, u32)>; Queue::ALL.len()],
}

impl SyncQueues {
    /// Moves a log from one place to another. `None` is outside all queues.
    pub fn relocate(&mut self, number: u32, from: Option<QueuePlace>, to: Option<QueuePlace>) {
        if from == to {
            return;
        }
        if let Some(place) = from {
            self.queues[place.queue.index()].remove(&(place.since_ms, number));
        }
        if let Some(place) = to {
            self.queues[place.queue.index()].insert((place.since_ms, number));
        }
    }

    /// The log whose turn it is. Without `has_ration`, the rationed queues are passed over.
    pub fn first_due(&self, look: &Look, has_ration: bool) -> Option<u32> {
        let open = Queue::ALL.into_iter().filter(|queue| has_ration || !queue.is_rationed());
        let firsts = open.filter_map(|queue| self.first_of(queue));
        let due = firsts.filter(|(_, place)| look.is_due(*place));
        let (number, _) = due.min_by_key(|(_, place)| look.rank(*place))?;
        Some(number)
    }

    fn first_of(&self, queue: Queue) -> Option<(u32, QueuePlace)> {
        let &(since_ms, number) = self.queues[queue.index()].first()?;
        Some((number, QueuePlace { queue, since_ms }))
    }
}
