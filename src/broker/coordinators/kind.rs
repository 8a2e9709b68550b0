//! The kinds of coordinator, and the internal topics that they keep their state in.

use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::new_topics::NewTopic;
use crate::config::{CoordinatorConfig, InternalTopicConfig};
use crate::format::names::TopicName;

/// What is coordinated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Consumer groups.
    Groups,
    /// Transactions.
    Transactions,
}

impl Kind {
    /// Name of the topic that has the records.
    pub fn topic_name(self) -> &'static str {
        match self {
            Kind::Groups => "__consumer_offsets",
            Kind::Transactions => "__transaction_state",
        }
    }

    /// The name of the internal topic, as a [`TopicName`].
    pub fn name(self) -> TopicName {
        TopicName::new(self.topic_name()).expect("a legal name")
    }

    /// The topic to create when it is first needed.
    pub fn new_topic(self, config: &CoordinatorConfig) -> NewTopic {
        let config = match self {
            Kind::Groups => config.offsets_topic,
            Kind::Transactions => config.transaction_topic,
        };
        let overrides = self.overrides(config);
        NewTopic { name: self.name(), partitions: config.partitions, overrides }
    }

    /// What Kafka sets for the topic when it makes it
    /// (`GroupCoordinatorService#groupMetadataTopicConfigs`,
    /// `TransactionStateManager#transactionTopicConfigs`).
    fn overrides(self, config: InternalTopicConfig) -> Overrides {
        let segment_bytes = config.segment_bytes.to_string();
        let fixed: &[(&str, &str)] = match self {
            Kind::Groups => &[("cleanup.policy", "compact"), ("compression.type", "producer")],
            Kind::Transactions => &[
                ("cleanup.policy", "compact"),
                ("compression.type", "uncompressed"),
                ("min.insync.replicas", "1"),
                ("unclean.leader.election.enable", "false"),
            ],
        };
        let fixed = fixed.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        fixed.chain([("segment.bytes".to_owned(), segment_bytes)]).collect()
    }
}
