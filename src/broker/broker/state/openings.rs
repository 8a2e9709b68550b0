//! The partitions of a shard that are not open yet, and which is next.
//!
//! One that a client asks for comes first. After a crash all others follow at once. After a clean
//! stop they lie dormant until retention or the cleaner would first look at them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::{Applied, Opened};
use crate::broker::state::routing::Location;
use crate::disk::workers::Workers;
use crate::internals::EngineInternals;
use crate::internals::OPENINGS_MAX;
use crate::ring::affinity;
use crate::units::{LeaderEpoch, PartitionId, TopicId, u64_of};

/// So long after a partition was first asked for, readers are told to try again.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) type Id = (TopicId, PartitionId);

/// Runs when a partition is open, or has failed to.
pub(crate) type Waiter = Box<dyn FnOnce(&BrokerShard)>;

/// Why a partition is opened; the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Asked,
    /// For the start, or for the controller.
    Due,
    Upkeep,
}

/// One shard's.
#[derive(Default)]
pub struct Openings {
    pub(crate) pending: RefCell<BTreeMap<Id, Pending>>,
    /// An entry whose partition has begun meanwhile is passed over.
    queues: RefCell<BTreeMap<Priority, VecDeque<Id>>>,
    pub(crate) running: Cell<usize>,
    pub(crate) changed: Notify,
    /// The image of the start, and the newest one, shown or not.
    images: RefCell<Option<(Arc<Image>, Arc<Image>)>>,
    /// What became of new partitions, for the controller.
    pub(crate) applied: RefCell<Applied>,
    /// Unattended partitions whose leader epoch the metadata has yet to learn.
    pub(crate) raised: RefCell<Vec<Raised>>,
    pub(crate) has_raised: Notify,
    /// Partitions whose last opening failed for lack of space or descriptors, and from when on each
    /// may use the reserve.
    pub(crate) retries: RefCell<BTreeMap<Id, Instant>>,
    pub(crate) has_retries: Notify,
    /// Threads for new partitions, which give way to clients. Clients wait for a recovery anyway.
    pub(crate) makers: Option<Workers>,
}

#[derive(Default)]
pub(crate) struct Pending {
    is_begun: bool,
    /// Whether the broker is not ready without it.
    pub(crate) is_awaited: bool,
    /// The topic of a new partition that the controller no longer waits for; it may be deleted
    /// before the partition is made.
    pub(crate) unattended: Option<Arc<Topic>>,
    asked: Option<Instant>,
    pub(crate) waiters: Vec<Waiter>,
}

impl Pending {
    /// One that the start waits for.
    pub(crate) fn awaited() -> Pending {
        Pending { is_awaited: true, ..Pending::default() }
    }

    /// One that neither the start nor the controller waits for.
    pub(crate) fn unattended(topic: Arc<Topic>) -> Pending {
        Pending { unattended: Some(topic), ..Pending::default() }
    }
}

pub(crate) struct Raised {
    pub(crate) id: Id,
    pub(crate) epoch: LeaderEpoch,
    /// While the start waits for it: what was found, unless it was made anew.
    pub(crate) opened: Option<Option<Opened>>,
}

impl Openings {
    /// None is pending yet.
    pub fn new() -> Openings {
        let makers = affinity::may_nice().then(|| Workers::low_priority("making", OPENINGS_MAX));
        Openings { makers, ..Openings::default() }
    }

    /// Partitions are opened as this image has them.
    pub(crate) fn follow(&self, image: &Arc<Image>) {
        let mut images = self.images.borrow_mut();
        images.get_or_insert_with(|| (image.clone(), image.clone())).1 = image.clone();
    }

    /// Whether the metadata had the partition at the start.
    pub(crate) fn is_old(&self, (topic, number): Id) -> bool {
        self.images().0.topic_by_id(topic).is_some_and(|it| it.leader_epoch(number).is_some())
    }

    pub(crate) fn has_image(&self) -> bool {
        self.images.borrow().is_some()
    }

    pub(crate) fn images(&self) -> (Arc<Image>, Arc<Image>) {
        self.images.borrow().clone().expect("partitions come with an image")
    }

    pub(crate) fn enqueue(&self, priority: Priority, id: Id) {
        self.queues.borrow_mut().entry(priority).or_default().push_back(id);
        self.changed.notify_one();
    }

    /// The next partition to open, while fewer than `most` are running. One that may have files
    /// needs memory for their indexes, and waits until fewer than `old_most` are.
    pub(crate) fn next(&self, most: usize, old_most: usize) -> Option<Id> {
        let running = self.running.get();
        let mut pending = self.pending.borrow_mut();
        for (priority, queue) in self.queues.borrow_mut().iter_mut() {
            let room = |most: usize| match priority {
                Priority::Asked => most,
                // Long recoveries leave room for whoever is asked for.
                Priority::Due => most * 3 / 4,
                Priority::Upkeep => 1,
            };
            while let Some(&id) = queue.front()
                && (running < room(old_most) || (running < room(most) && !self.is_old(id)))
            {
                queue.pop_front();
                if let Some(it) = pending.get_mut(&id).filter(|it| !it.is_begun) {
                    it.is_begun = true;
                    self.running.set(running + 1);
                    return Some(id);
                }
            }
        }
        None
    }

    /// Takes a deleted topic's partitions out of the retries.
    pub(crate) fn forget_retries(&self, topic: TopicId) -> Vec<PartitionId> {
        let mut retries = self.retries.borrow_mut();
        let all = (topic, PartitionId(0))..=(topic, PartitionId(u32::MAX));
        let numbers = Vec::from_iter(retries.range(all).map(|(id, _)| id.1));
        numbers.iter().for_each(|number| _ = retries.remove(&(topic, *number)));
        numbers
    }

    /// Waits until those that `is_wanted` picks are over.
    pub(crate) async fn finish(&self, is_wanted: impl Fn(Id) -> bool) {
        self.finish_if(|id, _| is_wanted(id)).await;
    }

    /// Has new partitions made, and waits for the `first`. The others follow unattended, unless one
    /// has failed by then: the controller takes back only what it hears of.
    pub(crate) async fn make(&self, first: HashSet<Id>, others: HashSet<Id>) {
        self.finish(|id| first.contains(&id)).await;
        if !self.applied.borrow().failed.is_empty() {
            return self.finish(|id| others.contains(&id)).await;
        }
        let (_, image) = self.images();
        for (id, it) in self.pending.borrow_mut().iter_mut().filter(|it| others.contains(it.0)) {
            it.unattended = image.topic_by_id(id.0).cloned();
            self.enqueue(Priority::Due, *id);
        }
    }

    /// At a stop: waits for those that have begun or have no folder yet, and counts the others.
    pub(crate) async fn drain(&self) -> usize {
        self.queues.take();
        self.finish_if(|_, it| it.is_begun || it.unattended.is_some()).await;
        self.pending.borrow().len()
    }

    async fn finish_if(&self, is_wanted: impl Fn(Id, &Pending) -> bool) {
        let (over, all_over) = oneshot::channel::<()>();
        let over = Rc::new(over);
        for (id, it) in self.pending.borrow_mut().iter_mut().filter(|it| is_wanted(*it.0, it.1)) {
            let over = over.clone();
            it.waiters.push(Box::new(move |_| drop(over)));
            // Ahead of a recovery's backlog: the controller waits.
            self.queues.borrow_mut().entry(Priority::Due).or_default().push_front(*id);
            self.changed.notify_one();
        }
        drop(over);
        let _ = all_over.await;
    }
}

impl BrokerShard {
    /// Whether a partition of this shard has yet to be opened.
    pub(crate) fn is_pending(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.openings.pending.borrow().contains_key(&(topic, partition))
    }

    /// Calls `then` as soon as a pending partition is open or has failed, behind those who asked
    /// before and ahead of all who come later.
    pub(crate) fn when_open<T: 'static>(
        &self,
        location: Location,
        then: impl FnOnce(&BrokerShard) -> T + 'static,
    ) -> oneshot::Receiver<T> {
        let (done, outcome) = oneshot::channel();
        self.prioritize(location);
        let mut pending = self.openings.pending.borrow_mut();
        let pending =
            pending.get_mut(&(location.topic, location.partition)).expect("it is pending");
        pending.waiters.push(Box::new(move |broker| drop(done.send(then(broker)))));
        outcome
    }

    /// Has these partitions of this shard opened, and waits a while for that.
    pub(crate) async fn open_all(&self, locations: impl IntoIterator<Item = Location>) {
        self.open_within(WAIT_MAX, locations).await;
    }

    /// Has these partitions of this shard opened, and waits for each until `limit` has passed since
    /// it was first asked for.
    pub(crate) async fn open_within(
        &self,
        limit: Duration,
        locations: impl IntoIterator<Item = Location>,
    ) {
        let asked = locations
            .into_iter()
            .filter_map(|location| Some((location, self.prioritize(location)? + limit)));
        for (location, until) in Vec::from_iter(asked) {
            if Instant::now() < until && self.is_pending(location.topic, location.partition) {
                let _ = tokio::time::timeout_at(until, self.when_open(location, |_| ())).await;
            }
        }
    }

    /// Puts a pending partition first; says since when it is.
    pub(crate) fn prioritize(
        &self,
        Location { topic, partition, .. }: Location,
    ) -> Option<Instant> {
        let mut pending = self.openings.pending.borrow_mut();
        Some(*pending.get_mut(&(topic, partition))?.asked.get_or_insert_with(|| {
            self.openings.enqueue(Priority::Asked, (topic, partition));
            Instant::now()
        }))
    }

    /// The partition is this shard's from now on. The start waits for it if it has to be recovered
    /// or made, or has a coordinator, whose timers run unasked.
    pub(crate) fn expect(&self, topic: &Topic, partition: PartitionId) {
        let startup_state = self.shared.log_dir_of(&topic.name, partition).startup_state();
        let id = (topic.id, partition);
        let is_deferred = startup_state.was_clean
            && !topic.name.is_internal()
            && startup_state.names.contains(&(topic.name.clone(), partition));
        let is_awaited = !self.is_serving() && !is_deferred;
        self.openings.pending.borrow_mut().insert(id, Pending { is_awaited, ..Pending::default() });
        if is_awaited {
            self.shared.progress.expect();
            self.openings.enqueue(Priority::Due, id);
        }
        self.count_pending();
    }

    /// Has a replica opened in its turn.
    pub(crate) fn enqueue_opening(&self, id: Id, pending: Pending) {
        if pending.is_awaited {
            self.shared.progress.expect();
        }
        self.openings.pending.borrow_mut().insert(id, pending);
        self.openings.enqueue(Priority::Due, id);
        self.count_pending();
    }

    /// The caller works on a replica's log or folder, until [`BrokerShard::end_opening`].
    pub(crate) fn begin_opening(&self, id: Id) {
        let pending = Pending { is_begun: true, ..Pending::default() };
        self.openings.pending.borrow_mut().insert(id, pending);
        self.openings.running.update(|it| it + 1);
    }

    /// An opening of a replica is over, with what was found if it has recovered a log.
    pub(crate) fn end_opening(&self, id: Id, opened: Option<Opened>) {
        self.openings.running.update(|it| it - 1);
        self.openings.changed.notify_one();
        self.remove_pending(id, opened);
    }

    /// A replica is not opened after all, unless that has begun.
    pub(crate) fn cancel_opening(&self, id: Id) {
        if self.openings.pending.borrow().get(&id).is_some_and(|it| !it.is_begun) {
            self.remove_pending(id, None);
        }
    }

    fn remove_pending(&self, id: Id, opened: Option<Opened>) {
        let pending = self.openings.pending.borrow_mut().remove(&id).expect("it is pending");
        if pending.is_awaited {
            self.shared.progress.done(opened);
        }
        self.count_pending();
        pending.waiters.into_iter().for_each(|waiter| waiter(self));
    }

    pub(crate) fn count_pending(&self) {
        let count = u64_of(self.openings.pending.borrow().len());
        self.engine.core().stats.partitions_unopened.set(count);
    }
}
