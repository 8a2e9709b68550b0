//! The classic protocol, in which one member, the leader, assigns the partitions. This module
//! follows Kafka's `ClassicGroup` and the parts of `GroupMetadataManager` that use it.
//!
//! ```text
//!            first member            delay over / all have joined          leader's assignments
//!   Empty ----------------> Preparing ----------------------> Completing ----------------> Stable
//!     ^                       |   ^                               |                          |
//!     +--- nobody has joined -+   +------- a member joins, leaves or is gone ----------------+
//! ```
//!
//! A JoinGroup gets its response when all members have joined, or when the longest rebalance
//! timeout among them has passed. Members that have not joined by then are removed. Static members,
//! which have a `group.instance.id`, keep their places until their sessions end.

mod group;
mod join;
mod leave;
mod rebalance;
mod sync;
mod transition;

pub(super) use group::{CONSUMER, ClassicGroup, Member, State};
pub(super) use transition::{Timer, Transition, group_record};
