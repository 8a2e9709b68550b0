//! What is kept for clients: byte rates, fetch sessions, refused batches, records that they have
//! not taken yet.

pub mod quota;

pub mod sessions;

pub mod sequence_gaps;

pub mod copies;

pub mod fetch_memory;
