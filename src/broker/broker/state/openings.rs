//! Tracks the partitions of a shard that are not open yet, and chooses which to open next.
//!
//! A partition that a client asks for comes first. After a crash all others follow at once. After a
//! clean stop they stay closed until retention or the cleaner would first look at them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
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

/// Readers are told to try again when this time has passed since a partition was first asked for.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Identifies a partition.
pub(crate) type Id = (TopicId, PartitionId);

/// Runs when a partition has been opened, or its opening has failed.
pub(crate) type Waiter = Box<dyn FnOnce(&BrokerShard)>;

/// The reason why a partition is opened. The most urgent reason comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// A client has asked for the partition.
    Asked,
    /// The start or the controller needs the partition.
    Due,
    /// Background work, such as retention or the cleaner, needs the partition.
    Upkeep,
}

/// The partitions that one shard has yet to open.
#[derive(Default)]
pub struct Openings {
    /// The partitions whose opening has not ended, whether it has begun or not.
    pub(crate) pending: RefCell<BTreeMap<Id, Pending>>,
    /// The partitions to open, by priority. A partition may be queued more than once. Its entry is
    /// skipped if the opening has begun.
    queues: RefCell<BTreeMap<Priority, VecDeque<Id>>>,
    /// The number of openings that have begun and not ended.
    pub(crate) running: Cell<usize>,
    /// Wakes the task that starts openings.
    pub(crate) changed: Notify,
    images: RefCell<Option<Images>>,
    /// The outcomes of opening new partitions, for the controller.
    pub(crate) applied: RefCell<Applied>,
    /// The unattended partitions (see [`Pending::unattended`]) whose leader epoch the metadata has
    /// yet to learn.
    pub(crate) raised: RefCell<Vec<Raised>>,
    pub(crate) has_raised: Notify,
    /// The partitions whose last opening failed for lack of space or descriptors, each with the
    /// time from which it may use the reserve.
    pub(crate) retries: RefCell<BTreeMap<Id, Instant>>,
    pub(crate) has_retries: Notify,
    /// Low-priority threads that create new partitions, so that clients go first. Recoveries do not
    /// use them, because clients wait for a recovery anyway.
    pub(crate) makers: Option<Workers>,
}

#[derive(Clone)]
struct Images {
    at_start: Arc<Image>,
    /// The newest image, whether it is shown or not.
    newest: Arc<Image>,
}

/// A partition whose opening has not ended.
#[derive(Default)]
pub(crate) struct Pending {
    is_begun: bool,
    /// Whether the broker is not ready until this partition is open.
    pub(crate) is_awaited: bool,
    /// A new partition is *unattended* when the controller no longer waits for it. Its topic is
    /// kept here, because the topic may be deleted before the partition is created.
    pub(crate) unattended: Option<Arc<Topic>>,
    /// The time at which a client first asked for the partition.
    first_asked_at: Option<Instant>,
    pub(crate) waiters: Vec<Waiter>,
}

impl Pending {
    /// A partition that the start waits for.
    pub(crate) fn awaited() -> Pending {
        Pending { is_awaited: true, ..Pending::default() }
    }

    /// A partition that neither the start nor the controller waits for.
    pub(crate) fn unattended(topic: Arc<Topic>) -> Pending {
        Pending { unattended: Some(topic), ..Pending::default() }
    }
}

/// A partition whose log has a higher leader epoch than the metadata.
pub(crate) struct Raised {
    pub(crate) id: Id,
    pub(crate) epoch: LeaderEpoch,
    /// It is `Some` while the start waits for the partition. The inner value is the report of the
    /// recovery, or `None` if the partition was created anew.
    pub(crate) opened: Option<Option<Opened>>,
}

impl Openings {
    /// Creates the state of a shard without pending partitions.
    pub fn new() -> Openings {
        let makers = affinity::may_nice().then(|| Workers::low_priority("making", OPENINGS_MAX));
        Openings { makers, ..Openings::default() }
    }

    /// Sets the image by which partitions are opened from now on.
    pub(crate) fn follow(&self, image: &Arc<Image>) {
        let mut images = self.images.borrow_mut();
        match &mut *images {
            Some(images) => images.newest = image.clone(),
            None => *images = Some(Images { at_start: image.clone(), newest: image.clone() }),
        }
    }

    /// Whether the metadata had the partition at the start.
    pub(crate) fn is_old(&self, (topic_id, number): Id) -> bool {
        let (at_start, _) = self.images();
        at_start.topic_by_id(topic_id).is_some_and(|topic| topic.leader_epoch(number).is_some())
    }

    pub(crate) fn has_image(&self) -> bool {
        self.images.borrow().is_some()
    }

    /// Returns the image of the start, and the newest image.
    pub(crate) fn images(&self) -> (Arc<Image>, Arc<Image>) {
        let images = self.images.borrow().clone().expect("partitions come with an image");
        (images.at_start, images.newest)
    }

    pub(crate) fn enqueue(&self, priority: Priority, id: Id) {
        self.queues.borrow_mut().entry(priority).or_default().push_back(id);
        self.changed.notify_one();
    }

    /// Chooses the next partition to open, and counts its opening as running.
    ///
    /// At most `running_max` openings run at a time. An old partition may have files, whose indexes
    /// need memory, so it waits until fewer than `running_max_for_old` are running.
    pub(crate) fn next(&self, running_max: usize, running_max_for_old: usize) -> Option<Id> {
        let running = self.running.get();
        let mut pending = self.pending.borrow_mut();
        for (priority, queue) in self.queues.borrow_mut().iter_mut() {
            let has_room_within = |limit: usize| match priority {
                Priority::Asked => running < limit,
                // Long recoveries leave room for the partitions that clients ask for.
                Priority::Due => running < limit * 3 / 4,
                Priority::Upkeep => running == 0,
            };
            while let Some(&id) = queue.front() {
                let may_begin = has_room_within(running_max_for_old)
                    || (has_room_within(running_max) && !self.is_old(id));
                if !may_begin {
                    break;
                }
                queue.pop_front();
                if let Some(opening) = pending.get_mut(&id)
                    && !opening.is_begun
                {
                    opening.is_begun = true;
                    self.running.set(running + 1);
                    return Some(id);
                }
            }
        }
        None
    }

    /// Takes a deleted topic's partitions out of the retries, and returns their numbers.
    pub(crate) fn forget_retries(&self, topic: TopicId) -> Vec<PartitionId> {
        let mut retries = self.retries.borrow_mut();
        let ids_of_topic = (topic, PartitionId(0))..=(topic, PartitionId(u32::MAX));
        let numbers: Vec<_> = retries.range(ids_of_topic).map(|(&(_, number), _)| number).collect();
        for &number in &numbers {
            retries.remove(&(topic, number));
        }
        numbers
    }

    /// Opens the pending partitions that `is_selected` accepts, and waits for all of them.
    pub(crate) async fn finish(&self, is_selected: impl Fn(Id) -> bool) {
        self.finish_if(|id, _| is_selected(id)).await;
    }

    /// Creates new partitions, and waits for those in `first`. The `others` follow unattended.
    ///
    /// If a partition has failed by then, this waits for the others too, because the controller can
    /// take back only the partitions that it hears of.
    pub(crate) async fn make(&self, first: HashSet<Id>, others: HashSet<Id>) {
        self.finish(|id| first.contains(&id)).await;
        if !self.applied.borrow().failed.is_empty() {
            self.finish(|id| others.contains(&id)).await;
            return;
        }

        let (_, newest_image) = self.images();
        for (&id, opening) in self.pending.borrow_mut().iter_mut() {
            if others.contains(&id) {
                let (topic_id, _) = id;
                opening.unattended = newest_image.topic_by_id(topic_id).cloned();
                self.enqueue(Priority::Due, id);
            }
        }
    }

    /// Prepares for a stop: waits for the partitions whose opening has begun or that have no folder
    /// yet. Returns the number of partitions that stay unopened.
    pub(crate) async fn drain(&self) -> usize {
        self.queues.borrow_mut().clear();
        self.finish_if(|_, opening| opening.is_begun || opening.unattended.is_some()).await;
        self.pending.borrow().len()
    }

    async fn finish_if(&self, is_selected: impl Fn(Id, &Pending) -> bool) {
        // Each opening holds a reference to the sender, so the channel closes when the last ends.
        let (sender, all_ended) = oneshot::channel::<()>();
        let sender = Rc::new(sender);
        for (&id, opening) in self.pending.borrow_mut().iter_mut() {
            if !is_selected(id, opening) {
                continue;
            }
            let sender = sender.clone();
            opening.waiters.push(Box::new(move |_| drop(sender)));
            // The controller waits, so the partition goes ahead of a backlog of recoveries.
            self.queues.borrow_mut().entry(Priority::Due).or_default().push_front(id);
            self.changed.notify_one();
        }
        drop(sender);
        let _ = all_ended.await;
    }
}

impl BrokerShard {
    /// Whether a partition of this shard has yet to be opened.
    pub(crate) fn is_pending(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.openings.pending.borrow().contains_key(&(topic, partition))
    }

    /// Calls `then` as soon as a pending partition is open or has failed. The callbacks of one
    /// partition run in the order in which they were added.
    pub(crate) fn when_open<T: 'static>(
        &self,
        location: Location,
        then: impl FnOnce(&BrokerShard) -> T + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.prioritize(location);

        let mut pending = self.openings.pending.borrow_mut();
        let opening = pending.get_mut(&location.id()).expect("it is pending");
        opening.waiters.push(Box::new(move |broker| {
            let outcome = then(broker);
            drop(sender.send(outcome));
        }));
        receiver
    }

    /// Opens these partitions of this shard first, and waits for them up to [`WAIT_MAX`].
    pub(crate) async fn open_all(&self, locations: impl IntoIterator<Item = Location>) {
        self.open_within(WAIT_MAX, locations).await;
    }

    /// Opens these partitions of this shard first. It waits for each until `limit` has passed since
    /// that partition was first asked for.
    pub(crate) async fn open_within(
        &self,
        limit: Duration,
        locations: impl IntoIterator<Item = Location>,
    ) {
        let mut deadlines = Vec::new();
        for location in locations {
            if let Some(first_asked_at) = self.prioritize(location) {
                deadlines.push((location, first_asked_at + limit));
            }
        }

        for (location, deadline) in deadlines {
            if Instant::now() < deadline && self.is_pending(location.topic, location.partition) {
                let opened = self.when_open(location, |_| ());
                let _ = tokio::time::timeout_at(deadline, opened).await;
            }
        }
    }

    /// Gives a pending partition the highest priority. Returns the time at which it was first asked
    /// for, or `None` if it is not pending.
    pub(crate) fn prioritize(&self, location: Location) -> Option<Instant> {
        let mut pending = self.openings.pending.borrow_mut();
        let opening = pending.get_mut(&location.id())?;
        if opening.first_asked_at.is_none() {
            self.openings.enqueue(Priority::Asked, location.id());
            opening.first_asked_at = Some(Instant::now());
        }
        opening.first_asked_at
    }

    /// Adds a partition to this shard as pending. The start waits for the partition if it has to be
    /// recovered or created, if it was restored, or if it has a coordinator, whose timers run
    /// without any request.
    pub(crate) fn expect(&self, topic: &Topic, partition: PartitionId) {
        let startup_state = self.shared.log_dir_of(&topic.name, partition).startup_state();
        let id = (topic.id, partition);
        let is_deferred = startup_state.was_clean
            && !startup_state.unclean_shutdown.is_restored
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

    /// Queues a replica to be opened.
    pub(crate) fn enqueue_opening(&self, id: Id, pending: Pending) {
        if pending.is_awaited {
            self.shared.progress.expect();
        }
        self.openings.pending.borrow_mut().insert(id, pending);
        self.openings.enqueue(Priority::Due, id);
        self.count_pending();
    }

    /// Notes that the caller works on a replica's log or folder, until it calls
    /// [`BrokerShard::end_opening`].
    pub(crate) fn begin_opening(&self, id: Id) {
        let pending = Pending { is_begun: true, ..Pending::default() };
        self.openings.pending.borrow_mut().insert(id, pending);
        self.openings.running.update(|count| count + 1);
    }

    /// Ends the opening of a replica. `opened` has the report if a log was recovered.
    pub(crate) fn end_opening(&self, id: Id, opened: Option<Opened>) {
        self.openings.running.update(|count| count - 1);
        self.openings.changed.notify_one();
        self.remove_pending(id, opened);
    }

    /// Cancels the opening of a replica, unless it has begun.
    pub(crate) fn cancel_opening(&self, id: Id) {
        let is_queued =
            self.openings.pending.borrow().get(&id).is_some_and(|opening| !opening.is_begun);
        if is_queued {
            self.remove_pending(id, None);
        }
    }

    fn remove_pending(&self, id: Id, opened: Option<Opened>) {
        let pending = self.openings.pending.borrow_mut().remove(&id).expect("it is pending");
        if pending.is_awaited {
            self.shared.progress.done(opened);
        }
        self.count_pending();
        for waiter in pending.waiters {
            waiter(self);
        }
    }

    /// Updates the shard's gauge and the server's count of unopened partitions.
    pub(crate) fn count_pending(&self) {
        let count = u64_of(self.openings.pending.borrow().len());
        let gauge = &self.engine.core().stats.partitions_unopened;
        self.shared.unopened.fetch_add(count.wrapping_sub(gauge.get()), Ordering::Release);
        gauge.set(count);
    }
}
