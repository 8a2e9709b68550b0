//! Dispatches each of an administrator's requests to the module of its API.

use bytes::Bytes;

use crate::broker::api::caller::Caller;
use crate::broker::api::{
    alter_client_quotas, alter_configs, alter_partition_reassignments, alter_replica_log_dirs,
    alter_user_scram_credentials, create_acls, create_partitions, delegation_tokens as tokens,
    delete_acls, delete_records, describe_acls, describe_client_quotas, describe_log_dirs,
    describe_quorum, describe_topic_partitions, describe_user_scram_credentials, elect_leaders,
    incremental_alter_configs, list_config_resources, list_partition_reassignments,
    sasl_authenticate, sasl_handshake, unregister_broker, update_features,
};
use crate::broker::state::BrokerShard;
use crate::wire::admin::AdminRequest as Admin;
use crate::wire::control;
use crate::wire::error::WireError;
use crate::wire::frame::RequestHeader;

/// Answers a request.
///
/// # Errors
/// As [`control::encode`].
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    header: &RequestHeader,
    request: Admin,
) -> Result<Bytes, WireError> {
    let version = header.version;
    /// Calls the module's `respond` with the broker and these arguments, and encodes the response.
    macro_rules! dispatch {
        ($api:ident, $($argument:expr),+) => {
            control::encode(header, $api::respond(broker, $($argument),+).await)
        };
    }
    match request {
        Admin::DescribeLogDirs(request) => {
            control::encode(header, describe_log_dirs::respond(broker, request).await)
        }
        Admin::DeleteRecords(request) => dispatch!(delete_records, caller, request),
        Admin::AlterConfigs(request) => dispatch!(alter_configs, caller, request),
        Admin::IncrementalAlterConfigs(request) => {
            dispatch!(incremental_alter_configs, caller, request)
        }
        Admin::AlterReplicaLogDirs(request) => dispatch!(alter_replica_log_dirs, request),
        Admin::CreatePartitions(request) => dispatch!(create_partitions, caller, request),
        Admin::ElectLeaders(request) => dispatch!(elect_leaders, request),
        Admin::AlterPartitionReassignments(request) => {
            dispatch!(alter_partition_reassignments, request)
        }
        Admin::DescribeClientQuotas(request) => dispatch!(describe_client_quotas, request),
        Admin::AlterClientQuotas(request) => dispatch!(alter_client_quotas, request),
        Admin::DescribeUserScramCredentials(request) => {
            dispatch!(describe_user_scram_credentials, request)
        }
        Admin::AlterUserScramCredentials(request) => {
            dispatch!(alter_user_scram_credentials, caller, request)
        }
        Admin::DescribeQuorum(request) => dispatch!(describe_quorum, caller.connection, request),
        Admin::DescribeTopicPartitions(request) => {
            dispatch!(describe_topic_partitions, caller, request)
        }
        Admin::CreateDelegationToken(request) => {
            control::encode(header, tokens::create(caller.connection, request, version))
        }
        Admin::RenewDelegationToken(_) => control::encode(header, tokens::renew(caller.connection)),
        Admin::ExpireDelegationToken(_) => {
            control::encode(header, tokens::expire(caller.connection))
        }
        Admin::DescribeDelegationToken(_) => {
            control::encode(header, tokens::describe(caller.connection))
        }
        Admin::SaslHandshake(_) => control::encode(header, sasl_handshake::respond()),
        Admin::SaslAuthenticate(_) => control::encode(header, sasl_authenticate::respond()),
        Admin::DescribeAcls(request) => {
            control::encode(header, describe_acls::respond(broker, caller, request))
        }
        Admin::CreateAcls(request) => dispatch!(create_acls, caller, request),
        Admin::DeleteAcls(request) => dispatch!(delete_acls, caller, request),
        Admin::ListConfigResources(request) => {
            control::encode(header, list_config_resources::respond(broker, request, version).await)
        }
        Admin::ListPartitionReassignments(_) => {
            control::encode(header, list_partition_reassignments::respond())
        }
        Admin::UpdateFeatures(request) => {
            control::encode(header, update_features::respond(broker, request, version).await)
        }
        Admin::UnregisterBroker(request) => {
            control::encode(header, unregister_broker::respond(&broker.shared, &request))
        }
    }
}
