//! Subscriptions to the next change of a partition. They tell a reader which of its partitions have
//! changed, so that it need not look at the others.
//!
//! Unlike a `Watch`, a subscription outlasts a request, and its reader may be on any shard.

use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use super::Partitions;
use crate::log::{PartitionLog, Summary};
use crate::units::Offset;

/// A shard with fewer entries than this does not sweep out its cancelled subscriptions.
const SWEEP_AT_MIN: usize = 1024;

/// The offset at which a log ends for a kind of reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReaderEnd {
    /// Consumers read up to the high watermark.
    HighWatermark,
    /// Consumers of committed records read up to the last stable offset.
    LastStable,
    /// Followers read all batches that are as durable as the mode promises.
    Stored,
}

/// Collects the keys of one reader's subscriptions whose partitions have changed.
#[derive(Debug, Default)]
pub struct Feed {
    keys: Mutex<Vec<u64>>,
    /// Signals that `keys` is no longer empty.
    filled: Notify,
}

/// Puts a key into a feed, once, at a partition's next change. Dropping the subscription cancels
/// it.
#[derive(Debug)]
pub struct Subscription {
    /// The only lasting strong reference. The shard's list has a weak one.
    _subscriber: Arc<Subscriber>,
}

#[derive(Debug)]
struct Subscriber {
    feed: Arc<Feed>,
    key: u64,
    end: ReaderEnd,
}

/// The subscribers of a shard's logs.
#[derive(Default)]
pub(super) struct Subscribers {
    /// The subscribers by the number of their log. No list is empty. An entry that cannot be
    /// upgraded belongs to a cancelled subscription.
    by_log: FxHashMap<u32, Vec<Weak<Subscriber>>>,
    /// The number of entries in all lists, cancelled or not.
    count: usize,
    /// The count after cancelled entries were last removed.
    count_after_sweep: usize,
}

impl ReaderEnd {
    /// Returns this kind of reader's end offset from a log's summary. Only consumers use the
    /// summary for that, so a follower gets `None`.
    pub fn of_summary(self, summary: &Summary) -> Option<Offset> {
        match self {
            ReaderEnd::HighWatermark => Some(summary.high_watermark),
            ReaderEnd::LastStable => Some(summary.last_stable),
            ReaderEnd::Stored => None,
        }
    }

    /// Returns the offset at which `log` ends for this kind of reader.
    pub fn of(self, log: &PartitionLog) -> Offset {
        match self {
            ReaderEnd::HighWatermark => log.cursors().high_watermark,
            ReaderEnd::LastStable => log.last_stable(),
            ReaderEnd::Stored => log.stored_end(),
        }
    }
}

impl Feed {
    /// Adds a key, and wakes the tasks that wait for one.
    pub fn push(&self, key: u64) {
        let mut keys = self.keys();
        keys.push(key);
        let is_first = keys.len() == 1;
        drop(keys);
        if is_first {
            self.filled.notify_waiters();
        }
    }

    /// Removes and returns all keys.
    pub fn take(&self) -> Vec<u64> {
        take(&mut self.keys())
    }

    /// Waits until there is a key.
    pub async fn wait(&self) {
        // The future is created before the test, so that a push between the two is not missed.
        let filled = self.filled.notified();
        let is_empty = self.keys().is_empty();
        if is_empty {
            filled.await;
        }
    }

    fn keys(&self) -> MutexGuard<'_, Vec<u64>> {
        self.keys.lock().expect("nobody panics with it")
    }
}

impl Partitions {
    /// Subscribes to the next change of the partition's [`Summary`], a compact copy of its offsets
    /// and its leadership. The loss of the summary counts as a change. Returns `None` if the
    /// partition has no summary now.
    pub(crate) fn subscribe(
        &self,
        number: u32,
        feed: &Arc<Feed>,
        key: u64,
        end: ReaderEnd,
    ) -> Option<Subscription> {
        // This call also caches the summary in the shard's table, and only a change to a cached
        // summary is noticed.
        self.summary(number)?;
        let subscriber = Arc::new(Subscriber { feed: feed.clone(), key, end });
        self.logs.subscribers.borrow_mut().add(number, &subscriber);
        Some(Subscription { _subscriber: subscriber })
    }

    /// Notifies all subscribers of a change that the log itself does not show.
    pub(crate) fn notify_subscribers(&self, number: u32) {
        self.logs.subscribers.borrow_mut().notify_all(number);
    }
}

impl Subscribers {
    pub fn has_any(&self, number: u32) -> bool {
        self.by_log.contains_key(&number)
    }

    /// Notifies the subscribers of a log who can see a difference between two of its summaries.
    pub fn notify_of_change(&mut self, number: u32, before: Summary, after: Summary) {
        if before == after {
            return;
        }
        // Only followers can see a change of `stored_end`.
        let after_for_consumers = Summary { stored_end: before.stored_end, ..after };
        let concerns_consumers = before != after_for_consumers;
        self.notify(number, |end| concerns_consumers || end == ReaderEnd::Stored);
    }

    /// Notifies all subscribers of a log.
    pub fn notify_all(&mut self, number: u32) {
        self.notify(number, |_| true);
    }

    /// Notifies and removes the subscribers of a log that a change concerns. Cancelled entries are
    /// removed as well.
    fn notify(&mut self, number: u32, is_concerned: impl Fn(ReaderEnd) -> bool) {
        let Some(list) = self.by_log.get_mut(&number) else { return };
        self.count -= list.len();
        list.retain(|entry| {
            let Some(subscriber) = entry.upgrade() else { return false };
            if !is_concerned(subscriber.end) {
                return true;
            }
            subscriber.feed.push(subscriber.key);
            false
        });
        self.count += list.len();
        if list.is_empty() {
            self.by_log.remove(&number);
        }
    }

    fn add(&mut self, number: u32, subscriber: &Arc<Subscriber>) {
        // A sweep is due whenever the count has doubled, so its cost per entry is constant.
        let sweep_threshold = SWEEP_AT_MIN.max(2 * self.count_after_sweep);
        if sweep_threshold <= self.count {
            self.sweep();
        }
        self.by_log.entry(number).or_default().push(Arc::downgrade(subscriber));
        self.count += 1;
    }

    /// Removes cancelled subscriptions, which a log that never changes would keep for ever.
    fn sweep(&mut self) {
        self.by_log.retain(|_, list| {
            list.retain(|subscriber| 0 < subscriber.strong_count());
            list.shrink_to_fit();
            !list.is_empty()
        });
        self.count = self.by_log.values().map(Vec::len).sum();
        self.count_after_sweep = self.count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{LeaderEpoch, Offset};

    const BEFORE: Summary = Summary {
        log_start: Offset(1),
        last_stable: Offset(5),
        high_watermark: Offset(7),
        stored_end: Offset(9),
        leader_epoch: LeaderEpoch(3),
        is_leader: true,
    };
    const CONSUMER: u64 = 1;
    const FOLLOWER: u64 = 2;

    /// Returns the keys that a change from [`BEFORE`] notifies.
    fn notified(after: Summary) -> Vec<u64> {
        let feed = Arc::new(Feed::default());
        let subscriber = |key, end| Arc::new(Subscriber { feed: feed.clone(), key, end });
        let consumer = subscriber(CONSUMER, ReaderEnd::HighWatermark);
        let follower = subscriber(FOLLOWER, ReaderEnd::Stored);
        let mut subscribers = Subscribers::default();
        subscribers.add(0, &consumer);
        subscribers.add(0, &follower);
        subscribers.notify_of_change(0, BEFORE, after);
        feed.take()
    }

    #[test]
    fn every_change_that_a_reader_can_see_notifies_it() {
        assert!(notified(BEFORE).is_empty());
        assert_eq!(notified(Summary { stored_end: Offset(10), ..BEFORE }), [FOLLOWER]);
        for after in [
            Summary { log_start: Offset(2), ..BEFORE },
            Summary { last_stable: Offset(6), ..BEFORE },
            Summary { high_watermark: Offset(8), ..BEFORE },
            Summary { leader_epoch: LeaderEpoch(4), ..BEFORE },
            Summary { is_leader: false, ..BEFORE },
        ] {
            assert_eq!(notified(after), [CONSUMER, FOLLOWER], "{after:?}");
        }
    }

    #[test]
    fn cancelled_subscriptions_do_not_pile_up() {
        let feed = Arc::new(Feed::default());
        let end = ReaderEnd::HighWatermark;
        let subscriber = |key| Arc::new(Subscriber { feed: feed.clone(), key, end });
        let mut subscribers = Subscribers::default();
        let kept = subscriber(1);
        subscribers.add(0, &kept);
        for number in 0..10_000 {
            subscribers.add(number % 2000, &subscriber(2));
        }
        assert!(subscribers.by_log.values().map(Vec::len).sum::<usize>() <= SWEEP_AT_MIN);
        subscribers.notify_all(0);
        assert_eq!(feed.take(), [1]);
    }
}
