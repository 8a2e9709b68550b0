//! The administrative requests and their responses. `kafka-protocol` decodes and encodes them, as
//! it does the messages of [`super::control`].

use bytes::Bytes;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsRequest, AlterConfigsResponse,
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse,
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, CreatePartitionsRequest,
    CreatePartitionsResponse, DeleteAclsRequest, DeleteAclsResponse, DeleteRecordsRequest,
    DeleteRecordsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use uuid::Uuid;

use super::control::{ControlResponse, decode_body};
use super::error::WireError;
use super::versions::api;

macro_rules! requests {
    ($($(#[$about:meta])* $name:ident($request:ident) = $key:ident,)*) => {
        /// A decoded request of an administrator.
        #[derive(Clone, PartialEq, Debug)]
        pub enum AdminRequest {
            $($(#[$about])* $name($request),)*
        }

        /// Decodes a body that has passed the guard. Returns `None` if the API is not an
        /// administrative one.
        pub(super) fn decode(
            key: i16,
            version: i16,
            body: &mut Bytes,
        ) -> Result<Option<AdminRequest>, WireError> {
            Ok(Some(match key {
                $(api::$key => AdminRequest::$name(decode_body(key, version, body)?),)*
                _ => return Ok(None),
            }))
        }
    };
}

requests! {
    /// Starts a SASL login.
    SaslHandshake(SaslHandshakeRequest) = SASL_HANDSHAKE,
    /// Carries the next message of a SASL login.
    SaslAuthenticate(SaslAuthenticateRequest) = SASL_AUTHENTICATE,
    /// Advances log start offsets.
    DeleteRecords(DeleteRecordsRequest) = DELETE_RECORDS,
    /// Lists ACLs.
    DescribeAcls(DescribeAclsRequest) = DESCRIBE_ACLS,
    /// Creates ACLs.
    CreateAcls(CreateAclsRequest) = CREATE_ACLS,
    /// Deletes ACLs.
    DeleteAcls(DeleteAclsRequest) = DELETE_ACLS,
    /// Replaces all settings of resources.
    AlterConfigs(AlterConfigsRequest) = ALTER_CONFIGS,
    /// Changes individual settings.
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest) = INCREMENTAL_ALTER_CONFIGS,
    /// Lists the resources that have settings.
    ListConfigResources(ListConfigResourcesRequest) = LIST_CONFIG_RESOURCES,
    /// Moves replicas to another log directory.
    AlterReplicaLogDirs(AlterReplicaLogDirsRequest) = ALTER_REPLICA_LOG_DIRS,
    /// Reads the sizes of log directories and partitions.
    DescribeLogDirs(DescribeLogDirsRequest) = DESCRIBE_LOG_DIRS,
    /// Adds partitions to topics.
    CreatePartitions(CreatePartitionsRequest) = CREATE_PARTITIONS,
    /// Creates delegation tokens.
    CreateDelegationToken(CreateDelegationTokenRequest) = CREATE_DELEGATION_TOKEN,
    /// Renews delegation tokens.
    RenewDelegationToken(RenewDelegationTokenRequest) = RENEW_DELEGATION_TOKEN,
    /// Expires delegation tokens.
    ExpireDelegationToken(ExpireDelegationTokenRequest) = EXPIRE_DELEGATION_TOKEN,
    /// Describes delegation tokens.
    DescribeDelegationToken(DescribeDelegationTokenRequest) = DESCRIBE_DELEGATION_TOKEN,
    /// Elects leaders.
    ElectLeaders(ElectLeadersRequest) = ELECT_LEADERS,
    /// Moves replicas to other brokers.
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest)
        = ALTER_PARTITION_REASSIGNMENTS,
    /// Lists the replicas that are moving.
    ListPartitionReassignments(ListPartitionReassignmentsRequest) = LIST_PARTITION_REASSIGNMENTS,
    /// Lists quotas.
    DescribeClientQuotas(DescribeClientQuotasRequest) = DESCRIBE_CLIENT_QUOTAS,
    /// Changes quotas.
    AlterClientQuotas(AlterClientQuotasRequest) = ALTER_CLIENT_QUOTAS,
    /// Lists the users that have SCRAM credentials.
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest)
        = DESCRIBE_USER_SCRAM_CREDENTIALS,
    /// Changes SCRAM credentials.
    AlterUserScramCredentials(AlterUserScramCredentialsRequest) = ALTER_USER_SCRAM_CREDENTIALS,
    /// Reads the replication state of the metadata log.
    DescribeQuorum(DescribeQuorumRequest) = DESCRIBE_QUORUM,
    /// Changes the levels of features.
    UpdateFeatures(UpdateFeaturesRequest) = UPDATE_FEATURES,
    /// Removes a broker's registration.
    UnregisterBroker(UnregisterBrokerRequest) = UNREGISTER_BROKER,
    /// Describes topics and their partitions, page by page.
    DescribeTopicPartitions(DescribeTopicPartitionsRequest) = DESCRIBE_TOPIC_PARTITIONS,
}

macro_rules! responses {
    ($($response:ident = $key:ident,)*) => {
        $(impl ControlResponse for $response {
            const API: i16 = api::$key;
        })*
    };
}

// These responses need no `fit`: every version can encode all the values that they are given.
responses! {
    SaslHandshakeResponse = SASL_HANDSHAKE,
    SaslAuthenticateResponse = SASL_AUTHENTICATE,
    CreateDelegationTokenResponse = CREATE_DELEGATION_TOKEN,
    RenewDelegationTokenResponse = RENEW_DELEGATION_TOKEN,
    ExpireDelegationTokenResponse = EXPIRE_DELEGATION_TOKEN,
    DescribeDelegationTokenResponse = DESCRIBE_DELEGATION_TOKEN,
    DeleteRecordsResponse = DELETE_RECORDS,
    DescribeAclsResponse = DESCRIBE_ACLS,
    CreateAclsResponse = CREATE_ACLS,
    DeleteAclsResponse = DELETE_ACLS,
    AlterConfigsResponse = ALTER_CONFIGS,
    IncrementalAlterConfigsResponse = INCREMENTAL_ALTER_CONFIGS,
    ListConfigResourcesResponse = LIST_CONFIG_RESOURCES,
    AlterReplicaLogDirsResponse = ALTER_REPLICA_LOG_DIRS,
    CreatePartitionsResponse = CREATE_PARTITIONS,
    ListPartitionReassignmentsResponse = LIST_PARTITION_REASSIGNMENTS,
    DescribeClientQuotasResponse = DESCRIBE_CLIENT_QUOTAS,
    AlterClientQuotasResponse = ALTER_CLIENT_QUOTAS,
    DescribeUserScramCredentialsResponse = DESCRIBE_USER_SCRAM_CREDENTIALS,
    AlterUserScramCredentialsResponse = ALTER_USER_SCRAM_CREDENTIALS,
    UnregisterBrokerResponse = UNREGISTER_BROKER,
    DescribeTopicPartitionsResponse = DESCRIBE_TOPIC_PARTITIONS,
}

impl ControlResponse for ElectLeadersResponse {
    const API: i16 = api::ELECT_LEADERS;

    fn fit(&mut self, version: i16) {
        if version < 1 {
            self.error_code = 0;
        }
    }
}

impl ControlResponse for AlterPartitionReassignmentsResponse {
    const API: i16 = api::ALTER_PARTITION_REASSIGNMENTS;

    fn fit(&mut self, version: i16) {
        if version < 1 {
            self.allow_replication_factor_change = true;
        }
    }
}

impl ControlResponse for DescribeQuorumResponse {
    const API: i16 = api::DESCRIBE_QUORUM;

    fn fit(&mut self, version: i16) {
        for partition in self.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if version < 2 {
                partition.error_message = None;
            }
            let replicas = partition.current_voters.iter_mut().chain(&mut partition.observers);
            for replica in replicas {
                if version < 1 {
                    replica.last_fetch_timestamp = -1;
                    replica.last_caught_up_timestamp = -1;
                }
                if version < 2 {
                    replica.replica_directory_id = Uuid::nil();
                }
            }
        }
        if version < 2 {
            self.error_message = None;
            self.nodes.clear();
        }
    }
}

impl ControlResponse for UpdateFeaturesResponse {
    const API: i16 = api::UPDATE_FEATURES;

    /// From version 2 on, one error code covers all features.
    fn fit(&mut self, version: i16) {
        if version >= 2 {
            self.results.clear();
        }
    }
}

impl ControlResponse for DescribeLogDirsResponse {
    const API: i16 = api::DESCRIBE_LOG_DIRS;

    fn fit(&mut self, version: i16) {
        if version < 3 {
            self.error_code = 0;
        }
        if version < 4 {
            for directory in &mut self.results {
                directory.total_bytes = -1;
                directory.usable_bytes = -1;
            }
        }
        if version < 5 {
            self.results.iter_mut().for_each(|directory| directory.is_cordoned = false);
        }
    }
}
