//! Consumer groups: the coordinator of one partition of `__consumer_offsets`.
//!
//! - [`request`], [`response`], [`error`]: what comes in and goes out, without the protocol's
//!   bytes.
//! - `classic`: groups whose members assign partitions themselves (JoinGroup, SyncGroup).
//! - `consumer`: groups whose coordinator assigns (ConsumerGroupHeartbeat); `assignor`: how.
//! - `consumers`, `convert`: their requests; from one protocol to the other.
//! - `offsets`: what groups have committed, those of open transactions included.
//! - `commit`, `admin`: the requests about offsets and about groups as a whole.
//! - [`progress`]: how far groups have read, for monitoring; [`beyond_end`]: further than the log.
//! - [`share`]: share groups, whose progress the share coordinator keeps.
//! - `memory`: what groups and members take, and whether a request fits.
//! - `unserved`: streams groups, of which only the ids are kept.
//! - `machine`: all of it as a [`Coordinator`](crate::coordinator::Coordinator).

pub mod beyond_end;
pub mod error;
pub mod progress;
pub mod request;
pub mod response;
pub mod settings;
pub mod share;
pub mod topics;

mod admin;
mod assignor;
mod classic;
mod commit;
mod consumer;
mod consumers;
mod convert;
mod machine;
mod memory;
mod offsets;
mod unserved;

#[cfg(test)]
mod tests;

pub use error::GroupError;
pub use machine::GroupCoordinator;
pub use offsets::Offsets;
pub use request::Request;
pub use response::GroupResponse;
pub use settings::{GroupContext, GroupSettings};
pub use topics::Topics;
