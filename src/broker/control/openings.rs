//! The partitions of a shard that are not open yet, and which is next.
//!
//! One that a client asks for comes first. After a crash all others follow at once. After a clean
//! stop they lie dormant until retention or the cleaner would first look at them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::broker::broker_shard::BrokerShard;
use crate::broker::commands::{Applied, Opened};
use crate::broker::control::controller::epoch_change;
use crate::broker::control::log_loader::{LoadFailure, LogLoader};
use crate::broker::files::capacity;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::routing::Location;
use crate::disk::workers::Workers;
use crate::log::RecoveryReport;
use crate::ring::affinity;
use crate::shard::{OPENINGS_MAX, Partition, PartitionSpec, runtime};
use crate::units::{LeaderEpoch, PartitionId, TopicId, u64_of};

/// So long after a partition was first asked for, readers are told to try again.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Between two tries to write leader epochs to the metadata log; the disk may be full.
const RAISE_AGAIN_AFTER: Duration = Duration::from_secs(1);

type Id = (TopicId, PartitionId);

/// Runs when a partition is open, or has failed to.
type Waiter = Box<dyn FnOnce(&BrokerShard)>;

/// Why a partition is opened; the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Asked,
    /// For the start, or for the controller.
    Due,
    Upkeep,
}

/// One shard's.
#[derive(Default)]
pub struct Openings {
    pending: RefCell<BTreeMap<Id, Pending>>,
    /// An entry whose partition has begun meanwhile is passed over.
    queues: RefCell<BTreeMap<Priority, VecDeque<Id>>>,
    running: Cell<usize>,
    changed: Notify,
    /// The image of the start, and the newest one, shown or not.
    images: RefCell<Option<(Arc<Image>, Arc<Image>)>>,
    /// What became of new partitions, for the controller.
    pub(super) applied: RefCell<Applied>,
    /// Unattended partitions whose leader epoch the metadata has yet to learn.
    raised: RefCell<Vec<Raised>>,
    has_raised: Notify,
    /// Threads for new partitions, which give way to clients. Clients wait for a recovery anyway.
    makers: Option<Workers>,
}

#[derive(Default)]
struct Pending {
    is_begun: bool,
    /// Whether the broker is not ready without it.
    is_awaited: bool,
    /// The topic of a new partition that the controller no longer waits for; it may be deleted
    /// before the partition is made.
    unattended: Option<Arc<Topic>>,
    asked: Option<Instant>,
    waiters: Vec<Waiter>,
}

struct Raised {
    id: Id,
    epoch: LeaderEpoch,
    /// While the start waits for it: what was found, unless it was made anew.
    opened: Option<Option<Opened>>,
}

/// The shard's task: begins openings while there is room for them.
pub async fn run(broker: Rc<BrokerShard>) {
    broker.served().await;
    if broker.shard == 0 {
        broker.shared.startup_state().unclean_shutdown.tally.count(&broker.engine.core.stats);
    }
    runtime::spawn(raise_epochs(broker.clone()));
    runtime::spawn(open_deferred(broker.clone()));
    let most = capacity::openings_max(broker.shared.shards);
    loop {
        while let Some(id) = broker.openings.next(most) {
            runtime::spawn(open(broker.clone(), id));
        }
        broker.engine.core.background.is_opening.set(broker.openings.running.get() != 0);
        broker.openings.changed.notified().await;
        runtime::yield_to_reactor().await;
    }
}

impl Openings {
    /// None is pending yet.
    pub fn new() -> Openings {
        let makers = affinity::may_nice().then(|| Workers::low_priority("making", OPENINGS_MAX));
        Openings { makers, ..Openings::default() }
    }

    /// Partitions are opened as this image has them.
    pub(super) fn follow(&self, image: &Arc<Image>) {
        let mut images = self.images.borrow_mut();
        images.get_or_insert_with(|| (image.clone(), image.clone())).1 = image.clone();
    }

    /// Whether the metadata had the partition at the start.
    pub(super) fn is_old(&self, (topic, number): Id) -> bool {
        self.images().0.topic_by_id(topic).is_some_and(|it| it.leader_epoch(number).is_some())
    }

    fn images(&self) -> (Arc<Image>, Arc<Image>) {
        self.images.borrow().clone().expect("partitions come with an image")
    }

    fn enqueue(&self, priority: Priority, id: Id) {
        self.queues.borrow_mut().entry(priority).or_default().push_back(id);
        self.changed.notify_one();
    }

    fn next(&self, most: usize) -> Option<Id> {
        let (running, mut pending) = (self.running.get(), self.pending.borrow_mut());
        for (priority, queue) in self.queues.borrow_mut().iter_mut() {
            let room = match priority {
                Priority::Asked => most,
                // Long recoveries leave room for whoever is asked for.
                Priority::Due => most * 3 / 4,
                Priority::Upkeep => 1,
            };
            while running < room
                && let Some(id) = queue.pop_front()
            {
                if let Some(it) = pending.get_mut(&id).filter(|it| !it.is_begun) {
                    it.is_begun = true;
                    self.running.set(running + 1);
                    return Some(id);
                }
            }
        }
        None
    }

    /// Waits until those that `is_wanted` picks are over.
    pub(super) async fn finish(&self, is_wanted: impl Fn(Id) -> bool) {
        self.finish_if(|id, _| is_wanted(id)).await;
    }

    /// Has new partitions made, and waits for the `first`. The others follow unattended, unless one
    /// has failed by then: the controller takes back only what it hears of.
    pub(super) async fn make(&self, first: HashSet<Id>, others: HashSet<Id>) {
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
    pub(super) async fn drain(&self) -> usize {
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
        let asked = locations
            .into_iter()
            .filter_map(|location| Some((location, self.prioritize(location)? + WAIT_MAX)));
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
    pub(super) fn expect(&self, topic: &Topic, partition: PartitionId) {
        let (startup_state, id) = (self.shared.startup_state(), (topic.id, partition));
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

    fn count_pending(&self) {
        let count = u64_of(self.openings.pending.borrow().len());
        self.engine.core.stats.partitions_unopened.set(count);
    }

    /// Clients find the partition; returns its leader epoch if that is news.
    fn register_partition(&self, (id, number): Id, partition: Partition) -> Option<LeaderEpoch> {
        let (_, image) = self.openings.images();
        let epoch = partition.leader_epoch();
        self.keep(id, number, partition.clone());
        let topic = image.topic_by_id(id)?;
        // Its settings may have changed while it was being opened.
        self.reconfigure(&partition, topic);
        partition.set_first_dirty(partition.first_dirty());
        partition.catch_up();
        if topic.name.is_internal() {
            self.coordinators.follow(self);
        }
        (topic.leader_epoch(number) < Some(epoch)).then_some(epoch)
    }

    async fn load_partition(
        &self,
        (topic, partition): (&Topic, PartitionId),
        is_old: bool,
    ) -> Result<(Partition, Option<RecoveryReport>), LoadFailure> {
        if is_old && self.shared.is_stopping.load(Ordering::Relaxed) {
            return Err(LoadFailure::Stopped);
        }
        let spec = PartitionSpec {
            topic: topic.name.clone(),
            partition,
            topic_id: topic.id,
            config: self.config_of(topic),
            leader_epoch: topic.leader_epoch(partition).expect("a partition of the topic"),
        };
        let adopts = Arc::new(AtomicBool::new(false));
        let loader = LogLoader {
            shared: self.shared.clone(),
            image: self.openings.images().1,
            key: (topic.name.clone(), partition),
            is_old,
            adopts: adopts.clone(),
        };
        let makers = self.openings.makers.as_ref().filter(|_| !is_old);
        let on = (spec, makers.unwrap_or(&self.engine.core.workers));
        let loaded = self.engine.bring(on, |disk, spec| loader.run(disk, spec)).await;
        if !is_old && adopts.load(Ordering::Relaxed) {
            self.openings.applied.borrow_mut().adopting.push(topic.id);
        }
        let (partition, (report, tally)) = loaded?;
        tally.count(&self.engine.core.stats);
        Ok((partition, report))
    }
}

async fn open(broker: Rc<BrokerShard>, id @ (topic_id, number): Id) {
    let (openings, (first, newest)) = (&broker.openings, broker.openings.images());
    let old = first.topic_by_id(topic_id).filter(|_| openings.is_old(id));
    let unattended = openings.pending.borrow()[&id].unattended.clone();
    let topic = newest.topic_by_id(topic_id).or(old).or(unattended.as_ref());
    let topic = topic.expect("the controller waits for the others");
    let loaded = broker.load_partition((topic, number), old.is_some()).await;
    let pending = openings.pending.borrow_mut().remove(&id).expect("it is opened once");
    let is_attended = old.is_none() && pending.unattended.is_none();
    let (key, mut raised, mut opened) = ((topic.name.clone(), number), None, None);
    match loaded {
        Ok((partition, report)) => {
            broker.note_opening(&key, None);
            raised = broker.register_partition(id, partition);
            opened = report.filter(|_| pending.is_awaited).map(|report| (key, report));
        }
        Err(LoadFailure::Stopped) => {
            drop(openings.pending.borrow_mut().insert(id, Pending::default()))
        }
        Err(LoadFailure::Failed(reason)) => {
            broker.note_opening(&key, Some(&reason));
            match is_attended {
                false => tracing::error!("partition {}-{number} is offline: {reason}", key.0),
                true => openings.applied.borrow_mut().failed.push((topic_id, number, reason)),
            }
        }
    }
    match (raised, is_attended) {
        (Some(epoch), true) => openings.applied.borrow_mut().epochs.push((topic_id, number, epoch)),
        (Some(epoch), false) => {
            let opened = pending.is_awaited.then_some(opened);
            openings.raised.borrow_mut().push(Raised { id, epoch, opened });
            openings.has_raised.notify_one();
        }
        (None, _) if pending.is_awaited => broker.shared.progress.done(opened),
        (None, _) => {}
    }
    broker.count_pending();
    openings.running.set(openings.running.get() - 1);
    openings.changed.notify_one();
    pending.waiters.into_iter().for_each(|waiter| waiter(&broker));
}

/// Clients must hear of the epochs that recovery has bumped, or they would be fenced for ever.
async fn raise_epochs(broker: Rc<BrokerShard>) {
    loop {
        broker.openings.has_raised.notified().await;
        let mut raised = broker.openings.raised.take();
        let changes = raised.iter().map(|it| epoch_change(&broker.shared, it.id, it.epoch));
        let outcomes = broker.change(changes.collect(), false).await;
        let awaited = raised.iter_mut().filter_map(|it| it.opened.take());
        awaited.for_each(|opened| broker.shared.progress.done(opened));
        if let Some(refusal) = outcomes.into_iter().find_map(Result::err) {
            broker.mention(|| format!("leader epochs can't be raised yet: {refusal}"));
            tokio::time::sleep(RAISE_AGAIN_AFTER).await;
            broker.openings.raised.borrow_mut().append(&mut raised);
            broker.openings.has_raised.notify_one();
        }
    }
}

/// Retention and the cleaner ask for partitions, too.
async fn open_deferred(broker: Rc<BrokerShard>) {
    let config = &broker.shared.config;
    let all_ms = config.first_task_delay_ms;
    for (after_ms, is_all) in [(config.cleaner.backoff_ms.min(all_ms), false), (all_ms, true)] {
        let left = Duration::from_millis(after_ms).saturating_sub(broker.shared.started.elapsed());
        tokio::time::sleep(left).await;
        for topic in broker.image().topics() {
            let mut pending =
                topic.partitions().filter(|it| broker.is_pending(topic.id, *it)).peekable();
            if pending.peek().is_some()
                && (is_all || broker.config_of(topic).cleanup_policy.compact)
            {
                pending.for_each(|number| {
                    broker.openings.enqueue(Priority::Upkeep, (topic.id, number))
                });
                runtime::yield_to_reactor().await;
            }
        }
    }
}
