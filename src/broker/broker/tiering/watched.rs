//! The tiered partitions of one shard. Each interval compares a few numbers of each partition with
//! the earlier ones, so an idle partition causes no task, no allocation and no request.

use std::rc::Rc;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::schedule::{Schedules, Tick};
use super::{Job, has_evicted, tiering_of};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::BrokerShard;
use crate::config::{ServerConfig, Tiering};
use crate::format::remote::RemotePartition;
use crate::internals::PartitionInternals;
use crate::log::PartitionLog;
use crate::shard::{Partition, now};
use crate::tiered::Tier;
use crate::units::{PartitionId, TopicId};

pub(super) struct Watched {
    broker: Rc<BrokerShard>,
    tier: Arc<Tier>,
    /// The image and the settings from which `topics` was derived.
    image: Arc<Image>,
    config: Arc<ServerConfig>,
    /// The topics whose tiering is not [`Tiering::Off`].
    topics: FxHashMap<TopicId, WatchedTopic>,
}

struct WatchedTopic {
    topic: Arc<Topic>,
    tiering: Tiering,
    partitions: FxHashMap<PartitionId, Schedules>,
}

impl Watched {
    pub fn new(broker: Rc<BrokerShard>, tier: Arc<Tier>) -> Watched {
        let image = broker.image();
        let config = broker.config();
        let mut watched = Watched { broker, tier, image, config, topics: FxHashMap::default() };
        watched.follow_all_topics();
        watched
    }

    /// Follows the changes of the topics, of the other brokers and of the settings.
    pub fn follow_metadata(&mut self) {
        let image = self.broker.image();
        let earlier_image = std::mem::replace(&mut self.image, image.clone());
        let earlier_config = std::mem::replace(&mut self.config, self.broker.config());
        if !Arc::ptr_eq(&earlier_image, &image) {
            let changes = image.changes_since(&earlier_image);
            for topic in changes.deleted {
                self.forget_topic(topic.id);
            }
            for topic in changes.changed {
                self.follow_topic(topic);
            }
        }
        let has_same_config = Arc::ptr_eq(&earlier_config, &self.config);
        if !has_same_config || !has_same_brokers(&earlier_image, &image) {
            self.follow_all_topics();
        }
    }

    /// Starts the uploads and evictions that are due, and ends the tiering that is switched off.
    pub fn start_due_work(&mut self) {
        let tick = Tick::now(&self.broker, &self.tier);
        for watched in self.topics.values_mut() {
            watched.start_due_work(tick);
        }
    }

    /// Rolls the active segments that have outlived the local retention.
    pub fn roll_expired(&self) {
        for watched in self.topics.values() {
            let Tiering::On(retention) = watched.tiering else { continue };
            let Some(open) = self.broker.open_partitions(watched.topic.id) else { continue };
            for partition in open.values() {
                partition.change_remote(|log| log.roll_for_upload(retention, now()));
            }
        }
    }

    /// A job for each open partition of a tiered topic.
    pub fn jobs(&self) -> Vec<Job> {
        let mut jobs = Vec::new();
        for watched in self.topics.values() {
            for schedules in watched.partitions.values() {
                let name = &schedules.name;
                if let Some(open) = self.broker.open_partition(name.topic_id, name.partition) {
                    jobs.push(Job::new(&self.broker, &self.tier, &open, name, watched.tiering));
                }
            }
        }
        jobs
    }

    fn follow_all_topics(&mut self) {
        let image = self.image.clone();
        for topic in image.topics() {
            self.follow_topic(topic);
        }
    }

    fn follow_topic(&mut self, topic: &Arc<Topic>) {
        let tiering = tiering_of(&self.broker, topic);
        if tiering == Tiering::Off {
            self.forget_topic(topic.id);
            return;
        }
        let earlier = self.topics.remove(&topic.id);
        let mut partitions = earlier.map(|watched| watched.partitions).unwrap_or_default();
        if tiering == Tiering::Deleted {
            for (_, schedules) in partitions.drain() {
                schedules.clear_problems(&self.tier);
            }
        }
        partitions.values_mut().for_each(Schedules::request_eviction);
        self.topics.insert(topic.id, WatchedTopic { topic: topic.clone(), tiering, partitions });
        self.tier.activity.request_survey();
    }

    fn forget_topic(&mut self, id: TopicId) {
        let Some(watched) = self.topics.remove(&id) else { return };
        for schedules in watched.partitions.values() {
            schedules.clear_problems(&self.tier);
        }
        self.tier.activity.request_survey();
    }
}

impl WatchedTopic {
    fn start_due_work(&mut self, tick: Tick<'_>) {
        let open = tick.broker.open_partitions(self.topic.id);
        self.partitions.retain(|number, schedules| {
            let is_open = open.as_ref().is_some_and(|open| open.contains_key(number));
            if !is_open {
                schedules.clear_problems(tick.tier);
            }
            is_open
        });
        let Some(open) = open else { return };
        if self.tiering == Tiering::Deleted {
            for partition in open.values().filter(|partition| may_end_tiering(partition)) {
                partition.change_remote(PartitionLog::end_tiering);
                tick.tier.activity.request_survey();
            }
            return;
        }
        for (number, partition) in open.iter() {
            let schedules = self.partitions.entry(*number).or_insert_with(|| {
                let name = RemotePartition {
                    topic: self.topic.name.clone(),
                    topic_id: self.topic.id,
                    partition: *number,
                };
                Schedules::new(name, tick.tier.options.interval)
            });
            schedules.start_due_work(tick, partition, self.tiering);
        }
    }
}

/// Compares the brokers' registrations by pointer, since images share those that have not changed.
fn has_same_brokers(one: &Image, other: &Image) -> bool {
    let addresses = one.brokers().map(std::ptr::from_ref);
    addresses.eq(other.brokers().map(std::ptr::from_ref))
}

/// Only a leader gives up records. A follower's image may be older than the segments in its
/// catalog, so it waits until the leader's log start has reached its local start.
fn may_end_tiering(partition: &Partition) -> bool {
    let has_catalog = partition.cell().log().catalog().is_some();
    has_catalog && (partition.leadership().is_some() || !has_evicted(partition))
}
