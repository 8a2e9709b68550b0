//! Appends: a batch is checked, gets its offsets and is *staged*. It is then in memory and counts
//! for the indexes and the producer state, but no I/O has started.

pub mod validate;

pub(super) mod staging;

pub mod as_leader;

pub(super) mod as_follower;
