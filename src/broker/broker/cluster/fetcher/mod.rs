//! Follows the leaders of a shard's replicas, by carrying out what [`crate::replica::follower`]
//! decides.
//!
//! The *follower* is that module's state machine, and [`roles`] tells it what the metadata image
//! says. One task keeps a [`link`] to each leader. The links send requests and hand the responses
//! to the follower. [`tasks`] carries out the resulting appends and truncations.

mod keeping;

mod link;

mod tasks;

mod remote;

mod log_starts;

mod reports;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::broker::control::roles;
use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::broker::state::membership::Membership;
use crate::config::ClusterConfig;
use crate::internals::PartitionInternals;
use crate::replica::follower::{Ends, Follower, Key, Logs, Moment};
use crate::shard::runtime;
use crate::units::{BrokerId, LeaderEpoch, Offset, Timestamp};
use link::{Link, Target};

/// The state that the tasks of one shard's follower share.
struct Driver {
    broker: Rc<BrokerShard>,
    membership: Arc<Membership>,
    config: ClusterConfig,
    /// The state machine. No borrow of it may last across an `.await`.
    follower: Rc<RefCell<Follower>>,
    links: RefCell<BTreeMap<BrokerId, Link>>,
    /// The last image's `metadata.version`, cached so that a fetch need not look it up.
    metadata_version: Cell<i16>,
    /// Whether a follower throttle is set. Without one, no fetch takes the throttle's lock, which
    /// all shards share.
    has_throttle: Cell<bool>,
    /// The restarts from the bucket that have failed lately.
    failed_restarts: RefCell<BTreeMap<Key, remote::FailedAttempt>>,
}

/// Follows the leaders until the shard ends. In standalone mode it returns at once.
pub async fn run(broker: Rc<BrokerShard>) {
    let Some(driver) = Driver::new(broker) else { return };
    if driver.broker.shard == 0 {
        runtime::spawn(keeping::count(driver.clone()));
    }
    runtime::spawn(log_starts::run(driver.clone()));
    let mut hangs = driver.membership.disk.hangs();
    let mut images = driver.membership.disk.images();
    let mut is_shutting_down = false;
    loop {
        driver.update();
        tokio::select! {
            () = driver.broker.replicas.changed.notified() => {}
            _ = hangs.changed() => roles::update_all(&driver.broker),
            _ = images.changed() => roles::update_all(&driver.broker),
            () = driver.membership.shutting_down(), if !is_shutting_down => {
                is_shutting_down = true;
                roles::update_all(&driver.broker);
            }
        }
    }
}

impl Driver {
    fn new(broker: Rc<BrokerShard>) -> Option<Rc<Driver>> {
        let membership = broker.shared.cluster.clone()?;
        let config = broker.shared.config.cluster.clone()?;
        Some(Rc::new(Driver {
            follower: broker.replication.follower().clone(),
            broker,
            membership,
            config,
            links: RefCell::default(),
            metadata_version: Cell::new(0),
            has_throttle: Cell::new(false),
            failed_restarts: RefCell::default(),
        }))
    }

    /// Applies the current image and settings, and starts what the follower has decided.
    fn update(self: &Rc<Self>) {
        let image = self.broker.image();
        let follower_rate = self.broker.config().follower_throttle();
        self.metadata_version.set(image.feature("metadata.version").unwrap_or(0));
        self.has_throttle.set(follower_rate.is_some());
        self.membership.throttle().set_rate(follower_rate, self.now());
        let leader_rate = self.broker.config().leader_throttle();
        self.membership.leader_throttle().set_rate(leader_rate, self.now());
        self.update_links(&image);
        tasks::start_all(self);
    }

    fn update_links(self: &Rc<Self>, image: &Image) {
        let target_of = |id| Target::of(image.broker(id)?, &self.config.inter_broker_listener);
        let mut follower = self.follower.borrow_mut();
        let mut links = self.links.borrow_mut();
        follower.update_links(
            &mut *links,
            target_of,
            |target| Link::open(self, target),
            self.now(),
        );
    }

    /// Milliseconds since the broker started.
    fn now(&self) -> Timestamp {
        Timestamp(i64::try_from(self.broker.uptime_ms()).unwrap_or(i64::MAX))
    }

    /// The time, the broker epoch and the throttle's state, for the follower's next decision.
    fn moment(&self) -> Moment {
        let now = self.now();
        let throttled_until = if self.has_throttle.get() {
            self.membership.throttle().exceeded_until(now)
        } else {
            None
        };
        Moment { now, broker_epoch: self.membership.broker_epoch(), throttled_until }
    }

    fn is_share_state(&self, (topic_id, _): Key) -> bool {
        let image = self.broker.image();
        image.topic(Kind::ShareState.topic_name()).is_some_and(|topic| topic.id == topic_id)
    }
}

impl Logs for Driver {
    fn ends(&self, key: Key) -> Option<Ends> {
        let (topic, number) = key;
        let partition = self.broker.open_partition(topic, number)?;
        let ends = Ends::of(&partition.cell().log())?;
        if self.broker.replicas.is_failed(key) { None } else { Some(ends) }
    }

    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        let (topic, number) = key;
        match self.broker.open_partition(topic, number) {
            Some(partition) => partition.end_offset_for_epoch(epoch),
            None => (LeaderEpoch::NONE, None),
        }
    }
}
