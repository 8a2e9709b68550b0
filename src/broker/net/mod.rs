//! The network layer of a shard: it accepts connections, reads frames and sends responses in order.
//! It knows no Kafka API; the broker passes its protocol to [`serve`] as a [`Service`].
//!
//! This module is not a stable interface.

mod listener_policy;

mod limits;
mod spare_connections;

mod memory;

mod tls_memory;
mod tls_session;
mod transport;
mod wakeup_coalescing;

mod accept;

mod handshake;

mod shard_affinity;

mod budget;

mod frames;
mod read_ahead;
mod spill_file;

mod reply;
mod response;

mod bulk;
mod large_response;

mod info;

mod closing;
mod revocation;

mod connection;

mod input;
mod output;
mod receiving;
mod sending;
mod slow_senders;

mod passes;
mod ready;

mod server;

#[cfg(test)]
mod tests;

pub use accept::{Acceptor, Arrivals, ConnectError, Dispatcher, ListenSocket};
pub(crate) use frames::FrameMemory;
pub use info::ConnectionInfo;
pub use limits::{ConnectionLimits, Excess, LimitRules, Scope};
pub use listener_policy::{Admission, Counter, HEALTH_CLIENT_ID, ListenerPolicy};
pub use memory::{NetworkMemory, SocketBuffers};
pub use reply::{Reply, Table, Ticket};
pub use response::{Response, ResponsePart, ResponseParts, Rest};
pub use revocation::Revocation;
pub use server::{NetworkOptions, STOP_GRACE, Service, Serving, serve};
pub use spill_file::{DiskRoom, Extent, SpillFile};

/// The logger of this module. Operators configure it under this name, below that of the shards.
const LOGGER: &str = "uringlog::shard::net";
