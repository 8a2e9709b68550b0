//! Coordinators of groups and transactions on the shards.
//!
//! Their state is a function of an internal topic: `__consumer_offsets` for groups,
//! `__transaction_state` for transactions. A key (group, transactional id) belongs to the partition
//! that its hash names, a partition to its shard, as every partition does; a request goes whole
//! to that shard, which owns both state and log.
//!
//! This module holds the coordinators of one shard: a [`Store`] for each kind, and in it a driver
//! for each partition, which loads the state, appends its records and runs its timers.
//! `coordinator_routing` finds the shard for a request, and `transactions` writes markers.
//!
//! The state runs ahead of the log, as the log runs ahead of its files. Answers wait until
//! everything before them is durable. When a record can't be appended or written the state is
//! thrown away and loaded again from what the log has; who waits gets an error that makes clients
//! try again.

mod clock;
mod driver;
mod kind;
mod load;
mod lost_markers;
mod marker_rounds;
mod store;
mod topics;

pub use kind::Kind;
pub use marker_rounds::MarkerRounds;
pub use store::Store;

use std::sync::Arc;

use crate::broker::config::{CoordinatorConfig, ServerConfig};
use crate::broker::coordinators::topics::ImageTopics;
use crate::broker::metadata::image::{Image, Topic};
use crate::coordinator::group::{GroupContext, GroupCoordinator, Request, Topics};
use crate::coordinator::transactions::{Effect, Settings, TransactionVersion, Transactions};
use crate::shard::Partition;
use crate::units::{PartitionId, TopicId};

/// The coordinators of one shard.
pub struct Coordinators {
    /// Those of groups.
    pub groups: Store<GroupCoordinator>,
    /// Those of transactions.
    pub transactions: Store<Transactions>,
    /// Who writes the markers of each decided transaction.
    pub marker_rounds: MarkerRounds,
}

impl Coordinators {
    /// Coordinators without partitions. `on_effect` carries out the effects of transactions.
    pub fn new(
        config: &CoordinatorConfig,
        on_effect: impl Fn(PartitionId, Effect) + 'static,
    ) -> Coordinators {
        let nothing: Arc<dyn Topics> = Arc::new(ImageTopics::default());
        let context = GroupContext { settings: config.groups.clone(), topics: nothing };
        let settings = Settings {
            timeout_ms_max: config.transactions.timeout_ms_max,
            id_expiration_ms: config.transactions.id_expiration_ms,
            abort_interval_ms: config.transactions.abort_interval_ms,
            expiration_interval_ms: config.transactions.expiration_interval_ms,
            version: TransactionVersion::Two,
        };
        Coordinators {
            groups: Store::new(context, |_, effect| match effect {}),
            transactions: Store::new(settings, on_effect),
            marker_rounds: MarkerRounds::default(),
        }
    }

    /// Follows an image. `open` finds the partitions that are open on this shard.
    pub fn follow(
        &self,
        config: &ServerConfig,
        image: &Arc<Image>,
        open: impl Fn(TopicId, PartitionId) -> Option<Partition>,
    ) {
        let (settings, authorizer) =
            (config.coordinators.groups.clone(), config.authorizer.clone());
        let topics = Arc::new(ImageTopics { image: image.clone(), authorizer });
        self.groups.configure(GroupContext { settings, topics });
        self.groups.follow(image.topic(Kind::Groups.topic_name()), &open);
        self.transactions.follow(image.topic(Kind::Transactions.topic_name()), &open);
    }

    /// These topics are gone: groups forget their offsets.
    pub fn topics_deleted(&self, topics: &[Arc<Topic>]) {
        if topics.is_empty() {
            return;
        }
        let topics: Arc<[_]> = topics.iter().map(|it| (it.name.to_string(), it.id)).collect();
        self.groups.tell_all(|| Request::TopicsDeleted(topics.clone()));
    }
}
