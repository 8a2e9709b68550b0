//! The right that each request needs as a whole (`KafkaApis`, `ControllerApis`).
//!
//! The matches have no catch-all: a new API doesn't compile until it stands here. Rights on the
//! single topics, groups and ids that a request lists are checked by its API, which serves the
//! others. So do Produce and Fetch, which don't come by here.

use bytes::Bytes;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, InitProducerIdRequest};

use crate::broker::api::caller::Caller;
use crate::broker::api::denied::Deny;
use crate::broker::api::{add_partitions_to_txn, sync_group};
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

/// A request that is refused, and with which error.
type Denial<'a> = Option<(&'a dyn Deny, ErrorCode)>;

/// Anybody may ask.
const OPEN: Denial<'_> = None;

/// The API checks each entry of the request, or of its response.
const BY_ENTRY: Denial<'_> = None;

/// The response to a request that its sender may not make.
pub async fn refusal(
    broker: &BrokerShard,
    caller: Caller<'_>,
    header: &RequestHeader,
    request: &Request,
) -> Option<Result<Bytes, WireError>> {
    if !caller.is_checked() || matches!(request, Request::ApiVersions(_)) {
        return None;
    }
    broker.served().await;
    let (request, code) = denial(caller, request, header.version)?;
    Some(request.deny(header, code.to_wire()))
}

fn needs(request: &dyn Deny, right: Result<(), ErrorCode>) -> Denial<'_> {
    right.err().map(|code| (request, code))
}

fn denial<'a>(caller: Caller<'_>, request: &'a Request, version: i16) -> Denial<'a> {
    let member = |group: &str| caller.check(Read, Group(group));
    match request {
        Request::ApiVersions(_) | Request::DescribeCluster(_) => OPEN,
        Request::InitProducerId(it) => needs(it, producer(caller, it)),
        Request::OffsetCommit(it) => needs(it, member(&it.group_id)),
        Request::JoinGroup(it) => needs(it, member(&it.group_id)),
        Request::Heartbeat(it) => needs(it, member(&it.group_id)),
        Request::LeaveGroup(it) => needs(it, member(&it.group_id)),
        Request::SyncGroup(it) => {
            needs(it, sync_group::check(it, version).and_then(|()| member(&it.group_id)))
        }
        Request::ConsumerGroupHeartbeat(it) => needs(it, subscriber(caller, it)),
        Request::OffsetDelete(it) => needs(it, caller.check(Delete, Group(&it.group_id))),
        Request::ShareState(it) => needs(it, caller.check(ClusterAction, Cluster)),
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
        Request::Transactions(request) => of_transaction(caller, request, version),
        Request::Admin(request) => of_administrator(caller, request),
    }
}

fn of_transaction<'a>(caller: Caller<'_>, request: &'a Transaction, version: i16) -> Denial<'a> {
    let owner = |id: &str| caller.check(Write, TransactionalId(id));
    let committer = |id, group| owner(id).and_then(|()| caller.check(Read, Group(group)));
    match request {
        Transaction::AddPartitions(it) if version < add_partitions_to_txn::MANY_FROM => {
            needs(it, owner(&it.v3_and_below_transactional_id))
        }
        Transaction::AddPartitions(it) => needs(it, caller.check(ClusterAction, Cluster)),
        Transaction::AddOffsets(it) => needs(it, committer(&it.transactional_id, &it.group_id)),
        Transaction::OffsetCommit(it) => needs(it, committer(&it.transactional_id, &it.group_id)),
        Transaction::End(it) => needs(it, owner(&it.transactional_id)),
        Transaction::WriteMarkers(it) => {
            needs(it, caller.check_either(Alter, ClusterAction, Cluster))
        }
        Transaction::Describe(_) | Transaction::List(_) | Transaction::DescribeProducers(_) => {
            BY_ENTRY
        }
    }
}

fn of_administrator<'a>(caller: Caller<'_>, request: &'a Admin) -> Denial<'a> {
    let cluster = |operation| caller.check(operation, Cluster);
    match request {
        Admin::SaslHandshake(_) | Admin::SaslAuthenticate(_) => OPEN,
        // Refused to all alike.
        Admin::CreateDelegationToken(_)
        | Admin::RenewDelegationToken(_)
        | Admin::ExpireDelegationToken(_)
        | Admin::DescribeDelegationToken(_) => OPEN,
        Admin::DescribeAcls(it) => needs(it, cluster(Describe)),
        Admin::DescribeLogDirs(it) => needs(it, cluster(Describe)),
        Admin::DescribeQuorum(it) => needs(it, cluster(Describe)),
        Admin::DescribeUserScramCredentials(it) => needs(it, cluster(Describe)),
        Admin::ListPartitionReassignments(it) => needs(it, cluster(Describe)),
        Admin::CreateAcls(it) => needs(it, cluster(Alter)),
        Admin::DeleteAcls(it) => needs(it, cluster(Alter)),
        Admin::AlterPartitionReassignments(it) => needs(it, cluster(Alter)),
        Admin::AlterReplicaLogDirs(it) => needs(it, cluster(Alter)),
        Admin::AlterUserScramCredentials(it) => needs(it, cluster(Alter)),
        Admin::ElectLeaders(it) => needs(it, cluster(Alter)),
        Admin::UnregisterBroker(it) => needs(it, cluster(Alter)),
        Admin::UpdateFeatures(it) => needs(it, cluster(Alter)),
        Admin::DescribeClientQuotas(it) => needs(it, cluster(DescribeConfigs)),
        Admin::ListConfigResources(it) => needs(it, cluster(DescribeConfigs)),
        Admin::AlterClientQuotas(it) => needs(it, cluster(AlterConfigs)),
        Admin::AlterConfigs(_)
        | Admin::IncrementalAlterConfigs(_)
        | Admin::CreatePartitions(_)
        | Admin::DeleteRecords(_)
        | Admin::DescribeTopicPartitions(_) => BY_ENTRY,
    }
}

/// Producers are idempotent by default, so whoever may write anywhere gets an id (KIP-679).
fn producer(caller: Caller<'_>, request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    match &request.transactional_id {
        Some(id) => caller.check(Write, TransactionalId(id)),
        None if caller.may_write_some_topic() => Ok(()),
        None => caller.check(IdempotentWrite, Cluster),
    }
}

/// The assignment would tell whether a subscribed topic exists.
fn subscriber(
    caller: Caller<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ErrorCode> {
    caller.check(Read, Group(&request.group_id))?;
    let mut names = request.subscribed_topic_names.iter().flatten();
    names.try_for_each(|name| caller.check(Describe, Topic(name)))
}
