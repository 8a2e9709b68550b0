//! Share groups (KIP-932): their members, and the partitions for which they have state.
//!
//! A partition is assigned only after the share coordinator has initialized its state. Each call
//! to the share coordinator is a [`StateTask`], which leaves the state machine as an effect and
//! returns as [`ShareRequest::Finished`].
//!
//! A group changes only through a record, which is written and then applied. Loading the log
//! applies the same records.

mod admin;
mod assignment;
mod balance;
mod deleted;
mod group;
mod groups;
mod heartbeat;
mod initialized;
mod limits;
mod messages;
mod tasks;
mod transition;

pub use group::ShareMember;
pub(super) use groups::{ShareGroups, ShareTimer};
pub use limits::{MEMBER_BYTES, SHARE_MEMBERS_MAX, ShareLimits};
pub use messages::{
    DescribedShareGroup, ShareHeartbeat, ShareRequest, ShareResponse, StartOffset, StateChange,
    StateTask,
};
