//! The consumer protocol (KIP-848), in which the coordinator assigns the partitions. This module
//! follows Kafka's `ConsumerGroup` and the parts of `GroupMetadataManager` that use it.
//!
//! The *target assignment* says which partitions each member should eventually have. Three epochs
//! track how a change reaches the members:
//!
//! ```text
//!   group epoch      rises when members join, leave or change their subscription, or topics change
//!       |
//!   target epoch     the group epoch for which the target assignment was computed
//!       |
//!   member epoch     the target epoch that the member has reached
//! ```
//!
//! Each member moves towards its target through these states:
//!
//! ```text
//!   Stable ---- the target takes partitions away ----> Revoking --- given up --+
//!     ^  ^                                                                     |
//!     |  +---------------- all its new partitions are free --------------------+
//!     |                                                                        |
//!     +--- others have given them up --- Waiting <--- others still own some ---+
//! ```
//!
//! A partition moves to its new member only after its old owner has given it up, so it never has
//! two owners. A member is removed if it does not give up its partitions within its rebalance
//! timeout, or sends no heartbeat within the session timeout.
//!
//! A group changes only through a [`Change`], which is written as a record and then applied.
//! Loading the log applies the same changes.

mod change;
mod classic;
mod group;
pub(super) mod hash;
mod heartbeat;
mod leave;
mod member;
mod reconcile;
mod regex;
mod target;
mod transition;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use change::{Change, target_from_record};
pub(super) use classic::encode_classic_assignment;
pub(super) use group::ConsumerGroup;
pub(super) use heartbeat::{check_heartbeat, is_leaving};
pub(super) use leave::Departure;
pub(super) use member::{Member, MemberState, PartitionEpochs};
pub(super) use regex::check_pattern;
pub(super) use transition::Transition;

use crate::units::TopicId;

/// The numbers of partitions by topic. No topic has an empty set.
pub(super) type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;
