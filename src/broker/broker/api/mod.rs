//! The Kafka APIs, with one module for each. A module's comment says what the request means, what
//! the response holds, and what differs between versions.

// Shared by several APIs.
pub(super) mod admission;
pub(super) mod caller;
mod circle;
mod denied;
mod forward_changes;
mod forward_group;
mod groups;
mod leader_hints;
pub(super) mod relayed;
mod relayed_deletion;
pub(super) mod throttle;
mod topology;
mod transactions;

// Discovery and login.
pub mod api_versions;
pub mod describe_cluster;
pub mod find_coordinator;
pub mod metadata;
pub mod sasl_authenticate;
pub mod sasl_handshake;

// Records and offsets.
pub mod fetch;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;

// Administration.
pub mod admin;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod alter_user_scram_credentials;
pub mod create_acls;
pub mod create_partitions;
pub mod create_topics;
pub mod delegation_tokens;
pub mod delete_acls;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_client_quotas;
pub mod describe_configs;
pub mod describe_log_dirs;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_user_scram_credentials;
pub mod elect_leaders;
pub mod incremental_alter_configs;
pub mod list_config_resources;
pub mod list_partition_reassignments;
pub mod unregister_broker;
pub mod update_features;

// Producers and transactions.
pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod describe_producers;
pub mod describe_transactions;
pub mod end_txn;
pub mod init_producer_id;
pub mod list_transactions;
pub mod txn_offset_commit;
pub mod write_txn_markers;

// Consumer groups.
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod delete_groups;
pub mod describe_groups;
pub mod heartbeat;
pub mod join_group;
pub mod leave_group;
pub mod list_groups;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod sync_group;

// Share groups.
pub mod share_fetch;
pub mod share_group_state;
pub mod share_groups;

pub(super) use groups::client;

use std::collections::HashSet;
use std::hash::Hash;

use kafka_protocol::messages;

use crate::format::names::{TOPIC_NAME_BYTES_MAX, TopicName};
use crate::units::BrokerId;
use crate::wire::StrBytes;
use crate::wire::topics::{TopicGroup, TopicKey};

/// The "authorized operations" of a response if the client didn't ask for them, or can't be told.
const AUTHORIZED_OPERATIONS_NONE: i32 = crate::wire::control::NO_AUTHORIZED_OPERATIONS;

/// Copies a string into the type that responses hold.
fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Keeps the first occurrence of each item. A name takes a few bytes in a request, but its
/// description may be large, so a request must not be able to multiply that description.
fn without_duplicates<T: Clone + Eq + Hash>(mut items: Vec<T>) -> Vec<T> {
    let mut distinct_items = HashSet::with_capacity(items.len());
    items.retain(|item| distinct_items.insert(item.clone()));
    items
}

/// Yields the topic of each partition of a request, in the request's order.
fn key_per_partition(topics: &[TopicGroup]) -> impl Iterator<Item = &TopicKey> {
    topics.iter().flat_map(|group| std::iter::repeat_n(&group.key, group.partitions))
}

/// Cuts a name to the longest legal topic name, for a message that is repeated for each partition.
fn truncated_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(TOPIC_NAME_BYTES_MAX)]
}

fn topic_name(name: &TopicName) -> messages::TopicName {
    messages::TopicName(text(name.as_str()))
}

fn broker_id(id: BrokerId) -> messages::BrokerId {
    messages::BrokerId(id.0)
}

fn broker_ids(ids: &[BrokerId]) -> Vec<messages::BrokerId> {
    ids.iter().copied().map(broker_id).collect()
}
