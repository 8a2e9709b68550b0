//! Decides whether each replica of a shard leads or follows.
//!
//! The role depends only on the image that is shown and on the state of the log, not on their
//! history. Code that changes either calls [`update`] in the same turn of the shard's loop, so that
//! no request and no leader's response is handled in the old role.

use std::sync::atomic::Ordering;

use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::{Registration, Role};
use crate::broker::state::BrokerShard;
use crate::broker::state::membership::Membership;
use crate::broker::state::openings::Id;
use crate::broker::tiering::shares_bucket;
use crate::config::{ClusterConfig, TopicConfigs};
use crate::internals::PartitionInternals;
use crate::replica::{follower, leader};
use crate::shard::Partition;
use crate::units::{BrokerId, PartitionId};

/// Gives these replicas of the shard their roles, and forgets those that the image lacks.
pub(crate) fn update(broker: &BrokerShard, ids: impl IntoIterator<Item = Id>) {
    let Some(membership) = &broker.shared.cluster else { return };
    let Some(cluster) = &broker.shared.config.cluster else { return };
    let image = broker.image();
    let config = broker.config();
    let mut moves_coordinator = false;
    let roles = Roles {
        broker,
        image: &image,
        membership,
        cluster,
        configs: TopicConfigs::new(&config),
        has_throttle: config.follower_throttle().is_some(),
    };
    for id in ids {
        let (topic_id, number) = id;
        let topic = image.topic_by_id(topic_id);
        let led_before = broker.led_epoch(id);
        match topic {
            Some(topic) if is_own(broker, &image, topic, number) => roles.assume(topic, id),
            Some(_) | None => roles.forget(id),
        }
        // The role in the image decides whether a log that does not lead may be read.
        broker.notify_subscribers(id);
        let is_internal = topic.is_some_and(|topic| topic.name.is_internal());
        moves_coordinator |= is_internal && broker.led_epoch(id) != led_before;
    }
    if moves_coordinator {
        broker.update_coordinators();
    }
    broker.replicas.changed.notify_one();
}

/// Calls [`update`] for all replicas of the shard.
pub(crate) fn update_all(broker: &BrokerShard) {
    if !broker.is_member() {
        return;
    }
    let image = broker.image();
    for topic in image.topics() {
        let numbers = topic.partitions().filter(|number| is_own(broker, &image, topic, *number));
        update(broker, numbers.map(|number| (topic.id, number)));
    }
}

/// Marks a replica as failed for this cause, or with `None` ends its failure. A failed replica does
/// not fetch, and the controller takes it out of the ISR. Returns whether it was failed before.
pub(crate) fn set_failure(broker: &BrokerShard, id: Id, cause: Option<String>) -> bool {
    let was_failed = broker.note_failure(id, cause);
    update(broker, [id]);
    was_failed
}

/// Whether an image gives this shard a replica of the partition.
pub(super) fn is_own(
    broker: &BrokerShard,
    image: &Image,
    topic: &Topic,
    number: PartitionId,
) -> bool {
    image.role(topic, number, broker.shared.node) != Role::None
        && broker.location_of(topic.id, number).shard == broker.shard
}

/// The inputs of one call of [`update`].
struct Roles<'a> {
    broker: &'a BrokerShard,
    image: &'a Image,
    membership: &'a Membership,
    cluster: &'a ClusterConfig,
    configs: TopicConfigs<'a>,
    has_throttle: bool,
}

impl Roles<'_> {
    /// Makes the replica a leader or a follower.
    fn assume(&self, topic: &Topic, id: Id) {
        let (topic_id, number) = id;
        let registration = topic.registration(number).expect("it has a replica here");
        let facts = self.follower_facts(topic, registration, id);
        self.broker.replication.follower().borrow_mut().update(id, facts);

        // While the disk hangs, a newer image than the one shown may have ended this epoch.
        let is_deposed = self.membership.disk.has_ended(id, registration.leader_epoch);
        let Some(partition) = self.broker.open_partition(topic_id, number) else {
            self.broker.resign(id);
            return;
        };
        if !is_deposed && self.may_lead(id, &partition) {
            self.lead(topic, registration, id, &partition);
        } else {
            self.broker.resign(id);
            partition.become_follower(registration.leader_epoch);
        }
    }

    fn forget(&self, id: Id) {
        self.broker.resign(id);
        self.broker.replication.follower().borrow_mut().remove(id);
    }

    fn may_lead(&self, id: Id, partition: &Partition) -> bool {
        let broker = self.broker;
        let registration = self.image.broker(self.broker.shared.node);
        let readiness = leader::Readiness {
            is_registered: registration
                .is_some_and(|registered| registered.epoch == self.membership.broker_epoch()),
            is_intact: partition.is_intact(),
            is_refilling: broker.replicas.is_refilling(id),
            is_stopping: broker.shared.is_stopping.load(Ordering::Relaxed),
        };
        readiness.may_lead(id, &broker.replication.follower().borrow())
    }

    fn lead(&self, topic: &Topic, registration: &Registration, id: Id, partition: &Partition) {
        let peer = |follower: BrokerId| {
            let broker = self.image.broker(follower)?;
            let directory = registration.directory_of(follower)?;
            Some(leader::Peer {
                broker_epoch: broker.epoch,
                is_fenced: broker.is_fenced,
                is_shutting_down: broker.is_shutting_down,
                is_offline: !broker.has_online(directory),
            })
        };
        let facts = leader::Facts {
            key: id,
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
            replicas: registration.replicas(),
            isr: registration.isr(),
            min_isr: self.configs.min_isr(&topic.overrides),
            peer: &peer,
        };
        let lag_ms_max = i64::try_from(self.cluster.replica_lag_ms_max).unwrap_or(i64::MAX);
        let settings = leader::Settings { broker: self.broker.shared.node, lag_ms_max };
        self.broker.lead(partition, settings, &facts);
    }

    fn follower_facts(
        &self,
        topic: &Topic,
        registration: &Registration,
        id: Id,
    ) -> follower::Facts {
        let (topic_id, number) = id;
        let leader = registration.leader().and_then(|leader_id| self.image.broker(leader_id));
        let endpoint =
            leader.and_then(|leader| leader.endpoint(&self.cluster.inter_broker_listener));
        follower::Facts {
            leader: registration.leader(),
            leader_epoch: registration.leader_epoch,
            has_address: endpoint.is_some(),
            shares_bucket: leader.is_some_and(|leader| shares_bucket(self.broker, leader.id)),
            is_in_isr: registration.isr().contains(&self.broker.shared.node),
            is_offline: self.broker.replicas.is_failed(id)
                || self.membership.disk.is_hung()
                || self.broker.open_partition(topic_id, number).is_none(),
            is_throttled: self.has_throttle
                && self.configs.is_follower_throttled(&topic.overrides, number),
            is_shutting_down: self.membership.is_shutting_down(),
        }
    }
}
