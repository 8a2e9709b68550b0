//! The wire layer against `kafka-protocol` as its oracle, and against bytes that lie.
//!
//! What is written here by hand has to be byte for byte what the crate writes for the same values,
//! in every version. Bytes that lie may cost an error, never a panic, and never more memory than a
//! small multiple of their own number.

mod allocations;
mod client;
mod cluster;
mod control;
mod fetch;
mod hostile;
mod produce;
pub mod samples;
mod table;
mod text;

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;
