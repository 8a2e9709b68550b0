//! The logs that wait for a [durable point](crate::log::plans::durable_points), in queues by how
//! long they have to wait. The [scheduler](super::sync_scheduler) explains the policy and its
//! terms.
//!
//! All logs of one queue wait equally long, so each queue is ordered by due time and only its first
//! log has to be checked. The length of the wait depends on the state of the shard. That state can
//! change with any pass of the scheduler, and no log has to be moved then.

use std::collections::BTreeSet;

use super::sync_scheduler::SyncPolicy;

/// The reason for which a log waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Queue {
    /// The point is noted, and needs no further wait.
    Ready,
    /// The point needs either no sync or a large sync, so the rate limit on small syncs does not
    /// apply. The log is due early when the tails of the shard's logs are long.
    Unlimited,
    /// The point is noted after a large tail, and waits for a sync that comes anyway.
    Piggybacking,
    /// The point needs a small sync.
    Small,
    /// The point needs a small sync of records that are durable in the journal. In a busy shard
    /// these logs wait longer.
    Journaled,
    /// Like [`Queue::Journaled`], but the journal has all changes since a point with synced
    /// indexes. These points may be postponed.
    OnlyJournaled,
    /// Only the log's indexes are not synced.
    Indexes,
}

impl Queue {
    const ALL: [Queue; 7] = [
        Queue::Ready,
        Queue::Unlimited,
        Queue::Piggybacking,
        Queue::Small,
        Queue::Journaled,
        Queue::OnlyJournaled,
        Queue::Indexes,
    ];

    /// Whether the logs of this queue need a small sync of their records.
    pub fn needs_small_sync(self) -> bool {
        matches!(self, Queue::Small | Queue::Journaled | Queue::OnlyJournaled)
    }

    /// Whether the logs of this queue are subject to the rate limit on small syncs.
    fn is_rate_limited(self) -> bool {
        self.needs_small_sync() || self == Queue::Indexes
    }

    fn index(self) -> usize {
        Queue::ALL.iter().position(|queue| *queue == self).expect("every queue is listed")
    }
}

/// A log's place in the queues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct QueuePlace {
    pub queue: Queue,
    /// The uptime at which the log's wait began.
    pub since_ms: u64,
}

/// The state of the shard at a pass of the scheduler. It decides how long each queue waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pass {
    pub policy: SyncPolicy,
    pub uptime_ms: u64,
    /// Whether nobody has appended for a sync interval.
    pub is_idle: bool,
    /// Whether the shard [postpones](super::postponement) points.
    pub postpones: bool,
    /// Whether the tails of all logs together are so long that syncs are due early.
    pub is_over_limit: bool,
}

impl Pass {
    /// Whether a whole sync interval has passed since this time.
    pub fn is_interval_over(&self, since_ms: u64) -> bool {
        self.uptime_ms - since_ms >= self.policy.interval_ms
    }

    /// Whether indexes that have waited since this time are due in a busy shard.
    pub fn are_indexes_late(&self, since_ms: u64) -> bool {
        self.uptime_ms - since_ms >= self.policy.index_interval_ms()
    }

    fn is_due(&self, place: QueuePlace) -> bool {
        let since_ms = place.since_ms;
        match place.queue {
            Queue::Ready => true,
            Queue::Unlimited => self.is_over_limit || self.is_interval_over(since_ms),
            Queue::Piggybacking | Queue::Small => self.is_interval_over(since_ms),
            Queue::Journaled if self.is_idle => self.is_interval_over(since_ms),
            Queue::Journaled => self.uptime_ms - since_ms >= self.policy.journaled_interval_ms,
            Queue::OnlyJournaled if self.postpones => {
                // These logs are due together, so that they share one write of the checkpoints.
                let interval_ms = self.policy.postponed_interval_ms();
                self.uptime_ms / interval_ms > since_ms / interval_ms
            }
            Queue::OnlyJournaled => self.is_due(QueuePlace { queue: Queue::Journaled, since_ms }),
            Queue::Indexes => self.is_idle || self.are_indexes_late(since_ms),
        }
    }

    fn rank(&self, place: QueuePlace) -> Rank {
        let is_postponed = self.is_idle && place.queue == Queue::Indexes;
        Rank { is_postponed, since_ms: place.since_ms }
    }
}

/// The order in which due logs are synced, lowest first. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// An idle shard syncs all records before any index.
    is_postponed: bool,
    /// The log that has waited longest goes first.
    since_ms: u64,
}

/// The log at the front of a queue.
struct QueueHead {
    number: u32,
    place: QueuePlace,
}

/// The waiting logs. A log is in at most one queue.
#[derive(Debug, Default)]
pub(super) struct SyncQueues {
    /// Each queue holds pairs of [`QueuePlace::since_ms`] and a log's number.
    queues: [BTreeSet<(u64, u32)>; Queue::ALL.len()],
}

impl SyncQueues {
    /// Moves a log from one place to another. `None` means that the log is in no queue.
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

    /// Returns the number of the due log to sync next. If `has_budget` is false, the rate-limited
    /// queues are skipped.
    pub fn first_due(&self, pass: &Pass, has_budget: bool) -> Option<u32> {
        let eligible_queues =
            Queue::ALL.into_iter().filter(|queue| has_budget || !queue.is_rate_limited());
        let heads = eligible_queues.filter_map(|queue| self.head(queue));
        let due_heads = heads.filter(|head| pass.is_due(head.place));
        let next = due_heads.min_by_key(|head| pass.rank(head.place))?;
        Some(next.number)
    }

    fn head(&self, queue: Queue) -> Option<QueueHead> {
        let &(since_ms, number) = self.queues[queue.index()].first()?;
        Some(QueueHead { number, place: QueuePlace { queue, since_ms } })
    }
}
