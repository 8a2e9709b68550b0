//! The features of the cluster (KIP-584) and their levels.

/// The feature whose level says which records a metadata log may hold.
pub const METADATA_VERSION: &str = "metadata.version";

/// The `metadata.version` of Kafka 4.3.
pub const METADATA_VERSION_LEVEL: i16 = 30;

/// The feature whose level selects the protocol of transactions. From level 2 on, the end of each
/// transaction raises the producer's epoch (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The `transaction.version` of Kafka 4.3.
pub const TRANSACTION_VERSION_LEVEL: i16 = 2;

/// The feature whose level selects the protocols of groups. Level 1 adds the consumer protocol
/// (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// The `group.version` of Kafka 4.3.
pub const GROUP_VERSION_LEVEL: i16 = 1;

/// The feature that turns share groups on (KIP-932). Level 2 adds dead-letter topics (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";

/// The `share.version` of Kafka 4.3.
pub const SHARE_VERSION_LEVEL: i16 = 1;

/// The `metadata.version` of Kafka 4.1. An older Kafka refuses a log that has `share.version`.
pub const SHARES_SINCE: i16 = 27;

/// The features of a new cluster of Kafka 4.3, each with its level. A start adds those that the
/// metadata log lacks.
pub const FEATURES: [(&str, i16); 4] = [
    (METADATA_VERSION, METADATA_VERSION_LEVEL),
    (TRANSACTION_VERSION, TRANSACTION_VERSION_LEVEL),
    (GROUP_VERSION, GROUP_VERSION_LEVEL),
    (SHARE_VERSION, SHARE_VERSION_LEVEL),
];

/// The feature whose level says whether the voters can change. Control records carry it.
pub const KRAFT_VERSION: &str = "kraft.version";

/// The feature that turns eligible leader replicas on (KIP-966).
pub const ELR_VERSION: &str = "eligible.leader.replicas.version";

/// The lowest `metadata.version` of a cluster that can be joined: that of Kafka 3.9, which has
/// directory ids and Fetch 17.
pub const METADATA_VERSION_MIN: i16 = 21;

/// The highest `metadata.version` of a cluster that can be joined: that of Kafka 4.4.
pub const METADATA_VERSION_MAX: i16 = 33;

/// The first `metadata.version` at which a broker can cordon its directories (KIP-1066).
pub const CORDON_SINCE: i16 = 30;

/// The first `metadata.version` at which every broker of a cluster understands networks as the
/// hosts of ACLs (KIP-1276).
pub const NETWORKS_SINCE: i16 = 32;

/// The features that a member declares, each with its lowest and its highest level. This server has
/// neither dead-letter topics nor streams groups. It declares them anyway, because the controllers
/// register no broker that lacks a feature in use.
pub const SUPPORTED: [(&str, i16, i16); 7] = [
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, GROUP_VERSION_LEVEL),
    (KRAFT_VERSION, 0, 1),
    (METADATA_VERSION, METADATA_VERSION_MIN, METADATA_VERSION_MAX),
    (SHARE_VERSION, 0, 2),
    ("streams.version", 0, 1),
    (TRANSACTION_VERSION, 0, TRANSACTION_VERSION_LEVEL),
];
