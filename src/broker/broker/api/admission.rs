//! Checks the right that each request needs as a whole (Kafka's `KafkaApis`, `ControllerApis`).
//!
//! The matches have no catch-all, so a new API doesn't compile until it is listed here. The rights
//! on the single topics, groups and ids that a request lists are checked by the API's own module,
//! which still serves the permitted entries. Produce and Fetch also check their own rights, and do
//! not pass through this module.

use bytes::Bytes;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, InitProducerIdRequest};

use crate::broker::api::caller::Caller;
use crate::broker::api::denied::Deny;
use crate::broker::api::{add_partitions_to_txn, forward_group, sync_group};
use crate::broker::authorization::Resource::{Cluster, Group, Topic, TransactionalId};
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    Write,
};
use crate::wire::admin::AdminRequest as Admin;
use crate::wire::control::{Request, TransactionRequest as Transaction};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::RequestHeader;

/// A refused request with its error code, or `None` if the request is admitted.
type Denial<'a> = Option<(&'a dyn Deny, ErrorCode)>;

/// The request needs no right.
const OPEN: Denial<'_> = None;

/// The API checks each entry of the request, or of its response.
const BY_ENTRY: Denial<'_> = None;

/// Returns the encoded refusal if the caller may not make this request, and `None` otherwise.
pub async fn refusal(
    broker: &BrokerShard,
    caller: Caller<'_>,
    header: &RequestHeader,
    request: &Request,
) -> Option<Result<Bytes, WireError>> {
    if caller.is_checked() && !matches!(request, Request::ApiVersions(_)) {
        broker.served().await;
        if let Some((request, code)) = denial(caller, request, header.version) {
            return Some(request.deny(header, code.to_wire()));
        }
    }
    forward_group::refusal(caller, header, request)
}

/// Denies the request if the check of a right has failed.
fn needs(request: &dyn Deny, right: Result<(), ErrorCode>) -> Denial<'_> {
    right.err().map(|code| (request, code))
}

fn denial<'a>(caller: Caller<'_>, request: &'a Request, version: i16) -> Denial<'a> {
    let read_group = |group: &str| caller.check(Read, Group(group));
    match request {
        Request::ApiVersions(_) | Request::DescribeCluster(_) => OPEN,
        Request::InitProducerId(request) => needs(request, check_init_producer_id(caller, request)),
        Request::OffsetCommit(request) => needs(request, read_group(&request.group_id)),
        Request::JoinGroup(request) => needs(request, read_group(&request.group_id)),
        Request::Heartbeat(request) => needs(request, read_group(&request.group_id)),
        Request::LeaveGroup(request) => needs(request, read_group(&request.group_id)),
        Request::SyncGroup(request) => needs(
            request,
            sync_group::check(request, version).and_then(|()| read_group(&request.group_id)),
        ),
        Request::ConsumerGroupHeartbeat(request) => {
            needs(request, check_subscriber(caller, request))
        }
        Request::OffsetDelete(request) => {
            needs(request, caller.check(Delete, Group(&request.group_id)))
        }
        Request::ShareState(request) => needs(request, caller.check(ClusterAction, Cluster)),
        Request::Metadata(_)
        | Request::ListOffsets(_)
        | Request::OffsetForLeaderEpoch(_)
        | Request::CreateTopics(_)
        | Request::DeleteTopics(_)
        | Request::DescribeConfigs(_)
        | Request::FindCoordinator(_)
        | Request::OffsetFetch(_)
        | Request::DescribeGroups(_)
        | Request::ConsumerGroupDescribe(_)
        | Request::ShareGroups(_)
        | Request::ListGroups(_)
        | Request::DeleteGroups(_) => BY_ENTRY,
        Request::Transactions(request) => transaction_denial(caller, request, version),
        Request::Admin(request) => admin_denial(caller, request),
    }
}

fn transaction_denial<'a>(
    caller: Caller<'_>,
    request: &'a Transaction,
    version: i16,
) -> Denial<'a> {
    let write_id = |id: &str| caller.check(Write, TransactionalId(id));
    let commit_offsets = |id, group| {
        write_id(id)?;
        caller.check(Read, Group(group))
    };
    match request {
        Transaction::AddPartitions(request) if version < add_partitions_to_txn::MANY_FROM => {
            needs(request, write_id(&request.v3_and_below_transactional_id))
        }
        Transaction::AddPartitions(request) => needs(request, caller.check(ClusterAction, Cluster)),
        Transaction::AddOffsets(request) => {
            needs(request, commit_offsets(&request.transactional_id, &request.group_id))
        }
        Transaction::OffsetCommit(request) => {
            needs(request, commit_offsets(&request.transactional_id, &request.group_id))
        }
        Transaction::End(request) => needs(request, write_id(&request.transactional_id)),
        Transaction::WriteMarkers(request) => {
            needs(request, caller.check_either(Alter, ClusterAction, Cluster))
        }
        Transaction::Describe(_) | Transaction::List(_) | Transaction::DescribeProducers(_) => {
            BY_ENTRY
        }
    }
}

fn admin_denial<'a>(caller: Caller<'_>, request: &'a Admin) -> Denial<'a> {
    let cluster = |operation| caller.check(operation, Cluster);
    match request {
        Admin::SaslHandshake(_) | Admin::SaslAuthenticate(_) => OPEN,
        // Delegation tokens are refused to everybody, whatever their rights.
        Admin::CreateDelegationToken(_)
        | Admin::RenewDelegationToken(_)
        | Admin::ExpireDelegationToken(_)
        | Admin::DescribeDelegationToken(_) => OPEN,
        Admin::DescribeAcls(request) => needs(request, cluster(Describe)),
        Admin::DescribeLogDirs(request) => needs(request, cluster(Describe)),
        Admin::DescribeQuorum(request) => needs(request, cluster(Describe)),
        Admin::DescribeUserScramCredentials(request) => needs(request, cluster(Describe)),
        Admin::ListPartitionReassignments(request) => needs(request, cluster(Describe)),
        Admin::CreateAcls(request) => needs(request, cluster(Alter)),
        Admin::DeleteAcls(request) => needs(request, cluster(Alter)),
        Admin::AlterPartitionReassignments(request) => needs(request, cluster(Alter)),
        Admin::AlterReplicaLogDirs(request) => needs(request, cluster(Alter)),
        Admin::AlterUserScramCredentials(request) => needs(request, cluster(Alter)),
        Admin::ElectLeaders(request) => needs(request, cluster(Alter)),
        Admin::UnregisterBroker(request) => needs(request, cluster(Alter)),
        Admin::UpdateFeatures(request) => needs(request, cluster(Alter)),
        Admin::DescribeClientQuotas(request) => needs(request, cluster(DescribeConfigs)),
        Admin::ListConfigResources(request) => needs(request, cluster(DescribeConfigs)),
        Admin::AlterClientQuotas(request) => needs(request, cluster(AlterConfigs)),
        Admin::AlterConfigs(_)
        | Admin::IncrementalAlterConfigs(_)
        | Admin::CreatePartitions(_)
        | Admin::DeleteRecords(_)
        | Admin::DescribeTopicPartitions(_) => BY_ENTRY,
    }
}

/// Producers are idempotent by default, so a caller that may write to any topic gets a producer id
/// (KIP-679).
fn check_init_producer_id(
    caller: Caller<'_>,
    request: &InitProducerIdRequest,
) -> Result<(), ErrorCode> {
    match &request.transactional_id {
        Some(id) => caller.check(Write, TransactionalId(id)),
        None if caller.may_write_some_topic() => Ok(()),
        None => caller.check(IdempotentWrite, Cluster),
    }
}

/// Requires Describe on the subscribed topics, because the assignment reveals whether they exist.
fn check_subscriber(
    caller: Caller<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ErrorCode> {
    caller.check(Read, Group(&request.group_id))?;
    for name in request.subscribed_topic_names.iter().flatten() {
        caller.check(Describe, Topic(name))?;
    }
    Ok(())
}
