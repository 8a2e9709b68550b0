//! *Internal.*
//! The tools that work on a log directory's files, ours or Kafka's, without a server.

pub(crate) mod words;

pub mod time;

mod object;

mod holder;

mod log_file;

pub mod flat;

pub mod dump;

pub mod verify;

pub mod explain;

pub mod repair;

mod places;

mod reached;
