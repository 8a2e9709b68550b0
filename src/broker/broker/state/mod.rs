//! The state of a running broker, which the services and the APIs work on.
//!
//! Each shard has one [`BrokerShard`], and all of them share one [`Shared`]. The other modules are
//! the ways to reach what another shard has: [`peers`] and [`routing`] for the data path,
//! [`commands`] for the controller and the background threads.

pub mod commands;

pub mod progress;

pub mod membership;

pub mod disk_state;

pub mod outage;

pub mod replication;

pub mod circles;

pub mod unread;

pub mod forwarding;

mod deletions;

mod shared;

pub mod share_partitions;

pub mod given_up;

pub mod controller_calls;

pub mod call_entries;

pub mod broker_calls;

mod broker_shard;

pub mod peers;

pub mod routing;

pub mod openings;

pub(crate) mod holds;

pub mod replicas;

pub mod leadership;

pub mod stopping;

pub mod write_rules;

pub use broker_shard::{BrokerShard, CONTROLLER_WAIT_MAX, Links, OnEffect};
pub use shared::Shared;
