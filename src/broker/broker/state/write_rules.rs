//! What a topic demands of a producer's batches, for the REST port.
//!
//! That port refuses a body before it appends any of it, so it has to know the topic's limits. The
//! Kafka protocol tells them only with the right DescribeConfigs, which a producer need not have.
//! The appends are checked all the same.

use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::authorization::decide::{Resource, Rights};
use crate::broker::metadata::image::Overrides;
use crate::broker::state::BrokerShard;
use crate::config::TopicConfigs;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::log::LogConfig;

/// What a principal learns of a topic that it wants to write to.
#[derive(Clone, Debug)]
pub enum WriteRules {
    /// The broker knows neither its topics nor its ACLs yet, or has stopped.
    Unavailable,
    /// It may not write there, and so learns nothing.
    Denied,
    /// The topic is there.
    Exists(TopicRules),
    /// The topic is not there; a request for its metadata would create it like this.
    Creatable(TopicRules),
    /// The topic is not there, and `auto.create.topics.enable` is off.
    Missing,
    /// The topic cannot be created, because its name collides with this one, which it may describe.
    Collides(TopicName),
}

/// What decides whether a batch is accepted.
#[derive(Clone, Debug)]
pub struct TopicRules {
    /// How many partitions the topic has.
    pub partitions: u32,
    /// Its settings, with the broker's defaults.
    pub config: LogConfig,
}

impl BrokerShard {
    /// The rules of a topic, by the image that this shard shows.
    pub fn write_rules(&self, name: &TopicName, principal: &Arc<str>, peer: IpAddr) -> WriteRules {
        if !self.is_serving() {
            return WriteRules::Unavailable;
        }
        let image = self.image();
        let server = &self.shared.config;
        let may =
            |operation, topic: &TopicName| self.allows(operation, topic.as_str(), principal, peer);
        if !may(Operation::Write, name) {
            return WriteRules::Denied;
        }
        if let Some(topic) = image.topic(name.as_str()).filter(|it| 0 < it.partition_count()) {
            let partitions = topic.partition_count();
            let config = self.config_of(topic);
            return WriteRules::Exists(TopicRules { partitions, config });
        }
        if !server.creates_topics {
            return WriteRules::Missing;
        }
        if let Some(other) = image.colliding(name).filter(|it| may(Operation::Describe, it)) {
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
        let image = self.image();
        self.shared.config.authorizer.as_ref().is_none_or(|config| {
            let rights = Rights { config, acls: image.acls(), principal, address };
            rights.rule(operation, Resource::Topic(topic)).allows()
        })
    }
}
