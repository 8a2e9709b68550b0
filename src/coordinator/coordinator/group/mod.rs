//! Consumer groups: the coordinator of one partition of `__consumer_offsets`.
//!
//! - `machine` implements [`Coordinator`](crate::coordinator::Coordinator), and dispatches to the
//!   other modules.
//! - [`request`], [`response`] and [`error`] define the messages, apart from their wire format.
//! - `classic` has the groups whose members assign partitions themselves (JoinGroup, SyncGroup).
//! - `consumer` has the groups whose coordinator assigns partitions (ConsumerGroupHeartbeat).
//!   `consumers` passes requests to those groups, and `assignor` computes their assignments.
//! - `convert` converts a group from one of these two protocols to the other.
//! - `offsets` stores the committed offsets, including those of open transactions.
//! - `commit` handles the requests about offsets, and `admin` those about whole groups.
//! - [`progress`] tells monitoring how far groups have read.
//! - [`beyond_end`] reports a committed offset that lies beyond the end of its log.
//! - [`cuts`] lowers the offsets beyond the point at which a log has lost its end.
//! - [`overtaken`] reports offsets that were deleted before a group had read them.
//! - [`share`] has the share groups, whose progress the share coordinator keeps.
//! - `memory` estimates the memory of groups and members, and checks that a request fits.
//! - `unserved` keeps the ids of streams groups, which this broker does not serve.

pub mod beyond_end;
pub mod cuts;
pub mod error;
pub mod overtaken;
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
pub use machine::{GroupCoordinator, GroupEffect};
pub use offsets::Offsets;
pub use request::Request;
pub use response::GroupResponse;
pub use settings::{GroupContext, GroupSettings};
pub use topics::Topics;
