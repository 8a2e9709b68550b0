//! A small Kafka client on tokio: what the command line, the harness and the tests need, no more.
//!
//! It speaks to any Kafka broker from 2.4 on. [`Connection`] is the core: requests go out without
//! waiting for responses, which come back matched by correlation id, so that a load generator can
//! keep to its own schedule. [`Client`] adds what a user expects: it finds leaders and tries again
//! when they change.

mod error;

pub mod apis;

mod tokens;

mod security;

mod resolver;

mod dialer;

mod connection;

mod read_ahead;

mod login;

mod keys;

mod produce;

mod fetch;

mod batches;

mod aborted;

mod cluster;

mod silence;

mod cluster_admin;

mod cluster_records;

mod acls;

mod quotas;

mod groups;

mod group_batches;

mod transactions;

mod lookup;

mod resources;

mod nodes;

#[doc(hidden)]
pub mod placement;

mod reassignment;

pub mod member;

#[doc(hidden)]
pub mod share;

mod peer;

mod controllers;

#[doc(hidden)]
pub use aborted::Aborted;
#[doc(hidden)]
pub use batches::{Batches, last_offset};
pub use cluster::{Broker, Client, ClientOptions, Cluster, Partition, Topic};
#[doc(hidden)]
pub use cluster::{Connect, join_address};
pub use cluster_admin::{ConfigEntry, FoundOffset, NewTopic, ProducerIdentity, timestamp};
pub use cluster_records::Target;
#[doc(hidden)]
pub use cluster_records::{SentBatch, UNACKNOWLEDGED_MAX};
#[doc(hidden)]
pub use connection::ReceiveBudget;
pub use connection::{Answering, Connection, ConnectionOptions, Encoded};
#[doc(hidden)]
pub use controllers::{
    ActiveController, ControllerApis, ControllerClient, ControllerError, ControllerFault,
    Controllers,
};
pub use error::ClientError;
pub use fetch::{
    AbortedTransaction, FetchFrom, FetchLimits, Fetched, Isolation, decode_fetched, encode_fetch,
};
#[doc(hidden)]
pub use group_batches::GroupOffsets;
pub use groups::{Committed, GroupDescription, GroupListing, GroupMember, TopicPartition};
pub use keys::{key_hash, partition_of_key};
#[doc(hidden)]
pub use lookup::lookup_at;
pub use lookup::{Asker, Lookup};
pub use nodes::{ClusterDescription, Feature, LogDirectory, Node, features};
#[doc(hidden)]
pub use peer::Peer;
pub use produce::{Acks, Produced, decode_produced, encode_produce};
#[doc(hidden)]
pub use produce::{ProduceOutcome, decode_produce_outcome, encode_produce_by_id};
#[doc(hidden)]
pub use reassignment::Election;
pub use resources::{Alteration, Resource, Setting};
pub use security::Security;
pub use transactions::{OpenTransaction, TransactionDescription};
