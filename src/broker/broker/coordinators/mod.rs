//! Coordinators of groups, transactions and share state on the shards.
//!
//! Their state is a function of an internal topic: `__consumer_offsets` for groups,
//! `__transaction_state` for transactions, `__share_group_state` for share-partitions. A key
//! belongs to the partition that its hash names, and a partition to its shard. A request goes whole
//! to that shard, which owns both state and log.
//!
//! This module holds the coordinators of one shard: a [`Store`] for each kind, and in it a driver
//! for each partition, which loads the state, appends its records and runs its timers.
//! `coordinator_routing` finds the shard for a request, and `transactions` writes markers.
//!
//! The state runs ahead of the log, as the log runs ahead of its files. Responses wait until all
//! earlier records are durable. When a record can't be appended or written, the state is thrown
//! away and loaded again from the log. The requests that wait then get an error that makes clients
//! try again.
//!
//! Under a memory budget the state is charged to a [`Pool`], which limits its growth and loading.
//!
//! In a cluster a coordinator belongs to one leadership of its partition. It is loaded up to the
//! log's end, and its responses wait for the high watermark, within a time limit.

mod clock;
mod deferred;
mod driver;
mod kind;
mod load;
mod lost_markers;
mod marker_rounds;
mod memory;
mod service;
mod store;
mod topics;

pub use kind::{Kind, protect};
pub use marker_rounds::MarkerRounds;
pub use memory::{CoordinatorMemory, Pool};
pub use store::Store;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::broker::coordinators::service::{ClusterRules, Service};
use crate::broker::coordinators::topics::ImageTopics;
use crate::broker::metadata::features::TRANSACTION_VERSION;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::producer_ids;
use crate::broker::metadata::registration::Role;
use crate::config::{FORWARD_GROUP, MemoryUse, ServerConfig};
use crate::coordinator::group::share::{MEMBER_BYTES, SHARE_MEMBERS_MAX, ShareLimits};
use crate::coordinator::group::{GroupContext, GroupCoordinator, GroupEffect, Request};
use crate::coordinator::share::{SHARE_STATES_MAX, ShareCoordinator, StateContext, StateRequest};
use crate::coordinator::transactions::{Effect, Settings, TransactionVersion, Transactions};
use crate::replica::coordinators::{LeadershipId, PartitionRole};
use crate::shard::Partition;
use crate::sorting::DynSort;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, ProducerId, TopicId, usize_of};

/// The coordinators of one shard.
pub struct Coordinators {
    /// The group coordinators.
    pub groups: Store<GroupCoordinator>,
    /// The transaction coordinators.
    pub transactions: Store<Transactions>,
    /// The share coordinators.
    pub shares: Store<ShareCoordinator>,
    /// Tracks which task writes the markers of each decided transaction.
    pub marker_rounds: MarkerRounds,
    /// The memory of the share groups in `groups`.
    share_bytes: Arc<AtomicUsize>,
}

impl Coordinators {
    /// Creates the stores, which have no partitions yet. `on_effect` carries out the effects of
    /// transactions, and `on_group_effect` those of groups.
    pub fn new(
        config: &ServerConfig,
        memory: &CoordinatorMemory,
        on_effect: impl Fn(PartitionId, Effect) + 'static,
        on_group_effect: impl Fn(PartitionId, GroupEffect) + 'static,
        has_min_isr: impl Fn(TopicId, PartitionId) -> bool + 'static,
    ) -> Coordinators {
        // As in Kafka, the records of groups are appended whatever the size of the ISR, and those
        // of transactions are not.
        let group_rules = config.cluster.as_ref().map(|cluster| ClusterRules {
            write_timeout: Duration::from_millis(cluster.commit_timeout_ms),
            has_min_isr: None,
        });
        let transaction_rules = config.cluster.as_ref().map(|cluster| ClusterRules {
            write_timeout: Duration::from_millis(cluster.request_timeout_ms),
            has_min_isr: Some(Box::new(has_min_isr)),
        });

        let loads_max = config.memory.limit(MemoryUse::Openings, Semaphore::MAX_PERMITS);
        let loads_per_shard = loads_max.div_ceil(config.memory.shards.max(1));
        let loads = Rc::new(Semaphore::new(loads_per_shard));
        let group_service = Service {
            on_effect: Box::new(on_group_effect),
            cluster: group_rules,
            memory: memory.groups.clone(),
            loads: loads.clone(),
        };
        let transaction_service = Service {
            on_effect: Box::new(on_effect),
            cluster: transaction_rules,
            memory: memory.transactions.clone(),
            loads: loads.clone(),
        };
        let share_service = state_service(config, memory.share_state.clone(), loads);

        let image = Arc::default();
        let share_bytes = Arc::default();
        Coordinators {
            groups: Store::new(group_context(config, &image, &share_bytes), group_service),
            transactions: Store::new(transaction_settings(config, &image), transaction_service),
            shares: Store::new(state_context(config, &image), share_service),
            marker_rounds: MarkerRounds::default(),
            share_bytes,
        }
    }

    /// Applies an image: updates the coordinators' settings, and loads or unloads them to match the
    /// leaderships. `find_log` returns a partition if it is open on this shard.
    pub fn follow(
        &self,
        config: &ServerConfig,
        node: BrokerId,
        image: &Arc<Image>,
        find_log: impl Fn(TopicId, PartitionId) -> Option<Partition>,
    ) {
        let member_id = config.cluster.is_some().then_some(node);
        let role_and_log = |topic: Option<&Arc<Topic>>, id| {
            let Some(topic) = topic else { return (PartitionRole::Deleted, None) };
            let log = find_log(topic.id, id);
            let role = partition_role(member_id, topic, id, log.as_ref());
            (role, log)
        };

        let topic = image.topic(Kind::Groups.topic_name());
        self.groups.configure(group_context(config, image, &self.share_bytes));
        self.groups.follow(topic, |id| role_and_log(topic, id));

        let topic = image.topic(Kind::Transactions.topic_name());
        self.transactions.configure(transaction_settings(config, image));
        self.transactions.follow(topic, |id| role_and_log(topic, id));

        let topic = image.topic(Kind::ShareState.topic_name());
        self.shares.configure(state_context(config, image));
        self.shares.follow(topic, |id| role_and_log(topic, id));
    }

    /// Makes the groups forget their offsets of deleted topics, and the share coordinators their
    /// state of those topics.
    pub fn topics_deleted(&self, topics: &[Arc<Topic>]) {
        if topics.is_empty() {
            return;
        }

        let mut ids: Vec<_> = topics.iter().map(|topic| topic.id).collect();
        ids.dyn_sort();
        let ids = Arc::<[_]>::from(ids);
        self.shares.tell_all(|| StateRequest::TopicsDeleted(ids.clone()));

        let names_and_ids: Arc<[_]> =
            topics.iter().map(|topic| (topic.name.to_string(), topic.id)).collect();
        self.groups.tell_all(|| Request::TopicsDeleted(names_and_ids.clone()));
    }

    /// The memory of the share groups' members on this shard.
    pub(crate) fn share_member_bytes(&self) -> usize {
        self.share_bytes.load(Ordering::Relaxed)
    }
}

/// This broker's role for a partition of an internal topic. `member_id` is the broker's id in a
/// cluster, and `None` in standalone mode.
fn partition_role(
    member_id: Option<BrokerId>,
    topic: &Topic,
    id: PartitionId,
    log: Option<&Partition>,
) -> PartitionRole {
    let leader = |epoch| PartitionRole::Leader(LeadershipId { topic: topic.id, epoch });
    let Some(node) = member_id else {
        // A standalone broker raises epochs too, but no other broker leads between them. So all its
        // epochs count as one leadership.
        return if log.is_some() { leader(LeaderEpoch(0)) } else { PartitionRole::Follower };
    };

    let Some(registration) = topic.registration(id) else { return PartitionRole::Deleted };
    let epoch = registration.leader_epoch;
    match registration.role_of(node) {
        Role::Leader if log.and_then(Partition::leadership) == Some(epoch) => leader(epoch),
        Role::Leader | Role::Follower => PartitionRole::Follower,
        Role::None => PartitionRole::NoReplica,
    }
}

fn group_context(
    config: &ServerConfig,
    image: &Arc<Image>,
    share_bytes: &Arc<AtomicUsize>,
) -> GroupContext {
    let topics = ImageTopics::new(config, image);
    let shard_members_max = config.memory.limit(MemoryUse::ShareMembers, SHARE_MEMBERS_MAX);
    GroupContext {
        settings: config.coordinators.groups.clone(),
        topics: Arc::new(topics),
        share_limits: ShareLimits {
            members_max: config.coordinators.shares.members_max,
            bytes_max: MEMBER_BYTES * shard_members_max,
            used_bytes: share_bytes.clone(),
        },
        keeps_unserved: config.cluster.is_some(),
        unlimited_group: config.holds.has_group(FORWARD_GROUP).then_some(FORWARD_GROUP),
    }
}

fn state_context(config: &ServerConfig, image: &Arc<Image>) -> StateContext {
    let topic = image.topic(Kind::ShareState.topic_name());
    let partition_count = topic.map_or(1, |topic| topic.partition_count().max(1));
    let coordinators = usize_of(partition_count.into());
    let total_max = config.memory.limit(MemoryUse::ShareStates, SHARE_STATES_MAX * coordinators);
    StateContext {
        topics: Arc::new(ImageTopics::new(config, image)),
        updates_per_snapshot: config.coordinators.shares.updates_per_snapshot,
        states_max: total_max.div_ceil(coordinators),
    }
}

fn state_service(
    config: &ServerConfig,
    memory: Arc<Pool>,
    loads: Rc<Semaphore>,
) -> Service<ShareCoordinator> {
    let write_timeout = Duration::from_millis(config.coordinators.shares.write_timeout_ms);
    let cluster =
        config.cluster.is_some().then_some(ClusterRules { write_timeout, has_min_isr: None });
    // A share coordinator's effect is a type without values.
    Service { on_effect: Box::new(|_, effect| match effect {}), cluster, memory, loads }
}

fn transaction_settings(config: &ServerConfig, image: &Image) -> Settings {
    let version = if config.cluster.is_some() {
        let level = image.feature(TRANSACTION_VERSION).unwrap_or(0);
        TransactionVersion::of_level(level).unwrap_or(TransactionVersion::Two)
    } else {
        TransactionVersion::Two
    };
    let retired_before = match config.cluster {
        Some(_) => ProducerId(0),
        None => producer_ids::era_start(image.next_producer_id()),
    };
    let transactions = &config.coordinators.transactions;
    Settings {
        timeout_ms_max: transactions.timeout_ms_max,
        id_expiration_ms: transactions.id_expiration_ms,
        abort_interval_ms: transactions.abort_interval_ms,
        expiration_interval_ms: transactions.expiration_interval_ms,
        ids_max: config.transactional_ids_max(),
        version,
        retired_before,
    }
}
