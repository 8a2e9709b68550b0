//! Responses to requests that are refused as a whole, with the error where Kafka puts it
//! (`AbstractRequest#getErrorResponse`). They are built from the request alone, so they reveal
//! nothing about the broker's state.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::*;

use crate::broker::api::add_partitions_to_txn::MANY_FROM;
use crate::broker::api::{create_acls, delete_acls};
use crate::wire::control::encode;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::RequestHeader;
use crate::wire::{StrBytes, txn_markers};

type Frame = Result<Bytes, WireError>;

/// A request that can be refused as a whole.
pub(super) trait Deny {
    /// Encodes a response that has the error `code` wherever Kafka's response has it.
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame;
}

/// The error message for a code. A response has one only if a right on the cluster is missing, or
/// if the request was to be relayed.
fn error_text(code: i16) -> &'static str {
    match ErrorCode::from_wire(code) {
        Some(ErrorCode::RequestTimedOut) => "The controller has not answered in time.",
        Some(ErrorCode::UnknownServerError) => {
            "The request was not forwarded; see the broker's log."
        }
        Some(ErrorCode::InvalidPartitions) => {
            "This broker would exceed its limit on partitions (uringlog.partitions.max)."
        }
        Some(ErrorCode::PolicyViolation) => "This broker lacks the memory for that; see its log.",
        _ => "Cluster authorization failed.",
    }
}

fn message(code: i16) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(error_text(code)))
}

/// Implements [`Deny`] for requests whose response has one error and repeats nothing of the
/// request. The first argument names the variable through which the responses get the error code.
macro_rules! with_one_error {
    ($code:ident; $($request:ident => $response:expr,)*) => {
        $(impl Deny for $request {
            fn deny(&self, header: &RequestHeader, $code: i16) -> Frame {
                encode(header, $response.with_error_code($code))
            }
        })*
    };
}

with_one_error! {
    code;
    AddOffsetsToTxnRequest => AddOffsetsToTxnResponse::default(),
    ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse::default(),
    CreateDelegationTokenRequest => CreateDelegationTokenResponse::default(),
    DescribeAclsRequest => DescribeAclsResponse::default().with_error_message(message(code)),
    DescribeClientQuotasRequest => DescribeClientQuotasResponse::default()
        .with_error_message(message(code))
        .with_entries(None),
    DescribeQuorumRequest => DescribeQuorumResponse::default().with_error_message(message(code)),
    EndTxnRequest => EndTxnResponse::default(),
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse::default(),
    HeartbeatRequest => HeartbeatResponse::default(),
    InitProducerIdRequest => InitProducerIdResponse::default().with_producer_epoch(-1),
    JoinGroupRequest => JoinGroupResponse::default().with_protocol_name(None),
    LeaveGroupRequest => LeaveGroupResponse::default(),
    ListConfigResourcesRequest => ListConfigResourcesResponse::default(),
    OffsetDeleteRequest => OffsetDeleteResponse::default(),
    RenewDelegationTokenRequest => RenewDelegationTokenResponse::default(),
    SyncGroupRequest => SyncGroupResponse::default(),
    UnregisterBrokerRequest =>
        UnregisterBrokerResponse::default().with_error_message(message(code)),
    UpdateFeaturesRequest => UpdateFeaturesResponse::default().with_error_message(message(code)),
}

impl Deny for CreateTopicsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        let topics = self.topics.iter().map(|topic| {
            create_topics_response::CreatableTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(code)
                .with_error_message(message(code))
        });
        encode(header, CreateTopicsResponse::default().with_topics(topics.collect()))
    }
}

impl Deny for DeleteTopicsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        let refused =
            || delete_topics_response::DeletableTopicResult::default().with_error_code(code);
        let by_name = self.topic_names.iter().map(|name| refused().with_name(Some(name.clone())));
        let by_name_or_id = self
            .topics
            .iter()
            .map(|topic| refused().with_name(topic.name.clone()).with_topic_id(topic.topic_id));
        let results = by_name.chain(by_name_or_id).collect();
        encode(header, DeleteTopicsResponse::default().with_responses(results))
    }
}

impl Deny for CreatePartitionsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        let topics = self.topics.iter().map(|topic| {
            create_partitions_response::CreatePartitionsTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(code)
                .with_error_message(message(code))
        });
        encode(header, CreatePartitionsResponse::default().with_results(topics.collect()))
    }
}

impl Deny for CreateAclsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        encode(header, create_acls::refuse(self, code, error_text(code)))
    }
}

impl Deny for DeleteAclsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        encode(header, delete_acls::refuse(self, code, error_text(code)))
    }
}

impl Deny for DescribeLogDirsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        encode(header, DescribeLogDirsResponse::default().with_error_code(code))
    }
}

impl Deny for OffsetCommitRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use offset_commit_response::*;
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            OffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect())
        });
        encode(header, OffsetCommitResponse::default().with_topics(topics.collect()))
    }
}

impl Deny for TxnOffsetCommitRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use txn_offset_commit_response::*;
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                TxnOffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            TxnOffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        encode(header, TxnOffsetCommitResponse::default().with_topics(topics.collect()))
    }
}

impl Deny for AddPartitionsToTxnRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use add_partitions_to_txn_response::*;
        let response = AddPartitionsToTxnResponse::default();
        if MANY_FROM <= header.version {
            return encode(header, response.with_error_code(code));
        }
        let topics = self.v3_and_below_topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(*index)
                    .with_partition_error_code(code)
            });
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(partitions.collect())
        });
        encode(header, response.with_results_by_topic_v3_and_below(topics.collect()))
    }
}

impl Deny for txn_markers::WriteTxnMarkersRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use write_txn_markers_response::*;
        let markers = self.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|(name, numbers)| {
                let partitions = numbers.iter().map(|index| {
                    WritableTxnMarkerPartitionResult::default()
                        .with_partition_index(*index)
                        .with_error_code(code)
                });
                WritableTxnMarkerTopicResult::default()
                    .with_name(TopicName(name.clone()))
                    .with_partitions(partitions.collect())
            });
            WritableTxnMarkerResult::default()
                .with_producer_id(marker.producer_id.0.into())
                .with_topics(topics.collect())
        });
        encode(header, WriteTxnMarkersResponse::default().with_markers(markers.collect()))
    }
}

impl Deny for AlterReplicaLogDirsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use alter_replica_log_dirs_response::*;
        let topics = self.dirs.iter().flat_map(|directory| &directory.topics).map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(code)
            });
            AlterReplicaLogDirTopicResult::default()
                .with_topic_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        encode(header, AlterReplicaLogDirsResponse::default().with_results(topics.collect()))
    }
}

impl Deny for ElectLeadersRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use elect_leaders_response::*;
        let topics = self.topic_partitions.iter().flatten().map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                PartitionResult::default()
                    .with_partition_id(*index)
                    .with_error_code(code)
                    .with_error_message(message(code))
            });
            ReplicaElectionResult::default()
                .with_topic(topic.topic.clone())
                .with_partition_result(partitions.collect())
        });
        let response = ElectLeadersResponse::default().with_error_code(code);
        encode(header, response.with_replica_election_results(topics.collect()))
    }
}

impl Deny for AlterPartitionReassignmentsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use alter_partition_reassignments_response::*;
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                ReassignablePartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
                    .with_error_message(message(code))
            });
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let response =
            AlterPartitionReassignmentsResponse::default().with_responses(topics.collect());
        encode(header, response.with_error_code(code).with_error_message(message(code)))
    }
}

impl Deny for ListPartitionReassignmentsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use list_partition_reassignments_response::*;
        let topics = self.topics.iter().flatten().map(|topic| {
            let partitions = topic
                .partition_indexes
                .iter()
                .map(|index| OngoingPartitionReassignment::default().with_partition_index(*index));
            OngoingTopicReassignment::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let response = ListPartitionReassignmentsResponse::default().with_topics(topics.collect());
        encode(header, response.with_error_code(code).with_error_message(message(code)))
    }
}

impl Deny for AlterClientQuotasRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use alter_client_quotas_response::*;
        let entries = self.entries.iter().map(|entry| {
            let parts = entry.entity.iter().map(|part| {
                EntityData::default()
                    .with_entity_type(part.entity_type.clone())
                    .with_entity_name(part.entity_name.clone())
            });
            EntryData::default()
                .with_entity(parts.collect())
                .with_error_code(code)
                .with_error_message(message(code))
        });
        encode(header, AlterClientQuotasResponse::default().with_entries(entries.collect()))
    }
}

impl Deny for DescribeUserScramCredentialsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use describe_user_scram_credentials_response::*;
        let results = self.users.iter().flatten().map(|_| {
            DescribeUserScramCredentialsResult::default()
                .with_error_code(code)
                .with_error_message(message(code))
        });
        let response =
            DescribeUserScramCredentialsResponse::default().with_results(results.collect());
        encode(header, response.with_error_code(code).with_error_message(message(code)))
    }
}

impl Deny for AlterUserScramCredentialsRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Frame {
        use alter_user_scram_credentials_response::*;
        let mut users: BTreeSet<_> = self.deletions.iter().map(|deletion| &deletion.name).collect();
        users.extend(self.upsertions.iter().map(|upsertion| &upsertion.name));
        let results = users.into_iter().map(|user| {
            AlterUserScramCredentialsResult::default()
                .with_user(user.clone())
                .with_error_code(code)
                .with_error_message(message(code))
        });
        encode(header, AlterUserScramCredentialsResponse::default().with_results(results.collect()))
    }
}
