//! *Internal.*
//! A shard's network side: connections, frames in, answers out. It knows no Kafka API: [`serve`]
//! is what the broker adds a protocol to.

mod entrance;

mod limits;

mod nap;
mod transport;

mod accept;

mod handshake;

mod pull;

mod budget;

mod frames;

mod answer;

mod sendfile;

mod info;

mod connection;

mod server;

pub use accept::{Acceptor, Arrivals, Dealer, Door};
pub use answer::{Answer, AnswerPart, AnswerParts, Reply, Rest};
pub use entrance::{Admission, Counter, Entrance};
pub use info::ConnectionInfo;
pub use limits::{ConnectionLimits, LimitRules, Scope};
pub use server::{NetworkOptions, Service, serve};

/// Operators know connections under the logger of their shards.
const LOGGER: &str = "uringlog::shard::net";
