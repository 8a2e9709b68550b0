//! Gives the group and share coordinators their view of the metadata image.

use std::sync::Arc;

use crate::broker::authorization::decide::{Resource, Rights};
use crate::broker::metadata::image::Image;
use crate::config::{self, AuthorizerConfig, ServerConfig};
use crate::coordinator::group::Topics;
use crate::coordinator::group::request::Client;
use crate::coordinator::share::{ShareGroupConfig, ShareSettings};
use crate::format::acl::Operation;
use crate::format::kraft::ConfigResource;
use crate::units::{LeaderEpoch, PartitionId, TopicId};

#[derive(Debug)]
pub(super) struct ImageTopics {
    image: Arc<Image>,
    authorizer: Option<AuthorizerConfig>,
    shares: ShareSettings,
    holding_groups: Vec<Arc<str>>,
}

impl ImageTopics {
    pub fn new(config: &ServerConfig, image: &Arc<Image>) -> ImageTopics {
        ImageTopics {
            image: image.clone(),
            authorizer: config.authorizer.clone(),
            shares: config.coordinators.shares.clone(),
            holding_groups: config.holds.groups(),
        }
    }
}

impl Topics for ImageTopics {
    fn version(&self) -> u64 {
        self.image.version
    }

    fn by_name(&self, name: &str) -> Option<(TopicId, u32)> {
        self.image.topic(name).map(|topic| (topic.id, topic.partition_count()))
    }

    fn by_id(&self, id: TopicId) -> Option<(&str, u32)> {
        self.image.topic_by_id(id).map(|topic| (topic.name.as_str(), topic.partition_count()))
    }

    fn leader_epoch(&self, topic: TopicId, partition: PartitionId) -> Option<LeaderEpoch> {
        self.image.topic_by_id(topic)?.leader_epoch(partition)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.image.topics().map(|topic| topic.name.as_str()))
    }

    fn is_visible(&self, name: &str, Client { principal, host, .. }: &Client) -> bool {
        let Some(config) = &self.authorizer else { return true };
        // The host is written as in Java, with a leading slash.
        let Ok(address) = host.trim_start_matches('/').parse() else { return false };
        let rights = Rights { config, acls: self.image.acls(), principal, address };
        rights.rule(Operation::Describe, Resource::Topic(name)).allows()
    }

    fn group_config(&self, group: &str, name: &str) -> Option<i32> {
        let configs = self.image.settings().configs(&ConfigResource::Group(group.to_owned()))?;
        config::group_number(name, configs.get(name)?)
    }

    fn is_holding(&self, group: &str) -> bool {
        self.holding_groups.iter().any(|name| **name == *group)
    }

    fn share_config(&self, group: &str) -> ShareGroupConfig {
        self.image.share_config(&self.shares, group)
    }
}
