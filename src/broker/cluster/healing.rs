//! A replica that is damaged or can't be written leaves the ISR, and comes back when it can follow
//! again. If it leads, another member of the ISR takes over.
//!
//! [`crate::replica::assignment`] says when it may be cut, and when it is sound again. Each look
//! decides from the present state alone, so it does not matter what happened between two looks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::broker::cluster::assignments;
use crate::broker::control::{replicas, roles};
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};
use crate::log::LogState;
use crate::replica::assignment::{Health, Replica};
use crate::shard::Partition;
use crate::units::Offset;

const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A log that has been read-only for so long is failed. Until then retention may free space, and
/// producers with `acks=all` wait for it.
const READ_ONLY_MAX: Duration = Duration::from_secs(3);

/// The pause after an attempt to heal a replica doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// One shard's.
struct Healer {
    broker: Rc<BrokerShard>,
    read_only_since: BTreeMap<Id, Instant>,
    /// Kept beyond a success, so that a failing disk does not flap in and out of the ISR.
    attempts: BTreeMap<Id, Attempt>,
}

#[derive(Clone, Copy)]
struct Attempt {
    next: Instant,
    pause: Duration,
    may_cut: bool,
}

/// What keeps an open replica from leading and following.
enum Fault {
    ReadOnly(String),
    Offline(String),
    Damaged(Offset),
}

/// The shard's task; ends when the node stops.
pub async fn run(broker: Rc<BrokerShard>) {
    let mut healer = Healer { broker, read_only_since: BTreeMap::new(), attempts: BTreeMap::new() };
    while !healer.is_stopping() {
        tokio::time::sleep(LOOK_EVERY).await;
        healer.look().await;
    }
}

impl Healer {
    async fn look(&mut self) {
        let (broker, now) = (self.broker.clone(), Instant::now());
        let mut faulty = broker.open_partitions_where(|id, partition| {
            Fault::of(partition).is_some() || broker.replicas.health(id) != Health::Sound
        });
        self.read_only_since.retain(|id, _| faulty.contains(id));
        self.attempts.retain(|_, it| now < it.next + PAUSE_MAX);
        let closed = broker.replicas.closed.borrow().keys().copied().collect::<Vec<Id>>();
        faulty.extend(closed);
        for id @ (topic, number) in faulty {
            // An earlier replica may have taken long, so each is looked up anew.
            let (image, health) = (broker.image(), broker.replicas.health(id));
            let Some(topic) = image.topic_by_id(topic) else { continue };
            let replica = assignments::describe(&broker.shared, &image, (topic, number), health);
            match (replica, broker.open_partition(topic.id, number)) {
                _ if self.is_stopping() => return,
                (Some(replica), Some(partition)) => self.heal(topic, &replica, &partition).await,
                (Some(replica), None) => self.reopen(topic, &replica),
                (None, _) => {}
            }
        }
    }

    async fn heal(&mut self, topic: &Arc<Topic>, replica: &Replica, partition: &Partition) {
        let (broker, id) = (self.broker.clone(), replica.id);
        let name = broker.partition_name(id);
        let fault = Fault::of(partition);
        if !matches!(fault, Some(Fault::ReadOnly(_))) {
            self.read_only_since.remove(&id);
        }
        let Some(fault) = fault.filter(|it| self.is_failure(it, replica)) else {
            return self.take_back(replica, &name);
        };
        let (cause, remedy) = fault.describe();
        if !roles::set_failure(&broker, id, Some(cause.clone())) {
            tracing::error!("replica {name} leaves the ISR: {cause}; {remedy}");
        }
        match fault {
            // A cut needs space.
            Fault::Damaged(_) if partition.state() != LogState::Serving => {}
            Fault::Damaged(offset) if self.begin_cut(replica) => {
                if let Err(error) = partition.heal().await {
                    tracing::warn!("replica {name} can't be cut at offset {offset} yet: {error}");
                }
            }
            Fault::Offline(_) if self.begin_cut(replica) => {
                replicas::close_failed(&broker, topic, id.1).await;
                self.enqueue(topic, id);
            }
            Fault::ReadOnly(_) | Fault::Offline(_) | Fault::Damaged(_) => {}
        }
    }

    fn is_failure(&mut self, fault: &Fault, replica: &Replica) -> bool {
        if let Fault::ReadOnly(_) = fault {
            let since = self.read_only_since.entry(replica.id).or_insert_with(Instant::now);
            return READ_ONLY_MAX <= since.elapsed() && replica.is_dispensable();
        }
        self.broker.shared.note_loss();
        true
    }

    /// The next step of a replica whose log has no failure now.
    fn take_back(&self, replica: &Replica, name: &str) {
        let (broker, id) = (&*self.broker, replica.id);
        let lag = broker.replication.status(id).and_then(|it| it.lag);
        match replica.health {
            Health::Failed => _ = roles::set_failure(broker, id, None),
            Health::Refilling if replica.is_refilled(lag) => broker.note_refilling(id, false),
            Health::Refilling | Health::Sound => return,
        }
        if broker.replicas.health(id) == Health::Sound {
            roles::update(broker, [id]);
            broker.replicas.count_healed();
            tracing::warn!("replica {name} is online again");
        }
    }

    /// Whether a failed replica is to be cut now. A fetch that is on its way may still bring it
    /// into the ISR, and the leader would count on records that are gone.
    fn begin_cut(&mut self, replica: &Replica) -> bool {
        let is_quiet = {
            let follower = self.broker.replication.follower().borrow();
            !follower.has_task(replica.id) && !follower.is_confirming(replica.id)
        };
        let begins = replica.may_be_cut() && is_quiet && self.is_due(replica.id, true);
        if begins {
            self.broker.note_refilling(replica.id, true);
        }
        begins
    }

    /// Another attempt at a replica that could not be opened.
    fn reopen(&mut self, topic: &Arc<Topic>, replica: &Replica) {
        let id = replica.id;
        if !self.broker.is_pending(id.0, id.1) && self.is_due(id, replica.may_be_cut()) {
            self.enqueue(topic, id);
        }
    }

    /// Has a replica opened, unless it was retired meanwhile.
    fn enqueue(&self, topic: &Arc<Topic>, id: Id) {
        if self.broker.replicas.closed.borrow().contains_key(&id) && !self.is_stopping() {
            self.broker.enqueue_opening(id, Pending::unattended(topic.clone()));
        }
    }

    /// Whether an attempt is due, which then counts as made. The first one that may cut is.
    fn is_due(&mut self, id: Id, may_cut: bool) -> bool {
        let (now, last) = (Instant::now(), self.attempts.get(&id).copied());
        let is_due = last.is_none_or(|it| it.next <= now || (may_cut && !it.may_cut));
        if is_due {
            let pause = last.map_or(PAUSE_MIN, |it| (2 * it.pause).min(PAUSE_MAX));
            self.attempts.insert(id, Attempt { next: now + pause, pause, may_cut });
        }
        is_due
    }

    fn is_stopping(&self) -> bool {
        self.broker.shared.is_stopping.load(Ordering::Relaxed)
            || self.broker.engine.core.is_stopped()
    }
}

impl Fault {
    fn of(partition: &Partition) -> Option<Fault> {
        match (partition.state(), partition.damaged_from()) {
            (LogState::Offline(cause), _) => Some(Fault::Offline(cause.to_string())),
            (_, Some(offset)) => Some(Fault::Damaged(offset)),
            (LogState::ReadOnly(cause), None) => Some(Fault::ReadOnly(cause.to_string())),
            (LogState::Serving, None) => None,
        }
    }

    /// The cause, and what follows.
    fn describe(&self) -> (String, &'static str) {
        match self {
            Fault::ReadOnly(cause) => (cause.clone(), "it comes back when there is space"),
            Fault::Offline(cause) => (
                cause.clone(),
                "it is recovered once another broker leads, or at the next start; check the disk",
            ),
            Fault::Damaged(offset) => (
                format!("it lacks records from offset {offset} on"),
                "it is cut there and fetches them again once another broker leads; check the disk",
            ),
        }
    }
}
