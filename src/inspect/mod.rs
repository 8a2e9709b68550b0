//! The offline tools `dump`, `verify`, `explain`, `repair`, and `cluster image`, `found`, `seed`
//! and `leave`. They work on the files of a log directory, ours or Kafka's, and need no server.
//!
//! This module is not a stable interface.

pub(crate) mod words;

mod object;

mod holder;

pub mod flat;

pub mod dump;

pub mod verify;

pub mod explain;

pub mod repair;

pub mod image;

pub mod convert;

mod places;

mod reached;
