//! Tells the REST port which rules a topic has for a producer's batches.
//!
//! That port refuses a body before it appends any part, so it has to know the topic's limits. The
//! Kafka protocol tells them only to clients that are allowed DescribeConfigs, which a producer
//! need not be. The appends are still checked as usual.

use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::authorization::decide::{Resource, Rights};
use crate::broker::metadata::image::Overrides;
use crate::broker::state::BrokerShard;
use crate::config::TopicConfigs;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::log::LogConfig;

/// The information that a principal gets about a topic that it wants to write to.
#[derive(Clone, Debug)]
pub enum WriteRules {
    /// The broker knows neither its topics nor its ACLs yet, or has stopped.
    Unavailable,
    /// The principal may not write to the topic, and so learns nothing about it.
    Denied,
    /// The topic exists.
    Exists(TopicRules),
    /// The topic does not exist. A Metadata request would create it with these rules.
    Creatable(TopicRules),
    /// The topic does not exist, and `auto.create.topics.enable` is off.
    Missing,
    /// The topic cannot be created, because its name collides with the given one. The principal may
    /// describe that other topic.
    Collides(TopicName),
}

/// The properties of a topic that decide whether a batch is accepted.
#[derive(Clone, Debug)]
pub struct TopicRules {
    /// The number of the topic's partitions.
    pub partitions: u32,
    /// The topic's settings, with the broker's defaults.
    pub config: LogConfig,
}

impl BrokerShard {
    /// The rules of a topic, according to the image that this shard shows.
    pub fn write_rules(&self, name: &TopicName, principal: &Arc<str>, peer: IpAddr) -> WriteRules {
        if !self.is_serving() {
            return WriteRules::Unavailable;
        }
        let image = self.image();
        let server = &self.shared.config;
        let is_allowed =
            |operation, topic: &TopicName| self.allows(operation, topic.as_str(), principal, peer);
        if !is_allowed(Operation::Write, name) {
            return WriteRules::Denied;
        }

        if let Some(topic) = image.topic(name.as_str())
            && 0 < topic.partition_count()
        {
            let partitions = topic.partition_count();
            let config = self.config_of(topic);
            return WriteRules::Exists(TopicRules { partitions, config });
        }

        if !server.creates_topics {
            return WriteRules::Missing;
        }
        if let Some(other) = image.colliding(name)
            && is_allowed(Operation::Describe, other)
        {
            return WriteRules::Collides(other.clone());
        }
        let config = TopicConfigs::new(&self.config()).resolve(&Overrides::new());
        WriteRules::Creatable(TopicRules { partitions: server.partitions_default, config })
    }

    /// Whether a principal at an address has a right on a topic. Nothing is logged.
    pub fn allows(
        &self,
        operation: Operation,
        topic: &str,
        principal: &Arc<str>,
        address: IpAddr,
    ) -> bool {
        let Some(config) = &self.shared.config.authorizer else { return true };
        let image = self.image();
        let rights = Rights { config, acls: image.acls(), principal, address };
        rights.rule(operation, Resource::Topic(topic)).allows()
    }
}
