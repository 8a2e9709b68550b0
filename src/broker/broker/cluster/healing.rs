//! A replica that is damaged or can't be written leaves the ISR, and comes back when it can follow
//! again. If it leads, another member of the ISR takes over.
//!
//! [`crate::replica::healing`] decides; this file inspects, cuts and reopens the logs. To *cut* a
//! log is to truncate it at the damage. The replica then *refills*: it fetches the lost records
//! again.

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

const CHECK_EVERY: Duration = Duration::from_millis(200);

const TIMING: Timing = Timing { read_only_ms_max: 3000, pause_ms_min: 1000, pause_ms_max: 30_000 };

/// The state of one shard's healing task.
struct Healer {
    broker: Rc<BrokerShard>,
    healing: Healing,
}

/// A fault that keeps an open replica from leading and following.
enum Fault {
    /// The log lacks space, with the cause.
    ReadOnly(String),
    /// The log has failed, with the cause.
    Offline(String),
    /// The log lacks records from this offset on.
    Damaged(Offset),
}

/// Runs a shard's healing until the node stops.
pub async fn run(broker: Rc<BrokerShard>) {
    let mut healer = Healer { broker, healing: Healing::new(TIMING) };
    while !healer.is_stopping() {
        tokio::time::sleep(CHECK_EVERY).await;
        healer.check_replicas().await;
        healer.save_marks().await;
    }
}

impl Healer {
    /// Takes the next step for each replica that is faulty or closed.
    async fn check_replicas(&mut self) {
        let broker = self.broker.clone();
        let mut ids = self.faulty();
        self.healing.prune(&ids, broker.uptime_ms());
        ids.extend(broker.replicas.closed.borrow().keys().copied());

        for id in ids {
            // An earlier replica may have taken long, so each is looked up in the current image.
            let (topic_id, number) = id;
            let image = broker.image();
            let health = broker.replicas.health(id);
            let Some(topic) = image.topic_by_id(topic_id) else { continue };
            if self.is_stopping() {
                return;
            }
            let replica = assignments::describe(&broker.shared, &image, topic, number, health);
            let Some(replica) = replica else { continue };
            match broker.open_partition(topic_id, number) {
                Some(partition) => self.heal(topic, &replica, &partition).await,
                None => self.reopen(topic, &replica),
            }
        }
    }

    /// Saves the [marks](crate::broker::files::marks) that say which replicas date from an old copy
    /// of the data directory. One write covers all replicas that have caught up since the last
    /// write. After a failure they stay offline until the next attempt.
    async fn save_marks(&self) {
        let Some(membership) = &self.broker.shared.cluster else { return };
        if membership.marks.is_changed() && !self.is_stopping() {
            let membership = membership.clone();
            drop(self.broker.engine.spawn_blocking(move || membership.marks.save()).await);
        }
    }

    /// The open replicas that have a fault or are not sound yet.
    fn faulty(&self) -> BTreeSet<Id> {
        let broker = &self.broker;
        let mut ids = broker.replicas.unsound();
        ids.extend(
            broker.engine.suspects().iter().map(|suspect| (suspect.topic, suspect.partition)),
        );
        ids.retain(|&id| {
            let (topic_id, number) = id;
            let Some(partition) = broker.open_partition(topic_id, number) else { return false };
            Fault::of(&partition).is_some() || broker.replicas.health(id) != Health::Sound
        });
        ids
    }

    /// Carries out the transition that the state machine asks for, if there is one.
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
                self.fail(topic, replica, partition, fault).await;
                return;
            }
            Some(Transition::EndFailure) => {
                roles::set_failure(&broker, id, None);
            }
            Some(Transition::EndRefill) => {
                let (_, number) = id;
                let key = (topic.name.clone(), number);
                // If no other broker leads, the refill ends although the replica has not caught up.
                // So a replica from an old copy of the data directory keeps its mark.
                if broker.shared.is_old_copy(&key) && replica.leader != Leader::Other {
                    return;
                }
                broker.shared.clear_old_copy(&key);
                // A mark that is still on disk would keep a later leader offline after a restart.
                if let Some(membership) = &broker.shared.cluster
                    && membership.marks.is_changed()
                {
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

    /// Records the replica as failed, and cuts or reopens its log if that is due.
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
        let cause = fault.cause();
        let was_failed = roles::set_failure(&broker, id, Some(cause.clone()));
        if !was_failed {
            logger::error!("replica {name} leaves the ISR: {cause}; {}", fault.remedy());
        }

        match fault {
            Fault::Damaged(offset) => {
                // A cut needs space, so it waits while the log is read-only.
                if partition.state() != LogState::Serving || !self.begin_cut(replica) {
                    return;
                }
                if let Err(error) = partition.heal().await {
                    logger::warn!("replica {name} can't be cut at offset {offset} yet: {error}");
                }
            }
            Fault::Offline(_) => {
                if self.begin_cut(replica) {
                    let (_, number) = id;
                    replicas::close_failed(&broker, topic, number).await;
                    self.enqueue(topic, id);
                }
            }
            Fault::ReadOnly(_) => {}
        }
    }

    /// Returns whether the replica may be cut now, and if so marks it as refilling.
    fn begin_cut(&mut self, replica: &Replica) -> bool {
        let follower = self.broker.replication.follower();
        let now_ms = self.broker.uptime_ms();
        let may_cut = self.healing.begin_cut(replica, &follower.borrow(), now_ms);
        if may_cut {
            self.broker.note_refilling(replica.id, true);
        }
        may_cut
    }

    /// Tries again to open a replica that could not be opened, if an attempt is due.
    fn reopen(&mut self, topic: &Arc<Topic>, replica: &Replica) {
        let id = replica.id;
        let (topic_id, number) = id;
        let now_ms = self.broker.uptime_ms();
        if self.broker.is_pending(topic_id, number) {
            return;
        }
        if self.healing.begin_attempt(replica, now_ms) {
            self.enqueue(topic, id);
        }
    }

    /// Queues a replica to be opened, unless it was retired (removed from this node) meanwhile.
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

    /// The cause, as the log and monitoring show it.
    fn cause(&self) -> String {
        match self {
            Fault::ReadOnly(cause) | Fault::Offline(cause) => cause.clone(),
            Fault::Damaged(offset) => format!("it lacks records from offset {offset} on"),
        }
    }

    /// Tells the operator how the replica comes back.
    fn remedy(&self) -> &'static str {
        match self {
            Fault::ReadOnly(_) => "it comes back when there is space",
            Fault::Offline(_) => {
                "it is recovered once another broker leads, or at the next start; check the disk"
            }
            Fault::Damaged(_) => {
                "it is cut and fetches them again once another broker leads; check the disk"
            }
        }
    }
}
