//! Kafka's group and transaction coordinators as pure state machines.
//!
//! An event and the time go in; records for an internal topic and responses come out.
//! `broker::coordinators` appends those records, waits until they are durable, and owns the clock.
//!
//! Each partition of an internal topic has one state machine, a [`Coordinator`]. The state follows
//! from the partition's records alone, so reading the partition from its start restores it.
//!
//! This module is not a stable interface.

mod hash;
mod machine;
mod room;
mod timers;

pub mod pattern;

pub mod group;

#[cfg(test)]
#[path = "../../../tests/support/size.rs"]
mod size;
pub mod transactions;

pub mod share;

pub use hash::partition_for;
pub use machine::{
    BatchSize, Coordinator, Entry, Origin, Output, Record, ReplayError, Ticket, Write,
};
pub use room::Room;
pub use timers::Timers;
