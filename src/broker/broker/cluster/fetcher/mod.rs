//! Follows the leaders of a shard's replicas, by carrying out what [`crate::replica::follower`]
//! decides.
//!
//! [`roles`] tells the follower what the image says. One task keeps a [`link`] to each leader. The
//! links send requests and hand the responses over. What those mean for the logs is done by
//! [`tasks`].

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

/// What the tasks of one shard's follower share.
struct Driver {
    broker: Rc<BrokerShard>,
    membership: Arc<Membership>,
    config: ClusterConfig,
    /// Borrowed for moments only.
    follower: Rc<RefCell<Follower>>,
    links: RefCell<BTreeMap<BrokerId, Link>>,
    /// The last image's `metadata.version`, cached so that a fetch need not look it up.
    metadata_version: Cell<i16>,
    /// Without a rate no round takes the throttle's lock, which all shards share.
    has_rate: Cell<bool>,
    /// The restarts from the bucket that have failed lately.
    failed_restarts: RefCell<BTreeMap<Key, remote::FailedAttempt>>,
}

/// Follows until the shard ends. In standalone mode it returns at once.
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
            has_rate: Cell::new(false),
            failed_restarts: RefCell::default(),
        }))
    }

    /// Follows the image, the settings and the follower's new facts.
    fn update(self: &Rc<Self>) {
        let image = self.broker.image();
        let rate = self.broker.config().follower_throttle();
        self.metadata_version.set(image.feature("metadata.version").unwrap_or(0));
        self.has_rate.set(rate.is_some());
        self.membership.throttle().set_rate(rate, self.now());
        let leader_rate = self.broker.config().leader_throttle();
        self.membership.leader_throttle().set_rate(leader_rate, self.now());
        self.update_links(&image);
        tasks::start_all(self);
    }

    fn update_links(self: &Rc<Self>, image: &Image) {
        let target = |id| Target::of(image.broker(id)?, &self.config.inter_broker_listener);
        let mut follower = self.follower.borrow_mut();
        let mut links = self.links.borrow_mut();
        follower.update_links(&mut *links, target, |it| Link::open(self, it), self.now());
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

    fn is_share_state(&self, (topic, _): Key) -> bool {
        self.broker.image().topic(Kind::ShareState.topic_name()).is_some_and(|it| it.id == topic)
    }
}

impl Logs for Driver {
    fn ends(&self, key: Key) -> Option<Ends> {
        let partition = self.broker.open_partition(key.0, key.1)?;
        let ends = Ends::of(&partition.cell().log());
        ends.filter(|_| !self.broker.replicas.is_failed(key))
    }

    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        let partition = self.broker.open_partition(key.0, key.1);
        partition.map_or((LeaderEpoch::NONE, None), |it| it.end_offset_for_epoch(epoch))
    }
}
