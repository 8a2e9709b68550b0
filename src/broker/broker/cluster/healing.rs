//! A replica that is damaged or can't be written leaves the ISR, and comes back when it can follow
//! again. If it leads, another member of the ISR takes over.
//!
//! [`crate::replica::healing`] decides; this file inspects, cuts and reopens the logs.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::broker::cluster::assignments;
use crate::broker::control::{replicas, roles};
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::LogState;
use crate::logger;
use crate::replica::assignment::{Health, Leader, Replica};
use crate::replica::healing::{Condition, Healing, Timing, Transition};
use crate::shard::Partition;
use crate::units::Offset;

const LOOK_EVERY: Duration = Duration::from_millis(200);

const TIMING: Timing = Timing { read_only_ms_max: 3000, pause_ms_min: 1000, pause_ms_max: 30_000 };

/// The state of one shard's healing task.
struct Healer {
    broker: Rc<BrokerShard>,
    healing: Healing,
}

/// What keeps an open replica from leading and following.
enum Fault {
    ReadOnly(String),
    Offline(String),
    Damaged(Offset),
}

/// The shard's task; ends when the node stops.
pub async fn run(broker: Rc<BrokerShard>) {
    let mut healer = Healer { broker, healing: Healing::new(TIMING) };
    while !healer.is_stopping() {
        tokio::time::sleep(LOOK_EVERY).await;
        healer.look().await;
        healer.save_marks().await;
    }
}

impl Healer {
    async fn look(&mut self) {
        let broker = self.broker.clone();
        let mut faulty = self.faulty();
        self.healing.prune(&faulty, broker.uptime_ms());
        let closed = broker.replicas.closed.borrow().keys().copied().collect::<Vec<Id>>();
        faulty.extend(closed);
        for id @ (topic, number) in faulty {
            // An earlier replica may have taken long, so each is looked up anew.
            let image = broker.image();
            let health = broker.replicas.health(id);
            let Some(topic) = image.topic_by_id(topic) else { continue };
            let replica = assignments::describe(&broker.shared, &image, topic, number, health);
            match (replica, broker.open_partition(topic.id, number)) {
                _ if self.is_stopping() => return,
                (Some(replica), Some(partition)) => self.heal(topic, &replica, &partition).await,
                (Some(replica), None) => self.reopen(topic, &replica),
                (None, _) => {}
            }
        }
    }

    /// One write covers all replicas that have caught up since the last. After a failure they
    /// stay offline until the next attempt.
    async fn save_marks(&self) {
        let changed = self.broker.shared.cluster.as_ref().filter(|it| it.marks.is_changed());
        if let Some(membership) = changed.filter(|_| !self.is_stopping()).cloned() {
            drop(self.broker.engine.spawn_blocking(move || membership.marks.save()).await);
        }
    }

    /// The open replicas that have a fault or are not sound yet.
    fn faulty(&self) -> BTreeSet<Id> {
        let broker = &self.broker;
        let mut ids = broker.replicas.unsound();
        ids.extend(broker.engine.suspects().iter().map(|it| (it.topic, it.partition)));
        ids.retain(|id| {
            broker.open_partition(id.0, id.1).is_some_and(|partition| {
                Fault::of(&partition).is_some() || broker.replicas.health(*id) != Health::Sound
            })
        });
        ids
    }

    async fn heal(&mut self, topic: &Arc<Topic>, replica: &Replica, partition: &Partition) {
        let broker = self.broker.clone();
        let id = replica.id;
        let fault = Fault::of(partition);
        let condition = match fault {
            None => Condition::Working,
            Some(Fault::ReadOnly(_)) => Condition::ReadOnly,
            Some(Fault::Offline(_) | Fault::Damaged(_)) => Condition::Broken,
        };
        let follower = broker.replication.follower();
        let now_ms = broker.uptime_ms();
        let transition = self.healing.check(replica, condition, &follower.borrow(), now_ms);
        match transition {
            None => return,
            Some(Transition::Fail { is_loss }) => {
                if is_loss {
                    broker.shared.note_loss();
                }
                let fault = fault.expect("a working log does not fail");
                return self.fail(topic, replica, partition, fault).await;
            }
            Some(Transition::EndFailure) => _ = roles::set_failure(&broker, id, None),
            Some(Transition::EndRefill) => {
                let key = (topic.name.clone(), id.1);
                // Without a leader a refill ends before the replica has caught up.
                if broker.shared.is_old_copy(&key) && replica.leader != Leader::Other {
                    return;
                }
                broker.shared.clear_old_copy(&key);
                // A mark that is still on disk would keep a later leader offline after a restart.
                if broker.shared.cluster.as_ref().is_some_and(|it| it.marks.is_changed()) {
                    return;
                }
                broker.note_refilling(id, false);
            }
        }
        if broker.replicas.health(id) == Health::Sound {
            roles::update(&broker, [id]);
            broker.replicas.count_healed();
            let name = broker.partition_name(id);
            logger::warn!("replica {name} is online again");
        }
    }

    /// Marks the replica as failed, and cuts or reopens its log if that is due.
    async fn fail(
        &mut self,
        topic: &Arc<Topic>,
        replica: &Replica,
        partition: &Partition,
        fault: Fault,
    ) {
        let broker = self.broker.clone();
        let id = replica.id;
        let name = broker.partition_name(id);
        let (cause, remedy) = fault.describe();
        if !roles::set_failure(&broker, id, Some(cause.clone())) {
            logger::error!("replica {name} leaves the ISR: {cause}; {remedy}");
        }
        match fault {
            // A cut needs space.
            Fault::Damaged(_) if partition.state() != LogState::Serving => {}
            Fault::Damaged(offset) if self.begin_cut(replica) => {
                if let Err(error) = partition.heal().await {
                    logger::warn!("replica {name} can't be cut at offset {offset} yet: {error}");
                }
            }
            Fault::Offline(_) if self.begin_cut(replica) => {
                replicas::close_failed(&broker, topic, id.1).await;
                self.enqueue(topic, id);
            }
            Fault::ReadOnly(_) | Fault::Offline(_) | Fault::Damaged(_) => {}
        }
    }

    fn begin_cut(&mut self, replica: &Replica) -> bool {
        let follower = self.broker.replication.follower();
        let now_ms = self.broker.uptime_ms();
        let begins = self.healing.begin_cut(replica, &follower.borrow(), now_ms);
        if begins {
            self.broker.note_refilling(replica.id, true);
        }
        begins
    }

    /// Another attempt at a replica that could not be opened.
    fn reopen(&mut self, topic: &Arc<Topic>, replica: &Replica) {
        let id = replica.id;
        let now_ms = self.broker.uptime_ms();
        if !self.broker.is_pending(id.0, id.1) && self.healing.begin_attempt(replica, now_ms) {
            self.enqueue(topic, id);
        }
    }

    /// Has a replica opened, unless it was retired meanwhile.
    fn enqueue(&self, topic: &Arc<Topic>, id: Id) {
        if self.broker.replicas.closed.borrow().contains_key(&id) && !self.is_stopping() {
            self.broker.enqueue_opening(id, Pending::unattended(topic.clone()));
        }
    }

    fn is_stopping(&self) -> bool {
        self.broker.shared.is_stopping.load(Ordering::Relaxed)
            || self.broker.engine.core().is_stopped()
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
                "it is cut and fetches them again once another broker leads; check the disk",
            ),
        }
    }
}
