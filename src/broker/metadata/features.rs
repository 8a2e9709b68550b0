//! The features of the cluster (KIP-584) and their levels.

/// The feature whose level says which records a metadata log may hold.
pub const METADATA_VERSION: &str = "metadata.version";

/// The level of Kafka 4.3.
pub const METADATA_VERSION_LEVEL: i16 = 30;

/// The feature whose level says how transactions are spoken of; from 2 on every end of one raises
/// the producer's epoch (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The level of Kafka 4.3.
pub const TRANSACTION_VERSION_LEVEL: i16 = 2;

/// The feature whose level says which protocols groups speak; 1 is the consumer protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// The level of Kafka 4.3.
pub const GROUP_VERSION_LEVEL: i16 = 1;

/// What a new cluster of Kafka 4.3 has; what is missing is added at the start.
pub const FEATURES: [(&str, i16); 3] = [
    (METADATA_VERSION, METADATA_VERSION_LEVEL),
    (TRANSACTION_VERSION, TRANSACTION_VERSION_LEVEL),
    (GROUP_VERSION, GROUP_VERSION_LEVEL),
];
