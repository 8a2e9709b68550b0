//! The cluster metadata that groups depend on: the topics, and the configs of single groups.

use std::fmt;

use crate::coordinator::group::request::Client;
use crate::coordinator::share::ShareGroupConfig;
use crate::units::{LeaderEpoch, PartitionId, TopicId};

/// A snapshot of the existing topics and of the configs that were set for single groups.
pub trait Topics: fmt::Debug {
    /// A number that rises with every change.
    fn version(&self) -> u64;

    /// The id and the partition count of the topic with this name.
    fn by_name(&self, name: &str) -> Option<(TopicId, u32)>;

    /// The name and the partition count of the topic with this id.
    fn by_id(&self, id: TopicId) -> Option<(&str, u32)>;

    /// The epoch of a partition's leader, if that partition exists.
    fn leader_epoch(&self, _topic: TopicId, _partition: PartitionId) -> Option<LeaderEpoch> {
        None
    }

    /// The names of all topics, sorted.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_>;

    /// Whether a client is allowed to know that the topic with this name exists.
    fn is_visible(&self, name: &str, client: &Client) -> bool;

    /// The value of a numeric config that was set for one group, within the range of that config
    /// (Kafka's `GroupConfig`). `None` means that the broker's value for all groups applies.
    fn group_config(&self, group: &str, name: &str) -> Option<i32>;

    /// Whether retention waits for a group, whose offsets must therefore never expire.
    fn is_holding(&self, _group: &str) -> bool {
        false
    }

    /// The settings of a share group.
    fn share_config(&self, _group: &str) -> ShareGroupConfig {
        ShareGroupConfig::default()
    }
}
