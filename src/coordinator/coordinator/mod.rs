//! Kafka's group and transaction coordinators as pure state machines.
//!
//! An event and the time go in; records for an internal topic and answers come out.
//! `broker::coordinators` appends those records, waits for them and owns the clock.
//!
//! There is one state machine for each partition of an internal topic, a [`Coordinator`]. It knows
//! nothing but what its records say, so that reading the partition from its start brings it back.
//!
//! This module is not a stable interface.

mod hash;
mod machine;
mod room;
mod timers;

pub mod pattern;

pub mod group;

#[cfg(test)]
#[path = "../../../tests/data/size.rs"]
mod size;
pub mod transactions;

pub mod share;

pub use hash::partition_for;
pub use machine::{
    BatchSize, Coordinator, Entry, Origin, Output, Record, ReplayError, Ticket, Write,
};
pub use room::Room;
pub use timers::Timers;
