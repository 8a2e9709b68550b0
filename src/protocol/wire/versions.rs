//! The APIs and versions that this broker advertises and serves.
//!
//! The ranges are those of Kafka 4.3.1, so a client meets the versions that it was tested with. Two
//! minimum versions look too low, but are deliberate.
//!
//! Produce is advertised from version 0, although only 3 and later are served. librdkafka up to
//! 2.10 compresses batches only if version 0 is in the range (KAFKA-18659), but never sends that
//! version. The same clients take FindCoordinator 0 as the sign that a broker understands LZ4.
//!
//! librdkafka 2.16 crashes when it finds a coordinator that lacks OffsetFetch. If the group APIs
//! are ever removed, FindCoordinator must therefore be refused for groups too.

use std::ops::RangeInclusive;

use super::error::WireError;

/// The numbers of the APIs, as request headers carry them.
pub mod api {
    /// Appends batches.
    pub const PRODUCE: i16 = 0;
    /// Reads batches.
    pub const FETCH: i16 = 1;
    /// Looks up offsets by time.
    pub const LIST_OFFSETS: i16 = 2;
    /// Describes topics, their partitions and their leaders.
    pub const METADATA: i16 = 3;
    /// Commits offsets of a group.
    pub const OFFSET_COMMIT: i16 = 8;
    /// Reads the offsets that groups have committed.
    pub const OFFSET_FETCH: i16 = 9;
    /// Finds the coordinator of a group or a transactional id.
    pub const FIND_COORDINATOR: i16 = 10;
    /// Joins a group.
    pub const JOIN_GROUP: i16 = 11;
    /// Keeps the session of a group's member alive.
    pub const HEARTBEAT: i16 = 12;
    /// Takes members out of a group.
    pub const LEAVE_GROUP: i16 = 13;
    /// Passes the leader's assignments to the members of a group.
    pub const SYNC_GROUP: i16 = 14;
    /// Describes the members and assignments of groups.
    pub const DESCRIBE_GROUPS: i16 = 15;
    /// Lists the groups that a broker coordinates.
    pub const LIST_GROUPS: i16 = 16;
    /// Names a SASL mechanism.
    pub const SASL_HANDSHAKE: i16 = 17;
    /// Lists the advertised APIs and versions.
    pub const API_VERSIONS: i16 = 18;
    /// Creates topics.
    pub const CREATE_TOPICS: i16 = 19;
    /// Deletes topics.
    pub const DELETE_TOPICS: i16 = 20;
    /// Advances log starts.
    pub const DELETE_RECORDS: i16 = 21;
    /// Gives a producer its id.
    pub const INIT_PRODUCER_ID: i16 = 22;
    /// Finds the end offset of a leader epoch.
    pub const OFFSET_FOR_LEADER_EPOCH: i16 = 23;
    /// Adds the partitions that a transaction is about to write to.
    pub const ADD_PARTITIONS_TO_TXN: i16 = 24;
    /// Announces that a transaction is about to commit offsets.
    pub const ADD_OFFSETS_TO_TXN: i16 = 25;
    /// Commits or aborts a transaction.
    pub const END_TXN: i16 = 26;
    /// Ends transactions on single partitions.
    pub const WRITE_TXN_MARKERS: i16 = 27;
    /// Commits offsets as part of a transaction.
    pub const TXN_OFFSET_COMMIT: i16 = 28;
    /// Lists ACLs.
    pub const DESCRIBE_ACLS: i16 = 29;
    /// Creates ACLs.
    pub const CREATE_ACLS: i16 = 30;
    /// Deletes ACLs.
    pub const DELETE_ACLS: i16 = 31;
    /// Reads the settings of topics and brokers.
    pub const DESCRIBE_CONFIGS: i16 = 32;
    /// Replaces settings.
    pub const ALTER_CONFIGS: i16 = 33;
    /// Moves replicas between directories.
    pub const ALTER_REPLICA_LOG_DIRS: i16 = 34;
    /// Reads the sizes of partitions and log directories.
    pub const DESCRIBE_LOG_DIRS: i16 = 35;
    /// Authenticates by SASL.
    pub const SASL_AUTHENTICATE: i16 = 36;
    /// Adds partitions to topics.
    pub const CREATE_PARTITIONS: i16 = 37;
    /// Creates delegation tokens.
    pub const CREATE_DELEGATION_TOKEN: i16 = 38;
    /// Renews delegation tokens.
    pub const RENEW_DELEGATION_TOKEN: i16 = 39;
    /// Expires delegation tokens.
    pub const EXPIRE_DELEGATION_TOKEN: i16 = 40;
    /// Describes delegation tokens.
    pub const DESCRIBE_DELEGATION_TOKEN: i16 = 41;
    /// Deletes groups.
    pub const DELETE_GROUPS: i16 = 42;
    /// Elects leaders.
    pub const ELECT_LEADERS: i16 = 43;
    /// Changes settings.
    pub const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
    /// Moves replicas between brokers.
    pub const ALTER_PARTITION_REASSIGNMENTS: i16 = 45;
    /// Lists replicas that are moving.
    pub const LIST_PARTITION_REASSIGNMENTS: i16 = 46;
    /// Deletes offsets that a group has committed.
    pub const OFFSET_DELETE: i16 = 47;
    /// Lists quotas.
    pub const DESCRIBE_CLIENT_QUOTAS: i16 = 48;
    /// Changes quotas.
    pub const ALTER_CLIENT_QUOTAS: i16 = 49;
    /// Lists users with credentials.
    pub const DESCRIBE_USER_SCRAM_CREDENTIALS: i16 = 50;
    /// Changes credentials.
    pub const ALTER_USER_SCRAM_CREDENTIALS: i16 = 51;
    /// Reads the replication state of the metadata log.
    pub const DESCRIBE_QUORUM: i16 = 55;
    /// Changes levels of features.
    pub const UPDATE_FEATURES: i16 = 57;
    /// Describes the brokers, the controller and the cluster id.
    pub const DESCRIBE_CLUSTER: i16 = 60;
    /// Reads the producer state of partitions.
    pub const DESCRIBE_PRODUCERS: i16 = 61;
    /// Removes a broker's registration.
    pub const UNREGISTER_BROKER: i16 = 64;
    /// Reads the state of transactional ids.
    pub const DESCRIBE_TRANSACTIONS: i16 = 65;
    /// Lists transactional ids.
    pub const LIST_TRANSACTIONS: i16 = 66;
    /// Joins, stays in or leaves a group with the consumer protocol (KIP-848).
    pub const CONSUMER_GROUP_HEARTBEAT: i16 = 68;
    /// Describes groups with the consumer protocol, and their members.
    pub const CONSUMER_GROUP_DESCRIBE: i16 = 69;
    /// Lists the resources that have settings.
    pub const LIST_CONFIG_RESOURCES: i16 = 74;
    /// Describes topics and their partitions, page by page.
    pub const DESCRIBE_TOPIC_PARTITIONS: i16 = 75;
    /// Joins, stays in or leaves a share group.
    pub const SHARE_GROUP_HEARTBEAT: i16 = 76;
    /// Describes share groups.
    pub const SHARE_GROUP_DESCRIBE: i16 = 77;
    /// Acquires records for a member of a share group.
    pub const SHARE_FETCH: i16 = 78;
    /// Acknowledges records that a member of a share group has acquired.
    pub const SHARE_ACKNOWLEDGE: i16 = 79;
    /// Replaces the stored state of share-partitions by an empty one.
    pub const INITIALIZE_SHARE_GROUP_STATE: i16 = 83;
    /// Reads the stored state of share-partitions.
    pub const READ_SHARE_GROUP_STATE: i16 = 84;
    /// Changes the stored state of share-partitions.
    pub const WRITE_SHARE_GROUP_STATE: i16 = 85;
    /// Deletes the stored state of share-partitions.
    pub const DELETE_SHARE_GROUP_STATE: i16 = 86;
    /// Reads the start offsets of share-partitions.
    pub const READ_SHARE_GROUP_STATE_SUMMARY: i16 = 87;
    /// Reads the start offsets and the lag of share groups.
    pub const DESCRIBE_SHARE_GROUP_OFFSETS: i16 = 90;
    /// Resets the start offsets of a share group.
    pub const ALTER_SHARE_GROUP_OFFSETS: i16 = 91;
    /// Deletes the state of a share group in some topics.
    pub const DELETE_SHARE_GROUP_OFFSETS: i16 = 92;
    /// Removes a controller's registration. Kafka has this API since 4.4.
    pub const UNREGISTER_CONTROLLER: i16 = 94;
}

/// One API with the versions that are advertised.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiRange {
    /// The API's number.
    pub key: i16,
    /// The API's name in Kafka's documentation.
    pub name: &'static str,
    /// The lowest version that is advertised.
    pub min: i16,
    /// The highest version that is advertised and served.
    pub max: i16,
    /// The lowest version that is served.
    pub served_min: i16,
    /// The first version with compact lengths and tagged fields.
    pub flexible_from: i16,
}

const fn range(
    key: i16,
    name: &'static str,
    versions: RangeInclusive<i16>,
    flexible_from: i16,
) -> ApiRange {
    let min = *versions.start();
    let max = *versions.end();
    ApiRange { key, name, min, max, served_min: min, flexible_from }
}

/// The `flexible_from` of an API that has no flexible version.
const NEVER: i16 = i16::MAX;

/// The first version of OffsetCommit and OffsetFetch that names topics by id.
pub const OFFSET_TOPIC_IDS_FROM: i16 = 10;

/// All advertised APIs, in the order of their numbers. The last column is the first flexible
/// version.
pub const ADVERTISED: &[ApiRange] = &[
    ApiRange { served_min: 3, ..range(api::PRODUCE, "Produce", 0..=13, 9) },
    range(api::FETCH, "Fetch", 4..=18, 12),
    range(api::LIST_OFFSETS, "ListOffsets", 1..=11, 6),
    range(api::METADATA, "Metadata", 0..=13, 9),
    range(api::OFFSET_COMMIT, "OffsetCommit", 2..=10, 8),
    range(api::OFFSET_FETCH, "OffsetFetch", 1..=10, 6),
    range(api::FIND_COORDINATOR, "FindCoordinator", 0..=6, 3),
    range(api::JOIN_GROUP, "JoinGroup", 0..=9, 6),
    range(api::HEARTBEAT, "Heartbeat", 0..=4, 4),
    range(api::LEAVE_GROUP, "LeaveGroup", 0..=5, 4),
    range(api::SYNC_GROUP, "SyncGroup", 0..=5, 4),
    range(api::DESCRIBE_GROUPS, "DescribeGroups", 0..=6, 5),
    range(api::LIST_GROUPS, "ListGroups", 0..=5, 3),
    range(api::SASL_HANDSHAKE, "SaslHandshake", 0..=1, NEVER),
    range(api::API_VERSIONS, "ApiVersions", 0..=4, 3),
    range(api::CREATE_TOPICS, "CreateTopics", 2..=7, 5),
    range(api::DELETE_TOPICS, "DeleteTopics", 1..=6, 4),
    range(api::DELETE_RECORDS, "DeleteRecords", 0..=2, 2),
    range(api::INIT_PRODUCER_ID, "InitProducerId", 0..=5, 2),
    range(api::OFFSET_FOR_LEADER_EPOCH, "OffsetForLeaderEpoch", 2..=4, 4),
    range(api::ADD_PARTITIONS_TO_TXN, "AddPartitionsToTxn", 0..=5, 3),
    range(api::ADD_OFFSETS_TO_TXN, "AddOffsetsToTxn", 0..=4, 3),
    range(api::END_TXN, "EndTxn", 0..=5, 3),
    range(api::WRITE_TXN_MARKERS, "WriteTxnMarkers", 1..=2, 1),
    range(api::TXN_OFFSET_COMMIT, "TxnOffsetCommit", 0..=5, 3),
    range(api::DESCRIBE_ACLS, "DescribeAcls", 1..=3, 2),
    range(api::CREATE_ACLS, "CreateAcls", 1..=3, 2),
    range(api::DELETE_ACLS, "DeleteAcls", 1..=3, 2),
    range(api::DESCRIBE_CONFIGS, "DescribeConfigs", 1..=4, 4),
    range(api::ALTER_CONFIGS, "AlterConfigs", 0..=2, 2),
    range(api::ALTER_REPLICA_LOG_DIRS, "AlterReplicaLogDirs", 1..=2, 2),
    range(api::DESCRIBE_LOG_DIRS, "DescribeLogDirs", 1..=5, 2),
    range(api::SASL_AUTHENTICATE, "SaslAuthenticate", 0..=2, 2),
    range(api::CREATE_PARTITIONS, "CreatePartitions", 0..=3, 2),
    range(api::CREATE_DELEGATION_TOKEN, "CreateDelegationToken", 1..=3, 2),
    range(api::RENEW_DELEGATION_TOKEN, "RenewDelegationToken", 1..=2, 2),
    range(api::EXPIRE_DELEGATION_TOKEN, "ExpireDelegationToken", 1..=2, 2),
    range(api::DESCRIBE_DELEGATION_TOKEN, "DescribeDelegationToken", 1..=3, 2),
    range(api::DELETE_GROUPS, "DeleteGroups", 0..=2, 2),
    range(api::ELECT_LEADERS, "ElectLeaders", 0..=2, 2),
    range(api::INCREMENTAL_ALTER_CONFIGS, "IncrementalAlterConfigs", 0..=1, 1),
    range(api::ALTER_PARTITION_REASSIGNMENTS, "AlterPartitionReassignments", 0..=1, 0),
    range(api::LIST_PARTITION_REASSIGNMENTS, "ListPartitionReassignments", 0..=0, 0),
    range(api::OFFSET_DELETE, "OffsetDelete", 0..=0, NEVER),
    range(api::DESCRIBE_CLIENT_QUOTAS, "DescribeClientQuotas", 0..=1, 1),
    range(api::ALTER_CLIENT_QUOTAS, "AlterClientQuotas", 0..=1, 1),
    range(api::DESCRIBE_USER_SCRAM_CREDENTIALS, "DescribeUserScramCredentials", 0..=0, 0),
    range(api::ALTER_USER_SCRAM_CREDENTIALS, "AlterUserScramCredentials", 0..=0, 0),
    range(api::DESCRIBE_QUORUM, "DescribeQuorum", 0..=2, 0),
    range(api::UPDATE_FEATURES, "UpdateFeatures", 0..=2, 0),
    range(api::DESCRIBE_CLUSTER, "DescribeCluster", 0..=2, 0),
    range(api::DESCRIBE_PRODUCERS, "DescribeProducers", 0..=0, 0),
    range(api::UNREGISTER_BROKER, "UnregisterBroker", 0..=0, 0),
    range(api::DESCRIBE_TRANSACTIONS, "DescribeTransactions", 0..=0, 0),
    range(api::LIST_TRANSACTIONS, "ListTransactions", 0..=2, 0),
    range(api::CONSUMER_GROUP_HEARTBEAT, "ConsumerGroupHeartbeat", 0..=1, 0),
    range(api::CONSUMER_GROUP_DESCRIBE, "ConsumerGroupDescribe", 0..=1, 0),
    range(api::LIST_CONFIG_RESOURCES, "ListConfigResources", 0..=1, 0),
    range(api::DESCRIBE_TOPIC_PARTITIONS, "DescribeTopicPartitions", 0..=0, 0),
    range(api::SHARE_GROUP_HEARTBEAT, "ShareGroupHeartbeat", 1..=1, 0),
    range(api::SHARE_GROUP_DESCRIBE, "ShareGroupDescribe", 1..=1, 0),
    range(api::SHARE_FETCH, "ShareFetch", 1..=2, 0),
    range(api::SHARE_ACKNOWLEDGE, "ShareAcknowledge", 1..=2, 0),
    range(api::INITIALIZE_SHARE_GROUP_STATE, "InitializeShareGroupState", 0..=0, 0),
    range(api::READ_SHARE_GROUP_STATE, "ReadShareGroupState", 0..=0, 0),
    range(api::WRITE_SHARE_GROUP_STATE, "WriteShareGroupState", 0..=1, 0),
    range(api::DELETE_SHARE_GROUP_STATE, "DeleteShareGroupState", 0..=0, 0),
    range(api::READ_SHARE_GROUP_STATE_SUMMARY, "ReadShareGroupStateSummary", 0..=1, 0),
    range(api::DESCRIBE_SHARE_GROUP_OFFSETS, "DescribeShareGroupOffsets", 0..=1, 0),
    range(api::ALTER_SHARE_GROUP_OFFSETS, "AlterShareGroupOffsets", 0..=0, 0),
    range(api::DELETE_SHARE_GROUP_OFFSETS, "DeleteShareGroupOffsets", 0..=0, 0),
];

/// Looks up an advertised API by its number.
pub fn find(api_key: i16) -> Option<&'static ApiRange> {
    ADVERTISED.iter().find(|range| range.key == api_key)
}

/// Whether requests of this version are served.
pub fn is_supported(api_key: i16, version: i16) -> bool {
    check(api_key, version).is_ok()
}

/// Returns the API's range if this version is served.
///
/// # Errors
/// [`WireError::Unsupported`]. The broker then closes the connection, as Kafka does. Only
/// ApiVersions gets a response instead, with version 0 and UNSUPPORTED_VERSION (KIP-511).
pub fn check(api_key: i16, version: i16) -> Result<&'static ApiRange, WireError> {
    match find(api_key) {
        Some(range) if range.served_min <= version && version <= range.max => Ok(range),
        _ => Err(WireError::Unsupported { api_key, version }),
    }
}

impl ApiRange {
    /// Whether `version` has compact lengths and tagged fields.
    pub const fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible_from
    }

    /// Whether the request header of `version` ends in tagged fields (header version 2). The
    /// header's version follows the body's.
    pub const fn request_header_has_tags(&self, version: i16) -> bool {
        self.is_flexible(version)
    }

    /// Whether the response's header ends in tagged fields (header version 1). It never does for
    /// ApiVersions, because a client reads that response before it knows the broker's versions.
    pub const fn response_header_has_tags(&self, version: i16) -> bool {
        self.is_flexible(version) && self.key != api::API_VERSIONS
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiKey;

    use super::*;

    #[test]
    fn headers_are_those_of_kafka_protocol() {
        for range in ADVERTISED {
            let key = ApiKey::try_from(range.key).expect("an API of Kafka");
            let theirs = key.valid_versions();
            assert!(range.served_min >= theirs.min, "{}", range.name);
            assert!(range.max <= theirs.max, "{}", range.name);
            for version in range.served_min..=range.max {
                let header = key.request_header_version(version);
                assert_eq!(header == 2, range.request_header_has_tags(version), "{}", range.name);
                let header = key.response_header_version(version);
                assert_eq!(header == 1, range.response_header_has_tags(version), "{}", range.name);
            }
        }
    }

    #[test]
    fn single_versions_that_old_clients_look_for_are_in_range() {
        let wanted = [
            (api::PRODUCE, 0),
            (api::PRODUCE, 3),
            (api::PRODUCE, 7),
            (api::FETCH, 4),
            (api::FETCH, 10),
            (api::FIND_COORDINATOR, 0),
            (api::LIST_OFFSETS, 1),
            (api::INIT_PRODUCER_ID, 0),
            (api::API_VERSIONS, 0),
        ];
        for (key, version) in wanted {
            let range = find(key).expect("advertised");
            assert!(range.min <= version && version <= range.max, "{} {version}", range.name);
        }
        assert!(!is_supported(api::PRODUCE, 2));
        assert!(!is_supported(api::API_VERSIONS, 5));
        assert!(!is_supported(99, 0));
    }
}
