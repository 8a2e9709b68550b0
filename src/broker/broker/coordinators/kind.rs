//! The kinds of coordinator, and the internal topics that they keep their state in.

use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::new_topics::NewTopic;
use crate::config::{CoordinatorConfig, InternalTopicConfig};
use crate::format::names::TopicName;
use crate::format::share_state::SNAPSHOT_BYTES_MAX;
use crate::log::{CleanupPolicy, LogConfig};

/// A kind of coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Consumer groups.
    Groups,
    /// Transactions.
    Transactions,
    /// The stored state of share-partitions.
    ShareState,
}

impl Kind {
    /// The kind whose records a topic has, if it is an internal topic.
    pub fn of_topic(name: &TopicName) -> Option<Kind> {
        let kinds = [Kind::Groups, Kind::Transactions, Kind::ShareState];
        kinds.into_iter().find(|kind| kind.topic_name() == name.as_str())
    }

    /// The name of the internal topic.
    pub const fn topic_name(self) -> &'static str {
        match self {
            Kind::Groups => "__consumer_offsets",
            Kind::Transactions => "__transaction_state",
            Kind::ShareState => "__share_group_state",
        }
    }

    /// Describes the state of this kind, for messages.
    pub const fn contents(self) -> &'static str {
        match self {
            Kind::Groups => "groups, members and offsets",
            Kind::Transactions => "transactional ids",
            Kind::ShareState => "states of share groups",
        }
    }

    /// The advice to an operator when the state of this kind takes too much memory.
    pub const fn memory_remedy(self) -> &'static str {
        match self {
            Kind::Groups => {
                "Give the server more memory, or give up offsets: delete unused groups, or lower \
                 offsets.retention.minutes"
            }
            Kind::Transactions => {
                "Give the server more memory, reuse ids, or lower transactional.id.expiration.ms"
            }
            Kind::ShareState => "Give the server more memory, or delete unused share groups",
        }
    }

    /// The name of the internal topic, as a [`TopicName`].
    pub fn name(self) -> TopicName {
        TopicName::new(self.topic_name()).expect("a legal name")
    }

    /// The topic to create when it is first needed.
    pub fn new_topic(self, config: &CoordinatorConfig) -> NewTopic {
        let topic_config = match self {
            Kind::Groups => config.offsets_topic,
            Kind::Transactions => config.transaction_topic,
            Kind::ShareState => config.share_topic,
        };
        let overrides = self.overrides(topic_config);
        NewTopic { name: self.name(), partitions: topic_config.partitions, overrides }
    }

    /// The configs that Kafka sets when it creates the topic
    /// (`GroupCoordinatorService#groupMetadataTopicConfigs`,
    /// `TransactionStateManager#transactionTopicConfigs`).
    fn overrides(self, config: InternalTopicConfig) -> Overrides {
        let fixed: &[(&str, &str)] = match self {
            Kind::Groups => &[("cleanup.policy", "compact"), ("compression.type", "producer")],
            Kind::Transactions => &[
                ("cleanup.policy", "compact"),
                ("compression.type", "uncompressed"),
                ("min.insync.replicas", "1"),
                ("unclean.leader.election.enable", "false"),
            ],
            Kind::ShareState => &[
                ("cleanup.policy", "delete"),
                ("compression.type", "producer"),
                ("min.insync.replicas", "1"),
                ("retention.ms", "-1"),
            ],
        };

        let mut overrides = Overrides::new();
        for &(name, value) in fixed {
            overrides.insert(name.to_owned(), value.to_owned());
        }
        overrides.insert("segment.bytes".to_owned(), config.segment_bytes.to_string());
        overrides
    }
}

/// Overrules the settings that would break a topic's coordinators. A share-partition's state is a
/// snapshot and all updates after it, so only pruning may remove records, and a snapshot must fit.
pub fn protect(topic: &TopicName, config: LogConfig) -> LogConfig {
    if topic.as_str() != Kind::ShareState.topic_name() {
        return config;
    }
    LogConfig {
        cleanup_policy: CleanupPolicy { delete: true, compact: false },
        retention_ms: None,
        retention_bytes: None,
        batch_bytes_max: config.batch_bytes_max.max(SNAPSHOT_BYTES_MAX),
        segment_bytes: config.segment_bytes.max(SNAPSHOT_BYTES_MAX),
        ..config
    }
}
