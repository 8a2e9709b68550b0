//! A replica that is damaged or can't be written leaves the ISR, and comes back when it can follow
//! again.
//!
//! ```text
//! fault -> failed -> assigned to LOST, out of the ISR, another broker leads -> cut -> followed
//! ```
//!
//! Nothing is cut before the image shows all three. Until then the leader may count on what the
//! replica has confirmed, or it may be the last copy. Each look decides from the present state
//! alone, so it does not matter what happened between two looks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::broker::control::replicas;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};
use crate::format::properties::DirectoryId;
use crate::log::LogState;
use crate::shard::Partition;
use crate::units::{Offset, PartitionId};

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

/// What keeps an open replica from following.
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
            Fault::of(partition).is_some() || broker.replicas.is_failed(id)
        });
        self.read_only_since.retain(|id, _| faulty.contains(id));
        self.attempts.retain(|_, it| now < it.next + PAUSE_MAX);
        let closed = broker.replicas.closed.borrow().keys().copied().collect::<Vec<Id>>();
        faulty.extend(closed);
        for id @ (topic, number) in faulty {
            // An earlier replica may have taken long, so each is looked up anew.
            let Some(topic) = broker.image().topic_by_id(topic).cloned() else { continue };
            match broker.open_partition(topic.id, number) {
                _ if self.is_stopping() => return,
                Some(partition) => self.heal((&topic, number), &partition).await,
                None => self.reopen(&topic, id),
            }
        }
    }

    async fn heal(&mut self, (topic, number): (&Arc<Topic>, PartitionId), partition: &Partition) {
        let (broker, id) = (self.broker.clone(), (topic.id, number));
        let name = format!("{}-{number}", topic.name);
        let Some(fault) = Fault::of(partition) else {
            if broker.set_failure(id, None) {
                broker.replicas.count_healed();
                tracing::warn!("replica {name} follows its leader again");
            }
            return;
        };
        if let Fault::ReadOnly(_) = fault {
            if self.read_only_since.entry(id).or_insert_with(Instant::now).elapsed() < READ_ONLY_MAX
            {
                return;
            }
        } else {
            broker.shared.note_loss();
        }
        let (cause, remedy) = fault.describe();
        if !broker.set_failure(id, Some(cause.clone())) {
            tracing::error!("replica {name} leaves the ISR: {cause}; {remedy}");
        }
        match fault {
            // A cut needs space.
            Fault::Damaged(_) if partition.state() != LogState::Serving => {}
            Fault::Damaged(offset) if self.may_cut(topic, number) && self.is_due(id, true) => {
                if let Err(error) = partition.heal().await {
                    tracing::warn!("replica {name} can't be cut at offset {offset} yet: {error}");
                }
            }
            Fault::Offline(_) if self.may_cut(topic, number) && self.is_due(id, true) => {
                replicas::close_failed(&broker, topic, number).await;
                self.enqueue(topic, id);
            }
            Fault::ReadOnly(_) | Fault::Offline(_) | Fault::Damaged(_) => {}
        }
    }

    /// Another attempt at a replica that could not be opened.
    fn reopen(&mut self, topic: &Arc<Topic>, id: Id) {
        if !self.broker.is_pending(id.0, id.1) && self.is_due(id, self.may_cut(topic, id.1)) {
            self.enqueue(topic, id);
        }
    }

    /// Has a replica opened, unless it was retired meanwhile.
    fn enqueue(&self, topic: &Arc<Topic>, id: Id) {
        if self.broker.replicas.closed.borrow().contains_key(&id) && !self.is_stopping() {
            self.broker.enqueue_opening(id, Pending::unattended(topic.clone()));
        }
    }

    fn may_cut(&self, topic: &Topic, number: PartitionId) -> bool {
        let node = self.broker.shared.node;
        topic.registration(number).is_some_and(|it| {
            it.leader().is_some_and(|leader| leader != node)
                && !it.isr().contains(&node)
                && it.directory_of(node) == Some(DirectoryId::LOST)
        })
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
                "it is recovered and catches up once another broker leads; check the disk",
            ),
            Fault::Damaged(offset) => (
                format!("it lacks records from offset {offset} on"),
                "it is cut there and fetches them again once another broker leads; check the disk",
            ),
        }
    }
}
