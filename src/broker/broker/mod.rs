//! The Kafka broker: topics, partitions and the protocol's APIs on top of the shards.
//!
//! The modules form four layers. Each module uses only those before it, which the `tidy` test
//! enforces. docs/dev/broker.md says what belongs in each.
//!
//! This module is not a stable interface.

// 1. Metadata.

pub mod process_memory;

pub mod metadata;

// 2. A shard's state: its parts, then the whole.

pub mod files;

pub mod clients;

pub mod listeners;

pub mod authorization;

pub mod coordinators;

pub mod state;

// 3. The services on that state.

pub mod overtaking;

pub mod coordinator_routing;

pub(crate) mod lowering;

pub mod transactions;

pub mod background;

pub mod tiering;

pub mod control;

pub mod cluster;

pub mod declared_topics;

pub(crate) mod holds;

pub mod forward_status;

pub mod share_state;

pub mod share_groups;

pub(crate) mod shares;

pub mod backup;

// 4. The APIs.

pub mod api;

mod login;

pub mod service;
