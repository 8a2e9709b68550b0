//! Follows the leaders of a shard's replicas, by carrying out what [`crate::replica::follower`]
//! decides.
//!
//! One task tells the follower what the image says, and keeps a [`link`] to each leader. The links
//! send requests and hand the answers over. What those mean for the logs is done by [`tasks`].

mod link;

mod tasks;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::broker::config::{ClusterConfig, TopicConfigs};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::membership::Membership;
use crate::format::properties::DirectoryId;
use crate::replica::follower::{Ends, Facts, Follower, Key, Logs, Moment, Settings};
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp};
use link::{Link, Target};

/// Going over all replicas gets at most one part in so many of the shard's time, however often
/// they change. Each partition that is opened at a start is such a change.
const UPDATE_TIME_SHARE: u32 = 10;

/// What the tasks of one shard's follower share.
struct Driver {
    broker: Rc<BrokerShard>,
    membership: Arc<Membership>,
    config: ClusterConfig,
    /// Borrowed for moments only.
    follower: Rc<RefCell<Follower>>,
    links: RefCell<BTreeMap<BrokerId, Rc<Link>>>,
    /// Of the image last seen, so that a round need not look at it.
    metadata_version: Cell<i16>,
    /// Without a rate no round takes the throttle's lock, which all shards share.
    has_rate: Cell<bool>,
}

/// Follows until the shard ends. In standalone mode it returns at once.
pub async fn run(broker: Rc<BrokerShard>) {
    let Some(driver) = Driver::new(broker) else { return };
    loop {
        let (began, is_shutting_down) = (Instant::now(), driver.membership.is_shutting_down());
        driver.update(is_shutting_down);
        let rest = began.elapsed() * (UPDATE_TIME_SHARE - 1);
        if Duration::from_millis(5) < rest {
            tokio::time::sleep(rest).await;
        }
        tokio::select! {
            () = driver.broker.replicas.changed.notified() => {}
            () = driver.membership.shutting_down(), if !is_shutting_down => {}
        }
    }
}

impl Driver {
    fn new(broker: Rc<BrokerShard>) -> Option<Rc<Driver>> {
        let membership = broker.shared.cluster.clone()?;
        let config = broker.shared.config.cluster.clone()?;
        let follower = Follower::new(Settings {
            broker: broker.shared.node,
            wait_ms_max: config.fetch.wait_ms_max.into(),
            backoff_ms: i64::try_from(config.fetch.backoff_ms).unwrap_or(i64::MAX),
            answer_bytes_max: ByteCount(config.fetch.response_bytes_max.unsigned_abs().into()),
        });
        Some(Rc::new(Driver {
            follower: broker.replication.start(follower),
            broker,
            membership,
            config,
            links: RefCell::default(),
            metadata_version: Cell::new(0),
            has_rate: Cell::new(false),
        }))
    }

    /// Tells the follower how things stand with every replica of this shard.
    fn update(self: &Rc<Self>, is_shutting_down: bool) {
        let (image, rate) = (self.broker.image(), self.broker.config().follower_throttle());
        self.metadata_version.set(image.feature("metadata.version").unwrap_or(0));
        self.has_rate.set(rate.is_some());
        self.membership.throttle().set_rate(rate, self.now());
        let leader_rate = self.broker.config().leader_throttle();
        self.membership.leader_throttle().set_rate(leader_rate, self.now());
        let mut follower = self.follower.borrow_mut();
        follower.retain(|(topic, partition)| {
            image.topic_by_id(topic).is_some_and(|it| self.holds(&image, it, partition))
        });
        for topic in image.topics() {
            for partition in topic.partitions().filter(|it| self.holds(&image, topic, *it)) {
                let facts = self.facts(&image, topic, partition);
                follower.update((topic.id, partition), Facts { is_shutting_down, ..facts });
            }
        }
        drop(follower);
        self.update_links(&image);
        tasks::start_all(self);
    }

    fn holds(&self, image: &Image, topic: &Topic, partition: PartitionId) -> bool {
        image.role(topic, partition, self.broker.shared.node) != Role::None
            && self.broker.location_of(topic.id, partition).shard == self.broker.shard
    }

    fn facts(&self, image: &Image, topic: &Topic, partition: PartitionId) -> Facts {
        let registration = topic.registration(partition).expect("it has a replica here");
        let (node, key) = (self.broker.shared.node, (topic.id, partition));
        let leader = registration.leader().and_then(|it| image.broker(it));
        let endpoint = leader.and_then(|it| it.endpoint(&self.config.inter_broker_listener));
        let config = self.broker.config();
        Facts {
            leader: registration.leader(),
            leader_epoch: registration.leader_epoch,
            has_address: endpoint.is_some(),
            is_in_isr: registration.isr().contains(&node),
            is_offline: registration.directory_of(node) == Some(DirectoryId::LOST)
                || self.broker.replicas.is_failed(key)
                || self.broker.open_partition(topic.id, partition).is_none(),
            is_throttled: self.has_rate.get()
                && TopicConfigs::new(&config).is_follower_throttled(&topic.overrides, partition),
            is_shutting_down: false,
        }
    }

    /// A link ends at once when its leader leads nothing here or has restarted, so that nothing
    /// waits for an answer that may never come.
    fn update_links(self: &Rc<Self>, image: &Image) {
        let mut follower = self.follower.borrow_mut();
        let target = |id| Target::of(image.broker(id)?, &self.config.inter_broker_listener);
        let wanted = Vec::from_iter(follower.leaders().filter_map(target));
        let mut links = self.links.borrow_mut();
        for (leader, link) in links.extract_if(.., |_, link| !wanted.contains(link.target())) {
            link.close();
            follower.lost(leader, self.now());
        }
        for target in wanted {
            links.entry(target.leader).or_insert_with(|| Link::open(self, target)).wake();
        }
    }

    /// Milliseconds since the broker started.
    fn now(&self) -> Timestamp {
        Timestamp(i64::try_from(self.broker.uptime_ms()).unwrap_or(i64::MAX))
    }

    fn moment(&self) -> Moment {
        let now = self.now();
        let throttle = self.has_rate.get().then(|| self.membership.throttle());
        let throttled_until = throttle.and_then(|mut it| it.exceeded_until(now));
        Moment { now, broker_epoch: self.membership.broker_epoch(), throttled_until }
    }

    /// A partition as Kafka names it.
    fn name(&self, (topic, partition): Key) -> String {
        match self.broker.image().topic_by_id(topic) {
            Some(known) => format!("{}-{partition}", known.name),
            None => format!("{topic}-{partition}"),
        }
    }
}

impl Logs for Driver {
    fn ends(&self, key: Key) -> Option<Ends> {
        let partition = self.broker.open_partition(key.0, key.1)?;
        let ends = Ends::of(&partition.cell.log());
        ends.filter(|_| !self.broker.replicas.is_failed(key))
    }

    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        let partition = self.broker.open_partition(key.0, key.1);
        partition.map_or((LeaderEpoch::NONE, None), |it| it.end_offset_for_epoch(epoch))
    }
}
