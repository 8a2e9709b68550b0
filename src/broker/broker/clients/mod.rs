//! The state that the broker keeps for clients: byte rates, fetch sessions, refused batches, and
//! records that the clients have not taken yet.

pub mod quota;

pub mod sessions;

pub mod sequence_gaps;

pub mod copies;

pub mod fetch_memory;
