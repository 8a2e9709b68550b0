//! Opens a shard's partitions, in the order that [`crate::broker::state::openings`] gives.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::standalone_loader::{Findings, StandaloneLoader};
use crate::broker::control::{log_loader, replicas, retries};
use crate::broker::files::capacity;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending, Priority, Raised};
use crate::broker::state::replicas::Past;
use crate::disk::reserve::Need;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::damage::RaiseEpoch;
use crate::log::RecoveryReport;
use crate::logger;
use crate::shard::{Partition, runtime};
use crate::units::{LeaderEpoch, PartitionId, TopicId};

/// The pause between two attempts to write leader epochs to the metadata log. The disk may be full.
const RAISE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// When space from the disk reserve has not been enough to open a partition, its retries do without
/// the reserve for this long. Each piece that the reserve releases costs a sync and another
/// recovery, and other programs may take the space.
const BORROW_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// The interval between checks whether a full disk has made retention begin early. In that case the
/// unopened partitions are opened, so that retention covers them too.
const RETENTION_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The result of one attempt to open or make a partition.
struct Attempt {
    outcome: Result<(Partition, Option<RecoveryReport>), LoadFailure>,
    /// The earliest time at which a retry may borrow from the disk reserve.
    may_borrow_at: Instant,
}

/// Runs a shard's openings, as many at a time as there is room for.
pub async fn run(broker: Rc<BrokerShard>) {
    if broker.shared.cluster.is_some() {
        open_queued(&broker, replicas::open).await;
        return;
    }

    broker.served().await;
    if broker.shard == 0 {
        let unclean_shutdown = &broker.shared.log_dir().startup_state().unclean_shutdown;
        unclean_shutdown.tally.count(&broker.engine.core().stats);
    }
    runtime::spawn(raise_epochs(broker.clone()));
    runtime::spawn(open_deferred(broker.clone()));
    runtime::spawn(retries::run(broker.clone()));
    open_queued(&broker, open).await;
}

async fn open_queued<F>(broker: &Rc<BrokerShard>, open: fn(Rc<BrokerShard>, Id) -> F)
where
    F: Future<Output = ()> + 'static,
{
    let running_max = capacity::openings_max(broker.shared.shards);
    let old_running_max = capacity::old_openings_max(&broker.shared.config, broker.shared.shards);
    loop {
        while let Some(id) = broker.openings.next(running_max, old_running_max) {
            runtime::spawn(open(broker.clone(), id));
        }
        broker.engine.core().upkeep.cleaner().set_opening(broker.openings.running.get() != 0);
        broker.openings.changed.notified().await;
        runtime::yield_to_reactor().await;
    }
}

impl BrokerShard {
    /// Makes an opened partition available to clients. Returns its leader epoch if that is higher
    /// than the one in the metadata.
    fn register_partition(&self, (id, number): Id, partition: Partition) -> Option<LeaderEpoch> {
        let (_, image) = self.openings.images();
        let epoch = partition.leader_epoch();
        self.keep(id, number, partition.clone());
        let topic = image.topic_by_id(id)?;
        self.begin_hold(topic, number, &partition);
        log_loader::activate(self, topic, &partition);
        if topic.name.is_internal() {
            self.update_coordinators();
        }
        (topic.leader_epoch(number) < Some(epoch)).then_some(epoch)
    }

    /// Loads a partition. The disk reserve makes room for the partitions that consumers need: those
    /// from the last run, which may have records, and those of the coordinators.
    async fn load_with_reserve(&self, topic: &Topic, number: PartitionId, past: Past) -> Attempt {
        let retry = self.openings.retries.borrow().get(&(topic.id, number)).copied();
        let mut may_borrow_at = retry.unwrap_or_else(Instant::now);
        let is_needed = past == Past::OfLastRun || topic.name.is_internal();
        let may_borrow = is_needed && may_borrow_at <= Instant::now();
        // The records of the last run can be deleted only while their partition is open.
        let need = if past == Past::OfLastRun { Need::Freeing } else { Need::Serving };
        let load = async |has_borrowed: bool| {
            if has_borrowed {
                may_borrow_at = Instant::now() + BORROW_AGAIN_AFTER;
            }
            let is_retry = retry.is_some() || has_borrowed;
            self.load_partition(topic, number, past, is_retry).await
        };
        let log_dir = self.shared.log_dir_of(&topic.name, number);
        let outcome = log_loader::with_reserve(log_dir, may_borrow.then_some(need), load).await;
        Attempt { outcome, may_borrow_at }
    }

    async fn load_partition(
        &self,
        topic: &Topic,
        number: PartitionId,
        past: Past,
        is_retry: bool,
    ) -> Result<(Partition, Option<RecoveryReport>), LoadFailure> {
        let (_, image) = self.openings.images();
        let has_adopted = Arc::new(AtomicBool::new(false));
        let adopts = has_adopted.clone();
        let outcome = log_loader::load(self, topic, number, past, move |loader, disk, spec| {
            StandaloneLoader { loader, image, is_retry, adopts }.run(disk, spec)
        })
        .await;
        if past == Past::New && has_adopted.load(Ordering::Relaxed) {
            self.openings.applied.borrow_mut().adopting.push(topic.id);
        }

        let (partition, Findings { report, tally, .. }) = outcome?;
        tally.count(&self.engine.core().stats);
        Ok((partition, report))
    }
}

/// Opens or makes one pending partition of a standalone server, and reports the outcome.
async fn open(broker: Rc<BrokerShard>, id: Id) {
    let (topic_id, number) = id;
    let openings = &broker.openings;
    let (first_image, newest_image) = openings.images();
    let old_topic = if openings.is_old(id) { first_image.topic_by_id(topic_id) } else { None };
    let is_old = old_topic.is_some();
    let unattended = openings.pending.borrow()[&id].unattended.clone();
    // The topic may have been deleted meanwhile.
    let topic = newest_image.topic_by_id(topic_id).or(old_topic).or(unattended.as_ref());
    let topic = topic.expect("the controller waits for the others");

    let past = if is_old { Past::OfLastRun } else { Past::New };
    let Attempt { outcome, may_borrow_at } = broker.load_with_reserve(topic, number, past).await;
    if outcome.is_err() && is_old {
        let mode = broker.config_of(topic).durability();
        broker.shared.log_dir().startup_state().unclean_shutdown.note_unopened(mode);
    }

    let is_retry = openings.retries.borrow_mut().remove(&id).is_some();
    let pending = openings.pending.borrow_mut().remove(&id).expect("it is opened once");
    // A partition is *attended* if the controller waits for it and reports its outcome.
    let is_attended = !is_old && pending.unattended.is_none();
    let name = &topic.name;
    let key = (name.clone(), number);
    let mut raised_epoch = None;
    let mut opened = None;
    match outcome {
        Ok((partition, report)) => {
            if is_retry {
                logger::warn!("partition {name}-{number} is no longer offline");
            }
            broker.note_opening(&key, None);
            raised_epoch = broker.register_partition(id, partition);
            if pending.is_awaited {
                opened = report.map(|report| (key, report));
            }
        }
        Err(LoadFailure::Stopped) => {
            openings.pending.borrow_mut().insert(id, Pending::default());
        }
        Err(LoadFailure::Shortage(_, reason)) => {
            let state = format!("{reason}; it is tried again every second");
            broker.note_opening(&key, Some(&state));
            openings.retries.borrow_mut().insert(id, may_borrow_at);
            openings.has_retries.notify_one();
            if is_attended {
                // The controller may take the topic back, and then nothing is tried again.
                openings.applied.borrow_mut().failed.push((topic_id, number, reason));
            } else if !is_retry {
                logger::error!("partition {name}-{number} is offline: {state}");
            }
        }
        Err(LoadFailure::Failed(reason)) => {
            broker.note_opening(&key, Some(&reason));
            if is_attended {
                openings.applied.borrow_mut().failed.push((topic_id, number, reason));
            } else {
                logger::error!("partition {name}-{number} is offline: {reason}");
            }
        }
    }

    match raised_epoch {
        Some(epoch) if is_attended => {
            openings.applied.borrow_mut().epochs.push((topic_id, number, epoch));
        }
        Some(epoch) => {
            // If the start waits for the partition, it also waits until the epoch is written.
            let opened = pending.is_awaited.then_some(opened);
            openings.raised.borrow_mut().push(Raised { id, epoch, opened });
            openings.has_raised.notify_one();
        }
        None if pending.is_awaited => broker.shared.progress.done(opened),
        None => {}
    }

    broker.count_pending();
    openings.running.set(openings.running.get() - 1);
    openings.changed.notify_one();
    for waiter in pending.waiters {
        waiter(&broker);
    }
}

/// A loss that is found while a partition serves needs a new leader epoch. This returns the
/// engine's hook, which passes such epochs to `raise_epochs`.
pub(crate) fn epoch_hook(broker: &Rc<BrokerShard>) -> RaiseEpoch {
    let weak = Rc::downgrade(broker);
    let raise = move |topic_id: TopicId, log_number: u32, epoch: LeaderEpoch| {
        let Some(broker) = weak.upgrade() else { return };
        let (_, image) = broker.openings.images();
        let Some(topic) = image.topic_by_id(topic_id) else { return };
        let is_this_partition = |number: &PartitionId| {
            let open = broker.open_partition(topic_id, *number);
            open.is_some_and(|open| open.cell().number == log_number)
        };
        if let Some(number) = topic.partitions().find(is_this_partition) {
            let raised = Raised { id: (topic_id, number), epoch, opened: None };
            broker.openings.raised.borrow_mut().push(raised);
            broker.openings.has_raised.notify_one();
        }
    };
    Box::new(raise)
}

/// Writes the leader epochs that recovery has bumped to the metadata log. Clients must hear of
/// them, or they would be fenced for ever.
async fn raise_epochs(broker: Rc<BrokerShard>) {
    loop {
        broker.openings.has_raised.notified().await;
        let mut raised = broker.openings.raised.take();
        let changes = raised.iter().map(|entry| broker.shared.epoch_change(entry.id, entry.epoch));
        let is_trial = false;
        let outcomes = broker.change(changes.collect(), is_trial).await;
        for entry in &mut raised {
            if let Some(opened) = entry.opened.take() {
                broker.shared.progress.done(opened);
            }
        }
        if let Some(refusal) = outcomes.into_iter().find_map(Result::err) {
            broker.log_once_a_minute(|| format!("leader epochs can't be raised yet: {refusal}"));
            tokio::time::sleep(RAISE_AGAIN_AFTER).await;
            broker.openings.raised.borrow_mut().append(&mut raised);
            broker.openings.has_raised.notify_one();
        }
    }
}

/// Opens the partitions that no client has asked for, when the cleaner and retention need them.
async fn open_deferred(broker: Rc<BrokerShard>) {
    let config = &broker.shared.config;
    let retention_delay_ms = config.first_task_delay_ms;
    let cleaner_delay_ms = config.cleaner.backoff_ms.min(retention_delay_ms);

    await_upkeep(&broker, cleaner_delay_ms).await;
    enqueue_pending(&broker, |topic| broker.config_of(topic).cleanup_policy.compact).await;

    await_upkeep(&broker, retention_delay_ms).await;
    enqueue_pending(&broker, |_| true).await;
}

/// Waits until `delay_ms` after the broker's start, or until retention has run early.
async fn await_upkeep(broker: &BrokerShard, delay_ms: u64) {
    let delay = Duration::from_millis(delay_ms);
    while let Some(remaining) = delay.checked_sub(broker.shared.started.elapsed())
        && !broker.engine.core().upkeep.retention().has_run()
    {
        tokio::time::sleep(remaining.min(RETENTION_CHECK_EVERY)).await;
    }
}

/// Queues the pending partitions of the topics that `is_needed` selects.
async fn enqueue_pending(broker: &BrokerShard, is_needed: impl Fn(&Topic) -> bool) {
    for topic in broker.image().topics() {
        let mut pending =
            topic.partitions().filter(|number| broker.is_pending(topic.id, *number)).peekable();
        if pending.peek().is_none() || !is_needed(topic) {
            continue;
        }
        for number in pending {
            broker.openings.enqueue(Priority::Upkeep, (topic.id, number));
        }
        runtime::yield_to_reactor().await;
    }
}
