//! Opens a shard's partitions, in the order that [`crate::broker::state::openings`] gives.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::broker::control::load_failure::LoadFailure;
use crate::broker::control::standalone_loader::StandaloneLoader;
use crate::broker::control::{log_loader, replicas, retries};
use crate::broker::files::capacity;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending, Priority, Raised};
use crate::broker::state::replicas::Past;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::RecoveryReport;
use crate::logger;
use crate::shard::{Partition, runtime};
use crate::units::{LeaderEpoch, PartitionId};

/// Between two tries to write leader epochs to the metadata log; the disk may be full.
const RAISE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How long a partition is tried without the reserve after that has not been enough. Each piece
/// costs a sync and another recovery, and other programs may take it.
const BORROW_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// How often unopened partitions look whether a full disk has made retention begin early.
const RETENTION_LOOK_EVERY: Duration = Duration::from_secs(1);

/// The shard's task: begins openings while there is room for them.
pub async fn run(broker: Rc<BrokerShard>) {
    if broker.shared.cluster.is_some() {
        return open_queued(&broker, replicas::open).await;
    }
    broker.served().await;
    if broker.shard == 0 {
        broker
            .shared
            .log_dir()
            .startup_state()
            .unclean_shutdown
            .tally
            .count(&broker.engine.core().stats);
    }
    raise_epochs_of_losses(&broker);
    runtime::spawn(raise_epochs(broker.clone()));
    runtime::spawn(open_deferred(broker.clone()));
    runtime::spawn(retries::run(broker.clone()));
    open_queued(&broker, open).await;
}

async fn open_queued<F>(broker: &Rc<BrokerShard>, open: fn(Rc<BrokerShard>, Id) -> F)
where
    F: Future<Output = ()> + 'static,
{
    let most = capacity::openings_max(broker.shared.shards);
    let old_most = capacity::old_openings_max(&broker.shared.config, broker.shared.shards);
    loop {
        while let Some(id) = broker.openings.next(most, old_most) {
            runtime::spawn(open(broker.clone(), id));
        }
        broker.engine.core().background.is_opening.set(broker.openings.running.get() != 0);
        broker.openings.changed.notified().await;
        runtime::yield_to_reactor().await;
    }
}

impl BrokerShard {
    /// Clients find the partition; returns its leader epoch if that is news.
    fn register_partition(&self, (id, number): Id, partition: Partition) -> Option<LeaderEpoch> {
        let (_, image) = self.openings.images();
        let epoch = partition.leader_epoch();
        self.keep(id, number, partition.clone());
        let topic = image.topic_by_id(id)?;
        log_loader::activate(self, topic, &partition);
        if topic.name.is_internal() {
            self.update_coordinators();
        }
        (topic.leader_epoch(number) < Some(epoch)).then_some(epoch)
    }

    /// Consumers need the partitions that have records, and those of their coordinators. For these
    /// the reserve makes room. Also returns from when on a retry may use it.
    async fn load_with_reserve(
        &self,
        topic: &Topic,
        number: PartitionId,
        is_old: bool,
    ) -> (Result<(Partition, Option<RecoveryReport>), LoadFailure>, Instant) {
        let retry = self.openings.retries.borrow().get(&(topic.id, number)).copied();
        let mut borrows_at = retry.unwrap_or_else(Instant::now);
        let may_borrow = (is_old || topic.name.is_internal()) && borrows_at <= Instant::now();
        let attempt = async |has_borrowed: bool| {
            if has_borrowed {
                borrows_at = Instant::now() + BORROW_AGAIN_AFTER;
            }
            self.load_partition(topic, number, is_old, retry.is_some() || has_borrowed).await
        };
        let log_dir = self.shared.log_dir_of(&topic.name, number);
        let loaded = log_loader::with_reserve(log_dir, may_borrow, attempt).await;
        (loaded, borrows_at)
    }

    async fn load_partition(
        &self,
        topic: &Topic,
        partition: PartitionId,
        is_old: bool,
        is_retry: bool,
    ) -> Result<(Partition, Option<RecoveryReport>), LoadFailure> {
        let past = if is_old { Past::OfLastRun } else { Past::New };
        let has_adopted = Arc::new(AtomicBool::new(false));
        let image = self.openings.images().1;
        let adopts = has_adopted.clone();
        let loaded = log_loader::load(self, topic, partition, past, move |loader, disk, spec| {
            StandaloneLoader { loader, image, is_retry, adopts }.run(disk, spec)
        })
        .await;
        if !is_old && has_adopted.load(Ordering::Relaxed) {
            self.openings.applied.borrow_mut().adopting.push(topic.id);
        }
        let (partition, (report, tally)) = loaded?;
        tally.count(&self.engine.core().stats);
        Ok((partition, report))
    }
}

async fn open(broker: Rc<BrokerShard>, id @ (topic_id, number): Id) {
    let openings = &broker.openings;
    let (first, newest) = broker.openings.images();
    let old = first.topic_by_id(topic_id).filter(|_| openings.is_old(id));
    let unattended = openings.pending.borrow()[&id].unattended.clone();
    let topic = newest.topic_by_id(topic_id).or(old).or(unattended.as_ref());
    let topic = topic.expect("the controller waits for the others");
    let (loaded, borrows_at) = broker.load_with_reserve(topic, number, old.is_some()).await;
    if loaded.is_err() && old.is_some() {
        let mode = broker.config_of(topic).durability();
        broker.shared.log_dir().startup_state().unclean_shutdown.note_unopened(mode);
    }
    let is_retry = openings.retries.borrow_mut().remove(&id).is_some();
    let pending = openings.pending.borrow_mut().remove(&id).expect("it is opened once");
    let is_attended = old.is_none() && pending.unattended.is_none();
    let key = (topic.name.clone(), number);
    let mut raised = None;
    let mut opened = None;
    match loaded {
        Ok((partition, report)) => {
            if is_retry {
                logger::warn!("partition {}-{number} is no longer offline", key.0);
            }
            broker.note_opening(&key, None);
            raised = broker.register_partition(id, partition);
            opened = report.filter(|_| pending.is_awaited).map(|report| (key, report));
        }
        Err(LoadFailure::Stopped) => {
            drop(openings.pending.borrow_mut().insert(id, Pending::default()))
        }
        Err(LoadFailure::Shortage(_, reason)) => {
            let state = format!("{reason}; it is tried again every second");
            broker.note_opening(&key, Some(&state));
            openings.retries.borrow_mut().insert(id, borrows_at);
            openings.has_retries.notify_one();
            if is_attended {
                // The controller may take the topic back, and then nothing is tried again.
                openings.applied.borrow_mut().failed.push((topic_id, number, reason));
            } else if !is_retry {
                logger::error!("partition {}-{number} is offline: {state}", key.0);
            }
        }
        Err(LoadFailure::Failed(reason)) => {
            broker.note_opening(&key, Some(&reason));
            match is_attended {
                false => logger::error!("partition {}-{number} is offline: {reason}", key.0),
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

/// Has [`raise_epochs`] take the epochs that losses ask for while a partition serves.
fn raise_epochs_of_losses(broker: &Rc<BrokerShard>) {
    let weak = Rc::downgrade(broker);
    let raise = move |partition: &Partition, epoch: LeaderEpoch| {
        let Some(broker) = weak.upgrade() else { return };
        let image = broker.openings.images().1;
        let topic = partition.topic_id();
        let is_it = |number: &PartitionId| {
            let open = broker.open_partition(topic, *number);
            open.is_some_and(|it| it.cell().number == partition.cell().number)
        };
        if let Some(number) = image.topic_by_id(topic).and_then(|it| it.partitions().find(is_it)) {
            let raised = Raised { id: (topic, number), epoch, opened: None };
            broker.openings.raised.borrow_mut().push(raised);
            broker.openings.has_raised.notify_one();
        }
    };
    broker.engine.core().raise_epoch.get_or_init(|| Box::new(raise));
}

/// Clients must hear of the epochs that recovery has bumped, or they would be fenced for ever.
async fn raise_epochs(broker: Rc<BrokerShard>) {
    loop {
        broker.openings.has_raised.notified().await;
        let mut raised = broker.openings.raised.take();
        let changes = raised.iter().map(|it| broker.shared.epoch_change(it.id, it.epoch));
        let outcomes = broker.change(changes.collect(), false).await;
        let awaited = raised.iter_mut().filter_map(|it| it.opened.take());
        awaited.for_each(|opened| broker.shared.progress.done(opened));
        if let Some(refusal) = outcomes.into_iter().find_map(Result::err) {
            broker.log_once_a_minute(|| format!("leader epochs can't be raised yet: {refusal}"));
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
        let after = Duration::from_millis(after_ms);
        while let Some(left) = after.checked_sub(broker.shared.started.elapsed())
            && !broker.engine.core().background.has_retained.get()
        {
            tokio::time::sleep(left.min(RETENTION_LOOK_EVERY)).await;
        }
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
